//! Reads the current records of many keys through listings, because batch gets do not return expiry times.
//!
//! Each page starts at the key that is needed next. Keys in byte order therefore share pages, and long ranges between
//! them are skipped. One page is in memory at a time.

use formats::backup::decode_key;
use kvclient::{Client, Form, ListQuery};
use kvnode_api::types::ListItem;

use super::PageCursor;
use super::coverage::{self, KeyAccess};
use crate::error::CommandError;
use crate::exit_code::Exit;

pub(crate) struct RecordLookup {
    client: Client,
    /// A listing must lie within one grant, so its prefix changes with the grant that covers the key.
    query: ListQuery,
    pages: PageCursor,
    /// The start of the range that `page` covers; none before the first request.
    start: Option<Vec<u8>>,
    page: Vec<(Vec<u8>, ListItem)>,
}

impl RecordLookup {
    /// Every key that is looked up must have this prefix.
    pub(crate) fn new(client: Client, prefix: &[u8], form: Form) -> Self {
        let query = ListQuery { prefix: prefix.to_vec(), form: Some(form), ..ListQuery::default() };
        Self { pages: PageCursor::new(client.clone(), query.clone()), client, query, start: None, page: Vec::new() }
    }

    /// Returns a key's current record, if it exists. Fetches a new page unless the one in memory covers the key.
    pub(crate) async fn get(&mut self, key: &[u8]) -> Result<Option<&ListItem>, CommandError> {
        if !key.starts_with(&self.query.prefix) {
            self.fetch_within_grant(key).await?;
        } else if !self.covers(key) {
            match self.fetch(key).await {
                Err(error) if error.exit() == Exit::Credentials => self.fetch_within_grant(key).await?,
                result => result?,
            }
        }

        let Ok(position) = self.page.binary_search_by(|(listed, _)| listed.as_slice().cmp(key)) else {
            return Ok(None);
        };
        let (_, item) = &self.page[position];
        Ok(Some(item))
    }

    async fn fetch_within_grant(&mut self, key: &[u8]) -> Result<(), CommandError> {
        self.query.prefix = coverage::find_prefix(&self.client, key, KeyAccess::Read).await?.to_vec();
        self.pages = PageCursor::new(self.client.clone(), self.query.clone());
        self.fetch(key).await
    }

    /// Fetches a page that starts at `key`.
    async fn fetch(&mut self, key: &[u8]) -> Result<(), CommandError> {
        self.pages.seek(key);
        self.start = Some(key.to_vec());
        self.page = Vec::new();
        // A listing may return empty pages before its end.
        while self.page.is_empty()
            && let Some(items) = self.pages.next().await?
        {
            self.page = items.into_iter().map(|item| (decode_key(&item.key), item)).collect();
        }
        Ok(())
    }

    fn covers(&self, key: &[u8]) -> bool {
        self.start.as_deref().is_some_and(|start| start <= key)
            && (self.pages.is_done || self.page.last().is_some_and(|(last, _)| key <= last.as_slice()))
    }
}
