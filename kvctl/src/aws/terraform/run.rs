//! One run of Terraform: its lines become events, and its exit becomes a result or a typed error.
//!
//! Terraform must end cleanly or it loses its state, so it runs through `external_tool::run_to_file`.

use std::collections::VecDeque;
use std::path::Path;
use std::process::{Command, ExitStatus, Output};
use std::time::Instant;

use infra::terraform::{
    Diagnostic, DiagnosticSeverity, LockInfo, MAX_LINE_BYTES, TerraformEvent, TerraformPhase, parse,
};
use kvnode_runtime::clock;

use super::Error;
use crate::tools::external_tool::{self, LineSplitter};

/// Maximum number of diagnostics to keep. An invalid variable yields one per validation rule.
const MAX_DIAGNOSTICS: usize = 50;
/// Maximum number of plain-text output lines to keep.
const MAX_TEXT_LINES: usize = 40;

/// The event sink and stop conditions of a run.
pub(crate) struct RunControl<'a> {
    pub sink: &'a mut dyn FnMut(&TerraformEvent),
    /// Returns true once the user has requested a stop.
    pub asked: &'a dyn Fn() -> bool,
    /// The run is interrupted at this time.
    pub deadline: Option<Instant>,
}

/// Why kvctl has interrupted a run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StopReason {
    Deadline,
    UserRequest,
}

/// Accumulates the events of a Terraform run.
#[derive(Debug, Default)]
struct RunOutput {
    diagnostics: Vec<Diagnostic>,
    text_lines: VecDeque<String>,
    changed: bool,
}

impl RunOutput {
    /// Keeps what an error report needs: the first diagnostics, the last text lines, and whether anything changed.
    fn record(&mut self, event: &TerraformEvent) {
        match event {
            TerraformEvent::Diagnostic(diagnostic) if self.diagnostics.len() < MAX_DIAGNOSTICS => {
                self.diagnostics.push(diagnostic.clone());
            }
            // An operation that is still running or has failed may already have changed its resource.
            TerraformEvent::Apply {
                step: TerraformPhase::Progress | TerraformPhase::Complete | TerraformPhase::Errored,
                ..
            } => self.changed = true,
            TerraformEvent::Text { line } if !line.trim().is_empty() => {
                if self.text_lines.len() == MAX_TEXT_LINES {
                    self.text_lines.pop_front();
                }
                self.text_lines.push_back(line.clone());
            }
            _ => {}
        }
    }

    /// Returns the lock's holder if the run failed on the state lock.
    fn lock_info(&self) -> Option<LockInfo> {
        if let Some(lock) = self.diagnostics.iter().find_map(LockInfo::of_diagnostic) {
            return Some(lock);
        }

        // Commands without events draw a box around errors: `│ Error: Error acquiring the state lock`.
        let strip_box = |line: &String| line.trim_start_matches(['│', '╷', '╵', ' ']).to_owned();
        let lines: Vec<String> = self.text_lines.iter().map(strip_box).collect();
        let error_line = lines.iter().position(|line| line.starts_with("Error: "))?;
        let summary = lines[error_line].trim_start_matches("Error: ").to_owned();
        let detail = lines[error_line + 1..].join("\n");
        LockInfo::of_diagnostic(&Diagnostic {
            severity: DiagnosticSeverity::Error,
            summary,
            detail,
            ..Diagnostic::default()
        })
    }
}

/// Runs a command to completion and returns its exit code, which must be one of `success_codes`.
pub(super) async fn run_with_events(
    command: Command,
    name: &'static str,
    log: &Path,
    success_codes: &[i32],
    control: &mut RunControl<'_>,
) -> Result<i32, Error> {
    let mut output = RunOutput::default();
    let mut stopped = None;
    let RunControl { sink, asked: stop_requested, deadline } = control;
    let mut on_line = |line: &str| {
        let event = parse(line);
        output.record(&event);
        sink(&event);
    };
    let should_stop = || {
        if deadline.is_some_and(|deadline| clock::monotonic_now() >= deadline) {
            stopped = Some(StopReason::Deadline);
        } else if stop_requested() {
            stopped = Some(StopReason::UserRequest);
        }
        stopped.is_some()
    };
    let status =
        external_tool::run_to_file(command, log, LineSplitter::new(MAX_LINE_BYTES, &mut on_line), should_stop).await?;
    run_result(name, log, success_codes, status, stopped, output)
}

/// Returns the exit code of a successful run. An error says whether kvctl stopped the run, the state was locked, or
/// Terraform failed.
fn run_result(
    command: &'static str,
    log: &Path,
    success_codes: &[i32],
    status: ExitStatus,
    stopped: Option<StopReason>,
    output: RunOutput,
) -> Result<i32, Error> {
    let changed = output.changed;
    match (status.code(), stopped) {
        // A run that succeeded despite a request to stop counts as a success.
        (Some(code), _) if success_codes.contains(&code) => Ok(code),
        (_, Some(reason)) => Err(Error::Stopped { command, late: reason == StopReason::Deadline, changed }),
        _ => Err(failure_error(command, log, status, output)),
    }
}

/// Returns the error of a run that failed by itself, on the state lock or otherwise.
fn failure_error(command: &'static str, log: &Path, status: ExitStatus, output: RunOutput) -> Error {
    if let Some(lock) = output.lock_info() {
        return Error::Locked(Box::new(lock));
    }

    let RunOutput { mut diagnostics, text_lines, changed } = output;
    diagnostics.retain(|diagnostic| diagnostic.severity == DiagnosticSeverity::Error);
    let mut messages: Vec<String> = text_lines.into();
    let was_killed_by_signal = status.code().is_none();
    if was_killed_by_signal {
        messages.push(format!("it exited unexpectedly: {status}"));
    }
    Error::Failed { command, diagnostics, words: messages, changed, log: log.to_owned() }
}

/// Runs a read-only command and returns its output, which may have at most `limit` bytes.
pub(super) async fn capture(command: Command, name: &'static str, limit: u64) -> Result<String, Error> {
    let Some(Output { status, stdout, stderr: messages }) = external_tool::capture(command, limit).await? else {
        return Err(Error::Unreadable { command: name, reason: format!("it is longer than {limit} bytes") });
    };
    if !status.success() {
        let messages = String::from_utf8_lossy(&messages).lines().map(str::to_owned).take(MAX_TEXT_LINES).collect();
        return Err(Error::Failed {
            command: name,
            diagnostics: Vec::new(),
            words: messages,
            changed: false,
            log: std::path::PathBuf::new(),
        });
    }
    String::from_utf8(stdout).map_err(|error| Error::Unreadable { command: name, reason: error.to_string() })
}

#[cfg(test)]
mod tests;
