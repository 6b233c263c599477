//! Keys that were reported and have to be read, each by one read at a time.
//!
//! A report may come before the write is on a quorum: reading then would finish the write for its coordinator, at the
//! price of another one. So a key is read once a quorum has reported it, or after a moment. A read that finds less than
//! was reported is repeated, in the end of all replicas: only they can say that a record is gone.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use super::{Position, SETTLED_AFTER, Seen};
use crate::id::NodeId;
use crate::key::Key;
use crate::membership::MonotonicTime;
use crate::stamp::Stamp;

/// How long a quorum's reports are waited for.
const REPORTS_WITHIN: Duration = Duration::from_millis(30);
/// Longest pause between two reads of a key that shows less than was reported.
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// Keys remembered as reported, so that the other replicas' reports of a write cost no read.
const REMEMBERED: usize = 32 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Will be read at that time, unless more is reported.
    Later(MonotonicTime),
    /// Is in the queue.
    Ready,
    Reading,
}

#[derive(Debug)]
struct Open {
    /// The highest that was reported.
    stamp: Stamp,
    /// Who reported it.
    reporters: Vec<NodeId>,
    /// Whether these are a quorum.
    is_proven: bool,
    /// Pages that named the key.
    pages: Vec<(NodeId, Position)>,
    state: State,
    /// Reads that found less than was reported.
    tries: u32,
    since: MonotonicTime,
    /// When the last read began.
    read_at: MonotonicTime,
}

/// A key to be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read {
    /// How many reads had begun when this one did, itself included.
    pub number: u64,
    /// The key.
    pub key: Key,
    /// Whether all replicas are to be asked: a quorum showed less than was reported.
    pub of_all: bool,
}

/// What became of a read.
#[derive(Debug, PartialEq, Eq)]
pub struct Settled {
    /// Whether it is news that watchers are told.
    pub is_news: bool,
    /// Pages that need not wait for this key any more.
    pub pages: Vec<(NodeId, Position)>,
    /// Who reported what nobody else has: none of them can be reached, or it would have been found.
    pub unproven: Vec<NodeId>,
}

/// All keys that are to be read, and those that were read lately.
#[derive(Debug, Default)]
pub struct Keys {
    open: HashMap<Key, Open>,
    ready: VecDeque<Key>,
    later: BTreeSet<(MonotonicTime, Key)>,
    reported: [HashMap<Key, Seen>; 2],
    /// Reads that have begun, and those of them that have not ended.
    begun: u64,
    reading: BTreeMap<u64, Key>,
}

impl Keys {
    /// How many are to be read.
    #[must_use]
    pub fn len(&self) -> usize {
        self.open.len()
    }

    /// Whether none is to be read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Whether watchers were told at least that of a key, as far as is remembered.
    #[must_use]
    pub fn is_reported(&self, key: &Key, stamp: Stamp) -> bool {
        self.seen(key).is_some_and(|seen| seen.stamp >= stamp)
    }

    fn seen(&self, key: &Key) -> Option<Seen> {
        self.reported.iter().find_map(|reported| reported.get(key)).copied()
    }

    /// A node reported a key; true if the page waits for the key now and did not before.
    pub fn report(
        &mut self,
        (key, stamp): (&Key, Stamp),
        from: (NodeId, Position),
        quorum: usize,
        now: MonotonicTime,
    ) -> bool {
        let later = now + REPORTS_WITHIN;
        let open = self.open.entry(key.clone()).or_insert_with(|| {
            self.later.insert((later, key.clone()));
            let (reporters, pages) = (Vec::new(), Vec::new());
            Open {
                stamp,
                reporters,
                is_proven: false,
                pages,
                state: State::Later(later),
                tries: 0,
                since: now,
                read_at: now,
            }
        });
        if stamp > open.stamp {
            (open.stamp, open.tries, open.since, open.is_proven) = (stamp, 0, now, false);
            open.reporters.clear();
        }
        if stamp == open.stamp && !open.reporters.contains(&from.0) {
            open.reporters.push(from.0);
        }
        let is_proven = open.reporters.len() >= quorum;
        if let State::Later(at) = open.state
            && is_proven
            && !open.is_proven
        {
            self.later.remove(&(at, key.clone()));
            open.state = State::Ready;
            self.ready.push_back(key.clone());
        }
        open.is_proven = is_proven;
        let is_new = !open.pages.contains(&from);
        if is_new {
            open.pages.push(from);
        }
        is_new
    }

