//! The input of the health model: one observer's ring, its view of the members, and their reports.
//!
//! Members are referred to by their index in [`Facts::members`]. A name can occur twice, because a node that loses its
//! data comes back under a new id.

use crate::times;
use crate::types::{
    Advice, ClockDocument, Condition, ConditionKind, HintBacklog, NodeReport, NodeState, Severity, TransferReport,
};

/// All inputs of a health assessment.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// Name of the node whose view this is.
    pub observer: String,
    /// The observer's wall clock, in microseconds since 1970. All other times are on the same clock.
    pub now_micros: u64,
    /// The observer's ring epoch; 0 if it has no ring.
    pub epoch: u64,
    /// The replication factor.
    pub replicas: usize,
    /// The ring's nodes, and all others that gossip knows.
    pub members: Vec<Member>,
    /// The members that hold each partition, by partition number.
    pub assignment: Vec<Vec<usize>>,
    /// Replicas that are moving, at most one for each partition.
    pub moves: Vec<Move>,
    /// Whether a rebalance was aborted.
    pub aborted: bool,
    /// When the ring change in progress last advanced; 0 on a stable ring.
    pub changed_micros: u64,
}

/// A replica that moves between two members.
#[derive(Debug, Clone, Copy)]
pub struct Move {
    /// The number of the partition whose replica moves.
    pub partition: usize,
    /// The index of the source member.
    pub from: usize,
    /// The index of the destination member.
    pub to: usize,
}

/// A node as the observer knows it.
#[derive(Debug, Clone)]
pub struct Member {
    /// The node id, in the form that reports use.
    pub id: String,
    /// The node name.
    pub name: String,
    /// The zone in which the node runs.
    pub zone: String,
    /// The zone that the ring records for the node; `None` if this id is not in the ring.
    pub ring_zone: Option<String>,
    /// REST address as `host:port`.
    pub api: String,
    /// The release that the node runs.
    pub version: String,
    /// The node's liveness according to gossip.
    pub state: NodeState,
    /// When `state` last changed; 0 if unknown.
    pub since_micros: u64,
    /// Whether the node is being removed from the ring.
    pub leaving: bool,
    /// Whether the ring lists the node as being rebuilt.
    pub rebuilding: bool,
    /// The node's clock, compared with the observer's.
    pub clock: Option<ClockDocument>,
    /// The result of requesting the node's report.
    pub contact: Contact,
}

/// The result of requesting a member's health report.
#[derive(Debug, Clone)]
pub enum Contact {
    /// The member sent its report.
    Reported(Box<NodeReport>),
    /// The member is connected, but its release predates health reports.
    Unreported,
    /// The member did not respond.
    Silent,
}

impl Member {
    pub(super) fn in_ring(&self) -> bool {
        self.ring_zone.is_some()
    }

    pub(super) fn report(&self) -> Option<&NodeReport> {
        match &self.contact {
            Contact::Reported(report) => Some(report),
            Contact::Unreported | Contact::Silent => None,
        }
    }

    pub(super) fn is_down(&self) -> bool {
        matches!(self.state, NodeState::Dead | NodeState::Left)
    }

    pub(super) fn is_reachable(&self) -> bool {
        !self.is_down() && !matches!(self.contact, Contact::Silent)
    }

    /// Whether the member responds to replica requests at all.
    pub(super) fn serves(&self) -> bool {
        self.is_reachable() && self.report().is_none_or(|report| !report.starting)
    }

    pub(super) fn has_full_disk(&self) -> bool {
        self.report().is_some_and(|report| report.disk_full)
    }

    /// Whether the member serves requests and can store new values.
    pub(super) fn accepts_values(&self) -> bool {
        self.serves() && self.report().is_none_or(|report| !report.disk_full && !report.disk_hangs)
    }

    pub(super) fn rebuild_progress(&self) -> Option<&TransferReport> {
        self.report()?.transfer.as_ref().filter(|transfer| transfer.rebuild)
    }

