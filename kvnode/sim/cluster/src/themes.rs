//! Plans for properties that a random mix of faults rarely tests.
//!
//! The bound on waits applies only while a single node is faulty. A late attempt is dangerous only after its result has
//! been evicted or lost. Health must follow a fault only if it lasts. A zone's wrong clocks win only beside a second
//! fault. A failed put returns only if no later one has replaced it. Each theme replaces the steps of the plan that it is given.

use kvsim_world::disk::Fault;
use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::clients::COLD_KEYS;
use crate::plan::ScenarioStep::{self, *};
use crate::plan::{NODE_NAMES, Plan, Workload, pick};

/// A plain write finishes in time on such disks, and a conditional one does not.
pub(crate) const TOO_SLOW_FOR_VOTES: Fault = Fault::SlowSyncs(1100);

/// Harms one node at a time, while clients contend for a few keys through all nodes.
pub(crate) fn one_faulty_node(random: &mut StdRng, plan: &Plan) -> Plan {
    let workload = Workload {
        updaters: pick(random, &[0, 2, 4]),
        hot_keys: pick(random, &[1, 1, 4]),
        most_pause_millis: pick(random, &[100, 400, 400]),
        read_percent: 30,
        all_percent: 0,
        conditional_percent: pick(random, &[50, 100]),
        watchers: pick(random, &[0, 0, 1]),
        ..plan.workload
    };
    let mut steps = vec![ExpectPrompt, PutCold(0), RaceCold, WaitMillis(random.random_range(0..500))];
    steps.extend(random.random_ratio(1, 4).then_some(Flood));
    for _ in 0..pick(random, &[1, 1, 2]) {
        steps.extend(single_fault(random, plan.members));
        steps.extend([ExpectPrompt, WaitMillis(500)]);
    }
    Plan { hosts: plan.members, workload, steps, has_successor: false, ..*plan }
}

/// Returns the steps of one fault, including its end.
fn single_fault(random: &mut StdRng, members: usize) -> Vec<ScenarioStep> {
    let node = random.random_range(0..members);
    let others = (1..pick(random, &[2, members])).map(|offset| (node + offset) % members);
    let excused = |faults: Vec<ScenarioStep>| [vec![Excuse(node)], faults].concat();
    let (mut steps, ending) = match random.random_range(0..10) {
        0 => return rolling_restart(members),
        1 => {
            let paused = WaitMillis(pick(random, &[30, 90, 400]));
            let running = WaitMillis(pick(random, &[5, 100]));
            return excused([Pause(node), paused, Resume(node), running].repeat(10));
        }
        2 if random.random() => (excused(overlapping_batches_beside_a_pause(random, members, node)), Resume(node)),
        2 => (excused(vec![Pause(node)]), Resume(node)),
        3 => (excused(vec![Lossy(node)]), Heal),
        4 => (excused(others.map(|other| Cut(node, other)).collect()), Heal),
        5 => (excused(others.map(|other| Cut(other, node)).collect()), Heal),
        6 => (excused(vec![pick(random, &[Kill(node), PowerCut(node)])]), Start(node)),
        _ => (
            vec![Disk(node, pick(random, &[Fault::Hung, Fault::HungSyncs, Fault::HungSyncs, Fault::Slow]))],
            Disk(node, Fault::None),
        ),
    };
    steps.push(WaitMillis(random.random_range(1200..4000)));
    if random.random_ratio(1, 4) {
        let seconds = pick(random, &[3, 8, 8, 150]);
        steps.extend([RestSeconds(seconds), WaitMillis(1000 * seconds + 1500)]);
    }
    steps.push(ending);
    steps
}

/// Pauses a node, and at once has another node write busy and quiet keys twice, in batches and alone.
fn overlapping_batches_beside_a_pause(random: &mut StdRng, members: usize, paused: usize) -> Vec<ScenarioStep> {
    let writer = (paused + random.random_range(1..members)) % members;
    let busy = BeginColdBatch { node: paused, first: random.random_range(0..4), count: 2 };
    let mixed = BeginColdBatch { node: writer, first: 0, count: COLD_KEYS.len() };
    let between = WaitMillis(random.random_range(0..15));
    vec![WaitMillis(1200), busy, WaitMillis(100), Pause(paused), mixed, between, BeginColdWrites(writer)]
}

