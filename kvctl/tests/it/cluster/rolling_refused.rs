//! A refused or rolled-back rolling restart has the right exit code and leaves the cluster unchanged.
//!
//! The cases run in sequence on one cluster. The safety rules themselves are tested with the state machine.

use std::collections::BTreeMap;
use std::path::PathBuf;

use kvclient::{Client, Config};
use kvnode_api::types::LeaseRequest;

use super::local::LocalTestCluster;

/// Writes a fake daemon that passes the version and configuration checks but fails to start.
fn write_fake_daemon(local: &LocalTestCluster, name: &str, runs: &str) -> PathBuf {
    let path = local.path(name);
    let script = format!(
        "#!/bin/sh\ncase $1 in --version) echo kvnode 9.9.9;; check-config) exit 0;; *) echo no luck >&2; {runs};; esac\n"
    );
    testkit::executable::write(&path, script);
    path
}

/// Returns the command line of each node.
fn command_lines(pids: &BTreeMap<String, u32>) -> BTreeMap<String, Vec<u8>> {
    let line = |(node, pid): (&String, &u32)| {
        (node.clone(), std::fs::read(format!("/proc/{pid}/cmdline")).expect("a process of this test"))
    };
    pids.iter().map(line).collect()
}

/// Takes the lease on every node as another operator, or releases it if `seconds` is 0.
pub(super) fn set_foreign_lease(local: &LocalTestCluster, seconds: u32) {
    set_foreign_lease_on(local, &Vec::from_iter(0..local.credentials().0.len()), seconds);
}

/// Like [`set_foreign_lease`], for the nodes at these positions among the context's endpoints.
pub(super) fn set_foreign_lease_on(local: &LocalTestCluster, nodes: &[usize], seconds: u32) {
    set_lease(local, nodes, "another", seconds);
}

pub(super) fn set_lease(local: &LocalTestCluster, nodes: &[usize], id: &str, seconds: u32) {
    let (endpoints, ca_pem, token) = local.credentials();
    let endpoints = nodes.iter().map(|node| endpoints[*node].clone()).collect();
    let client = Client::new(&Config::new(endpoints, ca_pem, Some(token))).expect("a context that works");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let request = LeaseRequest { id: id.to_owned(), holder: "ann, moving house".to_owned(), seconds };
    runtime.block_on(async {
        for node in client.each_endpoint() {
            assert!(node.lease(&request).await.expect("it answers").granted);
        }
    });
}

#[test]
#[ignore = "deep: commands"]
fn refused_or_failed_roll_leaves_cluster_unchanged() {
    let local = LocalTestCluster::started();
    let pids = local.pids();
    let lines = command_lines(&pids);

    set_foreign_lease(&local, 600);
    for line in ["rolling-restart", "node stop a1", "drill node-loss"] {
        let reported = local.exits(13, line);
        assert!(reported.contains("ann, moving house") && reported.contains("add --lock-timeout"), "{reported}");
    }
    assert_eq!(local.pids(), pids, "nothing was done");
    set_foreign_lease(&local, 0);

    failing_binary_is_rolled_back(&local, &lines);
    skipped_release_stops_no_node(&local);
    dry_run_refuses_exactly_the_changes_that_fail(&local);
    a_configuration_that_is_refused_stops_no_node(&local);

    let pids = local.pids();
    local.kill([&pids["a1"]]);
    let reported = local.exits(13, "rolling-restart");
    assert!(reported.contains("a1 does not answer"), "{reported}");
    let after = local.pids();
    assert_eq!([&after["b1"], &after["c1"]], [&pids["b1"], &pids["c1"]], "nobody else was touched");
    local.exits(0, "cluster up");
    local.exits(0, "cluster status");
}

/// The first node fails to start with the new binary, so it is rolled back and no other node is touched.
fn failing_binary_is_rolled_back(local: &LocalTestCluster, lines: &BTreeMap<String, Vec<u8>>) {
    let before = local.pids();
    let broken = write_fake_daemon(local, "broken", "exit 7");
    let reported = local.exits(1, &format!("rolling-restart --dwell 1s --upgrade {}", broken.display()));
    assert!(reported.contains("no luck"), "its last words are told: {reported}");
    let after = local.pids();
    assert_eq!(after.iter().filter(|(node, pid)| before[*node] != **pid).count(), 1, "{before:?}, {after:?}");
    assert_eq!(command_lines(&after), *lines, "each runs what it ran");
    assert!(local.exits(0, "cluster up").contains("nothing to do"));
    local.exits(0, "cluster status");
}

