//! Nodes as a container host runs them: configured by variables, with no addresses in their certificates, and behind
//! one endpoint. `.ci/dist/containers.py` covers the image, DNS and changing addresses.

use std::fs::{self, File};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command};

use serde_json::Value;
use testkit::wait::eventually;

use super::local::free_ports;
use crate::command::TestHome;

/// The last node is not in the first ring.
const NAMES: [&str; 4] = ["a1", "b1", "c1", "a2"];

struct KilledOnDrop(Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

/// The files and ports of nodes that are started without kvctl.
struct Deployment {
    home: TestHome,
    ports: [u16; 3],
}

impl Deployment {
    fn new() -> Self {
        Self { home: TestHome::new(), ports: free_ports() }
    }

    fn api(&self, node: usize) -> String {
        format!("127.0.{}.1:{}", node + 1, self.ports[0])
    }

    fn kvnode(&self, node: usize, line: &str) -> Command {
        let mut command = Command::new(Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode"));
        command.current_dir(self.home.path()).args(line.split_whitespace());
        command.envs([
            ("KVNODE_NAME", NAMES[node]),
            ("KVNODE_ZONE", &NAMES[node][..1]),
            ("KVNODE_DATA_DIR", NAMES[node]),
        ]);
        command.envs([("KVNODE_CACHE_SIZE", "8MiB"), ("KVNODE_DISK_FLOOR", "0"), ("KVNODE_PARTITIONS", "8")]);
        command.env("KVNODE_LISTEN_API", self.api(node));
        command.env("KVNODE_LISTEN_PEER", format!("127.0.{node}.1:{}", self.ports[1]));
        command.env("KVNODE_LISTEN_GOSSIP", format!("127.0.{node}.1:{}", self.ports[2]));
        command
    }

    /// Returns the exit code and all output.
    fn run_kvnode(&self, node: usize, line: &str) -> (i32, String) {
        let output = self.kvnode(node, line).output().expect("kvnode runs");
        (
            output.status.code().expect("no signal"),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    }

    fn start(&self, node: usize, line: &str) -> KilledOnDrop {
        let log = File::create(self.home.path().join(format!("{node}.log"))).expect("a log file");
        KilledOnDrop(self.kvnode(node, line).stderr(log).spawn().expect("kvnode starts"))
    }

    fn start_member(&self, node: usize) -> KilledOnDrop {
        let (name, peer_port) = (NAMES[node], self.ports[1]);
        let mut make = self.kvnode(node, &format!("make-credentials --authority ca --name {name} --out {name}.tls"));
        let files = String::from_utf8(make.output().expect("kvnode runs").stdout).expect("flags");
        let bootstrap = if node == 0 { "--bootstrap a1,b1,c1" } else { "" };
        self.start(node, &format!("{files} {bootstrap} --join localhost:{peer_port},127.0.9.1:{peer_port}"))
    }

    fn await_log(&self, node: usize, parts: &[&str]) {
        eventually(&format!("node {node} logs {parts:?}"), || {
            let log = fs::read_to_string(self.home.path().join(format!("{node}.log"))).expect("a log file");
            log.lines().any(|line| parts.iter().all(|part| line.contains(part)))
        });
    }

    /// Returns an endpoint that passes its connections to these nodes in turn.
    fn forward(&self, nodes: &[usize]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoint = format!("https://localhost:{}", listener.local_addr().expect("bound").port());
        let targets: Vec<String> = nodes.iter().map(|node| self.api(*node)).collect();
        std::thread::spawn(move || {
            for (client, target) in listener.incoming().flatten().zip(targets.iter().cycle()) {
                let Ok(node) = TcpStream::connect(target) else { continue };
                for ends in [[&client, &node], [&node, &client]] {
                    let [mut from, mut to] = ends.map(|end| end.try_clone().expect("a socket"));
                    std::thread::spawn(move || drop((std::io::copy(&mut from, &mut to), to.shutdown(Shutdown::Write))));
                }
            }
        });
        endpoint
    }

    #[track_caller]
    fn kvctl(&self, endpoint: &str, code: i32, line: &str) -> String {
        let run =
            self.home.run(&format!("--endpoint {endpoint} --ca-file ca/ca.pem --token-file ca/admin.token {line}"));
        assert_eq!(run.exit, code, "{line}: {run}");
        run.stdout + &run.stderr
    }

    fn curl(&self, method: &str, url: &str, token: &str) -> Value {
        let mut curl = Command::new("curl");
        curl.args([
            "-s",
            "--noproxy",
            "*",
            "--cacert",
            "ca/ca.pem",
            "-X",
            method,
            "--oauth2-bearer",
            token.trim(),
            url,
        ]);
        serde_json::from_slice(&curl.current_dir(self.home.path()).output().expect("curl runs").stdout)
            .unwrap_or_default()
    }
}

#[test]
fn one_endpoint_reaches_every_node() {
    if !testkit::requires("curl") {
        return;
    }
    let cluster = Deployment::new();
    let [_a1, _b1, c1, _a2] = [0, 1, 2, 3].map(|node| cluster.start_member(node));
    let (service, pod, new_pod) = (cluster.forward(&[0, 1, 2]), cluster.forward(&[0]), cluster.forward(&[3]));
    let admin = fs::read_to_string(cluster.home.path().join("ca/admin.token")).expect("a token");
    for name in NAMES {
        eventually("each node is connected to all others, and knows their rings", || {
            let view = cluster.curl("GET", &format!("{new_pod}/v1/cluster?node={name}"), &admin);
            let is_settled = |node: &Value| node["connected"] == true && (node["epoch"] == 1 || node["name"] == "a2");
            view["this_node"]["name"] == name && (0..4_usize).all(|node| is_settled(&view["nodes"][node]))
        });
    }
    let (code, output) = cluster.run_kvnode(3, "health");
    assert!(code == 1 && output.contains("[-]ring failed"), "{output}");
    assert_eq!(cluster.run_kvnode(3, "health --live"), (0, "ok\n".to_owned()));
    for endpoint in [&service, &pod, &new_pod] {
        assert_eq!(cluster.kvctl(endpoint, 0, "repair").matches("needed no repair").count(), 3);
        assert!(cluster.kvctl(endpoint, 0, "ring show").contains("epoch 1"));
    }
    assert!(cluster.kvctl(&new_pod, 10, "node add a2 --dry-run").contains("a2 0 → 4"));

    // A token that only the relaying node knows does nothing on another node.
    let made = cluster.kvnode(0, "make-token --tokens-file a1.tls/tokens --name local --role admin").output();
    let local = String::from_utf8(made.expect("kvnode runs").stdout).expect("a token");
    eventually("a1 loads the token", || cluster.curl("GET", &format!("{pod}/v1/ring"), &local)["epoch"] == 1);
    let drain = |name: &str, token: &str| cluster.curl("POST", &format!("{pod}/v1/admin/drain?node={name}"), token);
    assert_eq!(drain("b1", &local)["status"], 401);
    assert_eq!(drain("x1", &admin)["status"], 409);
    assert_eq!(drain("b1", &admin)["draining"], true);
    assert_eq!([0, 1].map(|node| cluster.run_kvnode(node, "health").0), [0, 1]);
    cluster.await_log(0, &["\"drain\"", "\"failed\"", "relayed to b1"]);
    cluster.await_log(1, &["\"drain\"", "\"ok\"", "token=\"admin\""]);
    eventually("b1 is undrained", || cluster.kvctl(&pod, 0, "node undrain b1").contains("serves clients again"));
    assert_eq!(cluster.run_kvnode(1, "health").0, 0);

    // Nodes that are run by hand keep tokens too, also one that has not joined the ring.
    let created = cluster.kvctl(&service, 0, "-q token create shop");
    let shop = created.split_whitespace().find(|word| word.starts_with("kv_read_")).expect("a token");
    assert!(cluster.curl("GET", &format!("{new_pod}/v1/nodes"), shop)["nodes"].is_array());
    cluster.kvctl(&new_pod, 0, "token revoke shop");
    assert_eq!(cluster.curl("GET", &format!("{pod}/v1/nodes"), shop)["status"], 401);

    drop(c1);
    eventually("c1 is unreachable", || drain("c1", &admin)["type"] == "urn:kvstore:error:node-unreachable");
    assert!(cluster.kvctl(&pod, 10, "repair").contains("c1 is down"));
}

#[test]
fn bench_spreads_over_the_addresses_of_a_name_that_respond() {
    let cluster = Deployment::new();
    let with_own_hosts_file = |program: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", "mount --bind hosts /etc/hosts && exec \"$@\""]);
        command.args(["sh", program]).current_dir(cluster.home.path()).env("RESOLV_MULTI", "on");
        command
    };
    // Nothing listens at the first address.
    let hosts = [0, 1, 2, 3].map(|zone| format!("127.0.{zone}.1 localhost\n")).concat();
    fs::write(cluster.home.path().join("hosts"), hosts).expect("written");
    if !with_own_hosts_file("true").output().is_ok_and(|output| output.status.success()) {
        return testkit::skip("a private /etc/hosts needs user and mount namespaces");
    }

    let _nodes = [0, 1, 2].map(|node| cluster.start_member(node));
    let credentials = "--ca-file ca/ca.pem --token-file ca/admin.token --state-dir state";
    for node in 0..3 {
        let put = format!("--endpoint {} {credentials} kv put a b", cluster.forward(&[node]));
        eventually("the node serves", || cluster.home.run(&put).exit == 0);
    }

    let endpoint = format!("https://localhost:{}", cluster.ports[0]);
    let line = format!("--endpoint {endpoint} {credentials} bench -c 3 --keys 6 --duration 300ms --warmup 0s -o jsonl");
    let mut bench = with_own_hosts_file(env!("CARGO_BIN_EXE_kvctl"));
    let output = bench.args(line.split(' ')).env_remove("KVCTL_CONTEXT").output().expect("kvctl runs");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !report.contains("refused"), "{output:?}");
    for address in ["", " (127.0.2.1)", " (127.0.3.1)"] {
        assert!(report.contains(&format!("\"{endpoint}{address}\":")), "{report}");
    }
}

