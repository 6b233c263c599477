//! The API's listening socket: reserved at start, opened when the node can serve, closed without dropping a client.
//!
//! A client that finds the port closed knows that it sent nothing and can safely try another node. That is why the port
//! opens late, and why connections still in the backlog are accepted before it closes.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::runtime::clock;
use crate::runtime::recent_results::RecentResults;

/// The listen backlog, sized for a burst of reconnecting clients.
const BACKLOG: u32 = 1024;
/// How long accepting pauses when the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The data that may wait in a socket for the client to read. By default the kernel takes megabytes for each paused
/// client, outside the memory budget. Data in flight does not count, so a distant client is not slowed.
const MAX_SOCKET_BACKLOG_BYTES: u32 = 256 << 10;

/// A socket that is bound but not listening yet, so connections are refused.
#[derive(Debug)]
pub(crate) struct ReservedPort {
    socket: TcpSocket,
}

/// Binds an address without listening.
pub(crate) fn reserve(address: SocketAddr) -> io::Result<ReservedPort> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(ReservedPort { socket })
}

impl ReservedPort {
    /// Starts listening.
    pub(crate) fn listen(self) -> io::Result<TcpListener> {
        self.socket.listen(BACKLOG)
    }
}

/// Binds an address and starts listening.
pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    reserve(address)?.listen()
}

/// Passes each connection to `admit` until `closing` resolves, and then drains the backlog. Clients in the backlog are
/// already connected, and would see a broken connection if the port closed first. `results` records whether accepting
/// currently works.
pub(super) async fn accept(
    listener: TcpListener,
    closing: impl Future<Output = ()>,
    results: &RecentResults<String>,
    mut admit: impl FnMut(TcpStream, SocketAddr),
) {
    let mut closing = pin!(closing);
    loop {
        tokio::select! {
            () = &mut closing => break,
            accepted = listener.accept() => match accepted {
                Ok((stream, from)) => {
                    results.record_success();
                    admit(stream, from);
                }
                Err(error) => {
                    // A connection that the client aborted is not a failure of this node.
                    if error.kind() != io::ErrorKind::ConnectionAborted {
                        results.record_failure(format!("it cannot accept connections: {error}"));
                    }
                    tracing::warn!(%error, "a client connection could not be accepted");
                    clock::sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }

    // The backlog is drained through the non-blocking std listener, because tokio may not have noticed the latest
    // connections yet. A failed conversion has closed the socket, so nothing is left to drain.
    let Ok(listener) = listener.into_std() else { return };
    loop {
        match listener.accept().and_then(|(stream, from)| Ok((into_tokio(stream)?, from))) {
            Ok((stream, from)) => admit(stream, from),
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            // The backlog is empty. Returning drops the listener, which closes the port at once.
            Err(_) => return,
        }
    }
}

/// Prepares an accepted connection.
pub(super) fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    // Some sandboxes lack this option, which only costs memory.
    let _kernel_refused = SockRef::from(stream).set_tcp_notsent_lowat(MAX_SOCKET_BACKLOG_BYTES);
    stream.set_nodelay(true)
}

fn into_tokio(stream: std::net::TcpStream) -> io::Result<TcpStream> {
    stream.set_nonblocking(true)?;
    TcpStream::from_std(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_kernel_buffers_little_for_a_client_that_does_not_read() {
        let listener = bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let client = TcpSocket::new_v4().expect("a socket");
        client.set_recv_buffer_size(16 << 10).expect("a buffer size");
        let _paused = client.connect(listener.local_addr().expect("an address")).await.expect("connected");
        let (stream, _) = listener.accept().await.expect("accepted");
        set_socket_options(&stream).expect("set");
        stream.writable().await.expect("writable");
        let buffered: usize = std::iter::from_fn(|| stream.try_write(&[0; 4096]).ok()).sum();
        assert!((1..2 * MAX_SOCKET_BACKLOG_BYTES as usize).contains(&buffered), "{buffered}");
    }
}
