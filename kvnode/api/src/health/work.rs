//! The conditions of background work: rebuilds, moves, hinted handoff and the adoption of epochs.
//!
//! A rebuild is a warning from its start, because a replica is missing. A move is only a notice, because the old node
//! keeps the replica until the end. Any work that stops making progress is stalled, and says what it waits for.

use super::facts::{Facts, Member, advice, format_names};
use super::nodes::{free_space_advice, restart_advice};
use crate::types::{Advice, Condition, ConditionKind, Severity, Transfer, TransferReport};

/// Seconds without progress after which a rebuild, move or epoch change counts as stalled. This is three times the
/// timeout for copying one page.
pub const STALL_SECONDS: u64 = 30;
/// The stall threshold for hinted handoff, which shows progress only when a whole partition has been pushed.
pub const HANDOFF_STALL_SECONDS: u64 = 300;
/// The `topic` of the condition of a cluster that is closed until its restore has finished.
pub const RESTORE_TOPIC: &str = "restore_unfinished";

/// The partitions that one member has to copy.
struct IncomingTransfer<'a> {
    index: usize,
    member: &'a Member,
    rebuild: bool,
    partitions: Vec<usize>,
}

/// Returns a transfer for each ring member that receives data: all of its partitions in a rebuild, or else those that
/// move to it.
fn incoming_transfers(facts: &Facts) -> impl Iterator<Item = IncomingTransfer<'_>> {
    facts.members.iter().enumerate().filter(|(_, member)| member.in_ring()).filter_map(|(index, member)| {
        let rebuild = member.is_rebuilding();
        let partitions: Vec<usize> = if rebuild {
            facts.partitions_of(index).collect()
        } else {
            facts.moves.iter().filter(|moving| moving.to == index).map(|moving| moving.partition).collect()
        };
        if !rebuild && partitions.is_empty() {
            return None;
        }
        Some(IncomingTransfer { index, member, rebuild, partitions })
    })
}

