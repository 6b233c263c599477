//! The conditions of nodes whose work keeps failing, with the last error as their cause.
//!
//! Released clients match on `ConditionKind`, so these conditions use existing kinds: `store_failing` for a store that
//! takes no writes, `node_unreachable` for a node through which requests fail, and `other` for GC that falls behind
//! and for gaps in the result caches.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::facts::{Contact, Facts, Member, advice, format_names};
use crate::types::{Condition, ConditionKind};

/// The lasting failures that one node has found in its own work.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkFailures {
    /// Whether files of its store are no longer in the data directory.
    pub files_lost: bool,
    /// The last error of its commits, if they fail and neither a full nor a hung disk explains that.
    pub commits: Option<String>,
    /// The last error of the client requests that it coordinates, if they fail.
    pub requests: Option<String>,
    /// Whether most of its keys have been garbage for an hour.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub gc_behind: bool,
}

impl WorkFailures {
    /// The error in `requests` if only writes to keys with a gap in the result caches fail. Peers compare this text, so
    /// it must not change.
    pub const RESULTS_MISSING: &str = "the replicas have lost recent results of a busy key";

    fn lacks_results(&self) -> bool {
        self.requests.as_deref() == Some(Self::RESULTS_MISSING)
    }

    /// Returns the last error of requests, unless it concerns only some keys.
    fn request_error(&self) -> Option<&str> {
        if self.lacks_results() { None } else { self.requests.as_deref() }
    }

    /// Whether the node's store takes no writes.
    #[must_use]
    pub fn refuses_writes(&self) -> bool {
        self.files_lost || self.commits.is_some()
    }
}

/// The failures of each node, by its id.
pub(super) type FailuresById = BTreeMap<String, WorkFailures>;

/// Returns the ring members that have sent a report, with the failures in it.
fn reporting<'a>(facts: &'a Facts, failures: &'a FailuresById) -> impl Iterator<Item = (&'a Member, &'a WorkFailures)> {
    let members = facts.members.iter().filter(|member| member.in_ring() && member.is_reachable());
    members.filter_map(|member| Some((member, failures.get(&member.id)?)))
}

/// Marks each store that refuses writes as a hung disk, so that availability counts it as readable but not writable.
pub(super) fn facts_for_availability<'a>(facts: &'a Facts, failures: &FailuresById) -> Cow<'a, Facts> {
    let mut adjusted = Cow::Borrowed(facts);
    for (index, member) in facts.members.iter().enumerate() {
        if failures.get(&member.id).is_some_and(WorkFailures::refuses_writes)
            && let Contact::Reported(report) = &mut adjusted.to_mut().members[index].contact
        {
            report.disk_hangs = true;
        }
    }
    adjusted
}

pub(super) fn store_conditions(facts: &Facts, failures: &FailuresById) -> Vec<Condition> {
    let condition = |(member, failures): (&Member, &WorkFailures)| {
        let name = &member.name;
        let (summary, cause, action) = if failures.files_lost {
            let summary = format!("the data files of {name} are gone");
            let cause = "they were deleted, moved or replaced; it refuses writes, and can be read until it stops";
            let action = format!(
                "move the files back, or take a backup before any node stops and then restart {name} alone, so that \
                 it is rebuilt"
            );
            (summary, cause.to_owned(), action)
        } else {
            let last_commit_error = failures.commits.clone()?;
            let summary = format!("the store of {name} cannot write");
            let action = format!("check the disk and the file system of {name}; it recovers by itself");
            (summary, last_commit_error, action)
        };
        Some(facts.warning(ConditionKind::StoreFailing, Some(member), (summary, cause), advice(action, &[])))
    };
    reporting(facts, failures).filter_map(condition).collect()
}

/// Returns a warning for each node that reports that its requests keep failing.
pub(super) fn request_conditions(facts: &Facts, failures: &FailuresById) -> Vec<Condition> {
    let condition = |(member, failures): (&Member, &WorkFailures)| {
        let name = &member.name;
        let last_error = failures.request_error()?.to_owned();
        let summary = format!("requests through {name} fail");
        let action =
            format!("check the log, the load and the limits of {name}, and that large packets reach its peers");
        Some(facts.warning(ConditionKind::NodeUnreachable, Some(member), (summary, last_error), advice(action, &[])))
    };
    reporting(facts, failures).filter_map(condition).collect()
}

/// Returns one warning for all nodes whose GC falls behind. It belongs to no node and is not `stalled`, because it
/// would then block the restart or ring change that may cure it.
pub(super) fn gc_condition(facts: &Facts, failures: &FailuresById) -> Option<Condition> {
    let names = format_names(reporting(facts, failures).filter(|(_, it)| it.gc_behind).map(|(member, _)| member));
    if names.is_empty() {
        return None;
    }

    let summary = format!("garbage collection is falling behind on {names}");
    let cause = "most keys there have been deleted or expired for an hour, and no GC run has removed them".to_owned();
    let action = "GC needs all nodes and a stable ring; if it has them, lower the write rate or add nodes";
    Some(facts.warning(ConditionKind::Other, None, (summary, cause), advice(action, &["kvctl compact"])))
}

/// Returns one warning if any node keeps refusing writes for a gap in the result caches. No node is at fault.
pub(super) fn missing_results_condition(facts: &Facts, failures: &FailuresById) -> Option<Condition> {
    let names = format_names(reporting(facts, failures).filter(|(_, it)| it.lacks_results()).map(|(member, _)| member));
    if names.is_empty() {
        return None;
    }

    let summary = format!("some writes with an idempotency key are refused through {names}");
    let cause = WorkFailures::RESULTS_MISSING.to_owned();
    let action = "after a crash, wait 70 s; otherwise send version 7 UUIDs in Idempotency-Key, or lower the write rate";
    Some(facts.warning(ConditionKind::Other, None, (summary, cause), advice(action, &[])))
}

/// Whether requests fail through every ring member that serves.
pub(super) fn lock_out_clients(facts: &Facts, failures: &FailuresById) -> bool {
    let mut serving = facts.members.iter().filter(|member| member.in_ring() && member.serves()).peekable();
    let is_failing = |member: &Member| failures.get(&member.id).is_some_and(|it| it.request_error().is_some());
    serving.peek().is_some() && serving.all(is_failing)
}
