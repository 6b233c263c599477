//! Brings running nodes into service: waits for full membership, forms the ring once, waits for readiness, and probes
//! each node with a quorum write and read.
//!
//! The steps are in `nodes::bootstrap`; this file orders them and shows their progress.

use futures_util::future::join_all;
use infra::topology::Topology;
use kvnode_runtime::clock;

use super::deadline::UpDeadline;
use super::lost_data::LostData;
use crate::error::CommandError;
use crate::nodes::bootstrap::{ReadinessOutcome, WaitProgress};
use crate::nodes::clients::NodeClients;
use crate::nodes::daemon::StartedNode;
use crate::session::Session;
use crate::state::ClusterDir;
use crate::ui::progress::{ProgressDisplay, ProgressTask};

/// Brings a cluster's running nodes into service.
pub(crate) struct ClusterStartup<'a> {
    pub(crate) progress: &'a ProgressDisplay,
    pub(crate) topology: &'a Topology,
    pub(crate) clients: &'a NodeClients,
    pub(crate) deadline: &'a UpDeadline,
    /// Whether a new ring waits for a restore.
    pub(crate) starts_closed: bool,
}

impl ClusterStartup<'_> {
    /// Runs all steps. Unless the ring is already `formed`, forms it and then calls `on_formed`.
    pub(crate) async fn run(
        &self,
        started: &mut [StartedNode],
        formed: bool,
        on_formed: impl FnOnce() -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let clients = self.clients;
        let task = self.progress.task("members");
        self.deadline.wait(started, &task).all_see_all(clients).await.inspect_err(|_| task.failed(""))?;
        task.done("each node sees all others");

        if !formed {
            self.form_ring(started).await?;
            on_formed()?;
        }

        let task = self.progress.task("ready");
        self.await_ready(started, &task).await.inspect_err(|_| task.failed(""))?;
        task.done("every node");

        let task = self.progress.task("probe");
        self.deadline.wait(started, &task).probe(clients).await.inspect_err(|_| task.failed(""))?;
        task.done("a quorum write and read through each node");
        Ok(())
    }

    /// Waits until every node is ready. A rebuild may take any time while it progresses; one that stalls ends the wait.
    pub(crate) async fn await_ready(
        &self,
        started: &mut [StartedNode],
        task: &ProgressTask,
    ) -> Result<(), CommandError> {
        loop {
            let outcome = self.deadline.wait(started, task).ready_or_rebuilding(self.clients).await?;
            if outcome != ReadinessOutcome::Rebuilding {
                return Ok(());
            }
            self.deadline.renew(clock::monotonic_now());
        }
    }

    /// Forms the ring of a cluster again if all of `nodes` have lost it, and the operator has asked for that.
    ///
    /// A node that was started without its data has a new store, so only its response shows the loss.
    pub(crate) async fn reform_ring_if_lost(
        &self,
        session: &Session,
        dir: &ClusterDir,
        nodes: &NodeClients,
    ) -> Result<(), CommandError> {
        let views = join_all(nodes.all().map(|(_, client)| client.cluster())).await;
        // A node without a ring reports epoch 0. A node that does not respond may still have the ring.
        let is_ring_lost = views.iter().all(|view| view.as_ref().is_ok_and(|view| view.epoch == 0));
        if !is_ring_lost {
            return Ok(());
        }
        LostData::new(dir, "every node is running with an empty store, and refuses requests")
            .require_consent(session)?;
        let no_child_processes: &mut [StartedNode] = &mut [];
        self.form_ring(no_child_processes).await
    }

    async fn form_ring(&self, started: &mut [StartedNode]) -> Result<(), CommandError> {
        let task = self.progress.task("ring");
        let formed =
            self.deadline.wait(started, &task).form_ring(self.topology, self.clients, self.starts_closed).await;
        let formed = formed.inspect_err(|_| task.failed("was not formed"))?;
        task.done(&ring_line(formed.epoch, self.topology));
        Ok(())
    }
}

fn ring_line(epoch: u64, topology: &Topology) -> String {
    let draft = topology.draft();
    let spread = if topology.zone_count() >= usize::from(draft.replicas) { ", each in another zone" } else { "" };
    format!("epoch {epoch}, {} partitions × {} replicas{spread}", draft.partitions, draft.replicas)
}

impl WaitProgress for ProgressTask {
    fn waiting(&self, what: &str) {
        Self::waiting(self, what);
    }
}
