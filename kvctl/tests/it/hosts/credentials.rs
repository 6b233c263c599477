//! Renewal, rotation and revocation on hosts, each of which has its own copy of the files.

use std::fs;
use std::process::Command;

use super::FakeHosts;
use crate::credential_scenarios::{self, ScenarioCluster, fake_clock_environment};

const UP: &str = "cluster up -f cluster.yaml --timeout 5m";

fn run_scenario(fakes_clock: bool, scenario: fn(&ScenarioCluster<'_>)) {
    let Some(hosts) = FakeHosts::new() else { return };
    let home = hosts.home.path().to_owned();
    let environment = if fakes_clock { fake_clock_environment(&home) } else { Vec::new() };
    let kvctl = &|line: &str| {
        let mut command = hosts.home.command(line);
        command.env("PATH", hosts.search_path()).envs(environment.clone());
        command
    };
    let up = kvctl(UP).output().expect("kvctl runs");
    assert!(up.status.success(), "{up:?}");
    let endpoints = serde_json::from_value(hosts.json(0, "context show")["endpoints"].take()).expect("endpoints");
    scenario(&ScenarioCluster { kvctl, dir: home.join("state/.hosts/prod"), home, endpoints });
}

#[test]
#[ignore = "deep: health"]
fn load_watch_and_lock_survive_a_rotation_of_everything() {
    run_scenario(false, credential_scenarios::rotate_everything_under_load);
}

#[test]
#[ignore = "deep: health"]
fn advice_keeps_the_cluster_serving_for_eleven_years() {
    run_scenario(true, credential_scenarios::follow_advice_for_eleven_years);
}

#[test]
#[ignore = "deep: health"]
fn expiry_is_named_and_its_advice_works() {
    run_scenario(true, credential_scenarios::recover_from_expiry);
}

#[test]
#[ignore = "deep: commands"]
fn an_unreachable_host_and_an_old_state_directory_are_reported() {
    let Some(hosts) = FakeHosts::new() else { return };
    hosts.exits(0, UP);
    hosts.exits(0, "token create shop");
    let copied = Command::new("cp").args(["-a", "state", "old"]).current_dir(hosts.home.path()).status();
    assert!(copied.is_ok_and(|status| status.success()));
    hosts.exits(0, "certs rotate-ca");
    let marker = hosts.bin_dir().join("nodes/127.0.2.1/unreachable");
    fs::write(&marker, "").expect("written");
    assert!(hosts.exits(0, "token revoke shop").contains("a1, b1, c1 reloaded the tokens"), "it needs no ssh");
    for (line, hint) in [("token rotate", "has not reached every host"), ("certs rotate-ca --finish", "to resume it")] {
        let run = hosts.run(line);
        assert!(run.exit != 0 && run.stderr.contains(hint), "{run}");
    }
    let status = hosts.run("cluster status");
    assert!(status.stdout.contains("one version is on a1 and c1, another on b1"), "{status}");
    fs::remove_file(marker).expect("removed");
    hosts.exits(0, "certs sync");
    hosts.exits(0, "cluster up");
    hosts.exits(0, "certs rotate-ca --finish");
    assert!(!hosts.exits(0, "cluster status").contains("differ"));
    assert!(hosts.exits(13, "--state-dir old certs sync").contains("a CA that this machine does not have"));
}

#[test]
#[ignore = "deep: commands"]
fn an_old_state_directory_revives_no_token_and_loses_none() {
    let Some(hosts) = FakeHosts::new() else { return };
    hosts.exits(0, UP);
    let create = |name: &str| {
        fs::write(hosts.home.path().join(name), hosts.run(&format!("token create {name}")).stdout).expect("written");
    };
    let copy_state = |to: &str| {
        let copied = Command::new("cp").args(["-a", "state", to]).current_dir(hosts.home.path()).status();
        assert!(copied.is_ok_and(|status| status.success()));
    };
    let file = hosts.home.path().join("state/.hosts/prod/tokens");
    hosts.exits(0, "cluster down");
    for name in ["in-file", "deleted"] {
        fs::write(hosts.home.path().join(name), crate::tokens::add_line(&file, name)).expect("written");
    }
    hosts.exits(0, "cluster up");
    create("in-cluster");
    copy_state("old");

    // Release 0.8.0 revoked a token by deleting its line.
    let lines = fs::read_to_string(&file).expect("readable");
    fs::write(&file, Vec::from_iter(lines.lines().filter(|line| !line.contains(" deleted "))).join("\n"))
        .expect("written");
    hosts.exits(0, "certs sync");
    hosts.exits(0, "token revoke in-file");
    hosts.exits(0, "token revoke in-cluster");
    create("newer");
    assert!(hosts.exits(0, "cluster plan").contains("NOTHING TO DO"));

    assert!(hosts.exits(0, "--state-dir old cluster up").contains("no node accepts deleted,"));
    hosts.exits(0, "cluster down");
    hosts.exits(0, "--state-dir old cluster up");
    let exits =
        ["in-file", "deleted", "in-cluster", "newer"].map(|it| hosts.run(&format!("kv list --token-file {it}")).exit);
    assert_eq!(exits, [15, 15, 15, 0]);

    copy_state("older");
    hosts.exits(0, "token rotate --end-old");
    assert!(hosts.exits(13, "--state-dir older cluster up").contains("refuse the admin token"));
    hosts.exits(0, "cluster status");
}
