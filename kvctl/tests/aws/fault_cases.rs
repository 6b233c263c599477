//! Injects faults singly and in mixtures. kvctl must converge, or report the fault with the right exit code and
//! converge on the next run.
//!
//! Runs a sample of the faults, or all with `KVSTORE_DEEP=1`. `KVCTL_FAULT=TEXT` selects faults by name or number.
//! `KVCTL_SEEDS=N` runs N mixtures, and `KVCTL_SEED=S` only that seed.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use testkit::run::KvctlRun;

use crate::faults::{ExpectedOutcome, FaultCase, FaultPhase, all_faults, random_transient_faults};
use crate::harness::{AwsTestBed, DOWN, UP, fast_delays};
use crate::network::reference_lines;
use crate::proxy::Trigger;
use crate::sample::pick_evenly;

const DEFAULT_SEED_COUNT: u64 = 1;
/// The number of single faults tested by default.
const SAMPLED_FAULTS: usize = 4;
const PARALLEL_BEDS: usize = 2;
/// Acceptable exit codes under faults. After each, completed work is kept and the command can be rerun.
const ACCEPTED_EXIT_CODES: [i32; 6] = [0, 1, 11, 12, 14, 15];

fn run(bed: &AwsTestBed, fault: &FaultCase) -> KvctlRun {
    bed.proxy.reset(fault.rules.clone(), 1);
    bed.client().configure(&fault.settings);
    let line = if fault.during == FaultPhase::Up { UP } else { DOWN };
    let mut command = bed.command(line);
    // kvctl's fast clock also multiplies the emulator's response time. On a busy machine, a step that is hit several
    // times would use up its retry budget in a few attempts.
    if fault.rules.iter().any(|rule| matches!(rule.when, Trigger::OneIn { .. })) {
        command.env("KVCTL_AWS_HASTE", "3");
    }
    command.envs(fault.environment.iter().copied());
    let run = bed.run_to_completion(command);
    bed.client().configure(&default_settings());
    run
}

/// Returns the default of every emulator setting that a fault may change.
fn default_settings() -> serde_json::Value {
    let mut settings = fast_delays();
    let others = serde_json::json!({
        "lag": 0.0,
        "page": 0,
        "empty_pages": false,
        "denied": [],
        "full_zones": [],
        "failing_nat_gateways": 0,
        "quota_addresses": 5,
        "target_health": "healthy",
    });
    if let (Some(settings), serde_json::Value::Object(others)) = (settings.as_object_mut(), others) {
        settings.extend(others);
    }
    settings
}

fn check(bed: &AwsTestBed, fault: &FaultCase) {
    bed.clear();
    if fault.during == FaultPhase::Down {
        bed.kvctl(UP).exits(0);
    }
    let run = run(bed, fault);
    let changes = bed.proxy.changes().iter().filter(|call| call.status == Some(200)).count();
    assert!(fault.rules.is_empty() || bed.proxy.hits().iter().sum::<usize>() > 0, "it did not happen: {run}");
    match fault.expect {
        ExpectedOutcome::Converges => {
            run.exits(0);
            let reported = format!("{}{}", run.stdout, run.stderr).to_lowercase();
            assert!(!reported.contains("not allowed") && !reported.contains("permission to"), "{run}");
        }
        ExpectedOutcome::Exits { code, says } | ExpectedOutcome::Refuses { code, says } => {
            run.exits(code);
            for word in says {
                assert!(run.stderr.contains(word), "it does not say {word}: {run}");
            }
            if matches!(fault.expect, ExpectedOutcome::Refuses { .. }) {
                assert_eq!(changes, 0, "{run}");
            }
            let line = if fault.during == FaultPhase::Up { UP } else { DOWN };
            bed.kvctl_with(line, Vec::new(), 0).exits(0);
        }
    }
    let desired = if fault.during == FaultPhase::Up { reference_lines() } else { Vec::new() };
    bed.inventory().assert_lines(&desired, &run);
    if fault.during == FaultPhase::Up {
        let quiet = bed.kvctl_with(UP, Vec::new(), 0);
        quiet.exits(0);
        assert_eq!(bed.proxy.changing_actions(), [""; 0], "it did not come to rest: {quiet}");
    }
}