#[test]
fn unreachable_seeds_are_logged() {
    let cluster = Deployment::new();
    let _b1 = cluster.start_member(1);
    cluster.await_log(1, &["WARN", "cannot reach a seed", "localhost:", "127.0.0.1:", "refused"]);
    cluster.await_log(1, &["WARN", "cannot reach a seed", "127.0.9.1:", "refused"]);
}

#[test]
fn flags_override_variables_which_override_the_file_and_container_defaults() {
    let node = Deployment::new();
    fs::write(node.home.path().join("node.toml"), "zone = 'file'\nlisten-peer = '127.0.0.1:1'").expect("written");
    let mut check = node.kvnode(0, "check-config --container --name flag");
    check.env("KVNODE_CONFIG", "node.toml").env("KVNODE_LISTEN_PEER", "").env_remove("KVNODE_LISTEN_API");
    let output = String::from_utf8(check.output().expect("kvnode runs").stdout).expect("text");
    assert!(
        output.starts_with("ok: node flag in zone a, data in a1, api 0.0.0.0:8080, peers 127.0.0.1:1,"),
        "{output}"
    );
}

#[test]
fn node_restarts_on_a_group_writable_volume_but_not_with_a_public_key_file() {
    let node = Deployment::new();
    for mode in ["g+rwX", "g+rwX,o+r"] {
        let process = node.start(0, "");
        eventually("the node is ready", || node.run_kvnode(0, "health").0 == 0);
        drop(process);
        assert!(
            Command::new("chmod")
                .args(["-R", mode])
                .arg(node.home.path().join("a1"))
                .status()
                .expect("chmod runs")
                .success()
        );
    }
    let _refused = node.start(0, "");
    node.await_log(0, &["error: ", "readable by other users"]);
    assert_eq!(node.run_kvnode(0, "health --live").0, 1);
}

