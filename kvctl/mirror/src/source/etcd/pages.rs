//! Chooses the range and the size of each page of a listing of etcd. It is pure.
//!
//! For each page, etcd counts all remaining keys of the requested range, which would make a listing quadratic. So the
//! pager narrows the range to a longer prefix while many keys remain in it, and widens it again when it is exhausted.

const FIRST_PAGE_KEYS: usize = 100;
const MAX_PAGE_KEYS: usize = 4000;
const PAGE_BYTES: usize = 8 << 20;
/// A range is narrowed if it has more pages than this.
const MAX_PAGES_PER_RANGE: usize = 8;

/// Returns the first key after those with `prefix`, or an empty one if there is none.
pub(super) fn end_of(prefix: &[u8]) -> Vec<u8> {
    let Some(last) = prefix.iter().rposition(|byte| *byte != u8::MAX) else { return Vec::new() };
    [&prefix[..last], &[prefix[last] + 1]].concat()
}

pub(super) struct RangePager {
    prefix_length: usize,
    /// The prefix of the current range, which extends that of the listing.
    scope: Vec<u8>,
    /// The first key that has not been listed; `None` at the end.
    start: Option<Vec<u8>>,
    limit: usize,
}

impl RangePager {
    pub(super) fn new(prefix: &[u8]) -> Self {
        let (scope, start) = (prefix.to_vec(), Some(prefix.to_vec()));
        Self { prefix_length: prefix.len(), scope, start, limit: FIRST_PAGE_KEYS }
    }

    /// Returns the start, the end and the limit of the next page.
    pub(super) fn next_request(&self) -> Option<(&[u8], Vec<u8>, usize)> {
        Some((self.start.as_deref()?, end_of(&self.scope), self.limit))
    }

    /// Takes the keys of a page. `count` is the number of keys in its whole range, and `bytes` the size of the response.
    pub(super) fn advance(&mut self, keys: &[&[u8]], has_more: bool, count: usize, bytes: usize) {
        let (true, Some(first), Some(last)) = (has_more, keys.first(), keys.last()) else { return self.widen() };
        self.start = Some([last, &[0][..]].concat());

        if count > MAX_PAGES_PER_RANGE * keys.len() {
            let common = first.iter().zip(*last).take_while(|(left, right)| left == right).count();
            self.scope = last[..common.max(self.scope.len() + 1).min(last.len())].to_vec();
        }
        self.limit = (PAGE_BYTES * keys.len() / bytes.max(1)).clamp(2, MAX_PAGE_KEYS);
    }

    fn widen(&mut self) {
        let end = end_of(&self.scope);
        // A scope that ends in the highest byte has the same end as the next wider one.
        while self.scope.len() > self.prefix_length && end_of(&self.scope) == end {
            self.scope.pop();
        }
        self.start = (end_of(&self.scope) != end).then_some(end);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    /// Lists `keys` as etcd would serve them. Returns the listing, and the number of keys that etcd has counted.
    fn list(keys: &BTreeSet<Vec<u8>>, prefix: &[u8], bytes_per_key: usize) -> (Vec<Vec<u8>>, usize) {
        let (mut pager, mut listed, mut counted) = (RangePager::new(prefix), Vec::new(), 0);
        while let Some((start, end, limit)) = pager.next_request() {
            assert!(end.is_empty() || start < end.as_slice());
            let range = keys.range(start.to_vec()..).take_while(|key| end.is_empty() || **key < end);
            let (count, page) = (range.clone().count(), Vec::from_iter(range.take(limit).map(Vec::as_slice)));
            listed.extend(page.iter().map(|key| key.to_vec()));
            counted += count;
            pager.advance(&page, count > limit, count, page.len() * bytes_per_key);
        }
        (listed, counted)
    }

    #[test]
    fn every_key_with_the_prefix_is_listed_once() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut draw = |length| Vec::from_iter((0..length).map(|_| [0, 1, 254, 255][random.random_range(0..4)]));
            let keys = BTreeSet::from_iter((0..1500).map(|number| draw(1 + number % 8)));
            let prefix = draw(usize::try_from(seed % 3).expect("small"));

            let expected = Vec::from_iter(keys.iter().filter(|key| key.starts_with(&prefix)).cloned());
            assert_eq!(list(&keys, &prefix, PAGE_BYTES / 3).0, expected, "seed {seed}");
        }
    }

    #[test]
    fn ten_times_the_keys_cost_etcd_far_less_than_a_hundred_times_the_counting() {
        let counted = |keys: usize| {
            let keys = BTreeSet::from_iter((0..keys).map(|number| format!("app/users/{number:08}/name").into_bytes()));
            list(&keys, b"", PAGE_BYTES / 20).1
        };
        assert!(counted(100_000) < 15 * counted(10_000), "{} {}", counted(100_000), counted(10_000));
    }
}
