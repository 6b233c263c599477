//! Health and readiness follow what happens to requests, under faults for which the daemon has no condition.

use kvsim_daemon::Safeguard;

use super::safeguards::{SECOND, check_refuted};
use super::*;
use crate::themes::TOO_SLOW_FOR_VOTES;

const CLIENTS: Workload = Workload { clients: 4, hot_keys: 8, most_pause_millis: 600, conditional_percent: 0, ..IDLE };
/// Long enough for the bound of 30 s, and for the checks after it.
const LASTING: ScenarioStep = WaitMillis(40_000);

fn all_disks(fault: Fault) -> [ScenarioStep; 3] {
    [A1, B1, C1].map(|node| Disk(node, fault))
}

#[test]
fn refuted_healthy_while_no_disk_takes_writes() {
    let steps = [&[SECOND][..], &all_disks(Fault::OutOfInodes), &[LASTING]].concat();
    check_refuted(Safeguard::HealthFromOutcomes, Rule::Health, &scripted_plan(CLIENTS, &steps));
}

#[test]
#[ignore = "deep: kvsim"]
fn refuted_healthy_between_the_hangs_of_two_disks() {
    let crawling = [SECOND, Disk(B1, Fault::Crawling), Disk(C1, Fault::Crawling), LASTING, LASTING];
    let steps = [&crawling[..], &all_disks(Fault::None), &[LASTING, ExpectHealthy]].concat();
    let writers =
        Workload { clients: 6, most_pause_millis: 1500, conditional_percent: 100, named_percent: 100, ..CLIENTS };
    let plan = scripted_plan(writers, &steps);
    check_refuted(Safeguard::SlowCommitsFail, Rule::Health, &plan);
    assert_passes(plan);
}

#[test]
fn refuted_writes_continue_while_all_votes_time_out() {
    let steps = [&[SECOND][..], &all_disks(TOO_SLOW_FOR_VOTES), &[LASTING, ExpectReady([true; 3])]].concat();
    let writers = Workload { clients: 12, read_percent: 0, conditional_percent: 100, named_percent: 100, ..CLIENTS };
    check_refuted(Safeguard::VotedWritesCount, Rule::Health, &scripted_plan(writers, &steps));
}

#[test]
#[ignore = "deep: kvsim"]
fn stall_takes_a_node_out_only_while_another_disk_works() {
    let always_ready = [SECOND, ExpectReady([true; 3])].repeat(30);
    let one_left = [Disk(B1, Fault::None), Disk(C1, Fault::None), WaitMillis(10_000), ExpectReady([false, true, true])];
    let steps = [&[SECOND][..], &all_disks(Fault::HungSyncs), &always_ready, &one_left].concat();
    // A scan of anti-entropy would wait for the hung sync, which the simulator can do only by finishing it.
    let without = Some(Safeguard::AntiEntropy);
    for seed in 0..6 {
        for workload in [IDLE, CLIENTS] {
            assert_passes(Plan { seed, without, ..scripted_plan(workload, &steps) });
        }
    }
}

#[test]
fn refuted_ready_without_connections() {
    let steps = [SECOND, CutStreams(A1), LASTING];
    check_refuted(Safeguard::HealthFromOutcomes, Rule::Health, &scripted_plan(CLIENTS, &steps));
}

#[test]
fn refuted_writes_to_deleted_files() {
    let steps = [PutCold(A1), SECOND, DeleteFiles(A1), SwapCold(A1), PutCold(A1), WaitMillis(3000), Wipe(A1)];
    check_refuted(Safeguard::StoreFilesChecked, Rule::Durable, &scripted_plan(IDLE, &steps));
}

/// The final checks find every acknowledged write, although no node has the files that it started with.
#[test]
fn nodes_without_files_rebuild_each_other() {
    let mut steps = vec![PutCold(A1), SECOND, DeleteFiles(A1), DeleteFiles(B1), DeleteFiles(C1), PutCold(B1)];
    steps.extend([WaitMillis(30_000), ExpectReady([true; 3])]);
    steps.extend([A1, B1, C1].into_iter().flat_map(|node| [Wipe(node), WaitMillis(30_000), AwaitStableRing]));
    let counts = assert_passes(scripted_plan(IDLE, &steps));
    assert!(!counts.contains_key("forced recoveries") && counts.contains_key("health verdicts during a fault"));
}

#[test]
fn only_a_fault_of_its_own_takes_a_node_out_of_service() {
    let within_bound = WaitMillis(30_000);
    let one_disk = [Disk(A1, Fault::OutOfInodes), within_bound, ExpectReady([false, true, true])];
    let all = [&all_disks(Fault::OutOfInodes)[..], &[within_bound, ExpectReady([true; 3])]].concat();
    let recovered = [&all_disks(Fault::None)[..], &[within_bound, ExpectHealthy]].concat();
    let one_link = [CutStreams(B1), within_bound, ExpectReady([true, false, true])];
    let all_links = [CutStreams(A1), within_bound, ExpectReady([true; 3]), Heal, within_bound, ExpectHealthy];
    let steps = [&[SECOND][..], &one_disk, &all, &recovered, &one_link, &all_links].concat();
    for workload in [IDLE, Workload { clients: 2, most_pause_millis: 2000, ..CLIENTS }] {
        assert_passes(scripted_plan(workload, &steps));
    }
}
