//! Several replicas, two of which serve watchers, and clients that come and go; everything happens in random order.
//!
//! A write reaches its replicas one by one and is acknowledged by a quorum. Replicas restart, with or without their
//! feed, or are cut off from a serving node. In half of the schedules some nodes replace others in the ring. Finally
//! all faults are healed, and each client must have at least the last acknowledged write of its keys.

mod layout;
mod polls;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

pub(super) use self::layout::WorldLayout;
use self::polls::PollInFlight;
use super::super::feed::ChangeFeed;
use super::super::follower::FeedFollower;
use super::super::keys::KeyRead;
use super::super::resume::CursorResume;
use super::super::scopes::{self, WatchScope};
use super::super::single_key::{self, KeyFeeds, KeyFeedsVerdict, KeyState, KeyView};
use super::super::viewer::{Viewer, ViewerChange, ViewerStep};
use super::super::{ObservedVersion, WatchCursor};
use crate::id::NodeId;
use crate::key::Key;
use crate::membership::MonotonicTime;
use crate::ring::epoch::RingEpoch;
use crate::stamp::Stamp;

const EVENTS: usize = 600;
const KEYS: [&str; 3] = ["a", "b", "c"];
const QUORUM: usize = 2;
/// How long a write may take.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// A deliberate defect in the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WatchWeakness {
    None,
    /// A read that finds an older stamp than was reported is not retried.
    AnyReadWillDo,
    /// Cursors hold what was received, not what was read.
    CursorAheadOfReads,
    /// A watcher whose queue overflowed continues without a reset.
    NoReset,
    /// A watcher receives the results of reads that began before it joined.
    JoinsAtOnce,
    /// The follower's read is delivered even if the watcher has since received a newer value.
    OlderAfterNewer,
    /// The local record is delivered although no other replica confirmed it.
    ConfirmedByOne,
    /// Confirmations count although they were requested before a watcher caught up.
    StaleConfirmations,
    /// A watcher of one key relies on feeds that started after its last read.
    NoReadAfterGap,
    /// A page counts although its filter lacks a key that is watched by now.
    OutdatedFilter,
}

struct FeedReplica {
    is_up: bool,
    starts: u64,
    feed: ChangeFeed,
    durable: HashMap<Key, Stamp>,
}

struct InFlightWrite {
    key: Key,
    stamp: Stamp,
    since: MonotonicTime,
    left: Vec<usize>,
    holders: BTreeSet<usize>,
}

#[derive(Default)]
struct ModelServer {
    follower: FeedFollower,
    /// The replicas that this server cannot reach.
    cut: BTreeSet<usize>,
    is_open: bool,
    /// Reads that were carried out and not reported yet.
    reads: Vec<(KeyRead, Option<ObservedVersion>)>,
    /// The unfinished poll of each replica.
    pages: HashMap<usize, PollInFlight>,
    published: Option<WatchCursor>,
}

type KeyVersion = (Key, ObservedVersion);

struct ModelWatcher {
    server: usize,
    scope: WatchScope,
    /// Whether the server's follower has the scope.
    is_subscribed: bool,
    /// Set once a watcher of one key has joined.
    single: Option<(KeyFeeds, KeyView)>,
    viewer: Option<Viewer<KeyVersion>>,
    joined: u64,
    caught_up_at_poll: u64,
    /// The read or listing that the viewer requested.
    pending_step: Option<ViewerStep<KeyVersion>>,
    /// The result of that request, not yet passed to the viewer.
    pending_result: Option<Vec<KeyVersion>>,
    /// The last version delivered for each key, kept across resets to check the order.
    reported: HashMap<Key, ObservedVersion>,
    /// The versions delivered since the last reset.
    known: HashMap<Key, ObservedVersion>,
    cursor: Option<WatchCursor>,
}

impl ModelWatcher {
    fn watches(&self, key: &Key) -> bool {
        match &self.scope {
            WatchScope::Key(watched) => watched == key,
            WatchScope::Prefix(prefix) => key.as_bytes().starts_with(prefix),
        }
    }

