//! Breaks nodes on hosts for a drill, and repairs them.
//!
//! A crash is SIGKILL, and systemd is kept from starting the node again. A cut is a table of nftables of its own, for
//! the ports between nodes alone: ssh and the API stay, so that clients see what a cut-off node answers. Before a host
//! is broken it sets itself a timer that repairs it, should nobody come back. Nothing of a drill outlives a reboot.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use infra::hosts::Host;
use infra::topology::NodeName;

use super::roll::Machines;
use super::ssh::RemoteCommand;
use crate::drill::fault::{Breaking, Fault};
use crate::rolling::driver::Failed;

/// Longest time for breaking a host: a greeting and some calls of systemd.
const BREAK_LIMIT: Duration = Duration::from_secs(60);
/// Longest time for repairing one.
const REPAIR_LIMIT: Duration = Duration::from_secs(60);
/// How long after the drill's time a host repairs itself: the slowest host may have been broken so much later.
const SPARE: Duration = Duration::from_secs(90);

/// Sets the timer: after `$1` the host does `$2`. One that an earlier drill left is replaced.
const SET_TIMER: &str = "
PATH=$PATH:/usr/sbin:/sbin
systemctl stop kvstore-drill.timer 2>/dev/null
systemd-run --quiet --collect --unit=kvstore-drill --on-active=\"$1\" --timer-property=AccuracySec=1s \\
    sh -c \"$2\" || exit 1";
/// Stopped at once after it was killed: systemd would start it again after 5 s.
const CRASH: &str = "
systemctl kill --signal=KILL kvnode.service && systemctl stop kvnode.service || exit 1";
/// What has to be there for a cut.
const NEEDS: &str = "
PATH=$PATH:/usr/sbin:/sbin
command -v nft >/dev/null || { echo 'there is no nft: install the package nftables' >&2; exit 1; }";
/// Nothing in or out by the ports `$3` (peers, TCP) and `$4` (gossip, UDP), whichever side they are of.
const CUT: &str = "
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
/// A host that was repaired while it was being broken (a second Ctrl-C) has no timer any more: it is repaired once more.
const UNLESS_REPAIRED: &str = "
systemctl is-active --quiet kvstore-drill.timer || exec sh -c \"$2\"";
/// Repairs either fault, and calls the timer off first, by which one that is still being broken learns of it. The timer
/// itself does the same. systemd would replace names in braces here: there are none.
const REPAIR: &str = "
PATH=$PATH:/usr/sbin:/sbin
systemctl stop kvstore-drill.timer 2>/dev/null
if nft list table inet kvstore_drill >/dev/null 2>&1; then nft delete table inet kvstore_drill || exit 1; fi
exec systemctl start kvnode.service";

const REPAIRING: RemoteCommand<'static> =
    RemoteCommand { what: "be repaired", script: REPAIR, arguments: &[], input: None, limit: REPAIR_LIMIT };

fn script(fault: Fault) -> String {
    match fault {
        Fault::Crash => [SET_TIMER, CRASH, UNLESS_REPAIRED].concat(),
        Fault::Cut => [NEEDS, SET_TIMER, CUT, UNLESS_REPAIRED].concat(),
    }
}

/// Its arguments on a host that shall be broken for so long.
fn arguments(host: &Host, lasts: Duration) -> [String; 4] {
    let repairs_itself = format!("{}s", lasts.saturating_add(SPARE).as_secs());
    [repairs_itself, REPAIR.to_owned(), host.node.peer.port().to_string(), host.node.gossip.port().to_string()]
}

impl Machines {
    async fn break_one(&self, fault: Fault, node: &NodeName, lasts: Duration) -> Result<(), Failed> {
        let host = self.find(node.as_str())?;
        let (script, arguments) = (script(fault), arguments(host, lasts));
        let arguments = arguments.each_ref().map(String::as_str);
        let remote_command = RemoteCommand {
            what: "be broken",
            script: &script,
            arguments: &arguments,
            input: None,
            limit: BREAK_LIMIT,
        };
        // Written down before it is so: what may be broken is repaired.
        self.broken.lock().insert(node.clone());
        self.ssh.run(host, &remote_command).await.map(drop).map_err(|error| Failed::because("the drill", &error))
    }

    async fn repair_one(&self, node: &NodeName) -> Result<(), Failed> {
        let repaired = self.ssh.run(self.find(node.as_str())?, &REPAIRING).await;
        repaired.map_err(|error| Failed::because("not repaired yet; an unreachable host repairs itself", &error))?;
        self.broken.lock().remove(node);
        Ok(())
    }
}

impl Breaking for Machines {
    async fn break_nodes(&self, fault: Fault, nodes: &[NodeName], lasts: Duration) -> Result<String, Failed> {
        let all = join_all(nodes.iter().map(|node| self.break_one(fault, node, lasts))).await;
        all.into_iter().collect::<Result<Vec<()>, _>>()?;
        let names = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        Ok(match fault {
            Fault::Crash => format!("killed (SIGKILL), kept down and started again: {names}"),
            Fault::Cut => {
                format!("isolated from other nodes but not from clients (nftables), then reconnected: {names}")
            }
        })
    }

    async fn repair(&self) -> Result<(), Failed> {
        let broken: BTreeSet<NodeName> = self.broken.lock().clone();
        join_all(broken.iter().map(|node| self.repair_one(node))).await.into_iter().collect()
    }
}

impl Drop for Machines {
    /// The way out of a second Ctrl-C: nothing can be awaited any more, but every host is told. One that does not hear
    /// it has its timer.
    fn drop(&mut self) {
        for node in std::mem::take(&mut *self.broken.lock()) {
            if let Ok(host) = self.find(node.as_str()) {
                self.ssh.tell(host, REPAIR);
            }
        }
    }
}

#[cfg(test)]
#[path = "breaking_tests.rs"]
mod tests;
