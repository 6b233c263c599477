//! `kvctl monitoring` and the role `metrics`, on a running cluster.
//!
//! The first test scrapes the nodes with curl. The deep test runs Debian's Prometheus on the generated files and evaluates
//! every dashboard query.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use kvnode_runtime::clock;
use serde_json::Value;
use testkit::wait::eventually;

use super::local::LocalTestCluster;

/// A rate needs two scrapes, and Prometheus takes a few seconds to discover its targets.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(90);

/// Runs `kvctl monitoring`, creates the token that it suggests, and returns the output directory.
fn generate_monitoring_config(local: &LocalTestCluster) -> PathBuf {
    let dir = local.path("watch");
    let line = format!("monitoring {}", dir.display());
    assert!(local.exits(0, &line).contains("token create prometheus --role metrics"));
    let token = local.succeeds("-q token create prometheus --role metrics");
    std::fs::write(dir.join("kvstore-token"), token).expect("written");
    assert!(!local.exits(0, &line).contains("token create"), "the token stays");
    dir
}

fn read(dir: &Path, name: &str) -> String {
    std::fs::read_to_string(dir.join(name)).expect("it was written")
}

/// Returns the dashboard queries that need no node exporter.
fn dashboard_queries(dir: &Path) -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&read(dir, "kvstore-dashboard.json")).expect("a document");
    let panels = dashboard["panels"].as_array().expect("panels").iter();
    let queries = panels.map(|panel| panel["targets"][0]["expr"].as_str().expect("a query"));
    queries
        .filter(|query| !query.contains("job=\"host\""))
        .map(|query| query.replace("$__rate_interval", "1m"))
        .collect()
}

fn curl(arguments: &[&str]) -> String {
    let output = Command::new("curl").args(["--silent", "--noproxy", "*"]).args(arguments).output();
    String::from_utf8_lossy(&output.expect("curl starts").stdout).into_owned()
}

#[test]
fn generated_config_can_scrape_metrics_but_not_read_keys() {
    if !testkit::requires("curl") {
        return;
    }
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put open book");
    let dir = generate_monitoring_config(&local);
    let configuration = read(&dir, "kvstore.yml");
    let targets = configuration.lines().filter_map(|line| line.split_once("targets: [\"")?.1.split('"').next());
    let ca = dir.join("kvstore-ca.pem").display().to_string();
    let header = format!("Authorization: Bearer {}", read(&dir, "kvstore-token").trim());
    let get = |target: &str, path: &str| curl(&["--cacert", &ca, "-H", &header, &format!("https://{target}{path}")]);
    let mut metrics = Vec::new();
    for target in targets {
        eventually("the node knows the token", || get(target, "/metrics").contains("kvnode_ring_epoch"));
        assert!(get(target, "/v1/kv/open").contains("the token has the role metrics"));
        metrics.push(get(target, "/metrics"));
    }
    assert_eq!(metrics.len(), 3, "{configuration}");
    let (metrics, queries) = (metrics.concat(), dashboard_queries(&dir).join(" "));
    let words = queries.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    for name in words.filter(|word| word.starts_with("kvnode_")) {
        assert!(metrics.contains(&format!("\n{name}")), "no node reports {name}");
    }
}

/// A Prometheus process that is killed on drop.
struct Prometheus(Child);

impl Drop for Prometheus {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
#[ignore = "deep: clients"]
fn every_dashboard_query_returns_data_in_prometheus() {
    let local = LocalTestCluster::started();
    let dir = generate_monitoring_config(&local);
    let address = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("a port");
    let mut command = Command::new("prometheus");
    command.arg("--config.file").arg(dir.join("kvstore.yml")).arg("--storage.tsdb.path").arg(local.path("series"));
    command.arg(format!("--web.listen-address={address}")).stderr(Stdio::null());
    let _prometheus = Prometheus(command.spawn().expect("Prometheus starts (get it: apt install prometheus)"));
    let url = format!("http://{address}/api/v1/query");
    let has_result = |query: &String| {
        let response = curl(&["--get", "--data-urlencode", &format!("query={query}"), &url]);
        serde_json::from_str::<Value>(&response).is_ok_and(|response| response["data"]["result"][0].is_object())
    };
    let mut open = dashboard_queries(&dir);
    open.push(r#"sum(up{job="kvnode"}) == 3"#.to_owned());
    let deadline = clock::monotonic_now() + SCRAPE_TIMEOUT;
    while !open.is_empty() {
        assert!(clock::monotonic_now() < deadline, "no answer to {open:#?}");
        local.succeeds("-q kv put open book");
        clock::pause_thread(Duration::from_secs(2));
        open.retain(|query| !has_result(query));
    }
    assert!(curl(&[&format!("http://{address}/api/v1/rules")]).contains("KvstorePartitionsUnavailable"));
}
