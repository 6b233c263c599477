//! Clients of the REST API: reads, writes, conditional writes with retries, TTLs, batches and listings.
//!
//! Each request goes to a random node, whether it is up or not. A write with an idempotency key is retried
//! while its outcome is unknown, and is one operation in the history.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use kvnode_api::types::{BatchResponse, ListDocument, Outcome, Problem};
use kvsim_world::time;
use protocol::stamp::Stamp;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use serde_json::json;

use crate::history::{self, RecordedRead, RecordedWrite, WriteCondition, WriteId, WriteOutcome, record_observation};
use crate::http::{Forgetting, SendFailure, SimRequest, SimResponse};
use crate::plan::{NODE_NAMES, pick};
use crate::retries::{Caller, Timing, happens};
use crate::run::{Sim, sleep_millis};
use crate::stores::parse_key;
use crate::updates;

/// Keys that only the steps of a plan write.
pub(crate) const COLD_KEYS: [&str; 6] = ["k/cold0", "k/cold1", "k/cold2", "k/cold3", "k/cold4", "k/cold5"];
/// The only key that is written with `consistency=one`.
pub(crate) const WEAK_KEY: &str = "w/weak";
/// A flood has this many clients on each key, with this many requests each: more than the 72 results that a key stores.
const FLOOD_CLIENTS: usize = 2;
const FLOOD_REQUESTS: usize = 40;
/// A flood ends after this time even if faults hold it up.
const FLOOD_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn start(sim: &Rc<Sim>) {
    let workload = &sim.plan.workload;
    for number in 0..workload.clients + workload.updaters {
        sim.spawn_client(run(Caller::new(sim), number >= workload.clients));
    }
}

async fn run(mut caller: Caller, is_updater: bool) {
    let sim = Rc::clone(&caller.sim);
    while !sim.is_ending.get() {
        if is_updater {
            updates::run_random_operation(&sim, &mut caller).await;
        } else {
            send_random_request(&sim, &mut caller).await;
        }
        // Bursts make operations overlap.
        let max_pause_millis = if caller.random.random() { 5 } else { sim.plan.workload.most_pause_millis };
        sleep_millis(caller.random.random_range(0..max_pause_millis)).await;
        if let Some(until) = sim.resting_until.get() {
            time::sleep_until(until).await;
        }
    }
}

/// Evicts all stored results of the counter and of the first hot key, as far as the workload uses these keys.
pub(crate) async fn evict_stored_results(sim: &Rc<Sim>) {
    let began = time::now();
    let workload = &sim.plan.workload;
    let client = async |is_updater: bool| {
        let mut caller = Caller::new(sim);
        (caller.session_percent, caller.held_percent) = (0, 0);
        for _ in (0..FLOOD_REQUESTS).take_while(|_| began.elapsed() < FLOOD_TIMEOUT) {
            if is_updater {
                updates::increment(sim, &mut caller, true).await;
            } else {
                write(sim, &mut caller, "k/hot0", (100, 100)).await;
            }
        }
    };
    let kinds = [(workload.clients, false), (workload.updaters, true)].into_iter().filter(|(count, _)| *count > 0);
    join_all(kinds.flat_map(|(_, is_updater)| [is_updater; FLOOD_CLIENTS]).map(&client)).await;
}

async fn send_random_request(sim: &Sim, caller: &mut Caller) {
    let node = caller.pick_node();
    let random = &mut caller.random;
    let key = format!("k/hot{}", random.random_range(0..sim.plan.workload.hot_keys));
    let workload = &sim.plan.workload;
    match (random.random_ratio(workload.read_percent, 100), random.random_range(0..100)) {
        (true, 0..85) => drop(get(sim, node, &key, pick(random, &["quorum", "quorum", "quorum", "all", "one"])).await),
        (true, 85..96) => drop(get(sim, node, pick(random, &COLD_KEYS), "quorum").await),
        (true, _) => drop(list(sim, node).await),
        (_, 0..5) if workload.conditional_percent < 100 => put_batch(sim, node, &[&key, "w/batch"], None).await,
        (_, 5..8) => {
            drop(PendingWrite::begin(sim, WEAK_KEY, false, WriteCondition::None, None).send(node, "one", None).await);
        }
        _ => write(sim, caller, &key, (workload.conditional_percent, workload.named_percent)).await,
    }
}

