//! Injects a drill's faults on hosts, and reverts them.
//!
//! A crash is SIGKILL, after which systemd is kept from restarting the node. A partition is a separate nftables table
//! that blocks only the peer and gossip ports. ssh and the API stay open, so clients see how an isolated node responds.
//! Each host first sets a timer that repairs it in case kvctl never does. No fault survives a reboot.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use infra::hosts::Host;
use infra::topology::NodeName;

use super::roll::HostsRollDriver;
use super::ssh::RemoteCommand;
use crate::drill::fault::{DrillFault, FaultInjector};
use crate::nodes::action::ActionError;

/// Timeout for injecting a fault: an ssh handshake and a few systemd calls.
const INJECT_TIMEOUT: Duration = Duration::from_secs(60);
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay from the planned end of the fault to a host's self-repair. The fault may start this much later on the slowest
/// host.
const SELF_REPAIR_MARGIN: Duration = Duration::from_secs(90);

/// Sets a timer that runs `$2` after `$1`, replacing any timer of an earlier drill.
const SET_TIMER: &str = "
PATH=$PATH:/usr/sbin:/sbin
systemctl stop kvstore-drill.timer 2>/dev/null
systemd-run --quiet --collect --unit=kvstore-drill --on-active=\"$1\" --timer-property=AccuracySec=1s \\
    sh -c \"$2\" || exit 1";
/// Kills the service and stops it at once, because systemd would restart it after 5 s.
const CRASH: &str = "
systemctl kill --signal=KILL kvnode.service && systemctl stop kvnode.service || exit 1";
const PAUSE: &str = "
systemctl kill --signal=STOP kvnode.service || exit 1";
/// Checks that `nft` is installed.
const REQUIRE_NFT: &str = "
PATH=$PATH:/usr/sbin:/sbin
command -v nft >/dev/null || { echo 'there is no nft: install the package nftables' >&2; exit 1; }";
/// Drops all traffic from or to the ports `$3` (peers, TCP) and `$4` (gossip, UDP), except on loopback.
const PARTITION: &str = "
nft -f - <<RULES || exit 1
table inet kvstore_drill
delete table inet kvstore_drill
table inet kvstore_drill {
    chain input {
        type filter hook input priority filter; policy accept;
        iif lo accept
        tcp dport $3 drop
        tcp sport $3 drop
        udp dport $4 drop
        udp sport $4 drop
    }
    chain output {
        type filter hook output priority filter; policy accept;
        oif lo accept
        tcp dport $3 drop
        tcp sport $3 drop
        udp dport $4 drop
        udp sport $4 drop
    }
}
RULES";
/// Repairs again if the timer is gone, which means that a repair (after a second Ctrl-C) raced with the injection.
const REPAIR_IF_TIMER_GONE: &str = "
systemctl is-active --quiet kvstore-drill.timer || exec sh -c \"$2\"";
/// Reverts any fault; the timer runs this script too. It cancels the timer first, so that a concurrent injection
/// notices the repair. It must not contain `${...}`, which systemd would expand.
const REPAIR: &str = "
PATH=$PATH:/usr/sbin:/sbin
systemctl stop kvstore-drill.timer 2>/dev/null
systemctl kill --signal=CONT kvnode.service 2>/dev/null
if nft list table inet kvstore_drill >/dev/null 2>&1; then nft delete table inet kvstore_drill || exit 1; fi
exec systemctl start kvnode.service";

const REPAIR_COMMAND: RemoteCommand<'static> =
    RemoteCommand { what: "be repaired", script: REPAIR, arguments: &[], input: None, limit: REPAIR_TIMEOUT };

fn fault_script(fault: DrillFault) -> String {
    match fault {
        DrillFault::Crash => [SET_TIMER, CRASH, REPAIR_IF_TIMER_GONE].concat(),
        DrillFault::Cut => [REQUIRE_NFT, SET_TIMER, PARTITION, REPAIR_IF_TIMER_GONE].concat(),
        DrillFault::Pause => [SET_TIMER, PAUSE, REPAIR_IF_TIMER_GONE].concat(),
    }
}

/// Returns the arguments of the fault script.
fn script_arguments(host: &Host, duration: Duration) -> [String; 4] {
    let repairs_itself = format!("{}s", duration.saturating_add(SELF_REPAIR_MARGIN).as_secs());
    [repairs_itself, REPAIR.to_owned(), host.node.peer.port().to_string(), host.node.gossip.port().to_string()]
}

impl HostsRollDriver {
    async fn break_one(&self, fault: DrillFault, node: &NodeName, duration: Duration) -> Result<(), ActionError> {
        let host = self.find(node.as_str())?;
        let script = fault_script(fault);
        let arguments = script_arguments(host, duration);
        let arguments = arguments.each_ref().map(String::as_str);
        let remote_command = RemoteCommand {
            what: "inject the fault",
            script: &script,
            arguments: &arguments,
            input: None,
            limit: INJECT_TIMEOUT,
        };
        // Record the node first, so that a partly injected fault is also repaired.
        self.broken.lock().insert(node.clone());
        self.ssh.run(host, &remote_command).await.map(drop).map_err(|error| ActionError::because("the drill", &error))
    }

    async fn repair_one(&self, node: &NodeName) -> Result<(), ActionError> {
        let repaired = self.ssh.run(self.find(node.as_str())?, &REPAIR_COMMAND).await;
        repaired
            .map_err(|error| ActionError::because("not repaired yet; an unreachable host repairs itself", &error))?;
        self.broken.lock().remove(node);
        Ok(())
    }
}

impl FaultInjector for HostsRollDriver {
    /// Injects the fault into `nodes` at once. The returned text is for the final report, so it includes the repair.
    async fn break_nodes(
        &self,
        fault: DrillFault,
        nodes: &[NodeName],
        duration: Duration,
    ) -> Result<String, ActionError> {
        let results = join_all(nodes.iter().map(|node| self.break_one(fault, node, duration))).await;
        results.into_iter().collect::<Result<Vec<()>, _>>()?;
        let names = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        Ok(match fault {
            DrillFault::Crash => format!("killed (SIGKILL), kept down and started again: {names}"),
            DrillFault::Pause => format!("paused (SIGSTOP) and resumed: {names}"),
            DrillFault::Cut => {
                format!("isolated from other nodes but not from clients (nftables), then reconnected: {names}")
            }
        })
    }

    async fn repair(&self) -> Result<(), ActionError> {
        let broken: BTreeSet<NodeName> = self.broken.lock().clone();
        join_all(broken.iter().map(|node| self.repair_one(node))).await.into_iter().collect()
    }
}

impl Drop for HostsRollDriver {
    /// Starts the repair on every host without waiting, as is needed after a second Ctrl-C. A host that misses it is
    /// repaired by its timer.
    fn drop(&mut self) {
        for node in std::mem::take(&mut *self.broken.lock()) {
            if let Ok(host) = self.find(node.as_str()) {
                self.ssh.spawn_detached(host, REPAIR);
            }
        }
    }
}

#[cfg(test)]
#[path = "faults_tests.rs"]
mod tests;
