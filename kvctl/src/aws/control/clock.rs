//! The clock for `infra::apply`.
//!
//! It measures monotonic time since the operation started, so wall clock changes do not affect it.

use std::time::{Duration, Instant};

use kvnode_runtime::clock;

/// A monotonic clock that starts at zero.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunClock {
    began: Instant,
    time_scale: f64,
}

impl RunClock {
    /// Starts a clock that runs `time_scale` times faster than real time. Only tests use a factor other than 1.
    #[must_use]
    pub(crate) fn start(time_scale: f64) -> Self {
        Self { began: clock::monotonic_now(), time_scale }
    }
}

impl infra::apply::ApplyClock for RunClock {
    fn now(&self) -> Duration {
        clock::monotonic_now().duration_since(self.began).mul_f64(self.time_scale)
    }

    async fn sleep(&self, time: Duration) {
        clock::sleep(time.div_f64(self.time_scale)).await;
    }
}
