//! `node_settings`, `node stop` and `node start` on emulated instances with real nodes, under load.
//!
//! The clients connect to the nodes directly. `terraform::change` runs the settings with the other engine.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use kvctl::bench::connection::LoadTarget;
use serde_json::Value;

use crate::change::cluster::{PLAN, RunningAwsCluster, UP};
use crate::instances::{EmulatedInstance, bed_with_node_addresses, count_healthy_targets};
use crate::load::BackgroundLoad;
use crate::proxy::FaultEffect::KillBefore;
use crate::walk::{self, WalkedCluster};

const CLIENTS: usize = 4;
const ADDRESSES: [&str; 3] = ["10.0.0.11", "10.0.32.11", "10.0.64.11"];
pub(crate) const FIRST_SETTINGS: (&str, &str) = ("node_settings: {trusted-proxy: [192.0.2.1, 192.0.2.2]}", "10.0.0.11");

fn start_load(cluster: &RunningAwsCluster<'_>) -> BackgroundLoad {
    let context: Value = serde_json::from_str(&cluster.kvctl("context show -o json", 0).stdout).expect("a document");
    let read = |field: &str| std::fs::read_to_string(context[field].as_str().expect("a path")).expect("readable");
    let endpoints = ADDRESSES.map(|address| format!("https://{address}:8080"));
    let targets = LoadTarget::all(&endpoints, read("ca_file").as_bytes(), read("token_file").trim());
    BackgroundLoad::start(targets.expect("credentials that work"), CLIENTS, || ())
}

/// Returns the instance of a node, if it has a running one.
fn instance_of(cluster: &RunningAwsCluster<'_>, node: &str) -> EmulatedInstance {
    let inventory = cluster.bed.inventory();
    let id = inventory.id(&format!("kvstore-dev-node-{node}"));
    EmulatedInstance::all(cluster.bed).into_iter().find(|instance| instance.id() == id).expect("it has booted")
}

/// Returns each node's lines that start with one of the names.
fn lines_of(cluster: &RunningAwsCluster<'_>, names: [&str; 2]) -> [String; 3] {
    ["a1", "b1", "c1"].map(|node| {
        let text = instance_of(cluster, node).read("etc/kvstore/kvnode.toml");
        text.lines().filter(|line| names.iter().any(|name| line.starts_with(name))).collect::<Vec<_>>().join("; ")
    })
}

