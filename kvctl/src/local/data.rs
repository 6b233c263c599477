//! Deletes the data of a local node, which the user may have moved to another disk.
//!
//! The cluster's directory belongs to kvctl, and the callers delete it whole. That alone would leave a store behind a
//! link, and would empty a disk that is mounted inside it.

use std::fs;
use std::io::ErrorKind;

use infra::topology::NodeName;

use crate::advice::quote_path;
use crate::error::CommandError;
use crate::state::{ClusterDir, Error};

/// The entries that a local node creates in its data directory.
const NODE_FILES: [&str; 2] = ["lock", "reserve"];
const NODE_DIRS: [&str; 3] = ["put-aside", "sled", "fjall"];

/// Deletes a stopped node's entries by name.
///
/// # Errors
/// An entry cannot be deleted, or the node's directory is a mount point. It is safe to retry.
pub(super) fn delete(dir: &ClusterDir, node: &NodeName) -> Result<(), CommandError> {
    let data_dir = dir.data_dir(node);
    let failed = |path, source| Error::Io { action: "remove", path, source };
    for path in NODE_FILES.map(|name| data_dir.join(name)).into_iter().filter(|path| path.is_file()) {
        fs::remove_file(&path).map_err(|source| failed(path, source))?;
    }
    for path in NODE_DIRS.map(|name| data_dir.join(name)).into_iter().filter(|path| path.is_dir()) {
        fs::remove_dir_all(&path).map_err(|source| failed(path, source))?;
    }

    // The kernel reports a mount point as busy whether or not it is empty. Unlike the device, that shows bind mounts too.
    for path in [data_dir, dir.node_dir(node)] {
        if fs::remove_dir(&path).is_err_and(|error| error.kind() == ErrorKind::ResourceBusy) {
            return Err(CommandError::failed(format!("cannot remove {}, which is a mount point", quote_path(&path)))
                .hint(format!("the data of {node} was deleted from it; unmount it, and run the command again")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linked_data_directory_loses_only_the_entries_of_the_node() {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = ClusterDir::new(temporary.path(), &"demo".parse().expect("a name"));
        let node = "a1".parse().expect("a name");
        let disk = temporary.path().join("disk");
        for path in [dir.node_dir(&node), disk.join("sled/open"), disk.join("uploads"), disk.join("reserve")] {
            fs::create_dir_all(path).expect("made");
        }
        fs::write(disk.join("lock"), "").expect("written");
        std::os::unix::fs::symlink(&disk, dir.data_dir(&node)).expect("linked");

        delete(&dir, &node).expect("deleted");
        dir.remove_node(&node).expect("removed");

        let left = ["sled", "lock", "uploads", "reserve"].map(|name| disk.join(name).exists());
        assert_eq!(left, [false, false, true, true]);
    }
}
