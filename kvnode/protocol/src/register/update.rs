//! Atomic updates of one key: functions from the key's state to its next state.
//!
//! [`super::cas`] applies all updates that wait for a key in one proposal, and only the last state becomes a record.
//! The states in between share the stamp that the proposal extends and differ in [`UpdateResult::step`]. So each update
//! has a version of its own, while every proposal on one record still gets the same stamp, which tombstone GC relies
//! on.

use super::super::record::{Content, Value};
use super::super::stamp::Stamp;
use super::cas::CasCondition;
use super::retries::IssueTime;

/// Maximum number of updates in one proposal. All their results must fit the key's [history](super::history::KEPT).
pub const MAX_BATCH_UPDATES: usize = 64;

/// An idempotency key. A client that numbers its updates reuses one slot, so it takes one entry of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpdateId {
    /// The hash of the idempotency key text that the client sent.
    pub slot: u128,
    /// The number of the update in its session; 0 without a session.
    pub sequence: u64,
}

/// The change that an update makes to a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UpdateEffect {
    /// Adds to a decimal number. A key without a value counts as 0.
    Increment(i64),
    /// Keeps the value and replaces its expiry time.
    Renew,
    /// Replaces the value and keeps its expiry time.
    Replace(Value),
    /// Puts a value with its own expiry time, or deletes the key.
    Write(Content),
}

/// One atomic update of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AtomicUpdate {
    /// The idempotency key.
    pub name: Option<UpdateId>,
    /// `None` if the update has no name, or came through an older release.
    pub issued: Option<IssueTime>,
    pub condition: Option<CasCondition>,
    pub effect: UpdateEffect,
    /// The expiry time of a renewed value, or of a key that the update creates.
    pub expires_at: Option<u64>,
}

/// The status of a finished update. The numbers are stored and sent to peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum UpdateStatus {
    /// The update was applied to a key without a value.
    Created = 1,
    /// The update was applied to an existing value.
    Replaced = 2,
    /// The condition did not hold.
    NotMet = 3,
    /// There is no value to renew.
    Absent = 4,
    /// The value is not a signed 64-bit decimal number.
    NotANumber = 5,
    /// The result of an increment does not fit in 64 bits.
    Overflow = 6,
    /// It is not known whether an earlier attempt was applied, so this one was not.
    Forgotten = 7,
}

impl UpdateStatus {
    pub(super) const ALL: [Self; 7] =
        [Self::Created, Self::Replaced, Self::NotMet, Self::Absent, Self::NotANumber, Self::Overflow, Self::Forgotten];

    /// Whether the update changed the key.
    #[must_use]
    pub fn is_applied(self) -> bool {
        matches!(self, Self::Created | Self::Replaced)
    }
}

/// The result of an update, which is replayed to retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpdateResult {
    pub ending: UpdateStatus,
    /// With `step`, the version that was written or that caused the refusal; zero for a refusal without a value.
    pub stamp: Stamp,
    /// 0 for a stored record. Otherwise the position of a state between `stamp` and the next record.
    pub step: u8,
    /// The result of an increment.
    pub number: i64,
    /// The expiry time of the written value.
    pub expires_at: Option<u64>,
}

impl UpdateResult {
    /// Builds a result without a number or an expiry time.
    #[must_use]
    pub const fn of(ending: UpdateStatus, stamp: Stamp) -> Self {
        Self { ending, stamp, step: 0, number: 0, expires_at: None }
    }
}

/// The state of a key while a batch is applied to it.
#[derive(Debug)]
pub(super) struct BatchKeyState {
    /// The key's live value, if any. A batch that does not read it starts from an empty one.
    pub(super) value: Option<Value>,
    /// The stamp of the record that was read.
    pub(super) read: Stamp,
    /// The stamp that the proposal extends.
    pub(super) base: Stamp,
    /// How many updates were applied.
    pub(super) steps: u8,
}

impl BatchKeyState {
    /// Applies one update to the key's state, and returns its result. A refused update changes nothing.
    pub(super) fn apply(&mut self, update: &AtomicUpdate) -> UpdateResult {
        match self.next(update) {
            Ok((value, counter)) => {
                let status = if self.value.is_some() { UpdateStatus::Replaced } else { UpdateStatus::Created };
                let expires_at = value.as_ref().and_then(|value| value.expires_at);
                self.value = value;
                self.steps += 1;
                UpdateResult { ending: status, stamp: self.base, step: self.steps, number: counter, expires_at }
            }
            // A refusal names the version that caused it: none, an intermediate state, or the record that was read.
            Err(status) if self.value.is_none() => UpdateResult::of(status, Stamp::ZERO),
            Err(status) if self.steps > 0 => UpdateResult { step: self.steps, ..UpdateResult::of(status, self.base) },
            Err(status) => UpdateResult::of(status, self.read),
        }
    }

