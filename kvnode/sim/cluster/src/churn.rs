//! Short-lived keys as sessions, locks and rate limits make them, and the check that nothing of them stays.
//!
//! A run with such keys ends by deleting its other keys too. After their expiry and a few GC runs, no member's store may
//! hold a row that names one of them: no record, chunk, vote or hint.

use std::time::Duration;

use futures_util::future::{join, join_all};
use kvsim_world::time;

use crate::clients::PendingWrite;
use crate::history::{self, WriteCondition, WriteOutcome};
use crate::http::SimRequest;
use crate::recovery::{compact, eventually, require};
use crate::run::{Rule, Sim, sleep_millis};

const CHURN_PREFIX: &str = "churn/";
/// Long enough to be stored in chunks.
const SESSION_BYTES: usize = 5000;
/// One run settles unfinished writes, and the next drops their votes. A replica that had none of those votes may have
/// to copy a tombstone back, and drops it in the third.
const MAX_GC_RUNS: u64 = 3;
/// Longer than every TTL, and than a wrong clock can have been ahead.
const TIME_BEFORE_RUN: Duration = Duration::from_secs(3 * 3600);
/// Long enough for anti-entropy after a GC run.
const REST_AFTER_RUN_MILLIS: u64 = 55_000;

/// Sends each recipe through a node, on new keys. Any request may fail.
pub(crate) async fn create_garbage(sim: &Sim, node: usize) {
    let id = history::now();
    let request = |method, key, query| SimRequest::new(format!("{method} /v1/kv/{CHURN_PREFIX}{key}{id}{query}"));
    let renew = |key| request("POST", key, "?op=renew&ttl=20s").header("kv-operation", &format!("{key}{id}"));
    let acquire = |key| request("PUT", key, "?ttl=5s").header("if-none-match", "*");
    let recipes = [
        vec![request("PUT", "session", "?ttl=10s").body("s".repeat(SESSION_BYTES)), renew("session")],
        vec![renew("stale")],
        vec![acquire("released"), request("DELETE", "released", "").header("if-match", "*")],
        vec![acquire("abandoned"), acquire("abandoned")],
        vec![request("POST", "rate", "?op=increment&ttl=2s")],
    ];
    let run = async |recipe: Vec<SimRequest>| {
        for request in recipe {
            let status = request.send(sim, node).await.map(|response| response.status);
            assert!(!matches!(status, Ok(400 | 405)), "{request} is malformed");
            sim.count("short-lived writes", matches!(status, Ok(200..300)).into());
        }
    };
    join_all(recipes.map(&run)).await;
}

/// Hosts that resumed together would have their timers in step, and drop each tombstone in the same instant.
async fn suspend_and_resume_in_turn(sim: &Sim) {
    let hosts: Vec<_> = (0..sim.plan.hosts).map(|index| sim.nodes.get(index).host).collect();
    hosts.iter().for_each(|host| host.set_paused(true));
    time::skip(TIME_BEFORE_RUN);
    for host in hosts {
        host.set_paused(false);
        sleep_millis(150).await;
    }
}

/// Keeps reading a dead key while its replicas drop it, which begins 10 s after the request for GC.
async fn poll_during_gc(sim: &Sim, node: usize, key: &str) {
    sleep_millis(10_000).await;
    for _ in 0..50 {
        let response = SimRequest::new(format!("GET /v1/kv/{key}")).send(sim, node).await;
        sim.count("reads of a dead key during GC", response.is_ok_and(|it| it.status == 404).into());
        sleep_millis(100).await;
    }
}

pub(crate) async fn check_nothing_stays(sim: &Sim, node: usize) -> Option<()> {
    let mut dead_keys = sim.history.borrow().keys();
    for key in &dead_keys {
        eventually(sim, Rule::Liveness, async || {
            let outcome = PendingWrite::begin(sim, key, true, WriteCondition::None, None).send(node, "all", None).await;
            require(outcome == WriteOutcome::Applied, || format!("the delete of {key} ends as {outcome:?}"))
        })
        .await?;
    }
    let polled_key = dead_keys.first().cloned().unwrap_or_else(|| CHURN_PREFIX.to_owned());
    dead_keys.insert(CHURN_PREFIX.to_owned());
    for run in 1..=MAX_GC_RUNS {
        suspend_and_resume_in_turn(sim).await;
        sleep_millis(3000).await;
        let collected = eventually(sim, Rule::Liveness, async || compact(sim).await);
        join(collected, poll_during_gc(sim, node, &polled_key)).await.0?;
        let left = sim.stores.borrow().rows_naming(&dead_keys);
        if left.is_empty() {
            sim.count("stores emptied of garbage", 1);
            sim.count("further GC runs for that", run - 1);
            break;
        } else if run == MAX_GC_RUNS {
            sim.fail(Rule::Garbage, format!("after {run} GC runs, these rows of dead keys are left: {left:?}"));
        } else {
            sleep_millis(REST_AFTER_RUN_MILLIS).await;
        }
    }
    Some(())
}
