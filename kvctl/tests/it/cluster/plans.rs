//! The rule of `cluster plan` for every key of a local cluster, and saved plans on a cluster that is stopped.
//!
//! The oracles are the nodes' processes, their own list of tokens, and the files of the state directory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvnode_runtime::clock;
use serde_json::Value;
use testkit::run::KvctlRun;

use super::{LocalTestCluster, free_ports};
use crate::plan_rule::{
    COMMON_CASES, KeyCase, PlannedCluster, alone, assert_every_key_has_a_case, assert_token_changes, case, check_pair,
    check_pairs, describe_tokens, names_of, refused,
};

const CASES: &[KeyCase] = &[
    case("zones: [a, b, c]", "zones: [{name: a, nodes: 2}, b, c]"),
    alone("nodes_per_zone: 2", "nodes_per_zone: 1"),
    alone("", "ports: {api: '{3}', peer: '{4}', gossip: '{5}'}"),
    refused("", "api_certificate: {cert_file: /missing/cert.pem, key_file: /missing/key.pem}"),
    refused("", "cluster: other"),
    refused("", "provider: hosts"),
];

struct LocalCluster {
    home: LocalTestCluster,
    ports: Vec<u16>,
}

impl LocalCluster {
    fn tokens(&self) -> BTreeMap<String, String> {
        describe_tokens(&self.run("token list -o json"))
    }

    /// Returns the files that only a change may write.
    fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let read = |name: &str| (name.to_owned(), std::fs::read(self.home.dir().join(name)).unwrap_or_default());
        ["cluster.json", "revision", "tokens", "certs/a1.pem"].map(read).into()
    }
}

impl PlannedCluster for LocalCluster {
    const PROVIDER: &str = "local";
    const BASE: &str = "ports: {api: '{0}', peer: '{1}', gossip: '{2}'}";
    type State = (BTreeSet<String>, BTreeMap<String, String>, String);

    fn cases() -> Vec<KeyCase> {
        [&COMMON_CASES[..], CASES].concat()
    }

    fn start(spec: &str) -> Option<Self> {
        let cluster = Self { home: LocalTestCluster::new(), ports: [free_ports(), free_ports()].concat() };
        cluster.write_spec(spec);
        cluster.run("cluster up -f cluster.yaml").exits(0);
        Some(cluster)
    }

    fn write_spec(&self, spec: &str) {
        let with_port =
            |text: String, (index, port): (usize, &u16)| text.replace(&format!("\"{{{index}}}\""), &port.to_string());
        std::fs::write(self.home.path("cluster.yaml"), self.ports.iter().enumerate().fold(spec.to_owned(), with_port))
            .expect("written");
    }

    fn run(&self, line: &str) -> KvctlRun {
        self.home.run(line)
    }

    fn run_until_killed(&self, line: &str, seed: u64) {
        let mut command = self.home.command(line);
        let silent = std::process::Stdio::null;
        let mut child = command.stdout(silent()).stderr(silent()).spawn().expect("kvctl starts");
        clock::pause_thread(Duration::from_millis(seed % 2_000));
        child.kill().and_then(|()| child.wait()).expect("it has ended");
    }

    fn state(&self) -> Self::State {
        let without_port =
            |text: String, (index, port): (usize, &u16)| text.replace(&port.to_string(), &format!("{{{index}}}"));
        let spec =
            self.ports.iter().enumerate().fold(self.run("cluster spec local").exits(0).stdout.clone(), without_port);
        (self.home.pids().into_keys().collect(), self.tokens(), spec)
    }

    fn drift(&self) {
        self.home.kill([&self.home.pids()["b1"]]);
    }

