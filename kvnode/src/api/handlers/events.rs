//! Watches: streams the changes under a prefix, or of one key, as server-sent events.
//!
//! Each change is a `put` or `delete` event in the format of a listed key, rendered once for each token. A client
//! resumes on any node by sending an event's `id` as `Last-Event-ID` or `cursor`. [`NodeService`] decides which changes
//! are reported and in what order.
//!
//! `GET /v1/kv-watch` is `GET /v1/kv?watch` for generated clients. OpenAPI needs a path for each operation, and those
//! clients pass on only the data of an event, so there the data repeats the event's name as `type`.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, future, stream};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use protocol::key::Key;
use protocol::watch::WatchCursor;

use super::action::WATCH_PATH;
use super::auth::AccessPolicy;
use super::internal_keys::KeyVisibility;
use super::query::{QueryError, for_each_parameter, invalid_value, key_after_prefix, parse_bytes, parse_flag};
use super::state::Api;
use super::{cursor, media, outcome};
use crate::admission::{AdmissionRefusal, AdmissionTicket};
use crate::api::item_json::{ItemWriter, estimate_item_bytes};
use crate::api::key_text;
use crate::api::limits::MAX_CONNECTION_WATCHES;
use crate::api::problem::{ApiError, NO_RING, NO_RING_HINT, OVERLOADED, QUORUM_UNAVAILABLE};
use crate::api::response::{HttpResponse, ResponseEvents, with_content_type};
use crate::api::session::ConnectionSession;
use crate::api::tokens::{AcceptedTokens, Role, Terms, allows_key};
use crate::api::types::{ListItem, times};
use crate::node::service::NodeService;
use crate::node::watch::{WatchError, WatchNotice, WatchQuery, WatchStart, WatchedChange};

/// The query parameter that turns a listing into a watch.
const WATCH: &str = "watch";
/// The query parameters that a watch accepts.
const PARAMETERS: &[&str] = &[WATCH, "prefix", "key", "cursor", "present"];
/// The header in which a reconnecting browser sends its cursor.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Turns off response buffering in nginx and compatible proxies.
const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
/// The delay before a client reconnects after its stream has ended, in milliseconds.
const RECONNECT_DELAY_MILLIS: u32 = 1000;
/// An event up to this size is copied into one chunk with its id. A larger one stays shared between its watchers.
const MAX_COPIED_EVENT_BYTES: usize = 1024;
/// The limits of a chunk with several events. One such chunk for each watch fits into a connection's unsent bytes.
const MAX_JOINED_TEXTS: usize = 16;
const MAX_JOINED_BYTES: usize = 28 << 10;

/// Whether a listing request has the path or the parameter of a watch.
pub(super) fn is_watch_request(parts: &Parts) -> bool {
    let pairs = parts.uri.query().unwrap_or_default().split('&');
    parts.uri.path() == WATCH_PATH || pairs.into_iter().any(|pair| pair.split('=').next() == Some(WATCH))
}

/// Returns the prefix or key that a request watches.
pub(super) fn watched_prefix(parts: &Parts) -> Result<Bytes, ApiError> {
    Ok(parse_query(parts)?.prefix)
}

/// Reads which keys to watch (all by default) and where to start: at a cursor, with the current values
/// (`WatchStart::Present`, the default), or with future changes only (`WatchStart::Now`).
fn parse_query(parts: &Parts) -> Result<WatchQuery, QueryError> {
    let mut range = None;
    let mut start = WatchStart::Present;
    for_each_parameter(parts.uri.query().unwrap_or_default(), PARAMETERS, |name, value| {
        match name {
            WATCH if !parse_flag(name, value)? => return Err(invalid_value(name, value, "true; omit it to list keys")),
            WATCH => {}
            "prefix" | "key" if range.is_some() => {
                return Err(invalid_value(name, value, "allowed here; give key or prefix, not both"));
            }
            "prefix" | "key" => range = Some(read_range(name, value)?),
            "cursor" => start = WatchStart::Cursor(read_cursor(name, value)?),
            // The only other parameter is `present`, which has no effect with a cursor.
            _ => {
                let wants_current_values = parse_flag(name, value)?;
                if !wants_current_values && !matches!(start, WatchStart::Cursor(_)) {
                    start = WatchStart::Now;
                }
            }
        }
        Ok(())
    })?;
    // The header overrides the query, because a reconnecting browser repeats its original URL.
    if let Some(id) = parts.headers.get(LAST_EVENT_ID).filter(|id| !id.is_empty()) {
        start = WatchStart::Cursor(read_cursor("last-event-id", id.to_str().unwrap_or_default())?);
    }
    let (prefix, end) = range.unwrap_or_default();
    Ok(WatchQuery { prefix, end, start })
}