    /// Returns the key's next value, which is `None` after a delete, and the new counter, which is 0 unless the update
    /// is an increment. The error is the reason for refusing the update.
    fn next(&self, update: &AtomicUpdate) -> Result<(Option<Value>, i64), UpdateStatus> {
        let current = self.value.as_ref();
        let is_met = match &update.condition {
            None => true,
            Some(CasCondition::Absent) => current.is_none(),
            Some(CasCondition::Present) => current.is_some(),
            // The stamp that was read is current only until an update of this batch has changed the key.
            Some(CasCondition::OneOf(stamps)) => current.is_some() && self.steps == 0 && stamps.contains(&self.read),
        };

        // A replacement or an increment sets the expiry only if it creates the key.
        let kept_expiry = current.map_or(update.expires_at, |value| value.expires_at);
        match (&update.effect, current) {
            (UpdateEffect::Renew, None) => Err(UpdateStatus::Absent),
            _ if !is_met => Err(UpdateStatus::NotMet),
            (UpdateEffect::Renew, Some(value)) => {
                Ok((Some(Value { expires_at: update.expires_at, ..value.clone() }), 0))
            }
            (UpdateEffect::Replace(value), _) => Ok((Some(Value { expires_at: kept_expiry, ..value.clone() }), 0)),
            (UpdateEffect::Write(Content::Value(value)), _) => Ok((Some(value.clone()), 0)),
            (UpdateEffect::Write(Content::Tombstone), _) => Ok((None, 0)),
            (UpdateEffect::Increment(by), _) => {
                let before = current.map_or(Some(0), parse_counter).ok_or(UpdateStatus::NotANumber)?;
                let sum = before.checked_add(*by).ok_or(UpdateStatus::Overflow)?;
                let content_type = current.map_or_else(|| Some("text/plain".into()), |it| it.content_type.clone());
                Ok((Some(Value { bytes: sum.to_string().into(), content_type, expires_at: kept_expiry }), sum))
            }
        }
    }
}

fn parse_counter(value: &Value) -> Option<i64> {
    std::str::from_utf8(value.bytes.trim_ascii()).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(text: &'static str, expires_at: Option<u64>) -> Value {
        Value { bytes: text.into(), content_type: None, expires_at }
    }

    type After = Option<(Vec<u8>, Option<u64>)>;

    fn apply(before: Option<Value>, effect: UpdateEffect) -> (UpdateStatus, After) {
        let mut state = BatchKeyState { value: before, read: Stamp::ZERO, base: Stamp::ZERO, steps: 0 };
        let verdict =
            state.apply(&AtomicUpdate { name: None, issued: None, condition: None, effect, expires_at: Some(9) });
        (verdict.ending, state.value.map(|value| (value.bytes.to_vec(), value.expires_at)))
    }

    #[test]
    fn only_creation_and_renewal_set_the_expiry() {
        let after = |text: &str, expires_at| Some((text.as_bytes().to_vec(), expires_at));
        let replace = || UpdateEffect::Replace(value("new", None));
        assert_eq!(apply(None, UpdateEffect::Increment(-2)), (UpdateStatus::Created, after("-2", Some(9))));
        assert_eq!(
            apply(Some(value(" 7\n", None)), UpdateEffect::Increment(1)),
            (UpdateStatus::Replaced, after("8", None))
        );
        assert_eq!(apply(None, replace()), (UpdateStatus::Created, after("new", Some(9))));
        assert_eq!(apply(Some(value("v", Some(3))), replace()), (UpdateStatus::Replaced, after("new", Some(3))));
        assert_eq!(
            apply(Some(value("v", Some(3))), UpdateEffect::Renew),
            (UpdateStatus::Replaced, after("v", Some(9)))
        );
        assert_eq!(apply(None, UpdateEffect::Renew), (UpdateStatus::Absent, None));
    }

    #[test]
    fn a_refused_increment_changes_nothing() {
        for (text, by, ending) in [
            ("", 1, UpdateStatus::NotANumber),
            ("1.5", 1, UpdateStatus::NotANumber),
            ("9223372036854775808", -1, UpdateStatus::NotANumber),
            ("9223372036854775807", 1, UpdateStatus::Overflow),
            ("-9223372036854775808", -1, UpdateStatus::Overflow),
        ] {
            let unchanged = Some((text.as_bytes().to_vec(), None));
            assert_eq!(apply(Some(value(text, None)), UpdateEffect::Increment(by)), (ending, unchanged));
        }
    }
}
