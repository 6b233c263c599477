//! Operations on many keys: `pages` reads them, `sender` writes them in batches, `load` stores the keys of a restore
//! or of an `import`, `planner` decides on each of them, `preview` is their dry run, and `source` opens their input.
//! `preflight` finds what a cluster would refuse, and `coverage` the keys that the token covers. Both send
//! `trial_puts`. `lookup` reads the current values of given keys, and `undo` saves them before they are replaced.
//! `part_file` is a backup or undo file while it is written, and `extension` reads its format from its name.
//!
//! Calls are retried while nodes restart or are overloaded, so a long command survives a rolling restart. The first
//! call is not, so an unreachable cluster is reported at once.

pub(crate) mod coverage;
pub(crate) mod extension;
pub(crate) mod import;
mod load;
mod lookup;
mod pages;
pub(crate) mod part_file;
mod planner;
pub(crate) mod preflight;
pub(crate) mod preview;
mod sender;
mod source;
mod trial_puts;
pub(crate) mod undo;

pub(crate) use load::{EntrySource, LoadCounts, LoadOptions, YIELD_EVERY, load_entries, report_counts, salvage_hint};
use lookup::RecordLookup;
pub(crate) use pages::PageCursor;
pub(crate) use sender::{BatchSender, WriteCounts};
pub(crate) use source::{open_seekable, temp_file};

use std::time::Duration;

use kvclient::{Client, Error};
use kvnode_runtime::clock;

use crate::error::CommandError;
use crate::session::Session;

/// The server-side timeout of one page or batch, about a hundred times the usual duration.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a call is retried. A restarting node returns within this time; a longer failure needs an operator.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay before the first retry. It doubles up to [`MAX_BACKOFF`].
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// Added to the server-side timeout for the client's own, to cover the round trip and a second endpoint.
pub(crate) const CLIENT_MARGIN: Duration = Duration::from_secs(3);

/// Returns a client with the timeout for bulk operations.
pub(crate) fn client(session: &Session) -> Result<Client, CommandError> {
    session.client(REQUEST_TIMEOUT.saturating_add(CLIENT_MARGIN))
}

/// The id of the cluster, if it responds and has one.
pub(crate) async fn cluster_id(client: &Client) -> Option<String> {
    client.cluster_id().await.ok()?
}

/// The retry state of one call: its backoff and the node to try next.
struct RetryState {
    client: Client,
    retries: usize,
    pause: Duration,
    deadline: std::time::Instant,
}

impl RetryState {
    fn begin(client: Client, timeout: Duration) -> Self {
        Self { client, retries: 0, pause: FIRST_BACKOFF, deadline: clock::monotonic_now() + timeout }
    }

    /// Backs off and switches to the next node. Returns false once the deadline has passed.
    async fn back_off(&mut self) -> bool {
        if clock::monotonic_now() >= self.deadline {
            return false;
        }
        clock::sleep(self.pause).await;
        self.pause = (self.pause * 2).min(MAX_BACKOFF);
        self.retries += 1;
        self.client = self.client.preferring(self.retries);
        true
    }
}

/// Whether an error is transient: a node is unavailable or busy, and the request itself is valid.
fn is_retryable(error: &Error) -> bool {
    match error {
        Error::Refused { problem, .. } => is_temporary(problem.status),
        Error::Unreachable { .. } | Error::NoAnswer { .. } => true,
        Error::BadAnswer { .. } | Error::KeyNotSendable => false,
    }
}

/// Whether a status means "try again": a server error, a body that arrived too slowly, or a token's rate limit.
fn is_temporary(status: u16) -> bool {
    matches!(status, 408 | 429 | 500..)
}
