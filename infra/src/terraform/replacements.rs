//! Finds instances that Terraform must be forced to replace, because a setting that applies only at first boot changed.
//!
//! terraform/ ignores changes to user data, so that a new binary or node restarts no instance. After a port change,
//! that would leave an instance listening on ports that its security groups block.

use super::addresses::terraform_addresses;
use crate::plan::ResourceComparison;
use crate::resource::Kind;
use crate::topology::NodeName;

/// The instance field that shows a port change.
const PORTS_FIELD: &str = "ports";

/// Returns the addresses of instances that have wrong ports or are in `outdated`, if the state contains them.
#[must_use]
pub fn instances_to_replace(compared: &ResourceComparison<'_>, state: &[String], outdated: &[NodeName]) -> Vec<String> {
    let mut addresses: Vec<String> = Vec::new();
    for instance in compared.kept.values().filter(|kept| kept.resource.key.kind == Kind::Instance) {
        let is_outdated = outdated.iter().any(|node| node.as_str() == instance.resource.key.role);
        let has_wrong_ports = instance.differences.iter().any(|difference| difference.field == PORTS_FIELD);
        if is_outdated || has_wrong_ports {
            // An instance maps to exactly one Terraform resource.
            let target = terraform_addresses(instance.resource).into_iter().next();
            addresses.extend(target.map(|target| target.address));
        }
    }
    addresses.retain(|address| state.contains(address));
    addresses
}

/// Whether `address` is the instance, volume or volume attachment of `node`.
#[must_use]
pub fn is_machine_address(address: &str, node: &NodeName) -> bool {
    let resources = ["aws_instance.node", "aws_ebs_volume.data", "aws_volume_attachment.data"];
    resources.iter().any(|resource| address == format!("module.nodes.{resource}[\"{node}\"]"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::NetworkSpec;
    use crate::plan::tests::build_desired_resources;
    use crate::plan::tests::cloud_model::CloudModel;

    #[test]
    fn port_change_replaces_instances() {
        let world = CloudModel::of(&build_desired_resources(NetworkSpec::default()));
        let state = ["a1", "b1"].map(|node| format!("module.nodes.aws_instance.node[\"{node}\"]"));
        let reported = |change: fn(&mut NetworkSpec)| {
            let mut draft = NetworkSpec::default();
            change(&mut draft);
            instances_to_replace(&ResourceComparison::of(&build_desired_resources(draft), &world.observed), &state, &[])
        };
        assert_eq!(reported(|draft| draft.ports.peer = 7956), state);
        assert_eq!(reported(|draft| draft.image = "ami-0123456789abcdef0".to_owned()), [""; 0]);
    }
}
