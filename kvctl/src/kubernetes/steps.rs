//! Decides the next step of each Job from the observed state. It does no I/O.
//!
//! Nodes leave the ring before Helm removes their pods, and join it after Helm has added them. A pod that may be
//! serving is only ever evicted, so one disruption budget covers both upgrades and drains of Kubernetes nodes.

use std::collections::BTreeSet;

use kvnode_api::types::{Condition, ConditionKind, RingDocument};

use super::observe::{ObservedPod, ObservedRelease};
use super::record::{RecordedRing, ReleaseRecord};
use super::release::{Backups, Release};
use crate::error::CommandError;
use crate::exit_code::Exit;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step<'a> {
    /// Waits for the given reason, at most until the progress deadline.
    Wait(String),
    /// Waits for a rebalance or rebuild that is making progress.
    AwaitTransfer,
    Bootstrap(&'a ObservedPod),
    Record(RecordedRing),
    /// Deletes the record of a lost ring, so that a new one is formed.
    ForgetRing,
    /// Adds and removes nodes, or resumes an aborted rebalance.
    ChangeRing {
        add: Vec<String>,
        remove: Vec<String>,
    },
    /// Deletes an outdated pod that serves no replica. The budget would keep several broken pods for ever.
    Delete(&'a ObservedPod),
    Evict(&'a ObservedPod),
    Done,
}

fn refusal(message: String) -> CommandError {
    CommandError::new(Exit::Refused, message)
}

fn difference(left: &BTreeSet<String>, right: &BTreeSet<String>) -> Vec<String> {
    left.difference(right).cloned().collect()
}

/// Refuses values that the existing ring cannot be changed to.
pub(super) fn check_values(release: &Release, ring: &RecordedRing) -> Result<(), CommandError> {
    if (ring.replicas, ring.partitions) != (usize::from(release.replicas), release.partitions as usize) {
        return Err(refusal("the replicas and partitions of a cluster cannot be changed".to_owned())
            .hint(format!("set ring.replicas={} and ring.partitions={}", ring.replicas, ring.partitions)));
    }
    let add = difference(&release.nodes, &ring.nodes);
    let remove = difference(&ring.nodes, &release.nodes);
    if !add.is_empty() && !remove.is_empty() {
        return Err(refusal(format!("these values would remove {} and add {}", remove.join(", "), add.join(", ")))
            .hint(
                "check zones; to replace nodes, add the new ones in one upgrade and remove the old ones in the next",
            ));
    }
    Ok(())
}

/// Refuses what looks like a first installation while a pod outside the desired nodes is serving. The store was then
/// probably renamed, and the revision would replace its running cluster with an empty one.
pub(super) fn check_first_installation(release: &Release, pods: &[ObservedPod]) -> Result<(), CommandError> {
    let Some(pod) = pods.iter().find(|pod| pod.is_ready && !release.nodes.contains(&pod.name)) else { return Ok(()) };
    Err(refusal(format!(
        "{} is serving, but is in neither these values nor the ConfigMap {}",
        pod.name, release.record
    ))
    .hint("restore the previous fullnameOverride, zones and nodesPerZone"))
}

/// Whether the previous revision's rollout Job may be adding nodes that this revision omits.
pub(super) fn cancels_growth(release: &Release, record: &ReleaseRecord) -> bool {
    let (Some(desired), Some(ring)) = (&record.desired, &record.ring) else { return false };
    desired.difference(&ring.nodes).any(|name| !release.nodes.contains(name))
}

/// The next step before Helm applies a revision: move the data off the nodes that it removes.
pub(super) fn next_shrink_step<'a>(release: &Release, observed: &'a ObservedRelease) -> Result<Step<'a>, CommandError> {
    let Some((_, ring)) = observed.newest_ring() else {
        return shrink_step_without_ring(release, observed);
    };

    if let Some(step) = record_step(observed, ring) {
        return Ok(step);
    }

    let current = RecordedRing::from(ring);
    check_values(release, &current)?;
    let remove = difference(&current.nodes, &release.nodes);
    if !remove.is_empty() {
        let wait_for_transfer = transfer_step(observed, ring);
        return Ok(wait_for_transfer.unwrap_or(Step::ChangeRing { add: Vec::new(), remove }));
    }

    // Every ready pod must have caught up with the removal. A removed pod that is still ready would count towards the
    // revision's smaller disruption budget.
    let lagging = observed.pods.iter().find(|pod| pod.is_ready && lags_behind_removal(release, pod));
    Ok(lagging.map_or(Step::Done, |pod| Step::Wait(format!("{} has not finished the removal of nodes", pod.name))))
}

