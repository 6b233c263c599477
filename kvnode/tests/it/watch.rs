//! Watchers converge on the latest value of every key, across writers and node failures.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvclient::{Client, Config, Event, Precondition, PutOptions, Watching};
use kvnode::api::tokens::Role;
use kvnode::api::types::ListItem;
use kvnode::runtime::clock;

use super::cluster::{ProcessCluster, WAIT_TIMEOUT, eventually};
use super::roll::{await_in_sync, restart};
use super::workload::{StopFlag, options};

/// The timeout for a change to arrive, allowing for a busy machine.
const EVENT_TIMEOUT: Duration = Duration::from_secs(20);

/// A client that keeps a copy of what it watches.
pub(crate) struct WatchMirror {
    watching: Watching,
    known: BTreeMap<String, String>,
    /// Keys from before a reset that have not been sent again since.
    stale: BTreeSet<String>,
    resets: usize,
}

fn mirror(cluster: &ProcessCluster, nodes: &[usize], prefix: &str) -> WatchMirror {
    let endpoints = nodes.iter().map(|index| format!("https://{}", cluster.nodes[*index].address(8080))).collect();
    mirror_with_endpoints(cluster, endpoints, prefix)
}

/// Creates a mirror that uses these endpoints.
pub(crate) fn mirror_with_endpoints(cluster: &ProcessCluster, endpoints: Vec<String>, prefix: &str) -> WatchMirror {
    let config = Config::new(endpoints, cluster.ca_pem(), Some(cluster.token(Role::Read).to_owned()));
    let watching = Client::new(&config).expect("a valid config").watch(prefix.as_bytes(), true);
    WatchMirror { watching, known: BTreeMap::new(), stale: BTreeSet::new(), resets: 0 }
}

impl WatchMirror {
    fn apply(&mut self, event: Event) {
        let text = |item: &ListItem| {
            let value = item.value.as_ref().map(|value| STANDARD.decode(value).expect("base64"));
            String::from_utf8(value.expect("a put has a value")).expect("text")
        };
        match event {
            Event::Put(item) => {
                self.stale.remove(&item.key);
                self.known.insert(item.key.clone(), text(&item));
            }
            Event::Delete(item) => drop(self.known.remove(&item.key)),
            Event::Reset => {
                self.resets += 1;
                self.stale = self.known.keys().cloned().collect();
            }
            Event::Complete => {
                let stale = std::mem::take(&mut self.stale);
                self.known.retain(|key, _| !stale.contains(key));
            }
        }
    }

    /// Applies events until stopped.
    pub(crate) async fn follow(&mut self, stop: &StopFlag) {
        while !stop.is_set() {
            match clock::until(clock::monotonic_now() + Duration::from_secs(5), self.watching.next_event()).await {
                Some(Ok(event)) => self.apply(event),
                Some(Err(_)) => clock::sleep(Duration::from_millis(50)).await,
                None => {}
            }
        }
    }

    /// Applies events until the mirror equals `expected`.
    async fn await_values(&mut self, expected: &[(&str, &str)]) {
        self.await_map(expected.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()).await;
    }

    pub(crate) async fn await_map(&mut self, expected: BTreeMap<String, String>) {
        let deadline = clock::monotonic_now() + EVENT_TIMEOUT;
        while self.known != expected || !self.stale.is_empty() {
            match clock::until(deadline, self.watching.next_event()).await {
                Some(Ok(event)) => self.apply(event),
                Some(Err(_)) => clock::sleep(Duration::from_millis(50)).await,
                None => panic!("it knows {:?} and not {expected:?}", self.known),
            }
        }
    }
}

