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
use super::endpoints::{Endpoint, EndpointOrder, LookupNeed, MIN_HEDGE_DELAY, UNKNOWN_EPOCH};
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
            // The call waits only briefly, so that it keeps most of its time. Slower lookups finish in the background.
            let max_wait = MIN_HEDGE_DELAY.min(self.timeout / 4);
            clock::until(now + max_wait, join_all(lookups)).await;
        }
    }

    /// Reads the list of nodes and probes the failed endpoints, in the background.
    pub(super) fn refresh_if_due(&self) {
        // A caller that names one endpoint may want exactly that node.
        let has_choice_of_nodes = self.endpoints.len() > 1 || matches!(self.order, EndpointOrder::Random(_));
        let may_discover_nodes = has_choice_of_nodes && self.may_use_any_node;
        if may_discover_nodes && self.table().begin_refresh(clock::monotonic_now()) {
            // `issue_time` counts the attempts of the caller's write, and these requests are not part of that write.
            let client = Self { timeout: REFRESH_TIMEOUT, issue_time: None, ..self.clone() };
            tokio::runtime::Handle::current().spawn(async move {
                client.read_nodes().await;
                let failed = client.table().to_probe();
                join_all(failed.iter().map(|endpoint| client.probe_endpoint(endpoint))).await;
            });
        }
    }

    /// Updates the endpoint table from the cluster's list of nodes. After a failure, the next refresh tries again.
    async fn read_nodes(&self) {
        let is_behind_load_balancer = !self.table().may_be_direct();
        if is_behind_load_balancer {
            return;
        }

        let Ok(response) = self.send(&ApiCall::read("/v1/nodes")).await else { return };
        if matches!(response.status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) {
            // The list is not accessible. An empty list makes the table assume a load balancer, which stops these
            // requests. A table that already knows that it reaches the nodes directly stays as it is.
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
            let latency = clock::monotonic_now() - started;
            self.table().record_response(endpoint, latency, UNKNOWN_EPOCH);
        }
    }
}
