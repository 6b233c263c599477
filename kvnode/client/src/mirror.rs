//! A local copy of the keys under a prefix, which a watch keeps current.
//!
//! After a `reset` the old copy stays in place until the new one is complete, so readers never see a partial map.
//! Nothing runs in the background: the copy advances while [`Mirror::changed`] is awaited.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::scan::decode_entry;
use super::update::is_temporary;
use super::{Client, Error, Event, Watching};
use crate::clock;

/// The pause before the nodes are tried again when none resumes the watch.
const RETRY_DELAY: Duration = Duration::from_secs(1);

type ValueMap = BTreeMap<Vec<u8>, Bytes>;

/// The keys under a prefix, with their values.
pub struct Mirror {
    watching: Watching,
    maps: MirrorMaps,
}

struct MirrorMaps {
    current: ValueMap,
    /// The replacement map, filled between a watch's `reset` event and the next `complete` event.
    next: Option<ValueMap>,
}

impl Client {
    /// Reads all keys under a prefix, and starts to watch them.
    pub async fn mirror(&self, prefix: &[u8]) -> Result<Mirror, Error> {
        let mut watching = self.watch(prefix, true);
        let mut maps = MirrorMaps { current: ValueMap::new(), next: Some(ValueMap::new()) };
        while !maps.apply(&watching.next_event().await?)? {}
        Ok(Mirror { watching, maps })
    }
}

impl Mirror {
    /// The values by key, as of the last change.
    #[must_use]
    pub fn values(&self) -> &BTreeMap<Vec<u8>, Bytes> {
        &self.maps.current
    }

    /// Waits until the values have changed, also through outages of the cluster. The future may be dropped at any time.
    pub async fn changed(&mut self) -> Result<(), Error> {
        loop {
            match self.watching.next_event().await {
                Ok(event) => {
                    let has_changed = self.maps.apply(&event)?;
                    if has_changed {
                        return Ok(());
                    }
                }
                Err(error) if is_temporary(&error) => clock::sleep(RETRY_DELAY).await,
                Err(error) => return Err(error),
            }
        }
    }
}

impl MirrorMaps {
    /// Applies a watch event, and returns whether the `current` map was updated.
    fn apply(&mut self, event: &Event) -> Result<bool, Error> {
        // Between `Reset` and `Complete`, events fill the replacement map `next`, which readers do not see yet.
        let values = self.next.as_mut().unwrap_or(&mut self.current);
        match event {
            Event::Put(item) => values.extend([decode_entry(item)?]),
            Event::Delete(item) => {
                let (key, _) = decode_entry(item)?;
                values.remove(&key);
            }
            Event::Reset => self.next = Some(ValueMap::new()),
            Event::Complete => {
                let Some(snapshot) = self.next.take() else { return Ok(false) };
                self.current = snapshot;
            }
        }
        Ok(self.next.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_replaces_the_map_only_when_it_is_complete() {
        let item =
            |key| serde_json::from_value(serde_json::json!({"key": key, "etag": "", "value": ""})).expect("JSON");
        let mut maps = MirrorMaps { current: ValueMap::new(), next: None };
        for (event, is_update, keys) in [
            (Event::Put(item("a")), true, "a"),
            (Event::Put(item("b")), true, "ab"),
            (Event::Reset, false, "ab"),
            (Event::Put(item("c")), false, "ab"),
            (Event::Reset, false, "ab"),
            (Event::Put(item("b")), false, "ab"),
            (Event::Complete, true, "b"),
            (Event::Complete, false, "b"),
            (Event::Delete(item("b")), true, ""),
        ] {
            assert_eq!(maps.apply(&event).expect("readable"), is_update, "{event:?}");
            assert_eq!(maps.current.keys().flatten().copied().collect::<Vec<_>>(), keys.as_bytes(), "{event:?}");
        }
    }
}
