//! Executes one plan: forms a cluster, runs clients and faults together, then checks recovery and the history.
//!
//! [`Sim`] is the state that the tasks of a run share. It keeps the first violation of each rule.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::io;
use std::rc::Rc;
use std::sync::Once;
use std::time::Duration;

use kvsim_world::host::Host;
use kvsim_world::{disk, time};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::layer::SubscriberExt as _;

use crate::ambush::Ambush;
use crate::failing_nodes::{self, ClientResults};
use crate::history::History;
use crate::nodes::SimNodes;
use crate::plan::{NODE_NAMES, Plan};
use crate::promptness::Promptness;
use crate::stores::DurableStores;
use crate::{clients, faults, health, operator, recovery, tokens, updates, watchers};

/// A rule that a run can violate. Guarantees are numbered as in `docs/guarantees.md`.
///
/// The checks make these exceptions, which are limits of the product:
///
/// - Even a healthy cluster may report an unknown outcome if a request was delayed, reuses an idempotency key or has a
///   wrong time. It may also do so for a conditional write without `Kv-Issued` whose ETag is more than 8 writes old.
/// - For 70 s after all replicas of a key have crashed, a new write whose idempotency key has no issue time may be
///   `forgotten`.
/// - Beside a silent node, the first two plain writes that collide on a quiet key may be slow or have an unknown outcome.
/// - A key may lose a write if one of its replicas is corrupted and another is lost.
/// - A forced recovery after two lost stores may lose writes. From then on, only `OneRing`, `UniqueEtags` and
///   `Liveness` are checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Guarantees 1 and 6: an acknowledged write or update is synced in two zones. In every later epoch, each quorum
    /// of the key holds every write that was acknowledged, read, watched or chosen by vote.
    Durable,
    /// Guarantees 2 and 8: each key's history, including its updates, has a legal order. No value expires early, and
    /// with correct clocks none is served or matched more than 1.5 s late. An update gets a higher version than every
    /// result of its key that arrived before it was sent.
    Linearizable,
    /// Guarantee 3: once a tombstone is dropped anywhere, no replica stores or serves an older value, or holds a
    /// proposal of one. A removed node may finish an old write, but must not serve it if it returns.
    Deleted,
    /// An ETag never names two values of a key, or a value and a delete, on any disk or in a cluster that replaces
    /// this one.
    UniqueEtags,
    /// Guarantee 8: a key's versions in a cluster that replaces this one are higher than any in this one.
    RisingVersions,
    /// Guarantee 4: all epochs that any node has stored form one chain.
    OneRing,
    /// Guarantee 5: a 503 is `not_applied`, and a write that is reported as not applied is never seen.
    HonestErrors,
    /// Guarantees 2 and 5: all attempts of a request that are decided have the same result, and no plain write is
    /// stored under two stamps.
    AtMostOnce,
    /// Guarantee 9: while only one node is faulty, every request through another node is decided within 1 s. If the
    /// fault is in the disk, so is every request through that node.
    Prompt,
    /// Guarantee 10: while only one node is faulty, a plain write takes effect within 10 s of its deadline, or never.
    TimelyPuts,
    /// Guarantee 7: a watcher never gets a value after a newer one, and its view ends up equal to what reads return. A
    /// watcher of one key gets no put twice in a row.
    Watchers,
    /// After the faults the ring becomes stable, replicas converge, repair and GC finish, and every key can be read
    /// and written.
    Liveness,
    /// Within 25 s after the last fault, new writes succeed at the first attempt: every kind, with every form of
    /// idempotency key, and on busy keys too. There is no deadline after a corruption or two lost stores, because those
    /// faults do not end with the plan.
    Recovery,
    /// A listing and a read succeed while one node is paused. While one is dead, a write with `consistency=all` is
    /// refused and does not hold up the next one.
    Availability,
    /// No node reports HEALTHY while another is down, full, rebuilding or failing its requests. All do once the faults
    /// have ended, unless a fault did lasting damage. Readiness follows the results of requests.
    Health,
    /// Nothing but deletes is stored below the hard floor. On a full disk, a node can still restart, read, delete and
    /// reclaim space.
    DiskSpace,
    /// Each durable batch leaves exact counts of records and tombstones. After the faults every node reports them, even
    /// if its stored counts were falsified.
    Counts,
    /// After at most three GC runs, no node stores anything for a deleted or expired key.
    Garbage,
    /// Five seconds after a change of a token was acknowledged, a node that has had a quorum for as long serves no
    /// request that the change forbids, unless a later or concurrent change allows it. It accepts every valid secret.
    /// A revoked admin can only revoke.
    Tokens,
    /// No task panics, and no node stops except for a fault that was injected into its disk or store.
    NoCrash,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RuleViolation {
    pub(crate) rule: Rule,
    pub(crate) text: String,
}

