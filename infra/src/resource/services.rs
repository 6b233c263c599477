//! The specifications of flow logs, IAM roles, artifacts and secrets.
//!
//! They never contain the bytes of a secret or artifact, which the provider receives separately from the plan.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::field::{FieldValue, SpecField, force_new_field, updatable_field};
use super::model::{ReferenceVisitor, SpecModel};
use super::{Kind, Reference};

/// A CloudWatch log group for flow logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogGroup {
    /// Days for which log events are kept; `None` keeps them forever.
    pub retention_days: Option<u32>,
}

impl SpecModel for LogGroup {
    fn fields(&self) -> Vec<SpecField> {
        let Self { retention_days } = self;
        vec![updatable_field("retention days", *retention_days)]
    }
}

/// An IAM role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// The trust policy as canonical JSON (sorted keys, no whitespace).
    pub trust: String,
    /// The inline policies by name, as canonical JSON.
    pub policies: BTreeMap<String, String>,
    /// ARNs of the attached managed policies.
    pub managed_policies: BTreeSet<String>,
    /// ARN of the permissions boundary, or [`Role::UNBOUNDED`]; `None` if any boundary is acceptable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boundary: Option<String>,
}

impl Role {
    /// The observed `boundary` of a role that has none.
    pub(crate) const UNBOUNDED: &str = "none";
    /// The name of the inline policy for the nodes' metrics job.
    pub const METRICS_POLICY: &str = "publish-metrics";

    /// The name of the inline policy that lets a node read its secrets. Its last statement is about the private keys.
    pub(crate) const SECRETS_POLICY: &str = "read-secrets";
    /// The name of the [`Role::vpc_policy`]. No desired role has it, because a new VPC's id is not known in advance.
    pub const VPC_POLICY: &str = "keys-only-in-vpc";

    /// Returns the policy that denies the nodes' private keys outside the VPC `vpc_id`, if the role reads such keys.
    /// A key is granted by private address, which is unique only within a VPC.
    pub(crate) fn vpc_policy(&self, vpc_id: &str) -> Option<String> {
        let mut policy: serde_json::Value = serde_json::from_str(self.policies.get(Self::SECRETS_POLICY)?).ok()?;
        let mut statement = policy.get_mut("Statement")?.as_array_mut()?.pop().filter(serde_json::Value::is_object)?;
        statement["Effect"] = "Deny".into();
        statement["Condition"] = serde_json::json!({ "StringNotEquals": { "aws:Ec2InstanceSourceVpc": vpc_id } });
        policy["Statement"] = serde_json::json!([statement]);
        Some(policy.to_string())
    }

    /// Drops the [`Role::vpc_policy`] if it names `vpc_id`. Any other is a difference, because it locks the nodes out.
    pub(crate) fn ignore_vpc_policy(&mut self, vpc_id: &str) {
        if self.policies.get(Self::VPC_POLICY).is_some_and(|found| Some(found) == self.vpc_policy(vpc_id).as_ref()) {
            self.policies.remove(Self::VPC_POLICY);
        }
    }

    /// Returns the metrics policy of `desired` if this role has that of release 0.5.0, which is its first statement.
    pub(crate) fn metrics_policy_upgrade<'a>(&self, desired: &'a Self) -> Option<&'a str> {
        let wanted = desired.policies.get(Self::METRICS_POLICY)?;
        let mut earlier: serde_json::Value = serde_json::from_str(wanted).ok()?;
        earlier.get_mut("Statement")?.as_array_mut()?.truncate(1);
        let deployed: serde_json::Value = serde_json::from_str(self.policies.get(Self::METRICS_POLICY)?).ok()?;
        (deployed == earlier).then_some(wanted)
    }
}

impl SpecModel for Role {
    fn fields(&self) -> Vec<SpecField> {
        let Self { trust, policies, managed_policies, boundary } = self;
        let policies: BTreeSet<String> =
            policies.iter().map(|(name, document)| format!("{name}: {document}")).collect();
        vec![
            updatable_field("trust", trust),
            updatable_field("policies", &policies),
            updatable_field("managed policies", managed_policies),
            updatable_field("permissions boundary", FieldValue::if_known(boundary.as_ref())),
        ]
    }
}