pub(crate) fn rolling_restart(members: usize) -> Vec<ScenarioStep> {
    (0..members).flat_map(|node| [Excuse(node), Restart(node), ExpectPrompt]).collect()
}

/// Fails a node in the middle of the plain writes that it coordinates, and brings it back at once or much later.
pub(crate) fn failed_coordinator(random: &mut StdRng, plan: &Plan) -> Plan {
    let node = random.random_range(0..plan.members);
    let other = (node + random.random_range(1..plan.members)) % plan.members;
    let (fault, ending) = match random.random_range(0..7) {
        0 => (vec![Kill(node)], vec![Start(node)]),
        1 => (vec![PowerCut(node)], vec![Start(node)]),
        2 => (vec![Isolate(node)], vec![Heal]),
        3 => (vec![CutStreams(node)], vec![Heal]),
        4 => (vec![Pause(node)], vec![Resume(node)]),
        5 => (vec![Disk(node, pick(random, &[Fault::Hung, Fault::HungSyncs]))], vec![Disk(node, Fault::None)]),
        _ => (vec![Isolate(node), Pause(node)], vec![Heal, Resume(node)]),
    };

    let mut steps = vec![PutCold(node), WaitMillis(1500), ExpectTimelyPuts];
    // A link that has just failed keeps the writes, or their acknowledgements, from one of the peers.
    steps.extend(pick(random, &[None, Some(Cut(node, other)), Some(Cut(node, other)), Some(Cut(other, node))]));
    steps.extend([BeginColdWrites(node), WaitMillis(random.random_range(0..9))]);
    steps.extend(fault);
    let seconds_away = pick(random, &[1, 4, 14, 14, 40, 70]);
    steps.extend([RestSeconds(seconds_away), WaitMillis(1000 * seconds_away), SwapCold(other)]);
    steps.extend(ending);
    steps.push(WaitMillis(3000));

    let workload = Workload { watchers: plan.workload.watchers.min(2), ..plan.workload };
    Plan { hosts: plan.members, workload, steps, has_successor: false, ..*plan }
}

/// Holds attempts in the proxy or in a paused node, while their results are evicted and perhaps lost from memory.
pub(crate) fn late_attempts_plan(random: &mut StdRng, plan: &Plan) -> Plan {
    let (clients, updaters) = pick(random, &[(3, 0), (0, 3)]);
    let workload = Workload {
        clients,
        updaters,
        hot_keys: 1,
        most_pause_millis: 400,
        read_percent: 10,
        all_percent: 0,
        named_percent: 100,
        conditional_percent: 90,
        held_percent: 40,
        watchers: 0,
        key_watchers: 0,
        ..plan.workload
    };
    let mut steps = Vec::new();
    for _ in 0..2 {
        let node = random.random_range(0..plan.members);
        let (fault, ending) = pick(random, &[(Pause(node), Resume(node)), (Kill(node), Start(node)), (Heal, Heal)]);
        steps.extend([WaitMillis(1000), fault, WaitMillis(1500), Flood]);
        match random.random_range(0..8) {
            0 | 1 => steps.extend([KillAll].into_iter().chain((0..plan.members).map(Start))),
            2 => steps.extend([ending].into_iter().chain((0..plan.members).map(Restart))),
            3 | 4 => steps.extend([SuspendSeconds(pick(random, &[30, 80, 700])), WaitMillis(1000)]),
            5 => steps.extend([RestSeconds(80), WaitMillis(80_000)]),
            _ => {}
        }
        steps.extend([ending, WaitMillis(1000)]);
    }
    Plan { hosts: plan.members, workload, steps, has_successor: false, ..*plan }
}

