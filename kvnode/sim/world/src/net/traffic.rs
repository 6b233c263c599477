//! Counts what the nodes send to each other.
//!
//! Clients are left out, so that observing a cluster does not change its counts.

use std::cell::Cell;

use crate::host::Host;

/// The IPv4 and UDP headers.
pub(super) const DATAGRAM_OVERHEAD: usize = 20 + 8;
/// The IPv4 header, the TCP header with timestamps, and the framing of a TLS 1.3 record.
pub(super) const SEGMENT_OVERHEAD: usize = 20 + 32 + 22;

/// The traffic of all nodes together. TLS handshakes and TCP's own packets are not simulated.
#[derive(Debug, Clone, Copy, Default)]
pub struct NodeTraffic {
    /// Datagrams, and writes to a stream.
    pub packets: u64,
    /// The size of the packets, with their headers.
    pub bytes: u64,
}

thread_local! {
    static TRAFFIC: Cell<NodeTraffic> = Cell::default();
}

/// Returns the traffic since the last call.
pub fn take_traffic() -> NodeTraffic {
    TRAFFIC.take()
}

pub(super) fn is_between_nodes(from: Host, to: Host) -> bool {
    from != Host::OUTSIDE && to != Host::OUTSIDE
}

pub(super) fn record(packets: usize, bytes: usize) {
    let before = TRAFFIC.get();
    TRAFFIC.set(NodeTraffic { packets: before.packets + packets as u64, bytes: before.bytes + bytes as u64 });
}
