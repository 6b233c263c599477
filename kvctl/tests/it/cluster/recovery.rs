//! kvctl's commands and advice on a local cluster that is already sick.
//!
//! `walk` tests the rule. The other tests have the states that it cannot reach, such as full disks.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use testkit::wait::eventually;

use super::local::LocalTestCluster;
use super::maintenance::{restarted_since, running_values, write_spec};
use super::rolling_refused::{set_foreign_lease, set_foreign_lease_on};
use super::rolling_resumed::kill_roll_at_stage;
use super::walk::{self, WalkedCluster};

struct LocalWalk {
    local: LocalTestCluster,
    layout: String,
}

impl WalkedCluster for LocalWalk {
    const COMMANDS: &[&str] = &["cluster down"];
    const LIMIT: &str = "40s";
    const FIRST_NODE_TIME: Duration = Duration::from_secs(2);

    fn command(&self, line: &str) -> Command {
        self.local.command(line)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.local.path(name)
    }

    fn prepare(&self, settings: &str) {
        fs::write(self.file("cluster.yaml"), format!("{}node_settings: {settings}\n", self.layout)).expect("written");
    }

    fn crash(&self, node: &str) {
        let is_node = |pid: &u32| {
            fs::read_to_string(format!("/proc/{pid}/cmdline"))
                .is_ok_and(|line| line.contains(&format!("--name\0{node}\0")))
        };
        self.local.kill(&self.local.processes().into_iter().filter(is_node).collect::<Vec<_>>());
    }
}

#[test]
#[ignore = "deep: walks"]
fn advice_leads_back_to_health_on_a_long_walk() {
    let local = LocalTestCluster::started();
    let (endpoints, ..) = local.credentials();
    let addresses = [0, 1, 2].map(|index| endpoints[index].trim_start_matches("https://").parse().expect("an address"));
    let layout = local.succeeds("cluster spec");
    walk::run(LocalWalk { local, layout }, addresses, || (), Duration::from_secs(600));
}

#[test]
#[ignore = "deep: commands"]
fn node_start_ends_an_outage_unless_another_operator_is_at_work() {
    let local = LocalTestCluster::started();
    set_foreign_lease(&local, 600);
    assert!(local.exits(13, "node stop b1 --dry-run").contains("ann, moving house"));
    local.kill(local.pids().values().skip(1));
    assert!(local.exits(13, "node start b1").contains("ann, moving house"));
    assert_eq!(local.processes().len(), 1);

    local.exits(0, "cluster up");
    set_foreign_lease(&local, 0);
    local.exits(0, "node stop b1");
    local.kill(local.pids().get("c1"));
    let started = local.follow_hint(&local.exits(10, "cluster status"), "start b1");
    local.exits(0, "kv put key value");
    local.follow_hint(&started, "start c1");
    eventually("the cluster is healthy", || local.run("cluster status").exit == 0);
}

#[test]
#[ignore = "deep: commands"]
fn lease_that_one_node_has_kept_blocks_no_recovery() {
    let local = LocalTestCluster::started();
    set_foreign_lease_on(&local, &[1], 600);
    local.kill(local.pids().get("c1"));

    // Without c1 there is no majority, which only a start can do without.
    let refusal = local.exits(13, "rolling-restart --node c1");
    assert!(refusal.contains("ann, moving house"), "{refusal}");
    local.follow_hint(&local.exits(10, "cluster status"), "start c1");
    eventually("the cluster is healthy", || local.run("cluster status").exit == 0);

    // A command that has a majority replaces the lease, so the next one gets b1's vote.
    local.exits(0, "node stop c1");
    local.exits(0, "rolling-restart --node c1 --dwell 0s");
}

/// Gives nodes a disk of their own, and unmounts it on drop.
struct SmallDisks<'a> {
    local: &'a LocalTestCluster,
    mounts: Vec<PathBuf>,
}

impl<'a> SmallDisks<'a> {
    fn mount(local: &'a LocalTestCluster) -> Self {
        local.exits(0, "cluster down");
        let mounts = ["a1", "b1", "c1"].map(|node| local.dir().join(node).join("data")).to_vec();
        let script = r#"rm -f "$0/reserve" && mv "$0" "$0.old" && mkdir "$0" && mount -t tmpfs -o size=600m,mode=700 tmpfs "$0" &&
            cp -a "$0.old/." "$0" && rm -r "$0.old""#;
        for data in &mounts {
            assert!(Command::new("sh").args(["-c", script]).arg(data).status().is_ok_and(|status| status.success()));
        }
        local.exits(0, "cluster up");
        Self { local, mounts }
    }

    /// Leaves this many MiB on a node's disk, where each percent of the floor is 6 MiB, and waits until it counts as full.
    fn fill(&self, index: usize, free: u64) {
        let script = format!(
            r#"rm -f "$0/other"; fallocate -l $(($(df -m --output=avail "$0" | tail -1) - {free}))M "$0/other""#
        );
        let node = ["a1", "b1", "c1"][index];
        eventually("the disk is full", || {
            drop(Command::new("sh").args(["-c", &script]).arg(&self.mounts[index]).status());
            self.local.run("cluster status").stdout.contains(&format!("the disk of {node} is full"))
        });
    }
}

