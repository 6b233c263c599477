//! One watcher: what it is told, in which order, and when it has to begin anew.
//!
//! Changes come from the node's [`follower`](super::follower) and wait in a bounded queue, a key once. What was there
//! before is read for this watcher alone: page by page for one that begins, key by key for one that goes on from a cursor,
//! each only when everything before has been reported. So a slow client slows its own reading. `T` is what is reported; this
//! module does not look into it.
//!
//! Every key reaches a client that keeps reading, however slowly. The queue and the listing take turns. A change whose
//! value does not fit into the queue waits as a key, and is read again in its turn. If even the keys do not fit, the
//! client gets a reset, but only after a listing that is under way has reached its end.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;

use super::Seen;
use crate::key::Key;

/// Keys that may wait for a client.
pub const MAX_QUEUED: usize = 4096;
/// Bytes of values that may wait for it; one value may always wait.
pub const MAX_QUEUED_BYTES: usize = 4 << 20;
/// Memory of a waiting key besides its bytes.
const ENTRY_BYTES: usize = 192;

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

/// A change in the queue.
#[derive(Debug)]
struct Queued<T> {
    seen: Seen,
    bytes: usize,
    /// None if it has to be read again.
    what: Option<T>,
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
    held: HashMap<Key, Queued<T>>,
    bytes: usize,
    /// Memory of the keys in `order`, and of those to catch up on.
    queued_key_bytes: usize,
    missed_key_bytes: usize,
    /// Entries of the queue that come before the next page or missed key.
    turns: usize,
    /// The queue overflowed during a listing; the reset follows that.
    has_overflowed: bool,
    /// What it was told of keys that the follower was reading just then: an older state may yet come from there.
    newer: HashMap<Key, Seen>,
    is_overrun: bool,
}

impl<T> Viewer<T> {
    /// A watcher of the keys that begin so. It is told first what there is, unless `is_quiet`.
    #[must_use]
    pub fn new(prefix: Bytes, is_quiet: bool) -> Self {
        let phase = Phase::Listing { next: prefix.clone(), is_quiet, is_reading: false };
        Self {
            prefix,
            joined: 0,
            phase,
            own: VecDeque::new(),
            order: VecDeque::new(),
            held: HashMap::new(),
            bytes: 0,
            queued_key_bytes: 0,
            missed_key_bytes: 0,
            turns: 0,
            has_overflowed: false,
            newer: HashMap::new(),
            is_overrun: false,
        }
    }

    /// Has it hear of the follower's reads after this one only; see [`Follower::join`](super::follower::Follower::join).
    pub fn join(&mut self, joined: u64) {
        self.joined = joined;
        self.clear_queue();
    }

    fn clear_queue(&mut self) {
        (self.order, self.held, self.bytes, self.queued_key_bytes) = (VecDeque::new(), HashMap::new(), 0, 0);
    }

    /// Bytes that its waiting keys take, without their values.
    #[must_use]
    pub fn key_bytes(&self) -> usize {
        self.queued_key_bytes + self.missed_key_bytes
    }

    /// Has it go on: these are the keys that may have changed since it was told something.
    pub fn catch_up(&mut self, keys: impl IntoIterator<Item = Key>) {
        let keys: VecDeque<Key> = keys.into_iter().collect();
        self.missed_key_bytes = keys.iter().map(entry_bytes).sum();
        self.phase = Phase::CatchingUp(keys);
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
        self.clear_queue();
        if let Phase::CatchingUp(keys) = &mut self.phase {
            (*keys, self.missed_key_bytes) = (VecDeque::new(), 0);
        }
    }

    /// Drops its waiting keys for lack of memory. It begins anew, but first ends a listing of all values: otherwise busy
    /// keys could keep the last ones from it for ever.
    pub fn overflow(&mut self) {
        if matches!(self.phase, Phase::Listing { is_quiet: false, .. } | Phase::Complete) {
            self.has_overflowed = true;
            self.clear_queue();
        } else {
            self.overrun();
        }
    }

    /// Takes a change of one of its keys.
    pub fn offer(&mut self, reported: Reported<T>) {
        let Reported { key, seen, read, bytes, what } = reported;
        self.enqueue(key, read, Queued { seen, bytes, what: Some(what) });
    }

    /// Takes a change whose value is not kept for it. The key is read again when its turn comes.
    pub fn offer_key(&mut self, key: Key, seen: Seen, read: u64) {
        self.enqueue(key, read, Queued { seen, bytes: 0, what: None });
    }

    fn enqueue(&mut self, key: Key, read: u64, mut change: Queued<T>) {
        if read <= self.joined {
            return;
        }
        let is_old = self.newer.remove(&key).is_some_and(|newer| newer >= change.seen);
        if is_old || self.is_overrun || self.has_overflowed || self.will_be_listed(&key) {
            return;
        }
        if self.held.get(&key).is_some_and(|held| held.seen >= change.seen) {
            return;
        }
        if !self.drop_held(&key) {
            self.queued_key_bytes += entry_bytes(&key);
            self.order.push_back(key.clone());
        }
        if self.bytes > 0 && self.bytes + change.bytes > MAX_QUEUED_BYTES {
            (change.bytes, change.what) = (0, None);
        }
        self.bytes += change.bytes;
        self.held.insert(key, change);
        if self.order.len() > MAX_QUEUED {
            self.overflow();
        }
    }

