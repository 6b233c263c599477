//! The Rust client's features for applications, against a real cluster.

#[expect(clippy::print_stdout, reason = "the example in the manual prints")]
mod examples;
mod scenarios;

use std::cell::RefCell;
use std::time::Duration;

use futures_util::future::join_all;
use kvclient::{Client, Config, Lost, Options, Precondition, PutOptions, WriteError};
use kvnode_runtime::clock;
use nix::sys::signal::Signal;

use crate::cluster::local::LocalTestCluster;
use crate::lock::signal;

const TTL: Duration = Duration::from_secs(15);

fn client(local: &LocalTestCluster) -> Client {
    let state = local.path("state").into_os_string();
    let config = Config::from_variables(|name| (name == "KVCTL_STATE_DIR").then(|| state.clone()));
    Client::new(&config.expect("a context")).expect("a client")
}

/// The examples read the environment, so this test runs itself again in a process that has it.
#[tokio::test]
async fn the_examples_of_the_manual_run() {
    if std::env::var_os("KVSTORE_EXAMPLES").is_some() {
        return examples::run_all().await.expect("they succeed");
    }
    let bare = |text: &str| text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let code = bare(include_str!("library/examples.rs"));
    let blocks: Vec<_> = testkit::manual("usage/rust-client.md").split("```rust\n").skip(1).collect();
    assert!(blocks.len() >= 5);
    for block in blocks.iter().filter_map(|rest| rest.split("```").next()) {
        assert!(code.contains(&bare(block)), "not among the examples:\n{block}");
    }
    let local = LocalTestCluster::started();
    local.succeeds("kv put config/ready yes");
    let mut again = std::process::Command::new(std::env::current_exe().expect("a path"));
    again.env_clear().env("KVSTORE_EXAMPLES", "1").env("KVCTL_STATE_DIR", local.path("state"));
    let output = again.arg("the_examples_of_the_manual_run").output().expect("it runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    assert_eq!(local.succeeds("kv get tags"), "new,");
}

#[test]
fn ca_override_requires_explicit_token() {
    let config = Config::from_variables(|name| (name == "KVCTL_CA_FILE").then(|| "ca.pem".into()));
    assert_eq!(config.expect_err("refused").to_string(), "KVCTL_CA_FILE is set, so set KVCTL_TOKEN_FILE too");
    assert!(Config::from_variables(|_| None).expect_err("refused").to_string().starts_with("no cluster is selected"));
}

#[tokio::test]
async fn updates_locks_and_mirrors_survive_a_killed_node() {
    let local = LocalTestCluster::started();
    let (client, pids) = (client(&local), local.pids());
    let mut mirror = client.mirror(b"m/").await.expect("a mirror");
    let tokens = RefCell::new(Vec::new());
    let contend = async |number: usize| {
        let client = client.preferring(number);
        for round in 0..5 {
            client.update(b"m/n", |old| Some([old.unwrap_or_default(), b"x"].concat())).await.expect("updated");
            client.increment(b"count", 2, None, Options::default()).await.expect("incremented");
            let lock = client.campaign(b"leader", &[b'0' + round], TTL).await.expect("elected");
            tokens.borrow_mut().push(lock.fencing_token().to_owned());
            if (number, round) == (0, 1) {
                local.kill([&pids["a1"]]);
            }
            assert_eq!(client.leader(b"leader").await.expect("read"), Some(vec![b'0' + round].into()));
            assert_eq!(tokens.borrow().last().map(String::as_str), Some(lock.fencing_token()), "two holders");
            assert!(lock.release().await.expect("released"));
        }
    };
    join_all((0..4).map(contend)).await;
    assert!(tokens.borrow().len() == 20 && tokens.borrow().is_sorted_by(|a, b| a < b), "{tokens:?}");
    assert_eq!(client.get(b"m/n", Options::default()).await.expect("read").map(|found| found.value.len()), Some(20));
    assert_eq!(local.succeeds("kv get count"), "40");
    while mirror.values().get(b"m/n".as_slice()).is_none_or(|value| value.len() < 20) {
        clock::until(clock::monotonic_now() + TTL, mirror.changed()).await.expect("in time").expect("a change");
    }
    let put = PutOptions::default();
    let keys: Vec<Vec<u8>> = (100..205).map(|number| format!("s/{number}").into_bytes()).collect();
    assert!(
        join_all(keys.chunks(21).map(async |keys| {
            for key in keys {
                client.put(key, key.clone().into(), &put).await?;
            }
            Ok::<_, kvclient::Error>(())
        }))
        .await
        .iter()
        .all(Result::is_ok)
    );
    let (mut scan, mut scanned) = (client.scan(b"s/"), Vec::new());
    while let Some((key, value)) = scan.next_entry().await.expect("a page") {
        assert_eq!(key, value);
        scanned.push(key);
    }
    assert_eq!(scanned, keys);
}

#[tokio::test]
async fn an_update_keeps_the_expiry_time() {
    let local = LocalTestCluster::started();
    let client = client(&local);
    local.succeeds("-q kv put session old --ttl 1h");
    let read = async || client.get(b"session", Options::default()).await.expect("read");
    let before = read().await.and_then(|found| found.expires_at).expect("an expiry time");
    client.update(b"session", |_| Some(b"new".to_vec())).await.expect("updated");
    assert_eq!(read().await.map(|found| (found.value, found.expires_at)), Some(("new".into(), Some(before))));
    client.update(b"session", |_| None).await.expect("deleted");
    assert!(read().await.is_none());
}

#[tokio::test]
async fn without_a_quorum_the_lock_is_lost_and_writes_are_unknown() {
    let local = LocalTestCluster::started();
    let (pids, (endpoints, ca_pem, token)) = (local.pids(), local.credentials());
    let mut lock = client(&local).lock(b"l", b"me", Duration::from_secs(2)).await.expect("locked");
    let paused = [pids["b1"], pids["c1"]];
    paused.iter().for_each(|pid| signal(*pid, Signal::SIGSTOP));
    let worked = lock.run(clock::sleep(TTL)).await;
    let config = Config { timeout: Duration::from_secs(1), ..Config::new(endpoints, ca_pem, Some(token)) };
    let (short_timeout_client, put) = (Client::new(&config).expect("a client"), PutOptions::default());
    let written = short_timeout_client.compare_and_set(b"k", &Precondition::Absent, Some("v".into()), &put).await;
    paused.iter().for_each(|pid| signal(*pid, Signal::SIGCONT));
    assert_eq!((worked, lock.remaining()), (Err(Lost), Duration::ZERO));
    assert!(matches!(written, Err(WriteError::Unknown(_))), "{written:?}");
}
