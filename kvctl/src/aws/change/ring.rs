//! Reads and changes the ring of an AWS cluster through tunnels to its instances.
//!
//! `reshape` decides the change, as for every provider.

use std::time::Duration;

use infra::network::AwsNode;
use infra::plan::NodeTransition;
use infra::topology::NodeName;
use kvnode_runtime::clock;

use crate::aws::account::connection::AwsTarget;
use crate::aws::account::failure::{self, DURING_UP};
use crate::aws::nodes::sessions;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::ring::resize::{DesiredRing, NodeAccess, RING_CHANGE_TIMEOUT, ResizePlan, RingResizer};
use crate::nodes::clients::NodeClients;
use crate::session::Session;

fn desired_ring<'a>(target: &'a AwsTarget, clients: &'a NodeClients, leaving: &[NodeName]) -> DesiredRing<'a> {
    DesiredRing {
        access: NodeAccess::Tunnelled(clients),
        desired: target.network.nodes().iter().map(|node| (node.name.clone(), node.zone.clone())).collect(),
        accept_zone_outage: target.network.draft().accept_zone_outage,
        accept_risk: false,
        leaving: leaving.to_vec(),
    }
}

/// Previews the ring change. Returns `None` if none of the remaining nodes is running, as after `down`.
///
/// # Errors
/// The ring cannot be changed from this machine.
pub(super) async fn preview(
    session: &Session,
    target: &AwsTarget,
    transition: &NodeTransition,
) -> Result<Option<ResizePlan>, CommandError> {
    let running = target.network.nodes().iter().filter(|node| !transition.absent.contains(&node.name));
    let running: Vec<AwsNode> = running.cloned().collect();
    // Even without a running node, this call reports a missing Session Manager plugin, which the change will need.
    let (tunnels, unreachable) =
        sessions::tunnel_to_nodes(session, target, &sessions::spread_over_zones(&running)).await?;
    if running.is_empty() {
        return Ok(None);
    }

    let clients = tunnels.clients(&target.dir, RING_CHANGE_TIMEOUT)?;
    let resize = ResizePlan::try_observe(&desired_ring(target, &clients, &transition.leaving)).await;
    match resize {
        Some(resize) => Ok(Some(resize)),
        None if unreachable.is_empty() => Err(CommandError::failed("no node reports the ring; see: kvctl logs")),
        None => Err(failure::from_unresponsive(Exit::Error, &unreachable)),
    }
}

/// Changes the ring to the nodes of `target`, then waits until no node depends on the `leaving` ones. `interim` is the
/// cluster during the change, with both sets of nodes.
///
/// # Errors
/// A remaining node is unreachable, or the rebalance did not finish. A second call resumes.
pub(super) async fn converge(
    session: &Session,
    target: &AwsTarget,
    interim: &AwsTarget,
    leaving: &[NodeName],
    timeout: Duration,
) -> Result<(), CommandError> {
    let mut nodes = sessions::spread_over_zones(target.network.nodes());
    let leaving_nodes = interim.network.nodes().iter().filter(|node| leaving.contains(&node.name));
    nodes.extend(leaving_nodes.take(sessions::MAX_TUNNELS));
    let (tunnels, mut unreachable) = sessions::tunnel_to_nodes(session, interim, &nodes).await?;

    // A leaving node may be dead. The remaining nodes must confirm that it has left the ring.
    unreachable.retain(|(node, _)| !leaving.contains(node));
    if !unreachable.is_empty() {
        return Err(failure::from_unresponsive(Exit::Partial, &unreachable).hint(DURING_UP.hint()));
    }

    let clients = tunnels.clients(&target.dir, RING_CHANGE_TIMEOUT)?;
    let progress = session.ui.progress();
    let deadline = Some(clock::monotonic_now() + timeout);
    let resizer = RingResizer {
        desired_ring: desired_ring(target, &clients, leaving).with_accepted_risk(session),
        progress: &progress,
        deadline,
    };
    resizer.converge().await?;

    for node in leaving {
        resizer.await_safe_to_stop(node).await?;
    }
    Ok(())
}
