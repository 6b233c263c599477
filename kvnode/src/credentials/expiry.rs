//! Logs a daily warning when the node's certificate is about to expire.
//!
//! The expiry time is also a metric ([`crate::runtime::expiry`]). The node loads a renewed certificate by itself.

use std::time::Duration;

use crate::runtime::{clock, expiry};

/// Seconds before expiry at which the warnings begin, as in `kvctl certs show`.
const WARNING_PERIOD_SECONDS: i64 = 30 * 86_400;
/// Delay before the first check, so that the warning is not buried in startup messages.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(60);
/// Interval between certificate expiry checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(86_400);

/// Checks the certificate periodically. Never returns.
pub(crate) async fn warn_before_expiry() {
    let mut pause = FIRST_CHECK_DELAY;
    loop {
        clock::sleep(pause).await;
        pause = CHECK_INTERVAL;
        let now = super::now_seconds();
        if let Some(days) = expiry::certificate_expiry().and_then(|expires_at| days_left_if_expiring(expires_at, now)) {
            tracing::warn!(
                days,
                "the certificate of this node expires soon; renew it, or clients and peers will reject the node"
            );
        }
    }
}

/// Returns the whole days until expiry, if within the warning period.
fn days_left_if_expiring(expires_at: i64, now: i64) -> Option<i64> {
    let seconds_left = expires_at.saturating_sub(now);
    (seconds_left < WARNING_PERIOD_SECONDS).then_some(seconds_left.max(0) / 86_400)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_expiry_is_reported_within_thirty_days() {
        let days = [-5, 0, 86_399, 86_400, WARNING_PERIOD_SECONDS - 1, WARNING_PERIOD_SECONDS]
            .map(|left| days_left_if_expiring(1_000_000_000 + left, 1_000_000_000));
        assert_eq!(days, [Some(0), Some(0), Some(0), Some(1), Some(29), None]);
    }
}
