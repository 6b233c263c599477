//! Decides from a series of outcomes whether one path of a node is failing, and when it needs a self-test.
//!
//! Self-tests that keep failing mean that the path is broken, and any success ends that. Real work can also keep
//! failing while the self-test passes, for example if only large writes fail. Then only a success of the same kind of
//! work ends the failure, or a time without such work. This is a pure state machine.

use std::time::{Duration, Instant};

/// For how long a path must fail without any success. A restart, a failover or a slow moment is shorter.
pub(super) const LASTING: Duration = Duration::from_secs(10);
/// The most time that one failure stands for. So it takes three, even if the process was suspended between them.
const MAX_STEP: Duration = Duration::from_secs(5);
/// The interval of self-tests while there is no work and they pass.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// For how long a failure of real work counts if no more such work arrives.
const WORK_FAILURE_LIFETIME: Duration = Duration::from_secs(20);

/// How a self-test, or one kind of work, has ended in a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// There was no such work, or its result says nothing about the node.
    Unknown,
    Succeeded,
    /// It failed with this error.
    Failed(String),
    /// It failed for a cause that health reports anyway, such as replicas that are down.
    Explained,
}

/// Failures without a success between them.
struct Streak {
    lasted: Duration,
    last_at: Instant,
    last_error: String,
}

impl Streak {
    fn extend(streak: &mut Option<Self>, error: String, now: Instant) {
        let lasted = streak.as_ref().map_or(Duration::ZERO, |it| it.lasted + (now - it.last_at).min(MAX_STEP));
        *streak = Some(Self { lasted, last_at: now, last_error: error });
    }

    fn lasting_error(&self) -> Option<&str> {
        (self.lasted >= LASTING).then_some(&self.last_error)
    }
}

/// The recent failures of one path, which carries `KINDS` kinds of work.
pub(super) struct PathHealth<const KINDS: usize> {
    self_tests: Option<Streak>,
    /// The failures of each kind of real work.
    work: [Option<Streak>; KINDS],
    succeeded_at: Instant,
}

impl<const KINDS: usize> PathHealth<KINDS> {
    pub(super) fn new(now: Instant) -> Self {
        Self { self_tests: None, work: [const { None }; KINDS], succeeded_at: now }
    }

    /// Whether a round with this work needs a self-test.
    pub(super) fn needs_self_test(&self, work: &[Outcome; KINDS], now: Instant) -> bool {
        let has_failed = work.iter().any(|outcome| matches!(outcome, Outcome::Failed(_)));
        !work.contains(&Outcome::Succeeded) && (has_failed || now - self.succeeded_at >= IDLE_INTERVAL)
    }

    /// Updates the failure streaks with one round's outcomes: one for each kind of real work, and that of the
    /// self-test.
    pub(super) fn record(&mut self, work: [Outcome; KINDS], self_test: Outcome, now: Instant) {
        let has_succeeded = self_test == Outcome::Succeeded || work.contains(&Outcome::Succeeded);
        if has_succeeded {
            // A lasting outage explains the failed work, so its end clears those streaks too. A brief one does not: the
            // failing work may have caused it, as when a lost large packet holds up the self-test behind it.
            let ends_lasting_outage = self.self_test_failure().is_some();
            if ends_lasting_outage {
                self.work = [const { None }; KINDS];
            }
            self.self_tests = None;
            self.succeeded_at = now;
        } else if let Outcome::Failed(error) = self_test {
            Streak::extend(&mut self.self_tests, error, now);
        } else if let Some(streak) = &mut self.self_tests {
            // The round was inconclusive or had a known cause, so its time is not added to the streak.
            streak.last_at = now;
        }

        for (streak, outcome) in self.work.iter_mut().zip(work) {
            streak.take_if(|streak| now - streak.last_at >= WORK_FAILURE_LIFETIME);
            match outcome {
                Outcome::Succeeded | Outcome::Explained => *streak = None,
                Outcome::Failed(error) => Streak::extend(streak, error, now),
                Outcome::Unknown => {}
            }
        }
    }

