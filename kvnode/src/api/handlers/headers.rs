//! Validates request headers (RFC 9110 and 9112). A header that changes a request's meaning is honoured or rejected by
//! name, never ignored.
//!
//! This is one pass before any work is done. It skips headers that are handled elsewhere (read conditions, content type
//! and encoding, tokens) and those that only describe the client.

use std::net::IpAddr;

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Version, header};

use super::action::ApiAction;
use crate::api::limits::MAX_HEAD_BYTES;
use crate::api::problem::{
    ApiError, CONDITIONAL_WRITE, EXPECTATION, HEAD_TOO_LARGE, INVALID_HEADER, PRECONDITION_FAILED, UNKNOWN_CODING,
};

/// Identifies a request across systems. It is echoed in the response.
const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// W3C Trace Context. It is echoed in the response.
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
/// The maximum length of an echoed id: several times that of a UUID.
const MAX_REQUEST_ID_BYTES: usize = 128;

/// The client address and correlation ids of a request.
#[derive(Debug, Default)]
pub(super) struct RequestIds {
    pub(super) client: Option<IpAddr>,
    request_id: Option<HeaderValue>,
    traceparent: Option<HeaderValue>,
}

impl RequestIds {
    /// Echoes the ids in the response headers.
    pub(super) fn echo_in(self, headers: &mut HeaderMap) {
        for (name, value) in [(REQUEST_ID, self.request_id), (TRACEPARENT, self.traceparent)] {
            if let Some(value) = value {
                headers.insert(name, value);
            }
        }
    }

    /// Returns the request id and the trace parent, for the log.
    pub(super) fn log_fields(&self) -> [&str; 2] {
        [&self.request_id, &self.traceparent]
            .map(|value| value.as_ref().and_then(|value| value.to_str().ok()).unwrap_or_default())
    }
}

/// Headers that must not be repeated, because two values would be ambiguous.
static SINGLE_VALUE_HEADERS: [HeaderName; 3] = [header::HOST, header::AUTHORIZATION, header::CONTENT_TYPE];

/// Validates the headers. The correlation ids are returned even if the request is refused. `action` is `None` if
/// the method and path match no route.
pub(super) fn validate(parts: &Parts, action: Option<ApiAction>) -> (RequestIds, Result<(), ApiError>) {
    let mut ids = RequestIds::default();
    let mut counts = [0; SINGLE_VALUE_HEADERS.len()];
    let mut outcome = Ok(());
    let mut length = parts.uri.path().len() + parts.uri.query().map_or(0, str::len);

    // The loop continues after the first error, because a later header may hold a correlation id.
    for (name, value) in &parts.headers {
        length += name.as_str().len() + value.len();
        if let Some(single) = SINGLE_VALUE_HEADERS.iter().position(|single| single == name) {
            counts[single] += 1;
        }

        let checked = match *name {
            header::HOST => check_host(value),
            header::TRANSFER_ENCODING => check_transfer_encoding(value),
            header::EXPECT => check_expect(value),
            header::CONTENT_RANGE => check_content_range(action),
            header::CONTENT_ENCODING => check_content_encoding(action, value),
            header::IF_MATCH | header::IF_NONE_MATCH | header::IF_UNMODIFIED_SINCE => {
                check_conditional_header(action, name, value)
            }
            _ => {
                capture_id(&mut ids, name, value);
                Ok(())
            }
        };
        outcome = outcome.and(checked);
    }

    // Only an HTTP/2 request can exceed the limit here, because the HTTP/1.1 parser stops reading at it.
    if length > MAX_HEAD_BYTES {
        outcome = Err(ApiError::new(
            HEAD_TOO_LARGE,
            format!("the path and headers have {length} bytes; the limit is {MAX_HEAD_BYTES}"),
        ));
    }

    (ids, outcome.and(check_header_counts(counts, parts.version)))
}

/// Checks how often each of the [`SINGLE_VALUE_HEADERS`] occurs.
fn check_header_counts(counts: [usize; 3], version: Version) -> Result<(), ApiError> {
    let wrong_count = |name: &HeaderName, count: usize| {
        ApiError::new(INVALID_HEADER, format!("a request must have one {name} header, but this one has {count}"))
    };
    if let Some((name, count)) = SINGLE_VALUE_HEADERS.iter().zip(counts).find(|(_, count)| *count > 1) {
        return Err(wrong_count(name, count));
    }

    // RFC 9112 section 3.2. HTTP/2 uses `:authority` instead, and HTTP/1.0 does not require `Host`.
    let [hosts, ..] = counts;
    if hosts == 0 && version == Version::HTTP_11 {
        return Err(wrong_count(&header::HOST, hosts));
    }
    Ok(())
}

