//! Parses durations and sizes in flags: `500ms`, `6s`, `1h30m`, `1KiB`, `64B`.
//!
//! A number without a unit is ambiguous, and is rejected.

use std::time::Duration;

use kvnode_api::types::times;

/// Reads a duration: whole numbers with d, h, m, s or ms, larger units first.
///
/// # Errors
/// The text is not a duration. The message gives examples.
pub(crate) fn parse_duration_arg(text: &str) -> Result<Duration, String> {
    times::parse_duration(text).ok_or_else(|| format!("{text:?} is not a duration such as 500ms, 6s or 2m"))
}

/// Reads a size in bytes: a whole number with B, KiB, MiB or GiB.
///
/// # Errors
/// The text is not a size. The message gives examples.
pub(crate) fn parse_size_arg(text: &str) -> Result<usize, String> {
    let bytes = config::units::parse_bytes(text)?;
    usize::try_from(bytes).map_err(|_| format!("{text} is too large"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_values_and_requires_units() {
        let millis = |text| parse_duration_arg(text).ok().map(|duration| duration.as_millis());
        assert_eq!(["500ms", "6s", "2m", "1h"].map(millis), [Some(500), Some(6000), Some(120_000), Some(3_600_000)]);
        assert_eq!(["1h30m", "1d", "0s"].map(millis), [Some(5_400_000), Some(86_400_000), Some(0)]);
        assert_eq!(["", "6", "s", "-1s", "1.5s", "6 s", "99999999999999999999s"].map(millis), [None; 7]);
        let bytes = |text| parse_size_arg(text).ok();
        assert_eq!(["64B", "1KiB", "1MiB"].map(bytes), [Some(64), Some(1024), Some(1_048_576)]);
        assert_eq!(["", "1", "1kb", "KiB", "99999999999999999MiB"].map(bytes), [None; 5]);
    }
}
