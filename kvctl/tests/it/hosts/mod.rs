//! Tests the hosts provider with a fake ssh and Ansible, which run each host as a local process. `tests/hosts` uses
//! real machines.
//!
//! The nodes are real. They listen on loopback and are killed when the test ends.

mod access;
mod credentials;
mod plans;
mod playbooks;
mod volumes;

use std::path::PathBuf;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use testkit::run::KvctlRun;

use crate::cluster::free_ports;
use crate::command::TestHome;

const SSH: &str = include_str!("ssh.sh");
const ANSIBLE: &str = include_str!("ansible_playbook.py");

/// Three fake hosts.
struct FakeHosts {
    home: TestHome,
}

impl FakeHosts {
    /// Returns `None` without Python, in which the fake Ansible is written.
    fn new() -> Option<Self> {
        if !testkit::requires("python3") {
            return None;
        }
        let hosts = Self { home: TestHome::new() };
        std::fs::create_dir(hosts.bin_dir()).expect("made");
        for (name, text) in [("ssh", SSH), ("ansible-playbook", ANSIBLE)] {
            let path = hosts.bin_dir().join(name);
            testkit::executable::write(&path, text);
        }
        let [api, peer, gossip] = free_ports();
        let zones = ["a", "b", "c"]
            .iter()
            .zip(1..)
            .map(|(zone, index)| format!("- {{name: {zone}, hosts: [127.0.{index}.1]}}\n"));
        let text = format!(
            "provider: hosts\ncluster: prod\nzones:\n{}ports: {{api: {api}, peer: {peer}, gossip: {gossip}}}\n",
            zones.collect::<String>()
        );
        std::fs::write(hosts.home.path().join("cluster.yaml"), text).expect("written");
        Some(hosts)
    }

    fn bin_dir(&self) -> PathBuf {
        self.home.path().join("programs")
    }

    fn run(&self, line: &str) -> KvctlRun {
        self.home.run_with(line, &[("PATH", &self.search_path())])
    }

    fn search_path(&self) -> String {
        format!("{}:/usr/local/bin:/usr/bin:/bin", self.bin_dir().display())
    }

    #[track_caller]
    fn exits(&self, code: i32, line: &str) -> String {
        let run = self.run(line);
        assert_eq!(run.exit, code, "kvctl {line}: {run}");
        format!("{}{}", run.stdout, run.stderr)
    }

    #[track_caller]
    fn json(&self, code: i32, line: &str) -> Value {
        let run = self.run(&format!("{line} -o json"));
        assert_eq!(run.exit, code, "kvctl {line}: {run}");
        serde_json::from_str(&run.stdout).unwrap_or_else(|error| panic!("kvctl {line}: {error}: {run}"))
    }

    fn pids(&self) -> Vec<i32> {
        let nodes = std::fs::read_dir(self.bin_dir().join("nodes")).into_iter().flatten();
        let pid = |path: PathBuf| std::fs::read_to_string(path.join("pid")).ok()?.trim().parse().ok();
        nodes.filter_map(|entry| pid(entry.ok()?.path())).collect()
    }
}

