//! Evaluates a pause drill against guarantee 9: one slow node delays nobody.
//!
//! It is stricter than the other drills. No request goes to the paused node, so every failure is a finding, and so is
//! a single slow request.

use load::stalls::{CounterCheck, KindSummary};
use serde::Serialize;

use super::verdict::DrillVerdict;

/// The longest client wait allowed while one node is paused (guarantee 9).
const BOUND_MILLIS: f64 = 1000.0;

/// The results from the start of the pause to the end of the drill. A node that resumes must delay nobody either.
#[derive(Debug, Serialize)]
pub(crate) struct PauseReport {
    pub(crate) bound_millis: f64,
    pub(crate) kinds: [KindSummary; 4],
    pub(crate) counters: CounterCheck,
}

impl PauseReport {
    pub(crate) fn new(kinds: [KindSummary; 4], counters: CounterCheck) -> Self {
        Self { bound_millis: BOUND_MILLIS, kinds, counters }
    }

    /// Returns the verdict and its reasons, most severe first.
    pub(crate) fn evaluate(&self, is_in_sync: bool) -> (DrillVerdict, Vec<String>) {
        let mut findings = Vec::new();
        let CounterCheck { checked, wrong } = self.counters;
        if wrong > 0 {
            findings.push((DrillVerdict::Lost, format!("{wrong} of {checked} counters are wrong or unreadable")));
        }
        if !is_in_sync {
            findings.push((DrillVerdict::Behind, "the cluster is not back in sync yet".to_owned()));
        }
        for KindSummary { kind, failed, longest_wait_millis, .. } in &self.kinds {
            if !failed.is_empty() {
                let counts: Vec<String> = failed.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
                findings.push((DrillVerdict::Noticed, format!("{kind} failed: {}", counts.join(", "))));
            } else if *longest_wait_millis > self.bound_millis {
                findings.push((DrillVerdict::Noticed, format!("{kind} waited {longest_wait_millis:.0} ms")));
            }
        }

        let verdict = findings.first().map_or(DrillVerdict::Survived, |(verdict, _)| *verdict);
        (verdict, findings.into_iter().map(|(_, reason)| reason).collect())
    }
}

#[cfg(test)]
mod tests {
    use load::stalls::summarize;

    use super::*;

    #[test]
    fn one_failure_slow_request_or_wrong_counter_is_a_finding() {
        let mut report = PauseReport::new(summarize(&[]), CounterCheck { checked: 9, wrong: 0 });
        report.kinds[3].longest_wait_millis = 1000.0;
        assert_eq!(report.evaluate(true), (DrillVerdict::Survived, Vec::new()));
        assert_eq!(report.evaluate(false).0, DrillVerdict::Behind);
        report.kinds[3].longest_wait_millis = 1001.0;
        assert_eq!(report.evaluate(true), (DrillVerdict::Noticed, vec!["increment waited 1001 ms".to_owned()]));
        report.kinds[3].longest_wait_millis = 5.0;
        report.kinds[1].failed.insert("status 504".to_owned(), 1);
        assert_eq!(report.evaluate(true), (DrillVerdict::Noticed, vec!["put failed: 1 status 504".to_owned()]));
        report.counters.wrong = 1;
        assert_eq!(report.evaluate(false).0, DrillVerdict::Lost);
    }
}
