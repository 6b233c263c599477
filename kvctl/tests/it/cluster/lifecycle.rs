//! The local cluster lifecycle: processes, output and data across `up`, node failures and `down`.

use std::process::Command;

use serde_json::Value;

use super::local::LocalTestCluster;

/// Enough keys to hit many partitions, but few enough to write one at a time.
const KEYS: usize = 20;

pub(super) fn write_keys(local: &LocalTestCluster) {
    for key in 0..KEYS {
        local.succeeds(&format!("-q kv put lasting/{key} value-{key}"));
    }
}

#[track_caller]
pub(super) fn check_keys(local: &LocalTestCluster) {
    for key in 0..KEYS {
        assert_eq!(local.succeeds(&format!("kv get lasting/{key}")), format!("value-{key}"));
    }
    let listed = local.succeeds("kv list lasting/");
    assert_eq!(listed.lines().count(), KEYS, "{listed}");
}

#[test]
fn first_up_prints_working_curl_command() {
    if !testkit::requires("curl") {
        return;
    }
    let local = LocalTestCluster::new();
    let reported = local.succeeds(&local.first_up());
    let context = serde_json::from_str::<Value>(&local.succeeds("context show -o json")).expect("a document");
    let first = context["endpoints"][0].as_str().expect("an endpoint");
    let curl = reported.lines().map(str::trim).find(|line| line.starts_with("curl ")).expect("a line to paste");
    assert!(reported.starts_with("Cluster local is up: 3 nodes in 3 zones; any one zone may fail.\n"), "{reported}");
    assert!(curl.contains(first), "{reported}");
    // The proxy accepts connections, and never responds.
    let proxy = std::net::TcpListener::bind("127.0.0.1:0").expect("bound");
    let mut shell = Command::new("sh");
    shell
        .env_remove("no_proxy")
        .env_remove("NO_PROXY")
        .env("https_proxy", proxy.local_addr().expect("bound").to_string());
    let pasted = shell.args(["-c", &format!("{curl} --silent --show-error --fail --max-time 20")]).output();
    let pasted = pasted.expect("sh runs");
    assert!(pasted.status.success(), "{curl}: {}", String::from_utf8_lossy(&pasted.stderr));
    assert_eq!(local.succeeds("kv get hello"), "world");
    for file in ["ca_file", "token_file"] {
        assert!(context[file].as_str().is_some_and(|file| std::path::Path::new(file).is_file()), "{context}");
    }
    assert_eq!(context["endpoints"].as_array().map(Vec::len), Some(3));
}

#[test]
fn status_reports_nodes_and_verdict() {
    let local = LocalTestCluster::started();
    let status = local.json(0, "cluster status");
    assert_eq!((status["verdict"].as_str(), status["certain"].as_bool()), (Some("healthy"), Some(true)), "{status}");
    let nodes = status["nodes"].as_array().expect("nodes");
    let names: Vec<_> = nodes.iter().filter_map(|node| node["name"].as_str()).collect();
    assert_eq!(names, ["a1", "b1", "c1"]);
    for node in nodes {
        assert_eq!(node["state"], "alive", "{node}");
        assert!(["zone", "api", "peer", "gossip"].iter().all(|field| node[field].is_string()), "{node}");
        let pid = node["pid"].as_u64().and_then(|pid| u32::try_from(pid).ok()).expect("a pid");
        assert!(local.processes().contains(&pid), "{node}");
    }
    assert_eq!(local.processes().len(), 3);
    assert!(local.succeeds("cluster status").starts_with("HEALTHY  local: 3 of 3 nodes, epoch 1, "));
}

#[test]
fn the_second_up_does_nothing() {
    let local = LocalTestCluster::started();
    let pids = local.pids();
    let again = local.json(0, "cluster up");
    assert_eq!(again["changed"], false, "{again}");
    assert_eq!(local.pids(), pids);
    assert_eq!(local.json(0, "cluster plan")["changes"], false);
    assert_eq!(local.json(0, "cluster up --dry-run")["changes"], false);
    assert!(local.succeeds("cluster up").starts_with("Cluster local was up already, nothing to do: "));
    let listed = local.json(0, "cluster list");
    assert_eq!((&listed[0]["running"], &listed[0]["nodes"]), (&3.into(), &3.into()), "{listed}");
}

