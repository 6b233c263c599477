//! Adds a token to the token file of a cluster that was started by hand.
//!
//! The file is replaced whole or not at all, and keeps its comments, mode and owner. It never holds the token itself.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::{Error, read_public};
use crate::api::tokens::{Entry, MAX_TOKENS, Tokens};

const FILE_DESCRIPTION: &str = "the token file";

/// Appends an entry, and creates the file if it is missing. Nothing is changed if the file would not be valid with it.
pub(crate) fn add_token(path: &Path, entry: &Entry) -> Result<(), Error> {
    let unreadable = |source| Error::Read { what: FILE_DESCRIPTION, path: path.to_owned(), source };
    let target = fs::canonicalize(path).or_else(|_| std::path::absolute(path)).map_err(unreadable)?;

    // Lock the directory, or concurrent calls could overwrite each other's token.
    let directory = target.parent().unwrap_or(&target);
    let lock = fs::File::open(directory).and_then(|opened| opened.lock().map(|()| opened));
    let _lock =
        lock.map_err(|source| Error::Read { what: "the token file's directory", path: directory.to_owned(), source })?;

    let is_missing = fs::symlink_metadata(path).is_err_and(|error| error.kind() == ErrorKind::NotFound);
    if is_missing { write_with_entry(&target, "", entry) } else { add_token_while_locked(path, entry) }
}

/// Replaces the file by `text` and the entry's line.
fn write_with_entry(path: &Path, text: &str, entry: &Entry) -> Result<(), Error> {
    let separator = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    let text = format!("{text}{separator}{}\n", entry.line());
    // The new text is parsed only as a check, so that an invalid entry cannot make the whole file unusable.
    Tokens::parse(&text).map_err(|error| Error::Token { path: path.to_owned(), problem: error.reason.to_string() })?;
    Ok(certificates::write_private(path, text.as_bytes())?)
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

    write_with_entry(path, &text, entry)?;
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
    fn missing_file_is_created_only_for_a_valid_token() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("tokens");
        let entry = |role| Entry::limited(role, "shop", b"shop/", TokenHash::of(b"secret"));
        assert!(add_token(&path, &entry(Role::Admin)).is_err() && !path.exists());

        add_token(&path, &entry(Role::Write)).expect("added");
        assert_eq!(fs::read_to_string(&path).expect("there"), format!("{}\n", entry(Role::Write).line()));
        assert_eq!(fs::metadata(&path).expect("there").mode() & 0o777, 0o600);
    }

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
