//! A local cluster that has lost every store is restored or started empty only on request, and `cluster up` handles
//! the loss of one store. Its advice is run as printed.

use std::io::{BufRead, BufReader};
use std::process::Command;
use std::process::Stdio;
use std::time::Duration;

use testkit::wait::eventually;

use super::background::BackgroundKvctl;
use super::local::LocalTestCluster;

fn delete_stores(local: &LocalTestCluster) {
    for node in ["a1", "b1", "c1"] {
        std::fs::remove_dir_all(local.dir().join(node).join("data")).expect("a data directory");
    }
}

#[test]
fn lost_stores_are_restored_or_replaced_only_on_request() {
    let local = LocalTestCluster::started();
    local.succeeds("kv put greeting hello");
    // An interrupted probe leaves the first key. The second is not named after a node, so it must be restored.
    local.succeeds("kv put kvctl.probe/a1 leftover");
    local.succeeds("kv put kvctl.probe/notes kept");
    std::fs::write(local.path("app"), local.succeeds("token create app")).expect("written");
    let pids = local.pids();
    delete_stores(&local);
    let refusal = local.exits(13, "cluster up --start-empty");
    assert!(refusal.contains("only its running nodes still have the data"), "{refusal}");
    assert_eq!(local.pids(), pids);
    local.succeeds("-q backup saved/");
    local.kill(pids.values());

    for line in ["cluster plan", "cluster status"] {
        assert!(local.exits(10, line).contains("has lost its data"), "{line}");
    }
    let refusal = local.exits(13, "cluster up");
    assert!(refusal.contains("--start-empty") && refusal.contains("/saved/local-"), "{refusal}");
    assert!(local.processes().is_empty());
    local.follow_hint(&refusal, "to restore it: ");
    assert_eq!(local.succeeds("kv get greeting --token-file app"), "hello");
    local.succeeds("cluster up --start-empty");
    assert_eq!(local.succeeds("kv list"), "greeting\nkvctl.probe/notes\n", "the flag deletes nothing");

    // An earlier release, or a kvctl that was killed, may have left empty stores.
    local.succeeds("cluster down");
    delete_stores(&local);
    kvctl::state::ClusterDir::ensure_dir(&local.dir().join("a1/data/sled")).expect("created");
    for _ in 0..2 {
        let refusal = local.exits(13, "cluster up");
        assert!(refusal.contains("every node is running with an empty store"), "{refusal}");
    }
    local.succeeds("cluster up --start-empty");
    assert_eq!(local.succeeds("kv list --token-file app"), "");
}

