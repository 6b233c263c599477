//! Describes a plan's steps as facts about the cluster: what is missing, changed or extra.
//!
//! A replacement is one difference. Waits are left out, because a resource that is not ready does not differ.

use serde::Serialize;

use super::render::describe_settings;
use super::{Plan, PlanStep, StepAction};
use crate::observed::{ObservedCluster, ObservedResource};
use crate::resource::{Direction, Kind, Peer, Reference, SecurityGroupRule, Spec};

/// How a resource differs from the specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceState {
    Extra,
    Changed,
    Missing,
}

/// A resource that differs from the specification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ResourceDifference {
    pub state: DifferenceState,
    pub kind: Kind,
    pub name: String,
    /// `None` if the resource is missing.
    pub id: Option<String>,
    /// The wrong settings of a changed resource, or the main settings of another. It may be empty.
    pub detail: String,
}

impl Plan {
    /// Returns the differences, with the extra resources first. `observed` is what the plan was made from.
    #[must_use]
    pub fn differences(&self, observed: &ObservedCluster) -> Vec<ResourceDifference> {
        let replaced = self.replaced();
        let mut differences = Vec::new();
        for step in &self.steps {
            let difference = |state, id: Option<&String>, detail| ResourceDifference {
                state,
                kind: step.kind(),
                name: step.name.clone(),
                id: id.cloned(),
                detail,
            };
            differences.push(match &step.action {
                StepAction::Await { .. } => continue,
                // A replacement is reported once, at its delete step.
                StepAction::Create { .. } if replaced.contains(&step.key) => continue,
                StepAction::Create { resource } => {
                    difference(DifferenceState::Missing, None, describe_settings(&resource.spec))
                }
                StepAction::Update { id, .. } => difference(DifferenceState::Changed, Some(id), step.because.clone()),
                StepAction::Delete { found } if replaced.contains(&step.key) => {
                    difference(DifferenceState::Changed, Some(&found.id), step.because.clone())
                }
                StepAction::Delete { found } => {
                    difference(DifferenceState::Extra, Some(&found.id), describe_extra(step, found, observed))
                }
            });
        }

        differences.sort_by_key(|difference| difference.state);
        differences
    }
}

fn describe_extra(step: &PlanStep, found: &ObservedResource, observed: &ObservedCluster) -> String {
    if let Spec::SecurityGroupRule(rule) = &found.spec {
        return observed.describe_rule(rule);
    }
    match describe_settings(&found.spec) {
        settings if settings.is_empty() => step.because.clone(),
        settings => format!("{settings}; {}", step.because),
    }
}

impl ObservedCluster {
    /// Describes a rule, for example `kvstore-dev-sg-nodes allows tcp/22 from 0.0.0.0/0`.
    #[must_use]
    pub fn describe_rule(&self, rule: &SecurityGroupRule) -> String {
        let name_group = |group: &Reference| {
            let id = group.to_string();
            let named = self.of(Kind::SecurityGroup).find(|found| found.id == id && !found.name.is_empty());
            named.map_or(id, |found| found.name.clone())
        };
        let peer = match &rule.peer {
            Peer::Cidr(text) | Peer::PrefixList(text) => text.clone(),
            Peer::Group(group) => name_group(group),
        };

        // AWS writes "-1" for all protocols.
        let protocol = if rule.protocol == "-1" { "all traffic" } else { &rule.protocol };
        let ports = match rule.ports {
            // AWS puts the type and the code of an ICMP message in the place of the range, with -1 for any.
            Some(ports) if protocol.starts_with("icmp") => [ports.from, ports.to]
                .map(|number| if number < 0 { String::new() } else { format!("/{number}") })
                .concat(),
            Some(ports) => format!("/{ports}"),
            None => String::new(),
        };
        let direction = if rule.direction == Direction::In { "from" } else { "to" };
        format!("{} allows {protocol}{ports} {direction} {peer}", name_group(&rule.group))
    }
}
