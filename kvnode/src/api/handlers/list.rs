//! Listings: a page of live keys in byte order across all partitions, with an opaque cursor to the next page.
//!
//! A listing is not a snapshot: keys written between pages may or may not appear. A page ends early when its values
//! exceed a size limit, so it can be shorter than `limit` and still have a `next`. With `form=records` a page includes
//! everything stored with each key, for backup tools, and `lines` writes it in the format of a backup. `shape` reads
//! the parameters `delimiter` and `count`, and `walk` serves them from several pages.

mod lines;
mod shape;
mod walk;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use http::HeaderValue;
use http::request::Parts;
use kvnode_api::headers::{KV_CLUSTER, KV_NEXT};
use protocol::key::Key;
use protocol::record::{Content, Record};
use serde::Serialize;

use self::shape::ListingShape;
use self::walk::WalkResult;
use super::internal_keys::KeyVisibility;
use super::query::{ListParameters, QueryError, encode_cursor};
use super::state::Api;
use super::{media, outcome};
use crate::admission::{AdmissionTicket, RequestCost};
use crate::api::item_json::estimate_item_bytes;
use crate::api::limits::{MAX_ANSWER_VALUE_BYTES, MAX_LIST_KEYS, MAX_RESPONSE_MEMORY_BYTES};
use crate::api::problem::ApiError;
use crate::api::response::{HttpResponse, header_value, json_with_items};
use crate::api::types::{CommonPrefix, ListItem, times};
use crate::api::{KV_EPOCH, key_text};
use crate::metrics::Operation;
use crate::node::operation::ListQuery;
use crate::node::service::NodeService;

/// The query parameter that selects the fields returned for each key.
const FORM: &str = "form";
/// The maximum number of characters of an invalid value that an error quotes.
const MAX_QUOTED_CHARS: usize = 64;
/// The memory reserved per listed key: the longest key from each replica, and escaped twice in the response.
const RESERVED_BYTES_PER_KEY: usize = 16 * Key::MAX_BYTES;
/// The memory reserved per byte of a value, which is held as read, in base64, and as JSON.
const RESERVED_BYTES_PER_VALUE_BYTE: usize = 4;
/// The work of reading one key, in bytes: about its size in a response.
const WORK_PER_KEY: usize = 64;
/// The work of a key that the replicas have only counted.
const WORK_PER_COUNTED_KEY: usize = 4;

/// GET of a page of keys.
#[cfg_attr(test, utoipa::path(get, path = "/v1/kv", operation_id = "listKeys", tag = "data", params(super::openapi::ListKeys, super::openapi::PlusSign), responses(
    (status = 200, description = "One page; follow `next` until it is absent", body = Listing,
     headers(("kv-epoch" = u64, description = "Ring epoch"), ("kv-cluster" = String, description = "Cluster id"),
             ("kv-next" = String, description = "The same as `next`"))),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn list<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    started: Instant,
    ticket: &mut AdmissionTicket,
) -> Result<HttpResponse, ApiError> {
    let (ListingFormat { fields, shape }, requested) = parse_parameters(parts.uri.query())?;
    let visibility = KeyVisibility::of(parts)?;

    // Reporting the size of a value requires reading it.
    let with_values = fields.values || fields.details;
    let query = ListQuery {
        start: Bytes::copy_from_slice(&requested.start),
        end: Bytes::copy_from_slice(&requested.end),
        limit: if shape == ListingShape::Count { MAX_LIST_KEYS } else { requested.limit },
        with_values,
        may_count: false,
        consistency: requested.consistency,
        deadline: started + requested.timeout,
    };
    let is_range_empty = requested.is_empty();
    if is_range_empty {
        let empty = encode_listing(parts, &shape, WalkResult::default(), fields).await;
        return Ok(with_cluster_id(api, empty));
    }

    let max_value_bytes = if with_values { api.shared.limits.max_value_bytes } else { 0 };
    let item_bytes = RESERVED_BYTES_PER_KEY + RESERVED_BYTES_PER_VALUE_BYTE * max_value_bytes;
    // Waiting for admission may take half of the timeout, which leaves the rest for reading.
    let admission_deadline = started + requested.timeout / 2;
    api.shared.reserve(ticket, (query.limit * item_bytes).min(MAX_RESPONSE_MEMORY_BYTES), admission_deadline).await?;
    api.shared.start_operation(ticket, RequestCost::Bulk, started, admission_deadline).await?;

    // The token is charged for the bytes read, because a count, or a listing of sizes or prefixes, reads much more than
    // its response shows.
    let read_bytes = AtomicUsize::new(0);
    let read_visible_page = |query| {
        api.node.list(query).map_ok(|mut page| {
            let bytes: usize = page.items.iter().map(|(_, record)| WORK_PER_KEY + record.value_bytes()).sum();
            let counted_keys = usize::try_from(page.counted.unwrap_or(0)).unwrap_or_default();
            read_bytes.fetch_add(bytes + WORK_PER_COUNTED_KEY * counted_keys, Ordering::Relaxed);
            page.items.retain(|(key, record)| visibility.lists(key.as_bytes(), record.version().expires_at.is_some()));
            page
        })
    };

    let found = match &shape {
        ListingShape::Keys => walk::list_keys(read_visible_page, query).await,
        ListingShape::Delimited(delimiter) => walk::list_with_delimiter(read_visible_page, query, delimiter).await,
        ListingShape::Count => walk::count(read_visible_page, query).await,
    };
    ticket.note_response(read_bytes.load(Ordering::Relaxed));
    let found = found.map_err(|failed| outcome::record_failure(api, Operation::List, &failed))?;

    let epoch = HeaderValue::from(found.epoch);
    let mut response = with_cluster_id(api, encode_listing(parts, &shape, found, fields).await);
    response.headers_mut().insert(KV_EPOCH, epoch);
    Ok(response)
}

