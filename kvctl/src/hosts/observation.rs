//! Observes all hosts in parallel and checks that they may be changed.
//!
//! A host that trusts another CA belongs to another cluster, or to this one with secrets that this machine lacks; it is
//! never overwritten. A binary that one host cannot run is sent to none.

use std::path::Path;

use futures_util::future::join_all;
use infra::hosts::{Host, Hosts};
use sha2::{Digest, Sha256};

use super::control::facts::{self, HostFacts};
use super::control::ssh::{Error, Ssh};
use super::failure;
use super::target::HostsTarget;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::state::{ClusterDir, rotation, secrets};
use crate::tools::binary_check;
use crate::tools::digest::sha256;

/// The facts of one host, or the error from gathering them.
pub(super) struct HostObservation<'a> {
    pub(super) host: &'a Host,
    pub(super) facts: Result<HostFacts, Error>,
}

/// Returns the ssh client for the cluster's hosts.
pub(super) fn ssh_client(session: &Session, target: &HostsTarget) -> Result<Ssh, CommandError> {
    let found = Ssh::find(&session.settings.search_path, &target.hosts, &target.dir);
    found.map_err(|error| failure::from_ssh(error, "nothing was changed"))
}

/// Gathers the facts of all hosts in parallel.
pub(super) async fn observe<'a>(ssh: &Ssh, hosts: &'a Hosts) -> Vec<HostObservation<'a>> {
    let observations = hosts.hosts().iter().map(|host| async move {
        HostObservation { host, facts: facts::observe_as_specified(ssh, hosts, host).await }
    });
    join_all(observations).await
}

/// Returns the SHA-256 digests of the CA files that the cluster's hosts may have; several during a rotation.
pub(super) fn ca_digests(dir: &ClusterDir) -> Result<Vec<String>, CommandError> {
    let ca_file = secrets::ca_file(dir);
    let current = if ca_file.exists() { Some(sha256(&ca_file)?) } else { None };
    let earlier = rotation::transitional_bundles(dir)?.into_iter().flatten();
    Ok(current.into_iter().chain(earlier.map(|text| hex::encode(Sha256::digest(text)))).collect())
}

/// Returns the facts of all hosts, after checking that kvctl may change each of them.
///
/// # Errors
/// A host could not be observed, or belongs to another cluster. Nothing was changed.
pub(super) fn refuse_unmanaged<'a>(
    target: &HostsTarget,
    observations: Vec<HostObservation<'a>>,
) -> Result<Vec<(&'a Host, HostFacts)>, CommandError> {
    let own_cas = ca_digests(&target.dir)?;
    let mut managed = Vec::new();
    for HostObservation { host, facts } in observations {
        let facts = facts.map_err(|error| failure::from_ssh(error, "nothing was changed"))?;
        if facts.authority.as_ref().is_some_and(|digest| !own_cas.contains(digest)) {
            let message = format!(
                "{} ({}) is a node already, with certificates from a CA that this machine does not have",
                host.node.name, host.ssh_host
            );
            return Err(CommandError::new(Exit::Refused, message)
                .hint(format!(
                    "nothing was changed; if the host belongs to this cluster, put the cluster's secrets in {}",
                    target.dir.root().display()
                ))
                .hint(
                    "if the host belongs to another cluster, remove it there: kvctl cluster down NAME --delete-data",
                ));
        }
        managed.push((host, facts));
    }
    Ok(managed)
}

/// Refuses a binary that one of the observed hosts cannot run.
///
/// # Errors
/// The binary is unreadable or incompatible. Nothing was changed.
pub(super) fn check_binary_compatible<'a>(
    binary: &Path,
    observations: impl IntoIterator<Item = (&'a Host, &'a HostFacts)>,
) -> Result<(), CommandError> {
    let machine =
        |(host, facts): (&Host, &'a HostFacts)| (format!("{} ({})", host.node.name, host.ssh_host), &facts.machine);
    Ok(binary_check::check(binary, observations.into_iter().map(machine))?)
}

/// Observes the hosts, then applies [`check_binary_compatible`] to the binary of an upgrade. Skips unreachable hosts.
///
/// # Errors
/// The errors of [`check_binary_compatible`], or ssh is missing.
pub(crate) async fn check_upgrade_compatible(
    session: &Session,
    target: &HostsTarget,
    binary: &Path,
) -> Result<(), CommandError> {
    let observations = observe(&ssh_client(session, target)?, &target.hosts).await;
    check_binary_compatible(
        binary,
        observations.iter().filter_map(|observed| Some((observed.host, observed.facts.as_ref().ok()?))),
    )
}

pub(super) fn is_set_up(facts: &HostFacts) -> bool {
    facts.service.is_some() && facts.authority.is_some() && facts.next_program.is_some()
}
