//! Liveness: after the faults have ended, the cluster must become fully usable within a bounded time.
//!
//! The ring becomes stable, replicas converge by themselves, watchers catch up, repair and tombstone GC finish, and
//! every key can be read and written. Then one node is paused or killed, and the others must keep serving. Each check
//! is retried until its deadline, because a node with a corrupt store may restart and rebuild at any time. The operator
//! may force a recovery only after two stores were lost.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join;
use kvnode_api::types::{ClusterDocument, CompactAsked, ExplainDocument, RepairAsked, RingDocument};
use kvsim_world::disk::Fault;
use kvsim_world::time::{self, Instant};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use serde_json::json;

use crate::clients::{self, PendingWrite};
use crate::history::{WriteCondition, WriteOutcome};
use crate::http::SimRequest;
use crate::plan::{NODE_NAMES, ScenarioStep};
use crate::run::{Rule, Sim, sleep_millis};
use crate::stores::parse_key;
use crate::watchers::Watcher;
use crate::{churn, faults, full_disks, health, new_writes, nodes, operator, updates};

/// How long each check may take to pass. The slowest ordinary retry, of a refused hint, comes after a minute.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// The deadline after a corruption. A corrupt store that could not be quarantined is checked again within ten minutes.
const RECOVERY_TIMEOUT_AFTER_CORRUPTION: Duration = Duration::from_secs(720);

/// Retries a check until it passes, with growing pauses. Fails the run with its last error otherwise.
pub(crate) async fn eventually<T>(sim: &Sim, rule: Rule, check: impl AsyncFn() -> Result<T, String>) -> Option<T> {
    let began = time::now();
    let deadline =
        if sim.history.borrow().corrupted.is_empty() { RECOVERY_TIMEOUT } else { RECOVERY_TIMEOUT_AFTER_CORRUPTION };
    while !sim.is_stuck() {
        match check().await {
            Ok(value) => return Some(value),
            Err(text) if began.elapsed() >= deadline => {
                sim.fail(rule, text);
                break;
            }
            Err(_) if has_lost_two_stores(sim) && operator::force_recovery(sim).await.is_some() => {}
            Err(_) => time::sleep(Duration::from_millis(300) + began.elapsed() / 4).await,
        }
    }
    None
}

fn has_lost_two_stores(sim: &Sim) -> bool {
    sim.stores.borrow().lost_count() >= 2
}

pub(crate) fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}

/// Starts all nodes and waits for their first ring.
pub(crate) async fn form_cluster(sim: &Rc<Sim>) -> bool {
    (0..sim.plan.hosts).for_each(|node| nodes::start(sim, node));
    eventually(sim, Rule::Liveness, async || settled_ring(sim).await).await.is_some()
}

/// Waits until every node reports HEALTHY, as an operator does before restarting the next one.
pub(crate) async fn await_health(sim: &Sim) {
    for node in 0..sim.plan.members {
        eventually(sim, Rule::Health, async || health::check_healthy(sim, node).await).await;
    }
}

/// Returns the ring if no partition is moving and all members are ready under its epoch. An aborted change is allowed.
async fn settled_ring(sim: &Sim) -> Result<RingDocument, String> {
    let (_, ring) = operator::latest_ring(sim).await.ok_or("no node has a ring")?;
    let is_settled = ring.change.as_ref().is_none_or(|change| change.held && change.rebuilding.is_empty());
    require(is_settled, || format!("the ring change of epoch {} does not finish: {:?}", ring.epoch, ring.change))?;
    for node in operator::members(&ring) {
        let ready =
            SimRequest::new("GET /readyz").send(sim, node).await.map(|response| (response.status, response.body));
        require(matches!(ready, Ok((200, _))), || format!("{} is not ready: {ready:?}", NODE_NAMES[node]))?;
        let own = SimRequest::new("GET /v1/ring").fetch::<RingDocument>(sim, node).await.map(|own| own.epoch_hash);
        require(own.as_ref() == Some(&ring.epoch_hash), || format!("{} lacks epoch {}", NODE_NAMES[node], ring.epoch))?;
    }
    Ok(ring)
}