async fn put(client: &Client, key: &str, value: &str) {
    let put = PutOptions { options: options(), ..PutOptions::default() };
    eventually("a put", WAIT_TIMEOUT, async || {
        client.put(key.as_bytes(), value.to_owned().into(), &put).await.map_err(|error| error.to_string())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_sees_what_others_write_through_other_nodes() {
    let cluster = ProcessCluster::start().await;
    let (one, other) = (cluster.client(1), cluster.client(2));
    put(&one, "w/old", "1").await;
    put(&one, "x/old", "1").await;
    let mut mirror = mirror(&cluster, &[0], "w/");
    mirror.await_values(&[("w/old", "1")]).await;

    put(&one, "w/a", "2").await;
    put(&other, "x/a", "2").await;
    mirror.await_values(&[("w/a", "2"), ("w/old", "1")]).await;
    other.delete(b"w/old", options()).await.expect("deleted");
    let plain = PutOptions { options: options(), ..PutOptions::default() };
    one.put_if(b"w/c", "3".into(), &plain, &Precondition::Absent, None).await.expect("written");
    mirror.await_values(&[("w/a", "2"), ("w/c", "3")]).await;

    let short = PutOptions { ttl: Some(Duration::from_secs(2)), ..plain };
    one.put(b"w/short", "4".into(), &short).await.expect("written");
    mirror.await_values(&[("w/a", "2"), ("w/c", "3"), ("w/short", "4")]).await;
    mirror.await_values(&[("w/a", "2"), ("w/c", "3")]).await;
    assert_eq!(mirror.resets, 0, "nothing was missed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_survives_replica_and_serving_node_failures() {
    let mut cluster = ProcessCluster::start().await;
    let mut mirror = mirror(&cluster, &[0, 1, 2], "w/");
    put(&cluster.client(1), "w/a", "1").await;
    mirror.await_values(&[("w/a", "1")]).await;

    // With one replica down, no event is lost.
    cluster.kill(2);
    put(&cluster.client(1), "w/a", "2").await;
    mirror.await_values(&[("w/a", "2")]).await;
    cluster.start_node(2);
    cluster.await_ready().await;
    assert_eq!(mirror.resets, 0, "two of three nodes hear of every write");

    // Kill the node that serves the watch, and write through the others.
    cluster.kill(0);
    put(&cluster.client(1), "w/a", "3").await;
    put(&cluster.client(2), "w/b", "1").await;
    mirror.await_values(&[("w/a", "3"), ("w/b", "1")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn graceful_restart_causes_no_watch_reset() {
    let mut cluster = ProcessCluster::start().await;
    await_in_sync(&cluster).await;
    let mut mirror = mirror(&cluster, &[0], "w/");
    for (index, value) in [(1, "1"), (2, "2")] {
        put(&cluster.client(index), "w/a", value).await;
        mirror.await_values(&[("w/a", value)]).await;
        restart(&mut cluster, index).await;
    }
    put(&cluster.client(0), "w/a", "4").await;
    mirror.await_values(&[("w/a", "4")]).await;
    assert_eq!(mirror.resets, 0, "each node goes on where its last process ended");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watcher_moves_from_one_silent_node_to_the_next_without_a_reset() {
    let mut cluster = ProcessCluster::start().await;
    await_in_sync(&cluster).await;
    let mut cursor = None;
    for index in 0..3 {
        let mut mirror = mirror(&cluster, &[index], "w/");
        mirror.watching = mirror.watching.from(cursor.clone());
        // The first value is written while the watcher is away. Only events after the catch-up have a cursor.
        for round in 0.. {
            let value = format!("{index}.{round}");
            put(&cluster.client(index), "w/a", &value).await;
            mirror.await_values(&[("w/a", &value)]).await;
            if round > 2 && mirror.watching.cursor() != cursor.as_deref() {
                break;
            }
        }
        assert_eq!(mirror.resets, 0, "on node {index}");
        cursor = mirror.watching.cursor().map(str::to_owned);
        cluster.heal();
        await_in_sync(&cluster).await;
        cluster.pause(index);
    }
    cluster.heal();
}

/// Asserts that a watch's next event is a put of this value. Returns the cursor after it.
async fn expect_put(watching: &mut Watching, value: &str) -> Option<String> {
    let event = clock::until(clock::monotonic_now() + EVENT_TIMEOUT, watching.next_event()).await;
    let expected = Some(STANDARD.encode(value));
    assert!(matches!(&event, Some(Ok(Event::Put(item))) if item.value == expected), "{event:?} instead of {value}");
    watching.cursor().map(str::to_owned)
}

/// Waits for the cursor that shows that a new watch has started, and asserts that no event precedes it.
async fn await_first_cursor(watching: &mut Watching) {
    eventually("a cursor", WAIT_TIMEOUT, async || {
        let event = clock::until(clock::monotonic_now() + Duration::from_millis(300), watching.next_event()).await;
        assert!(event.is_none(), "{event:?}");
        // The id that opens a stream has four characters.
        watching.cursor().filter(|cursor| cursor.len() > 4).map(drop).ok_or("none yet".to_owned())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_of_one_key_resumes_on_each_of_six_nodes_without_extra_events() {
    let cluster = ProcessCluster::start_six().await;
    let writer = cluster.client(0);
    put(&writer, "k", "before").await;
    let mut watching = writer.watch_key(b"k", false);
    await_first_cursor(&mut watching).await;
    let mut cursor = watching.cursor().map(str::to_owned);
    for index in 0..6 {
        put(&writer, "k", "while away").await;
        let mut watching = cluster.client(index).watch_key(b"k", false).from(cursor);
        cursor = expect_put(&mut watching, "while away").await;
        // The long value does not fit in a page of the feed.
        for value in ["1", "2", &"3".repeat(20_000), "4"] {
            put(&writer, "k2", "other").await;
            put(&writer, "k", value).await;
            cursor = expect_put(&mut watching, value).await;
        }
    }
    for watching in [writer.watch(b"k", false), writer.watch_key(b"k2", false)] {
        let event = watching.from(cursor.clone()).next_event().await;
        assert!(matches!(event, Ok(Event::Reset)), "the cursor of another watch gives {event:?}");
    }
}

/// Resumes a watch of `w/a` on a node, and follows writes until it has a new cursor. Returns the number of resets.
async fn resume_key_on(cluster: &ProcessCluster, index: usize, cursor: &mut Option<String>) -> usize {
    let watching = cluster.client(index).watch_key(b"w/a", true).from(cursor.clone());
    let mut mirror = WatchMirror { watching, known: BTreeMap::new(), stale: BTreeSet::new(), resets: 0 };
    for round in 0.. {
        let value = format!("{index}.{round}");
        put(&cluster.client(round % 6), "w/a", &value).await;
        mirror.await_values(&[("w/a", &value)]).await;
        if round > 5 && mirror.watching.cursor() != cursor.as_deref() {
            break;
        }
    }
    *cursor = mirror.watching.cursor().map(str::to_owned);
    mirror.resets
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "deep: upgrade"]
async fn watch_of_one_key_resumes_across_releases() {
    let Ok(previous) = std::env::var("KVSTORE_PREVIOUS_KVNODE") else {
        return testkit::skip("the upgrade test needs KVSTORE_PREVIOUS_KVNODE");
    };
    let mut cluster = ProcessCluster::prepare(3).await;
    cluster.add_nodes(&["a", "b", "c"], 2);
    // Zone a has a replica of every key.
    for index in [0, 3] {
        cluster.nodes[index].set_binary(Some(&previous));
    }
    cluster.start_all();
    cluster.bootstrap().await;
    await_in_sync(&cluster).await;
    let mut cursor = None;
    for index in [1, 0, 2, 0] {
        assert_eq!(resume_key_on(&cluster, index, &mut cursor).await, 0, "in a mixed cluster, on node {index}");
    }
    for index in [0, 3] {
        cluster.nodes[index].set_binary(None);
        restart(&mut cluster, index).await;
    }
    for index in [4, 0] {
        assert_eq!(resume_key_on(&cluster, index, &mut cursor).await, 0, "after the upgrade, on node {index}");
    }
    for index in [0, 3] {
        cluster.nodes[index].set_binary(Some(&previous));
        restart(&mut cluster, index).await;
    }
    assert_eq!(resume_key_on(&cluster, 5, &mut cursor).await, 0, "with a replica of the previous release");
    assert_eq!(resume_key_on(&cluster, 0, &mut cursor).await, 0, "on a node of the previous release");
}
