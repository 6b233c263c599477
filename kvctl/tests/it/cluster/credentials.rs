//! Renewal, rotation and revocation on a local cluster.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use certificates::{CertificateAuthority, DEFAULT_CA_VALIDITY, DEFAULT_NODE_VALIDITY};
use testkit::wait::eventually;

use super::local::LocalTestCluster;
use crate::credential_scenarios::{self, ScenarioCluster, fake_clock_environment};

fn run_scenario(fakes_clock: bool, scenario: fn(&ScenarioCluster<'_>)) {
    let local = LocalTestCluster::new();
    let environment = if fakes_clock { fake_clock_environment(&local.path("")) } else { Vec::new() };
    let kvctl = &|line: &str| {
        let mut command = local.command(line);
        command.envs(environment.clone());
        command
    };
    let up = kvctl(&local.first_up()).output().expect("kvctl runs");
    assert!(up.status.success(), "{up:?}");
    scenario(&ScenarioCluster { kvctl, home: local.path(""), dir: local.dir(), endpoints: local.credentials().0 });
}

#[test]
#[ignore = "deep: commands"]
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

/// Kills a command as soon as it has announced `step` and changed `file` in the cluster's directory.
fn kill_during(local: &LocalTestCluster, line: &str, step: &str, file: &str) {
    let read = || fs::read(local.dir().join(file)).expect("readable");
    let before = read();
    let mut kvctl = local.command(line).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("kvctl runs");
    let mut notes = BufReader::new(kvctl.stderr.take().expect("piped")).lines().map_while(Result::ok);
    assert!(notes.any(|note| note.starts_with(step)), "{line} did not reach: {step}");
    eventually("the file changes", || read() != before);
    drop((kvctl.kill(), kvctl.wait()));
    local.succeeds("kv put still serving");
}

#[test]
fn killed_rotations_resume_and_a_stopped_node_rejoins() {
    let local = LocalTestCluster::started();
    assert!(local.exits(2, "certs rotate-ca --finish").contains("no CA rotation is in progress"));
    let before = local.state_files();
    for command in ["rotate-ca", "rotate-keyring", "sync"] {
        assert!(local.succeeds(&format!("certs {command} --dry-run")).starts_with("would "));
    }
    assert!(local.state_files() == before);
    local.kill([&local.pids()["c1"]]);
    for step in ["adding", "switching"] {
        kill_during(&local, "certs rotate-keyring", step, "keyring");
    }
    local.succeeds("certs rotate-keyring");
    // A rotation also replaces a CA whose key is lost.
    fs::remove_file(local.dir().join("certs/ca-key.pem")).expect("removed");
    kill_during(&local, "certs rotate-ca", "adding", "certs/ca.pem");
    assert_eq!(local.json(0, "certs rotate-ca")["finished"], false);
    assert!(local.run("cluster status").stdout.contains("the rotation of the CA is not finished"));
    kill_during(&local, "certs rotate-ca --finish", "issuing", "certs/a1-key.pem");
    // On a busy machine, the rotation may have finished before the signal arrived.
    if local.dir().join("certs/ca.next.pem").exists() {
        assert_eq!(local.json(0, "certs rotate-ca")["finished"], true);
    }
    local.succeeds("cluster up");
    local.succeeds("kv put all three --consistency all");
    assert!(!local.exits(0, "certs show").contains("not finished"));
}

#[test]
fn revoke_ends_earlier_tokens_and_copies_even_beside_a_broken_certificate() {
    let local = LocalTestCluster::started();
    local.succeeds("cluster down");
    for (number, name) in ["shop", "shop.previous", "shop.previous.previous", "shop2"].into_iter().enumerate() {
        let secret = crate::tokens::add_line(&local.dir().join("tokens"), name);
        fs::write(local.path(&format!("t{number}")), secret).expect("written");
    }
    let list = fs::read_to_string(local.dir().join("tokens")).expect("readable");
    let copy = list.lines().find(|line| line.starts_with("read shop ")).expect("listed").replace("shop", "alias");
    certificates::write_private(&local.dir().join("tokens"), format!("{list}{copy}\n").as_bytes()).expect("written");
    local.succeeds("cluster up");
    fs::write(local.dir().join("certs/a1.pem"), "-----BEGIN CERTIFICATE-----\nMII").expect("written");
    assert!(local.exits(0, "token revoke shop").contains("shop.previous"));
    let a1 = local.context_to("a1", None);
    let exits = [0, 1, 2, 3].map(|number| local.run(&format!("--context {a1} --token-file t{number} kv list")).exit);
    assert_eq!(exits, [15, 15, 15, 0]);
    assert!(local.exits(10, "cluster status").contains("a credential file was refused by a1"));
}

#[test]
fn only_an_admin_can_postpone_the_backup_warning_beyond_five_weeks() {
    let local = LocalTestCluster::started();
    local.succeeds("kv put key value");
    fs::write(local.path("reader"), local.succeeds("token create reader")).expect("written");
    local.succeeds("certs sync");
    let cases = [("--token-file reader", 32, 32), ("--token-file reader", 4380, 32), ("", 100, 100)];
    let a1 = local.context_to("a1", None);
    for (token, days, expected) in cases {
        let output = local.exits(0, &format!("--context {a1} {token} backup copy{days} --warn-after {days}d"));
        assert_eq!(output.contains("need an admin token"), days != expected, "{output}");
        assert_eq!(local.json(0, "cluster status")["last_backup"]["max_age_seconds"], expected * 86_400);
    }
}

#[test]
fn cluster_yaml_sets_the_lifetime_and_an_api_certificate() {
    if !testkit::requires("curl") {
        return;
    }
    let local = LocalTestCluster::new();
    let (certificate, key) = (local.path("api.pem"), local.path("api.key"));
    let yaml = format!("api_certificate: {{cert_file: {}, key_file: {}}}\n", certificate.display(), key.display());
    fs::write(local.path("cluster.yaml"), &yaml).expect("written");
    let up = format!("{} -f cluster.yaml", local.first_up());
    assert!(local.exits(2, &up).contains("api.pem does not exist"));
    let issue = |host: &str| {
        let company = CertificateAuthority::create("company", DEFAULT_CA_VALIDITY).expect("made");
        fs::write(local.path("company.pem"), &company.issued().certificate_pem).expect("written");
        let issued = company.issue_server("api", vec![host.to_owned()], DEFAULT_NODE_VALIDITY).expect("issued");
        issued.write(&certificate, &key).expect("written");
    };
    issue("127.0.1.1");
    assert!(local.exits(2, &up).contains("covers an IP address"));
    issue("kv.example.test");
    local.succeeds(&up);
    let route = format!("::{}", local.credentials().0[0].trim_start_matches("https://"));
    let is_served = || {
        let mut curl = Command::new("curl");
        curl.args(["-sf", "--noproxy", "*", "--cacert", "company.pem", "--connect-to", &route]);
        curl.arg("https://kv.example.test/livez")
            .current_dir(local.path(""))
            .output()
            .expect("curl runs")
            .status
            .success()
    };
    assert!(is_served());
    issue("kv.example.test");
    let assert_days = |expected: [i64; 3]| {
        let shown = local.json(0, "certs show");
        let is_right = |zone: usize| {
            shown[zone + 1]["days_left"].as_i64().is_some_and(|days| (0..=1).contains(&(expected[zone] - days)))
        };
        assert!((0..3).all(is_right), "{shown}");
    };
    assert_days([1825, 1818, 1811]);
    fs::write(local.path("cluster.yaml"), format!("{yaml}certificate_days: 200")).expect("written");
    assert!(local.exits(0, &up).contains("renewed the certificates of a1, b1, c1"));
    assert!(local.exits(0, "cluster up").contains("nothing to do"));
    local.succeeds("certs renew");
    assert_days([200, 196, 192]);
    assert!(is_served(), "the new API certificate is loaded");
}
