//! A sample of seeds, determinism, the background jobs, and a test of the checks themselves.

mod busy_keys;
mod churn;
mod corruption;
mod counts;
mod health;
mod operation_costs;
mod recovery;
mod regressions;
mod restores;
mod safeguards;
mod safeguards_of_puts;
mod safeguards_of_retries;
mod safeguards_of_rounds;
mod scale;
mod tokens;
mod watches;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use clap::Parser as _;
use kvsim_world::disk::Fault;

use crate::Cli;
use crate::ambush::{Ambush, AmbushFault, AmbushTrigger};
use crate::http::{SimRequest, SimResponse};
use crate::plan::ScenarioStep::*;
use crate::plan::{Plan, ScenarioStep, Workload};
use crate::retries::Timing;
use crate::run::{self, Rule, Sim, TraceDetail};

const A1: usize = 0;
const B1: usize = 1;
const C1: usize = 2;
const C2: usize = 3;

/// No background clients. Tests change what they need.
const IDLE: Workload = Workload {
    clients: 0,
    updaters: 0,
    hot_keys: 1,
    most_pause_millis: 400,
    read_percent: 30,
    all_percent: 0,
    named_percent: 0,
    conditional_percent: 100,
    ttl_percent: 0,
    session_percent: 0,
    held_percent: 0,
    standard_percent: 0,
    reused_percent: 0,
    hold_millis: &[600_000],
    timings: &[Timing::Right],
    watchers: 0,
    key_watchers: 0,
};

/// A plan for three nodes, and a spare if the steps add it.
fn scripted_plan(workload: Workload, steps: &[ScenarioStep]) -> Plan {
    let hosts = if steps.iter().any(|step| matches!(step, Add(C2) | Race(C2))) { 4 } else { 3 };
    let (steps, has_short_hints, has_successor, without) = (steps.to_vec(), false, false, None);
    Plan {
        seed: 1,
        members: 3,
        hosts,
        partitions: 4,
        replicas: 3,
        has_short_hints,
        workload,
        steps,
        has_successor,
        has_tokens: false,
        without,
    }
}

/// Busy clients update two keys through five replicas. No node is faulty.
fn hot_key_over_slow_links(delay_millis: u64, warmup_millis: u64) -> Plan {
    let steps = [Degrade { delay_millis, loss_percent: 0 }, WaitMillis(warmup_millis), ExpectPrompt, WaitMillis(4000)];
    Plan {
        members: 5,
        hosts: 5,
        replicas: 5,
        ..scripted_plan(Workload { updaters: 16, most_pause_millis: 5, ..IDLE }, &steps)
    }
}

fn ambush(at: AmbushTrigger, skip: u8, strike: AmbushFault, millis: u64) -> ScenarioStep {
    Arm(Ambush { at, skip, strike, millis })
}

/// Asserts that the plan violates no rule, and returns its coverage counters.
#[track_caller]
fn assert_passes(plan: Plan) -> BTreeMap<&'static str, u64> {
    let (seed, outcome) = (plan.seed, run::execute(plan, TraceDetail::Nothing));
    assert_eq!(outcome.violations, [], "seed {seed}");
    outcome.counts
}

/// Runs a scenario that has its own clients and checks, on nodes that are created but not started.
fn run_own_scenario(
    plan: Plan,
    scenario: impl AsyncFnOnce(&Rc<Sim>) -> Result<(), String> + 'static,
) -> Result<(), String> {
    let sim = Sim::new(plan, TraceDetail::Nothing);
    let scenario_sim = Rc::clone(&sim);
    let result = kvsim_world::run(sim.plan.seed, async move {
        scenario_sim.nodes.create(&scenario_sim.plan);
        scenario(&scenario_sim).await
    });
    sim.nodes.remove_files();
    sim.take_violations().first().map_or(result?, |violation| Err(violation.to_string()))
}

/// Repeats a request until it is decided.
async fn send_until_decided(sim: &Sim, node: usize, request: &SimRequest) -> Result<SimResponse, String> {
    for _ in 0..100 {
        match request.send(sim, node).await {
            Ok(response) if response.is_decided() => return Ok(response),
            _ => run::sleep_millis(300).await,
        }
    }
    Err(format!("{request} is never decided"))
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    let trace = |seed| run::execute(Plan::random(seed), TraceDetail::Events).trace;
    for seed in [1, 5] {
        let first = trace(seed);
        assert!(first.len() > 100 && first.last().is_some_and(|line| line.contains("fingerprint")));
        assert!(first == trace(seed), "seed {seed} has two traces");
        assert_ne!(first.last(), trace(seed + 2).last());
    }
}

