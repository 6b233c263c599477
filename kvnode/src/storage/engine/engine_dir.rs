//! Prepares an engine's directory: restricts its permissions, removes leftovers, and distrusts the page cache.
//!
//! After a failed write-back the kernel marks the lost pages clean, and shows them to the next process as if they were
//! on the disk (Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020). So a marker exists
//! while a store is open, and only a clean close removes it. If a start finds it, all files are synced and dropped from
//! the cache before the engine reads them.
//!
//! The marker is a directory, and holds the write-ahead log. Release 0.2.0 creates a file of that name before it opens
//! the engine, so it fails on a store whose log may not be applied, and changes nothing.

use std::fs::{DirBuilder, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

/// Exists while a store is open, and after it did not close cleanly.
pub(in crate::storage) const OPEN_MARK: &str = "open";

/// Prepares the directory for opening the engine, and creates the open marker.
pub(in crate::storage) fn prepare(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    restrict_to_owner(dir, 0o700)?;
    let mark = dir.join(OPEN_MARK);
    let was_left_open = mark.exists();
    if was_left_open {
        drop_page_cache(dir)?;
    }
    if mark.is_file() {
        // Left by release 0.2.0.
        std::fs::remove_file(&mark)?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(&mark)?;
    sync_dir(dir)?;
    // Sync the parent, so that the directory entry survives a power cut.
    dir.parent().map_or(Ok(()), sync_dir)?;
    remove_leftovers(dir)
}

/// Removes the open marker after a clean close. Fails if a log remains in it.
pub(in crate::storage) fn mark_closed(dir: &Path) -> io::Result<()> {
    std::fs::remove_dir(dir.join(OPEN_MARK))?;
    sync_dir(dir)
}

/// Removes files that would stop sled from opening an intact store. sled would pick an unfinished snapshot as the
/// newest and report corruption. It would also trust a `conf` file with a bad checksum; a missing one is rewritten, and
/// the settings are the same in every release.
pub(in crate::storage) fn remove_leftovers(dir: &Path) -> io::Result<()> {
    for file in list_files(dir)? {
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let is_unfinished_snapshot = name.starts_with("snap.") && name.ends_with(".generating");
        let is_corrupt_conf = name == "conf" && !is_sled_conf_intact(&std::fs::read(&file)?);
        if is_unfinished_snapshot || is_corrupt_conf {
            std::fs::remove_file(file)?;
        }
    }
    Ok(())
}

/// Verifies the trailing CRC-32 of sled's `conf` file.
fn is_sled_conf_intact(settings: &[u8]) -> bool {
    settings.split_last_chunk::<4>().is_some_and(|(rest, sum)| crc32fast::hash(rest).to_le_bytes() == *sum)
}

/// Restricts each file to its owner and syncs it.
pub(in crate::storage) fn sync_files(dir: &Path) -> io::Result<()> {
    for file in list_files(dir)? {
        restrict_to_owner(&file, 0o600)?;
        File::open(&file)?.sync_all()?;
    }
    Ok(())
}

/// Recursively syncs all files and drops them from the page cache.
fn drop_page_cache(dir: &Path) -> io::Result<()> {
    for file in list_files(dir)? {
        let file = File::open(file)?;
        file.sync_all()?;
        let to_end_of_file = 0;
        posix_fadvise(&file, 0, to_end_of_file, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
    }
    for entry in dir.read_dir()? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            drop_page_cache(&entry.path())?;
        }
    }
    sync_dir(dir)
}

/// Syncs a directory, so that its entries survive a power cut.
pub(in crate::storage) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Bytes that a file takes on the disk, without its holes.
pub(in crate::storage) fn allocated_bytes(file: &Metadata) -> u64 {
    const STAT_BLOCK_BYTES: u64 = 512;
    file.blocks() * STAT_BLOCK_BYTES
}

/// Bytes of the files of an engine that is not open, without the log and the copies. Unreadable files count as empty.
pub(in crate::storage) fn engine_bytes(dir: &Path) -> u64 {
    let Ok(entries) = dir.read_dir() else { return 0 };
    let mut bytes = 0;
    for entry in entries.flatten().filter(|entry| entry.file_name() != OPEN_MARK) {
        let Ok(metadata) = entry.metadata() else { continue };
        bytes += if metadata.is_dir() { engine_bytes(&entry.path()) } else { allocated_bytes(&metadata) };
    }
    bytes
}

/// Sets `owner_only_mode` if the group or others have any access. A path owned by another user, such as a mounted
/// volume, is left unchanged, with a warning only if all users can access it.
pub(in crate::storage) fn restrict_to_owner(path: &Path, owner_only_mode: u32) -> io::Result<()> {
    const GROUP_BITS: u32 = 0o070;
    const OTHER_BITS: u32 = 0o007;

    let current_mode = path.metadata()?.permissions().mode();
    if current_mode & (GROUP_BITS | OTHER_BITS) == 0 {
        return Ok(());
    }
    match std::fs::set_permissions(path, Permissions::from_mode(owner_only_mode)) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            if current_mode & OTHER_BITS != 0 {
                tracing::warn!(path = %path.display(), "this path is accessible to all users, and cannot be restricted because another user owns it");
            }
            Ok(())
        }
        other => other,
    }
}

fn list_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in dir.read_dir()? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            files.push(entry.path());
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: usize = 8 << 20;

    /// Bytes that this process made the system read from disks.
    fn read_from_disk() -> u64 {
        let text = std::fs::read_to_string("/proc/self/io").expect("linux");
        text.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).expect("a number")
    }

    /// Asserts that a read after `prepare` goes to the disk if and only if the close was unclean.
    fn check(unclean: bool) {
        // Use the source tree, because the temporary directory may be a tmpfs with no disk behind it.
        let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("folder");
        std::fs::write(dir.path().join("db"), vec![1; BYTES]).expect("file");
        File::open(dir.path().join("db")).and_then(|file| file.sync_all()).expect("synced");
        prepare(dir.path()).expect("ready");
        if !unclean {
            mark_closed(dir.path()).expect("released");
        }
        prepare(dir.path()).expect("ready");
        let before = read_from_disk();
        assert_eq!(std::fs::read(dir.path().join("db")).expect("file").len(), BYTES);
        let read = read_from_disk() - before;
        assert_eq!(read >= BYTES as u64, unclean, "{read} bytes came from the disk; unclean: {unclean}");
    }

    #[test]
    fn unclean_shutdown_drops_page_cache() {
        check(false);
        check(true);
    }

    #[test]
    fn prepare_restricts_permissions_and_removes_leftovers() {
        let dir = tempfile::tempdir().expect("folder");
        let path = |name| dir.path().join(name);
        for name in ["db", "snap.0A", "snap.0B.generating"] {
            std::fs::write(path(name), b"x").expect("file");
            std::fs::set_permissions(path(name), Permissions::from_mode(0o644)).expect("mode");
        }
        std::fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).expect("mode");
        prepare(dir.path()).expect("ready");
        sync_files(dir.path()).expect("synced");
        let mode = |path: &Path| path.metadata().expect("there").permissions().mode() & 0o777;
        assert_eq!((mode(dir.path()), mode(&path("db")), mode(&path("snap.0A"))), (0o700, 0o600, 0o600));
        assert!(!path("snap.0B.generating").exists());
    }
}
