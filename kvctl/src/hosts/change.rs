//! Adds and removes hosts: which nodes can be queried, which must leave, and how a host is cleaned afterwards.
//!
//! A leaving host that is unreachable, or now belongs to another cluster, does not block the change. Its node leaves
//! the ring as a dead one, and the untouched host is reported.

use std::time::Duration;

use infra::hosts::{Host, Hosts};
use infra::topology::{NodeName, TopologyNode};

use super::absent::AbsentHosts;
use super::control::ansible::AnsibleWorkspace;
use super::control::ssh::{Error, RemoteCommand, Ssh};
use super::decommission::{self, DecommissionScope};
use super::failure;
use super::observation::{self, HostObservation, is_set_up};
use super::target::HostsTarget;
use crate::error::CommandError;
use crate::lifecycle::layout::invalid_spec_error;
use crate::lifecycle::ring::resize::{DesiredRing, ResizePlan, RingResizer};
use crate::session::Session;
use crate::state::{ClusterDir, secrets};

/// The default timeout of a change to the hosts. It is long because package downloads can be slow.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The hint for resuming an interrupted `up`.
pub(super) const RESUME_HINT: &str = "completed steps are kept; to resume: kvctl cluster up";

/// Timeout for stopping a node. It exceeds the unit's own 90 s, after which systemd kills the process.
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// Stops and disables the service, and prints `stopped` if it was running. A host without the service succeeds.
const STOP_SCRIPT: &str = "
systemctl cat kvnode.service >/dev/null 2>&1 || exit 0
if systemctl is-active --quiet kvnode.service; then echo stopped; fi
exec systemctl disable --now --quiet kvnode.service";

/// The hosts that stay, join and leave during `up`.
pub(super) struct HostChange {
    dir: ClusterDir,
    /// The hosts that stay or join.
    desired: Hosts,
    /// The hosts whose nodes can be queried: `desired`, plus leaving hosts that are still set up.
    pub(super) queryable: Hosts,
    /// All leaving nodes.
    leaving: Vec<TopologyNode>,
    /// The leaving hosts that are reachable.
    reachable_leaving: Vec<Host>,
    /// The leaving hosts that are unreachable or belong to another cluster, each with the reason.
    pub(super) lost: Vec<(Host, String)>,
    /// The hosts that stay or join, but cannot be observed. The ring is not changed without them.
    pub(super) absent: AbsentHosts,
}