impl Display for RuleViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.text)
    }
}

/// How much of a run is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TraceDetail {
    Nothing,
    Events,
    Logs,
}

pub(crate) struct RunOutcome {
    pub(crate) violations: Vec<RuleViolation>,
    /// The recorded events. The last line is the fingerprint of the schedule.
    pub(crate) trace: Vec<String>,
    /// Coverage counters: how often the run reached each named situation.
    pub(crate) counts: BTreeMap<&'static str, u64>,
    /// The longest wait among the requests that [`Rule::Prompt`] covers.
    pub(crate) longest_wait: Duration,
}

thread_local! {
    /// Thread-local because the log subscriber, which must be `Send`, writes to it too.
    static TRACE: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    static CAPTURES_LOGS: Cell<bool> = const { Cell::new(false) };
}

pub(crate) struct Sim {
    pub(crate) plan: Plan,
    pub(crate) nodes: SimNodes,
    pub(crate) history: RefCell<History>,
    pub(crate) stores: RefCell<DurableStores>,
    /// The ambush that is armed and has not been triggered yet.
    pub(crate) ambush: Cell<Option<Ambush>>,
    /// Set when the faults have ended. Clients finish, and watchers stay connected.
    pub(crate) is_ending: Cell<bool>,
    pub(crate) promptness: Promptness,
    pub(crate) expects_timely_puts: Cell<bool>,
    pub(crate) client_results: ClientResults,
    pub(crate) seen_updates: RefCell<updates::UpdateObservations>,
    /// Clients start no request before this time.
    pub(crate) resting_until: Cell<Option<time::Instant>>,
    /// The node to which all watchers connect, if a step has chosen one.
    pub(crate) watched_node: Cell<Option<usize>>,
    /// The number of clients created so far.
    pub(crate) callers: Cell<usize>,
    /// The number of requests so far that no `Caller` has sent.
    pub(crate) single_requests: Cell<u64>,
    /// Counts running clients and attempts, each of which holds a clone.
    running_clients: Rc<()>,
    detail: TraceDetail,
    violations: RefCell<Vec<RuleViolation>>,
    counts: RefCell<BTreeMap<&'static str, u64>>,
}

impl Sim {
    /// Prepares a run on this thread.
    pub(crate) fn new(plan: Plan, detail: TraceDetail) -> Rc<Self> {
        capture_logs(detail == TraceDetail::Logs);
        kvsim_daemon::disable_safeguard(plan.without);
        let (nodes, history, stores, ambush, is_ending, violations, counts) = Default::default();
        let (promptness, seen_updates, resting_until, watched_node, callers, running_clients) = Default::default();
        Rc::new(Self {
            plan,
            nodes,
            history,
            stores,
            ambush,
            is_ending,
            promptness,
            expects_timely_puts: Cell::new(false),
            client_results: ClientResults::default(),
            seen_updates,
            resting_until,
            watched_node,
            callers,
            single_requests: Cell::new(0),
            running_clients,
            detail,
            violations,
            counts,
        })
    }

    pub(crate) fn take_violations(&self) -> Vec<RuleViolation> {
        self.violations.take()
    }

    /// Starts a task that must end before the final checks begin.
    pub(crate) fn spawn_client(&self, client: impl Future<Output = ()> + 'static) {
        let running = Rc::clone(&self.running_clients);
        kvsim_world::spawn(async move {
            client.await;
            drop(running);
        });
    }

    pub(crate) fn trace(&self, event: fmt::Arguments<'_>) {
        if self.detail != TraceDetail::Nothing {
            push_line(event);
        }
    }

    pub(crate) fn fail(&self, rule: Rule, text: String) {
        self.trace(format_args!("VIOLATION {rule:?}: {text}"));
        let mut violations = self.violations.borrow_mut();
        if violations.iter().all(|earlier| earlier.rule != rule) {
            violations.push(RuleViolation { rule, text });
        }
    }

