//! Fills all disks but one of a healthy cluster, which must still restart, read, delete and reclaim.
//!
//! Every request must succeed without a retry, and a refused put must be stored nowhere. `stores` checks throughout
//! a run that no value is stored below the hard floor.

use std::rc::Rc;

use kvnode_api::types::{ReclaimDocument, ReclaimState};
use kvsim_world::disk::Fault;

use crate::clients::{self, PendingWrite};
use crate::history::{WriteCondition, WriteOutcome};
use crate::http::SimRequest;
use crate::plan::{NODE_NAMES, ScenarioStep};
use crate::recovery::require;
use crate::run::{Rule, Sim, sleep_millis};
use crate::stores::parse_key;
use crate::{faults, operator};

const OVERWRITTEN_KEY: &str = "k/overwritten";
const KEPT_KEY: &str = "k/kept";
const REFUSED_KEY: &str = "k/refused";

pub(crate) async fn check(sim: &Rc<Sim>) {
    match check_operations(sim).await {
        Ok(()) => sim.count("clusters that served on filled disks", 1),
        Err(text) => sim.fail(Rule::DiskSpace, format!("with filled disks, {text}")),
    }
    faults::end_all(sim).await;
}

async fn check_operations(sim: &Rc<Sim>) -> Result<(), String> {
    let members = operator::members(&operator::latest_ring(sim).await.ok_or("no node has a ring")?.1);
    let (&node, full) = members.split_first().ok_or("the ring is empty")?;
    let put = async |key, condition, level| {
        PendingWrite::begin(sim, key, false, condition, None).send(node, level, None).await
    };
    for key in [OVERWRITTEN_KEY, KEPT_KEY] {
        put(key, WriteCondition::None, "all").await;
    }
    let execute = async |step: fn(usize) -> ScenarioStep| {
        for member in full {
            faults::execute(sim, step(*member)).await;
        }
    };
    execute(|member| ScenarioStep::Disk(member, Fault::Filled)).await;
    // The coordinator does not know of the other full disks yet, so its peer with space may store this.
    let coordinator = full.first().copied().unwrap_or(node);
    PendingWrite::begin(sim, OVERWRITTEN_KEY, false, WriteCondition::None, None)
        .send(coordinator, "quorum", None)
        .await;
    execute(ScenarioStep::Kill).await;
    execute(ScenarioStep::Start).await;
    sleep_millis(15_000).await;

    for condition in [WriteCondition::None, WriteCondition::Absent] {
        let verdict = put(REFUSED_KEY, condition, "quorum").await;
        let is_stored = sim.stores.borrow().has_stored(&parse_key(REFUSED_KEY));
        require(verdict == WriteOutcome::NotApplied && !is_stored, || {
            format!("a put is {verdict:?}; stored: {is_stored}")
        })?;
    }
    clients::list(sim, node).await.ok_or("a listing fails")?;
    for key in [OVERWRITTEN_KEY, KEPT_KEY] {
        let (value, etag) = clients::get(sim, node, key, "quorum").await.flatten().ok_or("a read fails")?;
        let condition = if key == KEPT_KEY { WriteCondition::Holds(value) } else { WriteCondition::None };
        let verdict = PendingWrite::begin(sim, key, true, condition, None).send(node, "all", Some(&etag)).await;
        require(verdict == WriteOutcome::Applied, || format!("the delete of {key} is {verdict:?}"))?;
    }
    execute(ScenarioStep::Reclaim).await;
    sleep_millis(2000).await;
    for member in full {
        let progress = SimRequest::new("GET /v1/reclaim").fetch::<ReclaimDocument>(sim, *member).await;
        let is_done = progress.as_ref().is_some_and(|progress| progress.state == ReclaimState::Done);
        require(is_done, || format!("{} does not reclaim: {progress:?}", NODE_NAMES[*member]))?;
    }
    Ok(())
}
