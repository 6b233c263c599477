//! Lists a range of keys in byte order, one page at a time.
//!
//! This is not a snapshot: each page is a quorum read at its own time. A key that exists throughout appears in exactly
//! one page.

use std::time::Duration;

use kvclient::{Client, ListQuery, PageAhead};
use kvnode_api::types::ListItem;

use super::{REQUEST_TIMEOUT, RETRY_TIMEOUT, RetryState, is_retryable};
use crate::error::CommandError;

/// Keys requested per page, which is the server's maximum.
const PAGE_SIZE: usize = 1000;

/// A cursor over the pages of a key range.
pub(crate) struct PageCursor {
    client: Client,
    /// The query for the next page.
    query: ListQuery,
    /// Whether the last page was returned.
    pub(super) is_done: bool,
    retry_timeout: Duration,
    /// Whether the pages follow each other, so that the next one is worth reading ahead.
    is_sequential: bool,
    ahead: Option<PageAhead>,
}

impl PageCursor {
    /// Starts a listing with the range and form of `query`.
    pub(crate) fn new(client: Client, query: ListQuery) -> Self {
        let query = ListQuery { limit: Some(PAGE_SIZE), timeout: Some(REQUEST_TIMEOUT), ..query };
        Self { client, query, is_done: false, retry_timeout: Duration::ZERO, is_sequential: true, ahead: None }
    }

    /// Makes the next page start at this key.
    pub(super) fn seek(&mut self, key: &[u8]) {
        self.query.start = Some(key.to_vec());
        self.query.cursor = None;
        self.is_done = false;
        self.is_sequential = false;
    }

    /// Returns the next page, which may be empty, or `None` after the last.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<ListItem>>, CommandError> {
        if self.is_done {
            return Ok(None);
        }

        let mut attempts = RetryState::begin(self.client.clone(), self.retry_timeout);
        let page = loop {
            let (client, query) = (&attempts.client, &self.query);
            let listing =
                if self.is_sequential { client.list_ahead(query, &mut self.ahead) } else { client.list(query) };
            match listing.await {
                Ok(page) => break page,
                // `back_off` sleeps before the next attempt, or returns false if the time for retries is up.
                Err(error) if is_retryable(&error) && attempts.back_off().await => {}
                Err(error) => return Err(error.into()),
            }
        };

        // Only later pages are retried, so that an unreachable cluster is reported at once.
        self.retry_timeout = RETRY_TIMEOUT;
        self.client = attempts.client;
        self.is_done = page.next.is_none();
        self.query.cursor = page.next;
        Ok(Some(page.items))
    }
}
