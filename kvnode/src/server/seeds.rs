//! Joins through seeds that are DNS names, and warns about seeds that cannot be reached.
//!
//! A name may stand for all nodes, and its addresses change when they restart. So it is resolved for as long as the
//! node runs, and each address at which no live member is known gets a state exchange. That also unites groups of nodes
//! that got different answers. Gossip itself contacts the seeds that are IP addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;
use protocol::membership::member::State;
use protocol::membership::message::StateExchange;

use crate::gossip::packet;
use crate::node::gossip::GossipHandle;
use crate::peer::client::PeerPool;
use crate::peer::{PeerReply, PeerRequest};
use crate::runtime::clock;

/// How long one state exchange may take. It ends before gossip gives up, so that a timeout is logged.
pub(super) const EXCHANGE_DEADLINE: Duration = Duration::from_millis(2900);
/// The pause between lookups while the node is alone. It then doubles up to [`MAX_PAUSE`].
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(15);
/// The number of addresses that are tried at once after a lookup. The next lookup continues with the others. One that
/// responds is enough to join.
const MAX_CONTACTS: usize = 8;
/// How long a seed may fail without a warning, since nodes rarely start at the same moment.
const WARNING_DELAY: Duration = Duration::from_secs(5);
/// The pause before a repeated warning, as a multiple of how long the seed has been failing.
const WARNING_BACKOFF_FACTOR: u32 = 3;
const MAX_WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// Resolves `name` and contacts its addresses, until the task is cancelled.
pub(super) async fn follow_name(name: String, gossip: GossipHandle, peers: PeerPool, warnings: Arc<SeedWarnings>) {
    let mut resolved = BTreeSet::new();
    // Each round contacts only a few addresses. This count lets the next round continue with the others.
    let mut earlier_attempts = 0;
    let mut pause = MIN_PAUSE;
    loop {
        let mut failures = Vec::new();
        // After a failure, the last answer is still the best guess.
        match resolve(&name, &warnings).await {
            Ok(addresses) => resolved = addresses,
            Err(error) => failures.push(error.to_string()),
        }

        let members = gossip.members();
        let alive = members.iter().filter(|record| record.state == State::Alive);
        let live_addresses: BTreeSet<SocketAddr> = alive.map(|record| record.member.addresses.peer).collect();
        let contacts = choose_contacts(&resolved, &live_addresses, gossip.local().addresses.peer, earlier_attempts);
        earlier_attempts = earlier_attempts.wrapping_add(contacts.len());

        let results = join_all(contacts.iter().map(|address| exchange(&gossip, &peers, *address))).await;
        for (address, result) in contacts.iter().zip(results) {
            if let Err(reason) = result {
                failures.push(format!("{address}: {reason}"));
            }
        }

        let is_alone = live_addresses.len() <= 1;
        if is_alone && contacts.is_empty() && failures.is_empty() {
            failures.push("the name resolves only to this node".to_owned());
        }
        let failure = if failures.is_empty() { None } else { Some(failures.join("; ")) };
        warnings.record(&name, failure);

        pause = if is_alone { MIN_PAUSE } else { (pause * 2).min(MAX_PAUSE) };
        clock::sleep(pause).await;
    }
}

/// Waits for as long as the system's resolver does. A shorter timeout would never get a slow answer, and would pile up
/// threads, because a lookup cannot be cancelled.
async fn resolve(name: &str, warnings: &SeedWarnings) -> std::io::Result<BTreeSet<SocketAddr>> {
    let mut lookup = Box::pin(async { tokio::net::lookup_host(name).await.map(BTreeSet::from_iter) });
    loop {
        match clock::until(clock::monotonic_now() + WARNING_DELAY, &mut lookup).await {
            Some(result) => return result,
            None => warnings.record(name, Some("the DNS lookup has not finished".to_owned())),
        }
    }
}

