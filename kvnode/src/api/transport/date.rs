//! The `Date` response header (RFC 9110 section 5.6.7).
//!
//! hyper adds it in HTTP/1.1; the HTTP/2 loop takes it from here.

use std::cell::RefCell;
use std::time::{Duration, UNIX_EPOCH};

use http::HeaderValue;

use crate::runtime::clock;

/// The current time as a header value. Each thread formats it at most once a second.
pub(super) fn current_date_header() -> HeaderValue {
    thread_local! {
        static LAST: RefCell<(u64, HeaderValue)> = const { RefCell::new((0, HeaderValue::from_static(""))) };
    }
    let now = clock::wall_micros() / 1_000_000;
    LAST.with_borrow_mut(|(second, text)| {
        if *second != now {
            *second = now;
            *text = HeaderValue::try_from(http_date(now)).unwrap_or(HeaderValue::from_static(""));
        }
        text.clone()
    })
}

fn http_date(seconds: u64) -> String {
    // httpdate panics after the year 9999.
    const LAST_SECOND: u64 = 253_402_300_799;
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds.min(LAST_SECOND)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_header_uses_the_http_date_format() {
        assert_eq!(http_date(784_111_777), "Sun, 06 Nov 1994 08:49:37 GMT");
        assert!(current_date_header().len() == http_date(0).len());
    }
}
