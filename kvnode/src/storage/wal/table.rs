//! The rows of one half of the log, in memory.
//!
//! Lookups use a hash table, and `order` serves scans. Rows and short values are copied into an `arena`, so a write
//! allocates nothing. A table only grows: a scan that holds one still finds its rows after they have moved to the
//! engine.

use std::hash::BuildHasher;
use std::ops::Bound;

use bytes::Bytes;
use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashTable};
use parking_lot::{Mutex, RwLock};

use super::arena::{Arena, Span};
use super::entry::{RowChange, length_u32};
use super::order::RowOrder;
use crate::storage::engine::LoggedChange;

/// The longest value that is copied. A longer one is kept as it is, so it must not be a slice of a larger buffer.
pub(in crate::storage) const MAX_COPIED_BYTES: usize = 768;
/// Memory of a row beyond its bytes: its places in the hash table and the order.
const ROW_OVERHEAD_BYTES: usize = 176;
/// A smaller row counts as this much. Flushing it takes about as long, and a store of small rows needs little other
/// memory.
const MIN_ROW_BYTES: usize = 600;

#[derive(Default)]
pub(super) struct WalTable(RwLock<Contents>);

#[derive(Default)]
struct Contents {
    slots: HashTable<Slot>,
    hasher: DefaultHashBuilder,
    values: Values,
    /// The order of the rows. Readers sort it, so it has its own lock.
    order: Mutex<RowOrder>,
    bytes: usize,
}

/// A row's newest change.
struct Slot {
    row: Span,
    /// Kept so that growing the hash table reads no rows.
    hash: u64,
    /// The number of the first entry that changed the row.
    first_entry: u64,
    value: SlotValue,
    /// Arena space for a short value, which later values reuse if they fit.
    value_space: Span,
    /// Bytes of earlier allocations that this row outgrew.
    abandoned_bytes: u32,
}

#[derive(Clone, Copy)]
enum SlotValue {
    Removed,
    /// The length of a value stored in `value_space`.
    Short(u32),
    /// An index into [`Values::long`].
    Long(u32),
}

#[derive(Default)]
struct Values {
    arena: Arena,
    long: Vec<Bytes>,
}

impl Values {
    fn get(&self, slot: &Slot) -> Option<&[u8]> {
        match slot.value {
            SlotValue::Removed => None,
            SlotValue::Short(length) => Some(&self.arena.get(slot.value_space)[..length as usize]),
            SlotValue::Long(at) => Some(&self.long[at as usize]),
        }
    }

    fn owned(&self, slot: &Slot) -> Option<Bytes> {
        match slot.value {
            SlotValue::Long(at) => Some(self.long[at as usize].clone()),
            SlotValue::Removed | SlotValue::Short(_) => self.get(slot).map(Bytes::copy_from_slice),
        }
    }

    /// Replaces a slot's value. A short value is copied into the arena, and a long one is kept in `self.long`. Neither
    /// frees space, so the slot counts what it abandons toward the table's memory.
    fn set(&mut self, slot: &mut Slot, value: Option<Bytes>) {
        // A new long value takes over the element of `self.long` that holds the old one. Any other value leaves that
        // element empty for good.
        if let SlotValue::Long(index) = slot.value {
            let old_value = &mut self.long[index as usize];
            if let Some(long) = value.as_ref().filter(|value| value.len() > MAX_COPIED_BYTES) {
                old_value.clone_from(long);
                return;
            }
            *old_value = Bytes::new();
            slot.abandoned_bytes = slot.abandoned_bytes.saturating_add(length_u32(size_of::<Bytes>()));
        }

        slot.value = match value {
            None => SlotValue::Removed,
            Some(long) if long.len() > MAX_COPIED_BYTES => {
                self.long.push(long);
                SlotValue::Long(length_u32(self.long.len() - 1))
            }
            Some(short) => self.store_short(slot, &short),
        };
    }

    /// Copies a short value into the slot's space in the arena. If it does not fit, the slot gets new space.
    fn store_short(&mut self, slot: &mut Slot, value: &[u8]) -> SlotValue {
        if value.len() <= slot.value_space.len() {
            self.arena.get_mut(slot.value_space)[..value.len()].copy_from_slice(value);
        } else {
            slot.abandoned_bytes = slot.abandoned_bytes.saturating_add(length_u32(slot.value_space.len()));
            slot.value_space = self.arena.push(value);
        }
        SlotValue::Short(length_u32(value.len()))
    }

    fn weight(&self, slot: &Slot) -> usize {
        let long = if let SlotValue::Long(at) = slot.value { self.long[at as usize].len() } else { 0 };
        (slot.row.len() + slot.value_space.len() + slot.abandoned_bytes as usize + long + ROW_OVERHEAD_BYTES)
            .max(MIN_ROW_BYTES)
    }
}

impl Contents {
    fn find(&self, row: &[u8]) -> Option<&Slot> {
        self.slots.find(self.hasher.hash_one(row), |slot| self.values.arena.get(slot.row) == row)
    }

