//! Operating nodes on AWS: tokens, certificates, logs and tunnels.
//!
//! Token and certificate changes must not restart any node.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::MutexGuard;
use std::time::Duration;

use kvnode_api::tokens::{Role, Token, Tokens};
use serde_json::{Value, json};
use testkit::run::KvctlRun;
use testkit::wait;

use crate::harness::{AwsTestBed, UP};
use crate::instances::{
    EmulatedInstance, bed_with_node_addresses, boot, install_plugin, instance_logs, write_daemon_wrapper,
};
use crate::proxy::{FaultEffect, FaultRule, Trigger};

fn start_cluster() -> Option<(MutexGuard<'static, ()>, AwsTestBed)> {
    let (turn, bed) = bed_with_node_addresses()?;
    write_daemon_wrapper(&bed.file("bin/kvnode"), 1);
    bed.kvctl(UP).exits(0);
    boot(&bed);
    Some((turn, bed))
}

fn cluster_dir(bed: &AwsTestBed) -> PathBuf {
    bed.file("state/.aws/kvstore-dev")
}

/// Lists keys on every node with the given token file, and returns the exit codes.
fn list_with_token(bed: &AwsTestBed, token: &str) -> BTreeSet<i32> {
    let list_keys =
        |address: &str| bed.kvctl(&format!("kv list --endpoint https://{address}:8080 --token-file {token}")).exit;
    ["10.0.0.11", "10.0.32.11", "10.0.64.11"].map(list_keys).into()
}

/// Runs kvctl with session-manager-plugin on its `PATH`.
fn kvctl_with_plugin(bed: &AwsTestBed, line: &str) -> KvctlRun {
    let mut command = bed.command(line);
    command.env("PATH", bed.file("plugin"));
    bed.run_to_completion(command)
}

/// Ends the sessions of a running kvctl, as Session Manager does with idle ones, and waits for as many new ones.
fn end_sessions(kvctl: u32) {
    let plugins = || -> BTreeSet<String> {
        // A child is listed under the thread that started it.
        let threads = std::fs::read_dir(format!("/proc/{kvctl}/task")).expect("it runs").flatten();
        let children: String =
            threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("children"))).collect();
        children.split_whitespace().map(str::to_owned).collect()
    };
    let old = plugins();
    assert!(Command::new("kill").args(&old).status().is_ok_and(|status| status.success()), "{old:?}");
    wait::within(Duration::from_secs(120), "the tunnels are reopened", || {
        plugins().difference(&old).count() >= old.len()
    });
}

/// Starts `kvctl dashboard`, ends its first sessions, follows its link and returns the first data with `expected` in it.
fn fetch_dashboard_data(bed: &AwsTestBed, expected: &str) -> String {
    let mut command = bed.command("dashboard -o json");
    let mut child = command.env("PATH", bed.file("plugin")).stdout(Stdio::piped()).spawn().expect("kvctl runs");
    let mut line = String::new();
    BufReader::new(child.stdout.take().expect("piped")).read_line(&mut line).expect("it tells its address");
    let reported: Value = serde_json::from_str(&line).expect("a document");
    end_sessions(child.id());
    let link = reported["url"].as_str().expect("a link");
    let observations = format!("{}/looks.json", link.split_once("/?").expect("a secret").0);
    let jar = bed.file("cookies");
    let deadline = kvnode_runtime::clock::monotonic_now() + Duration::from_secs(60);
    let seen = loop {
        let mut curl = Command::new("curl");
        curl.args(["-s", "--noproxy", "*", "-m", "30", link, &observations]).arg("-b").arg(&jar).arg("-c").arg(&jar);
        let seen = String::from_utf8_lossy(&curl.output().expect("curl runs").stdout).into_owned();
        if seen.contains(expected) || kvnode_runtime::clock::monotonic_now() > deadline {
            break seen;
        }
    };
    let pid = nix::unistd::Pid::from_raw(i32::try_from(child.id()).expect("a process id"));
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).expect("a child of this test");
    child.wait().expect("a child of this test");
    assert!(seen.contains(expected), "{seen}");
    seen
}

