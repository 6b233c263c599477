//! The progress of a running plan: one line for each resource kind, with the step it waits for.
//!
//! [`PlanProgress`] is pure: it turns events into lines, which `ui::progress` draws.

use std::collections::BTreeMap;

use infra::apply::{ApplyEvent, ApplyEventKind};
use infra::plan::{Plan, StepId};
use infra::resource::Kind;

/// The progress line of one resource kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProgressLine {
    /// The resource kind, for example `nat gateways`.
    pub(crate) label: String,
    /// The progress, for example `1/3, waiting for nat-0a1 (pending 41 s)`.
    pub(crate) text: String,
    pub(crate) state: ProgressState,
}

/// The combined state of all steps of one resource kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProgressState {
    /// No step has started.
    Idle,
    Working,
    Done,
    /// At least one step failed.
    Failed,
}

#[derive(Debug, Default)]
struct KindProgress {
    total: usize,
    done: usize,
    failed: bool,
    begun: bool,
    waits: BTreeMap<StepId, StepWait>,
}

/// The reason for a step's wait, shown as `RESOURCE (DETAIL 41 s)`.
#[derive(Debug)]
struct StepWait {
    resource: String,
    detail: String,
    since_ms: u64,
}

/// The progress of a plan, by resource kind.
#[derive(Debug)]
pub(crate) struct PlanProgress {
    rows: BTreeMap<Kind, KindProgress>,
}

impl PlanProgress {
    pub(crate) fn new(plan: &Plan) -> Self {
        let mut rows: BTreeMap<Kind, KindProgress> = BTreeMap::new();
        for step in &plan.steps {
            rows.entry(step.kind()).or_default().total += 1;
        }
        Self { rows }
    }

    /// Records an event and returns the resource kind whose line changed, or `None` for an event of the whole plan.
    pub(crate) fn record_event(&mut self, event: &ApplyEvent) -> Option<Kind> {
        let subject = event.subject.as_ref()?;
        let row = self.rows.get_mut(&subject.key.kind)?;
        row.begun = true;

        let step = subject.step;
        match &event.news {
            ApplyEventKind::Started | ApplyEventKind::Adopted { .. } => {}
            ApplyEventKind::Waiting { id, what, since_ms } => {
                row.waits.insert(step, StepWait { resource: id.clone(), detail: what.clone(), since_ms: *since_ms });
            }
            ApplyEventKind::Retrying { failure, .. } => {
                let since_ms = row.waits.get(&step).map_or(event.at_ms, |wait| wait.since_ms);
                let detail = format!("{}, {}", failure.code, first_sentence(&failure.message));
                row.waits.insert(step, StepWait { resource: subject.name.clone(), detail, since_ms });
            }
            ApplyEventKind::Blocked { holders, since_ms, .. } => {
                let first_holder = holders.first().map_or("an unidentified resource", |holder| holder.what.as_str());
                let more = if holders.len() > 1 { format!(" and {} more", holders.len() - 1) } else { String::new() };
                let resource = format!("{}, in use by {first_holder}{more}", subject.name);
                row.waits.insert(step, StepWait { resource, detail: String::new(), since_ms: *since_ms });
            }
            ApplyEventKind::Replacing { why, .. } => {
                let resource = format!("{} to be replaced", subject.name);
                let detail = first_sentence(why).to_owned();
                row.waits.insert(step, StepWait { resource, detail, since_ms: event.at_ms });
            }
            ApplyEventKind::Done { .. } => {
                row.waits.remove(&step);
                row.done += 1;
            }
            ApplyEventKind::Failed { .. } => {
                row.waits.remove(&step);
                row.failed = true;
            }
            // The run is stopping, and leaves this step to the next run.
            ApplyEventKind::Left { .. } => {
                row.waits.remove(&step);
            }
            ApplyEventKind::Summary { .. } => return None,
        }

        Some(subject.key.kind)
    }

    /// Renders the line of a resource kind. `now_ms` is on the same clock as the events.
    pub(crate) fn line(&self, kind: Kind, now_ms: u64) -> Option<ProgressLine> {
        let row = self.rows.get(&kind)?;
        let state = match row {
            KindProgress { failed: true, .. } => ProgressState::Failed,
            KindProgress { done, total, .. } if done == total => ProgressState::Done,
            KindProgress { begun: true, .. } => ProgressState::Working,
            _ => ProgressState::Idle,
        };
        let mut text = format!("{}/{}", row.done, row.total);
        let longest_wait = row.waits.values().min_by_key(|wait| wait.since_ms);
        if let Some(StepWait { resource, detail, since_ms }) = longest_wait {
            let seconds = now_ms.saturating_sub(*since_ms) / 1000;
            let follows_parenthesis = detail.is_empty() || detail.ends_with('(');
            let space = if follows_parenthesis { "" } else { " " };
            text.push_str(&format!(", waiting for {resource} ({detail}{space}{seconds} s)"));
            if row.waits.len() > 1 {
                text.push_str(&format!(" and {} more", row.waits.len() - 1));
            }
        }
        Some(ProgressLine { label: pluralize_kind(kind, row.total), text, state })
    }

    /// Counts the finished steps of all kinds, for example `57/190`.
    pub(crate) fn total(&self) -> String {
        let done: usize = self.rows.values().map(|row| row.done).sum();
        let total: usize = self.rows.values().map(|row| row.total).sum();
        format!("{done}/{total}")
    }

    pub(crate) fn is_done(&self) -> bool {
        self.rows.values().all(|row| row.done == row.total)
    }

    /// Returns the resource kinds that have started and have neither finished nor failed.
    pub(crate) fn active_kinds(&self) -> Vec<Kind> {
        let is_active = |row: &KindProgress| row.begun && !row.failed && row.done < row.total;
        self.rows.iter().filter(|(_, row)| is_active(row)).map(|(kind, _)| *kind).collect()
    }
}

/// Returns the first sentence of an AWS error message.
fn first_sentence(message: &str) -> &str {
    message.split(['.', '\n']).next().unwrap_or(message)
}

/// Returns the noun for a resource kind, in the plural unless `count` is 1.
pub(crate) fn pluralize_kind(kind: Kind, count: usize) -> String {
    match (kind.noun(), count) {
        (noun, 1) => noun.to_owned(),
        (noun, _) if noun.ends_with("ry") => format!("{}ies", noun.trim_end_matches('y')),
        (noun, _) => format!("{noun}s"),
    }
}
