//! Reminds of a certificate that ends, while the node that has it still runs well.
//!
//! The end is also a metric ([`crate::runtime::expiry`]). Renewing is an operator's act; SIGHUP takes the new one up.

use std::time::Duration;

use crate::runtime::{clock, expiry};

/// How long before the end the reminders begin, as `kvctl certs show` does.
const NOTICE: i64 = 30 * 86_400;
/// When the certificate is first looked at: by then the log is past the lines of a start.
const SOON: Duration = Duration::from_secs(60);
/// Time between two looks, and so between two reminders.
const EVERY: Duration = Duration::from_secs(86_400);

/// Reminds until it is dropped.
pub async fn remind() {
    let mut pause = SOON;
    loop {
        clock::sleep(pause).await;
        pause = EVERY;
        let now = i64::try_from(clock::wall_micros() / 1_000_000).unwrap_or(i64::MAX);
        if let Some(days) = expiry::certificate_end().and_then(|end| days_to_tell(end, now)) {
            tracing::warn!(
                days,
                "the certificate of this node expires soon; renew it, or clients and peers will reject the node"
            );
        }
    }
}

/// Whole days left, if that is worth a word.
fn days_to_tell(end: i64, now: i64) -> Option<i64> {
    let left = end.saturating_sub(now);
    (left < NOTICE).then_some(left.max(0) / 86_400)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_thirty_days_are_reported() {
        let days =
            [-5, 0, 86_399, 86_400, NOTICE - 1, NOTICE].map(|left| days_to_tell(1_000_000_000 + left, 1_000_000_000));
        assert_eq!(days, [Some(0), Some(0), Some(0), Some(1), Some(29), None]);
    }
}
