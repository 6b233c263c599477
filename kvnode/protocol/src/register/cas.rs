//! One conditional write (compare-and-set): test the condition on the newest record, and extend exactly that record.
//!
//! The proposer of [`super::acceptor`]. It says which step to take next, and the shell drives that step with the machines
//! there are: a [read](super::get), a [vote](super::vote), a [write](super::put) of what was chosen. A condition that is not
//! met is answered from a read alone. What others left half done is finished first. Once something was proposed, "not
//! applied" is answered only after the vote was won by something else; until then, and when time runs out, it is unknown.
//! It knows no time but what it is given, and draws no random number.
//!
//! `batch` proposes updates instead of one write, and `shortcut` leaves out the prepare.

mod batch;
mod shortcut;

pub use self::shortcut::Kept;

use self::batch::Batch;
use super::super::id::{ClusterId, EpochNumber};
use super::super::record::{Content, Record, Version};
use super::super::stamp::Stamp;
use super::acceptor::{Ballot, OperationId, Proposal, REMEMBERED};
use super::floor::Floor;
use super::history::{History, News, seconds};
use super::update::{Ending, Name, Verdict};
use super::vote::Granted;

/// What must hold for a write to take place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// The key has no value (`If-None-Match: *`).
    Absent,
    /// The key has a value, whichever (`If-Match: *`).
    Present,
    /// The key has a value with one of these stamps (`If-Match`); at most [`Condition::MAX_STAMPS`].
    OneOf(Vec<Stamp>),
}

impl Condition {
    /// Most stamps in one condition: clients name one, rarely two.
    pub const MAX_STAMPS: usize = 16;

    /// Whether a version meets it at this hybrid time.
    #[must_use]
    pub fn is_met_by(&self, version: Version, now_micros: u64) -> bool {
        let is_live = version.is_live(now_micros);
        match self {
            Self::Absent => !is_live,
            Self::Present => is_live,
            Self::OneOf(stamps) => is_live && stamps.contains(&version.stamp),
        }
    }
}

/// What is known of earlier attempts at the same change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Earlier {
    /// There are none.
    None,
    /// Its client has named it, so it may be a repetition.
    Perhaps,
    /// It was with another node, moments ago, and no answer came back. Should it be forgotten, nothing is known of it.
    Unanswered,
}

/// The write and its condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// Its name; a repetition has the same.
    pub id: OperationId,
    /// Whether it may have been carried out already: then what became of that is looked up first.
    pub earlier: Earlier,
    /// What must hold.
    pub condition: Condition,
    /// What to store.
    pub content: Content,
}

/// What to do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Read the key as a quorum read does, then [`Cas::on_read`].
    Read,
    /// Prepare this ballot; then [`Cas::on_prepared`], [`Cas::on_outbid`] or [`Cas::on_failure`].
    Prepare(Ballot),
    /// Put this proposal to the vote; then [`Cas::on_accepted`], [`Cas::on_outbid`], [`Cas::on_failure`], or
    /// [`Cas::on_refused`] if certainly no replica has it.
    Accept(Ballot, Proposal),
    /// Write this record, which was chosen, to the replicas like a put; then [`Cas::on_written`] or [`Cas::on_failure`].
    Write(Record),
    /// Wait a random while, then [`Cas::retry`].
    Pause,
    /// It is over.
    Done(Outcome),
}

/// How it ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// It took place.
    Applied {
        /// The stamp it got.
        stamp: Stamp,
        /// Whether the key held a live value before.
        replaced: bool,
    },
    /// It did not take place: the condition did not hold for this version.
    NotMet(Version),
    /// Too many others came after it, or may come, to know whether it takes place.
    Forgotten,
    /// It did not take place: a step failed for want of replicas.
    Failed,
}

/// Why something is put to the vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Motion {
    /// To write.
    Own,
    /// To finish what another proposer, or an earlier attempt, left.
    Finish,
    /// To make sure of what became of this operation.
    Settle,
}

