//! One watcher: what it is told, in which order, and when it has to begin anew.
//!
//! Changes come from the node's [`follower`](super::follower) and wait in a bounded queue, a key once. What was there
//! before is read for this watcher alone: page by page for one that begins, key by key for one that goes on from a cursor,
//! each only when everything before has been reported. So a slow client slows its own reading, and one that is too slow
//! for the changes is told everything anew. `T` is what is reported; this module does not look into it.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;

use super::Seen;
use crate::key::Key;

/// Keys that may wait for a client.
pub const MAX_QUEUED: usize = 4096;
/// Bytes that may wait for it; one change may always wait.
pub const MAX_QUEUED_BYTES: usize = 4 << 20;

/// A change on its way to a watcher.
#[derive(Debug, Clone)]
pub struct Reported<T> {
    /// Whose.
    pub key: Key,
    /// How new.
    pub seen: Seen,
    /// Number of the follower's read that found it; 0 if it was read for one watcher alone.
    pub read: u64,
    /// Bytes that it keeps in memory.
    pub bytes: usize,
    /// What is reported.
    pub what: T,
}

/// What is to be done for a watcher next.
#[derive(Debug, PartialEq, Eq)]
pub enum Step<T> {
    /// Tell it that what it knows may be wrong, and that all there is follows.
    Reset,
    /// Tell it this; `is_all` if nothing else is known that it was not told.
    Tell {
        /// The change.
        what: T,
        /// Whether a cursor of now holds for it.
        is_all: bool,
    },
    /// Read the next page of what there is, from this key on, and hand it to [`Viewer::listed`].
    List {
        /// First key.
        start: Bytes,
        /// Whether only that matters of which a follower may not have heard: what is still on its way, and what ended.
        is_quiet: bool,
    },
    /// Read this key and hand it to [`Viewer::read`].
    Read(Key),
    /// Tell it that it knows everything there is.
    Complete,
    /// There is nothing to do before the next change.
    Wait,
}

#[derive(Debug)]
enum Phase {
    /// Keys that changed while the watcher was away.
    CatchingUp(VecDeque<Key>),
    Listing {
        next: Bytes,
        is_quiet: bool,
        /// Whether a page is being read.
        is_reading: bool,
    },
    Complete,
    Live,
}

/// What has yet to be reported to one watcher.
#[derive(Debug)]
pub struct Viewer<T> {
    prefix: Bytes,
    /// The follower's last read that began before this watcher joined.
    joined: u64,
    phase: Phase,
    /// Read for this watcher alone; reported before what waits in the queue.
    own: VecDeque<T>,
    order: VecDeque<Key>,
    held: HashMap<Key, Reported<T>>,
    bytes: usize,
    /// What it was told of keys that the follower was reading just then: an older state may yet come from there.
    newer: HashMap<Key, Seen>,
    is_overrun: bool,
}

impl<T> Viewer<T> {
    /// A watcher of the keys that begin so. It is told first what there is, unless `is_quiet`.
    #[must_use]
    pub fn new(prefix: Bytes, is_quiet: bool) -> Self {
        let phase = Phase::Listing { next: prefix.clone(), is_quiet, is_reading: false };
        let (own, order, held) = (VecDeque::new(), VecDeque::new(), HashMap::new());
        Self { prefix, joined: 0, phase, own, order, held, bytes: 0, newer: HashMap::new(), is_overrun: false }
    }

    /// Has it hear of the follower's reads after this one only; see [`Follower::join`](super::follower::Follower::join).
    pub fn join(&mut self, joined: u64) {
        self.joined = joined;
        (self.order, self.held, self.bytes) = (VecDeque::new(), HashMap::new(), 0);
    }

    /// Has it go on: these are the keys that may have changed since it was told something.
    pub fn catch_up(&mut self, keys: impl IntoIterator<Item = Key>) {
        self.phase = Phase::CatchingUp(keys.into_iter().collect());
    }

    /// What its keys begin with.
    #[must_use]
    pub fn prefix(&self) -> &Bytes {
        &self.prefix
    }

