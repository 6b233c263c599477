//! The token of playbooks: it reads views and metrics, and changes nothing.
//!
//! Prometheus and the gate of a roll by Ansible alone need one; kvctl's own token never leaves this machine.

use std::path::PathBuf;

use kvnode::api::tokens::{Entry, Role};
use kvnode::certificates::write_private;

use crate::state::secrets::{self, Error};
use crate::state::{Folder, check_private};

/// Its name among the tokens.
const NAME: &str = "playbooks";

/// Where it is kept.
#[must_use]
pub fn read_token_file(folder: &Folder) -> PathBuf {
    folder.root().join("read.token")
}

/// Makes it, if it is missing. Nodes accept it when they read their tokens again.
///
/// # Errors
/// The folder cannot be written, or the file is open to others.
pub fn ensure(folder: &Folder) -> Result<(), Error> {
    let path = read_token_file(folder);
    check_private(&path, 0o600)?;
    let mut entries = secrets::tokens(folder)?;
    if path.exists() && entries.iter().any(|entry| entry.name == NAME) {
        return Ok(());
    }
    let token = secrets::new_token(Role::Read)?;
    write_private(&path, format!("{}\n", token.secret_text()).as_bytes())?;
    entries.retain(|entry| entry.name != NAME);
    entries.push(Entry { role: Role::Read, name: NAME.to_owned(), hash: token.hash() });
    secrets::write_tokens(folder, &entries)
}
