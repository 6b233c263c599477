//! The retry loop for all AWS calls outside a plan.
//!
//! The steps of a plan are retried by `apply`, which also looks for the effect of a call whose response was lost.

use std::future::Future;
use std::time::Duration;

use backon::{ExponentialBuilder, Retryable as _};

use super::clients::AwsClients;
use super::rate_limit::pause;
use crate::provider::{CloudFailure, FailureClass};

/// The first delay, which doubles after each attempt. Jitter makes each delay up to twice as long.
const FIRST_DELAY: Duration = Duration::from_millis(200);
const MAX_DELAY: Duration = Duration::from_secs(10);

/// How long a failure may last before it is reported.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Patience {
    /// 13 to 25 seconds.
    Brief,
    /// One to two minutes, for a change that the command cannot continue without.
    Long,
}

impl AwsClients {
    /// Repeats `attempt` with exponential backoff while its failure `is_retryable`, and returns the last result.
    pub(crate) async fn retry_if<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        patience: Patience,
        is_retryable: impl FnMut(&E) -> bool,
        attempt: impl FnMut() -> F,
    ) -> Result<T, E> {
        let retries = match patience {
            Patience::Brief => 6,
            Patience::Long => 11,
        };
        let backoff = ExponentialBuilder::new().with_min_delay(FIRST_DELAY).with_max_delay(MAX_DELAY).with_jitter();
        let haste = self.haste;
        let sleep = move |delay: Duration| pause(delay.div_f64(haste));
        attempt.retry(backoff.with_max_times(retries)).sleep(sleep).when(is_retryable).await
    }

    /// Repeats `attempt` while it fails with one of these classes.
    pub(crate) async fn retry_on<T, F: Future<Output = Result<T, CloudFailure>>>(
        &self,
        patience: Patience,
        classes: &[FailureClass],
        attempt: impl FnMut() -> F,
    ) -> Result<T, CloudFailure> {
        self.retry_if(patience, |failure: &CloudFailure| classes.contains(&failure.class), attempt).await
    }

    /// Repeats an idempotent change while AWS throttles it, does not respond, or does not know a resource yet.
    ///
    /// # Errors
    /// The last failure.
    pub async fn retry_change<T, F: Future<Output = Result<T, CloudFailure>>>(
        &self,
        attempt: impl FnMut() -> F,
    ) -> Result<T, CloudFailure> {
        use FailureClass::{Gone, NotYet, Throttled, Transient};
        self.retry_on(Patience::Brief, &[Throttled, Transient, NotYet, Gone], attempt).await
    }
}