    /// Whether something waits for the client.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        !self.held.is_empty()
    }

    /// Has it begin anew.
    pub fn overrun(&mut self) {
        self.is_overrun = true;
        self.order = VecDeque::new();
        self.held = HashMap::new();
        self.bytes = 0;
    }

    /// Takes a change of one of its keys.
    pub fn offer(&mut self, reported: Reported<T>) {
        if reported.read <= self.joined {
            return;
        }
        let is_old = self.newer.remove(&reported.key).is_some_and(|newer| newer >= reported.seen);
        if is_old || self.is_overrun || self.will_be_listed(&reported.key) {
            return;
        }
        if self.held.get(&reported.key).is_some_and(|held| held.seen >= reported.seen) {
            return;
        }
        let is_first = self.held.is_empty();
        if !self.drop_held(&reported.key) {
            self.order.push_back(reported.key.clone());
        }
        self.bytes += reported.bytes;
        self.held.insert(reported.key.clone(), reported);
        if !is_first && (self.order.len() > MAX_QUEUED || self.bytes > MAX_QUEUED_BYTES) {
            self.overrun();
        }
    }

    /// Whether a page that is yet to be read will tell of a key: it need not wait in the queue until then.
    fn will_be_listed(&self, key: &Key) -> bool {
        let Phase::Listing { next, is_quiet: false, is_reading: false } = &self.phase else { return false };
        key.as_bytes() >= &**next
    }

    fn drop_held(&mut self, key: &Key) -> bool {
        let dropped = self.held.remove(key);
        self.bytes -= dropped.as_ref().map_or(0, |dropped| dropped.bytes);
        dropped.is_some()
    }

    /// What to do next. A page or key that is asked for is read before the next step.
    pub fn step(&mut self) -> Step<T> {
        if std::mem::take(&mut self.is_overrun) {
            self.own.clear();
            self.phase = Phase::Listing { next: self.prefix.clone(), is_quiet: false, is_reading: false };
            return Step::Reset;
        }
        if let Some(what) = self.own.pop_front() {
            return Step::Tell { what, is_all: false };
        }
        if matches!(self.phase, Phase::Complete) {
            self.phase = Phase::Live;
            return Step::Complete;
        }
        while let Some(key) = self.order.pop_front() {
            if let Some(reported) = self.held.remove(&key) {
                self.bytes -= reported.bytes;
                let is_all = self.held.is_empty() && matches!(self.phase, Phase::Live);
                return Step::Tell { what: reported.what, is_all };
            }
        }
        match &mut self.phase {
            Phase::CatchingUp(keys) => match keys.pop_front() {
                Some(key) => Step::Read(key),
                None => self.list_quietly(),
            },
            Phase::Listing { next, is_quiet, is_reading } => {
                *is_reading = true;
                Step::List { start: next.clone(), is_quiet: *is_quiet }
            }
            Phase::Complete | Phase::Live => Step::Wait,
        }
    }

    fn list_quietly(&mut self) -> Step<T> {
        self.phase = Phase::Listing { next: self.prefix.clone(), is_quiet: true, is_reading: true };
        Step::List { start: self.prefix.clone(), is_quiet: true }
    }

    /// Takes a page that was read, and where the next one begins; none at the end. `is_read` tells which keys the follower
    /// is reading at this moment.
    pub fn listed(&mut self, page: Vec<Reported<T>>, next: Option<Bytes>, is_read: impl Fn(&Key) -> bool) {
        for reported in page {
            self.read(reported, &is_read);
        }
        let Phase::Listing { is_quiet, .. } = self.phase else { return };
        self.phase = match next {
            Some(next) => Phase::Listing { next, is_quiet, is_reading: false },
            None if is_quiet => Phase::Live,
            None => Phase::Complete,
        };
    }

    /// Takes a key that was read for this watcher.
    pub fn read(&mut self, reported: Reported<T>, is_read: impl Fn(&Key) -> bool) {
        if is_read(&reported.key) {
            self.newer.insert(reported.key.clone(), reported.seen);
        }
        if self.held.get(&reported.key).is_some_and(|held| held.seen <= reported.seen) {
            self.drop_held(&reported.key);
        }
        self.own.push_back(reported.what);
    }
}