    pub(super) fn move_progress(&self) -> Option<&TransferReport> {
        self.report()?.transfer.as_ref().filter(|transfer| !transfer.rebuild)
    }

    /// Also checks the member's own report, because the observer may not have the epoch that started the rebuild.
    pub(super) fn is_rebuilding(&self) -> bool {
        self.rebuilding || self.rebuild_progress().is_some()
    }

    /// Whether the member has all data of a partition that is assigned to it.
    pub(super) fn has_complete_replica(&self, partition: usize) -> bool {
        match (self.rebuild_progress(), u16::try_from(partition)) {
            (Some(transfer), Ok(partition)) => transfer.pending.binary_search(&partition).is_err(),
            _ => !self.rebuilding,
        }
    }
}

impl Facts {
    /// Finds the running node with the name of an unreachable ring member: the same node, restarted without its data.
    pub(super) fn restarted_without_data(&self, ring_member: &Member) -> Option<&Member> {
        if !ring_member.in_ring() || ring_member.is_reachable() {
            return None;
        }
        self.members.iter().find(|other| other.name == ring_member.name && !other.in_ring() && other.is_reachable())
    }

    /// Whether a member is running, and no ring member has its name.
    pub(super) fn is_spare(&self, member: &Member) -> bool {
        !member.is_down() && !self.members.iter().any(|other| other.name == member.name && other.in_ring())
    }

    /// Returns the members that hold hints for `target`, with their backlogs.
    pub(super) fn backlogs_for<'a>(&'a self, target: &'a Member) -> impl Iterator<Item = (&'a Member, HintBacklog)> {
        self.members.iter().filter_map(|holder| Some((holder, *holder.report()?.hints.get(&target.id)?)))
    }

    /// The partitions that are assigned to a member.
    pub(super) fn partitions_of(&self, member: usize) -> impl Iterator<Item = usize> {
        (0..self.assignment.len()).filter(move |partition| self.assignment[*partition].contains(&member))
    }

    pub(super) fn timestamp_seconds_ago(&self, seconds: u64) -> String {
        times::moment(self.now_micros.saturating_sub(seconds.saturating_mul(1_000_000))).unwrap_or_default()
    }

    /// Formats a past time, rounded to a whole number of seconds before now. An unknown time counts as now.
    pub(super) fn timestamp_at(&self, micros: u64) -> String {
        self.timestamp_seconds_ago(self.seconds_since(micros))
    }

    pub(super) fn has_ring(&self) -> bool {
        self.epoch > 0
    }

    /// Whole seconds since a time; 0 if it is unknown or in the future.
    pub(super) fn seconds_since(&self, micros: u64) -> u64 {
        if micros == 0 { 0 } else { self.now_micros.saturating_sub(micros) / 1_000_000 }
    }

    /// Creates a warning condition that begins now.
    pub(super) fn warning(
        &self,
        kind: ConditionKind,
        node: Option<&Member>,
        (summary, cause): (String, String),
        advice: Advice,
    ) -> Condition {
        let node = node.map(|node| node.name.clone());
        let since = self.timestamp_seconds_ago(0);
        Condition { kind, topic: None, severity: Severity::Warning, node, summary, cause, since, advice }
    }
}

pub(super) fn advice(action: impl Into<String>, commands: &[&str]) -> Advice {
    Advice { action: action.into(), commands: commands.iter().map(|command| (*command).to_owned()).collect() }
}

/// Formats member names as `a1`, `a1 and b1`, `a1, b1 and c1`, or `a1, b1 and 3 more`.
pub(super) fn format_names<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    let mut names: Vec<&str> = members.into_iter().map(|member| member.name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    match names[..] {
        [first, second, third] => format!("{first}, {second} and {third}"),
        [first, second, _, ..] => format!("{first}, {second} and {} more", names.len() - 2),
        _ => names.join(" and "),
    }
}
