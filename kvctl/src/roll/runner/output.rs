//! The result of a roll as text or JSON: the verdict, the reasons, and the next command.
//!
//! It also renders the table of `--dry-run`: the order of the nodes, and the replicas that remain at each step.

use std::time::Duration;

use infra::topology::{ClusterName, NodeName};
use serde::Serialize;

use super::journal_file::UnfinishedRoll;
use super::review::ChangeReview;
use super::{RollOptions, RollPurpose};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::nodes::names::format_nodes;
use crate::nodes::observation::ClusterObservation;
use crate::roll::event::RollOutcome;
use crate::roll::impact::QuorumImpact;
use crate::roll::journal::{BatchStage, RollJournal};
use crate::roll::machine::{RollMachine, RollRunSummary};
use crate::roll::order::MaxUnavailable;
use crate::roll::reason::{UnsafeReason, silent_node_remedy};
use crate::session::Session;
use crate::ui::table::draw_table;
use crate::ui::{OutputMode, Tone, pluralize};

/// Starts a line that is indented past a verdict such as `REFUSED`.
const INDENTED_NEWLINE: &str = "\n         ";
/// The hint for resuming an unfinished roll.
pub(super) const RESUME_HINT: &str = "to continue: kvctl rolling-restart --resume";
pub(super) const ABANDON_HINT: &str = "to try again: kvctl rolling-restart --abandon";
pub(super) const REPEAT_HINT: &str = "run the same command again to continue";
const WAIT_HINT: &str = "to wait for the lease, add --lock-timeout 10m";
const UNCHANGED: &str = "nothing was changed";
/// The unit refuses `systemctl stop`.
const END_PATCH_HINT: &str = "to end its command, run there: systemctl kill kvstore-patch";
/// After an outage of many nodes, `cluster status` names the rest.
const MAX_ADVISED_NODES: usize = 3;

/// The JSON output of a roll, which is the last line in `jsonl`.
#[derive(Serialize)]
struct RollReport<'a> {
    event: &'static str,
    cluster: &'a str,
    verdict: &'a str,
    #[serde(flatten)]
    end: &'a RollOutcome,
    done: &'a [NodeName],
    left: &'a [NodeName],
    change: Option<&'a ChangeReview>,
    failed_probes: u32,
    seconds: f64,
    exit_code: u8,
}

/// How a run has ended.
pub(super) struct RollResult<'a> {
    pub(super) options: &'a RollOptions,
    pub(super) machine: &'a RollMachine,
    pub(super) outcome: &'a RollOutcome,
    /// `None` if the check has rejected the change, so that the machine never ran.
    pub(super) elapsed: Option<Duration>,
    /// `None` for a plain restart, and for a resumed roll.
    pub(super) change: Option<&'a ChangeReview>,
}

/// The result of a dry run.
#[derive(Serialize)]
pub(super) struct RollPreview {
    pub(super) reasons: Vec<UnsafeReason>,
    pub(super) batches: Vec<QuorumImpact>,
    pub(super) change: Option<ChangeReview>,
    pub(super) unfinished_roll: Option<UnfinishedRoll>,
}

/// The JSON output of a dry run.
#[derive(Serialize)]
struct PreviewReport<'a> {
    verdict: &'a str,
    #[serde(flatten)]
    preview: &'a RollPreview,
    exit_code: u8,
}

/// Returns a roll's exit code. `untouched` means that no node was restarted or drained, in this or an earlier run.
pub(crate) fn roll_exit_code(outcome: &RollOutcome, untouched: bool) -> Exit {
    match outcome {
        RollOutcome::Done | RollOutcome::Abandoned => Exit::Ok,
        RollOutcome::Refused { .. } => Exit::Refused,
        RollOutcome::NoLease { .. } if untouched => Exit::Refused,
        RollOutcome::TimedOut { .. } => Exit::TimedOut,
        RollOutcome::NoLease { .. } | RollOutcome::Unsafe { .. } | RollOutcome::Failed { .. } => Exit::Partial,
        RollOutcome::TakenBack { .. } => Exit::Error,
        RollOutcome::Interrupted => Exit::Interrupted,
    }
}

const fn verdict_label(exit: Exit, outcome: &RollOutcome) -> (&'static str, Tone) {
    match (exit, outcome) {
        (_, RollOutcome::Done) => ("DONE", Tone::Good),
        (_, RollOutcome::Abandoned) => ("ABANDONED", Tone::Good),
        (Exit::Refused, _) => ("REFUSED", Tone::Bad),
        (_, RollOutcome::TakenBack { .. }) => ("ROLLED BACK", Tone::Bad),
        (_, RollOutcome::Interrupted) => ("INTERRUPTED", Tone::Warning),
        _ => ("STOPPED", Tone::Bad),
    }
}