/// Parses `key` or `prefix` into a half-open key range.
fn read_range(name: &'static str, value: &str) -> Result<(Bytes, Bytes), QueryError> {
    let first = Bytes::from(parse_bytes(name, value)?);
    let end = if name == "key" {
        Key::parse(first.clone()).map_err(|_| invalid_value(name, value, "a key of 1 to 1024 bytes"))?;
        // Appending a zero byte gives the next possible key, so the range holds only this one.
        [&first[..], &[0]].concat()
    } else {
        // If no key sorts after the prefix, the end is empty, which means unbounded.
        key_after_prefix(&first).unwrap_or_default()
    };
    Ok((first, end.into()))
}

fn read_cursor(name: &'static str, value: &str) -> Result<WatchCursor, QueryError> {
    cursor::parse(value).ok_or_else(|| invalid_value(name, value, "the id of an event"))
}

/// Streams the current values and then the changes of a prefix or of one key.
#[cfg_attr(test, utoipa::path(get, path = "/v1/kv-watch", operation_id = "watchKeys", tag = "data",
    params(super::openapi::watch::WatchKeys, super::openapi::PlusSign, super::openapi::watch::Resume), responses(
    (status = 200, description = "Server-sent events, each with this data. The stream ends when the node stops; resume on any node with the last event id",
     body = super::openapi::watch::WatchEvent, content_type = "text/event-stream"),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn watch<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    ticket: AdmissionTicket,
    session: &ConnectionSession,
) -> Result<HttpResponse, ApiError> {
    let query = parse_query(parts)?;
    let visibility = KeyVisibility::of(parts)?;

    let mut response = with_content_type(StatusCode::OK, "text/event-stream", Bytes::new());
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store, no-transform"));
    headers.insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
    if parts.method == Method::HEAD {
        return Ok(response);
    }

    let preamble = render_preamble(&query.start);
    let mut authorization = WatchAuthorization::new(&api.shared.access, &parts.headers, query.prefix.clone());
    let Some(watch_slot) = session.watches.enter(1) else {
        api.shared.metrics.shed(AdmissionRefusal::Watchers.name());
        let detail = format!(
            "this connection already has {MAX_CONNECTION_WATCHES} watches; its other streams are reserved for \
                requests"
        );
        return Err(ApiError::new(OVERLOADED, detail).with_hint("open another connection, or watch a common prefix"));
    };
    let notices = api.node.watch(query, Arc::clone(ticket.account())).await.map_err(|error| match error {
        WatchError::TooMany => api.shared.shed(ticket.account(), AdmissionRefusal::Watchers),
        error => watch_error(&error),
    })?;

    let notices = notices.take_while(move |_| future::ready(authorization.is_still_valid()));
    // A change of a hidden key is sent as a heartbeat, so that the client's cursor moves and the stream is not silent.
    let notices = notices.map(move |notice| match notice {
        WatchNotice::Changed { change, cursor } if !visibility.shows(change.key.as_bytes()) => {
            WatchNotice::Quiet(cursor)
        }
        notice => notice,
    });

    let is_generated_client = parts.uri.path() == WATCH_PATH;
    let texts = notices.then(render_unshared_change).flat_map(move |notice| {
        // The stream owns this guard, so the watch counts against its connection until the stream is dropped.
        let _watch_slot = &watch_slot;
        stream::iter(render_notice(notice, is_generated_client).into_iter().filter(|text| !text.is_empty()))
    });
    let texts = texts.ready_chunks(MAX_JOINED_TEXTS).flat_map(|ready| stream::iter(join_small_texts(ready)));
    response.extensions_mut().insert(ResponseEvents::new(stream::iter([preamble]).chain(texts)));
    Ok(response)
}

