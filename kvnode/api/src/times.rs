//! Text formats of durations (`60s`, `1h30m`) and timestamps (RFC 3339).
//!
//! The API, kvnode's settings and kvctl's flags all use this one duration grammar. Callers check ranges themselves.

use std::time::Duration;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The units with their length in milliseconds, largest first.
const UNITS: [(&str, u64); 5] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// Parses a duration: integers with the units d, h, m, s or ms, each unit at most once and larger units first.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    if text.is_empty() {
        return None;
    }

    let mut rest = text;
    let mut units = UNITS.as_slice();
    let mut millis = 0u64;
    while !rest.is_empty() {
        let number_end = rest.find(|letter: char| !letter.is_ascii_digit())?;
        let (number, after_number) = rest.split_at(number_end);
        let unit_end = after_number.find(|letter: char| letter.is_ascii_digit()).unwrap_or(after_number.len());
        let (unit, after_unit) = after_number.split_at(unit_end);

        let unit_index = units.iter().position(|(name, _)| *name == unit)?;
        let (_, unit_millis) = units[unit_index];
        millis = millis.checked_add(number.parse::<u64>().ok()?.checked_mul(unit_millis)?)?;

        // Only smaller units may follow.
        units = &units[unit_index + 1..];
        rest = after_unit;
    }
    Some(Duration::from_millis(millis))
}

/// Formats microseconds since 1970 as RFC 3339 in UTC. Returns `None` after the year 9999.
#[must_use]
pub fn moment(micros: u64) -> Option<String> {
    let seconds = OffsetDateTime::from_unix_timestamp(i64::try_from(micros / 1_000_000).ok()?).ok()?;
    let seconds = seconds.format(&Rfc3339).ok()?;
    Some(format!("{}.{:06}Z", seconds.trim_end_matches('Z'), micros % 1_000_000))
}

/// Parses RFC 3339 into microseconds since 1970. Returns `None` for invalid text or an earlier time.
#[must_use]
pub fn parse_moment(text: &str) -> Option<u64> {
    u64::try_from(OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos() / 1000).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn duration_has_each_unit_once_and_larger_units_first() {
        let millis = |text| parse_duration(text).map(|found| found.as_millis());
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
        fn timestamps_round_trip(micros in 0u64..253_402_300_800_000_000) {
            prop_assert_eq!(parse_moment(&moment(micros).expect("before the year 10000")), Some(micros));
        }
    }

    #[test]
    fn timestamps_format_as_utc_and_parse_any_offset() {
        assert_eq!(moment(1_700_000_000_000_042).as_deref(), Some("2023-11-14T22:13:20.000042Z"));
        assert_eq!(moment(u64::MAX), None);
        assert_eq!(parse_moment("2023-11-14T23:13:20+01:00"), Some(1_700_000_000_000_000));
        assert_eq!(["", "60s", "2023-11-14", "1969-12-31T23:59:59Z"].map(parse_moment), [None; 4]);
    }
}
