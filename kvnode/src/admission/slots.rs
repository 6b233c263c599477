//! A fixed number of long-lived slots, shared between tokens with max-min fairness.
//!
//! One token may take them all. When none is free, a token with fewer takes the newest slot of the token with the most.
//! The caller does the locking and closes displaced occupants.

use std::collections::BTreeMap;

/// A handle for releasing a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SlotHandle {
    account: u64,
    number: u64,
}

/// The occupied slots, by account.
#[derive(Debug)]
pub(crate) struct FairSlots<T> {
    limit: usize,
    count: usize,
    issued: u64,
    by_account: BTreeMap<u64, BTreeMap<u64, T>>,
}

impl<T> FairSlots<T> {
    #[must_use]
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, count: 0, issued: 0, by_account: BTreeMap::new() }
    }

    /// Takes a slot and returns it with the displaced occupant, if any. Returns `None` if the account's share is used
    /// up.
    pub(crate) fn take(&mut self, account: u64, occupant: T) -> Option<(SlotHandle, Option<T>)> {
        let mut displaced = None;
        if self.count >= self.limit {
            let (largest, slots) = self.by_account.iter().max_by_key(|(_, slots)| slots.len())?;
            // With a difference of one the two would displace each other for ever.
            if slots.len() <= self.held_by(account) + 1 {
                return None;
            }
            let (newest, _) = slots.last_key_value()?;
            displaced = self.leave(SlotHandle { account: *largest, number: *newest });
        }

        self.count += 1;
        self.issued += 1;
        self.by_account.entry(account).or_default().insert(self.issued, occupant);
        Some((SlotHandle { account, number: self.issued }, displaced))
    }

    /// Releases a slot and returns its occupant, or `None` if that was already displaced.
    pub(crate) fn leave(&mut self, slot: SlotHandle) -> Option<T> {
        let slots = self.by_account.get_mut(&slot.account)?;
        let occupant = slots.remove(&slot.number)?;
        if slots.is_empty() {
            self.by_account.remove(&slot.account);
        }
        self.count -= 1;
        Some(occupant)
    }

    /// Returns the number of occupied slots.
    #[must_use]
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Returns the number of slots that `account` holds.
    #[must_use]
    pub(crate) fn held_by(&self, account: u64) -> usize {
        self.by_account.get(&account).map_or(0, BTreeMap::len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sole_token_gets_all_slots_and_later_tokens_get_equal_shares() {
        let mut slots = FairSlots::new(100);
        let mut fill = |account| (0..).map_while(|number| slots.take(account, number)).collect::<Vec<_>>();
        let (first, second, third) = (fill(1), fill(2), fill(3));
        assert_eq!([first.len(), second.len(), third.len(), fill(1).len()], [100, 50, 33, 0]);
        assert_eq!(second[0].1, Some(99), "the newest is displaced first");
        assert_eq!((slots.leave(first[99].0), slots.count()), (None, 100));
        assert_eq!((slots.leave(first[0].0), slots.count()), (Some(0), 99));
    }
}
