//! The table of checks for a local cluster, and their implementations.
//!
//! A node that is down is reported once, for its missing sockets. The probe and readiness checks skip it.

use std::net::SocketAddrV4;

use super::{
    BoundSocket, LocalCheck, LocalMachineSnapshot, LocalNodeState, NodeListener, PortProbe, PortProbeOutcome,
    PortProbeResult, VerifiedNode, as_ipv4, finding,
};
use crate::verify::check::Topic;
use crate::verify::defects::MachineDefect;
use crate::verify::explanation::Explanation;
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, Severity, Witness};

/// The daemon's process name. Other local clusters may use the same addresses with different ports.
const DAEMON_PROCESS_NAME: &str = "kvnode";

pub(super) const CHECKS: &[LocalCheck] = &[
    LocalCheck {
        explanation: Explanation {
            id: "KV-LOCAL-001",
            topic: Topic::Reachability,
            severity: Severity::High,
            title: "every node listens on its API, peer and gossip ports",
            rationale: "A node that is not listening serves no requests, and while it is down one more failure may \
                stop writes.",
            fix: "start it: kvctl cluster up",
            example: "HIGH  KV-LOCAL-001  b1 does not listen at tcp 127.0.2.1:8080",
        },
        needs_probes: false,
        find: check_listening,
    },
    LocalCheck {
        explanation: Explanation {
            id: "KV-LOCAL-002",
            topic: Topic::Reachability,
            severity: Severity::High,
            title: "the nodes' addresses belong to the nodes' own processes",
            rationale: "Another process on a node's address receives its clients' requests and prevents the node from \
                starting.",
            fix: "stop that process, or choose other ports: kvctl cluster up --api-port NUMBER",
            example: "HIGH  KV-LOCAL-002  tcp 127.0.2.1:8080 of b1 is held by pid 4121 (python3)",
        },
        needs_probes: false,
        find: check_socket_owners,
    },
    LocalCheck {
        explanation: Explanation {
            id: "KV-LOCAL-003",
            topic: Topic::Reachability,
            severity: Severity::Medium,
            title: "only kvstore nodes listen on the nodes' addresses",
            rationale: "Each zone's addresses are reserved for nodes of this or another local cluster; any other \
                listener there is unexpected.",
            fix: "stop the process that listens there",
            example: "MEDIUM  KV-LOCAL-003  pid 4121 (python3) listens at tcp 127.0.1.1:9000",
        },
        needs_probes: false,
        find: check_foreign_listeners,
    },
    LocalCheck {
        explanation: Explanation {
            id: "KV-LOCAL-004",
            topic: Topic::Reachability,
            severity: Severity::High,
            title: "no process listens on the nodes' ports on a wildcard address",
            rationale: "A socket on 0.0.0.0 or :: accepts traffic from any network, including traffic meant for the nodes.",
            fix: "stop that process, or bind it to a single address",
            example: "HIGH  KV-LOCAL-004  pid 4121 (python3) listens on all addresses at tcp port 7946",
        },
        needs_probes: false,
        find: check_wildcard_listeners,
    },
    LocalCheck {
        explanation: Explanation {
            id: "KV-LOCAL-005",
            topic: Topic::Reachability,
            severity: Severity::High,
            title: "each node's API uses TLS with a certificate from the cluster's CA",
            rationale: "Clients trust only the cluster's CA, and cannot use a node without a valid certificate.",
            fix: "see: kvctl certs show, kvctl logs; renew: kvctl certs renew",
            example: "HIGH  KV-LOCAL-005  the API of b1 does not answer over TLS (certificate expired)",
        },
        needs_probes: true,
        find: |reported, machine, sockets| check_probes(reported, machine, sockets, &[PortProbe::ApiOverTls]),
    },
    LocalCheck {
        explanation: Explanation {
            id: "KV-LOCAL-006",
            topic: Topic::Reachability,
            severity: Severity::Critical,
            title: "no API responds in plain text",
            rationale: "Anyone on the network path could read tokens and values.",
            fix: "stop the node and check its configuration: kvctl logs",
            example: "CRITICAL  KV-LOCAL-006  the API of b1 answers in plain text",
        },
        needs_probes: true,
        find: |reported, machine, sockets| check_probes(reported, machine, sockets, &[PortProbe::ApiInPlainText]),
    },
    LocalCheck {
        explanation: Explanation {
            id: "KV-LOCAL-007",
            topic: Topic::Reachability,
            severity: Severity::Critical,
            title: "peer ports require a certificate from the cluster's CA",
            rationale: "Peers read and write every key without a token; the certificate is all that guards that port.",
            fix: "stop the node and check its configuration: kvctl logs",
            example: "CRITICAL  KV-LOCAL-007  the peer port of b1 serves an unauthenticated client over TLS without a certificate",
        },
        needs_probes: true,
        find: |reported, machine, sockets| {
            let probes = [PortProbe::PeerInPlainText, PortProbe::PeerWithoutCertificate];
            check_probes(reported, machine, sockets, &probes)
        },
    },
    LocalCheck {
        explanation: Explanation {
            id: "KV-LOCAL-008",
            topic: Topic::Reachability,
            severity: Severity::High,
            title: "gossip ignores packets that are not encrypted with the cluster's key",
            rationale: "Anyone who can send valid gossip can declare nodes dead, so packets without the key must be ignored.",
            fix: "stop the node and check its configuration: kvctl logs",
            example: "HIGH  KV-LOCAL-008  the gossip port of b1 answers an unencrypted datagram",
        },
        needs_probes: true,
        find: |reported, machine, sockets| check_probes(reported, machine, sockets, &[PortProbe::GossipWithoutKey]),
    },
    LocalCheck {
        explanation: Explanation {
            id: "KV-LOCAL-009",
            topic: Topic::Cluster,
            severity: Severity::High,
            title: "every node that listens is ready",
            rationale: "The replicas on a node that is running but not ready are unavailable.",
            fix: "to find the cause: kvctl cluster status, kvctl logs",
            example: "HIGH  KV-LOCAL-009  b1 is not ready: ring failed: none yet",
        },
        needs_probes: false,
        find: check_readiness,
    },
];

