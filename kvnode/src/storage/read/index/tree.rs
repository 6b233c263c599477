//! A sorted map from key and partition to version that takes about 30 bytes for an entry with a typical key.
//!
//! Entries are packed into blocks of about a KiB, and each stores only the bytes in which its key differs from the one
//! before it. A change rewrites one block, unless a new version fits into the place of the old one. The layout exists
//! only in memory:
//!
//! ```text
//! flags and shared length 2 | suffix length 2 | suffix | partition 2 | time 8 | writer 8 | rmw 4? | expires_at 8?
//! ```

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound::{Included, Unbounded};

use bytes::BufMut;
use protocol::id::PartitionId;
use protocol::record::Version;
use protocol::stamp::Stamp;

/// The size above which a block is split, unless it has fewer than [`MIN_SPLIT_ENTRIES`] entries.
const BLOCK_BYTES: usize = 1024;
const MIN_SPLIT_ENTRIES: usize = 8;
/// A map that is built at once fills its blocks this far, which leaves room for inserts.
const INITIAL_BLOCK_BYTES: usize = BLOCK_BYTES * 3 / 4;
/// Enough for two entries with typical keys.
const TWO_ENTRIES_BYTES: usize = 128;
/// A block's share of the map's nodes, and the allocation of its bound.
const BLOCK_OVERHEAD: usize = 80;

const IS_VALUE: u16 = 1 << 15;
const HAS_RMW: u16 = 1 << 14;
const EXPIRES: u16 = 1 << 13;
const LENGTH_MASK: u16 = EXPIRES - 1;

/// The sort key of an entry.
pub(super) type IndexKey<'a> = (&'a [u8], PartitionId);

#[derive(Default)]
pub(super) struct PackedMap {
    /// Blocks, keyed by a lower bound of their keys. Entries with the same key are in one block.
    blocks: BTreeMap<Box<[u8]>, Box<[u8]>>,
    entries: u64,
    block_bytes: usize,
    bound_bytes: usize,
}

impl PackedMap {
    /// Builds a map without rewriting a block for each entry.
    pub(super) fn from_sorted<'a>(entries: impl Iterator<Item = (IndexKey<'a>, Version)>) -> Self {
        let mut map = Self::default();
        let mut block = Vec::new();
        let mut bound: &[u8] = &[];
        let mut previous: &[u8] = &[];
        for (index_key @ (key, _), version) in entries {
            let mut shared = common_prefix_len(previous, key);
            // Entries with the same key must stay in one block, even if it is full.
            if block.len() >= INITIAL_BLOCK_BYTES && key != previous {
                map.add_block(bound.into(), block[..].into());
                block.clear();
                // The new block's lower bound is the shortest prefix of its first key that sorts after the previous
                // key. That first key is stored in full.
                bound = &key[..=shared];
                shared = 0;
            }
            put_entry(&mut block, shared, index_key, version);
            map.entries += 1;
            previous = key;
        }
        if !block.is_empty() {
            map.add_block(bound.into(), block.into());
        }
        map
    }

    pub(super) fn entries(&self) -> u64 {
        self.entries
    }

    /// Estimates the memory in use, adding an eighth for allocator rounding.
    pub(super) fn bytes(&self) -> usize {
        (self.block_bytes + self.bound_bytes) / 8 * 9 + self.blocks.len() * BLOCK_OVERHEAD
    }

    /// Sets or removes an entry; true if there was one.
    pub(super) fn set(&mut self, index_key: IndexKey<'_>, version: Option<Version>) -> bool {
        let (key, _) = index_key;
        let covering_block = self.blocks.range_mut::<[u8], _>((Unbounded, Included(key))).next_back();
        let Some((bound, block)) = covering_block else {
            // No block covers the key, so a new one gets the lowest possible bound.
            if let Some((block, _)) = rewrite_block(&[], Place::default(), index_key, version) {
                self.entries += 1;
                self.add_block(Box::default(), block);
            }
            return false;
        };

        let place = find_place(block, index_key);
        if version.is_some_and(|version| overwrite_entry(&mut block[place.offset..], index_key, version)) {
            return true;
        }

        // There is no new block if the entry to remove does not exist.
        let Some((rewritten, existed)) = rewrite_block(block, place, index_key, version) else { return false };
        if existed {
            self.entries -= 1;
        }
        if version.is_some() {
            self.entries += 1;
        }
        self.block_bytes = self.block_bytes + rewritten.len() - block.len();
        *block = rewritten;

        if block.is_empty() {
            let bound = bound.clone();
            self.bound_bytes -= bound.len();
            self.blocks.remove(&bound);
        } else if block.len() > BLOCK_BYTES
            && let Some(SplitBlock { left, right_bound, right }) = split_block(block)
        {
            self.block_bytes -= block.len() - left.len();
            *block = left;
            self.add_block(right_bound, right);
        }

        existed
    }

    fn add_block(&mut self, bound: Box<[u8]>, block: Box<[u8]>) {
        self.block_bytes += block.len();
        self.bound_bytes += bound.len();
        self.blocks.insert(bound, block);
    }

    /// Returns a cursor at the first entry at or after the given position.
    pub(super) fn seek(&self, index_key: IndexKey<'_>) -> Cursor<'_> {
        let (key, _) = index_key;
        let covering_block = self.blocks.range::<[u8], _>((Unbounded, Included(key))).next_back();
        let start = covering_block.map_or(Unbounded, |(bound, _)| Included(&**bound));
        let blocks = self.blocks.range::<[u8], _>((start, Unbounded));

        // A new cursor stands before its first entry.
        let mut cursor = Cursor { blocks, reader: BlockReader::new(&[]) };
        cursor.advance();
        while cursor.entry().is_some_and(|(found, _)| found < index_key) {
            cursor.advance();
        }
        cursor
    }
}

