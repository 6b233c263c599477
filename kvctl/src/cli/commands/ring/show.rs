//! `kvctl ring show`: shows partition placement and the moves in progress.
//!
//! The summary counts partitions per node, and `--partitions` lists each one. JSON output holds the API's responses.

use kvnode_api::types::{PartitionStatus, PartitionsDocument, RingDocument};
use serde::Serialize;

use super::TIMEOUT;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::render::ring_summary;
use crate::lifecycle::ring::{members, nodes};
use crate::session::Session;
use crate::ui::table::draw_table;

/// Show the ring.
#[derive(Debug, clap::Args)]
pub struct RingShowArgs {
    /// List every partition and its replicas
    #[arg(long)]
    pub partitions: bool,
}

#[derive(Serialize)]
struct RingJson<'a> {
    ring: &'a RingDocument,
    partitions: &'a PartitionsDocument,
}

pub(super) async fn run(session: &Session, show: &RingShowArgs) -> Result<Exit, CommandError> {
    let client = members::ring_client(session, TIMEOUT, "the ring").await?;
    let (ring, partitions) = nodes::fetch_ring(&client).await?;
    if session.is_machine_readable() {
        session.ui.json(&RingJson { ring: &ring, partitions: &partitions })?;
        return Ok(Exit::Ok);
    }

    session.ui.line(ring_summary(&ring, &partitions))?;
    if show.partitions {
        session.ui.line(partition_table(&ring, &partitions))?;
    }
    Ok(Exit::Ok)
}

/// Draws one row for each partition, with its transfer if it is moving to another node.
fn partition_table(ring: &RingDocument, partitions: &PartitionsDocument) -> String {
    let mut rows = Vec::new();
    for entry in &partitions.partitions {
        let mut transfers = ring.change.iter().flat_map(|change| &change.moving);
        let moving = match transfers.find(|transfer| transfer.partition == entry.partition) {
            Some(transfer) => format!("{} → {}", transfer.from, transfer.to),
            None => String::new(),
        };
        let status = status_name(entry.status).to_owned();
        rows.push([entry.partition.to_string(), entry.replicas.join(" "), status, moving]);
    }
    draw_table(["partition", "replicas", "status", "moving"], &rows)
}

fn status_name(status: PartitionStatus) -> &'static str {
    match status {
        PartitionStatus::Ok => "ok",
        PartitionStatus::Degraded => "degraded",
        PartitionStatus::Quorum => "quorum",
        PartitionStatus::Unavailable => "unavailable",
    }
}
