//! Lists and watches the keys of a kvstore cluster, which is the target and may be the source too.
//!
//! Listings come from a quorum, and include the saved versions of Terraform states.

use std::time::Duration;

use formats::backup::decode_key;
use futures_util::{StreamExt, stream};
use kvclient::line::Line;
use kvclient::{Client, Event, Form, ListQuery};
use kvnode_api::limits::MAX_LIST_KEYS;
use kvnode_api::types::ListItem;

use super::streams::{ChangeFeed, Listing, Notice, flatten, require_identity, with_probes};
use crate::entry::TargetKey;
use crate::error::Error;

const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Names the side that has failed.
type ToError = fn(&kvclient::Error) -> Error;

pub(crate) async fn identity(client: &Client, to_error: ToError) -> Result<String, Error> {
    let id = client.cluster_id().await.map_err(|error| to_error(&error))?;
    id.map(|id| format!("kvstore {id}")).ok_or_else(|| Error::unavailable("a cluster has no ring yet"))
}

pub(crate) fn list<'a>(client: &Client, prefix: &[u8], to_error: ToError) -> Listing<'a, ListItem> {
    let query = ListQuery {
        prefix: prefix.to_vec(),
        form: Some(Form::Records),
        limit: Some(MAX_LIST_KEYS),
        timeout: Some(PAGE_TIMEOUT),
        ..ListQuery::default()
    };
    let start = (client.listing_history(true), Some(query), None);
    flatten(stream::try_unfold(start, move |(client, query, mut ahead)| async move {
        let Some(query) = query else { return Ok(None) };
        let page = client.list_ahead(&query, &mut ahead).await.map_err(|error| to_error(&error))?;
        let items = Vec::from_iter(page.items.into_iter().map(|item| (decode_key(&item.key), item)));
        let next_query = page.next.map(|cursor| ListQuery { cursor: Some(cursor), ..query });
        Ok(Some((items, (client, next_query, ahead))))
    }))
}

pub(super) fn to_line(item: ListItem) -> Result<Line, Error> {
    Line::of(item).ok_or_else(|| Error::unavailable("a node has listed a key without its value"))
}

pub(crate) fn to_target_key(key: &[u8], mut item: ListItem) -> Result<TargetKey, Error> {
    let etag = std::mem::take(&mut item.etag);
    Ok(TargetKey::new(key, to_line(item)?, etag))
}

/// Opens a watch. A reset ends it, because a pass reads the values that would follow anyway.
async fn watch<'a>(
    client: &Client,
    prefix: &[u8],
    to_error: ToError,
    to_notice: fn(Vec<u8>, Option<ListItem>) -> Result<Notice, Error>,
) -> Result<ChangeFeed<'a>, Error> {
    let with_present = false;
    let mut watching = client.listing_history(true).watch(prefix, with_present);
    watching.start().await.map_err(|error| to_error(&error))?;

    let notices = stream::try_unfold(watching, move |mut watching| async move {
        let notice = loop {
            match watching.next_event().await.map_err(|error| to_error(&error))? {
                Event::Reset => return Err(Error::unavailable("a watch may have missed changes")),
                Event::Complete => {}
                Event::Put(item) => break to_notice(decode_key(&item.key), Some(item))?,
                Event::Delete(item) => break to_notice(decode_key(&item.key), None)?,
            }
        };
        Ok(Some((notice, watching)))
    });
    Ok(notices.boxed_local())
}

pub(super) async fn watch_source<'a>(
    client: &'a Client,
    prefix: &'a [u8],
    expected_identity: &'a str,
) -> Result<ChangeFeed<'a>, Error> {
    let to_notice = |key, item: Option<ListItem>| Ok(Notice::SourceChange(key, item.map(to_line).transpose()?));
    let changes = watch(client, prefix, Error::of_source, to_notice).await?;

    Ok(with_probes(changes, move || async move {
        let first_key = ListQuery { prefix: prefix.to_vec(), limit: Some(1), ..ListQuery::default() };
        client.list(&first_key).await.map_err(|error| Error::of_source(&error))?;
        require_identity(&identity(client, Error::of_source).await?, expected_identity)
    }))
}

pub(crate) async fn watch_target<'a>(client: &Client, prefix: &[u8]) -> Result<ChangeFeed<'a>, Error> {
    watch(client, prefix, Error::of_target, |key, item| Ok(Notice::TargetChange(key, item.map(|item| item.etag)))).await
}
