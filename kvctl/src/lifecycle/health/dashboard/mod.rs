//! Serves the nodes' `/ui/` dashboard on a loopback port, using the CA and the token of the context.
//!
//! The browser needs neither: it exchanges the printed link for a cookie, and kvctl queries the nodes. `auth`
//! authorises requests, `responses` serves them, and `observer` assesses the cluster. It is read-only.

mod auth;
mod observer;
mod responses;

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use kvnode_runtime::clock;
use tokio::net::{TcpListener, TcpStream};

use self::auth::DashboardAuth;
use self::observer::ClusterObserver;
pub(crate) use self::observer::{ClusterManager, ManagedState, ProviderView};
use crate::context::ClusterContext;
use crate::error::CommandError;
use crate::session::Session;

/// Maximum number of concurrent connections. A browser opens six.
const MAX_CONNECTIONS: usize = 32;

/// Delay after a failed `accept`.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves the dashboard until Ctrl-C. `ready` receives the name of the cluster and the link once the port is bound.
///
/// # Errors
/// The nodes cannot be queried from this machine, or the port is in use.
pub(crate) async fn run(
    session: &Session,
    name: String,
    context: ClusterContext,
    manager: Option<&dyn ClusterManager>,
    port: Option<u16>,
    ready: impl FnOnce(&str, &str) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let cluster = ClusterObserver::new(session, name, context, manager)?;
    let any_free_port = 0;
    let desired = SocketAddr::from((Ipv4Addr::LOCALHOST, port.unwrap_or(any_free_port)));
    let bound = TcpListener::bind(desired).await.and_then(|listener| Ok((listener.local_addr()?, listener)));
    let (address, listener) = bound.map_err(|error| {
        CommandError::failed(format!("cannot listen on {desired}")).because(&error).hint("choose another --port")
    })?;

    let auth = DashboardAuth::new(address.port());
    let link_created_at = clock::monotonic_now();
    ready(&cluster.name, &auth.link())?;

    // From here on, Ctrl-C ends the loop below instead of aborting the process.
    session.interruption.end_orderly();
    let mut connections = FuturesUnordered::new();
    let mut advising = std::pin::pin!(cluster.fetch_advice());
    loop {
        tokio::select! {
            never = &mut advising => match never {},
            () = session.interruption.wait() => return Ok(()),
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((stream, _)) => connections.push(serve(stream, &auth, &cluster, link_created_at)),
                // The process may be out of file descriptors. The browser retries.
                Err(_) => clock::sleep(ACCEPT_RETRY_DELAY).await,
            },
            Some(()) = connections.next() => {}
        }
    }
}

async fn serve(stream: TcpStream, auth: &DashboardAuth, cluster: &ClusterObserver<'_>, link_created_at: Instant) {
    let service = service_fn(|request: Request<Incoming>| async move {
        Ok::<_, Infallible>(match auth.authorize(&request, link_created_at.elapsed()) {
            Ok(route) => cluster.respond(route).await,
            Err(refused) => refused.into(),
        })
    });
    let connection = http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service);
    // A browser that disconnects is not an error.
    drop(connection.await);
}
