//! Loads a cluster on hosts and its desired layout. A file overrides the recorded specification; there is no default.
//!
//! Changes to values that are fixed once the ring is formed are refused before any host is contacted. Hosts that the
//! file no longer lists stay known until they are removed.

use std::path::Path;

use infra::hosts::{Host, Hosts, HostsSpec};
use infra::spec::Specification;
use infra::topology::ClusterName;

use super::control::cluster_state::{self, HostsState};
use super::logins;
use crate::context::ClusterContext;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::single_copy;
use crate::lifecycle::layout::{LayoutOptions, invalid_spec_error};
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::spec_file::read_specification;
use crate::nodes::clients::configured_endpoint;
use crate::session::Session;
use crate::state::{ClusterDir, secrets};

/// The cluster on hosts that a command operates on.
#[derive(Debug, Clone)]
pub(crate) struct HostsTarget {
    /// The directory with the specification, the secrets and the Ansible workspace.
    pub(crate) dir: ClusterDir,
    /// The cluster's saved state.
    pub(crate) state: HostsState,
    /// The desired hosts, plus those that have yet to leave.
    pub(crate) hosts: Hosts,
    /// The hosts that remain after the change.
    pub(crate) desired: Hosts,
}

/// Combines a request with the cluster's saved state.
///
/// # Errors
/// The cluster is unknown, or the request is invalid or changes a fixed value.
pub(crate) fn resolve(session: &Session, request: &ClusterRequest) -> Result<HostsTarget, CommandError> {
    let layout = &request.layout;
    refuse_size_options(layout)?;

    let specified = match request.specification() {
        Some(Specification::Hosts(hosts)) => (**hosts).clone(),
        _ => load_saved(session, request)?,
    };
    let draft = apply_layout(layout, specified.draft().clone());
    let parse =
        |draft| Hosts::parse_with(draft, specified.setup().clone()).map_err(|problems| invalid_spec_error(&problems));
    let requested = parse(draft.clone())?;

    session.ui.caller.set_cluster(requested.cluster().as_str());
    let dir = cluster_state::cluster_dir(&session.settings.state_dir, requested.cluster());
    let state = HostsState::load(&dir)?;
    let no_saved_logins = None;
    if !state.formed {
        let hosts = logins::complete(session, &requested, no_saved_logins)?;
        return Ok(HostsTarget { dir, state, desired: hosts.clone(), hosts });
    }

    let saved = read(&cluster_state::specification_file(&dir))?;
    let current = logins::complete(session, &saved, no_saved_logins)?;
    // Hosts that are already in the cluster keep their node names, unless the request sets them.
    let requested = parse(draft.after(&current))?;
    formed_target(session, dir, state, &current, &requested)
}

fn refuse_size_options(layout: &LayoutOptions) -> Result<(), CommandError> {
    if layout.zones.is_some() || layout.nodes_per_zone.is_some() {
        return Err(CommandError::usage("--zones and --nodes-per-zone cannot create machines")
            .hint("name the hosts of each zone in cluster.yaml"));
    }
    Ok(())
}

/// Builds the target that takes a formed cluster from its `current` hosts to the `requested` ones. The request
/// inherits the ssh logins that it omits.
fn formed_target(
    session: &Session,
    dir: ClusterDir,
    state: HostsState,
    current: &Hosts,
    requested: &Hosts,
) -> Result<HostsTarget, CommandError> {
    let desired = logins::complete(session, requested, Some(current))?;
    refuse_immutable_changes(current, &desired)?;

    // `hosts` covers both the desired and the leaving hosts, because `up` still has to clean the latter.
    let leaving = current.hosts().iter().filter(|host| desired.host(&host.node.name).is_none());
    let hosts = desired.with_hosts_of(current, leaving).map_err(|problems| invalid_spec_error(&problems))?;
    Ok(HostsTarget { dir, state, hosts, desired })
}

/// Applies the layout options to `draft`, except those for zones and node counts.
pub(crate) fn apply_layout(layout: &LayoutOptions, mut draft: HostsSpec) -> HostsSpec {
    draft.replicas = layout.replicas.unwrap_or(draft.replicas);
    draft.partitions = layout.partitions.unwrap_or(draft.partitions);
    draft.ports.api = layout.api_port.unwrap_or(draft.ports.api);
    draft.ports.peer = layout.peer_port.unwrap_or(draft.ports.peer);
    draft.ports.gossip = layout.gossip_port.unwrap_or(draft.ports.gossip);
    draft.accept_zone_outage |= layout.accept_zone_outage;
    draft
}

fn load_saved(session: &Session, request: &ClusterRequest) -> Result<Hosts, CommandError> {
    session.ui.caller.set_cluster(&request.label);
    let name = request.cluster_name()?;
    let dir = cluster_state::cluster_dir(&session.settings.state_dir, &name);

    if let Some(recorded) = read_recorded(&dir) {
        return recorded;
    }
    Err(CommandError::usage(format!("this machine knows no cluster {name} on hosts"))
        .hint("pass its description: -f cluster.yaml; write one: kvctl cluster init --provider hosts"))
}

/// Reads the specification that `up` has last applied or begun to apply, if there is one.
pub(super) fn read_recorded(dir: &ClusterDir) -> Option<Result<Hosts, CommandError>> {
    // The target file exists only while an `up` is unfinished. It takes precedence, so that the change resumes.
    let paths = [cluster_state::target_spec_file(dir), cluster_state::specification_file(dir)];
    paths.iter().find(|path| path.exists()).map(|path| read(path))
}