/// Prints the result of a roll. The roll of `cluster up` prints none, and returns an error unless it is done.
pub(super) fn print_result(
    session: &Session,
    cluster: &ClusterName,
    result: &RollResult<'_>,
) -> Result<Exit, CommandError> {
    let RollResult { options, machine, outcome, change, .. } = *result;
    let purpose = options.purpose;
    let journal = machine.journal();
    let exit = roll_exit_code(outcome, journal.is_untouched());
    let (verdict, tone) = verdict_label(exit, outcome);
    let seconds = result.elapsed.unwrap_or_default().as_secs_f64();

    // Programs see a change that the check rejects as one that the canary rolls back. Only the text differs.
    let (label, text) = match change.and_then(ChangeReview::rejection) {
        Some(why) if result.elapsed.is_none() => {
            ("REJECTED", [why, UNCHANGED].join("\n").replace('\n', INDENTED_NEWLINE))
        }
        _ => (verdict, render_result(options, journal, machine.tally(), outcome, seconds)),
    };
    if purpose.is_part_of_up() || purpose == RollPurpose::Upgrade {
        let message = match purpose {
            RollPurpose::Upgrade => format!("not all nodes are upgraded\n{}", text.replace(INDENTED_NEWLINE, "\n")),
            RollPurpose::SettingsOfUnready => format!("node_settings have not cured the unready nodes: {outcome}"),
            RollPurpose::SettingsOfStopped => format!("stopped nodes keep their recorded settings for now: {outcome}"),
            _ => format!("node_settings are not applied to all nodes\n{}", text.replace(INDENTED_NEWLINE, "\n")),
        };
        return if exit == Exit::Ok { Ok(exit) } else { Err(CommandError::new(exit, message)) };
    }

    let document = RollReport {
        event: "ended",
        cluster: cluster.as_str(),
        verdict,
        end: outcome,
        done: &journal.done,
        left: &journal.left,
        change,
        failed_probes: machine.tally().failed_probes,
        seconds,
        exit_code: exit as u8,
    };
    match session.settings.output {
        OutputMode::Json => session.ui.json(&document)?,
        OutputMode::Jsonl => session.ui.json_line(&document)?,
        OutputMode::Table => session.ui.advise(format!("{}  {text}", session.ui.paint(tone, label)))?,
    }
    Ok(exit)
}

/// Returns the text that follows the verdict: what happened, how far the roll got, and what to do next.
fn render_result(
    options: &RollOptions,
    journal: &RollJournal,
    tally: &RollRunSummary,
    outcome: &RollOutcome,
    seconds: f64,
) -> String {
    let purpose = options.purpose;
    let done = journal.done.len();
    let total = journal.done.len() + journal.left.len();
    let resume_hint = options.resume_hint().to_owned();
    let lines = match outcome {
        RollOutcome::Done => success_lines(purpose, &journal.done, tally, seconds),
        RollOutcome::Abandoned => {
            let progress = format!("{done} of {total} nodes were restarted; no node is left drained");
            [vec![progress], abandoned_patch_lines(journal), silent_node_lines(tally)].concat()
        }
        RollOutcome::Refused { reasons } => refusal_lines(purpose, reasons),
        RollOutcome::NoLease { why } if journal.is_untouched() && tally.is_contended => {
            vec![why.clone(), format!("{UNCHANGED}; {WAIT_HINT}")]
        }
        RollOutcome::NoLease { why } if journal.is_untouched() => {
            [vec![why.clone()], silent_node_lines(tally), vec![UNCHANGED.to_owned()]].concat()
        }
        RollOutcome::TakenBack { .. } => {
            vec![outcome.to_string(), "every node runs as before; see: kvctl logs".to_owned()]
        }
        RollOutcome::Interrupted if journal.is_untouched() => vec![UNCHANGED.to_owned()],
        RollOutcome::Interrupted => vec![format!("{done} of {total} nodes are done"), resume_hint],
        RollOutcome::Unsafe { .. }
        | RollOutcome::TimedOut { .. }
        | RollOutcome::Failed { .. }
        | RollOutcome::NoLease { .. } => {
            let progress = format!("{done} of {total} nodes are done; see: kvctl cluster status, kvctl logs");
            let hints =
                if purpose == RollPurpose::NodeStart { start_hints(journal, tally) } else { patch_hints(journal) };
            let mut lines = [vec![outcome.to_string(), progress], hints, vec![resume_hint]].concat();
            if tally.is_contended {
                lines.push(WAIT_HINT.to_owned());
            }
            lines
        }
    };

    lines.join("\n").replace('\n', INDENTED_NEWLINE)
}

