//! Reads the keys under a prefix as Consul's clients see them.
//!
//! A listing reads its partitions at different times, so it can show a semaphore's holder but miss that holder's own
//! key. The client would then remove the holder. A listing with locks therefore has a second pass, which brings the
//! claimed keys up to date. None of them is then older than any other key, and a busy key never repeats the listing.

use std::collections::HashMap;

use kvnode_runtime::clock;

use super::{Detail, Engine, Safeguard, Snapshot, VisibleKey};
use crate::failure::Failure;
use crate::indexes::Fingerprint;
use crate::limits::{MAX_LISTING_BYTES, MAX_LISTING_KEYS};
use crate::metadata::Lock;
use crate::store::{Entry, Position, Store};

/// The result of the first pass.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) keys: Vec<VisibleKey>,
    /// The ETags of the keys with a claim, including hidden ones.
    pub(super) claimed: HashMap<Vec<u8>, String>,
    /// Whether each common prefix has only its first key here, because there are too many keys.
    is_abridged: bool,
}

/// The pages of a prefix.
pub(super) struct Pages<'a> {
    prefix: &'a [u8],
    with_values: bool,
    /// `None` after the last page.
    position: Option<Position>,
}

impl<'a> Pages<'a> {
    pub(super) fn new(prefix: &'a [u8], with_values: bool) -> Self {
        Self { prefix, with_values, position: Some(Position::default()) }
    }

    /// Returns the entries of the next page, or `None` after the last one.
    pub(super) async fn fetch(&mut self, store: &impl Store) -> Result<Option<Vec<Entry>>, Failure> {
        let Some(position) = self.position.take() else { return Ok(None) };
        let page = store.list(self.prefix, self.with_values, position.clone()).await?;

        self.position = page.next.map(|cursor| Position { cursor: Some(cursor), ..position });
        Ok(Some(page.entries))
    }

    /// Continues after the keys that begin with `group`, which is text.
    fn skip(&mut self, group: &[u8]) {
        if let (Some(position), Some((last, rest))) = (&mut self.position, group.split_last()) {
            *position = Position { start: Some([rest, &[last + 1]].concat()), cursor: None };
        }
    }
}

impl<S: Store> Engine<S> {
    pub(super) async fn read_listing(&self, store: &S, prefix: &[u8], detail: &Detail) -> Result<Snapshot, Failure> {
        let subject = Fingerprint::of([b"prefix", prefix, detail.separator()]);
        let start = self.indexes.lock().begin_listing(subject);

        let mut listing = self.first_pass(store, prefix, detail, |_| {}).await?;
        if !listing.claimed.is_empty() && !listing.is_abridged && !self.skips(Safeguard::RepeatListings) {
            self.second_pass(store, prefix, &mut listing).await?;
        }

        let indexes: Vec<u64> = listing.keys.iter().map(|key| key.index).collect();
        let own = self.indexes.lock().observe_listing(subject, &indexes, start, clock::wall_micros());
        Ok(Snapshot { keys: listing.keys, index: own.index, is_overtaken: own.is_overtaken, ..Snapshot::default() })
    }

    /// Reads all pages once, and shows each entry without a claim to `on_unclaimed`.
    pub(super) async fn first_pass(
        &self,
        store: &S,
        prefix: &[u8],
        detail: &Detail,
        mut on_unclaimed: impl FnMut(&Entry),
    ) -> Result<Listing, Failure> {
        let mut listing = Listing::default();
        let mut pages = Pages::new(prefix, *detail == Detail::Entries);
        loop {
            let start = self.indexes.lock().begin_read();
            let Some(entries) = self.next_page(store, &mut pages).await? else { return Ok(listing) };
            let sessions = self.sessions_of(store, &entries).await?;

            let last_key = entries.last().map(|entry| entry.key.clone()).unwrap_or_default();
            for entry in entries {
                if self.metadata_of(&entry).lock == Lock::Free {
                    on_unclaimed(&entry);
                } else {
                    listing.claimed.insert(entry.key.clone(), entry.etag.clone());
                }
                let Some(state) = self.visible_state_of(store, &entry, &sessions) else { continue };
                match self.index_of(&entry.key, Some((&entry.etag, &state)), entry.stored_index(), start) {
                    Some(index) => listing.keys.push(VisibleKey { key: entry.key, state, index }),
                    None => listing.keys.extend(self.read_key(store, &entry.key).await?.keys),
                }
            }

            listing.keep_within_limits(prefix, detail)?;
            // One visible key is enough to show a common prefix.
            if let Some(group) = listing.keys.last().and_then(|key| detail.group_of(prefix, &key.key))
                && listing.is_abridged
                && last_key.starts_with(group)
            {
                pages.skip(group);
            }
        }
    }

    /// Reads each key again that has changed, if it has a claim or had one.
    async fn second_pass(&self, store: &S, prefix: &[u8], listing: &mut Listing) -> Result<(), Failure> {
        let mut pages = Pages::new(prefix, false);
        while let Some(entries) = self.next_page(store, &mut pages).await? {
            for entry in entries {
                let has_changed = match listing.claimed.get(&entry.key) {
                    Some(etag) => *etag != entry.etag,
                    None => self.metadata_of(&entry).lock != Lock::Free,
                };
                if has_changed {
                    let place = listing.keys.binary_search_by(|key| key.key.cmp(&entry.key));
                    let old = place.map_or_else(|gap| gap..gap, |found| found..found + 1);
                    let new = self.read_key(store, &entry.key).await?.keys;
                    listing.keys.splice(old, new);
                }
            }
        }
        Ok(())
    }

    /// Returns the entries of the next page, without those under `--sessions`.
    async fn next_page(&self, store: &S, pages: &mut Pages<'_>) -> Result<Option<Vec<Entry>>, Failure> {
        let Some(mut entries) = pages.fetch(store).await? else { return Ok(None) };

        if entries.last().is_some_and(|entry| self.sessions.covers(&entry.key)) {
            pages.skip(self.sessions.as_str().as_bytes());
        }
        entries.retain(|entry| !self.sessions.covers(&entry.key));
        Ok(Some(entries))
    }
}

impl Listing {
    fn keep_within_limits(&mut self, prefix: &[u8], detail: &Detail) -> Result<(), Failure> {
        self.is_abridged |= self.keys.len() > MAX_LISTING_KEYS;
        if self.is_abridged {
            self.keys.dedup_by(|key, earlier| {
                detail.group_of(prefix, &earlier.key).is_some_and(|group| key.key.starts_with(group))
            });
        }

        let bytes: usize = self.keys.iter().map(|key| key.key.len() + key.state.value.len()).sum();
        if self.keys.len() > MAX_LISTING_KEYS || bytes > MAX_LISTING_BYTES {
            return Err(Failure::TooLarge(format!(
                "the prefix has over {MAX_LISTING_KEYS} keys or {} MiB; use a longer prefix, or kvctl kv",
                MAX_LISTING_BYTES >> 20
            )));
        }
        Ok(())
    }
}