/// Returns the node's addresses on which no socket listens.
fn unbound_addresses(node: &VerifiedNode, sockets: &[BoundSocket]) -> Vec<(NodeListener, SocketAddrV4)> {
    let absent = node.sockets.iter().filter(|(service, address)| {
        // A wildcard socket counts as listening. It is reported separately, and explains why the node cannot bind.
        !sockets.iter().any(|socket| socket.receives(*address, service.is_udp()))
    });
    absent.copied().collect()
}

fn check_listening(explanation: &Explanation, machine: &LocalMachineSnapshot, sockets: &[BoundSocket]) -> Vec<Finding> {
    let find = |node: &VerifiedNode| {
        let absent = unbound_addresses(node, sockets);
        let defect = MachineDefect::NotListening { node: &node.name, sockets: &absent };
        let extent = Extent::of_values(absent.iter().map(|(service, _)| format!("a closed {} port", service.name())));
        (!absent.is_empty()).then(|| Finding { extent, ..finding(explanation, &node.name, &defect) })
    };
    machine.nodes.iter().filter_map(find).collect()
}

/// Reports the sockets on a node's ports that are not known to belong to the node's process.
fn check_socket_owners(
    explanation: &Explanation,
    machine: &LocalMachineSnapshot,
    sockets: &[BoundSocket],
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in &machine.nodes {
        for (service, address) in &node.sockets {
            let is_bound_there =
                |socket: &&BoundSocket| socket.is_at(*address) && socket.receives(*address, service.is_udp());
            for socket in sockets.iter().filter(is_bound_there) {
                let holder_pid = socket.process.as_ref().map(|(pid, _)| *pid);
                let is_held_by_node = holder_pid.is_some() && holder_pid == node.pid;
                if is_held_by_node {
                    continue;
                }

                let place = format!("{} {address}", socket.protocol());
                let subject = format!("{}/{}", node.name, service.name());
                // A socket whose process is not visible may still belong to the running node.
                let defect = match holder_pid {
                    None if node.pid.is_some() => MachineDefect::HolderUnknown { place: &place },
                    _ => MachineDefect::Held { node: &node.name, place: &place, socket },
                };
                let base = finding(explanation, &subject, &defect);
                findings.push(Finding { because: vec![place], extent: program_extent(socket), ..base });
            }
        }
    }

    findings
}

/// Reports other programs that listen on a node's address.
fn check_foreign_listeners(
    explanation: &Explanation,
    machine: &LocalMachineSnapshot,
    sockets: &[BoundSocket],
) -> Vec<Finding> {
    let node_sockets: Vec<_> = machine.nodes.iter().flat_map(|node| &node.sockets).collect();
    let finding_if_foreign = |socket: &BoundSocket| {
        let is_on_node_address = node_sockets.iter().any(|(_, address)| socket.is_at(*address));
        let is_on_node_port = node_sockets.iter().any(|(service, address)| socket.receives(*address, service.is_udp()));
        let is_kvnode = socket.process.as_ref().is_some_and(|(_, program)| program == DAEMON_PROCESS_NAME);
        // A socket on one of a node's own ports is left to `check_socket_owners`.
        let is_foreign_listener = is_on_node_address && !is_on_node_port && !is_kvnode;
        if !is_foreign_listener {
            return None;
        }
        let place = format!("{} {}", socket.protocol(), socket.address);
        let defect = MachineDefect::OtherListener { place: &place, socket };
        let witness = Some(witness(socket, socket.address.ip().to_string()));
        Some(Finding {
            witness,
            because: vec![place.clone()],
            extent: program_extent(socket),
            ..finding(explanation, &place, &defect)
        })
    };
    sockets.iter().filter_map(finding_if_foreign).collect()
}

