//! The JSON result of `cluster up` for local clusters and clusters on hosts.
//!
//! AWS reports other fields, in `aws::engine`.

use std::path::PathBuf;
use std::time::Instant;

use infra::topology::TopologyNode;
use kvnode_runtime::clock;
use serde::Serialize;

use crate::context::ClusterContext;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::OutputMode;

/// A provider's result of `cluster up`, which is printed once the release and the tokens are in place too.
pub(crate) struct UpOutcome {
    pub(crate) exit: Exit,
    document: serde_json::Value,
    text: String,
    /// Whether the provider must run again after an upgrade, to learn of the new binary.
    pub(crate) tracks_binary: bool,
}

impl UpOutcome {
    pub(crate) fn new(document: &impl Serialize, text: String) -> Self {
        let document = serde_json::to_value(document).expect("invariant: plain structs serialize");
        Self { exit: Exit::Ok, document, text, tracks_binary: false }
    }

    pub(crate) fn with_exit(self, exit: Exit) -> Self {
        Self { exit, ..self }
    }

    pub(crate) fn print(&self, session: &Session) -> Result<(), CommandError> {
        session.print_result(&self.document, |ui| ui.outcome(&self.text))
    }
}

#[derive(Serialize)]
struct EndEvent {
    event: &'static str,
    exit_code: u8,
}

/// Runs a command, and ends the stream of `-o jsonl` with its exit code, so that a reader can distinguish a failure from a kill.
pub(crate) async fn with_end_event(
    session: &Session,
    command: impl Future<Output = Result<Exit, CommandError>>,
) -> Result<Exit, CommandError> {
    let result = command.await;
    if session.settings.output == OutputMode::Jsonl {
        let exit = result.as_ref().map_or_else(CommandError::exit, |exit| *exit);
        session.ui.json_line(&EndEvent { event: "end", exit_code: exit as u8 })?;
    }
    result
}

/// The JSON output of `cluster up` on this machine or on hosts.
#[derive(Serialize)]
pub(crate) struct UpReport {
    pub(crate) cluster: String,
    pub(crate) changed: bool,
    pub(crate) seconds: f64,
    pub(crate) endpoints: Vec<String>,
    pub(crate) ca_file: PathBuf,
    pub(crate) token_file: PathBuf,
    pub(crate) nodes: Vec<UpNodeReport>,
}

impl UpReport {
    pub(crate) fn new(context: ClusterContext, changed: bool, began: Instant, nodes: Vec<UpNodeReport>) -> Self {
        let ClusterContext { cluster, endpoints, ca_file, token_file, .. } = context;
        Self { cluster, changed, seconds: seconds_since(began), endpoints, ca_file, token_file, nodes }
    }
}

#[derive(Serialize)]
pub(crate) struct UpNodeReport {
    pub(crate) name: String,
    pub(crate) zone: String,
    pub(crate) pid: Option<u32>,
    pub(crate) api: String,
    pub(crate) peer: String,
    pub(crate) gossip: String,
}

impl UpNodeReport {
    /// Builds a node's report. `pid` is set only for a local node.
    pub(crate) fn new(node: &TopologyNode, pid: Option<u32>) -> Self {
        Self {
            name: node.name.to_string(),
            zone: node.zone.to_string(),
            pid,
            api: node.api.to_string(),
            peer: node.peer.to_string(),
            gossip: node.gossip.to_string(),
        }
    }
}

pub(crate) fn seconds_since(begun: Instant) -> f64 {
    clock::monotonic_now().duration_since(begun).as_secs_f64()
}
