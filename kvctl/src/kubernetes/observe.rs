//! Reads the state of a release: its pods from Kubernetes, and their rings and health from the nodes.
//!
//! Nodes are reached at their pods' addresses, because the Service omits unready pods and DNS lags. The credentials are
//! read each time, so a rotation does not lock a running Job out.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::future::join_all;
use kvclient::{Client, Config};
use kvnode_api::credentials::{CA, CERTIFICATE, KEYRING, TOKENS, fingerprint, token_fingerprint};
use kvnode_api::tokens::Tokens;
use kvnode_api::types::{Condition, RingDocument};
use serde_json::Value;

use super::api::KubernetesApi;
use super::record::{self, ReleaseRecord};
use super::release::{CLUSTER_LABEL, Release};
use crate::error::CommandError;
use crate::nodes::credentials::loaded_fingerprint;

pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct ObservedRelease {
    pub(super) record: ReleaseRecord,
    pub(super) pods: Vec<ObservedPod>,
    /// Whether the StatefulSet controller has seen the latest specifications. Until then no pod looks outdated.
    pub(super) is_reconciled: bool,
    /// The cluster's health conditions; `None` if no node reported them.
    pub(super) conditions: Option<Vec<Condition>>,
    /// Whether some node is receiving partitions and making progress.
    pub(super) is_copying: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ObservedPod {
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) resource_version: String,
    pub(super) ip: Option<IpAddr>,
    pub(super) is_running: bool,
    pub(super) is_ready: bool,
    pub(super) is_terminating: bool,
    /// Whether its StatefulSet has a newer template.
    pub(super) is_outdated: bool,
    /// The node's ring, of epoch 0 if it has none; `None` if the node did not respond.
    pub(super) ring: Option<RingDocument>,
    /// The reason that the pod does not run or the node does not respond.
    pub(super) problem: Option<String>,
}

impl ObservedRelease {
    /// Returns the newest ring and a pod that has it, preferring a ready one.
    ///
    /// A pod with an old volume may report an outdated ring, so only the recorded ring and its successors count.
    /// Without a record, any formed ring (epoch above 0) counts.
    pub(super) fn newest_ring(&self) -> Option<(&ObservedPod, &RingDocument)> {
        let is_current = |ring: &RingDocument| match &self.record.ring {
            Some(recorded) => ring.cluster == recorded.cluster && ring.epoch >= recorded.epoch,
            None => ring.epoch > 0,
        };
        let rings = self.pods.iter().filter_map(|pod| Some((pod, pod.ring.as_ref()?)));
        rings.filter(|(_, ring)| is_current(ring)).max_by_key(|(pod, ring)| (ring.epoch, pod.is_ready))
    }
}

/// Builds clients of single nodes.
pub(super) struct NodeConnector {
    config: Config,
    port: u16,
}

impl NodeConnector {
    pub(super) async fn load(api: &KubernetesApi<'_>) -> Result<Self, CommandError> {
        let ca = api.secret(&api.release.tls.secret).await?.text("ca.crt")?.into();
        let token = api.secret(&api.release.admin_secret).await?.text("token")?.trim().to_owned();
        Ok(Self { config: Config::new(Vec::new(), ca, Some(token)), port: api.release.api_port })
    }

    pub(super) fn client(&self, pod: &ObservedPod, timeout: Duration) -> Result<Client, CommandError> {
        let ip = pod.ip.ok_or_else(|| CommandError::failed(format!("{} has no address", pod.name)))?;
        let host = format!("{}.{}", pod.name, certificates::NODE_DOMAIN);
        let endpoints = vec![format!("https://{host}:{}", self.port)];
        let client = Client::new(&Config { endpoints, timeout, names: vec![(host, ip)], ..self.config.clone() })
            .map_err(|error| CommandError::usage("cannot use ca.crt or the admin token").because(&error))?;

        // The Jobs retry by themselves, so they use the client from `each_endpoint`, which makes one attempt per call.
        let single_attempt_client = client.each_endpoint().pop();
        Ok(single_attempt_client.unwrap_or(client))
    }

    async fn fill_in_ring(&self, pod: &mut ObservedPod) -> Result<(), CommandError> {
        match self.client(pod, QUERY_TIMEOUT)?.ring().await {
            Ok(ring) => pod.ring = Some(ring),
            Err(error) => pod.problem = Some(error.to_string()),
        }
        Ok(())
    }
}

/// Reads the release's record and pods, asks each running node for its ring, and asks one for the cluster's health.
pub(super) async fn observe(api: &KubernetesApi<'_>, nodes: &NodeConnector) -> Result<ObservedRelease, CommandError> {
    let record = record::load(api).await?;
    let sets = api.list("statefulsets").await?;
    let is_reconciled = sets.iter().all(|set| set["status"]["observedGeneration"] == set["metadata"]["generation"]);
    let mut pods = list_pods(api, &sets).await?;
    let running = pods.iter_mut().filter(|pod| pod.is_running && pod.ip.is_some());
    for filled_in in join_all(running.map(|pod| nodes.fill_in_ring(pod))).await {
        filled_in?;
    }

    // The reconciler may have formed and recorded the ring after the nodes were asked. The responses would then look
    // like a lost ring, so the caller must observe again.
    if record != record::load(api).await? {
        return Err(CommandError::failed(format!("the ConfigMap {} has just changed", api.release.record)));
    }

    let mut observed = ObservedRelease { record, pods, is_reconciled, conditions: None, is_copying: false };
    if let Some((pod, _)) = observed.newest_ring() {
        // If the query fails, `conditions` stays `None`, which means that the cluster's health is unknown.
        let health = nodes.client(pod, QUERY_TIMEOUT)?.health().await.ok();
        observed.is_copying = health.iter().flat_map(|health| &health.transfers).any(|transfer| !transfer.stalled);
        observed.conditions = health.map(|health| health.conditions);
    }
    Ok(observed)
}

