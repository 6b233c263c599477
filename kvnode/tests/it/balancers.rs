//! The configurations of `docs/operations/load-balancers`, run by haproxy and nginx in front of nodes that are
//! briefly paused, and then restarted one after another. Only their addresses and file paths are changed.
//!
//! No request may fail, curl must behave as it does against a node, and a watcher must see every final value.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::Method;
use kvclient::ListQuery;
use kvnode::runtime::clock;
use kvnode::runtime::tasks::Tasks;
use parking_lot::Mutex;

use super::clients::{check, curl_clients};
use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually, next_address};
use super::keep_alive::KeepAliveClient;
use super::roll::{await_in_sync, restart};
use super::watch::mirror_with_endpoints;
use super::workload::StopFlag;

const CLIENTS: usize = 16;
const PAUSE: Duration = Duration::from_millis(20);
const STALL: Duration = Duration::from_millis(1800);

/// A load balancer process that is killed on drop.
struct BalancerProcess {
    child: Child,
    address: SocketAddr,
}

impl Drop for BalancerProcess {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Writes a documented configuration with this cluster's addresses and files, and returns its path.
fn write_balancer_config(cluster: &ProcessCluster, name: &str, dir: &Path, address: SocketAddr) -> PathBuf {
    let documents = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operations/load-balancers");
    let mut text = std::fs::read_to_string(documents.join(name)).expect("a configuration");
    let mut replace = |from: &str, to: &str| {
        assert!(text.contains(from), "{name} has no {from}");
        text = text.replace(from, to);
    };
    for (node, documented) in cluster.nodes.iter().zip(["10.0.1.11:8080", "10.0.2.11:8080", "10.0.3.11:8080"]) {
        replace(documented, &node.address(8080));
    }
    replace("10.0.0.10:443", &address.to_string());
    if name == "nginx.conf" {
        replace("/etc/nginx", &dir.display().to_string());
        let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let places = kinds.map(|kind| format!("    {kind}_temp_path {}/{kind};\n", dir.display()));
        replace("http {\n", &format!("http {{\n{}", places.concat()));
    } else {
        replace("/etc/haproxy", &dir.display().to_string());
    }
    let path = dir.join(name);
    std::fs::write(&path, text).expect("written");
    path
}

fn start(cluster: &ProcessCluster, program: &str) -> BalancerProcess {
    let host: Ipv4Addr = next_address();
    let (dir, address) = (cluster.issue_certificate(program, host), SocketAddr::from((host, 8443)));
    let read = |name: &str| std::fs::read_to_string(dir.join(name)).expect("PEM");
    std::fs::write(dir.join("kvstore.pem"), read("cert.pem") + &read("key.pem")).expect("written");
    std::fs::write(dir.join("kvstore.key"), read("key.pem")).expect("written");
    std::fs::write(dir.join("ca.pem"), cluster.ca_pem()).expect("written");
    let mut command = Command::new(program);
    if program == "nginx" {
        let more = format!("daemon off; master_process off; pid {}/pid; error_log stderr;", dir.display());
        command.arg("-p").arg(&dir).arg("-c").arg(write_balancer_config(cluster, "nginx.conf", &dir, address));
        command.args(["-g", &more]);
    } else {
        command.arg("-db").arg("-f").arg(write_balancer_config(cluster, "haproxy.cfg", &dir, address));
    }
    let log = std::fs::File::create(dir.join("log")).expect("a log");
    let again = log.try_clone().expect("a log");
    let child = command.stdin(Stdio::null()).stdout(log).stderr(again).spawn();
    let child = child.unwrap_or_else(|error| panic!("{program}: {error} (get it: apt install haproxy nginx)"));
    BalancerProcess { child, address }
}

/// Writes and reads the client's own key until stopped.
async fn run_client(mut client: KeepAliveClient, number: usize, stop: StopFlag, failures: Arc<Mutex<Vec<String>>>) {
    let path = format!("/v1/kv/balanced%2F{number}?timeout=30s");
    for round in 0_u64.. {
        if stop.is_set() {
            return;
        }
        let value = Bytes::from(round.to_string());
        let wrote = client.send(Method::PUT, &path, value.clone()).await;
        let read = client.send(Method::GET, &path, Bytes::new()).await;
        let failed = |what: String| failures.lock().push(format!("{number}, round {round}: {what}"));
        match wrote {
            Ok(response) if response.status.is_success() => {}
            Ok(response) => failed(format!("put {} {:?}", response.status, response.body)),
            Err(error) => failed(format!("put {error}")),
        }
        match read {
            Ok(response) if response.status == 200 && response.body == value => {}
            Ok(response) => failed(format!("get {} {:?}", response.status, response.body)),
            Err(error) => failed(format!("get {error}")),
        }
        clock::sleep(PAUSE).await;
    }
}

/// Pauses all nodes at once, as a busy machine does. The load balancer must keep them in service.
async fn stall_all_nodes(cluster: &mut ProcessCluster) {
    (0..cluster.nodes.len()).for_each(|index| cluster.pause(index));
    clock::sleep(STALL).await;
    (0..cluster.nodes.len()).for_each(|index| cluster.resume(index));
    await_in_sync(cluster).await;
}

async fn check_restarts_behind(program: &str) {
    let mut cluster = ProcessCluster::start().await;
    await_in_sync(&cluster).await;
    let balancer = start(&cluster, program);
    let url = format!("https://{}", balancer.address);
    eventually(&format!("{program} to answer"), WAIT_TIMEOUT, async || {
        let mut client = KeepAliveClient::behind(&cluster, balancer.address);
        match client.send(Method::GET, "/readyz", Bytes::new()).await {
            Ok(response) if response.status == 200 => Ok(()),
            other => Err(other.map_or_else(|error| error, |response| response.status.to_string())),
        }
    })
    .await;
    for kind in curl_clients() {
        check(&cluster, &kind, &url);
    }
    let (stop, tasks, failures) = (StopFlag::default(), Tasks::new(), Arc::new(Mutex::new(Vec::new())));
    for number in 0..CLIENTS {
        let client = KeepAliveClient::behind(&cluster, balancer.address);
        tasks.spawn_to_end("client", run_client(client, number, stop.clone(), Arc::clone(&failures)));
    }
    let (mut mirror, watched) =
        (mirror_with_endpoints(&cluster, vec![url], "balanced/"), tokio::sync::oneshot::channel());
    let end = stop.clone();
    tasks.spawn_to_end("watcher", async move {
        mirror.follow(&end).await;
        drop(watched.0.send(mirror));
    });

    stall_all_nodes(&mut cluster).await;
    for index in 0..cluster.nodes.len() {
        restart(&mut cluster, index).await;
        let failures = failures.lock().clone();
        assert!(failures.is_empty(), "{program}, {}: {failures:#?}", cluster.nodes[index].name);
    }
    stop.set();
    assert_eq!(tasks.shutdown(clock::monotonic_now() + WAIT_TIMEOUT).await, 0, "clients stop");
    assert_eq!(*failures.lock(), Vec::<String>::new(), "{program}");
    let query = ListQuery { prefix: b"balanced/".to_vec(), values: true, ..ListQuery::default() };
    let written = cluster.client(0).list(&query).await.expect("a page").items.into_iter();
    let text = |value: Option<String>| STANDARD.decode(value.expect("asked for")).expect("base64");
    let written = written.map(|item| (item.key, String::from_utf8(text(item.value)).expect("text")));
    watched.1.await.expect("it watched").await_map(written.collect()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: clients"]
async fn restarts_behind_haproxy_fail_no_request() {
    check_restarts_behind("haproxy").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: clients"]
async fn restarts_behind_nginx_fail_no_request() {
    check_restarts_behind("nginx").await;
}