/// A conditional write under way.
#[derive(Debug)]
pub struct Cas {
    change: Change,
    ballot: Ballot,
    /// Up to which time deletes are forgotten under the epoch of the ballot.
    floor: Floor,
    /// More was forgotten since the first attempt: what became of that may be forgotten too.
    has_outlived: bool,
    /// The newest version that a majority knew when the present ballot was prepared.
    newest: Version,
    /// What a majority had voted for when the present ballot was prepared.
    latest: Option<Proposal>,
    /// The place in the key's conditional writes that the first attempt would have taken; none before there was one.
    proposed: Option<u64>,
    /// The same as it was before the last proposal.
    proposed_before: Option<u64>,
    /// Whether an attempt, of this process or an earlier one, may lie with a minority of the replicas.
    is_unsettled: bool,
    motion: Motion,
    /// Outcomes that proposals remember. A field so that tests can have them forget.
    remembered: usize,
    /// What a write extends if the key has no record at all.
    origin: Stamp,
    /// See [`Cas::tag_stamps`].
    tags_stamps: bool,
    /// See [`Cas::pin_name`].
    pins_name: bool,
    /// See [`Cas::set_time`].
    time: Option<u64>,
    /// The updates to propose instead of `change`.
    batch: Option<Batch>,
    /// The ballot that needs no prepare, until it is given up.
    shortcut: Option<Ballot>,
    kept: Option<Kept>,
    /// What the last proposal evicted.
    news: Option<News>,
}

impl Cas {
    /// Starts one. `ballot` must be new; its round is best near the wall clock.
    #[must_use]
    pub fn start(change: Change, ballot: Ballot, floor: Floor) -> (Self, Step) {
        Self::start_with(change, ballot, floor, REMEMBERED)
    }

    pub(super) fn start_with(change: Change, ballot: Ballot, floor: Floor, remembered: usize) -> (Self, Step) {
        let step = if change.earlier == Earlier::None { Step::Read } else { Step::Prepare(ballot) };
        let is_unsettled = change.earlier != Earlier::None;
        let cas = Self {
            change,
            ballot,
            floor,
            has_outlived: false,
            newest: Version::NONE,
            latest: None,
            proposed: None,
            proposed_before: None,
            is_unsettled,
            motion: Motion::Own,
            remembered,
            origin: Stamp::ZERO,
            tags_stamps: false,
            pins_name: false,
            time: None,
            batch: None,
            shortcut: None,
            kept: None,
            news: None,
        };
        (cas, step)
    }

    /// Makes the stamps of created keys specific to a cluster, so that an ETag from before a restore matches nothing.
    ///
    /// All proposers of a cluster use the same origin: a proposal that lost must not have a higher stamp than the one that
    /// won. Its time is 0, so every plain write is still ordered after it.
    pub fn set_cluster(&mut self, cluster: ClusterId) {
        let bytes = cluster.bits().to_be_bytes();
        let writer = bytes.as_chunks().0.iter().fold(0, |writer, half| writer ^ u64::from_be_bytes(*half));
        self.origin = Stamp { time: 0, writer: writer.max(1), rmw: 0 };
    }

    /// Makes the stamp specific to the epoch of its ballot.
    ///
    /// A forced recovery, or a copy past a corrupt record, can lose the last writes of a key. Both happen in a new epoch,
    /// so the next writes do not get the stamps of the lost ones. Not for keys with a replica of release 0.2.0: its
    /// proposal could win with a lower stamp than one that lost.
    pub fn tag_stamps(&mut self) {
        self.tags_stamps = true;
    }

    /// Has the key remember this write for longer if it has an idempotency key and the condition `*`.
    ///
    /// Such a condition can hold again, and unlike an ETag it does not tell how far back an earlier attempt would be. Not
    /// for keys with a replica of release 0.2.0, which would count the write twice.
    pub fn pin_name(&mut self) {
        self.pins_name = self.change.earlier != Earlier::None && !matches!(self.change.condition, Condition::OneOf(_));
    }

