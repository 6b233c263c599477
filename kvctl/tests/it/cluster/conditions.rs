//! Every condition of the health model has advice that works.
//!
//! Each row creates a condition on real nodes and waits until `cluster status` reports it. It then follows the advice,
//! both manual steps and printed commands, and expects a healthy cluster without the condition.

use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use kvclient::types::ConditionKind::{self, *};
use kvclient::{Client, Config};
use kvctl::nodes::process::ProcessRecord;
use kvnode_runtime::clock;
use nix::sys::signal::Signal;
use serde_json::Value;
use testkit::wait::{self, eventually};

use super::local::LocalTestCluster;
use crate::lock::signal;

/// The timeout for a condition to appear or clear. Work counts as stalled only after 30 seconds.
const CONDITION_TIMEOUT: Duration = Duration::from_secs(90);

const FOUR_NODES: &str = "zones: [{name: a, nodes: 2}, {name: b, nodes: 1}, {name: c, nodes: 1}]\n";

struct ConditionCase {
    kind: ConditionKind,
    /// A substring expected in the health condition's summary.
    summary: &'static str,
    create: fn(&mut ConditionTestBed),
    /// The part of the advice that is not a command.
    manual_step: fn(&mut ConditionTestBed),
}

const fn condition_case(
    kind: ConditionKind,
    summary: &'static str,
    create: fn(&mut ConditionTestBed),
) -> ConditionCase {
    ConditionCase { kind, summary, create, manual_step: |_| {} }
}

/// `make test-all` runs these on one cluster, in this order.
const QUICK_CASES: [ConditionCase; 4] = [
    condition_case(NodeDown, "a1 is down", |bed| bed.kill("a1")),
    condition_case(Draining, "b1 is draining", ConditionTestBed::drain_b1),
    condition_case(NodeDown, "does not answer", |bed| bed.signal("c1", Signal::SIGSTOP)),
    condition_case(WrongZone, "a1 runs in zone b instead of a", |bed| bed.restart("a1", &["--zone", "b"], &[])),
];

/// The test cases that each get a new cluster.
const SLOW_CASES: [ConditionCase; 17] = [
    ConditionCase {
        manual_step: ConditionTestBed::reconnect_c1,
        ..condition_case(NodeUnreachable, "a1 and b1 cannot reach c1", ConditionTestBed::hide_c1_from_its_peers)
    },
    condition_case(NoRing, "no ring", ConditionTestBed::forget_the_ring),
    condition_case(DataLost, "came back without its data", |bed| bed.wipe(&["a1", "b1"])),
    ConditionCase {
        manual_step: ConditionTestBed::await_the_exit_of_a1,
        ..condition_case(StoreFailing, "the store of a1 is corrupt", ConditionTestBed::corrupt_a1)
    },
    ConditionCase {
        manual_step: ConditionTestBed::free_the_disk,
        ..condition_case(DiskFull, "the disk of a1 is full", ConditionTestBed::fill_the_disk_of_a1)
    },
    ConditionCase {
        manual_step: ConditionTestBed::free_the_disk,
        ..condition_case(DiskFull, "the disk of a1 is full", ConditionTestBed::write_to_a1_without_any_space)
    },
    ConditionCase {
        manual_step: |bed| bed.set_clock("+0"),
        ..condition_case(WrongClock, "the clock of a1", ConditionTestBed::advance_the_clock_of_a1)
    },
    condition_case(Rebuilding, "a1 is being rebuilt", ConditionTestBed::rebuild_a1),
    ConditionCase {
        manual_step: ConditionTestBed::free_the_disk,
        ..condition_case(Stalled, "waits for disk space on a1", ConditionTestBed::rebuild_a1_on_a_full_disk)
    },
    condition_case(Stalled, "the move to a2 is stalled and waits for a2", |bed| bed.replace_a1_by_a_dead_node(false)),
    condition_case(MoveAborted, "aborted", |bed| bed.replace_a1_by_a_dead_node(true)),
    condition_case(MoveAborted, "aborted", ConditionTestBed::abort_a_move),
    condition_case(Moving, "moving to a2", ConditionTestBed::start_a_move),
    condition_case(NotInRing, "a2 runs but is not in the ring", ConditionTestBed::remove_a2),
    condition_case(SharedZone, "several replicas in one zone", ConditionTestBed::shrink_to_two_zones),
    condition_case(SharedZone, "several replicas in one zone", |bed| bed.empty_zone_c("drain")),
    condition_case(SharedZone, "several replicas in one zone", ConditionTestBed::lose_zone_c),
];

