//! Parses query strings into typed parameters.
//!
//! An unknown or repeated parameter is rejected by name: a mistyped `consistancy=all` must not silently select the
//! default. Values are percent-decoded; `plus_sign` has already dealt with `+`.

use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kvnode_api::put::{MAX_QUOTED_CHARS, TTL_RANGE, TTL_SYNTAX};
use protocol::key::Key;
use protocol::quorum::Consistency;

use crate::api::key_text;
use crate::api::limits::{DEFAULT_TIMEOUT, MAX_LIST_KEYS, MAX_LIST_VALUES, MAX_TIMEOUT};
use crate::api::problem::{ApiError, INVALID_QUERY};
use crate::api::types::times;

/// An invalid query string. The request had no effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum QueryError {
    #[error("this request has no parameter {name:?}; accepted parameters: {}", format_accepted(accepted))]
    Unknown { name: String, accepted: &'static [&'static str] },
    #[error("the parameter {name:?} is given more than once")]
    Duplicate { name: &'static str },
    #[error("{name}={value:?} is not {expected}")]
    Value { name: &'static str, value: String, expected: &'static str },
    #[error("the value of {name:?}: {error}")]
    Encoding { name: &'static str, error: key_text::DecodeError },
    #[error("start must sort before end")]
    EmptyRange,
    #[error("with values, limit is at most {MAX_LIST_VALUES}")]
    TooManyValues,
}

impl From<QueryError> for ApiError {
    fn from(error: QueryError) -> Self {
        Self::new(INVALID_QUERY, error.to_string())
    }
}

/// The query parameters of a single-key operation or a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DataQuery {
    pub(super) consistency: Consistency,
    pub(super) timeout: Duration,
    pub(super) ttl: Option<Duration>,
    pub(super) explain: bool,
    pub(super) keep_ttl: bool,
    /// Whether the creates of a batch are those of a restore, and must not be put to a vote.
    pub(super) restore: bool,
    pub(super) op: Option<PostOperation>,
    pub(super) by: Option<i64>,
}

/// The `op` parameter of a POST to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PostOperation {
    Increment,
    Renew,
}

impl Default for DataQuery {
    fn default() -> Self {
        Self {
            consistency: Consistency::Quorum,
            timeout: DEFAULT_TIMEOUT,
            ttl: None,
            explain: false,
            keep_ttl: false,
            restore: false,
            op: None,
            by: None,
        }
    }
}

/// Parameters of a read.
pub(super) const GET: &[&str] = &["consistency", "timeout", "explain"];
/// Parameters of a write.
pub(super) const PUT: &[&str] = &["consistency", "timeout", "ttl", "keep_ttl"];
/// Parameters of an update by POST.
pub(super) const POST: &[&str] = &["op", "by", "ttl", "consistency", "timeout"];
/// Parameters of a delete.
pub(super) const DELETE: &[&str] = &["consistency", "timeout"];
/// Parameters of a batch.
pub(super) const BATCH: &[&str] = &["consistency", "timeout", "restore"];
/// Parameters of a listing. The last three choose the form of the response, and `list` parses them.
pub(super) const LIST: &[&str] =
    &["prefix", "start", "end", "limit", "cursor", "values", "consistency", "timeout", "delimiter", "count", "form"];
/// Parameters of a probe.
pub(super) const PROBE: &[&str] = &["verbose"];

impl DataQuery {
    /// Parses a query string, allowing only the parameters in `accepted`.
    pub(super) fn parse(query: Option<&str>, accepted: &'static [&'static str]) -> Result<Self, QueryError> {
        let mut parsed = Self::default();
        let Some(query) = query else {
            return Ok(parsed);
        };
        for_each_parameter(query, accepted, |name, value| {
            match name {
                "consistency" => parsed.consistency = parse_consistency(name, value)?,
                "timeout" => parsed.timeout = parse_timeout(name, value)?,
                "ttl" => parsed.ttl = Some(parse_ttl(name, value)?),
                "keep_ttl" => parsed.keep_ttl = parse_flag(name, value)?,
                "restore" => parsed.restore = parse_flag(name, value)?,
                "op" if value == "increment" => parsed.op = Some(PostOperation::Increment),
                "op" if value == "renew" => parsed.op = Some(PostOperation::Renew),
                "op" => return Err(invalid_value(name, value, "increment or renew")),
                "by" => {
                    parsed.by = Some(value.parse().map_err(|_| invalid_value(name, value, "a signed 64-bit integer"))?);
                }
                // Unknown names were rejected, so only `explain` is left.
                _ => parsed.explain = parse_flag(name, value)?,
            }
            Ok(())
        })?;
        Ok(parsed)
    }

    /// Returns the deadline for admission: half of the timeout, which leaves the other half for the operation.
    pub(super) fn admission_deadline(&self, started: Instant) -> Instant {
        started + self.timeout / 2
    }
}