/// Reads the hosts from a specification file.
pub(super) fn read(path: &Path) -> Result<Hosts, CommandError> {
    match read_specification(path)? {
        Specification::Hosts(hosts) => Ok(*hosts),
        Specification::Local(_) | Specification::Aws(_) => {
            Err(CommandError::usage(format!("{} does not describe a cluster on hosts", path.display()))
                .hint("write one: kvctl cluster init --provider hosts"))
        }
    }
}

/// Refuses changes to values that are fixed once the ring is formed: replicas, partitions, and each node's name,
/// address and zone.
fn refuse_immutable_changes(formed: &Hosts, desired: &Hosts) -> Result<(), CommandError> {
    let cluster = formed.cluster();
    let formed_spec = formed.topology().draft();
    let desired_spec = desired.topology().draft();
    for (what, before, after) in [
        ("replicas", u32::from(formed_spec.replicas), u32::from(desired_spec.replicas)),
        ("partitions", formed_spec.partitions, desired_spec.partitions),
    ] {
        if before != after {
            let message =
                format!("cluster {cluster} was formed with {before} {what}; up cannot change that to {after}");
            let error = CommandError::new(Exit::Refused, message).hint("nothing was changed");
            return Err(error.hint(single_copy::copy_advice("-f FILE")));
        }
    }

    refuse_moved_or_renamed_nodes(formed, desired)
}

/// Refuses a known name with another address or zone, and a known address with another name.
fn refuse_moved_or_renamed_nodes(formed: &Hosts, desired: &Hosts) -> Result<(), CommandError> {
    let refused = |message: String, hint: &str| Err(CommandError::new(Exit::Refused, message).hint(hint));
    for Host { node, .. } in desired.hosts() {
        let address = node.api.ip();
        if let Some(Host { node: known, .. }) = formed.host(&node.name) {
            if known.api.ip() != address || known.zone != node.zone {
                let message = format!(
                    "{} is at {} in zone {}; up cannot move it to {address} in zone {}",
                    node.name,
                    known.api.ip(),
                    known.zone,
                    node.zone
                );
                let hint = "nothing was changed; if this is another machine, give it a new name (name: NEW); \
                            it is added, then the old one is removed";
                return refused(message, hint);
            }
        } else if let Some(known) = formed.hosts().iter().find(|host| host.node.api.ip() == address) {
            let message = format!("the host at {address} is {}; up cannot rename it to {}", known.node.name, node.name);
            return refused(
                message,
                "nothing was changed; leave its name as it is, or remove the host first by running up without it",
            );
        }
    }

    Ok(())
}

impl HostsTarget {
    pub(crate) fn name(&self) -> &ClusterName {
        self.hosts.cluster()
    }

    /// Returns the hosts that have yet to leave the cluster.
    pub(super) fn leaving(&self) -> impl Iterator<Item = &Host> {
        self.hosts.hosts().iter().filter(|host| self.desired.host(&host.node.name).is_none())
    }

    /// Builds the context with which clients reach the cluster.
    pub(crate) fn context(&self) -> ClusterContext {
        ClusterContext {
            provider: super::PROVIDER.to_owned(),
            cluster: self.name().to_string(),
            endpoints: self.desired.topology().nodes().iter().map(configured_endpoint).collect(),
            ca_file: secrets::ca_file(&self.dir),
            token_file: self.dir.admin_token_file(),
            aws: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use infra::hosts::HostSpec;

    use super::*;

    fn hosts(change: impl FnOnce(&mut HostsSpec)) -> Hosts {
        let mut draft = HostsSpec::example(&infra::topology::LocalSpec::default().zones);
        change(&mut draft);
        Hosts::parse(draft).expect("possible")
    }

    #[test]
    fn formed_ring_refuses_changed_replicas_addresses_and_names() {
        let formed = hosts(|_| {});
        let check = |change: fn(&mut HostsSpec), expected: &str| {
            let reported = refuse_immutable_changes(&formed, &hosts(change))
                .map_or_else(|error| error.render(), |()| String::new());
            assert!(reported.contains(expected) && (reported.is_empty() == expected.is_empty()), "{reported}");
        };
        check(|draft| draft.ssh.port = 2222, "");
        let one_copy = |draft: &mut HostsSpec| {
            draft.replicas = 1;
            draft.accept_zone_outage = true;
        };
        check(one_copy, "was formed with 3 replicas; up cannot change that to 1");
        check(|draft| draft.zones[0].hosts[0].address = "192.0.2.99".to_owned(), "a1 is at 192.0.2.11 in zone a");
        check(|draft| draft.zones[0].hosts[0].name = Some("z".to_owned()), "the host at 192.0.2.11 is a1");
        let another = |draft: &mut HostsSpec| {
            draft.zones[0].hosts[0] =
                HostSpec { name: Some("z".to_owned()), address: "192.0.2.99".to_owned(), ..HostSpec::default() };
        };
        check(another, "");
        check(
            |draft| draft.zones[0].hosts.push(HostSpec { address: "192.0.2.99".to_owned(), ..HostSpec::default() }),
            "",
        );
    }
}