    /// Has proposals carry this time, and the expiry time of a named write. Shortcuts need it, because their ballots do
    /// not show how recent a vote is. Not for keys with a replica of release 0.2.0, which would drop both.
    pub fn set_time(&mut self, micros: u64) {
        self.time = Some(micros);
    }

    /// When the value of the applied attempt expires, if it has a TTL and that is remembered.
    #[must_use]
    pub fn expires_at(&self) -> Option<u64> {
        self.history_of(self.latest.as_ref()?, 0).find(self.change.id.0)?.verdict.expires_at
    }

    /// What the replicas must keep in memory, once the write is done.
    pub fn take_news(&mut self) -> Option<News> {
        self.news.take().filter(|_| self.kept.is_some())
    }

    fn history_of(&self, proposal: &Proposal, now_micros: u64) -> History {
        let mut history = History::of(proposal, self.ballot.proposer);
        history.age(seconds(now_micros));
        history
    }

    /// Whether the write may have taken place, or come to, should it be given up now.
    #[must_use]
    pub fn may_be_applied(&self) -> bool {
        self.proposed.is_some()
    }

    /// The newest version, on a quorum by now.
    pub fn on_read(&mut self, version: Version, now_micros: u64) -> Step {
        let is_met = self.change.condition.is_met_by(version, now_micros);
        // A half-finished write may extend an expired value and would bring it back, so that refusal needs a vote.
        let has_expired = version.ended_by(now_micros);
        let Some(latest) = self.latest.clone() else {
            return if is_met || has_expired {
                Step::Prepare(self.ballot)
            } else {
                Step::Done(Outcome::NotMet(version))
            };
        };
        if self.is_overtaken(&latest, version) {
            return self.take_long_way();
        }
        let is_forgotten = version.stamp == Stamp::ZERO && self.floor.forgets(self.newest, true);
        if is_forgotten && version.stamp < latest.stamp && latest.stamp <= self.newest.stamp {
            // The others have dropped this tombstone or never got it; the stamp of a conditional delete does not tell which.
            self.latest = None;
            return Step::Write(Record { stamp: self.newest.stamp, content: Content::Tombstone });
        }
        if version.stamp < latest.stamp && !is_forgotten {
            // The read went past the one replica that has the newest record: the next ballot will find it, or its proposal.
            return Step::Pause;
        }
        if self.batch.is_some() {
            return self.propose_batch(latest, version, now_micros);
        }
        let is_decided = latest.outcome_of(self.change.id).is_some();
        if is_met && !is_decided {
            return self.propose(version, now_micros);
        }
        if !is_decided && !self.is_unsettled && !has_expired {
            return Step::Done(Outcome::NotMet(version));
        }
        // An attempt may lie with a minority, or be under way on another node: the refusal holds once it is voted for.
        let mut outcome = if is_decided {
            Proposal { record: None, ..latest }
        } else {
            latest.refusing(self.change.id, version.stamp, version.is_live(now_micros), self.remembered)
        };
        if let Some(at) = self.time {
            self.history_of(&outcome, now_micros).store(&mut outcome, at);
        }
        self.accept(Motion::Settle, outcome)
    }

    /// The newest version of all replicas, read because [`Cas::on_read`] said [`Step::Pause`].
    ///
    /// Votes can outlive their record if several stores are lost or corrupt. Waiting for that record would never end, so
    /// the write continues from what is left.
    pub fn on_read_of_all(&mut self, version: Version, now_micros: u64) -> Step {
        let newest = version.stamp.max(self.newest.stamp);
        if let Some(latest) = self.latest.take_if(|latest| latest.stamp > newest) {
            self.latest = Some(latest.without_writes_after(newest));
        }
        self.on_read(version, now_micros)
    }

