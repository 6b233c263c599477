//! Lists what passed, below the verdict on a terminal, so that a PASS shows what it is about.
//!
//! A pipe and the other formats get only the report.

use infra::resource::{Kind, Spec};
use infra::verify::check::Topic;
use infra::verify::finding::{CheckOutcome, VerifyVerdict};
use infra::verify::matrix::ObservedNetwork;
use infra::verify::render::{VerifyDocument, redact_text};

/// Returns the rules of a cluster's security groups if those were checked, or else the passed checks of one topic.
pub(super) fn list(
    topic: Option<Topic>,
    network: Option<ObservedNetwork<'_>>,
    document: &VerifyDocument,
) -> Vec<String> {
    // The matrix and the changes of a plan already show what was checked.
    if document.verdict != VerifyVerdict::Pass || document.reachability.is_some() || document.changes.is_some() {
        return Vec::new();
    }
    match (topic, network) {
        (None | Some(Topic::SgRules), Some(network)) => rules(network, document),
        (None, None) => Vec::new(),
        (Some(_), _) => {
            let passed =
                document.checks.iter().filter(|check| check.outcome == CheckOutcome::Pass && check.findings == 0);
            passed.map(|check| format!("{}  {}", check.id, check.title)).collect()
        }
    }
}

/// Describes the observed rules that no finding blames, inbound ones first.
fn rules(network: ObservedNetwork<'_>, document: &VerifyDocument) -> Vec<String> {
    let observed = &network.snapshot.observed;
    let checked_groups = infra::network::ClusterGroup::ALL.map(|group| Some(group.role()));
    let mut rules = Vec::new();
    for found in observed.of(Kind::SecurityGroupRule) {
        let Spec::SecurityGroupRule(rule) = &found.spec else { continue };
        let mut groups = observed.of(Kind::SecurityGroup).filter(|group| checked_groups.contains(&group.role()));
        let is_checked = groups.any(|group| group.id == rule.group.to_string());
        if is_checked && !document.findings.iter().any(|finding| finding.because.contains(&found.id)) {
            let text = redact_text(&observed.describe_rule(rule), network.sensitive);
            rules.push((rule.direction, text.replace(text_file::terminal::is_unsafe_char, " ")));
        }
    }

    rules.sort();
    rules.into_iter().map(|(_, text)| text).collect()
}
