//! Repairs of every seeded defect, step by step in the planner's strict world.
//!
//! A repair must leave only the findings that it announced, and a second repair must be empty. No step may block a
//! required flow that worked, or open a forbidden one.

use std::collections::BTreeSet;

use super::fixture::VerifyFixture;
use super::{SeededDefect, defects, finding_check_ids, fixture_with_edits, is_deep, on_sample};
use crate::plan::Risk;
use crate::plan::tests::cloud_model::CloudModel;
use crate::resource::{Kind, Reference, Spec};
use crate::verify::finding::{Finding, FindingStatus, Severity, VerifyReport};
use crate::verify::fix::{RepairPlan, open_paths, plan_repair};
use crate::verify::{plan_drift_repair, reachability_matrix};

/// Returns the required flows that currently pass.
fn passing_flows(fixture: &VerifyFixture) -> BTreeSet<String> {
    let rows = reachability_matrix(&fixture.network, &fixture.snapshot, &fixture.desired).into_iter();
    let open = rows.filter(|row| row.must_pass && row.stop.is_none());
    open.map(|row| format!("{} -> {}: {}", row.from, row.to, row.reason)).collect()
}

fn fingerprints(report: &VerifyReport) -> BTreeSet<String> {
    let counts = |one: &&Finding| one.severity > Severity::Info && one.status == FindingStatus::Fail;
    report.findings.iter().filter(counts).map(|one| one.fingerprint.clone()).collect()
}

fn build_repair_plan(fixture: &VerifyFixture, report: &VerifyReport) -> RepairPlan {
    plan_repair(&plan_drift_repair(&fixture.desired, &fixture.snapshot), &report.findings, Risk::Disruptive)
}

/// Applies the repair's first step and updates the surroundings.
fn apply_first_step(fixture: &mut VerifyFixture, repair: &RepairPlan) {
    let plan = repair.plan.first().expect("the first step waits for nothing");
    let mut world = CloudModel::from_observed(fixture.snapshot.observed.clone());
    world.apply(&plan);
    fixture.snapshot.observed = world.observed;
    sync_interfaces_and_target_health(fixture);
}

/// Updates the interfaces and target health to match the instances and registrations.
fn sync_interfaces_and_target_health(fixture: &mut VerifyFixture) {
    let instances: Vec<_> = fixture.snapshot.observed.of(Kind::Instance).cloned().collect();
    let registrations: Vec<_> =
        fixture.snapshot.observed.of(Kind::TargetRegistration).map(|one| one.id.clone()).collect();
    let surroundings = &mut fixture.snapshot.surroundings;
    for interface in surroundings.interfaces.iter_mut().flatten() {
        let instance = instances.iter().find(|one| interface.instance.as_ref() == Some(&one.id));
        if let Some(Spec::Instance(instance)) = instance.map(|one| &one.spec) {
            interface.groups = instance.groups.iter().map(Reference::to_string).collect();
        }
    }
    if let Some(health) = &mut surroundings.target_health {
        *health = registrations.into_iter().map(|id| (id, "healthy".to_owned())).collect();
    }
}

/// Repairs the fixture step by step, and returns all violations.
fn repair_violations(fixture: &mut VerifyFixture) -> Vec<String> {
    let mut faults = Vec::new();
    let mut report = fixture.report();
    let first = build_repair_plan(fixture, &report);
    if !first.plan.blockers.is_empty() {
        // Another engine or a name conflict blocks the whole repair.
        return faults;
    }
    let mut passing = passing_flows(fixture);
    let left: BTreeSet<String> = first.left.iter().map(|left| left.fingerprint.clone()).collect();
    for _ in 0..=first.plan.steps.len() {
        let repair = build_repair_plan(fixture, &report);
        let Some(next) = repair.plan.steps.first() else { break };
        let key = next.key.to_string();
        apply_first_step(fixture, &repair);
        let after = fixture.report();
        let before = std::mem::replace(&mut passing, passing_flows(fixture));
        let cut: Vec<String> = before.difference(&passing).cloned().collect();
        if !cut.is_empty() {
            faults.push(format!("{key} cuts {}", cut.join("; ")));
        }
        let open: Vec<String> =
            open_paths(&after.findings).difference(&open_paths(&report.findings)).cloned().collect();
        if !open.is_empty() {
            faults.push(format!("{key} opens {}", open.join("; ")));
        }
        report = after;
    }
    if !build_repair_plan(fixture, &report).plan.steps.is_empty() {
        faults.push("a second repair has something to do".to_owned());
    }
    let stays: Vec<String> = fingerprints(&report).difference(&left).cloned().collect();
    if !stays.is_empty() {
        faults.push(format!("stays: {}", stays.join("; ")));
    }
    faults
}

/// Injects and repairs a defect. Returns any violations, and the ids of the remaining findings.
fn repair_fully(SeededDefect { file, line, edits, .. }: &SeededDefect) -> (Option<String>, BTreeSet<String>) {
    let mut fixture = fixture_with_edits(edits);
    let faults = repair_violations(&mut fixture);
    let wrong = (!faults.is_empty()).then(|| format!("{file}: {line}\n  {}", faults.join("\n  ")));
    (wrong, finding_check_ids(&fixture.report()))
}

/// Only one in this many defects is tested, unless `KVSTORE_DEEP=1` is set.
const SAMPLE_STRIDE: usize = 4;

#[test]
fn every_defect_is_repaired_step_by_step_and_no_flow_is_cut() {
    // Unknown findings cannot be repaired, and equivalent rules need no repair.
    let seen = |defect: &SeededDefect| !defect.expected.is_empty() && !defect.expected.contains('?');
    let outcomes = on_sample(&defects().filter(seen).collect::<Vec<_>>(), SAMPLE_STRIDE, repair_fully);
    let wrong: Vec<&str> = outcomes.iter().filter_map(|(wrong, _)| wrong.as_deref()).collect();
    let repaired = outcomes.iter().filter(|(_, stays)| stays.is_empty()).count();
    let left: BTreeSet<&String> = outcomes.iter().flat_map(|(_, stays)| stays).collect();
    assert!(wrong.is_empty(), "{} repairs:\n{}", wrong.len(), wrong.join("\n"));
    assert!(repaired * 2 > outcomes.len(), "{repaired} of {} defects were repaired whole", outcomes.len());
    if !is_deep() {
        return;
    }
    // The remaining findings concern foreign resources or need a user's decision.
    insta::assert_debug_snapshot!(left.into_iter().map(String::as_str).collect::<Vec<_>>().join(" "), @r#""KV-CLUSTER-002 KV-CLUSTER-003 KV-EC2-002 KV-EC2-003 KV-EC2-005 KV-EC2-008 KV-EC2-009 KV-EC2-010 KV-EC2-011 KV-FLOW-003 KV-LB-002 KV-LB-003 KV-LB-005 KV-LB-007 KV-LB-009 KV-LB-011 KV-LB-012 KV-NET-001 KV-NET-002 KV-NET-004 KV-NET-009 KV-NET-012 KV-NET-014 KV-REACH-001 KV-S3-007 KV-S3-008 KV-SG-012 KV-SG-015 KV-SG-021 KV-TAG-001 KV-TAG-003 KV-TAG-004 KV-TAG-005""#);
    assert!(repaired > 150, "{repaired} defects were repaired whole");
}
