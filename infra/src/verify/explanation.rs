//! The documentation that `kvctl explain` shows for each check: title, rationale, fix and an example.
//!
//! It covers every id that verification can report, for AWS and local clusters. It is independent of the command line
//! and runs no checks.

use serde::Serialize;

use super::check::{Check, Topic};
use super::defects::Defect;
use super::extent::Extent;
use super::finding::{Finding, FindingStatus, FindingSubject, Severity};
use super::{checks, exposure, local, waive};

/// Maximum number of suggestions for an unknown check id.
const MAX_SUGGESTIONS: usize = 5;
/// The largest edit distance at which an id is suggested.
const MAX_EDIT_DISTANCE: usize = 2;

/// The documentation of one check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Explanation {
    /// A stable id, for example `KV-SG-004`.
    pub id: &'static str,
    pub topic: Topic,
    /// The default severity of the check's findings.
    pub severity: Severity,
    /// A statement that is true when the check passes.
    pub title: &'static str,
    pub rationale: &'static str,
    /// Advice on how to fix a finding.
    pub fix: &'static str,
    /// The summary of a sample finding.
    pub example: &'static str,
}

impl From<&Check> for Explanation {
    fn from(check: &Check) -> Self {
        let Check { id, topic, severity, title, rationale, fix, example, .. } = *check;
        Self { id, topic, severity, title, rationale, fix, example }
    }
}

impl Explanation {
    /// Builds a finding from a defect; the caller adds the evidence. `items` form the fingerprint, so they must be
    /// roles and ports, never cloud ids.
    pub(super) fn finding(&self, resource: FindingSubject, items: &[impl AsRef<str>], defect: &dyn Defect) -> Finding {
        let items: Vec<String> = items.iter().map(|item| item.as_ref().to_owned()).collect();
        Finding {
            id: self.id.to_owned(),
            severity: self.severity,
            status: if defect.is_unknown() { FindingStatus::Unknown } else { FindingStatus::Fail },
            summary: defect.to_string(),
            resource,
            witness: None,
            because: Vec::new(),
            intended: defect.intended().unwrap_or_else(|| self.title.to_owned()),
            fix: defect.fix().unwrap_or_else(|| self.fix.to_owned()),
            desired: Vec::new(),
            fingerprint: format!("{}/{}", self.id, items.join("+")),
            things: items,
            accepted: None,
            location: None,
            traffic: None,
            extent: Extent::default(),
            suppressed_by: Vec::new(),
        }
    }
}

/// Returns the explanations of all checks.
#[must_use]
pub fn explanations() -> Vec<Explanation> {
    let of_waivers = std::iter::once(Explanation::from(&waive::EXPIRED));
    checks::all()
        .map(Explanation::from)
        .chain(of_waivers)
        .chain(local::explanations())
        .chain(exposure::explanations())
        .collect()
}

/// Looks up a check by id, ignoring case.
///
/// # Errors
/// If the id is unknown, returns similar ids, closest first.
pub fn explain(id: &str) -> Result<Explanation, Vec<&'static str>> {
    find(id, &explanations())
}

/// Returns the check with this id, or else the most similar ids as suggestions.
fn find(id: &str, all: &[Explanation]) -> Result<Explanation, Vec<&'static str>> {
    if let Some(known) = all.iter().find(|check| check.id.eq_ignore_ascii_case(id)) {
        return Ok(*known);
    }
    let query = id.to_ascii_uppercase();
    let mut similar: Vec<(usize, &'static str)> =
        all.iter().map(|check| (strsim::levenshtein(&query, check.id), check.id)).collect();
    let is_specific_enough = query.len() > 1;
    let contains_query = |known: &str| is_specific_enough && known.contains(&query);
    similar.retain(|(distance, known)| *distance <= MAX_EDIT_DISTANCE || contains_query(known));
    similar.sort_unstable();
    Err(similar.into_iter().map(|(_, id)| id).take(MAX_SUGGESTIONS).collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_id_is_explained_once() {
        let all = explanations();
        let ids: BTreeSet<&str> = all.iter().map(|one| one.id).collect();
        assert_eq!(ids.len(), all.len());
        for one in all {
            for text in [one.title, one.rationale, one.fix, one.example] {
                assert!(text.len() > 10, "{} says too little: {text:?}", one.id);
            }
        }
    }

    #[test]
    fn unknown_id_suggests_similar_ids() {
        let check = |query: &str, expected: Result<&str, &[&str]>| {
            let found = find(query, &local::explanations().collect::<Vec<_>>());
            assert_eq!(found.as_ref().map(|one| one.id).map_err(Vec::as_slice), expected, "{query}");
        };
        check("KV-LOCAL-003", Ok("KV-LOCAL-003"));
        check("kv-local-003", Ok("KV-LOCAL-003"));
        check("KV-LOCL-003", Err(&["KV-LOCAL-003", "KV-LOCAL-001", "KV-LOCAL-002", "KV-LOCAL-004", "KV-LOCAL-005"]));
        check("004", Err(&["KV-LOCAL-004"]));
        check("something else", Err(&[]));
        check("", Err(&[]));
    }
}