/// Whether the revision removes `pod` itself, or a node that the pod still has in its ring.
fn lags_behind_removal(release: &Release, pod: &ObservedPod) -> bool {
    let is_removed = |name: &String| !release.nodes.contains(name);
    let mut members = pod.ring.iter().flat_map(|ring| &ring.nodes);
    members.any(|node| is_removed(&node.name)) || is_removed(&pod.name)
}

/// The shrink step while no node reports a current ring. The recorded ring then shows which nodes would be removed.
fn shrink_step_without_ring(release: &Release, observed: &ObservedRelease) -> Result<Step<'static>, CommandError> {
    let recorded = observed.record.ring.as_ref();
    let remove = recorded.map(|ring| difference(&ring.nodes, &release.nodes)).unwrap_or_default();
    if remove.is_empty() {
        // The revision may be the fix for a cluster that is down.
        return Ok(Step::Done);
    }
    if observed.pods.is_empty() {
        // Without pods, no node can ever respond, so waiting would not help.
        return Err(omitted_nodes_error(&remove));
    }
    Ok(Step::Wait(format!("no node responds, so {} cannot be removed", remove.join(", "))))
}

/// The next step after Helm has applied a revision: form or grow the ring, then replace the outdated pods.
pub(super) fn next_rollout_step<'a>(
    release: &Release,
    observed: &'a ObservedRelease,
) -> Result<Step<'a>, CommandError> {
    if observed.record.desired.as_ref() != Some(&release.nodes) {
        return Ok(Step::Wait("the last prepare Job ran for a revision with other nodes".to_owned()));
    }
    if !observed.is_reconciled {
        return Ok(Step::Wait("Kubernetes has not processed the StatefulSets".to_owned()));
    }
    check_single_cluster(release, observed)?;

    // Deletion precedes the ring's steps, which could wait for ever for a pod that only the new template fixes.
    if let Some(pod) = outdated_pods(release, observed).find(|pod| serves_no_replica(pod, observed)) {
        return Ok(Step::Delete(pod));
    }

    let Some((_, ring)) = observed.newest_ring() else { return bootstrap_step(release, observed) };
    if let Some(step) = record_step(observed, ring) {
        return Ok(step);
    }
    let members = RecordedRing::from(ring).nodes;
    if !members.is_subset(&release.nodes) {
        return Err(omitted_nodes_error(&difference(&members, &release.nodes)));
    }

    if let Some(step) = transfer_step(observed, ring) {
        return Ok(step);
    }

    if let Some(step) = growth_step(observed, ring, difference(&release.nodes, &members)) {
        return Ok(step);
    }
    Ok(eviction_step(release, observed))
}

/// Returns the step that adds the nodes `add` once they respond, or resumes an aborted rebalance, if either is needed.
fn growth_step(observed: &ObservedRelease, ring: &RingDocument, mut add: Vec<String>) -> Option<Step<'static>> {
    // A node that an aborted rebalance was removing is added again, because this revision keeps it.
    add.extend(ring.change.iter().flat_map(|change| change.leaving.clone()));
    // `transfer_step` has handled a running change, so one that remains was aborted. Even an empty request resumes it.
    let has_aborted_change = ring.change.is_some();
    if add.is_empty() && !has_aborted_change {
        return None;
    }

    if let Some(reason) = add.iter().find_map(|name| responding_pod(observed, name).err()) {
        return Some(Step::Wait(reason));
    }
    Some(Step::ChangeRing { add, remove: Vec::new() })
}

