//! Consul and etcd as sources: answers that must not be taken for the truth, TLS, credentials, and a compaction.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use nix::sys::signal::Signal;
use serde_json::json;
use testkit::run::KvctlRun;

use super::programs::{ForeignCluster, succeed};
use super::{PATIENCE, assert_ends, await_output, await_value, commands_under, signal};
use crate::cluster::background::BackgroundKvctl;
use crate::cluster::local::LocalTestCluster;

const LEADER: &str = "X-Consul-Index: 7\r\nX-Consul-KnownLeader: true\r\n";
const ONE_KEY: &str =
    r#"[{"Key":"app/a b","Value":"MQ==","Flags":3,"Session":"s"},{"Key":"app/empty","Value":null,"Flags":0}]"#;

/// The status, the headers and the body of a listing, and the agent's version if ACLs are on.
type ConsulAnswer = (u16, String, &'static str, Option<&'static str>);

/// Serves the responses that a real Consul gives only in an election, behind a proxy, or in a newer version.
fn start_fake_consul(answer: Arc<Mutex<ConsulAnswer>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = format!("http://{}", listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = Vec::from_iter(
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()),
            );
            let (status, headers, body, version) = answer.lock().expect("not poisoned").clone();
            let (status, headers, body) = match (head[0].split(' ').nth(1).expect("a path"), version) {
                ("/v1/catalog/datacenters", _) => (200, String::new(), r#"["dc1"]"#.to_owned()),
                ("/v1/acl/token/self", None) => (401, String::new(), "ACL support disabled".to_owned()),
                ("/v1/kv/app/?consistent&recurse", _) => (status, headers, body.to_owned()),
                (_, version) => (200, String::new(), json!({ "Config": { "Version": version } }).to_string()),
            };
            let length = body.len();
            drop(write!(
                stream,
                "HTTP/1.1 {status} X\r\n{headers}Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
            ));
        }
    });
    address
}