/// Reports sockets that listen on all addresses at a port that belongs to a node.
fn check_wildcard_listeners(
    explanation: &Explanation,
    machine: &LocalMachineSnapshot,
    sockets: &[BoundSocket],
) -> Vec<Finding> {
    let mut found = Vec::new();
    for socket in sockets.iter().filter(|socket| socket.is_wildcard()) {
        let desired = machine.nodes.iter().flat_map(|node| &node.sockets);
        let Some((_, address)) = desired.copied().find(|(service, at)| socket.receives(*at, service.is_udp())) else {
            continue;
        };
        let place = format!("{} port {}", socket.protocol(), socket.address.port());
        let defect = MachineDefect::Everywhere { place: &place, socket };
        let witness = Some(witness(socket, address.ip().to_string()));
        let because = vec![format!("{} {}", socket.protocol(), socket.address)];
        found.push(Finding {
            witness,
            because,
            extent: program_extent(socket),
            ..finding(explanation, &place, &defect)
        });
    }
    found
}

/// Names the socket's program, so that a baseline accepts no other in its place.
fn program_extent(socket: &BoundSocket) -> Extent {
    Extent::of_values([socket.process.as_ref().map_or("another user's program", |(_, program)| program)])
}

/// Returns a packet from this machine that the socket would receive.
fn witness(socket: &BoundSocket, destination: String) -> Witness {
    const SAMPLE_CLIENT_PORT: u16 = 40_000;

    // An IPv6 wildcard socket also receives IPv4.
    let is_ipv6 = destination.contains(':') && as_ipv4(socket.address.ip()).is_none();
    let source = if is_ipv6 { "::1" } else { "127.0.0.1" };
    Witness {
        protocol: socket.protocol().to_owned(),
        source: source.to_owned(),
        source_port: SAMPLE_CLIENT_PORT,
        destination,
        destination_port: socket.address.port(),
        passes: true,
        arrives: None,
        stopped_by: None,
        packet: None,
    }
}

/// Whether all of a node's ports are bound. Probes and readiness are checked only then.
fn all_ports_bound(node: &VerifiedNode, sockets: &[BoundSocket]) -> bool {
    unbound_addresses(node, sockets).is_empty()
}

/// Reports each of the `probes` whose outcome on a running node is wrong or missing.
fn check_probes(
    explanation: &Explanation,
    machine: &LocalMachineSnapshot,
    sockets: &[BoundSocket],
    probes: &[PortProbe],
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for node in machine.nodes.iter().filter(|node| all_ports_bound(node, sockets)) {
        for probe in probes {
            let subject = format!("{}/{}", node.name, probe.service().name());
            let is_this_probe = |result: &&PortProbeResult| result.node == node.name && result.probe == *probe;
            let outcome = machine.dials.iter().flatten().find(is_this_probe).map(|result| &result.answer);

            if let Some(defect) = probe_defect(node.name.as_str(), *probe, outcome) {
                findings.push(finding(explanation, &subject, &defect));
            }
        }
    }

    findings
}

/// Returns what is wrong with the outcome of a probe, if anything. `outcome` is `None` if the probe was not made.
fn probe_defect<'a>(
    node: &'a str,
    probe: PortProbe,
    outcome: Option<&'a PortProbeOutcome>,
) -> Option<MachineDefect<'a>> {
    // A node must serve TLS on its API port, and must refuse every other probe.
    let must_serve = probe == PortProbe::ApiOverTls;
    let defect = match outcome {
        None => MachineDefect::NotProbed { node, probe },
        Some(PortProbeOutcome::Failed(why)) => MachineDefect::ProbeFailed { node, probe, why },
        Some(PortProbeOutcome::Refused(how)) if must_serve => MachineDefect::Refuses { node, probe, how },
        Some(PortProbeOutcome::Served) if !must_serve => MachineDefect::Serves { node, probe },
        Some(PortProbeOutcome::Refused(_) | PortProbeOutcome::Served) => return None,
    };
    Some(defect)
}

fn check_readiness(explanation: &Explanation, machine: &LocalMachineSnapshot, sockets: &[BoundSocket]) -> Vec<Finding> {
    let find = |VerifiedNode { name: node, state, .. }: &VerifiedNode| match state {
        LocalNodeState::NotReady(why) => Some(finding(explanation, node, &MachineDefect::NotReady { node, why })),
        LocalNodeState::Unknown(why) => Some(finding(explanation, node, &MachineDefect::StateUnknown { node, why })),
        LocalNodeState::Ready | LocalNodeState::Down => None,
    };
    machine.nodes.iter().filter(|node| all_ports_bound(node, sockets)).filter_map(find).collect()
}
