//! Checks whether the addresses of nodes are free, and suggests other ports if they are not.
//!
//! An address is free if it can be bound now. `sockets` finds the holder of a taken one; for another user's process
//! only the listening address is known.

use std::fmt;

use std::io;
use std::net::{SocketAddr, SocketAddrV4, TcpListener, UdpSocket};

use infra::topology::{NodeName, TopologyNode};

use super::sockets;

/// Number of steps of 1000 to try when looking for free ports. Much higher ports are ephemeral.
const MAX_PORT_STEPS: u16 = 20;

/// An address that a node needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequiredAddress {
    pub node: NodeName,
    /// The flag that sets this port, for example `api-port`.
    pub option: &'static str,
    pub address: SocketAddrV4,
    /// Whether the port is UDP rather than TCP.
    pub udp: bool,
}

/// The socket that occupies a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PortHolder {
    pub listening: SocketAddr,
    /// The pid and name of the process, if it is visible.
    pub process: Option<(u32, String)>,
}

/// An address that a node cannot bind.
#[derive(Debug)]
pub(crate) struct PortConflict {
    pub desired: RequiredAddress,
    pub error: io::Error,
    pub holder: Option<PortHolder>,
}

impl fmt::Display for PortConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RequiredAddress { node, address, .. } = &self.desired;
        match &self.holder {
            Some(PortHolder { listening, process: Some((pid, program)) }) => {
                write!(f, "cannot start {node}: {address} is in use by pid {pid} ({program}, listening on {listening})")
            }
            Some(PortHolder { listening, process: None }) => {
                write!(
                    f,
                    "cannot start {node}: {address} is in use by another user's process, listening on {listening}"
                )
            }
            None => write!(f, "cannot start {node}: {address} cannot be bound: {}", self.error),
        }
    }
}

/// Returns a node's API, peer and gossip addresses.
#[must_use]
pub(crate) fn node_addresses(node: &TopologyNode) -> [RequiredAddress; 3] {
    [
        RequiredAddress { node: node.name.clone(), option: "api-port", address: node.api, udp: false },
        RequiredAddress { node: node.name.clone(), option: "peer-port", address: node.peer, udp: false },
        RequiredAddress { node: node.name.clone(), option: "gossip-port", address: node.gossip, udp: true },
    ]
}

/// Returns the addresses that cannot be bound now.
#[must_use]
pub(crate) fn find_conflicts(addresses: impl IntoIterator<Item = RequiredAddress>) -> Vec<PortConflict> {
    let mut conflicts = Vec::new();
    for desired in addresses {
        let bound = if desired.udp {
            UdpSocket::bind(desired.address).map(drop)
        } else {
            TcpListener::bind(desired.address).map(drop)
        };
        if let Err(error) = bound {
            let is_in_use = error.kind() == io::ErrorKind::AddrInUse;
            let socket = if is_in_use { sockets::find_conflicting_socket(desired.address, desired.udp) } else { None };
            let holder = socket.map(|socket| PortHolder { listening: socket.address, process: socket.process });
            conflicts.push(PortConflict { desired, error, holder });
        }
    }
    conflicts
}

/// Suggests `(flag, port)` replacements for the conflicting ports: the first step of 1000 that is free on all nodes.
#[must_use]
pub(crate) fn suggest_ports(nodes: &[TopologyNode], taken: &[PortConflict]) -> Option<Vec<(&'static str, u16)>> {
    let options: Vec<&str> = taken.iter().map(|conflict| conflict.desired.option).collect();
    (1..=MAX_PORT_STEPS).find_map(|step| try_port_offset(nodes, &options, step * 1000))
}

/// Shifts the ports of the given flags, such as `api-port`, by `offset`. Returns each flag with its new port, if all
/// nodes can bind the new ports.
fn try_port_offset(nodes: &[TopologyNode], flags: &[&str], offset: u16) -> Option<Vec<(&'static str, u16)>> {
    let is_set_by_flags = |required: &RequiredAddress| flags.contains(&required.option);
    let mut shifted_addresses = Vec::new();
    for mut required in nodes.iter().flat_map(node_addresses).filter(is_set_by_flags) {
        let port = required.address.port().checked_add(offset)?;
        required.address.set_port(port);
        shifted_addresses.push(required);
    }
    if !find_conflicts(shifted_addresses).is_empty() {
        return None;
    }

    // All nodes have the same ports, so the first stands for all.
    shifted_ports(nodes.first()?, flags, offset)
}

/// Returns each flag with its port shifted by `offset`, unless one overflows or collides with an unchanged port.
fn shifted_ports(node: &TopologyNode, flags: &[&str], offset: u16) -> Option<Vec<(&'static str, u16)>> {
    let (moving, unchanged): (Vec<_>, Vec<_>) =
        node_addresses(node).into_iter().partition(|required| flags.contains(&required.option));
    let mut suggestions = Vec::new();
    for required in moving {
        let port = required.address.port().checked_add(offset)?;
        if unchanged.iter().any(|other| other.address.port() == port) {
            return None;
        }
        suggestions.push((required.option, port));
    }
    Some(suggestions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_ports_are_free_on_all_nodes() {
        let node = |address: &str, ports: [u16; 3]| {
            let at = |port| format!("{address}:{port}").parse().expect("an address");
            let [api, peer, gossip] = ports.map(at);
            let (name, zone) = ("a1".parse().expect("a name"), "a".parse().expect("a name"));
            TopologyNode { name, zone, api, peer, gossip }
        };
        let taken = TcpListener::bind("127.0.0.2:0").expect("bound");
        let port = taken.local_addr().expect("bound").port();
        let desired = port.saturating_sub(1000);
        let nodes = ["127.0.0.1", "127.0.0.2"].map(|address| node(address, [desired, 1, 2]));
        let api = node_addresses(&nodes[0])[0].clone();
        let conflict = PortConflict { desired: api, error: io::ErrorKind::AddrInUse.into(), holder: None };
        let found = suggest_ports(&nodes, &[conflict]).expect("some thousand is free");
        let [("api-port", other)] = found[..] else { panic!("{found:?}") };
        assert!(
            other > port && (other - desired).is_multiple_of(1000),
            "the next one is taken on the second node: {other}"
        );
    }

    #[test]
    fn a_taken_port_names_its_holder() {
        for udp in [false, true] {
            let any: SocketAddrV4 = "127.0.0.1:0".parse().expect("an address");
            let (listener, socket) = (TcpListener::bind(any).expect("bound"), UdpSocket::bind(any).expect("bound"));
            let local = if udp { socket.local_addr() } else { listener.local_addr() };
            let Ok(SocketAddr::V4(address)) = local else { panic!("bound to IPv4") };
            let desired = RequiredAddress { node: "a1".parse().expect("a name"), option: "api-port", address, udp };
            let found = find_conflicts([desired]);
            let [PortConflict { holder: Some(PortHolder { listening, process: Some((pid, _)) }), .. }] = &found[..]
            else {
                panic!("{found:?}")
            };
            assert_eq!((*listening, *pid), (SocketAddr::V4(address), std::process::id()));
        }
    }
}