/// Joins the texts that are ready together, because each chunk costs both ends more than copying a small event.
fn join_small_texts(texts: Vec<Bytes>) -> Vec<Bytes> {
    let bytes: usize = texts.iter().map(Bytes::len).sum();
    if texts.len() > 1 && bytes <= MAX_JOINED_BYTES { vec![texts.concat().into()] } else { texts }
}

/// Renders the first lines of a stream: the reconnect delay, and an initial id.
fn render_preamble(start: &WatchStart) -> Bytes {
    // A watcher without a cursor has nothing to resume from yet. It gets the id `NOWHERE`, with which an early
    // reconnect starts over with a `reset` event.
    let id = match start {
        WatchStart::Cursor(_) => String::new(),
        _ => format!("id: {}\n", cursor::encode(&WatchCursor::NOWHERE)),
    };
    Bytes::from(format!("retry: {RECONNECT_DELAY_MILLIS}\n{id}\n"))
}

fn watch_error(error: &WatchError) -> ApiError {
    match error {
        WatchError::NoRing => ApiError::new(NO_RING, error.to_string()).with_hint(NO_RING_HINT),
        WatchError::TooMany => ApiError::new(OVERLOADED, error.to_string()),
        WatchError::Unreachable => {
            ApiError::new(QUORUM_UNAVAILABLE, error.to_string()).with_hint("try again later, or on another node")
        }
    }
}

/// Rechecks a watcher's token when the token set is reloaded, and when the token expires.
struct WatchAuthorization {
    access: AccessPolicy,
    /// The watch request's headers, reduced to `Authorization`.
    headers: HeaderMap,
    prefix: Bytes,
    last_checked_tokens: Option<Arc<AcceptedTokens>>,
    /// The token's position in that set.
    position: usize,
    terms: Terms,
    generation: u64,
}

impl WatchAuthorization {
    fn new(access: &AccessPolicy, headers: &HeaderMap, prefix: Bytes) -> Self {
        // A watch lives long, so it keeps only the header that is needed to check its token again.
        let mut token_headers = HeaderMap::new();
        if let Some(token) = headers.get(header::AUTHORIZATION) {
            token_headers.insert(header::AUTHORIZATION, token.clone());
        }
        Self {
            access: access.clone(),
            headers: token_headers,
            prefix,
            last_checked_tokens: None,
            position: 0,
            terms: Terms::default(),
            generation: access.generation(),
        }
    }

    /// Whether the client may still watch. The token is looked up once in each reloaded token set, and its expiry is
    /// kept in `terms` for the calls in between.
    fn is_still_valid(&mut self) -> bool {
        // The generation changes when a CA is no longer trusted, which ends all open connections.
        if self.generation != self.access.generation() {
            return false;
        }

        let tokens = self.access.tokens();
        let is_same_token_set = self.last_checked_tokens.as_ref().map(Arc::as_ptr) == tokens.as_ref().map(Arc::as_ptr);
        if is_same_token_set {
            // An open watch counts as a use of its token.
            if let Some(token) = tokens.as_ref().and_then(|tokens| tokens.all().get(self.position)) {
                token.mark_used();
            }
            return !self.access.is_expired(self.terms);
        }

        // This token set has not been checked yet. The token may be gone from it, or have another prefix or expiry.
        self.last_checked_tokens = tokens;
        let authorized = self.access.authorize(Role::Read, &self.headers, |tokens, position| {
            let token = &tokens.all()[position];
            (self.position, self.terms) = (position, token.terms);
            let grants = token.limiting_grants.as_deref();
            grants.is_none_or(|grants| allows_key(grants, Role::Read, &self.prefix))
        });
        match authorized {
            Ok(Some(is_in_scope)) => is_in_scope,
            // Authentication is off.
            Ok(None) => true,
            Err(_) => false,
        }
    }
}

/// The rendered event of a change. It keeps the change alive until it is sent, and with it the memory reserved for
/// both.
struct RenderedChange(Arc<WatchedChange>);

impl AsRef<[u8]> for RenderedChange {
    fn as_ref(&self) -> &[u8] {
        self.0.text.get_or_init(|| {
            render_change(&self.0, RenderMode::AtOnce).now_or_never().expect("invariant: it does not yield")
        })
    }
}

