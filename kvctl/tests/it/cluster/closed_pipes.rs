//! A closed pipe changes neither the exit code nor the effect of any command.
//!
//! Each row runs on two equal clusters: once as usual, and once with standard output and standard error closed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use testkit::wait::eventually;

use super::background::BackgroundKvctl;
use super::local::LocalTestCluster;
use crate::streams::closed_pipe;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// A command line, and its exit code.
type Row = (&'static str, i32);

const KEYS: &[Row] = &[
    ("kv put app/a 1 -o json", 0),
    ("kv put app/a 2 --create -o json", 13),
    ("kv increment app/b", 0),
    ("kv renew app/a --ttl 1h -o json", 0),
    ("kv get app/a", 0),
    ("kv get app/missing", 1),
    ("kv list", 0),
    ("kv count", 0),
    ("kv export", 0),
    ("kv import keys.env --add-prefix app/ -o json", 0),
    ("backup saved.jsonl -o json", 0),
    ("kv delete app/ --prefix --yes -o json", 0),
    ("restore saved.jsonl --dry-run", 0),
    ("restore saved.jsonl -o json", 0),
    ("kv put app/extra 1", 0),
    ("mirror saved.jsonl --dry-run", 10),
    ("mirror saved.jsonl --yes -o json", 0),
    ("mirror --status", 10),
    ("lock job -- /bin/false", 1),
    ("tfstate list -o json", 0),
    ("tfstate versions missing", 1),
    ("tfstate show missing", 1),
    ("consul-proxy --ca-file missing.pem", 15),
    ("bench --duration 1s --warmup 0s -c 1 --keys 10 --prefix app/bench/ -o jsonl", 0),
];

const CREDENTIALS: &[Row] = &[
    ("token create app", 0),
    ("token rotate app --end-old", 0),
    ("token update app --rate 5", 0),
    ("token generate other --out other.token", 0),
    ("token apply -f missing.yaml", 2),
    ("token list", 0),
    ("token revoke app", 0),
    ("certs show", 0),
    ("certs renew", 0),
    ("certs rotate-ca", 0),
    ("certs rotate-keyring", 0),
    ("certs sync", 0),
    (
        "context add other --keep-context --unchecked --endpoint https://127.0.0.1:1 --ca-file state/local/certs/ca.pem --token-file state/local/admin.token",
        0,
    ),
    ("context use local", 0),
    ("context list", 0),
    ("context show", 0),
    ("context delete other", 0),
];

const REPORTS: &[Row] = &[
    ("cluster list", 0),
    ("cluster spec", 0),
    ("cluster init --to new.yaml", 0),
    ("cluster validate -f aws.yaml", 0),
    ("cluster schema", 0),
    ("node list", 0),
    ("ring show", 0),
    ("ring history", 0),
    ("top -n 1", 0),
    ("logs", 0),
    ("monitoring monitoring", 0),
    ("verify sg-rules --all-groups --from describe-security-groups groups.json", 10),
    ("verify sg-rules --all-groups --from describe-security-groups groups.json -o jsonl", 10),
    ("explain", 0),
    ("inventory", 0),
    ("doctor", 0),
    ("aws policy -f aws.yaml", 0),
    ("completions bash", 0),
    ("man", 0),
];

/// These refuse a local cluster, or find no Terraform. `tests/aws/commands/output.rs` closes the pipes of commands
/// that reach AWS.
const OTHER_PROVIDERS: &[Row] = &[
    ("cluster unprotect local", 2),
    ("cluster adopt local --engine terraform", 2),
    ("cluster share local", 2),
    ("compare engines local -o jsonl", 2),
    ("terraform vars local", 2),
    ("terraform bootstrap -f aws.yaml -o jsonl", 1),
    ("terraform plan -f aws.yaml -o jsonl", 1),
    ("terraform apply -f aws.yaml -o jsonl", 1),
    ("terraform destroy -f aws.yaml -o jsonl", 1),
    ("terraform unlock 7 -f aws.yaml", 1),
    ("node shell a1", 2),
];

const NODES: &[Row] = &[
    ("rolling-restart --dwell 0s -o jsonl", 0),
    ("node stop b1", 0),
    ("node start b1", 0),
    ("drill zone-loss b --dry-run", 0),
    ("drill partition b --dry-run", 0),
    ("drill pause b1 --dry-run", 0),
    ("drill node-loss b1 --for 1s --margin 1s -c 1", 0),
    ("repair", 0),
    ("cluster plan --nodes-per-zone 2", 10),
    ("cluster up --nodes-per-zone 2 -o json", 0),
    ("node drain a2 --dry-run", 10),
    ("node drain a2", 0),
    ("node undrain a2", 0),
    ("node decommission a2", 0),
    ("node replace a1 --by a2", 0),
    ("node add a1", 0),
    ("ring abort", 0),
    ("ring resume", 0),
    ("ring force-recover --yes", 13),
    ("cluster down --dry-run", 10),
    ("cluster down", 0),
    ("cluster status", 10),
    ("compact", 1),
    ("cluster down --delete-data --yes", 0),
];

/// Commands that stop because their output was their purpose. Only a backup fails, since it is incomplete.
const STREAMS: &[Row] =
    &[("kv watch", 0), ("logs --follow", 0), ("top", 0), ("dashboard", 0), ("verify --watch", 0), ("backup -", 1)];

/// A security group that opens SSH to the internet.
const GROUPS: &str = r#"{"SecurityGroups": [{
    "GroupId": "sg-1", "GroupName": "ssh", "VpcId": "vpc-1", "OwnerId": "123456789012", "IpPermissionsEgress": [],
    "IpPermissions": [{"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}]
}]}"#;

