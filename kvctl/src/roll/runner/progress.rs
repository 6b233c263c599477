//! The progress of a roll: one line for each batch, with the gates it passed and the one it waits for.
//!
//! A terminal gets the passed gates only with `--verbose`. With `-o jsonl` each event is also printed as data.

use infra::topology::NodeName;

use crate::error::CommandError;
use crate::nodes::observation::ClusterObservation;
use crate::roll::event::{RollEvent, RollEventKind};
use crate::roll::machine::RollGoal;
use crate::session::Session;
use crate::ui::progress::{ProgressDisplay, ProgressTask};
use crate::ui::{OutputMode, Stream, pluralize};

/// The shortest duration that the progress display shows.
const MIN_SHOWN_DURATION_MS: u64 = 100;

/// The progress display of a roll.
pub(super) struct RollDisplay<'a> {
    session: &'a Session,
    progress: ProgressDisplay,
    /// The current progress line. `None` between batches, unless the roll is waiting there.
    task: Option<ProgressTask>,
    preflight: Option<String>,
    passed: Vec<String>,
    waiting: String,
    failure: Option<CommandError>,
    /// The state in which a finished batch is.
    end_state: &'static str,
}

impl<'a> RollDisplay<'a> {
    pub(super) fn new(session: &'a Session, observation: &ClusterObservation, goal: RollGoal) -> Self {
        let progress = session.ui.progress();
        let task = Some(progress.task("preflight"));
        let preflight = Some(preflight_summary(observation));
        let end_state = match goal {
            RollGoal::Restart => "back in service",
            RollGoal::Stop => "stopped",
            RollGoal::Start | RollGoal::StartChanged => "running",
        };
        Self {
            session,
            progress,
            task,
            preflight,
            passed: Vec::new(),
            waiting: String::new(),
            failure: None,
            end_state,
        }
    }

    /// Shows events. Returns false once the event stream can no longer be written.
    pub(super) fn handle_events(&mut self, events: Vec<RollEvent>) -> bool {
        for event in events {
            if self.session.settings.output == OutputMode::Jsonl && self.failure.is_none() {
                self.failure = self.session.ui.json_line(&event).err();
            }
            self.show(event);
        }
        self.failure.is_none()
    }

    /// Returns the error from writing the event stream, if any.
    pub(super) fn failure(self) -> Option<CommandError> {
        self.failure
    }

    pub(super) fn tick(&self) {
        let Some(task) = &self.task else { return };
        let gap = if self.passed.is_empty() || self.waiting.is_empty() { "" } else { "  " };
        task.waiting(&format!("{}{gap}{}", self.passed.join("  "), self.waiting));
    }

    fn hides_passed_gates(&self) -> bool {
        self.session.ui.is_short(Stream::Stderr)
    }

    /// Applies an event to the progress line, and redraws it.
    fn show(&mut self, event: RollEvent) {
        match event.news {
            RollEventKind::Measured { .. } => {}
            RollEventKind::Taken { canary } => self.begin_batch(&event.nodes, canary),
            RollEventKind::Waiting { what } => {
                // Between batches no line is open, so the wait gets one of its own.
                let progress = &self.progress;
                self.task.get_or_insert_with(|| progress.task("next"));
                self.waiting = what;
            }
            RollEventKind::Passed { .. } if self.hides_passed_gates() => self.waiting.clear(),
            RollEventKind::Passed { what, took_ms, .. } => {
                self.waiting.clear();
                self.passed.push(passed_gate_text(what, took_ms));
            }
            RollEventKind::TakingBack { why } => {
                if let Some(task) = &self.task {
                    task.failed(&why);
                }
                self.begin(format!("rolling back {}", format_node_names(&event.nodes)));
            }
            RollEventKind::Finished { took_ms } => self.finish_batch(took_ms),
        }

        self.tick();
    }

    /// Opens a batch's line. The first batch also completes the line of the preflight check.
    fn begin_batch(&mut self, nodes: &[NodeName], is_canary: bool) {
        if let Some(summary) = self.preflight.take()
            && let Some(task) = &self.task
        {
            task.done(&summary);
        }
        let canary = if is_canary { " (canary)" } else { "" };
        self.begin(format!("{}{canary}", format_node_names(nodes)));
    }

    /// Completes the batch's line.
    fn finish_batch(&mut self, took_ms: u64) {
        if let Some(task) = self.task.take() {
            let gates = if self.hides_passed_gates() { self.end_state.to_owned() } else { self.passed.join("  ") };
            task.done(&format!("{gates}  ({})", format_seconds(took_ms)));
        }
        self.passed.clear();
    }

    fn begin(&mut self, label: String) {
        self.task = Some(self.progress.task(label));
        self.passed.clear();
        self.waiting.clear();
    }
}

fn passed_gate_text(description: String, took_ms: u64) -> String {
    if took_ms < MIN_SHOWN_DURATION_MS { description } else { format!("{description} {}", format_seconds(took_ms)) }
}

fn format_node_names(nodes: &[NodeName]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

#[expect(clippy::cast_precision_loss, reason = "exact for thousands of years")]
fn format_seconds(millis: u64) -> String {
    format!("{:.1} s", millis as f64 / 1000.0)
}

/// Summarizes the cluster's state before a roll in one line.
fn preflight_summary(observation: &ClusterObservation) -> String {
    let reports: Vec<_> = observation.answering().map(|(_, report)| report).collect();
    let responding = format!("{} of {} nodes respond", reports.len(), observation.nodes.len());
    let epoch = observation.ring.as_ref().map_or("no ring".to_owned(), |ring| format!("epoch {}", ring.epoch));
    let hints: u64 = reports.iter().flat_map(|report| report.hints.values()).sum();

    let offsets_micros: Vec<i64> = reports.iter().map(|report| report.clock.micros).collect();
    let clocks = match (offsets_micros.iter().min(), offsets_micros.iter().max()) {
        (Some(earliest), Some(latest)) => {
            let upper_bound_millis = (latest - earliest) / 1000 + 1;
            format!(", clocks within {upper_bound_millis} ms")
        }
        _ => String::new(),
    };
    format!("{responding}, {epoch}, {}{clocks}", pluralize(hints, "hint"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preflight_summary_of_empty_cluster() {
        assert_eq!(preflight_summary(&ClusterObservation::default()), "0 of 0 nodes respond, no ring, 0 hints");
    }
}
