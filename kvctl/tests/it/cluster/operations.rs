//! Tokens, certificates, views, logs and the benchmark on a running cluster, as an operator calls them.
//!
//! The API's tests cover the details. These check that each command reaches the cluster and prints the key facts.

use std::fs;
use std::process::Stdio;

use testkit::wait::eventually;

use super::local::LocalTestCluster;

const NODES: [&str; 3] = ["a1", "b1", "c1"];

#[test]
fn tokens_take_effect_on_running_nodes() {
    let local = LocalTestCluster::started();
    let pids = local.pids();
    let [guest, clerk, shop] = ["guest.token", "clerk.token", "shop.token"].map(|name| local.path(name));
    local.succeeds("-q kv put open book");
    fs::write(&guest, local.succeeds("-q token create guest")).expect("written");
    fs::write(&clerk, local.succeeds("-q token create clerk --role write")).expect("written");
    fs::write(&shop, local.succeeds("-q token create shop --role write --prefix shop/")).expect("written");
    assert!(
        local
            .exits(2, "token create boss --role admin --prefix a")
            .contains("--prefix works only with the roles read and write")
    );
    let listed = local.json(0, "token list");
    assert_eq!(listed.as_array().and_then(|rows| rows.last()?["prefix"].as_str()), Some("shop/"), "{listed}");
    let listed = listed.to_string();
    let secret = fs::read_to_string(&guest).expect("readable");
    assert!(listed.contains("guest") && !listed.contains(secret.trim()), "{listed}");
    assert!(local.exits(2, "token create guest").contains("a token named guest already exists"));
    for node in NODES {
        let context = local.context_to(node, Some(&guest));
        let get = format!("--context {context} kv get open");
        eventually(&format!("{node} knows the guest"), || local.run(&get).exit == 0);
        local.exits(15, &format!("--context {context} kv put open letter"));
        let context = local.context_to(node, Some(&clerk));
        local.exits(0, &format!("--context {context} kv put by-{node} clerk"));
    }
    let context = local.context_to("a1", Some(&shop));
    local.exits(0, &format!("--context {context} kv put shop/book one"));
    local.exits(15, &format!("--context {context} kv put shelf one"));
    local.succeeds("-q token revoke shop");
    local.succeeds("-q token revoke guest");
    for node in NODES {
        let get = format!("--context {} kv get open", local.context_to(node, Some(&guest)));
        eventually(&format!("{node} knows the guest no more"), || local.run(&get).exit == 15);
        let clerks = local.context_to(node, Some(&clerk));
        local.exits(0, &format!("--context {clerks} kv get by-{node}"));
    }
    assert!(local.exits(13, "token revoke kvctl").contains("nothing was changed"));
    assert!(local.exits(2, "token revoke guest").contains("guest has no token"));
    assert_eq!(local.pids(), pids, "no node was restarted");
}

#[test]
#[ignore = "deep: commands"]
fn repair_compares_replicas_and_reports_down_node() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put open book");
    assert_eq!(local.succeeds("repair"), "a1 needed no repair\nb1 needed no repair\nc1 needed no repair\n");
    local.kill([&local.pids()["c1"]]);
    assert!(local.exits(10, "repair").contains("c1 is down and could not be compared"));
    let document = local.json(10, "repair");
    assert_eq!((&document["complete"], document["nodes"].as_array().map(Vec::len)), (&false.into(), Some(2)));
}

#[test]
#[ignore = "deep: commands"]
fn certificates_are_renewed_under_load() {
    let local = LocalTestCluster::started();
    let shown = local.json(0, "certs show");
    let of: Vec<_> = shown.as_array().expect("rows").iter().filter_map(|row| row["of"].as_str()).collect();
    assert_eq!(of, ["the authority", "a1", "b1", "c1"]);
    assert!(shown.as_array().expect("rows").iter().all(|row| row["days_left"].as_i64() > Some(30)), "{shown}");
    let files = NODES.map(|node| local.dir().join(format!("certs/{node}.pem")));
    let before = files.clone().map(|file| fs::read(file).expect("readable"));
    let pids = local.pids();
    let mut load = local.command("-q bench -o json --fail-on-errors -c 4 --keys 50 --warmup 0s --duration 2s");
    let load = load.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("kvctl runs");
    for _ in 0..3 {
        let reported = local.exits(0, "certs renew");
        assert!(reported.contains("reloading certificates on a1, b1, c1"), "{reported}");
    }
    let load = load.wait_with_output().expect("it ends");
    assert!(load.status.success(), "{}", String::from_utf8_lossy(&load.stdout));
    for (file, before) in files.iter().zip(&before) {
        assert!(fs::read(file).expect("readable") != *before, "{}", file.display());
    }
    // A restarted node has only the new certificate, and must connect to peers that reloaded theirs.
    local.kill([&pids["c1"]]);
    local.succeeds("cluster up");
    for node in NODES {
        local.exits(0, &format!("--context {} kv put renewed {node}", local.context_to(node, None)));
    }
    assert!(local.exits(0, "certs renew --node a1").contains("renewed a1"));
    assert!(local.exits(2, "certs renew --node z9").contains("there is no node z9"));
}

