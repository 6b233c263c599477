//! Shows progress: a spinner with a clock for each running task on a terminal, and a line when the task finishes.
//!
//! Without a terminal, each task prints a heartbeat every few seconds with what it is waiting for. `--quiet` suppresses
//! all of it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use kvnode_runtime::clock;
use parking_lot::Mutex;

use super::idle_notice::IdleNoticeSuppressor;
use super::spinners;

/// Interval between a task's heartbeats: long enough not to fill a log, short enough to show activity.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// Delay before the first heartbeat.
const FIRST_HEARTBEAT: Duration = Duration::from_secs(2);

/// A display of concurrent tasks.
#[derive(Debug, Clone)]
pub(crate) struct ProgressDisplay {
    terminal: bool,
    quiet: bool,
}

/// A task in progress. It disappears if it is dropped unfinished.
#[derive(Debug, Clone)]
pub(crate) struct ProgressTask {
    spinner: Option<ProgressBar>,
    quiet: bool,
    state: Arc<Mutex<TaskState>>,
    _suppressor: Arc<IdleNoticeSuppressor>,
}

/// The state that a task shares with its clones and its spinner.
#[derive(Debug)]
struct TaskState {
    label: String,
    awaited: String,
    since: Instant,
    next_heartbeat: Instant,
    /// The mark of the last line that reported the task's end.
    end_mark: Option<char>,
}

impl TaskState {
    fn seconds(&self, now: Instant) -> u64 {
        now.duration_since(self.since).as_secs()
    }

    fn spinner_text(&self, now: Instant) -> String {
        let gap = if self.awaited.is_empty() { "" } else { "  " };
        format!("{}{gap}{} ({} s)", self.label, self.awaited, self.seconds(now))
    }

    /// Returns a heartbeat line, if one is due.
    fn take_heartbeat(&mut self, now: Instant) -> Option<String> {
        if now < self.next_heartbeat {
            return None;
        }

        self.next_heartbeat = now + HEARTBEAT;
        let what = self.awaited.trim_start_matches("waiting for ");
        let colon = if what.is_empty() { "" } else { ": " };
        Some(format!("   {}  still waiting{colon}{what} ({} s)", self.label, self.seconds(now)))
    }
}

impl ProgressDisplay {
    pub(super) const fn new(terminal: bool, quiet: bool) -> Self {
        Self { terminal, quiet }
    }

    /// Adds a task to the display.
    #[must_use]
    pub(crate) fn task(&self, label: impl Into<String>) -> ProgressTask {
        let now = clock::monotonic_now();
        let state = Arc::new(Mutex::new(TaskState {
            label: label.into(),
            awaited: String::new(),
            since: now,
            next_heartbeat: now + FIRST_HEARTBEAT,
            end_mark: None,
        }));

        // This erases the idle notice, so it comes before the spinner.
        let suppressor = IdleNoticeSuppressor::new();
        let spinner_state = Arc::clone(&state);
        let describe = move || spinner_state.lock().spinner_text(clock::monotonic_now());
        let spinner = if self.terminal && !self.quiet { Some(spinners::add(describe)) } else { None };
        ProgressTask { spinner, quiet: self.quiet, state, _suppressor: suppressor }
    }
}

impl ProgressTask {
    /// Updates what the task is waiting for. `what` may be empty.
    pub(crate) fn waiting(&self, what: &str) {
        what.clone_into(&mut self.state.lock().awaited);
        self.beat();
    }

    /// Prints a heartbeat if one is due, for a task that has no news. A spinner's clock runs without this.
    pub(crate) fn beat(&self) {
        if self.quiet || self.spinner.is_some() {
            return;
        }
        let heartbeat = self.state.lock().take_heartbeat(clock::monotonic_now());
        if let Some(line) = heartbeat {
            super::print_stderr(&line);
        }
    }

    /// Marks the task as finished.
    pub(crate) fn done(&self, text: &str) {
        self.finish('✔', text);
    }

    /// Marks the task as failed. The command reports the error itself.
    pub(crate) fn failed(&self, text: &str) {
        self.finish('✘', text);
    }

    /// Prints the task's final line. A task may be finished repeatedly: a log gets every line, but a terminal gets
    /// another one only if the mark has changed.
    fn finish(&self, mark: char, text: &str) {
        let mut state = self.state.lock();
        let line = format!(" {mark} {}  {text}", state.label);
        let previous_mark = state.end_mark.replace(mark);
        // Clearing the spinner or printing causes a redraw, which takes this lock too.
        drop(state);

        match &self.spinner {
            Some(_) if previous_mark == Some(mark) => return,
            Some(spinner) => spinner.finish_and_clear(),
            None if self.quiet => return,
            None => {}
        }
        super::print_stderr(line.trim_end());
    }
}
