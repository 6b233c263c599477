//! The order in which endpoints are tried, and when the list of nodes is read again. Time is an argument.
//!
//! An endpoint that failed or stayed silent goes last until it responds again. The others keep the client's own order,
//! so clients do not pile up on one node after a rolling restart. A call on one key may prefer that key's replica.
//! If a configured name has several addresses, each of them is an endpoint.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

pub(super) const MIN_HEDGE_DELAY: Duration = Duration::from_millis(250);
pub(super) const MAX_HEDGE_DELAY: Duration = Duration::from_secs(1);
/// Stands for the ring epoch of a response that reports none. Real epochs begin at 1.
pub(super) const UNKNOWN_EPOCH: u64 = 0;
/// The interval between refreshes after a failure or a ring change.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const MAX_REFRESH_INTERVAL: Duration = Duration::from_secs(15);
/// The most keys whose replica is remembered: about 1 MiB. A full table is cleared, which only costs extra hops.
const MAX_LOCATED_KEYS: usize = 16 * 1024;

/// The destination of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Endpoint {
    pub(super) url: String,
    /// The address to connect to, if the URL's host has several. Its port is 0.
    pub(super) address: Option<SocketAddr>,
}

/// Whether to look up the addresses of the configured names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LookupNeed {
    NotDue,
    InBackground,
    /// The client is new or was idle, so its addresses may all be wrong.
    BeforeCall,
}

/// A client's order among equally healthy endpoints.
#[derive(Debug, Clone, Copy)]
pub(super) enum EndpointOrder {
    /// The configured order, beginning at this index.
    From(usize),
    /// A random order with this seed.
    Random(u64),
}

/// How the configured endpoints lead to the nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NodeAccess {
    Unknown,
    /// A configured endpoint is a node's own address.
    Direct,
    /// None of them is, as with a load balancer.
    Indirect,
}

/// The latest result of an endpoint that was tried.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EndpointHealth {
    Responded,
    Failed(Instant),
}

impl EndpointHealth {
    fn failed_at(self) -> Option<Instant> {
        match self {
            Self::Responded => None,
            Self::Failed(at) => Some(at),
        }
    }
}

/// The endpoints of a client and its clones, with their health.
pub(super) struct EndpointTable {
    configured: Vec<String>,
    members: Vec<String>,
    /// The addresses of the configured URLs.
    addresses: HashMap<String, Vec<SocketAddr>>,
    looked_up_at: Option<Instant>,
    access: NodeAccess,
    health: BTreeMap<Endpoint, EndpointHealth>,
    /// The endpoint that a node named in `Kv-Replica`, by the hash of the key.
    replicas: HashMap<u64, String>,
    latency: Duration,
    epoch: u64,
    refreshed_at: Instant,
    needs_early_refresh: bool,
}

impl EndpointTable {
    pub(super) fn new(configured: &[String], now: Instant) -> Self {
        Self {
            configured: configured.to_vec(),
            members: Vec::new(),
            addresses: HashMap::new(),
            looked_up_at: None,
            access: NodeAccess::Unknown,
            health: BTreeMap::new(),
            replicas: HashMap::new(),
            latency: Duration::ZERO,
            epoch: 0,
            refreshed_at: now,
            needs_early_refresh: true,
        }
    }

    pub(super) fn ordered(&self, order: EndpointOrder) -> Vec<Endpoint> {
        self.ordered_for(order, None)
    }

    /// Returns all endpoints in the order in which a call on `key` tries them.
    pub(super) fn ordered_for(&self, order: EndpointOrder, key: Option<&str>) -> Vec<Endpoint> {
        let replica = key.and_then(|key| self.replicas.get(&hash_of(key)));
        let discovered = self.members.iter().filter(|member| !self.configured.contains(member));
        let mut endpoints = self.endpoints_of(&self.configured);
        let configured_count = endpoints.len();
        endpoints.extend(self.endpoints_of(discovered));
        match order {
            EndpointOrder::From(first) => endpoints.rotate_left(first % configured_count),
            EndpointOrder::Random(seed) => endpoints.sort_by_cached_key(|endpoint| hash_of((seed, endpoint))),
        }

        // The configured nodes are favoured while all of them are in the ring, and otherwise the ring's members are.
        // The sort is stable, so the order above breaks ties.
        let are_configured_in_ring = self.configured.iter().all(|endpoint| self.members.contains(endpoint));
        let favoured = if are_configured_in_ring { &self.configured } else { &self.members };
        endpoints.sort_by_cached_key(|endpoint| {
            let is_favoured = favoured.contains(&endpoint.url);
            let is_replica = Some(&endpoint.url) == replica;
            // `None` and `false` sort first: health matters most, then being favoured, then holding the key.
            (self.failed_at(endpoint), !is_favoured, !is_replica)
        });
        endpoints
    }