/// Returns the further hints for a roll with a patch that has stopped. It has no batch if the host has reported a failure.
fn patch_hints(journal: &RollJournal) -> Vec<String> {
    let hints: &[&str] = match (&journal.patch, &journal.batch) {
        (None, _) => &[],
        (_, Some(batch)) if batch.stage == BatchStage::Drain => &[],
        (_, Some(_)) => {
            &["the patch may still be running; on its host, see: journalctl --unit kvstore-patch", END_PATCH_HINT]
        }
        (_, None) => {
            &["continuing repeats a failed command; to run another one, first: kvctl rolling-restart --abandon"]
        }
    };
    hints.iter().map(|hint| (*hint).to_owned()).collect()
}

/// Describes what a host still does by itself after its roll was abandoned.
fn abandoned_patch_lines(journal: &RollJournal) -> Vec<String> {
    let (Some(patch), Some(batch)) = (&journal.patch, &journal.batch) else { return Vec::new() };
    if batch.stage == BatchStage::Drain {
        return Vec::new();
    }

    let nodes = format_nodes(&batch.names());
    let reboot = if patch.reboot { ", and then reboots the host unless kvnode is running" } else { "" };
    vec![format!("a patch that still runs on {nodes} continues{reboot}"), END_PATCH_HINT.to_owned()]
}

/// Returns the remedies that remain if a node does not respond after `node start`.
fn start_hints(journal: &RollJournal, tally: &RollRunSummary) -> Vec<String> {
    let Some(node) = journal.left.iter().find(|node| tally.silent.contains(node)) else { return Vec::new() };
    vec![
        format!("if its process hangs: kvctl rolling-restart --node {node}"),
        "if its machine or disk is at fault: kvctl cluster up".to_owned(),
    ]
}

fn silent_node_lines(tally: &RollRunSummary) -> Vec<String> {
    tally.silent.iter().take(MAX_ADVISED_NODES).map(silent_node_remedy).collect()
}

fn success_lines(purpose: RollPurpose, done: &[NodeName], tally: &RollRunSummary, seconds: f64) -> Vec<String> {
    match (purpose, done) {
        (RollPurpose::NodeStop, [node]) => vec![
            format!("{node} is stopped; it stays in the ring, and health checks report it as down"),
            "a reboot, a roll with a change, or cluster up outside AWS would also start it".to_owned(),
            format!("to start it: kvctl node start {node}"),
        ],
        (RollPurpose::NodeStart, [node]) => {
            let state = if tally.lacks_quorum {
                format!("{node} is running, but some keys have no quorum without {}", format_nodes(&tally.silent))
            } else {
                format!("{node} is in service, and has the writes that it missed")
            };
            [vec![state], silent_node_lines(tally)].concat()
        }
        _ => vec![success_summary(done.len(), tally, seconds)],
    }
}

/// Summarizes a completed roll of `done` nodes, including the step that took longest.
fn success_summary(done: usize, tally: &RollRunSummary, seconds: f64) -> String {
    let done_nodes = pluralize(done, "node");
    let failed_probes = pluralize(tally.failed_probes, "failed probe");
    let slowest = tally.slowest.as_ref().map(|(nodes, gate, took)| {
        let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        format!("; slowest: {} {} ({:.1} s)", names.join(" "), gate.word(), took.as_secs_f64())
    });
    let slowest = slowest.unwrap_or_default();
    format!("{done_nodes} in {seconds:.0} s; {failed_probes}{slowest}")
}