/// A range of keys, with the prefix and the cursor folded into its bounds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ListParameters {
    pub(super) start: Vec<u8>,
    pub(super) end: Vec<u8>,
    pub(super) limit: usize,
    pub(super) values: bool,
    pub(super) consistency: Consistency,
    pub(super) timeout: Duration,
}

impl ListParameters {
    /// Reads the query of a listing. Without `limit` a page has 100 keys.
    pub(super) fn parse(query: Option<&str>) -> Result<Self, QueryError> {
        let mut parsed = Self {
            start: Vec::new(),
            end: Vec::new(),
            limit: MAX_LIST_VALUES,
            values: false,
            consistency: Consistency::Quorum,
            timeout: DEFAULT_TIMEOUT,
        };

        let mut prefix = Vec::new();
        let mut cursor = None;
        for_each_parameter(query.unwrap_or_default(), LIST, |name, value| {
            match name {
                "prefix" => prefix = parse_bytes(name, value)?,
                "start" => parsed.start = parse_bytes(name, value)?,
                "end" => parsed.end = parse_bytes(name, value)?,
                "limit" => parsed.limit = parse_limit(name, value)?,
                "cursor" => cursor = Some(decode_cursor(name, value)?),
                "consistency" => parsed.consistency = parse_consistency(name, value)?,
                "values" => parsed.values = parse_flag(name, value)?,
                "timeout" => parsed.timeout = parse_timeout(name, value)?,
                // The listing handler parses `delimiter`, `count` and `form` itself.
                _ => {}
            }
            Ok(())
        })?;

        if !parsed.end.is_empty() && parsed.start >= parsed.end {
            return Err(QueryError::EmptyRange);
        }
        if parsed.values && parsed.limit > MAX_LIST_VALUES {
            return Err(QueryError::TooManyValues);
        }

        parsed.narrow(prefix, cursor);
        Ok(parsed)
    }

    /// Restricts the range to the keys that have the prefix, from the cursor on.
    fn narrow(&mut self, prefix: Vec<u8>, cursor: Option<Vec<u8>>) {
        let is_unbounded = self.end.is_empty();
        if let Some(prefix_end) = key_after_prefix(&prefix)
            && (is_unbounded || prefix_end < self.end)
        {
            self.end = prefix_end;
        }

        let lower_bound = prefix.max(cursor.unwrap_or_default());
        if lower_bound > self.start {
            self.start = lower_bound;
        }
    }

    /// Whether every key of the range begins with these bytes.
    pub(super) fn is_within(&self, prefix: &[u8]) -> bool {
        let ends_within = key_after_prefix(prefix).is_none_or(|after| !self.end.is_empty() && self.end <= after);
        self.is_empty() || (self.start.as_slice() >= prefix && ends_within)
    }

    /// Whether no key can be in the range, for example because prefix and end exclude each other.
    pub(super) fn is_empty(&self) -> bool {
        !self.end.is_empty() && self.start >= self.end
    }
}

/// Encodes the opaque cursor with which a listing resumes at `key`.
pub(super) fn encode_cursor(key: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(key)
}

/// Parses the query of a probe, and returns whether `verbose` is set.
pub(super) fn parse_probe(query: Option<&str>) -> Result<bool, QueryError> {
    let mut verbose = false;
    for_each_parameter(query.unwrap_or_default(), PROBE, |name, value| {
        verbose = parse_flag(name, value)?;
        Ok(())
    })?;
    Ok(verbose)
}

/// The query parameters of `/readyz`.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReadinessQuery {
    pub(super) verbose: bool,
    /// The name of a check that is skipped.
    pub(super) excluded: Option<&'static str>,
}

