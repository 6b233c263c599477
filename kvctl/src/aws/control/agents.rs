//! Reaches the nodes of an AWS cluster through the SSM agents on their instances.
//!
//! One script serves all nodes that get the same requests. This module transports requests and reassembles chunked
//! responses, but does not interpret them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use infra::provider::FailureClass;
use infra::provider::aws::{AwsClients, ScriptError, SsmScript};
use infra::topology::NodeName;
use infra::user_data::boot::BootState;
use kvnode_runtime::clock;

use super::remote_command::{self, AgentRequest, AgentResponse, ClockCorrection, ScriptOutputError};
use crate::nodes::report::RoundTrip;

/// Timeout of a query script. Each request has its own timeout, and a new token takes seconds to be accepted.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of a restart: draining and closing the store (at most 90 s), plus downloading a binary from the bucket.
const RESTART_TIMEOUT: Duration = Duration::from_secs(300);

/// One node's responses to a batch of requests.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct AgentReport {
    /// The node's responses, in request order.
    pub(super) responses: Vec<AgentResponse>,
    /// The instance's clock offset according to chrony.
    pub(super) correction: Option<ClockCorrection>,
    /// The start and end of the whole exchange, by kvctl's clock.
    pub(super) round_trip: RoundTrip,
}

/// The reason why an instance returned no usable output.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum AgentError {
    /// The node has no instance.
    #[error("it has no instance; kvctl cluster up creates one")]
    NoInstance,
    /// The script did not run, or failed.
    #[error(transparent)]
    Script(#[from] ScriptError),
    /// The script's output cannot be parsed.
    #[error(transparent)]
    Unreadable(#[from] ScriptOutputError),
}

impl AgentError {
    pub(super) fn is_denied(&self) -> bool {
        matches!(self, Self::Script(ScriptError::Cloud(failure)) if failure.class == FailureClass::Denied)
    }
}

/// Returns a unique id under which the instance stores chunked output. One kvctl process never starts two commands on
/// an instance within the same microsecond.
fn new_output_id() -> String {
    format!("{:x}-{:x}", clock::wall_micros(), std::process::id())
}

/// Runs scripts on the nodes' instances. `instances` maps each node to its instance id.
pub(super) struct SsmAgents<'a> {
    pub(super) clients: &'a AwsClients,
    pub(super) instances: &'a BTreeMap<NodeName, Option<String>>,
}

