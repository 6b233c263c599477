//! Finds the programs that `plan` and `up` need on hosts: Ansible, and the kvnode to install.
//!
//! The cluster's kvnode is kept in its directory, so that a new host gets the same one as the others.

use std::path::{Path, PathBuf};

use super::control::ansible::AnsibleBinary;
use super::control::cluster_state;
use super::failure;
use super::target::HostsTarget;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::nodes::daemon;
use crate::session::Session;
use crate::tools::digest::sha256;

/// Finds Ansible: the given path, else the configured one, else the one in the search path.
pub(super) async fn find_ansible(session: &Session, given: Option<&Path>) -> Result<AnsibleBinary, CommandError> {
    let given = given.or(session.settings.ansible.as_deref());
    let found = AnsibleBinary::find(given, &session.settings.search_path).await;
    found.map_err(|error| failure::from_ansible(error, "nothing was changed"))
}

/// Returns the binary for the hosts: the given one, else the cluster's stored one, else the one next to kvctl.
pub(super) fn select_binary(
    session: &Session,
    target: &HostsTarget,
    given: Option<&Path>,
) -> Result<PathBuf, CommandError> {
    let stored = target.state.program.as_deref().map(|digest| cluster_state::stored_binary_path(&target.dir, digest));
    match stored {
        Some(stored) if given.is_none() && stored.exists() => Ok(stored),
        _ => Ok(daemon::find_binary(given, &session.settings.search_path)?),
    }
}

/// Stores the kvnode binary in the cluster's directory. Once the ring is formed, a different binary is refused.
pub(super) fn store_binary(
    session: &Session,
    target: &mut HostsTarget,
    given: Option<&Path>,
) -> Result<(), CommandError> {
    if let Some(digest) = &target.state.program {
        let stored = cluster_state::stored_binary_path(&target.dir, digest);
        let is_different = given.map(sha256).transpose()?.is_some_and(|given_digest| given_digest != *digest);
        if is_different && target.state.formed {
            return Err(CommandError::new(Exit::Refused, "the cluster runs a different binary from the one given")
                .hint("nothing was changed; to change it, node by node: kvctl rolling-restart --upgrade PATH"));
        }
        if !is_different && stored.exists() {
            return Ok(());
        }
    }

    // A formed cluster whose stored copy is missing may get it back, but only from an identical binary.
    let binary = daemon::find_binary(given, &session.settings.search_path)?;
    let digest = cluster_state::store_binary(&target.dir, &binary)?;
    let previous_digest = target.state.program.replace(digest.clone());
    if target.state.formed && previous_digest.is_some_and(|previous_digest| previous_digest != digest) {
        return Err(CommandError::new(Exit::Refused, "the cluster's binary is no longer in the state directory")
            .hint("nothing was changed; name the same one: kvctl cluster up --kvnode PATH"));
    }
    Ok(())
}