    /// Records a change from the log entry `number`, and updates the estimate of the table's memory.
    fn insert(&mut self, number: u64, (row, value): RowChange) {
        let Self { slots, hasher, values, order, bytes } = self;
        let hash = hasher.hash_one(&row[..]);
        let slot = match slots.entry(hash, |slot| values.arena.get(slot.row) == row, |slot| slot.hash) {
            Entry::Occupied(occupied) => {
                // The slot's memory (its weight) is counted again below, with the new value.
                *bytes -= values.weight(occupied.get());
                occupied.into_mut()
            }
            Entry::Vacant(vacant) => {
                let row = values.arena.push(&row);
                let value_space = Span::default();
                order.get_mut().insert(&values.arena, row);
                let empty =
                    Slot { row, hash, first_entry: number, value: SlotValue::Removed, value_space, abandoned_bytes: 0 };
                vacant.insert(empty).into_mut()
            }
        };
        values.set(slot, value);
        *bytes += values.weight(slot);
    }
}

impl WalTable {
    /// Adds the changes of the entry with this number.
    pub(super) fn insert(&self, number: u64, changes: Vec<RowChange>) {
        let mut contents = self.0.write();
        changes.into_iter().for_each(|change| contents.insert(number, change));
    }

    /// Returns the table's newest change of a row.
    pub(super) fn get(&self, row: &[u8]) -> LoggedChange {
        let contents = self.0.read();
        let Some(slot) = contents.find(row) else { return LoggedChange::Unchanged };
        contents.values.owned(slot).map_or(LoggedChange::Removed, LoggedChange::Replaced)
    }

    /// Returns whether the table has a change of the row. Unless that change is a removal, `look` is called with the
    /// value, which is not copied.
    pub(super) fn peek(&self, row: &[u8], look: &mut dyn FnMut(&[u8])) -> bool {
        let contents = self.0.read();
        let Some(slot) = contents.find(row) else { return false };
        if let Some(value) = contents.values.get(slot) {
            look(value);
        }
        true
    }

    /// Whether an entry up to this number changes the row.
    pub(super) fn is_changed_by(&self, row: &[u8], number: u64) -> bool {
        self.0.read().find(row).is_some_and(|slot| slot.first_entry <= number)
    }

    /// Returns the first row change from a lower bound onward.
    pub(super) fn first(&self, from: Bound<&[u8]>) -> Option<RowChange> {
        self.part(from, 0).0.pop()
    }

    /// Returns the changes from `from` onward, and the memory that they take in the table. It stops after the change
    /// with which that memory reaches `target_bytes`.
    pub(super) fn part(&self, from: Bound<&[u8]>, target_bytes: usize) -> (Vec<RowChange>, usize) {
        let contents = self.0.read();
        let values = &contents.values;
        let mut order = contents.order.lock();

        let mut changes = Vec::new();
        let mut taken_bytes = 0;
        for row in order.starting_at(&values.arena, from) {
            // Every row in the order has a slot, because a table only grows.
            let Some(slot) = contents.find(row) else { continue };
            changes.push((Bytes::copy_from_slice(row), values.owned(slot)));
            taken_bytes += values.weight(slot);
            if taken_bytes >= target_bytes {
                break;
            }
        }
        (changes, taken_bytes)
    }

    /// An upper estimate of the table's memory use; 0 only if it is empty.
    pub(super) fn bytes(&self) -> usize {
        self.0.read().bytes
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]

        #[test]
        fn the_table_is_a_sorted_map(steps in prop::collection::vec((0..900u16, prop::option::of(0..5usize)), 0..2500)) {
            let (table, mut model) = (WalTable::default(), BTreeMap::<Bytes, _>::new());
            let row = |number: u16| Bytes::from(number.to_string());
            for (step, (number, length)) in steps.into_iter().enumerate() {
                let value = length.map(|length| Bytes::from(vec![step.to_le_bytes()[0]; length * MAX_COPIED_BYTES / 2]));
                table.insert(1, vec![(row(number), value.clone())]);
                model.insert(row(number), value);
                if step % 100 == 0 {
                    let expected = model.range(row(number)..).nth(1).map(|(row, _)| row.clone());
                    prop_assert_eq!(table.first(Bound::Excluded(&row(number))).map(|(row, _)| row), expected);
                }
            }
            for row in (0..900).map(row) {
                let mut seen = None;
                let peeked = table.peek(&row, &mut |value| seen = Some(Bytes::copy_from_slice(value))).then_some(seen);
                let got = match table.get(&row) {
                    LoggedChange::Unchanged => None,
                    LoggedChange::Replaced(value) => Some(Some(value)),
                    LoggedChange::Removed => Some(None),
                };
                prop_assert_eq!([got, peeked], [(); 2].map(|()| model.get(&row).cloned()));
                for from in [Bound::Included(&row[..]), Bound::Excluded(&row[..])] {
                    let expected = model.range::<[u8], _>((from, Bound::Unbounded)).next();
                    prop_assert_eq!(table.first(from), expected.map(|(row, value)| (row.clone(), value.clone())));
                }
            }
            prop_assert_eq!(table.part(Bound::Unbounded, usize::MAX), (model.into_iter().collect(), table.bytes()));
        }
    }

    #[test]
    fn overwrite_reuses_its_slot_and_abandoned_slots_count_toward_size() {
        let table = WalTable::default();
        let write = |length| table.insert(1, vec![("row".into(), Some(vec![0; length].into()))]);
        write(700);
        let before = table.bytes();
        (0..=700).for_each(write);
        assert_eq!(table.bytes(), before);
        (701..=710).for_each(write);
        assert!(table.bytes() > before + 7000);
    }
}
