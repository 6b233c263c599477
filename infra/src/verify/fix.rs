//! Selects the planner's steps that repair a set of findings.
//!
//! A finding names the responsible and the missing resources, and only the planner's steps for those are used. Missing
//! rules are created before extra ones are deleted, even if an overly broad rule currently covers their traffic.
//! Foreign resources and those of another engine are refused. The caller confirms and applies the steps, and verifies
//! again after each.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::finding::{Finding, FindingStatus, Severity};
use crate::plan::{Blocker, Plan, PlanStep, Risk, StepAction, StepId};
use crate::resource::Kind;
use crate::resource::{Reference, ResourceKey};

/// A finding that will not be repaired, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UnrepairedFinding {
    /// The check's id.
    pub id: String,
    pub fingerprint: String,
    pub why: String,
}

/// The repair plan for a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RepairPlan {
    /// The steps in dependency order, with creations before deletions where possible.
    pub plan: Plan,
    /// The findings that the plan does not repair.
    pub left: Vec<UnrepairedFinding>,
}

/// Selects the steps of `drift` that repair these findings. `max_risk` is the highest accepted risk.
/// Informational findings fail no check, so they are neither repaired nor listed as unrepaired.
#[must_use]
pub fn plan_repair<'f>(drift: &Plan, findings: impl IntoIterator<Item = &'f Finding>, max_risk: Risk) -> RepairPlan {
    let mut chosen = BTreeSet::new();
    let mut without_steps = Vec::new();
    for finding in findings.into_iter().filter(|finding| finding.severity > Severity::Info) {
        match select_repair_steps(drift, finding, max_risk) {
            Ok(steps) => chosen.extend(steps),
            Err(why) => without_steps.push((finding, why)),
        }
    }

    let mut unrepaired = Vec::new();
    for (finding, why) in without_steps {
        if !chosen.iter().any(|index| detaches_cause(&drift.steps[*index], finding)) {
            unrepaired.push(UnrepairedFinding {
                id: finding.id.clone(),
                fingerprint: finding.fingerprint.clone(),
                why,
            });
        }
    }

    let mut plan = drift.only(&chosen);
    debug_assert!(plan.steps.iter().all(|step| has_step(drift, step)), "a repair must use only the planner's steps");
    // No selected step touches unobserved or immutable resources. All other blockers still apply.
    plan.blockers.retain(|blocker| !matches!(blocker, Blocker::Unseen(_) | Blocker::Fixed { .. }));
    if !plan.steps.iter().any(|step| matches!(step.kind(), Kind::Instance | Kind::VolumeAttachment)) {
        plan.blockers.retain(|blocker| !matches!(blocker, Blocker::AmbiguousVolume { .. }));
    }
    RepairPlan { plan, left: unrepaired }
}

/// Whether a step detaches the extra group that causes a finding. Such a finding selects no step itself, because the
/// operator may have accepted the group.
fn detaches_cause(step: &PlanStep, finding: &Finding) -> bool {
    let StepAction::Update { id, changes, .. } = &step.action else { return false };
    let is_about_extra_group = ["KV-SG-025", "KV-SG-026"].contains(&finding.id.as_str());
    is_about_extra_group && *id == finding.resource.id && changes.iter().any(|change| change.field == "groups")
}

fn has_step(plan: &Plan, step: &PlanStep) -> bool {
    plan.steps.iter().any(|planned| planned.key == step.key && planned.action == step.action)
}

/// Returns one `check/item` entry per item of each finding in which forbidden traffic passes. A finding that merely
/// shrinks therefore adds no new entry. Neither does one that another could explain, because it appears when that one
/// is repaired.
#[must_use]
pub fn open_paths<'f>(findings: impl IntoIterator<Item = &'f Finding>) -> BTreeSet<String> {
    let passes = |finding: &&Finding| {
        finding.suppressed_by.is_empty() && finding.witness.as_ref().is_some_and(|witness| witness.passes)
    };
    let items = |finding: &'f Finding| finding.things.iter().map(|item| format!("{}/{item}", finding.id));
    findings.into_iter().filter(passes).flat_map(items).collect()
}