impl ReadinessQuery {
    pub(super) fn parse(query: Option<&str>) -> Result<Self, QueryError> {
        let mut parsed = Self::default();
        for_each_parameter(query.unwrap_or_default(), &["verbose", "exclude"], |name, value| {
            match (name, value) {
                ("verbose", _) => parsed.verbose = parse_flag(name, value)?,
                ("exclude", "quorum") => parsed.excluded = Some("quorum"),
                ("exclude", "disk") => parsed.excluded = Some("disk"),
                _ => return Err(invalid_value(name, value, "quorum or disk, the checks that can be excluded")),
            }
            Ok(())
        })?;
        Ok(parsed)
    }
}

/// Rejects a query string that has any parameter.
pub(super) fn reject_parameters(query: Option<&str>) -> Result<(), QueryError> {
    for_each_parameter(query.unwrap_or_default(), &[], |_, _| Ok(()))
}

/// Reads a time to live, 1 ms to ten years.
pub(super) fn parse_ttl(name: &'static str, value: &str) -> Result<Duration, QueryError> {
    times::parse_duration(value)
        .filter(|ttl| TTL_RANGE.contains(ttl))
        .ok_or_else(|| invalid_value(name, value, TTL_SYNTAX))
}

fn parse_consistency(name: &'static str, value: &str) -> Result<Consistency, QueryError> {
    Consistency::from_name(value).ok_or_else(|| invalid_value(name, value, "one, quorum or all"))
}

fn parse_timeout(name: &'static str, value: &str) -> Result<Duration, QueryError> {
    times::parse_duration(value)
        .filter(|timeout| !timeout.is_zero() && *timeout <= MAX_TIMEOUT)
        .ok_or_else(|| invalid_value(name, value, "a duration such as 500ms or 2s, 1ms to 30s"))
}

fn parse_limit(name: &'static str, value: &str) -> Result<usize, QueryError> {
    let plain = value.bytes().all(|byte| byte.is_ascii_digit());
    match value.parse() {
        Ok(limit @ 1..=MAX_LIST_KEYS) if plain => Ok(limit),
        _ => Err(invalid_value(name, value, "a number from 1 to 1000")),
    }
}

pub(super) fn parse_flag(name: &'static str, value: &str) -> Result<bool, QueryError> {
    match value {
        "true" | "1" | "" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(invalid_value(name, value, "true or false")),
    }
}

pub(super) fn parse_bytes(name: &'static str, value: &str) -> Result<Vec<u8>, QueryError> {
    let bytes = key_text::decode(value.as_bytes()).map_err(|error| QueryError::Encoding { name, error })?;
    // One byte more than a key: the bound just after the longest key.
    if bytes.len() > Key::MAX_BYTES + 1 {
        return Err(invalid_value(name, value, "at most 1025 bytes long"));
    }
    Ok(bytes.into_owned())
}

fn decode_cursor(name: &'static str, value: &str) -> Result<Vec<u8>, QueryError> {
    let decoded = URL_SAFE_NO_PAD.decode(value).ok().filter(|key| key.len() <= Key::MAX_BYTES + 1);
    decoded.ok_or_else(|| invalid_value(name, value, "a cursor from an earlier page"))
}

/// Returns the first byte string after all that start with `prefix`, or `None` if the prefix is empty or all 0xff.
pub(super) fn key_after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut after = prefix[..=last].to_vec();
    after[last] += 1;
    Some(after)
}

pub(super) fn invalid_value(name: &'static str, value: &str, expected: &'static str) -> QueryError {
    QueryError::Value { name, value: shorten(value), expected }
}

fn format_accepted(accepted: &[&str]) -> String {
    if accepted.is_empty() { "none".to_owned() } else { accepted.join(", ") }
}

fn shorten(text: &str) -> String {
    text.chars().take(MAX_QUOTED_CHARS).collect()
}

