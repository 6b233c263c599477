//! `kvctl dashboard` gives read-only access to the cluster, and only to a browser that followed its link.
//!
//! Requests are written to a raw socket, so that invalid ones can be sent too. `page` uses a real browser.

mod page;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use testkit::wait::eventually;

use crate::cluster::health::on_a_terminal;
use crate::cluster::local::LocalTestCluster;

/// Longer than the two seconds for which kvctl waits for nodes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A running `kvctl dashboard` process.
struct DashboardProcess {
    child: Child,
    /// The single-use login link.
    link: String,
}

impl DashboardProcess {
    fn start(local: &LocalTestCluster) -> Self {
        Self::start_with(local, "")
    }

    fn start_with(local: &LocalTestCluster, arguments: &str) -> Self {
        Self::of(&mut local.command(format!("dashboard -o json {arguments}").trim_end()))
    }

    /// Starts a `dashboard -o json`.
    fn of(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("kvctl runs");
        let mut line = String::new();
        BufReader::new(child.stdout.take().expect("piped")).read_line(&mut line).expect("it tells its address");
        let reported: Value = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
        assert!(reported["cluster"].is_string(), "{reported}");
        Self { child, link: reported["url"].as_str().expect("an address").to_owned() }
    }

    /// Returns the dashboard's base URL, `http://127.0.0.1:PORT`.
    fn address(&self) -> &str {
        self.link.split_once("/?").expect("a link with a secret").0
    }

