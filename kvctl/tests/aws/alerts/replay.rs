//! Replays the metrics of real nodes through CloudWatch's documented rules, with the alarms that both engines create.
//!
//! The installed metrics job runs once for each simulated minute, and a steady state is repeated instead of awaited.
//! The stand-ins have no systemd, so the test sets its count of restarts; `machine::jobs` has the real one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use infra::desired::{DesiredInputs, resources};
use infra::network::{Network, NetworkSpec};
use infra::resource::{Alarm, Spec};
use testkit::wait;

use crate::change::cluster::{RunningAwsCluster, UP};
use crate::instances::{EmulatedInstance, bed_with_node_addresses};

/// The periods that CloudWatch reads beyond an alarm's own, as in the example of its guide.
const EXTRA_PERIODS: usize = 2;
pub(super) const METRICS_JOB: &str = "\"$ROOT/usr/local/lib/kvstore/jobs\" metrics";

/// The values of one minute, by metric name and dimensions.
type Minute = BTreeMap<String, Vec<i64>>;

/// Evaluates an alarm at the end of `history`. Missing data counts only for periods that real data cannot fill.
fn is_firing(alarm: &Alarm, history: &[Minute]) -> bool {
    let rule = &alarm.rule;
    let nodes = alarm.dimensions.iter().map(|one| format!(",Dimensions=[{{Name={}}}]", one.replace('=', ",Value=")));
    let series = format!("{}{}", rule.metric, nodes.collect::<String>());
    let statistic = |period: &[Minute]| {
        let values = period.iter().filter_map(|minute| minute.get(&series)).flatten().copied();
        match rule.statistic.as_str() {
            "Minimum" => values.min(),
            "Maximum" => values.max(),
            "Sum" => values.reduce(|sum, value| sum + value),
            other => panic!("unknown statistic {other}"),
        }
    };
    let threshold = i64::from(rule.threshold.expect("a threshold"));
    let breaches = |value: &i64| match rule.comparison.as_str() {
        "LessThanThreshold" => *value < threshold,
        "GreaterThanThreshold" => *value > threshold,
        "GreaterThanOrEqualToThreshold" => *value >= threshold,
        other => panic!("unknown comparison {other}"),
    };
    let periods = rule.periods as usize;
    let range = history.rchunks(rule.period_seconds as usize / 60).take(periods + EXTRA_PERIODS);
    let points: Vec<i64> = range.filter_map(statistic).take(periods).collect();
    points.iter().all(breaches) && (points.len() == periods || rule.missing_data == "breaching")
}

/// Returns the alarms on the nodes' metrics that fire in any minute of `history`.
fn fired(history: &[Minute]) -> String {
    let spec = NetworkSpec { alerts: Some("ops@example.com".to_owned()), ..NetworkSpec::default() };
    let inputs = DesiredInputs { account: "123456789012".to_owned(), artifact_sha256: "0".repeat(64) };
    let fires =
        |alarm: &Alarm| alarm.watched.is_none() && (1..=history.len()).any(|end| is_firing(alarm, &history[..end]));
    let all = resources(&Network::parse(spec).expect("valid"), &inputs).into_iter();
    let roles: BTreeSet<String> =
        all.filter(|one| matches!(&one.spec, Spec::Alarm(alarm) if fires(alarm))).map(|one| one.key.role).collect();
    Vec::from_iter(roles).join(" ")
}

fn publish(instances: &[EmulatedInstance]) -> Minute {
    let mut minute = Minute::new();
    for instance in instances {
        for datum in instance.run(METRICS_JOB).lines() {
            let (series, value) = datum.trim_start_matches("MetricName=").rsplit_once(",Value=").expect(datum);
            minute.entry(series.to_owned()).or_default().push(value.parse().expect(datum));
        }
    }
    minute
}

/// Waits until each of `instances` warns of exactly `count` conditions.
fn await_warnings<'a>(instances: impl Iterator<Item = &'a EmulatedInstance>, count: usize) {
    for instance in instances {
        await_metrics(instance, |text| !text.is_empty() && text.matches("severity=\"warning\"").count() == count);
    }
}

