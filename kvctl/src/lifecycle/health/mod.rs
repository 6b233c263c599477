//! Fetches a cluster's health from its nodes. kvctl has no model of its own.
//!
//! One endpoint is enough. Of several, the one with the best view assesses. `endpoints` follows a cluster that grows
//! or shrinks.
//!
//! `status` builds the status report, with `verdict`, `store_summary`, `last_backup` and the ring that `render` draws.
//! `check` is one result of `doctor`; `health_checks` and `token_expiry` produce them. `certificates`
//! reports when certificates expire, and `remote` covers a cluster known only by its endpoints. `top`, `traffic` and
//! `dashboard` are the live views. `relay` reaches the nodes behind an endpoint. `single_copy` warns of a ring without
//! redundancy.

pub(crate) mod certificates;
pub(crate) mod check;
pub(crate) mod dashboard;
pub(crate) mod endpoints;
pub(crate) mod health_checks;
pub(crate) mod last_backup;
pub(crate) mod relay;
mod remedies;
pub(crate) mod remote;
pub(crate) mod render;
#[cfg(test)]
pub(crate) mod samples;
pub(crate) mod single_copy;
pub(crate) mod status;
pub(crate) mod store_summary;
pub(crate) mod token_expiry;
pub(crate) mod top;
pub(crate) mod traffic;
pub(crate) mod verdict;

use std::cmp::Reverse;

use futures_util::future::join_all;
use kvclient::{Client, Error};
use kvnode_api::types::{ClusterDocument, HealthDocument};

/// One node's own view, and a client that reaches it.
pub(crate) struct EndpointView {
    pub(crate) client: Client,
    pub(crate) cluster: ClusterDocument,
}

impl EndpointView {
    pub(crate) fn name(&self) -> &str {
        self.cluster.this_node.name.as_deref().unwrap_or_default()
    }
}

/// The health of a cluster, and the nodes that responded.
pub(crate) struct HealthSurvey {
    pub(crate) health: HealthDocument,
    /// One for each node, the best first. Never empty.
    pub(crate) views: Vec<EndpointView>,
}

/// Fetches the cluster's health through every endpoint of a client, with the views of the nodes behind them.
///
/// # Errors
/// No node responds.
pub(crate) async fn survey(client: &Client) -> Result<HealthSurvey, Error> {
    let mut views = fetch_views(client.each_endpoint()).await?;
    add_relayed_views(&mut views, client.endpoints()).await;
    assess_views(views).await
}

/// Adds the views of the members that are not among `endpoints`, by relaying requests through the best view's node.
async fn add_relayed_views(views: &mut Vec<EndpointView>, endpoints: &[String]) {
    let Some(best) = views.first() else { return };
    let relay_client = best.client.clone();
    let mut unlisted_members = best.cluster.nodes.clone();
    unlisted_members.retain(|node| node.connected && !endpoints.contains(&format!("https://{}", node.api)));

    let mut clients = Vec::new();
    for node in unlisted_members {
        match views.iter_mut().find(|view| view.cluster.this_node.id == node.id) {
            // This node has responded through a load balancer. Relaying makes later requests reach the same node.
            Some(view) => view.client = view.client.relayed_to(&node.name),
            None => clients.push(relay_client.relayed_to(&node.name)),
        }
    }

    // If no relayed request succeeds, the direct views are enough.
    views.extend(fetch_views(clients).await.unwrap_or_default());
    views.sort_by_key(|view| Reverse(view.cluster.epoch));
}

/// Like [`survey`], but takes one client per node.
pub(crate) async fn survey_nodes(clients: Vec<Client>) -> Result<HealthSurvey, Error> {
    assess_views(fetch_views(clients).await?).await
}

/// Asks the nodes for the cluster's health, best view first, until one responds.
async fn assess_views(views: Vec<EndpointView>) -> Result<HealthSurvey, Error> {
    let mut last_error = Error::Unreachable { attempts: Vec::new() };
    let has_ring = |view: &EndpointView| view.cluster.epoch > 0;
    let is_ring_formed = views.first().is_some_and(has_ring);
    // Once a ring is formed, a node that lacks it knows too little to be asked.
    for view in views.iter().filter(|view| has_ring(view) || !is_ring_formed) {
        match view.client.health().await {
            Ok(health) => return Ok(HealthSurvey { health, views }),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Fetches the nodes' views, best first: latest ring, then most peers, then oldest process (it has the most events).
/// Nodes that fail are left out. If all fail, the last error is returned, unless a node has refused the token.
async fn fetch_views(clients: Vec<Client>) -> Result<Vec<EndpointView>, Error> {
    let requests =
        clients.into_iter().map(|client| async move { Ok(EndpointView { cluster: client.cluster().await?, client }) });
    let mut views = Vec::<EndpointView>::new();
    let mut last_error = Error::Unreachable { attempts: Vec::new() };
    for response in join_all(requests).await {
        match response {
            // Several endpoints may lead to the same node.
            Ok(view) if views.iter().any(|known| known.cluster.this_node.id == view.cluster.this_node.id) => {}
            Ok(view) => views.push(view),
            Err(_) if is_token_refusal(&last_error) => {}
            Err(error) => last_error = error,
        }
    }

    sort_best_first(&mut views);
    if views.is_empty() { Err(last_error) } else { Ok(views) }
}

/// Such a response says nothing about the cluster's health.
pub(crate) fn is_token_refusal(error: &Error) -> bool {
    error.problem().is_some_and(|problem| matches!(problem.status, 401 | 403))
}

fn sort_best_first(views: &mut [EndpointView]) {
    views.sort_by_key(|EndpointView { cluster, .. }| {
        let connected = cluster.nodes.iter().filter(|node| node.connected).count();
        (Reverse((cluster.epoch, connected)), cluster.this_node.started.clone())
    });
}