#[test]
#[ignore = "deep: aws-commands"]
fn nodes_in_aws_are_reached_through_session_manager() {
    if !testkit::requires("curl") {
        return;
    }
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    install_plugin(&bed);
    write_daemon_wrapper(&bed.file("bin/kvnode"), 1);
    bed.enforce_printed_policy("");
    bed.kvctl(UP).exits(0);
    bed.enforce_policy_parts("read-only operate secrets", "");

    let run = bed.kvctl("top -n 1");
    assert!(run.exit == 2 && run.stderr.contains("session-manager-plugin is not installed"), "{run}");
    let run = kvctl_with_plugin(&bed, "top -n 1");
    assert!(run.exit == 1 && run.stderr.contains("amazon-ssm-agent"), "no machine has an agent yet: {run}");

    boot(&bed);
    let effect = FaultEffect::Refuse { status: 400, code: "ThrottlingException", message: "Rate exceeded" };
    let throttle = |actions| FaultRule { actions, when: Trigger::First(2), effect: effect.clone() };
    bed.kvctl_with("token create app", vec![throttle("SendCommand")], 0).exits(0);
    assert_eq!(bed.proxy.hits(), [2]);
    bed.proxy.reset(vec![throttle("StartSession")], 0);
    let run = kvctl_with_plugin(&bed, "top -n 1 -o json");
    bed.assert_nothing_denied();
    run.exits(0);
    let document: Value = serde_json::from_str(&run.stdout).expect("a document");
    assert_eq!(document["nodes"].as_array().map(Vec::len), Some(3), "{run}");
    assert!(
        document["nodes"].as_array().is_some_and(|nodes| nodes.iter().all(|node| node["version"].is_string())),
        "{run}"
    );
    kvctl_with_plugin(&bed, "kv put greeting hello").exits(0);
    assert_eq!(kvctl_with_plugin(&bed, "kv get greeting").stdout.trim(), "hello");
    kvctl_with_plugin(&bed, "node list").exits(0);
    let seen = fetch_dashboard_data(&bed, "healthy");
    assert_eq!(seen.matches("\"this_node\"").count(), 3, "every node answers the page: {seen}");
    let run = kvctl_with_plugin(&bed, "node shell b1");
    assert!(run.exit == 0 && run.stdout.starts_with("a shell on i-"), "{run}");
    bed.client().reset();
}

#[test]
#[ignore = "deep: aws"]
fn status_doctor_and_the_audit_log_come_from_the_nodes() {
    let Some((_turn, bed)) = start_cluster() else { return };
    install_plugin(&bed);
    bed.enforce_printed_policy("");
    let assert_output = |run: KvctlRun, exit: i32, words: &[&str]| {
        assert!(words.iter().all(|word| run.exits(exit).stdout.contains(word)), "{words:?}: {run}");
    };
    assert_output(bed.kvctl("cluster status"), 0, &["HEALTHY", "the nodes were not asked"]);
    assert_output(bed.kvctl("doctor"), 0, &["? kvstore-dev: health", "session-manager-plugin"]);
    assert_output(kvctl_with_plugin(&bed, "cluster status"), 0, &["HEALTHY", "every partition has 3 of 3 replicas"]);

    let b1 =
        EmulatedInstance::all(&bed).into_iter().find(|it| it.read("etc/kvstore/kvnode.toml").contains("name = \"b1\""));
    let pid = b1.expect("its instance").read("pid");
    assert!(Command::new("kill").args(["-KILL", pid.trim()]).status().is_ok_and(|status| status.success()));
    let advice = "kvctl node start b1";
    // Until its peers declare it dead, the node may only be hung, and the advice is to restart it.
    wait::within(Duration::from_secs(60), "b1 is declared dead", || {
        kvctl_with_plugin(&bed, "cluster status").stdout.contains(advice)
    });
    assert_output(kvctl_with_plugin(&bed, "cluster status"), 10, &["DEGRADED", "one more failure would stop", advice]);
    assert_output(
        kvctl_with_plugin(&bed, "cluster status -o json"),
        10,
        &["\"conditions\"", "\"next_failure\"", "\"kinds\""],
    );
    assert_output(kvctl_with_plugin(&bed, "doctor"), 10, &["TROUBLE", "kvstore-dev: health", advice]);
    fetch_dashboard_data(&bed, &format!("kvctl --state-dir {} node start b1", bed.file("state").display()));
    bed.kvctl("node start b1").exits(0);
    assert_output(kvctl_with_plugin(&bed, "doctor"), 0, &["HEALTHY"]);

    bed.kvctl("token create app").exits(0);
    let run = bed.kvctl("logs --audit -n 1000");
    assert!(run.stdout.lines().all(|line| line.contains(" audit action=")), "{run}");
    assert_output(run, 0, &["create app (read)", "action=lease"]);
    bed.assert_nothing_denied();
    bed.client().reset();
}

fn read_from_all(instances: &[EmulatedInstance], file: &str) -> Vec<String> {
    instances.iter().map(|instance| instance.read(file)).collect()
}

