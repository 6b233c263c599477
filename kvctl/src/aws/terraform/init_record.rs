//! Decides whether a working directory needs `terraform init` again.
//!
//! The record is a digest of what the last `init` read and of what it left behind. A deleted provider, or an `init` by
//! hand or by another release, therefore counts as a change.

use std::fs;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use super::{Error, provider_lock, sources};
use crate::tools::embedded::write_if_changed;

const RECORD: &str = ".terraform/kvctl-init";
/// The files in which `init` notes the provider, the backend and the modules.
const RESULTS: [&str; 3] = [provider_lock::FILE, ".terraform/terraform.tfstate", ".terraform/modules/modules.json"];
const PROVIDERS: &str = ".terraform/providers";
/// A provider's file is at `HOST/NAMESPACE/NAME/VERSION/PLATFORM/FILE`.
const PROVIDER_DEPTH: usize = 6;

/// The inputs of an `init`, besides the files of its directory.
pub(super) struct InitInputs<'a> {
    /// Describes the program and the backend.
    pub(super) settings: &'a str,
    /// The files that come and go without a need for `init`.
    pub(super) ignored_files: &'a [&'a str],
}

/// Whether nothing has changed since [`save`].
pub(super) fn is_current(dir: &Path, inputs: &InitInputs<'_>) -> bool {
    fs::read_to_string(dir.join(RECORD)).is_ok_and(|recorded| recorded == digest(dir, inputs))
}

/// Records a successful `init`.
pub(super) fn save(dir: &Path, inputs: &InitInputs<'_>) -> Result<(), Error> {
    if dir.join(PROVIDERS).is_dir() {
        write_if_changed(&dir.join(RECORD), &digest(dir, inputs))?;
    }
    Ok(())
}

fn digest(dir: &Path, inputs: &InitInputs<'_>) -> String {
    let mut digest = Sha256::new_with_prefix(inputs.settings);
    for (_, text) in sources::SOURCES {
        digest.update(text);
    }

    // The directory may also hold files of the operator, which call a module or need a provider.
    let configuration = entries(dir).into_iter().filter(|path| is_lasting_configuration(path, inputs));
    for path in RESULTS.map(|name| dir.join(name)).into_iter().chain(configuration) {
        digest.update(Sha256::digest(fs::read(path).unwrap_or_default()));
    }

    // Terraform checks a provider's content at every start, so its size and time are enough here.
    for path in provider_files(&dir.join(PROVIDERS)) {
        let stamp = fs::metadata(&path).ok().map(|file| (file.len(), file.modified().ok()));
        digest.update(format!("{path:?} {stamp:?}\n"));
    }
    hex::encode(digest.finalize())
}

fn is_lasting_configuration(path: &Path, inputs: &InitInputs<'_>) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_configuration = [".tf", ".tf.json", ".tofu"].iter().any(|suffix| name.ends_with(suffix));
    is_configuration && !inputs.ignored_files.contains(&name.as_ref())
}

/// Lists the files of the providers that are installed below `root`, also through links.
pub(super) fn provider_files(root: &Path) -> Vec<PathBuf> {
    let mut paths = vec![root.to_owned()];
    for _ in 0..PROVIDER_DEPTH {
        paths = paths.iter().flat_map(|path| entries(path)).collect();
    }
    paths
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn editing_or_deleting_anything_that_init_depends_on_needs_another_init() {
        let [s3, local] = ["s3", "local"].map(|settings| InitInputs { settings, ignored_files: &["imports.tf"] });
        let files = [RESULTS.as_slice(), &["cache/provider", "mine.tf"]].concat();
        for (changed, is_deleted) in files.iter().flat_map(|name| [(name, false), (name, true)]) {
            let temporary = tempfile::tempdir().unwrap();
            let dir = temporary.path();
            let version = dir.join(PROVIDERS).join("registry/hashicorp/aws/5.100.0");
            for directory in [&version, &dir.join("cache"), &dir.join(".terraform/modules")] {
                fs::create_dir_all(directory).unwrap();
            }
            std::os::unix::fs::symlink(dir.join("cache"), version.join("linux_amd64")).unwrap();
            files.iter().for_each(|name| fs::write(dir.join(name), "first").unwrap());
            assert!(!is_current(dir, &s3));

            save(dir, &s3).unwrap();
            fs::write(dir.join("imports.tf"), "import {}").unwrap();
            assert!(is_current(dir, &s3) && !is_current(dir, &local));

            let path = dir.join(changed);
            if is_deleted { fs::remove_file(path) } else { fs::write(path, "second") }.unwrap();
            assert!(!is_current(dir, &s3), "{changed}");
        }
    }
}
