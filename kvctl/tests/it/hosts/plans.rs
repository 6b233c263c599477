//! The rule of `cluster plan` for every key of a cluster on hosts; see `crate::plan_rule`.
//!
//! The fake Ansible only starts nodes, so these tests show that each key is planned, recorded and guarded.
//! `tests/hosts/changing.rs` applies a saved plan with the real one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvnode_runtime::clock;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use testkit::run::KvctlRun;

use super::FakeHosts;
use crate::cluster::free_ports;
use crate::plan_rule::{
    COMMON_CASES, KeyCase, PlannedCluster, assert_every_key_has_a_case, assert_token_changes, case, check_pair,
    check_pairs, describe_tokens, names_of, refused,
};

const CASES: &[KeyCase] = &[
    case("", "node_exporter: false"),
    case("client_cidrs: [10.0.0.0/8]", "client_cidrs: [10.0.0.0/8, 192.0.2.0/24]"),
    case("", "monitoring_cidrs: [10.1.0.0/16]"),
    case("", "own_volume: false"),
    case("firewall: false", "firewall: true"),
    case("", "firewall_scope: own-ports"),
    case("", "firewall_more_rules: [{what: backup, protocol: tcp, port: 9102, from: [10.2.0.0/16]}]"),
    case("", "ssh: {user: admin, port: 2222, key_file: /dev/null, jump: bastion, host_keys: known}"),
    case(
        "",
        "zones: [{name: a, hosts: [127.0.1.1]}, {name: b, hosts: [127.0.2.1]}, {name: c, hosts: [127.0.3.1]},
                 {name: d, hosts: [{address: 127.0.4.1, name: d1, listen_address: 0.0.0.0, ssh_host: 127.0.4.1, ssh_port: 22,
                                    ssh_user: root, ssh_jump: bastion, data_dir: /srv/kv, own_volume: false}]}]",
    ),
    refused("", "data_dir: relative"),
    refused("", "ports: {api: 1, peer: 2, gossip: 3}"),
    refused("", "node_settings: {cache-size: big}"),
    refused("", "api_certificate: {cert_file: /missing/cert.pem, key_file: /missing/key.pem}"),
    refused("", "cluster: other"),
    refused("", "provider: local"),
];

struct HostsCluster {
    hosts: FakeHosts,
    ports: [u16; 3],
}

impl HostsCluster {
    fn tokens(&self) -> BTreeMap<String, String> {
        describe_tokens(&self.run("token list -o json"))
    }

    /// Returns each node's process. The node `b1` has the address 127.0.2.1.
    fn pids(&self) -> BTreeMap<String, String> {
        let pid = |(index, zone): (usize, char)| {
            let file = self.hosts.bin_dir().join(format!("nodes/127.0.{}.1/pid", index + 1));
            Some((format!("{zone}1"), std::fs::read_to_string(file).ok()?))
        };
        "abcd".chars().enumerate().filter_map(pid).collect()
    }

    fn recorded(&self) -> String {
        let without_port = |text: String, port: &u16| text.replace(&port.to_string(), "PORT");
        self.ports.iter().fold(self.run("cluster spec prod").exits(0).stdout.clone(), without_port)
    }
}

impl PlannedCluster for HostsCluster {
    const PROVIDER: &str = "hosts";
    const BASE: &str = "cluster: prod\nports: {api: '{0}', peer: '{1}', gossip: '{2}'}\n\
        zones: [{name: a, hosts: [127.0.1.1]}, {name: b, hosts: [127.0.2.1]}, {name: c, hosts: [127.0.3.1]}]";
    type State = (BTreeSet<String>, BTreeMap<String, String>, String);

    fn cases() -> Vec<KeyCase> {
        // The fake hosts keep no settings.
        let common = COMMON_CASES.iter().filter(|case| !case.after.starts_with("node_settings"));
        common.chain(CASES).copied().collect()
    }

    fn start(spec: &str) -> Option<Self> {
        let cluster = Self { hosts: FakeHosts::new()?, ports: free_ports() };
        cluster.write_spec(spec);
        cluster.run("cluster up -f cluster.yaml").exits(0);
        Some(cluster)
    }

    fn write_spec(&self, spec: &str) {
        let with_port =
            |text: String, (index, port): (usize, &u16)| text.replace(&format!("\"{{{index}}}\""), &port.to_string());
        let text = self.ports.iter().enumerate().fold(spec.to_owned(), with_port);
        std::fs::write(self.hosts.home.path().join("cluster.yaml"), text).expect("written");
    }

    fn run(&self, line: &str) -> KvctlRun {
        self.hosts.run(line)
    }

    fn run_until_killed(&self, line: &str, seed: u64) {
        let mut command = self.hosts.home.command(line);
        let silent = std::process::Stdio::null;
        let mut child = command
            .env("PATH", self.hosts.search_path())
            .stdout(silent())
            .stderr(silent())
            .spawn()
            .expect("kvctl starts");
        clock::pause_thread(Duration::from_millis(seed % 3_000));
        child.kill().and_then(|()| child.wait()).expect("it has ended");
    }

    fn state(&self) -> Self::State {
        (self.pids().into_keys().collect(), self.tokens(), self.recorded())
    }

    fn drift(&self) {
        let pid = self.pids()["b1"].trim().parse().expect("a number");
        kill(Pid::from_raw(pid), Signal::SIGKILL).expect("it runs");
        testkit::wait::until(Duration::from_secs(10), || {
            let command_line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            command_line.is_empty().then_some(()).ok_or_else(|| "b1 still runs".to_owned())
        });
    }

    fn run_checked(&self, line: &str, listed: &[Value]) -> KvctlRun {
        let (tokens, recorded, pids) = (self.tokens(), self.recorded(), self.pids());
        let run = self.run(line);

        let mut started = self.pids();
        started.retain(|node, pid| pids.get(node) != Some(pid));
        assert_eq!(BTreeSet::from_iter(started.into_keys()), names_of(listed, "node", &["create", "start"]), "{run}");
        assert_eq!(recorded != self.recorded(), !names_of(listed, "specification", &["update"]).is_empty(), "{run}");
        assert_token_changes(&tokens, &self.tokens(), listed);
        run
    }
}

#[test]
fn every_key_has_a_case() {
    assert_every_key_has_a_case::<HostsCluster>();
}

#[test]
fn sample_of_keys_follows_the_rule() {
    let is_sampled =
        |case: &&KeyCase| ["tokens:", "client_cidrs:", "zones:"].iter().any(|key| case.after.starts_with(key));
    check_pair::<HostsCluster>(&Vec::from_iter(HostsCluster::cases().iter().filter(is_sampled).copied()), 3);
}

#[test]
#[ignore = "deep: plans"]
fn all_keys_follow_the_rule() {
    check_pairs::<HostsCluster>(|_| true);
}
