//! `kvctl dashboard`: the page that nodes have at `/ui/`, on this machine and with the context's authority and token.
//!
//! The browser needs neither a certificate nor a token: it shows a cookie that it got for the printed link, and asks
//! kvctl, which asks the nodes. `gate` decides who may ask for what, `answers` gets it. Nothing can be changed from here.

mod answers;
mod gate;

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
use kvnode::runtime::clock;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};

use self::answers::Cluster;
use self::gate::Gate;
use crate::context::{Context, Contexts};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// How long a node may take: the page asks every two seconds, and one that hangs must not hide the others for long.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Connections at one time: a browser makes six.
const MOST_CONNECTIONS: usize = 32;

/// How long nothing is accepted after a connection that could not be.
const PAUSE: Duration = Duration::from_millis(100);

/// Show the cluster as a page in the browser, until interrupted.
#[derive(Debug, clap::Args)]
pub struct Dashboard {
    /// Name of the context [default: the current one]
    pub name: Option<String>,
    /// TCP port on 127.0.0.1 [default: any that is free]
    #[arg(long, value_name = "PORT")]
    pub port: Option<u16>,
}

/// Serves the page until Ctrl-C.
///
/// # Errors
/// No such cluster, its nodes cannot be asked from here, or the port is taken.
pub async fn run(session: &Session, dashboard: &Dashboard) -> Result<Exit, CommandError> {
    let (name, context) = way(session, dashboard.name.as_deref())?;
    let cluster = Cluster::new(name, &session.client_of(&context, TIMEOUT)?);
    let desired = SocketAddr::from((Ipv4Addr::LOCALHOST, dashboard.port.unwrap_or(0)));
    let bound = async { TcpListener::bind(desired).await.and_then(|listener| Ok((listener.local_addr()?, listener))) };
    let (address, listener) = bound.await.map_err(|error| {
        CommandError::failed(format!("cannot listen on {desired}")).because(&error).hint("choose another --port")
    })?;
    let (gate, began) = (Gate::new(address.port()), clock::monotonic_now());
    tell(session, &cluster, &gate)?;
    session.interruption.end_orderly();
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            () = session.interruption.wait() => return Ok(Exit::Ok),
            accepted = listener.accept(), if connections.len() < MOST_CONNECTIONS => match accepted {
                Ok((stream, _)) => connections.push(serve(stream, &gate, &cluster, began)),
                // It lacks file descriptors, perhaps; the browser tries again.
                Err(_) => clock::sleep(PAUSE).await,
            },
            Some(()) = connections.next() => {}
        }
    }
}

/// The context that is meant, with its name.
fn way(session: &Session, named: Option<&str>) -> Result<(String, Context), CommandError> {
    if let Some(found) = session.api_only(named)? {
        return Ok(found);
    }
    if named.is_none() {
        return session.context();
    }
    let contexts = Contexts::load(&session.settings.state_dir)?;
    let (name, context) = contexts.find(named)?;
    session.ui.caller.means(name);
    Ok((name.to_owned(), context.clone()))
}

fn tell(session: &Session, cluster: &Cluster, gate: &Gate) -> Result<(), CommandError> {
    let link = gate.link();
    if session.machine() {
        // One line, because the command goes on: whoever reads it need not know where a document ends.
        return session.ui.json_line(&json!({ "cluster": cluster.name(), "url": link }));
    }
    session.ui.line(&link)?;
    session.ui.note(format!("open it in a browser of this machine, to see {}", cluster.name()));
    session.ui.note("the link works once, within five minutes; Ctrl-C ends the page");
    Ok(())
}

async fn serve(stream: TcpStream, gate: &Gate, cluster: &Cluster, began: Instant) {
    let answer = service_fn(|request: Request<Incoming>| async move {
        Ok::<_, Infallible>(match gate.judge(&request, began.elapsed()) {
            Ok(pass) => cluster.answer(pass).await,
            Err(refused) => refused.into(),
        })
    });
    let connection = http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), answer);
    // A browser that went away is nobody's loss.
    drop(connection.await);
}
