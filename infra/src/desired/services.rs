//! The desired flow log, IAM roles, artifact bucket and SSM parameters.
//!
//! A parameter's specification holds only its name and type. Secret values are fetched when they are uploaded.

use std::collections::{BTreeMap, BTreeSet};

use super::list::{ResourceList, bucket_key, iam_role_key};
use super::{DesiredInputs, policies};
use crate::network::Network;
use crate::resource::{
    ADDRESS_TAG, Bucket, DesiredResource, FlowLog, InstanceProfile, Kind, LogGroup, Object, Parameter, Reference,
    ResourceKey, Role, Spec, Tags,
};
use crate::user_data::scripts;

/// The flow log's aggregation interval. The alternative, ten minutes, is too coarse to show what happened.
const AGGREGATION_SECONDS: u32 = 60;
/// The parameters that all nodes share, as (path, is encrypted).
const SHARED_PARAMETERS: [(&str, bool); 3] = [("ca.pem", false), ("gossip-keyring", true), ("tokens", true)];

pub(super) fn add(list: &mut ResourceList<'_>) {
    if list.network.has_flow_log() {
        add_flow_logs(list);
    }
    add_instance_profile(list);
    add_artifacts(list);
    add_parameters(list);
}

fn add_flow_logs(list: &mut ResourceList<'_>) {
    let network = list.network;
    let inputs = list.inputs;
    let group = network.name("lg-flow-logs");
    let spec = Spec::LogGroup(LogGroup { retention_days: Some(network.draft().flow_log_days) });
    let log_group = list.add("flow-logs", group, spec, Vec::new());
    let writer = match &network.existing().flow_log_role {
        Some(name) => Reference::Id(name.clone()),
        None => {
            let spec = Spec::Role(flow_logs_role(network, inputs));
            list.add("flow-logs", network.name_in_region("role-flow-logs"), spec, Vec::new()).into()
        }
    };
    let spec = Spec::FlowLog(FlowLog {
        vpc: list.vpc(),
        log_group: log_group.into(),
        role: writer,
        traffic: "ALL".to_owned(),
        aggregation_seconds: AGGREGATION_SECONDS,
    });
    list.add("flow-logs", network.name("fl-vpc"), spec, Vec::new());
}

fn add_instance_profile(list: &mut ResourceList<'_>) {
    let network = list.network;
    if network.existing().instance_profile.is_some() {
        return;
    }
    list.add("nodes", network.name_in_region("role-nodes"), Spec::Role(nodes_role(network, list.inputs)), Vec::new());
    let spec = Spec::InstanceProfile(InstanceProfile { role: Some(iam_role_key("nodes").into()) });
    list.add("nodes", network.name_in_region("profile-nodes"), spec, Vec::new());
}

/// The role that writes the cluster's flow logs.
#[must_use]
pub fn flow_logs_role(network: &Network, inputs: &DesiredInputs) -> Role {
    let policy = policies::write_flow_logs(network, inputs, &network.name("lg-flow-logs"));
    Role {
        trust: policies::flow_logs_trust(network, inputs),
        policies: BTreeMap::from([("write-flow-logs".to_owned(), policy)]),
        managed_policies: BTreeSet::new(),
        boundary: network.draft().permissions_boundary.clone(),
    }
}

/// The role that an administrator creates for `instance_profile`. It names the VPC if that exists already.
#[must_use]
pub fn existing_nodes_role(network: &Network, inputs: &DesiredInputs) -> Role {
    let mut role = nodes_role(network, inputs);
    let vpc_policy = network.vpc_id().and_then(|id| role.vpc_policy(id));
    role.policies.extend(vpc_policy.map(|document| (Role::VPC_POLICY.to_owned(), document)));
    role
}

/// The role of the cluster's instances.
#[must_use]
pub fn nodes_role(network: &Network, inputs: &DesiredInputs) -> Role {
    let mut inline = vec![
        ("format-volume", policies::volume_formatting_policy(network, inputs)),
        ("read-artifacts", policies::read_artifacts_policy(network, inputs)),
        (Role::SECRETS_POLICY, policies::read_secrets_policy(network, inputs)),
        ("take-commands", policies::ssm_agent_policy()),
    ];
    if network.has_backups() {
        inline.push((super::jobs::BACKUP_POLICY, policies::write_backups_policy(network, inputs)));
    }
    if network.has_alerts() {
        inline.push((Role::METRICS_POLICY, policies::metrics_job_policy(network, inputs)));
    }
    if let Some(key) = &network.draft().session_kms_key {
        inline.push(("decrypt-sessions", policies::decrypt_sessions_policy(key)));
    }

    Role {
        trust: policies::instance_trust_policy(network),
        policies: inline.into_iter().map(|(name, policy)| (name.to_owned(), policy)).collect(),
        managed_policies: network.draft().node_policies.iter().cloned().collect(),
        boundary: network.draft().permissions_boundary.clone(),
    }
}

fn add_artifacts(list: &mut ResourceList<'_>) {
    let network = list.network;
    let inputs = list.inputs;
    let spec = Spec::Bucket(Bucket { versioned: true, encrypted: true, private: true, backup_days: None });
    list.add("artifacts", network.bucket(&inputs.account), spec, Vec::new());
    list.push(artifact_object("kvnode", &inputs.artifact_sha256));
    list.push(artifact_object(scripts::BOOT.name, &scripts::BOOT.sha256()));
}

/// Returns a file in the artifact bucket.
pub(super) fn artifact_object(name: &str, sha256: &str) -> DesiredResource {
    let path = Object::file_path(sha256, name);
    let spec = Spec::Object(Object { bucket: bucket_key().into(), path: path.clone(), sha256: sha256.to_owned() });
    let key = ResourceKey::new(Kind::Object, format!("artifacts/{path}"));
    DesiredResource { key, name: path, tags: Tags::new(), spec, needs: Vec::new() }
}

fn add_parameters(list: &mut ResourceList<'_>) {
    let network = list.network;
    let add_parameter = |list: &mut ResourceList<'_>, path: &str, parameter: Parameter| {
        list.add(path, network.parameter(path), Spec::Parameter(parameter), Vec::new())
    };

    for (path, secure) in SHARED_PARAMETERS {
        add_parameter(list, path, Parameter { secure });
    }
    for node in network.nodes() {
        add_parameter(list, &format!("nodes/{}/certificate.pem", node.name), Parameter { secure: false });
        let private_key = add_parameter(list, &format!("nodes/{}/key.pem", node.name), Parameter { secure: true });
        // The nodes' IAM policy lets an instance read only the key that is tagged with its own address.
        list.tag(&private_key, ADDRESS_TAG, &node.address.to_string());
    }
}

/// Returns the parameters that `node` reads at its first boot.
pub(super) fn parameters_read_by(node: &str) -> Vec<ResourceKey> {
    let shared = SHARED_PARAMETERS.iter().map(|(path, _)| (*path).to_owned());
    let own = ["certificate.pem", "key.pem"].map(|file| format!("nodes/{node}/{file}"));
    shared.chain(own).map(|path| ResourceKey::new(Kind::Parameter, path)).collect()
}
