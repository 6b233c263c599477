//! Percent-encoding of keys (RFC 3986 section 2.1) in paths, listings and batches.
//!
//! The encoding is the same everywhere, so a key copied from a listing can be pasted into a path. Decoding accepts any
//! byte that a URI may carry, `/` included; encoding keeps unreserved characters and `/`. Lengths are checked by
//! [`protocol::key::Key`], not here.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// An invalid escape in a percent-encoded text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("'%' at position {position} is not followed by two hexadecimal digits")]
pub struct DecodeError {
    /// The zero-based byte position of the invalid escape's `%`.
    pub position: usize,
}

/// Decodes a percent-encoded text. Borrows the input if it has no escapes.
pub fn decode(text: &[u8]) -> Result<Cow<'_, [u8]>, DecodeError> {
    let Some(first) = memchr::memchr(b'%', text) else {
        return Ok(Cow::Borrowed(text));
    };

    let mut bytes = Vec::with_capacity(text.len());
    bytes.extend_from_slice(&text[..first]);
    let mut position = first;
    while let Some(byte) = text.get(position) {
        if *byte != b'%' {
            bytes.push(*byte);
            position += 1;
            continue;
        }
        match (hex_digit(text.get(position + 1)), hex_digit(text.get(position + 2))) {
            (Some(high), Some(low)) => bytes.push(high << 4 | low),
            _ => return Err(DecodeError { position }),
        }
        position += 3;
    }
    Ok(Cow::Owned(bytes))
}

fn hex_digit(byte: Option<&u8>) -> Option<u8> {
    match byte? {
        digit @ b'0'..=b'9' => Some(digit - b'0'),
        digit @ b'a'..=b'f' => Some(digit - b'a' + 10),
        digit @ b'A'..=b'F' => Some(digit - b'A' + 10),
        _ => None,
    }
}

/// Percent-encodes a key: unreserved characters and `/` stay, and every other byte becomes `%XX`.
///
/// A key with a segment `.` or `..` has its `.` and `/` encoded too, because URL libraries resolve such segments
/// away. (They do so even with the two keys `%2E` and `%2E%2E` alone; those can only be sent in a batch.)
#[must_use]
pub fn encode(bytes: &[u8]) -> String {
    const WITH_DOT_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');
    const USUAL: &AsciiSet = &WITH_DOT_SEGMENT.remove(b'.').remove(b'/');

    let has_dot_segment =
        bytes.contains(&b'.') && bytes.split(|byte| *byte == b'/').any(|segment| matches!(segment, b"." | b".."));
    Cow::from(percent_encode(bytes, if has_dot_segment { WITH_DOT_SEGMENT } else { USUAL })).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn any_bytes_round_trip(bytes: Vec<u8>) {
            let text = encode(&bytes);
            prop_assert!(text.bytes().all(|byte| byte.is_ascii_graphic()));
            let decoded = decode(text.as_bytes());
            prop_assert_eq!(decoded.as_deref(), Ok(&*bytes));
        }
    }

    #[test]
    fn decode_reports_the_position_of_a_bad_escape() {
        fn check(text: &str, expected: Result<&[u8], usize>) {
            let decoded = decode(text.as_bytes());
            let decoded = decoded.as_deref().map_err(|error| error.position);
            assert_eq!(decoded, expected, "{text}");
        }
        check("user/42", Ok(b"user/42"));
        check("a%2Fb%2fc", Ok(b"a/b/c"));
        check("%00%ff", Ok(&[0, 255]));
        check("a+b", Ok(b"a+b"));
        check("ab%", Err(2));
        check("ab%4", Err(2));
        check("%zz", Err(0));
        check("%41%4g", Err(3));
    }

    #[test]
    fn dot_segments_survive_url_libraries() {
        assert_eq!(encode(b"a/../b.c"), "a%2F%2E%2E%2Fb%2Ec");
        assert_eq!(encode(b"a/.../b.c"), "a/.../b.c");
    }
}
