//! The simulated network: latency, loss, and links that are cut in one direction.
//!
//! Datagrams are lost, duplicated and reordered. Streams keep their order, and hold data back while a link is cut, as
//! TCP does. Buffers are unbounded, so a sender never sees backpressure.

mod tcp;
mod traffic;
mod udp;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt as _;

pub use self::tcp::{Backlog, TcpListener, TcpSocket, TcpStream, drop_held_connections, hold_back, reset_connections};
pub use self::udp::UdpSocket;
pub use self::{
    tcp::open_peer_sockets,
    traffic::{NodeTraffic, take_traffic},
};
use crate::host::Host;

/// The delay and loss rate of all network links.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quality {
    /// The longest one-way delay, in microseconds.
    pub most_delay_micros: u64,
    /// The share of packets that are lost, in percent. A stream retransmits them.
    pub loss_percent: u32,
}

impl Quality {
    /// A healthy network between zones.
    pub const GOOD: Self = Self { most_delay_micros: 1500, loss_percent: 0 };
}

thread_local! {
    static QUALITY: Cell<Quality> = const { Cell::new(Quality::GOOD) };
    static LOSSY_HOST: Cell<Option<(Host, u32)>> = const { Cell::new(None) };
    static CUT: RefCell<BTreeSet<(Host, Host)>> = const { RefCell::new(BTreeSet::new()) };
    static WITHOUT_STREAMS: RefCell<BTreeSet<Host>> = const { RefCell::new(BTreeSet::new()) };
}

/// Sets the delay and loss rate of all network links.
pub fn set_quality(quality: Quality) {
    QUALITY.set(quality);
}

/// Loses a share of the packets from and to one host, until [`heal`].
pub fn set_lossy_host(host: Host, loss_percent: u32) {
    LOSSY_HOST.set(Some((host, loss_percent)));
}

/// Drops all packets from one host to another, until [`heal`].
pub fn cut(from: Host, to: Host) {
    CUT.with_borrow_mut(|cut| cut.insert((from, to)));
}

/// Drops the TCP packets between one host and the other nodes, until [`heal`]. Datagrams and clients get through.
pub fn cut_streams(host: Host) {
    WITHOUT_STREAMS.with_borrow_mut(|hosts| hosts.insert(host));
}

/// Restores all links of one host.
pub fn reconnect(host: Host) {
    CUT.with_borrow_mut(|cut| cut.retain(|(from, to)| *from != host && *to != host));
}

/// Restores all links and their quality, and delivers what was held back.
pub fn heal() {
    CUT.take();
    WITHOUT_STREAMS.take();
    LOSSY_HOST.take();
    set_quality(Quality::GOOD);
    tcp::release_held();
}

pub(crate) fn reset() {
    tcp::reset();
    udp::reset();
    heal();
    take_traffic();
}

fn is_cut(from: Host, to: Host) -> bool {
    CUT.with_borrow(|cut| cut.contains(&(from, to)))
}

fn is_stream_cut(from: Host, to: Host) -> bool {
    let is_blocked = WITHOUT_STREAMS.with_borrow(|hosts| hosts.contains(&from) || hosts.contains(&to));
    is_cut(from, to) || (is_blocked && traffic::is_between_nodes(from, to))
}

fn delay() -> Duration {
    Duration::from_micros(crate::random(|random| random.random_range(100..=QUALITY.get().most_delay_micros)))
}

fn is_lost(from: Host, to: Host) -> bool {
    let lossy = LOSSY_HOST.get().filter(|(host, _)| [from, to].contains(host));
    let percent = lossy.map_or(QUALITY.get().loss_percent, |(_, percent)| percent);
    percent > 0 && crate::random(|random| random.random_ratio(percent, 100))
}