pub(crate) async fn write(sim: &Sim, caller: &mut Caller, key: &str, (conditional_percent, named_percent): (u32, u32)) {
    let workload = &sim.plan.workload;
    let random = &mut caller.random;
    let known = match random.random_range(0..12) {
        0..3 => None,
        3 => any_earlier_value(sim, random, key),
        _ => sim.history.borrow().last_seen.get(key).cloned(),
    };
    let (condition, etag) = match known {
        _ if !random.random_ratio(conditional_percent, 100) => (WriteCondition::None, None),
        Some((value, etag)) => (WriteCondition::Holds(value), Some(etag)),
        None => (WriteCondition::Absent, None),
    };
    let is_delete = condition != WriteCondition::Absent && random.random_ratio(1, 5);
    let has_ttl = !is_delete && random.random_ratio(workload.ttl_percent, 100);
    let ttl = has_ttl.then(|| Duration::from_secs(pick(random, &[1, 2, 5, 20, 3600])));
    let pending_write =
        PendingWrite { timeout: caller.timeout, ..PendingWrite::begin(sim, key, is_delete, condition, ttl) };
    let consistency = if random.random_ratio(workload.all_percent, 100) { "all" } else { "quorum" };
    let may_be_named = condition != WriteCondition::None || happens(random, workload.standard_percent);
    if !may_be_named || !random.random_ratio(named_percent, 100) {
        pending_write.send(caller.pick_node(), consistency, etag.as_deref()).await;
        return;
    }
    let mut request = pending_write.request(consistency, etag.as_deref());
    if let (WriteCondition::Holds(value), Timing::Untimed) = (condition, caller.timing) {
        request.forgetting = Forgetting::LongAfter(value);
    }
    sim.trace(format_args!("  #{} -> {request} {condition:?}", pending_write.value));
    pending_write.conclude(caller.send(key, request).await);
}

fn any_earlier_value(sim: &Sim, random: &mut StdRng, key: &str) -> Option<(WriteId, String)> {
    let history = sim.history.borrow();
    let ((_, etag), value) = history.etags.iter().filter(|((other, _), _)| other == key).choose(random)?;
    Some((*value, etag.clone()))
}

/// A write that has been recorded in the history, and can be sent.
pub(crate) struct PendingWrite<'a> {
    sim: &'a Sim,
    value: WriteId,
    timeout: Option<Duration>,
}

impl<'a> PendingWrite<'a> {
    pub(crate) fn begin(
        sim: &'a Sim,
        key: &str,
        is_delete: bool,
        condition: WriteCondition,
        ttl: Option<Duration>,
    ) -> Self {
        let (writes, from) = (&mut sim.history.borrow_mut().writes, history::now());
        writes.push(RecordedWrite {
            key: key.to_owned(),
            is_delete,
            condition,
            ttl,
            from,
            to: from,
            verdict: WriteOutcome::Unknown,
            plain_through: None,
        });
        Self { sim, value: writes.len() - 1, timeout: None }
    }

    fn history_entry(&self) -> RecordedWrite {
        self.sim.history.borrow().writes[self.value].clone()
    }

    /// Sends the write once, without an idempotency key. `etag` belongs to the value that the condition expects.
    pub(crate) async fn send(self, node: usize, consistency: &str, etag: Option<&str>) -> WriteOutcome {
        let request = self.request(consistency, etag);
        self.sim.history.borrow_mut().writes[self.value].plain_through = request.is_plain().then_some(node);
        self.sim.trace(format_args!(
            "  #{} -> {} {request} {:?}",
            self.value,
            NODE_NAMES[node],
            self.history_entry().condition
        ));
        self.conclude(request.send(self.sim, node).await)
    }

