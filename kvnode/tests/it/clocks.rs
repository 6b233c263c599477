//! A node with a wrong wall clock is detected by its peers, refuses writes with a TTL, and recovers fully.
//!
//! libfaketime (Debian's package `faketime`) skews the wall clock of that one process.

use std::ffi::OsString;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use bytes::Bytes;
use kvclient::{Changed, Precondition, PutOptions};
use kvnode::runtime::clock;

use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};

/// Returns the path of libfaketime, or reports a skip.
pub(crate) fn find_libfaketime() -> Option<PathBuf> {
    let named = std::env::var_os("LIBFAKETIME").map(PathBuf::from);
    let dirs = std::fs::read_dir("/usr/lib").into_iter().flatten().flatten().map(|entry| entry.path());
    let found = named.into_iter().chain(dirs.map(|dir| dir.join("faketime/libfaketimeMT.so.1")));
    let library = found.into_iter().find(|path| path.is_file());
    if library.is_none() {
        testkit::skip("bending clocks needs Debian's package faketime");
    }
    library
}

/// Returns an environment that skews the wall clock by the value in the `offset` file. Edits apply immediately.
pub(crate) fn skewed_clock_env(library: &Path, offset: &Path) -> Vec<(&'static str, OsString)> {
    vec![
        ("LD_PRELOAD", library.into()),
        ("FAKETIME_TIMESTAMP_FILE", offset.into()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ("FAKETIME_NO_CACHE", "1".into()),
    ]
}

fn set_clock_offset(file: &Path, offset: &str) {
    std::fs::write(file, offset).expect("written");
}

async fn put(cluster: &ProcessCluster, through: usize, key: &str, ttl: Option<Duration>) -> Result<(), String> {
    let put = PutOptions { ttl, ..PutOptions::default() };
    let done = cluster.client(through).put(key.as_bytes(), Bytes::from_static(b"v"), &put).await;
    done.map(drop).map_err(|error| error.problem().map_or(error.to_string(), |problem| problem.kind.clone()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clock_skew_is_reported_and_does_not_affect_ttls() {
    let Some(library) = find_libfaketime() else { return };
    let mut cluster = ProcessCluster::prepare(3).await;
    let offset = cluster.directory().join("offset");
    set_clock_offset(&offset, "+0");
    cluster.nodes[0].environment = skewed_clock_env(&library, &offset);
    cluster.start_all();
    cluster.bootstrap().await;
    cluster.await_ready().await;
    eventually("clocks to be compared", WAIT_TIMEOUT, async || {
        let view = cluster.client(0).cluster().await.map_err(|error| error.to_string())?;
        if view.this_node.clocks.len() == 3 { Ok(()) } else { Err(format!("{:?}", view.this_node.clocks)) }
    })
    .await;

    set_clock_offset(&offset, "+8h");
    let ttl = Some(Duration::from_secs(1));
    assert_eq!(put(&cluster, 0, "refused", ttl).await, Err("urn:kvstore:error:wrong-clock".to_owned()), "at once");
    put(&cluster, 0, "ahead", None).await.expect("taken without a ttl");
    for other in [1, 2] {
        put(&cluster, other, "kept", Some(Duration::from_secs(600))).await.expect("their clocks are right");
        eventually("the others to tell", WAIT_TIMEOUT, async || {
            let view = cluster.client(other).cluster().await.map_err(|error| error.to_string())?;
            let wrong = view.this_node.clocks.iter().filter(|(_, clock)| clock.wrong).map(|(name, _)| name.as_str());
            let wrong: Vec<_> = wrong.collect();
            if wrong == ["a1"] { Ok(()) } else { Err(format!("{wrong:?}")) }
        })
        .await;
    }
    // The skewed node decides expiry by its peers' clocks, even when it evaluates a condition for another node.
    for number in 0..16 {
        let (key, ttl) = (format!("lock-{number}"), Some(Duration::from_secs(600)));
        put(&cluster, 1, &key, ttl).await.expect("its clock is right");
        let other = PutOptions::default();
        let taken =
            cluster.client(2).put_if(key.as_bytes(), "theirs".into(), &other, &Precondition::Absent, None).await;
        assert!(matches!(taken, Ok(Changed::NotMet { etag: Some(_) })), "{key}: {taken:?}");
    }
    let found = cluster.client(0).get(b"kept", kvclient::Options::default()).await.expect("a read");
    assert!(found.is_some(), "a wrong clock ended a value");
    let metrics = cluster.client(1).metrics().await.expect("metrics");
    assert!(metrics.contains("kvnode_clock_wrong{peer=\"a1\"} 1"), "{metrics}");

    set_clock_offset(&offset, "+0");
    for node in 0..3 {
        // A key with a stamp from the future can still be overwritten.
        put(&cluster, node, "ahead", None).await.expect("taken");
        let key = format!("short-{node}");
        put(&cluster, node, &key, ttl).await.expect("the clock is right again");
        let written = clock::monotonic_now();
        let client = cluster.client(node);
        eventually("the value to end", Duration::from_secs(10), async || {
            match client.get(key.as_bytes(), kvclient::Options::default()).await {
                Ok(None) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
        assert!(written.elapsed() >= Duration::from_secs(1), "it ended early");
    }
}

/// A node that reads its wall clock twice for one decision sees two different clocks here.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_is_set_during_a_request_ends_no_value() {
    let Some(library) = find_libfaketime() else { return };
    let mut cluster = ProcessCluster::prepare(3).await;
    let offset = cluster.directory().join("offset");
    set_clock_offset(&offset, "+0");
    cluster.nodes[0].environment = skewed_clock_env(&library, &offset);
    cluster.start_all();
    cluster.bootstrap().await;
    cluster.await_ready().await;
    let ttl = Some(Duration::from_secs(600));
    eventually("clocks to be compared", WAIT_TIMEOUT, async || put(&cluster, 0, "kept", ttl).await).await;

    // The thread also ends when a failed assertion drops the sender.
    let (keep_setting, stop) = std::sync::mpsc::channel::<()>();
    let setter = std::thread::spawn(move || {
        // The file is overwritten in place, so that the node never finds it empty.
        let file = std::fs::File::options().write(true).open(&offset).expect("opened");
        for hours in [b"-1h", b"+0h"].iter().cycle() {
            file.write_all_at(*hours, 0).expect("written");
            if stop.recv_timeout(Duration::from_micros(20)) == Err(RecvTimeoutError::Disconnected) {
                return;
            }
        }
    });

    let client = cluster.client(0);
    let is_absent =
        async |key: &str| matches!(client.get(key.as_bytes(), kvclient::Options::default()).await, Ok(None));
    let mut accepted = 0;
    for number in 0..500 {
        assert!(!is_absent("kept").await, "read {number} found that a value had expired");
        let key = format!("new-{number}");
        if put(&cluster, 0, &key, ttl).await.is_ok() {
            accepted += 1;
            assert!(!is_absent(&key).await, "{key} expired as soon as it was written");
        }
    }
    drop(keep_setting);
    setter.join().expect("the clock was set");
    assert!((1..500).contains(&accepted), "the clock was always right or always wrong: {accepted} writes");
}