#[test]
#[ignore = "deep: commands"]
fn restored_cluster_serves_no_client_until_its_restore_is_finished_or_abandoned() {
    let local = LocalTestCluster::started();
    local.succeeds("kv put greeting hello");
    local.succeeds(&format!("kv put large {}", "x".repeat(3000)));
    local.succeeds("-q backup saved/");
    let with_value_limit = |limit: &str| {
        std::fs::write(local.path("limit.yaml"), format!("node_settings: {{max-value-size: {limit}}}\n"))
            .expect("written");
        "cluster up -f limit.yaml --yes"
    };

    for is_abandoned in [false, true] {
        // The restore stops early, because the new cluster refuses the large value.
        local.succeeds(with_value_limit("2KiB"));
        local.succeeds("cluster down");
        delete_stores(&local);
        assert!(local.exits(1, "cluster up --restore-from saved/").contains("--abandon"));

        local.kill(local.pids().values());
        assert!(local.exits(14, with_value_limit("1MiB")).contains("its restore is unfinished"));
        for line in ["kv get greeting", "kv put greeting new", "kv list", "restore saved/", "backup other/"] {
            let run = local.run(line);
            assert!(run.exit != 0 && run.stderr.contains("being restored"), "{line}: {}", run.stderr);
        }

        assert!(local.exits(14, "cluster up --start-empty").contains("--abandon"));
        assert!(local.exits(10, "cluster plan").starts_with("BLOCKED"));
        assert!(local.exits(13, "rolling-restart --dry-run").contains("restore is unfinished"));
        assert!(local.exits(14, "restore saved/ --finish --prefix greeting").contains("stays closed"));

        let status = local.json(10, "cluster status");
        let condition = &status["conditions"][0];
        assert_eq!(condition["topic"], "restore_unfinished", "{status}");
        let finish = condition["advice"]["commands"][0].as_str().expect("a command");
        let finish = finish.trim_start_matches("kvctl ").replace("HOME", &local.path("").to_string_lossy());
        local.succeeds(if is_abandoned { "restore --abandon --yes" } else { &finish });
        assert_eq!(local.succeeds("kv list"), if is_abandoned { "greeting\n" } else { "greeting\nlarge\n" });
        local.succeeds("cluster plan");
        local.succeeds("cluster status");

        // Running or stopped, an open cluster gets no deleted key back.
        local.succeeds("kv delete greeting");
        for line in ["cluster status", "cluster down"] {
            local.succeeds(line);
            let repeated = local.exits(if is_abandoned { 13 } else { 0 }, "cluster up --restore-from saved/");
            assert!(repeated.contains(if is_abandoned { "kvctl restore " } else { "already restored" }), "{repeated}");
            local.exits(1, "kv get greeting");
            local.succeeds("cluster plan");
        }
    }
}

/// Kills the restore once it has printed each of its lines. Every second round continues with a state directory that has
/// no record of the restore, as on another machine.
#[test]
#[ignore = "deep: resume"]
fn restore_that_is_killed_at_any_step_ends_complete_and_hides_no_key() {
    let local = LocalTestCluster::started();
    let rows: String = (0..3_000).map(|number| format!("shop/{number},v\n")).collect();
    std::fs::write(local.path("keys.csv"), rows).expect("written");
    local.succeeds("-q kv import keys.csv --overwrite --yes");
    local.succeeds("-q backup saved/");

    for round in 0.. {
        local.succeeds("-q cluster down --delete-data --yes");
        let restore = format!("{} --restore-from saved/", local.first_up());
        let mut child = local.command(&restore).stderr(Stdio::piped()).stdout(Stdio::null()).spawn().expect("kvctl");
        let mut lines = BufReader::new(child.stderr.take().expect("a pipe")).lines();
        let has_ended = lines.nth(round / 2).is_none();
        child.kill().and_then(|()| child.wait()).expect("it has ended");
        if has_ended {
            return assert!(round > 10, "it has only {round} steps");
        }
        if !local.dir().join("cluster.json").exists() {
            local.succeeds(&restore);
            continue;
        }

        let is_closed = local.run("cluster status").stdout.contains("a restore is unfinished");
        if round % 2 == 1 && is_closed {
            std::fs::remove_file(local.dir().join("restore.json")).expect("it was recorded");
        }
        let plain = local.run("cluster up");
        assert_ne!(local.run("kv get shop/2999 --timeout 1s").exit, 1, "round {round}: {plain}");
        if plain.exit != 0 {
            local.follow_hint(&plain.exits(14).stderr.replace("SOURCE", "saved/"), "to finish the restore: ");
        }
        assert_eq!(local.succeeds("kv count").trim(), "3000", "round {round}");
        local.succeeds("cluster plan");
    }
}

#[test]
fn fencing_tokens_keep_rising_in_a_restored_cluster() {
    let local = LocalTestCluster::started();
    let take_lock = || local.succeeds("lock job -- printenv KVCTL_FENCING_TOKEN");
    local.succeeds("kv put greeting hello");
    local.succeeds("-q backup saved/");
    let old_tokens = [(); 3].map(|()| take_lock());

    local.succeeds("cluster down");
    delete_stores(&local);
    local.succeeds("cluster up --restore-from saved/");
    let new_token = take_lock();
    assert!(old_tokens.is_sorted() && old_tokens[2] < new_token, "{old_tokens:?}, then {new_token}");
}

