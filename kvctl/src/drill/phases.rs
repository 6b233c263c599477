//! Client-side measurements of a drill: before, during and after the fault.
//!
//! "Silence" is the longest stall: the time in which no request to an unaffected node succeeded. An average would hide
//! it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

/// The result of one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestSample {
    /// Completion time, relative to the start of the load.
    pub at: Duration,
    /// The request's latency.
    pub took: Duration,
    /// Whether the request went to a faulted node.
    pub hit: bool,
    /// The kind of failure, if the request failed.
    pub failure: Option<String>,
}

/// The timeline of a drill, relative to the start of the load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DrillTimeline {
    /// The time just before the fault was injected.
    pub broken: Duration,
    /// The time just before the fault was reverted.
    pub repaired: Duration,
    /// When the cluster was back in sync; `None` if waiting for that timed out.
    pub in_sync: Option<Duration>,
    /// When the load ended.
    pub ended: Duration,
}

/// The client-side statistics of one phase.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct PhaseStats {
    /// Number of requests that completed in this phase.
    pub requests: usize,
    /// Failed requests to faulted nodes, by kind.
    pub failed_at_hit: BTreeMap<String, usize>,
    /// Failed requests to other nodes, by kind.
    pub failed_elsewhere: BTreeMap<String, usize>,
    /// The p99 latency of successful requests.
    pub p99_millis: f64,
    /// The longest time without a successful request to an unaffected node.
    pub silence_millis: f64,
}

/// The statistics before, during and after the fault.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct DrillPhases {
    pub before: PhaseStats,
    pub during: PhaseStats,
    /// The statistics from the start of the repair onwards.
    pub after: PhaseStats,
}

impl DrillPhases {
    /// Assigns samples to phases by completion time, so that a request in flight at the fault counts as `during`.
    #[must_use]
    pub(crate) fn of(mut samples: Vec<RequestSample>, timeline: &DrillTimeline) -> Self {
        samples.sort_by_key(|sample| sample.at);
        let stats_between = |from: Duration, to: Duration| {
            let first = samples.partition_point(|sample| sample.at < from);
            let end = samples.partition_point(|sample| sample.at < to);
            // A phase that ends before it begins has no samples.
            compute_phase_stats(&samples[first..end.max(first)], from, to)
        };
        Self {
            before: stats_between(Duration::ZERO, timeline.broken),
            during: stats_between(timeline.broken, timeline.repaired),
            after: stats_between(timeline.repaired, timeline.ended),
        }
    }
}

/// Summarises the samples of the phase `from..to`. They must be sorted by completion time.
fn compute_phase_stats(samples: &[RequestSample], from: Duration, to: Duration) -> PhaseStats {
    let mut phase = PhaseStats {
        requests: samples.len(),
        p99_millis: millis(p99_of_successes(samples)),
        silence_millis: millis(longest_stall(samples, from, to)),
        ..PhaseStats::default()
    };
    for sample in samples {
        let Some(kind) = &sample.failure else { continue };
        let went_to_faulted_node = sample.hit;
        let failures = if went_to_faulted_node { &mut phase.failed_at_hit } else { &mut phase.failed_elsewhere };
        *failures.entry(kind.clone()).or_default() += 1;
    }
    phase
}

/// Returns the p99 latency of the successful requests, or zero if there are none.
fn p99_of_successes(samples: &[RequestSample]) -> Duration {
    let successes = samples.iter().filter(|sample| sample.failure.is_none());
    let mut latencies: Vec<Duration> = successes.map(|sample| sample.took).collect();
    latencies.sort();
    let p99_index = (latencies.len() * 99).div_ceil(100).saturating_sub(1);
    latencies.get(p99_index).copied().unwrap_or_default()
}

/// Returns the longest time within `from..to` in which no request to an unaffected node succeeded.
fn longest_stall(samples: &[RequestSample], from: Duration, to: Duration) -> Duration {
    let mut last_success = from;
    let mut longest = Duration::ZERO;
    for sample in samples {
        let went_to_unaffected_node = !sample.hit;
        if went_to_unaffected_node && sample.failure.is_none() {
            longest = longest.max(sample.at.saturating_sub(last_success));
            last_success = sample.at;
        }
    }
    // A stall may last until the end of the phase, where no success closes it.
    longest.max(to.saturating_sub(last_success))
}

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at: u64, took: u64, hit: bool, failure: Option<&str>) -> RequestSample {
        let millis = Duration::from_millis;
        RequestSample { at: millis(at), took: millis(took), hit, failure: failure.map(str::to_owned) }
    }

    #[test]
    fn samples_are_assigned_to_phases_by_completion_time() {
        let millis = Duration::from_millis;
        let timeline = DrillTimeline { broken: millis(100), repaired: millis(200), in_sync: None, ended: millis(300) };
        let samples = vec![
            sample(150, 80, true, Some("broken")),
            sample(50, 5, false, None),
            sample(90, 7, true, None),
            sample(160, 9, false, None),
            sample(170, 9, false, Some("status 503")),
            sample(250, 4, false, None),
            sample(400, 4, false, None),
        ];
        let phases = DrillPhases::of(samples, &timeline);
        let requests = [&phases.before, &phases.during, &phases.after].map(|phase| phase.requests);
        assert_eq!(requests, [2, 3, 1], "what ends after the load does not count");
        assert_eq!([phases.before.silence_millis, phases.during.silence_millis], [50.0, 60.0]);
        assert_eq!([phases.before.p99_millis, phases.during.p99_millis], [7.0, 9.0]);
        assert_eq!(phases.during.failed_at_hit, [("broken".to_owned(), 1)].into());
        assert_eq!(phases.during.failed_elsewhere, [("status 503".to_owned(), 1)].into());
    }

    #[test]
    fn empty_phase_counts_as_one_stall() {
        let second = Duration::from_secs(1);
        let phases = DrillPhases::of(Vec::new(), &DrillTimeline { broken: second, ..DrillTimeline::default() });
        assert_eq!((phases.before.requests, phases.before.silence_millis), (0, 1000.0));
    }
}