/// Passes a notice on. If it is a change that no other watcher holds, its event is first rendered and cached in
/// `change.text`, while other requests run. A shared change is rendered later without yielding, because its other
/// watchers would repeat the work meanwhile.
async fn render_unshared_change(notice: WatchNotice) -> WatchNotice {
    if let WatchNotice::Changed { change, .. } = &notice
        && Arc::strong_count(change) == 1
        && change.text.get().is_none()
    {
        let text = render_change(change, RenderMode::Yielding).await;
        change.text.get_or_init(|| text);
    }
    notice
}

/// Renders a notice as two chunks, either of which may be empty: the text for this watcher alone, and then the text
/// that all watchers of a change share. With `has_type`, the event's data repeats its name as `type`.
fn render_notice(notice: WatchNotice, has_type: bool) -> [Bytes; 2] {
    let empty_event = |name: &str| {
        let field = if has_type { type_field(name) } else { String::new() };
        format!("event: {name}\ndata: {{{field}}}\n\n")
    };

    let text = match notice {
        // The id `NOWHERE` causes another reset if the client reconnects before it has received all values.
        WatchNotice::Reset => format!("id: {}\n{}", cursor::encode(&WatchCursor::NOWHERE), empty_event("reset")).into(),
        WatchNotice::Complete => empty_event("complete").into(),
        // A line that starts with a colon is a comment, which serves as a heartbeat.
        WatchNotice::Quiet(None) => Bytes::from_static(b":\n\n"),
        WatchNotice::Quiet(Some(cursor)) => format!(":\nid: {}\n\n", cursor::encode(&cursor)).into(),
        // Clients that do not know this comment take it for a heartbeat.
        WatchNotice::RingChanged(epoch) => format!(": epoch {}\n\n", epoch.0).into(),
        WatchNotice::Changed { change, cursor } => return change_chunks(change, cursor.as_deref(), has_type),
    };

    [text, Bytes::new()]
}

/// Returns the event of a change as two chunks: this watcher's own text, and the text that all watchers share. The own
/// text has the cursor as the event's id and, with `has_type`, the `type` field.
fn change_chunks(change: Arc<WatchedChange>, cursor: Option<&WatchCursor>, has_type: bool) -> [Bytes; 2] {
    let name = event_name(&change);
    let mut own_text = cursor.map(|cursor| format!("id: {}\n", cursor::encode(cursor))).unwrap_or_default();
    let mut shared_text = Bytes::from_owner(RenderedChange(change));

    // The shared text lacks `type`, so its opening moves to the own text, where the field is appended.
    if has_type {
        let opening = format!("event: {name}\ndata: {{");
        shared_text = shared_text.slice(opening.len()..);
        own_text = format!("{own_text}{opening}{},", type_field(name));
    }

    // Joining the chunks copies the shared text, which is only worthwhile for a small event.
    if own_text.is_empty() || shared_text.len() > MAX_COPIED_EVENT_BYTES {
        return [own_text.into(), shared_text];
    }
    [[own_text.as_bytes(), &shared_text].concat().into(), Bytes::new()]
}

fn type_field(name: &str) -> String {
    format!(r#""type":"{name}""#)
}

fn event_name(change: &WatchedChange) -> &'static str {
    if change.value.is_some() { "put" } else { "delete" }
}

/// Whether other tasks may run while a large value is rendered.
#[derive(Clone, Copy)]
enum RenderMode {
    Yielding,
    AtOnce,
}

