//! Clients that do everything at once on few keys: reads, puts with and without a ttl, deletes and conditional writes
//! with and without names, through any node.
//!
//! Three sorts of keys. `plain-…` take everything but a ttl. `brief-…` take a ttl too; a node with a wrong clock that was
//! just started or cut off has nobody to compare it with, and what it says there of what has ended is not held against
//! it. `own-…` take conditional writes of one client only, so that what became of each is still remembered when it is
//! repeated under its name.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use audit::history::{Completion, Kind, Recorder, Ticket, ValueId};
use audit::session::{Clock, Session, body_of, value_of};
use kvclient::{Changed, Client, Error, PutOptions, When};
use kvnode::api::types::Outcome;
use kvnode::protocol::stamp::CLOCK_BOUND;
use kvnode::runtime::clock;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::workload::{AFTER_ERROR, Stop, TIMEOUT, history_clock, hurried, hurried_put, perform};

const PLAIN_KEYS: u32 = 6;
const BRIEF_KEYS: u32 = 4;
/// Calls made with one name until the outcome is known.
const CALLS: usize = 6;
/// [`CLOCK_BOUND`] in the history's nanoseconds.
const BOUND: u64 = CLOCK_BOUND * 1000;

/// Which nodes cannot know that their clock is wrong, and could not when.
#[derive(Default)]
pub(crate) struct Misled(Mutex<Vec<(usize, u64, u64)>>);

impl Misled {
    /// To be called before it is so.
    pub(crate) fn begin(&self, node: usize, at: u64) {
        self.0.lock().push((node, at, u64::MAX));
    }

    /// To be called after all clocks are right again.
    pub(crate) fn end(&self, at: u64) {
        self.0.lock().iter_mut().filter(|(.., end)| *end == u64::MAX).for_each(|(.., end)| *end = at);
    }

    /// Whether this node, or any, was misled since then.
    fn any_since(&self, node: Option<usize>, from: u64) -> bool {
        self.0.lock().iter().any(|(misled, _, end)| *end >= from && node.is_none_or(|node| node == *misled))
    }
}

/// A key and one of its `ETag`s: other keys may use that too.
type Name = (String, String);

/// What all clients share.
pub(crate) struct Shared {
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) misled: Misled,
    pub(crate) stop: Stop,
    clock: Clock,
    /// Which value it is.
    etags: Mutex<HashMap<Name, ValueId>>,
    /// Conditional writes that found a value of which only the `ETag` was known: it may have been read since.
    unnamed: Mutex<Vec<(Ticket, Kind, u64, Name)>>,
}

impl Shared {
    pub(crate) fn new() -> Self {
        Self {
            recorder: Arc::default(),
            misled: Misled::default(),
            stop: Stop::default(),
            clock: history_clock(),
            etags: Mutex::default(),
            unnamed: Mutex::default(),
        }
    }

    /// The history's clock.
    pub(crate) fn now(&self) -> u64 {
        (self.clock)()
    }

    /// To be called when all clients have ended: says of conditional writes what they found, as far as it is known.
    pub(crate) fn name_what_was_found(&self) {
        let etags = self.etags.lock();
        for (ticket, kind, at, name) in self.unnamed.lock().drain(..) {
            if let Some(found) = etags.get(&name) {
                self.recorder.complete_as(ticket, kind, Completion::NotMet { at, found: Some(*found) });
            }
        }
    }
}

/// One client.
pub(crate) struct Mixed {
    pub(crate) id: u32,
    /// All clients, for the keys that are theirs.
    pub(crate) clients: u32,
    /// One client per node.
    pub(crate) nodes: Vec<Client>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) random: StdRng,
    session: Session,
}