/// The reconciler's next step: those of a rollout that start a cluster, and that cannot disturb a serving node.
pub(super) fn next_startup_step<'a>(
    release: &Release,
    observed: &'a ObservedRelease,
) -> Result<Step<'a>, CommandError> {
    Ok(match next_rollout_step(release, observed)? {
        step @ (Step::Wait(_) | Step::Bootstrap(_) | Step::Record(_) | Step::ForgetRing | Step::Delete(_)) => step,
        Step::AwaitTransfer | Step::ChangeRing { .. } | Step::Evict(_) | Step::Done => Step::Done,
    })
}

fn omitted_nodes_error(nodes: &[String]) -> CommandError {
    refusal(format!("the ring has data on {}, which these values omit", nodes.join(", ")))
        .hint("restore the previous zones and nodesPerZone; once the cluster runs, an upgrade can remove nodes")
}

fn check_single_cluster(release: &Release, observed: &ObservedRelease) -> Result<(), CommandError> {
    // All volumes must belong to the recorded cluster or, without a record, to the first cluster that a pod reports.
    let mut cluster_id = observed.record.ring.as_ref().and_then(|ring| ring.cluster.as_ref());
    for pod in observed.pods.iter().filter(|pod| release.nodes.contains(&pod.name)) {
        let Some(found) = pod.ring.as_ref().and_then(|ring| ring.cluster.as_ref()) else { continue };
        let expected = *cluster_id.get_or_insert(found);
        if found != expected {
            return Err(refusal(format!("the volume of {} belongs to cluster {found}, not {expected}", pod.name))
                .hint("give the pod the right volume, or an empty one"));
        }
    }
    Ok(())
}

fn outdated_pods<'a>(release: &Release, observed: &'a ObservedRelease) -> impl Iterator<Item = &'a ObservedPod> {
    observed.pods.iter().filter(|pod| pod.is_outdated && !pod.is_terminating && release.nodes.contains(&pod.name))
}

/// Whether the pod certainly serves no data. An unready pod may still serve its peers if it is a running ring member.
fn serves_no_replica(pod: &ObservedPod, observed: &ObservedRelease) -> bool {
    let may_be_member = match observed.newest_ring() {
        Some((_, ring)) => ring.nodes.iter().any(|node| node.name == pod.name),
        // No node reports the members, so any pod may be one if a ring was ever formed.
        None => observed.record.ring.is_some(),
    };
    let may_serve = pod.is_ready || (pod.is_running && may_be_member);
    !may_serve
}

/// Returns a pod whose node responds, or the reason that it does not.
fn responding_pod<'a>(observed: &'a ObservedRelease, name: &str) -> Result<&'a ObservedPod, String> {
    match observed.pods.iter().find(|pod| pod.name == name) {
        None => Err(format!("the pod {name} does not exist")),
        Some(pod) if pod.is_terminating => Err(format!("{name} is stopping")),
        // Every node that responds reports a ring, even if it is an empty one.
        Some(pod) if pod.ring.is_some() => Ok(pod),
        Some(pod) => Err(format!("{name} is not up: {}", pod.problem.as_deref().unwrap_or("Pending"))),
    }
}

/// The next step if no node has a current ring: form one when all nodes respond, unless the release had one before.
fn bootstrap_step<'a>(release: &Release, observed: &'a ObservedRelease) -> Result<Step<'a>, CommandError> {
    let pods: Result<Vec<_>, _> = release.nodes.iter().map(|name| responding_pod(observed, name)).collect();
    let pods = match pods {
        Ok(pods) => pods,
        Err(reason) => return Ok(Step::Wait(reason)),
    };
    let Some(recorded) = &observed.record.ring else {
        // This is the first start. Any one node can form the ring for all.
        return Ok(pods.first().copied().map_or(Step::Done, Step::Bootstrap));
    };

    let all_volumes_empty = pods.iter().flat_map(|pod| &pod.ring).all(|ring| ring.epoch == 0);
    match &recorded.cluster {
        // The operator accepts the loss of the data by setting `startEmpty` to the lost cluster's id.
        Some(id) if all_volumes_empty && *id == release.start_empty => Ok(Step::ForgetRing),
        Some(id) if all_volumes_empty => Err(lost_data_error(release, id)),
        _ => {
            Err(refusal("this release had a cluster, but its volumes are empty or outdated".to_owned()).hint(format!(
                "attach the right volumes; to continue without their data, delete the ConfigMap {} and upgrade again",
                release.record
            )))
        }
    }
}

