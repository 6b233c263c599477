//! Makes a new ring serve no client until its backup is loaded, and opens it afterwards.
//!
//! kvctl asks for a closed ring when it forms one. On hosts and in AWS the nodes form it themselves, and get the same
//! request as a mark in their token file. Both follow the cluster's [`RestoreRecord`], so that they outlast the command.

use kvclient::Client;
use kvnode_api::health::RESTORE_TOPIC;
use kvnode_api::types::HealthDocument;

use super::options::UpOptions;
use super::unfinished::Unfinished;
use crate::error::CommandError;
use crate::nodes::probe;
use crate::session::Session;
use crate::state::ClusterDir;
use crate::state::restore::RestoreRecord;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RingState {
    Open,
    Closed,
    /// The nodes cannot be asked, or have no ring.
    Unknown,
}

impl RingState {
    pub(crate) fn of(health: &HealthDocument) -> Self {
        if health.conditions.iter().any(|condition| condition.topic.as_deref() == Some(RESTORE_TOPIC)) {
            Self::Closed
        } else if health.epoch > 0 {
            Self::Open
        } else {
            Self::Unknown
        }
    }

    pub(crate) async fn ask(client: &Client) -> Self {
        client.health().await.map_or(Self::Unknown, |health| Self::of(&health))
    }
}

/// Returns the record that this `up` must save before it starts a node, if it restores a backup.
pub(crate) fn begun_record(dir: &ClusterDir, up: &UpOptions) -> Option<RestoreRecord> {
    let unfinished = Some(up.restore_command.clone()?);
    Some(RestoreRecord { unfinished, ..Unfinished::load(dir).restore().clone() })
}

/// Saves that record for a cluster that is not in AWS.
pub(crate) fn record(dir: &ClusterDir, up: &UpOptions) -> Result<(), CommandError> {
    begun_record(dir, up).iter().try_for_each(|record| Ok(record.save(dir)?))
}

/// Whether a ring that is formed during this `up` must be closed.
pub(crate) fn starts_closed(dir: &ClusterDir, up: &UpOptions) -> bool {
    up.restore_command.is_some() || Unfinished::load(dir).restore().unfinished.is_some()
}

/// Returns whether the token file must have the mark, or `None` if that may stay as it is. The mark of a finished restore
/// has no effect on the ring, and is removed only for a ring that is meant to start empty.
pub(crate) fn wanted_mark(dir: &ClusterDir, up: &UpOptions, is_new: bool) -> Option<bool> {
    let is_closed = starts_closed(dir, up);
    (is_closed || is_new || up.start_empty).then_some(is_closed)
}

/// Opens the cluster to clients. Returns whether it was closed.
pub(crate) async fn open(session: &Session, client: &Client) -> Result<bool, CommandError> {
    let was_closed = !client.open_cluster().await?.already;
    if was_closed {
        // An `up` that finishes the restore does not repeat a probe that was interrupted.
        probe::delete_leftover_keys(client).await;
        session.ui.note("the cluster is open to clients");
    }
    Ok(was_closed)
}

/// Adds the two ways out of a closed cluster to an error.
pub(crate) fn add_advice(error: CommandError, finishing_command: &str) -> CommandError {
    error
        .hint(format!("to finish the restore: {finishing_command}"))
        .hint("to serve only the keys loaded so far: kvctl restore --abandon")
}
