//! The two headers that make retries safe: `Kv-Time` on responses, and `Kv-Issued` on writes with an idempotency key.
//!
//! Clients derive the second from the first, so their own wall clocks do not matter. `protocol::register::retries`
//! explains how replicas use the issue time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use http::HeaderValue;
use kvnode_api::limits::MAX_ISSUE_AGE_SECONDS;
use kvnode_api::types::UNKNOWN_OUTCOME_ADVICE;
use protocol::register::retries::EARLIEST_SECONDS;

use crate::api::problem::{ApiError, INVALID_HEADER, STALE_REQUEST};
use crate::api::types::Outcome;
use crate::node::service::NodeService;
use crate::runtime::safeguard::Safeguard;

const MICROS_PER_SECOND: u64 = 1_000_000;
/// The time may come from another node, whose clock has already reached the next second.
const MAX_AHEAD_SECONDS: u64 = 1;
/// How far a client's own clock may be ahead. Its times are stored as they are, because all attempts must agree. If a busy
/// key loses its cached results, the writes of other clients can therefore have an unknown outcome for this much longer.
const MAX_CLIENT_LEAD_SECONDS: u64 = 5;

/// Caches the value of `Kv-Time` until its second ends, because reading the node's clock takes locks.
#[derive(Default)]
pub(super) struct TimeHeader(ArcSwapOption<(Instant, HeaderValue)>);

impl TimeHeader {
    /// Returns the value of `Kv-Time`: the node's clock in whole seconds. It is cached until that second ends.
    pub(super) fn at(&self, now: Instant, node_micros: impl FnOnce() -> u64) -> HeaderValue {
        if let Some((expires, cached)) = self.0.load().as_deref()
            && now < *expires
        {
            return cached.clone();
        }

        let micros = node_micros();
        let rest_of_second = Duration::from_micros(MICROS_PER_SECOND - micros % MICROS_PER_SECOND);
        let expires = now + rest_of_second;
        let value = HeaderValue::from(micros / MICROS_PER_SECOND);
        self.0.store(Some(Arc::new((expires, value.clone()))));
        value
    }

    /// Drops the cached value, which is wrong if the node's clock has been set since.
    fn clear(&self) {
        self.0.store(None);
    }
}

/// The issue time that a client sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Issued {
    /// Seconds since 1970.
    pub(super) seconds: u64,
    pub(super) source: TimeSource,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeSource {
    /// `Kv-Issued`, which follows the cluster's clock.
    Header,
    /// A version 7 UUID in `Idempotency-Key`, which follows the client's clock.
    Uuid,
}

impl Issued {
    /// Parses the value of `Kv-Issued`.
    pub(super) fn parse(text: &str) -> Result<Self, ApiError> {
        let seconds = text.parse::<u32>().ok().filter(|seconds| *seconds >= EARLIEST_SECONDS && !text.starts_with('+'));
        seconds.map(|seconds| Self { seconds: seconds.into(), source: TimeSource::Header }).ok_or_else(|| {
            ApiError::new(INVALID_HEADER, "kv-issued is not a time in whole seconds since 1970")
                .with_hint("use the kv-time header of a recent response")
        })
    }
}

/// Returns the seconds of an issue time, unless it is too far from the node's clock. Call it after all waits for
/// admission.
pub(super) fn check(
    node: &impl NodeService,
    header: &TimeHeader,
    issued: Option<Issued>,
) -> Result<Option<u32>, ApiError> {
    let Some(issued) = issued else { return Ok(None) };
    // Replicas recognize retries by the issue time, so it must be plausible. Only a test skips the check.
    if Safeguard::IssueTimeRange.is_on()
        && let Err(refused) = check_range(issued, node.now_micros() / MICROS_PER_SECOND)
    {
        // The client takes its next issue time from this response's `Kv-Time`, so a stale cached value must not be
        // sent.
        header.clear();
        return Err(refused);
    }
    Ok(Some(u32::try_from(issued.seconds).unwrap_or(u32::MAX)))
}

/// Refuses an issue time that is too far from `now`, in seconds since 1970. The error's outcome is unknown, because an
/// earlier attempt of the same write may have been applied.
fn check_range(Issued { seconds, source }: Issued, now: u64) -> Result<(), ApiError> {
    let (subject, max_ahead) = match source {
        TimeSource::Header => ("kv-issued", MAX_AHEAD_SECONDS),
        TimeSource::Uuid => ("the time in the UUID of idempotency-key", MAX_AHEAD_SECONDS + MAX_CLIENT_LEAD_SECONDS),
    };
    let detail = if seconds > now + max_ahead {
        format!("{subject} is {} s ahead of this node's clock", seconds - now)
    } else if now > seconds + u64::from(MAX_ISSUE_AGE_SECONDS) {
        format!("{subject} is {} s old; the limit is {MAX_ISSUE_AGE_SECONDS} s", now - seconds)
    } else {
        return Ok(());
    };

    let fix = match source {
        TimeSource::Header => "send the request again with this response's kv-time",
        TimeSource::Uuid => "correct the client's clock and use a new UUID",
    };
    let mut hint = format!("this attempt changed nothing; if every attempt got this error, {fix}");
    // An old UUID may be the id of a job that was queued long ago. With a prefix, it is no longer read as a time.
    if source == TimeSource::Uuid && seconds < now {
        hint += "; to use the id of a job, send it as job-ID, whose retries are recognized for 60 s";
    }
    hint += &format!("; if an earlier attempt got no such error, {UNKNOWN_OUTCOME_ADVICE}");
    Err(ApiError::new(STALE_REQUEST, detail).with_outcome(Outcome::Unknown).with_hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_header_is_cached_until_its_second_ends() {
        let (header, start) = (TimeHeader::default(), crate::runtime::clock::monotonic_now());
        assert_eq!(header.at(start, || 7_600_000), "7");
        assert_eq!(header.at(start + Duration::from_millis(399), || 99_000_000), "7");
        assert_eq!(header.at(start + Duration::from_millis(400), || 8_000_000), "8");
    }
}
