//! Renewal and rotation in AWS, with real nodes and under the printed policy.

use std::fs;

use serde_json::json;

use crate::change::cluster::RunningAwsCluster;
use crate::credential_scenarios::{self, ScenarioCluster, fake_clock_environment};
use crate::harness::{AwsTestBed, UP};
use crate::instances::{EmulatedInstance, bed_with_node_addresses, boot, install_plugin, write_daemon_wrapper};

fn run_scenario(fakes_clock: bool, scenario: fn(&ScenarioCluster<'_>)) {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let (home, dir) = (bed.file(""), bed.file("state/.aws/kvstore-dev"));
    let environment = if fakes_clock { fake_clock_environment(&home) } else { Vec::new() };
    let exports: Vec<String> = environment.iter().map(|(name, value)| format!("export {name}='{value}'")).collect();
    fs::write(bed.file("instance-environment"), exports.join("\n")).expect("written");
    if fakes_clock {
        bed.client().configure(&json!({ "acm_clock_file": home.join("clock") }));
    }
    install_plugin(&bed);
    write_daemon_wrapper(&bed.file("bin/kvnode"), 1);
    bed.enforce_printed_policy("");
    bed.kvctl(UP).exits(0);
    boot(&bed);
    let kvctl = &|line: &str| {
        let mut command = bed.command(line);
        command.env("PATH", bed.file("plugin")).envs(environment.clone());
        command
    };
    let endpoints = ["10.0.0.11", "10.0.32.11", "10.0.64.11"].map(|address| format!("https://{address}:8080")).into();
    scenario(&ScenarioCluster { kvctl, home, dir, endpoints });
    bed.assert_nothing_denied();
    assert_balancer_is_current(&bed);
    bed.client().reset();
}

fn assert_balancer_is_current(bed: &AwsTestBed) {
    let dir = bed.file("state/.aws/kvstore-dev");
    let acm =
        |action: &str, request| bed.client().json("acm", &format!("CertificateManager.{action}"), &request).json();
    let listed = acm("ListCertificates", json!({ "Includes": { "keyTypes": ["EC_prime256v1"] } }));
    let imported =
        acm("GetCertificate", json!({ "CertificateArn": listed["CertificateSummaryList"][0]["CertificateArn"] }));
    for (field, file) in [("Certificate", "certs/load-balancer.pem"), ("CertificateChain", "certs/ca.pem")] {
        let expected = fs::read_to_string(dir.join(file)).expect("readable");
        assert!(imported[field].as_str().is_some_and(|pem| pem.starts_with(expected.trim())), "{field}: {imported}");
    }
}

#[test]
#[ignore = "deep: aws"]
fn failed_import_into_acm_delays_no_node_and_is_resumed() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    let instances = EmulatedInstance::all(&bed);
    let read_all = |file: &str| -> Vec<String> {
        instances.iter().map(|instance| instance.read(&format!("etc/kvstore/credentials/{file}"))).collect()
    };
    let holders = || read_all("tokens").iter().filter(|list| list.contains("leaked")).count();
    cluster.kvctl("token create leaked", 0);
    assert_eq!(holders(), 3);
    let before = read_all("certificate.pem");
    bed.client().configure(&json!({ "denied": ["acm:ImportCertificate"] }));
    for (line, exit) in [("certs renew", 15), ("token revoke leaked", 0)] {
        assert!(cluster.kvctl(line, exit).stderr.contains("ImportCertificate"), "{line}");
    }
    assert!(read_all("certificate.pem").iter().all(|renewed| !before.contains(renewed)));
    assert_eq!(holders(), 0);
    bed.client().configure(&json!({ "denied": [] }));
    cluster.kvctl("cluster up -f cluster.yaml --yes --state-dir second", 0);
    assert_balancer_is_current(&bed);
}

#[test]
#[ignore = "deep: aws"]
fn load_watch_and_lock_survive_a_rotation_of_everything() {
    run_scenario(false, credential_scenarios::rotate_everything_under_load);
}

#[test]
#[ignore = "deep: aws"]
fn advice_keeps_the_cluster_serving_for_eleven_years() {
    run_scenario(true, credential_scenarios::follow_advice_for_eleven_years);
}

#[test]
#[ignore = "deep: aws"]
fn expiry_is_named_and_its_advice_works() {
    run_scenario(true, credential_scenarios::recover_from_expiry);
}

#[test]
#[ignore = "deep: aws"]
fn ca_rotation_replaces_a_lost_key_and_is_finished_from_another_machine() {
    run_scenario(false, |cluster| {
        cluster.operate("cluster share --stop --yes");
        fs::remove_dir_all(cluster.dir.join("certs")).expect("removed");
        cluster.operate("certs rotate-ca");
        cluster.operate("certs rotate-ca --finish");
        cluster.operate("cluster share --yes");
        cluster.operate("certs rotate-ca");
        fs::write(cluster.home.join("other.yaml"), "provider: aws\n").expect("written");
        cluster.operate("cluster share --fetch -f other.yaml --state-dir other");
        cluster.operate("certs rotate-ca --finish --state-dir other");
        cluster.operate("kv put still serving --consistency all");
        // The final check compares ACM with the first directory, which `kv` commands do not refresh.
        cluster.operate("cluster share --fetch -f other.yaml");
    });
}

#[test]
#[ignore = "deep: aws"]
fn scheduled_repair_renews_certificates_that_are_due() {
    run_scenario(true, |cluster| {
        let certificate = || fs::read_to_string(cluster.dir.join("certs/a1.pem")).expect("readable");
        let before = certificate();
        fs::write(cluster.home.join("cluster.yaml"), "provider: aws\n").expect("written");
        // The certificates last five years.
        fs::write(cluster.home.join("clock"), "+1810d\n").expect("written");

        cluster.operate(&format!("{} --state-dir schedule", crate::schedule_examples::commands()[0]));

        fs::write(cluster.home.join("clock"), "+1900d\n").expect("written");
        cluster.operate("cluster share --fetch -f cluster.yaml");
        assert_ne!(certificate(), before);
        cluster.operate("kv put still serving --consistency all");
    });
}
