//! Consul's operations, built from reads and conditional writes of single keys.
//!
//! `unsettled` sends writes and fences those of unknown outcome. `sessions` keeps sessions and makes their end final,
//! `reads` reads keys, `listings` prefixes, and `writes` applies the decisions of `transaction`. `claims` keeps locks
//! through native writes, `deletes` deletes prefixes, and `sweeper` removes the keys of ended sessions.
//!
//! An operation starts again after each conflict, so its caller must set a deadline. It may be dropped at any point.

mod claims;
mod deletes;
mod listings;
mod reads;
mod sessions;
mod sweeper;
mod unsettled;
mod writes;

use std::hash::{BuildHasher, RandomState};
use std::time::Instant;

use kvnode_runtime::clock;
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

pub(crate) use self::deletes::KeysToDelete;
pub(crate) use self::reads::{Detail, Snapshot, Subject, VisibleKey};
use self::sweeper::KeyToSweep;
use self::unsettled::UnsettledWrites;
pub(crate) use self::writes::Outcome;
use crate::failure::{Denial, Failure};
use crate::indexes::IndexTable;
use crate::limits::{MAX_CONCURRENT_LISTINGS, MAX_ENDED_SESSIONS, MAX_INDEXES, MAX_KEYS_TO_SWEEP, OPERATION_TIMEOUT};
use crate::metadata::SessionPrefix;
use crate::session::SessionId;
use crate::store::Store;

/// Enough that writes of different keys rarely share one.
const WRITE_QUEUES: usize = 4096;

/// The steps that keep locks exclusive. A test can skip one, to show that it is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Safeguard {
    SettleWrites,
    MarkEnds,
    LockDelay,
    RepeatListings,
    RecordClaims,
}

/// The state of one proxy.
pub(crate) struct Engine<S> {
    pub(crate) sessions: SessionPrefix,
    indexes: Mutex<IndexTable>,
    /// When this proxy first saw each session's marker. Lock delays count from then.
    ended: Mutex<LruCache<SessionId, Instant>>,
    unsettled: Mutex<UnsettledWrites<S>>,
    keys_to_sweep: Mutex<LruCache<Vec<u8>, KeyToSweep<S>>>,
    listing_slots: Semaphore,
    /// This proxy's writes of one key take turns, because all but one of them would meet a conflict.
    write_queues: Vec<tokio::sync::Mutex<()>>,
    queue_hasher: RandomState,
    now: Box<dyn Fn() -> Instant + Send + Sync>,
    #[cfg(test)]
    pub(crate) skipped: Vec<Safeguard>,
}

impl<S: Store> Engine<S> {
    pub(crate) fn new(sessions: SessionPrefix, now: impl Fn() -> Instant + Send + Sync + 'static) -> Self {
        Self {
            sessions,
            indexes: Mutex::new(IndexTable::new(MAX_INDEXES, clock::wall_micros())),
            ended: Mutex::new(LruCache::sparse(MAX_ENDED_SESSIONS)),
            unsettled: Mutex::default(),
            keys_to_sweep: Mutex::new(LruCache::sparse(MAX_KEYS_TO_SWEEP)),
            listing_slots: Semaphore::new(MAX_CONCURRENT_LISTINGS),
            write_queues: std::iter::repeat_with(Default::default).take(WRITE_QUEUES).collect(),
            queue_hasher: RandomState::new(),
            now: Box::new(now),
            #[cfg(test)]
            skipped: Vec::new(),
        }
    }

    pub(crate) fn may_have_issued(&self, index: u64) -> bool {
        self.indexes.lock().may_have_issued(index)
    }

    fn write_queue(&self, key: &[u8]) -> &tokio::sync::Mutex<()> {
        let number = self.queue_hasher.hash_one(key) % WRITE_QUEUES as u64;
        &self.write_queues[usize::try_from(number).unwrap_or_default()]
    }

    /// Refuses access to a session as a key, with which a client could revive it.
    fn check_is_not_session(&self, key: &[u8]) -> Result<(), Failure> {
        if self.sessions.covers(key) {
            let reason = "the key is under the proxy's --sessions; use another key";
            return Err(Failure::Denied(Denial::Key, reason.to_owned()));
        }
        Ok(())
    }

    #[cfg(test)]
    fn skips(&self, safeguard: Safeguard) -> bool {
        self.skipped.contains(&safeguard)
    }

    #[cfg(not(test))]
    fn skips(&self, _: Safeguard) -> bool {
        false
    }
}

/// Runs an operation of the engine under the deadline of a request.
pub(crate) fn with_deadline<T>(
    operation: impl Future<Output = Result<T, Failure>>,
) -> impl Future<Output = Result<T, Failure>> {
    // Boxed, so that a blocked query does not reserve the memory of the largest operation.
    let operation = Box::pin(operation);
    let deadline = clock::monotonic_now() + OPERATION_TIMEOUT;
    async move { clock::until(deadline, operation).await.unwrap_or_else(|| Err(Failure::timed_out())) }
}