/// Walks over entries in order.
pub(super) struct Cursor<'a> {
    blocks: btree_map::Range<'a, Box<[u8]>, Box<[u8]>>,
    reader: BlockReader<'a>,
}

impl Cursor<'_> {
    /// Returns the current entry, or `None` at the end.
    pub(super) fn entry(&self) -> Option<(IndexKey<'_>, Version)> {
        self.reader.entry()
    }

    pub(super) fn advance(&mut self) {
        if self.reader.rest.is_empty()
            && let Some((_, block)) = self.blocks.next()
        {
            self.reader.rest = block;
        }
        self.reader.advance();
    }
}

/// Decodes a block. It starts before the first entry.
struct BlockReader<'a> {
    rest: &'a [u8],
    key: Vec<u8>,
    current: Option<(PartitionId, Version)>,
}

impl<'a> BlockReader<'a> {
    fn new(block: &'a [u8]) -> Self {
        Self { rest: block, key: Vec::with_capacity(64), current: None }
    }

    fn entry(&self) -> Option<(IndexKey<'_>, Version)> {
        self.current.map(|(partition, version)| ((&self.key[..], partition), version))
    }

    fn advance(&mut self) {
        if self.rest.is_empty() {
            self.current = None;
            return;
        }
        let PackedEntry { shared_len, suffix, partition, version } = take_entry(&mut self.rest);
        self.key.truncate(shared_len);
        self.key.extend_from_slice(suffix);
        self.current = Some((partition, version));
    }
}

/// An entry as a block stores it.
struct PackedEntry<'a> {
    /// The length of the prefix that the key shares with the one before it.
    shared_len: usize,
    suffix: &'a [u8],
    partition: PartitionId,
    version: Version,
}

/// Decodes the entry at the start of `rest`, and moves past it.
#[inline(always)]
fn take_entry<'a>(rest: &mut &'a [u8]) -> PackedEntry<'a> {
    let flags_and_length = u16::from_be_bytes(take(rest));
    let suffix_len = usize::from(u16::from_be_bytes(take(rest)));
    let (suffix, after_suffix) = rest.split_at(suffix_len);
    *rest = after_suffix;

    let partition = PartitionId(u16::from_be_bytes(take(rest)));
    let version = take_version(rest, flags_and_length);
    PackedEntry { shared_len: usize::from(flags_and_length & LENGTH_MASK), suffix, partition, version }
}

/// Removes the first bytes of `rest`. The methods of `bytes::Buf` are not inlined, and took a sixth of a count's time.
#[inline(always)]
fn take<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
    let (field, after) = rest.split_first_chunk().expect("invariant: a block has only whole entries");
    *rest = after;
    *field
}