/// The service model lists no denial error for `GetParameter`; `AccessDeniedException` is common to all actions.
#[test]
fn instance_can_read_only_its_own_private_key() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    let client = bed.client();
    let instance = |address: &str| {
        let request = [("Filter.1.Name", "private-ip-address"), ("Filter.1.Value.1", address)];
        client.ec2("DescribeInstances", &request).value("instanceId")
    };
    let instances = || ["10.0.0.11", "10.0.32.11"].map(instance);
    let before = instances();
    let [a1, b1] = &before;
    let reads = |instance: &str, path: &str| {
        let reply = client.parameter_for(instance, &format!("/kvstore-dev/{path}"));
        assert!(reply.status == 200 || reply.code() == "AccessDeniedException", "{}", reply.body);
        reply.status == 200
    };
    let keys = || {
        for path in ["ca.pem", "gossip-keyring", "tokens", "nodes/a1/certificate.pem", "nodes/b1/certificate.pem"] {
            assert!(reads(a1, path) && reads(b1, path), "{path}");
        }
        [(a1, "a1"), (b1, "b1"), (a1, "b1"), (b1, "a1")]
            .map(|(instance, node)| reads(instance, &format!("nodes/{node}/key.pem")))
    };
    assert_eq!(keys(), [true, true, false, false]);

    // Recreate release 0.1.0's setup: one policy for all keys, and no address tags. `up` must fix it in place.
    let arn = "arn:aws:ssm:us-east-1:123456789012:parameter/kvstore-dev/*";
    let statement = json!({ "Effect": "Allow", "Action": ["ssm:GetParameter"], "Resource": [arn] });
    let policy = json!({ "Version": "2012-10-17", "Statement": [statement] }).to_string();
    let role =
        [("RoleName", "kvstore-dev-role-nodes-us-east-1"), ("PolicyName", "read-secrets"), ("PolicyDocument", &policy)];
    client.iam("PutRolePolicy", &role).xml();
    for node in ["a1", "b1", "c1"] {
        let name = format!("/kvstore-dev/nodes/{node}/key.pem");
        let request = json!({ "ResourceType": "Parameter", "ResourceId": name, "TagKeys": ["kvstore:address"] });
        client.json("ssm", "AmazonSSM.RemoveTagsFromResource", &request).json();
    }
    assert_eq!(keys(), [true; 4]);
    bed.kvctl(UP).exits(0);
    assert_eq!(keys(), [true, true, false, false]);
    assert_eq!(instances(), before, "the same machines go on");
}

#[test]
#[ignore = "deep: aws"]
fn token_cert_and_log_commands_work_without_restart() {
    let Some((_turn, bed)) = start_cluster() else { return };
    let instances = EmulatedInstance::all(&bed);
    let processes = read_from_all(&instances, "pid");

    let run = bed.kvctl("token create app --role write");
    assert_eq!(run.exit, 0, "{run}\n{}", instance_logs(&bed));
    assert!(run.stderr.contains("a1, b1, c1 reloaded the tokens"), "{run}");
    std::fs::write(bed.file("app"), &run.stdout).expect("written");
    assert_eq!(list_with_token(&bed, "app"), [0].into(), "{}", instance_logs(&bed));

    bed.kvctl("monitoring watch").exits(0);
    let scraped = std::fs::read_to_string(bed.file("watch/kvstore.yml")).expect("it was written");
    assert!(scraped.contains("\"10.0.32.11:8080\"") && scraped.contains("\"10.0.32.11:9100\""), "{scraped}");

    // More tokens than fit in one parameter.
    let mut list = std::fs::read_to_string(cluster_dir(&bed).join("tokens")).expect("a list");
    let token = |at: u16| {
        let mut random = [7; 32];
        random[..2].copy_from_slice(&at.to_be_bytes());
        Token::from_random(Role::Read, random)
    };
    for at in 0..1000 {
        writeln!(list, "read app{at} {}", token(at).hash()).expect("written");
    }
    std::fs::write(cluster_dir(&bed).join("tokens"), &list).expect("written");
    bed.kvctl("token revoke app").exits(0);
    assert_eq!(list_with_token(&bed, "app"), [15].into(), "it was revoked");
    std::fs::write(bed.file("last"), token(999).secret_text()).expect("written");
    assert_eq!(list_with_token(&bed, "last"), [0].into(), "{}", instance_logs(&bed));
    for list in read_from_all(&instances, "etc/kvstore/credentials/tokens") {
        assert_eq!(Tokens::parse(&list).expect("a list").entries().len(), 1001, "no token of root's is left");
    }
    // The extra parameters of a split token list do not count as drift.
    bed.kvctl("cluster plan").exits(0);

    // Without the plugin and Run Command, a revocation travels in the file. A failed delivery is reported, and the next `up` completes it.
    bed.client().configure(&json!({ "denied": ["ssm:SendCommand"] }));
    let run = bed.kvctl("token revoke app999");
    run.exits(14);
    assert!(run.stderr.contains("kvctl cluster up"), "{run}");
    assert_eq!(list_with_token(&bed, "last"), [0].into(), "nodes go on with what they had");
    bed.client().configure(&json!({ "denied": [] }));
    bed.kvctl(UP).exits(0);
    assert_eq!(list_with_token(&bed, "last"), [15].into());

    let certificates = read_from_all(&instances, "etc/kvstore/credentials/certificate.pem");
    bed.kvctl("certs renew --node b1").exits(0);
    let renewed = read_from_all(&instances, "etc/kvstore/credentials/certificate.pem");
    assert_eq!(certificates.iter().zip(&renewed).filter(|(before, after)| before != after).count(), 1);
    let run = bed.kvctl("certs show");
    assert!(run.exit == 0 && run.stdout.matches("days left").count() == 5, "{run}");

    let run = bed.kvctl("logs --tail 30 -o jsonl");
    run.exits(0);
    let nodes: BTreeSet<&str> =
        ["a1", "b1", "c1"].into_iter().filter(|node| run.stdout.contains(&format!("{node:?}"))).collect();
    assert_eq!((run.stdout.lines().count(), nodes.len()), (30, 3), "{run}");
    assert_eq!(read_from_all(&instances, "pid"), processes, "no node was restarted");
    bed.client().reset();
}