    pub(crate) fn request(&self, consistency: &str, etag: Option<&str>) -> SimRequest {
        let RecordedWrite { key, is_delete, condition, ttl, .. } = self.history_entry();
        let value = self.value;
        let ttl_text = ttl.map(|ttl| format!("&ttl={}s", ttl.as_secs())).unwrap_or_default();
        let timeout_text =
            self.timeout.map(|timeout| format!("&timeout={}ms", timeout.as_millis())).unwrap_or_default();
        let method = if is_delete { "DELETE" } else { "PUT" };
        let line = format!("{method} /v1/kv/{key}?consistency={consistency}{ttl_text}{timeout_text}");
        let request = SimRequest::new(line).body(if is_delete { String::new() } else { value.to_string() });
        match (condition, etag) {
            (WriteCondition::None, _) => request,
            (_, Some(etag)) => request.header("if-match", etag),
            (_, None) => request.header("if-none-match", "*"),
        }
    }

    pub(crate) fn conclude(&self, result: Result<SimResponse, SendFailure>) -> WriteOutcome {
        self.finish(match result {
            Ok(response) => self.interpret_response(response.status, response.header("etag"), response.json()),
            Err(SendFailure::NotSent) => WriteOutcome::NotApplied,
            Err(SendFailure::NoResponse) => WriteOutcome::Unknown,
        })
    }

    fn interpret_response(&self, status: u16, etag: Option<&str>, problem: Option<Problem>) -> WriteOutcome {
        let write = self.history_entry();
        match (status, problem) {
            (200..300, _) => {
                if let Some(etag) = etag.filter(|_| write.key != WEAK_KEY) {
                    self.sim.stores.borrow_mut().on_written(self.sim, &parse_key(&write.key), min_stamp_for_etag(etag));
                }
                if let Some(etag) = etag.filter(|_| !write.is_delete) {
                    record_observation(self.sim, &write.key, &self.value.to_string(), etag);
                }
                WriteOutcome::Applied
            }
            (412, _) => WriteOutcome::NotMet(etag.map(str::to_owned)),
            (_, Some(problem)) => {
                self.sim.trace(format_args!("  #{} {status} {}", self.value, problem.kind));
                self.sim.count("writes refused for a wrong clock", problem.kind.ends_with("wrong-clock").into());
                if problem.outcome == Outcome::NotApplied { WriteOutcome::NotApplied } else { WriteOutcome::Unknown }
            }
            (_, None) => WriteOutcome::Unknown,
        }
    }

    fn finish(&self, verdict: WriteOutcome) -> WriteOutcome {
        let write = &mut self.sim.history.borrow_mut().writes[self.value];
        (write.to, write.verdict) = (history::now(), verdict.clone());
        self.sim.trace(format_args!("  #{} {} {verdict:?}", self.value, write.key));
        self.sim
            .count(if verdict == WriteOutcome::Unknown { "writes of unknown outcome" } else { "decided writes" }, 1);
        verdict
    }
}

/// Returns the lowest stamp that a record with this write can have. An update that was replaced within its batch has a
/// fourth number in its ETag, after the stamp that the batch replaced.
pub(crate) fn min_stamp_for_etag(etag: &str) -> Stamp {
    let text = etag.trim_matches('"');
    let replaced = || text.rsplit_once('-')?.0.parse::<Stamp>().ok();
    text.parse().ok().or_else(|| replaced().map(|it| Stamp { rmw: it.rmw + 1, ..it })).expect("an ETag has a stamp")
}

/// Conditionally replaces the last seen value of each key, concurrently and without retries.
pub(crate) async fn compare_and_swap_all(sim: &Sim, node: usize, keys: &[&str]) {
    let swap = async |key: &&str| {
        let (value, etag) = sim.history.borrow().last_seen.get(*key).cloned().unzip();
        let pending_write =
            PendingWrite::begin(sim, key, false, value.map_or(WriteCondition::Absent, WriteCondition::Holds), None);
        pending_write.send(node, "quorum", etag.as_deref()).await
    };
    join_all(keys.iter().map(swap)).await;
}

/// Leaves enough tombstones on every node for the daily tombstone GC to run. Their keys are not in the history.
pub(crate) async fn delete_many(sim: &Sim, node: usize) {
    for batch in 0..4 * sim.plan.members {
        let delete = |number| json!({ "op": "delete", "key": format!("t/{batch}/{number}") });
        let operations: Vec<_> = (0..100).map(delete).collect();
        drop(SimRequest::new("POST /v1/batch").json(&json!({ "operations": operations })).send(sim, node).await);
    }
}

