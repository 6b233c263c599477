//! `kvctl ring history`: lists the recent epochs that the responding node adopted.
//!
//! Nodes keep the last hundred. A node that was down lacks the epochs that it missed.

use super::TIMEOUT;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::ring::members;
use crate::session::Session;
use crate::ui::OutputMode;
use crate::ui::table::draw_table;

/// List the epochs of the ring.
#[derive(Debug, clap::Args)]
pub struct RingHistoryArgs {}

pub(super) async fn run(session: &Session, _history: &RingHistoryArgs) -> Result<Exit, CommandError> {
    let client = members::ring_client(session, TIMEOUT, "the history of the ring").await?;
    let epochs = client.ring_history().await?;
    match session.settings.output {
        OutputMode::Json => session.ui.json(&epochs)?,
        OutputMode::Jsonl => epochs.iter().try_for_each(|epoch| session.ui.json_line(epoch))?,
        OutputMode::Table => {
            let rows: Vec<[String; 3]> =
                epochs.into_iter().map(|epoch| [epoch.epoch.to_string(), epoch.at, epoch.text]).collect();
            session.ui.line(draw_table(["epoch", "at", "what changed"], &rows))?;
        }
    }
    Ok(Exit::Ok)
}
