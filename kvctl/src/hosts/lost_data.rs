//! Decides whether a cluster on hosts has lost all its data.
//!
//! A volume that is not mounted may hold a store or be blank. If the result depends on one, `up` mounts it first, because
//! nodes that all start on blank volumes would form a new, empty ring.

use futures_util::future::join_all;

use super::control::data;
use super::control::facts::SystemdService;
use super::control::ssh::Ssh;
use super::failure;
use super::observation::{self, HostObservation};
use super::target::HostsTarget;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::lost_data::LostData;
use crate::session::Session;

const NOT_STARTED_HINT: &str = "no node was started";

/// The state of the cluster's data, as far as the hosts show it.
pub(super) enum DataEvidence {
    /// A host has a store, runs its node or cannot be observed, or the cluster has never had data.
    NoLoss,
    /// No store is visible, but these volumes are not mounted. Each is described as `PATH on NODE`.
    Unmounted(Vec<String>),
    Lost(LostData),
}

/// A running node may still hold the data, so that case is left to `lifecycle::startup`, which asks the node.
pub(super) fn assess(target: &HostsTarget, observations: &[HostObservation<'_>]) -> DataEvidence {
    if !target.state.formed {
        return DataEvidence::NoLoss;
    }

    let mut unmounted = Vec::new();
    for observed in observations {
        let Ok(facts) = &observed.facts else { return DataEvidence::NoLoss };
        if let Some(volume) = &facts.unmounted_volume {
            unmounted.push(format!("{volume} on {}", observed.host.node.name));
        } else if !facts.lacks_store || facts.service.as_ref().is_some_and(SystemdService::runs) {
            return DataEvidence::NoLoss;
        }
    }

    if unmounted.is_empty() {
        DataEvidence::Lost(LostData::new(&target.dir, "no host has a store in its data directory"))
    } else {
        DataEvidence::Unmounted(unmounted)
    }
}

/// Lets `up` continue unless the data is lost, or is on volumes that cannot be mounted.
pub(super) async fn require_data(
    session: &Session,
    ssh: &Ssh,
    target: &HostsTarget,
    evidence: DataEvidence,
) -> Result<(), CommandError> {
    if session.starts_empty {
        return Ok(());
    }
    let evidence = match evidence {
        DataEvidence::Unmounted(_) => mount_and_assess(session, ssh, target).await?,
        known => known,
    };

    match evidence {
        DataEvidence::NoLoss => Ok(()),
        DataEvidence::Lost(lost) => lost.require_consent(session),
        DataEvidence::Unmounted(volumes) => {
            Err(CommandError::new(Exit::Refused, format!("cannot mount the data volume at {}", volumes.join(", ")))
                .hint(format!("{NOT_STARTED_HINT}; mount it, and run the command again"))
                .hint(
                    "if it is gone for good, mount a new one, or take it out of /etc/fstab and set own_volume to false",
                ))
        }
    }
}

async fn mount_and_assess(session: &Session, ssh: &Ssh, target: &HostsTarget) -> Result<DataEvidence, CommandError> {
    let task = session.ui.progress().task("volumes");
    task.waiting("mounting");
    let hosts = &target.hosts;
    for result in join_all(hosts.hosts().iter().map(|host| data::try_mount(ssh, hosts, host))).await {
        result.map_err(|error| failure::from_ssh(error, NOT_STARTED_HINT))?;
    }

    let evidence = assess(target, &observation::observe(ssh, hosts).await);
    match evidence {
        DataEvidence::NoLoss => task.done("a store was found"),
        DataEvidence::Lost(_) => task.failed("mounted, but none has a store"),
        DataEvidence::Unmounted(_) => task.failed(""),
    }
    Ok(evidence)
}
