//! `kvctl consul-proxy`: its flags, its port, and the line that it prints.
//!
//! The server is the crate `kvctl-consul`. It gets the cluster's endpoints and CA, but never a token.

use std::net::{Ipv4Addr, SocketAddr};

use consul_proxy::{ProxySettings, SessionPrefix};
use serde_json::json;
use tokio::net::{TcpListener, TcpSocket};

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// After a restart, all clients connect at once.
const LISTEN_BACKLOG: u32 = 4096;

/// Serve Consul's key and session API until stopped.
#[derive(Debug, clap::Args)]
pub struct ConsulProxyArgs {
    /// TCP port on 127.0.0.1; 0 for any free port
    #[arg(long, value_name = "PORT", default_value_t = 8500)]
    port: u16,
    /// Prefix of the keys that store sessions; all proxies of a lock need the same one
    #[arg(long, value_name = "PREFIX", default_value = "consul/sessions/")]
    sessions: SessionPrefix,
    /// Name of the datacenter; a client that names another one is refused
    #[arg(long, value_name = "NAME", default_value = "dc1", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    datacenter: String,
}

/// Serves until a signal arrives, which is this command's normal end.
///
/// # Errors
/// The cluster is unknown, its CA cannot be used, or the port is in use.
pub(crate) async fn run(session: &Session, args: &ConsulProxyArgs) -> Result<Exit, CommandError> {
    let (name, context) = session.context()?;
    let cluster = session.config_without_token(&context)?;
    // Clients are created only for requests, so this one reveals a bad CA at the start.
    kvclient::Client::new(&cluster).map_err(|error| CommandError::unusable(&context.ca_file, &error))?;

    let cannot_listen = |error: std::io::Error| {
        CommandError::failed(format!("cannot listen on 127.0.0.1:{}", args.port))
            .because(&error)
            .hint("stop the Consul agent or proxy that uses the port, or choose another with --port")
    };
    let listener = listen(args.port).map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;

    // A supervisor may send its signal as soon as it has read the address.
    session.interruption.end_orderly();
    print_address(session, &name, address)?;

    let ui = session.ui.clone();
    let log = Box::new(move |message: &str| ui.warn(format!("warning: {message}")));
    let settings = ProxySettings {
        cluster,
        ca_file: context.ca_file,
        sessions: args.sessions.clone(),
        datacenter: args.datacenter.clone(),
        log,
    };
    let served = consul_proxy::serve(listener, settings, Box::pin(session.interruption.wait())).await;
    served.map_err(|error| CommandError::failed("the proxy has stopped").because(&error).hint("start it again"))?;
    Ok(Exit::Ok)
}

fn listen(port: u16) -> std::io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    socket.listen(LISTEN_BACKLOG)
}

fn print_address(session: &Session, cluster: &str, address: SocketAddr) -> Result<(), CommandError> {
    if session.is_machine_readable() {
        return session.ui.json_line(&json!({ "cluster": cluster, "address": address.to_string() }));
    }
    session.ui.line(format!("export CONSUL_HTTP_ADDR={address}"))?;
    session.ui.note(format!("serving the keys of {cluster}; set CONSUL_HTTP_TOKEN to a token of that cluster"));
    Ok(())
}
