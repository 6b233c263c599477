//! Observes a local cluster for `verify`: its processes, the sockets of this machine, and the responses of its ports.
//!
//! `infra::verify::local` does the checks.

use std::collections::BTreeSet;

use infra::processes::{ObservedProcess, ProcessHealth};
use infra::topology::{Topology, TopologyNode};
use infra::verify::local::{self, LocalMachineSnapshot, LocalNodeState, NodeListener};

use crate::local::control::{launch, observe, sockets, unauthenticated};
use crate::state::{ClusterDir, LocalClusterState};

/// Observes the cluster once. Connects to its ports only if `probe` is set.
pub(super) async fn observe(
    dir: &ClusterDir,
    saved: &LocalClusterState,
    topology: &Topology,
    probe: bool,
) -> LocalMachineSnapshot {
    let observation = observe::observe_nodes(dir, saved, topology, launch::MachineResources::observe()).await;
    let nodes = topology.nodes().iter().map(|node| {
        let (pid, state) = pid_and_state(observation.nodes.get(&node.name));
        local::VerifiedNode { name: node.name.to_string(), sockets: expected_sockets(node), pid, state }
    });
    let addresses: BTreeSet<_> =
        topology.nodes().iter().flat_map(expected_sockets).map(|(_, address)| *address.ip()).collect();
    LocalMachineSnapshot {
        nodes: nodes.collect(),
        sockets: sockets::list_bound_sockets(&addresses).map_err(|error| error.to_string()),
        dials: if probe { Some(unauthenticated::probe_all_nodes(dir, topology).await) } else { None },
    }
}

fn expected_sockets(node: &TopologyNode) -> Vec<(NodeListener, std::net::SocketAddrV4)> {
    vec![(NodeListener::Api, node.api), (NodeListener::Peer, node.peer), (NodeListener::Gossip, node.gossip)]
}

fn pid_and_state(observed: Option<&ObservedProcess>) -> (Option<u32>, LocalNodeState) {
    match observed {
        None
        | Some(
            ObservedProcess::Absent
            | ObservedProcess::Stopped
            | ObservedProcess::Died { .. }
            | ObservedProcess::ForeignPid { .. },
        ) => (None, LocalNodeState::Down),
        Some(ObservedProcess::NotSeen { why }) => (None, LocalNodeState::Unknown(why.clone())),
        Some(ObservedProcess::Unrecorded { pid }) => {
            (Some(*pid), LocalNodeState::NotReady(format!("it runs as pid {pid}, which kvctl has no record of")))
        }
        Some(ObservedProcess::Running { pid, health, .. }) => {
            let state = match health {
                ProcessHealth::Ready => LocalNodeState::Ready,
                ProcessHealth::NotReady { why } | ProcessHealth::Failing { why } => {
                    LocalNodeState::NotReady(why.clone())
                }
                ProcessHealth::Silent => LocalNodeState::NotReady("it does not answer".to_owned()),
            };
            (Some(*pid), state)
        }
    }
}
