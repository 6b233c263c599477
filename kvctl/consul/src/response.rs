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

use crate::engine::{Detail, Outcome, Snapshot, Subject, VisibleKey};
use crate::failure::Failure;
use crate::metadata::OCTET_STREAM;
use crate::request::Query;
use crate::rules::{PutAction, Write};
use crate::session::{SessionId, SessionSettings};
use crate::transaction::Step;

pub(crate) type Response = http::Response<Full<Bytes>>;

const NODE_NAME: &str = "kvstore";
/// The index of a response that no query can wait on. Some clients refuse 0.
const FIXED_INDEX: u64 = 1;
const JSON: &str = "application/json";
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
    // Consul lists the keys of an empty store as an empty array.
    let is_root =
        matches!(&query.subject, Subject::Prefix { prefix, detail: Detail::Names { .. } } if prefix.is_empty());
    let response = match snapshot.keys.as_slice() {
        [] if !is_root => build(StatusCode::NOT_FOUND, PLAIN_TEXT, Bytes::new()),
        [key] if query.is_raw => build(StatusCode::OK, OCTET_STREAM, key.state.value.clone()),
        keys => build(StatusCode::OK, JSON, snapshot.json.get_or_init(|| encode_keys(&query.subject, keys)).clone()),
    };
    with_index(response, snapshot.index)
}

fn encode_keys(subject: &Subject, keys: &[VisibleKey]) -> Bytes {
    let Subject::Prefix { prefix, detail: detail @ Detail::Names { .. } } = subject else {
        return encode(&keys.iter().map(KeyDocument::of).collect::<Vec<_>>());
    };
    let names = keys.iter().map(|key| detail.group_of(prefix, &key.key).unwrap_or(&key.key));
    let mut names: Vec<_> = names.map(String::from_utf8_lossy).collect();
    names.dedup();
    encode(&names)
}

pub(crate) fn transaction(key: &[u8], steps: &[Step], outcome: Outcome) -> Response {
    let (status, document) = match outcome {
        Ok(keys) => {
            let results: Vec<_> = keys.iter().map(|key| json!({ "KV": KeyDocument::of(key) })).collect();
            (StatusCode::OK, json!({ "Results": results, "Errors": null }))
        }
        Err(refusal) => {
            let unmet = || format!("key {:?} {}", String::from_utf8_lossy(key), unmet_condition(&steps[refusal.step]));
            let what = refusal.failure.map_or_else(unmet, |failure| failure.to_string());
            (StatusCode::CONFLICT, json!({ "Results": null, "Errors": [{ "OpIndex": refusal.step, "What": what }] }))
        }
    };
    with_index(build(status, JSON, encode(&document)), FIXED_INDEX)
}

fn unmet_condition(step: &Step) -> &'static str {
    match step {
        Step::Write(Write::Put { action: PutAction::Acquire(_), .. }) => "is already held, or is in its lock delay",
        Step::Write(Write::Put { action: PutAction::Release(_), .. }) | Step::CheckSession(_) => {
            "is not held by this session"
        }
        Step::Write(_) | Step::CheckIndex(_) => "has changed: the index is stale",
        Step::Get | Step::GetOrEmpty => "doesn't exist",
        Step::CheckAbsent => "exists",
    }
}

pub(crate) fn redirect(location: &str) -> Response {
    let mut response =
        build(StatusCode::MOVED_PERMANENTLY, PLAIN_TEXT, "the path has an empty segment, . or ..".into());
    response.headers_mut().extend(HeaderValue::from_str(location).map(|location| (header::LOCATION, location)));
    response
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

/// The cluster has no leader, but clients and probes wait until this names one.
pub(crate) fn leader(is_outage: bool) -> Response {
    json(&if is_outage { "" } else { "127.0.0.1:8300" })
}

pub(crate) fn agent(datacenter: &str) -> Response {
    json(&json!({ "Config": { "NodeName": NODE_NAME, "Datacenter": datacenter } }))
}

pub(crate) fn failure(failure: &Failure) -> Response {
    build(failure.status(), PLAIN_TEXT, failure.to_string().into())
}

pub(crate) fn json(body: &impl Serialize) -> Response {
    build(StatusCode::OK, JSON, encode(body))
}

fn encode(body: &impl Serialize) -> Bytes {
    serde_json::to_vec(body).expect("invariant: responses serialize").into()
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