impl HostChange {
    /// Sorts the hosts into those that stay and those that leave. Returns the change and the observations of the
    /// staying hosts, without the unreachable ones that the command can do without.
    ///
    /// # Errors
    /// There would be too many machines at once. Nothing was changed.
    pub(super) fn classify<'a>(
        target: &HostsTarget,
        observations: Vec<HostObservation<'a>>,
    ) -> Result<(Self, Vec<HostObservation<'a>>), CommandError> {
        let stays = |observed: &HostObservation<'_>| target.desired.host(&observed.host.node.name).is_some();
        let (mut staying, leaving): (Vec<_>, Vec<_>) = observations.into_iter().partition(stays);
        let absent = AbsentHosts::take_if_dispensable(&mut staying, target.state.formed);

        let LeavingHosts { reachable: reachable_leaving, still_set_up, lost } = group_leaving_hosts(target, &leaving)?;
        let queryable = target.desired.with_hosts_of(&target.hosts, still_set_up);
        let queryable = queryable.map_err(|problems| invalid_spec_error(&problems))?;
        let change = Self {
            dir: target.dir.clone(),
            desired: target.desired.clone(),
            queryable,
            leaving: leaving.iter().map(|observed| observed.host.node.clone()).collect(),
            reachable_leaving,
            lost,
            absent,
        };
        Ok((change, staying))
    }

    /// Returns the current and the desired membership.
    pub(super) fn desired_ring(&self) -> DesiredRing<'_> {
        let queryable = self.queryable.topology();
        let desired = self.desired.topology();
        DesiredRing::direct(&self.dir, queryable, desired, &self.leaving)
    }

    /// Previews the ring change, which is empty if no ring has been formed or a host is absent.
    pub(super) async fn preview_resize(&self, formed: bool) -> ResizePlan {
        if formed && self.absent.is_empty() {
            ResizePlan::observe(self.desired_ring()).await
        } else {
            ResizePlan::default()
        }
    }

    /// Whether any host is leaving.
    pub(super) fn has_leaving_hosts(&self) -> bool {
        !self.leaving.is_empty()
    }

    /// Returns the host of a leaving node, if it is reachable.
    fn reachable_host(&self, node: &NodeName) -> Option<&Host> {
        self.reachable_leaving.iter().find(|host| host.node.name == *node)
    }

    /// Stops each leaving node once the ring no longer needs it, then removes kvnode from the reachable hosts and
    /// the nodes' files from this machine. Returns whether the data could not be deleted from one of those hosts.
    ///
    /// # Errors
    /// The ring still needs a node, or a command failed on a host. A second call resumes.
    pub(super) async fn retire(
        &self,
        session: &Session,
        ssh: &Ssh,
        workspace: &AnsibleWorkspace,
        resizer: &RingResizer<'_>,
    ) -> Result<bool, CommandError> {
        for node in &self.leaving {
            resizer.await_safe_to_stop(&node.name).await?;
            if let Some(host) = self.reachable_host(&node.name) {
                stop_node(ssh, host).await.map_err(|error| failure::from_ssh(error, RESUME_HINT))?;
            }
        }

        let mut kept = Vec::new();
        if !self.reachable_leaving.is_empty() {
            let scope = DecommissionScope::LeavingHosts;
            let result = decommission::run(session, workspace, &self.reachable_leaving, scope, DEFAULT_TIMEOUT).await;
            kept = result.map_err(|error| failure::from_ansible(error, RESUME_HINT))?;
        }

        self.forget_leaving_nodes(session)?;
        Ok(!kept.is_empty())
    }

    /// Deletes this machine's files of the leaving nodes, and reports the hosts that could not be cleaned.
    fn forget_leaving_nodes(&self, session: &Session) -> Result<(), CommandError> {
        for node in &self.leaving {
            self.dir.remove_node(&node.name)?;
            secrets::remove_node_certificate(&self.dir, &node.name)?;
        }
        for (host, reason) in &self.lost {
            session.ui.note(format!(
                "{} is out of the cluster; its host was left as it is, with its data: {reason}",
                host.node.name
            ));
        }

        Ok(())
    }
}

struct LeavingHosts<'a> {
    reachable: Vec<Host>,
    /// The reachable hosts that still have a node.
    still_set_up: Vec<&'a Host>,
    /// The hosts that cannot be cleaned, each with the reason.
    lost: Vec<(Host, String)>,
}

fn group_leaving_hosts<'a>(
    target: &HostsTarget,
    leaving: &[HostObservation<'a>],
) -> Result<LeavingHosts<'a>, CommandError> {
    let own_cas = observation::ca_digests(&target.dir)?;
    let mut reachable = Vec::new();
    let mut still_set_up = Vec::new();
    let mut lost = Vec::new();
    for observed in leaving {
        match lost_reason(observed, &own_cas) {
            Some(reason) => lost.push((observed.host.clone(), reason)),
            None => {
                reachable.push(observed.host.clone());
                // Do not set up a host again that an interrupted run has already cleaned.
                if observed.facts.as_ref().is_ok_and(is_set_up) {
                    still_set_up.push(observed.host);
                }
            }
        }
    }
    Ok(LeavingHosts { reachable, still_set_up, lost })
}

/// Returns the reason that a leaving host cannot be cleaned, if there is one.
fn lost_reason(observed: &HostObservation<'_>, own_cas: &[String]) -> Option<String> {
    match &observed.facts {
        Err(error) => Some(error.to_string()),
        Ok(facts) if facts.authority.as_ref().is_some_and(|digest| !own_cas.contains(digest)) => {
            Some("it belongs to another cluster now".to_owned())
        }
        Ok(_) => None,
    }
}

