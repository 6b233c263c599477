//! Lists a range of keys up to a limit, and hands each page on as soon as it has arrived.
//!
//! Unlike `bulk::PageCursor` it does not retry, because a person is waiting and has chosen the timeout.

use kvclient::{Client, ListQuery};
use kvnode_api::key_text;
use kvnode_api::types::{CommonPrefix, ListItem};

use crate::error::CommandError;

/// The server's maximum page size for a listing without values.
const PAGE_SIZE: usize = 1000;
const PAGE_SIZE_WITH_VALUES: usize = 100;

/// Lists the range. `query.limit` bounds the whole listing.
pub(crate) async fn run(
    client: &Client,
    mut query: ListQuery,
    mut on_page: impl FnMut(Vec<DelimitedEntry>) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let page_size = if query.values { PAGE_SIZE_WITH_VALUES } else { PAGE_SIZE };
    let mut remaining = query.limit.unwrap_or(usize::MAX);
    let mut ahead = None;
    while remaining > 0 {
        query.limit = Some(remaining.min(page_size));
        let listing = if remaining > page_size { client.list_ahead(&query, &mut ahead) } else { client.list(&query) };
        let page = listing.await?;
        remaining = remaining.saturating_sub(page.items.len());
        on_page(page.items.into_iter().map(DelimitedEntry::Key).collect())?;
        match page.next {
            Some(next) => query.cursor = Some(next),
            None => break,
        }
    }
    Ok(())
}

/// A key, or the common prefix of several.
#[derive(serde::Serialize)]
#[serde(untagged)]
pub(crate) enum DelimitedEntry {
    Key(ListItem),
    Prefix(CommonPrefix),
}

impl DelimitedEntry {
    /// Returns the bytes of the key or prefix, which sort differently from their percent-encoded text.
    fn decoded_key(&self) -> Vec<u8> {
        let encoded = match self {
            Self::Key(item) => &item.key,
            Self::Prefix(common) => &common.prefix,
        };
        key_text::decode(encoded.as_bytes()).unwrap_or_default().into_owned()
    }
}

/// Lists the range with a delimiter, keys and common prefixes in one byte order. `query.limit` counts both.
pub(crate) async fn run_delimited(
    client: &Client,
    mut query: ListQuery,
    delimiter: &[u8],
    mut on_page: impl FnMut(Vec<DelimitedEntry>) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let page_size = if query.values { PAGE_SIZE_WITH_VALUES } else { PAGE_SIZE };
    let mut remaining = query.limit.unwrap_or(usize::MAX);
    while remaining > 0 {
        query.limit = Some(remaining.min(page_size));
        let page = client.list_delimited(&query, delimiter).await?;
        let mut entries: Vec<DelimitedEntry> = page.items.into_iter().map(DelimitedEntry::Key).collect();
        entries.extend(page.prefixes.into_iter().map(DelimitedEntry::Prefix));
        entries.sort_by_cached_key(DelimitedEntry::decoded_key);

        remaining = remaining.saturating_sub(entries.len());
        on_page(entries)?;
        match page.next {
            Some(next) => query.cursor = Some(next),
            None => break,
        }
    }
    Ok(())
}
