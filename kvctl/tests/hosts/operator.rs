//! Runs kvctl against the hosts. It refuses another cluster's nodes, then creates, operates and deletes a six-node
//! cluster.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::time::Duration;

use kvctl::bench::connection::LoadTarget;
use nix::sched::{CloneFlags, setns};
use serde_json::Value;
use testkit::run::KvctlRun;

use crate::background::BackgroundKvctl;
use crate::cluster::{EXTRA_NODES, HostsCluster, NODES};
use crate::lab::{BRIDGE_ADDRESS, run};
use crate::load::BackgroundLoad;

/// The number of clients in the rolling restart guarantee.
const CLIENTS: usize = 64;
/// Enough for a rolling restart.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(180);

/// Returns the name, zone and address of every node.
fn nodes() -> impl Iterator<Item = [&'static str; 3]> {
    NODES.into_iter().chain(EXTRA_NODES)
}

/// Runs kvctl in the operator's environment.
pub(crate) struct HostsOperator<'a> {
    cluster: &'a HostsCluster,
    path: String,
}

impl<'a> HostsOperator<'a> {
    pub(crate) fn new(cluster: &'a HostsCluster) -> Self {
        // A test may put its own ssh into the first directory.
        let ansible = format!("{}:{}", cluster.file("bin").display(), cluster.ansible.display());
        let operator = Self { cluster, path: format!("{ansible}:{}", std::env::var("PATH").unwrap_or_default()) };
        operator.write_spec("cluster.yaml", &nodes().map(|[name, _, _]| name).collect::<Vec<_>>());
        operator
    }

    /// Writes a cluster specification with these nodes.
    pub(crate) fn write_spec(&self, file: &str, names: &[&str]) {
        let mut zones: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for [name, zone, address] in nodes().filter(|[name, _, _]| names.contains(name)) {
            zones.entry(zone).or_default().push(format!("{{name: {name}, address: {address}}}"));
        }
        let zone = |(name, hosts): (&str, Vec<String>)| format!("- name: {name}\n  hosts: [{}]\n", hosts.join(", "));
        let zones: String = zones.into_iter().map(zone).collect();
        let text = format!(
            "provider: hosts\ncluster: prod\nzones:\n{zones}ssh: {{user: keeper, key_file: {}}}\n\
             client_cidrs: [{BRIDGE_ADDRESS}/32]\n",
            self.cluster.file("id").display()
        );
        std::fs::write(self.cluster.file(file), text).expect("written");
    }

    /// Runs kvctl inside the machines' network.
    pub(crate) fn run(&self, line: &str) -> KvctlRun {
        let run = KvctlRun::from(self.command(line).output().expect("kvctl runs"));
        crate::printed_commands::assert_valid(&run.stdout);
        crate::printed_commands::assert_valid(&run.stderr);
        run
    }

    /// Like [`Self::run`], in the background. Each wrapper replaces itself, so the child is kvctl.
    pub(crate) fn start(&self, line: &str, log: &str) -> BackgroundKvctl {
        BackgroundKvctl::spawn(&mut self.command(line), self.cluster.file(log), BACKGROUND_TIMEOUT)
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.cluster.lab.name]).args(self.arguments(line)).stdin(Stdio::null());
        command
    }

    fn arguments(&self, line: &str) -> Vec<String> {
        let dir = self.cluster.file("");
        let dir = dir.to_str().expect("a plain path");
        let path = format!("PATH={}", self.path);
        let home = format!("HOME={dir}");
        let start = ["env", "-C", dir, "-i", &path, &home, "KVCTL_STATE_DIR=s", env!("CARGO_BIN_EXE_kvctl")];
        start.into_iter().chain(line.split(' ')).map(str::to_owned).collect()
    }

    /// Starts clients inside the machines' network, with kvctl's credentials.
    pub(crate) fn start_load(&self, clients: usize) -> BackgroundLoad {
        self.start_load_on(&nodes().collect::<Vec<_>>(), clients)
    }

    /// Like [`Self::start_load`], for a cluster of these nodes.
    pub(crate) fn start_load_on(&self, nodes: &[[&str; 3]], clients: usize) -> BackgroundLoad {
        let state = self.cluster.file("s/.hosts/prod");
        let ca_pem = std::fs::read(state.join("certs/ca.pem")).expect("a certificate");
        let token = std::fs::read_to_string(state.join("admin.token")).expect("a token");
        let endpoints: Vec<String> = nodes.iter().map(|[_, _, address]| format!("https://{address}:8080")).collect();
        let targets = LoadTarget::all(&endpoints, &ca_pem, token.trim()).expect("credentials that work");
        let network = std::fs::File::open(format!("/run/netns/{}", self.cluster.lab.name)).expect("the network");
        BackgroundLoad::start(targets, clients, move || setns(network, CloneFlags::CLONE_NEWNET).expect("root may"))
    }

    /// Upgrades every node under load, without client errors. The new binary differs only in its checksum, which is all
    /// that an upgrade compares.
    fn upgrade(&self) {
        let mut binary = std::fs::read(self.cluster.file("kvnode")).expect("a program");
        binary.push(b'\n');
        let next = self.cluster.file("next");
        testkit::executable::write(&next, binary);
        let digest = run(&["sha256sum", next.to_str().expect("a plain path")]);
        let digest = digest.split(' ').next().expect("a digest");
        let load = self.start_load(CLIENTS);
        let begun = load.now();
        self.succeeds("rolling-restart --upgrade next --dwell 1s");
        let ended = load.now();
        assert_eq!(load.failures(), [""; 0], "clients noticed");
        let seen = load.finish();
        assert_eq!(seen.failures, [""; 0], "what was written cannot be read");
        seen.assert_linearizable();
        seen.assert_no_slower((begun, ended));
        for [name, _, _] in nodes() {
            let runs = "readlink /proc/$(systemctl show --value --property MainPID kvnode)/exe";
            assert_eq!(self.cluster.host(name).run(runs), format!("/usr/libexec/kvstore/{digest}/kvnode"));
        }
        assert_eq!(self.succeeds("kv get hello"), "world");
        // `up` must not revert the upgrade.
        let plan = self.succeeds("cluster plan");
        assert!(plan.contains("NOTHING TO DO"), "{plan}");
    }

    /// Runs a drill and checks that it cleans up. Returns the client failures on the affected node, and whether the
    /// node kept its process.
    fn drill(&self, kind: &str, name: &str) -> (Value, bool) {
        let host = self.cluster.host(name);
        let process = || host.run("systemctl show --value --property MainPID kvnode");
        let before = process();
        let drilled = self.json(&format!("drill {kind} {name} --for 5s --margin 2s -c 8"));
        assert_eq!(drilled["verdict"], "survived", "{drilled}");
        assert_eq!(drilled["nodes"], serde_json::json!([name]), "{drilled}");
        host.run(
            "systemctl is-active kvnode && systemctl is-enabled kvnode && ! systemctl is-active kvstore-drill.timer && \
             ! nft list table inet kvstore_drill 2>/dev/null",
        );
        (drilled["phases"]["during"]["failed_at_hit"].clone(), before == process())
    }

    #[track_caller]
    pub(crate) fn succeeds(&self, line: &str) -> String {
        self.run(line).exits(0).stdout.trim_end().to_owned()
    }

    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        let output = self.succeeds(&format!("{line} -o json"));
        serde_json::from_str(&output).unwrap_or_else(|error| panic!("{error}: {output}"))
    }
}

