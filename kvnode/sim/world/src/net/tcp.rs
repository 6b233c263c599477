//! Simulated TCP, with the methods of tokio's sockets that the daemon calls.
//!
//! A connection is two pipes, with the ids `id` and `id ^ 1`. A write is sometimes split into two segments, so that
//! framing sees partial reads. Data that reaches a closed socket resets the connection. A connection can be held back
//! while later ones between the same hosts work, as when they take different routes.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use rand::RngExt as _;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::traffic;
use crate::host::Host;
use crate::time::{self, Instant};

/// The delay before a lost segment is sent again: Linux's minimum.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);
/// How often one segment can be lost. Each loss doubles the delay.
const MAX_LOSSES: u32 = 4;

enum Segment {
    Data(Bytes),
    Fin,
    Reset,
}

/// One direction of a connection.
struct Pipe {
    from: Host,
    to: Host,
    /// Segments with their arrival times.
    in_flight: VecDeque<(Instant, Segment)>,
    /// Whether a delivery is scheduled, as it is whenever segments are in flight.
    has_timer: bool,
    received: VecDeque<Bytes>,
    is_finished: bool,
    is_reset: bool,
    is_reader_closed: bool,
    reader: Option<Waker>,
    /// The time from which the reader gets a reset instead of data.
    expires_at: Option<Instant>,
    /// While the pipe is held back, the number of segments that later connections may still send before it continues.
    overtaken_by: Option<u32>,
}

impl Pipe {
    fn is_open(&self) -> bool {
        self.overtaken_by.is_none() && !super::is_stream_cut(self.from, self.to)
    }
}

#[derive(Default)]
struct AcceptQueue {
    /// The pipe that each unaccepted connection reads, and the host that opened it.
    connections: VecDeque<(u64, Host)>,
    acceptor: Option<Waker>,
}

#[derive(Default)]
struct TcpNetwork {
    pipes: BTreeMap<u64, Pipe>,
    connections: u64,
    listeners: BTreeMap<SocketAddr, AcceptQueue>,
    /// Whether any pipe may be held back. It saves a search of all pipes for each segment.
    may_hold: bool,
}

thread_local! {
    static TCP: RefCell<TcpNetwork> = RefCell::default();
}

pub(super) fn reset() {
    TCP.take();
}

/// Resets every connection of a host at both ends, as a middlebox might. Data in flight is lost.
pub fn reset_connections(host: Host) {
    TCP.with_borrow_mut(|tcp| {
        for pipe in tcp.pipes.values_mut().filter(|pipe| pipe.from == host || pipe.to == host) {
            pipe.is_reset = true;
            pipe.reader.take().into_iter().for_each(Waker::wake);
        }
    });
}

/// Holds back what a host sends on the connections that it has opened to other nodes. The data for one node arrives just
/// before the `overtaken_by`th segment that the host sends to that node on later connections, or else at `heal`.
pub fn hold_back(host: Host, overtaken_by: u32) {
    TCP.with_borrow_mut(|tcp| {
        tcp.may_hold = true;
        for (id, pipe) in &mut tcp.pipes {
            if is_from_opener(*id) && pipe.from == host && traffic::is_between_nodes(pipe.from, pipe.to) {
                pipe.overtaken_by = Some(overtaken_by);
            }
        }
    });
}

/// Resets the held connections of a host at its own end. The other ends stay open, and still get the held data.
pub fn drop_held_connections(host: Host) {
    TCP.with_borrow_mut(|tcp| {
        for id in tcp.held_pipes(|pipe| pipe.from == host) {
            let Some(replies) = tcp.pipes.get_mut(&(id ^ 1)) else { continue };
            replies.is_reset = true;
            replies.reader.take().into_iter().for_each(Waker::wake);
        }
    });
}

pub(super) fn release_held() {
    TCP.with_borrow_mut(|tcp| {
        for id in tcp.held_pipes(|_| true) {
            tcp.release(id);
        }
        tcp.may_hold = false;
    });
}

