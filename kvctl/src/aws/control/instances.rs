//! Operations on an AWS cluster's instances outside a roll: reloading credentials, reading logs and opening sessions.
//!
//! Instances are discovered through AWS, and `agents` and `remote_command` run the scripts. Calls are retried while the
//! SSM agent of a newly started instance has not registered yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use infra::apply::ApplyClock;
use infra::network::Network;
use infra::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use infra::provider::aws::{Aws, ScriptError, SessionOptions, SsmSession, is_not_connected};
use infra::provider::{CloudFailure, FailureClass};
use infra::resource::{DesiredResource, Kind, Spec};
use infra::topology::NodeName;

use super::agents::{AgentError, AgentReport, SsmAgents};
use super::clock::RunClock;
use super::remote_command::{AgentRequest, AgentResponse, ChangedCredentials};
use crate::nodes::credentials::NodeMetrics;

/// Each node's instance id; `None` if it has no instance.
pub(crate) type InstanceIds = BTreeMap<NodeName, Option<String>>;

/// How long to wait for an SSM agent. It registers within half a minute of its instance's start.
const AGENT_TIMEOUT: Duration = Duration::from_secs(40);
const RETRY_INTERVAL: Duration = Duration::from_secs(4);

/// The existing instances of a cluster.
pub(crate) struct InstanceList<'a> {
    pub(super) cloud: &'a Aws,
    pub(super) ids: InstanceIds,
    /// The nodes whose instances run.
    pub(crate) running: BTreeSet<NodeName>,
    pub(super) time_scale: f64,
    /// The cluster's Parameter Store path, without a trailing slash.
    parameters: String,
    /// How long to wait for an SSM agent.
    agent_timeout: Duration,
}

/// The result of delivering credentials to an instance.
pub(crate) enum ReloadOutcome {
    /// The running node has reloaded the credentials.
    Runs,
    /// The node is stopped or has no instance, and gets the credentials when it starts.
    Later,
    /// Delivery failed, so the node keeps its old credentials.
    Missed(InstanceError),
}

/// A failed operation on an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InstanceError {
    /// The human-readable reason for the failure.
    pub why: String,
    /// Whether the cause is that no SSM agent responds.
    pub agentless: bool,
}

impl From<&AgentError> for InstanceError {
    fn from(error: &AgentError) -> Self {
        Self { why: error.to_string(), agentless: matches!(error, AgentError::Script(ScriptError::NoAgent { .. })) }
    }
}

impl From<&CloudFailure> for InstanceError {
    fn from(failure: &CloudFailure) -> Self {
        match is_not_connected(failure) {
            true => Self { why: "no agent answers on its instance".to_owned(), agentless: true },
            false => Self { why: failure.to_string(), agentless: false },
        }
    }
}

impl<'a> InstanceList<'a> {
    /// Discovers the instances. `time_scale` speeds up waits, and is 1 except in tests.
    ///
    /// # Errors
    /// The AWS query failed. Nothing was changed.
    pub(crate) async fn find(
        cloud: &'a Aws,
        network: &Network,
        desired: &[DesiredResource],
        time_scale: f64,
    ) -> Result<Self, CloudFailure> {
        let observed = observe(cloud, &[Kind::Instance], network, desired).await?;
        Ok(Self::of(cloud, network, &observed, time_scale))
    }

    /// Builds the list from resources that were already observed.
    #[must_use]
    pub(crate) fn of(cloud: &'a Aws, network: &Network, observed: &ObservedCluster, time_scale: f64) -> Self {
        let parameters = network.parameter("").trim_end_matches('/').to_owned();
        let runs = |node: &NodeName| {
            observed
                .of_node(Kind::Instance, node)
                .any(|found| matches!(&found.spec, Spec::Instance(spec) if spec.running))
        };
        let running = network.nodes().iter().map(|node| node.name.clone()).filter(runs).collect();
        Self {
            cloud,
            ids: instance_ids(observed, network),
            running,
            time_scale,
            parameters,
            agent_timeout: AGENT_TIMEOUT,
        }
    }

    /// Disables waiting for unresponsive agents.
    pub(crate) fn without_agent_wait(self) -> Self {
        Self { agent_timeout: Duration::ZERO, ..self }
    }

    /// Whether no node has an instance.
    pub(crate) fn is_empty(&self) -> bool {
        self.ids.values().all(Option::is_none)
    }

