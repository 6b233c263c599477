//! Changes settings, stops a node, and patches and reboots three hosts, all under load and with kills of kvctl.
//!
//! The hosts themselves are asked what has happened. A machine that reboots ends its container, so the test plays the
//! firmware and starts it again.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use kvnode_runtime::clock;
use nix::sched::{CloneFlags, setns};
use serde_json::json;
use testkit::wait;

use crate::background::BackgroundKvctl;
use crate::cluster::{HostsCluster, NODES};
use crate::operator::HostsOperator;
use crate::steps::SHOW_PROCESS;
use crate::walk::{self, WalkedCluster};

const CLIENTS: usize = 2;
const UP: &str = "cluster up -f three.yaml";
const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";
const COUNT_RUNS: &str = "cat /var/tmp/runs 2>/dev/null | wc -l";
const AWAIT_PATCH: &str = "while systemctl is-active --quiet kvstore-patch; do sleep 0.2; done";
/// The exit status of systemd-nspawn when the machine reboots.
const REBOOT_EXIT_CODE: i32 = 133;
const TIMEOUT: Duration = Duration::from_secs(400);
/// A patch that takes as long as `hold` exists, and fails if `broken` does. It must never meet a running node.
const PATCH: &str = "#!/bin/sh
systemctl is-active --quiet kvnode && exit 99
echo run >>/var/tmp/runs
while [ -e /var/tmp/hold ]; do sleep 0.2; done
if [ -e /var/tmp/broken ]; then echo 'E: Unable to locate package libfoo' >&2; exit 100; fi";

fn on_each(cluster: &HostsCluster, line: &str) -> [String; 3] {
    NODES.map(|[name, _, _]| cluster.host(name).run(line))
}

fn write_spec(cluster: &HostsCluster, settings: &str) {
    HostsOperator::new(cluster).write_spec("three.yaml", &NODES.map(|[name, _, _]| name));
    let text = std::fs::read_to_string(cluster.file("three.yaml")).expect("written");
    std::fs::write(cluster.file("three.yaml"), format!("{text}node_settings: {settings}\n")).expect("written");
}

/// Asserts each node's limit for values, by writing one that only a limit above 2 KiB admits.
#[track_caller]
fn assert_large_values_are_accepted(cluster: &HostsCluster, expected: [bool; 3]) {
    std::fs::write(cluster.file("large"), "x".repeat(4096)).expect("written");
    let put = |[_, _, address]: [&str; 3]| {
        HostsOperator::new(cluster).run(&format!("kv put large --file large --endpoint https://{address}:8080")).exit
            == 0
    };
    assert_eq!(NODES.map(put), expected);
}

/// Powers rebooting machines on again until `is_done` holds.
#[track_caller]
fn run_firmware(cluster: &mut HostsCluster, mut is_done: impl FnMut(&HostsCluster) -> bool) {
    wait::until(TIMEOUT, || {
        if is_done(cluster) {
            return Ok(());
        }
        power_on_rebooted(cluster);
        Err(std::fs::read_to_string(cluster.file("roll.log")).unwrap_or_default())
    });
}

fn power_on_rebooted(cluster: &mut HostsCluster) {
    for host in &mut cluster.hosts {
        if let Some(status) = host.running.as_mut().expect("it runs").try_wait().expect("our child") {
            assert_eq!(status.code(), Some(REBOOT_EXIT_CODE));
            host.start(&[]);
        }
    }
}

/// Creates the cluster with these settings, and installs [`PATCH`].
fn create(cluster: &mut HostsCluster, settings: &str) {
    write_spec(cluster, settings);
    run(cluster, &format!("{UP} --kvnode kvnode"), 0);
    for host in &cluster.hosts {
        host.run(&format!("cat >/usr/local/bin/patch-host <<'END'\n{PATCH}\nEND\nchmod +x /usr/local/bin/patch-host"));
    }
}

fn start(cluster: &HostsCluster, line: &str) -> BackgroundKvctl {
    HostsOperator::new(cluster).start(line, "roll.log")
}

/// Runs kvctl while machines reboot, asserts its exit code and returns its output.
#[track_caller]
fn run(cluster: &mut HostsCluster, line: &str, exit: i32) -> String {
    run_with_late_boot(cluster, line, exit, Duration::ZERO)
}

