//! `kvctl mirror` from the cluster `local` into the selected cluster `stage`.
//!
//! `cutover` has the late writes that must not undo one. `foreign` has Consul and etcd as sources, and `faults` kills and pauses everything while a client writes.

mod cutover;
mod faults;
mod foreign;
mod programs;

use std::time::Duration;

use kvnode_runtime::clock::monotonic_now;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use testkit::wait;

use crate::cluster::background::BackgroundKvctl;
use crate::cluster::local::LocalTestCluster;
use crate::terraform_state::request;

const MIRROR: &str = "mirror context:local --prefix app/";
const PATIENCE: Duration = Duration::from_secs(90);

fn on_source(stage: &LocalTestCluster, line: &str) -> String {
    stage.succeeds(&format!("-q --context local {line}"))
}

fn fill_source(stage: &LocalTestCluster, prefix: &str, keys: usize) {
    let rows: String = (0..keys).map(|number| format!("{prefix}{number},v{number}\n")).collect();
    std::fs::write(stage.path("keys.csv"), rows).expect("written");
    on_source(stage, "kv import keys.csv --overwrite");
}

fn spawn(stage: &LocalTestCluster, line: &str) -> BackgroundKvctl {
    let log = stage.path(&format!("mirror-{}.log", rand::random::<u32>()));
    BackgroundKvctl::spawn(&mut stage.command(line), log, PATIENCE)
}

fn await_output(run: &BackgroundKvctl, text: &str, times: usize) {
    wait::until(PATIENCE, || if run.output().matches(text).count() >= times { Ok(()) } else { Err(run.output()) });
}

/// Starts a follower, and waits until it is in sync.
fn follow(stage: &LocalTestCluster, mirror: &str) -> BackgroundKvctl {
    let follower = spawn(stage, &format!("{mirror} --follow"));
    await_output(&follower, "in sync", 1);
    follower
}

fn await_value(stage: &LocalTestCluster, key: &str, value: &str) {
    wait::within(PATIENCE, key, || stage.run(&format!("kv get {key}")).stdout == value);
}

#[track_caller]
fn assert_ends(mut follower: BackgroundKvctl, exit: i32, text: &str) {
    let status = follower.wait();
    assert!(status.code() == Some(exit) && follower.output().contains(text), "{status}: {}", follower.output());
}

fn signal(pid: u32, sent: Signal) {
    kill(Pid::from_raw(pid.cast_signed()), sent).expect("this test's process");
}

/// Returns the kvctl commands of one section of the manual's page.
fn commands_under(heading: &str) -> Vec<String> {
    let section = testkit::manual("operations/mirror.md").split("\n## ").find(|section| section.starts_with(heading));
    let blocks = section.expect("the section").split("```").skip(1).step_by(2);
    blocks.flat_map(str::lines).filter_map(|line| Some(line.strip_prefix("kvctl ")?.to_owned())).collect()
}

#[test]
fn pass_writes_only_the_differences_and_asks_before_it_replaces_keys() {
    let stage = LocalTestCluster::beside_the_default_cluster();
    fill_source(&stage, "app/", 1200);
    on_source(&stage, "kv put app/typed {} --content-type application/json --ttl 1h");
    on_source(&stage, "kv put other stays");
    for line in ["app/1 v1", "app/2 old", "app/own mine", "apple outside"] {
        stage.succeeds(&format!("-q kv put {line}"));
    }
    let etag = |key: &str| stage.json(0, &format!("kv get {key}"))["etag"].clone();
    let before = etag("app/1");

    let preview = stage.json(10, &format!("{MIRROR} --dry-run"));
    assert_eq!([&preview["create"], &preview["overwrite"], &preview["delete"]], [1199, 1, 1]);
    assert!(
        preview["differences"].as_array().expect("a list").contains(&json!({"action": "delete", "key": "app/own"}))
    );
    assert!(stage.exits(13, MIRROR).contains("1 to overwrite, 1 to delete"));
    assert!(stage.exits(13, &format!("{MIRROR} --follow --yes")).contains("without --follow"));
    assert!(stage.exits(10, "mirror --status").contains("no mirror"));

    stage.succeeds(&format!("{MIRROR} --yes --undo-file undo.jsonl"));
    stage.succeeds(&format!("{MIRROR} --dry-run"));
    let typed = stage.json(0, "kv get app/typed");
    assert!(typed["content_type"] == "application/json" && typed["expires_at"].is_string(), "{typed}");
    assert_eq!((etag("app/1"), stage.succeeds("kv count").trim()), (before, "1202"));
    let copied = etag("app/typed");
    assert_eq!((stage.json(0, MIRROR)["source_keys"].clone(), etag("app/typed")), (json!(1201), copied));

    // The record is in no backup, and outlasts a delete of everything.
    assert!(!stage.succeeds("backup -").contains("kvctl.mirror"));
    stage.succeeds("kv delete --prefix kvctl.mirror/ --yes");
    assert_eq!(stage.json(0, "mirror --status")[0]["state"], "open");

    stage.succeeds("restore undo.jsonl --overwrite --yes");
    assert_eq!([stage.succeeds("kv get app/2"), stage.succeeds("kv get app/own")], ["old", "mine"]);
    assert!(stage.exits(13, &format!("{MIRROR} --yes")).contains("another client has changed"));
}

