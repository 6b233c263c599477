//! What findings about lists and routes name is enough to repair them: `--fix` in one run, on a strict world.
//!
//! Every seeded defect of both topics is tried; how steps are carried out and looked at again is tried elsewhere.

use std::collections::BTreeSet;

use super::fixture::Bed;
use super::{broken, ids};
use crate::plan::tests::world::World;
use crate::plan::{Plan, Risk};
use crate::verify::fix::repair;

/// Defects that need more than their finding's steps: a network or subnet takes everything in it along.
const REBUILT: [&str; 4] = ["subnet/", "vpc/", "copy-resource", "neighbour"];

/// Repairs what was found and looks again.
fn repaired(bed: &Bed) -> BTreeSet<String> {
    let report = bed.report();
    let drift = Plan::between(&bed.desired, &bed.snapshot.observed);
    let repair = repair(&drift, &report.findings, Risk::Destructive);
    assert_eq!(repair.left, Vec::new());
    // Of a whole world, so that new ids are new.
    let mut world = World::of(&bed.desired);
    world.observed = bed.snapshot.observed.clone();
    world.apply(&repair.plan);
    let mut after = bed.clone();
    after.snapshot.observed = world.observed;
    ids(&after.report())
}

#[test]
fn one_run_heals_every_defect_of_lists_and_routes() {
    let lines = [include_str!("defects/nacls.txt"), include_str!("defects/network.txt")];
    let lines = lines.iter().flat_map(|text| text.lines()).filter(|line| line.contains("=>"));
    let mut tried = 0;
    for line in lines.filter(|line| !line.starts_with('#') && !REBUILT.iter().any(|word| line.contains(word))) {
        let (edits, _) = line.split_once("=>").expect("an arrow");
        assert_eq!(repaired(&broken(edits)), BTreeSet::new(), "{line}");
        tried += 1;
    }
    assert!(tried > 60, "{tried}");
}
