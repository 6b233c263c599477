//! What serves the cluster beside its network: flow logs, identities, artifacts and secrets.
//!
//! No specification holds the bytes of a secret or of an artifact: the provider is given those apart from a plan.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::field::{Field, Value, configure, replace};
use super::model::{Links, Model};
use super::{Kind, Reference};

/// Where flow logs are kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogGroup {
    /// Days after which entries go; none: never.
    pub retention_days: Option<u32>,
}

impl Model for LogGroup {
    fn fields(&self) -> Vec<Field> {
        let Self { retention_days } = self;
        vec![configure("retention days", *retention_days)]
    }
}

/// An identity that a service takes on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// Who may take it on: the policy document as canonical JSON (keys sorted, no spaces).
    pub trust: String,
    /// What it may do: inline policies by name, canonical JSON.
    pub policies: BTreeMap<String, String>,
    /// ARNs of the cloud's own policies attached to it.
    pub managed_policies: BTreeSet<String>,
    /// ARN of its permissions boundary, or [`Role::UNBOUNDED`]; none if nothing is asked of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boundary: Option<String>,
}

impl Role {
    /// The boundary of one that was seen to have none.
    pub const UNBOUNDED: &str = "none";
}

impl Model for Role {
    fn fields(&self) -> Vec<Field> {
        let Self { trust, policies, managed_policies, boundary } = self;
        let policies: BTreeSet<String> =
            policies.iter().map(|(name, document)| format!("{name}: {document}")).collect();
        vec![
            configure("trust", trust),
            configure("policies", &policies),
            configure("managed policies", managed_policies),
            configure("permissions boundary", Value::if_known(boundary.as_ref())),
        ]
    }
}

/// A role as instances carry it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceProfile {
    /// The role; none while it has none.
    pub role: Option<Reference>,
}

impl Model for InstanceProfile {
    fn fields(&self) -> Vec<Field> {
        let Self { role } = self;
        vec![configure("role", role.as_ref())]
    }

    fn link(&mut self, links: &mut Links<'_>) {
        links.maybe(Kind::Role, &mut self.role);
    }
}

/// Records of who spoke to whom.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowLog {
    /// The network.
    pub vpc: Reference,
    /// Where to (log group).
    pub log_group: Reference,
    /// By whom (role).
    pub role: Reference,
    /// Which traffic: `ALL`.
    pub traffic: String,
    /// Longest time that is summed up, in seconds: 60 or 600.
    pub aggregation_seconds: u32,
}

impl Model for FlowLog {
    fn fields(&self) -> Vec<Field> {
        let Self { vpc, log_group, role, traffic, aggregation_seconds } = self;
        vec![
            replace("vpc", vpc),
            replace("log group", log_group),
            replace("role", role),
            replace("traffic", traffic),
            replace("aggregation seconds", *aggregation_seconds),
        ]
    }

    fn link(&mut self, links: &mut Links<'_>) {
        links.one(Kind::Vpc, &mut self.vpc);
        links.one(Kind::LogGroup, &mut self.log_group);
        links.one(Kind::Role, &mut self.role);
    }
}

/// Where artifacts are kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    /// Whether old versions stay.
    pub versioned: bool,
    /// Whether it is encrypted at rest.
    pub encrypted: bool,
    /// Whether all public access is blocked.
    pub private: bool,
}

impl Model for Bucket {
    fn fields(&self) -> Vec<Field> {
        let Self { versioned, encrypted, private } = self;
        vec![configure("versioned", *versioned), configure("encrypted", *encrypted), configure("private", *private)]
    }
}

/// A file in a bucket. Its role is its key in the bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    /// Its bucket.
    pub bucket: Reference,
    /// Its key in the bucket.
    pub path: String,
    /// SHA-256 of its bytes in lower-case hexadecimal, as kept in its metadata `sha256`.
    pub sha256: String,
}

impl Object {
    /// The key of the kvnode binary with this digest.
    pub(crate) fn artifact_path(sha256: &str) -> String {
        format!("kvnode/{sha256}/kvnode")
    }
}

impl Model for Object {
    fn fields(&self) -> Vec<Field> {
        let Self { bucket, path, sha256 } = self;
        vec![replace("bucket", bucket), replace("path", path), configure("sha256", sha256)]
    }

    fn link(&mut self, links: &mut Links<'_>) {
        links.one(Kind::Bucket, &mut self.bucket);
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::Bucket, &self.bucket))
    }

    fn derived_role(&self) -> Option<String> {
        Some(format!("{}/{}", self.bucket.role()?, self.path))
    }
}

/// A secret of the cluster. The value is never read for comparison, and no plan changes one that is there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parameter {
    /// Whether it is encrypted (`SecureString`).
    pub secure: bool,
}

impl Model for Parameter {
    fn fields(&self) -> Vec<Field> {
        let Self { secure } = self;
        vec![replace("secure", *secure)]
    }
}
