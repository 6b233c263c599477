//! A roll from its first observation to its end, without a clock, a socket or a file.
//!
//! It is shown the cluster and says what to do next, one step at a time, and is shown the cluster again before the step
//! after. Write the journal down before each [`Decision::Act`]: whoever was killed goes on from there. The same machine
//! runs against real nodes and, with made-up time, against thousands of simulated clusters. `taking` is the way of a node
//! down, `returning` its way up, `ending` how a roll stops.

mod ending;
mod returning;
mod taking;

use std::time::Duration;

use infra::topology::NodeName;

use super::driver::{Action, Failed, LeaseRefused};
use super::event::{End, Event, News};
use super::gate::Gate;
use super::hold::Hold;
use super::journal::{Batch, Journal, Stage};
use super::latency::Counted;
use super::limits::Limits;
use super::observation::Observation;

/// What to do now.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// Take or renew the lease, then tell [`Machine::leased`].
    Lease,
    /// Write the journal down, carry these out all at once, then tell [`Machine::performed`].
    Act(Vec<Action>),
    /// Look again after this time.
    Wait(Duration),
    /// It is over.
    End(End),
}

/// Where it stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Whether and whom to take next.
    Choose,
    /// Counting what clients have before anything is touched.
    Measure,
    Drain,
    /// Waiting until clients have left.
    Empty,
    Restart,
    /// The last attempt at an action failed: what came of it?
    Blame,
    /// Waiting at a gate.
    Gate(Gate),
    Undrain,
    Probe,
    Soak,
    /// Taking marks back before the end.
    Undo,
    Over,
}

/// A time of looking without a fault.
#[derive(Debug)]
struct Window {
    since: Duration,
    observations: u32,
    counted: Counted,
}

/// What a run counted, for its last line.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Tally {
    /// Probes that failed.
    pub failed_probes: u32,
    /// The longest wait: for whom, at which gate, how long.
    pub slowest: Option<(Vec<NodeName>, Gate, Duration)>,
}

/// Decides a roll.
#[derive(Debug)]
pub struct Machine {
    journal: Journal,
    limits: Limits,
    step: Step,
    /// When the step began.
    since: Duration,
    /// Nothing is done before.
    pause: Duration,
    attempts: u32,
    hold: Hold,
    /// Since when and at how many observations it has been unsafe.
    doubt: Option<(Duration, u32)>,
    window: Option<Window>,
    /// The batch was begun by a run that is gone.
    resumed: bool,
    interrupted: bool,
    taken: Duration,
    end: End,
    events: Vec<Event>,
    awaited: String,
    tally: Tally,
}

impl Machine {
    /// Begins a roll, or goes on with one that was begun.
    #[must_use]
    pub fn new(journal: Journal, limits: Limits) -> Self {
        let resumed = journal.batch.is_some();
        let taken =
            |batch: &Batch| Event { at_ms: 0, nodes: batch.names(), news: News::Taken { canary: batch.canary } };
        let events = journal.batch.iter().map(taken).collect();
        Self {
            journal,
            limits,
            step: if resumed { Step::Drain } else { Step::Choose },
            since: Duration::ZERO,
            pause: Duration::ZERO,
            attempts: 0,
            hold: Hold::default(),
            doubt: None,
            window: None,
            resumed,
            interrupted: false,
            taken: Duration::ZERO,
            end: End::Done,
            events,
            awaited: String::new(),
            tally: Tally::default(),
        }
    }

    /// Gives up a roll that was begun: takes its marks back and ends.
    #[must_use]
    pub fn abandoning(journal: Journal, limits: Limits) -> Self {
        Self { step: Step::Undo, end: End::Abandoned, events: Vec::new(), ..Self::new(journal, limits) }
    }

    /// What to write down before an action.
    #[must_use]
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// How long to ask the lease for.
    #[must_use]
    pub fn lease_time(&self) -> Duration {
        self.limits.lease
    }

    /// What was counted so far.
    #[must_use]
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// What happened since this was last asked.
    pub fn events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// Takes no further node: the one in hand is finished.
    pub fn interrupt(&mut self) {
        self.interrupted = true;
    }

    /// What to do now, by what was just seen.
    pub fn next(&mut self, now: Duration, observation: &Observation) -> Decision {
        if self.step == Step::Over {
            return Decision::End(self.end.clone());
        }
        if let Some(why) = self.hold.taken_over() {
            // Not even marks are taken back: whoever has the lease may rely on them.
            return self.over(End::NoLease { why });
        }
        if now < self.pause {
            return Decision::Wait(self.pause - now);
        }
        if self.hold.is_due(now, self.limits.lease) {
            return Decision::Lease;
        }
        loop {
            if let Some(decision) = self.advance(now, observation) {
                return decision;
            }
        }
    }

