//! Tests that a plan becomes stale when the resources change.

use super::cloud_model::CloudModel;
use super::{build_desired_resources, two_zone_spec};
use crate::observed::ResourceStatus;
use crate::plan::{Plan, StalePlan};

#[test]
fn plan_is_stale_after_resources_change() {
    let desired = build_desired_resources(two_zone_spec());
    let mut world = CloudModel::of(&desired);
    let plan = Plan::between(&desired, &world.observed);
    assert_eq!(plan.check(&world.observed), Ok(()));
    world.observed.found[0].condition = ResourceStatus::Pending { state: "pending".to_owned() };
    assert!(matches!(plan.check(&world.observed), Err(StalePlan::Moved { .. })));
    world.observed.cluster = "kvstore-prod".to_owned();
    assert!(matches!(plan.check(&world.observed), Err(StalePlan::OtherCluster { .. })));
}