/// The second binary cannot run here, like one for another platform, so kvctl must find its release in the file.
fn skipped_release_stops_no_node(local: &LocalTestCluster) {
    let before = local.pids();
    let old = local.path("old");
    testkit::executable::write(&old, "#!/bin/sh\necho kvnode 0.1.0\n");
    let daemon = PathBuf::from(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode");
    let mark = concat!("<kvnode release ", env!("CARGO_PKG_VERSION"), ">");
    let found = std::process::Command::new("grep").arg("-qaF").arg(mark).arg(daemon).status();
    assert!(found.expect("grep runs").success(), "kvnode lacks {mark}");
    let foreign = local.path("foreign");
    std::fs::write(&foreign, "\x7fELF<kvnode release 0.1.0>").expect("written");
    for (flags, binary) in [("", &old), ("--dry-run ", &old), ("--dry-run ", &foreign)] {
        let reported = local.exits(13, &format!("rolling-restart {flags}--upgrade {}", binary.display()));
        assert!(reported.contains("the new kvnode is 0.1.0, but only consecutive releases"), "{reported}");
    }
    assert_eq!(local.pids(), before, "no node was stopped");
}

/// Tries each pair of a binary and a configuration. The real run must fail too, and name the operator's own file.
fn dry_run_refuses_exactly_the_changes_that_fail(local: &LocalTestCluster) {
    let before = local.pids();
    let files =
        [("good", "hint-age = \"2h\""), ("name", "hint_age = 1"), ("value", "hint-age = \"x\""), ("syntax", "=")];
    for (name, text) in files {
        std::fs::write(local.path(name), text).expect("written");
    }
    std::fs::create_dir(local.path("directory")).expect("made");
    let daemon = PathBuf::from(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode");

    // The real run exits with 2 for a file that it cannot use, and with 1 for one that the node rejects.
    let binaries = [(None, 0), (Some(daemon), 0), (Some(local.path("good")), 2), (Some(local.path("missing")), 2)];
    let configs = [("good", 0), ("name", 1), ("value", 1), ("syntax", 1), ("missing", 2), ("directory", 2)];
    for (binary, binary_exit) in &binaries {
        for (config, config_exit) in configs {
            let upgrade = binary.as_ref().map(|path| format!(" --upgrade {}", path.display())).unwrap_or_default();
            let line = format!("rolling-restart local --config {}{upgrade}", local.path(config).display());
            let exit = config_exit.max(*binary_exit);
            let preview = local.exits(if exit == 0 { 0 } else { 13 }, &format!("{line} --dry-run"));
            if exit == 0 {
                assert!(preview.contains("setting  hint-age: (default) -> 2h"), "{preview}");
                let version = env!("CARGO_PKG_VERSION");
                assert_eq!(
                    preview.contains(&format!("version  {version} -> {version}")),
                    binary.is_some(),
                    "{preview}"
                );
            } else if binary.is_none() || exit == 2 && config_exit == 0 {
                let reported = local.exits(exit, &line);
                assert!(binary.is_some() || reported.contains(&format!("HOME/{config}")), "{reported}");
            }
        }
    }

    let rejected = local.json(1, &format!("rolling-restart --config {}", local.path("name").display()));
    assert_eq!((rejected["end"].as_str(), rejected["change"]["rejected"].is_string()), (Some("taken_back"), true));
    assert!(local.exits(2, "rolling-restart --reboot").contains("for clusters on hosts"));
    assert_eq!(local.pids(), before, "no node was stopped");
}

fn a_configuration_that_is_refused_stops_no_node(local: &LocalTestCluster) {
    let before = local.pids();
    let config = local.path("node.toml");
    std::fs::write(&config, "cache-seize = \"32MiB\"\n").expect("written");
    let reported = local.run(&format!("rolling-restart --config {}", config.display()));
    assert!(reported.exit != 0 && reported.to_string().contains("did you mean cache-size?"), "{reported}");
    assert_eq!(local.pids(), before, "no node was stopped");
    std::fs::write(&config, "cache-size = \"32MiB\"\n").expect("written");
    local.exits(0, &format!("rolling-restart --dwell 1s --config {} --certs", config.display()));
    let lines = command_lines(&local.pids());
    assert!(lines.values().all(|line| String::from_utf8_lossy(line).contains("--config")), "all have it");
    assert!(local.exits(0, "cluster up").contains("nothing to do"));
}