/// Returns the reasons for a refusal, followed by their distinct remedies.
fn refusal_lines(purpose: RollPurpose, reasons: &[UnsafeReason]) -> Vec<String> {
    let remedy = |reason: &UnsafeReason| match (purpose, reason) {
        // `node stop` has no `--accept-outage`.
        (RollPurpose::NodeStop, UnsafeReason::Copies { .. }) => "to stop all nodes: kvctl cluster down".to_owned(),
        _ => reason.remedy(),
    };

    let is_silent = |name: &NodeName| {
        reasons.iter().any(|reason| matches!(reason, UnsafeReason::Silent { node, .. } if node == name))
    };
    // The remedy for a silent node also restores the quorum.
    let needs_remedy = |reason: &&UnsafeReason| match reason {
        UnsafeReason::Quorum { missing, .. } => missing.is_empty() || !missing.iter().all(is_silent),
        _ => true,
    };

    let mut lines: Vec<String> = reasons.iter().map(ToString::to_string).collect();
    for remedy in reasons.iter().filter(needs_remedy).map(remedy) {
        if !lines.contains(&remedy) {
            lines.push(remedy);
        }
    }
    lines.push(UNCHANGED.to_owned());
    lines
}

/// Prints the result of a dry run.
pub(super) fn print_preview(
    session: &Session,
    observation: &ClusterObservation,
    journal: &RollJournal,
    purpose: RollPurpose,
    mut preview: RollPreview,
) -> Result<Exit, CommandError> {
    if let Some(why) = preview.change.as_ref().and_then(ChangeReview::rejection) {
        preview.reasons.insert(0, UnsafeReason::Rejected { why: why.to_owned() });
    }
    if observation.answering().any(|(_, report)| report.is_closed) {
        preview.reasons.push(UnsafeReason::Closed);
    }
    let RollPreview { reasons, batches, change, .. } = &preview;
    let exit = if reasons.is_empty() { Exit::Ok } else { Exit::Refused };
    let (verdict, tone) = if reasons.is_empty() { ("SAFE", Tone::Good) } else { ("REFUSED", Tone::Bad) };

    let document = PreviewReport { verdict, preview: &preview, exit_code: exit as u8 };
    match session.settings.output {
        OutputMode::Json => session.ui.json(&document)?,
        OutputMode::Jsonl => session.ui.json_line(&document)?,
        OutputMode::Table => {
            let text = if reasons.is_empty() {
                describe_guarantee(journal, batches)
            } else {
                refusal_lines(purpose, reasons).join("\n").replace('\n', INDENTED_NEWLINE)
            };
            session.ui.advise(format!("{}  {text}", session.ui.paint(tone, verdict)))?;
            session.ui.line(batch_table(observation, batches))?;
            change.iter().flat_map(ChangeReview::lines).try_for_each(|line| session.ui.line(line))?;
        }
    }
    Ok(exit)
}

/// Describes the availability that is guaranteed throughout the roll.
fn describe_guarantee(journal: &RollJournal, batches: &[QuorumImpact]) -> String {
    let at_once = match journal.options.budget {
        MaxUnavailable::Nodes(1) => "one node at a time".to_owned(),
        MaxUnavailable::Nodes(count) => format!("{count} nodes of a zone at a time"),
        MaxUnavailable::Zone => "a whole zone at a time".to_owned(),
    };
    let count = journal.left.len();
    let nodes = if count == 1 { "node" } else { "nodes" };

    // Each batch describes its worst-affected partition. The one with the fewest replicas left sets the guarantee.
    let batches_with_partitions = batches.iter().filter(|batch| batch.worst.is_some());
    let Some(worst) = batches_with_partitions.min_by_key(|batch| batch.left.len()) else {
        return format!("{count} {nodes}, {at_once}; none of them holds a partition");
    };
    let QuorumImpact { left: live_replicas, of: total, needed, zones, .. } = worst;
    let zones = pluralize(zones, "zone");
    format!(
        "{count} {nodes}, zone by zone, {at_once}; at every moment each partition keeps {} of {total} replicas in {zones} (needs {needed})",
        live_replicas.len()
    )
}

