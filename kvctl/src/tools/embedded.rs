//! Extracts the embedded Terraform and Ansible sources into a directory.
//!
//! Only files that differ are written. Files that an earlier kvctl wrote and this one no longer embeds are removed. All
//! other files are left alone.

use std::fs;
use std::io;
use std::path::Path;

use certificates::write_private;

use crate::state::{ClusterDir, Error, read_bounded};

/// The manifest of extracted files, one path per line.
const MANIFEST_FILE: &str = ".kvctl-files";
/// Maximum size of the manifest, and of a file that is read for comparison.
const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// Writes `(path, text)` pairs into a private directory, and lists the paths in a manifest for the next extraction.
///
/// # Errors
/// The directory cannot be written, or is accessible to other users.
pub(crate) fn write(dir: &Path, texts: &[(&str, &str)]) -> Result<(), Error> {
    ClusterDir::ensure_dir(dir)?;
    let manifest = dir.join(MANIFEST_FILE);
    remove_obsolete(dir, &manifest, texts)?;

    for (path, text) in texts {
        let path = dir.join(path);
        if let Some(parent) = path.parent() {
            ClusterDir::ensure_dir(parent)?;
        }
        write_if_changed(&path, text)?;
    }

    let names: String = texts.iter().map(|(path, _)| format!("{path}\n")).collect();
    write_if_changed(&manifest, &names)
}

/// Removes the files that the manifest of the last extraction lists, but `texts` does not.
fn remove_obsolete(dir: &Path, manifest: &Path, texts: &[(&str, &str)]) -> Result<(), Error> {
    let old_manifest = read_bounded(manifest, MAX_FILE_BYTES)?.unwrap_or_default();
    let old_manifest = String::from_utf8_lossy(&old_manifest);
    let is_still_embedded = |old_path: &str| texts.iter().any(|(path, _)| *path == old_path);
    let old_paths = old_manifest.lines().filter(|line| is_safe_relative_path(line));
    for obsolete in old_paths.filter(|path| !is_still_embedded(path)) {
        remove(&dir.join(obsolete))?;
    }
    Ok(())
}

/// Writes a private file, unless it already has this content.
///
/// # Errors
/// The file cannot be written. The old one is intact.
pub(crate) fn write_if_changed(path: &Path, text: &str) -> Result<(), Error> {
    if read_bounded(path, MAX_FILE_BYTES)?.as_deref() == Some(text.as_bytes()) {
        return Ok(());
    }
    Ok(write_private(path, text.as_bytes())?)
}

/// Removes a file. A missing file is not an error.
pub(crate) fn remove(path: &Path) -> Result<(), Error> {
    match fs::remove_file(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(Error::Io { action: "remove", path: path.to_owned(), source })
        }
        _ => Ok(()),
    }
}

/// Whether a manifest line is a relative path that stays inside the directory.
fn is_safe_relative_path(line: &str) -> bool {
    !line.is_empty() && !line.starts_with('/') && line.split('/').all(|part| !part.is_empty() && part != "..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_touches_only_changed_or_obsolete_embedded_files() {
        let temporary = tempfile::tempdir().expect("a folder");
        let dir = temporary.path().join("terraform");
        let texts = [("main.tf", "# main"), ("vpc/main.tf", "# vpc")];
        write(&dir, &texts).expect("written");
        let changed = |name: &str| fs::metadata(dir.join(name)).and_then(|data| data.modified()).expect("there");
        let before = changed("main.tf");
        for (name, text) in
            [("old.tf", "# of an earlier kvctl"), ("mine.tf", "# of a person"), ("vpc/main.tf", "# spoilt")]
        {
            fs::write(dir.join(name), text).expect("written");
        }
        let list = fs::read_to_string(dir.join(MANIFEST_FILE)).expect("there");
        fs::write(dir.join(MANIFEST_FILE), format!("{list}old.tf\n../outside\n/etc/none\n")).expect("written");
        fs::write(temporary.path().join("outside"), "").expect("written");
        write(&dir, &texts).expect("written again");
        assert_eq!(changed("main.tf"), before);
        assert!(!dir.join("old.tf").exists() && dir.join("mine.tf").exists());
        assert!(temporary.path().join("outside").exists());
        assert_eq!(fs::read_to_string(dir.join("vpc/main.tf")).expect("there"), "# vpc");
        write(&dir, &texts).expect("a third time");
    }
}
