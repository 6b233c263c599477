//! Runs the Go and TypeScript code of `docs/examples` while each node is restarted, killed and paused.
//!
//! Until the key `stop` exists, each program holds a lock of its own, checks every increment of its counter, and watches
//! that counter. Both also add to the key `turns` by a read and a put under a shared lock, and print how often they did.
//! With the argument `crowd`, each has 100 concurrent callers instead, which increment `calls` ten times and take one turn.

use std::process::Stdio;

use kvnode::api::tokens::Role;
use kvnode::runtime::clock;
use nix::sys::signal::Signal;
use tokio::process::{Child, Command};

use crate::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};
use crate::workload::{options, put_options};

fn start_program(cluster: &ProcessCluster, command: &mut Command) -> Child {
    let urls: Vec<_> = cluster.nodes.iter().map(|node| format!("https://{}", node.address(8080))).collect();
    let ca_file = cluster.directory().join("ca.pem");
    command.env("KV_URLS", urls.join(",")).env("KV_TOKEN", cluster.token(Role::Write));
    command.env("SSL_CERT_FILE", &ca_file).env("NODE_EXTRA_CA_CERTS", &ca_file);
    command.stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("the program starts")
}

async fn read_number(cluster: &ProcessCluster, node: usize, key: &str) -> u64 {
    eventually(key, WAIT_TIMEOUT, async || {
        let found = cluster.client(node).get(key.as_bytes(), options()).await.map_err(|error| error.to_string())?;
        Ok(String::from_utf8_lossy(&found.ok_or("no value")?.value).parse().expect("a number"))
    })
    .await
    .0
}

async fn await_progress(cluster: &ProcessCluster, node: usize) {
    for key in ["go app/counter", "ts app/counter", "turns"] {
        let goal = read_number(cluster, node, key).await + 10;
        eventually(key, WAIT_TIMEOUT, async || {
            let number = read_number(cluster, node, key).await;
            if number >= goal { Ok(()) } else { Err(format!("{number} of {goal}")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: clients"]
async fn go_and_typescript_examples_survive_a_rolling_restart() {
    let Some(made) = super::prepare_client_dir("all") else { return };
    let mut cluster = ProcessCluster::start().await;
    cluster.client(0).put(b"turns", "0".into(), &put_options()).await.expect("a put");
    let programs = [
        start_program(&cluster, &mut Command::new(made.join("manual-go"))),
        start_program(&cluster, Command::new("node").arg(made.join("typescript/built/manual.js"))),
    ];
    await_progress(&cluster, 0).await;
    for signal in [Signal::SIGTERM, Signal::SIGKILL, Signal::SIGSTOP] {
        for node in 0..3 {
            if signal == Signal::SIGSTOP {
                cluster.pause(node);
            } else {
                let mut process = cluster.nodes[node].process.take().expect("it runs");
                process.signal(signal);
                assert!(process.wait_for_exit(WAIT_TIMEOUT).await.is_some());
            }
            await_progress(&cluster, (node + 1) % 3).await;
            cluster.heal();
            cluster.await_ready().await;
        }
    }
    cluster.client(0).put(b"stop", "".into(), &put_options()).await.expect("a put");
    let mut turns = 0;
    for program in programs {
        let ended = clock::until(clock::monotonic_now() + WAIT_TIMEOUT, program.wait_with_output()).await;
        let output = ended.expect("its watch catches up").expect("its output");
        assert!(output.status.success(), "{output:?}");
        turns += String::from_utf8_lossy(&output.stdout).trim().parse::<u64>().expect("a number");
    }
    assert_eq!(read_number(&cluster, 0, "turns").await, turns);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: clients"]
async fn go_and_typescript_examples_serve_a_hundred_waiters_and_callers() {
    let Some(made) = super::prepare_client_dir("all") else { return };
    let cluster = ProcessCluster::start().await;
    cluster.client(0).put(b"turns", "0".into(), &put_options()).await.expect("a put");

    let mut typescript = Command::new("node");
    typescript.arg(made.join("typescript/built/manual.js"));
    for mut command in [Command::new(made.join("manual-go")), typescript] {
        let program = start_program(&cluster, command.arg("crowd"));
        let ended = clock::until(clock::monotonic_now() + 3 * WAIT_TIMEOUT, program.wait_with_output()).await;
        let output = ended.expect("every waiter gets the lock").expect("its output");
        assert!(output.status.success(), "{output:?}");
    }

    assert_eq!(read_number(&cluster, 0, "calls").await, 2000);
    assert_eq!(read_number(&cluster, 0, "turns").await, 200);
}