/// Chooses up to `MAX_CONTACTS` resolved addresses that belong to no live member. The choice starts `earlier_attempts`
/// places into the list and wraps around, so that every address gets its turn.
fn choose_contacts(
    resolved: &BTreeSet<SocketAddr>,
    live_addresses: &BTreeSet<SocketAddr>,
    own: SocketAddr,
    earlier_attempts: usize,
) -> Vec<SocketAddr> {
    // A dual-stack name lists each node twice, and members are known by one address only.
    let is_own_family = |address: &SocketAddr| address.is_ipv4() == own.is_ipv4();
    let has_own_family = resolved.iter().any(is_own_family);
    let mut unknown: Vec<_> = resolved
        .difference(live_addresses)
        .copied()
        .filter(|address| is_own_family(address) || !has_own_family)
        .collect();
    let first = earlier_attempts.checked_rem(unknown.len()).unwrap_or(0);
    unknown.rotate_left(first);
    unknown.truncate(MAX_CONTACTS);
    unknown
}

/// Introduces this node, and merges the members that the other one knows. Gossip spreads both from there.
async fn exchange(gossip: &GossipHandle, peers: &PeerPool, address: SocketAddr) -> Result<(), String> {
    let introduction = StateExchange { sender: gossip.local(), members: Vec::new() };
    let body = packet::encode_exchange(&introduction).map_err(|error| error.to_string())?;
    let request = PeerRequest::GossipExchange(body.into());

    match peers.request_address(&address.to_string(), &request, clock::monotonic_now() + EXCHANGE_DEADLINE).await {
        Ok((_, PeerReply::GossipExchange(state))) => {
            gossip.handle_exchange(&state).map(|_unneeded_reply| ()).map_err(|error| error.to_string())
        }
        Ok((peer, _)) => Err(format!("{} refused the state exchange", peer.name)),
        Err(error) => Err(error.to_string()),
    }
}

/// Logs each seed that keeps failing, at growing intervals.
pub(super) struct SeedWarnings(Mutex<BTreeMap<String, Option<SeedOutage>>>);

struct SeedOutage {
    since: Instant,
    next_warning: Instant,
}

impl SeedWarnings {
    pub(super) fn new(seeds: &[String]) -> Self {
        Self(Mutex::new(seeds.iter().map(|seed| (seed.clone(), None)).collect()))
    }

    /// Records the result of an attempt. Addresses other than seeds are ignored.
    pub(super) fn record(&self, seed: &str, failure: Option<String>) {
        let is_due = self.track_outage(seed, failure.is_some(), clock::monotonic_now());
        if is_due && let Some(reason) = failure {
            tracing::warn!(seed, reason, "cannot reach a seed; retrying");
        }
    }

    /// Records an attempt to reach a seed. Returns whether to warn of its outage now, and if so schedules the next
    /// warning. Addresses that are not configured seeds are ignored.
    fn track_outage(&self, seed: &str, has_failed: bool, now: Instant) -> bool {
        let mut seeds = self.0.lock();
        let Some(outage) = seeds.get_mut(seed) else { return false };
        if !has_failed {
            *outage = None;
            return false;
        }
        let outage = outage.get_or_insert(SeedOutage { since: now, next_warning: now + WARNING_DELAY });
        let is_due = now >= outage.next_warning;
        if is_due {
            let failing_for = now.saturating_duration_since(outage.since);
            outage.next_warning = now + (failing_for * WARNING_BACKOFF_FACTOR).min(MAX_WARNING_INTERVAL);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unknown_address_gets_a_turn() {
        let address = |host: u8| SocketAddr::from(([10, 0, 0, host], 7946));
        let resolved = (0..20).map(address).chain("[fd00::1]:7946".parse::<SocketAddr>()).collect();
        let known = (0..2).map(address).collect();
        let rounds = [0, 1, 2].map(|round| choose_contacts(&resolved, &known, address(0), round * MAX_CONTACTS));
        assert!(rounds.iter().all(|round| round.len() == MAX_CONTACTS));
        assert_eq!(BTreeSet::from_iter(rounds.concat()), (2..20).map(address).collect());
    }

    #[test]
    fn warnings_back_off_until_the_seed_responds() {
        let (warnings, start) = (SeedWarnings::new(&["a:1".to_owned()]), clock::monotonic_now());
        let warned_at = |seed| -> Vec<u64> {
            (0..110)
                .filter(|second| warnings.track_outage(seed, *second != 100, start + Duration::from_secs(*second)))
                .collect()
        };
        assert_eq!(warned_at("a:1"), [5, 20, 80, 106]);
        assert!(warned_at("b:1").is_empty());
    }
}
