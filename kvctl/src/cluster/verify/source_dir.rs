//! Reads the `.tf` and `.tofu` files of a Terraform configuration for `infra`, which does no I/O.
//!
//! Paths are reported relative to the root of the Git repository, as code scanning expects them, or else to the current
//! directory. A file that cannot be read only leaves more values unknown.

use std::path::{Path, PathBuf};

use infra::verify::terraform::SourceFiles;

use super::terragrunt;

const MAX_FILE_BYTES: u64 = 16 * 1024 * 1024;

/// The directory of a root module.
pub(super) struct SourceDir {
    root: PathBuf,
    /// The directory to which reported paths are relative.
    base: PathBuf,
}

impl SourceDir {
    pub(super) fn open(dir: &Path) -> Option<Self> {
        let root = dir.canonicalize().ok()?;
        let repository = root.ancestors().find(|dir| dir.join(".git").exists());
        let base = repository.unwrap_or(Path::new(".")).canonicalize().ok()?;
        Some(Self { root, base })
    }
}

impl SourceFiles for SourceDir {
    fn read_module(&self, dir: &Path) -> Vec<(String, String)> {
        let entries = self.root.join(dir).canonicalize().and_then(std::fs::read_dir).into_iter().flatten().flatten();
        let read = |entry: std::fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let path = entry.path();
            let has_extension = [".tf", ".tofu"].iter().any(|end| name.trim_end_matches(".json").ends_with(end));
            let is_source = !name.starts_with('.') && has_extension && path.is_file();
            let text = is_source.then(|| text_file::read(&path, MAX_FILE_BYTES))?.ok()?;
            let is_same = |other: &PathBuf| text_file::read(other, MAX_FILE_BYTES).is_ok_and(|found| found == text);
            let original = terragrunt::originals(&path, &self.base).into_iter().find(is_same);
            let path = original.and_then(|original| original.canonicalize().ok()).unwrap_or(path);
            Some((path.strip_prefix(&self.base).unwrap_or(&path).display().to_string(), text))
        };
        let mut files: Vec<(String, String)> = entries.filter_map(read).collect();
        files.sort();
        files
    }

    fn read_manifest(&self) -> Option<String> {
        text_file::read(&self.root.join(".terraform/modules/modules.json"), MAX_FILE_BYTES).ok()
    }
}