    /// Records a change from the viewer. `feed_cursor` is set if no other change is pending.
    fn receive(&mut self, (key, seen): KeyVersion, feed_cursor: Option<WatchCursor>) -> Result<(), String> {
        let state = KeyState { stamp: seen.stamp, has_value: seen.stamp != Stamp::ZERO };
        if self.single.as_mut().is_some_and(|(_, view)| !view.advance(state)) {
            return Ok(());
        }
        self.take_cursor(feed_cursor);
        let is_repeated = self.known.insert(key.clone(), seen) == Some(seen) && self.single.is_some();
        let before = self.reported.insert(key.clone(), seen);
        if is_repeated || before.is_some_and(|before| before > seen) {
            return Err(format!("{key:?}: {seen:?} after {before:?}"));
        }
        Ok(())
    }

    fn take_cursor(&mut self, feed_cursor: Option<WatchCursor>) {
        self.cursor = self.single.as_ref().map_or(feed_cursor, |(_, view)| view.cursor(0)).or(self.cursor.take());
    }
}

pub(super) struct WatchWorld {
    layout: WorldLayout,
    random: StdRng,
    weakness: WatchWeakness,
    now: MonotonicTime,
    epochs: Vec<Arc<RingEpoch>>,
    epoch: usize,
    replicas: Vec<FeedReplica>,
    writes: Vec<InFlightWrite>,
    issued: u64,
    acknowledged: HashMap<Key, Stamp>,
    servers: [ModelServer; 2],
    clients: Vec<ModelWatcher>,
    pub(super) resumed: usize,
    pub(super) resets: usize,
}

fn id(index: usize) -> NodeId {
    NodeId::from_bits(index as u128 + 1)
}

fn key(name: &str) -> Key {
    Key::parse(name.as_bytes().to_vec()).expect("a key")
}

fn to_viewer_change((key, seen): KeyVersion, read: u64) -> ViewerChange<KeyVersion> {
    ViewerChange { key: key.clone(), seen, read, bytes: 1, what: (key, seen) }
}

impl WatchWorld {
    pub(super) fn new(seed: u64, layout: WorldLayout, weakness: WatchWeakness) -> Self {
        let replica = |index: usize| FeedReplica {
            is_up: true,
            starts: 1,
            feed: ChangeFeed::new(index as u64 * 1000 + 1, 1 << 20),
            durable: HashMap::new(),
        };
        let client = |(number, scope): (usize, WatchScope)| ModelWatcher {
            server: number % 2,
            scope,
            is_subscribed: false,
            single: None,
            viewer: None,
            joined: 0,
            caught_up_at_poll: 0,
            pending_step: None,
            pending_result: None,
            reported: HashMap::new(),
            known: HashMap::new(),
            cursor: None,
        };
        Self {
            random: StdRng::seed_from_u64(seed),
            weakness,
            now: MonotonicTime::default(),
            layout,
            epochs: layout.epochs(),
            epoch: 0,
            replicas: (0..layout.nodes()).map(replica).collect(),
            writes: Vec::new(),
            issued: 0,
            acknowledged: HashMap::new(),
            servers: Default::default(),
            clients: layout.scopes().into_iter().enumerate().map(client).collect(),
            resumed: 0,
            resets: 0,
        }
    }

    pub(super) fn run(&mut self) -> Result<(), String> {
        let changes_ring = self.random.random_bool(0.5);
        for _ in 0..EVENTS {
            match self.random.random_range(0..1000) {
                0..60 => self.write(),
                60..64 => self.stop_or_start_replica(),
                64..68 => self.toggle_link(),
                68..71 if changes_ring => self.change_ring(),
                71..80 => {
                    let number = self.random.random_range(0..self.clients.len());
                    self.leave(number);
                }
                // This ring change has more epochs.
                96..110 if changes_ring && self.layout == WorldLayout::Large => self.change_ring(),
                80..84 => self.overrun(),
                84..88 => self.advance_time(60_000),
                88..96 => self.advance_time(4_000),
                96..200 => self.advance_time(20),
                200..400 => self.deliver(),
                400..600 => self.poll(),
                600..720 => self.read(),
                _ => self.watch()?,
            }
        }
        self.heal();
        self.settle()?;
        if self.layout == WorldLayout::Large {
            self.write_while_polls_stall()?;
            self.settle()?;
        }
        Ok(())
    }

