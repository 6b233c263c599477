//! Clients that watch the keys under `k/`, or one of them, and build a local view from the events.
//!
//! A watcher reconnects with its last cursor. Some watchers stay away for a long time, and the others reconnect
//! at once. At the end each view must match what reads return, and no value may have followed a newer one.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use kvnode_api::types::ListItem;
use kvsim_world::net::TcpStream;
use kvsim_world::time;
use rand::RngExt as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

use crate::clients::min_stamp_for_etag;
use crate::history::{self, WriteId, WriteOutcome, record_observation};
use crate::http::SimRequest;
use crate::plan::{NODE_NAMES, pick};
use crate::run::{Rule, Sim, sleep_millis};
use crate::stores::parse_key;

/// The read timeout of a stream. The daemon sends a keep-alive comment every 10 s.
const READ_TIMEOUT: Duration = Duration::from_secs(12);

/// The keys that are watched on their own, each by a steady and an intermittent watcher.
const SINGLE_KEYS: [&str; 3] = ["k/hot0", "k/cold0", "k/cold1"];

#[derive(Default)]
struct WatcherState {
    view: BTreeMap<String, WriteId>,
    cursor: Option<String>,
    /// The keys received so far, while a snapshot is in progress.
    snapshot: Option<BTreeSet<String>>,
    /// Every value that was received, in order.
    received: Vec<WriteId>,
    /// The name and data of the last event.
    last_event: String,
}

pub(crate) struct Watcher {
    number: usize,
    /// `None` for the prefix.
    key: Option<&'static str>,
    is_intermittent: bool,
    state: RefCell<WatcherState>,
}

pub(crate) fn start(sim: &Rc<Sim>) -> Vec<Rc<Watcher>> {
    let start = |number: usize| {
        let key =
            number.checked_sub(sim.plan.workload.watchers).map(|index| SINGLE_KEYS[index / 2 % SINGLE_KEYS.len()]);
        let is_intermittent = if key.is_some() { number % 2 == 1 } else { number == 1 };
        let watcher = Rc::new(Watcher { number, key, is_intermittent, state: RefCell::default() });
        kvsim_world::spawn(Rc::clone(&watcher).run(Rc::clone(sim)));
        watcher
    };
    (0..sim.plan.workload.watchers + sim.plan.workload.key_watchers).map(start).collect()
}

impl Watcher {
    pub(crate) fn watches(&self, key: &str) -> bool {
        self.key.map_or(key.starts_with("k/"), |watched| watched == key)
    }

    pub(crate) fn value_of(&self, key: &str) -> Option<WriteId> {
        self.state.borrow().view.get(key).copied()
    }

    async fn run(self: Rc<Self>, sim: Rc<Sim>) {
        let mut random = sim.random(100 + self.number);
        loop {
            let own_node = self.number.checked_sub(2).filter(|_| self.key.is_none());
            let pinned = sim.watched_node.get().or(own_node).filter(|_| !sim.is_ending.get());
            let node = pinned.unwrap_or_else(|| random.random_range(0..sim.plan.hosts));
            let is_intermittent = self.is_intermittent && !sim.is_ending.get();
            let stay = Duration::from_millis(if is_intermittent { random.random_range(500..6000) } else { 1 << 40 });
            time::until(time::now() + stay, self.watch(&sim, node)).await;
            // Many short sleeps, because a suspension of all hosts would end a single long one.
            let rounds = if is_intermittent { pick(&mut random, &[1, 10, 100, 1000]) } else { 1 };
            for _ in (0..rounds).take_while(|round| *round == 0 || !sim.is_ending.get()) {
                sleep_millis(200).await;
            }
        }
    }