/// Accepts a name or an address with an optional port, or an empty value (RFC 9112 section 3.2).
fn check_host(value: &HeaderValue) -> Result<(), ApiError> {
    let fits = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~%!$&'()*+,;=:[]".contains(byte);
    if value.as_bytes().iter().all(fits) {
        return Ok(());
    }
    Err(ApiError::new(INVALID_HEADER, "the host header is not a valid host name or address with an optional port"))
}

/// Keeps the header if it is a correlation id. An id that is too long or not text is ignored.
fn capture_id(ids: &mut RequestIds, name: &HeaderName, value: &HeaderValue) {
    let slot = match name.as_str() {
        "x-request-id" => &mut ids.request_id,
        "traceparent" => &mut ids.traceparent,
        _ => return,
    };
    if value.len() <= MAX_REQUEST_ID_BYTES && value.to_str().is_ok() {
        *slot = Some(value.clone());
    }
}

/// Accepts only `chunked`. No other transfer coding is decoded, so the value would be stored still encoded.
fn check_transfer_encoding(value: &HeaderValue) -> Result<(), ApiError> {
    if value.as_bytes().trim_ascii().eq_ignore_ascii_case(b"chunked") {
        return Ok(());
    }
    Err(ApiError::new(UNKNOWN_CODING, "the only supported transfer-encoding is chunked")
        .with_hint("to store a compressed value, use the content-encoding header"))
}

fn check_expect(value: &HeaderValue) -> Result<(), ApiError> {
    if value.as_bytes().eq_ignore_ascii_case(b"100-continue") {
        return Ok(());
    }
    Err(ApiError::new(EXPECTATION, "the only supported expectation is 100-continue"))
}

/// Whether the client mishandles an early refusal of `Expect: 100-continue`. Java's HttpClient before release 20 reads
/// the body of such a response twice, and hangs on the second read (JDK-8286171), so it is refused only after its
/// upload. RFC 9110 section 10.1.5 allows using `User-Agent` for such workarounds.
pub(in crate::api) fn hangs_on_early_refusal(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    let release = agent.strip_prefix("Java-http-client/").and_then(|rest| rest.split(['.', '-', '+']).next());
    release.and_then(|release| release.parse::<u32>().ok()).is_some_and(|release| release < 20)
}

/// Rejects `Content-Range` on a write, so that a fragment is not stored as the whole value (RFC 9110 section 14.5).
fn check_content_range(action: Option<ApiAction>) -> Result<(), ApiError> {
    match action {
        Some(ApiAction::Write) => {
            Err(ApiError::new(INVALID_HEADER, "content-range is not supported: a value cannot be written in parts")
                .with_hint("send the whole value; nothing was changed"))
        }
        _ => Ok(()),
    }
}

/// Rejects an encoded batch or admin request, which could not be parsed. A value's encoding is simply stored with it.
fn check_content_encoding(action: Option<ApiAction>, value: &HeaderValue) -> Result<(), ApiError> {
    let is_post = action.is_some_and(ApiAction::is_post);
    if !is_post || value.as_bytes().eq_ignore_ascii_case(b"identity") {
        return Ok(());
    }
    Err(ApiError::new(
        crate::api::problem::UNSUPPORTED_CODING,
        "content-encoding is not supported for this request body",
    ))
}

/// Rejects a condition that the route cannot meet, because only single keys have ETags: any condition on a batch or an
/// admin request, and an `If-Match` with ETags elsewhere.
fn check_conditional_header(action: Option<ApiAction>, name: &HeaderName, value: &HeaderValue) -> Result<(), ApiError> {
    match action {
        Some(action) if action.is_post() => Err(ApiError::new(
            CONDITIONAL_WRITE,
            format!("the header {name} is not allowed here, because the request is not for a single key"),
        )
        .with_hint("put the condition on each operation of the batch; nothing was changed")),
        // The handlers of single keys evaluate conditions themselves, and an unknown route (`None`) is refused anyway.
        Some(ApiAction::Get | ApiAction::Write | ApiAction::Delete) | None => Ok(()),
        Some(_) if name == header::IF_MATCH && value.as_bytes() != b"*" => {
            Err(ApiError::new(PRECONDITION_FAILED, "if-match is not supported here: only keys have ETags"))
        }
        Some(_) => Ok(()),
    }
}
