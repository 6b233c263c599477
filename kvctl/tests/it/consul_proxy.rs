//! `kvctl consul-proxy` on real nodes. The deep part `consul` runs real clients, and compares with a real Consul.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use testkit::wait::eventually;

use crate::cluster::background::BackgroundKvctl;
use crate::cluster::local::LocalTestCluster;

/// Shorter than the interval at which the proxy reads without an event of its watch.
const TIMEOUT: Duration = Duration::from_secs(20);

struct ConsulClient {
    address: String,
    token: String,
}

#[derive(Debug)]
struct Reply {
    status: u16,
    head: String,
    body: String,
}

impl ConsulClient {
    fn begin(&self, line: &str, body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.address).expect("it listens");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        let headers = format!("x-consul-token: {}\r\ncontent-length: {}\r\nconnection: close", self.token, body.len());
        stream.write_all(format!("{line} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes()).expect("sent");
        stream
    }

    fn send(&self, line: &str, body: &str) -> Reply {
        finish(self.begin(line, body))
    }

    fn index_of(&self, target: &str) -> String {
        let head = self.send(&format!("GET /v1/kv/{target}"), "").head;
        head.lines().find_map(|line| line.strip_prefix("X-Consul-Index: ")).expect("an index").to_owned()
    }

    /// Begins a query that blocks at the key's present index.
    fn block_on(&self, key: &str) -> TcpStream {
        let index = self.index_of(key);
        let query = self.begin(&format!("GET /v1/kv/{key}?raw&index={index}"), "");
        // The proxy accepts connections in order, so it has the query once this is answered.
        self.send(&format!("GET /v1/kv/{key}"), "");
        query
    }

    fn create_session(&self) -> String {
        let created = self.send("PUT /v1/session/create", r#"{"TTL": "60s", "LockDelay": "1ms"}"#);
        serde_json::from_str::<Value>(&created.body).expect("JSON")["ID"].as_str().expect("an id").to_owned()
    }
}

fn finish(mut stream: TcpStream) -> Reply {
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("a response");
    let (head, body) = text.split_once("\r\n\r\n").expect("a head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    Reply { status, head: head.to_owned(), body: body.to_owned() }
}

fn check_locks(local: &LocalTestCluster, writer: &ConsulClient) {
    let first = writer.create_session();
    let second = writer.create_session();
    let acquire = |id: &str| writer.send(&format!("PUT /v1/kv/app/lock?acquire={id}"), "").body;
    assert_eq!([acquire(&first), acquire(&second)], ["true", "false"]);
    local.succeeds("kv put app/lock native");
    assert_eq!(acquire(&second), "false");

    assert_eq!(writer.send(&format!("PUT /v1/session/destroy/{first}"), "").body, "true");
    assert_eq!([acquire(&second), acquire(&first)], ["true".to_owned(), format!("invalid session \"{first}\"")]);
    assert_eq!(writer.send(&format!("PUT /v1/session/renew/{second}"), "").status, 200);
    assert_eq!(writer.send("GET /v1/kv/app/?keys", "").body, r#"["app/level","app/lock"]"#);
}

/// Saves a value twice as Terraform does, with the index from the first response.
fn check_transactions(writer: &ConsulClient) {
    let cas = |index: &Value| {
        let operation = json!({ "KV": { "Verb": "cas", "Key": "app/last", "Value": STANDARD.encode(index.to_string()), "Index": index } });
        writer.send("PUT /v1/txn", &json!([operation]).to_string())
    };
    let created: Value = serde_json::from_str(&cas(&json!(0)).body).expect("JSON");
    let index = &created["Results"][0]["KV"]["ModifyIndex"];
    assert_eq!([cas(index).status, cas(index).status], [200, 409]);
    assert_eq!(writer.send("GET /v1/kv/app/last?raw", "").body, index.to_string());
}

/// Returns the proxy and its address.
fn start_proxy(local: &LocalTestCluster, log: &str) -> (BackgroundKvctl, String) {
    let mut command = local.command("consul-proxy --port 0 --sessions app/sessions/");
    let proxy = BackgroundKvctl::spawn(&mut command, local.path(log), TIMEOUT);
    eventually("the proxy listens", || proxy.output().contains("CONSUL_HTTP_TOKEN"));
    let output = proxy.output();
    let address = output.lines().next().and_then(|line| line.strip_prefix("export CONSUL_HTTP_ADDR=")).expect("first");
    (proxy, address.to_owned())
}

#[test]
fn blocking_query_with_an_old_index_shows_what_another_proxy_has_acknowledged() {
    let local = LocalTestCluster::started();
    let proxies = ["writer.log", "reader.log"].map(|log| start_proxy(&local, log));
    let [writer, reader] =
        proxies.each_ref().map(|(_, address)| ConsulClient { address: address.clone(), token: local.credentials().2 });

    for target in ["app/leader?", "app/l?recurse&"] {
        writer.send("PUT /v1/kv/app/leader", "");
        let old_index = reader.index_of(target);
        // A query that waits makes the proxy watch the target, so that the later queries share its reads.
        assert_eq!(reader.send(&format!("GET /v1/kv/{target}index={old_index}&wait=10ms"), "").status, 200);
        let late_query = || {
            let reply = reader.send(&format!("GET /v1/kv/{target}index={old_index}"), "");
            serde_json::from_str::<Value>(&reply.body).expect("JSON")[0].take()
        };

        for number in 1..=10 {
            let session = writer.create_session();
            assert_eq!(writer.send(&format!("PUT /v1/kv/app/leader?flags={number}"), "").body, "true");
            assert_eq!(late_query()["Flags"], number, "{target}");

            let acquire = format!("PUT /v1/kv/app/leader?acquire={session}");
            eventually("the lock is free", || writer.send(&acquire, "").body == "true");
            assert_eq!(late_query()["Session"], *session, "{target}");

            assert_eq!(writer.send(&format!("PUT /v1/session/destroy/{session}"), "").body, "true");
            assert_eq!(late_query()["Session"], Value::Null, "{target}");
        }
    }
}

#[test]
fn restore_and_import_move_no_lock() {
    let local = LocalTestCluster::started();
    let (_proxy, address) = start_proxy(&local, "proxy.log");
    let consul = ConsulClient { address, token: local.credentials().2 };
    let put = |target: String, value| assert_eq!(consul.send(&format!("PUT /v1/kv/app/{target}"), value).body, "true");
    let entry =
        |key| serde_json::from_str::<Value>(&consul.send(&format!("GET /v1/kv/app/{key}"), "").body).expect(key);

    let [former, present] = [(); 2].map(|()| consul.create_session());
    let deleting = consul.send("PUT /v1/session/create", r#"{"TTL": "60s", "Behavior": "delete"}"#).body;
    let deleting = serde_json::from_str::<Value>(&deleting).expect("JSON")["ID"].as_str().expect("an id").to_owned();
    for (key, session) in [("taken", &former), ("released", &former), ("member", &deleting)] {
        put(format!("{key}?acquire={session}&flags=7"), "old");
    }
    local.succeeds("-q backup saved.jsonl");
    std::fs::write(local.path("export"), local.succeeds("kv export")).expect("written");

    for key in ["taken", "released"] {
        put(format!("{key}?release={former}"), "new");
    }
    put(format!("taken?acquire={present}"), "new");
    consul.send(&format!("PUT /v1/session/destroy/{former}"), "");
    consul.send("DELETE /v1/kv/app/member", "");

    for load in ["restore saved.jsonl", "kv import export"] {
        local.succeeds(load);
        let forecast = local.json(0, &format!("{load} --overwrite --dry-run"));
        let counts = local.json(14, &format!("{load} --overwrite --yes"));
        assert_eq!([&forecast["overwritten"], &forecast["locked"], &forecast["omitted"]], [1, 1, 7], "{forecast}");
        assert_eq!([&counts["stored"], &counts["locked"], &counts["omitted"]], [1, 1, 7], "{counts}");

        let [taken, released] = ["taken", "released"].map(|key| entry(key)[0].clone());
        assert!(taken["Session"] == *present && taken["Value"] == "bmV3", "{taken}");
        assert!(released["Session"].is_null() && released["Value"] == "b2xk" && released["Flags"] == 7, "{released}");
        assert_eq!(consul.send("GET /v1/kv/app/member", "").status, 404);
        assert_eq!(consul.send(&format!("PUT /v1/session/renew/{former}"), "").status, 404);
    }
}

#[test]
fn consul_proxy_serves_native_keys_with_the_token_of_each_request() {
    let local = LocalTestCluster::started();
    let tokens = ["writer --allow write:app/l --allow read:app/ --allow write:app/sessions/", "reader --prefix app/"]
        .map(|token| local.succeeds(&format!("-q token create {token}")).trim().to_owned());
    local.succeeds("cluster down");

    let (mut proxy, address) = start_proxy(&local, "proxy.log");
    let client = |token: &str| ConsulClient { address: address.clone(), token: token.to_owned() };
    let [writer, reader] = tokens.each_ref().map(|token| client(token));

    assert_eq!(writer.send("GET /v1/kv/app/level", "").status, 500);
    assert_eq!(writer.send("GET /v1/status/leader", "").body, "\"\"");
    local.succeeds("cluster up");
    assert_eq!(writer.send("PUT /v1/kv/app/level?flags=7", "info").body, "true");
    assert_eq!(local.succeeds("kv get app/level").trim(), "info");
    assert_eq!(writer.send("GET /v1/status/leader", "").body, "\"127.0.0.1:8300\"");
    let query = reader.block_on("app/level");
    local.succeeds("kv put app/level debug");
    assert_eq!(finish(query).body, "debug");
    check_locks(&local, &writer);
    check_transactions(&writer);

    for (client, line) in [
        (&client(""), "GET /v1/kv/app/level"),
        (&client("wrong"), "GET /v1/kv/app/level"),
        (&writer, "PUT /v1/kv/other"),
        (&writer, "GET /v1/kv/?recurse"),
        (&reader, "PUT /v1/kv/app/level"),
        (&reader, "DELETE /v1/kv/app/absent"),
        (&reader, "PUT /v1/session/create"),
    ] {
        assert_eq!(client.send(line, r#"{"TTL": "60s"}"#).status, 403, "{line}");
    }
    for name in ["db", "web"] {
        assert_eq!(writer.send(&format!("GET /v1/catalog/service/{name}"), "").status, 501);
    }

    let query = reader.block_on("app/level");
    kill(Pid::from_raw(proxy.child.id().cast_signed()), Signal::SIGTERM).expect("our child");
    assert_eq!(finish(query).body, "debug");
    assert_eq!(proxy.wait().code(), Some(0));
    let log = proxy.output();
    for cause in ["GET /v1/catalog/service", "no node responds", "revoked", "denied a key", "write:app/sessions/"] {
        assert_eq!(log.matches(cause).count(), 1, "{cause}: {log}");
    }
    assert!(
        !log.replace("write:app/sessions/", "").contains("app/") && !tokens.iter().any(|token| log.contains(token)),
        "{log}"
    );
}