/// Changes the settings of a cluster that started with [`FIRST_SETTINGS`], and then replaces an instance.
pub(crate) fn change_settings(cluster: &RunningAwsCluster<'_>) {
    let names = ["trusted-proxy", "hint-age"];
    assert_eq!(lines_of(cluster, names), [r#"trusted-proxy = "192.0.2.1,192.0.2.2""#; 3]);
    cluster.kvctl(PLAN, 0);

    cluster.write_spec(&format!("node_settings: {{log-filter: {}}}", "x".repeat(16_000)));
    assert!(cluster.kvctl(UP, 2).stderr.contains("user data"));
    cluster.write_spec("node_settings: {hint-age: 2h}");
    assert!(cluster.kvctl(PLAN, 10).stdout.contains("setting  hint-age: (default) -> 2h"));

    // The first node is drained and has the new settings when kvctl dies.
    let load = start_load(cluster);
    cluster.up_killed_at(KillBefore, "RegisterTargets");
    assert!(cluster.run("cluster status", Vec::new()).stderr.contains("rolling-restart --resume"));
    cluster.kvctl(&format!("{UP} --lock-timeout 10m"), 0);
    assert_eq!(load.finish().failures, [""; 0]);
    let expected = r#"trusted-proxy = ["10.0.96.0/19", "10.0.128.0/19", "10.0.160.0/19"]; hint-age = "2h""#;
    assert_eq!(lines_of(cluster, names), [expected; 3]);

    // Another machine, without the key in its file, gives a new instance the same settings.
    cluster.write_spec("");
    cluster.kvctl(&format!("{UP} --replace-instance b1 --state-dir second"), 0);
    assert_eq!(lines_of(cluster, names), [expected; 3]);
    let printed = cluster.kvctl("cluster spec -f cluster.yaml --state-dir third", 0).stdout;
    assert!(printed.ends_with("\nnode_settings:\n  hint-age: \"2h\"\n"), "{printed}");
    cluster.assert_converged("a1 b1 c1");
}

fn dry_run_asks_the_first_node(cluster: &RunningAwsCluster<'_>) {
    // The file's further zone is not applied, and this machine has no state.
    cluster.write_spec("zones: [us-east-1a, us-east-1b, us-east-1c, us-east-1d]");
    let dry_run = "rolling-restart -f cluster.yaml --state-dir fourth --dry-run --config node.toml";
    for (text, exit, expected) in [
        ("hint-age = \"3h\"", 0, "hint-age: 2h -> 3h"),
        ("hint-age = \"soon\"", 13, "node.toml: "),
        ("name = \"z9\"", 13, "a1 rejects"),
        ("", 0, "SAFE  3 nodes"),
    ] {
        std::fs::write(cluster.bed.file("node.toml"), text).expect("written");
        let preview = cluster.kvctl(dry_run, exit).stdout;
        assert!(preview.contains(expected) && !(text.is_empty() && preview.contains("setting")));
    }
    assert!(cluster.kvctl("rolling-restart --reboot", 2).stderr.contains("--refresh-image"));
}

fn one_node_stops_and_starts(cluster: &RunningAwsCluster<'_>) {
    let load = start_load(cluster);
    let node = instance_of(cluster, "b1");

    cluster.kvctl("node stop b1", 0);
    cluster.kvctl("node stop c1", 13);
    assert_eq!(node.run("systemctl is-active kvnode || true").trim(), "inactive");
    assert_eq!(count_healthy_targets(cluster.bed.client()), 2);

    // A reboot starts the node, but does not register it.
    node.run("systemctl start kvnode");
    let pid = node.read("pid");
    cluster.kvctl("node start b1", 0);
    assert_eq!((node.read("pid"), count_healthy_targets(cluster.bed.client())), (pid, 3));

    cluster.kvctl("node stop c1", 0);
    cluster.kvctl("node start c1", 0);
    assert_eq!(count_healthy_targets(cluster.bed.client()), 3);
    assert_eq!(load.finish().failures, [""; 0]);
}

#[test]
#[ignore = "deep: aws"]
fn settings_and_a_stop_fail_no_request() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start_with_spec("sdk", &bed, |line| bed.command(line), FIRST_SETTINGS);
    change_settings(&cluster);
    dry_run_asks_the_first_node(&cluster);
    one_node_stops_and_starts(&cluster);
}

/// Checks that `up` neither waits for stopped nodes nor starts them, and that the advice of `status` does.
pub(crate) fn up_leaves_stopped_nodes(cluster: &RunningAwsCluster<'_>) {
    cluster.kvctl("node stop b1", 0);
    let status = cluster.kvctl("cluster status", 10).to_string();
    assert!(status.contains("kvctl node start b1") && !status.contains("kvctl cluster up"), "{status}");
    let without_plugin = cluster.bed.kvctl("cluster status").to_string();
    assert!(without_plugin.contains("kvctl node start b1"), "{without_plugin}");

    // The second time, the remaining node has no quorum.
    for stopped in ["b1", "b1 and c1"] {
        let reported = cluster.kvctl(UP, 12).stderr;
        assert!(reported.contains(&format!("kvnode is stopped on {stopped},")), "{reported}");
        assert_eq!(instance_of(cluster, "b1").run("systemctl is-active kvnode || true").trim(), "inactive");
        instance_of(cluster, "c1").run("systemctl stop kvnode");
    }

    assert!(cluster.kvctl("node start b1", 0).stdout.contains("kvctl node start c1"));
    cluster.kvctl("node start c1", 0);
    cluster.assert_converged("a1 b1 c1");
}

/// The instances share this machine's disk, so the unready node is one that was drained.
fn settings_reach_an_unready_node_first(cluster: &RunningAwsCluster<'_>) {
    let context: Value = serde_json::from_str(&cluster.kvctl("context show -o json", 0).stdout).expect("a document");
    let [ca, token] = ["ca_file", "token_file"].map(|field| context[field].as_str().expect("a path"));
    let request =
        format!("--cacert {ca} -H \"Authorization: Bearer $(cat {token})\" https://10.0.64.11:8080/v1/admin/drain");
    instance_of(cluster, "c1").run(&format!("curl -sSf --noproxy '*' -X POST {request}"));

    cluster.write_spec("node_settings: {hint-age: 2h}");
    assert!(cluster.kvctl(UP, 0).stderr.contains("c1 (canary)"));
    assert_eq!(lines_of(cluster, ["hint-age"; 2]), [r#"hint-age = "2h""#; 3]);
}

#[test]
#[ignore = "deep: aws"]
fn up_waits_for_no_stopped_or_unready_node() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    up_leaves_stopped_nodes(&cluster);
    settings_reach_an_unready_node_first(&cluster);
}

struct AwsWalk<'a>(RunningAwsCluster<'a>);

impl WalkedCluster for AwsWalk<'_> {
    const COMMANDS: &'static [&'static str] = &["cluster up --repair-only --timeout LIMIT"];
    const LIMIT: &'static str = "10m";
    const FIRST_NODE_TIME: Duration = Duration::from_secs(15);

    fn command(&self, line: &str) -> Command {
        let mut command = self.0.bed.command(line);
        command.env("PATH", self.file("plugin"));
        command
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.bed.file(name)
    }

    fn prepare(&self, settings: &str) {
        self.0.write_spec(&format!("node_settings: {settings}"));
    }

    fn crash(&self, node: &str) {
        instance_of(&self.0, node).run(r#"if alive; then kill -KILL "$(cat "$ROOT/pid")"; fi"#);
    }
}

#[test]
#[ignore = "deep: walks"]
fn advice_leads_back_to_health_on_a_walk() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let addresses = ADDRESSES.map(|address| format!("{address}:8080").parse().expect("an address"));
    walk::run(AwsWalk(RunningAwsCluster::start(&bed)), addresses, || (), Duration::from_secs(600));
}
