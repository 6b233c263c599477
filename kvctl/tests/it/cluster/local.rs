//! A local cluster fixture, with ways to inspect it that do not use kvctl.
//!
//! Processes are found by the test's directory in their command lines, and files by walking the state directory.
//! Dropping the fixture stops and deletes everything, and fails the test if kvctl leaked a process.

use std::collections::BTreeMap;
use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use testkit::run::KvctlRun;

use crate::command::TestHome;

/// A cluster, usually named `local` and perhaps not started yet.
pub(crate) struct LocalTestCluster {
    home: TestHome,
    pub(crate) ports: [u16; 3],
    name: &'static str,
}

impl LocalTestCluster {
    /// Creates the fixture and chooses its ports, without starting any node.
    pub(crate) fn new() -> Self {
        let daemon = Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode");
        assert!(daemon.is_file(), "there is no {}; build it: cargo build -p kvnode", daemon.display());
        Self { home: TestHome::new(), ports: free_ports(), name: "local" }
    }

    /// Like [`Self::new`], for a cluster of another name.
    pub(crate) fn named(name: &'static str) -> Self {
        let mut local = Self::new();
        local.name = name;
        local
    }

    /// Starts a three-node cluster.
    pub(crate) fn started() -> Self {
        let local = Self::new();
        local.succeeds(&local.first_up());
        local
    }

    /// Starts and selects a three-node cluster `stage`, beside a one-node cluster that has the default name.
    pub(crate) fn beside_the_default_cluster() -> Self {
        Self::beside_a_default_cluster_with("--zones a --replicas 1 --accept-zone-outage")
    }

    pub(crate) fn beside_a_default_cluster_with(flags: &str) -> Self {
        let mut stage = Self::new();
        stage.succeeds(&format!("{} {flags}", stage.first_up()));
        stage.name = "stage";
        stage.ports = free_ports();
        stage.succeeds(&format!("{} stage", stage.first_up()));
        stage
    }

    /// Starts six nodes in three zones.
    pub(crate) fn with_six_nodes() -> Self {
        let local = Self::new();
        local.succeeds(&format!("{} --nodes-per-zone 2", local.first_up()));
        local
    }

    /// Returns the command line of the first `up`. kvctl remembers the ports afterwards.
    pub(crate) fn first_up(&self) -> String {
        let [api, peer, gossip] = self.ports;
        format!("cluster up --api-port {api} --peer-port {peer} --gossip-port {gossip}")
    }

    /// Returns the cluster's state directory.
    pub(crate) fn dir(&self) -> PathBuf {
        self.home.cluster_dir().with_file_name(self.name)
    }

    /// Returns a path in the test's temporary directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Builds a kvctl command without a terminal.
    pub(crate) fn command(&self, line: &str) -> Command {
        self.home.command(line)
    }

    /// Runs kvctl.
    pub(crate) fn run(&self, line: &str) -> KvctlRun {
        self.home.run(line)
    }

    /// Runs kvctl, asserts its exit code, and returns stdout followed by stderr.
    #[track_caller]
    pub(crate) fn exits(&self, code: i32, line: &str) -> String {
        let run = self.run(line);
        assert_eq!(run.exit, code, "kvctl {line}: {run}");
        format!("{}{}", run.stdout, run.stderr)
    }

    /// Runs kvctl, asserts success, and returns its unmodified stdout.
    #[track_caller]
    pub(crate) fn succeeds(&self, line: &str) -> String {
        let output = self.command(line).output().expect("kvctl runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "kvctl {line}: {}\n{error}", output.status);
        let stdout = String::from_utf8(output.stdout).expect("text");
        crate::printed_commands::assert_valid(&stdout);
        crate::printed_commands::assert_valid(&error);
        stdout
    }

    /// Runs the first command that `reported` suggests after `label`, asserts success, and returns its output.
    #[track_caller]
    pub(crate) fn follow_hint(&self, reported: &str, label: &str) -> String {
        let suggested = reported
            .split_once(label)
            .and_then(|(_, rest)| crate::printed_commands::find_commands(rest).into_iter().next());
        let suggested = suggested.unwrap_or_else(|| panic!("no command after {label:?} in: {reported}"));
        self.exits(0, &suggested.words[1..].join(" ").replace("HOME", &self.home.path().to_string_lossy()))
    }

    /// Runs kvctl with `-o json`, asserts its exit code, and returns the parsed output.
    #[track_caller]
    pub(crate) fn json(&self, code: i32, line: &str) -> Value {
        let run = self.run(&format!("{line} -o json"));
        assert_eq!(run.exit, code, "kvctl {line}: {run}");
        serde_json::from_str(&run.stdout).unwrap_or_else(|error| panic!("kvctl {line}: {error}: {run}"))
    }

    /// Returns the pids of the running nodes by name, according to `cluster status`.
    #[track_caller]
    pub(crate) fn pids(&self) -> BTreeMap<String, u32> {
        let run = self.run("cluster status -o json");
        let status: Value = serde_json::from_str(&run.stdout).unwrap_or_else(|error| panic!("{error}: {run}"));
        let nodes = status["nodes"].as_array().expect("nodes");
        let running = nodes
            .iter()
            .filter_map(|node| Some((node["name"].as_str()?.to_owned(), u32::try_from(node["pid"].as_u64()?).ok()?)));
        running.collect()
    }

    /// Kills nodes as `kill -9` does, and waits until their processes are gone.
    #[track_caller]
    pub(crate) fn kill<'a>(&self, pids: impl IntoIterator<Item = &'a u32>) {
        let pids: Vec<u32> = pids.into_iter().copied().collect();
        assert!(pids.iter().all(|pid| self.processes().contains(pid)), "{pids:?} are not this test's");
        pids.iter().for_each(|pid| kill_process(*pid));
        pids.into_iter().for_each(testkit::process::wait_until_exited);
    }