    fn run_checked(&self, line: &str, listed: &[Value]) -> KvctlRun {
        let (tokens, files, pids) = (self.tokens(), self.files(), self.home.pids());
        let run = self.run(line);

        let now = self.home.pids();
        let mut changed: BTreeSet<String> = pids.keys().chain(now.keys()).cloned().collect();
        changed.retain(|node| pids.get(node) != now.get(node));
        assert_eq!(changed, names_of(listed, "node", &["start", "restart", "delete"]), "{run}");
        assert_token_changes(&tokens, &self.tokens(), listed);

        let is_listed =
            |subjects: &[&str]| listed.iter().any(|change| subjects.iter().any(|it| change["subject"] == *it));
        let differs = |name: &str| files[name] != self.files()[name];
        assert_eq!(differs("certs/a1.pem"), is_listed(&["certificate"]), "{run}");
        assert!(!listed.is_empty() || files == self.files(), "{run}");
        run
    }
}

#[test]
fn every_key_has_a_case() {
    assert_every_key_has_a_case::<LocalCluster>();
}

#[test]
fn sample_of_keys_follows_the_rule() {
    let is_sampled = |case: &&KeyCase| {
        ["tokens:", "certificate_days:", "zones:", "version: 0.1"].iter().any(|key| case.after.starts_with(key))
    };
    check_pair::<LocalCluster>(&Vec::from_iter(LocalCluster::cases().iter().filter(is_sampled).copied()), 2);
}

#[test]
#[ignore = "deep: plans"]
fn all_keys_follow_the_rule() {
    check_pairs::<LocalCluster>(|_| true);
}

fn spec_with_tokens(tokens: &[(&str, &str)]) -> String {
    let entry =
        |(name, allow): &(&str, &str)| format!("{{name: {name}, hash: '{}', allow: [{allow}]}}", name[..1].repeat(64));
    let entries = Vec::from_iter(tokens.iter().map(entry)).join(", ");
    format!("partitions: 16\nports: {{api: \"{{0}}\", peer: \"{{1}}\", gossip: \"{{2}}\"}}\ntokens: [{entries}]\n")
}

#[test]
fn older_plan_does_not_undo_a_later_change_that_restored_its_start() {
    let [narrow, wide] = ["read", "write"].map(|allow| spec_with_tokens(&[("app", allow)]));
    let cluster = LocalCluster::start(&narrow).expect("a cluster");
    cluster.write_spec(&wide);
    cluster.run("cluster plan -f cluster.yaml --out widen.plan").exits(10);
    cluster.run("cluster up -f cluster.yaml").exits(0);
    // With nothing left to do, an outdated plan does no harm.
    cluster.run_checked("cluster up --plan widen.plan", &[]).exits(0);

    cluster.write_spec(&narrow);
    cluster.run("cluster up -f cluster.yaml").exits(0);
    let refused = cluster.run_checked("cluster up --plan widen.plan", &[]);
    assert!(refused.exits(13).stderr.contains("allow: read -> write"), "{refused}");
}

#[test]
fn saved_plan_starts_stopped_nodes_and_applies_only_the_reviewed_tokens() {
    let cluster = LocalCluster::start(&spec_with_tokens(&[("app", "read"), ("batch", "read"), ("cron", "read")]))
        .expect("a cluster");
    // The state directory's copy misses this token, as it does one that another machine has created.
    let copy = std::fs::read(cluster.home.dir().join("tokens")).expect("a file");
    cluster.run("token create unseen --role read").exits(0);
    cluster.run("cluster down").exits(0);
    std::fs::write(cluster.home.dir().join("tokens"), copy).expect("written");

    cluster.write_spec(&spec_with_tokens(&[("app", "write"), ("batch", "read")]));
    let planned = cluster.run("cluster plan -f cluster.yaml --prune-tokens --out start.plan");
    assert!(planned.exits(10).stdout.contains("compared with this machine's copy"), "{planned}");
    let applied = cluster.run("cluster up --plan start.plan");

    assert!(applied.exits(14).stderr.contains("delete unseen"), "{applied}");
    let tokens = cluster.tokens();
    assert!(
        tokens["app"].contains("write") && tokens.contains_key("unseen") && !tokens.contains_key("cron"),
        "{tokens:?}"
    );
}