    /// Changes the feeds or the watchers, and then writes every key once more before any poll returns. Random events
    /// rarely keep a write from all three feeds, and a later write hides the loss.
    fn write_while_polls_stall(&mut self) -> Result<(), String> {
        match self.random.random_range(0..3) {
            0 => (0..self.epochs.len()).for_each(|_| self.change_ring()),
            1 => {
                self.replicas.iter_mut().for_each(|replica| replica.is_up = false);
                self.heal();
            }
            // The last client watches the prefix, and keeps its server polling all nodes.
            _ => (0..self.clients.len() - 1).for_each(|number| self.leave(number)),
        }
        (0..60).try_for_each(|_| self.watch())?;
        KEYS.into_iter().for_each(|name| self.write_key(key(name)));
        while !self.writes.is_empty() {
            self.deliver();
        }
        Ok(())
    }

    /// Runs without faults, and checks the clients. The large cluster takes longer, so it stops once they are right.
    fn settle(&mut self) -> Result<(), String> {
        let is_large = self.layout == WorldLayout::Large;
        for step in 1..=if is_large { 8000 } else { 2000 } {
            if is_large && step % 400 == 0 && self.check_clients().is_ok() {
                break;
            }
            match self.random.random_range(0..4) {
                0 => self.poll(),
                1 => self.read(),
                2 => self.watch()?,
                _ => self.advance_time(100),
            }
        }
        self.check_clients()
    }

    fn ring(&self) -> &Arc<RingEpoch> {
        &self.epochs[self.epoch]
    }

    /// Returns the nodes that receive the key's writes.
    fn holders(&self, key: &Key) -> Vec<usize> {
        let holders: Vec<NodeId> = scopes::holders(self.ring(), key).collect();
        (0..self.replicas.len()).filter(|index| holders.contains(&id(*index))).collect()
    }

    /// Counts the key's replicas among `nodes`.
    fn count_replicas(&self, key: &Key, nodes: &BTreeSet<usize>) -> usize {
        let ring = self.ring();
        ring.copies_among(ring.partition_of(key), |node| nodes.iter().any(|index| id(*index) == node.id))
    }

    fn write(&mut self) {
        let key = key(KEYS.choose(&mut self.random).expect("there are keys"));
        self.write_key(key);
    }

    fn write_key(&mut self, key: Key) {
        self.issued += 1;
        let stamp = Stamp { time: self.issued, writer: 1, rmw: 0 };
        let left = self.holders(&key);
        self.writes.push(InFlightWrite { key, stamp, since: self.now, left, holders: BTreeSet::new() });
    }

    fn deliver(&mut self) {
        let now = self.now;
        self.writes.retain(|write| !write.left.is_empty() && now.since(write.since) < WRITE_TIMEOUT);
        if self.writes.is_empty() {
            return;
        }
        let number = self.random.random_range(0..self.writes.len());
        let at = self.random.random_range(0..self.writes[number].left.len());
        let write = &self.writes[number];
        let (index, key, stamp) = (write.left[at], write.key.clone(), write.stamp);
        if !self.replicas[index].is_up {
            return;
        }
        self.store(index, &key, stamp);
        let write = &mut self.writes[number];
        write.left.swap_remove(at);
        write.holders.insert(index);
        let holders = write.holders.clone();
        if self.count_replicas(&key, &holders) >= QUORUM {
            let highest = self.acknowledged.entry(key).or_default();
            *highest = stamp.max(*highest);
        }
    }

    fn store(&mut self, index: usize, key: &Key, stamp: Stamp) {
        let replica = &mut self.replicas[index];
        let held = replica.durable.entry(key.clone()).or_default();
        *held = stamp.max(*held);
        replica.feed.add(key, stamp);
    }