impl SsmAgents<'_> {
    /// Sends the same requests to the APIs of `nodes` concurrently.
    pub(super) async fn send_requests<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a NodeName>,
        requests: &[AgentRequest],
        purpose: &str,
    ) -> BTreeMap<NodeName, Result<AgentReport, AgentError>> {
        let sent_micros = clock::wall_micros();
        let output_id = new_output_id();
        let text = remote_command::request_script(self.clients.region(), &output_id, requests);
        let has_side_effects = requests.iter().any(AgentRequest::has_side_effects);
        let script = SsmScript { text: &text, purpose, limit: QUERY_TIMEOUT, changes: has_side_effects };
        let outputs = self.run(nodes, script).await;

        let output_id = &output_id;
        let reports = outputs.into_iter().map(|(node, output)| async move {
            let report = match output {
                Ok(first_output) => self.fetch_report(&node, &first_output, output_id, sent_micros).await,
                Err(error) => Err(error),
            };
            (node, report)
        });
        join_all(reports).await.into_iter().collect()
    }

    /// Delivers changed tokens and certificates. Returns for each node whether it is running and has reloaded them.
    pub(super) async fn reload_credentials<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a NodeName>,
        changed: &remote_command::ChangedCredentials,
    ) -> BTreeMap<NodeName, Result<bool, AgentError>> {
        let text = remote_command::reload_script(self.clients.region(), changed);
        // `changes: false` lets kvctl abandon the script if the agent is slow to start it. That is safe, because the
        // script is idempotent and harmless if it runs late.
        let script =
            SsmScript { text: &text, purpose: "kvctl: changed credentials", limit: QUERY_TIMEOUT, changes: false };
        let output = self.run(nodes, script).await;
        output.into_iter().map(|(node, output)| (node, output.map(|text| text.trim() == "running"))).collect()
    }

    /// Returns each node's last `lines` log lines that match `containing`.
    pub(super) async fn journals<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a NodeName>,
        lines: usize,
        containing: &str,
    ) -> BTreeMap<NodeName, Result<String, AgentError>> {
        let output_id = new_output_id();
        let text = remote_command::journal_script(self.clients.region(), &output_id, lines, containing);
        let script = SsmScript { text: &text, purpose: "kvctl: logs", limit: QUERY_TIMEOUT, changes: false };
        let output_id = &output_id;
        let outputs = self.run(nodes, script).await;

        let journals = outputs.into_iter().map(|(node, output)| async move {
            let encoded = match output {
                Ok(first_output) => self.fetch_full_output(&node, &first_output, output_id).await,
                Err(error) => Err(error),
            };
            let journal = encoded.and_then(|encoded| remote_command::decode_text(&encoded).map_err(AgentError::from));
            (node, journal)
        });
        join_all(journals).await.into_iter().collect()
    }

    /// Runs the script that installs or removes the scheduled jobs.
    pub(super) async fn install_jobs(
        &self,
        nodes: &[NodeName],
        text: &str,
    ) -> BTreeMap<NodeName, Result<String, AgentError>> {
        // The script downloads a binary, so it gets the long timeout of a restart. It is idempotent, so kvctl may
        // abandon it like a script that changes nothing.
        let script = SsmScript { text, purpose: "kvctl: scheduled jobs", limit: RESTART_TIMEOUT, changes: false };
        self.run(nodes, script).await
    }

    /// Returns the state of the first boot of a node's instance.
    pub(super) async fn boot(&self, node: &NodeName) -> Result<BootState, AgentError> {
        let text = remote_command::boot_state_script(self.clients.region());
        let script =
            SsmScript { text: &text, purpose: "kvctl: state of the first boot", limit: QUERY_TIMEOUT, changes: false };
        Ok(remote_command::parse_boot_state(&self.run_on(node, script).await?)?)
    }

    /// Restarts the bootstrap script on a node's instance, without waiting for it to finish.
    pub(super) async fn boot_again(&self, node: &NodeName, user_data: &str) -> Result<(), AgentError> {
        let text = remote_command::rerun_boot_script(self.clients.region(), user_data);
        let script =
            SsmScript { text: &text, purpose: "kvctl: repeat the first boot", limit: QUERY_TIMEOUT, changes: true };
        self.run_on(node, script).await.map(drop)
    }

    async fn run_on(&self, node: &NodeName, script: SsmScript<'_>) -> Result<String, AgentError> {
        self.run([node], script).await.remove(node).unwrap_or(Err(AgentError::NoInstance))
    }

    /// Fetches the rest of a request script's output, and parses the node's responses and its clock offset from it.
    /// `output_id` names the full output on the instance, and `sent_micros` is the local time when the script was sent.
    async fn fetch_report(
        &self,
        node: &NodeName,
        first_output: &str,
        output_id: &str,
        sent_micros: u64,
    ) -> Result<AgentReport, AgentError> {
        let round_trip = RoundTrip { sent: sent_micros, answered: clock::wall_micros() };
        let output = self.fetch_full_output(node, first_output, output_id).await?;
        let (responses, clock_offset) = remote_command::parse_responses(&output)?;
        Ok(AgentReport { responses, correction: clock_offset, round_trip })
    }

    /// Returns a script's complete output, fetching the chunks that follow the first.
    async fn fetch_full_output(
        &self,
        node: &NodeName,
        first_output: &str,
        output_id: &str,
    ) -> Result<String, AgentError> {
        let (total_bytes, first_chunk) = remote_command::parse_first_chunk(first_output)?;
        let mut assembled = first_chunk.to_owned();
        while assembled.len() < total_bytes {
            let script_text = remote_command::next_chunk_script(self.clients.region(), output_id, assembled.len());
            let script = SsmScript {
                text: &script_text,
                purpose: "kvctl: more of an answer",
                limit: QUERY_TIMEOUT,
                changes: false,
            };
            let output = self.run_on(node, script).await?;
            let chunk = output.trim();
            if chunk.is_empty() || assembled.len() + chunk.len() > total_bytes {
                return Err(ScriptOutputError::Garbled.into());
            }
            assembled.push_str(chunk);
        }
        Ok(assembled)
    }

    /// Runs a script that changes nothing and prints a short text in base64. Returns each node's text.
    pub(super) async fn read_text<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a NodeName>,
        text: &str,
    ) -> BTreeMap<NodeName, Result<String, AgentError>> {
        let script = SsmScript { text, purpose: "kvctl: settings of a node", limit: QUERY_TIMEOUT, changes: false };
        let decode = |output: String| Ok(remote_command::decode_text(output.trim())?);
        self.run(nodes, script).await.into_iter().map(|(node, output)| (node, output.and_then(decode))).collect()
    }

    /// Runs a script that restarts, stops or starts a node.
    pub(super) async fn restart(&self, node: &NodeName, text: &str) -> Result<(), AgentError> {
        let script = SsmScript { text, purpose: "kvctl: restart of a node", limit: RESTART_TIMEOUT, changes: true };
        self.run_on(node, script).await.map(drop)
    }

    /// Removes the scripts' temporary token from every instance. Errors are ignored: only root can read a leftover
    /// token, and it is for that instance's own node.
    pub(super) async fn clean_up(&self) {
        let text = remote_command::cleanup_script(self.clients.region());
        let script = SsmScript { text: &text, purpose: "kvctl: leaves", limit: QUERY_TIMEOUT, changes: false };
        self.run(self.instances.keys(), script).await;
    }

    /// Runs a script on the instances of `nodes`, and returns each node's output.
    async fn run<'a>(
        &self,
        nodes: impl IntoIterator<Item = &'a NodeName>,
        script: SsmScript<'_>,
    ) -> BTreeMap<NodeName, Result<String, AgentError>> {
        let instance_of = |node: &NodeName| self.instances.get(node).cloned().flatten();
        let node_instances: Vec<(NodeName, Option<String>)> =
            nodes.into_iter().map(|node| (node.clone(), instance_of(node))).collect();
        let instances: Vec<String> = node_instances.iter().filter_map(|(_, instance)| instance.clone()).collect();
        let mut output_by_instance = self.clients.run_script(&instances, script).await;

        let mut results = BTreeMap::new();
        for (node, instance) in node_instances {
            let result = match instance.and_then(|instance| output_by_instance.remove(&instance)) {
                Some(result) => result.map_err(AgentError::from),
                None => Err(AgentError::NoInstance),
            };
            results.insert(node, result);
        }
        results
    }
}
