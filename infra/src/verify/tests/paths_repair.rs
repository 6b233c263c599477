//! Tests that ACL and route findings name enough resources for one `--fix` run to repair them.
//!
//! It covers the seeded defects of both topics. `heal` tests step-by-step repair.

use std::collections::BTreeSet;

use super::fixture::VerifyFixture;
use super::{finding_check_ids, fixture_with_edits};
use crate::plan::tests::cloud_model::CloudModel;
use crate::plan::{Plan, Risk};
use crate::verify::fix::plan_repair;

/// Defects that need more than their finding's steps: replacing a VPC or subnet replaces everything in it. Only
/// its VPN gateway can withdraw a propagated route.
const EXCLUDED_EDITS: [&str; 5] = ["subnet/", "vpc/", "copy-resource", "neighbour", "route-propagate"];

/// Repairs all findings, verifies again, and returns the remaining ids.
fn findings_after_repair(fixture: &VerifyFixture) -> BTreeSet<String> {
    let report = fixture.report();
    let drift = Plan::between(&fixture.desired, &fixture.snapshot.observed);
    let repair = plan_repair(&drift, &report.findings, Risk::Destructive);
    assert_eq!(repair.left, Vec::new());
    // Start from a full world, so that new ids do not collide with existing ones.
    let mut world = CloudModel::of(&fixture.desired);
    world.observed = fixture.snapshot.observed.clone();
    world.apply(&repair.plan);
    let mut after = fixture.clone();
    after.snapshot.observed = world.observed;
    finding_check_ids(&after.report())
}

#[test]
#[ignore = "deep: repairs"]
fn one_fix_run_repairs_acl_and_route_defects() {
    let lines = [include_str!("defects/nacls.txt"), include_str!("defects/network.txt")];
    let lines = lines.iter().flat_map(|text| text.lines()).filter(|line| line.contains("=>") && !line.contains('?'));
    let mut tried = 0;
    for line in lines.filter(|line| !line.starts_with('#') && !EXCLUDED_EDITS.iter().any(|word| line.contains(word))) {
        let (edits, _) = line.split_once("=>").expect("an arrow");
        assert_eq!(findings_after_repair(&fixture_with_edits(edits)), BTreeSet::new(), "{line}");
        tried += 1;
    }
    assert!(tried > 60, "{tried}");
}