/// Like [`run`], but powers no machine on before `delay` has passed.
#[track_caller]
#[expect(clippy::print_stderr, reason = "a test that fails shows every command before the failure")]
fn run_with_late_boot(cluster: &mut HostsCluster, line: &str, exit: i32, delay: Duration) -> String {
    let mut kvctl = start(cluster, line);
    clock::pause_thread(delay);
    run_firmware(cluster, |_| kvctl.child.try_wait().expect("our child").is_some());
    eprintln!("$ kvctl {line}\n{}", kvctl.output());
    assert_eq!(kvctl.wait().code(), Some(exit));
    kvctl.output()
}

pub(crate) fn run_all(cluster: &mut HostsCluster) {
    create(cluster, "{max-value-size: 2KiB}");
    assert_large_values_are_accepted(cluster, [false; 3]);
    let load = HostsOperator::new(cluster).start_load_on(&NODES, CLIENTS);

    dry_run_asks_the_first_node(cluster);
    one_node_stops_and_starts(cluster);
    failed_command_stops_the_roll(cluster);
    reboots_survive_a_kill_and_a_lost_connection(cluster);
    settings_arrive_after_an_abandoned_and_a_killed_roll(cluster);

    let seen = load.finish();
    assert_eq!(seen.failures, [""; 0]);
    seen.assert_linearizable();
    run(cluster, "cluster status", 0);
}

fn dry_run_asks_the_first_node(cluster: &mut HostsCluster) {
    for (text, exit, expected) in [
        ("hint-age = \"2h\"", 0, "max-value-size: 2KiB -> (default)"),
        ("hint-age = \"soon\"", 13, "a1 rejects"),
        ("hint_age = \"2h\"", 13, "node.toml:1:1: hint_age"),
    ] {
        std::fs::write(cluster.file("node.toml"), text).expect("written");
        let preview = run(cluster, "rolling-restart -f three.yaml --dry-run --config node.toml", exit);
        assert!(preview.contains(expected));
    }
}

