//! Each node's desired data volume, instance, volume attachment and target registration.
//!
//! An instance runs its user data at launch, so it depends on every resource that the script uses.

use sha2::{Digest, Sha256};

use super::list::{ResourceList, target_group_key};
use super::{routing, services};
use crate::network::{AwsNode, AwsZone, ClusterGroup};
use crate::resource::{
    BootSettings, Instance, Kind, Reference, ResourceKey, Spec, TargetRegistration, Volume, VolumeAttachment,
};
use crate::user_data;

/// The device name under which the data volume is attached. The OS may name it differently.
pub const DATA_DEVICE: &str = "/dev/sdf";
/// Bytes of the script's digest that are kept in a tag.
const DIGEST_BYTES: usize = 8;

pub(super) fn add(list: &mut ResourceList<'_>) {
    let shared = shared_dependencies(list);
    for zone in list.network.zones() {
        for node in list.network.nodes().iter().filter(|node| node.zone == zone.name) {
            add_node(list, zone, node, &shared);
        }
    }
}

/// Returns what every instance needs in order to boot: the files that it downloads, and the endpoints and rules for its
/// traffic.
fn shared_dependencies(list: &ResourceList<'_>) -> Vec<ResourceKey> {
    let mut needs = list.keys(Kind::Object);
    needs.extend(list.keys(Kind::GatewayEndpoint));
    needs.extend(list.keys(Kind::InterfaceEndpoint));
    for group in security_groups() {
        needs.extend(list.children(Kind::SecurityGroupRule, &group));
    }
    needs
}

/// Returns the instances' security groups. Without the monitoring group, their metrics could not be scraped.
fn security_groups() -> [ResourceKey; 2] {
    [ClusterGroup::Nodes, ClusterGroup::Monitoring].map(|group| ResourceKey::new(Kind::SecurityGroup, group.role()))
}

/// Adds the resources of one node. `shared_needs` are the dependencies that all instances have.
fn add_node(list: &mut ResourceList<'_>, zone: &AwsZone, node: &AwsNode, shared_needs: &[ResourceKey]) {
    let network = list.network;
    let name = node.name.as_str();
    let spec = Spec::Volume(Volume {
        zone: zone.name.to_string(),
        gib: network.draft().volume_gib,
        volume_type: "gp3".to_owned(),
        encrypted: true,
        kms_key: network.draft().kms_key.clone(),
        recorded_id: None,
        is_restored: false,
    });
    let volume = list.add(name, network.name(&format!("vol-{name}")), spec, Vec::new());

    // At boot, the instance needs its secrets and a path to the internet, through its own subnet and that of its NAT
    // gateway.
    let mut needs = shared_needs.to_vec();
    needs.extend(routing::egress_dependencies(zone, network.gateway_zone(zone)));
    let subnets = [zone.private_role(), network.gateway_zone(zone).public_role()];
    needs.extend(subnets.map(|subnet| ResourceKey::new(Kind::NetworkAclAssociation, subnet)));
    needs.extend(services::parameters_read_by(name));
    let spec = instance_spec(list, zone, node);
    let instance = list.add(name, network.name(&format!("node-{name}")), spec, needs);

    let device = DATA_DEVICE.to_owned();
    let spec = VolumeAttachment { volume: volume.into(), instance: instance.clone().into(), device };
    let attachment = list.add_by_content(Spec::VolumeAttachment(spec), Vec::new());

    if network.has_load_balancer() {
        add_target_registration(list, instance, attachment);
    }
}

/// Registers an instance with the load balancer, after the `attachment` of its data volume.
fn add_target_registration(list: &mut ResourceList<'_>, instance: ResourceKey, attachment: ResourceKey) {
    // A target gets health checks only once a listener rule refers to its group.
    let mut needs = list.keys(Kind::ListenerRule);
    needs.push(attachment);
    let port = list.network.ports().api;
    let target = TargetRegistration { target_group: target_group_key().into(), instance: instance.into(), port };
    list.add_by_content(Spec::TargetRegistration(target), needs);
}

fn instance_spec(list: &ResourceList<'_>, zone: &AwsZone, node: &AwsNode) -> Spec {
    let draft = list.network.draft();
    let profile = list.network.existing().instance_profile.clone();
    let user_data = user_data::render(list.network, node, list.inputs);
    Spec::Instance(Instance {
        subnet: list.node_subnet(zone),
        address: node.address,
        instance_type: draft.instance_type.clone(),
        image: draft.image.clone(),
        groups: security_groups().map(Into::into).into(),
        profile: Some(profile.map_or_else(|| ResourceKey::new(Kind::InstanceProfile, "nodes").into(), Reference::Id)),
        user_data_digest: digest(&user_data),
        started_with: BootSettings::of_script(&user_data),
        user_data,
        metadata_tokens_required: true,
        public_address: false,
        running: true,
        kms_key: draft.kms_key.clone(),
    })
}

/// Leaves out the lists of other nodes, which change with every scale-out and matter only until a node is in the ring.
/// `terraform/nodes/main.tf` leaves out the same lines.
fn digest(script: &str) -> String {
    let lines = script.split_inclusive('\n');
    let text: String = lines.filter(|line| !line.starts_with("join = ") && !line.starts_with("bootstrap = ")).collect();
    hex::encode(&Sha256::digest(text.as_bytes())[..DIGEST_BYTES])
}

#[cfg(test)]
mod tests {
    use crate::network::NetworkSpec;
    use crate::plan::ResourceComparison;
    use crate::plan::tests::build_desired_resources;
    use crate::plan::tests::cloud_model::CloudModel;

    #[test]
    fn user_data_differs_after_a_new_setting_but_not_after_a_scale_out() {
        let world = CloudModel::of(&build_desired_resources(NetworkSpec::default()));
        let mut larger = NetworkSpec::default();
        larger.zones.iter_mut().for_each(|zone| zone.nodes += 1);
        let tuned = NetworkSpec { node_settings: "worker-threads = 2".to_owned(), ..NetworkSpec::default() };

        for (spec, expected) in [(larger, 0), (tuned, 3)] {
            let desired = build_desired_resources(spec);
            let compared = ResourceComparison::of(&desired, &world.observed);
            let differences = compared.kept.values().flat_map(|kept| &kept.differences);
            assert_eq!(differences.filter(|one| one.field == "user data").count(), expected);
        }
    }
}
