//! A node follows its credential files without a signal, and renews those that it generated.

use std::fs;
use std::path::Path;
use std::time::Duration;

use kvclient::{Client, Config};
use kvnode::certificates::{self, CertificateAuthority, NodeCertificateRequest};
use kvnode::runtime::clock;
use kvnode_api::credentials::{fingerprint, token_fingerprint};
use nix::sys::signal::Signal;

use super::cluster::{WAIT_TIMEOUT, acquire_test_lock, next_address};
use super::process::{NodeProcess, binary};

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Starts node n1 on `host`, with flags that name files in `dir`.
fn start(dir: &Path, host: &str, files: &[(&str, &str)]) -> NodeProcess {
    let ports =
        [("api", 8080), ("peer", 7946), ("gossip", 7947)].map(|(name, port)| format!("--listen-{name}={host}:{port}"));
    let files = files
        .iter()
        .chain(&[("data-dir", "data")])
        .map(|(flag, file)| format!("--{flag}={}", dir.join(file).display()));
    NodeProcess::start(&files.chain(ports).chain(["--bootstrap=n1".to_owned()]).collect::<Vec<_>>(), &dir.join("log"))
}

/// A new client with the CA and the admin token in `ca_dir`.
fn client(host: &str, ca_dir: &Path) -> Result<Client, String> {
    let [ca, token] = ["ca.pem", "admin.token"].map(|file| read(&ca_dir.join(file)));
    let config = Config::new(vec![format!("https://{host}:8080")], ca.into_bytes(), Some(token));
    Client::new(&config).map_err(|error| error.to_string())
}

/// Polls the metrics until they contain `text`, over new connections.
async fn await_metric(host: &str, ca_dir: &Path, text: &str) -> String {
    let deadline = clock::monotonic_now() + WAIT_TIMEOUT;
    loop {
        let metrics = match client(host, ca_dir) {
            Ok(client) => client.metrics().await.unwrap_or_else(|error| error.to_string()),
            Err(error) => error,
        };
        if metrics.contains(text) {
            return metrics;
        }
        assert!(clock::monotonic_now() < deadline, "no {text} in: {metrics}");
        clock::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test]
async fn files_behind_a_swapped_link_are_loaded_and_bad_ones_are_reported() {
    let (_turn, temporary) = (acquire_test_lock().await, tempfile::tempdir().expect("a directory"));
    let (dir, hosts) = (temporary.path(), [next_address().to_string()]);
    let [first, second] = ["v1", "v2"].map(|version| {
        let (ca_dir, name) = (dir.join(format!("{version}-ca")), "n1".parse().expect("a name"));
        kvnode::credentials::make_for_cluster(&ca_dir, &dir.join(version), &name, &hosts).expect("made");
        ca_dir
    });
    // As in a Kubernetes volume, each file is a link through `..data`, which is a link that is swapped.
    let files = [
        ("ca-file", "ca.pem"),
        ("cert-file", "node.pem"),
        ("key-file", "node.key"),
        ("gossip-key-file", "gossip.key"),
        ("tokens-file", "tokens"),
    ];
    let link = |target: &str, name: &str| {
        std::os::unix::fs::symlink(target, dir.join("link")).expect("linked");
        fs::rename(dir.join("link"), dir.join(name)).expect("renamed");
    };
    files.iter().for_each(|(_, file)| link(&format!("..data/{file}"), file));
    link("v1", "..data");
    let (node, host) = (start(dir, &hosts[0], &files), &hosts[0]);
    await_metric(host, &first, "verdict=\"healthy\"} 1").await;

    fs::copy(dir.join("v2/node.key"), dir.join("v1/node.key")).expect("copied");
    fs::write(dir.join("v1/gossip.key"), &read(&dir.join("v1/gossip.key"))[..20]).expect("written");
    fs::write(dir.join("v1/tokens"), "").expect("written");
    for file in ["certificate", "keyring", "tokens"] {
        await_metric(host, &first, &format!("kvnode_credentials_refused{{file=\"{file}\"}}")).await;
    }
    await_metric(host, &first, "kind=\"credentials_refused\",severity=\"warning\"").await;

    let commented = format!("{}# write shop@shop/ {}\n", read(&dir.join("v2/tokens")), "0".repeat(64));
    fs::write(dir.join("v2/tokens"), commented).expect("written");
    link("v2", "..data");
    // These files are those of another CA. The old CA and token keep working until the operator asks for the change.
    let deadline = clock::monotonic_now() + WAIT_TIMEOUT;
    while !format!("{:?}", client(host, &first).expect("a client").health().await).contains("no CA in common") {
        assert!(clock::monotonic_now() < deadline, "the CA was not refused");
        clock::sleep(Duration::from_millis(200)).await;
    }
    let metrics = await_metric(host, &first, "kvnode_credentials_refused{file=\"tokens\"}").await;
    assert!(!metrics.contains(&fingerprint(&read(&dir.join("v2/gossip.key")))), "{metrics}");
    node.signal(Signal::SIGHUP);
    await_metric(host, &second, &fingerprint(&read(&dir.join("v2/gossip.key")))).await;
    assert!(!await_metric(host, &second, "kvnode_credentials_loaded").await.contains("credentials_refused"));
}

#[test]
fn make_credentials_replaces_the_files_of_another_ca_only_if_asked() {
    let dir = tempfile::tempdir().expect("a directory");
    let make = |options: &str| {
        let line = format!("make-credentials --name n1 --out n1 {options}");
        std::process::Command::new(binary()).args(line.split(' ')).current_dir(&dir).output().expect("kvnode runs")
    };
    let files = || ["ca.pem", "node.pem", "gossip.key", "tokens"].map(|file| read(&dir.path().join("n1").join(file)));
    assert!(String::from_utf8_lossy(&make("--authority ours").stderr).contains("created a new CA"));
    let renewed = make("--authority ours");
    assert!(renewed.status.success() && renewed.stderr.is_empty(), "{renewed:?}");

    let before = files();
    let refused = make("--authority elsewhere");
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("--replace-ca"));
    assert!(files() == before && !dir.path().join("elsewhere").exists());
    assert!(make("--authority elsewhere --replace-ca").status.success());
    assert_eq!(files()[0], read(&dir.path().join("elsewhere/ca.pem")));
    assert!(!make("--authority ours").status.success());
}

