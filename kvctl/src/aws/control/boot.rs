//! The first boot of an instance: reading its state, and running it again.
//!
//! The SSM agent is preferred, because it knows whether the script is still running. Without an agent, the console
//! output and a reboot are used instead. `aws::nodes::boot` decides when to poll and what to report.

use std::collections::BTreeMap;
use std::slice::from_ref;
use std::time::Duration;

use infra::apply::ApplyClock;
use infra::topology::NodeName;
use infra::user_data::boot::{self, BootState};

use super::clock::RunClock;
use super::instances::{InstanceError, InstanceList};

/// Longest wait for a rebooted instance to run the script: EC2 forces a reset after four minutes.
const REBOOT_TIMEOUT: Duration = Duration::from_secs(6 * 60);
/// Interval between reads of the console during a reboot.
const CONSOLE_POLL: Duration = Duration::from_secs(5);

impl InstanceList<'_> {
    /// The id of a node's instance; none if it has none.
    #[must_use]
    pub(crate) fn id(&self, node: &NodeName) -> Option<&str> {
        self.ids.get(node)?.as_deref()
    }

    async fn console(&self, node: &NodeName) -> Option<String> {
        self.cloud.clients().console_output(self.id(node)?).await.ok()
    }

    /// The state of a node's first boot; none if neither the agent nor the console can be read.
    pub(crate) async fn boot(&self, node: &NodeName) -> Option<BootState> {
        let console = self.console(node).await.map(|output| BootState::of_console(&output));
        // A completed boot stays completed, and the console is cheaper than a command.
        if console == Some(BootState::Done) {
            return console;
        }
        self.agents().boot(node).await.ok().or(console)
    }

    /// The boot log as the console shows it; empty if it shows none.
    pub(crate) async fn console_log(&self, node: &NodeName) -> String {
        boot::lines_of_console(&self.console(node).await.unwrap_or_default())
    }

    /// Runs `user_data` on a node whose first boot failed, and returns once it has started.
    ///
    /// An instance without an agent is rebooted instead, and then runs the script that it was launched with.
    ///
    /// # Errors
    /// The script could not be started.
    pub(crate) async fn boot_again(&self, node: &NodeName, user_data: &str) -> Result<(), InstanceError> {
        // `with_agent_retries` works on a list of nodes, which here has one element. So `started` is never `None`.
        let start =
            async |_: &[NodeName]| BTreeMap::from([(node.clone(), self.agents().boot_again(node, user_data).await)]);
        let started = self.with_agent_retries(from_ref(node), start).await.remove(node);
        let error = match started {
            Some(Ok(())) | None => return Ok(()),
            Some(Err(error)) => InstanceError::from(&error),
        };

        match self.id(node) {
            Some(id) if error.agentless => self.reboot(id).await,
            _ => Err(error),
        }
    }

    /// Reboots the instance, and waits until its console shows a new boot. Until then the console ends with the old
    /// failure, which the caller would mistake for a new one.
    async fn reboot(&self, id: &str) -> Result<(), InstanceError> {
        let clients = self.cloud.clients();
        let read_state = async || clients.console_output(id).await.map(|output| BootState::of_console(&output));
        let before = read_state().await.map_err(|failure| InstanceError::from(&failure))?;
        let clock = RunClock::start(self.time_scale);
        clients.reboot(id).await.map_err(|failure| InstanceError::from(&failure))?;
        while clock.now() < REBOOT_TIMEOUT {
            clock.sleep(CONSOLE_POLL).await;
            let is_new_boot = |current: BootState| current != before && current != BootState::NotStarted;
            if read_state().await.is_ok_and(is_new_boot) {
                return Ok(());
            }
        }
        let why =
            format!("{id} has no SSM agent and was rebooted, but its console output does not show a new boot yet");
        Err(InstanceError { why, agentless: true })
    }
}
