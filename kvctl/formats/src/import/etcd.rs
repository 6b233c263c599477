//! Parses the entries of `etcdctl get -w json`, and refuses an export that lacks keys, values or expiry times.
//!
//! A file may hold several responses: those of different prefixes, or the pages of one.

use super::LeasedKeys;
use super::collector::{EntryCollector, Fields, ImportEntry, decode_base64, take_string};

const LEASED_KEYS: &str = "it has keys with a lease, but not when that ends; leave them out with --leased-keys skip, or \
    make them permanent with --leased-keys keep";

/// Follows the responses of an export of etcd, to find out whether they are complete.
#[derive(Default)]
pub(super) struct EtcdExport {
    entries: u64,
    has_value: bool,
    /// The entries before the current response.
    earlier_entries: u64,
    /// The keys that the last response counted and did not list. The next one may list them.
    keys_left: Option<u64>,
    has_gap: bool,
}

impl EtcdExport {
    /// Parses an entry, which omits an empty value. Returns `None` for a leased key that is skipped.
    pub(super) fn parse_entry(
        &mut self,
        mut fields: Fields,
        collector: &mut EntryCollector<'_>,
    ) -> Result<Option<ImportEntry>, String> {
        self.entries += 1;
        let key = decode_base64("key", &take_string(&mut fields, "key")?.ok_or("the field \"key\" is missing")?)?;
        let value = decode_base64("value", &take_string(&mut fields, "value")?.unwrap_or_default())?;
        self.has_value |= !value.is_empty();

        if fields.get("lease").is_some_and(|lease| lease != 0 && lease != "0") {
            match collector.options.intent.leased_keys {
                Some(LeasedKeys::Skip) => return Ok(None),
                Some(LeasedKeys::Keep) => {}
                None => collector.refuse(LEASED_KEYS.to_owned()),
            }
        }
        Ok(Some(ImportEntry { key, value, ..ImportEntry::default() }))
    }

    pub(super) fn end_response(&mut self, response: &Fields) {
        // etcd's HTTP gateway writes numbers as strings.
        let count = response.get("count").and_then(|count| count.as_u64().or_else(|| count.as_str()?.parse().ok()));
        self.has_gap |= self.keys_left.is_some_and(|keys_left| count != Some(keys_left));

        let listed = self.entries - std::mem::replace(&mut self.earlier_entries, self.entries);
        let keys_left = count.unwrap_or(0).saturating_sub(listed);
        let has_more = keys_left > 0 || response.get("more").is_some_and(|more| more == true);
        self.keys_left = has_more.then_some(keys_left);
    }

    pub(super) fn finish(&self, collector: &mut EntryCollector<'_>) {
        if self.has_gap || self.keys_left.is_some() {
            collector
                .refuse_partial("etcd has more keys than this file, so export them without --limit or --count-only");
        }
        if self.entries > 0 && !self.has_value && !collector.options.intent.allows_empty {
            collector
                .refuse("every value is empty, as with --keys-only; if they really are, add --allow-empty".to_owned());
        }
    }
}
