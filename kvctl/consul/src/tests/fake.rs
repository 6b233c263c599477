//! A cluster in memory, as awkward as a real one: calls interleave, nodes disagree on expiry, writes lose their
//! response or arrive late, and a listing reads its keys at different times.

use std::collections::{BTreeMap, VecDeque};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use kvclient::Precondition;
use kvnode_runtime::clock;
use parking_lot::{Mutex, MutexGuard};

use crate::engine::{Detail, Engine, Safeguard, Snapshot, Subject};
use crate::failure::{Denial, Failure};
use crate::rules::{PutAction, Write};
use crate::session::{Behavior, SessionId, SessionSettings};
use crate::store::{Change, DeleteOutcome, Entry, ListedKey, Page, Position, Store, WriteFailure};

pub(super) const SESSIONS: &str = "app/sessions/";
pub(super) const TTL: Duration = Duration::from_secs(10);
const PAGE_KEYS: usize = 3;

/// The ways in which a write fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteFault {
    /// It succeeds, so that a later write gets the next fault.
    None,
    Refused,
    ResponseLost,
    /// It times out, and is applied by [`World::deliver_late_writes`].
    Late,
    /// The same, but the call never returns.
    Hangs,
}

struct Record {
    entry: Entry,
    expires: Option<Duration>,
}

struct LateWrite {
    client: usize,
    key: Vec<u8>,
    precondition: Precondition,
    change: Change,
}

#[derive(Default)]
pub(super) struct World {
    pub(super) now: Duration,
    /// How far the clock of the node that gets the next calls is behind.
    pub(super) lag: Duration,
    pub(super) write_faults: VecDeque<WriteFault>,
    /// Reads of keys with this prefix fail.
    pub(super) unreadable: Option<&'static str>,
    /// The number of keys that listings have read.
    pub(super) listed: usize,
    pub(super) pages: usize,
    pub(super) applied_writes: u64,
    pub(super) denied_calls: usize,
    clients: usize,
    records: BTreeMap<Vec<u8>, Record>,
    late_writes: Vec<LateWrite>,
}

impl World {
    pub(super) fn live(&self, key: &[u8]) -> Option<&Entry> {
        let record = self.records.get(key)?;
        record.expires.is_none_or(|expires| self.now < expires + self.lag).then_some(&record.entry)
    }

    pub(super) fn deliver_late_writes(&mut self) {
        for LateWrite { key, precondition, change, .. } in std::mem::take(&mut self.late_writes) {
            self.apply(&key, &precondition, change);
        }
    }

    pub(super) fn put_natively(&mut self, key: &str, value: Bytes, content_type: &str) {
        let current = self.live(key.as_bytes());
        let precondition = current.map_or(Precondition::Absent, |entry| Precondition::Is(entry.etag.clone()));
        self.apply(key.as_bytes(), &precondition, Change::Put { value, content_type: content_type.into(), ttl: None });
    }

    pub(super) fn delete_natively(&mut self, key: &str) {
        self.records.remove(key.as_bytes());
    }

    pub(super) fn keys(&self) -> Vec<String> {
        self.records.keys().map(|key| String::from_utf8_lossy(key).into_owned()).collect()
    }

    fn apply(&mut self, key: &[u8], precondition: &Precondition, change: Change) -> Option<String> {
        let current = self.live(key).cloned();
        if *precondition != current.as_ref().map_or(Precondition::Absent, |entry| Precondition::Is(entry.etag.clone()))
        {
            return None;
        }

        self.applied_writes += 1;
        let etag = format!("\"{}\"", self.applied_writes);
        let old_expiry = self.records.remove(key).and_then(|record| record.expires);
        let record = match change {
            Change::Delete => return Some(etag),
            Change::Rewrite(entry) => Record { entry: Entry { etag, ..entry }, expires: old_expiry },
            Change::Renew(ttl) => {
                Record { entry: Entry { etag, ..current.expect("it had an ETag") }, expires: Some(self.now + ttl) }
            }
            Change::Put { value, content_type, ttl } => {
                let content_type = Some(content_type);
                let entry = Entry {
                    key: key.to_vec(),
                    value,
                    etag,
                    content_type,
                    content_encoding: None,
                    has_ttl: ttl.is_some(),
                };
                Record { entry, expires: ttl.map(|ttl| self.now + ttl) }
            }
        };
        let etag = record.entry.etag.clone();
        self.records.insert(key.to_vec(), record);
        Some(etag)
    }
}

