//! Reads a value's content type and content encoding from request headers.
//!
//! `kvnode_api::media` defines their stored form.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, header};
use kvnode_api::media::join;
pub(super) use kvnode_api::media::split;

use crate::api::problem::{ApiError, INVALID_HEADER};

/// Returns the stored form of a write's Content-Type and Content-Encoding.
pub(super) fn from_headers(headers: &HeaderMap) -> Result<Option<Arc<str>>, ApiError> {
    let codings: Vec<&[u8]> = headers.get_all(header::CONTENT_ENCODING).iter().map(HeaderValue::as_bytes).collect();
    // Repeated header lines form one list (RFC 9110 section 5.3).
    let coding = if codings.is_empty() { None } else { Some(codings.join(&b", "[..])) };
    join(headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes), coding.as_deref())
        .map_err(|detail| ApiError::new(INVALID_HEADER, detail))
}