#[test]
fn mistakes_stop_the_mirror_before_it_does_harm() {
    let stage = LocalTestCluster::beside_the_default_cluster();
    fill_source(&stage, "app/", 40);
    stage.succeeds(MIRROR);

    for (line, reason) in [
        ("mirror context:local --prefix ap/", "no key with this prefix"),
        ("mirror context:stage --prefix app/", "the target itself"),
        ("--context local mirror context:stage", "wrong order"),
        ("mirror context:local", "covers some of these keys"),
    ] {
        assert!(stage.exits(13, &format!("{line} --yes")).contains(reason), "{line}");
    }

    let follower = follow(&stage, MIRROR);
    assert!(stage.exits(13, MIRROR).contains("another run"));
    on_source(&stage, "kv delete --prefix app/ --yes");
    assert_ends(follower, 13, "--trust-source");
    assert!(stage.succeeds("kv count").trim().parse::<u32>().expect("a number") >= 20);
    assert!(stage.exits(13, &format!("{MIRROR} --yes")).contains("at once"));
    stage.succeeds(&format!("{MIRROR} --yes --trust-source"));
    assert_eq!(stage.succeeds("kv count").trim(), "0");

    // A source of the same name that was created again is another source.
    stage.succeeds("-q cluster down local --delete-data --yes");
    let [api, peer, gossip] = crate::cluster::local::free_ports();
    let ports = format!("--api-port {api} --peer-port {peer} --gossip-port {gossip}");
    stage.succeeds(&format!("-q cluster up local {ports} --zones a --replicas 1 --accept-zone-outage --keep-context"));
    fill_source(&stage, "app/", 1);
    let refusal = stage.exits(13, MIRROR);
    stage.follow_hint(&refusal, "to give up that mirror: ");

    // Each token needs one grant beyond the prefix.
    for (grants, exit) in [("write=app/", 15), ("write=app/ --allow write=kvctl.mirror/", 0)] {
        let token = stage.succeeds(&format!("-q token create mirror{exit} --allow {grants}"));
        std::fs::write(stage.path("token"), token).expect("written");
        let output = stage.exits(exit, &format!("--token-file token {MIRROR}"));
        assert_eq!(output.contains("write=kvctl.mirror/"), exit != 0, "{output}");
    }
}

#[test]
#[ignore = "deep: commands"]
fn another_clients_write_stops_a_follower_also_if_it_was_down() {
    let stage = LocalTestCluster::beside_the_default_cluster();
    fill_source(&stage, "app/", 3);
    let writes = ["kv put app/1 mine", "kv put app/new mine", "kv delete app/1", "kv put app/new mine --ttl 1h"];

    for (write, is_running) in writes.into_iter().flat_map(|write| [(write, true), (write, false)]) {
        stage.succeeds(&format!("-q {MIRROR} --yes"));
        let mut follower = follow(&stage, MIRROR);
        if !is_running {
            follower.stop_with(Signal::SIGINT);
            // Only its time shows that a key with a TTL is not the mirror's, and clocks may differ by some seconds.
            let stopped = monotonic_now();
            wait::eventually("time", || !write.contains("--ttl") || stopped.elapsed() > Duration::from_secs(7));
        }
        stage.succeeds(&format!("-q {write}"));
        let written = stage.succeeds("kv export");

        if is_running {
            assert_ends(follower, 13, &format!("changed {} in", write.split(' ').nth(2).expect("a key")));
        } else {
            assert_ends(spawn(&stage, &format!("{MIRROR} --follow")), 13, "another client has changed");
        }
        assert_eq!(stage.json(10, "mirror --status")[0]["state"], "stopped");
        stage.exits(13, &format!("{MIRROR} --finish --yes"));
        assert_eq!(stage.succeeds("kv export"), written, "{write}");
        stage.succeeds("-q mirror --forget --prefix app/");
    }
}