    /// Returns the live processes whose command line contains this test's directory.
    pub(crate) fn processes(&self) -> Vec<u32> {
        let dir = self.home.path().to_string_lossy().into_owned();
        let entries = std::fs::read_dir("/proc").expect("Linux");
        let pids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u32>().ok());
        // The command line of a dead process is empty.
        let named = |pid: &u32| {
            let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            String::from_utf8_lossy(&line).contains(&dir)
        };
        pids.filter(named).collect()
    }

    /// Returns the context's endpoints, CA certificate in PEM, and token.
    pub(crate) fn credentials(&self) -> (Vec<String>, Vec<u8>, String) {
        let contexts = std::fs::read(self.home.path().join("state/contexts.json")).expect("readable");
        let contexts: Value = serde_json::from_slice(&contexts).expect("a document");
        let context = &contexts["contexts"][self.name];
        let endpoints = context["endpoints"].as_array().expect("endpoints").iter();
        let endpoints = endpoints.filter_map(|endpoint| endpoint.as_str().map(str::to_owned)).collect();
        let read = |key: &str| std::fs::read(context[key].as_str().expect("a path")).expect("readable");
        let token = String::from_utf8(read("token_file")).expect("text").trim().to_owned();
        (endpoints, read("ca_file"), token)
    }

    /// Adds a context for one node and returns its name. It uses kvctl's token unless `token_file` is given.
    pub(crate) fn context_to(&self, node: &str, token_file: Option<&Path>) -> String {
        let path = self.home.path().join("state/contexts.json");
        let read = |path: &Path| -> Value {
            serde_json::from_slice(&std::fs::read(path).expect("readable")).expect("a document")
        };
        let mut contexts = read(&path);
        let mut context = contexts["contexts"][self.name].clone();
        let endpoint = context["endpoints"].as_array().expect("endpoints").iter().find(|endpoint| {
            // Zone a is 127.0.1, its first node 127.0.1.1.
            let mut letters = node.bytes();
            let zone = letters.next().map_or(0, |letter| letter - b'a' + 1);
            let address = format!("//127.0.{zone}.{}:", String::from_utf8_lossy(&letters.collect::<Vec<_>>()));
            endpoint.as_str().is_some_and(|endpoint| endpoint.contains(&address))
        });
        context["endpoints"] = json!([endpoint.expect("a node of the cluster")]);
        if let Some(file) = token_file {
            context["token_file"] = json!(file);
        }
        let name = format!("only-{node}");
        contexts["contexts"][&name] = context;
        std::fs::write(&path, contexts.to_string()).expect("written");
        name
    }

    /// Returns the mode and content of every state file. The content of locks, logs and node data is omitted.
    pub(crate) fn state_files(&self) -> BTreeMap<PathBuf, (u32, Vec<u8>)> {
        let mut tree = BTreeMap::new();
        let mut left = vec![self.home.path().join("state")];
        while let Some(path) = left.pop() {
            let metadata = std::fs::symlink_metadata(&path).expect("it is there");
            let mode = std::os::unix::fs::MetadataExt::mode(&metadata);
            let bytes = if metadata.is_file() { std::fs::read(&path).expect("readable") } else { Vec::new() };
            let own = path.file_name().is_some_and(|name| name == "lock" || name == "log" || name == "data");
            if metadata.is_dir() && !own {
                left.extend(std::fs::read_dir(&path).expect("readable").filter_map(|entry| Some(entry.ok()?.path())));
            }
            tree.insert(path, (mode, if own { Vec::new() } else { bytes }));
        }
        tree
    }
}

impl Drop for LocalTestCluster {
    fn drop(&mut self) {
        let down = self.run("cluster down --delete-data --yes --grace 10s");
        if self.name != "local" {
            self.run("cluster down local --delete-data --yes --grace 10s");
        }
        let left = self.processes();
        left.iter().for_each(|pid| kill_process(*pid));
        assert!(std::thread::panicking() || left.is_empty(), "{left:?} were left behind by: {down}");
    }
}

fn kill_process(pid: u32) {
    // The process may have exited already.
    kill(Pid::from_raw(i32::try_from(pid).expect("a pid")), Signal::SIGKILL).ok();
}

/// Returns API, peer and gossip ports that are currently free on all addresses.
pub(crate) fn free_ports() -> [u16; 3] {
    let [api, peer] = [(); 2].map(|()| TcpListener::bind("0.0.0.0:0").expect("bound"));
    let gossip = UdpSocket::bind("0.0.0.0:0").expect("bound");
    let addresses = [api.local_addr(), peer.local_addr(), gossip.local_addr()];
    addresses.map(|address| address.expect("bound").port())
}