impl Drop for SmallDisks<'_> {
    fn drop(&mut self) {
        self.local.run("cluster down");
        self.mounts.iter().for_each(|data| drop(Command::new("umount").arg("-l").arg(data).status()));
    }
}

#[test]
#[ignore = "deep: resume"]
fn lower_floor_cures_one_full_disk_in_place_and_all_after_down() {
    if !nix::unistd::geteuid().is_root() {
        return testkit::skip("a test that mounts file systems, which needs root");
    }
    let local = LocalTestCluster::started();
    local.exits(0, "kv put key value");
    let disks = SmallDisks::mount(&local);

    disks.fill(1, 27);
    assert!(local.exits(14, "cluster up").contains("lower disk-floor"));
    local.exits(0, &format!("cluster up {}", write_spec(&local, "{disk-floor: 4}")));
    assert_eq!(running_values(&local, "disk-floor"), ["4"; 3]);

    (0..3).for_each(|index| disks.fill(index, 20));
    fs::write(local.path("cluster.yaml"), local.succeeds("cluster spec").replace(r#""4""#, "1")).expect("written");
    let before = local.pids();
    let refused = local.exits(14, "cluster up -f cluster.yaml");
    assert_eq!(restarted_since(&local, &before), [""; 0], "the quorum rule holds");

    for reported in [local.exits(10, "cluster status"), local.exits(10, "doctor")] {
        assert!(reported.contains("kvctl cluster down; then kvctl cluster up -f cluster.yaml"), "{reported}");
    }
    local.follow_hint(&refused, "restart all nodes");
    local.follow_hint(&refused, "cluster down; then");
    assert_eq!(running_values(&local, "disk-floor"), ["1"; 3]);
    assert_eq!(local.succeeds("kv get key"), "value");
    local.exits(0, "kv put key other");
}

/// Writes a kvnode that claims a version, and does not start with `hint-age = "13h"`.
fn write_picky_daemon(local: &LocalTestCluster, version: &str) -> String {
    let real = PathBuf::from(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode");
    let script = format!(
        "#!/bin/sh\n[ \"$1\" != --version ] || exec echo kvnode {version}\n\
         [ \"$1\" != --name ] || for word; do [ ! -f \"$word\" ] || ! grep -qs 'hint-age = \"13h' \"$word\" || exit 3; done\n\
         exec {} \"$@\"\n",
        real.display()
    );
    testkit::executable::write(&local.path("picky"), script);
    local.path("picky").display().to_string()
}

#[test]
#[ignore = "deep: resume"]
fn stopped_nodes_start_with_the_declared_settings_or_else_the_recorded_ones() {
    let local = LocalTestCluster::new();
    local.succeeds(&format!("{} --kvnode {}", local.first_up(), write_picky_daemon(&local, env!("CARGO_PKG_VERSION"))));
    local.exits(0, "cluster down");

    let started = local.exits(0, &format!("cluster up {}", write_spec(&local, "{hint-age: 2h}")));
    assert_eq!(running_values(&local, "hint-age"), ["2h"; 3]);
    assert!(started.contains("a1 (canary)") && !started.contains("drained"), "each node starts once: {started}");

    local.exits(0, "cluster down");
    let failed = local.exits(1, &format!("cluster up {}", write_spec(&local, "{hint-age: 13h}")));
    assert!(failed.contains("keep their recorded settings"), "{failed}");
    assert_eq!(running_values(&local, "hint-age"), ["2h"; 3]);
    local.exits(0, "cluster status");

    // kvctl cannot observe a node with this value.
    let capped = local.exits(1, &format!("cluster up {} --timeout 8s", write_spec(&local, "{max-connections: 1}")));
    assert!(capped.contains("every node runs as before"), "{capped}");
}

#[test]
#[ignore = "deep: resume"]
fn roll_says_what_the_nodes_will_run() {
    let local = LocalTestCluster::new();
    let version = env!("CARGO_PKG_VERSION");
    local.succeeds(&format!("{} --kvnode {}", local.first_up(), write_picky_daemon(&local, version)));
    assert!(!local.exits(0, "rolling-restart --dry-run").contains("version"));
    write_picky_daemon(&local, "9.9.9");
    assert!(local.exits(0, "rolling-restart --dry-run").contains(&format!("version  {version} -> 9.9.9")));

    // A node is added after the canary.
    fs::write(local.path("node.toml"), "worker-threads = 3\nlog-format = \"text\"\n").expect("written");
    let roll = "rolling-restart --config node.toml --dwell 0s";
    assert!(local.exits(0, &format!("{roll} --dry-run")).contains("--config cannot change log-format"));
    assert!(kill_roll_at_stage(&local, roll, ("gate", "probe")));
    local.exits(0, "cluster up --zones a,b,c,d --yes");
    assert!(local.exits(0, "cluster plan").contains("0 of 4 nodes are done"));

    local.exits(0, "rolling-restart --resume --dwell 0s");
    assert_eq!(running_values(&local, "worker-threads"), ["3"; 4]);
}