/// Returns the steps that repair one finding, or the reason to show the user why it is left unrepaired.
fn select_repair_steps(drift: &Plan, finding: &Finding, max_risk: Risk) -> Result<BTreeSet<StepId>, String> {
    if finding.status == FindingStatus::Unknown {
        return Err("it could not be determined".to_owned());
    }
    let repairs_finding = |step: &PlanStep| match &step.action {
        StepAction::Delete { found } => finding.because.contains(&found.id),
        StepAction::Update { id, .. } => finding.desired.contains(&step.key) || finding.because.contains(id),
        StepAction::Create { .. } | StepAction::Await { .. } => finding.desired.contains(&step.key),
    };
    let mut chosen: BTreeSet<StepId> =
        (0..drift.steps.len()).filter(|index| repairs_finding(&drift.steps[*index])).collect();
    if chosen.is_empty() {
        return Err("no change to the cluster's own resources would fix it; see the finding's fix".to_owned());
    }

    chosen.extend(sibling_creations(drift, &chosen));
    add_dependent_steps(drift, &mut chosen);
    let repair = drift.only(&chosen);
    match repair.steps.iter().find(|step| step.risk > max_risk) {
        Some(step) => Err(format!("the fix needs a riskier step ({}): kvctl cluster up", step.key)),
        None => Ok(chosen),
    }
}

/// Adds the steps that follow from the chosen ones: the other half of a replacement, and dependent creations.
fn add_dependent_steps(drift: &Plan, chosen: &mut BTreeSet<StepId>) {
    // An added step may have dependents of its own, so the search repeats until it finds none.
    loop {
        let dependents = direct_dependents(drift, chosen);
        if dependents.is_empty() {
            return;
        }
        chosen.extend(dependents);
    }
}

/// Returns the unchosen steps that concern the same resource as a chosen step, or that wait for one. Waiting counts
/// only if neither step is a deletion.
fn direct_dependents(drift: &Plan, chosen: &BTreeSet<StepId>) -> Vec<StepId> {
    let is_not_deletion = |index: &StepId| !matches!(drift.steps[*index].action, StepAction::Delete { .. });
    let chosen_keys: BTreeSet<&ResourceKey> = chosen.iter().map(|index| &drift.steps[*index].key).collect();
    let follows_from_chosen = |index: &StepId| {
        let step = &drift.steps[*index];
        let is_for_chosen_resource = chosen_keys.contains(&step.key);
        let waits_for_chosen_step =
            step.after.iter().any(|prerequisite| chosen.contains(prerequisite) && is_not_deletion(prerequisite));
        is_for_chosen_resource || (is_not_deletion(index) && waits_for_chosen_step)
    };

    (0..drift.steps.len()).filter(|index| !chosen.contains(index)).filter(|index| follows_from_chosen(index)).collect()
}

/// Returns the creations and updates in the same group, ACL or route table as a chosen deletion. The deleted rule may
/// be carrying the traffic of a missing one.
fn sibling_creations(drift: &Plan, chosen: &BTreeSet<StepId>) -> BTreeSet<StepId> {
    let parents = containers_of_deleted_rules(drift, chosen);
    let writes_sibling = |step: &PlanStep| match &step.action {
        StepAction::Create { resource } | StepAction::Update { resource, .. } => {
            resource.spec.rule_container().and_then(Reference::key).is_some_and(|parent| parents.contains(parent))
        }
        StepAction::Await { .. } | StepAction::Delete { .. } => false,
    };
    (0..drift.steps.len()).filter(|index| writes_sibling(&drift.steps[*index])).collect()
}

