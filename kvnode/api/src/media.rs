//! Stores a value's content type and content encoding in the one text field that a record has.
//!
//! A value written with `Content-Encoding: gzip` is served with that header. Records have only a field for the type,
//! and every release must read them, so the encoding is stored as a parameter: `text/plain;
//! kv-content-encoding="gzip"`. An older release serves the parameter unchanged, and clients ignore it.

use std::sync::Arc;

use protocol::record::Value;

/// The separator between the content type and the content encoding.
const ENCODING_PARAMETER: &str = "; kv-content-encoding=\"";
/// The content type of a value that has an encoding but no type.
const OCTET_STREAM: &str = "application/octet-stream";

/// Validates and joins a content type and encoding. Both must be printable ASCII, since they are served as headers.
pub fn join(content_type: Option<&[u8]>, coding: Option<&[u8]>) -> Result<Option<Arc<str>>, String> {
    let content_type = content_type.map(parse_type).transpose()?;
    // In HTTP, `identity` means no encoding, so it is not stored.
    let coding = coding.map(parse_coding).transpose()?.filter(|coding| !coding.eq_ignore_ascii_case("identity"));
    let Some(coding) = coding else {
        return Ok(content_type.map(Arc::from));
    };

    // `ENCODING_PARAMETER` ends with the opening quote.
    let stored = format!("{}{ENCODING_PARAMETER}{coding}\"", content_type.unwrap_or(OCTET_STREAM));
    if stored.len() > Value::MAX_CONTENT_TYPE_BYTES {
        let added_chars = ENCODING_PARAMETER.len() + "\"".len();
        let max_chars = Value::MAX_CONTENT_TYPE_BYTES - added_chars;
        return Err(format!("Content-Type and Content-Encoding may have at most {max_chars} characters together"));
    }
    Ok(Some(stored.into()))
}

fn parse_type(bytes: &[u8]) -> Result<&str, String> {
    let is_printable = bytes.iter().all(|byte| matches!(byte, b' '..=b'~'));
    match std::str::from_utf8(bytes) {
        Ok(text) if is_printable && (1..=Value::MAX_CONTENT_TYPE_BYTES).contains(&text.len()) => Ok(text),
        _ => {
            let max = Value::MAX_CONTENT_TYPE_BYTES;
            Err(format!("Content-Type must have 1 to {max} visible ASCII characters"))
        }
    }
}

/// Validates a comma-separated list of tokens (RFC 9110 section 8.4).
fn parse_coding(bytes: &[u8]) -> Result<&str, String> {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~, ".contains(byte);
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.trim().is_empty() && bytes.iter().all(plain) => Ok(text.trim()),
        _ => Err("Content-Encoding must be a comma-separated list of codings such as gzip".to_owned()),
    }
}

/// Splits the stored form into the content type and encoding.
pub fn split(stored: &str) -> (&str, Option<&str>) {
    let parts = stored.rsplit_once(ENCODING_PARAMETER).and_then(|(kind, rest)| Some((kind, rest.strip_suffix('"')?)));
    parts.map_or((stored, None), |(kind, coding)| (kind, Some(coding)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_type_and_encoding_round_trip() {
        fn check(content_type: Option<&str>, coding: Option<&str>, stored: Option<&str>) {
            let joined = join(content_type.map(str::as_bytes), coding.map(str::as_bytes)).expect("valid");
            assert_eq!(joined.as_deref(), stored);
            if let Some(stored) = stored {
                let coding = coding.filter(|coding| *coding != "identity");
                assert_eq!(split(stored), (content_type.unwrap_or(OCTET_STREAM), coding));
            }
        }
        check(None, None, None);
        check(Some("text/x"), None, Some("text/x"));
        check(Some("text/x"), Some("identity"), Some("text/x"));
        check(Some("text/x; charset=\"a\""), Some("gzip"), Some("text/x; charset=\"a\"; kv-content-encoding=\"gzip\""));
        check(None, Some("gzip, br"), Some("application/octet-stream; kv-content-encoding=\"gzip, br\""));
    }

    #[test]
    fn invalid_or_oversized_type_and_encoding_are_refused() {
        let long = "t".repeat(240);
        let bad = [
            (Some("t\u{e4}xt"), None),
            (Some(""), None),
            (None, Some("")),
            (None, Some("a\"b")),
            (Some(&*long), Some("gzip")),
        ];
        for (content_type, coding) in bad {
            assert!(
                join(content_type.map(str::as_bytes), coding.map(str::as_bytes)).is_err(),
                "{content_type:?} {coding:?}"
            );
        }
    }
}
