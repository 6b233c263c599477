//! Blocking queries, and the watches that they share.
//!
//! Queries with the same token and subject share one task. Its watch only signals: after each event the task reads the
//! subject from a quorum, once for all of them. It also reads on a timer, because the end of a session changes no
//! watched key, and because a holder that is cut off must get an error instead of silence.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kvclient::{Client, Event};
use kvnode_api::key_text;
use kvnode_runtime::clock;
use kvnode_runtime::tasks::Tasks;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::cluster::Caller;
use crate::engine::{Engine, Snapshot, Subject, with_deadline};
use crate::failure::Failure;
use crate::indexes::Fingerprint;
use crate::limits::MAX_WATCHES;

/// The interval of reads while a key has a holder, or while the watch or the reads fail.
const SHORT_POLL: Duration = Duration::from_secs(1);
/// The interval otherwise. It bounds the time until a query notices that the proxy is cut off.
const LONG_POLL: Duration = Duration::from_secs(30);
/// A watch outlives its last query by this time, because a client usually sends the next one at once.
const LINGER: Duration = Duration::from_secs(5);

type ReadResult = Result<Arc<Snapshot>, Failure>;
/// The latest read of a watch, or `None` before its first.
type Reads = watch::Sender<Option<ReadResult>>;

#[derive(Clone, PartialEq, Eq, Hash)]
struct WatchId {
    token: Fingerprint,
    subject: Subject,
}

pub(crate) struct BlockingQueries {
    engine: Arc<Engine<Client>>,
    tasks: Tasks,
    watches: Mutex<HashMap<WatchId, Reads>>,
}

impl BlockingQueries {
    pub(crate) fn new(engine: Arc<Engine<Client>>, tasks: Tasks) -> Arc<Self> {
        Arc::new(Self { engine, tasks, watches: Mutex::default() })
    }

    /// Responds once the subject's index is above `known`, or after `wait`, or when the proxy stops. It does not wait
    /// for an index that this proxy cannot have issued.
    pub(crate) async fn query(
        self: &Arc<Self>,
        caller: &Caller,
        subject: &Subject,
        known: u64,
        wait: Duration,
    ) -> ReadResult {
        if !self.engine.may_have_issued(known) {
            return self.read(&caller.client, subject).await;
        }

        // A watch that is at the client's index reports the next change, which saves each query its first read.
        let deadline = clock::monotonic_now() + wait;
        let id = WatchId { token: caller.token, subject: subject.clone() };
        let is_at_known = |reads: &Reads| matches!(&*reads.borrow(), Some(Ok(latest)) if latest.index == known);
        if !self.watches.lock().get(&id).is_some_and(is_at_known) {
            let snapshot = self.read(&caller.client, subject).await?;
            if snapshot.index > known {
                return Ok(snapshot);
            }
        }

        let reads = self.subscribe(id, &caller.client)?;
        tokio::select! {
            Some(result) = next_change(reads, known) => return result,
            () = clock::sleep_until(deadline) => {}
            () = self.tasks.stopping() => {}
        }
        self.read(&caller.client, subject).await
    }

    async fn read(&self, client: &Client, subject: &Subject) -> ReadResult {
        with_deadline(self.engine.read(client, subject)).await.map(Arc::new)
    }

    fn subscribe(
        self: &Arc<Self>,
        id: WatchId,
        client: &Client,
    ) -> Result<watch::Receiver<Option<ReadResult>>, Failure> {
        let mut watches = self.watches.lock();
        if let Some(reads) = watches.get(&id) {
            return Ok(reads.subscribe());
        }
        if watches.len() >= MAX_WATCHES {
            return Err(Failure::Busy(format!(
                "the proxy already watches {MAX_WATCHES} keys and prefixes; watch a common prefix, or start another proxy"
            )));
        }

        let (reads, receiver) = watch::channel(None);
        watches.insert(id.clone(), reads.clone());
        self.tasks.spawn("consul-watch", Arc::clone(self).run_watch(id, client.clone(), reads));
        Ok(receiver)
    }

    async fn run_watch(self: Arc<Self>, id: WatchId, client: Client, reads: Reads) {
        let changed = Notify::new();
        tokio::select! {
            never = self.signal_changes(&client, &id.subject, &changed) => match never {},
            never = self.publish_reads(&client, &id.subject, &changed, &reads) => match never {},
            () = self.remove_when_unused(&id, &reads) => {}
        }
    }

    async fn signal_changes(&self, client: &Client, subject: &Subject, changed: &Notify) -> Infallible {
        // The watch connects after the query's first read. With the present values it ends its start with an event,
        // and the read after that event covers the gap.
        let mut watching = match subject {
            Subject::Key(key) => client.watch_key(key, true),
            Subject::Prefix { prefix, .. } => client.watch(prefix, true),
        };
        let is_session =
            |key: &str| key_text::decode(key.as_bytes()).is_ok_and(|key| self.engine.sessions.covers(&key));

        loop {
            match watching.next_event().await {
                Ok(Event::Put(item) | Event::Delete(item)) if is_session(&item.key) => {}
                Ok(_) => changed.notify_one(),
                // The read reports the failure if it has one too. Otherwise this polls until a node accepts the watch.
                Err(_) => {
                    changed.notify_one();
                    clock::sleep(SHORT_POLL).await;
                }
            }
        }
    }

    async fn publish_reads(&self, client: &Client, subject: &Subject, changed: &Notify, reads: &Reads) -> Infallible {
        let mut interval = SHORT_POLL;
        loop {
            clock::until(clock::monotonic_now() + interval, changed.notified()).await;

            let result = self.read(client, subject).await;
            let has_no_holder =
                |snapshot: &Arc<Snapshot>| snapshot.keys.iter().all(|key| key.state.session().is_none());
            interval = if result.as_ref().is_ok_and(has_no_holder) { LONG_POLL } else { SHORT_POLL };
            reads.send_replace(Some(result));
        }
    }

    async fn remove_when_unused(&self, id: &WatchId, reads: &Reads) {
        loop {
            reads.closed().await;
            clock::sleep(LINGER).await;

            // Queries subscribe under this lock, so none can join a watch that is ending.
            let mut watches = self.watches.lock();
            if reads.is_closed() {
                watches.remove(id);
                return;
            }
        }
    }
}

/// Waits for a read with an index above `known`, or for the next failed one. Returns `None` if the watch ends.
async fn next_change(mut reads: watch::Receiver<Option<ReadResult>>, known: u64) -> Option<ReadResult> {
    // A change may have been published since the query's own read. A failure from before the query does not count.
    let mut latest = reads.borrow_and_update().clone().filter(Result::is_ok);
    loop {
        if let Some(result) = latest.filter(|result| !result.as_ref().is_ok_and(|snapshot| snapshot.index <= known)) {
            return Some(result);
        }
        reads.changed().await.ok()?;
        latest = reads.borrow_and_update().clone();
    }
}
