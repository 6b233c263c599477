//! Reaches a node's API through ssh where a direct connection fails.
//!
//! A tunnel is a local port. Each connection to it becomes the standard input and output of one `ssh -W`, which shares
//! the host's ssh connection. So a tunnel needs no supervision, and works again after its host has rebooted.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use infra::hosts::Host;
use kvnode_runtime::clock;
use kvnode_runtime::tasks::Tasks;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Child;
use tokio::sync::Semaphore;

use super::ssh::{RemoteCommand, Ssh};
use crate::routes;

/// How long a direct connection may take: enough for one lost SYN.
const DIRECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// ssh timeout for an unresponsive host while other hosts are directly reachable. Such a host is probably down.
const SHORT_SSH_TIMEOUT: Duration = Duration::from_secs(2);
/// ssh timeout unless `SHORT_SSH_TIMEOUT` applies. It exceeds ssh's own connect timeout.
const LONG_SSH_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum connections per tunnel, each of which is a process. Further ones wait.
const MAX_CONNECTIONS: usize = 256;
/// How long a tunnel waits after it failed to accept or forward a connection.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(100);
/// Prints the address that the API is bound to.
const PRINT_LISTEN_ADDRESS: &str =
    r#"sed -n 's/^listen-api = "\(.*\)"$/\1/p' /etc/kvstore/kvnode.toml 2>/dev/null; true"#;

/// The tasks that serve the tunnels and their connections. They end with the process.
static TASKS: LazyLock<Tasks> = LazyLock::new(Tasks::new);

/// A node whose API accepts no direct connection.
#[derive(Debug)]
pub(crate) struct BlockedNode<'a> {
    pub(crate) host: &'a Host,
    /// The error of the direct connection.
    pub(crate) direct: io::ErrorKind,
    /// The error of the connection through ssh; `None` if that works.
    pub(crate) ssh_failure: Option<String>,
}

async fn connect(host: &Host) -> Result<(), io::ErrorKind> {
    match clock::until(clock::monotonic_now() + DIRECT_TIMEOUT, TcpStream::connect(host.node.api)).await {
        Some(connected) => connected.map(drop).map_err(|error| error.kind()),
        None => Err(io::ErrorKind::TimedOut),
    }
}

/// Whether some node accepts a direct connection. It returns as soon as one does.
pub(crate) async fn any_is_direct(hosts: &[Host]) -> bool {
    let attempts: FuturesUnordered<_> = hosts.iter().map(connect).collect();
    attempts.any(|attempt| std::future::ready(attempt.is_ok())).await
}

/// Opens a tunnel to each node that needs one, and returns the nodes that accept no direct connection.
/// `use_long_timeout` gives ssh its full time even for a host that seems to be down.
pub(crate) async fn open<'a>(ssh: &Ssh, hosts: &'a [Host], use_long_timeout: bool) -> Vec<BlockedNode<'a>> {
    let attempts = join_all(hosts.iter().map(connect)).await;
    // If other hosts are directly reachable, one that is not is probably down, and not worth a long wait.
    let are_all_blocked = attempts.iter().all(Result::is_err);
    let limit = if use_long_timeout || are_all_blocked { LONG_SSH_TIMEOUT } else { SHORT_SSH_TIMEOUT };

    let opened = hosts.iter().zip(attempts).map(|(host, attempt)| async move {
        // Forget any earlier tunnel, because the node may be directly reachable by now.
        routes::set(host.node.api, None);
        match attempt {
            Ok(()) => None,
            Err(error) => Some(tunnel_to_blocked_node(ssh, host, error, limit).await),
        }
    });
    join_all(opened).await.into_iter().flatten().collect()
}

