//! A simulated cluster of any size in three zones, observed through the REST API.
//!
//! It has no background clients, and the checkers of random runs are off, because their cost grows with the cluster.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use kvnode_api::types::ClusterDocument;
use kvsim_world::time;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::http::SimRequest;
use crate::nodes;
use crate::plan::{Plan, node_name};
use crate::run::{Sim, TraceDetail, sleep_millis};

/// The hosts that can be added to the ring: one in each zone.
pub(super) const SPARE_NODES: usize = 3;
/// The longest wait for any condition.
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_MILLIS: u64 = 100;

#[derive(Debug, Clone, Copy)]
pub(crate) struct ClusterSize {
    pub(crate) nodes: usize,
    pub(crate) partitions: u32,
}

pub(crate) struct LargeCluster {
    pub(crate) sim: Rc<Sim>,
}

impl LargeCluster {
    /// Starts the nodes, and runs `scenario` once all have their ring.
    pub(crate) fn run<T: 'static>(
        size: ClusterSize,
        seed: u64,
        scenario: impl AsyncFnOnce(&Self) -> Result<T, String> + 'static,
    ) -> Result<T, String> {
        let members = size.nodes;
        let partitions = size.partitions;
        let hosts = size.nodes + SPARE_NODES;
        let plan = Plan { members, hosts, partitions, replicas: 3, has_short_hints: false, ..Plan::random(seed) };
        let sim = Sim::new(plan, TraceDetail::Nothing);
        let cluster = Self { sim: Rc::clone(&sim) };
        let result = kvsim_world::run(seed, async move {
            cluster.sim.nodes.create(&cluster.sim.plan);
            (0..members).for_each(|node| nodes::start(&cluster.sim, node));
            cluster.await_view(0..members, "the first ring", |view| view.epoch > 0).await?;
            scenario(&cluster).await
        });
        sim.nodes.remove_files();
        sim.take_violations().first().map_or(result?, |violation| Err(violation.to_string()))
    }

    /// The nodes of the first ring.
    pub(crate) fn members(&self) -> Range<usize> {
        0..self.sim.plan.members
    }

    /// Sends a request to the first node, and parses the response.
    pub(crate) async fn call<T: DeserializeOwned>(&self, line: &str, body: Option<Value>) -> Result<T, String> {
        let request = body.iter().fold(SimRequest::new(line), SimRequest::json);
        let response = request.send(&self.sim, 0).await.map_err(|failure| format!("{line} failed: {failure:?}"))?;
        response.json().filter(|_| response.status < 300).ok_or_else(|| format!("{line} failed: {}", response.body))
    }

    /// Returns the time until `/v1/cluster` has satisfied the predicate on all these nodes.
    pub(crate) async fn await_view(
        &self,
        nodes: Range<usize>,
        what: &str,
        holds: impl Fn(&ClusterDocument) -> bool,
    ) -> Result<Duration, String> {
        let holds = |body: &str| serde_json::from_str(body).is_ok_and(|view| holds(&view));
        self.await_all(nodes, "GET /v1/cluster", what, holds).await
    }

    /// Returns the time until the metrics of all members have shown a health condition. Unlike `/v1/health`, metrics
    /// show only what a node has learned in the background.
    pub(crate) async fn await_condition(&self, kind: &str) -> Result<Duration, String> {
        let sample = format!("kvnode_health_condition{{kind=\"{kind}\"");
        self.await_all(self.members(), "GET /metrics", kind, |body| body.contains(&sample)).await
    }

    /// Returns the time until the metrics of all members have shown a healthy cluster.
    pub(crate) async fn await_healthy(&self) -> Result<Duration, String> {
        let is_healthy = |body: &str| body.contains("kvnode_health{verdict=\"healthy\"} 1");
        self.await_all(self.members(), "GET /metrics", "a healthy cluster", is_healthy).await
    }

    /// Polls one node until it is ready and only then the others, which keeps a long wait cheap.
    pub(crate) async fn await_all(
        &self,
        nodes: Range<usize>,
        line: &str,
        what: &str,
        holds: impl Fn(&str) -> bool,
    ) -> Result<Duration, String> {
        let began = time::now();
        let request = SimRequest::new(line);
        let mut pending = Vec::from_iter(nodes);
        let if_pending = async |node: usize| {
            let is_ready = request.send(&self.sim, node).await.is_ok_and(|response| holds(&response.body));
            (!is_ready).then_some(node)
        };
        while let Some(node) = pending.pop() {
            while if_pending(node).await.is_some() {
                if began.elapsed() >= WAIT_TIMEOUT {
                    return Err(format!("{} does not report {what} within {WAIT_TIMEOUT:?}", node_name(node)));
                }
                sleep_millis(POLL_MILLIS).await;
            }
            pending = join_all(pending.into_iter().map(&if_pending)).await.into_iter().flatten().collect();
        }
        Ok(began.elapsed())
    }
}