    /// Whether the cluster has failed to recover, which makes further waiting pointless.
    pub(crate) fn is_stuck(&self) -> bool {
        self.violations.borrow().iter().any(|violation| matches!(violation.rule, Rule::Liveness | Rule::NoCrash))
    }

    pub(crate) fn count(&self, name: &'static str, count: u64) {
        if count > 0 {
            *self.counts.borrow_mut().entry(name).or_default() += count;
        }
    }

    /// A random source for one actor, so that its choices do not depend on the daemon's draws.
    pub(crate) fn random(&self, actor: usize) -> StdRng {
        StdRng::seed_from_u64(self.plan.seed ^ ((actor as u64 + 1) << 48))
    }
}

pub(crate) async fn sleep_millis(millis: u64) {
    time::sleep(Duration::from_millis(millis)).await;
}

fn push_line(text: impl Display) {
    TRACE.with_borrow_mut(|trace| trace.push(format!("{:10.3} {text}", time::age().as_secs_f64())));
}

/// Writes the log lines of the nodes into the trace.
struct LogWriter;

impl io::Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let host = Host::current();
        if !host.is_dying() {
            let name = NODE_NAMES[host.number().saturating_sub(1)];
            push_line(format_args!("    [{name}] {}", String::from_utf8_lossy(line).trim()));
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Chooses whether the nodes' log lines go into this thread's trace.
///
/// All threads share one subscriber. With a subscriber for each thread, `tracing` turns a log line off for the whole
/// process if a thread without one reaches that line first.
fn capture_logs(is_on: bool) {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let logs = tracing_subscriber::fmt().without_time().with_target(false).with_writer(|| LogWriter).finish();
        let subscriber = logs.with(dynamic_filter_fn(|_, _| CAPTURES_LOGS.get()));
        tracing::subscriber::set_global_default(subscriber).expect("the simulator installs no other subscriber");
    });
    CAPTURES_LOGS.set(is_on);
}

pub(crate) fn execute(plan: Plan, detail: TraceDetail) -> RunOutcome {
    let sim = Sim::new(plan, detail);
    if let Err(panic) = kvsim_world::run(sim.plan.seed, run_scenario(Rc::clone(&sim))) {
        sim.fail(Rule::NoCrash, panic);
    }
    sim.nodes.remove_files();
    RunOutcome {
        violations: sim.take_violations(),
        trace: TRACE.take(),
        counts: sim.counts.take(),
        longest_wait: sim.promptness.longest_wait.get(),
    }
}

async fn run_scenario(sim: Rc<Sim>) {
    sim.trace(format_args!("{:?}", Plan { steps: Vec::new(), ..sim.plan.clone() }));
    sim.nodes.create(&sim.plan);
    let observer = Rc::clone(&sim);
    disk::observe(move |store, changes| observer.stores.borrow_mut().on_durable(&observer, store, changes));
    if recovery::form_cluster(&sim).await {
        clients::start(&sim);
        let watchers = watchers::start(&sim);
        if sim.plan.has_tokens {
            tokens::start(&sim);
        }
        kvsim_world::spawn(operator::poll_status_routes(Rc::clone(&sim)));
        kvsim_world::spawn(health::monitor(Rc::clone(&sim)));
        kvsim_world::spawn(failing_nodes::monitor(Rc::clone(&sim)));
        for step in &sim.plan.steps {
            faults::execute(&sim, *step).await;
        }
        sim.is_ending.set(true);
        let faults_ended = time::now();
        faults::end_all(&sim).await;
        while Rc::strong_count(&sim.running_clients) > 1 {
            sleep_millis(100).await;
        }
        (0..sim.plan.hosts).for_each(|node| sim.promptness.excuse(node));
        recovery::check(&sim, &watchers, faults_ended).await;
        sim.history.borrow().check(&sim);
        watchers.iter().for_each(|watcher| watcher.check_order(&sim));
    }
    if sim.plan.has_successor && !sim.is_stuck() {
        recovery::check_successor(&sim).await;
    }
    // Stop observing, because the teardown that kills the nodes is not part of the run.
    disk::observe(|_, _| {});
    sim.count("rewritten stores", (0..sim.plan.hosts).map(|node| disk::switches(sim.nodes.get(node).host)).sum());
    sim.count("simulated seconds", time::age().as_secs());
    sim.trace(format_args!("fingerprint {:016x}", kvsim_world::fingerprint()));
}
