//! Rolling a cluster under load: nobody notices, whatever the nodes are restarted for and however many at once.
//!
//! What the nodes run is read from their processes, not from kvctl. Refusals and interruptions are in `rolling_refused`
//! and `rolling_resumed`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kvctl::bench::connection::Target;

use super::load::Load;
use super::local::Local;

/// As many as the promise names.
const CLIENTS: usize = 64;
/// The daemon of release 0.2.0, for the upgrade; `make test-deep` brings it (`.ci/previous.sh`).
const PREVIOUS: &str = "KVSTORE_PREVIOUS_KVNODE";

/// Runs a roll under load, which must end well and restart every node; tells when it began and ended.
#[track_caller]
fn rolls(local: &Local, load: &Load, line: &str) -> (Duration, Duration) {
    let before = local.pids();
    let begun = load.now();
    local.exits(0, line);
    let ended = load.now();
    let after = local.pids();
    assert_eq!(before.len(), after.len());
    assert!(before.iter().all(|(node, pid)| after[node] != *pid), "every node was restarted: {before:?}, {after:?}");
    local.exits(0, "cluster status");
    // A figure for whoever reads the output; a closed stream is no failure.
    drop(writeln!(std::io::stderr(), "kvctl {line}: {:.1} s", (ended - begun).as_secs_f64()));
    (begun, ended)
}

/// As [`rolls`], and no request fails.
#[track_caller]
fn rolls_unnoticed(local: &Local, load: &Load, line: &str) -> (Duration, Duration) {
    let before = load.failures().len();
    let span = rolls(local, load, line);
    let failures = load.failures().split_off(before);
    assert!(failures.is_empty(), "during kvctl {line}: {failures:#?}");
    span
}

/// What each node runs.
fn programs(local: &Local) -> BTreeMap<String, PathBuf> {
    let program = |(node, pid): (String, u32)| {
        (node, std::fs::read_link(format!("/proc/{pid}/exe")).expect("a process of this test"))
    };
    local.pids().into_iter().map(program).collect()
}

fn digest(path: &Path) -> Vec<u8> {
    use sha2::Digest;
    sha2::Sha256::digest(std::fs::read(path).expect("readable")).to_vec()
}

/// Every node runs a copy of this program, and the next start of the cluster would too.
#[track_caller]
fn run_copies_of(local: &Local, program: &Path) {
    let desired = digest(program);
    let found: Vec<PathBuf> = programs(local).into_values().collect();
    assert_eq!(found.len(), 6);
    assert!(found.iter().all(|path| *path == found[0]), "{found:?}");
    assert!(digest(&found[0]) == desired, "{} is no copy of {}", found[0].display(), program.display());
    assert!(local.exits(0, "cluster up").contains("nothing to do"));
}

/// Six nodes, and clients that use them.
fn under_load() -> (Local, Load) {
    let local = Local::of_six();
    let (endpoints, ca_pem, token) = local.credentials();
    let targets = Target::all(&endpoints, &ca_pem, &token).expect("a context that works");
    (local, Load::start(targets, CLIENTS, || ()))
}

fn upgrade(program: &Path) -> String {
    format!("rolling-restart --max-unavailable zone --dwell 1s --upgrade {}", program.display())
}

/// Rolls to a program whose file is gone as soon as the roll is over: nodes run copies.
fn upgrades_unnoticed(local: &Local, load: &Load, program: &Path) {
    let elsewhere = local.path("kvnode-elsewhere");
    crate::executable::write(&elsewhere, std::fs::read(program).expect("a program"));
    rolls_unnoticed(local, load, &upgrade(&elsewhere));
    std::fs::remove_file(&elsewhere).expect("removed");
    run_copies_of(local, program);
}

fn current() -> PathBuf {
    Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode")
}

#[test]
fn nobody_notices_an_upgrade_zone_by_zone() {
    let (local, load) = under_load();
    upgrades_unnoticed(&local, &load, &current());
    load.finish().assert_linearizable();
}

#[test]
#[ignore = "deep: upgrade"]
fn nobody_notices_a_roll() {
    let (local, load) = under_load();
    let first = rolls_unnoticed(&local, &load, "rolling-restart");
    rolls_unnoticed(&local, &load, "rolling-restart --max-unavailable zone --dwell 1s");

    // Another program and back.
    let other = std::env::var_os(PREVIOUS).filter(|path| !path.is_empty()).map_or_else(
        || {
            testkit::skip(&format!("{PREVIOUS} names no daemon of release 0.2.0; the upgrade is to a copy"));
            current()
        },
        PathBuf::from,
    );
    upgrades_unnoticed(&local, &load, &other);
    rolls_unnoticed(&local, &load, &upgrade(&current()));
    run_copies_of(&local, &current());

    let seen = load.finish();
    seen.assert_linearizable();
    seen.assert_no_slower(first);
}