/// Whether this pipe carries the data of the host that opened the connection.
fn is_from_opener(id: u64) -> bool {
    id % 2 == 1
}

/// Counts the open ends of connections between nodes.
#[must_use]
pub fn open_peer_sockets() -> usize {
    let is_open = |pipe: &&Pipe| traffic::is_between_nodes(pipe.from, pipe.to) && !pipe.is_reader_closed;
    TCP.with_borrow(|tcp| tcp.pipes.values().filter(is_open).count())
}

impl TcpNetwork {
    fn held_pipes(&self, filter: impl Fn(&Pipe) -> bool) -> Vec<u64> {
        let held = self.pipes.iter().filter(|(_, pipe)| pipe.overtaken_by.is_some() && filter(pipe));
        held.map(|(id, _)| *id).collect()
    }

    fn release(&mut self, id: u64) {
        self.pipes.entry(id).and_modify(|pipe| pipe.overtaken_by = None);
        self.receive_due_segments(id);
    }

    /// Counts a segment of this pipe against the held pipes of its link, and releases those that have waited enough.
    fn overtake_held_pipes(&mut self, id: u64) {
        let Some(&Pipe { from, to, overtaken_by: None, .. }) = self.pipes.get(&id) else { return };
        for held in self.held_pipes(|pipe| pipe.from == from && pipe.to == to) {
            match self.pipes.get_mut(&held).and_then(|pipe| pipe.overtaken_by.as_mut()) {
                Some(remaining) if *remaining > 1 => *remaining -= 1,
                _ => self.release(held),
            }
        }
    }

    fn send(&mut self, id: u64, segment: Segment) {
        if self.may_hold && is_from_opener(id) {
            self.overtake_held_pipes(id);
        }

        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        let losses = (0..MAX_LOSSES).take_while(|_| super::is_lost(pipe.from, pipe.to)).count();
        let arrival = time::now() + super::delay() + RETRANSMIT_DELAY * ((1 << losses) - 1);
        pipe.in_flight.push_back((arrival, segment));
        if !std::mem::replace(&mut pipe.has_timer, true) {
            time::schedule(arrival, move || TCP.with_borrow_mut(|tcp| tcp.on_timer(id)));
        }
    }

    fn on_timer(&mut self, id: u64) {
        self.receive_due_segments(id);

        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        pipe.has_timer = !pipe.in_flight.is_empty();
        if let Some((arrival, _)) = pipe.in_flight.front() {
            let next = if pipe.is_open() { *arrival } else { time::now() + RETRANSMIT_DELAY };
            time::schedule(next, move || TCP.with_borrow_mut(|tcp| tcp.on_timer(id)));
        }
    }

    fn receive_due_segments(&mut self, id: u64) {
        let Some(pipe) = self.pipes.get_mut(&id).filter(|pipe| pipe.is_open()) else { return };
        let mut is_refused = false;
        while let Some((_, segment)) = pipe.in_flight.pop_front_if(|(arrival, _)| *arrival <= time::now()) {
            match segment {
                Segment::Data(_) if pipe.is_reader_closed => is_refused = true,
                Segment::Data(_) if pipe.is_reset => {}
                Segment::Data(bytes) => pipe.received.push_back(bytes),
                Segment::Fin => pipe.is_finished = true,
                Segment::Reset => pipe.is_reset = true,
            }
            pipe.reader.take().into_iter().for_each(Waker::wake);
        }
        if is_refused {
            self.send(id ^ 1, Segment::Reset);
        }
    }

    /// Closes the end that reads this pipe.
    fn close(&mut self, id: u64) {
        self.pipes.entry(id).and_modify(|pipe| pipe.is_reader_closed = true);
        if self.pipes.get(&(id ^ 1)).is_some_and(|other| !other.is_reader_closed) {
            return self.send(id ^ 1, Segment::Fin);
        }
        self.pipes.remove(&id);
        self.pipes.remove(&(id ^ 1));
    }

