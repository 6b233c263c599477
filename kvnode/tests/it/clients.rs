//! Runs common HTTP clients as processes against a node: PUT, GET, HEAD, DELETE and error responses.
//!
//! A client in `kvnode/tests/clients` reads one line per request, `METHOD PATH BODY_FILE RESPONSE_FILE`, where `-`
//! means no body. It writes the response body to the file and prints `STATUS PROTOCOL ETAG`. `KV_URL`, `KV_CA` and
//! `KV_TOKEN` give the endpoint and credentials.

mod manual;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use kvnode::api::tokens::Role;

use super::cluster::ProcessCluster;

/// Above the value size limit. The node must drain such a body, or the client never sees the error.
const TOO_LARGE: usize = 8 << 20;

/// A key encoded as browsers and libraries do. Decoded, it has a space, a plus and a non-ASCII character.
const KEY: &str = "caf%C3%A9/a%20b+c";
const TEXT: &str = "café/a b+c";

/// A client's command line, and the HTTP version that it must use.
pub(crate) struct ExternalClient {
    command: Vec<String>,
    protocol: &'static str,
}

impl ExternalClient {
    fn new(program: &str, arguments: &[&str], protocol: &'static str) -> Self {
        let command = [program].iter().chain(arguments).map(|&word| word.to_owned()).collect();
        Self { command, protocol }
    }
}

fn client_sources_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients")
}

/// Runs `.ci/clients.sh` and returns the directory that it prepares, or `None` if tools are missing.
fn prepare_client_dir(part: &str) -> Option<PathBuf> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.ci/clients.sh");
    let made = Command::new("sh").arg(script).arg(part).stderr(Stdio::inherit()).output().expect("a shell");
    assert!(made.status.success(), "{} {part}", String::from_utf8_lossy(&made.stdout));
    let dir = String::from_utf8(made.stdout).expect("a path");
    if dir.trim().is_empty() {
        testkit::skip(&format!("HTTP clients are missing; `sh .ci/clients.sh {part}` prints why"));
        return None;
    }
    Some(PathBuf::from(dir.trim()))
}

fn client_source_path(name: &str) -> String {
    client_sources_dir().join(name).display().to_string()
}

/// Returns curl with HTTP/1.1 and with HTTP/2.
pub(crate) fn curl_clients() -> [ExternalClient; 2] {
    let script = client_source_path("curl.sh");
    [ExternalClient::new("sh", &[&script, "--http1.1"], "1.1"), ExternalClient::new("sh", &[&script, "--http2"], "2")]
}

/// A run of one external HTTP client against one address.
struct ClientRun<'a> {
    cluster: &'a ProcessCluster,
    kind: &'a ExternalClient,
    url: &'a str,
    dir: PathBuf,
}

#[derive(Debug)]
struct ClientResponse {
    status: String,
    etag: String,
    body: Vec<u8>,
}

impl ClientRun<'_> {
    /// Sends the requests in sequence from one client process.
    fn send(&self, requests: &[(&str, &str, Option<&[u8]>)]) -> Vec<ClientResponse> {
        let file = |name: String| self.dir.join(name);
        let mut lines = String::new();
        for (index, (method, path, body)) in requests.iter().enumerate() {
            let sent = body.map(|body| {
                std::fs::write(file(format!("{index}.sent")), body).expect("written");
                file(format!("{index}.sent")).display().to_string()
            });
            let response = file(format!("{index}.got"));
            std::fs::write(&response, b"").expect("written");
            lines += &format!("{method} {path} {} {}\n", sent.as_deref().unwrap_or("-"), response.display());
        }
        let printed = self.run(&lines);
        let reported: Vec<Vec<&str>> = printed.lines().map(|line| line.split(' ').collect()).collect();
        assert_eq!(reported.len(), requests.len(), "{:?}: {printed}", self.kind.command);
        let read = |(index, reported): (usize, Vec<&str>)| {
            assert_eq!(reported[1], self.kind.protocol, "{:?}: {printed}", self.kind.command);
            let body = std::fs::read(file(format!("{index}.got"))).expect("read");
            ClientResponse { status: reported[0].to_owned(), etag: reported[2].to_owned(), body }
        };
        reported.into_iter().enumerate().map(read).collect()
    }

    fn run(&self, lines: &str) -> String {
        let [program, arguments @ ..] = self.kind.command.as_slice() else { unreachable!("a program") };
        let ca_file = self.cluster.directory().join("ca.pem");
        let mut child = Command::new(program)
            .args(arguments)
            .env("KV_URL", self.url)
            .env("KV_CA", &ca_file)
            .env("KV_TOKEN", self.cluster.token(Role::Write))
            .env("NODE_EXTRA_CA_CERTS", &ca_file)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("{program}: {error}"));
        child.stdin.take().expect("a pipe").write_all(lines.as_bytes()).expect("a few lines fit");
        let output = child.wait_with_output().expect("it ends");
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{:?}: {printed}", self.kind.command);
        printed
    }
}