#[test]
fn every_condition_has_a_test_case() {
    let missing =
        ConditionKind::ALL.into_iter().find(|kind| QUICK_CASES.iter().chain(&SLOW_CASES).all(|row| row.kind != *kind));
    assert_eq!(missing, None);
}

#[test]
#[ignore = "deep: commands"]
fn up_restarts_a_node_that_exits_while_it_is_awaited() {
    let bed = ConditionTestBed::new();
    // The second signal ends the process as soon as `up` resumes it.
    bed.signal("c1", Signal::SIGSTOP);
    eventually("c1 is silent", || bed.local.run("cluster status").stdout.contains("does not answer"));
    bed.signal("c1", Signal::SIGALRM);
    bed.local.succeeds("cluster up --timeout 30s");
}

#[test]
fn advice_resolves_common_conditions() {
    let mut bed = ConditionTestBed::new();
    QUICK_CASES.iter().for_each(|row| bed.check(row));
}

/// Needs root for a small file system, and libfaketime. `KVSTORE_CONDITION=stalled` runs the rows of one kind.
#[test]
#[ignore = "deep: health"]
fn advice_resolves_remaining_conditions() {
    let only = std::env::var("KVSTORE_CONDITION").ok();
    let rows = SLOW_CASES
        .iter()
        .filter(|row| only.as_deref().is_none_or(|only| only.split(',').any(|it| it == row.kind.name())));
    assert!(rows.map(|row| ConditionTestBed::new().check(row)).count() > 0, "no row has the kind {only:?}");
}

/// This test needs root to mount a small file system.
#[test]
#[ignore = "deep: health"]
fn up_moves_data_to_a_small_disk_only_if_the_risk_is_accepted() {
    let mut bed = ConditionTestBed::new();
    bed.up_with(FOUR_NODES);
    bed.local.succeeds("node decommission a1");
    bed.add_data();
    bed.give_a1_a_small_disk();
    bed.start("a1", &[], &[]);
    bed.await_status("a1 runs", |status| status.to_string().contains("a1 runs but is not in the ring").then_some(()));
    eventually("a1 has its reserve", || bed.data_dir("a1").join("reserve").metadata().is_ok_and(|file| file.len() > 0));
    bed.leave_mebibytes(24);
    eventually("the plan names the disk", || bed.local.run("cluster plan").stdout.contains("a1 would receive about"));
    let ring_size = |bed: &ConditionTestBed| bed.local.json(0, "ring show")["ring"]["nodes"].as_array().map(Vec::len);
    assert!(bed.local.exits(13, "cluster up").contains("--accept-risk"));
    assert_eq!(ring_size(&bed), Some(3));

    bed.children.push(bed.local.command("-q cluster up --accept-risk").spawn().expect("kvctl runs"));
    eventually("the move begins", || ring_size(&bed) == Some(4));
    bed.free_the_disk();
    assert!(bed.children.last_mut().and_then(|up| up.wait().ok()).is_some_and(|status| status.success()));
}

/// This test needs root to mount a small file system.
#[test]
#[ignore = "deep: health"]
fn compact_names_a_full_disk_and_reclaims_it_after_deletes() {
    let mut bed =
        ConditionTestBed { local: super::runbook_fixes::cluster_with_a_key(), children: Vec::new(), mount: None };
    bed.give_a1_a_small_disk();
    bed.local.succeeds("cluster up");
    let is_healthy = |status: &Value| (status["verdict"] == "healthy").then_some(());
    bed.await_status("a1 is rebuilt", is_healthy);
    bed.add_data();
    bed.add_data();
    bed.leave_mebibytes(0);
    bed.local.succeeds("kv put missed value");
    assert!(bed.local.exits(10, "compact").contains("the disk is full on a1"));

    super::runbook_fixes::follow(&bed.local, "disk-full.md", "Fix");
    bed.await_status("a1 has space again", is_healthy);
    assert_eq!(bed.local.succeeds("kv get missed --consistency all"), "value");
}

/// A local cluster with some keys, and the processes and mounts that the test added to it.
struct ConditionTestBed {
    local: LocalTestCluster,
    children: Vec<Child>,
    mount: Option<PathBuf>,
}