/// The exit code and effects of a command, in terms that two clusters have in common.
#[derive(Debug, PartialEq)]
struct Outcome {
    exit: Option<i32>,
    /// The state files that were written or deleted. A restart rewrites its node's process file.
    changed_state: BTreeSet<PathBuf>,
    working_dir: BTreeSet<PathBuf>,
    /// Each key with its value, and whether it expires.
    keys: Vec<String>,
    /// The number of partitions on each node.
    ring: BTreeMap<String, String>,
}

fn start_cluster() -> LocalTestCluster {
    let local = LocalTestCluster::new();
    local.succeeds(&format!("{} --partitions 16", local.first_up()));
    for (name, text) in [("keys.env", "C=3\n"), ("groups.json", GROUPS), ("aws.yaml", "provider: aws\n")] {
        fs::write(local.path(name), text).expect("written");
    }
    local
}

/// Runs kvctl, and returns its exit code. What `redirect` leaves open goes to the file `output`.
fn run(local: &LocalTestCluster, line: &str, redirect: fn(&mut Command) -> &mut Command) -> Option<i32> {
    let log = local.path("output");
    let output = fs::File::create(&log).expect("a file");
    let mut command = local.command(line);
    command.env("AWS_EC2_METADATA_DISABLED", "true").env("KVCTL_AWS_LOOPBACK_ONLY", "1");
    command.stdout(output.try_clone().expect("a handle")).stderr(output);

    let child = redirect(&mut command).spawn().expect("kvctl runs");
    BackgroundKvctl { child, log, timeout: COMMAND_TIMEOUT }.wait().code()
}

fn observe(local: &LocalTestCluster, line: &str, redirect: fn(&mut Command) -> &mut Command) -> Outcome {
    let before = local.state_files();
    let exit = run(local, line, redirect);
    let after = local.state_files();

    let changed = before.keys().chain(after.keys()).filter(|path| before.get(*path) != after.get(*path));
    let files = fs::read_dir(local.path("")).expect("readable");
    let keys = query(local, "kv list app/ --values", "");
    let nodes = query(local, "ring show", "/ring/nodes");
    Outcome {
        exit,
        changed_state: changed.map(|path| path.strip_prefix(local.path("")).expect("inside").to_owned()).collect(),
        working_dir: files.map(|file| file.expect("readable").file_name().into()).collect(),
        keys: keys.iter().map(|it| format!("{} {} {}", it["key"], it["value"], it["expires_at"].is_string())).collect(),
        ring: nodes.iter().map(|it| (it["name"].to_string(), it["partitions"].to_string())).collect(),
    }
}

/// Returns an array in a command's JSON output, or nothing if the cluster is stopped.
fn query(local: &LocalTestCluster, line: &str, pointer: &str) -> Vec<serde_json::Value> {
    if local.processes().is_empty() {
        return Vec::new();
    }

    // The node that responds may learn of the end of a ring change a moment after kvctl.
    let mut document = serde_json::Value::Null;
    eventually("the ring is stable", || {
        document = local.json(0, line);
        document["ring"]["change"].is_null()
    });
    document.pointer(pointer).and_then(|it| it.as_array()).expect("an array").clone()
}

fn check(rows: &[Row]) {
    let ordinary = start_cluster();
    let piped = start_cluster();
    let mut wrong = Vec::new();
    for (line, exit) in rows {
        std::thread::scope(|scope| {
            let closed = scope.spawn(|| observe(&piped, line, |it| it.stdout(closed_pipe()).stderr(closed_pipe())));
            let expected = observe(&ordinary, line, |it| it);
            let closed = closed.join().expect("no panic");
            if expected.exit != Some(*exit) || closed != expected {
                let output = fs::read_to_string(ordinary.path("output")).expect("readable");
                wrong.push(format!("kvctl {line}\nordinary: {expected:?}\nclosed:   {closed:?}\n{output}"));
            }
        });
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_command_has_a_row() {
    let rows = [KEYS, CREDENTIALS, REPORTS, OTHER_PROVIDERS, NODES, STREAMS].concat();
    crate::grammar::assert_covers_every_command(rows.iter().map(|(line, _)| *line));
}

#[test]
#[ignore = "deep: commands"]
fn closed_pipes_change_no_result_on_keys_credentials_or_reports() {
    check(&[KEYS, CREDENTIALS, REPORTS, OTHER_PROVIDERS].concat());
}

#[test]
#[ignore = "deep: commands"]
fn closed_pipes_change_no_result_on_nodes() {
    check(NODES);
}

#[test]
fn streams_stop_without_a_reader_and_verdicts_stay() {
    let local = start_cluster();
    let without_reader = |line| run(&local, line, |it| it.stdout(closed_pipe()));
    let stderr = || fs::read_to_string(local.path("output")).expect("readable");
    local.succeeds("kv put app/a 1");
    for (line, exit) in STREAMS {
        assert_eq!(without_reader(line), Some(*exit), "{line}: {}", stderr());
        assert_eq!(stderr().contains("error"), *exit == 1, "{line}: {}", stderr());
    }

    assert_eq!(without_reader("token create app"), Some(0));
    assert!(stderr().contains("nobody has the new token"), "{}", stderr());

    local.kill([&local.pids()["c1"]]);
    assert_eq!(without_reader("cluster status"), Some(10));
    let verdict = local.run("verify").exit;
    assert_ne!(verdict, 0);
    assert_eq!(without_reader("verify --watch"), Some(verdict));
}
