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

/// Returns the rows that a report may take.
pub(super) fn available_rows(session: &Session) -> usize {
    let screen = Stream::Stdout.screen().filter(|_| session.ui.is_short(Stream::Stdout));
    screen.map_or(usize::MAX, |screen| usize::from(screen.rows).saturating_sub(RESERVED_ROWS))
}

/// Suggested kvctl commands are printed with this invocation's options added, so they are measured that way too.
pub(super) fn count_rows(session: &Session, text: &str) -> usize {
    Stream::Stdout.screen().map_or(0, |screen| screen.count_rows(&session.ui.caller.complete(text)))
}

/// Renders the report as text: all of it, or on a terminal what fits one screen.
pub(super) fn render_text(session: &Session, document: &VerifyDocument) -> String {
    render_in_rows(session, document, available_rows(session))
}

pub(super) fn render_in_rows(session: &Session, document: &VerifyDocument, rows: usize) -> String {
    let paint = highlight_painter(session);
    if Stream::Stdout.screen().is_none() {
        return render::render_table(document, &paint);
    }
    render::render_screen(document, &paint, &ReportRoom { rows, count_rows: &|text| count_rows(session, text) })
}

/// Prints the report, and on a terminal as many lines about what `passed` as fit below it.
///
/// # Errors
/// See [`print_report`].
pub(super) fn print_with_passed(
    session: &Session,
    document: &VerifyDocument,
    passed: &[String],
) -> Result<(), CommandError> {
    if session.settings.form != OutputFormat::Table || session.settings.quiet || Stream::Stdout.screen().is_none() {
        return print_report(session, document);
    }

    let mut text = render_text(session, document);
    for (index, line) in passed.iter().enumerate() {
        let longer = format!("{text}\n {} {line}", session.ui.paint(Tone::Good, "✔"));
        if count_rows(session, &longer) >= available_rows(session) {
            text.push_str(&format!("\n{} more passed; to list all, add --verbose", passed.len() - index));
            break;
        }
        text = longer;
    }
    print_text(session, document, &text)
}

/// Prints a report that is already rendered as `text`, and the hint below it.
///
/// # Errors
/// See [`print_report`].
pub(super) fn print_text(session: &Session, document: &VerifyDocument, text: &str) -> Result<(), CommandError> {
    session.ui.advise(text)?;
    if let Some(first) = first_shown(document) {
        let code = document.exit_code;
        session.ui.note(format!("exit {code}        for details: kvctl explain {}", first.id));
    }
    Ok(())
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
        OutputFormat::Table => print_text(session, document, &render_text(session, document)),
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