    /// Returns an endpoint for each address of a URL that has several. Other URLs are resolved when connecting.
    fn endpoints_of<'a>(&self, urls: impl IntoIterator<Item = &'a String>) -> Vec<Endpoint> {
        let mut endpoints = Vec::new();
        for url in urls {
            match self.addresses.get(url) {
                Some(addresses) if addresses.len() > 1 => {
                    for &address in addresses {
                        endpoints.push(Endpoint { url: url.clone(), address: Some(address) });
                    }
                }
                _ => endpoints.push(Endpoint { url: url.clone(), address: None }),
            }
        }
        endpoints
    }

    pub(super) fn has_several_addresses(&self) -> bool {
        self.addresses.values().any(|addresses| addresses.len() > 1)
    }

    /// Decides whether the configured names are due for a DNS lookup. If they are, it records that one begins now.
    pub(super) fn begin_lookup(&mut self, now: Instant) -> LookupNeed {
        let has_failure_since_lookup = || self.health.values().any(|health| health.failed_at() > self.looked_up_at);
        let need = match self.looked_up_at.map(|at| now.saturating_duration_since(at)) {
            Some(age) if age < MIN_REFRESH_INTERVAL => return LookupNeed::NotDue,
            Some(age) if age < MAX_REFRESH_INTERVAL && !has_failure_since_lookup() => return LookupNeed::NotDue,
            Some(age) if age < 2 * MAX_REFRESH_INTERVAL => LookupNeed::InBackground,
            // The client is new or has been idle, so its addresses may all be wrong.
            _ => LookupNeed::BeforeCall,
        };
        self.looked_up_at = Some(now);
        need
    }

    /// Stores the result of a DNS lookup. Known addresses keep their order, so that a resolver that rotates them does
    /// not move the client to another node.
    pub(super) fn set_addresses(&mut self, url: &str, found: &[SocketAddr]) {
        let is_gone = |endpoint: &Endpoint| {
            endpoint.url == url && endpoint.address.is_some_and(|address| !found.contains(&address))
        };
        self.health.retain(|endpoint, _| !is_gone(endpoint));

        let known = self.addresses.entry(url.to_owned()).or_default();
        known.retain(|address| found.contains(address));
        for address in found {
            if !known.contains(address) {
                known.push(*address);
            }
        }
    }

    /// Whether there is a choice, and the first endpoint has not responded since its last failure.
    pub(super) fn is_first_in_doubt(&self, order: EndpointOrder) -> bool {
        matches!(&self.ordered(order)[..], [first, _, ..] if self.health.get(first) != Some(&EndpointHealth::Responded))
    }

    pub(super) fn failed_at(&self, endpoint: &Endpoint) -> Option<Instant> {
        self.health.get(endpoint)?.failed_at()
    }

    /// Grows with the usual latency, so that hedging does not add to an overload.
    pub(super) fn hedge_delay(&self) -> Duration {
        (4 * self.latency).clamp(MIN_HEDGE_DELAY, MAX_HEDGE_DELAY)
    }

    /// Marks the endpoint as working, and updates the average latency and the newest known ring epoch.
    pub(super) fn record_response(&mut self, endpoint: &Endpoint, latency: Duration, epoch: u64) {
        self.health.insert(endpoint.clone(), EndpointHealth::Responded);

        // `self.latency` is a moving average. A slower sample has a weight of 1/2 and a faster one of 1/8, so that a
        // new client notices an overloaded cluster after few samples.
        let window: u32 = if latency > self.latency { 2 } else { 8 };
        let sample = latency.min(MAX_HEDGE_DELAY);
        self.latency = ((window - 1) * self.latency + sample) / window;

        self.record_epoch(epoch);
    }

    /// Schedules an early refresh if the epoch is new, because it may have added or removed nodes.
    pub(super) fn record_epoch(&mut self, epoch: u64) {
        if epoch > self.epoch {
            self.epoch = epoch;
            self.needs_early_refresh = true;
        }
    }

    /// Remembers that the node at `address` is a replica of `key`, in a cache that is emptied when full. It ignores an
    /// address that is not a known endpoint, such as a node behind a load balancer.
    pub(super) fn record_replica(&mut self, key: &str, address: &str) {
        let endpoint = format!("https://{address}");
        if self.configured.contains(&endpoint) || self.members.contains(&endpoint) {
            if self.replicas.len() >= MAX_LOCATED_KEYS {
                self.replicas.clear();
            }
            self.replicas.insert(hash_of(key), endpoint);
        }
    }

    pub(super) fn record_failure(&mut self, endpoint: &Endpoint, now: Instant) {
        self.health.insert(endpoint.clone(), EndpointHealth::Failed(now));
        self.needs_early_refresh = true;
    }

    /// Returns the failed endpoints that may come back.
    pub(super) fn to_probe(&self) -> Vec<Endpoint> {
        let known = self.endpoints_of(if self.members.is_empty() { &self.configured } else { &self.members });
        known.iter().filter(|endpoint| known.len() > 1 && self.failed_at(endpoint).is_some()).cloned().collect()
    }

    pub(super) fn may_be_direct(&self) -> bool {
        self.access != NodeAccess::Indirect
    }

    /// Returns whether the list of nodes is due to be read again. If it is, this records that a refresh begins now.
    pub(super) fn begin_refresh(&mut self, now: Instant) -> bool {
        let interval = if self.needs_early_refresh { MIN_REFRESH_INTERVAL } else { MAX_REFRESH_INTERVAL };
        let is_due = now >= self.refreshed_at + interval;
        if is_due {
            self.refreshed_at = now;
            self.needs_early_refresh = false;
        }
        is_due
    }

    /// Updates the ring's members from a list of each node's URL and whether it is in the ring. The list also shows
    /// whether this client is behind a load balancer, in which case it stores no members. A list without ring members
    /// leaves the known ones in place.
    pub(super) fn set_nodes(&mut self, nodes: Vec<(String, bool)>) {
        // A client that was configured with a node's own address reaches the nodes without a load balancer.
        let lists_configured_endpoint = nodes.iter().any(|(url, _)| self.configured.contains(url));
        let is_direct = self.access == NodeAccess::Direct || lists_configured_endpoint;
        self.access = if is_direct { NodeAccess::Direct } else { NodeAccess::Indirect };

        let members: Vec<_> = nodes.into_iter().filter(|(_, is_in_ring)| *is_in_ring).map(|(url, _)| url).collect();
        if is_direct && !members.is_empty() {
            // The health records of discovered nodes that have left the ring are no longer needed.
            self.health
                .retain(|endpoint, _| members.contains(&endpoint.url) || self.configured.contains(&endpoint.url));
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

    fn urls(endpoints: Vec<Endpoint>) -> String {
        endpoints.into_iter().map(|endpoint| endpoint.url).collect()
    }

    #[test]
    fn each_address_of_a_name_is_an_endpoint() {
        let mut table = table("a");
        let [first, second, third] = [1, 2, 3].map(|host| SocketAddr::from(([10, 0, 0, host], 0)));
        table.record_failure(&Endpoint { url: "a".to_owned(), address: Some(first) }, clock::monotonic_now());
        let mut resolve = |found: &[SocketAddr]| -> Vec<_> {
            table.set_addresses("a", found);
            table.ordered(EndpointOrder::From(0)).iter().map(|endpoint| endpoint.address).collect()
        };
        assert_eq!(resolve(&[first, second, second]), [second, first].map(Some));
        assert_eq!(resolve(&[third, second]), [second, third].map(Some));
        assert_eq!(resolve(&[third]), [None]);
    }

    #[test]
    fn names_are_looked_up_sooner_after_a_failure() {
        use LookupNeed::{BeforeCall, InBackground, NotDue};
        let mut table = table("a");
        let start = clock::monotonic_now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!([0, 14, 15].map(|seconds| table.begin_lookup(at(seconds))), [BeforeCall, NotDue, InBackground]);
        table.record_failure(&Endpoint { url: "a".to_owned(), address: None }, at(16));
        assert_eq!([17, 19, 60].map(|seconds| table.begin_lookup(at(seconds))), [InBackground, NotDue, BeforeCall]);
    }

    #[test]
    fn failed_endpoint_goes_last_until_it_responds() {
        let (mut table, order) = (table("abc"), EndpointOrder::From(1));
        let failed = Endpoint { url: "b".to_owned(), address: None };
        table.record_failure(&failed, clock::monotonic_now());
        assert_eq!([urls(table.ordered(order)), urls(table.to_probe())], ["cab", "b"]);
        assert!(table.is_first_in_doubt(order));
        table.record_response(&failed, Duration::ZERO, 0);
        assert_eq!((urls(table.ordered(order)).as_str(), table.is_first_in_doubt(order)), ("bca", false));
    }

    #[test]
    fn only_direct_clients_follow_the_ring() {
        for (configured, expected) in [("b", ["bac", "defb"]), ("L", ["L", "L"])] {
            let mut table = table(configured);
            let orders = ["abc", "def"].map(|ring| {
                table.set_nodes(ring.chars().map(|name| (name.into(), true)).collect());
                urls(table.ordered(EndpointOrder::From(0)))
            });
            assert_eq!(orders, expected);
        }
    }
}