/// A listing carries the cluster id, because backups need it and a load balancer may forward only key requests.
fn with_cluster_id<S: NodeService>(api: &Api<S>, mut response: HttpResponse) -> HttpResponse {
    if let Some(id) = api.node.cluster_id() {
        response.headers_mut().insert(KV_CLUSTER, header_value(id.to_string()));
    }
    response
}

/// One page of a listing, in byte order; not a snapshot. All forms have this one type, for generated clients.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Listing {
    /// Only with `count`: the keys that this request counted. Add up the counts of all pages.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    count: Option<u64>,
    /// The live keys, except those under `prefixes`; empty with `count`.
    items: Vec<ListItem>,
    /// Only with `delimiter`: the common prefixes of the keys that have it after the prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    prefixes: Option<Vec<CommonPrefix>>,
    /// Opaque; pass it as `cursor` for the next page. Absent at the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    next: Option<String>,
}

/// Builds the response from as many found items as fit.
async fn encode_listing(parts: &Parts, shape: &ListingShape, found: WalkResult, fields: ItemFields) -> HttpResponse {
    let WalkResult { mut items, mut prefixes, count, next, .. } = found;
    let first_omitted = fit_page(&mut items, fields);
    if let Some(first_omitted) = &first_omitted {
        // The next page starts at the first key that did not fit, and would repeat the prefixes after it.
        prefixes.retain(|prefix| prefix[..] < first_omitted[..]);
    }
    let next = first_omitted.or(next).map(|key| encode_cursor(&key));

    let mut listing = Listing { count: None, items: Vec::new(), prefixes: None, next };
    match shape {
        ListingShape::Keys => {}
        ListingShape::Count => listing.count = Some(count),
        ListingShape::Delimited(_) => listing.prefixes = Some(prefixes.into_iter().map(encode_prefix).collect()),
    }

    let estimated_bytes = items.iter().map(|(key, record)| estimate_item_bytes(key, fields.value_bytes(record))).sum();
    let has_only_records = *shape == ListingShape::Keys && fields.details && fields.values;
    let mut response = if has_only_records && lines::are_accepted(parts) {
        lines::encode(items, estimated_bytes).await
    } else {
        // The items are encoded one by one into the place of the empty `listing.items`.
        let items = items.into_iter().filter_map(move |(key, record)| build_item(&key, record, fields));
        json_with_items(&listing, items, estimated_bytes).await
    };
    response.headers_mut().extend(listing.next.map(|cursor| (KV_NEXT, header_value(cursor))));
    response
}

fn encode_prefix(prefix: Vec<u8>) -> CommonPrefix {
    CommonPrefix { prefix: key_text::encode(&prefix), text: String::from_utf8(prefix).ok() }
}

/// The requested format of a listing's response.
pub(super) struct ListingFormat {
    fields: ItemFields,
    shape: ListingShape,
}

/// Parses the query of a listing into the response format and the key range.
pub(super) fn parse_parameters(query: Option<&str>) -> Result<(ListingFormat, ListParameters), QueryError> {
    let (shape, query) = ListingShape::parse(query.unwrap_or_default())?;
    let (form, query) = ItemFields::parse_form(&query)?;
    let requested = ListParameters::parse(Some(&query))?;
    Ok((ListingFormat { fields: ItemFields { values: form.values || requested.values, ..form }, shape }, requested))
}

/// The fields returned for each key besides its ETag and expiry time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct ItemFields {
    /// The size, content type and content encoding.
    details: bool,
    /// The value, with its content type and content encoding.
    values: bool,
}

impl ItemFields {
    /// The size of the record's value, if the response includes it.
    fn value_bytes(self, record: &Record) -> usize {
        if self.values { record.value_bytes() } else { 0 }
    }

