//! The pending calls of one connection, in a slab that needs no hashing.
//!
//! A call id combines the slot's index (low 32 bits) and generation (high 32 bits). A late reply to a finished call has
//! an old generation and is dropped. The caller supplies the time for deadline checks.

use std::time::Instant;

use crate::peer::ReplySink;

/// A call that awaits its reply.
pub(super) struct PendingCall {
    pub(super) sink: ReplySink,
    pub(super) deadline: Instant,
    pub(super) sent: Instant,
    /// Whether the call counts toward the peer's latency estimate.
    pub(super) samples_latency: bool,
}

#[derive(Default)]
struct CallSlot {
    generation: u32,
    call: Option<PendingCall>,
}

/// Waiting calls by id.
#[derive(Default)]
pub(super) struct PendingCalls {
    slots: Vec<CallSlot>,
    free: Vec<u32>,
}

impl PendingCalls {
    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the id that the next [`PendingCalls::insert`] will use.
    pub(super) fn next_id(&self) -> u64 {
        match self.free.last() {
            Some(index) => pack_id(*index, self.slots[slot_index(*index)].generation),
            None => pack_id(u32::try_from(self.slots.len()).unwrap_or(u32::MAX), 0),
        }
    }

    pub(super) fn insert(&mut self, call: PendingCall) {
        match self.free.pop() {
            Some(index) => self.slots[slot_index(index)].call = Some(call),
            None => self.slots.push(CallSlot { generation: 0, call: Some(call) }),
        }
    }

    /// Removes and returns a call, unless it has already finished.
    pub(super) fn take(&mut self, id: u64) -> Option<PendingCall> {
        let (index, generation) = split_id(id)?;
        let slot = self.slots.get_mut(slot_index(index)).filter(|slot| slot.generation == generation)?;
        let call = slot.call.take()?;
        slot.generation = slot.generation.wrapping_add(1);
        self.free.push(index);
        Some(call)
    }

    /// Takes every call whose deadline has passed.
    pub(super) fn take_expired(&mut self, now: Instant) -> Vec<PendingCall> {
        let expired = |slot: &CallSlot| slot.call.as_ref().is_some_and(|call| call.deadline <= now);
        let ids: Vec<u64> = (0u32..)
            .zip(&self.slots)
            .filter(|(_, slot)| expired(slot))
            .map(|(index, slot)| pack_id(index, slot.generation))
            .collect();
        ids.into_iter().filter_map(|id| self.take(id)).collect()
    }

    /// Takes all calls. Their ids stay invalid afterwards.
    pub(super) fn take_all(&mut self) -> Vec<PendingCall> {
        let ids: Vec<u64> = (0u32..).zip(&self.slots).map(|(index, slot)| pack_id(index, slot.generation)).collect();
        ids.into_iter().filter_map(|id| self.take(id)).collect()
    }
}

fn pack_id(index: u32, generation: u32) -> u64 {
    u64::from(generation) << 32 | u64::from(index)
}

fn split_id(id: u64) -> Option<(u32, u32)> {
    Some((u32::try_from(id & u64::from(u32::MAX)).ok()?, u32::try_from(id >> 32).ok()?))
}

fn slot_index(index: u32) -> usize {
    usize::try_from(index).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::runtime::clock;

    fn call(deadline: Instant) -> PendingCall {
        PendingCall { sink: Box::new(|_| {}), deadline, sent: deadline, samples_latency: false }
    }

    proptest! {
        /// Compares the slab with a plain map: every id finds its own call once, and no id is issued twice.
        #[test]
        fn call_id_resolves_to_its_call_only_once(steps in proptest::collection::vec((0u8..4, any::<u8>()), 1..200)) {
            let start = clock::monotonic_now();
            let at = |step: u8| start + Duration::from_secs(step.into());
            let (mut pending, mut model, mut given) = (PendingCalls::default(), HashMap::new(), Vec::new());
            for (kind, number) in steps {
                match kind {
                    0 | 1 => {
                        let id = pending.next_id();
                        pending.insert(call(at(number)));
                        prop_assert!(!given.contains(&id));
                        given.push(id);
                        model.insert(id, at(number));
                    }
                    2 if !given.is_empty() => {
                        let id = given[usize::from(number) % given.len()];
                        prop_assert_eq!(pending.take(id).map(|call| call.deadline), model.remove(&id));
                    }
                    _ => {
                        let expired = pending.take_expired(at(number)).len();
                        let before = model.len();
                        model.retain(|_, deadline| *deadline > at(number));
                        prop_assert_eq!(expired, before - model.len());
                    }
                }
                prop_assert_eq!(pending.len(), model.len());
            }
            prop_assert_eq!(pending.take_all().len(), model.len());
            prop_assert!(pending.is_empty());
            prop_assert!(given.iter().all(|id| pending.take(*id).is_none()));
        }
    }
}