    async fn watch(&self, sim: &Sim, node: usize) -> Option<()> {
        let range = self.key.map_or("prefix=k/".to_owned(), |key| format!("key={key}"));
        let mut request = SimRequest::new(format!("GET /v1/kv?watch&{range}"));
        let cursor = self.state.borrow().cursor.clone();
        match &cursor {
            Some(cursor) => request = request.header("last-event-id", cursor),
            None => self.state.borrow_mut().snapshot = Some(BTreeSet::new()),
        }
        let mut stream = BufReader::new(request.open(sim, node).await.ok()?);
        read_line(&mut stream).await?.contains(" 200 ").then_some(())?;
        while read_line(&mut stream).await? != "\r\n" {}
        sim.trace(format_args!("  watcher {} at {}", self.number, NODE_NAMES[node]));
        let mut text = String::new();
        loop {
            let length = usize::from_str_radix(read_line(&mut stream).await?.trim(), 16).ok().filter(|it| *it > 0)?;
            let mut chunk = vec![0; length + 2];
            time::until(time::now() + READ_TIMEOUT, stream.read_exact(&mut chunk)).await?.ok()?;
            text.push_str(&String::from_utf8_lossy(&chunk[..length]));
            while let Some(end) = text.find("\n\n") {
                self.receive(sim, text.drain(..end + 2).as_str());
            }
        }
    }

    fn receive(&self, sim: &Sim, event: &str) {
        let field = |name: &str| event.lines().find_map(|line| line.strip_prefix(name));
        let state = &mut *self.state.borrow_mut();
        state.cursor = field("id: ").map(str::to_owned).or(state.cursor.take());
        let Some(name) = field("event: ") else { return };
        let item = field("data: ").and_then(|data| serde_json::from_str::<ListItem>(data).ok());
        let key = item.as_ref().and_then(|item| item.text.clone()).unwrap_or_default();
        if let Some(item) = item.as_ref().filter(|item| item.value.is_some() && !sim.is_ending.get()) {
            sim.stores.borrow_mut().on_read(sim, &parse_key(&key), min_stamp_for_etag(&item.etag));
        }
        let value =
            item.and_then(|item| record_observation(sim, &key, &history::decode_base64(&item.value?), &item.etag));
        sim.trace(format_args!("  watcher {}: {name} {key} {value:?}", self.number));
        sim.count("watch events", 1);
        if self.key.is_some() {
            sim.count(if name == "reset" { "resets of single keys" } else { "events of single keys" }, 1);
            let event = format!("{name} {}", field("data: ").unwrap_or_default());
            if name == "put" && event == state.last_event {
                sim.fail(Rule::Watchers, format!("watcher {} got an event twice: {event}", self.number));
            }
            state.last_event = event;
        }
        match (name, value) {
            ("reset", _) => state.snapshot = Some(BTreeSet::new()),
            ("complete", _) => {
                let sent = state.snapshot.take();
                state.view.retain(|key, _| sent.as_ref().is_none_or(|sent| sent.contains(key)));
            }
            (_, Some(value)) => {
                state.snapshot.iter_mut().for_each(|sent| drop(sent.replace(key.clone())));
                state.view.insert(key, value);
                state.received.push(value);
            }
            (_, None) => drop(state.view.remove(&key)),
        }
    }

    /// Fails if value A arrived after value B, although A was acknowledged before the write of B began.
    pub(crate) fn check_order(&self, sim: &Sim) {
        let history = sim.history.borrow();
        let mut latest: BTreeMap<&str, WriteId> = BTreeMap::new();
        for &value in &self.state.borrow().received {
            let write = &history.writes[value];
            let newer = latest.entry(&write.key).or_insert(value);
            if write.verdict == WriteOutcome::Applied
                && write.to < history.writes[*newer].from
                && !history.is_exempt(&write.key)
            {
                sim.fail(
                    Rule::Watchers,
                    format!("watcher {} got #{value} of {} after #{newer}", self.number, write.key),
                );
            }
            // Values are numbered in the order in which their writes began.
            *newer = value.max(*newer);
        }
    }
}

async fn read_line(stream: &mut BufReader<TcpStream>) -> Option<String> {
    let mut line = String::new();
    time::until(time::now() + READ_TIMEOUT, stream.read_line(&mut line)).await?.ok()?;
    line.ends_with('\n').then_some(line)
}
