//! The clock by which tokens expire: the time on which the nodes agree, as for values.
//!
//! Comparing the nodes' clocks takes locks, which a request must not pay for. So that is done once a second, and the
//! monotonic clock supplies the time since then. A jump of this node's wall clock therefore has no effect.

use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwapOption;

use crate::runtime::clock;

/// Follows this node's wall clock until it is first set.
#[derive(Default)]
pub(crate) struct ExpiryClock(ArcSwapOption<(Instant, u64)>);

impl ExpiryClock {
    pub(crate) fn set(&self, now_micros: u64) {
        self.0.store(Some(Arc::new((clock::monotonic_now(), now_micros))));
    }

    pub(crate) fn now_micros(&self) -> u64 {
        let reading = self.0.load();
        let Some((set_at, micros)) = reading.as_deref() else { return clock::wall_micros() };
        let elapsed = clock::monotonic_now().saturating_duration_since(*set_at);
        micros.saturating_add(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX))
    }
}