#[test]
fn compose_file_and_dockerfile_name_this_version() {
    let dockerfile = include_str!("../../../../Dockerfile");
    assert!(dockerfile.contains(concat!("image.version=\"", env!("CARGO_PKG_VERSION"), "\"")));
    assert!(dockerfile.contains(concat!("/rust:", env!("CARGO_PKG_RUST_VERSION"), "-")));
    let image = concat!("kvnode:", env!("CARGO_PKG_VERSION"), "}");
    for file in [
        include_str!("../../../../infra/compose/compose.yaml"),
        include_str!("../../../../infra/compose/examples/application.yaml"),
        include_str!("../../../../infra/compose/examples/ci.yaml"),
    ] {
        assert_eq!(file.matches(image).count(), file.matches(" image: ").count());
        assert!(file.contains(image));
    }
}

#[test]
fn dockerfile_needs_no_buildkit() {
    let dockerfile = include_str!("../../../../Dockerfile");
    let instructions =
        dockerfile.lines().filter(|line| ["RUN ", "COPY ", "ADD "].iter().any(|it| line.starts_with(it)));
    for line in instructions {
        let mut flags = line.split(' ').skip(1).take_while(|word| word.starts_with("--"));
        let is_classic = flags.all(|flag| flag.starts_with("--from=") || flag.starts_with("--chown="));
        assert!(is_classic && !line.contains("<<"), "{line}");
    }
}

