//! Verifies a local cluster: which processes listen where, and how the ports respond to an unauthenticated client.
//!
//! It is pure: sockets and probe results go in, and the same kind of report as for AWS comes out. Local processes have
//! no security groups or ACLs between them, so the sockets are the evidence.

mod checks;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, SocketAddrV4};

use super::check::Topic;
use super::defects::MachineDefect;
use super::explanation::Explanation;
use super::finding::{CheckOutcome, CheckResult, Finding, FindingStatus, FindingSubject, VerifyReport, VerifyVerdict};

/// One of a node's three listeners.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeListener {
    /// The REST API listener (TLS over TCP).
    Api,
    /// The listener for node-to-node traffic (TCP).
    Peer,
    /// The listener for membership gossip (UDP).
    Gossip,
}

impl NodeListener {
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Api => "api",
            Self::Peer => "peer",
            Self::Gossip => "gossip",
        }
    }

    #[must_use]
    pub(crate) const fn is_udp(self) -> bool {
        matches!(self, Self::Gossip)
    }
}

/// The state that a node reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocalNodeState {
    Ready,
    /// The node is stopped, dead or unresponsive. The socket checks report this.
    Down,
    /// The node is running but not serving, for this reason.
    NotReady(String),
    /// The node could not be queried, for this reason.
    Unknown(String),
}

/// A node as desired, and what is known of its process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedNode {
    pub name: String,
    /// The addresses on which the node should listen.
    pub sockets: Vec<(NodeListener, SocketAddrV4)>,
    /// The node's process id, or `None` if it is not running.
    pub pid: Option<u32>,
    pub state: LocalNodeState,
}

/// A listening TCP socket or a bound UDP socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BoundSocket {
    pub address: SocketAddr,
    /// Whether the socket uses UDP rather than TCP.
    pub udp: bool,
    /// The owner's pid and process name, or `None` if it belongs to another user.
    pub process: Option<(u32, String)>,
}

/// A test connection to one of a node's ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortProbe {
    /// Calls the API over TLS with the cluster's CA and token. It must respond.
    ApiOverTls,
    /// Calls the API without TLS. It must not respond.
    ApiInPlainText,
    /// Connects to the peer port without TLS. It must not respond.
    PeerInPlainText,
    /// Connects to the peer port over TLS without a client certificate. It must close the connection.
    PeerWithoutCertificate,
    /// Sends a datagram that is not encrypted with a cluster key. The gossip port must not reply.
    GossipWithoutKey,
}

impl PortProbe {
    /// All probes, in display order.
    pub const ALL: [Self; 5] = [
        Self::ApiOverTls,
        Self::ApiInPlainText,
        Self::PeerInPlainText,
        Self::PeerWithoutCertificate,
        Self::GossipWithoutKey,
    ];

    /// Returns the listener that the probe targets.
    #[must_use]
    pub(crate) const fn service(self) -> NodeListener {
        match self {
            Self::ApiOverTls | Self::ApiInPlainText => NodeListener::Api,
            Self::PeerInPlainText | Self::PeerWithoutCertificate => NodeListener::Peer,
            Self::GossipWithoutKey => NodeListener::Gossip,
        }
    }
}

/// The outcome of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PortProbeOutcome {
    Served,
    /// The node sent an alert, closed the connection or did not reply.
    Refused(String),
    /// The probe could not be run.
    Failed(String),
}

/// The result of one probe of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortProbeResult {
    pub node: String,
    pub probe: PortProbe,
    pub answer: PortProbeOutcome,
}

/// The observed state of the local machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalMachineSnapshot {
    /// The cluster's nodes.
    pub nodes: Vec<VerifiedNode>,
    /// Every bound socket of the machine, or why they could not be read.
    pub sockets: Result<Vec<BoundSocket>, String>,
    /// The probe results, or `None` if probing was not requested.
    pub dials: Option<Vec<PortProbeResult>>,
}

/// A check of a local cluster.
struct LocalCheck {
    explanation: Explanation,
    /// Whether the check needs probe results.
    needs_probes: bool,
    find: fn(&Explanation, &LocalMachineSnapshot, &[BoundSocket]) -> Vec<Finding>,
}

/// Returns the explanations of all local cluster checks.
pub(super) fn explanations() -> impl Iterator<Item = Explanation> {
    checks::CHECKS.iter().map(|check| check.explanation)
}

/// Returns the topics that apply to a local cluster.
#[must_use]
pub fn topics() -> BTreeSet<Topic> {
    checks::CHECKS.iter().map(|check| check.explanation.topic).collect()
}

/// Runs the local cluster checks in the given topics.
#[must_use]
pub fn verify(machine: &LocalMachineSnapshot, topics: &BTreeSet<Topic>) -> VerifyReport {
    let mut checked = Vec::new();
    let mut findings = Vec::new();
    for check in checks::CHECKS.iter().filter(|check| topics.contains(&check.explanation.topic)) {
        let (outcome, found) = run(check, machine);
        let id = check.explanation.id.to_owned();
        let title = check.explanation.title.to_owned();
        checked.push(CheckResult { id, title, outcome, findings: found.len() });
        findings.extend(found);
    }
    let mut report =
        VerifyReport { verdict: VerifyVerdict::Unknown, checks: checked, findings, suppressed: Vec::new() };
    report.sort_and_update_verdict();
    report
}

fn run(check: &LocalCheck, machine: &LocalMachineSnapshot) -> (CheckOutcome, Vec<Finding>) {
    if check.needs_probes && machine.dials.is_none() {
        return (CheckOutcome::Skipped, Vec::new());
    }
    let found = match &machine.sockets {
        Ok(sockets) => (check.find)(&check.explanation, machine, sockets),
        Err(why) => vec![finding(&check.explanation, "machine", &MachineDefect::SocketsUnknown { why })],
    };
    let outcome = if found.iter().any(|finding| finding.status == FindingStatus::Fail) {
        CheckOutcome::Fail
    } else if found.is_empty() {
        CheckOutcome::Pass
    } else {
        CheckOutcome::Unknown
    };
    (outcome, found)
}

/// A finding about a node or an address.
fn finding(explanation: &Explanation, subject: &str, defect: &MachineDefect<'_>) -> Finding {
    let resource = FindingSubject { kind: None, id: subject.to_owned(), name: String::new() };
    explanation.finding(resource, &[subject], defect)
}

impl BoundSocket {
    /// Whether the socket receives traffic for this address, by an exact or a wildcard binding.
    fn receives(&self, address: SocketAddrV4, udp: bool) -> bool {
        self.udp == udp && self.address.port() == address.port() && (self.is_at(address) || self.is_wildcard())
    }

    fn is_at(&self, address: SocketAddrV4) -> bool {
        as_ipv4(self.address.ip()) == Some(*address.ip())
    }

    fn is_wildcard(&self) -> bool {
        let ip = self.address.ip();
        ip.is_unspecified() || as_ipv4(ip).is_some_and(|ip| ip.is_unspecified())
    }

    fn protocol(&self) -> &'static str {
        if self.udp { "udp" } else { "tcp" }
    }
}

/// Returns the IPv4 form of an IPv4 or IPv4-mapped address.
fn as_ipv4(ip: IpAddr) -> Option<std::net::Ipv4Addr> {
    match ip {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(ip) => ip.to_ipv4_mapped(),
    }
}
