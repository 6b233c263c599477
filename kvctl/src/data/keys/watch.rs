//! Follows the changes of a key or a prefix until it is interrupted.
//!
//! When a node stops, another one resumes the watch. A watch that cannot even start fails at once.

use std::convert::Infallible;
use std::time::Duration;

use kvclient::{Error, Event, Watching};
use kvnode_runtime::clock;

use crate::data::keys::quorum;
use crate::error::CommandError;
use crate::session::Session;

/// How long a node may take to start a watch; it connects to the other nodes first.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before the nodes are tried again when none responds.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The keys to watch.
#[derive(Clone, Copy)]
pub(crate) enum WatchedKeys<'a> {
    Key(&'a [u8]),
    Prefix(&'a [u8]),
}

/// Hands the events that arrive together to `each`, beginning with the current values if `with_values` is set.
/// It also reports any loss of quorum, and returns only with an error.
pub(crate) async fn run(
    session: &Session,
    target: WatchedKeys<'_>,
    with_values: bool,
    each: impl AsyncFnMut(&[Event]) -> Result<(), CommandError>,
) -> Result<Infallible, CommandError> {
    let client = session.client(START_TIMEOUT)?.balanced();
    let watching = match target {
        WatchedKeys::Key(key) => client.watch_key(key, with_values),
        WatchedKeys::Prefix(prefix) => client.watch(prefix, with_values),
    };
    tokio::select! {
        failed = follow(session, watching, each) => failed,
        never = quorum::report_changes(session, &client) => Ok(never),
    }
}

async fn follow(
    session: &Session,
    mut watching: Watching,
    mut on_events: impl AsyncFnMut(&[Event]) -> Result<(), CommandError>,
) -> Result<Infallible, CommandError> {
    let mut has_reported_loss = false;
    loop {
        let mut events = Vec::new();
        let mut next = Some(watching.next_event().await);
        while let Some(Ok(event)) = next {
            events.push(event);
            next = watching.received_event();
        }
        if !events.is_empty() {
            has_reported_loss = false;
            on_events(&events).await?;
        }

        let Some(Err(error)) = next else { continue };
        // Only a watch that has started is retried. It has a cursor from the moment that a node accepts it.
        if watching.cursor().is_none() || !is_temporary(&error) {
            return Err(error.into());
        }
        if !has_reported_loss {
            has_reported_loss = true;
            session.ui.note(format!("no node has resumed the watch yet: {error}"));
        }
        clock::sleep(RETRY_DELAY).await;
    }
}

/// Whether a node may accept the watch later.
fn is_temporary(error: &Error) -> bool {
    error.problem().is_none_or(|problem| matches!(problem.status, 429 | 503))
}