    /// The step for the first change in the queue, unless it is the listing's turn.
    fn dequeue(&mut self) -> Option<Step<T>> {
        let is_live = matches!(self.phase, Phase::Live);
        while (is_live || self.turns > 0)
            && let Some(key) = self.order.pop_front()
        {
            self.turns = self.turns.saturating_sub(1);
            self.queued_key_bytes -= entry_bytes(&key);
            let Some(change) = self.held.remove(&key) else { continue };
            self.bytes -= change.bytes;
            if self.order.is_empty() && self.order.capacity() > 32 {
                self.clear_queue();
            }
            let is_all = is_live && self.held.is_empty();
            return Some(change.what.map_or(Step::Read(key), |what| Step::Tell { what, is_all }));
        }
        None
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
        if std::mem::take(&mut self.is_overrun) || (self.has_overflowed && matches!(self.phase, Phase::Live)) {
            (self.own, self.has_overflowed) = (VecDeque::new(), false);
            self.phase = Phase::Listing { next: self.prefix.clone(), is_quiet: false, is_reading: false };
            return Step::Reset;
        }
        if let Some(what) = self.own.pop_front() {
            return Step::Tell { what, is_all: false };
        }
        self.own = VecDeque::new();
        if matches!(self.phase, Phase::Complete) {
            self.phase = Phase::Live;
            return Step::Complete;
        }
        if let Some(step) = self.dequeue() {
            return step;
        }
        match &mut self.phase {
            Phase::CatchingUp(keys) => match keys.pop_front() {
                Some(key) => {
                    self.missed_key_bytes -= entry_bytes(&key);
                    self.turns = self.order.len();
                    Step::Read(key)
                }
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
        self.turns = self.order.len();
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
            // A read that has ended brings nothing older any more.
            self.newer.retain(|key, _| is_read(key));
            self.newer.insert(reported.key.clone(), reported.seen);
        } else {
            // If time went back, this read undoes an expiry, which must not count as delivered any more.
            self.newer.remove(&reported.key);
        }
        if self.held.get(&reported.key).is_some_and(|held| held.seen <= reported.seen) {
            self.drop_held(&reported.key);
        }
        self.own.push_back(reported.what);
    }
}

fn entry_bytes(key: &Key) -> usize {
    ENTRY_BYTES + key.as_bytes().len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::Stamp;

    /// A client that takes one step while `busy` keys change, each with a value of so many bytes. The quiet keys are one
    /// to a page, behind the busy ones. Returns the steps until it has them all, and the resets on the way.
    fn steps_to_the_quiet_keys(busy: usize, bytes: usize) -> Option<(u64, usize)> {
        let key = |name: String| Key::parse(name.into_bytes()).expect("a key");
        let change = |key: Key, time| {
            let seen = Seen { stamp: Stamp { time, writer: 1, rmw: 0 }, ended: false };
            Reported { key: key.clone(), seen, read: time, bytes, what: key }
        };
        let (mut viewer, mut resets) = (Viewer::new(Bytes::new(), false), 0);
        for time in 1..100 {
            match viewer.step() {
                Step::Reset => resets += 1,
                Step::List { start, .. } => {
                    let number = start.last().map_or(0, |digit| digit - b'0');
                    let next = (number < 3).then(|| Bytes::from(format!("quiet{}", number + 1)));
                    viewer.listed(vec![change(key(format!("quiet{number}")), time)], next, |_| false);
                }
                Step::Read(key) => viewer.read(change(key, time), |_| false),
                Step::Tell { what, .. } if what.as_bytes() == b"quiet3" => return Some((time, resets)),
                Step::Tell { .. } | Step::Complete | Step::Wait => {}
            }
            (0..busy).for_each(|number| viewer.offer(change(key(format!("busy{number}")), time + 1)));
            assert!(viewer.bytes <= MAX_QUEUED_BYTES && viewer.order.len() <= MAX_QUEUED);
        }
        None
    }

    #[test]
    fn a_slow_watcher_gets_the_quiet_keys_however_busy_the_others_are() {
        for (busy, bytes) in [(1, 1), (6, 1 << 20), (MAX_QUEUED + 1, 1)] {
            assert!(matches!(steps_to_the_quiet_keys(busy, bytes), Some((_, 0))), "{busy} keys of {bytes} bytes");
        }
    }

    #[test]
    fn an_overflow_during_a_listing_ends_in_a_reset() {
        let mut viewer = Viewer::<()>::new(Bytes::new(), false);
        assert!(matches!(viewer.step(), Step::List { .. }));
        viewer.overflow();
        viewer.listed(Vec::new(), None, |_| false);
        assert_eq!([viewer.step(), viewer.step()], [Step::Complete, Step::Reset]);
    }
}