impl ConditionTestBed {
    fn new() -> Self {
        let bed = Self { local: LocalTestCluster::started(), children: Vec::new(), mount: None };
        bed.local.succeeds("-q kv put canary alive --consistency all");
        bed
    }

    fn check(&mut self, row: &ConditionCase) {
        (row.create)(self);
        let is_it = |condition: &&Value| {
            condition["kind"] == row.kind.name()
                && condition["summary"].as_str().is_some_and(|it| it.contains(row.summary))
        };
        let find = |status: &Value| status["conditions"].as_array()?.iter().find(is_it).cloned();
        let (status, condition) = self.await_status(row.summary, |status| Some((status.clone(), find(status)?)));
        assert!(condition["severity"] == "notice" || status["verdict"] != "healthy", "{status}");
        let commands = condition["advice"]["commands"].as_array().expect("commands");
        let commands: Vec<&str> = commands.iter().filter_map(Value::as_str).collect();
        if !commands.is_empty() {
            let printed = self.local.run("cluster status").stdout;
            assert!(printed.contains(&commands.join("; then ")), "{commands:?} are not in:\n{printed}");
        }
        (row.manual_step)(self);
        for command in commands {
            // A forced recovery asks for consent, and there is no terminal here.
            let line = command.strip_prefix("kvctl ").expect("a command of kvctl");
            let consent = if row.kind == DataLost { " --yes" } else { "" };
            self.local.succeeds(&format!("{line}{consent}"));
        }
        let is_well = |status: &Value| status["verdict"] == "healthy" && find(status).is_none();
        self.await_status(&format!("health after {}", row.summary), |status| is_well(status).then_some(()));
        if row.kind != NoRing {
            assert_eq!(self.local.succeeds("kv get canary --consistency all"), "alive");
        }
    }

    fn await_status<T>(&self, what: &str, found: impl Fn(&Value) -> Option<T>) -> T {
        wait::until(CONDITION_TIMEOUT, || {
            let run = self.local.run("cluster status -o json");
            serde_json::from_str(&run.stdout).ok().as_ref().and_then(&found).ok_or_else(|| format!("{what}: {run}"))
        })
    }

    fn data_dir(&self, node: &str) -> PathBuf {
        self.local.dir().join(node).join("data")
    }

    fn record(&self, node: &str) -> ProcessRecord {
        ProcessRecord::load(&self.local.dir().join(node).join("process.json")).expect("readable").expect("a record")
    }

    fn signal(&self, node: &str, which: Signal) {
        signal(self.record(node).pid, which);
    }

    fn kill(&self, node: &str) {
        self.local.kill([&self.record(node).pid]);
    }

    /// Starts a stopped node as an operator would by hand, with some flags changed, and records it for kvctl.
    fn start(&mut self, node: &str, flags: &[&str], environment: &[(&str, &Path)]) {
        let (mut record, directory) = (self.record(node), self.local.dir().join(node));
        for (name, value) in flags.iter().step_by(2).zip(flags.iter().skip(1).step_by(2)) {
            match record.arguments.iter().position(|argument| argument == name) {
                Some(at) => record.arguments[at + 1] = (*value).to_owned(),
                None => record.arguments.extend([(*name).to_owned(), (*value).to_owned()]),
            }
        }
        let log = File::options().append(true).open(directory.join("log")).expect("its log");
        let mut command = Command::new(&record.program);
        command.args(&record.arguments).envs(environment.iter().copied()).stdout(Stdio::null()).stderr(log);
        let mut child = command.spawn().expect("kvnode starts");
        let started = ProcessRecord::of_running(child.id()).unwrap_or_else(|| {
            let log = fs::read_to_string(directory.join("log")).unwrap_or_default();
            panic!("{node} does not run ({:?}); its log:\n{log}", child.try_wait())
        });
        ProcessRecord { program: record.program, arguments: record.arguments, ..started }
            .save(&directory.join("process.json"))
            .expect("saved");
        self.children.push(child);
    }

    fn restart(&mut self, node: &str, flags: &[&str], environment: &[(&str, &Path)]) {
        self.kill(node);
        self.start(node, flags, environment);
    }

    /// Restarts nodes without their data. All are stopped first, so that none is rebuilt before the others are lost.
    fn wipe(&mut self, nodes: &[&str]) {
        nodes.iter().for_each(|node| self.kill(node));
        for node in nodes {
            fs::remove_dir_all(self.data_dir(node)).expect("removed");
            self.start(node, &[], &[]);
        }
    }

