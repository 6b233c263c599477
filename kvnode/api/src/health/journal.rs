//! Tracks the successive assessments of one observer: when each condition began, and what changed.
//!
//! The journal is kept in memory. An observer that restarts inherits the events of another one.

use std::collections::{BTreeMap, VecDeque};

use super::credentials::CredentialTopic;
use crate::types::{ConditionKind, HealthDocument, HealthEvent, Severity};

/// Enough for a rolling restart of a few dozen nodes.
const MAX_EVENTS: usize = 200;

/// The history of one observer's assessments.
#[derive(Debug, Default)]
pub struct Journal {
    /// When each current condition began.
    condition_starts: BTreeMap<(ConditionKind, Option<String>, Option<CredentialTopic>), String>,
    /// The last seen `started` of each node's process, by node name. A change means that the node restarted.
    process_starts: BTreeMap<String, String>,
    events: VecDeque<HealthEvent>,
}

impl Journal {
    /// Records an assessment, and fills in its events and the start times of its conditions.
    pub fn record(&mut self, health: &mut HealthDocument) {
        let mut previous_starts = std::mem::take(&mut self.condition_starts);
        let mut begun = Vec::new();
        for condition in &mut health.conditions {
            let key = (condition.kind, condition.node.clone(), CredentialTopic::of(condition));
            match previous_starts.remove(&key) {
                Some(since) => condition.since = since,
                None if is_start_recorded(condition.kind) => {
                    begun.push((condition.severity, condition.summary.clone()));
                }
                None => {}
            }
            self.condition_starts.insert(key, condition.since.clone());
        }

        for text in self.detect_restarts(health) {
            self.push_event(&health.at, Severity::Notice, text);
        }
        // The conditions that continue were removed from `previous_starts`, so the rest have cleared.
        for (kind, node, _) in previous_starts.keys() {
            if let Some(name) = node
                && let Some(text) = cleared_event_text(*kind, name, health)
            {
                self.push_event(&health.at, Severity::Notice, text);
            }
        }
        for (severity, text) in begun {
            self.push_event(&health.at, severity, text);
        }
        health.events = self.events();
    }

    fn push_event(&mut self, at: &str, severity: Severity, text: String) {
        if self.events.len() == MAX_EVENTS {
            self.events.pop_front();
        }
        self.events.push_back(HealthEvent { at: at.to_owned(), severity, text });
    }

    /// The events so far, oldest first.
    #[must_use]
    pub fn events(&self) -> Vec<HealthEvent> {
        self.events.iter().cloned().collect()
    }

    /// Replaces the events with another observer's, if those reach further back. They are not merged, because two
    /// observers record the same change at different times.
    pub fn inherit(&mut self, mut events: Vec<HealthEvent>) {
        events.drain(..events.len().saturating_sub(MAX_EVENTS));
        // The timestamps have a fixed width, so they sort as text.
        if events.first().is_some_and(|first| self.events.front().is_none_or(|own| first.at < own.at)) {
            self.events = events.into();
        }
    }

    /// Remembers when each node's process started, and returns an event text for each node whose start has changed.
    fn detect_restarts(&mut self, health: &HealthDocument) -> Vec<String> {
        self.process_starts.retain(|name, _| health.nodes.iter().any(|node| node.name == *name));

        let mut restarts = Vec::new();
        for node in &health.nodes {
            let Some(report) = &node.report else { continue };
            let previous_start = self.process_starts.insert(node.name.clone(), report.started.clone());
            if previous_start.is_some_and(|previous| previous != report.started) {
                restarts.push(format!("{} was restarted with release {}", node.name, node.version));
            }
        }
        restarts
    }
}

/// Whether the start of this condition is recorded. Ring changes are not, because the ring history has them.
fn is_start_recorded(kind: ConditionKind) -> bool {
    !matches!(kind, ConditionKind::NoRing | ConditionKind::Moving | ConditionKind::MoveAborted)
}

/// Returns the event text for a condition that has cleared. Returns `None` if its node is unreachable or gone, since
/// that only hides the condition, and for the kinds whose end is not recorded.
fn cleared_event_text(kind: ConditionKind, name: &str, health: &HealthDocument) -> Option<String> {
    let is_away = |kind| matches!(kind, ConditionKind::NodeDown | ConditionKind::NodeUnreachable);
    let mut node_conditions = health.conditions.iter().filter(|condition| condition.node.as_deref() == Some(name));
    let is_node_away = node_conditions.any(|condition| is_away(condition.kind));
    let is_node_listed = health.nodes.iter().any(|node| node.name == name);
    if is_node_away || !is_node_listed {
        return None;
    }
    match kind {
        _ if is_away(kind) => Some(format!("{name} is back")),
        ConditionKind::StoreFailing => Some(format!("the store of {name} no longer fails")),
        ConditionKind::DiskFull => Some(format!("{name} has disk space again")),
        ConditionKind::WrongZone => Some(format!("{name} runs in its zone again")),
        ConditionKind::WrongClock => Some(format!("the clock of {name} is right again")),
        ConditionKind::Draining => Some(format!("{name} takes clients again")),
        ConditionKind::Stalled => Some(format!("the work on {name} is no longer stalled")),
        _ => None,
    }
}