/// Waits for a stable ring, and for replicas and watchers to catch up. Returns a member of that ring.
async fn await_convergence(sim: &Sim, watchers: &[Rc<Watcher>]) -> Option<usize> {
    let ring = eventually(sim, Rule::Liveness, async || settled_ring(sim).await).await?;
    if ring.change.is_some() {
        sim.count("aborted rings at the end", 1);
        eventually(sim, Rule::Liveness, async || repair(sim).await).await?;
        eventually(sim, Rule::Liveness, async || {
            operator::post(sim, "ring", Some(&json!({ "accept_risk": true }))).await;
            require(settled_ring(sim).await?.change.is_none(), || "the aborted change does not resume".to_owned())
        })
        .await?;
    }
    let node = operator::members(&eventually(sim, Rule::Liveness, async || settled_ring(sim).await).await?)[0];
    let keys = sim.history.borrow().keys();
    count_daily_repair(sim, node).await;
    eventually(sim, Rule::Liveness, async || {
        updates::read_counter(sim, node).await.ok_or("the counter cannot be read".to_owned())
    })
    .await?;
    for key in &keys {
        // Check convergence before reading, because a read would repair the key.
        let differs = || format!("the replicas of {key} do not converge");
        eventually(sim, Rule::Liveness, async || require(sim.stores.borrow().agree_on(&parse_key(key)), differs))
            .await?;
        eventually(sim, Rule::Liveness, async || read(sim, node, key).await).await?;
    }
    // Check the watchers before writing, because a write would hide a missed event.
    for (number, watcher) in watchers.iter().enumerate() {
        for key in keys.iter().filter(|key| watcher.watches(key) && !sim.history.borrow().is_exempt(key)) {
            eventually(sim, Rule::Watchers, async || {
                let stored = read(sim, node, key).await?.map(|(value, _)| value);
                let watched = watcher.value_of(key);
                require(stored == watched, || format!("watcher {number} has {watched:?} for {key}, not {stored:?}"))
            })
            .await?;
        }
    }
    Some(node)
}

pub(crate) async fn check(sim: &Rc<Sim>, watchers: &[Rc<Watcher>], faults_ended: Instant) -> Option<()> {
    let (node, ()) = join(await_convergence(sim, watchers), new_writes::check_unwatched_keys(sim, faults_ended)).await;
    let node = node?;
    new_writes::check_hot_key(sim, faults_ended).await;

    let keys = sim.history.borrow().keys();
    eventually(sim, Rule::Liveness, async || repair(sim).await).await?;
    for key in &keys {
        eventually(sim, Rule::Liveness, async || replicas_agree(sim, node, key).await).await?;
        eventually(sim, Rule::Liveness, async || overwrite(sim, node, key).await).await?;
    }
    if sim.plan.steps.contains(&ScenarioStep::Compact) {
        eventually(sim, Rule::Liveness, async || compact(sim).await).await?;
    }
    // A corrupt store is a fault that has not ended.
    if sim.history.borrow().corrupted.is_empty() {
        if sim.plan.steps.iter().any(|step| matches!(step, ScenarioStep::Churn(_))) {
            churn::check_nothing_stays(sim, node).await?;
        }
        for member in operator::members(&eventually(sim, Rule::Liveness, async || settled_ring(sim).await).await?) {
            eventually(sim, Rule::Health, async || health::check_healthy(sim, member).await).await?;
            eventually(sim, Rule::Counts, async || reports_exact_counts(sim, member).await).await?;
        }
        if sim.plan.steps.iter().any(|step| matches!(step, ScenarioStep::Disk(_, Fault::Filled))) {
            full_disks::check(sim).await;
            return Some(());
        }
        check_availability_without_one_node(sim).await;
    }
    Some(())
}

