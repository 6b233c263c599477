//! The result of a roll as text or JSON: the verdict, the reasons, and the next command.
//!
//! It also renders the table of `--dry-run`: the order of the nodes, and the replicas that remain at each step.

use infra::topology::{ClusterName, NodeName};
use serde::Serialize;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::rolling::event::RollOutcome;
use crate::rolling::impact::QuorumImpact;
use crate::rolling::journal::RollJournal;
use crate::rolling::limits::RollLimits;
use crate::rolling::machine::{RollMachine, RollRunSummary};
use crate::rolling::observation::ClusterObservation;
use crate::rolling::order::{self, MaxUnavailable};
use crate::rolling::reason::UnsafeReason;
use crate::session::Session;
use crate::ui::table::draw_table;
use crate::ui::{OutputMode, Tone, pluralize};

/// Starts a line that is indented past a verdict such as `REFUSED`.
const INDENTED_NEWLINE: &str = "\n         ";
/// The hint for resuming an unfinished roll.
pub(super) const RESUME_HINT: &str = "to continue: kvctl rolling-restart --resume";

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
    failed_probes: u32,
    seconds: f64,
    exit_code: u8,
}

/// The JSON output of a dry run.
#[derive(Serialize)]
struct RollPreview<'a> {
    verdict: &'a str,
    reasons: &'a [UnsafeReason],
    batches: &'a [QuorumImpact],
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

/// Prints the result of a roll.
pub(crate) fn print_result(
    session: &Session,
    cluster: &ClusterName,
    machine: &RollMachine,
    outcome: &RollOutcome,
    seconds: f64,
) -> Result<Exit, CommandError> {
    let journal = machine.journal();
    let tally = machine.tally();
    let exit = roll_exit_code(outcome, journal.is_untouched());
    let (verdict, tone) = verdict_label(exit, outcome);

    let document = RollReport {
        event: "ended",
        cluster: cluster.as_str(),
        verdict,
        end: outcome,
        done: &journal.done,
        left: &journal.left,
        failed_probes: tally.failed_probes,
        seconds,
        exit_code: exit as u8,
    };

    match session.settings.output {
        OutputMode::Json => session.ui.json(&document)?,
        OutputMode::Jsonl => session.ui.json_line(&document)?,
        OutputMode::Table => {
            let text = render_result(journal, tally, outcome, seconds);
            session.ui.advise(format!("{}  {text}", session.ui.paint(tone, verdict)))?;
        }
    }
    Ok(exit)
}

/// Returns the text that follows the verdict: what happened, how far the roll got, and what to do next.
fn render_result(journal: &RollJournal, tally: &RollRunSummary, outcome: &RollOutcome, seconds: f64) -> String {
    let done = journal.done.len();
    let total = journal.done.len() + journal.left.len();
    let lines = match outcome {
        RollOutcome::Done => vec![success_summary(done, tally, seconds)],
        RollOutcome::Abandoned => vec![format!("{done} of {total} nodes were restarted; no node is left drained")],
        RollOutcome::Refused { reasons } => refusal_lines(reasons),
        RollOutcome::NoLease { why } if journal.is_untouched() => vec![why.clone(), "nothing was changed".to_owned()],
        RollOutcome::TakenBack { .. } => {
            vec![outcome.to_string(), "every node runs as before; see: kvctl logs".to_owned()]
        }
        RollOutcome::Interrupted if journal.is_untouched() => vec!["nothing was changed".to_owned()],
        RollOutcome::Interrupted => vec![format!("{done} of {total} nodes are done"), RESUME_HINT.to_owned()],
        RollOutcome::Unsafe { .. }
        | RollOutcome::TimedOut { .. }
        | RollOutcome::Failed { .. }
        | RollOutcome::NoLease { .. } => {
            vec![
                outcome.to_string(),
                format!("{done} of {total} nodes are done; see: kvctl cluster status, kvctl logs"),
                RESUME_HINT.to_owned(),
            ]
        }
    };

    lines.join("\n").replace('\n', INDENTED_NEWLINE)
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
fn refusal_lines(reasons: &[UnsafeReason]) -> Vec<String> {
    let mut lines: Vec<String> = reasons.iter().map(ToString::to_string).collect();
    for remedy in reasons.iter().map(UnsafeReason::remedy) {
        if !lines.contains(&remedy) {
            lines.push(remedy);
        }
    }
    lines.push("nothing was changed".to_owned());
    lines
}

/// Prints the result of a dry run.
pub(crate) fn print_preview(
    session: &Session,
    observation: &ClusterObservation,
    journal: &RollJournal,
    limits: &RollLimits,
) -> Result<Exit, CommandError> {
    let (batches, reasons) = order::preview(observation, journal, limits);
    let exit = if reasons.is_empty() { Exit::Ok } else { Exit::Refused };
    let (verdict, tone) = if reasons.is_empty() { ("SAFE", Tone::Good) } else { ("REFUSED", Tone::Bad) };
    let document = RollPreview { verdict, reasons: &reasons, batches: &batches, exit_code: exit as u8 };
    match session.settings.output {
        OutputMode::Json => session.ui.json(&document)?,
        OutputMode::Jsonl => session.ui.json_line(&document)?,
        OutputMode::Table => {
            let text = if reasons.is_empty() {
                describe_guarantee(journal, &batches)
            } else {
                refusal_lines(&reasons).join(INDENTED_NEWLINE)
            };
            session.ui.advise(format!("{}  {text}", session.ui.paint(tone, verdict)))?;
            session.ui.line(batch_table(observation, &batches))?;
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
        [(index + 1).to_string(), names(&batch.nodes), zone, partitions, replicas_left, names(&batch.left)]
    };
    let rows: Vec<[String; 6]> = batches.iter().enumerate().map(row).collect();
    draw_table(["order", "nodes", "zone", "partitions", "replicas left", "worst partition"], &rows)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::rolling::change::RollChange;
    use crate::rolling::gate::RollGate;
    use crate::rolling::journal::JournalOptions;

    fn name(text: &str) -> NodeName {
        text.parse().expect("a name")
    }

    fn rendered(done: &[&str], end: &RollOutcome) -> String {
        let left = ["a1", "b1", "c1"].into_iter().filter(|node| !done.contains(node)).map(name).collect();
        let mut journal =
            RollJournal::new("roll".to_owned(), String::new(), RollChange::default(), JournalOptions::default(), left);
        journal.done = done.iter().map(|node| name(node)).collect();
        let slowest = Some((vec![name("a1")], RollGate::InSync, Duration::from_millis(2100)));
        let tally = RollRunSummary { failed_probes: 0, slowest };
        let exit = roll_exit_code(end, journal.is_untouched());
        format!("{}  {}\nexit {}", verdict_label(exit, end).0, render_result(&journal, &tally, end, 21.4), exit as u8)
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
                 bring a1 back: kvctl cluster up, or kvctl rolling-restart --node a1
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