impl IncomingTransfer<'_> {
    fn report(&self) -> Option<&TransferReport> {
        if self.rebuild { self.member.rebuild_progress() } else { self.member.move_progress() }
    }

    fn idle_seconds(&self, facts: &Facts) -> u64 {
        match self.report() {
            Some(transfer) => transfer.idle_seconds,
            None if self.member.is_down() => facts.seconds_since(self.member.since_micros.max(facts.changed_micros)),
            None => 0,
        }
    }

    /// Returns the progress in partitions. `done` is `None` without a report, and a stalled transfer has no estimate.
    fn progress(&self, facts: &Facts) -> Transfer {
        let report = self.report();
        let stalled = self.idle_seconds(facts) >= STALL_SECONDS;
        Transfer {
            node: self.member.name.clone(),
            rebuild: self.rebuild,
            done: report.map(|report| report.total.saturating_sub(report.pending.len())),
            total: report.map_or(self.partitions.len(), |report| report.total),
            remaining_seconds: if stalled { None } else { report.and_then(|report| report.remaining_seconds) },
            stalled,
        }
    }

    /// Returns what the transfer waits for, as text that follows "waits for", and advice on how to unblock it.
    fn blocker(&self, facts: &Facts) -> (String, Advice) {
        let member = self.member;
        let name = &self.member.name;
        if !member.serves() {
            let undo_advice =
                if self.rebuild { None } else { undo_addition_advice(facts, self.index, &["kvctl ring abort"]) };
            return (format!("{name}, which is down"), undo_advice.unwrap_or_else(|| restart_advice(member)));
        }
        let has_copied_everything = self.report().is_some_and(|transfer| transfer.pending.is_empty());
        if has_copied_everything {
            // Only the ring change that ends the transfer is left, and a majority must vote for it.
            let advice = advice("start the nodes that are down", &["kvctl cluster up"]);
            return ("a majority of the voters to record its end".to_owned(), advice);
        }
        if member.has_full_disk() {
            return (format!("disk space on {name}"), free_space_advice(member));
        }

        // The receiver is fine, so the cause lies with the nodes that it copies from.
        let holders = self.partitions.iter().filter_map(|partition| facts.assignment.get(*partition)).flatten();
        let unavailable_sources: Vec<&Member> =
            holders.filter_map(|holder| facts.members.get(*holder)).filter(|holder| !holder.serves()).collect();
        match unavailable_sources.first() {
            Some(first) if facts.restarted_without_data(first).is_some() => {
                let advice =
                    advice("restore the lost disks, or accept the loss of writes", &["kvctl ring force-recover"]);
                (format!("the lost data of {}", format_names(unavailable_sources)), advice)
            }
            Some(first) => (
                format!("the replicas on {}", format_names(unavailable_sources.iter().copied())),
                restart_advice(first),
            ),
            None => ("pages that the other replicas fail to send".to_owned(), read_log_advice(member)),
        }
    }

    fn stall_condition(&self, facts: &Facts) -> Option<Condition> {
        let idle_seconds = self.idle_seconds(facts);
        if idle_seconds < STALL_SECONDS {
            return None;
        }

        let name = &self.member.name;
        let work = if self.rebuild { format!("the rebuild of {name}") } else { format!("the move to {name}") };
        let (awaited, advice) = self.blocker(facts);
        Some(stalled_condition(facts, self.member, (&work, &awaited), idle_seconds, advice))
    }

    fn rebuilding_condition(&self, facts: &Facts) -> Option<Condition> {
        if !self.rebuild {
            return None;
        }

        let name = &self.member.name;
        let quarantine_reason = self.member.report().and_then(|report| report.quarantine.clone());
        let cause = quarantine_reason.unwrap_or_else(|| "it lost its data".to_owned());
        let texts = (format!("{name} is being rebuilt"), cause);
        let advice = advice(format!("keep the other nodes up until {name} has its data again"), &[]);
        let since = facts.timestamp_at(facts.changed_micros);
        Some(Condition { since, ..facts.warning(ConditionKind::Rebuilding, Some(self.member), texts, advice) })
    }
}

pub(super) fn transfers(facts: &Facts) -> Vec<Transfer> {
    incoming_transfers(facts).map(|transfer| transfer.progress(facts)).collect()
}

pub(super) fn conditions(facts: &Facts) -> Vec<Condition> {
    let mut conditions: Vec<Condition> = rebalance_condition(facts).into_iter().collect();
    for transfer in incoming_transfers(facts) {
        conditions.extend(transfer.rebuilding_condition(facts));
        conditions.extend(transfer.stall_condition(facts));
    }

    for member in facts.members.iter().filter(|member| member.in_ring() && member.serves()) {
        // Conditions must be unique by kind and node, so only a node's first stall is reported.
        let has_stall = conditions
            .iter()
            .any(|condition| condition.kind == ConditionKind::Stalled && condition.node.as_ref() == Some(&member.name));
        if !has_stall {
            let stall = stalled_epoch_condition(facts, member).or_else(|| stalled_handoff_condition(facts, member));
            conditions.extend(stall);
        }
    }
    conditions
}

fn stalled_condition(
    facts: &Facts,
    member: &Member,
    (work, awaited): (&str, &str),
    idle_seconds: u64,
    advice: Advice,
) -> Condition {
    let texts = (format!("{work} is stalled and waits for {awaited}"), format!("no progress for {idle_seconds} s"));
    Condition {
        since: facts.timestamp_seconds_ago(idle_seconds),
        ..facts.warning(ConditionKind::Stalled, Some(member), texts, advice)
    }
}

fn read_log_advice(member: &Member) -> Advice {
    advice(format!("find the error in the log of {}", member.name), &[&format!("kvctl logs --node {}", member.name)])
}