#[test]
fn inspection_commands_print_key_facts() {
    let local = LocalTestCluster::started();
    for (line, expected) in [
        ("ring show", "epoch 1, 256 partitions × 3 replicas"),
        ("ring show --partitions", "partition  replicas  status"),
        ("node list", "127.0.3.1"),
        ("cluster list", "3 of 3 running"),
        ("context list", "local"),
        ("certs show", "the authority"),
        ("token list", "admin"),
        ("doctor", "certificates"),
    ] {
        let reported = local.exits(0, line);
        assert!(reported.contains(expected), "kvctl {line}: {reported}");
    }
    let ring = local.json(0, "ring show");
    assert_eq!(ring["partitions"]["partitions"].as_array().map(Vec::len), Some(256));
    assert_eq!(local.json(0, "node list").as_array().map(Vec::len), Some(3));
    let typed = local.command("__complete -- logs --node").arg("").output().expect("kvctl runs");
    assert_eq!(String::from_utf8_lossy(&typed.stdout), "a1\nb1\nc1\n", "what a shell offers");
    assert!(local.exits(0, "kv delete nosuch").contains("nosuch did not exist"));
    local.succeeds("cluster down");
    // Exit 1 of `kv get` would mean that the key does not exist.
    for (line, exit) in [("ring show", 1), ("node list", 1), ("kv get x", 11)] {
        let reported = local.exits(exit, line);
        assert!(
            reported.starts_with("error: ") && reported.contains("kvctl cluster status"),
            "kvctl {line}: {reported}"
        );
    }
}

#[test]
fn logs_filter_by_node_and_survive_down() {
    let local = LocalTestCluster::started();
    let all = local.succeeds("logs");
    assert!(NODES.iter().all(|node| all.lines().any(|line| line.contains(&format!(" {node} ")))), "{all}");
    let one = local.succeeds("logs --node b1");
    assert!(!one.is_empty() && one.lines().all(|line| line.contains(" b1 ")), "{one}");
    for line in local.succeeds("logs -o jsonl").lines() {
        assert!(serde_json::from_str::<serde_json::Value>(line).is_ok(), "{line}");
    }
    local.exits(2, "logs --node z9");
    local.succeeds("cluster down");
    assert!(local.succeeds("logs").len() > all.len(), "stopping was logged too");
}

#[test]
#[ignore = "deep: commands"]
fn bench_reports_consistent_results_and_removes_its_keys() {
    let local = LocalTestCluster::started();
    let users_keys = ["bench/00000001", "bench/watched/1"];
    users_keys.iter().for_each(|key| drop(local.succeeds(&format!("-q kv put {key} mine"))));
    let document = local.json(0, "bench --fail-on-errors --duration 1s --warmup 0s -c 2 --keys 100 --keep-keys");
    let run = &document["runs"][0];
    let number_at = |pointer: &str| run.pointer(pointer).and_then(serde_json::Value::as_f64).unwrap_or(-1.0);
    assert_eq!((document["keys"].as_u64(), run["errors"].as_u64()), (Some(100), Some(0)), "{document}");
    assert!(number_at("/operations") > 0.0, "{run}");
    assert!((number_at("/operations") - number_at("/operations_per_second")).abs() < 1.0, "one second: {run}");
    assert!((number_at("/puts/count") + number_at("/gets/count") - number_at("/operations")).abs() < 0.5, "{run}");
    for kind in ["puts", "gets"] {
        let latencies = ["p50", "p90", "p99", "p999", "max"].map(|name| number_at(&format!("/{kind}/{name}")));
        assert!(latencies[0] > 0.0 && latencies.is_sorted() && latencies[4] < 1e6 * 30.0, "{run}");
    }
    assert_eq!(run["server"]["nodes"].as_array().map(Vec::len), Some(3), "{run}");
    assert!(
        number_at("/server/micros_per_operation") > 0.0 && number_at("/client_micros_per_operation") > 0.0,
        "{run}"
    );
    assert_eq!(local.succeeds("kv list bench/").lines().count(), 102);
    local.succeeds("bench --fail-on-errors --duration 1s --warmup 0s -c 2 --keys 100");
    local.succeeds("bench --watchers 1 --duration 1s --warmup 0s");
    assert_eq!(local.succeeds("kv list bench/").lines().count(), 2, "it removes its keys");
    assert_eq!(users_keys.map(|key| local.succeeds(&format!("kv get {key}"))), ["mine"; 2]);
}

#[test]
fn bench_counts_errors_and_fails_only_with_fail_on_errors() {
    let local = LocalTestCluster::started();
    let missing = "bench --no-fill --prefix missing/ --mix get --duration 1s --warmup 0s -c 1 --keys 10";
    for (options, exit) in [("", 0), (" --fail-on-errors", 1)] {
        let document = local.json(exit, &format!("{missing}{options}"));
        let run = &document["runs"][0];
        assert!(run["errors"].as_u64() > Some(0) && run["operations"] == 0, "{document}");
    }
    for line in ["bench -c 0", "bench --duration 0s", "bench --keys 0", "bench --mix some", "bench --prefix a?b"] {
        local.exits(2, line);
    }
}
