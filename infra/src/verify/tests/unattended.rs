//! Every seeded defect, followed by the loss of an instance: a scheduled repair brings it back, or has warned before.

use super::{defects, fixture_with_edits};
use crate::plan::tests::cloud_model::CloudModel;
use crate::plan::{NodeRepairs, RepairAction, RepairFacts};
use crate::resource::{Kind, Reference};

#[test]
#[ignore = "deep: repairs"]
fn idle_run_names_exactly_the_nodes_that_would_not_return() {
    let mut outcomes = [0, 0];
    let mut wrong = Vec::new();
    for defect in defects() {
        let fixture = fixture_with_edits(defect.edits);
        let (desired, observed) = (&fixture.desired, &fixture.snapshot.observed);
        let idle = NodeRepairs::decide(desired, observed, &RepairFacts::default());
        let rehearsal = NodeRepairs::rehearse(desired, observed, RepairFacts::default());

        // Most defects are in the first zone.
        let node = "a1".parse().unwrap();
        let Some(instance) = observed.of_node(Kind::Instance, &node).next().filter(|_| observed.can_serve(&node))
        else {
            continue;
        };
        let mut world = CloudModel::from_observed(observed.clone());
        let lost = Reference::Id(instance.id.clone());
        world.observed.found.retain(|one| one.id != instance.id && !one.spec.references().contains(&lost));
        let repairs = NodeRepairs::decide(desired, &world.observed, &RepairFacts::default());

        let returns = repairs.actions.get(&node) == Some(&RepairAction::Launch);
        let is_named = idle.skipped.contains_key(&node) || rehearsal.skipped.contains_key(&node);
        if is_named == returns {
            wrong.push(format!("{}: {:?}, but {:?}", defect.line, rehearsal.skipped, repairs.skipped));
        }
        if returns {
            world.apply(&repairs.plan);
            assert!(world.observed.can_serve(&node), "{}", defect.line);
        }
        outcomes[usize::from(returns)] += 1;
    }
    assert_eq!(wrong, [""; 0]);
    assert!(outcomes.iter().all(|count| *count > 10), "{outcomes:?}");
}
