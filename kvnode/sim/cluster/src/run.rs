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
use crate::{clients, faults, health, operator, recovery, updates, watchers};

/// A rule that a run can violate. Guarantees are numbered as in `docs/guarantees.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Guarantees 1 and 6: an acknowledged write is synced in two zones, and every later quorum holds it.
    Durable,
    /// Guarantees 2 and 8: operations are linearizable, and a key's versions increase.
    Linearizable,
    /// Guarantee 3: a deleted value never comes back.
    Deleted,
    /// An ETag never names two values of a key.
    UniqueEtags,
    /// Guarantee 4: all adopted epochs form one chain.
    OneRing,
    /// Guarantee 5: a write that is reported as not applied is never applied.
    HonestErrors,
    /// Guarantees 2 and 5: all attempts of a request that are decided have the same result.
    AtMostOnce,
    /// While at most one node is faulty, every request through another one is decided within a bound.
    Prompt,
    /// Guarantee 7: watchers converge on the stored values, and never get an older value after a newer one.
    Watchers,
    /// The cluster recovers when the faults end.
    Liveness,
    /// Every new write succeeds soon after the faults end.
    Recovery,
    /// The cluster serves requests while one node is paused or dead.
    Availability,
    /// The health verdict is HEALTHY when all is well, and only then. Readiness follows the results of requests.
    Health,
    /// Nothing but deletes is stored below the hard floor, and a node with a filled disk still works.
    DiskSpace,
    /// The stored and reported numbers of records and tombstones are exact.
    Counts,
    /// After expiry and GC, no store holds a row of a dead key.
    Garbage,
    /// No task panics, and no node stops without a reason.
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
