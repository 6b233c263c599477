//! Tracks open client connections and chooses which to evict at the limit.
//!
//! A new connection is unclaimed until its first authenticated request takes one of the [`FairSlots`] for its token. A
//! sixteenth of the limit is kept for unclaimed connections, so that a health probe, an operator or another token can
//! always connect. When that is also full, the oldest unclaimed connection is evicted. If all are still in their grace
//! period, the address with the most loses one, so that a reconnect loop cannot lock others out.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::account::TokenAccount;
use super::slots::{FairSlots, SlotHandle};

/// The table of all connections.
#[derive(Debug)]
pub(crate) struct ConnectionTable {
    limit: usize,
    /// How long an unclaimed connection is protected from eviction.
    grace: Duration,
    state: Mutex<ConnectionTableState>,
}

#[derive(Debug)]
struct ConnectionTableState {
    open: usize,
    issued: u64,
    /// Connections that no token has claimed, by client address. No entry is empty.
    unclaimed: BTreeMap<IpAddr, Unclaimed>,
    claimed: FairSlots<Arc<Notify>>,
}

/// One address's unclaimed connections, keyed by sequence number, so oldest first.
type Unclaimed = BTreeMap<u64, (Instant, Arc<Notify>)>;

/// The oldest unclaimed connection of an address.
struct EvictionCandidate {
    address: IpAddr,
    number: u64,
    opened: Instant,
    /// How many unclaimed connections the address has.
    connections: usize,
}

impl ConnectionTableState {
    /// Chooses the connection to evict for a new one from `newcomer`, if any. Connections are numbered as they arrive,
    /// and each address's oldest unclaimed one is a candidate.
    fn victim(&self, newcomer: IpAddr, is_past_grace: impl Fn(Instant) -> bool) -> Option<EvictionCandidate> {
        let candidates = self.unclaimed.iter().filter_map(|(&address, unclaimed)| {
            let (&number, &(opened, _)) = unclaimed.first_key_value()?;
            Some(EvictionCandidate { address, number, opened, connections: unclaimed.len() })
        });

        let oldest = candidates.clone().min_by_key(|candidate| candidate.number)?;
        if is_past_grace(oldest.opened) {
            return Some(oldest);
        }

        // All are in their grace period, so an address loses one only if it has more than the newcomer will have.
        let newcomer_connections = self.unclaimed.get(&newcomer).map_or(0, BTreeMap::len) + 1;
        let busiest = candidates.max_by_key(|candidate| candidate.connections)?;
        (busiest.connections > newcomer_connections).then_some(busiest)
    }

    /// Removes a connection from the unclaimed ones, and returns the signal that closes it; `None` if it is not there.
    fn remove_unclaimed(&mut self, address: IpAddr, number: u64) -> Option<Arc<Notify>> {
        let connections = self.unclaimed.get_mut(&address)?;
        let (_, eviction) = connections.remove(&number)?;
        if connections.is_empty() {
            self.unclaimed.remove(&address);
        }
        Some(eviction)
    }
}

/// A connection's entry in the table. Dropping it removes the entry.
#[derive(Debug)]
pub(crate) struct ConnectionEntry {
    table: Arc<ConnectionTable>,
    address: IpAddr,
    number: u64,
    eviction: Arc<Notify>,
    owner: OnceLock<(Arc<TokenAccount>, SlotHandle)>,
}

impl ConnectionTable {
    #[must_use]
    pub(crate) fn new(limit: usize, grace: Duration) -> Arc<Self> {
        let kept_for_unclaimed = limit / 16;
        let state = ConnectionTableState {
            open: 0,
            issued: 0,
            unclaimed: BTreeMap::new(),
            claimed: FairSlots::new(limit - kept_for_unclaimed),
        };
        Arc::new(Self { limit, grace, state: Mutex::new(state) })
    }

    /// Registers a new connection. Returns `None` if the table is full and nothing can be evicted.
    pub(crate) fn admit(self: &Arc<Self>, address: IpAddr, now: Instant) -> Option<ConnectionEntry> {
        let mut state = self.state.lock();
        if state.open >= self.limit {
            let victim = state.victim(address, |opened| opened + self.grace <= now)?;
            let close_victim = state.remove_unclaimed(victim.address, victim.number)?;
            close_victim.notify_one();
        }

        state.open += 1;
        state.issued += 1;
        let number = state.issued;
        let eviction = Arc::new(Notify::new());
        state.unclaimed.entry(address).or_default().insert(number, (now, Arc::clone(&eviction)));
        Some(ConnectionEntry { table: Arc::clone(self), address, number, eviction, owner: OnceLock::new() })
    }

    /// Returns the number of open connections.
    #[must_use]
    pub(crate) fn count(&self) -> usize {
        self.state.lock().open
    }

    /// Returns the number of connections that `account` has claimed.
    #[must_use]
    pub(crate) fn held_by(&self, account: &TokenAccount) -> usize {
        self.state.lock().claimed.held_by(account.id())
    }
}

impl ConnectionEntry {
    /// Assigns the connection to `account` unless it has an owner. Returns false if the account's share is used up.
    pub(crate) fn claim(&self, account: &Arc<TokenAccount>) -> bool {
        if self.owner.get().is_some() {
            return true;
        }
        let mut state = self.table.state.lock();
        // Another stream of the connection may have been first.
        if self.owner.get().is_some() {
            return true;
        }
        let Some((slot, displaced)) = state.claimed.take(account.id(), Arc::clone(&self.eviction)) else {
            return false;
        };
        // If no slot was free, this one was taken from the token with the most, whose connection must now close.
        if let Some(eviction) = displaced {
            eviction.notify_one();
        }
        state.remove_unclaimed(self.address, self.number);
        // This always succeeds, because the owner was found unset under the lock.
        self.owner.set((Arc::clone(account), slot)).is_ok()
    }

    /// Returns the account that claimed this connection.
    #[must_use]
    pub(crate) fn owner(&self) -> Option<&Arc<TokenAccount>> {
        self.owner.get().map(|(account, _)| account)
    }

    /// Signals the connection's task to close it.
    pub(crate) fn evict(&self) {
        self.eviction.notify_one();
    }

    /// Resolves when the connection is evicted.
    pub(crate) async fn evicted(&self) {
        self.eviction.notified().await;
    }
}

impl Drop for ConnectionEntry {
    fn drop(&mut self) {
        let mut state = self.table.state.lock();
        state.open -= 1;
        state.remove_unclaimed(self.address, self.number);
        if let Some((_, slot)) = self.owner.get() {
            state.claimed.leave(*slot);
        }
    }
}
