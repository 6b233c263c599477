//! The optional terms of a token: its expiry time, its rate limit on each node, and whether it is paced.
//!
//! In the token file they follow the hash, as `expires=2030-01-31T12:00:00Z rate=100 pacing=off`. An unknown word is an
//! error, so that a mistyped limit is never taken for no limit.

use std::fmt;
use std::num::NonZeroU32;

use crate::times;

/// The highest rate limit, in requests per second.
pub const MAX_RATE: u32 = 1_000_000;
/// The warning period before a token expires, in seconds.
pub const EXPIRY_NOTICE: u64 = 14 * 86_400;

/// The terms of one token; by default there are none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Terms {
    /// The time from which the token is refused, in seconds since 1970.
    pub expires_at: Option<u64>,
    /// The rate limit on each node, in requests per second.
    pub rate: Option<NonZeroU32>,
    /// Whether the token is exempt from pacing: it is not slowed for other tokens, and they are not slowed for it.
    pub is_unpaced: bool,
}

impl Terms {
    /// Creates a token's terms from its expiry time and rate limit, with pacing on.
    #[must_use]
    pub fn new(expires_at: Option<u64>, rate: Option<NonZeroU32>) -> Self {
        Self { expires_at, rate, is_unpaced: false }
    }

    /// Turns request pacing on or off for the token.
    #[must_use]
    pub fn with_pacing(self, is_on: bool) -> Self {
        Self { is_unpaced: !is_on, ..self }
    }

    /// Whether the token is refused at this time, in seconds since 1970.
    #[must_use]
    pub fn is_expired(&self, now: u64) -> bool {
        self.expires_at.is_some_and(|at| at <= now)
    }

    /// Whether the token is still valid at `now`, but expires within [`EXPIRY_NOTICE`].
    #[must_use]
    pub fn expires_soon(&self, now: u64) -> bool {
        !self.is_expired(now) && self.is_expired(now.saturating_add(EXPIRY_NOTICE))
    }

    /// The expiry as RFC 3339 in UTC.
    #[must_use]
    pub fn expiry_text(&self) -> Option<String> {
        self.expires_at.map(|at| format_unix_seconds(at).unwrap_or_else(|| "9999-12-31T23:59:59Z".to_owned()))
    }

    /// Parses `name=value` words. Returns `None` if a term is unknown, invalid or repeated.
    pub(super) fn parse<'a>(words: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mut terms = Self::default();
        let mut pacing = None;
        for word in words {
            match word.split_once('=')? {
                ("expires", text) if terms.expires_at.is_none() => {
                    let micros = times::parse_moment(text)?;
                    terms.expires_at = Some(micros / 1_000_000);
                }
                ("rate", text) if terms.rate.is_none() => terms.rate = Some(parse_rate(text).ok()?),
                ("pacing", text) if pacing.is_none() => pacing = Some(parse_pacing(text).ok()?),
                _ => return None,
            }
        }

        let is_paced = pacing.unwrap_or(true);
        Some(terms.with_pacing(is_paced))
    }
}

impl fmt::Display for Terms {
    /// Writes each term with a leading space.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(text) = self.expiry_text() {
            write!(f, " expires={text}")?;
        }
        if let Some(rate) = self.rate {
            write!(f, " rate={rate}")?;
        }
        f.write_str(if self.is_unpaced { " pacing=off" } else { "" })
    }
}

fn format_unix_seconds(seconds: u64) -> Option<String> {
    Some(times::moment(seconds.checked_mul(1_000_000)?)?.replace(".000000Z", "Z"))
}

/// Parses the value of a flag `--rate`.
pub fn parse_rate(text: &str) -> Result<NonZeroU32, String> {
    let rate = text.parse().ok().filter(|rate: &NonZeroU32| rate.get() <= MAX_RATE);
    rate.ok_or_else(|| format!("expected requests per second, 1 to {MAX_RATE}"))
}

/// Parses the value of a flag `--pacing`; true for `on`.
pub fn parse_pacing(text: &str) -> Result<bool, String> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("expected on or off".to_owned()),
    }
}

/// Parses a date or an RFC 3339 timestamp into seconds since 1970.
#[must_use]
pub fn parse_date(text: &str) -> Option<u64> {
    let micros = times::parse_moment(text).or_else(|| times::parse_moment(&format!("{text}T00:00:00Z")))?;
    Some(micros / 1_000_000)
}

/// Parses the value of a flag `--expires`: a duration from `now`, a date, a timestamp, or `never`. Times are in seconds
/// since 1970.
pub fn parse_expiry(text: &str, now: u64) -> Result<Option<u64>, String> {
    if text == "never" {
        return Ok(None);
    }

    let expires_at = match times::parse_duration(text) {
        Some(duration) => Some(now.saturating_add(duration.as_secs())),
        None => parse_date(text),
    };
    let fits_in_timestamp = |at: u64| format_unix_seconds(at).is_some();
    match expires_at {
        Some(at) if at <= now => Err("the expiry must be in the future".to_owned()),
        Some(at) if fits_in_timestamp(at) => Ok(Some(at)),
        _ => {
            Err("expected a duration such as 90d, a date such as 2030-01-31, an RFC 3339 timestamp, or never"
                .to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_a_duration_a_date_or_never() {
        let parse = |text| parse_expiry(text, 1_700_000_000).ok();
        assert_eq!(parse("90d"), Some(Some(1_707_776_000)));
        assert_eq!([parse("2031-01-01"), parse("2031-01-01T00:00:00Z")], [Some(Some(1_924_992_000)); 2]);
        assert_eq!(parse("never"), Some(None));
        assert_eq!(["0s", "2020-01-01", "90", "9999999d", ""].map(parse), [None; 5]);
    }

    #[test]
    fn pacing_is_on_unless_it_is_switched_off() {
        let parse = |text: &str| Terms::parse(text.split_ascii_whitespace()).map(|terms| terms.to_string());
        assert_eq!(parse("pacing=off rate=5").as_deref(), Some(" rate=5 pacing=off"));
        assert_eq!(parse("pacing=on").as_deref(), Some(""));
        assert_eq!(["pacing=no", "pacing=on pacing=off"].map(parse), [None, None]);
    }

    #[test]
    fn expires_soon_only_in_the_last_two_weeks() {
        let terms = Terms::new(Some(EXPIRY_NOTICE + 1), None);
        assert_eq!(
            [0, 1, EXPIRY_NOTICE, EXPIRY_NOTICE + 1].map(|now| terms.expires_soon(now)),
            [false, true, true, false]
        );
    }
}
