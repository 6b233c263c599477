//! Tests counts, delimited listings and single-key watches against a real cluster, using curl.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use kvclient::PutOptions;
use kvnode::api::tokens::Role;
use kvnode::api::types::{CountDocument, DelimitedListDocument, ListItem};

use super::bulk::{fill, key, long_timeout_options};
use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};

fn curl(cluster: &ProcessCluster, query: &str) -> Command {
    let ca = cluster.directory().join("listing-ca.pem");
    std::fs::write(&ca, cluster.ca_pem()).expect("written");
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--no-buffer", "--max-time", "60", "--noproxy", "*", "--cacert"]).arg(ca);
    curl.arg("--header").arg(format!("Authorization: Bearer {}", cluster.token(Role::Read)));
    curl.arg(format!("https://{}/v1/kv?{query}", cluster.nodes[0].address(8080)));
    curl
}

fn get<T: serde::de::DeserializeOwned>(cluster: &ProcessCluster, query: &str) -> T {
    let body = curl(cluster, &format!("{query}&timeout=30s")).output().expect("curl runs").stdout;
    serde_json::from_slice(&body).unwrap_or_else(|_| panic!("{query}: {}", String::from_utf8_lossy(&body)))
}

/// Keys 0 to 1199 exist, except for 100 to 109 and 1100.
fn check_listings(cluster: &ProcessCluster) {
    let counted: CountDocument = get(cluster, "prefix=bulk-&count");
    assert_eq!((counted.count, counted.next), (1189, None));
    let page: DelimitedListDocument = get(cluster, "prefix=bulk-000001&delimiter=0&values&limit=10");
    let prefixes: Vec<&str> = page.prefixes.iter().map(|common| &*common.prefix).collect();
    assert_eq!(prefixes, [key(110)], "the keys under bulk-0000010 are all deleted");
    assert!(page.items.iter().map(|item| item.key.clone()).eq((111..120).map(key)));
    assert!(page.items.iter().all(|item| item.value.is_some()) && page.next.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn count_delimiter_and_single_key_watch_work() {
    if !testkit::requires("curl") {
        return;
    }
    let mut cluster = ProcessCluster::start().await;
    fill(&cluster, 1200, 16).await;
    let client = cluster.client_with_timeout(1, Role::Write, WAIT_TIMEOUT);
    for number in (100..110).chain([1100]) {
        client.delete(key(number).as_bytes(), long_timeout_options()).await.expect("deleted");
    }
    check_listings(&cluster);
    // Listings of new ranges make the node index all its keys.
    for prefix in 0..4 {
        assert_eq!(get::<CountDocument>(&cluster, &format!("prefix=other-{prefix}&count")).count, 0);
    }
    let is_ready =
        async || cluster.nodes[0].output().contains("key index is ready").then_some(()).ok_or_else(String::new);
    eventually("the key index", WAIT_TIMEOUT, is_ready).await;
    check_listings(&cluster);

    let options = PutOptions { options: long_timeout_options(), ..PutOptions::default() };
    let put = async |key: &str| client.put(key.as_bytes(), "v".into(), &options).await.expect("written").etag;
    put("leader-other").await;
    let first = put("leader").await;
    let mut watch = curl(&cluster, "watch&key=leader").stdout(Stdio::piped()).spawn().expect("curl runs");
    let lines = BufReader::new(watch.stdout.take().expect("piped")).lines().map_while(Result::ok);
    let mut events = lines.filter_map(|line| serde_json::from_str::<ListItem>(line.strip_prefix("data: ")?).ok());
    assert_eq!(events.next().map(|item| item.etag), Some(first));
    for _ in 0..3 {
        put("leader-other").await;
        let etag = put("leader").await;
        let seen = events.find(|item| item.key != "leader" || item.etag == etag);
        assert_eq!(seen.map(|item| item.key).as_deref(), Some("leader"));
    }
    watch.kill().and_then(|()| watch.wait()).expect("curl ends");

    cluster.kill(2);
    check_listings(&cluster);
}
