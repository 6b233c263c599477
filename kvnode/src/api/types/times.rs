//! Times as text, in requests and answers: a while (`60s`, `1h30m`) and a moment (RFC 3339).
//!
//! Pure: what is too long, too short or past is for those to judge who know what it is for and what time it is.

use std::cell::RefCell;
use std::time::Duration;

use http::HeaderValue;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::runtime::clock;

/// Units and their milliseconds, the longest first.
const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// Reads a while: whole numbers with d, h, m, s or ms, each unit at most once and the longer ones first.
#[must_use]
pub fn parse_while(text: &str) -> Option<Duration> {
    let (mut rest, mut units, mut millis) = (text, UNITS.as_slice(), 0u64);
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|one: char| !one.is_ascii_digit())?);
        let (unit, next) = after.split_at(after.find(|one: char| one.is_ascii_digit()).unwrap_or(after.len()));
        let place = units.iter().position(|(name, _)| *name == unit)?;
        millis = millis.checked_add(number.parse::<u64>().ok()?.checked_mul(units[place].1)?)?;
        (rest, units) = (next, &units[place + 1..]);
    }
    (!text.is_empty()).then(|| Duration::from_millis(millis))
}

/// A moment in microseconds since 1970 as text in UTC; none after the year 9999.
#[must_use]
pub fn moment(micros: u64) -> Option<String> {
    let seconds = OffsetDateTime::from_unix_timestamp(i64::try_from(micros / 1_000_000).ok()?).ok()?;
    let seconds = seconds.format(&Rfc3339).ok()?;
    Some(format!("{}.{:06}Z", seconds.trim_end_matches('Z'), micros % 1_000_000))
}

/// The time now as the header `Date` has it (RFC 9110 section 5.6.7). Written once a second by each thread.
pub(crate) fn http_now() -> HeaderValue {
    thread_local! {
        static LAST: RefCell<(u64, HeaderValue)> = const { RefCell::new((0, HeaderValue::from_static(""))) };
    }
    let now = clock::wall_micros() / 1_000_000;
    LAST.with_borrow_mut(|(second, text)| {
        if *second != now {
            (*second, *text) = (now, HeaderValue::try_from(http_date(now)).unwrap_or(HeaderValue::from_static("")));
        }
        text.clone()
    })
}

fn http_date(seconds: u64) -> String {
    let moment = i64::try_from(seconds).ok().and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    let moment = moment.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (day, month) = (moment.weekday().to_string(), moment.month().to_string());
    let (date, year, (hour, minute, second)) = (moment.day(), moment.year(), moment.to_hms());
    format!("{day:.3}, {date:02} {month:.3} {year} {hour:02}:{minute:02}:{second:02} GMT")
}

/// Reads a moment, in microseconds since 1970; none if the text is no RFC 3339 or before that.
#[must_use]
pub fn parse_moment(text: &str) -> Option<u64> {
    u64::try_from(OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos() / 1000).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_while_has_each_unit_once_and_the_longer_first() {
        let millis = |text| parse_while(text).map(|found| found.as_millis());
        let good = [("60s", 60_000), ("1h30m", 5_400_000), ("1d2h3m4s5ms", 93_784_005), ("90m", 5_400_000), ("0s", 0)];
        for (text, expected) in good {
            assert_eq!(millis(text), Some(expected), "{text}");
        }
        let bad = ["", "60", "h", "30m1h", "1h1h", "1h30", "1.5h", "-1s", "1 h", "1H", "999999999999999999d", "1w"];
        for text in bad {
            assert_eq!(millis(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn moments_come_back(micros in 0u64..253_402_300_800_000_000) {
            prop_assert_eq!(parse_moment(&moment(micros).expect("before the year 10000")), Some(micros));
        }
    }

    #[test]
    fn dates_of_headers_have_the_form_of_http() {
        assert_eq!(http_date(784_111_777), "Sun, 06 Nov 1994 08:49:37 GMT");
        assert!(http_now().len() == http_date(0).len());
    }

    #[test]
    fn moments_are_reported_in_utc_and_read_from_anywhere() {
        assert_eq!(moment(1_700_000_000_000_042).as_deref(), Some("2023-11-14T22:13:20.000042Z"));
        assert_eq!(moment(u64::MAX), None);
        assert_eq!(parse_moment("2023-11-14T23:13:20+01:00"), Some(1_700_000_000_000_000));
        assert_eq!(["", "60s", "2023-11-14", "1969-12-31T23:59:59Z"].map(parse_moment), [None; 4]);
    }
}