    fn drain_b1(&mut self) {
        let (endpoints, ca_pem, token) = self.local.credentials();
        let client = Client::new(&Config::new(endpoints[1..2].to_vec(), ca_pem, Some(token))).expect("a client");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(client.set_draining(true)).expect("b1 drains");
        let refused = self.local.exits(12, "cluster up --timeout 10m");
        assert!(refused.contains("kvctl node undrain b1"), "`up` does not wait for what cannot happen: {refused}");
    }

    /// c1 still gossips, but no longer listens on the peer port that it advertises.
    fn hide_c1_from_its_peers(&mut self) {
        let arguments = self.record("c1").arguments;
        let advertised = arguments.iter().skip_while(|it| *it != "--listen-peer").nth(1).expect("an address");
        let other = TcpListener::bind("127.0.3.1:0").and_then(|it| it.local_addr()).expect("a port").to_string();
        self.restart("c1", &["--listen-peer", &other, "--advertise-peer", advertised], &[]);
    }

    fn reconnect_c1(&mut self) {
        let arguments = self.record("c1").arguments;
        self.restart("c1", &["--listen-peer", arguments.last().expect("the advertised address")], &[]);
    }

    fn forget_the_ring(&mut self) {
        let saved = self.local.dir().join("cluster.json");
        let text = fs::read_to_string(&saved).expect("readable");
        fs::write(saved, text.replace("\"formed\": true", "\"formed\": false")).expect("written");
        self.wipe(&["a1", "b1", "c1"]);
    }

    fn corrupt_a1(&mut self) {
        // A start moves the write-ahead log into the engine.
        self.kill("a1");
        self.local.succeeds("cluster up");
        self.kill("a1");
        let config = sled::Config::new().path(self.data_dir("a1").join("sled"));
        let engine = config.segment_size(16 << 20).flush_every_ms(None).open().expect("it opens");
        let (row, mut stored) =
            engine.scan_prefix("r").flatten().find(|(row, _)| row.ends_with(b"canary")).expect("stored");
        *stored.last_mut().expect("a value") ^= 1;
        engine.insert(row, stored).and_then(|_| engine.flush()).expect("written");
        drop(engine);
        // The engine's threads release its files a moment later.
        clock::pause_thread(Duration::from_millis(500));
        self.start("a1", &[], &[]);
    }

    fn await_the_exit_of_a1(&mut self) {
        let child = self.children.last_mut().expect("a1");
        eventually("a1 stops by itself", || child.try_wait().is_ok_and(|status| status.is_some()));
    }

    /// Stops node a1 and gives it an empty file system of its own.
    fn give_a1_a_small_disk(&mut self) {
        self.kill("a1");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=400m,mode=700", "tmpfs"]).arg(self.data_dir("a1"));
        assert!(mount.status().is_ok_and(|status| status.success()), "mounting a file system needs root");
        self.mount = Some(self.data_dir("a1"));
    }

    /// Leaves less than the floor of 5 %, but room for the first files of a store.
    fn fill_the_disk(&self) {
        self.leave_mebibytes(18);
    }

    fn leave_mebibytes(&self, free: i64) {
        let ballast = File::create(self.data_dir("a1").join("ballast")).expect("created");
        let allocate = |_| {
            let space = nix::sys::statvfs::statvfs(&self.data_dir("a1")).expect("mounted");
            let length = i64::try_from(space.blocks_available() * space.fragment_size()).expect("small") - (free << 20);
            nix::fcntl::posix_fallocate(&ballast, 0, length).is_ok()
        };
        // A running node may take space between the measurement and the allocation.
        assert!((0..100).any(allocate), "the ballast never fitted");
    }

    fn free_the_disk(&mut self) {
        fs::remove_file(self.data_dir("a1").join("ballast")).expect("removed");
    }

    fn fill_the_disk_of_a1(&mut self) {
        self.give_a1_a_small_disk();
        self.local.succeeds("cluster up");
        self.fill_the_disk();
    }

    /// Another program takes all free space, and a1 misses the writes that follow.
    fn write_to_a1_without_any_space(&mut self) {
        self.give_a1_a_small_disk();
        self.local.succeeds("cluster up");
        let mut ballast = File::create(self.data_dir("a1").join("ballast")).expect("created");
        let error = io::copy(&mut io::repeat(0), &mut ballast).expect_err("the disk is finite");
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        self.add_data();
    }