impl Mixed {
    pub(crate) fn new(id: u32, clients: u32, nodes: Vec<Client>, shared: &Arc<Shared>, seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed ^ u64::from(id));
        Self {
            id,
            clients,
            nodes,
            shared: Arc::clone(shared),
            random,
            session: Session::new(id, &shared.recorder, &shared.clock),
        }
    }

    /// Until told to stop.
    pub(crate) async fn run(mut self) {
        while !self.shared.stop.reported() {
            let (own, other) = (self.id, self.random.random_range(0..self.clients));
            let (plain, brief) = (self.random.random_range(0..PLAIN_KEYS), self.random.random_range(0..BRIEF_KEYS));
            let is_done = match self.random.random_range(0..20) {
                0..4 => self.get(&format!("plain-{plain}")).await,
                4..6 => self.put(&format!("plain-{plain}"), None).await,
                6 => self.delete(&format!("plain-{plain}")).await,
                7..10 => self.swap(&format!("plain-{plain}"), false).await,
                10..13 => self.get(&format!("brief-{brief}")).await,
                13 => {
                    let ttl = Duration::from_millis(self.random.random_range(500..4000));
                    self.put(&format!("brief-{brief}"), Some(ttl)).await
                }
                14 => self.swap(&format!("brief-{brief}"), false).await,
                15..17 => self.swap(&format!("own-{own}"), true).await,
                17 => self.put(&format!("own-{other}"), None).await,
                18 => self.delete(&format!("own-{other}")).await,
                _ => self.get(&format!("own-{other}")).await,
            };
            if !is_done {
                clock::sleep(AFTER_ERROR).await;
            }
        }
    }

    /// Reads every key through every node that the client knows.
    pub(crate) async fn read_all(mut self) {
        let own = (0..self.clients).map(|client| format!("own-{client}"));
        let plain = (0..PLAIN_KEYS).map(|key| format!("plain-{key}"));
        let keys: Vec<String> = plain.chain((0..BRIEF_KEYS).map(|key| format!("brief-{key}"))).chain(own).collect();
        for key in keys {
            for node in 0..self.nodes.len() {
                assert!(self.get_through(node, &key).await.is_ok(), "{key} through node {node}, with all nodes well");
            }
        }
    }

    fn any_node(&mut self) -> usize {
        self.random.random_range(0..self.nodes.len())
    }

    async fn get(&mut self, key: &str) -> bool {
        let node = self.any_node();
        self.get_through(node, key).await.is_ok()
    }

    /// The value and its `ETag`.
    async fn get_through(&mut self, node: usize, key: &str) -> Result<Option<(ValueId, String)>, Error> {
        let (ticket, begun) = self.session.begin(key, Kind::Get { observed: None });
        let found = self.nodes[node].get(key.as_bytes(), hurried()).await?;
        let found = found.map(|found| (value_of(&found.value), found.etag));
        if let Some((value, etag)) = &found {
            self.shared.etags.lock().insert((key.to_owned(), etag.clone()), *value);
        }
        if !(key.starts_with("brief") && self.shared.misled.any_since(Some(node), begun)) {
            self.shared.recorder.complete_get(ticket, found.as_ref().map(|(value, _)| *value), self.shared.now());
        }
        Ok(found)
    }

    async fn put(&mut self, key: &str, ttl: Option<Duration>) -> bool {
        let (value, node) = (self.session.new_value(), self.any_node());
        let nanos = ttl.map(|ttl| u64::try_from(ttl.as_nanos()).expect("seconds"));
        // Its end is a moment of the node's clock, which shows one between the call and the answer.
        let kind = |begun: u64, ends| match nanos {
            Some(ttl) => Kind::PutUntil { value, fades: (begun + ttl).saturating_sub(BOUND), ends },
            None => Kind::Put { value },
        };
        let (ticket, begun) = self.session.begin(key, kind(self.shared.now(), u64::MAX));
        let put = PutOptions { ttl, ..hurried_put() };
        let result = self.nodes[node].put(key.as_bytes(), body_of(value).into(), &put).await;
        let now = self.shared.now();
        if let Ok(receipt) = &result {
            self.shared.etags.lock().insert((key.to_owned(), receipt.etag.clone()), value);
        }
        let ends = if result.is_ok() { now + nanos.unwrap_or(0) + 2 * BOUND } else { u64::MAX };
        let completion = match result.as_ref().map_err(Error::outcome) {
            Ok(_) => Completion::Ok { at: now },
            Err(Outcome::NotApplied) => Completion::NotApplied { at: now },
            Err(Outcome::Unknown) => Completion::Unknown,
        };
        self.shared.recorder.complete_as(ticket, kind(begun, ends), completion);
        result.is_ok()
    }

    async fn delete(&mut self, key: &str) -> bool {
        let node = self.any_node();
        perform(&self.session, &self.nodes[node], key, Kind::Delete).await
    }

    /// Reads the key, and changes it if it is still as it was read; now and then if it is absent, whatever was read.
    async fn swap(&mut self, key: &str, is_named: bool) -> bool {
        let node = self.any_node();
        let Ok(found) = self.get_through(node, key).await else { return false };
        let found = found.filter(|_| !self.random.random_bool(0.1));
        let new = (found.is_none() || self.random.random_bool(0.7)).then(|| self.session.new_value());
        let expected = found.as_ref().map(|(value, _)| *value);
        let when = found.map_or(When::Absent, |(_, etag)| When::Is(etag));
        let kind = Kind::Swap { expected, new };
        let (ticket, begun) = self.session.begin(key, kind);
        let name = is_named.then(|| format!("{}-{begun}", self.id));
        let result = self.change(key, new, &when, name.as_deref()).await;
        self.record_swap(key, ticket, (kind, begun), &result);
        result.is_ok()
    }

    /// With a name it is repeated through any node until its outcome is known, or for as long as that makes sense.
    async fn change(
        &mut self,
        key: &str,
        new: Option<ValueId>,
        when: &When,
        name: Option<&str>,
    ) -> Result<Changed, Outcome> {
        let mut outcome = Outcome::NotApplied;
        for _ in 0..if name.is_some() { CALLS } else { 1 } {
            let node = self.any_node();
            let node = &self.nodes[node];
            let result = match new {
                Some(value) => node.put_if(key.as_bytes(), body_of(value).into(), &hurried_put(), when, name).await,
                None => node.delete_if(key.as_bytes(), hurried(), when, name).await,
            };
            match result {
                Ok(changed) => return Ok(changed),
                // What one call left open no later refusal settles.
                Err(error) if error.outcome() == Outcome::Unknown => outcome = Outcome::Unknown,
                Err(_) if outcome == Outcome::NotApplied => break,
                Err(_) => clock::sleep(TIMEOUT / 4).await,
            }
        }
        Err(outcome)
    }

    fn record_swap(&self, key: &str, ticket: Ticket, (kind, begun): (Kind, u64), result: &Result<Changed, Outcome>) {
        let at = self.shared.now();
        // Any replica may have been the judge, and of unknown outcome also later.
        let is_blind = key.starts_with("brief") && (result.is_err() || self.shared.misled.any_since(None, begun));
        let weaker = kind.written().map_or(Kind::Delete, |value| Kind::Put { value });
        let completion = match result {
            Ok(Changed::Done(receipt)) => {
                if let Some(value) = kind.written() {
                    self.shared.etags.lock().insert((key.to_owned(), receipt.etag.clone()), value);
                }
                Completion::Ok { at }
            }
            Ok(Changed::NotMet { .. }) if is_blind => Completion::NotApplied { at },
            Ok(Changed::NotMet { etag: None }) => Completion::NotMet { at, found: None },
            Ok(Changed::NotMet { etag: Some(etag) }) => {
                self.shared.unnamed.lock().push((ticket, kind, at, (key.to_owned(), etag.clone())));
                Completion::NotApplied { at }
            }
            Err(Outcome::NotApplied) => Completion::NotApplied { at },
            Err(Outcome::Unknown) => Completion::Unknown,
        };
        self.shared.recorder.complete_as(ticket, if is_blind { weaker } else { kind }, completion);
    }
}