    /// Returns the last error of the self-tests, if they have failed for long.
    pub(super) fn self_test_failure(&self) -> Option<&str> {
        self.self_tests.as_ref()?.lasting_error()
    }

    /// Returns the last error, if the self-tests or one kind of work have failed for long.
    pub(super) fn failure(&self) -> Option<&str> {
        self.self_test_failure().or_else(|| self.work.iter().flatten().find_map(Streak::lasting_error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    /// The seconds in which something happened during a run.
    #[derive(Default)]
    struct Timeline {
        /// The path began or ceased to count as failing.
        changes: Vec<u64>,
        self_tests: Vec<u64>,
    }

    /// Runs a round in each of `seconds`. `script` gives the outcomes of reads, writes and the self-test as three
    /// characters: `+` succeeds, `-` fails, `e` is explained and `.` is absent.
    fn run(seconds: impl IntoIterator<Item = u64>, script: impl Fn(u64) -> &'static str) -> Timeline {
        let start = clock::monotonic_now();
        let mut path = PathHealth::<2>::new(start);
        let mut timeline = Timeline::default();
        for second in seconds {
            let outcome = |index: usize| match script(second).as_bytes()[index] {
                b'+' => Outcome::Succeeded,
                b'-' => Outcome::Failed("error".to_owned()),
                b'e' => Outcome::Explained,
                _ => Outcome::Unknown,
            };
            let now = start + Duration::from_secs(second);
            let work = [outcome(0), outcome(1)];
            let is_tested = path.needs_self_test(&work, now);
            timeline.self_tests.extend(is_tested.then_some(second));
            let was_failing = path.failure().is_some();
            path.record(work, if is_tested { outcome(2) } else { Outcome::Unknown }, now);
            timeline.changes.extend((path.failure().is_some() != was_failing).then_some(second));
        }
        timeline
    }

    /// Returns the changes if `during` holds from second 1 to 49, and `after` for another 50 s.
    fn changes(during: &'static str, after: &'static str) -> Vec<u64> {
        run(1..100, |second| if second < 50 { during } else { after }).changes
    }

    #[test]
    fn only_an_idle_or_failing_path_is_tested() {
        assert_eq!(run(1..16, |_| "..+").self_tests, [5, 10, 15]);
        assert!(run(1..16, |_| "+-+").self_tests.is_empty());
        assert_eq!(run(1..4, |_| ".-+").self_tests, [1, 2, 3]);
        assert_eq!(run(1..8, |_| "..-").self_tests, [5, 6, 7]);
    }

    #[test]
    fn broken_path_fails_after_ten_seconds_and_recovers_at_the_first_success() {
        assert_eq!(changes("---", "..+"), [11, 50]);
        assert_eq!(changes("..-", "..+"), [15, 50], "without any work");
        assert_eq!(changes("---", "+.-"), [11, 50], "real work outweighs the self-test");
    }

    #[test]
    fn work_that_fails_while_self_tests_pass_is_a_failure() {
        assert_eq!(changes("+-+", ".++"), [11, 50]);
        assert_eq!(changes(".-+", "+.+"), [11, 69], "reads say nothing about writes");
        let sparse = run(1..100, |second| if second % 14 == 0 { ".-+" } else { "..+" });
        assert_eq!(sparse.changes, [42]);
        let with_the_self_test = run(1..100, |second| if second % 6 == 0 { ".--" } else { "..+" });
        assert_eq!(with_the_self_test.changes, [18]);
    }

    #[test]
    fn slow_moments_and_known_causes_are_no_failure() {
        assert!(run(1..100, |second| if second % 10 == 0 { "+++" } else { "---" }).changes.is_empty());
        assert!(run([1, 3600, 3601], |_| "---").changes.is_empty(), "a suspended process");
        let restart = |second| if (5..50).contains(&second) { "eee" } else { "---" };
        assert!(run(1..55, restart).changes.is_empty(), "failures before peers are declared dead, and as they start");
    }
}