/// Runs the full request sequence with one client against a node or a load balancer.
pub(crate) fn check(cluster: &ProcessCluster, kind: &ExternalClient, url: &str) {
    let dir = tempfile::tempdir().expect("a folder");
    let visit = ClientRun { cluster, kind, url, dir: dir.path().to_owned() };
    let (key, large, too_large) = (format!("/v1/kv/{KEY}"), vec![7; 1 << 20], vec![7; TOO_LARGE]);
    let batch = format!(r#"{{"operations":[{{"op":"get","key":"{KEY}"}},{{"op":"put","key":"b","value":"dw=="}}]}}"#);
    let responses = visit.send(&[
        ("PUT", &key, Some(b"\0value\xff")),
        ("GET", &key, None),
        ("HEAD", &key, None),
        ("GET", "/v1/kv?prefix=caf%C3%A9/a", None),
        ("POST", "/v1/batch", Some(batch.as_bytes())),
        ("PUT", &key, Some(&too_large)),
        ("PUT", &key, Some(&large)),
        ("GET", &key, None),
        ("DELETE", &key, None),
        ("HEAD", &key, None),
        ("GET", &key, None),
    ]);
    let name = &kind.command;
    let statuses: Vec<&str> = responses.iter().map(|response| response.status.as_str()).collect();
    let expected = ["201", "200", "200", "200", "200", "413", "204", "200", "204", "404", "404"];
    assert_eq!(statuses, expected, "{name:?}");
    let text = |index: usize| String::from_utf8_lossy(&responses[index].body);
    assert_eq!(responses[1].body, b"\0value\xff", "{name:?}");
    assert_eq!(responses[2].body, b"", "{name:?}");
    let etag = &responses[0].etag;
    assert!(
        etag.starts_with('"') && [1, 2].iter().all(|read| responses[*read].etag == *etag),
        "{name:?} {responses:?}"
    );
    let listed: serde_json::Value = serde_json::from_slice(&responses[3].body).expect("JSON");
    assert_eq!(listed["items"][0]["text"], TEXT, "{name:?}");
    assert!(text(4).contains("AHZhbHVl/w=="), "{name:?}: {}", text(4));
    assert!(text(5).contains("at most 1048576 bytes are accepted"), "{name:?}: {}", text(5));
    assert!(responses[7].body == large, "{name:?}");
    assert!(text(10).contains("key-absent"), "{name:?}: {}", text(10));
}

/// Starts a single node and checks each client against it.
async fn check_clients(kinds: &[ExternalClient]) {
    let mut cluster = ProcessCluster::prepare(1).await;
    cluster.start_all();
    cluster.bootstrap().await;
    cluster.await_ready().await;
    let url = format!("https://{}", cluster.nodes[0].address(8080));
    for kind in kinds {
        check(&cluster, kind, &url);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_works_with_curl_requests_and_httpx() {
    if !testkit::requires("curl") {
        return;
    }
    let mut kinds = Vec::from(curl_clients());
    if let Some(made) = prepare_client_dir("python") {
        let python = made.join("venv/bin/python").display().to_string();
        kinds.push(ExternalClient::new(&python, &[&client_source_path("with_requests.py")], "1.1"));
        kinds.push(ExternalClient::new(&python, &[&client_source_path("with_httpx.py"), "1"], "1.1"));
        kinds.push(ExternalClient::new(&python, &[&client_source_path("with_httpx.py"), "2"], "2"));
    }
    check_clients(&kinds).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: clients"]
async fn api_works_with_nodejs_java_and_generated_clients() {
    let Some(made) = prepare_client_dir("all") else { return };
    let file = |name: &str| made.join(name).display().to_string();
    check_clients(&[
        ExternalClient::new("node", &[&client_source_path("with_fetch.mjs")], "1.1"),
        ExternalClient::new("java", &[&client_source_path("WithJava.java"), "HTTP_1_1"], "1.1"),
        ExternalClient::new("java", &[&client_source_path("WithJava.java"), "HTTP_2"], "2"),
        ExternalClient::new("java", &[&client_source_path("WithJava.java"), "HTTP_1_1", "ask"], "1.1"),
        ExternalClient::new("java", &[&client_source_path("WithJava.java"), "HTTP_2", "ask"], "2"),
        ExternalClient::new(&file("venv/bin/python"), &[&client_source_path("generated.py")], "1.1"),
        ExternalClient::new("node", &[&file("typescript/built/generated.js")], "1.1"),
    ])
    .await;
}

/// Runs all checks on all operations. `schemathesis.toml` and `schemathesis_hooks.py` add what the schema lacks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: clients"]
async fn schemathesis_finds_nothing() {
    let Some(made) = prepare_client_dir("all") else { return };
    let mut cluster = ProcessCluster::prepare(1).await;
    cluster.start_all();
    cluster.bootstrap().await;
    cluster.await_ready().await;
    let description = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/openapi.json");
    let run = Command::new(made.join("venv/bin/schemathesis"))
        .args(["--config-file", &client_source_path("schemathesis.toml"), "run"])
        .arg(description)
        .args(["--url", &format!("https://{}", cluster.nodes[0].address(8080)), "--checks", "all"])
        .args(["--continue-on-failure", "--max-time", "90", "--tls-verify"])
        .arg(cluster.directory().join("ca.pem"))
        .env("KV_TOKEN", cluster.token(Role::Admin))
        .env("PYTHONPATH", client_sources_dir())
        .env("PYTHONDONTWRITEBYTECODE", "1")
        // Schemathesis stores its examples in the working directory.
        .current_dir(&made)
        .output()
        .expect("schemathesis");
    assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stdout));
}