    fn stop_or_start_replica(&mut self) {
        let index = self.random.random_range(0..self.replicas.len());
        let others_down =
            (0..self.replicas.len()).filter(|other| *other != index && !self.replicas[*other].is_up).count();
        let replica = &mut self.replicas[index];
        if replica.is_up && others_down > 0 {
            return;
        }
        replica.is_up = !replica.is_up;
        if replica.is_up {
            replica.starts += 1;
            // Half of the restarts follow a clean shutdown, which saves the feed's tail.
            let remains = self.random.random_bool(0.5).then(|| replica.feed.remains(3));
            let feed = ChangeFeed::new(index as u64 * 1000 + replica.starts, 1 << 20);
            replica.feed = remains.into_iter().fold(feed, ChangeFeed::after);
        }
    }

    fn toggle_link(&mut self) {
        let (server, index) = (self.random.random_range(0..2), self.random.random_range(0..self.replicas.len()));
        let cut = &mut self.servers[server].cut;
        if !cut.remove(&index) {
            cut.clear();
            cut.insert(index);
        }
    }

    /// Advances the ring change by one epoch, with its data already copied. Writes in flight restart.
    fn change_ring(&mut self) {
        if self.epoch + 1 == self.epochs.len() || self.replicas.iter().any(|replica| !replica.is_up) {
            return;
        }
        self.epoch += 1;
        let number = self.ring().number();
        for name in KEYS.map(key) {
            let newest = self.replicas.iter().filter_map(|replica| replica.durable.get(&name)).max().copied();
            let rings = &self.epochs[self.epoch - 1..=self.epoch];
            let targets: Vec<_> = rings.iter().filter_map(|ring| ring.arriving(ring.partition_of(&name))).collect();
            for index in (0..self.replicas.len()).filter(|index| targets.iter().any(|node| node.id == id(*index))) {
                self.replicas[index].durable.extend(newest.map(|newest| (name.clone(), newest)));
            }
        }
        self.replicas.iter_mut().for_each(|replica| replica.feed.adopted(number));
        for number in 0..self.writes.len() {
            self.writes[number].left = self.holders(&self.writes[number].key);
            self.writes[number].holders.clear();
        }
    }

    fn leave(&mut self, number: usize) {
        let client = &mut self.clients[number];
        if std::mem::take(&mut client.is_subscribed) {
            self.servers[client.server].follower.remove_scope(&client.scope);
        }
        (client.viewer, client.pending_step, client.pending_result) = (None, None, None);
        let server = self.random.random_range(0..2);
        client.server = server;
        // A server without watchers may have stopped following the feeds.
        let is_idle = self.clients.iter().all(|client| client.server != server || client.viewer.is_none());
        if is_idle && self.issued.is_multiple_of(3) {
            self.servers[server] = ModelServer { cut: self.servers[server].cut.clone(), ..ModelServer::default() };
            self.clients.iter_mut().for_each(|client| client.is_subscribed &= client.server != server);
        }
    }

    fn overrun(&mut self) {
        let number = self.random.random_range(0..self.clients.len());
        if let Some(viewer) = &mut self.clients[number].viewer {
            if self.issued.is_multiple_of(2) { viewer.overrun() } else { viewer.overflow() }
        }
    }

    fn advance_time(&mut self, most_millis: u64) {
        self.now = self.now + Duration::from_millis(self.random.random_range(0..most_millis));
        for server in 0..2 {
            if most_millis > 4_000 {
                // The polls time out.
                self.servers[server].pages = Default::default();
            }
            self.tick(server);
        }
    }

