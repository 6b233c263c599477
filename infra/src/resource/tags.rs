//! Tags: how a resource says whose it is.
//!
//! Ownership is proven by [`CLUSTER_TAG`] alone, never by adjacency. Only the tags that we set are ever compared;
//! tags that others added are left alone.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Names the cluster (`project-environment`) that owns a resource.
pub const CLUSTER_TAG: &str = "kvstore:cluster";
/// Names the role it plays in it; with the kind this is its [`Key`](super::Key).
pub const ROLE_TAG: &str = "kvstore:role";
/// The role of the security group of the interface endpoints.
pub const ENDPOINTS_ROLE: &str = "endpoints";
/// Added to the description of an existing VPC if another account owns it. It is never sent to AWS.
pub const SHARED_TAG: &str = "kvstore:shared";
/// On the key of a node: the private address of the instance that alone may read it.
pub const ADDRESS_TAG: &str = "kvstore:address";
/// On the load balancer: where its [`Alias`] is. Records take no tags, so this is how one is found again.
pub const ALIAS_TAG: &str = "kvstore:alias";
/// On a data volume from its creation until its node has formatted it, with the value [`FORMAT_PENDING`].
///
/// It permits erasing the volume, so only the call that creates a volume sets it. It is never among the desired tags:
/// a repair would put it back on a volume that holds data.
pub const FORMAT_TAG: &str = "kvstore:format";
/// The value of [`FORMAT_TAG`].
pub const FORMAT_PENDING: &str = "pending";
/// The one manager of the cluster: `kvctl` or `terraform`.
pub const MANAGED_BY: &str = "ManagedBy";

/// Tags of a resource, by key.
pub type Tags = BTreeMap<String, String>;

/// A name in Route 53 that leads to the load balancer. Written `ZONE/NAME`, in plans and in [`ALIAS_TAG`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alias {
    /// Id of the hosted zone.
    pub zone: String,
    /// The host name, in lower case and without a final dot.
    pub name: String,
}

impl Alias {
    /// The one that a load balancer's tags name.
    #[must_use]
    pub fn of_tags(tags: &Tags) -> Option<Self> {
        let (zone, name) = tags.get(ALIAS_TAG)?.split_once('/')?;
        Some(Self { zone: zone.to_owned(), name: name.to_owned() })
    }

    /// Whether two host names are the same: Route 53 adds a final dot, and case means nothing.
    #[must_use]
    pub fn same_host(one: &str, other: &str) -> bool {
        one.trim_end_matches('.').eq_ignore_ascii_case(other.trim_end_matches('.'))
    }
}

impl fmt::Display for Alias {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.zone, self.name)
    }
}
