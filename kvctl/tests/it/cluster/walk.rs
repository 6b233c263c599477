//! A seeded walk through kvctl's commands, crashes and interruptions, for a cluster of three nodes of any provider.
//!
//! Every few steps the faults end, and only kvctl's own advice is followed. It must lead to a healthy cluster with nothing
//! unfinished. No command but `down` may take a quorum away, which a thread checks on the nodes' ports, and no acknowledged
//! key may be lost. `KVSTORE_SEED` repeats the commands of a walk, though not its timing.

use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use kvnode_runtime::clock;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use testkit::run::{KILLED, KvctlRun};

const NODES: [&str; 3] = ["a1", "b1", "c1"];
const QUORUM: usize = 2;
const MAX_ADVISED_COMMANDS: usize = 4;
/// `NODE` stands for any node, and `LIMIT` for the provider's time limit.
const COMMANDS: [&str; 11] = [
    "node stop NODE",
    "node stop NODE",
    "node start NODE --timeout LIMIT",
    "node start NODE --timeout LIMIT",
    "rolling-restart --dwell 0s --timeout LIMIT",
    "rolling-restart --dwell 0s --timeout LIMIT --node NODE",
    "rolling-restart --dwell 0s --resume",
    "rolling-restart --abandon",
    "cluster up --timeout LIMIT",
    "cluster up -f cluster.yaml --timeout LIMIT",
    "cluster up -f cluster.yaml --timeout LIMIT",
];
/// Advice counts once it has stayed the same for this long, because the nodes need a moment to notice a change.
const ADVICE_AGE: Duration = Duration::from_secs(3);
/// The time in which the last action of a killed kvctl takes effect.
const AFTERMATH: Duration = Duration::from_secs(2);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(400);
const STATUS_TIMEOUT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(50);

/// The part of a walk that depends on the provider.
pub(crate) trait WalkedCluster {
    /// The provider's further commands.
    const COMMANDS: &[&str];
    /// Enough for any command on a healthy cluster.
    const LIMIT: &str;
    /// About the time after which a roll has finished its first node.
    const FIRST_NODE_TIME: Duration;

    fn command(&self, line: &str) -> Command;
    /// Returns the path of a file in the commands' working directory.
    fn file(&self, name: &str) -> PathBuf;
    /// Prepares the next command: writes `cluster.yaml` with these `node_settings`, and arms the provider's own faults.
    fn prepare(&self, settings: &str);
    fn crash(&self, node: &str);
    /// Is called all the time, for work that the machines need of the test.
    fn tick(&mut self) {}
    fn end_faults(&self) {}
}

/// Counts the nodes whose API port is open, and records each fall below a quorum.
struct QuorumWatch {
    shared: Arc<WatchState>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct WatchState {
    is_excused: AtomicBool,
    is_over: AtomicBool,
    losses: Mutex<Vec<String>>,
}

impl QuorumWatch {
    fn start(addresses: [SocketAddr; 3], enter_network: impl FnOnce() + Send + 'static) -> Self {
        let shared = Arc::new(WatchState::default());
        let state = Arc::clone(&shared);
        let thread = std::thread::spawn(move || {
            enter_network();
            let count = |open: [bool; 3]| open.into_iter().filter(|is_open| *is_open).count();
            let mut before = [true; 3];
            while !state.is_over.load(Ordering::SeqCst) {
                let open = addresses.map(|address| TcpStream::connect_timeout(&address, 4 * POLL).is_ok());
                if count(before) >= QUORUM && count(open) < QUORUM && !state.is_excused.load(Ordering::SeqCst) {
                    state.losses.lock().expect("no panic").push(format!("{before:?} became {open:?}"));
                }
                before = open;
                clock::pause_thread(POLL);
            }
        });
        Self { shared, thread: Some(thread) }
    }

    fn set_excused(&self, is_excused: bool) {
        self.shared.is_excused.store(is_excused, Ordering::SeqCst);
    }
}

impl Drop for QuorumWatch {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::SeqCst);
        drop(self.thread.take().map(JoinHandle::join));
    }
}

struct Walk<C> {
    cluster: C,
    watch: QuorumWatch,
    rng: StdRng,
    /// The keys whose put has succeeded.
    acknowledged: Vec<String>,
    steps: u32,
}

/// Walks for about `duration`. `enter_network` prepares a thread for connecting to the nodes' API `addresses`.
pub(crate) fn run<C: WalkedCluster>(
    cluster: C,
    addresses: [SocketAddr; 3],
    enter_network: impl FnOnce() + Send + 'static,
    duration: Duration,
) {
    let rng = StdRng::seed_from_u64(testkit::search::first_seed());
    let watch = QuorumWatch::start(addresses, enter_network);
    let mut walk = Walk { cluster, watch, rng, acknowledged: Vec::new(), steps: 0 };

    let end = clock::monotonic_now() + duration;
    while clock::monotonic_now() < end {
        walk.put();
        for _ in 0..walk.rng.random_range(2..=5) {
            walk.step();
        }
        walk.recover();
        walk.assert_keys_are_kept();
    }
}

#[expect(clippy::print_stderr, reason = "a test that fails shows every step before the failure")]
fn log(text: &str) {
    eprintln!("{text}");
}