    fn tick(&mut self, number: usize) {
        let (now, ring) = (self.now, Arc::clone(self.ring()));
        let server = &mut self.servers[number];
        let follows_all = self.layout == WorldLayout::Small || server.follower.has_prefixes();
        server.follower.follow(follows_all.then(|| (0..self.replicas.len()).map(id).collect()), &ring, now);
        server.is_open &= follows_all;
        if follows_all && !server.is_open && server.follower.sources.is_covered() {
            let mut waiting = self.clients.iter().filter(|client| client.server == number && client.single.is_none());
            if let Some(cursor) = waiting.find_map(|client| client.cursor.as_ref()) {
                server.follower.sources.assume_positions(cursor, now);
            }
            server.follower.sources.rely();
            server.published = Some(server.follower.cursor(0));
            server.is_open = true;
        }
        if server.follower.sources.is_doubtful(now) {
            server.follower.sources.rely();
            let viewers = self.clients.iter_mut().filter(|client| client.server == number && client.single.is_none());
            viewers.filter_map(|client| client.viewer.as_mut()).for_each(Viewer::overrun);
        }
    }

    fn reaches(&self, server: usize, index: usize) -> bool {
        self.replicas[index].is_up && !self.servers[server].cut.contains(&index)
    }

    /// Picks a random quorum for a key; `None` if too few nodes are reachable.
    fn quorum(&mut self, server: usize, key: &Key, without: &BTreeSet<usize>) -> Option<BTreeSet<usize>> {
        let mut nodes = self.holders(key);
        nodes.retain(|index| self.reaches(server, *index) && !without.contains(index));
        nodes.shuffle(&mut self.random);
        let mut chosen = BTreeSet::new();
        for node in nodes {
            chosen.insert(node);
            if self.count_replicas(key, &chosen) >= QUORUM {
                return Some(chosen);
            }
        }
        None
    }

    /// Performs a linearizable read, including the write-back.
    fn look_up(&mut self, server: usize, key: &Key, of_all: bool) -> Option<ObservedVersion> {
        let all: BTreeSet<usize> = self.holders(key).into_iter().collect();
        let chosen = if of_all {
            Some(all).filter(|all| all.iter().all(|index| self.reaches(server, *index)))?
        } else {
            self.quorum(server, key, &BTreeSet::new())?
        };
        let stamps: Vec<Stamp> = chosen.iter().map(|index| self.held(*index, key)).collect();
        let highest = stamps.iter().max().copied().unwrap_or_default();
        for index in chosen {
            if self.held(index, key) < highest {
                self.store(index, key, highest);
            }
        }
        Some(ObservedVersion { stamp: highest, ended: false })
    }

    fn held(&self, index: usize, key: &Key) -> Stamp {
        self.replicas[index].durable.get(key).copied().unwrap_or_default()
    }

    /// Either executes a server's next read or delivers the result of an earlier one.
    fn read(&mut self) {
        let number = self.random.random_range(0..2);
        if self.random.random_bool(0.5) {
            let Some(read) = self.servers[number].follower.next_read(self.now) else { return };
            let found = self.confirmed_record(number, &read).or_else(|| self.look_up(number, &read.key, read.of_all));
            self.servers[number].reads.push((read, found));
            return;
        }
        let server = &mut self.servers[number];
        if server.reads.is_empty() {
            return;
        }
        let (mut read, found) = server.reads.swap_remove(self.random.random_range(0..server.reads.len()));
        let is_news = server.follower.read(&read, found, self.now);
        if self.weakness == WatchWeakness::AnyReadWillDo {
            // The same result stands in for a retry on all replicas, after which the follower stops reading.
            read.of_all = true;
            server.follower.read(&read, found, self.now);
        }
        if let Some(seen) = found.filter(|_| is_news) {
            let viewers = self.clients.iter_mut().filter(|client| client.server == number && client.watches(&read.key));
            for viewer in viewers.filter_map(|client| client.viewer.as_mut()) {
                match read.number % 4 {
                    0 => viewer.offer_key(read.key.clone(), seen, read.number),
                    _ => viewer.offer(to_viewer_change((read.key.clone(), seen), read.number)),
                }
            }
        }
        self.publish(number);
    }

