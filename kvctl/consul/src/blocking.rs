//! Blocking queries, and the watches that they share.
//!
//! Queries with the same token and subject share one task. Its watch only signals: after each event the task reads the
//! subject from a quorum, once for all of them. It also reads on a timer, because the end of a session changes no
//! watched key, and because a holder that is cut off must get an error instead of silence.
//!
//! A query is answered only from a read that began after the query arrived. An earlier read can lack a write through
//! another proxy, whose event is still on its way. Queries that arrive together share the next read.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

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
type Reads = watch::Receiver<Option<SharedRead>>;

#[derive(Clone)]
struct SharedRead {
    began: Instant,
    result: ReadResult,
}

struct Watch {
    /// The latest read, or `None` before the first. The receivers are the queries.
    reads: watch::Sender<Option<SharedRead>>,
    read_now: Notify,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct WatchId {
    token: Fingerprint,
    subject: Subject,
}

pub(crate) struct BlockingQueries {
    engine: Arc<Engine<Client>>,
    tasks: Tasks,
    watches: Mutex<HashMap<WatchId, Arc<Watch>>>,
    /// The subjects that a query is reading by itself.
    own_reads: Mutex<HashSet<WatchId>>,
}

/// Keeps an entry in [`BlockingQueries::own_reads`] until it is dropped.
struct OwnRead<'a> {
    queries: &'a BlockingQueries,
    id: &'a WatchId,
}

impl Drop for OwnRead<'_> {
    fn drop(&mut self) {
        self.queries.own_reads.lock().remove(self.id);
    }
}

impl BlockingQueries {
    pub(crate) fn new(engine: Arc<Engine<Client>>, tasks: Tasks) -> Arc<Self> {
        Arc::new(Self { engine, tasks, watches: Mutex::default(), own_reads: Mutex::default() })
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

        let arrived_at = clock::monotonic_now();
        let id = WatchId { token: caller.token, subject: subject.clone() };
        if let Some(_own_read) = self.begin_own_read(&id) {
            let snapshot = self.read(&caller.client, subject).await?;
            if snapshot.index > known {
                return Ok(snapshot);
            }
        }

        let (watch, mut reads) = self.subscribe(id, &caller.client)?;
        let response = async {
            if let Some(result) = clock::until(arrived_at + wait, watch.read_above(&mut reads, known, arrived_at)).await
            {
                return result;
            }

            // Nothing has changed, unless the proxy is cut off. Only a recent read distinguishes these cases.
            let recently = arrived_at + wait.saturating_sub(SHORT_POLL);
            watch.read_above(&mut reads, 0, recently).await
        };
        tokio::select! {
            result = response => result,
            () = self.tasks.stopping() => self.read(&caller.client, subject).await,
        }
    }

    /// A query reads by itself first, so that a refusal or an old index needs no watch. Returns `None` if a watch works
    /// already, or if another query is reading: many that come at once must share their reads too.
    fn begin_own_read<'a>(&'a self, id: &'a WatchId) -> Option<OwnRead<'a>> {
        let is_working = |watch: &Arc<Watch>| watch.reads.borrow().as_ref().is_some_and(|read| read.result.is_ok());
        let is_alone = !self.watches.lock().get(id).is_some_and(is_working) && self.own_reads.lock().insert(id.clone());
        is_alone.then(|| OwnRead { queries: self, id })
    }

    async fn read(&self, client: &Client, subject: &Subject) -> ReadResult {
        with_deadline(self.engine.read(client, subject)).await.map(Arc::new)
    }

    fn subscribe(self: &Arc<Self>, id: WatchId, client: &Client) -> Result<(Arc<Watch>, Reads), Failure> {
        let mut watches = self.watches.lock();
        if let Some(watch) = watches.get(&id) {
            return Ok((Arc::clone(watch), watch.reads.subscribe()));
        }
        if watches.len() >= MAX_WATCHES {
            return Err(Failure::Busy(format!(
                "the proxy already watches {MAX_WATCHES} keys and prefixes; watch a common prefix, or start another proxy"
            )));
        }

        let (reads, receiver) = watch::channel(None);
        let watch = Arc::new(Watch { reads, read_now: Notify::new() });
        watches.insert(id.clone(), Arc::clone(&watch));
        self.tasks.spawn("consul-watch", Arc::clone(self).run_watch(id, client.clone(), Arc::clone(&watch)));
        Ok((watch, receiver))
    }

    async fn run_watch(self: Arc<Self>, id: WatchId, client: Client, watch: Arc<Watch>) {
        tokio::select! {
            never = self.signal_changes(&client, &id.subject, &watch) => match never {},
            never = self.publish_reads(&client, &id.subject, &watch) => match never {},
            () = self.remove_when_unused(&id, &watch) => {}
        }
    }

    async fn signal_changes(&self, client: &Client, subject: &Subject, watch: &Watch) -> Infallible {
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
                Ok(_) => watch.read_now.notify_one(),
                // The read reports the failure if it has one too. Otherwise this polls until a node accepts the watch.
                Err(_) => {
                    watch.read_now.notify_one();
                    clock::sleep(SHORT_POLL).await;
                }
            }
        }
    }

    async fn publish_reads(&self, client: &Client, subject: &Subject, watch: &Watch) -> Infallible {
        let mut interval = SHORT_POLL;
        loop {
            clock::until(clock::monotonic_now() + interval, watch.read_now.notified()).await;

            let began = clock::monotonic_now();
            let result = self.read(client, subject).await;
            interval = match &result {
                Ok(snapshot) if snapshot.is_overtaken => Duration::ZERO,
                Ok(snapshot) if snapshot.keys.iter().all(|key| key.state.session().is_none()) => LONG_POLL,
                _ => SHORT_POLL,
            };
            watch.reads.send_replace(Some(SharedRead { began, result }));
        }
    }

    async fn remove_when_unused(&self, id: &WatchId, watch: &Watch) {
        loop {
            watch.reads.closed().await;
            clock::sleep(LINGER).await;

            // Queries subscribe under this lock, so none can join a watch that is ending.
            let mut watches = self.watches.lock();
            if watch.reads.is_closed() {
                watches.remove(id);
                return;
            }
        }
    }
}

impl Watch {
    /// Waits for a read that began after `since`, and that has failed or has an index above `known`.
    async fn read_above(&self, reads: &mut Reads, known: u64, since: Instant) -> ReadResult {
        let mut has_requested_read = false;
        loop {
            let latest = reads.borrow_and_update().clone();
            if let Some(SharedRead { began, result }) = latest {
                let has_changed = result.as_ref().is_ok_and(|snapshot| snapshot.index > known);
                if began > since && (has_changed || result.is_err()) {
                    return result;
                }
                if has_changed && !has_requested_read {
                    has_requested_read = true;
                    self.read_now.notify_one();
                }
            }
            reads.changed().await.expect("invariant: the watch owns the sender of its reads");
        }
    }
}