fn lost_data_error(release: &Release, cluster: &str) -> CommandError {
    let restore = match &release.backups {
        Some(Backups { location, restore_job }) => format!(
            "then restore the newest backup in {location}: kubectl -n {} create job restore --from=cronjob/{restore_job}",
            release.namespace
        ),
        None => "this release takes no backups; then restore one of your own: kvctl restore SOURCE --finish".to_owned(),
    };
    refusal("this release had a cluster, but all of its volumes are empty".to_owned())
        .hint(format!(
            "attach the right volumes; to continue without their data, upgrade with --set-string startEmpty={cluster}"
        ))
        .hint("for a restore, also set awaitRestore=true, which keeps clients out until it has finished")
        .hint(restore)
}

fn record_step(observed: &ObservedRelease, ring: &RingDocument) -> Option<Step<'static>> {
    let current = RecordedRing::from(ring);
    match &observed.record.ring {
        Some(recorded) if recorded.nodes == current.nodes => None,
        _ => Some(Step::Record(current)),
    }
}

/// Returns the wait for a running rebalance or rebuild, if there is one.
fn transfer_step(observed: &ObservedRelease, ring: &RingDocument) -> Option<Step<'static>> {
    let change = ring.change.as_ref()?;
    // An abort stops the moves of a rebalance, but a rebuild of lost data continues.
    let is_aborted = change.held;
    if is_aborted && change.rebuilding.is_empty() {
        return None;
    }

    // `Wait` counts against the Job's progress deadline, so it is chosen only if no transfer advances.
    let stall = find_condition(observed, |condition| condition.kind == ConditionKind::Stalled);
    let advice = if change.moving.is_empty() { "" } else { "; before a rollback, run: kvctl ring abort" };
    match stall {
        Some(stall) if !observed.is_copying => Some(Step::Wait(stall + advice)),
        _ => Some(Step::AwaitTransfer),
    }
}

/// Describes the first matching health condition. Unknown health counts as one.
fn find_condition(observed: &ObservedRelease, matches: impl Fn(&Condition) -> bool) -> Option<String> {
    let Some(conditions) = &observed.conditions else { return Some("no node reports the cluster's health".to_owned()) };
    conditions.iter().find(|condition| matches(condition)).map(|condition| condition.summary.clone())
}

/// Evicts an outdated pod if all other nodes are healthy; the pod itself need not be. Without such a pod, the rollout
/// waits until every node is healthy.
fn eviction_step<'a>(release: &Release, observed: &'a ObservedRelease) -> Step<'a> {
    let has_healthy_peers = |pod: &&ObservedPod| find_unhealthy(release, observed, &pod.name).is_none();
    if let Some(pod) = outdated_pods(release, observed).find(has_healthy_peers) {
        return Step::Evict(pod);
    }

    let no_exception = "";
    find_unhealthy(release, observed, no_exception).map_or(Step::Done, Step::Wait)
}

/// Describes a node other than `except` whose replicas are out of service. Readiness alone is not enough: a pod stays
/// ready for most of a minute after its machine has failed, and while its volume is full.
fn find_unhealthy(release: &Release, observed: &ObservedRelease, except: &str) -> Option<String> {
    use ConditionKind::{DataLost, DiskFull, NodeDown, NodeUnreachable, Rebuilding, StoreFailing};
    for name in release.nodes.iter().filter(|name| *name != except) {
        match responding_pod(observed, name) {
            Ok(pod) if pod.is_ready => {}
            Ok(_) => return Some(format!("{name} is not ready")),
            Err(reason) => return Some(reason),
        }
    }

    find_condition(observed, |condition| {
        matches!(condition.kind, NodeDown | NodeUnreachable | DataLost | Rebuilding | StoreFailing | DiskFull)
            && condition.node.as_deref().is_some_and(|node| node != except)
    })
}
