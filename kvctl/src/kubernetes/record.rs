//! A ConfigMap that remembers a release's ring. Like the volumes, it outlives `helm uninstall`.
//!
//! Only the record distinguishes a first start from the loss of all volumes. It also names the nodes of
//! the latest revision, which keeps the Job of an earlier revision from undoing a change.

use std::collections::BTreeSet;

use http::Method;
use kvnode_api::types::RingDocument;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::api::KubernetesApi;
use crate::error::CommandError;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ReleaseRecord {
    pub(super) desired: Option<BTreeSet<String>>,
    pub(super) ring: Option<RecordedRing>,
}

/// The ring at its last change of nodes.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordedRing {
    pub(super) cluster: Option<String>,
    pub(super) epoch: u64,
    pub(super) replicas: usize,
    pub(super) partitions: usize,
    pub(super) nodes: BTreeSet<String>,
}

impl From<&RingDocument> for RecordedRing {
    fn from(ring: &RingDocument) -> Self {
        Self {
            cluster: ring.cluster.clone(),
            epoch: ring.epoch,
            replicas: ring.replicas,
            partitions: ring.partitions,
            nodes: ring.nodes.iter().map(|node| node.name.clone()).collect(),
        }
    }
}

pub(super) async fn load(api: &KubernetesApi<'_>) -> Result<ReleaseRecord, CommandError> {
    let name = &api.release.record;
    let map = api.send(Method::GET, &format!("configmaps/{name}"), None).await?.unwrap_or_default();
    // A missing ConfigMap or key is read as the JSON `null`, which parses as `None`.
    let text = |key: &str| map["data"][key].as_str().unwrap_or("null");
    let malformed = |error: serde_json::Error| {
        CommandError::usage(format!("the ConfigMap {name} is malformed"))
            .because(&error)
            .hint("if the cluster is running, delete the ConfigMap; the next upgrade writes it again")
    };
    Ok(ReleaseRecord {
        desired: serde_json::from_str(text("desired")).map_err(malformed)?,
        ring: serde_json::from_str(text("ring")).map_err(malformed)?,
    })
}

pub(super) async fn save_desired(api: &KubernetesApi<'_>) -> Result<(), CommandError> {
    let content = json!({"data": {"desired": json!(api.release.nodes).to_string()}});
    api.merge("configmaps", &api.release.record, content).await
}

pub(super) async fn save_ring(api: &KubernetesApi<'_>, ring: &RecordedRing) -> Result<(), CommandError> {
    api.merge("configmaps", &api.release.record, json!({"data": {"ring": json!(ring).to_string()}})).await
}

pub(super) async fn forget_ring(api: &KubernetesApi<'_>) -> Result<(), CommandError> {
    api.merge("configmaps", &api.release.record, json!({"data": {"ring": null}})).await
}
