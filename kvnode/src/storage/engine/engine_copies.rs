//! The directories of a rewritten engine, and how a start finds the right one after a crash at any step.
//!
//! Copy N is the directory `open/copy-N`, and number 0 is the engine's own directory. The store is the highest copy
//! with a marker `copy-N.complete`. An open engine cannot be moved, so its files return to the engine's directory at
//! the next close or start: first all other files are deleted, then the marker is renamed to `copy-N.moving`, then the
//! files are moved. Older releases refuse the store until that is done, because `open` is a directory.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::engine_dir::{OPEN_MARK, sync_dir};
use crate::storage::integrity::{acknowledged, quarantine};

/// The copy number that stands for the engine's own directory.
pub(super) const OWN_DIRECTORY: u64 = 0;
const PREFIX: &str = "copy-";
const COMPLETE: &str = "complete";
const MOVING: &str = "moving";

/// Returns the directory of the engine copy with this number.
pub(in crate::storage) fn path(engine: &Path, number: u64) -> PathBuf {
    if number == OWN_DIRECTORY { engine.to_owned() } else { engine.join(OPEN_MARK).join(format!("{PREFIX}{number}")) }
}

/// Creates the directory of the next engine copy.
pub(in crate::storage) fn create(engine: &Path, number: u64) -> io::Result<()> {
    // An earlier attempt may have left a part of this copy.
    remove_unused(engine, number - 1)?;
    DirBuilder::new().mode(0o700).create(path(engine, number))?;
    sync_dir(&engine.join(OPEN_MARK))
}

/// Durably marks a copy as complete, which makes it the active store.
pub(in crate::storage) fn mark_complete(engine: &Path, number: u64) -> io::Result<()> {
    sync_dir(&path(engine, number))?;
    File::create(path(engine, number).with_extension(COMPLETE))?.sync_all()?;
    sync_dir(&engine.join(OPEN_MARK))
}

/// Undoes a [`mark_complete`] that failed.
pub(in crate::storage) fn unmark(engine: &Path, number: u64) -> io::Result<()> {
    let marker = path(engine, number).with_extension(COMPLETE);
    if marker.try_exists()? {
        fs::remove_file(marker)?;
    }
    sync_dir(&engine.join(OPEN_MARK))
}

/// Deletes the files of every copy except number `kept_copy`.
pub(in crate::storage) fn remove_unused(engine: &Path, kept_copy: u64) -> io::Result<()> {
    let mut unused: Vec<PathBuf> =
        list_copies(engine)?.into_iter().filter(|(copy, _)| *copy != kept_copy).map(|(_, path)| path).collect();
    if kept_copy != OWN_DIRECTORY {
        // The engine's own directory is then unused too, except for the store's bookkeeping files.
        let is_bookkeeping = |path: &PathBuf| {
            [OPEN_MARK, acknowledged::FILE, quarantine::DISTRUSTED].iter().any(|name| path.ends_with(name))
        };
        unused.extend(list_dir(engine)?.into_iter().filter(|path| !is_bookkeeping(path)));
    }
    for path in unused {
        if path.is_dir() {
            fs::remove_dir_all(path)?;
        } else {
            fs::remove_file(path)?;
        }
    }
    sync_dir(&engine.join(OPEN_MARK))?;
    sync_dir(engine)
}

/// Moves the store into the engine's own directory, and deletes all copies. No engine may be open.
pub(in crate::storage) fn finish_switch(engine: &Path) -> io::Result<()> {
    let copies_dir = engine.join(OPEN_MARK);
    let found = if copies_dir.is_dir() { list_copies(engine)? } else { Vec::new() };
    if found.is_empty() {
        return Ok(());
    }

    // A killed process may have left a marker that is not durable yet.
    sync_dir(&copies_dir)?;
    // Only markers have an extension. Without a marker no copy was finished, so the original stays the store.
    let markers = found.into_iter().filter(|(_, path)| path.extension().is_some());
    let Some((number, marker)) = markers.max() else { return remove_unused(engine, OWN_DIRECTORY) };

    // Once the marker says `moving`, the engine's directory may hold files of the copy, so it is not cleared again.
    let copy = path(engine, number);
    let moving = copy.with_extension(MOVING);
    if marker != moving {
        remove_unused(engine, number)?;
        fs::rename(marker, &moving)?;
        sync_dir(&copies_dir)?;
    }

    // The copy's directory is gone if an earlier attempt crashed during the final cleanup.
    if copy.try_exists()? {
        for file in list_dir(&copy)? {
            fs::rename(&file, engine.join(file.file_name().unwrap_or_default()))?;
        }
        sync_dir(engine)?;
    }

    remove_unused(engine, OWN_DIRECTORY)
}

/// The directories and markers of copies, with their numbers.
fn list_copies(engine: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let numbered =
        |path: PathBuf| Some((path.file_stem()?.to_str()?.strip_prefix(PREFIX)?.parse().ok()?, path.clone()));
    Ok(list_dir(&engine.join(OPEN_MARK))?.into_iter().filter_map(numbered).collect())
}

fn list_dir(directory: &Path) -> io::Result<Vec<PathBuf>> {
    directory.read_dir()?.map(|entry| Ok(entry?.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_finishes_the_switch_from_every_step() {
        let check = |files: &[&str], expected: &str| {
            let engine = tempfile::tempdir().expect("a directory");
            for file in files.iter().chain(&["acknowledged=kept", "open/0.log=kept"]) {
                let (name, content) = file.split_once('=').unwrap_or((file, ""));
                let path = engine.path().join(name);
                fs::create_dir_all(path.parent().expect("a parent")).and_then(|()| fs::write(path, content)).unwrap();
            }
            finish_switch(engine.path()).expect("settled");
            let read = |name| fs::read_to_string(engine.path().join(name)).expect("there");
            assert_eq!(["db", "conf", "acknowledged", "open/0.log"].map(read), [expected, expected, "kept", "kept"]);
            assert_eq!(
                (list_dir(engine.path()).unwrap().len(), list_copies(engine.path()).unwrap().len()),
                (4, 0),
                "{files:?}"
            );
        };
        let (db, conf) = ("open/copy-2/db=new", "open/copy-2/conf=new");
        check(&["db=old", "conf=old", db], "old");
        check(&["db=old", "conf=old", "snap.1=old", db, conf, "open/copy-2.complete"], "new");
        check(&["conf=old", db, conf, "open/copy-2.complete", "open/copy-3/db=partial"], "new");
        check(&["open/copy-1/db=old", "open/copy-1.complete", db, conf, "open/copy-2.complete"], "new");
        check(&[db, conf, "open/copy-2.moving"], "new");
        check(&["db=new", conf, "open/copy-2.moving"], "new");
        check(&["db=new", "conf=new", "open/copy-2.moving"], "new");
    }
}