    /// A majority promised the ballot.
    pub fn on_prepared(&mut self, granted: Granted, now_micros: u64) -> Step {
        self.newest = granted.newest;
        let latest = granted.accepted.map_or(Proposal::NONE, |accepted| accepted.proposal);
        if latest.stamp > granted.newest.stamp && latest.record.is_some() {
            return self.accept(Motion::Finish, latest);
        }
        if self.batch.is_some() {
            self.latest = Some(latest);
            return Step::Read;
        }
        let is_decided = latest.outcome_of(self.change.id).is_some();
        if !is_decided && (self.may_be_forgotten_by(&latest) || self.may_come_again()) {
            return Step::Done(Outcome::Forgotten);
        }
        // A replica that copied its votes from another may know of a record that it lacks: nothing older is extended.
        let is_behind = latest.stamp > granted.newest.stamp;
        self.latest = Some(latest);
        if is_decided || is_behind || !self.change.condition.is_met_by(granted.newest, now_micros) {
            return Step::Read;
        }
        self.propose(granted.newest, now_micros)
    }

    /// Whether an attempt may have taken place and be none of those remembered any more.
    fn may_be_forgotten_by(&self, latest: &Proposal) -> bool {
        if self.has_outlived {
            return true;
        }
        // An earlier attempt would have got the first stamp after one that it names. Other conditions leave no such trace.
        if let (Earlier::Perhaps, Condition::OneOf(stamps)) = (self.change.earlier, &self.change.condition)
            && !stamps.iter().all(|stamp| latest.remembers_from(next_to(*stamp)))
        {
            return true;
        }
        let first = self.proposed.or((self.change.earlier == Earlier::Unanswered).then_some(1));
        first.is_some_and(|place| place + self.remembered as u64 <= latest.count)
    }

    /// Whether the attempt on another node could take place after whatever is decided here. It may still wait for its turn,
    /// for more writes than are remembered; then only its condition holds it back, and only a stamp never fits again.
    fn may_come_again(&self) -> bool {
        self.change.earlier == Earlier::Unanswered && !matches!(self.change.condition, Condition::OneOf(_))
    }

    /// The stamp that a write on top of this version extends, and the one that it gets.
    fn stamps_after(&self, base: Version, now_micros: u64) -> (Stamp, Stamp) {
        let dead = if base.stamp == Stamp::ZERO { self.origin } else { base.stamp };
        let extended = if base.is_live(now_micros) { base.stamp } else { self.floor.base_of(dead) };
        (extended, if self.tags_stamps { next_in_epoch(extended, self.ballot.epoch) } else { next_to(extended) })
    }

    fn propose(&mut self, base: Version, now_micros: u64) -> Step {
        if self.needs_promise(base, &self.change.content, now_micros) {
            return self.take_long_way();
        }
        let latest = self.latest.take().unwrap_or(Proposal::NONE);
        let (_, stamp) = self.stamps_after(base, now_micros);
        let record = Record { stamp, content: self.change.content.clone() };
        let expires_at = record.version().expires_at;
        let proposal = latest.followed_by(record, self.change.id, base.is_live(now_micros), self.remembered);
        let mut proposal = if self.pins_name { proposal.pinning_last() } else { proposal };
        if let Some(at) = self.time {
            let mut history = self.history_of(&proposal, now_micros);
            if expires_at.is_some() && self.change.earlier != Earlier::None {
                let name = Name { slot: self.change.id.0, sequence: 0 };
                let verdict = Verdict { expires_at, ..Verdict::of(Ending::Replaced, stamp) };
                self.news = history.record(&[(name, verdict)], seconds(at), seconds(now_micros));
            }
            history.store(&mut proposal, at);
        }
        self.accept_own(proposal)
    }

    fn accept_own(&mut self, proposal: Proposal) -> Step {
        self.proposed_before = self.proposed;
        self.proposed.get_or_insert(proposal.count);
        self.is_unsettled = true;
        self.accept(Motion::Own, proposal)
    }

    fn accept(&mut self, motion: Motion, proposal: Proposal) -> Step {
        (self.motion, self.kept) = (motion, None);
        self.latest = Some(proposal.clone());
        Step::Accept(self.shortcut.unwrap_or(self.ballot), proposal)
    }

