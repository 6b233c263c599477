//! Ends the event stream of `-o jsonl`, for both engines.
//!
//! A reader can then distinguish a command that failed from one that was killed.

use serde::Serialize;

use super::account::connection::AwsTarget;
use super::state::{SecretUse, resolve_current};
use crate::cluster::layout::LayoutOptions;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::OutputMode;

#[derive(Serialize)]
struct EndEvent {
    event: &'static str,
    exit_code: u8,
}

/// Prints the final event, which holds the exit code, and passes `result` on.
pub(super) fn end_event_stream(session: &Session, result: Result<Exit, CommandError>) -> Result<Exit, CommandError> {
    if session.settings.output == OutputMode::Jsonl {
        let exit_code = result.as_ref().map_or_else(CommandError::exit, |exit| *exit) as u8;
        session.ui.json_line(&EndEvent { event: "end", exit_code })?;
    }
    result
}

/// Like [`resolve_current`], for a command with an event stream, which a failure ends.
pub(super) async fn resolve_for_command(
    session: &Session,
    name: Option<&str>,
    layout: &LayoutOptions,
    secrets: SecretUse,
) -> Result<AwsTarget, CommandError> {
    end_stream_on_error(session, Box::pin(resolve_current(session, name, layout, secrets)).await)
}

/// Prints the final event if a step before the command itself has failed.
pub(super) fn end_stream_on_error<T>(session: &Session, result: Result<T, CommandError>) -> Result<T, CommandError> {
    if let Err(error) = &result {
        end_event_stream(session, Ok(error.exit()))?;
    }
    result
}