    /// Sends a request and returns the status and the raw response.
    fn request(&self, line: &str, headers: &[&str]) -> (u16, String) {
        let host = self.address().trim_start_matches("http://");
        let mut stream = TcpStream::connect(host).expect("it listens");
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("a socket");
        let own = format!("host: {host}");
        let named = headers.iter().any(|header| header.starts_with("host:"));
        let headers = headers.iter().copied().chain((!named).then_some(own.as_str())).collect::<Vec<_>>().join("\r\n");
        write!(stream, "{line} HTTP/1.1\r\n{headers}\r\nconnection: close\r\n\r\n").expect("sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("text");
        let status = response.split(' ').nth(1).and_then(|status| status.parse().ok());
        (status.unwrap_or_else(|| panic!("{line}: {response}")), response)
    }

    /// Follows the link and returns the cookie header for later requests.
    fn log_in(&self) -> String {
        let (status, response) = self.request(&format!("GET {}", &self.link[self.address().len()..]), &[]);
        assert_eq!(status, 200, "{response}");
        let cookie = response.lines().find_map(|line| line.strip_prefix("set-cookie: ")).expect("a cookie");
        assert!(cookie.ends_with("; Path=/; HttpOnly; SameSite=Strict"), "{cookie}");
        format!("cookie: {}", cookie.split(';').next().expect("a pair"))
    }
}

impl Drop for DashboardProcess {
    fn drop(&mut self) {
        // It may have ended already.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

#[test]
fn dashboard_requires_cookie_and_proxies_only_status_reads() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put a/b value");
    let mut dashboard = DashboardProcess::start(&local);
    assert_eq!(dashboard.request("GET /ui/", &[]).0, 403, "without the cookie");
    let cookie = dashboard.log_in();
    let get = |path: &str| dashboard.request(&format!("GET {path}"), &[&cookie]);
    let json = |path: &str| -> Value {
        let (status, response) = get(path);
        assert_eq!(status, 200, "{path}: {response}");
        let body = response.split_once("\r\n\r\n").expect("a body").1;
        serde_json::from_str(body).unwrap_or_else(|error| panic!("{path}: {error}: {response}"))
    };
    let answering = || {
        let observations = json("/looks.json")["looks"].as_array().expect("looks").clone();
        observations
            .iter()
            .filter(|observation| observation["cluster"].is_object() && observation["metrics"].is_string())
            .count()
    };

    let page = get("/ui/").1;
    assert!(page.contains("data-server=\"kvctl\"") && page.contains("content-security-policy: default-src 'none'; "));
    assert_eq!((get("/ui/app.js").0, answering()), (200, 3));
    assert_eq!(json("/v1/ring")["partitions"], 256);
    assert_eq!(json("/v1/kv/a%2Fb?explain=true")["replicas"].as_array().map(Vec::len), Some(3));

    for path in ["/v1/kv/a/b", "/v1/kv", "/v1/admin/drain", "/metrics", "/ui/other"] {
        assert_eq!(get(path).0, 404, "{path}");
    }
    assert_eq!(dashboard.request("POST /v1/admin/drain", &[&cookie, "content-length: 0"]).0, 405);
    assert_eq!(dashboard.request("GET /v1/ring", &[&cookie, "host: example.org"]).0, 421);

    local.succeeds("cluster up --zones 4");
    assert_eq!(json("/loads.json")["loads"].as_array().map(Vec::len), Some(4), "a node that joined later");
    assert_eq!(json("/looks.json")["health"]["verdict"], "healthy");

    local.kill([&local.pids()["a1"]]);
    assert_eq!((answering(), json("/v1/ring")["replicas"].as_u64()), (3, Some(3)), "another node reports the ring");

    // A variable chose the state directory, and the terminal into which the advice is pasted may lack it.
    let pasted = format!("kvctl --state-dir {} node start a1", local.path("state").display());
    eventually("the advice is that of the status", || {
        let conditions =
            [json("/looks.json")["health"]["conditions"].take(), local.json(10, "cluster status")["conditions"].take()];
        conditions.map(|mut all| all[0]["advice"]["commands"][0].take()) == [pasted.as_str(), "kvctl node start a1"]
    });

    let pid = Pid::from_raw(i32::try_from(dashboard.child.id()).expect("a pid"));
    kill(pid, Signal::SIGINT).expect("it runs");
    let mut ended = None;
    eventually("Ctrl-C ends it", || {
        ended = dashboard.child.try_wait().expect("a child of this test");
        ended.is_some()
    });
    assert_eq!(ended.and_then(|status| status.code()), Some(0));
}

#[test]
fn top_shows_request_rate_and_health() {
    let local = LocalTestCluster::started();
    let mut top =
        local.command("top -n 20 --interval 200ms -o jsonl").stdout(Stdio::piped()).spawn().expect("kvctl runs");
    let observations = BufReader::new(top.stdout.take().expect("piped")).lines();
    let mut observations =
        observations.map(|line| serde_json::from_str::<Value>(&line.expect("text")).expect("a document"));
    assert_eq!(observations.next().expect("a look")["requests_per_second"], 0.0, "nobody asks for a key yet");
    local.succeeds("-q kv put a/b value");
    let busy = observations.find(|observation| observation["requests_per_second"].as_f64() > Some(0.0));
    let busy = busy.expect("a look that saw the request");
    assert_eq!((&busy["verdict"], &busy["failed_per_second"]), (&"healthy".into(), &0.0.into()));
    let has_traffic = |node: &Value| node["requests_per_second"].as_f64() > Some(0.0);
    assert_eq!(busy["nodes"].as_array().expect("nodes").iter().filter(|node| has_traffic(node)).count(), 1, "{busy}");
    // `top` exits after its last sample, or when its output is closed.
    top.wait().expect("a child of this test");

    local.kill([&local.pids()["a1"]]);
    let (mut reported, seen) = (String::new(), ["DEGRADED", "operations/s, 0 failed/s", "a1", "█", "epoch 1: "]);
    eventually("the verdict is that of the status", || {
        reported = local.succeeds("top -n 1 --interval 100ms");
        seen.iter().all(|part| reported.contains(part))
    });
    assert_eq!(reported.lines().find(|line| line.chars().count() > 80), None);
    assert_eq!(on_a_terminal(&local.command("top"), "xq\n"), Some(0), "q ends it");
}
