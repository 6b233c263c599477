//! Resources that a cluster uses but does not own.
//!
//! Only the form of their names is checked here. The preflight checks that they exist and can be used.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Network, NetworkSpec};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

/// Existing resources that the cluster uses. kvctl never changes, tags or deletes them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ExistingResources {
    /// Id of the existing VPC; `None` if the cluster has its own.
    pub vpc_id: Option<String>,
    /// The subnets in the existing VPC, by zone name.
    pub zones: BTreeMap<String, ExistingZone>,
    /// Name of the nodes' instance profile; `None` if the cluster has its own profile and role.
    pub instance_profile: Option<String>,
    /// Name of the role that writes flow logs; `None` if the cluster has its own.
    pub flow_log_role: Option<String>,
}

/// A zone's part of an existing VPC.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ExistingZone {
    /// Id of the nodes' subnet.
    pub private_subnet: Option<String>,
    /// Id of the load balancer's subnet; `None` if an internal load balancer shares the nodes' subnet.
    pub public_subnet: Option<String>,
    /// The nodes' addresses, in the order of their numbers. Missing ones are yet to be chosen.
    pub addresses: Vec<String>,
}

impl ExistingResources {
    /// Whether the cluster owns everything that it uses.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Network {
    /// Returns the id of the existing VPC, or `None` if the cluster has its own.
    #[must_use]
    pub fn vpc_id(&self) -> Option<&str> {
        self.existing.vpc_id.as_deref()
    }

    /// Returns whether the cluster has a flow log. In an existing VPC it is opt-in, because it records all the VPC's
    /// traffic.
    #[must_use]
    pub const fn has_flow_log(&self) -> bool {
        self.existing.vpc_id.is_none() || self.existing.flow_log_role.is_some()
    }

    /// Returns the resources that the cluster uses but does not own.
    #[must_use]
    pub const fn existing(&self) -> &ExistingResources {
        &self.existing
    }
}

/// Checks the names of the existing instance profile and flow log role, and refuses `node_policies` for that profile.
pub(super) fn check(draft: &NetworkSpec, existing: &ExistingResources, errors: &mut Vec<ValidationError>) {
    if existing.instance_profile.is_some() && !draft.node_policies.is_empty() {
        let reason = "kvctl does not change the role of an existing instance_profile".to_owned();
        errors.push(validation_error("node_policies", reason, "attach the policies yourself, and omit the key"));
    }

    let generated_name = |kind: &str| format!("{}-{}-{kind}-{}", draft.project, draft.environment, draft.region);
    if let Some(name) = &existing.instance_profile {
        let max_length = 128;
        check_iam_name("instance_profile", name, max_length, &generated_name("profile-nodes"), errors);
    }
    if let Some(name) = &existing.flow_log_role {
        let max_length = 64;
        check_iam_name("flow_log_role", name, max_length, &generated_name("role-flow-logs"), errors);
    }
}

/// Checks that the setting `key` is an IAM name other than `reserved_name`, which kvctl generates.
fn check_iam_name(key: &str, name: &str, max_length: usize, reserved_name: &str, errors: &mut Vec<ValidationError>) {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte));
    if !is_plain || !(1..=max_length).contains(&name.len()) {
        let fix = "write the name only, which is the last part of the ARN";
        errors.push(validation_error(key, format!("{name:?} is not an IAM name"), fix));
    } else if name == reserved_name {
        let reason = format!("{name} is the name that kvctl gives to the one it creates and deletes");
        errors.push(validation_error(key, reason, "use another name, or omit the key"));
    }
}
