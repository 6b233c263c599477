//! The resource model: kinds of resources, with their keys, tags and typed specifications.
//!
//! The same types describe `desired` and `observed` resources, so that the planner can compare them directly. Desired
//! resources refer to each other by key and observed ones by cloud id; the planner translates. This module knows no
//! cloud API, and does no comparing or ordering.
//!
//! `kind` is the table of kinds and `model` their common interface; `network`, `firewall`, `services`, `balancer`,
//! `instances` and `alerts` hold the specifications.

mod alerts;
mod balancer;
mod boot_settings;
mod field;
mod firewall;
mod instances;
mod kind;
mod known_names;
mod model;
mod network;
mod services;
mod tags;
#[cfg(test)]
mod tests;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use alerts::*;
pub use balancer::*;
pub(crate) use boot_settings::BootSettings;
pub(crate) use field::{FieldValue, OnChange, SpecField};
pub use firewall::*;
pub use instances::*;
pub(crate) use kind::IdentifiedBy;
pub use kind::{Kind, Spec};
pub(crate) use known_names::{group_names, multi_zone_names};
pub use network::*;
pub use services::*;
pub(crate) use tags::{ADDRESS_TAG, ALIAS_TAG, Alias, ENDPOINTS_ROLE, SHARED_TAG};
pub use tags::{CLUSTER_TAG, FORMAT_PENDING, FORMAT_TAG, MANAGED_BY, ROLE_TAG, Tags};

/// Identifies a resource within a cluster by kind and role, for example `subnet/private-us-east-1a`.
///
/// A key is stable over the life of a cluster and independent of cloud ids. For kinds with [`IdentifiedBy::Tag`] or
/// [`IdentifiedBy::Name`], the role is also the value of the tag `kvstore:role`. For [`IdentifiedBy::Content`], it is
/// derived from the resource's settings ([`Spec::derived_role`]).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ResourceKey {
    pub kind: Kind,
    /// Distinguishes the resource from others of its kind.
    pub role: String,
}

impl ResourceKey {
    #[must_use]
    pub fn new(kind: Kind, role: impl Into<String>) -> Self {
        Self { kind, role: role.into() }
    }
}

impl fmt::Display for ResourceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.role)
    }
}

/// A reference from one resource to another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reference {
    /// One of the cluster's resources, as used in desired specifications.
    Key(ResourceKey),
    /// A cloud id, ARN or name, as used in observed specifications and for resources that the user supplies.
    Id(String),
}

impl Reference {
    /// Returns the key, or `None` for a reference by id.
    #[must_use]
    pub fn key(&self) -> Option<&ResourceKey> {
        match self {
            Self::Key(key) => Some(key),
            Self::Id(_) => None,
        }
    }

    /// Returns the key's role, or `None` for a reference by id.
    fn role(&self) -> Option<&str> {
        self.key().map(|key| key.role.as_str())
    }

    /// Returns the referenced resource's role if the reference is a key, or else its id.
    fn role_or_id(&self) -> &str {
        match self {
            Self::Key(key) => &key.role,
            Self::Id(id) => id,
        }
    }
}

impl From<ResourceKey> for Reference {
    fn from(key: ResourceKey) -> Self {
        Self::Key(key)
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => key.fmt(f),
            Self::Id(id) => f.write_str(id),
        }
    }
}

/// A resource that the cluster should have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredResource {
    pub key: ResourceKey,
    /// The `Name` tag, and also the resource's name in AWS for kinds that have one.
    pub name: String,
    /// All desired tags; empty for kinds that cannot be tagged.
    pub tags: Tags,
    pub spec: Spec,
    /// Dependencies that `spec` does not refer to, such as the internet gateway that a NAT gateway needs.
    pub needs: Vec<ResourceKey>,
}

impl DesiredResource {
    /// Returns the resources that must exist first: the specification's references and [`DesiredResource::needs`].
    #[cfg(test)]
    pub(crate) fn dependencies(&self) -> impl Iterator<Item = ResourceKey> + '_ {
        let named = self.spec.references().into_iter().filter_map(|reference| match reference {
            Reference::Key(key) => Some(key),
            Reference::Id(_) => None,
        });
        named.chain(self.needs.iter().cloned())
    }
}