/// Starts a node whose three lists have two entries, cuts off the second ones in place, and waits until the node has
/// refused that while it still accepts the second token.
async fn start_and_cut_lists(dir: &Path, host: &str) -> NodeProcess {
    for name in ["own", "other"] {
        let (ca_dir, node) = (dir.join(format!("{name}-ca")), "n1".parse().expect("a name"));
        kvnode::credentials::make_for_cluster(&ca_dir, &dir.join(name), &node, &[host.to_owned()]).expect("made");
    }
    let beginnings = ["ca.pem", "gossip.key", "tokens"].map(|file| {
        let (path, second) = (dir.join("own").join(file), read(&dir.join("other").join(file)));
        let first = read(&path);
        fs::write(&path, first.clone() + &second.replace(" admin ", " second ")).expect("written");
        (path, first)
    });
    let files = [
        ("ca-file", "own/ca.pem"),
        ("cert-file", "own/node.pem"),
        ("key-file", "own/node.key"),
        ("gossip-key-file", "own/gossip.key"),
        ("tokens-file", "own/tokens"),
    ];
    let (node, second) = (start(dir, host, &files), dir.join("other-ca"));
    fs::copy(dir.join("own/ca.pem"), second.join("ca.pem")).expect("copied");
    await_metric(host, &second, "kvnode_credentials_loaded").await;
    for (path, first) in beginnings {
        fs::write(path, first).expect("written");
    }
    for file in ["certificate", "keyring", "tokens"] {
        await_metric(host, &second, &format!("kvnode_credentials_refused{{file=\"{file}\"}}")).await;
    }
    node
}

/// The fingerprint that a node reports once it has loaded this token file.
fn fingerprint_of_tokens(path: &Path) -> String {
    token_fingerprint(kvnode::credentials::read_tokens(path).expect("valid").entries())
}

#[tokio::test]
async fn lists_that_are_cut_in_place_are_held_back_until_a_rename_or_sighup() {
    let (_turn, temporary) = (acquire_test_lock().await, tempfile::tempdir().expect("a directory"));
    let (dir, host) = (temporary.path(), &next_address().to_string());
    let (node, first, tokens) = (start_and_cut_lists(dir, host).await, dir.join("own-ca"), dir.join("own/tokens"));
    fs::rename(first.join("tokens"), &tokens).expect("renamed");
    let metrics = await_metric(host, &first, &fingerprint_of_tokens(&tokens)).await;
    assert!(metrics.contains("kvnode_credentials_refused{file=\"keyring\"}"), "{metrics}");
    node.signal(Signal::SIGHUP);
    await_metric(host, &first, &fingerprint(&read(&dir.join("own/gossip.key")))).await;
}

#[tokio::test]
#[ignore = "deep: health"]
async fn a_last_token_that_is_deleted_in_place_is_revoked_without_a_signal() {
    let (_turn, temporary) = (acquire_test_lock().await, tempfile::tempdir().expect("a directory"));
    let (dir, host) = (temporary.path(), &next_address().to_string());
    let _node = start_and_cut_lists(dir, host).await;
    await_metric(host, &dir.join("own-ca"), &fingerprint_of_tokens(&dir.join("own/tokens"))).await;
}

#[tokio::test]
async fn a_standalone_node_renews_its_certificate_at_startup_and_while_running() {
    let (_turn, temporary) = (acquire_test_lock().await, tempfile::tempdir().expect("a directory"));
    let (dir, host) = (temporary.path(), &next_address().to_string());
    let (own, mut node) = (dir.join("data/credentials"), start(dir, host, &[]));
    await_metric(host, &own, "kvnode_credentials_loaded").await;
    for file in ["ca.pem", "admin.token"] {
        fs::copy(own.join(file), dir.join(file)).expect("copied");
    }
    let ca = CertificateAuthority::from_pem(&read(&own.join("ca.pem")), &read(&own.join("ca.key"))).expect("its CA");
    for restarts in [true, false] {
        let request = NodeCertificateRequest::new("n1".parse().expect("a name"), vec![host.clone()]);
        let due = ca.issue(&NodeCertificateRequest { validity: Duration::from_secs(600), ..request }).expect("issued");
        due.write(&own.join("node.pem"), &own.join("node.key")).expect("written");
        if restarts {
            node.kill();
            node = start(dir, host, &[]);
        } else {
            node.signal(Signal::SIGHUP);
        }
        let deadline = clock::monotonic_now() + WAIT_TIMEOUT;
        while read(&own.join("node.pem")) == due.certificate_pem {
            assert!(clock::monotonic_now() < deadline, "not renewed");
            clock::sleep(Duration::from_millis(50)).await;
        }
        let renewed = read(&own.join("node.pem"));
        let [before, after] = [&due.certificate_pem, &renewed].map(|pem| certificates::expiry(pem).expect("readable"));
        assert!(after - before > 1800 * 86_400);
        // The client has the CA file from before the renewal.
        await_metric(host, dir, &fingerprint(&renewed)).await;
    }
}
