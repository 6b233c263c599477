//! A command works on the cluster that it names, and on the specification that it was given.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use testkit::wait::eventually;

use super::background::BackgroundKvctl;
use super::local::{LocalTestCluster, free_ports};
use crate::target_cases::{SECOND, SECOND_FILE, SELECTED, Selector, TargetCase, cases, rows};

const ONE_NODE: &str = "zones: [a]\nreplicas: 1\naccept_zone_outage: true";
const FOUR_NODES: &str = "zones: [{name: x, nodes: 2}, y, z]";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

fn specification(name: &str, layout: &str) -> String {
    let [api, peer, gossip] = free_ports();
    format!("cluster: {name}\n{layout}\npartitions: 32\nports: {{api: {api}, peer: {peer}, gossip: {gossip}}}\n")
}

/// Starts and selects a cluster.
fn start_cluster(local: &LocalTestCluster, name: &str, file: &str, layout: &str) {
    fs::write(local.path(file), specification(name, layout)).expect("written");
    local.succeeds(&format!("cluster up -f {file}"));
}

fn spawn(local: &LocalTestCluster, line: &str, stdin: impl Into<Stdio>) -> BackgroundKvctl {
    BackgroundKvctl::spawn(local.command(line).stdin(stdin), local.path("output"), COMMAND_TIMEOUT)
}

/// Runs kvctl with a pipe as its standard input, asserts its exit code, and returns its output.
#[track_caller]
fn run_piped(local: &LocalTestCluster, exit: i32, line: &str, input: &str) -> String {
    let mut kvctl = spawn(local, line, Stdio::piped());
    kvctl.child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("written");
    assert_eq!(kvctl.wait().code(), Some(exit), "{line}: {}", kvctl.output());
    kvctl.output()
}

/// Runs a case, checks its exit code and text, and returns its output.
fn run_case(local: &LocalTestCluster, TargetCase { line, exit, text }: &TargetCase) -> String {
    let mut kvctl = spawn(local, line, File::open(local.path(SECOND_FILE)).expect("a file"));
    match exit {
        Some(_) => assert_eq!(kvctl.wait().code(), *exit, "{line}: {}", kvctl.output()),
        None => eventually(line, || kvctl.output().contains(text)),
    }
    let output = kvctl.output();
    assert!(output.contains(text), "{line}: {output}");
    output
}

/// Returns the selected cluster's files, which include the record of its process.
fn files_of_selected(local: &LocalTestCluster) -> BTreeMap<PathBuf, (u32, Vec<u8>)> {
    let dir = local.path("state").join(SELECTED);
    local.state_files().into_iter().filter(|(path, _)| path.starts_with(&dir)).collect()
}

/// Returns the number of requests that the selected cluster has served. Each call adds one to the next result.
fn requests_to_selected(local: &LocalTestCluster) -> u64 {
    let contexts = kvctl::context::Contexts::load(&local.path("state")).expect("readable");
    let (name, context) = contexts.find(None).expect("a current context");
    assert_eq!(name, SELECTED);

    let (ca_pem, token) = kvctl::session::read_secrets(context).expect("readable");
    let config = kvclient::Config::new(context.endpoints.clone(), ca_pem, Some(token));
    let client = kvclient::Client::new(&config).expect("a client");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let metrics = runtime.block_on(client.metrics()).expect("metrics");
    let counters = metrics.lines().filter(|line| line.starts_with("kvnode_http_requests_total"));
    counters.map(|line| line.rsplit(' ').next().and_then(|count| count.parse::<u64>().ok()).expect("a count")).sum()
}

fn check_selected_cluster_is_untouched(selector: Selector) {
    let local = LocalTestCluster::new();
    fs::write(local.path("keys.env"), "IMPORTED=1\n").expect("written");
    let tokens = format!("tokens: [{{name: from-git, hash: {}, allow: [read]}}]\n", "ab".repeat(32));
    fs::write(local.path("tokens.yaml"), tokens).expect("written");
    start_cluster(&local, SECOND, SECOND_FILE, FOUR_NODES);
    local.succeeds(&format!("kv put owner {SECOND}"));
    start_cluster(&local, SELECTED, "selected.yaml", ONE_NODE);
    local.succeeds("kv put precious 1");

    let files = files_of_selected(&local);
    if selector == Selector::Context {
        for case in cases("any", selector) {
            run_case(&local, &case);
        }
    }
    let mut requests = requests_to_selected(&local);
    for mut case in cases("local", selector) {
        if case.line.contains(" verify ") && matches!(selector, Selector::File | Selector::Stdin) {
            case = TargetCase { exit: Some(2), text: "omit the file", ..case };
        }
        let output = run_case(&local, &case);
        assert!(!output.contains(SELECTED), "{}: {output}", case.line);
        assert!(files_of_selected(&local) == files, "{} has changed the files of {SELECTED}", case.line);
        requests += 1;
        assert_eq!(requests_to_selected(&local), requests, "{}", case.line);
    }

    assert!(!local.path("state").join(SECOND).exists());
    assert_eq!(local.succeeds("kv list"), "precious\n");
    assert!(requests_to_selected(&local) > requests + 1, "the counters notice a request");
}