/// An IAM instance profile, which attaches a role to instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceProfile {
    /// The instance profile's IAM role; `None` until one is added.
    pub role: Option<Reference>,
}

impl SpecModel for InstanceProfile {
    fn fields(&self) -> Vec<SpecField> {
        let Self { role } = self;
        vec![updatable_field("role", role.as_ref())]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit_optional(Kind::Role, &mut self.role);
    }
}

/// A VPC flow log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowLog {
    pub vpc: Reference,
    pub log_group: Reference,
    /// The role that writes to the log group.
    pub role: Reference,
    /// The traffic type to record, such as `ALL`.
    pub traffic: String,
    /// The flow log's maximum aggregation interval: 60 or 600 seconds.
    pub aggregation_seconds: u32,
}

impl SpecModel for FlowLog {
    fn fields(&self) -> Vec<SpecField> {
        let Self { vpc, log_group, role, traffic, aggregation_seconds } = self;
        vec![
            force_new_field("vpc", vpc),
            force_new_field("log group", log_group),
            force_new_field("role", role),
            force_new_field("traffic", traffic),
            force_new_field("aggregation seconds", *aggregation_seconds),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Vpc, &mut self.vpc);
        visitor.visit(Kind::LogGroup, &mut self.log_group);
        visitor.visit(Kind::Role, &mut self.role);
    }
}

/// The S3 bucket for artifacts or for backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// Whether versioning is enabled.
    pub versioned: bool,
    /// Whether the bucket is encrypted at rest.
    pub encrypted: bool,
    /// Whether all public access is blocked.
    pub private: bool,
    /// Days after which daily backups expire, and after which old versions do. It is 0 if the lifecycle rules say
    /// anything else, and `None` if they do not matter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_days: Option<u32>,
}

impl Bucket {
    /// The role of the bucket that the nodes back up to.
    pub const BACKUPS_ROLE: &str = "backups";
    /// The key prefix of the backups that expire.
    pub const DAILY_PREFIX: &str = "daily/";
}

impl SpecModel for Bucket {
    fn fields(&self) -> Vec<SpecField> {
        let Self { versioned, encrypted, private, backup_days } = self;
        vec![
            updatable_field("versioned", *versioned),
            updatable_field("encrypted", *encrypted),
            updatable_field("private", *private),
            updatable_field("backup days", FieldValue::if_known(*backup_days)),
        ]
    }
}

/// An S3 object, identified by its bucket and key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    pub bucket: Reference,
    /// The object key.
    pub path: String,
    /// SHA-256 of the object's content in lower-case hexadecimal, as kept in its `sha256` metadata.
    pub sha256: String,
}

impl Object {
    /// The key of the kvnode binary with this digest.
    pub(crate) fn artifact_path(sha256: &str) -> String {
        Self::file_path(sha256, "kvnode")
    }

    /// The key of any file that nodes download. They share a prefix, to which the nodes' role is limited.
    pub(crate) fn file_path(sha256: &str, name: &str) -> String {
        format!("kvnode/{sha256}/{name}")
    }

    /// Whether this is a script or kvctl itself, whose key changes with kvctl's release.
    #[must_use]
    pub fn is_support_file(&self) -> bool {
        !self.path.ends_with("/kvnode")
    }
}

impl SpecModel for Object {
    fn fields(&self) -> Vec<SpecField> {
        let Self { bucket, path, sha256 } = self;
        vec![force_new_field("bucket", bucket), force_new_field("path", path), updatable_field("sha256", sha256)]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Bucket, &mut self.bucket);
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::Bucket, &self.bucket))
    }

    fn derived_role(&self) -> Option<String> {
        Some(format!("{}/{}", self.bucket.role()?, self.path))
    }
}

/// An SSM parameter that holds a secret or certificate. Plans never read or change its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parameter {
    /// Whether the parameter is encrypted (`SecureString`).
    pub secure: bool,
}

impl SpecModel for Parameter {
    fn fields(&self) -> Vec<SpecField> {
        let Self { secure } = self;
        vec![force_new_field("secure", *secure)]
    }
}
