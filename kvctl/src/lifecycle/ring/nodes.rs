//! The operations behind `kvctl node` and `kvctl ring show`: list the nodes, read the ring, and change who holds data.
//!
//! A change is translated into a request for `rebalance`.

use std::time::Duration;

use kvclient::Client;
use kvnode_api::types::{NodeDocument, PartitionsDocument, RingChangeRequest, RingChangeResponse, RingDocument};

use super::members;
use super::rebalance::{self, RebalanceOptions, RebalanceStage};
use crate::error::CommandError;
use crate::lifecycle::health::single_copy;
use crate::lifecycle::health::store_summary::StoreSummary;
use crate::session::Session;

/// Timeout of a ring change request. It is long because a majority of the voters must decide it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(35);
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// The members as one node sees them, each with its report about its store.
pub(crate) async fn list(session: &Session) -> Result<Vec<(NodeDocument, StoreSummary)>, CommandError> {
    let client = members::ring_client(session, LIST_TIMEOUT, "the node list").await?;
    let nodes = client.nodes().await?;
    let reports = members::fetch_member_reports(&client).await;
    let with_store = |node: NodeDocument| {
        let store = reports.get(&node.id).map(StoreSummary::from_report).unwrap_or_default();
        (node, store)
    };
    Ok(nodes.into_iter().map(with_store).collect())
}

/// The ring and the state of its partitions.
pub(crate) async fn fetch_ring(client: &Client) -> Result<(RingDocument, PartitionsDocument), CommandError> {
    Ok((client.ring().await?, client.partitions().await?))
}

/// A ring operation on one node.
#[derive(Clone, Copy)]
pub(crate) enum NodeOperation<'a> {
    Drain,
    Add,
    /// Adds the node to the ring like `Add`, and makes it accept clients again.
    Undrain,
    Decommission,
    /// Replaces the node with the named one, or with the only running node that holds no data.
    Replace(Option<&'a str>),
}

/// Previews or starts a change. It also returns a sentence that describes the finished change.
pub(crate) async fn request_ring_change(
    session: &Session,
    node: &str,
    change: NodeOperation<'_>,
    accept_risk: bool,
    options: &RebalanceOptions,
) -> Result<(RingChangeResponse, RebalanceStage, String), CommandError> {
    let client = members::changing_client(session, CHANGE_TIMEOUT, "a ring change").await?;
    // Besides giving the node its data back, `undrain` makes it accept clients again.
    if matches!(change, NodeOperation::Undrain) && !options.dry_run {
        members::stop_draining(session, &client, node).await?;
    }

    if matches!(change, NodeOperation::Add) && !accept_risk {
        single_copy::refuse_new_node(&client.ring().await?, node)?;
    }

    let mut request = RingChangeRequest { accept_risk, ..RingChangeRequest::default() };
    let success_message = match change {
        NodeOperation::Drain => {
            request.drain.push(node.to_owned());
            format!("{node} holds no data and stays in the ring; to put it back in service: kvctl node undrain {node}")
        }
        NodeOperation::Add | NodeOperation::Undrain => {
            request.add.push(node.to_owned());
            format!("{node} holds its share of the data")
        }
        NodeOperation::Decommission => {
            request.remove.push(node.to_owned());
            format!("{node} has left the ring and can be stopped")
        }
        NodeOperation::Replace(by) => {
            let by = match by {
                Some(by) => by.to_owned(),
                None => rebalance::find_spare_node(&client, node).await?,
            };
            request.add.push(by.clone());
            request.remove.push(node.to_owned());
            format!("{by} replaced {node}, which has left the ring and can be stopped")
        }
    };

    let (response, stage) = rebalance::run(session, &client, request, options).await?;
    Ok((response, stage, success_message))
}
