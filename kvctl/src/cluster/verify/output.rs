//! Prints the report of `verify` in the requested format.
//!
//! Each format is one document on standard output, except `jsonl`: one line for each finding and each changed group,
//! then one with the result.

use infra::verify::finding::{Finding, GroupChange, VerifyVerdict};
use infra::verify::render::{self, CheckCounts, ReportHighlight, ReportRoom, ReportSource, VerifyDocument};
use serde::Serialize;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::{OutputFormat, OutputMode, Stream, Tone};

/// The rows of a screen that a report leaves for its command line, the hint below it, and the next prompt.
const RESERVED_ROWS: usize = 4;

/// A finding as a `jsonl` line.
#[derive(Serialize)]
struct FindingEvent<'a> {
    event: &'static str,
    #[serde(flatten)]
    finding: &'a Finding,
}

/// The changes of one security group as a `jsonl` line.
#[derive(Serialize)]
struct GroupChangeEvent<'a> {
    event: &'static str,
    #[serde(flatten)]
    change: &'a GroupChange,
}

/// The last `jsonl` line.
#[derive(Serialize)]
struct VerifyEndEvent<'a> {
    event: &'static str,
    exit_code: u8,
    verdict: VerifyVerdict,
    cluster: &'a str,
    source: &'a ReportSource,
    taken: &'a str,
    calls: usize,
    checks: CheckCounts,
    findings: usize,
}

/// The last `jsonl` line of a command that failed.
#[derive(Serialize)]
struct VerifyFailedEvent {
    event: &'static str,
    exit_code: u8,
}

/// Returns a function that colours text according to the session's settings.
pub(super) fn highlight_painter(session: &Session) -> impl Fn(ReportHighlight, &str) -> String + '_ {
    |mark, word| {
        let tone = match mark {
            ReportHighlight::Good => Tone::Good,
            ReportHighlight::Warning => Tone::Warning,
            ReportHighlight::Bad => Tone::Bad,
        };
        session.ui.paint(tone, word)
    }
}

/// Renders the report as text: all of it, or on a terminal what fits one screen.
pub(super) fn render_text(session: &Session, document: &VerifyDocument) -> String {
    let paint = highlight_painter(session);
    let Some(screen) = Stream::Stdout.screen() else { return render::render_table(document, &paint) };

    let may_summarize = session.ui.is_short(Stream::Stdout);
    let rows = if may_summarize { usize::from(screen.rows).saturating_sub(RESERVED_ROWS) } else { usize::MAX };
    // Suggested kvctl commands are printed with this invocation's options added, so they are measured that way too.
    let count_rows = |text: &str| screen.count_rows(&session.ui.caller.complete(text));
    render::render_screen(document, &paint, &ReportRoom { rows, count_rows: &count_rows })
}

fn first_shown(document: &VerifyDocument) -> Option<&Finding> {
    match Stream::Stdout.screen() {
        Some(_) => document.findings.iter().min_by_key(|finding| render::screen_rank(finding)),
        None => document.findings.first(),
    }
}

/// Prints the whole report in the selected format.
///
/// # Errors
/// Standard output is closed or cannot be written.
pub(super) fn print_report(session: &Session, document: &VerifyDocument) -> Result<(), CommandError> {
    match session.settings.form {
        OutputFormat::Table => {
            session.ui.advise(render_text(session, document))?;
            if let Some(first) = first_shown(document) {
                let code = document.exit_code;
                session.ui.note(format!("exit {code}        for details: kvctl explain {}", first.id));
            }
            Ok(())
        }
        OutputFormat::Json => session.ui.json(document),
        OutputFormat::Jsonl => {
            for finding in &document.findings {
                session.ui.json_line(&FindingEvent { event: "finding", finding })?;
            }
            for change in document.changes.iter().flatten() {
                session.ui.json_line(&GroupChangeEvent { event: "change", change })?;
            }
            print_end_event(session, document)
        }
        OutputFormat::Sarif => session.ui.line(render::render_sarif(document)),
        OutputFormat::Junit => session.ui.line(render::render_junit(document)),
        OutputFormat::Markdown => session.ui.line(render::render_markdown(document)),
    }
}

/// Prints the last `jsonl` line.
///
/// # Errors
/// See [`print_report`].
pub(super) fn print_end_event(session: &Session, document: &VerifyDocument) -> Result<(), CommandError> {
    session.ui.json_line(&VerifyEndEvent {
        event: "end",
        exit_code: document.exit_code,
        verdict: document.verdict,
        cluster: &document.cluster,
        source: &document.source,
        taken: &document.taken,
        calls: document.calls,
        checks: document.counts(),
        findings: document.findings.len(),
    })
}

/// Prints the last `jsonl` line after a failure. Other formats print nothing.
///
/// # Errors
/// See [`print_report`].
pub(crate) fn print_failure_event(session: &Session, exit: Exit) -> Result<(), CommandError> {
    match session.settings.output {
        OutputMode::Jsonl => session.ui.json_line(&VerifyFailedEvent { event: "end", exit_code: exit as u8 }),
        OutputMode::Table | OutputMode::Json => Ok(()),
    }
}