/// Routes the API of a node that accepts no direct connection through a new tunnel, unless the node is stopped. Returns
/// why the direct connection failed, and why ssh did if it failed too.
async fn tunnel_to_blocked_node<'a>(
    ssh: &Ssh,
    host: &'a Host,
    direct_error: io::ErrorKind,
    limit: Duration,
) -> BlockedNode<'a> {
    let (target, mut ssh_failure) = match query_api_address(ssh, host, limit).await {
        Ok(address) => (address, check_forwarding(ssh, host, address, limit).await.err()),
        Err(failure) => (host.node.api, Some(failure)),
    };

    // A node counts as stopped if its host refuses the connection and ssh cannot reach the API either. Any other node
    // gets a tunnel even if ssh has just failed, for when its host comes back.
    let is_node_stopped = direct_error == io::ErrorKind::ConnectionRefused && ssh_failure.is_some();
    if !is_node_stopped {
        match listen(ssh, host, target).await {
            Ok(port) => routes::set(host.node.api, Some(port)),
            Err(error) => ssh_failure = Some(format!("cannot open a local port: {error}")),
        }
    }
    BlockedNode { host, direct: direct_error, ssh_failure }
}

/// Returns the API's address as the host itself reaches it, by default the address that clients use.
async fn query_api_address(ssh: &Ssh, host: &Host, limit: Duration) -> Result<SocketAddrV4, String> {
    let query = RemoteCommand {
        what: "read its configuration",
        script: PRINT_LISTEN_ADDRESS,
        arguments: &[],
        input: None,
        limit,
    };
    let output = ssh.run(host, &query).await.map_err(|error| error.to_string())?;

    // The output is empty if the host has no configuration yet.
    let Ok(bound) = output.trim().parse::<SocketAddrV4>() else { return Ok(host.node.api) };
    let ip = if bound.ip().is_unspecified() { Ipv4Addr::LOCALHOST } else { *bound.ip() };
    Ok(SocketAddrV4::new(ip, host.node.api.port()))
}

/// Checks that sshd forwards a connection to `target`, by opening one that sends nothing.
async fn check_forwarding(ssh: &Ssh, host: &Host, target: SocketAddrV4, limit: Duration) -> Result<(), String> {
    let mut command = ssh.forward(host, target);
    command.stdin(Stdio::null()).stdout(Stdio::null());
    match clock::until(clock::monotonic_now() + limit, command.status()).await {
        Some(Ok(status)) if status.success() => Ok(()),
        Some(Err(error)) => Err(format!("cannot run ssh: {error}")),
        _ => Err(format!("sshd did not forward a connection to {target}")),
    }
}

/// Opens a local port whose connections are forwarded to `target` through ssh, and returns its number.
async fn listen(ssh: &Ssh, host: &Host, target: SocketAddrV4) -> io::Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let port = listener.local_addr()?.port();
    TASKS.spawn("ssh tunnel", forward_connections(listener, ssh.clone(), host.clone(), target));
    Ok(port)
}

/// Starts an ssh process for each connection, with at most `MAX_CONNECTIONS` running at a time.
async fn forward_connections(listener: TcpListener, ssh: Ssh, host: Host, target: SocketAddrV4) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let forwarding = listener.accept().await.and_then(|(stream, _)| forward(&ssh, &host, target, stream));
        let Ok(mut child) = forwarding else {
            // The error needs no report, because the client sees its connection fail. The pause avoids spinning
            // when file descriptors run out.
            clock::sleep(PAUSE_AFTER_ERROR).await;
            continue;
        };
        TASKS.spawn("ssh tunnel connection", async move {
            drop(child.wait().await);
            drop(permit);
        });
    }
}

/// Starts an ssh process that relays `stream` to `target`.
fn forward(ssh: &Ssh, host: &Host, target: SocketAddrV4, stream: TcpStream) -> io::Result<Child> {
    stream.set_nodelay(true)?;
    let stream = stream.into_std()?;
    // The socket becomes a child's standard input and output, so tokio's non-blocking mode is undone.
    stream.set_nonblocking(false)?;
    let input = OwnedFd::from(stream.try_clone()?);
    let output = OwnedFd::from(stream);
    ssh.forward(host, target).stdin(input).stdout(output).spawn()
}
