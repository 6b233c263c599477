//! Reads request bodies into memory, within size and time limits. Callers reserve the memory first.
//!
//! A body whose announced length is too large is refused before any of it is read. The error is sent at once while the
//! body is drained in the background, so that clients which read the response only after their last byte still see it.

use std::borrow::Cow;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Body;
use serde::de::DeserializeOwned;
use serde_json::{Deserializer, Value};

use super::limits::{BODY_TIMEOUT, Gate, GatePermit, MAX_ADMIN_BYTES, MAX_SMALL_VALUE_BYTES};
use super::problem::{ApiError, BODY_TIMEOUT as TOO_SLOW, INVALID_BODY, TOO_LARGE};
use crate::admission::AdmissionTicket;
use crate::runtime::clock;

/// The most that is drained of a refused body. An accidental upload is usually smaller.
const MAX_DISCARDED_BYTES: usize = 256 * 1024 * 1024;
/// The time limit for draining, in which a slow client sends tens of megabytes. Draining costs a connection but no
/// memory.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(60);

/// A type-erased request body, so that handlers are compiled once for all HTTP versions.
pub(super) type RequestBody<'a> = &'a mut (dyn Body<Data = Bytes, Error = String> + Send + Unpin);

/// A large value together with its memory reservation.
struct ReservedBytes {
    bytes: Bytes,
    _ticket: AdmissionTicket,
    _counted: GatePermit,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Attaches part of the ticket's memory reservation to a large value, because a write to a slow replica can outlive the
/// response to the client.
pub(super) fn attach_reservation(bytes: Bytes, ticket: &mut AdmissionTicket, bodies: &Gate) -> Bytes {
    if bytes.len() <= MAX_SMALL_VALUE_BYTES {
        return bytes;
    }
    Bytes::from_owner(ReservedBytes {
        _ticket: ticket.split_off(bytes.len()),
        // `bodies` only counts the bytes of large values; the ticket enforces the limit.
        _counted: bodies.enter_anyway(bytes.len()),
        bytes,
    })
}

/// Returns an upper bound for the body's length. Fails if the announced length exceeds `max`.
pub(super) fn expected_length(body: RequestBody<'_>, max: usize) -> Result<usize, ApiError> {
    if body.is_end_stream() {
        return Ok(0);
    }
    let hint = body.size_hint();
    if hint.lower() > max as u64 {
        return Err(too_large_error(max, &format!("{} bytes are announced", hint.lower())));
    }
    let announced = hint.upper().and_then(|upper| usize::try_from(upper).ok());
    Ok(announced.unwrap_or(max).min(max))
}

/// Reads a body of at most `max` bytes.
pub(super) async fn read(body: RequestBody<'_>, max: usize) -> Result<Bytes, ApiError> {
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    let expected = expected_length(body, max)?;
    let deadline = clock::monotonic_now() + BODY_TIMEOUT;
    let timed_out = || Err(ApiError::new(TOO_SLOW, format!("the upload took over {} s", BODY_TIMEOUT.as_secs())));
    clock::until(deadline, collect(body, expected, max)).await.unwrap_or_else(timed_out)
}

/// Copies the frames into one buffer, so that a small value does not keep the connection's whole read buffer alive.
async fn collect(body: RequestBody<'_>, expected: usize, max: usize) -> Result<Bytes, ApiError> {
    let mut bytes = BytesMut::with_capacity(expected.min(MAX_SMALL_VALUE_BYTES));
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| ApiError::new(INVALID_BODY, format!("the upload was interrupted: {error}")))?;
        if let Ok(data) = frame.into_data() {
            if bytes.len() + data.len() > max {
                return Err(too_large_error(max, "more were sent"));
            }
            // The buffer grows to the expected length in one step, but never beyond the limit.
            let still_expected = expected.saturating_sub(bytes.len()).max(data.len());
            bytes.reserve(still_expected.min(max - bytes.len()));
            bytes.extend_from_slice(&data);
        }
    }
    Ok(bytes.freeze())
}

/// Drains an unwanted body. Beyond the size or time limit, the client is cut off.
pub(super) async fn discard<B: Body<Data = Bytes> + Unpin>(mut body: B) {
    let mut remaining_bytes = MAX_DISCARDED_BYTES;
    let drain = async {
        while let Some(Ok(frame)) = body.frame().await {
            remaining_bytes = remaining_bytes.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
            if remaining_bytes == 0 {
                return;
            }
        }
    };
    // A timeout does not affect the response.
    let _ended = clock::until(clock::monotonic_now() + DISCARD_TIMEOUT, drain).await;
}

fn too_large_error(max: usize, found: &str) -> ApiError {
    ApiError::new(TOO_LARGE, format!("at most {max} bytes are accepted; {found}"))
}

/// Parses a JSON body. The error gives the line and column.
pub(super) fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(bytes).or_else(|error| {
        let retried = with_plain_integers(bytes).and_then(|plain| serde_json::from_slice(&plain).ok());
        retried.ok_or_else(|| ApiError::new(INVALID_BODY, Cow::Owned(error.to_string())))
    })
}

/// Rewrites `5.0` as `5` in a small document, because JSON Schema counts both as integers. It works on the text, since
/// a parsed object would have lost its duplicate fields, which must be refused.
/// Returns `None` if the document is too large or malformed, or has a float that is no unsigned integer.
fn with_plain_integers(mut rest: &[u8]) -> Option<Vec<u8>> {
    if rest.len() > MAX_ADMIN_BYTES {
        return None;
    }

    // Strings are parsed too, so that the digits inside them are skipped.
    let mut plain = Vec::new();
    while let Some(start) = rest.iter().position(|byte| matches!(byte, b'"' | b'-' | b'0'..=b'9')) {
        let mut scalars = Deserializer::from_slice(&rest[start..]).into_iter::<Value>();
        let mut scalar = scalars.next()?.ok()?;
        if scalar.is_f64() {
            // A whole float prints without a fraction. Any other fails to parse, and the rewrite is given up.
            let integer: u64 = scalar.as_f64()?.to_string().parse().ok()?;
            scalar = integer.into();
        }
        plain.extend_from_slice(&rest[..start]);
        serde_json::to_writer(&mut plain, &scalar).ok()?;
        rest = &rest[start + scalars.byte_offset()..];
    }
    plain.extend_from_slice(rest);
    Some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::types::BackupRequest;

    #[test]
    fn an_integer_may_have_a_zero_fraction_or_an_exponent() {
        let age = |text| parse_json::<BackupRequest>(format!(r#"{{"age_millis":{text}}}"#).as_bytes());
        for text in ["5000", "5000.0", "5e3"] {
            assert_eq!(age(text).ok().map(|request| request.age_millis), Some(5000), "{text}");
        }
        for text in ["0.5", "-1.0", "5e9", r#"1.0,"other":1"#, r#"1,"age_millis":2"#, r#"1.0,"age_millis":2.0"#, "01.0"]
        {
            assert!(age(text).is_err(), "{text}");
        }
        let nested = parse_json::<(String, Vec<u64>)>(br#"["\" 1.0", [2.0, 18446744073709551615]]"#);
        assert_eq!(nested.ok(), Some(("\" 1.0".to_owned(), vec![2, u64::MAX])));
    }
}
