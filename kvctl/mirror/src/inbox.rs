//! Collects the changes of the source and of the target while a follower is writing or making a pass.
//!
//! Only the latest change of each key is kept. If there are too many, they are dropped, and a pass takes their place.

use std::cell::RefCell;
use std::collections::HashMap;

use futures_util::TryStreamExt;
use kvclient::line::Line;
use tokio::sync::Notify;

use crate::error::Error;
use crate::source::{ChangeFeed, Notice};

const MAX_BYTES: usize = 128 << 20;
/// The memory of one change, besides its key and value.
const OVERHEAD_BYTES: usize = 256;

#[derive(Default)]
pub(crate) struct Changes {
    /// `None` is a delete.
    pub(crate) of_source: HashMap<Vec<u8>, Option<Line>>,
    /// The new ETags, most of which come from the follower's own writes.
    pub(crate) of_target: HashMap<Vec<u8>, Option<String>>,
    pub(crate) needs_pass: bool,
    /// When the source last proved to be reachable, in the target's time.
    pub(crate) source_seen_at: Option<u64>,
    /// Why a feed has ended.
    pub(crate) failure: Option<Error>,
    bytes: usize,
}

#[derive(Default)]
pub(crate) struct Inbox {
    changes: RefCell<Changes>,
    arrival: Notify,
}

impl Inbox {
    /// Receives the notices of `feed` until it fails. That failure waits in the inbox, so that it cuts no write short.
    pub(crate) async fn fill(&self, mut feed: ChangeFeed<'_>, now: impl Fn() -> u64) {
        let failure = loop {
            match feed.try_next().await {
                Ok(Some(notice)) => self.add(notice, now()),
                Ok(None) => break Error::unavailable("a watch has ended"),
                Err(error) => break error,
            }
        };
        self.changes.borrow_mut().failure.get_or_insert(failure);
        self.arrival.notify_one();
    }

    fn add(&self, notice: Notice, now: u64) {
        let changes = &mut *self.changes.borrow_mut();
        match notice {
            Notice::Reachable => changes.source_seen_at = Some(now),
            Notice::Unlisted => changes.needs_pass = true,
            Notice::SourceChange(key, line) => {
                changes.bytes += OVERHEAD_BYTES + key.len() + line.as_ref().map_or(0, |line| line.value.len());
                changes.of_source.insert(key, line);
            }
            Notice::TargetChange(key, etag) => {
                changes.bytes += OVERHEAD_BYTES + key.len();
                changes.of_target.insert(key, etag);
            }
        }

        if changes.bytes > MAX_BYTES {
            *changes = Changes { needs_pass: true, failure: changes.failure.take(), ..Changes::default() };
        }
        self.arrival.notify_one();
    }

    pub(crate) fn request_pass(&self) {
        self.add(Notice::Unlisted, 0);
    }

    /// Waits for any notice, and returns all that have arrived.
    pub(crate) async fn take(&self) -> Changes {
        self.arrival.notified().await;
        self.changes.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_change_wins_and_an_overflow_asks_for_a_pass() {
        let inbox = Inbox::default();
        let put = |bytes: usize| {
            let (key, value) = ("a".to_owned(), "A".repeat(bytes));
            let line = Line { key, value, content_type: None, content_encoding: None, expires_at: None };
            inbox.add(Notice::SourceChange(b"a".to_vec(), Some(line)), 0);
        };

        put(4);
        inbox.add(Notice::SourceChange(b"a".to_vec(), None), 0);
        let changes = inbox.changes.take();
        assert_eq!((changes.of_source, changes.needs_pass), (HashMap::from([(b"a".to_vec(), None)]), false));

        (0..2).for_each(|_| put(MAX_BYTES / 2));
        let changes = inbox.changes.take();
        assert!(changes.needs_pass && changes.of_source.is_empty());
    }
}
