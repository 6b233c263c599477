//! Runs the chart's Jobs: observes the release, executes the step that `steps` chooses, and repeats.
//!
//! Failures that may pass are retried. A Job gives up when nothing has advanced for the release's progress deadline.

use std::time::{Duration, Instant};

use http::Method;
use kvnode_api::types::{BootstrapRequest, HealthDocument, RingChangeRequest, RingChangeResponse, RingDocument};
use kvnode_runtime::clock;
use serde_json::json;

use super::api::KubernetesApi;
use super::observe::{self, NodeConnector, ObservedPod, ObservedRelease};
use super::release::Release;
use super::steps::{self, Step};
use super::token_file::TokenFileWriter;
use super::{credentials, preflight, record};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::ring::change::describe_change;
use crate::lifecycle::ring::receivers;
use crate::lifecycle::ring::resize::RING_CHANGE_TIMEOUT;
use crate::roll::releases;
use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The result of one iteration, with a line for the log.
pub(super) enum Outcome {
    Advanced(String),
    Waiting(String),
    Done,
}

/// Checks the values, creates the Secrets, and removes the nodes that the revision omits from the ring.
pub(crate) async fn prepare(session: &Session, release: &Release) -> Result<(), CommandError> {
    let api = KubernetesApi::from_pod(release)?;
    let mut cancels_growth = false;
    repeat(session, release, async || {
        let previous = record::load(&api).await?;
        // The flag must survive a retry, which may read a record that this Job has already overwritten.
        cancels_growth |= steps::cancels_growth(release, &previous);
        preflight::check(session, &api, &previous).await?;
        credentials::ensure(&api, previous.ring.is_some()).await?;
        record::save_desired(&api).await.map(|()| Outcome::Done)
    })
    .await?;

    if cancels_growth {
        // The previous revision's Job may be adding nodes that this revision omits. It stops when it reads the new
        // record, but may already have sent a ring change.
        session.ui.note("waiting: the previous revision may still be adding nodes");
        clock::sleep(RING_CHANGE_TIMEOUT).await;
    }

    let mut executor = StepExecutor::new(&api);
    repeat(session, release, async || shrink(&mut executor).await).await
}

/// Takes one step towards removing the nodes that the revision omits from the ring.
async fn shrink(executor: &mut StepExecutor<'_>) -> Result<Outcome, CommandError> {
    let api = executor.api;
    let release = api.release;
    // cert-manager or a parent chart may create these Secrets after this Job, which needs them only to remove nodes.
    // If it does need them, `NodeConnector::load` below reports what is missing.
    let can_connect = api.has_secret_key(&release.tls.secret, "ca.crt").await?
        && api.has_secret_key(&release.admin_secret, "token").await?;
    if !can_connect {
        let recorded_ring = record::load(api).await?.ring;
        let keeps_all_nodes = recorded_ring.is_none_or(|ring| ring.nodes.is_subset(&release.nodes));
        if keeps_all_nodes {
            return Ok(Outcome::Done);
        }
    }

    let nodes = NodeConnector::load(api).await?;
    let observed = observe::observe(api, &nodes).await?;
    // This Job runs before the revision changes any object, so it is the place to refuse nodes that are too old.
    if let Some((pod, _)) = observed.newest_ring() {
        let members = nodes.client(pod, observe::QUERY_TIMEOUT)?.nodes().await.unwrap_or_default();
        releases::refuse_old_members(&members)?;
    }
    executor.execute(steps::next_shrink_step(release, &observed)?, &nodes, &observed).await
}

