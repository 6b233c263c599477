//! Adds a token to the token file of a cluster that was started by hand.
//!
//! The file is replaced whole or not at all, and keeps its comments, mode and owner. It never holds the token itself.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::{Error, read_public};
use crate::api::tokens::{Entry, MAX_TOKENS, Tokens};

const FILE_DESCRIPTION: &str = "the token file";

/// Appends an entry. Nothing is changed if the file would not be valid with it.
pub fn add_token(path: &Path, entry: &Entry) -> Result<(), Error> {
    let unreadable = |source| Error::Read { what: FILE_DESCRIPTION, path: path.to_owned(), source };
    let target = fs::canonicalize(path).map_err(unreadable)?;
    // Lock the directory, or concurrent calls could overwrite each other's token.
    let directory = fs::File::open(target.parent().unwrap_or(&target)).map_err(unreadable)?;
    directory.lock().map_err(unreadable)?;
    add_token_while_locked(path, entry)
}

/// Like [`add_token`], for a caller that holds the lock of the file's directory.
pub(super) fn add_token_while_locked(path: &Path, entry: &Entry) -> Result<(), Error> {
    let unreadable = |source| Error::Read { what: FILE_DESCRIPTION, path: path.to_owned(), source };
    let refused = |problem| Error::Token { path: path.to_owned(), problem };
    let path = &fs::canonicalize(path).map_err(unreadable)?;
    let text = read_public(FILE_DESCRIPTION, path)?;
    let metadata = fs::metadata(path).map_err(unreadable)?;
    let known = Tokens::parse(&text).map_err(|error| refused(error.to_string()))?;
    if known.entries().iter().any(|other| other.owner() == entry.owner()) {
        return Err(refused(format!(
            "a token named {} already exists; remove its line or choose another name",
            entry.owner()
        )));
    }
    if known.entries().len() >= MAX_TOKENS {
        return Err(refused(format!("token limit ({MAX_TOKENS}) reached; remove a line first")));
    }

    let separator = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    let text = format!("{text}{separator}{}\n", entry.line());
    // The new text is parsed only as a check, so that an invalid entry cannot make the whole file unusable.
    Tokens::parse(&text).map_err(|error| refused(error.reason.to_string()))?;
    certificates::write_private(path, text.as_bytes())?;
    // The node may run as another user than this command.
    let restored = std::os::unix::fs::chown(path, Some(metadata.uid()), Some(metadata.gid()));
    restored
        .and_then(|()| fs::set_permissions(path, metadata.permissions()))
        .map_err(|error| refused(format!("its owner and mode could not be kept ({error}); remove its last line")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tokens::{Role, TokenHash};

    #[test]
    fn a_token_is_appended_or_nothing_is_changed() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(file.path(), "# ours").expect("written");
        let entry = |role, name| Entry::limited(role, name, b"shop/", TokenHash::of(b"secret"));
        add_token(file.path(), &entry(Role::Write, "shop")).expect("added");
        for wrong in [entry(Role::Read, "shop"), entry(Role::Admin, "root")] {
            assert!(matches!(add_token(file.path(), &wrong), Err(Error::Token { .. })), "{wrong:?}");
        }
        let expected = format!("# ours\nwrite shop@shop/ {}\n", TokenHash::of(b"secret"));
        assert_eq!(fs::read_to_string(file.path()).expect("there"), expected);
    }
}
