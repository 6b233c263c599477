//! Reduces the events of a watch to the changes that its consumer has not seen.
//!
//! A node may repeat events, and after a `reset` it sends all values and no deletes. The ETag of each existing key is
//! therefore kept: repetitions are dropped, and keys that a snapshot omits become deletes.

use std::collections::BTreeMap;

use kvclient::Event;

/// A put or a delete.
pub(super) struct KeyChange {
    /// Percent-encoded.
    pub(super) key: String,
    /// Empty for a delete that was inferred from a snapshot.
    pub(super) etag: String,
    /// In base64; `None` for a delete.
    pub(super) value: Option<String>,
}

struct KnownKey {
    etag: String,
    /// Whether the key has not been sent since the last reset.
    is_stale: bool,
}

/// The keys as the consumer knows them. The watch must begin with the current values.
pub(super) struct ChangeTracker {
    known: BTreeMap<String, KnownKey>,
    /// Whether new keys belong to a first snapshot that the consumer does not want.
    is_skipping_first_snapshot: bool,
}

impl ChangeTracker {
    pub(super) fn new(changes_only: bool) -> Self {
        Self { known: BTreeMap::new(), is_skipping_first_snapshot: changes_only }
    }

    /// Updates the known keys, and returns the changes that are new to the consumer. A change without a value is a
    /// delete.
    pub(super) fn apply(&mut self, event: &Event) -> Vec<KeyChange> {
        match event {
            Event::Put(item) => {
                let old = self.known.insert(item.key.clone(), KnownKey { etag: item.etag.clone(), is_stale: false });
                let is_change = match old {
                    Some(old) => old.etag != item.etag,
                    None => !self.is_skipping_first_snapshot,
                };
                if !is_change {
                    return Vec::new();
                }
                let value = Some(item.value.clone().unwrap_or_default());
                vec![KeyChange { key: item.key.clone(), etag: item.etag.clone(), value }]
            }
            Event::Delete(item) => match self.known.remove(&item.key) {
                Some(_) => vec![KeyChange { key: item.key.clone(), etag: item.etag.clone(), value: None }],
                None => Vec::new(),
            },
            // A snapshot of all values follows. Each key is stale until the snapshot repeats it.
            Event::Reset => {
                self.known.values_mut().for_each(|known| known.is_stale = true);
                Vec::new()
            }
            // A snapshot has ended. From now on a new key is a change, and a key that it did not repeat was deleted.
            Event::Complete => {
                self.is_skipping_first_snapshot = false;
                let deleted = self.known.extract_if(.., |_, known| known.is_stale);
                deleted.map(|(key, _)| KeyChange { key, etag: String::new(), value: None }).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `+a1` puts the key `a` with the ETag 1, and `-a2` deletes it.
    #[track_caller]
    fn check(changes_only: bool, events: &str, expected: &str) {
        let parse = |word: &str| {
            let item = serde_json::json!({"key": &word[1..2], "etag": &word[2..], "value": ""});
            let item = serde_json::from_value(item).expect("an item");
            match word {
                "reset" => Event::Reset,
                "complete" => Event::Complete,
                _ if word.starts_with('+') => Event::Put(item),
                _ => Event::Delete(item),
            }
        };
        let mut tracker = ChangeTracker::new(changes_only);
        let changes = events.split(' ').flat_map(|word| tracker.apply(&parse(word)));
        let show = |it: KeyChange| format!("{}{}{}", if it.value.is_some() { '+' } else { '-' }, it.key, it.etag);
        assert_eq!(changes.map(show).collect::<Vec<_>>().join(" "), expected);
    }

    #[test]
    fn a_reset_yields_only_the_differences() {
        let events = "+a1 +b1 +c1 complete reset +a1 +b2 +d1 complete";
        check(false, events, "+a1 +b1 +c1 +b2 +d1 -c");
        check(true, events, "+b2 +d1 -c");
    }

    #[test]
    fn an_interrupted_snapshot_deletes_nothing() {
        check(true, "+a1 +b1 complete reset +a1 reset +a1 +b1 complete", "");
        check(true, "+a1 reset +a1 +b1 complete", "");
        check(true, "complete reset +a1 reset complete", "+a1 -a");
    }

    #[test]
    fn repeated_events_are_dropped() {
        check(false, "+a1 +a1 complete -a2 -a2 +a3 reset -a4 complete", "+a1 -a2 +a3 -a4");
    }
}
