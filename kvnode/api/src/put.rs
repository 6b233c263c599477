//! Validates the value, content type and TTL of a put in a batch.
//!
//! The daemon and kvctl's dry runs share this code, so a dry run refuses exactly what a node would. The current time
//! is an argument.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use crate::{media, times, value_text};

/// The default and highest limit on the size of a value. Every replica holds a whole value in memory.
pub const MAX_VALUE_BYTES: usize = 1024 * 1024;
/// The valid TTLs. The longest, about ten years, is far from overflowing a hybrid timestamp.
pub const TTL_RANGE: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(10 * 366 * 86_400);
/// Describes a valid TTL in error messages.
pub const TTL_SYNTAX: &str = "a time such as 60s or 1h30m (d, h, m, s, ms), 1ms to 3660d";
/// The maximum number of characters of a request that an error quotes.
pub const MAX_QUOTED_CHARS: usize = 64;

pub struct ParsedPut {
    pub bytes: Vec<u8>,
    /// The content type, in the stored form that [`media::join`] produces.
    pub content_type: Option<Arc<str>>,
    pub ttl: Option<Duration>,
}

#[derive(Debug, thiserror::Error)]
pub enum InvalidPut {
    #[error("value: {0}")]
    Base64(base64::DecodeError),
    #[error("at most {max} bytes are accepted; this value has {length}")]
    TooLarge { max: usize, length: usize },
    #[error("{0}")]
    Media(String),
    #[error("ttl: that time is in the past")]
    Expired,
    #[error("ttl={0:?} is not {TTL_SYNTAX}")]
    Ttl(String),
}

/// Decodes a put's base64 value and validates its metadata. The size is checked before the TTL, so kvctl can test a
/// node's size limit without writing.
pub fn parse(
    value: &str,
    (content_type, coding): (Option<&str>, Option<&str>),
    ttl: Option<&str>,
    max_value_bytes: usize,
    now_micros: impl FnOnce() -> u64,
) -> Result<ParsedPut, InvalidPut> {
    let bytes = value_text::decode(value).map_err(InvalidPut::Base64)?;
    if bytes.len() > max_value_bytes {
        return Err(InvalidPut::TooLarge { max: max_value_bytes, length: bytes.len() });
    }
    let content_type =
        media::join(content_type.map(str::as_bytes), coding.map(str::as_bytes)).map_err(InvalidPut::Media)?;
    let ttl = ttl.map(|text| parse_ttl(text, now_micros())).transpose()?;
    Ok(ParsedPut { bytes, content_type, ttl })
}

/// Parses a duration or an expiry timestamp into a TTL from now.
pub fn parse_ttl(text: &str, now_micros: u64) -> Result<Duration, InvalidPut> {
    let ttl = match times::parse_moment(text) {
        Some(end) if end <= now_micros => return Err(InvalidPut::Expired),
        Some(end) => Duration::from_micros(end - now_micros),
        None => {
            times::parse_duration(text).ok_or_else(|| InvalidPut::Ttl(text.chars().take(MAX_QUOTED_CHARS).collect()))?
        }
    };

    // The minimum of `TTL_RANGE` is not enforced, because a valid timestamp may be less than a millisecond away.
    if ttl.is_zero() || ttl > *TTL_RANGE.end() {
        return Err(InvalidPut::Ttl(format!("{}ms", ttl.as_micros().div_ceil(1000))));
    }
    Ok(ttl)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttl_is_a_duration_or_an_expiry_timestamp() {
        let now = 1_700_000_000_000_000;
        let micros = |text| parse_ttl(text, now).map(|ttl| ttl.as_micros()).map_err(|error| error.to_string());
        assert_eq!(micros("60s"), Ok(60_000_000));
        assert_eq!(micros("1h30m"), Ok(5_400_000_000));
        assert_eq!(micros("2023-11-14T22:13:21.000042Z"), Ok(1_000_042));
        assert_eq!(micros("2023-11-14T22:13:20.000001Z"), Ok(1));
        assert_eq!(micros("2023-11-14T22:13:20Z"), Err("ttl: that time is in the past".to_owned()));
        for bad in ["soon", "0s", "3661d", "2100-01-01T00:00:00Z"] {
            assert!(micros(bad).is_err_and(|detail| detail.contains("1ms to 3660d")), "{bad}");
        }
    }
}