impl<C: WalkedCluster> Walk<C> {
    fn step(&mut self) {
        self.steps += 1;
        let node = *NODES.choose(&mut self.rng).expect("nodes");
        if self.rng.random_ratio(1, 4) {
            log(&format!("# {node} crashes"));
            self.watch.set_excused(true);
            self.cluster.crash(node);
            self.wait(AFTERMATH / 2);
            return self.watch.set_excused(false);
        }

        let commands = [&COMMANDS[..], C::COMMANDS].concat();
        let line = commands.choose(&mut self.rng).expect("commands").replace("NODE", node).replace("LIMIT", C::LIMIT);
        let signal = *[None, None, Some(Signal::SIGINT), Some(Signal::SIGKILL)].choose(&mut self.rng).expect("some");
        let delay = C::FIRST_NODE_TIME.mul_f64(self.rng.random_range(0.0..2.0));
        self.cluster.prepare(&format!("{{hint-age: {}h}}", self.steps));

        self.watch.set_excused(line.starts_with("cluster down"));
        let outcome = self.run_logged(&line, signal.map(|signal| (signal, delay)));
        if outcome.exit == KILLED {
            self.wait(AFTERMATH);
        }
        self.wait(4 * POLL);
        self.watch.set_excused(false);

        let is_refused_start = line.starts_with("node start") && outcome.exit == 13;
        assert!(
            !is_refused_start || outcome.stdout.contains("--lock-timeout"),
            "only another operator may prevent a start"
        );
        if outcome.exit == 0 && !line.starts_with("cluster down") {
            self.put();
        }
    }

    fn recover(&mut self) {
        log("# the faults end");
        self.cluster.end_faults();
        for count in 0.. {
            let Some(advice) = self.await_advice() else { return };
            assert!(count < MAX_ADVISED_COMMANDS, "{count} commands were not enough; the next is: {advice}");

            // A killed command keeps its lease or lock until that expires.
            if self.run_logged(&advice, None).stdout.contains("--lock-timeout") {
                self.run_logged(&format!("{advice} --lock-timeout 10m"), None);
            }
        }
    }

    /// Returns the first command that `cluster status` advises, or `None` once all is well.
    fn await_advice(&mut self) -> Option<String> {
        let began = clock::monotonic_now();
        let mut seen = (None, began);
        loop {
            let KvctlRun { exit, stdout: text, .. } = self.run("cluster status", None);
            if exit == 0 && text.contains("HEALTHY") && !text.contains("warning:") {
                return None;
            }

            let changes_something = |words: &[String]| !["logs", "verify", "doctor"].contains(&words[1].as_str());
            let mut commands = crate::printed_commands::find_commands(&text).into_iter().map(|found| found.words);
            let advice = commands.find(|words| changes_something(words)).map(|words| words[1..].join(" "));
            let now = clock::monotonic_now();
            if advice != seen.0 {
                seen = (advice, now);
            } else if advice.is_some() && now >= seen.1 + ADVICE_AGE {
                log(&text);
                return advice;
            }
            assert!(now < began + STATUS_TIMEOUT, "the cluster is not healthy, and there is no advice:\n{text}");
            self.wait(ADVICE_AGE / 4);
        }
    }

    fn put(&mut self) {
        let key = format!("walk{}-{}", self.steps, self.acknowledged.len());
        if self.run(&format!("kv put {key} value"), None).exit == 0 {
            self.acknowledged.push(key);
        }
    }

    fn assert_keys_are_kept(&mut self) {
        let listed = self.run("kv list walk", None).stdout;
        assert!(!self.acknowledged.is_empty(), "a healthy cluster has refused a put");
        for key in &self.acknowledged {
            assert!(listed.lines().any(|line| line == key), "{key} is lost:\n{listed}");
        }
    }

    fn run_logged(&mut self, line: &str, interruption: Option<(Signal, Duration)>) -> KvctlRun {
        log(&format!("$ kvctl {line}    # {interruption:?}"));
        let outcome = self.run(&format!("{line} --yes"), interruption);
        log(&format!("{}# exit {}", outcome.stdout, outcome.exit));
        outcome
    }

    /// Runs kvctl, and sends it a signal after the given time.
    fn run(&mut self, line: &str, mut interruption: Option<(Signal, Duration)>) -> KvctlRun {
        let path = self.cluster.file("walk.log");
        // A process that a killed kvctl has left behind keeps the previous file.
        drop(std::fs::remove_file(&path));
        let output = std::fs::File::create(&path).expect("a file");
        let mut command = self.cluster.command(line);
        let mut child =
            command.stdout(output.try_clone().expect("a handle")).stderr(output).spawn().expect("kvctl runs");

        let began = clock::monotonic_now();
        let read = || std::fs::read_to_string(&path).expect("readable");
        let status = loop {
            if let Some(status) = child.try_wait().expect("our child") {
                break status;
            }
            if let Some((signal, _)) = interruption.take_if(|(_, delay)| clock::monotonic_now() >= began + *delay) {
                kill(Pid::from_raw(child.id().cast_signed()), signal).expect("our child");
            }
            assert!(clock::monotonic_now() < began + COMMAND_TIMEOUT, "kvctl {line} does not end:\n{}", read());
            self.wait(POLL);
        };

        let text = read();
        crate::printed_commands::assert_valid(&text);
        KvctlRun::new(status, text, String::new())
    }

    fn wait(&mut self, duration: Duration) {
        let end = clock::monotonic_now() + duration;
        while clock::monotonic_now() < end {
            self.cluster.tick();
            clock::pause_thread(POLL);
        }
        let losses = self.watch.shared.losses.lock().expect("no panic").clone();
        assert!(losses.is_empty(), "kvctl has taken the quorum away: {losses:?}");
    }
}
