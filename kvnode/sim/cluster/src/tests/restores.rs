//! A restore into a closed ring writes without votes. Whatever becomes of its attempts, none replaces a client's write.

use kvnode_api::tokens::CLOSED_START_MARK;
use kvnode_api::types::BatchResponse;
use kvnode_api::value_text;
use kvsim_daemon::Safeguard;
use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use serde_json::json;

use super::*;
use crate::run::sleep_millis;
use crate::{faults, nodes, tokens};

const KEYS: usize = 8;
const SEEDS: u64 = 24;

async fn start_closed(sim: &Rc<Sim>) -> Result<(), String> {
    for node in 0..sim.plan.members {
        let token_file = sim.nodes.get(node).data_directory().with_extension("tokens");
        std::fs::write(token_file, tokens::token_file() + CLOSED_START_MARK).expect("written");
        nodes::start(sim, node);
    }
    for node in 0..sim.plan.members {
        send_until_decided(sim, node, &SimRequest::new("GET /v1/kv/none").header("kv-restore", "true")).await?;
    }
    Ok(())
}

fn load_request(value: &str) -> SimRequest {
    let value = value_text::encode(value.as_bytes());
    let create = |key| json!({ "op": "put", "key": format!("{key}"), "value": value, "if_none_match": "*" });
    let operations: Vec<_> = (0..KEYS).map(create).collect();
    SimRequest::new("POST /v1/batch?restore=true")
        .header("kv-restore", "true")
        .json(&json!({ "operations": operations }))
}

/// Repeats the load until every key has a result, and returns their statuses and ETags.
async fn load(sim: &Sim, node: usize, value: &str) -> Result<Vec<(u16, String)>, String> {
    for _ in 0..100 {
        let response = load_request(value).fetch::<BatchResponse>(sim, node).await;
        if let Some(BatchResponse { results }) = response.filter(|it| it.results.iter().all(|it| it.status < 500)) {
            return Ok(results.into_iter().map(|it| (it.status, it.etag.unwrap_or_default())).collect());
        }
        sleep_millis(300).await;
    }
    Err("the backup is never loaded".to_owned())
}

/// Changes a key as a client, in one of four ways. Returns its value afterwards, unless the client only reads it.
async fn change_key(sim: &Sim, node: usize, key: usize) -> Result<Option<&'static str>, String> {
    let request = |method| SimRequest::new(format!("{method} /v1/kv/{key}"));
    match key % 4 {
        0 => Ok(None),
        1 => send_until_decided(sim, node, &request("DELETE")).await.map(|_| Some("")),
        2 => send_until_decided(sim, node, &request("PUT").body("put".into())).await.map(|_| Some("put")),
        _ => loop {
            let current = send_until_decided(sim, node, &request("GET")).await?;
            let swap = match current.header("etag") {
                Some(etag) => request("PUT").header("if-match", etag),
                None => request("PUT").header("if-none-match", "*"),
            };
            if send_until_decided(sim, node, &swap.body("swapped".into())).await?.status < 300 {
                return Ok(Some("swapped"));
            }
        },
    }
}

/// A node fails in the middle of the first attempt. Another node finishes or abandons the restore, and serves clients.
async fn restore_with_a_failure(sim: &Rc<Sim>) -> Result<(), String> {
    let mut random = sim.random(0);
    let mut roles = [A1, B1, C1];
    roles.shuffle(&mut random);
    let [coordinator, peer, survivor] = roles;
    start_closed(sim).await?;

    // An ordinary stamp of this coordinator would be above those of the clients. Only one peer hears from it.
    for step in [SetClock { node: coordinator, ahead_seconds: 7200 }, WaitMillis(3000), Cut(coordinator, survivor)] {
        faults::execute(sim, step).await;
    }
    let client_sim = Rc::clone(sim);
    sim.spawn_client(async move { drop(load_request("backup").send(&client_sim, coordinator).await) });
    kvsim_world::time::sleep(Duration::from_micros(random.random_range(0..12_000))).await;
    let failures = [Isolate(peer), Isolate(peer), Kill(peer), Pause(peer), Pause(coordinator), Kill(coordinator)];
    for step in [Heal, *failures.choose(&mut random).expect("not empty")] {
        faults::execute(sim, step).await;
    }

    let is_finished = random.random_bool(0.6);
    if is_finished {
        // While the survivor reconnects, it hands some creates back.
        while load(sim, survivor, "backup").await?.iter().any(|(status, _)| *status != 201) {
            sleep_millis(300).await;
        }
    }
    send_until_decided(sim, survivor, &SimRequest::new("POST /v1/kv-open")).await?;
    let mut expected = Vec::new();
    for key in 0..KEYS {
        expected.push(change_key(sim, survivor, key).await?.or(is_finished.then_some("backup")));
    }

    faults::end_all(sim).await;
    sleep_millis(12_000).await;
    for (key, expected) in expected.into_iter().enumerate() {
        let found =
            send_until_decided(sim, peer, &SimRequest::new(format!("GET /v1/kv/{key}?consistency=all"))).await?;
        let value = if found.status == 404 { "" } else { &found.body };
        if expected.is_some_and(|expected| value != expected) {
            return Err(format!("key {key} has {value:?} instead of {expected:?}"));
        }
    }
    Ok(())
}

fn plan(seed: u64, without: Option<Safeguard>) -> Plan {
    Plan { seed, without, has_tokens: true, ..scripted_plan(IDLE, &[]) }
}

#[test]
fn late_attempt_of_a_restore_replaces_no_write_of_a_client() {
    for seed in 0..SEEDS {
        assert_eq!(run_own_scenario(plan(seed, None), restore_with_a_failure), Ok(()), "seed {seed}");
    }
}

#[test]
fn refuted_a_restore_with_ordinary_stamps() {
    let run = |seed| run_own_scenario(plan(seed, Some(Safeguard::RestoredBelowClients)), restore_with_a_failure);
    let seed = (0..4 * SEEDS).find(|seed| run(*seed).is_err_and(|reason| reason.contains("has \"backup\" instead")));
    assert_eq!(run_own_scenario(plan(seed.expect("a late attempt wins"), None), restore_with_a_failure), Ok(()));
}

#[test]
fn restore_can_be_repeated_but_writes_nothing_over_other_values_or_in_an_open_ring() {
    let scenario = async |sim: &Rc<Sim>| {
        start_closed(sim).await?;
        let first = load(sim, A1, "first").await?;
        assert!(first.iter().all(|(status, _)| *status == 201), "{first:?}");
        assert_eq!(load(sim, B1, "first").await?, first);
        let handed_back = vec![(409, String::new()); KEYS];
        assert_eq!(load(sim, C1, "second").await?, handed_back);

        send_until_decided(sim, A1, &SimRequest::new("POST /v1/kv-open")).await?;
        send_until_decided(sim, A1, &SimRequest::new("DELETE /v1/kv/0")).await?;
        assert_eq!(load(sim, A1, "first").await?, handed_back);
        for (key, status) in [(0, 404), (1, 200)] {
            let found = send_until_decided(sim, B1, &SimRequest::new(format!("GET /v1/kv/{key}"))).await?;
            assert!(found.status == status && (status == 404 || found.body == "first"), "{found}");
        }
        Ok(())
    };
    assert_eq!(run_own_scenario(plan(1, None), scenario), Ok(()));
}