    /// A key is to be read because the time of its value is over.
    pub fn ended(&mut self, key: &Key, now: MonotonicTime) {
        if !self.open.contains_key(key) {
            let (stamp, reporters, pages) = (Stamp::ZERO, Vec::new(), Vec::new());
            let state = State::Ready;
            let open = Open { stamp, reporters, is_proven: false, pages, state, tries: 0, since: now, read_at: now };
            self.open.insert(key.clone(), open);
            self.ready.push_back(key.clone());
        }
    }

    /// The next key to read.
    pub fn next(&mut self, now: MonotonicTime) -> Option<Read> {
        while let Some((at, _)) = self.later.first()
            && *at <= now
            && let Some((_, key)) = self.later.pop_first()
        {
            if let Some(open) = self.open.get_mut(&key) {
                open.state = State::Ready;
                self.ready.push_back(key);
            }
        }
        let key = self.ready.pop_front()?;
        let open = self.open.get_mut(&key)?;
        (open.state, open.read_at) = (State::Reading, now);
        self.begun += 1;
        self.reading.insert(self.begun, key.clone());
        Some(Read { number: self.begun, of_all: open.tries > 0 && open.tries % 2 == 0, key })
    }

    /// Whether a key is being read at this moment.
    #[must_use]
    pub fn is_reading(&self, key: &Key) -> bool {
        self.open.get(key).is_some_and(|open| open.state == State::Reading)
    }

    /// When [`Keys::next`] has something to give without anything happening before; none if nothing waits.
    #[must_use]
    pub fn next_at(&self) -> Option<MonotonicTime> {
        if self.ready.is_empty() { self.later.first().map(|(at, _)| *at) } else { Some(MonotonicTime::default()) }
    }

    /// How many reads have begun.
    #[must_use]
    pub fn begun(&self) -> u64 {
        self.begun
    }

    /// Keys that are being read, by the number of the read.
    #[must_use]
    pub fn reading(&self) -> &BTreeMap<u64, Key> {
        &self.reading
    }

    /// A key was read, or could not be.
    pub fn read(&mut self, read: &Read, found: Option<Seen>, now: MonotonicTime) -> Settled {
        let Read { number, key, of_all } = read;
        self.reading.remove(number);
        let reported = self.seen(key);
        let is_news = found.is_some_and(|found| reported.is_none_or(|reported| found > reported));
        if let Some(found) = found.filter(|_| is_news) {
            self.remember(key, found);
        }
        let mut settled = Settled { is_news, pages: Vec::new(), unproven: Vec::new() };
        let Some(open) = self.open.get_mut(key) else { return settled };
        let shown = found.is_some_and(|found| found.stamp >= open.stamp || *of_all);
        // What one node has and a quorum has not after so long was not acknowledged, and will not be.
        let expired = found.is_some() && open.read_at.since(open.since) >= SETTLED_AFTER;
        if !shown && !expired {
            // The read began before a quorum had what was reported since: it has by now.
            let at_once = open.is_proven && open.tries == 0 && found.is_some();
            let pause = (REPORTS_WITHIN * (1 << open.tries.min(7))).min(LONGEST_PAUSE);
            let at = if at_once { now } else { now + pause };
            open.tries += 1;
            open.state = State::Later(at);
            self.later.insert((at, key.clone()));
            return settled;
        }
        if let Some(open) = self.open.remove(key) {
            settled.pages = open.pages;
            settled.unproven = if shown { Vec::new() } else { open.reporters };
        }
        settled
    }

    /// Forgets what watchers were told: some new one may not have been.
    pub fn forget_reported(&mut self) {
        self.reported = Default::default();
    }

    /// Makes the expiry of a key's value news again.
    pub(super) fn forget_expiry(&mut self, key: &Key) {
        self.reported.iter_mut().filter_map(|reported| reported.get_mut(key)).for_each(|seen| seen.ended = false);
    }

    fn remember(&mut self, key: &Key, seen: Seen) {
        if self.reported[0].len() >= REMEMBERED {
            self.reported[1] = std::mem::take(&mut self.reported[0]);
        }
        self.reported[0].insert(key.clone(), seen);
    }
}
