//! Restarts running nodes one at a time, so that a quorum always remains.
//!
//! Nodes that do not serve go first. A serving node restarts only while all others serve. A restart may change a node's
//! port, so the context is updated after each one.

use infra::processes::ProcessHealth;
use infra::topology::TopologyNode;
use kvnode_runtime::clock;

use super::{LaunchSettings, LocalUpRun, RESTART_GRACE};
use crate::context::Contexts;
use crate::error::CommandError;
use crate::lifecycle::save_context;
use crate::local::control::launch;
use crate::nodes::bootstrap;
use crate::nodes::clients;
use crate::nodes::clients::NodeClients;
use crate::nodes::daemon::StartedNode;

impl LocalUpRun<'_> {
    /// Restarts `nodes` one at a time, beginning with those that do not serve.
    pub(super) async fn restart(
        &self,
        nodes: Vec<&TopologyNode>,
        settings: &LaunchSettings<'_>,
        clients: &mut NodeClients,
        started: &mut Vec<StartedNode>,
    ) -> Result<(), CommandError> {
        if !nodes.is_empty() {
            // A running node whose files were deleted may hold the last copy of its data, which a restart would
            // destroy.
            bootstrap::refuse_lost_files(clients).await?;
        }

        let mut serving = Vec::new();
        for node in nodes {
            let client = clients.of(&node.name).expect("invariant: every node of the topology has a client");
            if clients::probe_health(client).await == ProcessHealth::Ready {
                serving.push(node);
            } else {
                self.restart_one(node, settings, clients, started).await?;
            }
        }

        for node in serving {
            self.await_all_ready(node, clients, started).await?;
            self.restart_one(node, settings, clients, started).await?;
        }
        Ok(())
    }

    /// Waits until every node serves and sees all others, so that `node` can be stopped safely.
    async fn await_all_ready(
        &self,
        node: &TopologyNode,
        clients: &NodeClients,
        started: &mut [StartedNode],
    ) -> Result<(), CommandError> {
        let task = self.progress.task(format!("before {}", node.name));
        self.deadline.wait(started, &task).all_see_all(clients).await.inspect_err(|_| task.failed(""))?;
        self.startup(clients).await_ready(started, &task).await.inspect_err(|_| task.failed(""))?;
        task.done("all nodes are ready");
        Ok(())
    }

    /// Stops the node, starts it again and waits until it responds. The new process is added to `started`.
    async fn restart_one(
        &self,
        node: &TopologyNode,
        settings: &LaunchSettings<'_>,
        clients: &mut NodeClients,
        started: &mut Vec<StartedNode>,
    ) -> Result<(), CommandError> {
        let dir = &self.target.dir;
        let task = self.task(node);
        let begun = clock::monotonic_now();
        launch::stop_for_restart(node, dir, RESTART_GRACE, |what| task.waiting(what)).await?;

        started.push(self.start(node, settings)?);
        // The restart may have changed the node's API port.
        clients.renew(dir, node)?;
        self.await_response(node, clients, started, &task, begun).await?;
        self.update_context()
    }

    /// Updates the cluster's context, if it has one, with the current API endpoints.
    fn update_context(&self) -> Result<(), CommandError> {
        let name = self.target.dir.cluster().as_str();
        let current = save_context::local_context(&self.target.dir, &self.target.topology);
        Contexts::update(&self.session.settings.state_dir, |contexts| {
            if contexts.has_own(name, &current.provider) {
                contexts.insert_own(name, current)?;
            }
            Ok(())
        })
    }
}