    /// Takes the answer to a request for the lease made at `asked`.
    pub fn leased(&mut self, asked: Duration, answer: Result<(), LeaseRefused>) {
        if answer.is_err() {
            self.pause = asked + self.limits.interval;
        }
        self.hold.answered(asked, answer);
    }

    /// Takes what became of the actions of the last [`Decision::Act`], in their order.
    pub fn performed(&mut self, now: Duration, results: &[Result<(), Failed>]) {
        let Some(why) = results.iter().find_map(|result| result.as_ref().err()) else {
            return self.succeeded(now);
        };
        self.attempts += 1;
        self.pause = now + self.limits.interval;
        let bad = self.journal.batch.as_ref().is_some_and(|batch| batch.bad || batch.fault.is_some());
        let last = self.attempts >= self.limits.attempts;
        match self.step {
            // A node that is ill may refuse; there is little to drain.
            Step::Drain if bad => self.go(Step::Empty, now),
            Step::Undo if last => self.step = Step::Over,
            Step::Undo => {}
            Step::Probe => {
                self.tally.failed_probes += 1;
                if now >= self.since + self.limits.back {
                    self.late(now, Gate::Probe, why.reason.clone());
                }
            }
            _ if last => {
                self.end = End::Failed { what: why.reason.clone() };
                self.go(Step::Blame, now);
            }
            // It may have been done all the same, so it is looked at as if it had not been taken yet.
            Step::Restart => self.go(Step::Empty, now),
            _ => {}
        }
    }

    fn succeeded(&mut self, now: Duration) {
        self.attempts = 0;
        match self.step {
            Step::Drain => self.go(Step::Empty, now),
            Step::Restart => {
                self.hold.restarted();
                self.set_stage(Stage::Return);
                self.go(Step::Gate(Gate::Restart), now);
            }
            Step::Undrain => self.go(Step::Gate(Gate::Service), now),
            Step::Probe => {
                self.passed(Gate::Probe, now, "write-read in each zone".to_owned());
                self.go(Step::Soak, now);
            }
            Step::Undo => self.step = Step::Over,
            _ => {}
        }
    }

    fn advance(&mut self, now: Duration, observation: &Observation) -> Option<Decision> {
        match self.step {
            Step::Choose => self.choose(now, observation),
            Step::Measure => self.measure(now, observation),
            Step::Drain => self.drain(now, observation),
            Step::Empty => self.empty(now, observation),
            Step::Restart => self.restart(now, observation),
            Step::Blame => {
                self.blame(now, observation);
                None
            }
            Step::Gate(gate) => self.pass(gate, now, observation),
            Step::Undrain => Some(self.undrain()),
            Step::Probe => Some(Decision::Act(vec![Action::Probe { through: self.one_of_each_zone(observation) }])),
            Step::Soak => self.soak(now, observation),
            Step::Undo => Some(self.undo(now)),
            Step::Over => Some(Decision::End(self.end.clone())),
        }
    }

    fn go(&mut self, step: Step, now: Duration) {
        self.step = step;
        self.since = now;
        self.doubt = None;
        self.window = None;
        self.awaited.clear();
    }

    fn set_stage(&mut self, stage: Stage) {
        if let Some(batch) = &mut self.journal.batch {
            batch.stage = stage;
        }
    }

    fn tell(&mut self, now: Duration, news: News) {
        let nodes = self.journal.batch.as_ref().map(Batch::names).unwrap_or_default();
        self.events.push(Event { at_ms: millis(now), nodes, news });
    }

    /// Says what is awaited, if it is something new.
    fn say_waiting(&mut self, now: Duration, what: String) {
        if self.awaited != what {
            self.awaited.clone_from(&what);
            self.tell(now, News::Waiting { what });
        }
    }

    fn wait(&mut self, now: Duration, what: String) -> Decision {
        self.say_waiting(now, what);
        Decision::Wait(self.limits.interval)
    }

    fn passed(&mut self, gate: Gate, now: Duration, what: String) {
        let took = now.saturating_sub(self.since);
        self.tell(now, News::Passed { gate, what, took_ms: millis(took) });
        let slowest = self.tally.slowest.as_ref().map(|(_, _, took)| *took);
        if let Some(batch) = self.journal.batch.as_ref().filter(|_| slowest.is_none_or(|before| took > before)) {
            self.tally.slowest = Some((batch.names(), gate, took));
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