    fn rebuild_a1_on_a_full_disk(&mut self) {
        self.give_a1_a_small_disk();
        self.fill_the_disk();
        self.start("a1", &[], &[]);
    }

    fn set_clock(&self, offset: &str) {
        fs::write(self.local.path("offset"), offset).expect("written");
    }

    fn advance_the_clock_of_a1(&mut self) {
        let directories = fs::read_dir("/usr/lib").expect("readable").flatten();
        let mut libraries = directories.map(|entry| entry.path().join("faketime/libfaketimeMT.so.1"));
        let library = libraries.find(|path| path.is_file()).expect("Debian's package faketime");
        let (offset, yes) = (self.local.path("offset"), Path::new("1"));
        self.set_clock("+1h");
        let files = [("LD_PRELOAD", &*library), ("FAKETIME_TIMESTAMP_FILE", &*offset)];
        self.restart("a1", &[], &[files, [("FAKETIME_DONT_FAKE_MONOTONIC", yes), ("FAKETIME_NO_CACHE", yes)]].concat());
    }

    /// Imports enough data that a transfer outlasts a few calls of `cluster status`.
    fn add_data(&self) {
        let (file, value) = (self.local.path("keys.jsonl"), "AAAA".repeat(10_000));
        let lines = (0..1000).map(|number| format!("{{\"key\":\"bulk/{number}\",\"value\":\"{value}\"}}\n"));
        fs::write(&file, lines.collect::<String>()).expect("written");
        self.local.succeeds(&format!("kv import --overwrite {}", file.display()));
    }

    fn rebuild_a1(&mut self) {
        self.add_data();
        self.wipe(&["a1"]);
    }

    fn up_with(&self, specification: &str) {
        let file = self.local.path("cluster.yaml");
        fs::write(&file, specification).expect("written");
        self.local.succeeds(&format!("{} -f {}", self.local.first_up(), file.display()));
    }

    fn remove_a2(&mut self) {
        self.up_with(FOUR_NODES);
        self.local.succeeds("node decommission a2");
    }

    fn shrink_to_two_zones(&mut self) {
        self.up_with("zones: [{name: a, nodes: 2}, {name: b, nodes: 1}]\naccept_zone_outage: true\n");
        eventually("the deliberate layout is healthy", || self.local.run("cluster status").exit == 0);
    }

    fn empty_zone_c(&mut self, verb: &str) {
        self.up_with(FOUR_NODES);
        self.local.succeeds(&format!("node {verb} c1 --accept-risk"));
        eventually("an unused zone degrades", || {
            self.local.run("cluster status").stdout.contains("c1 holds no replicas")
        });
        self.local.exits(10, "cluster status");
    }

    /// Removes zone c, so that only the recorded layout still lists it.
    fn lose_zone_c(&mut self) {
        self.empty_zone_c("decommission");
        self.kill("c1");
        self.await_status("the layout has zone c", |status| {
            status.to_string().contains("layout has zone c").then_some(())
        });
        self.local.exits(10, "cluster status");
    }

    fn start_a_move(&mut self) {
        self.remove_a2();
        self.add_data();
        self.local.succeeds("node add a2 --no-wait");
    }

    fn abort_a_move(&mut self) {
        self.start_a_move();
        self.local.succeeds("ring abort");
    }

    fn replace_a1_by_a_dead_node(&mut self, abort: bool) {
        self.remove_a2();
        self.add_data();
        let pid = self.record("a2").pid;
        self.local.succeeds("node replace a1 --by a2 --no-wait");
        self.local.kill([&pid]);
        let is_down =
            |status: &Value| status["conditions"].as_array()?.iter().find(|it| it["kind"] == "node_down").map(drop);
        self.await_status("a2 is down", is_down);
        if abort {
            self.local.succeeds("ring abort");
        }
    }
}

impl Drop for ConditionTestBed {
    fn drop(&mut self) {
        for child in &mut self.children {
            drop((child.kill(), child.wait()));
            // libfaketime leaves these behind when its process is killed.
            for name in ["faketime_shm", "sem.faketime_sem"] {
                drop(fs::remove_file(format!("/dev/shm/{name}_{}", child.id())));
            }
        }
        if let Some(mount) = &self.mount {
            drop(Command::new("umount").arg("--lazy").arg(mount).status());
        }
    }
}
