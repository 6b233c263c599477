//! Release 0.2.0 opens a store after a clean stop, and refuses one with an unapplied log without harming it.

use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::cluster::{Cluster, PATIENCE, eventually};
use super::workload::{put_options, verify};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: upgrade"]
async fn the_previous_release_opens_only_a_store_whose_log_is_applied() {
    let Some(previous) = std::env::var_os("KVSTORE_PREVIOUS_KVNODE").filter(|path| !path.is_empty()) else {
        return testkit::skip("KVSTORE_PREVIOUS_KVNODE names no daemon of release 0.2.0");
    };
    for engine in ["sled", "fjall"] {
        let mut cluster = Cluster::prepare(1).await;
        cluster.extra_flags = vec!["--engine".to_owned(), engine.to_owned()];
        cluster.start_all();
        cluster.bootstrap().await;
        cluster.settled().await;
        cluster.client(0).put(b"k", "new".into(), &put_options()).await.expect("a write");
        cluster.kill(0);
        let mut old = Command::new("timeout");
        old.arg("60").arg(&previous).args(cluster.flags(0));
        let refused = old.output().expect("it runs");
        let said = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && said.contains("Is a directory"), "{said}");

        let holds = async |cluster: &Cluster, value: &str| {
            let expected = [("k".to_owned(), Some(value.to_owned()))];
            eventually("the value", PATIENCE, async || {
                cluster.client(0).get(b"k", super::failover::one()).await.map(drop).map_err(|error| error.to_string())
            })
            .await;
            assert!(verify(&cluster.client(0), &expected, super::failover::one()).await.is_empty());
        };
        cluster.start_node(0);
        holds(&cluster, "new").await;
        let mut process = cluster.nodes[0].process.take().expect("it runs");
        process.signal(Signal::SIGTERM);
        assert!(process.ended_within(Duration::from_secs(30)).await.is_some_and(|status| status.success()));

        let mut child = old.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it runs");
        holds(&cluster, "new").await;
        cluster.client(0).put(b"k", "old".into(), &put_options()).await.expect("a write");
        kill(Pid::from_raw(child.id().try_into().expect("a pid")), Signal::SIGTERM).expect("it runs");
        child.wait().expect("it ends");
        cluster.start_node(0);
        holds(&cluster, "old").await;
        assert!(!cluster.nodes[0].directory.join("data/put-aside").exists());
    }
}