/// kvctl refuses hosts that already run nodes under another CA.
pub(crate) fn unmanaged_hosts_are_left_alone(cluster: &HostsCluster) {
    let refused = HostsOperator::new(cluster).run("cluster up -f cluster.yaml --kvnode kvnode").fails();
    assert!(refused.contains("is a node already"), "{refused}");
}

/// Creates a cluster on clean hosts, upgrades it, runs drills and deletes it.
pub(crate) fn check_cluster_lifecycle(cluster: &HostsCluster) {
    let everything = r#"decommission.yml --extra-vars {"kvstore_whole_cluster":true,"kvstore_delete_data":true}"#;
    cluster.play(everything).expect("plain machines");
    let operator = HostsOperator::new(cluster);
    let first = operator.json("cluster up -f cluster.yaml --kvnode kvnode");
    assert_eq!((first["changed"].as_bool(), first["nodes"].as_array().map(Vec::len)), (Some(true), Some(6)), "{first}");
    let second = operator.json("cluster up");
    assert_eq!(second["changed"], false, "{second}");
    let plan = operator.succeeds("cluster plan");
    assert!(plan.contains("NOTHING TO DO"), "{plan}");

    operator.succeeds("kv put hello world");
    assert_eq!(operator.succeeds("kv get hello"), "world");
    let status = operator.json("cluster status");
    assert_eq!(status["verdict"], "healthy", "{status}");
    for host in status["hosts"].as_array().expect("hosts") {
        assert_eq!((host["service"].as_str(), host["enabled"].as_bool()), (Some("active"), Some(true)), "{host}");
        let off = host["clock_milliseconds"].as_f64().expect("a clock").abs();
        let uncertainty = host["clock_uncertainty_milliseconds"].as_f64().expect("a bound");
        assert!(off <= uncertainty + 5.0, "machines of one computer have one clock: {host}");
        assert!(host["certificate_days"].as_i64().is_some_and(|days| days > 30), "{host}");
    }
    operator.succeeds("certs renew --node a1");
    operator.upgrade();

    let (failed, same) = operator.drill("partition", "c1");
    assert!(same && failed.as_object().is_some_and(|failed| !failed.is_empty()), "cut off, but not ended: {failed}");
    let (_, same) = operator.drill("node-loss", "b1");
    assert!(!same, "b1 was killed and started");
    // The verdict depends on this machine's speed, so a finding is accepted too.
    let report = operator.run("drill pause a1 --for 3s --margin 1s -c 8").to_string();
    assert!(report.contains("paused (SIGSTOP) and resumed: a1; back in sync") && !report.contains("LOST"), "{report}");

    operator.succeeds("cluster down --delete-data --yes");
    for host in nodes().map(|[name, _, _]| cluster.host(name)) {
        host.run("! test -e /etc/kvstore && ! test -e /var/lib/kvnode && ! systemctl cat kvnode.service 2>/dev/null");
    }
}