#[test]
fn git_ignores_the_secrets_of_the_manual() {
    if !testkit::requires("git") {
        return;
    }
    let clone = TestHome::new();
    fs::write(clone.path().join(".gitignore"), include_str!("../../../../.gitignore")).expect("written");
    let git = |line: &str| {
        Command::new("git").args(line.split(' ')).current_dir(clone.path()).output().expect("git runs").status.success()
    };

    assert!(git("init"));
    for path in ["admin.token", "data/sled/db", "authority/tokens", "a1/node.key", "backup.key", "watch/kvstore-token"]
    {
        assert!(git(&format!("check-ignore {path}")), "{path}");
    }
    assert!(!git("check-ignore kvctl/src/data/mod.rs"));
}

#[test]
fn a_single_node_adds_names_to_its_certificate_and_keeps_its_ca() {
    if !testkit::requires("curl") {
        return;
    }
    let node = Deployment::new();
    let read = |file: &str| fs::read_to_string(node.home.path().join("client").join(file)).expect("a client's file");
    let put_through = |name: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sf", "--noproxy", "*", "--cacert", "client/ca.pem", "-X", "PUT", "-d", "1"]);
        curl.args(["--oauth2-bearer", &read("token"), "--connect-to", &format!("::{}", node.api(0))]);
        curl.arg(format!("https://{name}/v1/kv/a")).current_dir(node.home.path());
        curl.output().expect("curl runs").status.success()
    };

    let mut credentials = Vec::new();
    for (hosts, has_second_name) in [("kv", false), ("kv,Store.Test", true)] {
        let _process = node.start(0, &format!("--client-dir client --certificate-host {hosts}"));
        eventually("the node is ready", || node.run_kvnode(0, "health").0 == 0);
        assert_eq!([put_through("kv"), put_through("store.test")], [true, has_second_name]);
        credentials.push([read("ca.pem"), read("token")]);
    }
    assert_eq!(credentials[0], credentials[1]);
}
