//! Reads the `.tf` and `.tofu` files of a Terraform configuration for `infra`, which does no I/O.
//!
//! Paths are reported relative to the root of the Git repository, as code scanning expects them, or else to the current
//! directory. A file that cannot be read only leaves more values unknown.

use std::path::{Path, PathBuf};

use infra::verify::terraform::SourceFiles;

use super::terragrunt;

/// The limit leaves room for generated configurations. A larger file is ignored.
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

    /// Returns the path to report and the text, if the entry is a readable source file.
    fn read_source(&self, entry: &std::fs::DirEntry) -> Option<(String, String)> {
        let name = entry.file_name().into_string().ok()?;
        let path = entry.path();
        let has_extension = [".tf", ".tofu"].iter().any(|end| name.trim_end_matches(".json").ends_with(end));
        let is_hidden = name.starts_with('.');
        let is_source_file = has_extension && !is_hidden && path.is_file();
        if !is_source_file {
            return None;
        }
        let text = text_file::read(&path, MAX_FILE_BYTES).ok()?;
        Some((self.reported_path(path, &text), text))
    }

    /// Returns the path to report for a file with this text. A copy in Terragrunt's cache gets that of its original.
    fn reported_path(&self, path: PathBuf, text: &str) -> String {
        let has_same_text = |other: &PathBuf| text_file::read(other, MAX_FILE_BYTES).is_ok_and(|found| found == text);
        let original = terragrunt::originals(&path, &self.base).into_iter().find(has_same_text);
        let source_path = original.and_then(|original| original.canonicalize().ok()).unwrap_or(path);
        let reported_path = source_path.strip_prefix(&self.base).unwrap_or(&source_path);
        reported_path.display().to_string()
    }
}

impl SourceFiles for SourceDir {
    fn read_module(&self, dir: &Path) -> Vec<(String, String)> {
        let Ok(entries) = self.root.join(dir).canonicalize().and_then(std::fs::read_dir) else { return Vec::new() };
        let mut files: Vec<(String, String)> = entries.flatten().filter_map(|entry| self.read_source(&entry)).collect();
        files.sort();
        files
    }

    fn read_manifest(&self) -> Option<String> {
        text_file::read(&self.root.join(".terraform/modules/modules.json"), MAX_FILE_BYTES).ok()
    }
}