#[test]
fn disks_that_ignore_syncs_fail_the_checks() {
    let mut steps = [A1, B1, C1].map(|node| Disk(node, Fault::IgnoredSyncs)).to_vec();
    steps.extend([PutCold(A1), WaitMillis(500), PutCold(B1), WaitMillis(500), KillAll]);
    let violations = run::execute(scripted_plan(IDLE, &steps), TraceDetail::Nothing).violations;
    assert_eq!(violations.first().map(|violation| violation.rule), Some(Rule::Durable), "{violations:?}");
}

#[test]
fn a_sample_of_seeds_passes() {
    let mut unreached = BTreeSet::from([
        "accepted ring changes",
        "ambushes",
        "expired values reclaimed",
        "tombstones dropped",
        "watch events",
        "writes refused for a reused key",
        "writes with a reused idempotency-key",
        "writes without a condition but with an idempotency-key",
    ]);
    // One seed in ten drops tombstones, and any change to the daemon shifts which.
    for seed in 0..80 {
        let outcome = run::execute(Plan::random(seed), TraceDetail::Nothing);
        assert_eq!(outcome.violations, [], "replay it with: cargo run -p kvsim-cluster -- replay {seed}");
        unreached.retain(|name| !outcome.counts.contains_key(*name));
        if seed >= 29 && unreached.is_empty() {
            return;
        }
    }
    panic!("no seed reached {unreached:?}");
}

#[test]
fn a_crash_at_any_step_of_a_rewrite_loses_nothing() {
    let round = |millis| {
        let crash = [WaitMillis(3000), Reclaim(A1), Reclaim(B1), WaitMillis(millis), KillAll];
        crash.into_iter().chain([A1, B1, C1].map(Start))
    };
    let steps: Vec<_> = [0, 1, 2, 3, 4, 6, 2000].into_iter().flat_map(round).collect();
    let counts = assert_passes(scripted_plan(Workload { clients: 3, hot_keys: 8, ..IDLE }, &steps));
    assert!((2..14).contains(&counts["rewritten stores"]), "some rewrites finish, and some do not: {counts:?}");
}

/// Checks that background jobs start by themselves: repair and scrub after one day, and tombstone GC after two.
fn check_daily_jobs(day: &[ScenarioStep]) {
    let start = [PutCold(A1), DeleteMany(A1), WaitMillis(2000)];
    let counts = assert_passes(scripted_plan(IDLE, &[&[PutCold(A1), WaitMillis(2000)], day].concat()));
    assert_eq!(counts.get("daily repairs"), Some(&1), "{counts:?}");
    let outcome = run::execute(scripted_plan(IDLE, &[&start, day, day].concat()), TraceDetail::Logs);
    assert_eq!(outcome.violations, []);
    let logged = |text| outcome.trace.iter().filter(|line| line.contains(text)).count();
    assert_eq!(logged("scrubbed: all acknowledged records are present"), 3 * 3, "at the start and once a day");
    let count = |name| outcome.counts.get(name).copied().unwrap_or_default();
    assert!(count("daily tombstone GC runs") >= 1, "{:?}", outcome.counts);
    assert_eq!(count("expired values reclaimed"), 3 * 3, "every second cold key, on three replicas");
    assert!(count("tombstones dropped") >= 3 * 1200, "{:?}", outcome.counts);
}

#[test]
fn suspended_days_reach_expiry_and_the_daily_jobs() {
    check_daily_jobs(&[SuspendSeconds(90_000), WaitMillis(20_000)]);
}

#[test]
#[ignore = "deep: kvsim"]
fn days_without_suspension_reach_expiry_and_the_daily_jobs() {
    check_daily_jobs(&[WaitMillis(90_000_000)]);
}

#[test]
fn the_command_line_reports_the_seed_that_refutes_a_safeguard() {
    let execute = |arguments: &str| {
        let (cli, mut out) = (Cli::parse_from(["kvsim-cluster"].into_iter().chain(arguments.split(' '))), Vec::new());
        (cli.execute(&mut out, &|| Duration::ZERO).unwrap(), String::from_utf8(out).unwrap())
    };
    let (is_found, report) = execute("refute SyncBeforeAck --seeds 10");
    let verdict = report.strip_prefix("without SyncBeforeAck, ").filter(|_| is_found).expect(&report);
    let (passed, trace) = execute(&format!("replay {} --without SyncBeforeAck", verdict.split(' ').nth(1).unwrap()));
    assert!(!passed && trace.contains(verdict), "{verdict}");
    let (passed, report) = execute("run --from 7 --seeds 1");
    assert!(passed && report.ends_with("1 seeds from 7, 0 failed\n"), "{report}");
}