async fn reports_exact_counts(sim: &Sim, node: usize) -> Result<(), String> {
    let metrics = SimRequest::new("GET /metrics").send(sim, node).await.map_err(|error| format!("{error:?}"))?.body;
    let gauge =
        |name| metrics.lines().find_map(|line| line.strip_prefix(name)?.trim_end_matches(".0").parse::<u64>().ok());
    let reported = gauge("kvnode_store_records ").zip(gauge("kvnode_tombstones ")).map(<[u64; 2]>::from);
    let stored = sim.stores.borrow().count_of(NODE_NAMES[node]);
    require(reported == stored, || format!("{} reports the counts {reported:?}, not {stored:?}", NODE_NAMES[node]))
}

async fn read(sim: &Sim, node: usize, key: &str) -> Result<Option<(usize, String)>, String> {
    clients::get(sim, node, key, "all").await.ok_or_else(|| format!("{key} cannot be read"))
}

async fn overwrite(sim: &Sim, node: usize, key: &str) -> Result<(), String> {
    let (value, etag) = read(sim, node, key).await?.unzip();
    let writing =
        PendingWrite::begin(sim, key, false, value.map_or(WriteCondition::Absent, WriteCondition::Holds), None);
    let verdict = writing.send(node, "quorum", etag.as_deref()).await;
    require(verdict == WriteOutcome::Applied, || format!("a conditional write of {key} ends as {verdict:?}"))
}

async fn replicas_agree(sim: &Sim, node: usize, key: &str) -> Result<(), String> {
    let request = SimRequest::new(format!("GET /v1/kv/{key}?explain=true"));
    let document: ExplainDocument = request.fetch(sim, node).await.ok_or("explain fails")?;
    let first = document.replicas.first().ok_or("explain lists no replica")?;
    // One replica may have dropped a tombstone or an expired value that another still has.
    let is_partly_erased = sim.stores.borrow().is_partly_erased(&parse_key(key));
    let is_equal = (document.replicas.iter().all(|it| it.answered && it.etag == first.etag) && !is_partly_erased)
        || read(sim, node, key).await?.is_none();
    require(is_equal, || format!("the replicas of {key} differ: {:?}", document.replicas))
}

/// Counts a full repair that neither the operator nor tombstone GC asked for.
async fn count_daily_repair(sim: &Sim, node: usize) {
    let status = SimRequest::new("GET /v1/cluster").fetch::<ClusterDocument>(sim, node).await;
    let has_run = status.and_then(|status| status.this_node.repair).is_some_and(|it| it.number == 0 && it.compared > 0);
    let is_for_gc =
        sim.stores.borrow().ring().is_some_and(|ring| ring.floor().announced > sim.stores.borrow().first_horizon());
    sim.count("daily repairs", u64::from(has_run && !is_for_gc));
}

/// Polls a node's own status for up to a minute.
async fn await_status(sim: &Sim, node: usize, is_done: impl Fn(&ClusterDocument) -> bool) -> bool {
    for _ in 0..60 {
        if SimRequest::new("GET /v1/cluster").fetch(sim, node).await.as_ref().is_some_and(&is_done) {
            return true;
        }
        sleep_millis(1000).await;
    }
    false
}

async fn repair(sim: &Sim) -> Result<(), String> {
    let mut requested = Vec::new();
    for node in operator::members(&settled_ring(sim).await?) {
        let repair: RepairAsked =
            SimRequest::new("POST /v1/admin/repair").fetch(sim, node).await.ok_or("repair is refused")?;
        requested.push((node, repair.number));
    }
    for (node, number) in requested {
        let is_done = |status: &ClusterDocument| {
            status.this_node.repair.as_ref().is_some_and(|it| it.number >= number && !it.running && it.unread == 0)
        };
        require(await_status(sim, node, is_done).await, || {
            format!("the repair of {} does not finish", NODE_NAMES[node])
        })?;
    }
    Ok(())
}

pub(crate) async fn compact(sim: &Sim) -> Result<(), String> {
    let members = operator::members(&settled_ring(sim).await?);
    let requested: CompactAsked =
        SimRequest::new("POST /v1/admin/compact").fetch(sim, members[0]).await.ok_or("compact is refused")?;
    for node in members {
        let is_done = |status: &ClusterDocument| {
            status.this_node.deletes.as_ref().is_some_and(|it| it.forgotten_up_to_micros >= requested.up_to_micros)
        };
        require(await_status(sim, node, is_done).await, || {
            format!("tombstone GC does not finish on {}", NODE_NAMES[node])
        })?;
    }
    sim.count("tombstone GC runs", 1);
    Ok(())
}