/// The cluster as one token sees it. The default token may do everything.
#[derive(Clone, Default)]
pub(super) struct FakeStore {
    world: Arc<Mutex<World>>,
    client: usize,
    /// The token may only read the keys with this prefix.
    read_only: Option<&'static str>,
    prefix: &'static str,
}

impl FakeStore {
    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock()
    }

    pub(super) fn read_only(&self) -> Self {
        self.read_only_under("")
    }

    pub(super) fn read_only_under(&self, prefix: &'static str) -> Self {
        Self { read_only: Some(prefix), ..self.other_client() }
    }

    pub(super) fn other_client(&self) -> Self {
        let mut world = self.world();
        world.clients += 1;
        Self { client: world.clients, ..self.clone() }
    }

    fn deny(&self) -> Failure {
        self.world().denied_calls += 1;
        Failure::Denied(Denial::Key, "role or prefix".to_owned())
    }

    pub(super) fn limited_to(&self, prefix: &'static str) -> Self {
        Self { prefix, ..self.other_client() }
    }

    fn check_readable(&self, key: &[u8]) -> Result<(), Failure> {
        if !key.starts_with(self.prefix.as_bytes()) {
            return Err(self.deny());
        }
        if self.world().unreadable.is_some_and(|prefix| key.starts_with(prefix.as_bytes())) {
            return Err(Failure::Unavailable("no quorum".to_owned()));
        }
        Ok(())
    }
}

impl Store for FakeStore {
    async fn get(&self, key: &[u8]) -> Result<Option<Entry>, Failure> {
        let_others_run().await;
        self.check_readable(key)?;
        let entry = self.world().live(key).cloned();
        let_others_run().await;
        Ok(entry)
    }

    /// Reads the keys one at a time, from the last to the first.
    async fn list(&self, prefix: &[u8], _: bool, Position { start, cursor }: Position) -> Result<Page, Failure> {
        self.check_readable(prefix)?;
        let mut entries = Vec::new();
        let mut end = [prefix, &[u8::MAX]].concat();
        let is_large = self.world().records.len() > 1000;
        loop {
            if !is_large {
                let_others_run().await;
            }
            let mut world = self.world();
            let Some((key, _)) = world.records.range(prefix.to_vec()..end).next_back() else { break };
            end = key.clone();
            entries.extend(world.live(&end).cloned());
            world.listed += 1;
        }

        entries.retain(|entry| cursor.as_ref().is_none_or(|cursor| entry.key.as_slice() > cursor.as_bytes()));
        entries.retain(|entry| start.as_ref().is_none_or(|start| entry.key >= *start));
        entries.reverse();
        let page_keys = if is_large { 1000 } else { PAGE_KEYS };
        let next = (entries.len() > page_keys).then(|| String::from_utf8_lossy(&entries[page_keys - 1].key).into());
        entries.truncate(page_keys);
        self.world().pages += 1;
        Ok(Page { entries, next })
    }

    async fn write(
        &self,
        key: &[u8],
        precondition: &Precondition,
        change: Change,
    ) -> Result<Option<String>, WriteFailure> {
        let_others_run().await;
        if self.read_only.is_some_and(|prefix| key.starts_with(prefix.as_bytes()))
            || !key.starts_with(self.prefix.as_bytes())
        {
            return Err(WriteFailure::NotApplied(self.deny()));
        }

        let failure = Failure::Unavailable("fault".to_owned());
        let fault = self.world().write_faults.pop_front();
        let result = match fault {
            None | Some(WriteFault::None) => {
                let mut world = self.world();
                // Only this case of `Store::write`'s promise is modelled, because the engine must need no other.
                if *precondition == Precondition::Absent && change == Change::Delete {
                    world.late_writes.retain(|late| late.client != self.client || late.key != key);
                }
                Ok(world.apply(key, precondition, change))
            }
            Some(WriteFault::Refused) => Err(WriteFailure::NotApplied(failure)),
            Some(WriteFault::ResponseLost) => {
                self.world().apply(key, precondition, change);
                Err(WriteFailure::Unknown(failure))
            }
            Some(WriteFault::Late | WriteFault::Hangs) => {
                let write =
                    LateWrite { client: self.client, key: key.to_vec(), precondition: precondition.clone(), change };
                self.world().late_writes.push(write);
                Err(WriteFailure::Unknown(failure))
            }
        };

        if fault == Some(WriteFault::Hangs) {
            std::future::pending::<()>().await;
        }
        let_others_run().await;
        result
    }