fn run_with(local: &LocalTestCluster, line: &str, variables: &[(&str, &str)]) -> KvctlRun {
    let output = local.command(line).envs(variables.iter().copied()).output().expect("kvctl runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    KvctlRun::new(output.status, text(&output.stdout), text(&output.stderr))
}

#[test]
fn doubtful_answer_of_consul_deletes_nothing() {
    let local = LocalTestCluster::started();
    let answer = Arc::new(Mutex::new((200, LEADER.to_owned(), ONE_KEY, None)));
    let mirror = format!("mirror consul:{} --prefix app/ --yes", start_fake_consul(Arc::clone(&answer)));
    local.succeeds(&mirror);
    let copied = local.succeeds("kv export");
    assert!(copied.contains(r#"consul-flags=\"3\""#) && copied.lines().count() == 2, "{copied}");

    let filtered = format!("{LEADER}X-Consul-Results-Filtered-By-ACLs: true\r\n");
    for (next, exit) in [
        ((500, String::new(), "No cluster leader", None), 14),
        ((404, String::new(), "", None), 14),
        ((200, LEADER.replace("true", "false"), "[]", None), 14),
        ((200, LEADER.to_owned(), r#"[{"Key":"app/a"#, None), 14),
        ((200, filtered, "[]", Some("1.11.0")), 15),
        ((404, LEADER.to_owned(), "", Some("1.10.9")), 13),
        ((404, LEADER.to_owned(), "", Some("1.11.0")), 0),
    ] {
        *answer.lock().expect("not poisoned") = next.clone();
        run_with(&local, &mirror, &[("CONSUL_HTTP_TOKEN", "secret")]).exits(exit);
        assert_eq!(local.succeeds("kv export") == copied, exit != 0, "{next:?}");
    }
}

/// Creates `ca.pem`, and a certificate without a common name that serves both the server and the client.
fn create_certificates(local: &LocalTestCluster) {
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    for line in [
        format!("openssl req -x509 {key} -keyout ca.key -out ca.pem -subj /O=ca"),
        format!(
            "openssl req -x509 -CA ca.pem -CAkey ca.key {key} -keyout own.key -out own.pem -subj /O=member \
             -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        ),
    ] {
        succeed(&local.path(""), &line, &[]);
    }
}

/// Returns the manual's commands for a source: the dry run, the follower and the cutover.
fn manual_commands(source: &str) -> [String; 3] {
    let commands = commands_under("Move from Consul or etcd");
    let commands = commands.iter().map(|line| line.replace("consul:http://127.0.0.1:8500", source));
    Vec::from_iter(commands).try_into().expect("three commands")
}

fn follow_with(local: &LocalTestCluster, line: &str, variables: &[(&str, &str)]) -> BackgroundKvctl {
    let mut command = local.command(line);
    let follower =
        BackgroundKvctl::spawn(command.envs(variables.iter().copied()), local.path("follower.log"), PATIENCE);
    await_output(&follower, "in sync", 1);
    follower
}

#[test]
#[ignore = "deep: mirror"]
fn manual_moves_from_etcd_with_tls_and_a_password_through_a_compaction() {
    let (local, tls) = (LocalTestCluster::started(), "--cert-file own.pem --key-file own.key --trusted-ca-file ca.pem");
    create_certificates(&local);
    let mut etcd = ForeignCluster::etcd(&local.path(""), 1, "https", &format!("{tls} --client-cert-auth"));
    let address = etcd.addresses[0].clone();
    let variables = [
        ("ETCDCTL_CACERT", "ca.pem"),
        ("ETCDCTL_CERT", "own.pem"),
        ("ETCDCTL_KEY", "own.key"),
        ("ETCDCTL_USER", "root:secret"),
    ];
    let etcdctl = |line: &str, count| {
        succeed(&local.path(""), &format!("etcdctl --endpoints {address} {line}"), &variables[..count])
    };
    for line in ["put app/a 1", "put app/b 2", "user add root:secret", "user grant-role root root", "auth enable"] {
        etcdctl(line, 3);
    }
    let lease = etcdctl("lease grant 600", 4).split(' ').nth(1).expect("an id").to_owned();
    etcdctl(&format!("put app/leased 1 --lease {lease}"), 4);

    let [dry_run, follow, finish] = manual_commands(&format!("etcd:{address} --leased-keys skip"));
    run_with(&local, &dry_run, &variables[1..]).exits(11);
    assert!(run_with(&local, &dry_run, &variables[..3]).exits(15).stderr.contains("ETCDCTL_USER"));
    let undecided = run_with(&local, &dry_run.replace(" --leased-keys skip", ""), &variables);
    assert!(undecided.exits(13).stderr.contains("--leased-keys"));
    assert!(run_with(&local, &dry_run, &variables).exits(10).stdout.contains("2 to create"));

    // The follower misses these changes, their history is compacted away, and the restart ends its token.
    let follower = follow_with(&local, &follow, &variables);
    signal(follower.child.id(), Signal::SIGSTOP);
    etcd.kill(0);
    etcd.restart(0);
    for line in ["del app/a", "put app/c 3", "put other 1", "compact 7 --physical"] {
        etcdctl(line, 4);
    }
    signal(follower.child.id(), Signal::SIGCONT);
    await_value(&local, "app/c", "3");

    // A paused member closes no connection.
    await_output(&follower, "in sync", 2);
    let failures = follower.output().matches("behind").count();
    signal(etcd.pid(0), Signal::SIGSTOP);
    testkit::wait::within(PATIENCE / 3, "the report", || follower.output().matches("behind").count() > failures);
    signal(etcd.pid(0), Signal::SIGCONT);

    etcdctl("put app/b last", 4);
    run_with(&local, &finish, &variables).exits(0);
    assert_ends(follower, 0, "being finished");
    assert_eq!([local.succeeds("kv list"), local.succeeds("kv get app/b")], ["app/b\napp/c\n", "last"]);
}

#[test]
#[ignore = "deep: mirror"]
fn manual_moves_from_consul_with_tls_and_a_token() {
    let local = LocalTestCluster::started();
    create_certificates(&local);
    let acl = json!({ "enabled": true, "default_policy": "deny", "tokens": { "master": "secret" } });
    let settings = json!({
        "cert_file": "own.pem", "key_file": "own.key", "ca_file": "ca.pem", "verify_incoming_https": true,
        "primary_datacenter": "dc1", "acl": acl,
    });
    let consul = ForeignCluster::consul(&local.path(""), 1, &settings);
    let variables = [
        ("CONSUL_HTTP_ADDR", consul.addresses[0].as_str()),
        ("CONSUL_CACERT", "ca.pem"),
        ("CONSUL_CLIENT_CERT", "own.pem"),
        ("CONSUL_CLIENT_KEY", "own.key"),
        ("CONSUL_HTTP_TOKEN", "secret"),
    ];
    let kv = |line: &str| succeed(&local.path(""), &format!("consul kv {line}"), &variables);
    for line in ["put -flags 5 app/a 1", "put app/deep/b 2"] {
        kv(line);
    }

    // Without a token, this version of Consul answers as if the prefix were empty.
    let [dry_run, follow, finish] = manual_commands(&format!("consul:{}", consul.addresses[0]));
    run_with(&local, &follow, &variables[..4]).exits(13);
    run_with(&local, &dry_run, &variables).exits(10);
    let follower = follow_with(&local, &follow, &variables);
    kv("put app/deep/b changed");
    await_value(&local, "app/deep/b", "changed");
    assert!(local.succeeds("kv export").contains(r#"consul-flags=\"5\""#));

    kv("delete app/a");
    assert_ends(follower, 13, "may hide keys");
    run_with(&local, &format!("{finish} --trust-source"), &variables).exits(0);
    assert_eq!(local.succeeds("kv list"), "app/deep/b\n");
}
