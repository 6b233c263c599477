//! The order in which endpoints are tried, and when the list of nodes is read again. Time is an argument.
//!
//! An endpoint that failed or stayed silent goes last until it responds again. The others keep the client's own order,
//! so clients do not pile up on one node after a rolling restart. A call on one key may prefer that key's replica.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

const MIN_HEDGE_DELAY: Duration = Duration::from_millis(250);
pub(super) const MAX_HEDGE_DELAY: Duration = Duration::from_secs(1);
/// The interval between refreshes after a failure or a ring change.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(15);
/// The most keys whose replica is remembered: about 1 MiB. A full table is cleared, which only costs extra hops.
const MAX_LOCATED_KEYS: usize = 16 * 1024;

/// A client's order among equally healthy endpoints.
#[derive(Debug, Clone, Copy)]
pub(super) enum EndpointOrder {
    /// The configured order, beginning at this index.
    From(usize),
    /// A random order with this seed.
    Random(u64),
}

/// The endpoints of a client and its clones, with their health.
pub(super) struct EndpointTable {
    configured: Vec<String>,
    members: Vec<String>,
    /// Whether a configured endpoint is a node's own address. `None` until that is known.
    is_direct: Option<bool>,
    /// For each endpoint that was tried: when it failed, or `None` if it has responded since.
    failures: BTreeMap<String, Option<Instant>>,
    /// The endpoint that a node named in `Kv-Replica`, by the hash of the key.
    replicas: HashMap<u64, String>,
    latency: Duration,
    epoch: u64,
    refreshed_at: Instant,
    is_outdated: bool,
}

impl EndpointTable {
    pub(super) fn new(configured: &[String], now: Instant) -> Self {
        Self {
            configured: configured.to_vec(),
            members: Vec::new(),
            is_direct: None,
            failures: BTreeMap::new(),
            replicas: HashMap::new(),
            latency: Duration::ZERO,
            epoch: 0,
            refreshed_at: now,
            is_outdated: true,
        }
    }

    pub(super) fn ordered(&self, order: EndpointOrder) -> Vec<String> {
        self.ordered_for(order, None)
    }

    /// Puts the replica of `key` first among the endpoints that are as healthy and as favoured.
    pub(super) fn ordered_for(&self, order: EndpointOrder, key: Option<&str>) -> Vec<String> {
        let replica = key.and_then(|key| self.replicas.get(&hash_of(key)));
        let discovered = self.members.iter().filter(|member| !self.configured.contains(member));
        let mut all: Vec<String> = self.configured.iter().chain(discovered).cloned().collect();
        match order {
            EndpointOrder::From(first) => all.rotate_left(first % self.configured.len()),
            EndpointOrder::Random(seed) => all.sort_by_cached_key(|endpoint| hash_of((seed, endpoint))),
        }
        // The application's choice of nodes stands until one of them is replaced.
        let is_choice_intact = self.configured.iter().all(|endpoint| self.members.contains(endpoint));
        let favoured = if is_choice_intact { &self.configured } else { &self.members };
        all.sort_by_cached_key(|endpoint| {
            (self.failed_at(endpoint), !favoured.contains(endpoint), Some(endpoint) != replica)
        });
        all
    }

    /// Whether there is a choice, and the first endpoint has not responded since its last failure.
    pub(super) fn is_first_in_doubt(&self, order: EndpointOrder) -> bool {
        matches!(&self.ordered(order)[..], [first, _, ..] if self.failures.get(first) != Some(&None))
    }

    pub(super) fn failed_at(&self, endpoint: &str) -> Option<Instant> {
        *self.failures.get(endpoint)?
    }

    /// Grows with the usual latency, so that hedging does not add to an overload.
    pub(super) fn hedge_delay(&self) -> Duration {
        (4 * self.latency).clamp(MIN_HEDGE_DELAY, MAX_HEDGE_DELAY)
    }

    pub(super) fn record_response(&mut self, endpoint: &str, latency: Duration, epoch: u64) {
        self.failures.insert(endpoint.to_owned(), None);
        // It rises quickly, because a new client of an overloaded cluster has few samples.
        let weight: u32 = if latency > self.latency { 2 } else { 8 };
        self.latency = ((weight - 1) * self.latency + latency.min(MAX_HEDGE_DELAY)) / weight;
        self.is_outdated |= epoch > self.epoch;
        self.epoch = self.epoch.max(epoch);
    }

    /// Ignores an address that is not a known endpoint, such as a node behind a load balancer.
    pub(super) fn record_replica(&mut self, key: &str, address: &str) {
        let endpoint = format!("https://{address}");
        if self.configured.contains(&endpoint) || self.members.contains(&endpoint) {
            if self.replicas.len() >= MAX_LOCATED_KEYS {
                self.replicas.clear();
            }
            self.replicas.insert(hash_of(key), endpoint);
        }
    }

    pub(super) fn record_failure(&mut self, endpoint: &str, now: Instant) {
        self.failures.insert(endpoint.to_owned(), Some(now));
        self.is_outdated = true;
    }

    /// Returns the failed endpoints that may come back.
    pub(super) fn to_probe(&self) -> Vec<String> {
        let known = if self.members.is_empty() { &self.configured } else { &self.members };
        known.iter().filter(|endpoint| known.len() > 1 && self.failed_at(endpoint).is_some()).cloned().collect()
    }

    pub(super) fn may_be_direct(&self) -> bool {
        self.is_direct != Some(false)
    }

    pub(super) fn begin_refresh(&mut self, now: Instant) -> bool {
        let interval = if self.is_outdated { MIN_REFRESH_INTERVAL } else { MAX_REFRESH_INTERVAL };
        let is_due = now >= self.refreshed_at + interval;
        if is_due {
            (self.refreshed_at, self.is_outdated) = (now, false);
        }
        is_due
    }

    /// Takes each node's endpoint and whether it is in the ring. A client of a load balancer ignores them.
    pub(super) fn set_nodes(&mut self, nodes: Vec<(String, bool)>) {
        let is_direct = self.is_direct == Some(true) || nodes.iter().any(|(url, _)| self.configured.contains(url));
        self.is_direct = Some(is_direct);
        let members: Vec<_> = nodes.into_iter().filter_map(|(url, is_in_ring)| is_in_ring.then_some(url)).collect();
        if is_direct && !members.is_empty() {
            self.failures.retain(|endpoint, _| members.contains(endpoint) || self.configured.contains(endpoint));
            self.members = members;
        }
    }
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    fn table(names: &str) -> EndpointTable {
        EndpointTable::new(&names.chars().map(String::from).collect::<Vec<_>>(), clock::monotonic_now())
    }

    #[test]
    fn failed_endpoint_goes_last_until_it_responds() {
        let (mut table, order) = (table("abc"), EndpointOrder::From(1));
        table.record_failure("b", clock::monotonic_now());
        assert_eq!([table.ordered(order).concat(), table.to_probe().concat()], ["cab", "b"]);
        assert!(table.is_first_in_doubt(order));
        table.record_response("b", Duration::ZERO, 0);
        assert_eq!((table.ordered(order).concat().as_str(), table.is_first_in_doubt(order)), ("bca", false));
    }

    #[test]
    fn only_direct_clients_follow_the_ring() {
        for (configured, expected) in [("b", ["bac", "defb"]), ("L", ["L", "L"])] {
            let mut table = table(configured);
            let orders = ["abc", "def"].map(|ring| {
                table.set_nodes(ring.chars().map(|name| (name.into(), true)).collect());
                table.ordered(EndpointOrder::From(0)).concat()
            });
            assert_eq!(orders, expected);
        }
    }
}