async fn check_availability_without_one_node(sim: &Sim) -> Option<()> {
    let mut members = operator::members(&eventually(sim, Rule::Liveness, async || settled_ring(sim).await).await?);
    let mut random = sim.random(400);
    members.shuffle(&mut random);
    let victim = members[0];
    let node = *members.get(1)?;
    let failure = if random.random() {
        check_reads_with_paused_node(sim, victim, node).await
    } else {
        check_writes_with_dead_node(sim, victim, node).await
    };
    failure.err().into_iter().for_each(|text| sim.fail(Rule::Availability, text));
    Some(())
}

/// Checks that a listing and a read succeed at the first attempt while one node is paused.
async fn check_reads_with_paused_node(sim: &Sim, paused: usize, node: usize) -> Result<(), String> {
    sim.trace(format_args!("{} is paused", NODE_NAMES[paused]));
    sim.nodes.get(paused).host.set_paused(true);
    let fails = |what| format!("{what} fails while only {} is paused", NODE_NAMES[paused]);
    clients::list(sim, node).await.ok_or_else(|| fails("a listing"))?;
    clients::get(sim, node, "k/cold0", "quorum").await.map(drop).ok_or_else(|| fails("a read"))
}

/// A conditional write with `consistency=all` that cannot succeed must be refused, and must not hold up the next one.
async fn check_writes_with_dead_node(sim: &Sim, dead: usize, node: usize) -> Result<(), String> {
    sim.trace(format_args!("{} is killed", NODE_NAMES[dead]));
    sim.nodes.get(dead).kill();
    let create = async |after_millis, consistency| {
        sleep_millis(after_millis).await;
        let began = time::now();
        let verdict = PendingWrite::begin(sim, "k/queue", false, WriteCondition::Absent, None)
            .send(node, consistency, None)
            .await;
        (verdict, began.elapsed())
    };
    let ((hopeless, _), (verdict, took)) = join(create(100, "all"), create(150, "quorum")).await;
    require(hopeless != WriteOutcome::Unknown, || {
        format!("a write to all replicas is begun while {} is dead", NODE_NAMES[dead])
    })?;
    // If the remaining replicas are all in one zone, the write cannot be acknowledged and must be refused at once.
    let is_expected = match verdict {
        WriteOutcome::Applied | WriteOutcome::NotMet(_) => true,
        WriteOutcome::NotApplied => sim.stores.borrow().zones_without(&parse_key("k/queue"), NODE_NAMES[dead]) < 2,
        WriteOutcome::Unknown => false,
    };
    let is_prompt = is_expected && took < Duration::from_millis(500);
    require(is_prompt, || format!("a write ends as {verdict:?} after {took:?} while only {} is dead", NODE_NAMES[dead]))
}

/// Replaces the cluster by an empty one and creates the keys again, as a restore does. No ETag may recur, and versions
/// must keep rising if the clocks were right.
pub(crate) async fn check_successor(sim: &Rc<Sim>) {
    sim.trace(format_args!("a new cluster replaces this one"));
    (0..sim.plan.hosts).for_each(|node| faults::wipe(sim, node));
    sim.stores.take();
    let old_etags = sim.history.borrow().etags.clone();
    if !form_cluster(sim).await {
        return;
    }

    let keys = sim.history.borrow().keys();
    for key in &keys {
        eventually(sim, Rule::Liveness, async || overwrite(sim, 0, key).await).await;
    }
    let history = sim.history.borrow();
    for (key, old_etag) in old_etags.keys().filter(|_| !sim.plan.has_wrong_clock()) {
        let (_, new_etag) = &history.last_seen[key];
        if clients::min_stamp_for_etag(new_etag) <= clients::min_stamp_for_etag(old_etag) {
            sim.fail(Rule::RisingVersions, format!("{key} has {new_etag} in the new cluster, after {old_etag}"));
        }
    }
}