    /// Returns the pipe that the connecting end reads.
    fn connect(&mut self, client: Host, server: Host, address: SocketAddr) -> io::Result<u64> {
        let queue = self.listeners.get_mut(&address).ok_or(ErrorKind::ConnectionRefused)?;
        let id = 2 * self.connections;
        self.connections += 1;
        for (id, from, to) in [(id, server, client), (id + 1, client, server)] {
            let (in_flight, received, is_finished, is_reset, is_reader_closed, reader) = Default::default();
            self.pipes.insert(
                id,
                Pipe {
                    from,
                    to,
                    in_flight,
                    has_timer: false,
                    received,
                    is_finished,
                    is_reset,
                    is_reader_closed,
                    reader,
                    expires_at: None,
                    overtaken_by: None,
                },
            );
        }
        queue.connections.push_back((id + 1, client));
        queue.acceptor.take().into_iter().for_each(Waker::wake);
        Ok(id)
    }
}

/// One end of a connection.
#[derive(Debug)]
pub struct TcpStream {
    read_pipe: u64,
    peer: Host,
}

impl TcpStream {
    /// Connects to `ip:port`. It waits while the link is cut in either direction.
    pub async fn connect(address: &str) -> io::Result<Self> {
        let address: SocketAddr = address.parse().map_err(io::Error::other)?;
        let own = Host::current();
        let peer = Host::from_ip(address.ip()).ok_or(ErrorKind::HostUnreachable)?;
        time::sleep(super::delay()).await;
        while super::is_stream_cut(own, peer) || super::is_stream_cut(peer, own) {
            time::sleep(Duration::from_secs(1)).await;
        }
        Ok(Self { read_pipe: TCP.with_borrow_mut(|tcp| tcp.connect(own, peer, address))?, peer })
    }

    /// Discards whatever the other end has not read by this time.
    pub fn expire_at(&self, at: Instant) {
        TCP.with_borrow_mut(|tcp| tcp.pipes.get_mut(&(self.read_pipe ^ 1)).map(|pipe| pipe.expires_at = Some(at)));
    }

    /// Returns the current host's address. Connections have no simulated ports.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(SocketAddr::from((Host::current().ip(), 0)))
    }

    /// The host at the other end.
    #[must_use]
    pub fn peer(&self) -> Host {
        self.peer
    }

    /// Does nothing: segments are never coalesced.
    pub fn set_nodelay(&self, _is_nodelay: bool) -> io::Result<()> {
        Ok(())
    }

    /// Does nothing: a simulated socket never blocks.
    pub fn set_nonblocking(&self, _is_nonblocking: bool) -> io::Result<()> {
        Ok(())
    }

    /// Returns the stream: one type stands for tokio's and the standard library's.
    pub fn from_std(stream: Self) -> io::Result<Self> {
        Ok(stream)
    }
}

