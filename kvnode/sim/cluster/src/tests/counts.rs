//! A count from summaries equals the number of keys in a model, beside stale replicas, silent nodes and ring changes.

use kvnode_api::types::{BatchResponse, CountDocument};
use kvsim_daemon::Safeguard;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::json;

use super::*;
use crate::{faults, recovery};

/// A listing hides this key, because it looks like the queue of a lock.
const INTERNAL_KEY: &str = "k/lock.~queue";

/// Puts and deletes random keys through a1, in the cluster and in the model.
async fn change_keys(sim: &Sim, model: &mut BTreeSet<String>, random: &mut StdRng) -> Result<(), String> {
    let keys: BTreeSet<String> = (0..6).map(|_| format!("k/{}", random.random_range(0..40))).collect();
    let mut operations = vec![json!({ "op": "put", "key": INTERNAL_KEY, "value": "" })];
    for key in keys {
        if model.remove(&key) {
            operations.push(json!({ "op": "delete", "key": key }));
        } else {
            operations.push(json!({ "op": "put", "key": key, "value": "" }));
            model.insert(key);
        }
    }

    let batch = SimRequest::new("POST /v1/batch").json(&json!({ "operations": operations }));
    for _ in 0..20 {
        if batch.fetch::<BatchResponse>(sim, A1).await.is_some_and(|it| it.results.iter().all(|it| it.status < 300)) {
            return Ok(());
        }
    }
    Err("a batch keeps failing".to_owned())
}

async fn check_counts(sim: &Sim, node: usize, model: &BTreeSet<String>) -> Result<(), String> {
    let in_prefix = |prefix| model.iter().filter(|key| key.starts_with(prefix)).count();
    for (prefix, expected) in [("k/", model.len()), ("k/1", in_prefix("k/1")), ("k/lock.~", 1)] {
        let response =
            send_until_decided(sim, node, &SimRequest::new(format!("GET /v1/kv?count&prefix={prefix}"))).await?;
        let counted = response.json::<CountDocument>().filter(|it| it.next.is_none()).map(|it| it.count);
        if counted != Some(expected as u64) {
            return Err(format!("{prefix} has {expected} keys, and the count is {response}"));
        }
    }
    Ok(())
}

async fn count_beside_faults(sim: &Rc<Sim>) -> Result<(), String> {
    let mut random = sim.random(0);
    let mut model = BTreeSet::new();
    recovery::require(recovery::form_cluster(sim).await, || "no ring".to_owned())?;

    // Only a1 has the hints for c1, and it is silent when c1 returns. So b1 and the stale c1 are the quorum.
    let rounds: [(&[ScenarioStep], &[ScenarioStep], usize); 4] = [
        (&[], &[], C1),
        (&[Kill(C1)], &[Pause(A1), Start(C1)], C1),
        (&[Resume(A1), WaitMillis(3000), Pause(B1)], &[], A1),
        (&[Resume(B1), WaitMillis(3000), Add(C2)], &[], B1),
    ];
    for (before_writes, after_writes, counter) in rounds {
        for step in before_writes {
            faults::execute(sim, *step).await;
        }
        for _ in 0..3 {
            change_keys(sim, &mut model, &mut random).await?;
        }
        for step in after_writes {
            faults::execute(sim, *step).await;
        }
        check_counts(sim, counter, &model).await?;
    }

    faults::execute(sim, AwaitStableRing).await;
    check_counts(sim, C2, &model).await
}

fn plan(seed: u64, without: Option<Safeguard>) -> Plan {
    Plan { seed, without, partitions: 8, ..scripted_plan(IDLE, &[Add(C2)]) }
}

#[test]
fn count_equals_the_model_beside_faults() {
    for seed in 0..6 {
        assert_eq!(run_own_scenario(plan(seed, None), count_beside_faults), Ok(()), "seed {seed}");
    }
}

#[test]
fn refuted_a_count_from_one_replica() {
    let run = |seed| run_own_scenario(plan(seed, Some(Safeguard::SummariesCompared)), count_beside_faults);
    assert!((0..6).any(|seed| run(seed).is_err_and(|reason| reason.contains("and the count is"))));
}
