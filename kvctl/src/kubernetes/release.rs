//! The description of a Helm release that the chart passes to its Jobs, as JSON.
//!
//! The chart chooses all object names, because it also grants access by name. Unknown fields are ignored, so that a
//! newer chart can run an older image.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use serde::Deserialize;

pub(super) const CLUSTER_LABEL: &str = "kvstore/cluster";

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Release {
    pub(super) namespace: String,
    /// The labels of the objects that the Jobs create.
    pub(super) labels: BTreeMap<String, String>,
    /// The label selector of the StatefulSets and their pods. It also matches the release's other stores.
    pub(super) selector: String,
    /// The desired nodes. A node has the name of its pod.
    pub(super) nodes: BTreeSet<String>,
    pub(super) api_port: u16,
    pub(super) replicas: u8,
    pub(super) partitions: u32,
    pub(super) accept_zone_outage: bool,
    /// How long the cluster must be healthy before each eviction.
    pub(super) soak_seconds: u64,
    pub(super) progress_deadline_seconds: u64,
    /// The name of the ConfigMap that records the ring.
    pub(super) record: String,
    /// The id of a lost cluster that an empty one may replace.
    #[serde(default)]
    pub(super) start_empty: String,
    /// Whether a new ring serves no client until a restore has opened it.
    #[serde(default)]
    pub(super) await_restore: bool,
    pub(super) backups: Option<Backups>,
    /// The names in the nodes' certificate.
    pub(super) hosts: Vec<String>,
    pub(super) ca_secret: String,
    pub(super) tls: SecretSource,
    pub(super) gossip: SecretSource,
    pub(super) token_file_secret: String,
    pub(super) admin_secret: String,
    pub(super) tokens: BTreeMap<String, TokenSpec>,
    pub(super) dependency: Option<Dependency>,
    /// Only the prepare Job gets it.
    pub(super) suspected_collision: Option<SuspectedCollision>,
    /// The objects that the prepare Job validates, by resource. One StatefulSet stands for all.
    #[serde(default)]
    pub(super) objects: BTreeMap<String, Vec<serde_json::Value>>,
}

/// A store that is part of another chart's release, which may have further stores.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Dependency {
    /// The store's name, which its pods have in [`CLUSTER_LABEL`].
    pub(super) name: String,
    /// The store's place among the subcharts, which its pods have in the annotation `kvstore/dependency`.
    pub(super) path: String,
}

/// The chart's guess, from the release's name, that the application's objects have the name of the store's.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SuspectedCollision {
    /// The Secret in which Helm has stored this revision. Argo CD and `helm template` create none.
    pub(super) revision_secret: String,
    /// Says which value to set.
    pub(super) fix: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Backups {
    /// Describes where they are. The Jobs have no access to them.
    pub(super) location: String,
    /// The CronJob that restores the newest one.
    pub(super) restore_job: String,
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct SecretSource {
    pub(super) secret: String,
    /// False if the user or cert-manager provides the Secret.
    pub(super) generate: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TokenSpec {
    #[serde(flatten)]
    pub(super) source: SecretSource,
    pub(super) role: String,
    #[serde(default)]
    pub(super) prefix: String,
    pub(super) expires: Option<String>,
    pub(super) rate: Option<NonZeroU32>,
    pub(super) pacing: Option<bool>,
    /// How long a replaced token stays valid.
    #[serde(default)]
    pub(super) grace_seconds: u64,
}