    /// A majority voted for the proposal: it is chosen.
    pub fn on_accepted(&mut self) -> Step {
        let record = self.latest.as_ref().and_then(|latest| latest.record.clone());
        match (self.motion, record) {
            (Motion::Own | Motion::Finish, Some(record)) => Step::Write(record),
            _ => self.on_written(),
        }
    }

    /// The chosen record is durable on a quorum.
    pub fn on_written(&mut self) -> Step {
        let Some(outcome) = self.outcome() else { return self.retry() };
        let ballot = self.shortcut.unwrap_or(self.ballot);
        self.kept = self.latest.clone().map(|latest| Kept { ballot, proposal: Proposal { record: None, ..latest } });
        Step::Done(outcome)
    }

    /// What became of this operation, as the newest proposal tells it.
    fn outcome(&self) -> Option<Outcome> {
        let latest = self.latest.as_ref()?;
        let decided = match &self.batch {
            Some(batch) => batch.decided_in(latest)?.0,
            None => latest.outcome_of(self.change.id)?,
        };
        let (stamp, replaced) = (decided.stamp, decided.found_value);
        Some(if decided.took_place {
            Outcome::Applied { stamp, replaced }
        } else {
            Outcome::NotMet(Version { stamp, is_value: replaced, expires_at: None })
        })
    }

    /// Somebody prepared a higher ballot.
    pub fn on_outbid(&mut self, promised: Ballot) -> Step {
        self.ballot.round = self.ballot.round.max(promised.round);
        if self.shortcut.is_none() {
            return Step::Pause;
        }
        // The other proposer is most likely long done, so there is no reason to wait.
        let prepare = self.retry();
        if self.is_unsettled || self.batch.is_some() { prepare } else { Step::Read }
    }

    /// Too few replicas took part in a step: over if nothing was proposed, else tried again until it is known.
    pub fn on_failure(&mut self) -> Step {
        if self.may_be_applied() { Step::Pause } else { Step::Done(Outcome::Failed) }
    }

    /// No replica voted for the proposal, nor will one: it is as if it had not been made.
    pub fn on_refused(&mut self) -> Step {
        if self.motion == Motion::Own {
            self.proposed = self.proposed_before;
        }
        self.on_failure()
    }

    /// The ring changed: the next attempt is made under this epoch, with this floor.
    pub fn enter(&mut self, epoch: EpochNumber, floor: Floor) {
        self.ballot.epoch = self.ballot.epoch.max(epoch);
        self.has_outlived |= floor.in_force > self.floor.in_force && self.is_unsettled;
        self.floor = floor;
    }

    /// The next attempt, after [`Step::Pause`].
    pub fn retry(&mut self) -> Step {
        self.ballot.round = self.ballot.round.saturating_add(1);
        self.take_long_way()
    }
}

/// The stamp right after another: no put can get one in between.
fn next_to(base: Stamp) -> Stamp {
    match (base.rmw.checked_add(1), base.writer.checked_add(1)) {
        (Some(rmw), _) => Stamp { rmw, ..base },
        (None, Some(writer)) => Stamp { writer, rmw: 0, ..base },
        (None, None) => Stamp { time: base.time.saturating_add(1), writer: 0, rmw: 0 },
    }
}

/// The first stamp after another whose `rmw` has the epoch, modulo 4096, in its top 12 bits.
///
/// No put can get a stamp in between, because those have `rmw` 0 and a random writer.
fn next_in_epoch(base: Stamp, epoch: EpochNumber) -> Stamp {
    const COUNTER_BITS: u32 = 20;
    // The first epoch has the tag 0, which gives the stamps of `next_to`.
    let tag = u32::try_from(epoch.0.saturating_sub(1) % (1 << (u32::BITS - COUNTER_BITS))).unwrap_or(0);
    let (first, last) = (tag << COUNTER_BITS | 1, tag << COUNTER_BITS | ((1 << COUNTER_BITS) - 1));
    if base.rmw < last {
        return Stamp { rmw: first.max(base.rmw + 1), ..base };
    }
    Stamp { rmw: first, ..next_to(Stamp { rmw: u32::MAX, ..base }) }
}

#[cfg(test)]
mod tests;
