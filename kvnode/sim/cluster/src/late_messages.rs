//! Plans in which the messages of an operation arrive after it has timed out, in the middle of later operations.
//!
//! A cut link does not test that. It delivers its old messages first, before any later operation can use the link. Here
//! the network holds back a node's open connections, and lets its new connections overtake them. Each round uses new
//! keys, because the first conditional write of a key takes a shortcut that later ones cannot take.

use std::rc::Rc;
use std::time::Duration;

use kvsim_world::disk::Fault;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use crate::clients;
use crate::plan::ScenarioStep::{self, *};
use crate::plan::{Plan, Workload, pick};
use crate::retries::Caller;
use crate::run::{Sim, sleep_millis};

/// The keys of one round. With this many, each of three nodes is usually the first replica of one.
const KEYS_PER_ROUND: usize = 4;
/// The shortest timeouts end an operation between any two of its steps.
const TIMEOUT_MILLIS: [u64; 6] = [5, 20, 100, 300, 300, 2000];

/// Returns a plan of several rounds, each with its own keys and its own victim.
pub(crate) fn plan(random: &mut StdRng, plan: &Plan) -> Plan {
    let workload = Workload {
        clients: pick(random, &[0, 0, 0, 2]),
        updaters: pick(random, &[0, 0, 0, 2]),
        hot_keys: 1,
        all_percent: pick(random, &[0, 0, 20]),
        named_percent: pick(random, &[0, 0, 50]),
        conditional_percent: pick(random, &[30, 80, 100, 100]),
        ttl_percent: pick(random, &[0, 0, 30]),
        watchers: 0,
        key_watchers: 0,
        ..plan.workload
    };

    let mut steps = vec![PutCold(0)];
    for round in 0..random.random_range(2..=5) {
        steps.extend(draw_round(random, plan.members, round));
    }
    Plan { hosts: plan.members, workload, steps, has_successor: false, ..*plan }
}

/// Draws one round. The messages of some writes are held back, their node has further faults, and more writes follow.
fn draw_round(random: &mut StdRng, members: usize, round: usize) -> Vec<ScenarioStep> {
    let victim = random.random_range(0..members);
    let mut steps = Vec::new();

    // Earlier writes leave records, votes and kept ballots.
    if random.random_ratio(1, 3) {
        steps.extend([draw_burst(random, members, victim, round), WaitMillis(100)]);
    }

    // A write takes a few milliseconds, so the network may begin to hold it back at any of its steps.
    steps.extend([Burst { node: victim, round }, WaitMillis(random.random_range(0..7))]);
    steps.push(HoldBack { node: victim, overtaken_by: random.random_range(1..20) });
    steps.push(WaitMillis(pick(random, &[20, 400, 400, 2100])));

    let disk = pick(random, &[Fault::Hung, Fault::HungSyncs, Fault::HungSyncs, Fault::Slow, Fault::None]);
    let slow_disk = if random.random_ratio(3, 4) { victim } else { random.random_range(0..members) };
    let mut faults = [
        match random.random_range(0..8) {
            // The victim notices by itself that its connections are silent.
            0 => vec![WaitMillis(4000)],
            1 => vec![Kill(victim), Start(victim), WaitMillis(1500)],
            _ => vec![DropHeldConnections(victim), WaitMillis(pick(random, &[100, 400]))],
        },
        vec![Disk(slow_disk, disk)],
    ];
    faults.shuffle(random);
    steps.extend(faults.concat());

    for _ in 0..random.random_range(1..=2) {
        steps.extend([draw_burst(random, members, victim, round), WaitMillis(pick(random, &[10, 150, 400]))]);
    }
    let mut endings = [Heal, Disk(slow_disk, Fault::None)];
    endings.shuffle(random);
    steps.extend(endings);
    steps.push(WaitMillis(500));
    steps
}

fn draw_burst(random: &mut StdRng, members: usize, victim: usize, round: usize) -> ScenarioStep {
    let node = if random.random_ratio(3, 4) { victim } else { random.random_range(0..members) };
    Burst { node, round }
}

/// Starts a client for each key of a round. It sends one or two requests to `node`, most of them with a short timeout.
pub(crate) fn begin_burst(sim: &Rc<Sim>, node: usize, round: usize) {
    for number in 0..KEYS_PER_ROUND {
        let key = format!("k/round{round}-{number}");
        let mut caller = Caller::new(sim);
        caller.only_node = Some(node);
        caller.held_percent = 0;
        sim.spawn_client(send_requests(caller, node, key));
    }
}

async fn send_requests(mut caller: Caller, node: usize, key: String) {
    let sim = Rc::clone(&caller.sim);
    let workload = &sim.plan.workload;
    for _ in 0..pick(&mut caller.random, &[1, 1, 2]) {
        sleep_millis(pick(&mut caller.random, &[0, 0, 0, 2, 30])).await;
        if caller.random.random_ratio(1, 10) {
            clients::get(&sim, node, &key, "quorum").await;
            continue;
        }

        caller.timeout = Some(Duration::from_millis(pick(&mut caller.random, &TIMEOUT_MILLIS)));
        clients::write(&sim, &mut caller, &key, (workload.conditional_percent, workload.named_percent)).await;
    }
}