/// Calls `take` with the name and value of each parameter. Fails on an unknown or repeated name.
pub(super) fn for_each_parameter(
    query: &str,
    accepted: &'static [&'static str],
    mut take: impl FnMut(&'static str, &str) -> Result<(), QueryError>,
) -> Result<(), QueryError> {
    let mut seen_bits = 0u32;
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let Some(index) = accepted.iter().position(|known| *known == name) else {
            return Err(QueryError::Unknown { name: shorten(name), accepted });
        };
        if seen_bits & (1 << index) != 0 {
            return Err(QueryError::Duplicate { name: accepted[index] });
        }
        seen_bits |= 1 << index;
        take(accepted[index], value)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_queries_parse_or_name_what_is_wrong() {
        fn check(query: &str, expected: &str) {
            let parsed = DataQuery::parse(Some(query), PUT);
            let text = match parsed {
                Ok(parsed) => format!("{} {:?} {:?}", parsed.consistency.name(), parsed.timeout, parsed.ttl),
                Err(error) => error.to_string(),
            };
            assert_eq!(text, expected, "{query}");
        }
        check("", "quorum 2s None");
        check("consistency=all&timeout=30s&ttl=60s", "all 30s Some(60s)");
        check("&timeout=1ms&", "quorum 1ms None");
        check("timeout=0m1s500ms", "quorum 1.5s None");
        check("ttl=2d", "quorum 2s Some(172800s)");
        check("ttl=1h30m", "quorum 2s Some(5400s)");
        check("consistency=most", "consistency=\"most\" is not one, quorum or all");
        check(
            "consistancy=all",
            "this request has no parameter \"consistancy\"; accepted parameters: consistency, timeout, ttl, keep_ttl",
        );
        check(
            "explain=true",
            "this request has no parameter \"explain\"; accepted parameters: consistency, timeout, ttl, keep_ttl",
        );
        check("ttl=1s&ttl=1s", "the parameter \"ttl\" is given more than once");
        for timeout in ["0s", "31s", "2", "2m", "5ms1s", "-1s", "1.5s", "99999999999999999999s", ""] {
            check(
                &format!("timeout={timeout}"),
                &format!("timeout={timeout:?} is not a duration such as 500ms or 2s, 1ms to 30s"),
            );
        }
        check("ttl=0s", "ttl=\"0s\" is not a time such as 60s or 1h30m (d, h, m, s, ms), 1ms to 3660d");
    }

    #[test]
    fn listings_fold_prefix_and_cursor_into_bounds() {
        fn check(query: &str, expected: Result<(&[u8], &[u8], usize), &str>) {
            let parsed = ListParameters::parse(Some(query));
            let parsed = parsed.as_ref().map(|parsed| (&*parsed.start, &*parsed.end, parsed.limit));
            assert_eq!(parsed.map_err(ToString::to_string), expected.map_err(str::to_owned), "{query}");
        }
        check("", Ok((b"", b"", 100)));
        check("prefix=a/&limit=7", Ok((b"a/", b"a0", 7)));
        check("prefix=a%ff", Ok((b"a\xff", b"b", 100)));
        check("prefix=%ff", Ok((b"\xff", b"", 100)));
        check("start=b&end=c", Ok((b"b", b"c", 100)));
        check("prefix=a&start=aa&end=ab", Ok((b"aa", b"ab", 100)));
        check("prefix=a&start=0&end=z", Ok((b"a", b"b", 100)));
        check(&format!("prefix=a&cursor={}", encode_cursor(b"ab\0")), Ok((b"ab\0", b"b", 100)));
        check("start=c&end=b", Err("start must sort before end"));
        check("cursor=!!", Err("cursor=\"!!\" is not a cursor from an earlier page"));
        check("limit=0", Err("limit=\"0\" is not a number from 1 to 1000"));
        check("limit=+5", Err("limit=\"+5\" is not a number from 1 to 1000"));
        check("values=true&limit=101", Err("with values, limit is at most 100"));
        check("prefix=%4", Err("the value of \"prefix\": '%' at position 0 is not followed by two hexadecimal digits"));
        check("values=maybe", Err("values=\"maybe\" is not true or false"));
    }

    #[test]
    fn a_range_is_within_a_prefix_if_all_its_keys_are() {
        fn check(query: &str, prefix: &[u8], expected: bool) {
            let parsed = ListParameters::parse(Some(query)).expect("valid");
            assert_eq!(parsed.is_within(prefix), expected, "{query} {prefix:?}");
        }
        check("", b"a/", false);
        check("prefix=a/", b"a/", true);
        check("prefix=a/b", b"a/", true);
        check("prefix=a", b"a/", false);
        check("start=a/", b"a/", false);
        check("start=a/x&end=a0", b"a/", true);
        check("start=a/x&end=a00", b"a/", false);
        check("prefix=b&end=a", b"a/", true);
        check("start=%ff%01", b"\xff", true);
        check("start=a", b"\xff", false);
    }

    #[test]
    fn excluded_prefixes_are_empty_ranges() {
        let parsed = ListParameters::parse(Some("prefix=b&end=a")).expect("valid");
        assert!(parsed.is_empty());
        assert!(!ListParameters::parse(None).expect("valid").is_empty());
    }
}