    fn watch(&mut self) -> Result<(), String> {
        let number = self.random.random_range(0..self.clients.len());
        if self.clients[number].viewer.is_none() {
            self.join(number);
            return Ok(());
        }
        if self.clients[number].pending_step.is_some() {
            self.fetch(number);
            return Ok(());
        }
        let client = &mut self.clients[number];
        let follower = &self.servers[client.server].follower;
        if !follower.has_ended(client.joined) && self.weakness != WatchWeakness::JoinsAtOnce {
            return Ok(());
        }
        let published = self.servers[client.server].published.clone();
        let Some(viewer) = &mut client.viewer else { return Ok(()) };
        match viewer.step() {
            ViewerStep::Tell { what, is_all } => client.receive(what, published.filter(|_| is_all))?,
            ViewerStep::Wait => {
                client.take_cursor(published);
                let verdict = client.single.as_mut().map(|(feeds, _)| feeds.check(&follower.sources, self.now));
                match (verdict, &client.scope) {
                    _ if self.weakness == WatchWeakness::NoReadAfterGap => {}
                    (Some(KeyFeedsVerdict::Read), WatchScope::Key(key)) => {
                        client.pending_step = Some(ViewerStep::Read(key.clone()));
                    }
                    (Some(KeyFeedsVerdict::Unreachable), _) => self.leave(number),
                    _ => {}
                }
            }
            ViewerStep::Reset if self.weakness == WatchWeakness::NoReset => viewer.listed(Vec::new(), None, |_| false),
            ViewerStep::Reset => {
                client.known.clear();
                client.single.iter_mut().for_each(|(_, view)| view.reset());
                client.cursor = Some(WatchCursor::NOWHERE);
            }
            ViewerStep::Complete => client.single.iter_mut().for_each(|(_, view)| view.complete()),
            wants @ (ViewerStep::List { .. } | ViewerStep::Read(_)) => client.pending_step = Some(wants),
        }
        Ok(())
    }

    fn join(&mut self, number: usize) {
        let (server, scope) = (self.clients[number].server, self.clients[number].scope.clone());
        let ModelServer { follower, is_open, .. } = &mut self.servers[server];
        if !std::mem::replace(&mut self.clients[number].is_subscribed, true) {
            follower.add_scope(&scope);
        }
        let is_ready = match &scope {
            WatchScope::Key(key) => single_key::is_covered(&follower.sources, key),
            WatchScope::Prefix(_) => *is_open && follower.sources.is_covered(),
        };
        if !is_ready {
            return;
        }
        let (mut joined, reading) = self.servers[server].follower.join();
        if self.weakness == WatchWeakness::JoinsAtOnce {
            joined = 0;
        }
        let cursor = self.clients[number].cursor.clone();
        let mut viewer = Viewer::new(Bytes::new(), cursor.is_some());
        viewer.join(joined);
        self.clients[number].joined = joined;
        self.clients[number].caught_up_at_poll = self.servers[server].follower.last_poll();
        if let WatchScope::Key(key) = scope {
            let mut view = KeyView::new(&key, cursor.is_none());
            if let Some(cursor) = cursor.filter(|cursor| !view.resume(cursor)) {
                assert_eq!(cursor, WatchCursor::NOWHERE, "every other cursor resumes without a reset");
                viewer.overrun();
            }
            self.clients[number].single =
                Some((KeyFeeds::new(key, &self.servers[server].follower.sources, self.now), view));
        } else if let Some(cursor) = cursor {
            match self.resume(server, &cursor) {
                Some(keys) => {
                    viewer.catch_up(keys.into_iter().chain(reading).filter(|key| self.clients[number].watches(key)));
                    self.resumed += 1;
                }
                None => {
                    viewer.overrun();
                    self.resets += 1;
                }
            }
        }
        self.clients[number].cursor.get_or_insert(WatchCursor::NOWHERE);
        self.clients[number].viewer = Some(viewer);
    }

