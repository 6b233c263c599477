//! Limits Terraform to the resources of a repair that runs without a person.
//!
//! Terraform also plans whatever a target depends on, so the targets alone are no limit. Each plan must be checked.

use std::collections::BTreeSet;

use super::addresses::terraform_addresses;
use super::changes::{ChangeAction, TerraformChanges, TerraformResourceChange};
use crate::plan::{NodeRepairs, is_machine_of};
use crate::resource::{DesiredResource, Kind};
use crate::topology::NodeName;

#[derive(Debug, Clone, Default)]
pub struct RepairScope {
    /// The addresses for `-target`.
    pub targets: Vec<String>,
    changeable: BTreeSet<String>,
}

impl RepairScope {
    #[must_use]
    pub fn of(desired: &[DesiredResource], repairs: &NodeRepairs) -> Self {
        let nodes: Vec<NodeName> = repairs.actions.keys().cloned().collect();
        let mut scope = Self::default();
        for resource in desired {
            let is_changed = repairs.plan.changes().any(|step| step.key == resource.key);
            // Terraform plans all nodes' elements of a dependency, unless one element is a target itself.
            let narrows_dependency = is_machine_of(&resource.key, &nodes)
                || (resource.key.kind == Kind::TargetRegistration
                    && resource
                        .spec
                        .references()
                        .iter()
                        .filter_map(|to| to.key())
                        .any(|key| is_machine_of(key, &nodes)));
            if !is_changed && !narrows_dependency {
                continue;
            }

            for target in terraform_addresses(resource) {
                if is_changed {
                    scope.changeable.insert(target.address.clone());
                }
                scope.targets.push(target.address);
            }
        }
        scope
    }

    /// Returns the first change that the repair may not make.
    #[must_use]
    pub fn find_excess<'a>(&self, planned: &'a TerraformChanges) -> Option<&'a TerraformResourceChange> {
        planned.changes.iter().find(|change| !self.allows(change))
    }

    fn allows(&self, change: &TerraformResourceChange) -> bool {
        match (change.kind.as_str(), change.deed) {
            // kvctl rolls out programs, tokens and certificates without Terraform, and the programs' paths differ
            // between machines. Terraform catches up by writing the recorded content once more.
            ("aws_s3_object", _) | ("aws_ssm_parameter", ChangeAction::Update) => true,
            ("aws_ebs_volume", _) | (_, ChangeAction::Delete | ChangeAction::Forget) => false,
            // An interrupted repair may have made a resource that the state lacks, and a target cannot be imported.
            (_, ChangeAction::Import) | ("aws_lb_target_group_attachment", _) => self.targets.contains(&change.address),
            _ => self.changeable.contains(&change.address),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::network::NetworkSpec;
    use crate::plan::RepairFacts;
    use crate::plan::tests::build_desired_resources;
    use crate::plan::tests::cloud_model::CloudModel;

    #[test]
    fn repair_of_one_node_allows_no_other_resource_to_come_or_go() {
        let alerts = Some("ops@example.com".to_owned());
        let desired = build_desired_resources(NetworkSpec { alerts, ..NetworkSpec::default() });
        let mut world = CloudModel::of(&desired);
        let (kind, id) = world.ids(|one| one.kind() == Kind::Instance && one.role() == Some("b1")).remove(0);
        world.remove(kind, &id);
        let scope = RepairScope::of(&desired, &NodeRepairs::decide(&desired, &world.observed, &RepairFacts::default()));

        let allowed = |actions: &[&str]| {
            let mut types = Vec::new();
            for address in desired.iter().flat_map(terraform_addresses).map(|target| target.address) {
                let kind = address.split('.').find(|part| part.starts_with("aws_")).unwrap();
                let change =
                    json!({ "address": address, "mode": "managed", "type": kind, "change": { "actions": actions } });
                let planned = TerraformChanges::parse(&json!({ "resource_changes": [change] }).to_string()).unwrap();
                if kind != "aws_s3_object" && scope.find_excess(&planned).is_none() {
                    assert!(address.contains("[\"b1\"]"), "{address}");
                    types.push(kind.to_owned());
                }
            }
            types.sort();
            types
        };

        let alarm = "aws_cloudwatch_metric_alarm";
        let expected = [alarm, alarm, "aws_instance", "aws_lb_target_group_attachment", "aws_volume_attachment"];
        assert_eq!(allowed(&["create"]), expected);
        assert_eq!(allowed(&["delete", "create"]), expected);
        assert_eq!(allowed(&["delete"]), [""; 0]);
    }
}