/// Lists the pods without contacting their nodes. Only pods of the StatefulSets `sets` can be outdated.
pub(super) async fn list_pods(api: &KubernetesApi<'_>, sets: &[Value]) -> Result<Vec<ObservedPod>, CommandError> {
    let pods = api.list("pods").await?;
    Ok(pods.iter().filter(|pod| !is_of_other_store(api.release, pod)).map(|pod| parse_pod(pod, sets)).collect())
}

/// Whether both the pod's dependency path and its store name differ from ours. If only the name differs, this store
/// was renamed, which must be noticed and refused.
pub(super) fn is_of_other_store(release: &Release, pod: &Value) -> bool {
    let Some(own) = &release.dependency else { return false };
    let metadata = &pod["metadata"];
    let path = metadata["annotations"]["kvstore/dependency"].as_str();
    path.is_some_and(|path| path != own.path) && metadata["labels"][CLUSTER_LABEL] != own.name
}

fn find_by<'a>(list: &'a Value, key: &str, value: &str) -> &'a Value {
    list.as_array().into_iter().flatten().find(|item| item[key] == value).unwrap_or(&Value::Null)
}

/// Reads a Pod object. `ring` is left empty, because only the node itself can report it.
fn parse_pod(pod: &Value, stateful_sets: &[Value]) -> ObservedPod {
    let metadata = &pod["metadata"];
    let status = &pod["status"];
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let condition = |kind| find_by(&status["conditions"], "type", kind);
    let container_state = &find_by(&status["containerStatuses"], "name", "kvnode")["state"];

    let is_outdated = has_outdated_template(metadata, stateful_sets);
    let is_terminating = !metadata["deletionTimestamp"].is_null();

    ObservedPod {
        name: text(&metadata["name"]).unwrap_or_default(),
        uid: text(&metadata["uid"]).unwrap_or_default(),
        resource_version: text(&metadata["resourceVersion"]).unwrap_or_default(),
        ip: status["podIP"].as_str().and_then(|ip| ip.parse().ok()),
        is_running: !container_state["running"].is_null(),
        is_ready: condition("Ready")["status"] == "True" && !is_terminating,
        is_terminating,
        is_outdated,
        ring: None,
        problem: text(&container_state["waiting"]["reason"]).or_else(|| text(&condition("PodScheduled")["message"])),
    }
}

/// Whether the pod with this `metadata` belongs to one of `stateful_sets` and lacks that set's latest revision.
fn has_outdated_template(metadata: &Value, stateful_sets: &[Value]) -> bool {
    let owner_uid = &find_by(&metadata["ownerReferences"], "kind", "StatefulSet")["uid"];
    let revision = &metadata["labels"]["controller-revision-hash"];
    stateful_sets
        .iter()
        .filter(|set| set["metadata"]["uid"] == *owner_uid)
        .any(|owner| owner["status"]["updateRevision"] != *revision)
}

/// Describes a node that has not loaded the current Secrets. A kubelet takes a minute or two to update the files.
pub(super) async fn find_stale_credentials(
    api: &KubernetesApi<'_>,
    nodes: &NodeConnector,
    pods: &[ObservedPod],
) -> Result<Option<String>, CommandError> {
    let release = api.release;
    let tls = api.secret(&release.tls.secret).await?;
    let token_file = api.secret(&release.token_file_secret).await?;
    // A malformed token file is compared as an empty list.
    let tokens = Tokens::parse(token_file.text("tokens")?).unwrap_or_default();
    let expected = [
        (CA, fingerprint(tls.text("ca.crt")?)),
        (CERTIFICATE, fingerprint(tls.text("tls.crt")?)),
        (KEYRING, fingerprint(api.secret(&release.gossip.secret).await?.text("keyring")?)),
        (TOKENS, token_fingerprint(tokens.entries())),
    ];

    for pod in pods.iter().filter(|pod| release.nodes.contains(&pod.name)) {
        // A node that does not respond has no metrics, and so counts as stale.
        let metrics = nodes.client(pod, QUERY_TIMEOUT)?.metrics().await.unwrap_or_default();
        if let Some(reason) = describe_staleness(pod, &metrics, &expected) {
            return Ok(Some(reason));
        }
    }

    Ok(None)
}

/// Describes an outdated file or peer connection in a node's `metrics`. `expected` has each file's fingerprint.
fn describe_staleness(pod: &ObservedPod, metrics: &str, expected: &[(&str, String)]) -> Option<String> {
    let stale = expected.iter().find(|(file, digest)| loaded_fingerprint(metrics, file) != Some(digest.as_str()));
    if let Some((file, _)) = stale {
        return Some(format!("{} has not loaded the current {file} file", pod.name));
    }
    let are_connections_current = metrics.contains("\nkvnode_credentials_outdated_connections 0");
    if !are_connections_current {
        return Some(format!("{} is replacing its peer connections", pod.name));
    }
    None
}