/// Forms or grows the ring, replaces the outdated pods, and waits until all nodes serve with the current Secrets.
pub(crate) async fn roll_out(session: &Session, release: &Release) -> Result<(), CommandError> {
    let api = KubernetesApi::from_pod(release)?;
    let mut executor = StepExecutor::new(&api);
    let mut token_file = TokenFileWriter::default();
    repeat(session, release, async || {
        // This read fails, and is retried, until the prepare Job has created the token file. Under `kubectl apply`,
        // both Jobs run at the same time.
        api.secret(&release.token_file_secret).await?;
        token_file.refresh(&api).await?;
        // An evicted pod would not start again without the keyring.
        credentials::require_keyring(&api).await?;

        let nodes = NodeConnector::load(&api).await?;
        let observed = observe::observe(&api, &nodes).await?;
        match steps::next_rollout_step(release, &observed)? {
            Step::Done => {
                let stale = observe::find_stale_credentials(&api, &nodes, &observed.pods).await?;
                Ok(stale.map_or(Outcome::Done, Outcome::Waiting))
            }
            step => executor.execute(step, &nodes, &observed).await,
        }
    })
    .await
}

/// Calls `iterate` until it is done, and logs each new outcome. Fails if nothing advances within the progress deadline.
async fn repeat(
    session: &Session,
    release: &Release,
    mut iterate: impl AsyncFnMut() -> Result<Outcome, CommandError>,
) -> Result<(), CommandError> {
    let mut advanced_at = clock::monotonic_now();
    let mut logged = String::new();
    loop {
        let line = match iterate().await {
            Ok(Outcome::Done) => return Ok(()),
            Ok(Outcome::Advanced(line)) => {
                advanced_at = clock::monotonic_now();
                line
            }
            Ok(Outcome::Waiting(reason)) => format!("waiting: {reason}"),
            // A plain error may pass, so it is retried until the deadline. A refusal or a usage error ends the Job.
            Err(error) if error.exit() == Exit::Error => describe_failure(&error),
            Err(error) => return Err(error),
        };

        let limit = release.progress_deadline_seconds;
        if advanced_at.elapsed().as_secs() >= limit {
            return Err(CommandError::new(Exit::TimedOut, format!("no progress for {limit} s; still {line}"))
                .hint("correct the cause and repeat helm upgrade, or run helm rollback"));
        }

        if line != logged {
            session.ui.note(&line);
            logged = line;
        }
        clock::sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn describe_failure(error: &CommandError) -> String {
    format!("waiting: {}", error.render().trim_start_matches("error: ").trim_end())
}

pub(super) struct StepExecutor<'a> {
    api: &'a KubernetesApi<'a>,
    /// Since when an eviction has been safe without interruption.
    eviction_safe_since: Option<Instant>,
    has_changed_ring: bool,
}

impl<'a> StepExecutor<'a> {
    pub(super) fn new(api: &'a KubernetesApi<'a>) -> Self {
        Self { api, eviction_safe_since: None, has_changed_ring: false }
    }

    pub(super) async fn execute(
        &mut self,
        step: Step<'_>,
        nodes: &NodeConnector,
        observed: &ObservedRelease,
    ) -> Result<Outcome, CommandError> {
        let release = self.api.release;
        // An eviction must be safe for the whole soak time without a break, so any other step restarts that time.
        if !matches!(step, Step::Evict(_)) {
            self.eviction_safe_since = None;
        }

        let line = match step {
            Step::Done => return Ok(Outcome::Done),
            Step::Wait(reason) => return Ok(Outcome::Waiting(reason)),
            Step::Evict(pod) => return self.evict(pod).await,
            Step::AwaitTransfer => "the nodes are copying data".to_owned(),
            Step::Bootstrap(pod) => {
                let names = release.nodes.iter().cloned().collect();
                let request =
                    BootstrapRequest { nodes: names, replicas: release.replicas, partitions: release.partitions };
                let client = nodes.client(pod, RING_CHANGE_TIMEOUT)?;
                let client = if release.await_restore { client.restoring() } else { client };
                let formed = client.bootstrap(&request).await;
                format!("formed cluster {}", formed.map_err(|error| retryable(&error))?.cluster)
            }
            Step::Record(ring) => {
                record::save_ring(self.api, &ring).await?;
                format!("the ring has {} nodes", ring.nodes.len())
            }
            Step::ForgetRing => {
                record::forget_ring(self.api).await?;
                let lost_cluster_id = &release.start_empty;
                format!("an empty cluster replaces cluster {lost_cluster_id}")
            }
            Step::ChangeRing { add, remove } => {
                let accept_risk = release.accept_zone_outage;
                let request = RingChangeRequest { add, remove, accept_risk, ..RingChangeRequest::default() };
                self.change_ring(request, nodes, observed).await?
            }
            Step::Delete(pod) => {
                self.api.send(Method::DELETE, &format!("pods/{}", pod.name), Some(&if_unchanged(pod))).await?;
                format!("deleted {}, which served no replica", pod.name)
            }
        };

        Ok(Outcome::Advanced(line))
    }

    /// Evicts `pod` once that has been safe for the whole soak time.
    async fn evict(&mut self, pod: &ObservedPod) -> Result<Outcome, CommandError> {
        let soak = self.api.release.soak_seconds;
        let safe_since = *self.eviction_safe_since.get_or_insert_with(clock::monotonic_now);
        if safe_since.elapsed().as_secs() < soak {
            return Ok(Outcome::Waiting(format!("the peers of {} must stay healthy for {soak} s", pod.name)));
        }
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"name": pod.name},
            // An eviction changes the pod before it deletes it, so the resource version cannot be a precondition.
            "deleteOptions": {"preconditions": {"uid": pod.uid}},
        });
        self.api.send(Method::POST, &format!("pods/{}/eviction", pod.name), Some(&eviction)).await?;
        Ok(Outcome::Advanced(format!("evicted {}", pod.name)))
    }

    /// Starts a ring change, if a dry run shows that the receiving nodes can take the data. Returns a line for the log.
    async fn change_ring(
        &mut self,
        request: RingChangeRequest,
        nodes: &NodeConnector,
        observed: &ObservedRelease,
    ) -> Result<String, CommandError> {
        let (pod, ring) = observed.newest_ring().ok_or_else(|| CommandError::failed("no node reports the ring"))?;
        self.refuse_if_aborted(ring)?;

        let client = nodes.client(pod, RING_CHANGE_TIMEOUT)?;
        let request = RingChangeRequest { epoch: Some(ring.epoch), ..request };
        let preview = client.change_ring(&RingChangeRequest { dry_run: true, ..request.clone() }).await;
        let preview = preview.map_err(|error| retryable(&error))?;
        let health = client.health().await.map_err(|error| retryable(&error))?;
        check_receivers(&preview, &health)?;

        // The requests above may have been slow, and a rollback may have started meanwhile.
        if record::load(self.api).await?.desired.as_ref() != Some(&self.api.release.nodes) {
            return Err(CommandError::failed("a later revision has other nodes"));
        }

        let begun = client.change_ring(&request).await.map_err(|error| retryable(&error))?;
        self.has_changed_ring = true;
        Ok(describe_change(&begun, &[]))
    }

    fn refuse_if_aborted(&self, ring: &RingDocument) -> Result<(), CommandError> {
        // No ring change is chosen while a rebalance runs. If the change that this Job started is still unfinished
        // here, someone must have aborted it.
        if self.has_changed_ring && ring.change.is_some() {
            return Err(CommandError::new(Exit::Refused, "an operator aborted the rebalance")
                .hint("repeat helm upgrade to resume it, or run helm rollback"));
        }
        Ok(())
    }
}

/// Fails if a node that would receive data is down or lacks room for it.
fn check_receivers(preview: &RingChangeResponse, health: &HealthDocument) -> Result<(), CommandError> {
    let obstacles = receivers::find_obstacles(preview, health);
    if !obstacles.is_empty() {
        return Err(CommandError::failed(receivers::describe(&obstacles)));
    }
    Ok(())
}

/// Returns delete options that fail if the pod has changed since it was observed, for example by becoming ready.
fn if_unchanged(pod: &ObservedPod) -> serde_json::Value {
    json!({"preconditions": {"uid": pod.uid, "resourceVersion": pod.resource_version}})
}

/// Nodes refuse requests while they discover each other or load a new token, so no refusal ends a Job at once.
fn retryable(error: &kvclient::Error) -> CommandError {
    CommandError::failed(error.to_string())
}
