//! Restarts running nodes one at a time, so that a quorum always remains.
//!
//! Nodes that do not serve go first. A serving node restarts only while all others serve. A restart may change a node's
//! port, so the context is updated after each one.

use std::time::Duration;

use infra::processes::ProcessHealth;
use infra::topology::TopologyNode;
use kvnode_runtime::clock;

use super::{LaunchSettings, LocalUpRun, RESTART_GRACE};
use crate::cluster::lifecycle::save_context;
use crate::context::Contexts;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::local::launch::{self, StartedNode};
use crate::provider::local::observe::{self, NodeClients};
use crate::provider::local::process::ProcessRecord;
use crate::provider::local::{bootstrap, ports};

/// Timeout for a killed process to exit. One that takes longer is blocked on a faulty device.
const KILL_GRACE: Duration = Duration::from_secs(5);
/// How long an exited process may still hold its ports. On a busy machine its threads exit one by one.
const PORTS_GRACE: Duration = Duration::from_secs(10);
/// Interval between checks that an exited process has released its ports.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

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
            if observe::probe_health(client).await == ProcessHealth::Ready {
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
        let name = node.name.as_str();
        let task = self.task(node);
        let begun = clock::monotonic_now();
        if let Some(record) = ProcessRecord::load(&dir.process_file(&node.name))? {
            match launch::stop(name, &record, RESTART_GRACE, |what| task.waiting(what)).await {
                // Killing is safe, because acknowledged writes are on disk.
                Err(launch::Error::Hangs { .. }) => launch::kill(name, &record, KILL_GRACE).await?,
                stopped => stopped?,
            }
        }

        let port_conflicts = await_ports_released(node).await;
        if !port_conflicts.is_empty() {
            return Err(CommandError::new(Exit::Partial, port_conflicts.join("\n"))
                .hint(format!("{name} is stopped; once its ports are free: kvctl cluster up")));
        }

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

/// Waits for a stopped node's ports to be released, and describes those that stay in use.
async fn await_ports_released(node: &TopologyNode) -> Vec<String> {
    let deadline = clock::monotonic_now() + PORTS_GRACE;
    loop {
        let taken = ports::find_conflicts(ports::node_addresses(node));
        if taken.is_empty() || clock::monotonic_now() >= deadline {
            return taken.iter().map(ToString::to_string).collect();
        }
        clock::sleep(POLL_INTERVAL).await;
    }
}