/// Repeats `work` on parallel test beds until it returns false. Returns the messages of all panics.
fn run_on_parallel_beds(
    bed: &AwsTestBed,
    work: impl Fn(&AwsTestBed) -> bool + Sync,
    name: impl Fn() -> String + Sync,
) -> Vec<String> {
    let failures = Mutex::new(Vec::new());
    let all = |bed: &AwsTestBed| {
        loop {
            match catch_unwind(AssertUnwindSafe(|| work(bed))) {
                Ok(true) => {}
                Ok(false) => return,
                Err(panic) => {
                    let text = panic.downcast_ref::<String>().cloned().unwrap_or_else(|| "no words".to_owned());
                    failures.lock().expect("nobody panics with it").push(format!("{}: {text}", name()));
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..PARALLEL_BEDS {
            scope.spawn(|| AwsTestBed::start().as_ref().map(all));
        }
        all(bed);
    });
    failures.into_inner().expect("nobody panicked with it")
}

thread_local! {
    /// The case that this thread is running, for failure messages.
    static AT: std::cell::RefCell<String> = const { std::cell::RefCell::new(String::new()) };
}

fn current_case() -> String {
    AT.with_borrow(Clone::clone)
}

#[test]
fn single_fault_is_survived_or_reported() {
    let Some(bed) = AwsTestBed::start() else { return };
    let only = std::env::var("KVCTL_FAULT").unwrap_or_default();
    let mut faults = all_faults();
    if only.is_empty() {
        faults = pick_evenly(faults, SAMPLED_FAULTS);
    }
    faults.retain(|fault| fault.name.contains(&only) || fault.number.to_string() == only);
    let next = AtomicUsize::new(0);
    let work = |bed: &AwsTestBed| {
        let Some(fault) = faults.get(next.fetch_add(1, Ordering::Relaxed)) else { return false };
        AT.set(format!("{} {} ({:?})", fault.number, fault.name, fault.during));
        check(bed, fault);
        true
    };
    let failures = run_on_parallel_beds(&bed, work, current_case);
    eprintln!("faults: {} cases, {} not as they should be", faults.len(), failures.len());
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// Totals over all runs with fault mixtures.
#[derive(Default)]
struct MixtureStats {
    /// Faults that the proxy injected.
    faults: AtomicUsize,
    /// Runs that converged despite the faults.
    converged: AtomicUsize,
    /// Runs that exited with an error.
    failed: AtomicUsize,
}

fn check_mixture(bed: &AwsTestBed, seed: u64, stats: &MixtureStats) {
    bed.clear();
    for (line, desired, salt) in [(UP, reference_lines(), 0), (DOWN, Vec::new(), 1_000_000)] {
        let (rules, settings) = random_transient_faults(seed + salt);
        bed.proxy.reset(rules, seed);
        bed.client().configure(&settings);
        let run = bed.kvctl(line);
        assert!(ACCEPTED_EXIT_CODES.contains(&run.exit), "seed {seed}: {run}");
        let reported = run.exit == 0 || run.stderr.contains("again");
        assert!(reported, "seed {seed}: it does not say how to go on: {run}");
        stats.faults.fetch_add(bed.proxy.hits().iter().sum(), Ordering::Relaxed);
        let counter = if run.exit == 0 { &stats.converged } else { &stats.failed };
        counter.fetch_add(1, Ordering::Relaxed);
        bed.client().configure(&default_settings());
        let again = bed.kvctl_with(line, Vec::new(), 0);
        assert_eq!(again.exit, 0, "seed {seed}: first {run}\nthen {again}");
        bed.inventory().assert_lines(&desired, &format!("seed {seed}: first {run}\nthen {again}"));
    }
}

#[test]
#[ignore = "deep: mixtures"]
fn fault_mixtures_converge_by_the_second_run() {
    let Some(bed) = AwsTestBed::start() else { return };
    let number = |name: &str| std::env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    let first = testkit::search::first_seed();
    let seeds = match number("KVCTL_SEED") {
        Some(seed) => seed..seed + 1,
        None => first..first + number("KVCTL_SEEDS").unwrap_or(DEFAULT_SEED_COUNT),
    };
    let stats = MixtureStats::default();
    let next = AtomicU64::new(seeds.start);
    let work = |bed: &AwsTestBed| {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        AT.set(format!("replay with KVCTL_SEED={seed}"));
        if seeds.contains(&seed) {
            check_mixture(bed, seed, &stats);
        }
        seed + 1 < seeds.end
    };
    let failures = run_on_parallel_beds(&bed, work, current_case);
    eprintln!(
        "mixtures: {} seeds, {} faults, {} runs converged at once, {} ended and the next did; {} not as they should be",
        seeds.end - seeds.start,
        stats.faults.load(Ordering::Relaxed),
        stats.converged.load(Ordering::Relaxed),
        stats.failed.load(Ordering::Relaxed),
        failures.len()
    );
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}