/// Decodes the version at the start of `rest`, and moves past it. `flags` marks which optional fields are stored.
#[inline(always)]
fn take_version(rest: &mut &[u8], flags: u16) -> Version {
    let time = u64::from_be_bytes(take(rest));
    let writer = u64::from_be_bytes(take(rest));
    let rmw = if flags & HAS_RMW == 0 { 0 } else { u32::from_be_bytes(take(rest)) };
    let expires_at = if flags & EXPIRES == 0 { None } else { Some(u64::from_be_bytes(take(rest))) };
    Version { stamp: Stamp { time, writer, rmw }, is_value: flags & IS_VALUE != 0, expires_at }
}

/// Appends an entry whose key starts with `shared` bytes of the one before it.
fn put_entry(out: &mut impl BufMut, shared: usize, (key, partition): IndexKey<'_>, version: Version) {
    let Version { stamp, is_value, expires_at } = version;
    // Keys are far shorter than `LENGTH_MASK`, so a length always fits and leaves the top bits to the flags.
    let length = |bytes: usize| u16::try_from(bytes).unwrap_or(LENGTH_MASK);
    let flag = |is_set: bool, bit: u16| if is_set { bit } else { 0 };
    let flags = flag(is_value, IS_VALUE) | flag(stamp.rmw != 0, HAS_RMW) | flag(expires_at.is_some(), EXPIRES);

    out.put_u16(flags | length(shared));
    out.put_u16(length(key.len() - shared));
    out.put_slice(&key[shared..]);
    out.put_u16(partition.0);
    out.put_u64(stamp.time);
    out.put_u64(stamp.writer);
    if stamp.rmw != 0 {
        out.put_u32(stamp.rmw);
    }
    if let Some(at) = expires_at {
        out.put_u64(at);
    }
}

fn common_prefix_len(first: &[u8], second: &[u8]) -> usize {
    first.iter().zip(second).take_while(|(first, second)| first == second).count()
}

/// Where an entry is in a block, or would be.
#[derive(Clone, Copy, Default)]
struct Place {
    offset: usize,
    /// The length of the prefix that the key shares with the one before that place.
    shared_len: usize,
}

/// Finds the first entry at or after the target. Every write searches a block, so this decodes no keys.
fn find_place(block: &[u8], (key, partition): IndexKey<'_>) -> Place {
    let mut place = Place::default();
    let mut rest = block;
    while !rest.is_empty() {
        let entry = take_entry(&mut rest);
        // An entry that shares more with its predecessor than the target does sorts before the target too.
        if entry.shared_len <= place.shared_len {
            let key_suffix = &key[entry.shared_len..];
            let common_len = common_prefix_len(entry.suffix, key_suffix);
            if (entry.suffix.get(common_len), entry.partition) >= (key_suffix.get(common_len), partition) {
                break;
            }
            place.shared_len = entry.shared_len + common_len;
        }
        place.offset = block.len() - rest.len();
    }
    place
}

/// Replaces the first of `entries`, which [`find_place`] has found, if it is the target and the new version has the same
/// size. Returns whether it did.
fn overwrite_entry(mut entries: &mut [u8], index_key @ (key, partition): IndexKey<'_>, version: Version) -> bool {
    if entries.is_empty() {
        return false;
    }
    let old = take_entry(&mut &*entries);
    let optional_fields = |version: Version| (version.stamp.rmw != 0, version.expires_at.is_some());
    let is_target = old.suffix == &key[old.shared_len..] && old.partition == partition;
    if !is_target || optional_fields(old.version) != optional_fields(version) {
        return false;
    }

    let shared_len = old.shared_len;
    put_entry(&mut entries, shared_len, index_key, version);
    true
}

