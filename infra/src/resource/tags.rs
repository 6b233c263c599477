//! The tags that record a resource's owner and role.
//!
//! Only [`CLUSTER_TAG`] proves ownership; being in the same VPC does not. Only desired tags are compared, and other
//! tags are left alone.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Names the cluster (`project-environment`) that owns a resource.
pub const CLUSTER_TAG: &str = "kvstore:cluster";
/// Names the resource's role in the cluster. Together with the kind, this is its [`super::ResourceKey`].
pub const ROLE_TAG: &str = "kvstore:role";
/// The role of the security group of the interface endpoints.
pub(crate) const ENDPOINTS_ROLE: &str = "endpoints";
/// Added to the description of an existing VPC if another account owns it. It is never sent to AWS.
pub(crate) const SHARED_TAG: &str = "kvstore:shared";
/// Set on a node's private key: the private address of the only instance that may read it.
pub(crate) const ADDRESS_TAG: &str = "kvstore:address";
/// Set on the load balancer to locate its [`Alias`], because Route 53 records cannot be tagged.
pub(crate) const ALIAS_TAG: &str = "kvstore:alias";
/// On a data volume from its creation until its node has formatted it, with the value [`FORMAT_PENDING`].
///
/// It permits erasing the volume, so only the call that creates a volume sets it. It is never among the desired tags:
/// a repair would put it back on a volume that holds data.
pub const FORMAT_TAG: &str = "kvstore:format";
/// The value of [`FORMAT_TAG`] on a data volume that is not formatted yet.
pub const FORMAT_PENDING: &str = "pending";
/// Names the engine that manages the cluster: `kvctl` or `terraform`.
pub const MANAGED_BY: &str = "ManagedBy";

/// Tags of a resource, by key.
pub type Tags = BTreeMap<String, String>;

/// A Route 53 name that points to the load balancer. Written as `ZONE/NAME` in plans and in [`ALIAS_TAG`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alias {
    /// Id of the Route 53 hosted zone.
    pub zone: String,
    /// The host name, in lower case and without a final dot.
    pub name: String,
}

impl Alias {
    /// Parses the alias from a load balancer's tags.
    #[must_use]
    pub(crate) fn of_tags(tags: &Tags) -> Option<Self> {
        let (zone, name) = tags.get(ALIAS_TAG)?.split_once('/')?;
        Some(Self { zone: zone.to_owned(), name: name.to_owned() })
    }

    /// Compares host names, ignoring case and the trailing dot that Route 53 adds.
    #[must_use]
    pub(crate) fn same_host(one: &str, other: &str) -> bool {
        one.trim_end_matches('.').eq_ignore_ascii_case(other.trim_end_matches('.'))
    }
}

impl fmt::Display for Alias {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.zone, self.name)
    }
}