#[test]
fn advice_brings_back_a_stopped_cluster_without_data() {
    let local = LocalTestCluster::started();
    local.succeeds("kv put greeting hello");

    delete_stores(&local);
    let advice = local.exits(13, "cluster up");
    for step in ["save the data first: ", "then stop the nodes: ", "then restore: "] {
        local.follow_hint(&advice, step);
    }

    for (choice, keys) in [("to restore it: ", "greeting\n"), ("to continue without the data: ", "")] {
        local.succeeds("cluster down");
        delete_stores(&local);
        assert!(local.exits(10, "cluster plan").starts_with("BLOCKED"));
        assert!(local.exits(10, "cluster up --start-empty --dry-run").starts_with("CHANGES"));

        local.follow_hint(&local.exits(13, "cluster up"), choice);
        assert_eq!(local.succeeds("kv list"), keys);
    }
}

#[test]
#[ignore = "deep: commands"]
fn up_stops_early_for_a_running_node_without_files_and_its_advice_works() {
    let local = LocalTestCluster::started();
    local.succeeds("kv put greeting hello");
    let pids = local.pids();
    std::fs::remove_dir_all(local.dir().join("a1/data")).expect("a data directory");
    eventually("a1 is out of service", || local.run("cluster plan").exit == 10);

    let advice = local.exits(14, "cluster up");
    assert_eq!(local.pids(), pids);
    local.follow_hint(&advice, "save the data first: ");
    local.follow_hint(&advice, "rebuild it: ");
    local.succeeds("cluster up");
    assert_eq!(local.succeeds("kv get greeting --consistency all"), "hello");
}

#[test]
fn change_of_ports_does_not_stop_a_node_without_files() {
    let local = LocalTestCluster::started();
    let pids = local.pids();
    std::fs::remove_dir_all(local.dir().join("a1/data")).expect("a data directory");
    eventually("a1 is out of service", || local.run("cluster plan").exit == 10);

    let [port, ..] = super::local::free_ports();
    assert!(local.exits(14, &format!("cluster up --api-port {port}")).contains("the data files of a1 are gone"));
    assert_eq!(local.pids(), pids);
}

/// A library that delays each sync while the file in `SLOW_WHILE` exists. A small store then rebuilds like a large one.
const SLOW_SYNCS: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
int fsync(int file) {
    if (access(getenv("SLOW_WHILE"), F_OK) == 0) usleep(600000);
    return syscall(SYS_fsync, file);
}
int fdatasync(int file) { return fsync(file); }
"#;

#[test]
#[ignore = "deep: health"]
fn up_waits_beyond_its_default_limit_for_a_rebuild_that_progresses() {
    let local = LocalTestCluster::started();
    let keys: String = (0..2000).map(|number| format!("K{number}=value\n")).collect();
    std::fs::write(local.path("keys.env"), keys).expect("written");
    local.succeeds("kv import keys.env");
    local.succeeds("cluster down");
    std::fs::remove_dir_all(local.dir().join("a1/data")).expect("a data directory");

    let source = local.path("slow.c");
    let library = local.path("slow.so");
    std::fs::write(&source, SLOW_SYNCS).expect("written");
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    assert!(compiled.expect("a C compiler").success());

    let mut command = local.command("cluster up");
    command.env("LD_PRELOAD", &library).env("SLOW_WHILE", &source);
    let mut up = BackgroundKvctl::spawn(&mut command, local.path("output"), Duration::from_secs(60));
    kvnode_runtime::clock::pause_thread(Duration::from_secs(95));
    assert_eq!(up.child.try_wait().expect("a child"), None, "{}", up.output());

    std::fs::remove_file(source).expect("removed");
    assert!(up.wait().success() && !up.output().contains("rebuild failed"), "{}", up.output());
}
