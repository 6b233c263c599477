//! The short tasks that outlive a call: resolving names, reading the list of nodes, probing failed endpoints, and
//! cleanups.
//!
//! Each task ends by its own deadline, and an idle client runs none. A cleanup frees a lock or a place in its queue
//! after the future that wanted it was dropped.

use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use kvnode_api::types::NodesDocument;
use tokio::task::JoinHandle;

use super::Client;
use super::call::ApiCall;
use super::endpoints::{Endpoint, EndpointOrder, LookupNeed, MIN_HEDGE_DELAY};
use super::pools::host_name;
use crate::clock;

const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Waits until the locks and queue places of dropped futures are freed. Call it before the runtime shuts down.
    pub async fn finish_cleanups(&self) {
        self.cleanups.closed().await;
    }

    /// Does nothing outside a runtime. The keys then expire instead.
    pub(super) fn spawn_cleanup(&self, cleanup: impl Future<Output = ()> + Send + 'static) -> Option<JoinHandle<()>> {
        let running = self.cleanups.subscribe();
        Some(tokio::runtime::Handle::try_current().ok()?.spawn(async move {
            cleanup.await;
            drop(running);
        }))
    }

    /// Looks up the addresses of the configured names. The known ones stay in use while the resolver is slow or fails.
    pub(super) async fn resolve_if_due(&self) {
        let now = clock::monotonic_now();
        let need = self.table().begin_lookup(now);
        if need == LookupNeed::NotDue {
            return;
        }

        let mut lookups = Vec::new();
        for url in &*self.endpoints {
            let Some(host) = host_name(url) else { continue };
            let url = url.clone();
            let client = self.clone();
            lookups.push(tokio::runtime::Handle::current().spawn(async move {
                let pools = client.credentials.pools();
                if let Some(Ok(addresses)) = clock::until(now + REFRESH_TIMEOUT, pools.look_up(&host)).await {
                    client.table().set_addresses(&url, &addresses);
                }
            }));
        }

        if need == LookupNeed::BeforeCall {
            clock::until(now + MIN_HEDGE_DELAY.min(self.timeout / 4), join_all(lookups)).await;
        }
    }

    /// Reads the list of nodes and probes the failed endpoints, in the background.
    pub(super) fn refresh_if_due(&self) {
        // A caller that names one endpoint may want exactly that node.
        let may_follow = self.endpoints.len() > 1 || matches!(self.order, EndpointOrder::Random(_));
        if may_follow && self.may_be_balanced && self.table().begin_refresh(clock::monotonic_now()) {
            let client = Self { timeout: REFRESH_TIMEOUT, issue_time: None, ..self.clone() };
            tokio::runtime::Handle::current().spawn(async move {
                client.read_nodes().await;
                let failed = client.table().to_probe();
                join_all(failed.iter().map(|endpoint| client.probe_endpoint(endpoint))).await;
            });
        }
    }

    async fn read_nodes(&self) {
        if !self.table().may_be_direct() {
            return;
        }
        let Ok(response) = self.send(&ApiCall::read("/v1/nodes")).await else { return };
        if matches!(response.status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) {
            // An empty list stops these requests, unless an endpoint is already known to be a node.
            self.table().set_nodes(Vec::new());
        } else if let Ok(document) = response.json::<NodesDocument>() {
            let nodes = document.nodes.iter().map(|node| (format!("https://{}", node.api), node.in_ring));
            self.table().set_nodes(nodes.collect());
        }
    }

    async fn probe_endpoint(&self, endpoint: &Endpoint) {
        let started = clock::monotonic_now();
        let call = ApiCall::read("/readyz");
        let head = self.attempt(endpoint, &call.path_and_query, &call, started + self.timeout).await;
        if head.is_ok_and(|response| response.status().is_success()) {
            self.table().record_response(endpoint, clock::monotonic_now() - started, 0);
        }
    }
}