impl Drop for FakeHosts {
    fn drop(&mut self) {
        for pid in self.pids() {
            let _gone_already = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
    }
}

#[test]
fn hosts_cluster_is_created_operated_and_deleted() {
    let Some(hosts) = FakeHosts::new() else { return };
    let plan = hosts.exits(10, "cluster plan -f cluster.yaml");
    assert!(plan.contains("CHANGES  prod: 3 of 3 hosts; then the ring is formed"), "{plan}");
    let up = hosts.json(0, "cluster up -f cluster.yaml --timeout 5m");
    assert_eq!((&up["changed"], up["nodes"].as_array().map(Vec::len)), (&json!(true), Some(3)));
    let again = hosts.exits(0, "cluster up");
    assert!(again.contains("was up already, nothing to do: 3 hosts in 3 zones; any one zone may fail"), "{again}");
    assert!(hosts.exits(0, "cluster plan").contains("NOTHING TO DO  prod: 0 of 3 hosts"));
    std::fs::write(hosts.home.path().join("printed.yaml"), hosts.exits(0, "cluster spec")).expect("written");
    assert!(hosts.exits(0, "cluster up -f printed.yaml").contains("prod was up already, nothing to do: 3 hosts"));

    let status = hosts.json(0, "cluster status");
    assert_eq!((&status["verdict"], &status["hosts"][0]["service"]), (&json!("healthy"), &json!("active")));
    assert!(status["hosts"][0]["certificate_days"].as_i64().is_some_and(|days| days > 30), "{status}");
    hosts.exits(0, "kv put hello world");
    assert_eq!(hosts.json(0, "node list").as_array().map(Vec::len), Some(3));
    assert!(hosts.exits(0, "token create shop").contains("a1, b1, c1 reloaded the tokens"));
    assert!(hosts.exits(0, "certs renew --node b1").contains("reloading certificates on"));
    assert!(hosts.exits(0, "cluster list").contains("3 hosts, 127.0.1.1 …"));
    assert!(hosts.exits(0, "logs --node a1 -n 5").contains(" a1 INFO "));
    let refused = hosts.exits(13, "cluster up --replicas 1 --accept-zone-outage");
    assert!(refused.contains("was formed with 3 replicas"), "{refused}");

    assert!(hosts.exits(0, "cluster down").contains("Cluster prod is stopped (3 nodes)"));
    assert!(hosts.exits(10, "cluster status").contains("STOPPED"));
    hosts.exits(0, "cluster down --delete-data --yes");
    assert!(!hosts.home.path().join("state/.hosts/prod").exists());
    assert!(hosts.pids().is_empty());
}

#[test]
fn reinstalled_hosts_get_an_empty_cluster_only_on_request() {
    let Some(hosts) = FakeHosts::new() else { return };
    hosts.exits(0, "cluster up -f cluster.yaml --timeout 5m");
    hosts.exits(0, "kv put hello world");
    hosts.exits(0, "backup saved/");
    hosts.exits(0, "cluster down");
    std::fs::remove_dir_all(hosts.bin_dir().join("nodes")).expect("removed");
    assert!(hosts.exits(10, "cluster plan").contains("has lost its data"));
    let refused = hosts.exits(13, "cluster up");
    assert!(refused.contains("--start-empty") && refused.contains("/saved/prod-"), "{refused}");
    assert!(hosts.pids().is_empty());

    // The nodes start by themselves, as after a reboot, and so have new stores.
    std::fs::write(hosts.bin_dir().join("machine"), "store=new\n").expect("written");
    assert!(hosts.exits(13, "cluster up --timeout 5m").contains("every node is running with an empty store"));
    assert!(hosts.exits(0, "cluster up --restore-from saved/ --timeout 5m").contains("the cluster is open to clients"));
    assert_eq!(hosts.run("kv get hello").stdout.trim(), "world");
}

#[test]
fn nodes_are_rolled_with_new_certificates() {
    let Some(hosts) = FakeHosts::new() else { return };
    hosts.exits(0, "cluster up -f cluster.yaml --timeout 5m");
    let read_certificates = |hosts: &FakeHosts| -> Vec<Value> {
        let certificates = hosts.json(0, "certs show");
        let files = certificates.as_array().expect("certificates").iter().skip(1).map(|one| one["file"].clone());
        let read = |file: Value| {
            let path = file.as_str().expect("a path").replace("HOME", &hosts.home.path().to_string_lossy());
            Value::from(std::fs::read_to_string(path).expect("a certificate"))
        };
        files.map(read).collect()
    };
    let (pids, certificates) = (hosts.pids(), read_certificates(&hosts));
    hosts.exits(0, "rolling-restart --certs --dwell 0s");
    assert!(hosts.pids().iter().all(|pid| !pids.contains(pid)), "each has another process");
    assert!(read_certificates(&hosts).iter().all(|one| !certificates.contains(one)), "each has another certificate");
    hosts.exits(0, "cluster status");
}

#[test]
fn an_inventory_names_files_and_never_secrets() {
    let Some(hosts) = FakeHosts::new() else { return };
    hosts.exits(0, "cluster up -f cluster.yaml --timeout 5m");
    let inventory = hosts.json(0, "inventory --list");
    assert_eq!(inventory["kvnode"]["hosts"], json!(["a1", "b1", "c1"]));
    let host = hosts.json(0, "inventory --host a1");
    assert_eq!(inventory["_meta"]["hostvars"]["a1"], host);
    for (name, value) in host.as_object().expect("variables").iter().filter(|(name, _)| name.ends_with("_file")) {
        let path = value.as_str().expect("a path").replace("HOME", &hosts.home.path().to_string_lossy());
        let text = std::fs::read(&path).unwrap_or_else(|error| panic!("{name}: {path}: {error}"));
        let secret = String::from_utf8_lossy(&text[..text.len().min(4096)]).trim().to_owned();
        assert!(!inventory.to_string().contains(&secret), "{name} is told");
    }
    let script = hosts.exits(0, "inventory --script").replace("HOME", &hosts.home.path().to_string_lossy());
    let program = hosts.bin_dir().join("inventory");
    testkit::executable::write(&program, script);
    let reported = std::process::Command::new(&program).arg("--list").output().expect("runs");
    let reported = String::from_utf8_lossy(&reported.stdout).replace(&*hosts.home.path().to_string_lossy(), "HOME");
    assert_eq!(serde_json::from_str::<Value>(&reported).expect("JSON"), inventory);
}

#[test]
fn a_host_of_another_cluster_is_left_alone() {
    let Some(hosts) = FakeHosts::new() else { return };
    let node = hosts.bin_dir().join("nodes/127.0.2.1");
    std::fs::create_dir_all(&node).expect("made");
    for name in ["ca.pem", "certificate.pem", "program"] {
        std::fs::write(node.join(name), "of somebody else").expect("written");
    }
    let refused = hosts.exits(13, "cluster up -f cluster.yaml");
    assert!(refused.contains("b1 (127.0.2.1) is a node already"), "{refused}");
    assert!(hosts.pids().is_empty());
    let missing = hosts.home.run("cluster up -f cluster.yaml");
    assert!(missing.exit == 1 && missing.stderr.contains("ssh was not found in the search path"), "{missing}");
}

#[test]
fn incompatible_binary_is_refused_before_upload() {
    let Some(hosts) = FakeHosts::new() else { return };
    let check = |machine: &str, lines: &[&str], expected: &str| {
        std::fs::write(hosts.bin_dir().join("machine"), machine).expect("written");
        for line in lines {
            let refused = hosts.exits(13, line);
            assert!(refused.contains(expected) && refused.contains("nothing was changed"), "{line}: {refused}");
        }
    };
    let lines = ["cluster plan -f cluster.yaml", "cluster up -f cluster.yaml", "cluster up -f cluster.yaml --dry-run"];
    check("processor=riscv64\n", &lines, "c1 (127.0.3.1): the program is for");
    check("libc=glibc 2.5\n", &lines, "the machine has 2.5");
    assert!(hosts.pids().is_empty() && !hosts.home.path().join("state/.hosts/prod/programs").exists());
}

#[test]
fn hosts_plan_warns_of_too_few_partitions() {
    let Some(hosts) = FakeHosts::new() else { return };
    let path = hosts.home.path().join("cluster.yaml");
    let text = std::fs::read_to_string(&path).expect("read") + "replicas: 2\npartitions: 4\naccept_zone_outage: true\n";
    std::fs::write(path, text).expect("written");
    let plan = hosts.exits(10, "cluster plan -f cluster.yaml");
    assert!(plan.contains("warning: 4 partitions are too few for 3 nodes"), "{plan}");
}

#[test]
fn unmet_requirement_blocks_up_but_warning_does_not() {
    let Some(hosts) = FakeHosts::new() else { return };
    let report = |text: &str| std::fs::write(hosts.bin_dir().join("inspection"), text).expect("written");
    report("warning=Plan 9 is not tested\n");
    let plan = hosts.exits(10, "cluster plan -f cluster.yaml");
    assert!(plan.contains("warning: a1, b1, c1: Plan 9 is not tested"), "{plan}");
    report("problem=python3 is missing; install it\n");
    for line in ["cluster plan -f cluster.yaml", "cluster up -f cluster.yaml"] {
        let refused = hosts.exits(13, line);
        assert!(refused.contains("a1, b1, c1: python3 is missing; install it"), "{refused}");
    }
    assert!(hosts.pids().is_empty() && !hosts.home.path().join("state/.hosts/prod/programs").exists());
}

#[test]
fn plan_warns_that_own_ports_does_not_cover_a_prometheus_host() {
    let Some(hosts) = FakeHosts::new() else { return };
    let path = hosts.home.path().join("cluster.yaml");
    let text = std::fs::read_to_string(&path).expect("read") + "monitoring_cidrs: [127.0.9.1/32]\n";
    for (scope, warns) in [("own-ports", true), ("host", false)] {
        std::fs::write(&path, format!("{text}firewall_scope: {scope}\n")).expect("written");
        let plan = hosts.exits(10, "cluster plan -f cluster.yaml");
        assert_eq!(plan.contains("set kvstore_firewall_scope to own-ports"), warns, "{plan}");
    }
}
