//! Simulated UDP sockets, with the methods of tokio's and of the standard library's that the daemon calls.
//!
//! A full receive buffer drops datagrams, which matters for a paused process.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Poll, Waker};

use super::traffic;
use crate::host::Host;
use crate::time;

/// The capacity of a receive buffer, in datagrams.
const MAX_BUFFERED_DATAGRAMS: usize = 128;

#[derive(Default)]
struct ReceiveBuffer {
    datagrams: VecDeque<(Vec<u8>, SocketAddr)>,
    reader: Option<Waker>,
}

thread_local! {
    static SOCKETS: RefCell<BTreeMap<SocketAddr, ReceiveBuffer>> = const { RefCell::new(BTreeMap::new()) };
}

pub(super) fn reset() {
    SOCKETS.take();
}

/// A bound socket. The address is free again when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct UdpSocket(Arc<BoundAddress>);

#[derive(Debug)]
struct BoundAddress(SocketAddr);

impl Drop for BoundAddress {
    fn drop(&mut self) {
        SOCKETS.with_borrow_mut(|sockets| sockets.remove(&self.0));
    }
}

impl UdpSocket {
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        if SOCKETS.with_borrow(|sockets| sockets.contains_key(&address)) {
            return Err(ErrorKind::AddrInUse.into());
        }
        SOCKETS.with_borrow_mut(|sockets| sockets.insert(address, ReceiveBuffer::default()));
        Ok(Self(Arc::new(BoundAddress(address))))
    }

    /// Another handle to the same socket.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(self.clone())
    }

    /// Does nothing: a simulated socket never blocks.
    pub fn set_nonblocking(&self, _is_nonblocking: bool) -> io::Result<()> {
        Ok(())
    }

    /// Returns the socket: one type stands for tokio's and the standard library's.
    pub fn from_std(socket: Self) -> io::Result<Self> {
        Ok(socket)
    }

    /// Sends a datagram. A lossy network also duplicates datagrams, at the rate of its losses.
    pub fn try_send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        let host = Host::current();
        let from = self.0.0;
        let target = Host::from_ip(to.ip())
            .filter(|target| !host.is_dying() && !super::is_cut(host, *target) && !super::is_lost(host, *target));
        traffic::record(1, datagram.len() + traffic::DATAGRAM_OVERHEAD);
        let copies = target.map_or(0, |target| 1 + usize::from(super::is_lost(host, target)));
        for datagram in std::iter::repeat_n(datagram.to_vec(), copies) {
            time::schedule(time::now() + super::delay(), move || deliver(datagram, from, to));
        }
        Ok(datagram.len())
    }

    pub async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        self.try_send_to(datagram, to)
    }

    /// Receives a datagram if one is buffered.
    pub fn try_recv_from(&self, out: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let next = SOCKETS.with_borrow_mut(|sockets| sockets.get_mut(&self.0.0)?.datagrams.pop_front());
        let (datagram, from) = next.ok_or(ErrorKind::WouldBlock)?;
        let length = datagram.len().min(out.len());
        out[..length].copy_from_slice(&datagram[..length]);
        Ok((length, from))
    }

    /// Waits for a datagram.
    pub async fn recv_from(&self, out: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        std::future::poll_fn(|context| {
            if let Ok(received) = self.try_recv_from(out) {
                return Poll::Ready(Ok(received));
            }
            let waker = Some(context.waker().clone());
            SOCKETS.with_borrow_mut(|sockets| sockets.entry(self.0.0).or_default().reader = waker);
            Poll::Pending
        })
        .await
    }
}

fn deliver(datagram: Vec<u8>, from: SocketAddr, to: SocketAddr) {
    SOCKETS.with_borrow_mut(|sockets| {
        if let Some(buffer) = sockets.get_mut(&to).filter(|buffer| buffer.datagrams.len() < MAX_BUFFERED_DATAGRAMS) {
            buffer.datagrams.push_back((datagram, from));
            buffer.reader.take().into_iter().for_each(Waker::wake);
        }
    });
}