    fn resume(&mut self, server: usize, cursor: &WatchCursor) -> Option<BTreeSet<Key>> {
        let mut resume = CursorResume::new(cursor, &self.servers[server].follower.sources)?;
        for (node, since) in resume.asks() {
            let index = (0..self.replicas.len()).find(|index| id(*index) == node).expect("one of them");
            let mut next = Some(since).filter(|_| self.reaches(server, index));
            while let Some(since) = next {
                let page = self.replicas[index].feed.page(since);
                next = resume.page(node, &page, |_| true);
            }
        }
        let missed = resume.finish()?;
        self.servers[server].follower.missed(&missed.nodes, self.now);
        self.publish(server);
        Some(missed.keys)
    }

    /// Executes a client's requested read, or delivers its result.
    fn fetch(&mut self, number: usize) {
        let server = self.clients[number].server;
        if let Some(found) = self.clients[number].pending_result.take() {
            let client = &mut self.clients[number];
            let follower = &self.servers[server].follower;
            let is_read = |key: &Key| follower.is_reading(key) && self.weakness != WatchWeakness::OlderAfterNewer;
            client.caught_up_at_poll = follower.last_poll();
            let own = |change| to_viewer_change(change, 0);
            let Some(viewer) = &mut client.viewer else { return };
            match client.pending_step.take() {
                Some(ViewerStep::List { .. }) => viewer.listed(found.into_iter().map(own).collect(), None, is_read),
                _ => found.into_iter().for_each(|change| viewer.read(own(change), is_read)),
            }
            return;
        }
        self.clients[number].pending_result = match (&self.clients[number].pending_step, &self.clients[number].scope) {
            (Some(ViewerStep::Read(key)), _) | (_, WatchScope::Key(key)) => {
                let key = key.clone();
                self.look_up(server, &key, false).map(|seen| vec![(key, seen)])
            }
            (Some(ViewerStep::List { is_quiet, .. }), _) => {
                let is_quiet = *is_quiet;
                self.list(number, is_quiet)
            }
            _ => None,
        };
    }

    fn list(&mut self, number: usize, is_quiet: bool) -> Option<Vec<KeyVersion>> {
        let server = self.clients[number].server;
        let unheard = self.servers[server].follower.unheard();
        let without: BTreeSet<usize> = (0..self.replicas.len()).filter(|index| unheard.contains(&id(*index))).collect();
        let mut found = Vec::new();
        for key in KEYS.map(key) {
            if !self.clients[number].watches(&key) {
                continue;
            }
            let asked = self.quorum(server, &key, &without)?;
            let stamps: BTreeSet<Stamp> = asked.iter().map(|index| self.held(*index, &key)).collect();
            match stamps.first() {
                Some(stamp) if stamps.len() == 1 => {
                    let seen = ObservedVersion { stamp: *stamp, ended: false };
                    found.extend((!is_quiet).then_some((key, seen)));
                }
                _ => found.push((key.clone(), self.look_up(server, &key, false)?)),
            }
        }
        Some(found)
    }

    fn heal(&mut self) {
        self.writes.clear();
        for index in 0..self.replicas.len() {
            if !self.replicas[index].is_up {
                self.replicas[index].is_up = true;
                self.replicas[index].starts += 1;
                let process = index as u64 * 1000 + self.replicas[index].starts;
                self.replicas[index].feed = ChangeFeed::new(process, 1 << 20);
            }
        }
        self.servers.iter_mut().for_each(|server| server.cut.clear());
    }

    fn check_clients(&self) -> Result<(), String> {
        for (number, client) in self.clients.iter().enumerate() {
            for (key, last) in self.acknowledged.iter().filter(|(key, _)| client.watches(key)) {
                let known = client.known.get(key).map(|seen| seen.stamp).unwrap_or_default();
                if known < *last {
                    return Err(format!("client {number} knows {known} of {key:?}, the last is {last}"));
                }
                let holders = (0..self.replicas.len()).filter(|index| self.held(*index, key) >= known).collect();
                if self.count_replicas(key, &holders) < QUORUM {
                    return Err(format!("client {number} was told {known} of {key:?}, which no quorum has"));
                }
            }
        }
        Ok(())
    }
}
