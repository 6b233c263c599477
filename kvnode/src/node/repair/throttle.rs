//! Throttles transfers between replicas so that they do not slow clients down.
//!
//! Every node tracks the latency of its own clients. After each page, the pulling node asks the source how long to
//! pause, and uses the longer of that and its own pause. The policy is `protocol::throttle`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::id::NodeId;
use protocol::throttle::{LatencyWindow, MAX_PAUSE_FACTOR, TransferThrottle as Policy};

use crate::metrics::Metrics;
use crate::node::parts::NodeParts;
use crate::peer::client::PeerPool;
use crate::peer::{PeerReply, PeerRequest, TrafficClass};
use crate::runtime::clock;

/// The sampling interval for client latency.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The longest pause. A page that was slow for another reason, such as a paused node, must not stall a transfer.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// This node's throttle for transfers between replicas.
pub(in crate::node) struct NodeThrottle {
    peers: PeerPool,
    metrics: Metrics,
    policy: Mutex<Policy>,
    /// When a transfer last asked how long to pause.
    asked_at: Mutex<Option<Instant>>,
}

impl NodeThrottle {
    pub(super) fn new(parts: &NodeParts) -> Self {
        Self {
            peers: parts.peers.clone(),
            metrics: parts.metrics.clone(),
            policy: Mutex::default(),
            asked_at: Mutex::default(),
        }
    }

    /// Returns the pause after a page, as a multiple of its duration, and records that a transfer is running.
    pub(in crate::node) fn pause_factor(&self) -> u8 {
        *self.asked_at.lock() = Some(clock::monotonic_now());
        self.policy.lock().rest()
    }
}

/// Feeds client latency to the throttle policy until shutdown.
pub(in crate::node) async fn run(throttle: Arc<NodeThrottle>) {
    let (mut requests_before, mut duration_before) = throttle.metrics.foreground();
    loop {
        clock::sleep(SAMPLE_INTERVAL).await;
        let (requests, duration) = throttle.metrics.foreground();
        // A transfer sets `asked_at` after each page. Twice the longest pause leaves it time for a pause and a page.
        let is_transfer_running = throttle.asked_at.lock().is_some_and(|at| at.elapsed() <= MAX_PAUSE * 2);
        let window = LatencyWindow {
            requests: u32::try_from(requests - requests_before).unwrap_or(u32::MAX),
            took: duration.saturating_sub(duration_before),
            is_copied: is_transfer_running,
        };
        requests_before = requests;
        duration_before = duration;

        let mut policy = throttle.policy.lock();
        *policy = policy.after(window);
    }
}

/// Sleeps for a multiple of the time that a page from `source` took. The multiple is the largest of `min_factor` and
/// the two nodes' pause factors.
pub(super) async fn pause_after_page(throttle: &NodeThrottle, source: NodeId, took: Duration, min_factor: u8) {
    let deadline = clock::monotonic_now() + SAMPLE_INTERVAL;
    let source_factor = match throttle.peers.request(source, &PeerRequest::Pace, TrafficClass::Sync, deadline).await {
        Ok(PeerReply::Pace(factor)) => factor,
        // A source that does not answer is treated as fully loaded.
        _ => MAX_PAUSE_FACTOR,
    };
    let factor = min_factor.max(source_factor).max(throttle.pause_factor());
    clock::sleep(MAX_PAUSE.min(took * u32::from(factor))).await;
}

/// Pauses after a page of hints, if this node has clients.
pub(super) async fn pause_after_hints(throttle: &NodeThrottle, took: Duration) {
    let factor = throttle.policy.lock().rest_after_hints();
    if factor > 0 {
        clock::sleep(MAX_PAUSE.min(took * u32::from(factor))).await;
    }
}