/// Drops the observations of leaving hosts that cannot be cleaned, so that they do not block the command.
///
/// # Errors
/// The cluster's CA certificate cannot be read.
pub(super) fn exclude_lost_hosts<'a>(
    target: &HostsTarget,
    mut observations: Vec<HostObservation<'a>>,
) -> Result<Vec<HostObservation<'a>>, CommandError> {
    let own_cas = observation::ca_digests(&target.dir)?;
    observations.retain(|observed| {
        let stays = target.desired.host(&observed.host.node.name).is_some();
        let can_be_cleaned = lost_reason(observed, &own_cas).is_none();
        stays || can_be_cleaned
    });
    Ok(observations)
}

/// Stops a node and returns whether it was running.
pub(super) async fn stop_node(ssh: &Ssh, host: &Host) -> Result<bool, Error> {
    let remote_command =
        RemoteCommand { what: "stop kvnode", script: STOP_SCRIPT, arguments: &[], input: None, limit: STOP_TIMEOUT };
    Ok(ssh.run(host, &remote_command).await?.contains("stopped"))
}

#[cfg(test)]
mod tests {
    use infra::hosts::HostSpec;
    use infra::hosts::HostsSpec;

    use super::*;
    use crate::hosts::control::cluster_state::{self, HostsState};
    use crate::hosts::control::facts::{HostFacts, SystemdService};

    /// Asserts the queried nodes and the reason for a lost host, while a2 is leaving and its host has `facts`.
    #[track_caller]
    fn check(facts: Result<HostFacts, Error>, expected: (&str, &str)) {
        let temporary = tempfile::tempdir().expect("a folder");
        let mut draft = HostsSpec::example(&infra::topology::LocalSpec::default().zones);
        let desired = Hosts::parse(draft.clone()).expect("possible");
        draft.zones[0].hosts.push(HostSpec { address: "192.0.2.99".to_owned(), ..HostSpec::default() });
        let hosts = Hosts::parse(draft).expect("possible");
        let dir = cluster_state::cluster_dir(temporary.path(), hosts.cluster());
        secrets::ensure(&dir, hosts.topology(), false).expect("made");
        let own = observation::ca_digests(&dir).expect("there");
        let target = HostsTarget { dir, state: HostsState::default(), hosts: hosts.clone(), desired };
        let mut facts = Some(facts);
        let observe = |host| HostObservation {
            host,
            facts: match target.desired.host(&host.node.name) {
                Some(_) => Ok(HostFacts::default()),
                None => facts.take().expect("one leaves").map(|facts| HostFacts {
                    // `own` stands for the cluster's CA.
                    authority: facts.authority.map(|one| if one == "own" { own[0].clone() } else { one }),
                    ..facts
                }),
            },
        };
        let (change, staying) =
            HostChange::classify(&target, hosts.hosts().iter().map(observe).collect()).expect("possible");
        assert_eq!((staying.len(), change.has_leaving_hosts()), (3, true));
        let queryable: Vec<&str> = change.queryable.hosts().iter().map(|host| host.node.name.as_str()).collect();
        let lost: Vec<&str> = change.lost.iter().map(|(_, why)| why.as_str()).collect();
        assert_eq!((queryable.join(" ").as_str(), lost.join(" ").as_str()), expected);
    }

    #[test]
    fn leaving_host_is_queried_only_while_it_is_a_reachable_member() {
        let node = |ca: &str| HostFacts {
            service: Some(SystemdService::default()),
            next_program: Some("beef".to_owned()),
            authority: Some(ca.to_owned()),
            ..HostFacts::default()
        };
        check(Ok(node("own")), ("a1 a2 b1 c1", ""));
        check(Ok(HostFacts::default()), ("a1 b1 c1", ""));
        check(Ok(node("other")), ("a1 b1 c1", "it belongs to another cluster now"));
        check(Err(Error::NoProgram), ("a1 b1 c1", "ssh was not found in the search path"));
    }
}
