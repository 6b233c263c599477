//! Evaluates a drill's measurements to a verdict with reasons.
//!
//! Failures at faulted nodes are reported but tolerated, because in-flight requests die with their node. That includes
//! writes that another node had forwarded, at most one per client. Any other failure at a healthy node is a finding.

use serde::Serialize;

use super::phases::{DrillPhases, DrillTimeline, PhaseStats};

/// Longest tolerated stall, in milliseconds. Detecting a dead node can take this long on a busy machine.
const MAX_STALL_MILLIS: f64 = 2000.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum DrillVerdict {
    /// Clients of the other nodes noticed nothing, and the cluster is in sync again.
    Survived,
    /// Clients of the other nodes saw failures or a stall.
    Noticed,
    /// The cluster did not get back in sync before the timeout.
    Behind,
    /// An acknowledged write was lost.
    Lost,
}

impl DrillVerdict {
    /// Returns the label for text output.
    #[must_use]
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Survived => "SURVIVED",
            Self::Noticed => "NOTICED",
            Self::Behind => "BEHIND",
            Self::Lost => "LOST",
        }
    }
}

/// The failure kind of a forwarded write that got no reply. The write may have been applied.
pub(crate) const UNCONFIRMED_WRITE: &str = "write unconfirmed (status 504)";

/// Returns the verdict and its human-readable reasons, most severe first. `Survived` has no reasons.
#[must_use]
pub(crate) fn evaluate(
    phases: &DrillPhases,
    timeline: &DrillTimeline,
    lost_writes: usize,
    clients: usize,
) -> (DrillVerdict, Vec<String>) {
    let mut findings = Vec::new();
    if lost_writes > 0 {
        findings.push((DrillVerdict::Lost, format!("{lost_writes} keys lost an acknowledged write")));
    }
    if timeline.in_sync.is_none() {
        findings.push((DrillVerdict::Behind, "the cluster is not back in sync yet".to_owned()));
    }

    // Each client may have had one forwarded write in flight when the fault began. None is excused afterwards.
    let mut disruptions = describe_disruptions(&phases.during, "during the fault", clients);
    disruptions.extend(describe_disruptions(&phases.after, "after the fault", 0));
    findings.extend(disruptions.into_iter().map(|reason| (DrillVerdict::Noticed, reason)));

    let verdict = findings.first().map_or(DrillVerdict::Survived, |(verdict, _)| *verdict);
    (verdict, findings.into_iter().map(|(_, reason)| reason).collect())
}

/// Describes the failures and the stall that clients of healthy nodes saw in a phase. Unconfirmed writes are left out
/// if there are at most `excused_writes` of them.
fn describe_disruptions(phase: &PhaseStats, when: &str, excused_writes: usize) -> Vec<String> {
    let is_excused = |kind: &str, count: usize| kind == UNCONFIRMED_WRITE && count <= excused_writes;
    let unexcused = phase.failed_elsewhere.iter().filter(|(kind, count)| !is_excused(kind, **count));
    let failures: Vec<String> = unexcused.map(|(kind, count)| format!("{count} {kind}")).collect();

    let mut reasons = Vec::new();
    if !failures.is_empty() {
        reasons.push(format!("requests to other nodes failed {when}: {}", failures.join(", ")));
    }
    if phase.silence_millis > MAX_STALL_MILLIS {
        let seconds = phase.silence_millis / 1e3;
        reasons.push(format!("no request to other nodes succeeded for {seconds:.1} s {when}"));
    }
    reasons
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_failures_at_unaffected_nodes_are_findings() {
        let in_sync = DrillTimeline { in_sync: Some(Duration::ZERO), ..DrillTimeline::default() };
        let failed = |kind: &str| [(kind.to_owned(), 2)].into();
        let during = |phase: PhaseStats| DrillPhases { during: phase, ..DrillPhases::default() };
        let check = |phases: &DrillPhases, timeline: &DrillTimeline, lost, expected: DrillVerdict, reasons: usize| {
            let (verdict, reported) = evaluate(phases, timeline, lost, 2);
            assert_eq!((verdict, reported.len()), (expected, reasons), "{reported:?}");
        };
        let forgiven =
            during(PhaseStats { failed_at_hit: failed("broken"), silence_millis: 900.0, ..PhaseStats::default() });
        check(&forgiven, &in_sync, 0, DrillVerdict::Survived, 0);
        check(&forgiven, &DrillTimeline::default(), 0, DrillVerdict::Behind, 1);
        let noticed =
            during(PhaseStats { failed_elsewhere: failed("status 503"), silence_millis: 3e3, ..PhaseStats::default() });
        check(&noticed, &in_sync, 0, DrillVerdict::Noticed, 2);
        let forwarded = |count| PhaseStats {
            failed_elsewhere: [(UNCONFIRMED_WRITE.to_owned(), count)].into(),
            ..PhaseStats::default()
        };
        check(&during(forwarded(2)), &in_sync, 0, DrillVerdict::Survived, 0);
        check(&during(forwarded(3)), &in_sync, 0, DrillVerdict::Noticed, 1);
        let read = PhaseStats { failed_elsewhere: failed("status 504"), ..PhaseStats::default() };
        check(&during(read), &in_sync, 0, DrillVerdict::Noticed, 1);
        check(&DrillPhases { after: forwarded(1), ..DrillPhases::default() }, &in_sync, 0, DrillVerdict::Noticed, 1);
        check(&noticed, &in_sync, 1, DrillVerdict::Lost, 3);
    }
}
