//! Prints the result of a comparison as text, JSON or JSON lines.
//!
//! The wording comes from `infra::comparison`. Properties that can never be compared are listed too, so that the user
//! does not assume that they were checked.

use infra::comparison::{
    ComparisonOutcome, EngineComparison, EngineDifference, difference_lines, format_verdict, side_labels,
};
use serde::Serialize;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::{OutputMode, Tone};

/// Maximum number of lines in text output; the rest are only counted. JSON output is complete.
const MAX_LINES: usize = 200;

/// The result of a comparison, as printed by `-o json`.
#[derive(Serialize)]
struct ComparisonJson<'a> {
    cluster: &'a str,
    outcome: ComparisonOutcome,
    exit_code: u8,
    verdict: String,
    #[serde(flatten)]
    comparison: &'a EngineComparison,
}

/// One difference in a comparison's JSON lines output.
#[derive(Serialize)]
struct DifferenceEvent<'a> {
    event: &'static str,
    #[serde(flatten)]
    difference: &'a EngineDifference,
}

/// The last line of a comparison's JSON lines output.
#[derive(Serialize)]
struct ComparisonEndEvent<'a> {
    event: &'static str,
    exit_code: u8,
    outcome: ComparisonOutcome,
    cluster: &'a str,
    verdict: String,
    same: usize,
    differences: usize,
    undetermined: usize,
}

/// The last line of a stream that ended early.
#[derive(Serialize)]
struct ComparisonFailedEvent {
    event: &'static str,
    exit_code: u8,
}

/// Prints the result.
///
/// # Errors
/// Standard output is closed or cannot be written.
pub(super) fn print_comparison(
    session: &Session,
    cluster: &str,
    comparison: &EngineComparison,
    exit: Exit,
) -> Result<(), CommandError> {
    let outcome = comparison.outcome();
    let exit_code = exit as u8;
    let verdict = format_verdict(comparison);
    match session.settings.output {
        OutputMode::Json => session.ui.json(&ComparisonJson { cluster, outcome, exit_code, verdict, comparison }),
        OutputMode::Jsonl => {
            for difference in &comparison.differences {
                session.ui.json_line(&DifferenceEvent { event: "difference", difference })?;
            }
            session.ui.json_line(&ComparisonEndEvent {
                event: "end",
                exit_code,
                outcome,
                cluster,
                verdict,
                same: comparison.same,
                differences: comparison.differences.len(),
                undetermined: comparison.undetermined.len(),
            })
        }
        OutputMode::Table => print_text(session, cluster, comparison, &verdict),
    }
}

fn print_text(
    session: &Session,
    cluster: &str,
    comparison: &EngineComparison,
    verdict: &str,
) -> Result<(), CommandError> {
    let (tone, word) = match comparison.outcome() {
        ComparisonOutcome::Same => (Tone::Good, "PASS"),
        ComparisonOutcome::Differ => (Tone::Bad, "FAIL"),
        ComparisonOutcome::Undetermined => (Tone::Warning, "UNKNOWN"),
    };

    let reported = difference_lines(comparison);
    let mut text = vec![format!("{}  {verdict}", session.ui.paint(tone, word))];
    text.extend(reported.iter().take(MAX_LINES).map(|line| format!("  {line}")));
    if reported.len() > MAX_LINES {
        text.push(format!("  and {} more; to see all, use -o json", reported.len() - MAX_LINES));
    }
    session.ui.line(text.join("\n"))?;

    let (first, second) = side_labels(comparison);
    session.ui.note(format!("{cluster}: {first} against {second}"));
    for skipped in &comparison.not_compared {
        session.ui.note(format!("not compared: {}, because {}", skipped.what, skipped.why));
    }
    Ok(())
}

/// Prints the final event of a failed comparison, with `-o jsonl` only.
///
/// # Errors
/// See [`print_comparison`].
pub(super) fn print_failure_event(session: &Session, exit: Exit) -> Result<(), CommandError> {
    match session.settings.output {
        OutputMode::Jsonl => session.ui.json_line(&ComparisonFailedEvent { event: "end", exit_code: exit as u8 }),
        OutputMode::Table | OutputMode::Json => Ok(()),
    }
}
