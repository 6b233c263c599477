//! The streams in which every source gives its keys and its changes.
//!
//! Both end with an error as soon as the source cannot vouch for them.

use std::time::Duration;

use futures_util::stream::{self, LocalBoxStream};
use futures_util::{StreamExt, TryStreamExt};
use kvclient::line::Line;
use kvnode_runtime::clock;

use crate::error::Error;

/// A watch can stay silent without failing, so the source is also asked this often.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// One report of a watch.
#[derive(Debug)]
pub(crate) enum Notice {
    /// The source has answered a consistent read.
    Reachable,
    /// Keys may have changed that the watch does not name.
    Unlisted,
    /// `None` is a delete.
    SourceChange(Vec<u8>, Option<Line>),
    /// The key's new ETag, or `None` for a delete.
    TargetChange(Vec<u8>, Option<String>),
}

pub(crate) type ChangeFeed<'a> = LocalBoxStream<'a, Result<Notice, Error>>;
pub(crate) type Listing<'a, T> = LocalBoxStream<'a, Result<(Vec<u8>, T), Error>>;

pub(super) fn require_identity(found: &str, expected: &str) -> Result<(), Error> {
    if found == expected {
        return Ok(());
    }
    let message = format!("the source was {expected}, and is now {found}");
    Err(Error::refused(message, "the target keeps its keys; check the source's address"))
}

/// Turns a stream of pages into one of their items.
pub(super) fn flatten<'a, T: 'a>(
    pages: impl futures_util::Stream<Item = Result<Vec<T>, Error>> + 'a,
) -> LocalBoxStream<'a, Result<T, Error>> {
    pages.map_ok(|page| stream::iter(page).map(Ok)).try_flatten().boxed_local()
}

/// Adds the results of `probe` to a feed.
pub(super) fn with_probes<'a, F: Future<Output = Result<(), Error>> + 'a>(
    changes: ChangeFeed<'a>,
    mut probe: impl FnMut() -> F + 'a,
) -> ChangeFeed<'a> {
    let ticks = stream::repeat(()).then(|()| clock::sleep(PROBE_INTERVAL));
    stream::select(changes, ticks.then(move |()| probe()).map_ok(|()| Notice::Reachable)).boxed_local()
}