#[test]
fn follower_copies_changes_through_an_outage_and_takes_an_expiry_for_no_write() {
    let stage = LocalTestCluster::beside_the_default_cluster();
    fill_source(&stage, "app/", 3);
    let mut follower = follow(&stage, MIRROR);

    on_source(&stage, "kv put app/brief 1 --ttl 5s");
    on_source(&stage, "kv put terraform/other 1");
    on_source(&stage, "kv delete app/0");
    await_value(&stage, "app/brief", "1");
    await_value(&stage, "app/0", "");
    await_value(&stage, "app/brief", "");

    on_source(&stage, "kv put app/typed {} --content-type application/json --ttl 1h");
    await_value(&stage, "app/typed", "{}");
    on_source(&stage, "kv renew app/typed --ttl 2h");
    wait::within(PATIENCE, "the type and the expiry", || stage.run(&format!("{MIRROR} --dry-run")).exit == 0);
    on_source(&stage, "kv delete app/typed");

    stage.succeeds("-q cluster down local");
    await_output(&follower, "behind", 1);
    wait::within(PATIENCE, "the alert", || stage.run("mirror --status --max-lag 2s").exit == 10);
    stage.succeeds("-q cluster up local --keep-context");
    on_source(&stage, "kv put app/1 after");
    await_value(&stage, "app/1", "after");
    stage.succeeds("mirror --status");

    // The next start finds a delete that no watch has reported.
    follower.stop_with(Signal::SIGTERM);
    on_source(&stage, "kv delete app/2");
    let _follower = follow(&stage, MIRROR);
    assert_eq!(stage.succeeds("kv list"), "app/1\n");
}

#[test]
fn manual_moves_to_a_cluster_with_more_replicas_and_refreshes_dev() {
    let stage = LocalTestCluster::beside_the_default_cluster();
    fill_source(&stage, "app/", 30);
    let with_names =
        |line: &String| line.replace("context:old", "context:local").replace("--context new", "--context stage");
    let [up, follow_line, finish] = <[_; 3]>::try_from(commands_under("Get more replicas")).expect("three commands");
    assert_eq!(stage.json(10, &format!("{up} --dry-run"))["verdict"], "changes");

    let follower = follow(&stage, &with_names(&follow_line).replace(" --follow", ""));
    on_source(&stage, "kv put app/last acknowledged");
    let finished = stage.exits(0, &with_names(&finish));
    assert!(!finished.contains("may still arrive"), "a healthy follower leaves no write to wait for: {finished}");
    assert_ends(follower, 0, "being finished");
    assert_eq!(stage.succeeds("kv export"), on_source(&stage, "kv export"));

    // Neither a forgotten follower nor a repeated cutover undoes a later write.
    stage.succeeds("-q kv put app/last newer");
    assert!(stage.exits(13, &with_names(&follow_line)).contains("is finished"));
    assert!(stage.succeeds(&with_names(&finish)).contains("already"));
    assert_eq!(
        (stage.succeeds("kv get app/last"), &stage.json(0, "mirror --status")[0]["state"]),
        ("newer".into(), &json!("finished"))
    );

    stage.succeeds("-q kv put app/scratch 1");
    on_source(&stage, "backup part/ --prefix app/1");
    assert!(stage.exits(13, "mirror part/ --yes").contains("only some keys"));
    on_source(&stage, "backup saved/");
    for (line, exit) in commands_under("Refresh dev").iter().zip([10, 0]) {
        stage
            .exits(exit, &format!("{} --yes", line.replace("--context dev", "").replace("/var/backups/kv/", "saved/")));
    }
    assert_eq!(stage.succeeds("kv export"), on_source(&stage, "kv export"));
}

#[test]
fn terraform_state_arrives_with_its_history_but_not_its_lock() {
    if !testkit::requires("curl") {
        return;
    }
    let stage = LocalTestCluster::beside_the_default_cluster();
    let token = stage.credentials().2;
    let send = |line: &str, body: &str| request(&stage, &token, line, body.as_bytes());
    let apply = |serial: u32| {
        send("LOCK shop", &format!(r#"{{"ID":"run{serial}"}}"#));
        send(&format!("POST shop?ID=run{serial}"), &format!(r#"{{"serial":{serial}}}"#));
    };

    // Here `stage` is the source, because the requests of Terraform go to it.
    let mirror = "--context local mirror context:stage";
    apply(1);
    let follower = follow(&stage, mirror);
    send("UNLOCK shop", r#"{"ID":"run1"}"#);
    apply(2);
    wait::within(PATIENCE, "the state and its history", || stage.run(&format!("{mirror} --dry-run")).exit == 0);
    assert_eq!(stage.json(0, "--context local tfstate versions shop"), stage.json(0, "tfstate versions shop"));
    assert_eq!(stage.json(0, "--context local tfstate list")[0]["lock"], Value::Null);
    stage.succeeds(&format!("{mirror} --finish"));
    assert_ends(follower, 0, "being finished");

    send("POST shop?ID=run2", r#"{"serial":3}"#);
    assert!(stage.exits(14, "mirror context:local --yes").contains("terraform/shop is locked"));
}
