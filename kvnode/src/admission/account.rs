//! A node's total capacity, and each token's share of it.
//!
//! Both are atomic counters, so a token that is alone and finds room takes no lock. The queues are for requests that
//! wait for memory, and for tokens that share the node.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::pool::FairSharePool;
use super::queue::TurnQueue;
use super::rate::RateLimiter;
use super::sharing::SharingDetector;
use super::transfers::Lanes;
use crate::runtime::clock;

/// Memory counts as scarce for this long after a request had to wait for it.
const MEMORY_PRESSURE_WINDOW: Duration = Duration::from_secs(5);
/// A full window is reported for this long.
const FULL_WINDOW_REPORT_TIME: Duration = Duration::from_secs(3);
/// The most requests per second that one token may send with the priority of a lease.
const MAX_LEASE_RATE: NonZeroU32 = NonZeroU32::new(200).expect("positive");

/// The resources that a node's tokens and its transfers share.
#[derive(Debug)]
pub(crate) struct NodeCapacity {
    /// The memory budget for request data and transfers, in bytes.
    pub(super) memory: FairSharePool,
    pub(super) lanes: Lanes,
    /// Slots for requests in flight, whether running or waiting.
    pub(super) request_slots: FairSharePool,
    sharing: SharingDetector,
    /// When a request last waited for its turn, and for how many running requests.
    pub(super) last_full_window: Mutex<Option<(Instant, usize)>>,
    /// Number of requests that wait for memory. `freed` wakes them.
    pub(super) waiting: AtomicUsize,
    pub(super) freed: Notify,
    pub(super) last_wait: Mutex<Option<Instant>>,
    began: Instant,
    accounts: AtomicU64,
}

impl NodeCapacity {
    /// Creates a capacity with these limits on memory and on requests in flight.
    #[must_use]
    pub(crate) fn new(bytes: usize, requests: usize) -> Arc<Self> {
        Arc::new(Self {
            memory: FairSharePool::new(bytes),
            lanes: Lanes::default(),
            request_slots: FairSharePool::new(requests),
            sharing: SharingDetector::default(),
            last_full_window: Mutex::new(None),
            waiting: AtomicUsize::new(0),
            freed: Notify::new(),
            last_wait: Mutex::new(None),
            began: clock::monotonic_now(),
            accounts: AtomicU64::new(0),
        })
    }

    /// Opens a token account with no resources in use.
    #[must_use]
    pub(crate) fn open_account(self: &Arc<Self>) -> Arc<TokenAccount> {
        let id = self.accounts.fetch_add(1, Ordering::Relaxed);
        Arc::new(TokenAccount { capacity: Arc::clone(self), id, state: TokenAccountState::default() })
    }

    /// Bytes that are held or reserved, and their limit.
    #[must_use]
    pub(crate) fn memory(&self) -> (usize, usize) {
        (self.memory.used(), self.memory.limit())
    }

    /// Returns the number of requests in flight.
    #[must_use]
    pub(crate) fn requests(&self) -> usize {
        self.request_slots.used()
    }

    /// Returns how many requests fill a busy token's window, or `None` if no request has waited for its turn lately.
    #[must_use]
    pub(crate) fn window(&self) -> Option<f64> {
        let (at, running) = (*self.last_full_window.lock())?;
        let running = f64::from(u32::try_from(running).unwrap_or(u32::MAX));
        (clock::monotonic_now() < at + FULL_WINDOW_REPORT_TIME).then_some(running)
    }

    /// Wakes the requests that wait for memory.
    pub(super) fn wake_waiting(&self) {
        if self.waiting.load(Ordering::SeqCst) > 0 {
            self.freed.notify_waiters();
        }
    }

    pub(super) fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.began)
    }
}

/// The reason that a request was not admitted. It had no effect and may be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdmissionRefusal {
    /// The token has used up its share of the requests in flight.
    Requests,
    /// The token has used up its share of the memory, and none was released in time.
    Memory,
    /// The request waited behind others of its token, and its turn did not come in time.
    Paced,
    /// The token has used up its share of the connections.
    Connections,
    /// The token has used up its share of the watchers.
    Watchers,
    /// The token has exceeded its request rate limit.
    Rate,
}

impl AdmissionRefusal {
    /// All variants, in discriminant order.
    pub(crate) const ALL: [Self; 6] =
        [Self::Requests, Self::Memory, Self::Paced, Self::Connections, Self::Watchers, Self::Rate];

    /// Returns the metric label.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Requests => "operations",
            Self::Memory => "memory",
            Self::Paced => "paced",
            Self::Connections => "connections",
            Self::Watchers => "watchers",
            Self::Rate => "rate",
        }
    }
}

/// One token's resource usage on this node.
#[derive(Debug)]
pub(crate) struct TokenAccount {
    pub(super) capacity: Arc<NodeCapacity>,
    id: u64,
    pub(super) state: TokenAccountState,
}

