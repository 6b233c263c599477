//! Finds out whether the cluster is unavailable, for `/v1/status/leader`.
//!
//! The proxy has no token, so it asks each endpoint's `/readyz`. Some load balancers do not forward that. Then the
//! requests of its clients are the only evidence, and without any it reports no outage.

use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kvclient::{Client, Config, Error};
use kvnode_runtime::clock;
use parking_lot::Mutex;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for which a probe's result or a successful request counts.
const FRESH_TIME: Duration = Duration::from_secs(1);
/// The time for which a failed request counts. Clients retry more often.
const FAILURE_TIME: Duration = Duration::from_secs(30);

/// The best that any endpoint says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readiness {
    NotReady,
    Unknown,
    Ready,
}

/// The latest request that has either been served or met an outage.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Evidence {
    pub(crate) at: Instant,
    pub(crate) was_served: bool,
}

pub(crate) struct OutageDetector {
    endpoints: Vec<Client>,
    last_probe: tokio::sync::Mutex<Option<(Instant, Readiness)>>,
    last_request: Mutex<Option<Evidence>>,
}

impl OutageDetector {
    pub(crate) fn new(config: &Config, ca_file: &Path) -> Self {
        // With settings from which no client can be made, no endpoint is ready.
        let client = Client::new(&Config { token: None, timeout: PROBE_TIMEOUT, ..config.clone() });
        let endpoints = client.map(|client| client.following_ca_file(ca_file).each_endpoint()).unwrap_or_default();
        Self { endpoints, last_probe: tokio::sync::Mutex::default(), last_request: Mutex::default() }
    }

    pub(crate) fn record_request(&self, was_served: bool) {
        *self.last_request.lock() = Some(Evidence { at: clock::monotonic_now(), was_served });
    }

    pub(crate) async fn detect(&self) -> bool {
        let mut last_probe = self.last_probe.lock().await;
        let readiness = match *last_probe {
            Some((at, readiness)) if clock::monotonic_now() < at + FRESH_TIME => readiness,
            _ => {
                let readiness = self.probe().await;
                *last_probe = Some((clock::monotonic_now(), readiness));
                readiness
            }
        };
        is_outage(readiness, *self.last_request.lock(), clock::monotonic_now())
    }

    async fn probe(&self) -> Readiness {
        let mut probes: FuturesUnordered<_> = self.endpoints.iter().map(Client::readyz).collect();
        let mut best = Readiness::NotReady;
        while let Some(probe) = probes.next().await {
            match probe {
                Ok(probe) if probe.ok => return Readiness::Ready,
                Ok(_) | Err(Error::Unreachable { .. } | Error::NoAnswer { .. }) => {}
                Err(_) => best = Readiness::Unknown,
            }
        }
        best
    }
}

pub(crate) fn is_outage(readiness: Readiness, last_request: Option<Evidence>, now: Instant) -> bool {
    match readiness {
        Readiness::Ready => false,
        Readiness::Unknown => last_request.is_some_and(|last| !last.was_served && now < last.at + FAILURE_TIME),
        // A draining node is not ready but still serves, and so may nodes that the proxy has discovered.
        Readiness::NotReady => !last_request.is_some_and(|last| last.was_served && now < last.at + FRESH_TIME),
    }
}