fn stalled_epoch_condition(facts: &Facts, member: &Member) -> Option<Condition> {
    let report = member.report().filter(|report| report.epoch_lag_seconds >= STALL_SECONDS)?;
    let awaited = format!("{}, which is still at epoch {}", member.name, report.epoch);
    Some(stalled_condition(
        facts,
        member,
        ("the ring change", &awaited),
        report.epoch_lag_seconds,
        read_log_advice(member),
    ))
}

fn stalled_handoff_condition(facts: &Facts, member: &Member) -> Option<Condition> {
    let (holder, backlog) = facts.backlogs_for(member).max_by_key(|(_, backlog)| backlog.idle_seconds)?;
    if backlog.idle_seconds < HANDOFF_STALL_SECONDS {
        return None;
    }

    let work = format!("hinted handoff from {}", holder.name);
    let awaited = format!("{} to accept its writes", member.name);
    let advice = if member.has_full_disk() { free_space_advice(member) } else { read_log_advice(holder) };
    Some(stalled_condition(facts, member, (&work, &awaited), backlog.idle_seconds, advice))
}

/// Returns advice on undoing the addition of `receiver`, if it went down before it held any data. Returns `None` if
/// several nodes are leaving, since it is then unknown which of them `receiver` was to replace.
fn undo_addition_advice(facts: &Facts, receiver: usize, preceding_commands: &[&str]) -> Option<Advice> {
    let member = facts.members.get(receiver)?;
    let holds_no_data = facts.partitions_of(receiver).next().is_none();
    let is_failed_addition = member.in_ring() && !member.leaving && member.is_down() && holds_no_data;
    if !is_failed_addition {
        return None;
    }

    let name = &member.name;
    let leaving: Vec<&Member> = facts.members.iter().filter(|member| member.leaving).collect();
    let undo_command = match leaving[..] {
        // The new node was replacing `old`. While it is down, its addition and that removal must be undone together.
        [old] => format!("kvctl node replace {name} --by {}", old.name),
        [] => format!("kvctl node decommission {name}"),
        _ => return None,
    };
    let mut commands = preceding_commands.to_vec();
    commands.push(&undo_command);
    Some(advice(format!("if {name} will not come back, undo the change"), &commands))
}

/// Returns a notice for a running or aborted rebalance. After an abort, the advice is to resume it, unless a newly
/// added node is down and its addition can be undone.
fn rebalance_condition(facts: &Facts) -> Option<Condition> {
    if !facts.aborted && facts.moves.is_empty() {
        return None;
    }

    let (kind, texts, advice) = if facts.aborted {
        let texts = ("the rebalance was aborted".to_owned(), "replicas stay where they are now".to_owned());
        let undo_advice = (0..facts.members.len()).find_map(|member| undo_addition_advice(facts, member, &[]));
        (ConditionKind::MoveAborted, texts, undo_advice.unwrap_or_else(|| advice("finish it", &["kvctl ring resume"])))
    } else {
        let receivers = format_names(facts.moves.iter().filter_map(|moving| facts.members.get(moving.to)));
        let texts = (format!("replicas are moving to {receivers}"), "nodes were added or removed".to_owned());
        (ConditionKind::Moving, texts, advice("wait for the rebalance", &[]))
    };
    let since = facts.timestamp_at(facts.changed_micros);
    Some(Condition { severity: Severity::Notice, since, ..facts.warning(kind, None, texts, advice) })
}

pub(super) fn restore_condition(facts: &Facts) -> Condition {
    let texts =
        ("a restore is unfinished".to_owned(), "clients would miss the keys that it has yet to load".to_owned());
    let action = "if it is not running, finish it; to serve only the keys loaded so far: kvctl restore --abandon";
    let condition =
        facts.warning(ConditionKind::Other, None, texts, advice(action, &["kvctl restore SOURCE --finish"]));
    Condition { topic: Some(RESTORE_TOPIC.to_owned()), ..condition }
}
