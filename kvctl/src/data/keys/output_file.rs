//! Writes a value to the user's output path, preserving links, pipes, devices and permissions.
//!
//! A regular file is replaced atomically, through a temporary file with the same mode and ACL. It is written in place
//! if the directory is read-only, or if the file has another owner or hard links. [`replace_atomically`] never does that.

use std::ffi::OsString;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

/// The longest chain of symbolic links that is followed, as in Linux.
const MAX_LINKS: usize = 40;

/// Creates or replaces a regular file, or writes directly into a pipe or a device.
pub(crate) fn write(path: &Path, value: &[u8]) -> io::Result<()> {
    match metadata_if_exists(path)? {
        Some(metadata) if !metadata.is_file() => OpenOptions::new().write(true).open(path)?.write_all(value),
        // Replace a symlink's target, not the link.
        Some(metadata) => replace(&fs::canonicalize(path)?, Some(&metadata), value),
        // The path is a dangling link, and writing through it creates its target.
        None if fs::symlink_metadata(path).is_ok() => File::create(path)?.write_all(value),
        None => replace(path, None, value),
    }
}

/// Replaces a regular file, atomically if possible. `metadata` is that of the old file, or `None` if there is none.
fn replace(path: &Path, metadata: Option<&Metadata>, value: &[u8]) -> io::Result<()> {
    let in_place = || {
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).open(path)?;
        file.write_all(value)
    };

    // A rename would separate the file from its other hard links, or change its owner.
    if metadata.is_some_and(|metadata| metadata.nlink() > 1 || metadata.uid() != nix::unistd::geteuid().as_raw()) {
        return in_place();
    }
    // The file may be writable even if its directory is not.
    let Ok(mut temporary) = TemporaryFile::beside(path, metadata) else { return in_place() };
    temporary.file.write_all(value)?;
    fs::rename(&temporary.path, path)
}

/// Replaces or creates a regular file, so that readers see the old or the new value, even after a power failure.
pub(super) fn replace_atomically(path: &Path, value: &[u8]) -> io::Result<()> {
    let (target, mut temporary) = prepare_replacement(path)?;
    temporary.file.write_all(value)?;
    temporary.file.sync_all()?;
    fs::rename(&temporary.path, target)
}

/// Checks the permissions for [`replace_atomically`], and returns the path that it would replace.
pub(super) fn check_replaceable(path: &Path) -> io::Result<PathBuf> {
    prepare_replacement(path).map(|(target, _)| target)
}

/// Returns the file that `path` leads to, and an empty temporary file beside it that can be renamed over it.
fn prepare_replacement(path: &Path) -> io::Result<(PathBuf, TemporaryFile)> {
    let metadata = metadata_if_exists(path)?;
    if metadata.as_ref().is_some_and(|metadata| !metadata.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    let target = follow_links(path);
    let temporary = TemporaryFile::beside(&target, metadata.as_ref())?;
    Ok((target, temporary))
}

/// Follows symbolic links. Unlike `canonicalize`, this also follows a dangling link.
fn follow_links(path: &Path) -> PathBuf {
    let mut target = path.to_owned();
    for _ in 0..MAX_LINKS {
        let Ok(link) = fs::read_link(&target) else { break };
        // A relative link starts at the directory that holds it.
        target.pop();
        target.push(link);
    }
    target
}

fn metadata_if_exists(path: &Path) -> io::Result<Option<Metadata>> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// A file that is removed on drop, unless it was renamed. Unlike the crate `tempfile`, it keeps a relative path
/// relative, and so works for a user who may not search the parents of the working directory.
struct TemporaryFile {
    path: PathBuf,
    file: File,
}

impl TemporaryFile {
    /// Creates an empty file with the owner, group, ACL and mode of `target`, which it will replace.
    /// `metadata` is that of `target`, or `None` if it does not exist yet.
    fn beside(target: &Path, metadata: Option<&Metadata>) -> io::Result<Self> {
        let path = hidden_sibling(target, &format!("{:08x}.part", rand::random::<u32>()));
        // A replacement is private until it has the permissions of the old file. A new file follows the umask.
        let mode = if metadata.is_some() { 0o600 } else { 0o666 };
        let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&path)?;
        let temporary = Self { path, file };
        if let Some(metadata) = metadata {
            fchown(&temporary.file, Some(metadata.uid()), Some(metadata.gid()))?;
            #[cfg(target_os = "linux")]
            super::file_acl::copy(target, &temporary.path)?;
            temporary.file.set_permissions(fs::Permissions::from_mode(metadata.mode()))?;
        }
        Ok(temporary)
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.path));
    }
}

/// Returns the path `.NAME.suffix` in the directory of `path`.
pub(super) fn hidden_sibling(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(format!(".{suffix}"));
    path.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn write_preserves_links_and_permissions() {
        let dir = tempfile::tempdir().expect("a directory");
        let at = |name: &str| dir.path().join(name);
        let read = |name: &str| fs::read_to_string(at(name)).expect("readable");
        fs::write(at("real"), "an old and longer value").expect("written");
        fs::set_permissions(at("real"), fs::Permissions::from_mode(0o600)).expect("private");
        symlink("real", at("link")).expect("linked");
        symlink("made", at("dangling")).expect("linked");
        fs::write(at("one"), "old").expect("written");
        fs::hard_link(at("one"), at("other")).expect("linked");
        for name in ["link", "dangling", "one", "new"] {
            write(&at(name), b"value").expect("written");
        }
        assert_eq!(["real", "made", "one", "other", "new"].map(read), ["value"; 5]);
        assert!(["link", "dangling"].iter().all(|name| at(name).is_symlink()));
        assert_eq!(fs::metadata(at("real")).expect("there").mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).expect("readable").count(), 7);
        assert!(write(dir.path(), b"value").is_err());
    }

    #[test]
    fn atomic_replacement_follows_symlinks_and_never_writes_in_place() {
        let dir = tempfile::tempdir().expect("a directory");
        let at = |name: &str| dir.path().join(name);
        symlink("real", at("link")).expect("linked");
        replace_atomically(&at("link"), b"old").expect("created");
        fs::set_permissions(at("real"), fs::Permissions::from_mode(0o640)).expect("changed");
        fs::hard_link(at("real"), at("before")).expect("linked");
        replace_atomically(&at("link"), b"new").expect("replaced");
        assert_eq!(["real", "before"].map(|name| fs::read_to_string(at(name)).expect("readable")), ["new", "old"]);
        assert_eq!(fs::metadata(at("real")).expect("there").mode() & 0o777, 0o640);
        assert_eq!(check_replaceable(&at("link")).expect("replaceable"), at("real"));
        assert!(check_replaceable(dir.path()).is_err() && check_replaceable(&at("no/file")).is_err());
        assert_eq!(fs::read_dir(dir.path()).expect("readable").count(), 3);
    }

    #[test]
    fn writes_into_a_fifo() {
        let dir = tempfile::tempdir().expect("a directory");
        let pipe = dir.path().join("pipe");
        nix::unistd::mkfifo(&pipe, nix::sys::stat::Mode::S_IRWXU).expect("made");
        let reader = std::thread::spawn({
            let pipe = pipe.clone();
            move || fs::read_to_string(pipe).expect("readable")
        });
        write(&pipe, b"value").expect("written");
        assert_eq!(reader.join().expect("read"), "value");
        assert!(!fs::metadata(&pipe).expect("there").is_file());
    }
}
