//! Policy documents in one canonical form, so that equal ones compare as equal.
//!
//! IAM returns documents as they were written, but percent-encoded (RFC 3986). The canonical form is JSON with sorted
//! keys and no whitespace. Equivalent policies with a different structure still compare as different.

use percent_encoding::percent_decode_str;
use serde_json::Value;

/// Returns the canonical form of a plain or percent-encoded document. Invalid JSON is only decoded.
pub(crate) fn canonicalize(document: &str) -> String {
    let is_plain_json = document.trim_start().starts_with('{');
    let text = if is_plain_json { document.to_owned() } else { decode(document) };
    match serde_json::from_str::<Value>(&text) {
        // `Value` keeps its keys sorted.
        Ok(value) => value.to_string(),
        Err(_) => text,
    }
}

/// Decodes percent-encoding. Invalid escapes are kept, and invalid UTF-8 becomes U+FFFD.
fn decode(encoded: &str) -> String {
    percent_decode_str(encoded).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn documents_become_canonical() {
        for (document, form) in [
            (r#"{"b": 1, "a": [ "x" ]}"#, r#"{"a":["x"],"b":1}"#),
            ("%7B%22b%22%3A1%2c%22a%22%3A%22%C3%A9+%25%22%7D", r#"{"a":"é+%","b":1}"#),
            (r#" {"percent": "%41"}"#, r#"{"percent":"%41"}"#),
            ("%7Bnotjson", "{notjson"),
            ("%zz%4", "%zz%4"),
            ("", ""),
        ] {
            assert_eq!(canonicalize(document), form, "{document}");
        }
    }

    proptest! {
        #[test]
        fn percent_encoding_round_trips(text in ".{0,40}") {
            let encoded: String = text.bytes().map(|byte| format!("%{byte:02X}")).collect();
            prop_assert_eq!(decode(&encoded), text);
        }

        #[test]
        fn canonical_is_idempotent(text in ".{0,40}") {
            let document = serde_json::json!({ "z": text, "a": { "y": 1, "b": text } }).to_string();
            prop_assert_eq!(canonicalize(&canonicalize(&document)), canonicalize(&document));
        }
    }
}
