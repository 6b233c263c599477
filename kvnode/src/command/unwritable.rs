//! Completes the error for a directory that this process may not write with its user id and the fix.
//!
//! The image has no shell in which to look the id up, and the fix depends on the kind of mount, which a container
//! cannot see reliably. So the advice lists the usual ones.

use std::io::{self, ErrorKind};
use std::path::Path;

use crate::{credentials, server};

/// Returns the lines to append to a node's error, each after a newline.
pub(super) fn advice(error: &server::Error) -> Option<String> {
    if let server::Error::Credentials(error) = error {
        return advice_for_credentials(error);
    }
    let (dir, cause) = error.unwritable_data_dir()?;
    advice_for_directory(dir, cause)
}

/// Like [`advice`], for credentials that cannot be written.
pub(super) fn advice_for_credentials(error: &credentials::Error) -> Option<String> {
    match error {
        credentials::Error::Folder { path, source } => advice_for_directory(path, source),
        credentials::Error::Write(error) => advice_for_directory(error.path.parent()?, &error.source),
        credentials::Error::Read { path, source, .. } if path.is_dir() => advice_for_directory(path, source),
        _ => None,
    }
}

fn advice_for_directory(dir: &Path, cause: &io::Error) -> Option<String> {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let dir = dir.display();
    let user = nix::unistd::geteuid();
    let group = nix::unistd::getegid();

    match cause.kind() {
        ErrorKind::PermissionDenied => Some(format!(
            "\n  kvnode runs as user id {user}, which must own {dir}\
             \n  for a directory of the host, also a bind mount, run there: mkdir -p DIR && chown -R {user}:{group} DIR\
             \n  for a tmpfs, add the mount options uid={user},gid={group}\
             \n  a Docker volume belongs to the image's user, so omit --user or use a bind mount"
        )),
        ErrorKind::ReadOnlyFilesystem => Some(format!("\n  mount a volume at {dir} that user id {user} can write")),
        _ => None,
    }
}
