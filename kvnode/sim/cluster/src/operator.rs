//! The simulated operator: changes the ring through the admin API, forces recoveries and polls the status routes.
//!
//! It sees only what the API shows. A refused request is not an error, because faults may be active.

use std::rc::Rc;

use futures_util::future::join_all;
use kvnode_api::types::{RecoveryResponse, RingDocument};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use serde_json::{Value, json};

use crate::http::{SimRequest, SimResponse};
use crate::plan::{NODE_NAMES, pick};
use crate::run::{Sim, sleep_millis};

const STATUS_ROUTES: [&str; 8] =
    ["/v1/cluster", "/v1/ring", "/v1/ring/history", "/v1/load", "/v1/nodes", "/v1/partitions", "/livez", "/metrics"];

/// Returns the nodes that are running and not paused.
pub(crate) fn running_nodes(sim: &Sim) -> Vec<usize> {
    (0..sim.plan.hosts)
        .filter(|node| sim.nodes.get(*node).is_running() && !sim.nodes.get(*node).host.is_paused())
        .collect()
}

/// Returns the ring with the highest epoch, and one of the nodes that have it.
pub(crate) async fn latest_ring(sim: &Sim) -> Option<(usize, RingDocument)> {
    let mut rings = Vec::new();
    for node in running_nodes(sim) {
        rings.extend(SimRequest::new("GET /v1/ring").fetch::<RingDocument>(sim, node).await.map(|ring| (node, ring)));
    }
    kvsim_world::random(|random| rings.shuffle(random));
    rings
        .into_iter()
        .max_by_key(|(node, ring)| (ring.epoch, members(ring).contains(node)))
        .filter(|(_, ring)| ring.epoch > 0)
}

pub(crate) fn members(ring: &RingDocument) -> Vec<usize> {
    (0..NODE_NAMES.len()).filter(|node| ring.nodes.iter().any(|member| member.name == NODE_NAMES[*node])).collect()
}

/// Posts to an admin route of the node with the latest ring. Returns the response if the request succeeded.
pub(crate) async fn post(sim: &Sim, route: &str, body: Option<&Value>) -> Option<SimResponse> {
    post_to(sim, latest_ring(sim).await?.0, route, body).await
}

pub(crate) async fn post_to(sim: &Sim, node: usize, route: &str, body: Option<&Value>) -> Option<SimResponse> {
    let request = SimRequest::new(format!("POST /v1/admin/{route}"));
    let response = body.into_iter().fold(request, SimRequest::json).send(sim, node).await;
    let shown = response.as_ref().map(|response| (response.status, &response.body));
    sim.trace(format_args!("operator at {}: {route}: {shown:?}", NODE_NAMES[node]));
    response.ok().filter(|response| response.status < 300)
}

/// Asks all nodes at once to add a node, or to remove it if it is in the ring. Each proposes an epoch of its own.
pub(crate) async fn race_ring_changes(sim: &Sim, subject: usize) {
    let Some((_, ring)) = latest_ring(sim).await else { return };
    let verb = if members(&ring).contains(&subject) { "remove" } else { "add" };
    let change = json!({ verb: [NODE_NAMES[subject]], "accept_risk": true });
    join_all(running_nodes(sim).into_iter().map(|node| post_to(sim, node, "ring", Some(&change)))).await;
}

/// Follows the runbook for lost quorums: a dry run says whether a forced recovery is needed, and names the lost nodes.
/// No guarantee holds across a forced recovery, so the history is checked just before it.
pub(crate) async fn force_recovery(sim: &Sim) -> Option<()> {
    let dry_run: RecoveryResponse = post(sim, "force-recover", Some(&json!({}))).await?.json()?;
    sim.history.borrow().check(sim);
    sim.history.borrow_mut().was_forced = true;
    post(sim, "force-recover", Some(&json!({ "lost": dry_run.lost }))).await?;
    sim.count("forced recoveries", 1);
    Some(())
}

/// Polls the status routes and the rolling-restart lease until the faults end. These must not crash in any node state.
pub(crate) async fn poll_status_routes(sim: Rc<Sim>) {
    let mut random = sim.random(200);
    while !sim.is_ending.get() {
        sleep_millis(random.random_range(0..6000)).await;
        let node = random.random_range(0..sim.plan.hosts);
        if random.random_ratio(1, 5) {
            let id = pick(&mut random, &["one", "two"]);
            let seconds = pick(&mut random, &[0, 5]);
            post_to(&sim, node, "lease", Some(&json!({ "id": id, "holder": id, "seconds": seconds }))).await;
        } else {
            drop(SimRequest::new(format!("GET {}", pick(&mut random, &STATUS_ROUTES))).send(&sim, node).await);
        }
    }
}