#[derive(Debug, Default)]
pub(super) struct TokenAccountState {
    pub(super) bytes: AtomicUsize,
    pub(super) request_slots: AtomicUsize,
    /// The bytes of large uploads whose requests wait or run.
    pub(super) upload_bytes: AtomicUsize,
    /// The token is neither paced nor protected by the pacing of others.
    is_unpaced: AtomicBool,
    /// Memory wait queues, one for requests and one for watches. Only the head of each waits on the pool.
    pub(super) memory_queues: [tokio::sync::Mutex<()>; 2],
    /// One queue for each cost class, and one for watches. A request is sent its estimated work when it may start.
    pub(super) turn_queues: [Mutex<TurnQueue<oneshot::Sender<usize>>>; 4],
    watchers: AtomicUsize,
    rate: RateLimiter,
    lease_account: OnceLock<Arc<TokenAccount>>,
    requests: AtomicU64,
    refusals: [AtomicU64; AdmissionRefusal::ALL.len()],
}

/// The metrics of one account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub(crate) struct AccountUsage {
    /// Requests since the start, refused ones included.
    pub requests: u64,
    /// Refusals since the start, in the order of [`AdmissionRefusal::ALL`].
    pub refusals: [u64; AdmissionRefusal::ALL.len()],
    /// Requests in flight.
    pub in_flight: usize,
    /// Bytes of memory that the account holds or has reserved.
    pub bytes: usize,
    /// Number of watches that the account has open.
    pub watchers: usize,
}

impl TokenAccount {
    /// Returns the account's id, which is unique within its `NodeCapacity`.
    #[must_use]
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Enables or disables pacing for this account. It is enabled by default.
    pub(crate) fn set_pacing(&self, is_on: bool) {
        self.state.is_unpaced.store(!is_on, Ordering::Relaxed);
    }

    /// Records that the token uses the node, and returns whether it must take turns because another one does too.
    pub(super) fn record_presence(&self, now: Instant) -> bool {
        !self.state.is_unpaced.load(Ordering::Relaxed) && self.capacity.sharing.record(self.id, self.capacity.age(now))
    }

    pub(crate) fn count_request(&self) {
        self.state.requests.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_refusal(&self, refusal: AdmissionRefusal) {
        self.state.refusals[refusal as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn set_watchers(&self, count: usize) {
        self.state.watchers.store(count, Ordering::Relaxed);
    }

    /// Charges one request to the rate limit, or returns how long the client must wait.
    pub(crate) fn take_rate(&self, per_second: NonZeroU32, now: Instant) -> Result<(), Duration> {
        self.state.rate.take(per_second, self.capacity.age(now))
    }

    /// Charges the additional operations of a request that [`TokenAccount::take_rate`] admitted.
    pub(crate) fn add_to_rate(&self, per_second: NonZeroU32, operations: usize) {
        self.state.rate.add(per_second, operations);
    }

    /// Admits a lease request, which renews or releases a lock. Returns a separate account that is exempt from pacing,
    /// so that the token's other requests cannot crowd it out, or `None` if lease requests alone exceed their rate.
    /// `rate` is the token's limit per second, if it has one.
    pub(crate) fn admit_lease(&self, rate: Option<NonZeroU32>, now: Instant) -> Option<Arc<Self>> {
        // The token still counts as a user of the node, so that other tokens leave room for it.
        self.record_presence(now);
        let account = self.state.lease_account.get_or_init(|| {
            let account = self.capacity.open_account();
            account.set_pacing(false);
            account
        });

        let lease_rate = rate.map_or(MAX_LEASE_RATE, |rate| rate.min(MAX_LEASE_RATE));
        account.take_rate(lease_rate, now).ok()?;

        // The request also counts against the token's rate. If that is used up, it is charged as a debt, which delays
        // the token's other requests.
        if let Some(rate) = rate
            && self.take_rate(rate, now).is_err()
        {
            self.add_to_rate(rate, 1);
        }
        Some(Arc::clone(account))
    }

    /// Whether requests have waited for memory lately, while this account holds more than an eighth of it.
    #[must_use]
    pub(crate) fn crowds_memory(&self, now: Instant) -> bool {
        let capacity = &self.capacity;
        let has_waited = capacity.last_wait.lock().is_some_and(|at| now < at + MEMORY_PRESSURE_WINDOW);
        let is_short = has_waited || capacity.waiting.load(Ordering::Relaxed) > 0;
        is_short && self.state.bytes.load(Ordering::Relaxed) > capacity.memory.limit() / 8
    }

    #[must_use]
    pub(crate) fn usage(&self) -> AccountUsage {
        let state = &self.state;
        AccountUsage {
            requests: state.requests.load(Ordering::Relaxed),
            refusals: state.refusals.each_ref().map(|count| count.load(Ordering::Relaxed)),
            in_flight: state.request_slots.load(Ordering::Relaxed),
            bytes: state.bytes.load(Ordering::Relaxed),
            watchers: state.watchers.load(Ordering::Relaxed),
        }
    }
}