#[test]
fn every_command_has_a_target_case() {
    assert!(rows().all(|[suite, ..]| ["local", "any", "aws"].contains(&suite)), "no test runs some rows");
    crate::grammar::assert_covers_every_command(rows().map(|[_, _, line, _]| line));
}

#[test]
#[ignore = "deep: commands"]
fn a_name_leaves_the_selected_cluster_untouched() {
    check_selected_cluster_is_untouched(Selector::Name);
}

#[test]
#[ignore = "deep: commands"]
fn a_file_leaves_the_selected_cluster_untouched() {
    check_selected_cluster_is_untouched(Selector::File);
}

#[test]
#[ignore = "deep: commands"]
fn standard_input_leaves_the_selected_cluster_untouched() {
    check_selected_cluster_is_untouched(Selector::Stdin);
}

#[test]
#[ignore = "deep: commands"]
fn a_context_leaves_the_selected_cluster_untouched() {
    check_selected_cluster_is_untouched(Selector::Context);
}

#[test]
fn a_name_that_contradicts_the_file_is_refused() {
    let local = LocalTestCluster::new();
    fs::write(local.path(SECOND_FILE), specification(SECOND, ONE_NODE)).expect("written");
    for case in cases("local", Selector::File) {
        let refused = local.exits(2, &format!("{} other", case.line));
        assert!(refused.contains("describes cluster shop-second, but the command names other"), "{refused}");
    }
}

#[test]
fn a_piped_specification_is_applied_and_an_empty_pipe_is_refused() {
    let local = LocalTestCluster::new();
    for file in ["-", "/dev/stdin"] {
        let up = format!("cluster up -f {file} --lock-timeout 1m");
        assert!(run_piped(&local, 2, &up, "").contains("is empty"));
        assert!(run_piped(&local, 2, &up, "replica: 3").contains("did you mean replicas?"));

        let text = specification("piped", ONE_NODE);
        let failed = run_piped(&local, 1, &format!("{up} --kvnode absent"), &text);
        assert!(failed.contains("kvctl cluster up --file FILE"), "{failed}");
        assert!(run_piped(&local, 0, &up, &text).contains("Cluster piped is up"));
        assert_eq!(local.processes().len(), 1);
        run_piped(&local, 0, &format!("cluster down -f {file} --delete-data --yes"), &text);
    }
}

#[test]
fn an_empty_file_does_not_delete_the_default_cluster() {
    let local = LocalTestCluster::new();
    start_cluster(&local, "local", "local.yaml", ONE_NODE);
    for text in ["", "# cluster: review\n---\n", "cluster:\n"] {
        fs::write(local.path("review.yaml"), text).expect("written");
        local.exits(2, "cluster down -f review.yaml --delete-data --yes");
    }
    assert_eq!(local.processes().len(), 1);
    assert!(
        local.exits(10, "cluster down -f /dev/null --dry-run").contains("is empty, so this command works on local")
    );
}

#[test]
fn a_waiting_command_keeps_its_target_when_the_context_or_the_file_changes() {
    let local = LocalTestCluster::new();
    start_cluster(&local, "other", "other.yaml", ONE_NODE);
    for arguments in ["", "-f scratch.yaml"] {
        start_cluster(&local, "scratch", "scratch.yaml", ONE_NODE);
        let lock = kvnode_runtime::lock_file::take(&local.path("state/scratch/lock")).expect("free");
        let line = format!("cluster down {arguments} --delete-data --yes --lock-timeout 5m");
        let mut down = spawn(&local, &line, Stdio::null());
        eventually(&line, || down.output().contains("waiting for the lock"));

        local.succeeds("context use other");
        fs::copy(local.path("other.yaml"), local.path("scratch.yaml")).expect("copied");
        drop(lock);

        assert!(down.wait().success(), "{}", down.output());
        assert!(!local.path("state/scratch").exists(), "{}", down.output());
        local.succeeds("--context other kv put still here");
    }
}

#[test]
fn up_finds_the_printed_specification_unchanged() {
    let local = LocalTestCluster::new();
    assert!(local.exits(2, "cluster spec").contains("there is no cluster local"));
    start_cluster(&local, "shop", "first.yaml", &format!("{ONE_NODE}\nengine: fjall\ncertificate_days: 400"));
    // The new zone comes first, so the zones' addresses no longer follow from their order.
    local.succeeds("cluster up --zones b,a --yes");
    let files = local.state_files();

    let warned = local.run("cluster init shop --to -").stderr;
    let (_, advised) = warned.split_once("to print them: kvctl ").expect("a warning");
    let printed = local.succeeds(advised);
    assert_eq!(local.json(0, "cluster spec")["specification"], printed);

    fs::write(local.path("printed.yaml"), printed).expect("written");
    assert_eq!(local.json(0, "cluster up -f printed.yaml")["changed"], false);
    assert!(local.state_files() == files, "up has changed the state");
}