impl Drop for TcpStream {
    fn drop(&mut self) {
        TCP.with_borrow_mut(|tcp| tcp.close(self.read_pipe));
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        TCP.with_borrow_mut(|tcp| {
            let pipe = tcp.pipes.get_mut(&self.read_pipe).ok_or(ErrorKind::NotConnected)?;
            if let Some(bytes) = pipe.received.front_mut() {
                if pipe.expires_at.is_some_and(|at| at <= time::now()) {
                    return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
                }
                let length = bytes.len().min(out.remaining());
                out.put_slice(&bytes[..length]);
                bytes.advance(length);
                pipe.received.pop_front_if(|bytes| bytes.is_empty());
            } else if pipe.is_reset {
                return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
            } else if !pipe.is_finished {
                pipe.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(Ok(()))
        })
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(self: Pin<&mut Self>, _context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        TCP.with_borrow_mut(|tcp| {
            if tcp.pipes.get(&self.read_pipe).is_none_or(|pipe| pipe.is_reset) {
                return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
            }
            let is_split = bytes.len() > 1 && crate::random(|random| random.random_ratio(1, 16));
            let length =
                if is_split { crate::random(|random| random.random_range(1..bytes.len())) } else { bytes.len() };
            if length > 0 && traffic::is_between_nodes(Host::current(), self.peer) {
                // Splitting only tests the framing, so the parts count as one packet.
                let packets = usize::from(!is_split);
                traffic::record(packets, length + packets * traffic::SEGMENT_OVERHEAD);
            }
            if length > 0 {
                tcp.send(self.read_pipe ^ 1, Segment::Data(Bytes::copy_from_slice(&bytes[..length])));
            }
            Poll::Ready(Ok(length))
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        TCP.with_borrow_mut(|tcp| tcp.send(self.read_pipe ^ 1, Segment::Fin));
        Poll::Ready(Ok(()))
    }
}

/// A socket that does not listen yet.
#[derive(Debug, Default)]
pub struct TcpSocket(std::sync::OnceLock<SocketAddr>);

impl TcpSocket {
    /// Connects from the current host, which has one address.
    pub async fn connect(self, address: SocketAddr) -> io::Result<TcpStream> {
        TcpStream::connect(&address.to_string()).await
    }

    /// Creates an unbound IPv4 socket.
    pub fn new_v4() -> io::Result<Self> {
        Ok(Self::default())
    }

    /// Fails: the simulated network has no IPv6.
    pub fn new_v6() -> io::Result<Self> {
        Err(ErrorKind::Unsupported.into())
    }

    /// Does nothing: a closed address is free at once.
    pub fn set_reuseaddr(&self, _is_reused: bool) -> io::Result<()> {
        Ok(())
    }

    /// Chooses the address to listen on.
    pub fn bind(&self, address: SocketAddr) -> io::Result<()> {
        self.0.set(address).map_err(|_| ErrorKind::InvalidInput.into())
    }

    /// Starts accepting connections.
    pub fn listen(self, _backlog: u32) -> io::Result<TcpListener> {
        let address = *self.0.get().ok_or(ErrorKind::InvalidInput)?;
        if TCP.with_borrow(|tcp| tcp.listeners.contains_key(&address)) {
            return Err(ErrorKind::AddrInUse.into());
        }
        TCP.with_borrow_mut(|tcp| tcp.listeners.insert(address, AcceptQueue::default()));
        Ok(TcpListener(Backlog(address)))
    }
}

/// The counterpart of tokio's listener.
#[derive(Debug)]
pub struct TcpListener(Backlog);

impl TcpListener {
    /// Waits for a connection.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        std::future::poll_fn(|context| {
            if let Ok(accepted) = self.0.accept() {
                return Poll::Ready(Ok(accepted));
            }
            let waker = Some(context.waker().clone());
            TCP.with_borrow_mut(|tcp| tcp.listeners.entry(self.0.0).or_default().acceptor = waker);
            Poll::Pending
        })
        .await
    }

    /// Converts to the non-blocking listener.
    pub fn into_std(self) -> io::Result<Backlog> {
        Ok(self.0)
    }
}

/// The counterpart of a non-blocking listener of the standard library.
#[derive(Debug)]
pub struct Backlog(SocketAddr);

impl Backlog {
    /// Takes a connection if one is waiting.
    pub fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let next = TCP.with_borrow_mut(|tcp| tcp.listeners.get_mut(&self.0)?.connections.pop_front());
        let (reads, peer) = next.ok_or(ErrorKind::WouldBlock)?;
        Ok((TcpStream { read_pipe: reads, peer }, SocketAddr::new(peer.ip(), 40_000)))
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        while self.accept().is_ok() {}
        TCP.with_borrow_mut(|tcp| tcp.listeners.remove(&self.0));
    }
}
