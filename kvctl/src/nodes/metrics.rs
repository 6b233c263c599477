//! Extracts what a roll needs from `/metrics`: key request latencies, failures and health conditions. Pure.
//!
//! The parser reads only kvnode's own output, so it does not handle commas in label values.

use super::observation::LatencyHistogram;

/// The `op` labels of client operations. Status and probe requests are excluded.
const KEY_OPERATIONS: [&str; 3] = ["get", "put", "delete"];

/// Returns the combined latency histogram and failure count of key operations since the node started.
#[must_use]
pub fn parse_latencies(metrics: &str) -> LatencyHistogram {
    let mut latencies = LatencyHistogram::default();
    for sample in metrics.lines().filter_map(MetricsLine::parse) {
        if !sample.label("op").is_some_and(|operation| KEY_OPERATIONS.contains(&operation)) {
            continue;
        }
        match sample.name {
            "kvnode_http_request_duration_seconds_bucket" => {
                let bound = sample.label("le").and_then(|text| text.parse().ok()).unwrap_or(f64::INFINITY);
                add_to_bucket(&mut latencies.buckets, bound, sample.count);
            }
            "kvnode_http_requests_total" if sample.label("code").is_some_and(|code| code.starts_with('5')) => {
                latencies.failed += sample.count;
            }
            _ => {}
        }
    }
    latencies.buckets.sort_by(|(left, _), (right, _)| left.total_cmp(right));
    latencies
}

/// Operations in batches since the node's start, and those of them that failed.
pub(crate) fn batch_operation_counts(metrics: &str) -> [u64; 2] {
    let mut total = 0;
    let mut failed = 0;
    let samples = metrics.lines().filter_map(MetricsLine::parse);
    for sample in samples.filter(|sample| sample.name == "kvnode_batch_operations_total") {
        total += sample.count;
        if sample.label("outcome") == Some("failed") {
            failed += sample.count;
        }
    }
    [total, failed]
}

/// The kinds of the warnings that the health model reports about a node.
pub(super) fn parse_warning_kinds<'a>(metrics: &'a str, node: &str) -> Vec<&'a str> {
    let conditions =
        metrics.lines().filter_map(MetricsLine::parse).filter(|line| line.name == "kvnode_health_condition");
    let warnings =
        conditions.filter(|line| line.label("severity") == Some("warning") && line.label("peer") == Some(node));
    warnings.filter_map(|line| line.label("kind")).collect()
}

fn add_to_bucket(buckets: &mut Vec<(f64, u64)>, bound: f64, count: u64) {
    match buckets.iter_mut().find(|(known, _)| known.total_cmp(&bound).is_eq()) {
        Some((_, sum)) => *sum += count,
        None => buckets.push((bound, count)),
    }
}

/// One parsed line of `/metrics`: `name{label="value",…} count`.
struct MetricsLine<'a> {
    name: &'a str,
    labels: &'a str,
    count: u64,
}

impl<'a> MetricsLine<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (name, rest) = line.split_once('{')?;
        let (labels, value) = rest.rsplit_once("} ")?;
        // Counts are integers, even when written as `3.0`.
        let count = value.split(['.', ' ']).next()?.parse().ok()?;
        Some(Self { name, labels, count })
    }

    fn label(&self, name: &str) -> Option<&'a str> {
        let value = |pair: &'a str| pair.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"');
        self.labels.split(',').find_map(value)
    }
}

/// The release that each node runs; `None` if it does not say.
pub(crate) type NodeReleases = std::collections::BTreeMap<infra::topology::NodeName, Option<String>>;

/// Returns the node's release.
pub(crate) fn parse_release(text: &str) -> Option<&str> {
    text.lines().find_map(|line| line.strip_prefix("kvnode_build_info{version=\"")?.split('"').next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_of_key_operations_are_summed() {
        let mut metrics = String::new();
        for (op, code, counts) in [
            ("put", 201, [0, 0, 1, 1, 1]),
            ("get", 404, [2; 5]),
            ("delete", 503, [0, 0, 0, 0, 1]),
            ("view", 500, [1; 5]),
        ] {
            metrics += &format!("kvnode_http_requests_total{{op=\"{op}\",code=\"{code}\"}} {}\n", counts[4]);
            for (le, count) in ["0.0001", "0.0002", "0.0004", "10.0", "+Inf"].into_iter().zip(counts) {
                metrics += &format!("kvnode_http_request_duration_seconds_bucket{{le=\"{le}\",op=\"{op}\"}} {count}\n");
            }
        }
        let latencies = parse_latencies(&metrics);
        assert_eq!(latencies.failed, 1, "an absent key is no failure, a view no request for a key");
        assert_eq!(latencies.buckets.first(), Some(&(0.0001, 2)));
        assert_eq!(latencies.buckets.last(), Some(&(f64::INFINITY, 4)));
        let at = |bound: f64| latencies.buckets.iter().find(|(found, _)| *found >= bound).map(|(_, count)| *count);
        assert_eq!([at(0.0002), at(0.0004), at(10.0)], [Some(2), Some(3), Some(3)]);
        assert!(latencies.buckets.is_sorted_by(|left, right| left.0 < right.0 && left.1 <= right.1));
    }

    #[test]
    fn ignores_malformed_and_unrelated_lines() {
        assert_eq!(
            parse_latencies("# HELP x\nkvnode_draining 0\nx{ 3\nx{op=\"get\"} many\n"),
            LatencyHistogram::default()
        );
    }
}