fn settings_arrive_after_an_abandoned_and_a_killed_roll(cluster: &mut HostsCluster) {
    let kill_up_at = |cluster: &mut HostsCluster, event: &str| {
        let up = start(cluster, &format!("{UP} -o jsonl"));
        run_firmware(cluster, |_| up.output().contains(event));
    };
    write_spec(cluster, "{max-value-size: 64KiB}");
    kill_up_at(cluster, r#""event":"finished""#);
    run(cluster, "rolling-restart --abandon", 0);

    // This writes the new settings to the files of all hosts, whose nodes still run with the old ones.
    run(cluster, "cluster up", 0);
    assert_eq!(on_each(cluster, "grep -c 64KiB /etc/kvstore/kvnode.toml"), ["1"; 3]);
    assert_large_values_are_accepted(cluster, [true, false, false]);
    assert!(run(cluster, "cluster plan -f three.yaml", 10).contains("restart  b1, c1, one at a time"));

    let first = cluster.host("a1").run(SHOW_PROCESS);
    kill_up_at(cluster, r#""gate":"drain""#);
    run(cluster, UP, 0);
    assert_large_values_are_accepted(cluster, [true; 3]);
    assert_eq!(cluster.host("a1").run(SHOW_PROCESS), first);
    assert_eq!(HostsOperator::new(cluster).json(UP)["changed"], json!(false));
}

fn one_node_stops_and_starts(cluster: &mut HostsCluster) {
    run(cluster, "node stop b1", 0);
    run(cluster, "node stop c1", 13);
    assert_eq!(on_each(cluster, "systemctl is-active kvnode || true"), ["active", "inactive", "active"]);
    run(cluster, "node start b1", 0);
}

/// kvctl is killed before the command fails, so the resumed roll finds a new process that proves nothing.
fn failed_command_stops_the_roll(cluster: &mut HostsCluster) {
    let boots = on_each(cluster, BOOT_ID);
    cluster.host("a1").run("touch /var/tmp/hold /var/tmp/broken");
    let roll = start(cluster, "rolling-restart --dwell 0s --reboot --exec patch-host");
    run_firmware(cluster, |cluster| cluster.host("a1").run(COUNT_RUNS) == "1");
    drop(roll);
    cluster.host("a1").run("rm /var/tmp/hold");

    let reported = run(cluster, "rolling-restart --resume --dwell 0s", 14);
    assert!(reported.contains("exit status 100") && reported.contains("Unable to locate package libfoo"));
    assert_eq!(on_each(cluster, COUNT_RUNS), ["1", "0", "0"]);
    assert_eq!(on_each(cluster, BOOT_ID), boots);
    assert!(run(cluster, "cluster status", 0).contains("0 of 3 nodes are done"));
    cluster.host("a1").run("rm /var/tmp/broken /var/tmp/runs");
}

/// Continues the roll that has failed.
fn reboots_survive_a_kill_and_a_lost_connection(cluster: &mut HostsCluster) {
    let boots = on_each(cluster, BOOT_ID);
    cluster.host("b1").run("touch /var/tmp/hold");
    let roll = start(cluster, "rolling-restart --resume --dwell 0s");
    run_firmware(cluster, |cluster| cluster.host("b1").run(COUNT_RUNS) == "1");
    cluster.host("b1").run("pkill -KILL -f '^sshd: keeper' || true");
    drop(roll);

    // Neither a resumed roll that times out nor needrestart may end the command or run it again.
    let reported = run(cluster, "rolling-restart --resume --dwell 0s --timeout 5s", 12);
    assert!(reported.contains("the patch may still be running"));
    cluster
        .host("b1")
        .run("! systemctl restart kvstore-patch && systemctl is-active kvstore-patch && rm /var/tmp/hold");

    // b1 now reboots, and takes as long as a real machine.
    run_with_late_boot(cluster, "rolling-restart --resume --dwell 0s", 0, Duration::from_secs(40));

    assert_eq!(on_each(cluster, COUNT_RUNS), ["1"; 3]);
    let rebooted = on_each(cluster, BOOT_ID);
    assert!(rebooted.iter().zip(&boots).all(|(after, before)| after != before), "{boots:?} {rebooted:?}");

    // A command alone reboots nothing, and systemd does not expand it.
    run(cluster, "rolling-restart --node c1 --dwell 0s --exec X=%n;echo${IFS}$X>/var/tmp/text", 0);
    assert_eq!(cluster.host("c1").run("cat /var/tmp/text"), "%n");
    assert_eq!(on_each(cluster, BOOT_ID), rebooted);
}

/// Installs version 1 of two packages, and edits the file of one. Version 2 changes that file, and needs a new package, as
/// the package of a kernel does.
const PREPARE_UPGRADE: &str = r#"set -e; mkdir -p /srv/demo; cd /srv/demo; rm -rf /etc/apt/sources.list.d/*
build() {
    mkdir -p "$1$2/DEBIAN" "$1$2/etc"
    echo "version=$2" >"$1$2/etc/$1.conf"
    echo "/etc/$1.conf" >"$1$2/DEBIAN/conffiles"
    printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: nobody\nDescription: demo\n%b' "$@" >"$1$2/DEBIAN/control"
    dpkg-deb --build "$1$2" "$1$2.deb"
}
build edited 1 ''; build edited 2 ''; build kernel 1 ''; build kernel 2 'Depends: image\n'; build image 2 ''
dpkg --install edited1.deb kernel1.deb
echo mine=1 >>/etc/edited.conf
for file in *2.deb; do
    dpkg-deb --field "$file"
    printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$file" "$(stat -c %s "$file")" "$(sha256sum <"$file" | cut -c 1-64)"
done >Packages
echo 'deb [trusted=yes] file:/srv/demo ./' >/etc/apt/sources.list"#;

fn manuals_command_installs_a_kernel_and_keeps_an_edit(cluster: &mut HostsCluster) {
    let mut blocks = testkit::manual("operations/maintenance.md").split("```");
    let printed = blocks.find(|block| block.contains("apt-get")).expect("the command");
    let words = crate::lab::run(&["sh", "-c", &format!("kvctl() {{ printf '%s\\0' \"$@\"; }}\n{printed}")]);
    cluster.host("c1").run(PREPARE_UPGRADE);
    let boot = cluster.host("c1").run(BOOT_ID);

    let mut command = HostsOperator::new(cluster).command("--yes");
    command.args(words.split_terminator('\0')).args(["--node", "c1", "--dwell", "0s"]);
    let mut kvctl = BackgroundKvctl::spawn(&mut command, cluster.file("roll.log"), TIMEOUT);
    run_firmware(cluster, |_| kvctl.child.try_wait().expect("our child").is_some());

    assert!(kvctl.wait().success(), "{}", kvctl.output());
    let host = cluster.host("c1");
    let installed = host.run("dpkg-query --show --showformat '${Version} ${db:Status-Status}, ' edited kernel image");
    assert_eq!(installed, "2 installed, 2 installed, 2 installed,");
    assert_eq!(host.run("cat /etc/edited.conf"), "version=1\nmine=1");
    assert_ne!(host.run(BOOT_ID), boot);
}

pub(crate) fn run_on_sick_cluster(cluster: &mut HostsCluster) {
    create(cluster, "{max-value-size: 2KiB}");
    manuals_command_installs_a_kernel_and_keeps_an_edit(cluster);
    started_node_defers_its_reboot(cluster);
    abandoned_patch_takes_no_second_node(cluster);
    stopped_node_starts_with_the_declared_settings(cluster);
    partial_upgrade_causes_no_restarts(cluster);
}

fn started_node_defers_its_reboot(cluster: &mut HostsCluster) {
    let boots = on_each(cluster, BOOT_ID);
    cluster.host("b1").run("touch /var/tmp/hold");
    run(cluster, "rolling-restart --node b1 --dwell 0s --timeout 6s --reboot --exec patch-host", 12);
    run(cluster, "node start b1", 0);

    // The test waits less long than the default timeout, so this also shows that the roll keeps its own.
    let mut resumed = start(cluster, "rolling-restart --resume --dwell 0s");
    assert_eq!(resumed.wait().code(), Some(12), "{}", resumed.output());
    assert!(resumed.output().contains("the patch of b1 is still running"), "{}", resumed.output());

    // The reboot waits for the roll, and the roll for a node that has failed meanwhile.
    cluster.host("a1").run("systemctl stop kvnode");
    cluster.host("b1").run(&format!("rm /var/tmp/hold; {AWAIT_PATCH}"));
    assert!(run(cluster, "rolling-restart --resume --dwell 0s --timeout 2m", 14).contains("a1 does not answer"));
    assert_eq!(on_each(cluster, BOOT_ID), boots);

    run(cluster, "node start a1", 0);
    run(cluster, "rolling-restart --resume --dwell 0s --timeout 2m", 0);
    assert_eq!(cluster.host("b1").run(COUNT_RUNS), "1");
    assert_ne!(cluster.host("b1").run(BOOT_ID), boots[1]);

    run(cluster, "rolling-restart --node c1 --dwell 0s --reboot --exec systemctl${IFS}start${IFS}kvnode", 0);
    assert_ne!(cluster.host("c1").run(BOOT_ID), boots[2]);
}

fn abandoned_patch_takes_no_second_node(cluster: &mut HostsCluster) {
    let boots = on_each(cluster, BOOT_ID);
    cluster.host("b1").run("touch /var/tmp/hold");
    run(cluster, "rolling-restart --node b1 --dwell 0s --timeout 6s --reboot --exec patch-host", 12);
    assert!(run(cluster, "rolling-restart --abandon", 0).contains("systemctl kill kvstore-patch"));
    run(cluster, "node start b1", 0);
    run(cluster, "node stop a1", 0);
    cluster.host("b1").run(&format!("rm /var/tmp/hold; {AWAIT_PATCH}"));
    run(cluster, "kv put key value", 0);
    run(cluster, "node start a1", 0);

    // The printed command ends a patch that hangs, and the node comes back by itself.
    cluster.host("c1").run("touch /var/tmp/hold");
    run(cluster, "rolling-restart --node c1 --dwell 0s --timeout 6s --reboot --exec patch-host", 12);
    run(cluster, "rolling-restart --abandon", 0);
    cluster.host("c1").run(&format!("systemctl kill kvstore-patch; {AWAIT_PATCH}; systemctl is-active kvnode"));
    assert_eq!(on_each(cluster, BOOT_ID), boots);
}

fn wait_for_dashboard_to_show(cluster: &mut HostsCluster, expected: &str) {
    let dashboard = start(cluster, "dashboard --port 8099");
    let link = wait::until(TIMEOUT, || {
        let output = dashboard.output();
        output.lines().find(|line| line.starts_with("http://")).map(str::to_owned).ok_or(output)
    });

    let jar = cluster.file("cookies");
    wait::until(TIMEOUT, || {
        let mut curl = Command::new("ip");
        curl.args(["netns", "exec", &cluster.lab.name, "curl", "-s", "--noproxy", "*", "-m", "30"]);
        curl.args([&link, "http://127.0.0.1:8099/looks.json"]).arg("-b").arg(&jar).arg("-c").arg(&jar);
        let seen = String::from_utf8_lossy(&curl.output().expect("curl runs").stdout).into_owned();
        seen.contains(expected).then_some(()).ok_or(seen)
    });
}

fn stopped_node_starts_with_the_declared_settings(cluster: &mut HostsCluster) {
    run(cluster, "node stop b1", 0);
    assert!(run(cluster, "cluster status", 10).contains("start b1: kvctl node start b1"));
    wait_for_dashboard_to_show(cluster, "kvctl node start b1");
    write_spec(cluster, "{max-value-size: 64KiB}");

    let reported = run(cluster, UP, 0);
    assert_large_values_are_accepted(cluster, [true; 3]);
    assert_eq!(reported.matches("2KiB -> 64KiB").count(), 2, "the running nodes keep their files until their roll");
    assert!(reported.contains("b1 (canary)") && reported.contains("a1 (canary)"));
    assert_eq!(
        reported.lines().filter(|line| line.contains('✔') && line.contains("drained")).count(),
        2,
        "b1 starts only once"
    );
}

fn partial_upgrade_causes_no_restarts(cluster: &mut HostsCluster) {
    let mut binary = std::fs::read(cluster.file("kvnode")).expect("a program");
    binary.push(b'\n');
    testkit::executable::write(&cluster.file("next"), binary);
    run(cluster, "rolling-restart --node a1 --dwell 0s --upgrade next", 0);

    let processes = on_each(cluster, SHOW_PROCESS);
    let reported = run(cluster, UP, 0);
    assert_eq!(on_each(cluster, SHOW_PROCESS), processes);

    let (_, advice) = reported.split_once("to switch: kvctl ").expect("advice");
    run(cluster, advice.lines().next().expect("a line"), 0);
    assert!(!run(cluster, "cluster status", 0).contains("a restart is due"));
}

struct HostsWalk<'a>(&'a mut HostsCluster);

impl WalkedCluster for HostsWalk<'_> {
    const COMMANDS: &'static [&'static str] = &[
        "cluster down",
        "rolling-restart --dwell 0s --timeout LIMIT --reboot --node NODE",
        // This patch lasts until the faults end.
        "rolling-restart --dwell 0s --timeout 30s --reboot --exec patch-host --node NODE",
    ];
    const LIMIT: &'static str = "3m";
    const FIRST_NODE_TIME: Duration = Duration::from_secs(5);

    fn command(&self, line: &str) -> Command {
        HostsOperator::new(self.0).command(&line.replace("cluster.yaml", "three.yaml"))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.file(name)
    }

    fn prepare(&self, settings: &str) {
        write_spec(self.0, settings);
        for host in &self.0.hosts {
            drop(host.try_run("touch /var/tmp/hold"));
        }
    }

    /// systemd would start the node again within seconds. A host that is rebooting has no node to crash.
    fn crash(&self, node: &str) {
        drop(self.0.host(node).try_run("systemctl kill --signal=KILL kvnode; systemctl stop kvnode"));
    }

    fn tick(&mut self) {
        power_on_rebooted(self.0);
    }

    fn end_faults(&self) {
        for host in &self.0.hosts {
            drop(host.try_run("rm -f /var/tmp/hold"));
        }
    }
}

pub(crate) fn walk(cluster: &mut HostsCluster) {
    create(cluster, "{}");
    let network = std::fs::File::open(format!("/run/netns/{}", cluster.lab.name)).expect("the network");
    let enter_network = move || setns(network, CloneFlags::CLONE_NEWNET).expect("root may");
    let addresses = NODES.map(|[_, _, address]| format!("{address}:8080").parse().expect("an address"));
    walk::run(HostsWalk(cluster), addresses, enter_network, Duration::from_secs(600));
}
