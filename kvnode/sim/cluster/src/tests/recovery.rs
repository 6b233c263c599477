//! Busy keys take new writes again when a fault ends, and errors and health name the cause while they do not.

use std::rc::Rc;

use kvnode_api::types::{Problem, Verdict};
use kvsim_daemon::Safeguard;
use kvsim_world::{net, time};

use super::safeguards::check_refuted;
use super::*;
use crate::health::fetch_health;
use crate::http::{SimRequest, SimResponse};
use crate::new_writes::KeyForm;
use crate::run::{Sim, sleep_millis};
use crate::scale::cluster::{ClusterSize, LargeCluster};
use crate::{faults, nodes};

/// The proposals of a1 are chosen, but only after their requests have timed out.
fn two_slow_disks() -> Plan {
    let slow = Fault::SlowSyncs(1200);
    let steps = [Crowd { node: A1, seconds: 20 }, WaitMillis(500), Disk(B1, slow), Disk(C1, slow), WaitMillis(20_000)];
    scripted_plan(IDLE, &steps)
}

#[test]
fn refuted_evictions_of_uncached_results() {
    check_refuted(Safeguard::CachedBeforeEviction, Rule::Recovery, &two_slow_disks());
}

fn put() -> SimRequest {
    SimRequest::new("PUT /v1/kv/key").body("0".to_owned())
}

async fn send(sim: &Sim, form: KeyForm, request: SimRequest) -> SimResponse {
    form.add_to(sim, request).send(sim, A1).await.expect("a response")
}

async fn put_many(sim: &Sim, count: usize) {
    for _ in 0..count {
        assert!(send(sim, KeyForm::RandomUuid, put()).await.status < 300);
    }
}

#[track_caller]
fn assert_forgotten(response: &SimResponse) {
    assert!(response.status == 504 && response.to_string().ends_with("forgotten"), "{response}");
    assert!(!response.is_not_applied());
}

fn on_three_nodes(scenario: impl AsyncFnOnce(&Rc<Sim>) + 'static) {
    let prepared = async move |cluster: &LargeCluster| {
        cluster.await_healthy().await?;
        scenario(&cluster.sim).await;
        Ok(())
    };
    LargeCluster::run(ClusterSize { nodes: 3, partitions: 4 }, 1, prepared).expect("a healthy cluster");
}

async fn crash(sim: &Rc<Sim>, victims: &[usize]) {
    victims.iter().for_each(|node| sim.nodes.get(*node).kill());
    net::heal();
    victims.iter().for_each(|node| nodes::start(sim, *node));
    sleep_millis(5000).await;
}

/// Runs a scenario after all nodes have crashed with the results that a key had evicted.
fn after_lost_results(scenario: impl AsyncFnOnce(&Sim) + 'static) {
    on_three_nodes(async move |sim: &Rc<Sim>| {
        put_many(sim, 100).await;
        crash(sim, &[A1, B1, C1]).await;
        scenario(sim).await;
    });
}

#[test]
fn results_that_only_the_crashed_replicas_had_are_missed_for_one_retry_window() {
    // The lost results fall into different parts of a span.
    for delay_millis in [0, 5000, 10_000] {
        on_three_nodes(async move |sim: &Rc<Sim>| {
            sleep_millis(delay_millis).await;
            faults::isolate(sim, C1);
            let first = put().header("idempotency-key", "first");
            assert_eq!(send(sim, KeyForm::None, first.clone()).await.status, 201);
            put_many(sim, 100).await;
            let window_end = time::now() + Duration::from_secs(60);
            // Otherwise the first votes could still reach c1 when the network heals.
            faults::execute(sim, ResetConnections(C1)).await;
            crash(sim, &[A1, B1]).await;

            while time::now() + Duration::from_secs(5) < window_end {
                assert_forgotten(&send(sim, KeyForm::None, first.clone()).await);
                for _ in 0..20 {
                    assert_eq!(send(sim, KeyForm::TimedUuid, put()).await.status, 204);
                }
                sleep_millis(1000).await;
            }
            time::sleep(window_end + Duration::from_secs(2) - time::now()).await;
            assert_eq!(send(sim, KeyForm::RandomUuid, put()).await.status, 204);
        });
    }
}

#[test]
fn timeouts_count_only_responses_that_were_awaited() {
    on_three_nodes(async |sim: &Rc<Sim>| {
        let increment = SimRequest::new("POST /v1/kv/key?op=increment");
        let mut counted = 0;
        for request in [put().header("if-none-match", "*"), put(), increment] {
            for node in [A1, B1, C1] {
                [B1, C1].iter().for_each(|slow| sim.nodes.get(*slow).set_disk_fault(Fault::SlowSyncs(2500)));
                let response = KeyForm::TimedUuid.add_to(sim, request.clone()).send(sim, node).await;
                let problem: Problem = response.ok().and_then(|response| response.json()).expect("a problem");
                assert!(problem.kind.ends_with("deadline"), "{problem:?}");
                match problem.required {
                    Some(required) => assert_eq!((required, problem.received), (2, Some(1)), "{problem:?}"),
                    None => assert!(problem.detail.contains("they are slow"), "{problem:?}"),
                }
                counted += usize::from(problem.required.is_some());

                [B1, C1].iter().for_each(|slow| sim.nodes.get(*slow).set_disk_fault(Fault::None));
                sleep_millis(10_000).await;
            }
        }
        assert!((1..9).contains(&counted), "{counted} timeouts counted responses");
    });
}

#[test]
fn health_reports_a_gap_in_the_caches_while_other_writes_succeed() {
    for request in [put(), put().header("if-match", "*")] {
        after_lost_results(async move |sim: &Sim| {
            for _ in 0..15 {
                assert_forgotten(&send(sim, KeyForm::RandomUuid, request.clone()).await);
                assert_eq!(send(sim, KeyForm::TimedUuid, request.clone()).await.status, 204);
                sleep_millis(1000).await;
            }
            let health = fetch_health(sim, B1).await.expect("a report");
            assert!(health.verdict == Verdict::Degraded && health.summary.contains("idempotency key"), "{health:?}");

            sleep_millis(55_000).await;
            assert_eq!(send(sim, KeyForm::RandomUuid, request).await.status, 204);
            assert_eq!(fetch_health(sim, B1).await.map(|health| health.verdict), Some(Verdict::Healthy));
        });
    }
}

#[test]
fn refusals_that_a_client_causes_name_their_cause_and_leave_the_cluster_healthy() {
    after_lost_results(async |sim: &Sim| {
        let first = send(sim, KeyForm::TimedUuid, put()).await;
        let now: u64 = first.header("kv-time").and_then(|text| text.parse().ok()).expect("a time");
        let old_etag = put().header("if-match", first.header("etag").expect("an ETag"));
        for _ in 0..12 {
            send(sim, KeyForm::TimedUuid, put()).await;
        }
        let named = |name, issued: u64| {
            put().header("if-match", "*").header("kv-operation", name).header("kv-issued", &issued.to_string())
        };
        assert_eq!(send(sim, KeyForm::None, named("used", now)).await.status, 204);

        for _ in 0..15 {
            assert_forgotten(&send(sim, KeyForm::RandomUuid, old_etag.clone()).await);
            assert_forgotten(&send(sim, KeyForm::None, named("old", now - 20)).await);
            assert_eq!(send(sim, KeyForm::None, named("used", now).body("other".to_owned())).await.status, 422);
            sleep_millis(1000).await;
        }
        assert_eq!(fetch_health(sim, A1).await.map(|health| health.verdict), Some(Verdict::Healthy));
    });
}