/// The block with one entry set or removed, and whether it had that entry; none if there is nothing to remove.
fn rewrite_block(
    block: &[u8],
    place: Place,
    index_key: IndexKey<'_>,
    version: Option<Version>,
) -> Option<(Box<[u8]>, bool)> {
    let (target_key, _) = index_key;
    let (unchanged, rest) = block.split_at(place.offset);
    // The entry at the place shares no more with its predecessor than the target does, so the target has that prefix.
    let mut reader = BlockReader::new(rest);
    reader.key.extend_from_slice(&target_key[..place.shared_len]);
    reader.advance();

    let existed = reader.entry().is_some_and(|(found, _)| found == index_key);
    if existed {
        reader.advance();
    }

    let mut reencoded = Vec::with_capacity(TWO_ENTRIES_BYTES);
    match version {
        Some(version) => put_entry(&mut reencoded, place.shared_len, index_key, version),
        None if existed => {}
        None => return None,
    }

    // The next entry is stored relative to its predecessor, which has changed, so it is encoded again.
    if let Some((next, next_version)) = reader.entry() {
        let shared_with_target = common_prefix_len(target_key, next.0);
        // After a removal, the target's two neighbours share only the prefix that both shared with the target.
        let next_prefix_len =
            if version.is_some() { shared_with_target } else { shared_with_target.min(place.shared_len) };
        put_entry(&mut reencoded, next_prefix_len, next, next_version);
    }

    let rewritten = [unchanged, &reencoded[..], reader.rest].concat();
    Some((rewritten.into(), existed))
}

struct SplitBlock {
    left: Box<[u8]>,
    /// Sorts after every key in `left`, and not after any key in `right`.
    right_bound: Box<[u8]>,
    right: Box<[u8]>,
}

/// Splits a block at the first new key past its middle. Returns `None` if there is no such key.
fn split_block(block: &[u8]) -> Option<SplitBlock> {
    let mut reader = BlockReader::new(block);
    let mut previous_key = Vec::new();
    let mut left_entries = 0;
    loop {
        let left_len = block.len() - reader.rest.len();
        reader.advance();
        let (index_key @ (key, _), version) = reader.entry()?;
        let is_past_middle = left_len >= block.len() / 2 && left_entries >= MIN_SPLIT_ENTRIES / 2;
        // Entries with the same key stay in one block.
        if is_past_middle && key != previous_key {
            // A block's first key is stored in full.
            let mut first_entry = Vec::new();
            put_entry(&mut first_entry, 0, index_key, version);
            // The bound is the shortest prefix of this key that sorts after the previous one.
            let bound = &key[..=common_prefix_len(&previous_key, key)];
            let right = [&first_entry[..], reader.rest].concat();
            return Some(SplitBlock { left: block[..left_len].into(), right_bound: bound.into(), right: right.into() });
        }
        previous_key.clone_from(&reader.key);
        left_entries += 1;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(30))]

        #[test]
        fn the_tree_is_a_sorted_map(steps in vec((vec(0u8..3, 1..6), 0u16..2, 0u32..12, 1usize..3), 0..600)) {
            let (mut tree, mut model) = (PackedMap::default(), BTreeMap::<(Vec<u8>, PartitionId), Version>::new());
            for (time, (key, partition, kind, stretch)) in (1..).zip(steps) {
                let (key, partition) = (key.repeat(stretch.pow(7)), PartitionId(partition));
                if time == 300 {
                    tree = PackedMap::from_sorted(model.iter().map(|((key, partition), version)| ((&key[..], *partition), *version)));
                }
                let stamp = Stamp { time, writer: 7, rmw: kind & 1 };
                let version = (kind < 8).then_some(Version { stamp, is_value: kind & 2 == 0, expires_at: (kind & 4 == 0).then_some(time) });
                let before = match version {
                    Some(version) => model.insert((key.clone(), partition), version),
                    None => model.remove(&(key.clone(), partition)),
                };
                prop_assert_eq!(tree.set((&key, partition), version), before.is_some());
            }
            prop_assert_eq!(tree.entries(), model.len() as u64);
            let mut cursor = tree.seek((&[], PartitionId(0)));
            for ((key, partition), version) in &model {
                let (expected, sought) = (Some(((&key[..], *partition), *version)), tree.seek((key, *partition)));
                prop_assert_eq!((cursor.entry(), sought.entry()), (expected, expected));
                cursor.advance();
            }
            prop_assert_eq!(cursor.entry(), None);
            for (key, partition) in model.keys() {
                prop_assert!(tree.set((key, *partition), None));
            }
            prop_assert_eq!(tree.bytes(), 0);
        }
    }
}