/// Puts all keys in one batch. With a TTL, only every second key gets it.
pub(crate) async fn put_batch(sim: &Sim, node: usize, keys: &[&str], ttl: Option<Duration>) {
    let ttls = [ttl, None].into_iter().cycle();
    let pending_writes =
        keys.iter().zip(ttls).map(|(key, ttl)| PendingWrite::begin(sim, key, false, WriteCondition::None, ttl));
    send_batch(sim, node, pending_writes.collect()).await;
}

/// Starts a batch that puts all keys, and does not wait for it.
pub(crate) fn begin_batch(sim: &Rc<Sim>, node: usize, keys: &'static [&str]) {
    let client_sim = Rc::clone(sim);
    sim.spawn_client(async move { put_batch(&client_sim, node, keys, None).await });
}

pub(crate) async fn delete_batch(sim: &Sim, node: usize, keys: &[&str]) {
    send_batch(
        sim,
        node,
        keys.iter().map(|key| PendingWrite::begin(sim, key, true, WriteCondition::None, None)).collect(),
    )
    .await;
}

async fn send_batch(sim: &Sim, node: usize, pending_writes: Vec<PendingWrite<'_>>) {
    let operation = |pending_write: &PendingWrite<'_>| match pending_write.history_entry() {
        RecordedWrite { key, is_delete: true, .. } => json!({ "op": "delete", "key": key }),
        RecordedWrite { key, ttl, .. } => {
            let ttl = ttl.map(|ttl| format!("{}s", ttl.as_secs()));
            json!({ "op": "put", "key": key, "value": history::encode_base64(pending_write.value), "ttl": ttl })
        }
    };
    let operations: Vec<_> = pending_writes.iter().map(operation).collect();
    for pending_write in &pending_writes {
        sim.history.borrow_mut().writes[pending_write.value].plain_through = Some(node);
    }
    sim.trace(format_args!("  batch -> {} {}", NODE_NAMES[node], json!(operations)));
    let response = SimRequest::new("POST /v1/batch").json(&json!({ "operations": operations })).send(sim, node).await;
    let results = response.as_ref().ok().and_then(SimResponse::json::<BatchResponse>);
    let mut results = results.into_iter().flat_map(|response| response.results);
    for pending_write in pending_writes {
        pending_write.finish(match (results.next(), &response) {
            (Some(result), _) => {
                pending_write.interpret_response(result.status, result.etag.as_deref(), result.problem)
            }
            (None, Err(SendFailure::NotSent)) => WriteOutcome::NotApplied,
            (None, _) => WriteOutcome::Unknown,
        });
    }
}

/// Reads a key. The outer `None` means that the read failed.
pub(crate) async fn get(sim: &Sim, node: usize, key: &str, consistency: &str) -> Option<Option<(WriteId, String)>> {
    let from = history::now();
    let response = SimRequest::new(format!("GET /v1/kv/{key}?consistency={consistency}")).send(sim, node).await.ok()?;
    let etag = response.header("etag").unwrap_or_default();
    let found = match response.status {
        200 => Some(record_observation(sim, key, &response.body, etag)?),
        404 => None,
        _ => return None,
    };
    sim.trace(format_args!("  get {key} at {} ({consistency}): {found:?}", NODE_NAMES[node]));
    if consistency != "one" {
        sim.history.borrow_mut().reads.push(RecordedRead { key: key.to_owned(), found, from, to: history::now() });
        sim.count("reads", 1);
        if found.is_some() {
            sim.stores.borrow_mut().on_read(sim, &parse_key(key), min_stamp_for_etag(etag));
        }
    }
    Some(found.map(|value| (value, etag.to_owned())))
}

/// Lists the keys under `k/` in small pages.
pub(crate) async fn list(sim: &Sim, node: usize) -> Option<Vec<(String, WriteId)>> {
    let mut items = Vec::new();
    let mut cursor = String::new();
    loop {
        let request = SimRequest::new(format!("GET /v1/kv?prefix=k/&values=true&limit=5{cursor}"));
        let page: ListDocument = request.fetch(sim, node).await?;
        for item in page.items {
            let key = item.text?;
            items
                .push((key.clone(), record_observation(sim, &key, &history::decode_base64(&item.value?), &item.etag)?));
        }
        let Some(next) = page.next else { return Some(items) };
        cursor = format!("&cursor={next}");
    }
}