/// Draws one row per batch. The last two columns count and name the replicas that its worst-affected partition keeps.
fn batch_table(observation: &ClusterObservation, batches: &[QuorumImpact]) -> String {
    let names = |nodes: &[NodeName]| match nodes {
        [] => "-".to_owned(),
        nodes => nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
    };
    let row = |(index, batch): (usize, &QuorumImpact)| {
        // A batch never spans zones.
        let zone = batch.nodes.first().and_then(|node| observation.zone(node));
        let zone = zone.map(ToString::to_string).unwrap_or_default();
        let replicas_left = format!("{} of {}", batch.left.len(), batch.of);
        let partitions = batch.partitions.to_string();
        let mut left = batch.left.clone();
        left.sort();
        [(index + 1).to_string(), names(&batch.nodes), zone, partitions, replicas_left, names(&left)]
    };
    let rows: Vec<[String; 6]> = batches.iter().enumerate().map(row).collect();
    draw_table(["order", "nodes", "zone", "partitions", "replicas left", "worst partition"], &rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::roll::change::RollChange;
    use crate::roll::gate::RollGate;
    use crate::roll::journal::JournalOptions;

    fn name(text: &str) -> NodeName {
        text.parse().expect("a name")
    }

    fn rendered(done: &[&str], end: &RollOutcome) -> String {
        let left = ["a1", "b1", "c1"].into_iter().filter(|node| !done.contains(node)).map(name).collect();
        let mut journal =
            RollJournal::new("roll".to_owned(), String::new(), RollChange::default(), JournalOptions::default(), left);
        journal.done = done.iter().map(|node| name(node)).collect();
        let slowest = Some((vec![name("a1")], RollGate::InSync, Duration::from_millis(2100)));
        let tally = RollRunSummary { slowest, ..RollRunSummary::default() };
        let exit = roll_exit_code(end, journal.is_untouched());
        let options = RollOptions::new(RollPurpose::RollingRestart, Vec::new());
        let text = render_result(&options, &journal, &tally, end, 21.4);
        format!("{}  {text}\nexit {}", verdict_label(exit, end).0, exit as u8)
    }

    #[test]
    fn a_silent_node_that_costs_the_quorum_gets_one_remedy() {
        let remedies = |silent: &str| {
            let missing = vec![name("a1")];
            let reasons = [
                UnsafeReason::Silent { node: name(silent), why: "connection refused".to_owned() },
                UnsafeReason::Quorum { nodes: vec![name("b1")], partitions: 1, left: 1, of: 3, needed: 2, missing },
            ];
            let lines = refusal_lines(RollPurpose::RollingRestart, &reasons);
            lines.into_iter().filter(|line| line.contains("kvctl")).collect::<Vec<_>>()
        };
        assert_eq!(remedies("a1"), ["start a1: kvctl node start a1; if it is lost: kvctl cluster up"]);
        assert_eq!(remedies("c1").len(), 2);
    }

    #[test]
    fn the_verdict_comes_first_and_the_next_command_last() {
        insta::assert_snapshot!(rendered(&["a1", "b1", "c1"], &RollOutcome::Done), @r"
        DONE  3 nodes in 21 s; 0 failed probes; slowest: a1 in sync (2.1 s)
        exit 0
        ");
        let away = UnsafeReason::Silent { node: name("a1"), why: "its process 41233 is gone".to_owned() };
        insta::assert_snapshot!(rendered(&[], &RollOutcome::Refused { reasons: vec![away.clone()] }), @r"
        REFUSED  a1 does not answer: its process 41233 is gone
                 start a1: kvctl node start a1; if it is lost: kvctl cluster up
                 nothing was changed
        exit 13
        ");
        let awaited = "the disk is full".to_owned();
        let late = RollOutcome::TimedOut { nodes: vec![name("b1")], gate: RollGate::Ready, awaited };
        insta::assert_snapshot!(rendered(&["a1"], &late), @r#"
        STOPPED  b1 did not reach "ready" in time: the disk is full
                 1 of 3 nodes are done; see: kvctl cluster status, kvctl logs
                 to continue: kvctl rolling-restart --resume
        exit 12
        "#);
        insta::assert_snapshot!(rendered(&["a1"], &RollOutcome::Unsafe { reasons: vec![away] }), @r"
        STOPPED  a1 does not answer: its process 41233 is gone
                 1 of 3 nodes are done; see: kvctl cluster status, kvctl logs
                 to continue: kvctl rolling-restart --resume
        exit 14
        ");
        let why = "it does not start".to_owned();
        insta::assert_snapshot!(rendered(&[], &RollOutcome::TakenBack { nodes: vec![name("a1")], why }), @r"
        ROLLED BACK  a1 is unhealthy after the change: it does not start
                 every node runs as before; see: kvctl logs
        exit 1
        ");
        let why = "me@there holds this cluster's maintenance lease until 14:20".to_owned();
        insta::assert_snapshot!(rendered(&[], &RollOutcome::NoLease { why }), @r"
        REFUSED  me@there holds this cluster's maintenance lease until 14:20
                 nothing was changed
        exit 13
        ");
        insta::assert_snapshot!(rendered(&["a1"], &RollOutcome::Interrupted), @r"
        INTERRUPTED  1 of 3 nodes are done
                 to continue: kvctl rolling-restart --resume
        exit 130
        ");
    }
}
