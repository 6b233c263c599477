//! Listings beyond one plain page: iteration over a prefix, pages with a delimiter, counting, and the cluster id.
//!
//! None of them is a snapshot.

use bytes::Bytes;
use kvnode_api::value_text;

use super::call::ApiCall;
use super::line_page::bad_page;
use super::{Client, Error, Form, LinePage, ListQuery, PageAhead};
use kvnode_api::headers::KV_CLUSTER;
use kvnode_api::key_text;
use kvnode_api::limits::MAX_LIST_KEYS;
use kvnode_api::types::{CountDocument, DelimitedListDocument, ListItem};

/// The keys under a prefix in byte order, read a page at a time.
pub struct Scan {
    client: Client,
    /// The query for the next page; `None` after the last one.
    query: Option<ListQuery>,
    page: LinePage,
    ahead: Option<PageAhead>,
}

impl Client {
    /// Iterates over the keys under a prefix, with their values.
    #[must_use]
    pub fn scan(&self, prefix: &[u8]) -> Scan {
        // Pages of records may be ten times as long as those with values.
        let (form, limit) = (Some(Form::Records), Some(MAX_LIST_KEYS));
        let query = ListQuery { prefix: prefix.to_vec(), form, limit, ..ListQuery::default() };
        let client = self.listing_history(self.lists_history.unwrap_or(false));
        Scan { client, query: Some(query), page: LinePage::default(), ahead: None }
    }

    /// Lists one page, in which keys with the delimiter after the prefix are grouped into common prefixes.
    pub async fn list_delimited(&self, query: &ListQuery, delimiter: &[u8]) -> Result<DelimitedListDocument, Error> {
        self.send(&self.list_call(query, Some(("delimiter", key_text::encode(delimiter))))).await?.json()
    }

    /// Returns the cluster id, even without a quorum or through a load balancer that forwards only key requests.
    /// Returns `None` if the node has no ring yet.
    pub async fn cluster_id(&self) -> Result<Option<String>, Error> {
        // A listing has the id in a header. This range is empty, so it fits any token's prefix and reads no replica.
        let response = self.send(&ApiCall::read("/v1/kv?prefix=b&end=a")).await?;
        if !response.status.is_success() {
            return Err(response.into_error());
        }
        Ok(response.header(&KV_CLUSTER).map(str::to_owned))
    }

    /// Counts the keys that a query selects. Its `limit`, `values` and `form` are ignored.
    pub async fn count(&self, query: &ListQuery) -> Result<u64, Error> {
        let mut query = ListQuery { limit: None, values: false, form: None, ..query.clone() };
        let mut total = 0;
        loop {
            let call = self.list_call(&query, Some(("count", "true".to_owned())));
            let part: CountDocument = self.send(&call).await?.json()?;
            total += part.count;
            query.cursor = part.next;
            if query.cursor.is_none() {
                return Ok(total);
            }
        }
    }
}

impl Scan {
    /// Returns the next key and value, or `None` at the end. It may be called again after an error.
    pub async fn next_entry(&mut self) -> Result<Option<(Vec<u8>, Bytes)>, Error> {
        loop {
            if let Some(entry) = self.page.take_line(|_, line| decode(&line.key, &line.value))? {
                return entry.map(Some);
            }
            let Some(query) = &self.query else { return Ok(None) };
            self.page = self.client.list_lines(query, &mut self.ahead).await?;
            self.query = self.page.next.take().map(|next| ListQuery { cursor: Some(next), ..query.clone() });
        }
    }
}

/// Decodes the key and value of an item. The value is empty if the item has none.
pub(super) fn decode_entry(item: &ListItem) -> Result<(Vec<u8>, Bytes), Error> {
    decode(&item.key, item.value.as_deref().unwrap_or_default())
}

fn decode(key: &str, value: &str) -> Result<(Vec<u8>, Bytes), Error> {
    let key = key_text::decode(key.as_bytes()).map_err(bad_page)?;
    Ok((key.into_owned(), value_text::decode(value).map_err(bad_page)?.into()))
}