    pub(super) fn agents(&self) -> SsmAgents<'_> {
        SsmAgents { clients: self.cloud.clients(), instances: &self.ids }
    }

    /// Makes all nodes reload the token list.
    pub(crate) async fn take_up_tokens(&self) -> BTreeMap<NodeName, ReloadOutcome> {
        let changed =
            ChangedCredentials { tokens: true, parameters: self.parameters.clone(), ..ChangedCredentials::default() };
        let nodes: Vec<NodeName> = self.ids.keys().cloned().collect();
        let reload = async |nodes: &[NodeName]| self.agents().reload_credentials(nodes, &changed).await;
        reload_outcomes(self.with_agent_retries(&nodes, reload).await)
    }

    /// Makes `nodes` reload their certificates.
    pub(crate) async fn take_up_certificates(&self, nodes: &[NodeName]) -> BTreeMap<NodeName, ReloadOutcome> {
        let changed = ChangedCredentials {
            certificate: true,
            parameters: self.parameters.clone(),
            ..ChangedCredentials::default()
        };
        let reload = async |nodes: &[NodeName]| self.agents().reload_credentials(nodes, &changed).await;
        reload_outcomes(self.with_agent_retries(nodes, reload).await)
    }

    /// Makes all nodes reload the CA bundle and the keyring, together with the certificates that must match them.
    pub(crate) async fn take_up_trust(&self) -> BTreeMap<NodeName, ReloadOutcome> {
        let changed =
            ChangedCredentials { tokens: false, trust: true, certificate: true, parameters: self.parameters.clone() };
        let nodes: Vec<NodeName> = self.ids.keys().cloned().collect();
        let reload = async |nodes: &[NodeName]| self.agents().reload_credentials(nodes, &changed).await;
        reload_outcomes(self.with_agent_retries(&nodes, reload).await)
    }

    /// Returns those of `nodes` whose kvnode is stopped, and not about to be started by systemd.
    pub(crate) async fn find_stopped(&self, nodes: &[NodeName]) -> Vec<NodeName> {
        // This route needs no token, so nothing is left on the instances.
        let request = [AgentRequest::get("/livez")];
        let reports = self.agents().send_requests(nodes, &request, "kvctl: whether a node runs").await;
        let is_stopped = |report: &AgentReport| report.responses.iter().any(AgentResponse::is_service_down);
        reports.into_iter().filter(|(_, report)| report.as_ref().is_ok_and(is_stopped)).map(|(node, _)| node).collect()
    }

    /// Fetches every node's metrics, which show the credentials that it has loaded.
    pub(crate) async fn fetch_metrics(&self) -> NodeMetrics {
        let agents = self.agents();
        let request = [AgentRequest::get("/metrics")];
        let mut metrics = NodeMetrics::new();
        for (node, report) in agents.send_requests(self.ids.keys(), &request, "kvctl: loaded credentials").await {
            let text = report.map_err(|error| error.to_string()).and_then(|report| metrics_text(&report));
            metrics.insert(node, text);
        }
        // The requests have left a temporary token on each instance.
        agents.clean_up().await;
        metrics
    }

    /// Sends a request to one running node after another, until one does not answer 503. Returns the status and body of
    /// the last response, or why no node has responded.
    pub(crate) async fn call_any_node(
        &self,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<(u16, Vec<u8>), Vec<(NodeName, InstanceError)>> {
        let request = [if body.is_some() { AgentRequest::post(path, body) } else { AgentRequest::get(path) }];
        let (mut last, mut failures, mut has_left_token) = (None, Vec::new(), false);
        for node in &self.running {
            let report = self.agents().send_requests([node], &request, "kvctl: API request").await.remove(node);
            let report = report.unwrap_or(Err(AgentError::NoInstance));
            has_left_token |= report.is_ok();
            match report.map(|mut report| report.responses.pop()) {
                Ok(Some(response)) if response.status != 0 => last = Some((response.status, response.body)),
                Ok(silence) => {
                    let why = silence.map(|response| response.text()).unwrap_or_default();
                    failures.push((node.clone(), InstanceError { why, agentless: false }));
                }
                Err(error) => failures.push((node.clone(), InstanceError::from(&error))),
            }
            if last.as_ref().is_some_and(|(status, _)| *status != 503) {
                break;
            }
        }

        if has_left_token {
            self.agents().clean_up().await;
        }
        last.ok_or(failures)
    }

    /// Like [`Self::journals`], but only lines that contain `text`. The instances search their whole journals.
    pub(crate) async fn search_journals(
        &self,
        nodes: &[NodeName],
        lines: usize,
        text: &str,
    ) -> BTreeMap<NodeName, Result<String, InstanceError>> {
        let search = async |nodes: &[NodeName]| self.agents().journals(nodes, lines, text).await;
        let journals = self.with_agent_retries(nodes, search).await;
        journals
            .into_iter()
            .map(|(node, journal)| (node, journal.map_err(|error| InstanceError::from(&error))))
            .collect()
    }

    /// Runs the jobs' script on every instance, and returns the failures.
    pub(crate) async fn install_jobs(&self, script: &str) -> Vec<(NodeName, InstanceError)> {
        let nodes: Vec<NodeName> =
            self.ids.iter().filter(|(_, id)| id.is_some()).map(|(node, _)| node.clone()).collect();
        let install = async |nodes: &[NodeName]| self.agents().install_jobs(nodes, script).await;

        let mut failures = Vec::new();
        for (node, result) in self.with_agent_retries(&nodes, install).await {
            if let Err(error) = result {
                failures.push((node, InstanceError::from(&error)));
            }
        }
        failures
    }

    /// Starts a Session Manager session with a node's instance.
    ///
    /// # Errors
    /// The node has no instance, or its agent does not respond.
    pub(crate) async fn begin_session(
        &self,
        node: &NodeName,
        options: SessionOptions,
    ) -> Result<SsmSession, InstanceError> {
        let Some(instance) = self.ids.get(node).cloned().flatten() else {
            return Err((&AgentError::NoInstance).into());
        };
        let clock = RunClock::start(self.time_scale);
        loop {
            match self.cloud.clients().begin_session(&instance, options).await {
                Err(failure) if is_not_connected(&failure) && clock.now() < self.agent_timeout => {
                    clock.sleep(RETRY_INTERVAL).await;
                }
                session => return session.map_err(|failure| InstanceError::from(&failure)),
            }
        }
    }

    /// Calls `send` for the nodes, and retries those whose agents do not respond yet.
    pub(super) async fn with_agent_retries<T>(
        &self,
        nodes: &[NodeName],
        send: impl AsyncFn(&[NodeName]) -> BTreeMap<NodeName, Result<T, AgentError>>,
    ) -> BTreeMap<NodeName, Result<T, AgentError>> {
        let clock = RunClock::start(self.time_scale);
        let mut pending = nodes.to_vec();
        let mut results = BTreeMap::new();
        loop {
            results.append(&mut send(&pending).await);
            pending.retain(|node| match results.get(node) {
                Some(Err(error)) => InstanceError::from(error).agentless,
                Some(Ok(_)) | None => false,
            });
            if pending.is_empty() || clock.now() >= self.agent_timeout {
                return results;
            }
            clock.sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Classifies the result of each delivery, which is true if the node is running and has reloaded its credentials. A
/// node that is stopped or has no instance gets them when it starts.
fn reload_outcomes(reloaded: BTreeMap<NodeName, Result<bool, AgentError>>) -> BTreeMap<NodeName, ReloadOutcome> {
    let to_outcome = |reloaded| match reloaded {
        Ok(true) => ReloadOutcome::Runs,
        Ok(false) | Err(AgentError::NoInstance) => ReloadOutcome::Later,
        Err(error) => ReloadOutcome::Missed(InstanceError::from(&error)),
    };
    reloaded.into_iter().map(|(node, reloaded)| (node, to_outcome(reloaded))).collect()
}

/// Observes only resources of the given kinds.
///
/// # Errors
/// An AWS query failed or was denied.
pub(crate) async fn observe(
    cloud: &Aws,
    kinds: &[Kind],
    network: &Network,
    desired: &[DesiredResource],
) -> Result<ObservedCluster, CloudFailure> {
    let observed = cloud.observe_only(kinds, network.cluster(), desired).await?;
    // `observe_only` succeeds even if it could not read some kinds, and lists those in `unseen`.
    match observed.unseen.first() {
        Some(unseen) => {
            let action = unseen.action.clone();
            let message = unseen.reason.clone();
            Err(CloudFailure { action, code: "refused".to_owned(), message, class: FailureClass::Denied })
        }
        None => Ok(observed),
    }
}

/// Maps each node to its live instance.
pub(crate) fn instance_ids(observed: &ObservedCluster, network: &Network) -> InstanceIds {
    let is_live =
        |found: &&ObservedResource| !matches!(found.condition, ResourceStatus::Deleting { .. } | ResourceStatus::Gone);
    let instance = |node: &NodeName| {
        let mut instances = observed.of(Kind::Instance).filter(is_live);
        // The role of an instance is the name of its node.
        instances.find(|found| found.role() == Some(node.as_str())).map(|found| found.id.clone())
    };
    network.nodes().iter().map(|node| (node.name.clone(), instance(&node.name))).collect()
}

/// Returns the body of the response to `/metrics`, or the reason why the request failed.
fn metrics_text(report: &AgentReport) -> Result<String, String> {
    match report.responses.first() {
        Some(response) if response.status == 200 => Ok(response.text()),
        Some(response) => Err(response.text()),
        None => Err("the instance sent no response".to_owned()),
    }
}