#[test]
fn saved_plan_creates_a_cluster_without_its_file_and_holds_no_secret() {
    let cluster = LocalCluster { home: LocalTestCluster::new(), ports: free_ports().to_vec() };
    cluster.write_spec(&format!("# the password is hunter2\n{}", spec_with_tokens(&[("app", "read")])));
    cluster.run("cluster plan -f cluster.yaml --nodes-per-zone 1 --out first.plan").exits(10);
    assert!(!cluster.home.dir().exists());

    cluster.run("cluster up --plan first.plan --nodes-per-zone 2").exits(13);
    cluster.run("cluster up other --plan first.plan").exits(2);
    cluster.run("cluster up --plan first.plan --kvnode /bin/true").exits(13);
    cluster.run("cluster up --plan first.plan").exits(0);
    cluster.run("cluster plan -f cluster.yaml").exits(0);
    assert!(!std::fs::read_to_string(cluster.home.path("first.plan")).expect("a file").contains("hunter2"));
}

#[test]
#[ignore = "deep: upgrade"]
fn pinned_release_is_a_reviewed_change_that_precedes_the_tokens() {
    let Some(previous) = std::env::var_os("KVSTORE_PREVIOUS_KVNODE").map(std::path::PathBuf::from) else {
        return testkit::skip("the upgrade test needs KVSTORE_PREVIOUS_KVNODE");
    };
    let cluster = LocalCluster { home: LocalTestCluster::new(), ports: free_ports().to_vec() };
    let pinned = |version: &str, allow| format!("version: {version}\n{}", spec_with_tokens(&[("app", allow)]));
    let releases = || {
        BTreeSet::from_iter(
            cluster.home.json(0, "node list").as_array().expect("nodes").iter().map(|it| it["version"].to_string()),
        )
    };
    cluster.write_spec(&spec_with_tokens(&[("app", "read")]));
    let first = format!("cluster up -f {}", cluster.home.path("cluster.yaml").display());
    super::rolling::run_released(&cluster.home, &previous.with_file_name("kvctl"), &first);
    cluster.write_spec(&pinned("0.9.0", "read"));
    cluster.run("cluster plan -f cluster.yaml").exits(0);

    // Nodes of 0.9.0 must not be given an update of a token, so its success shows the order.
    let current = env!("CARGO_PKG_VERSION");
    cluster.write_spec(&pinned(current, "write"));
    cluster.run(&format!("cluster plan -f cluster.yaml --kvnode {}", previous.display())).exits(13);
    // The named binary differs from the one beside kvctl, so only that one matches the saved checksum.
    let daemon = std::path::Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode");
    testkit::executable::write(&cluster.home.path("next"), format!("#!/bin/sh\nexec {daemon:?} \"$@\"\n"));
    let apply = format!("cluster up --plan upgrade.plan --kvnode {}", cluster.home.path("next").display());
    let planned = cluster.run(&apply.replace("up --plan", "plan -f cluster.yaml --out"));
    assert!(planned.exits(10).stdout.contains(&format!("version: 0.9.0 -> {current}")), "{planned}");
    let mut interrupted = cluster.home.command(&apply).spawn().expect("kvctl starts");
    testkit::wait::until(Duration::from_secs(120), || {
        (releases().len() == 2).then_some(()).ok_or_else(|| "no node is upgraded".to_owned())
    });
    interrupted.kill().and_then(|()| interrupted.wait()).expect("it has ended");
    cluster.run(&apply).exits(0);
    assert_eq!(releases(), [format!("\"{current}\"")].into());
    assert!(cluster.tokens()["app"].contains("write"));
    cluster.run("cluster plan -f cluster.yaml").exits(0);

    // After a rollback by hand, only a file brings the upgrade back.
    cluster.run(&format!("rolling-restart --upgrade {} --dwell 0s", previous.display())).exits(0);
    cluster.run_checked("cluster up", &[]).exits(0);
    cluster.run_checked(&apply, &[]).exits(13);
    cluster.run("cluster plan -f cluster.yaml").exits(10);
}