/// Polls a node's metrics with the token of its metrics job, which must have run.
pub(super) fn await_metrics(instance: &EmulatedInstance, is_reached: impl Fn(&str) -> bool) {
    let scrape = r#"cd "$ROOT"; curl -fsk --noproxy '*' -H "Authorization: Bearer $(<run/kvstore/jobs-token)" \
        "https://$(sed -n 's/^listen-api = "\(.*\)"/\1/p' etc/kvstore/kvnode.toml)/metrics" || true"#;
    wait::until(Duration::from_secs(120), || {
        let metrics = instance.run(scrape);
        if is_reached(&metrics) { Ok(()) } else { Err(metrics) }
    });
}

/// Returns five minutes in which one node is stopped. The healthy moments around them are not sampled.
fn stop_for_five_minutes(instances: &[EmulatedInstance], stopped: usize) -> Vec<Minute> {
    instances[stopped].run("systemctl stop kvnode");
    await_warnings(instances[..stopped].iter().chain(&instances[stopped + 1..]), 1);
    let mut minutes = vec![publish(instances)];
    minutes.resize(5, publish(instances));
    instances[stopped].run("systemctl start kvnode");
    await_warnings(instances.iter(), 0);
    minutes
}

#[test]
#[ignore = "deep: aws-commands"]
fn alarms_fire_for_faults_but_not_for_a_roll() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    // The stand-ins' volumes are directories on this machine's disk, however full that is.
    let disk = r#"mountpoint() { :; }
        stat() { if [ "$1" = -f ]; then cat "$ROOT$4/free" 2>/dev/null || echo 50; else command stat "$@"; fi; }"#;
    std::fs::write(bed.file("instance-environment"), disk).expect("written");
    let cluster = RunningAwsCluster::start(&bed);
    cluster.write_spec("alerts: ops@example.com");
    cluster.kvctl(UP, 0);
    let mut instances = EmulatedInstance::all(&bed);
    instances.sort_by_key(|instance| instance.read("etc/kvstore/kvnode.toml"));
    let healthy = vec![publish(&instances); 60];
    let after_healthy = |minutes: Vec<Minute>| fired(&[healthy.clone(), minutes].concat());
    assert_eq!(fired(&healthy), "", "the first data point turns every new alarm OK");
    assert_eq!(after_healthy(vec![Minute::new(); 5]), "unavailable");

    let roll: Vec<Minute> = (0..3).flat_map(|node| stop_for_five_minutes(&instances, node)).collect();
    assert_eq!(after_healthy(vec![roll.clone(); 8].concat()), "", "a roll of two hours");
    assert_eq!(after_healthy(vec![roll[4].clone(); 30]), "a1-ready degraded");

    let mut crashes = Vec::new();
    for (restarts, expected) in [(1, ""), (2, ""), (3, "b1-crashes")] {
        instances[1].run(&format!("echo {restarts} >\"$ROOT/restarts\""));
        crashes.push(publish(&instances));
        crashes.extend(vec![publish(&instances); 9]);
        assert_eq!(after_healthy(crashes.clone()), expected);
    }
    for (command, expected) in [("create app --expires 2d", "tokens"), ("rotate app --expires 90d", "")] {
        cluster.kvctl(&format!("token {command}"), 0);
        assert_eq!(after_healthy(vec![publish(&instances); 5]), expected);
    }

    instances[2].run("echo 9 >\"$ROOT/free\"");
    assert_eq!(after_healthy(vec![publish(&instances); 15]), "c1-root-disk");

    // As on a new instance, the first run looks up the image, and the second one reports its age.
    bed.client().configure(&serde_json::json!({ "image_age_days": 91 }));
    instances[2].run(&format!("cd \"$ROOT\" && rm free {{etc,run}}/kvstore/image-* && {METRICS_JOB}"));
    assert_eq!(after_healthy(vec![publish(&instances); 5]), "image");
    bed.assert_nothing_denied();
}
