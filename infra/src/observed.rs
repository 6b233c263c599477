//! A snapshot of a cluster's resources, as the cloud reported them.
//!
//! References are cloud ids, and tags include those that kvctl did not set. Kinds that could not be read are listed
//! explicitly, and are never treated as absent.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::resource::{CLUSTER_TAG, Kind, ROLE_TAG, Spec, Tags};

/// The lifecycle state of a resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceStatus {
    Ready,
    /// The resource is being created or changed, so its dependents must wait.
    Pending {
        /// The state that the cloud reports, for example `provisioning`.
        state: String,
    },
    /// Being deleted. The resource counts as absent, but may still block others.
    Deleting {
        /// The resource's state, as the cloud reports it.
        state: String,
    },
    /// Permanently failed. The resource must be replaced.
    Failed {
        /// The reason that the resource failed, as the cloud reports it.
        reason: String,
    },
    /// The resource does not exist.
    Gone,
}

/// A resource as the cloud reported it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedResource {
    /// The cloud's identifier, which depends on the kind:
    ///
    /// - an id such as `vpc-0a1`, also for security group rules and associations;
    /// - an ARN for load balancers, target groups, listeners, listener rules and certificates;
    /// - a name for roles, instance profiles, log groups, buckets and parameters;
    /// - a composite for routes (`rtb-1/0.0.0.0/0`), ACL entries (`acl-1/in/100`), objects (`bucket/path`), target
    ///   registrations (`arn/i-1/8080`) and volume attachments (`vol-1/i-1`).
    pub id: String,
    /// The `Name` tag, or the resource's own name.
    pub name: String,
    /// All tags; empty for kinds that cannot be tagged.
    pub tags: Tags,
    /// The observed settings. Each reference is exactly the [`ObservedResource::id`] of its target.
    pub spec: Spec,
    pub condition: ResourceStatus,
}

impl ObservedResource {
    #[must_use]
    pub const fn kind(&self) -> Kind {
        self.spec.kind()
    }

    /// Returns the value of the cluster tag.
    #[must_use]
    pub fn cluster(&self) -> Option<&str> {
        self.tags.get(CLUSTER_TAG).map(String::as_str)
    }

    /// Returns the value of the role tag.
    #[must_use]
    pub fn role(&self) -> Option<&str> {
        self.tags.get(ROLE_TAG).map(String::as_str)
    }
}

/// A failed read that leaves some kinds of resource unobserved.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UnreadableKinds {
    /// The kinds that may exist without having been seen.
    pub kinds: Vec<Kind>,
    /// The call that was refused, for example `ec2:DescribeFlowLogs`.
    pub action: String,
    /// The cloud's error message.
    pub reason: String,
    /// Whether the read failed because of a missing permission.
    pub permission: bool,
}

/// All observed resources of one cluster.
///
/// These are the resources with the cluster's tag, those with a desired name (tagged or not; the planner refuses
/// foreign ones), the children of the cluster's resources (rules, routes, entries, associations, listeners), and the
/// default security group of its VPC.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ObservedCluster {
    /// The cluster's name (`project-environment`).
    pub cluster: String,
    /// The observed resources, in any order.
    pub found: Vec<ObservedResource>,
    /// The resource kinds that could not be read, with the reasons.
    pub unseen: Vec<UnreadableKinds>,
}

impl ObservedCluster {
    /// Returns the resources of `kind`.
    pub fn of(&self, kind: Kind) -> impl Iterator<Item = &ObservedResource> {
        self.found.iter().filter(move |found| found.kind() == kind)
    }

    /// Returns the observed resources, indexed by id.
    #[must_use]
    pub(crate) fn by_id(&self) -> BTreeMap<&str, &ObservedResource> {
        self.found.iter().map(|found| (found.id.as_str(), found)).collect()
    }

    /// Returns a digest (64 hexadecimal digits) that changes exactly when something that a plan depends on changes.
    #[must_use]
    pub(crate) fn fingerprint(&self) -> String {
        let mut lines = Vec::new();
        for found in &self.found {
            let fields: Vec<String> =
                found.spec.fields().iter().map(|field| format!("{}={}", field.name, field.value)).collect();
            let settings = fields.join(";");
            lines.push(format!("{}|{}|{:?}|{:?}|{settings}", found.kind(), found.id, found.condition, found.tags));
        }
        lines.extend(self.unseen.iter().map(|unseen| format!("unseen|{}|{}", unseen.action, unseen.reason)));

        // Sorting makes the digest independent of the order of the cloud's listings. A zero byte ends each line.
        lines.sort_unstable();
        let mut hash = Sha256::new();
        for line in &lines {
            hash.update(line.as_bytes());
            hash.update([0]);
        }
        hex::encode(hash.finalize())
    }
}
