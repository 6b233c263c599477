//! Lists a range of keys in byte order, one page at a time.
//!
//! This is not a snapshot: each page is a quorum read at its own time. A key that exists throughout appears in exactly
//! one page.

use std::time::Duration;

use futures_util::future::BoxFuture;
use kvclient::{Client, Error, LinePage, ListQuery, PageAhead};
use kvnode_api::types::ListItem;

use super::{REQUEST_TIMEOUT, RETRY_TIMEOUT, RetryState, is_retryable};
use crate::error::CommandError;

/// Keys requested per page, which is the server's maximum.
const PAGE_SIZE: usize = 1000;

/// The method of the client that reads one page.
type ReadPage<P> = for<'a> fn(&'a Client, &'a ListQuery, &'a mut Option<PageAhead>) -> BoxFuture<'a, Result<P, Error>>;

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
        let page = if self.is_sequential {
            self.read_page(Client::list_ahead).await?
        } else {
            self.read_page(|client, query, _| client.list(query)).await?
        };
        Ok(page.map(|page| {
            self.continue_at(page.next);
            page.items
        }))
    }

    /// Like [`PageCursor::next`], for a query of whole records.
    pub(crate) async fn next_lines(&mut self) -> Result<Option<LinePage>, CommandError> {
        let page = self.read_page(Client::list_lines).await?;
        Ok(page.inspect(|page| self.continue_at(page.next.clone())))
    }

    async fn read_page<P>(&mut self, read: ReadPage<P>) -> Result<Option<P>, CommandError> {
        if self.is_done {
            return Ok(None);
        }

        let mut attempts = RetryState::begin(self.client.clone(), self.retry_timeout);
        let page = loop {
            match read(&attempts.client, &self.query, &mut self.ahead).await {
                Ok(page) => break page,
                // `back_off` sleeps before the next attempt, or returns false if the time for retries is up.
                Err(error) if is_retryable(&error) && attempts.back_off().await => {}
                Err(error) => return Err(error.into()),
            }
        };

        // Only later pages are retried, so that an unreachable cluster is reported at once.
        self.retry_timeout = RETRY_TIMEOUT;
        self.client = attempts.client;
        Ok(Some(page))
    }

    fn continue_at(&mut self, cursor: Option<String>) {
        self.is_done = cursor.is_none();
        self.query.cursor = cursor;
    }
}