    /// Parses the `form` parameter, and returns the rest of the query string.
    fn parse_form(query: &str) -> Result<(Self, String), QueryError> {
        let mut fields = None;
        let mut others = Vec::new();
        for pair in query.split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if name != FORM {
                others.push(pair);
                continue;
            }
            let form = match value {
                "details" => Self { details: true, values: false },
                "records" => Self { details: true, values: true },
                _ => {
                    let value = value.chars().take(MAX_QUOTED_CHARS).collect();
                    return Err(QueryError::Value { name: FORM, value, expected: "details or records" });
                }
            };
            if fields.replace(form).is_some() {
                return Err(QueryError::Duplicate { name: FORM });
            }
        }
        Ok((fields.unwrap_or_default(), others.join("&")))
    }
}

/// Keeps the records that fit into one response, and returns the first key that does not.
fn fit_page(records: &mut Vec<(Key, Record)>, fields: ItemFields) -> Option<Bytes> {
    let mut value_bytes = 0;
    let fitting = records.iter().take_while(|(_, record)| {
        value_bytes += fields.value_bytes(record);
        value_bytes <= MAX_ANSWER_VALUE_BYTES
    });
    // The first record is kept whatever its size, so that every page makes progress.
    let count = fitting.count().max(1);
    let first_omitted = records.get(count).map(|(key, _)| key.to_bytes());
    records.truncate(count);
    first_omitted
}

/// Returns a listed item and, separately, its value; `None` for a tombstone. If values were requested, the item's
/// `value` is an empty placeholder that is filled when the response is written.
fn build_item(key: &Key, record: Record, fields: ItemFields) -> Option<(ListItem, Bytes)> {
    let Content::Value(value) = record.content else {
        return None;
    };
    let media_type =
        if fields.details || fields.values { value.content_type.as_deref().map(media::split) } else { None };
    let item = ListItem {
        key: key_text::encode(key.as_bytes()),
        text: std::str::from_utf8(key.as_bytes()).ok().map(str::to_owned),
        etag: outcome::format_etag(record.stamp),
        value: fields.values.then(String::new),
        content_type: media_type.map(|(content_type, _)| content_type.to_owned()),
        content_encoding: media_type.and_then(|(_, coding)| coding).map(str::to_owned),
        size: fields.details.then_some(value.bytes.len() as u64),
        expires_at: value.expires_at.and_then(times::moment),
    };
    Some((item, if fields.values { value.bytes } else { Bytes::new() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::item_json::ItemWriter;
    use futures_util::FutureExt as _;
    use protocol::record::Value;
    use protocol::stamp::Stamp;

    #[test]
    fn form_is_parsed_and_other_parameters_are_kept() {
        fn check(query: &str, expected: Result<(bool, bool, &str), &str>) {
            let read = ItemFields::parse_form(query);
            let read = read.as_ref().map(|(fields, others)| (fields.details, fields.values, others.as_str()));
            assert_eq!(read.map_err(ToString::to_string), expected.map_err(str::to_owned), "{query}");
        }
        check("", Ok((false, false, "")));
        check("prefix=form&values=true", Ok((false, false, "prefix=form&values=true")));
        check("prefix=a&form=details&limit=7", Ok((true, false, "prefix=a&limit=7")));
        check("form=records", Ok((true, true, "")));
        check("form=records&form=records", Err("the parameter \"form\" is given more than once"));
        check("form=all", Err("form=\"all\" is not details or records"));
        check("form", Err("form=\"\" is not details or records"));
    }

    #[test]
    fn unknown_parameter_error_lists_all_listing_parameters() {
        let error = parse_parameters(Some("delimeter=/")).err().expect("refused").to_string();
        assert!(["prefix", "delimiter", "count", "form"].iter().all(|name| error.contains(name)), "{error}");
    }

    #[test]
    fn item_has_the_fields_of_the_requested_form() {
        fn check(fields: ItemFields, expected: &str) {
            let content_type = Some("t/x; kv-content-encoding=\"gzip\"".into());
            let value =
                Value { bytes: Bytes::from_static(b"zip"), content_type, expires_at: Some(1_700_000_000_000_042) };
            let record = Record { stamp: Stamp { time: 1, writer: 10, rmw: 0 }, content: Content::Value(value) };
            let key = Key::parse(b"\xff".to_vec()).expect("a key");
            let (item, value) = build_item(&key, record, fields).expect("a value");
            let mut writer = ItemWriter::new(Vec::new(), 0);
            writer.append(item, &value).now_or_never().expect("a short item");
            let start = r#"{"key":"%FF","etag":"\"1-a-0\"""#;
            let end = r#","expires_at":"2023-11-14T22:13:20.000042Z","version":"0000000000000001000000000000000a0000000000"}"#;
            let text = String::from_utf8(writer.text).expect("JSON");
            assert_eq!(text, format!("{start}{expected}{end}"));
        }
        let kind = r#""content_type":"t/x","content_encoding":"gzip""#;
        check(ItemFields::default(), "");
        check(ItemFields { details: true, values: false }, &format!(r#",{kind},"size":3"#));
        check(ItemFields { details: false, values: true }, &format!(r#","value":"emlw",{kind}"#));
        check(ItemFields { details: true, values: true }, &format!(r#","value":"emlw",{kind},"size":3"#));
    }
}