/// Gives one node or several a fault for over 30 s, while clients keep trying all nodes. Health must be back 30 s after
/// a fault that left no slow node behind.
pub(crate) fn lasting_fault(random: &mut StdRng, plan: &Plan) -> Plan {
    let workload = Workload {
        clients: plan.members,
        updaters: 0,
        hot_keys: 8,
        most_pause_millis: 1000,
        read_percent: 50,
        all_percent: 0,
        conditional_percent: pick(random, &[plan.workload.conditional_percent, 100]),
        held_percent: 0,
        watchers: 0,
        key_watchers: 0,
        ..plan.workload
    };
    let first = random.random_range(0..plan.members);
    let victims = (0..pick(random, &[1, 2, plan.members])).map(|offset| (first + offset) % plan.members);
    let disks = [Fault::OutOfInodes, Fault::OutOfInodes, Fault::HungSyncs, TOO_SLOW_FOR_VOTES];
    let disk = if random.random_ratio(1, 3) { None } else { Some(pick(random, &disks)) };
    let mut steps = vec![WaitMillis(random.random_range(0..5000))];
    steps.extend(victims.clone().map(|node| disk.map_or(CutStreams(node), |fault| Disk(node, fault))));
    steps.extend([WaitMillis(38_000), Heal]);
    steps.extend(victims.map(|node| Disk(node, Fault::None)));
    if disk == Some(Fault::OutOfInodes) {
        steps.extend([RestSeconds(30), WaitMillis(30_000), ExpectHealthy]);
    }
    Plan { hosts: plan.members, workload, steps, has_successor: false, ..*plan }
}

/// Lets the proposals of a crowded key time out or lose their proposer, so that no node learns which were chosen.
pub(crate) fn crowded_key(random: &mut StdRng, plan: &Plan) -> Plan {
    let node = random.random_range(0..plan.members);
    let others = (0..plan.members).filter(|other| *other != node);
    let slow = Fault::SlowSyncs(pick(random, &[700, 900, 1050, 1200, 1300]));

    let mut steps = vec![Crowd { node, seconds: 20 }, WaitMillis(random.random_range(0..1500))];
    match random.random_range(0..6) {
        0 => steps.push(Degrade { delay_millis: pick(random, &[300, 900]), loss_percent: pick(random, &[1, 20]) }),
        1 => steps.extend((0..plan.members).map(|any| Disk(any, slow))),
        _ => steps.extend(others.map(|other| Disk(other, slow))),
    }
    steps.push(WaitMillis(random.random_range(8000..18_000)));
    steps.push(pick(random, &[Heal, Heal, Kill(node), PowerCut(node), Restart(node), ResetConnections(node)]));

    let workload = Workload { clients: 1, updaters: 0, watchers: 0, key_watchers: 0, ..plan.workload };
    Plan { hosts: plan.members, workload, steps, has_successor: false, ..*plan }
}

/// Gives all nodes of one zone a wrong clock, and fails another zone. A node that then restarts knows only two zones.
pub(crate) fn wrong_zone(random: &mut StdRng, plan: &Plan) -> Plan {
    let members = pick(random, &[4, 4, 5, 6]);
    let zone_of = |first: usize| (0..members).filter(move |node| NODE_NAMES[*node][..1] == NODE_NAMES[first][..1]);
    let wrong = pick(random, &[0, 1, 2, 2]);
    let failed = (wrong + random.random_range(1..3)) % 3;
    let survivor = pick(random, &[wrong, 3 - wrong - failed]);
    let ahead_seconds = pick(random, &[90, 7200, 7200, -7200]);
    let mut steps = vec![PutCold(0)];
    steps.extend(zone_of(wrong).map(|node| SetClock { node, ahead_seconds }));
    steps.push(WaitMillis(random.random_range(0..4000)));
    steps.extend(zone_of(failed).map(|node| pick(random, &[Kill(node), PowerCut(node)])));
    steps.extend([WaitMillis(4000), pick(random, &[Restart(survivor), Churn(survivor), RaceCold]), WaitMillis(3000)]);
    // A node that is short of space erases whatever it takes for expired.
    steps.extend([Disk(survivor, Fault::Low), WaitMillis(4000)]);
    let workload = Workload { ttl_percent: 90, watchers: plan.workload.watchers.min(2), ..plan.workload };
    Plan { members, hosts: members, replicas: 3, workload, steps, has_successor: false, ..*plan }
}
