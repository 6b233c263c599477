//! Writes results in the JSON and the headers that Consul's clients expect. Pure.
//!
//! The proxy does not know when a key was created, so `CreateIndex` equals `ModifyIndex`.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use http_body_util::Full;
use serde::Serialize;
use serde_json::json;

use crate::engine::{Snapshot, Subject, VisibleKey};
use crate::failure::Failure;
use crate::metadata::OCTET_STREAM;
use crate::request::{DATACENTER, Format, Query};
use crate::session::{SessionId, SessionSettings};

pub(crate) type Response = http::Response<Full<Bytes>>;

const NODE_NAME: &str = "kvstore";
/// The index of a response that no query can wait on. Some clients refuse 0.
const FIXED_INDEX: u64 = 1;
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct KeyDocument<'a> {
    lock_index: u64,
    key: Cow<'a, str>,
    flags: u64,
    /// `null` if it is empty.
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<String>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> KeyDocument<'a> {
    fn of(VisibleKey { key, state, index }: &'a VisibleKey) -> Self {
        Self {
            lock_index: state.lock_index,
            key: String::from_utf8_lossy(key),
            flags: state.flags,
            value: (!state.value.is_empty()).then(|| STANDARD.encode(&state.value)),
            session: state.session().map(|id| id.to_string()),
            create_index: *index,
            modify_index: *index,
        }
    }
}

pub(crate) fn read(query: &Query, snapshot: &Snapshot) -> Response {
    let (Subject::Key(name) | Subject::Prefix { prefix: name, .. }) = &query.subject;
    let response = match (&query.format, snapshot.keys.as_slice()) {
        // Consul lists the keys of an empty store as an empty array.
        (Format::Keys { .. }, []) if name.is_empty() => json(&json!([])),
        (_, []) => build(StatusCode::NOT_FOUND, PLAIN_TEXT, Bytes::new()),
        (Format::Raw, [key, ..]) => build(StatusCode::OK, OCTET_STREAM, key.state.value.clone()),
        (Format::Entries, keys) => json(&keys.iter().map(KeyDocument::of).collect::<Vec<_>>()),
        (Format::Keys { separator }, keys) => {
            let shorten = |key| String::from_utf8_lossy(cut_after(separator.as_bytes(), key, name.len()));
            let mut names: Vec<_> = keys.iter().map(|key| shorten(&key.key)).collect();
            names.dedup();
            json(&names)
        }
    };
    with_index(response, snapshot.index)
}

/// Cuts a key after the first separator that begins at `start` or later.
fn cut_after<'a>(separator: &[u8], key: &'a [u8], start: usize) -> &'a [u8] {
    let position = (start..key.len()).find(|position| !separator.is_empty() && key[*position..].starts_with(separator));
    position.map_or(key, |position| &key[..position + separator.len()])
}

/// Lists the session, or nothing if it has ended.
pub(crate) fn session(id: SessionId, settings: Option<SessionSettings>) -> Response {
    let document = |settings: SessionSettings| {
        json!({
            "ID": id.to_string(),
            "Name": settings.name,
            "Node": NODE_NAME,
            "LockDelay": u64::from(settings.lock_delay_millis) * 1_000_000,
            "Behavior": settings.behavior,
            "TTL": settings.ttl_text,
            "NodeChecks": [],
            "ServiceChecks": null,
            "CreateIndex": FIXED_INDEX,
            "ModifyIndex": FIXED_INDEX,
        })
    };
    with_index(json(&settings.map(document).as_slice()), FIXED_INDEX)
}

pub(crate) fn session_created(id: SessionId) -> Response {
    json(&json!({ "ID": id.to_string() }))
}

pub(crate) fn session_not_found(id: SessionId) -> Response {
    build(StatusCode::NOT_FOUND, PLAIN_TEXT, format!("Session id '{id}' not found").into())
}

/// The cluster has no leader, but clients wait until this names one.
pub(crate) fn leader() -> Response {
    json(&"127.0.0.1:8300")
}

pub(crate) fn agent() -> Response {
    json(&json!({ "Config": { "NodeName": NODE_NAME, "Datacenter": DATACENTER } }))
}

pub(crate) fn failure(failure: &Failure) -> Response {
    build(failure.status(), PLAIN_TEXT, failure.to_string().into())
}

pub(crate) fn json(body: &impl Serialize) -> Response {
    let body = serde_json::to_vec(body).expect("invariant: responses serialize");
    build(StatusCode::OK, "application/json", body.into())
}

fn build(status: StatusCode, content_type: &'static str, body: Bytes) -> Response {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Go's client needs all three headers, even on a 404.
fn with_index(mut response: Response, index: u64) -> Response {
    let headers = response.headers_mut();
    headers.insert("x-consul-index", index.into());
    headers.insert("x-consul-knownleader", HeaderValue::from_static("true"));
    headers.insert("x-consul-lastcontact", HeaderValue::from_static("0"));
    response
}
