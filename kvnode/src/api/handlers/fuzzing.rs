//! Gives arbitrary bytes to the parsers of cursors and query strings; see `crate::fuzzing`.
//!
//! The bytes are tried as text and in base64, so that a fuzzer can change a cursor's fields directly.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::cursor;
use super::query::{self, DataQuery, ListParameters};

/// Fuzzes watch cursors and the query strings of listings and writes. Returns whether any parser accepted the bytes.
#[must_use]
pub fn cursors(data: &[u8]) -> bool {
    let encoded = URL_SAFE_NO_PAD.encode(data);
    if let Ok(page) = ListParameters::parse(Some(&format!("prefix=p&cursor={encoded}"))) {
        // The keys with the prefix `p` are the range from `p` up to `q`.
        let is_within = page.start.starts_with(b"p") && page.end == b"q";
        assert!(page.is_empty() || is_within, "a cursor points outside its prefix");
        assert!(page.start.as_slice() >= data, "a page starts before its cursor");
    }

    let text = std::str::from_utf8(data).ok();
    let mut accepted = false;
    let event_ids = text.into_iter().chain([encoded.as_str()]);
    for watch_cursor in event_ids.filter_map(cursor::parse) {
        assert_eq!(cursor::parse(&cursor::encode(&watch_cursor)), Some(watch_cursor));
        accepted = true;
    }
    if text.is_some() {
        accepted |= ListParameters::parse(text).is_ok();
        accepted |= DataQuery::parse(text, query::PUT).is_ok();
    }
    accepted
}