/// Renders a change as an event without an id.
async fn render_change(change: &WatchedChange, mode: RenderMode) -> Bytes {
    let value = change.value.as_ref();
    let media_type = value.and_then(|value| value.content_type.as_deref()).map(media::split);
    let item = ListItem {
        key: key_text::encode(change.key.as_bytes()),
        text: std::str::from_utf8(change.key.as_bytes()).ok().map(str::to_owned),
        etag: outcome::format_etag(change.seen.stamp),
        // `ItemWriter` fills the empty string with the value.
        value: value.map(|_| String::new()),
        content_type: media_type.map(|(content_type, _)| content_type.to_owned()),
        content_encoding: media_type.and_then(|(_, coding)| coding).map(str::to_owned),
        size: value.map(|value| value.bytes.len() as u64),
        expires_at: change.expires_at.and_then(times::moment),
    };

    let name = event_name(change);
    let value = value.map_or(&[][..], |value| &value.bytes);
    let event = ItemWriter::new(format!("event: {name}\ndata: ").into(), estimate_item_bytes(&change.key, value.len()));
    let mut event = match mode {
        RenderMode::Yielding => event,
        RenderMode::AtOnce => event.without_yields(),
    };
    event.append(item, value).await;
    event.text.extend_from_slice(b"\n\n");
    // Boxing frees the buffer's spare capacity, which the memory budget would not count.
    event.text.into_boxed_slice().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    fn check(query: &str, last_event_id: &str, expected: Result<(&str, &str), &str>) {
        let request = Request::get(format!("/v1/kv?{query}")).header(LAST_EVENT_ID, last_event_id).body(());
        let (parts, ()) = request.expect("a request").into_parts();
        assert!(is_watch_request(&parts));
        let read = parse_query(&parts).map_err(|error| error.to_string());
        let read = read.map(|query| {
            let start = match query.start {
                WatchStart::Cursor(cursor) => cursor.epoch.to_string(),
                start => format!("{start:?}"),
            };
            (String::from_utf8_lossy(&query.prefix).into_owned(), start)
        });
        let expected = expected.map(|(prefix, start)| (prefix.to_owned(), start.to_owned()));
        assert_eq!(read, expected.map_err(str::to_owned), "{query}");
    }

    #[test]
    fn watch_query_parses_range_and_start_position() {
        let at = |epoch| {
            let epoch = protocol::id::EpochNumber(epoch);
            cursor::encode(&WatchCursor { epoch, ended_by: 0, positions: Vec::new() })
        };
        check("watch", "", Ok(("", "Present")));
        check("watch=true&prefix=a%2F", "", Ok(("a/", "Present")));
        check("prefix=a&watch&present=false", "", Ok(("a", "Now")));
        check(&format!("watch&present=false&cursor={}", at(7)), "", Ok(("", "7")));
        check(&format!("watch&cursor={}", at(7)), &at(8), Ok(("", "8")));
        check("watch&key=a%2Fb", "", Ok(("a/b", "Present")));
        check("watch&key=", "", Err("key=\"\" is not a key of 1 to 1024 bytes"));
        check("watch&prefix=&key=a", "", Err("key=\"a\" is not allowed here; give key or prefix, not both"));
        check("watch", "x", Err("last-event-id=\"x\" is not the id of an event"));
        check("watch=false", "", Err("watch=\"false\" is not true; omit it to list keys"));
        check(
            "watch&limit=7",
            "",
            Err("this request has no parameter \"limit\"; accepted parameters: watch, prefix, key, cursor, present"),
        );
    }

    #[test]
    fn watch_ends_when_token_is_revoked_narrowed_or_expired() {
        use crate::api::tokens::{Entry, Token, Tokens};
        let (token, other) = (Token::from_random(Role::Read, [1; 32]), Token::from_random(Role::Read, [2; 32]));
        let tokens = |limit: &[u8], token: &Token| {
            let line = Entry::limited(Role::Read, "who", limit, token.hash()).line();
            Tokens::parse(&line).expect("valid")
        };
        let access = AccessPolicy::with_tokens(tokens(b"", &token), false);
        let mut headers = HeaderMap::new();
        let bearer = format!("Bearer {}", token.secret_text());
        headers.insert(header::AUTHORIZATION, HeaderValue::from_str(&bearer).expect("a header"));
        let mut permit = WatchAuthorization::new(&access, &headers, Bytes::from_static(b"a/b"));
        let mut with = |tokens| {
            access.replace_tokens(tokens);
            permit.is_still_valid()
        };
        assert!(with(tokens(b"a/", &token)), "its keys are among those of the token");
        assert!(!with(tokens(b"b", &token)), "they are not any more");
        assert!(!with(tokens(b"", &other)), "the token was taken back");
        assert!(with(tokens(b"", &token)));
        access.end_connections();
        assert!(!permit.is_still_valid(), "a CA was removed");
        permit.generation = access.generation();
        permit.terms = Terms::new(Some(1), None);
        assert!(!permit.is_still_valid(), "the token has expired since");
    }
}
