//! A local port that outlives the Session Manager sessions behind it.
//!
//! AWS ends idle and old sessions, and each new one listens on another port. Clients therefore connect to a port of
//! kvctl, which relays to the current session. A connection still breaks with its session.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use kvnode_runtime::clock;
use kvnode_runtime::tasks::Tasks;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

use super::plugin::SsmTunnel;

/// Connections that are relayed at once. Further ones wait in the listener's backlog. Each relayed connection takes two
/// sockets.
const MAX_CONNECTIONS: usize = 256;
/// How long a new connection's first request may get no response. A plugin that has lost its session may still listen.
/// A change of tokens may take 25 s.
const SILENCE_LIMIT: Duration = Duration::from_secs(30);
/// The pause before a session is reopened. It doubles after each failure.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// Starts a new session, or returns `None` if that is not possible now.
pub(crate) type TunnelOpener = Box<dyn Fn() -> BoxFuture<'static, Option<SsmTunnel>> + Send + Sync>;

/// A port on 127.0.0.1 that is forwarded until this is dropped.
pub(crate) struct TunnelRelay {
    pub(crate) port: u16,
    _stop: oneshot::Sender<()>,
}

impl TunnelRelay {
    /// Listens on `port`, or on any free port if that is 0.
    pub(crate) async fn start(port: u16, tunnel: SsmTunnel, opener: TunnelOpener) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let port = listener.local_addr()?.port();
        // Dropping the relay closes this channel, which ends the task.
        let (stop, stopped) = oneshot::channel();
        Tasks::new().spawn("tunnel", async move {
            tokio::select! {
                biased;
                _ = stopped => {}
                () = keep_open(&listener, tunnel, &opener) => {}
            }
        });
        Ok(Self { port, _stop: stop })
    }
}

async fn keep_open(listener: &TcpListener, mut tunnel: SsmTunnel, opener: &TunnelOpener) {
    loop {
        serve(listener, &mut tunnel).await;
        tunnel.kill();
        tunnel = reopen(listener, opener).await;
    }
}

/// Relays connections until the session ends or falls silent.
async fn serve(listener: &TcpListener, tunnel: &mut SsmTunnel) {
    let port = tunnel.port;
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            () = tunnel.closed() => return,
            Some(ended) = connections.next() => if is_session_lost(&ended) { return },
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((client, _)) => connections.push(relay(client, port)),
                // A failed accept does not affect the session. The pause prevents a busy loop.
                Err(_) => clock::sleep(FIRST_PAUSE).await,
            },
        }
    }
}

fn is_session_lost(ended: &io::Result<()>) -> bool {
    ended
        .as_ref()
        .is_err_and(|error| matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::ConnectionRefused))
}

/// Opens a new session, retrying with exponential backoff.
///
/// New connections wait in the backlog for the first attempt. After that has failed, they are closed, so that clients
/// try another node.
async fn reopen(listener: &TcpListener, opener: &TunnelOpener) -> SsmTunnel {
    let mut pause = FIRST_PAUSE;
    clock::sleep(pause).await;
    loop {
        if let Some(tunnel) = opener().await {
            return tunnel;
        }
        pause = (pause * 2).min(LONGEST_PAUSE);
        let close_new_connections = async {
            while let Ok(connection) = listener.accept().await {
                drop(connection);
            }
            // A failed accept must not cut the pause short.
            std::future::pending::<()>().await;
        };
        clock::until(clock::monotonic_now() + pause, close_new_connections).await;
    }
}

/// Copies bytes between a client and the session's local port. Fails with `TimedOut` if the session never responds.
async fn relay(mut client: TcpStream, port: u16) -> io::Result<()> {
    // The response timeout must not start before the first request, because browsers open idle connections in advance.
    client.peek(&mut [0]).await?;
    let mut plugin = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    client.set_nodelay(true)?;
    plugin.set_nodelay(true)?;

    let (mut from_client, mut to_client) = client.split();
    let (mut from_plugin, mut to_plugin) = plugin.split();
    let requests = async {
        tokio::io::copy(&mut from_client, &mut to_plugin).await?;
        to_plugin.shutdown().await
    };
    let responses = async {
        let deadline = clock::monotonic_now() + SILENCE_LIMIT;
        let first_byte = clock::until(deadline, from_plugin.peek(&mut [0])).await;
        first_byte.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()))?;
        tokio::io::copy(&mut from_plugin, &mut to_client).await?;
        to_client.shutdown().await
    };
    tokio::try_join!(requests, responses).map(drop)
}