    async fn delete_batch(&self, keys: &[ListedKey]) -> Vec<DeleteOutcome> {
        let deletes = keys.iter().map(|ListedKey { key, etag }| async move {
            match self.write(key, &Precondition::Is(etag.clone()), Change::Delete).await {
                Ok(Some(_)) => DeleteOutcome::Deleted,
                Ok(None) | Err(WriteFailure::NotApplied(_)) => DeleteOutcome::NotApplied,
                Err(WriteFailure::Unknown(_)) => DeleteOutcome::Unknown,
            }
        });
        futures_util::future::join_all(deletes).await
    }

    async fn pause(&self, duration: Duration) {
        self.world().now += duration;
        let_others_run().await;
    }
}

pub(super) async fn let_others_run() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        context.waker().wake_by_ref();
        if std::mem::replace(&mut has_yielded, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

pub(super) fn step<T>(future: Pin<&mut (impl Future<Output = T> + ?Sized)>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Runs a future, and drops it if it does not end, as a deadline would.
pub(super) fn try_run<T>(future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    (0..1_000_000).find_map(|_| if let Poll::Ready(output) = step(future.as_mut()) { Some(output) } else { None })
}

#[track_caller]
pub(super) fn run<T>(future: impl Future<Output = T>) -> T {
    try_run(future).expect("the operation ends")
}

pub(super) fn put(value: &str, action: PutAction) -> Write {
    Write::Put { value: Bytes::copy_from_slice(value.as_bytes()), flags: 0, action }
}

pub(super) fn set(value: &str) -> Write {
    put(value, PutAction::Set { cas: None })
}

pub(super) fn acquire(id: SessionId) -> Write {
    put("held", PutAction::Acquire(id))
}

pub(super) fn release(id: SessionId) -> Write {
    put("", PutAction::Release(id))
}

pub(super) fn settings(behavior: Behavior, lock_delay_millis: u32) -> SessionSettings {
    SessionSettings { name: String::new(), ttl_text: "10s".to_owned(), ttl_millis: 10_000, behavior, lock_delay_millis }
}

pub(super) fn prefix(text: &str) -> Subject {
    Subject::Prefix { prefix: text.into(), detail: Detail::Entries }
}

/// A proxy, whose methods run one operation to its end.
pub(super) struct Proxy {
    pub(super) engine: Engine<FakeStore>,
    pub(super) store: FakeStore,
}

impl Proxy {
    pub(super) fn new(store: &FakeStore, skipped: impl IntoIterator<Item = Safeguard>) -> Self {
        let start = clock::monotonic_now();
        let world = Arc::clone(&store.world);
        let mut engine = Engine::new(SESSIONS.parse().unwrap(), move || start + world.lock().now);
        engine.skipped.extend(skipped);
        Self { engine, store: store.other_client() }
    }

    pub(super) fn session(&self, behavior: Behavior, lock_delay_millis: u32) -> SessionId {
        let id = SessionId::from_random(rand::random());
        run(self.engine.create_session(&self.store, id, settings(behavior, lock_delay_millis))).unwrap();
        id
    }

    /// Creates a session that holds the key.
    pub(super) fn holder_of(&self, key: &str, behavior: Behavior, lock_delay_millis: u32) -> SessionId {
        let id = self.session(behavior, lock_delay_millis);
        assert_eq!(self.write(key, &acquire(id)), Ok(true));
        id
    }

    pub(super) fn write(&self, key: &str, write: &Write) -> Result<bool, Failure> {
        run(self.engine.write(&self.store, key.as_bytes(), write))
    }

    pub(super) fn get(&self, key: &str) -> Result<Snapshot, Failure> {
        run(self.engine.read(&self.store, &Subject::Key(key.into())))
    }

    pub(super) fn session_on(&self, key: &str) -> Option<SessionId> {
        self.get(key).unwrap().keys.first().and_then(|key| key.state.session())
    }

    pub(super) fn renews(&self, id: SessionId) -> bool {
        run(self.engine.renew_session(&self.store, id)).unwrap().is_some()
    }

    pub(super) fn destroy(&self, id: SessionId) {
        run(self.engine.destroy_session(&self.store, id)).unwrap();
    }
}