#[test]
fn up_restarts_only_the_killed_node() {
    let local = LocalTestCluster::started();
    write_keys(&local);
    let before = local.pids();
    local.kill([&before["b1"]]);
    let status = local.json(10, "cluster status");
    assert_eq!((status["verdict"].as_str(), status["nodes"][1]["state"].as_str()), (Some("degraded"), Some("dead")));
    let reported = local.exits(10, "cluster status");
    assert!(
        reported.starts_with("DEGRADED  local: b1 is down (") && reported.contains("reads and writes continue"),
        "{reported}"
    );
    check_keys(&local);
    let plan = local.exits(10, "cluster plan");
    assert!(plan.starts_with("CHANGES  local: 1 to start"), "{plan}");
    let log = local.dir().join("b1/log");
    let file = std::fs::OpenOptions::new().append(true).open(&log).expect("its log");
    file.set_len(kvnode_runtime::log_file::MAX_LOG_BYTES).expect("as long as it may be");
    assert_eq!(local.json(0, "cluster up")["changed"], true);
    let older = kvnode_runtime::log_file::rotated_path(&log);
    assert!(older.is_file(), "kvctl asks its nodes to keep their logs bounded");
    let after = local.pids();
    assert_eq!((after["a1"], after["c1"]), (before["a1"], before["c1"]));
    assert_ne!(after["b1"], before["b1"]);
    local.exits(0, "cluster status");
    check_keys(&local);
}

#[test]
fn up_recovers_all_keys_after_all_nodes_are_killed() {
    let local = LocalTestCluster::started();
    write_keys(&local);
    local.kill(local.pids().values());
    let status = local.json(10, "cluster status");
    assert_eq!(status["verdict"], "unavailable", "{status}");
    local.succeeds("cluster up");
    assert_eq!(local.processes().len(), 3);
    local.exits(0, "cluster status");
    check_keys(&local);
}

#[test]
fn down_keeps_data_without_delete_data_flag() {
    let local = LocalTestCluster::started();
    write_keys(&local);
    assert!(local.succeeds("cluster down").starts_with("Cluster local is stopped (3 nodes); its data is kept"));
    assert_eq!(local.processes(), Vec::<u32>::new());
    assert_eq!(local.json(10, "cluster status")["verdict"], "stopped");
    assert!(local.succeeds("cluster down").starts_with("Cluster local was not running"));
    local.succeeds("cluster up");
    check_keys(&local);
    let document = local.json(0, "cluster down --delete-data --yes");
    assert_eq!((document["stopped"].as_array().map(Vec::len), &document["data_deleted"]), (Some(3), &true.into()));
    assert_eq!((local.processes(), local.dir().exists()), (Vec::new(), false));
    assert!(local.exits(2, "context show").contains("create a cluster: kvctl cluster up"));
}

#[test]
fn deleting_data_needs_consent() {
    let local = LocalTestCluster::started();
    let (pids, tree) = (local.pids(), local.state_files());
    let reported = local.exits(13, "cluster down --delete-data");
    assert!(reported.contains("nothing was changed") && reported.contains("add --yes"), "{reported}");
    let reported = local.exits(10, "cluster down --delete-data --dry-run");
    assert!(reported.contains(&format!("would stop a1 (pid {})", pids["a1"])), "{reported}");
    assert_eq!(local.pids(), pids);
    assert_eq!(local.state_files(), tree);
}

#[test]
fn each_of_six_nodes_serves_every_key() {
    let local = LocalTestCluster::new();
    let up = local.json(0, &format!("{} --nodes-per-zone 2", local.first_up()));
    assert_eq!(up["nodes"].as_array().map(Vec::len), Some(6), "{up}");
    let nodes = ["a1", "a2", "b1", "b2", "c1", "c2"];
    let contexts = nodes.map(|node| local.context_to(node, None));
    for (node, context) in nodes.iter().zip(&contexts) {
        local.succeeds(&format!("-q --context {context} kv put through/{node} {node}"));
    }
    // Three of the six nodes hold each key, so half of these requests are forwarded.
    for context in &contexts {
        for node in nodes {
            assert_eq!(local.succeeds(&format!("--context {context} kv get through/{node}")), node);
        }
    }
    local.succeeds("cluster down");
    assert_eq!(local.processes(), Vec::<u32>::new());
}

#[test]
fn latencies_are_read_from_the_metrics_of_a_real_node() {
    let local = LocalTestCluster::new();
    local.succeeds(&local.first_up());
    let (endpoints, ca_pem, token) = local.credentials();
    local.succeeds(&format!("--endpoint {} kv put key value", endpoints[0]));
    let client =
        kvclient::Client::new(&kvclient::Config::new(endpoints[..1].to_vec(), ca_pem, Some(token))).expect("a client");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let metrics = runtime.block_on(client.metrics()).expect("metrics");
    // Turns the successful put into a failure, in the node's own format.
    let latencies = kvctl::nodes::metrics::parse_latencies(&metrics.replace("code=\"2", "code=\"5"));
    assert!(latencies.failed > 0 && latencies.buckets.len() > 1, "{metrics}");
    assert!(latencies.buckets.last().is_some_and(|(bound, count)| bound.is_infinite() && *count > 0), "{metrics}");
}
