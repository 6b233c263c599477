//! The read-only token with which the playbooks read cluster status and metrics.
//!
//! Prometheus and the health gate of an Ansible-only roll need it. kvctl's own token never leaves this machine.

use std::path::PathBuf;

use certificates::write_private;
use kvnode_api::tokens::{Entry, PLAYBOOKS_TOKEN, Role};

use crate::state::secrets::{self, Error};
use crate::state::{ClusterDir, check_private};

#[must_use]
pub(crate) fn read_token_file(dir: &ClusterDir) -> PathBuf {
    dir.root().join("read.token")
}

/// Creates the token if it is missing. Nodes accept it once they reload their tokens.
///
/// # Errors
/// The directory cannot be written, or the file is accessible to other users.
pub(crate) fn ensure(dir: &ClusterDir) -> Result<(), Error> {
    let path = read_token_file(dir);
    check_private(&path, 0o600)?;
    let mut entries = secrets::read_tokens(dir)?;
    // The token is usable only if its secret is in the file and its hash is in the list that nodes load.
    if path.exists() && entries.iter().any(|entry| entry.name == PLAYBOOKS_TOKEN) {
        return Ok(());
    }

    let token = secrets::new_token(Role::Read)?;
    write_private(&path, format!("{}\n", token.secret_text()).as_bytes())?;
    entries.retain(|entry| entry.name != PLAYBOOKS_TOKEN);
    entries.push(Entry { role: Role::Read, name: PLAYBOOKS_TOKEN.to_owned(), hash: token.hash() });
    secrets::write_tokens(dir, &entries)
}
