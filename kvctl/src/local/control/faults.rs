//! Injects a drill's faults into local nodes, and reverts them.
//!
//! A crash is SIGKILL. A firewall cannot partition local nodes, because all loopback traffic has the same source
//! address. SIGSTOP is used instead: the node's connections stay open and silent, as with a pulled cable, and it later
//! resumes with its state. Unlike in a real partition, the node does no work meanwhile.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use infra::topology::NodeName;
use nix::sys::signal::Signal;

use super::launch;
use super::resume_guard::ResumeGuard;
use super::roll::LocalRollDriver;
use crate::drill::fault::{DrillFault, FaultInjector};
use crate::nodes::action::ActionError;
use crate::nodes::daemon::StartedNode;
use crate::nodes::process::{self, ProcessRecord};

impl LocalRollDriver {
    /// Marks each node as broken and signals it. Returns the signalled processes, or fails at the first stopped node.
    fn signal(&self, signal: Signal, nodes: &[NodeName]) -> Result<Vec<(NodeName, ProcessRecord)>, ActionError> {
        let mut signalled = Vec::new();
        for node in nodes {
            let record = process::find_for_node(self.dir(), node);
            let record = record.ok_or_else(|| ActionError { reason: format!("{node} is not running") })?;
            // Record the node first, so that it is repaired even if signalling fails.
            self.broken.lock().insert(node.clone());
            record
                .signal(signal)
                .map_err(|error| ActionError::because(&format!("cannot send a signal to {node}"), &error))?;
            signalled.push((node.clone(), record));
        }
        Ok(signalled)
    }

    /// Kills all the nodes first, then waits until they have exited.
    async fn kill_nodes(&self, nodes: &[NodeName]) -> Result<(), ActionError> {
        let killed = self.signal(Signal::SIGKILL, nodes)?;
        // `launch::kill` is used to wait for each exit. The second SIGKILL that it sends is harmless.
        let exits = killed.iter().map(|(node, record)| launch::kill(node.as_str(), record, launch::KILL_GRACE));
        for exit in join_all(exits).await {
            exit.map_err(|error| ActionError::because("a node is still running after SIGKILL", &error))?;
        }
        Ok(())
    }

    /// Sends SIGSTOP to the nodes. `duration` is the planned length of the pause.
    fn pause_nodes(&self, nodes: &[NodeName], duration: Duration) -> Result<(), ActionError> {
        // The guard is a `timeout` process that resumes the nodes if kvctl dies, so it starts first.
        let pids = nodes.iter().filter_map(|node| Some(process::find_for_node(self.dir(), node)?.pid));
        let guard = ResumeGuard::start(pids, duration)
            .map_err(|error| ActionError::because("nothing was paused: cannot run `timeout`", &error))?;
        self.resume_guards.lock().push(guard);
        self.signal(Signal::SIGSTOP, nodes)?;
        Ok(())
    }

    /// Resumes a paused node, or starts a killed one, which has no process.
    async fn repair_one(&self, node: &NodeName) -> Result<(), ActionError> {
        self.start_or_resume(node).await?;
        self.broken.lock().remove(node);
        Ok(())
    }
}

impl FaultInjector for LocalRollDriver {
    /// Kills or pauses the nodes. The returned text is for the final report, so it includes the repair.
    async fn break_nodes(
        &self,
        fault: DrillFault,
        nodes: &[NodeName],
        duration: Duration,
    ) -> Result<String, ActionError> {
        let names = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        match fault {
            DrillFault::Crash => {
                self.kill_nodes(nodes).await?;
                Ok(format!("killed (SIGKILL) and started again: {names}"))
            }
            DrillFault::Cut | DrillFault::Pause => {
                self.pause_nodes(nodes, duration)?;
                Ok(format!("paused (SIGSTOP) and resumed: {names}"))
            }
        }
    }

    async fn repair(&self) -> Result<(), ActionError> {
        self.resume_guards.lock().clear();
        let broken: BTreeSet<NodeName> = self.broken.lock().clone();
        join_all(broken.iter().map(|node| self.repair_one(node))).await.into_iter().collect()
    }
}

impl Drop for LocalRollDriver {
    /// Resumes or restarts the faulted nodes without waiting, as is needed after a second Ctrl-C.
    fn drop(&mut self) {
        // A destructor cannot return errors. If a node stays down, the next `cluster up` starts it.
        for name in std::mem::take(&mut *self.broken.lock()) {
            if let Some(record) = process::find_for_node(self.dir(), &name) {
                record.signal(Signal::SIGCONT).ok();
            } else if let Ok((node, launch)) = self.saved_launch(&name) {
                StartedNode::start(&launch.program, node, self.dir(), launch.arguments).ok();
            }
        }
    }
}
