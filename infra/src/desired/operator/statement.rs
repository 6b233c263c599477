//! A policy statement that allows actions, and the documents that are made of such statements.
//!
//! No statement denies anything, so the policies of several clusters can be attached to one role.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

#[derive(Debug, Clone, Default)]
pub(super) struct Statement {
    id: Option<&'static str>,
    actions: BTreeSet<String>,
    resources: BTreeSet<String>,
    /// Expected values by operator and condition key.
    conditions: BTreeMap<&'static str, BTreeMap<String, Value>>,
    /// Action patterns, separated by spaces, that replace the actions that they match in a condensed policy.
    wildcards: &'static str,
}

impl Statement {
    pub(super) fn new(id: &'static str, resources: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { id: Some(id), resources: resources.into_iter().map(Into::into).collect(), ..Self::default() }
    }

    /// Adds actions of one service, separated by spaces.
    pub(super) fn allow(mut self, service: &str, actions: &str) -> Self {
        self.actions.extend(actions.split_ascii_whitespace().map(|action| format!("{service}:{action}")));
        self
    }

    pub(super) fn when(mut self, operator: &'static str, key: &str, expected: impl Into<Value>) -> Self {
        self.conditions.entry(operator).or_default().insert(key.to_owned(), expected.into());
        self
    }

    /// Sets the patterns for a condensed policy. They must not let the statement change anything outside the cluster.
    pub(super) fn condensed_to(self, wildcards: &'static str) -> Self {
        Self { wildcards, ..self }
    }

    fn with_wildcards(self) -> Self {
        let widen = |action: &String| {
            let mut patterns = self.wildcards.split_ascii_whitespace();
            patterns.find(|pattern| matches_pattern(pattern, action)).unwrap_or(action).to_owned()
        };
        Self { id: None, actions: self.actions.iter().map(widen).collect(), ..self }
    }

    /// The services of the actions and resources, or `None` if the statement applies to every resource.
    fn services(&self) -> Option<BTreeSet<&str>> {
        let of_actions = self.actions.iter().map(|action| action.split(':').next());
        of_actions.chain(self.resources.iter().map(|arn| arn.split(':').nth(2))).collect()
    }

    fn to_json(&self) -> Value {
        let mut statement = json!({
            "Effect": "Allow",
            "Action": shortest_list(&self.actions),
            "Resource": shortest_list(&self.resources),
        });
        if let Some(id) = self.id {
            statement["Sid"] = json!(id);
        }
        if !self.conditions.is_empty() {
            statement["Condition"] = json!(self.conditions);
        }
        statement
    }
}

/// Whether `text` matches a pattern whose last `*` is a wildcard.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    pattern
        .rsplit_once('*')
        .is_some_and(|(start, end)| text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)))
}

/// Omits the items that another one matches, and writes a single item without brackets.
fn shortest_list(items: &BTreeSet<String>) -> Value {
    let is_needed = |item: &&String| !items.iter().any(|other| other != *item && matches_pattern(other, item));
    match items.iter().filter(is_needed).collect::<Vec<_>>().as_slice() {
        [single] => json!(single),
        several => json!(several),
    }
}

/// Renders a policy. A statement without resources is omitted.
pub(super) fn document(statements: &[Statement]) -> Value {
    let statements = statements.iter().filter(|statement| !statement.resources.is_empty()).map(Statement::to_json);
    json!({ "Version": "2012-10-17", "Statement": statements.collect::<Vec<_>>() })
}

/// Applies each statement's wildcards, then merges statements wherever that allows nothing more.
pub(super) fn condense(statements: impl Iterator<Item = Statement>) -> Vec<Statement> {
    let merge_rules: [fn(&Statement, &Statement) -> bool; 3] = [
        |a, b| a.resources == b.resources,
        |a, b| a.actions == b.actions,
        // An action of one service does not apply to the resources of another.
        |a, b| a.services().zip(b.services()).is_some_and(|(of_a, of_b)| of_a.is_disjoint(&of_b)),
    ];

    let mut merged: Vec<_> =
        statements.filter(|statement| !statement.resources.is_empty()).map(Statement::with_wildcards).collect();
    for can_merge in merge_rules {
        merged = merge_where(merged, can_merge);
    }
    merged
}

/// Merges each statement into the first earlier one that has the same conditions and that `can_merge` accepts.
fn merge_where(candidates: Vec<Statement>, can_merge: fn(&Statement, &Statement) -> bool) -> Vec<Statement> {
    let mut merged: Vec<Statement> = Vec::new();
    for next in candidates {
        match merged.iter_mut().find(|earlier| earlier.conditions == next.conditions && can_merge(earlier, &next)) {
            Some(earlier) => {
                earlier.actions.extend(next.actions);
                earlier.resources.extend(next.resources);
            }
            None => merged.push(next),
        }
    }
    merged
}
