//! Opens tunnels through Systems Manager before a command runs, if the command cannot reach the cluster directly.
//!
//! Nodes in AWS have private addresses, and the load balancer forwards only key requests. So node requests always use
//! tunnels, and key requests use them when no load balancer answers with a certificate that can be verified.

use std::time::Duration;

use kvclient::Trust;
use kvnode_runtime::clock;
use tokio::net::TcpStream;

use super::sessions::{self, SsmTunnels};
use crate::context::ClusterContext;
use crate::error::CommandError;
use crate::lifecycle::options::ApiAccess;
use crate::session::Session;

/// How long a load balancer may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Tunnels to open if any node can serve the command. The second is a fallback for the first.
const ANY_NODE_TUNNELS: usize = 2;

/// Opens the tunnels that a command needs. Returns `None` if the cluster is reachable without them.
///
/// # Errors
/// No tunnel can be opened. Nothing was changed.
pub(crate) async fn open(session: &Session, access: ApiAccess<'_>) -> Result<Option<SsmTunnels>, CommandError> {
    let Some((name, context)) = access.context(session).filter(|(_, context)| context.aws.is_some()) else {
        return Ok(None);
    };

    let can_use_balancer = access == ApiAccess::Keys
        && is_balancer_reachable(session, &context).await
        && is_balancer_trusted(session, &context).await;
    if can_use_balancer {
        return Ok(None);
    }
    let tunnels = match access {
        ApiAccess::EachNode => sessions::tunnel_to_each_node(session, &name).await?,
        ApiAccess::Nodes(_) => sessions::tunnel_to_some_nodes(session, &name, sessions::MAX_TUNNELS).await?,
        ApiAccess::AnyNode | ApiAccess::Keys => {
            sessions::tunnel_to_some_nodes(session, &name, ANY_NODE_TUNNELS).await?
        }
    };
    session.ui.note(format!("connecting to {name} through AWS Systems Manager"));
    session.set_tunnel_endpoints(tunnels.endpoints());
    Ok(Some(tunnels))
}

/// Whether the load balancer can be reached from here.
async fn is_balancer_reachable(session: &Session, context: &ClusterContext) -> bool {
    let Some(host) = context.endpoints.first().and_then(|url| url.strip_prefix("https://")) else { return false };
    // Tests must connect only to loopback addresses.
    if session.settings.aws.loopback_only && !host.starts_with("127.") {
        return false;
    }
    let connected = clock::until(clock::monotonic_now() + CONNECT_TIMEOUT, TcpStream::connect(host)).await;
    connected.is_some_and(|connected| connected.is_ok())
}

/// Returns false, with a warning, if a request fails because the load balancer's certificate cannot be verified. A
/// certificate that the user supplied may come from a private CA, or not cover the endpoint's name.
async fn is_balancer_trusted(session: &Session, context: &ClusterContext) -> bool {
    let uses_cluster_ca = matches!(Trust::parse(&context.ca_file), Trust::File(_));
    if uses_cluster_ca {
        return true;
    }

    // Only a certificate error counts here. The command itself will report any other failure.
    let Ok(client) = session.client_of(context, CONNECT_TIMEOUT) else { return true };
    let Some(error) = client.livez().await.err().filter(kvclient::Error::is_untrusted) else { return true };
    session.ui.warn(format!(
        "warning: the load balancer's certificate cannot be verified: {error}\n\
         set `domain` in cluster.yaml to a name that it covers, and SSL_CERT_FILE if its CA is private"
    ));
    false
}