/// Returns the security groups, ACLs and route tables from which the chosen steps delete a rule.
fn containers_of_deleted_rules(drift: &Plan, chosen: &BTreeSet<StepId>) -> BTreeSet<ResourceKey> {
    let keys_by_id: BTreeMap<&str, &ResourceKey> = drift.ids.iter().map(|(key, id)| (id.as_str(), key)).collect();
    let mut containers = BTreeSet::new();
    for index in chosen {
        let StepAction::Delete { found } = &drift.steps[*index].action else { continue };
        let key = match found.spec.rule_container() {
            Some(Reference::Id(id)) => keys_by_id.get(id.as_str()).copied(),
            Some(Reference::Key(key)) => Some(key),
            None => None,
        };
        containers.extend(key.cloned());
    }
    containers
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::{Direction, Peer, PortRange, Spec};
    use crate::verify::finding::{FindingSubject, Witness};
    use crate::verify::tests::fixture::VerifyFixture;
    use packets::PacketSet;

    fn finding(because: &[&str], desired: &[ResourceKey]) -> Finding {
        Finding {
            id: "KV-SG-002".to_owned(),
            severity: Severity::Medium,
            status: FindingStatus::Fail,
            summary: String::new(),
            resource: FindingSubject { kind: None, id: String::new(), name: String::new() },
            witness: None,
            because: because.iter().map(|id| (*id).to_owned()).collect(),
            intended: String::new(),
            fix: String::new(),
            desired: desired.to_vec(),
            fingerprint: "one".to_owned(),
            things: vec!["one".to_owned()],
            location: None,
            traffic: None,
            extent: crate::verify::extent::Extent::default(),
            suppressed_by: Vec::new(),
            accepted: None,
        }
    }

    /// Returns a fixture in which the peer port rule was replaced by a rule for all ports.
    fn widened_peer_rule() -> (VerifyFixture, Plan) {
        let mut fixture = VerifyFixture::healthy();
        let peers = |one: &crate::observed::ObservedResource| {
            matches!(&one.spec, Spec::SecurityGroupRule(rule)
                if rule.ports == Some(PortRange { from: 7946, to: 7946 }) && rule.direction == Direction::In)
        };
        let Spec::SecurityGroupRule(rule) = fixture.find(peers).spec.clone() else { panic!("a rule") };
        assert_eq!(fixture.remove(peers), 1);
        let wide = crate::resource::SecurityGroupRule {
            ports: Some(PortRange { from: 1, to: 65535 }),
            peer: Peer::Cidr("10.0.0.0/16".to_owned()),
            ..rule
        };
        fixture.add("sgr-wide", Spec::SecurityGroupRule(wide));
        let drift = Plan::between(&fixture.desired, &fixture.snapshot.observed);
        (fixture, drift)
    }

    #[test]
    fn creates_missing_rule_before_deleting_broad_one() {
        let (_, drift) = widened_peer_rule();
        // The finding names only the broad rule, through which the peers still reach each other.
        let repair = plan_repair(&drift, [&finding(&["sgr-wide"], &[])], Risk::Disruptive);
        assert_eq!(repair.left, []);
        let made: Vec<bool> =
            repair.plan.steps.iter().map(|step| matches!(step.action, StepAction::Create { .. })).collect();
        assert_eq!(made, [true, false]);
    }

    #[test]
    fn reports_unrepairable_findings() {
        let (_, drift) = widened_peer_rule();
        let check = |finding: Finding, max_risk: Risk, expected: &str| {
            let repair = plan_repair(&drift, [&finding], max_risk);
            assert_eq!(repair.plan.steps, []);
            assert!(repair.left[0].why.starts_with(expected), "{:?}", repair.left);
        };
        check(finding(&["sgr-foreign"], &[]), Risk::Destructive, "no change to the cluster's own resources");
        check(finding(&["sgr-wide"], &[]), Risk::Safe, "the fix needs a riskier step");
        let unknown = Finding { status: FindingStatus::Unknown, ..finding(&["sgr-wide"], &[]) };
        check(unknown, Risk::Destructive, "it could not be determined");
    }

    #[test]
    fn shrinking_finding_opens_no_new_path() {
        let check = |one: &[(&[&str], bool)], other: &[(&[&str], bool)], expected: &[&str]| {
            let ways = |all: &[(&[&str], bool)]| {
                let reported = |(items, passes): &(&[&str], bool)| Finding {
                    things: items.iter().map(|item| (*item).to_owned()).collect(),
                    witness: Some(Witness::of(PacketSet::all().witness().expect("a packet"), *passes)),
                    ..finding(&[], &[])
                };
                open_paths(&all.iter().map(reported).collect::<Vec<_>>())
            };
            let new: Vec<String> = ways(other).difference(&ways(one)).cloned().collect();
            assert_eq!(new, expected);
        };
        check(&[(&["a", "b", "c"], true)], &[(&["b", "c"], true)], &[]);
        check(&[(&["b", "c"], true)], &[(&["a", "b", "c"], true)], &["KV-SG-002/a"]);
        check(&[(&["b"], true)], &[(&["b/tcp"], true)], &["KV-SG-002/b/tcp"]);
        // Wrongly blocked traffic is not an open path.
        check(&[], &[(&["b"], false)], &[]);
    }

    #[test]
    fn info_findings_are_not_repaired() {
        let (_, drift) = widened_peer_rule();
        let info = Finding { severity: Severity::Info, ..finding(&["sgr-wide"], &[]) };
        let repair = plan_repair(&drift, [&info], Risk::Destructive);
        assert_eq!((repair.plan.steps, repair.left), (Vec::new(), Vec::new()));
    }
}
