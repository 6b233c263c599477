//! The desired CloudWatch alarms, and the topic for an email address.
//!
//! `terraform/alerts/alarms.json` defines the alarms for both engines. Missing data breaches an alarm unless it is
//! normal for its metric: for counts of errors, for tokens that never expire, and for a new certificate. Nor does it
//! breach those that act on an instance, where a gap in the metrics must not reboot all nodes, or those whose
//! metrics the jobs of release 0.5.0 do not publish.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::list::{ResourceList, bucket_key};
use crate::network::Network;
use crate::resource::{
    ALERTS_TAG, Alarm, AlarmRule, DesiredResource, EMAIL_TAG, Kind, Reference, ResourceKey, Spec, Topic,
};

const DEFINITIONS: &str = include_str!("../../../terraform/alerts/alarms.json");

#[derive(Deserialize)]
struct AlarmDefinition {
    scope: AlarmScope,
    #[serde(flatten)]
    rule: AlarmRule,
}

/// The subject of an alarm's metric.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum AlarmScope {
    /// All nodes publish into one series.
    Cluster,
    /// Like `Cluster`, but only with backups.
    Backup,
    /// Like `Cluster`, but only with Prometheus.
    Prometheus,
    /// Each node publishes its own series.
    Node,
    /// An EC2 status check. The alarm's name is also its EC2 action.
    Instance,
    LoadBalancer,
    Certificate,
}

/// Adds the alarms, and a topic if the recipient is an email address. Adds nothing if alerts are off.
pub(super) fn add(list: &mut ResourceList<'_>) {
    let network = list.network;
    let Some(topic) = network.alert_topic(&list.inputs.account) else { return };

    // kvctl looks for leftover alarms and topics only if the artifact bucket has this tag. They depend on the bucket,
    // so that none exists before the tag does.
    list.tag(&bucket_key(), ALERTS_TAG, "used");
    let mut needs = vec![bucket_key()];
    if let Some(email) = network.alert_email() {
        let spec = Spec::Topic(Topic { email: Some(email.to_owned()), unconfirmed: false });
        let key = list.add("alerts", network.name("alerts"), spec, needs.clone());
        list.tag(&key, EMAIL_TAG, email);
        needs.push(key);
    }

    add_alarms(list, &topic, &needs);
}

/// Adds the alarms of all definitions. They notify the SNS topic with the ARN `topic`, and depend on `needs`.
fn add_alarms(list: &mut ResourceList<'_>, topic: &str, needs: &[ResourceKey]) {
    let network = list.network;
    let definitions: BTreeMap<String, AlarmDefinition> =
        serde_json::from_str(DEFINITIONS).expect("invariant: the tests read the embedded definitions");
    for (name, AlarmDefinition { scope, rule }) in definitions {
        let template = Alarm {
            namespace: network.metrics_namespace(),
            rule,
            watched: None,
            dimensions: BTreeSet::new(),
            actions: [topic.to_owned()].into(),
            ok_actions: [topic.to_owned()].into(),
            actions_enabled: true,
        };
        for (role, alarm) in expand_definition(list, &name, scope, &template) {
            list.add(&role, network.name(&format!("alarm-{role}")), Spec::Alarm(alarm), needs.to_vec());
        }
    }
}

/// Reduces `desired` to the alarms of the release that created the `deployed` ones, so that the alarms of later
/// releases are not reported as drift. The next `kvctl cluster up` adds them.
pub fn accept_earlier_alarms<'a>(desired: &mut Vec<DesiredResource>, deployed: impl Iterator<Item = &'a Spec>) {
    let Some(release) = deployed.filter_map(first_release).max() else { return };
    desired.retain(|resource| first_release(&resource.spec).is_none_or(|added_in| added_in <= release));
    if release > AlarmRelease::V0_4 {
        return;
    }

    // In release 0.4.0, the certificate alarm also fired on missing data, and its description said so.
    for resource in desired {
        if let Spec::Alarm(Alarm { rule, watched: Some((Kind::Certificate, _)), .. }) = &mut resource.spec {
            "breaching".clone_into(&mut rule.missing_data);
            rule.description =
                rule.description.replace(" days.", " days, or ACM has not reported on it, as in its first hours.");
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AlarmRelease {
    V0_4,
    V0_5,
    V0_6,
}

/// Returns the release that added an alarm, or `None` for another resource.
fn first_release(spec: &Spec) -> Option<AlarmRelease> {
    let Spec::Alarm(alarm) = spec else { return None };
    Some(match alarm.rule.metric.as_str() {
        "ImageAgeDays" | "RootDiskFreePercent" => AlarmRelease::V0_6,
        "Crashes" | "TokenDaysLeft" => AlarmRelease::V0_5,
        _ => AlarmRelease::V0_4,
    })
}

/// Returns the role and specification of each alarm that one definition stands for.
fn expand_definition(list: &ResourceList<'_>, name: &str, scope: AlarmScope, template: &Alarm) -> Vec<(String, Alarm)> {
    let network = list.network;
    let at_most_one = |alarm: Option<Alarm>| alarm.map(|alarm| (name.to_owned(), alarm)).into_iter().collect();
    let per_node = |alarm: &dyn Fn(&str) -> Alarm| {
        network.nodes().iter().map(|node| (format!("{}-{name}", node.name), alarm(node.name.as_str()))).collect()
    };

    // The listener refers to the load balancer and the certificate. A cluster without one gets neither alarm.
    let listener =
        list.specs().find_map(|spec| if let Spec::Listener(listener) = spec { Some(listener) } else { None });
    match scope {
        AlarmScope::Cluster => at_most_one(Some(template.clone())),
        AlarmScope::Backup => at_most_one(network.has_backups().then(|| backup_alarm(network, template))),
        AlarmScope::Prometheus => at_most_one(network.has_prometheus().then(|| template.clone())),
        AlarmScope::Node => per_node(&|node| Alarm { dimensions: [format!("Node={node}")].into(), ..template.clone() }),
        AlarmScope::Instance => per_node(&|node| instance_alarm(network, name, node, template)),
        AlarmScope::LoadBalancer => at_most_one(listener.map(|https| {
            on_aws_metric(template, "AWS/ApplicationELB", Kind::LoadBalancer, https.load_balancer.clone())
        })),
        AlarmScope::Certificate => at_most_one(listener.map(|https| {
            on_aws_metric(template, "AWS/CertificateManager", Kind::Certificate, https.certificate.clone())
        })),
    }
}

/// The definition is that for daily backups.
fn backup_alarm(network: &Network, template: &Alarm) -> Alarm {
    let (mut alarm, hours) = (template.clone(), network.backup_overdue_hours());
    alarm.rule.description = alarm.rule.description.replace("26 hours", &format!("{hours} hours"));
    alarm.rule.threshold = Some(hours.into());
    alarm
}

/// Returns the alarm `name` for the EC2 instance of `node`.
fn instance_alarm(network: &Network, name: &str, node: &str, template: &Alarm) -> Alarm {
    let mut alarm = on_aws_metric(template, "AWS/EC2", Kind::Instance, ResourceKey::new(Kind::Instance, node).into());
    // An instance alarm is named after the EC2 action that it triggers. Not every type supports `recover`.
    let supports_action = name != "recover" || is_recoverable(&network.draft().instance_type);
    if supports_action {
        alarm.actions.insert(format!("arn:{}:automate:{}:ec2:{name}", network.partition(), network.region()));
    }
    alarm
}

/// Returns `template` as an alarm on a metric that AWS publishes in `namespace` for `resource`.
fn on_aws_metric(template: &Alarm, namespace: &str, kind: Kind, resource: Reference) -> Alarm {
    Alarm { namespace: namespace.to_owned(), watched: Some((kind, resource)), ..template.clone() }
}

/// Whether the type is known to support the recover action, which CloudWatch refuses for most with instance storage.
fn is_recoverable(instance_type: &str) -> bool {
    let family = instance_type.split('.').next().unwrap_or_default();
    matches!(family.as_bytes(), [b'a' | b'c' | b'm' | b'r' | b't', b'0'..=b'9', ..])
        && !family.contains('d')
        && !instance_type.contains("metal")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::add_job_files;
    use crate::network::{Network, NetworkSpec};
    use crate::plan::Plan;
    use crate::plan::tests::build_desired_resources;
    use crate::plan::tests::cloud_model::CloudModel;
    use crate::user_data::scripts;

    fn guarded_spec() -> NetworkSpec {
        let (backups, alerts) = (Some("daily".to_owned()), Some("ops@example.com".to_owned()));
        NetworkSpec { backups, alerts, ..NetworkSpec::default() }
    }

    fn alarms(draft: NetworkSpec) -> BTreeMap<String, Alarm> {
        let all = build_desired_resources(draft).into_iter();
        all.filter_map(|one| if let Spec::Alarm(alarm) = one.spec { Some((one.key.role, alarm)) } else { None })
            .collect()
    }

    #[test]
    fn every_alarm_has_a_runbook_and_a_published_metric() {
        let all = alarms(NetworkSpec { prometheus: Some("prometheus".to_owned()), ..guarded_spec() });
        assert_eq!(all.len(), 10 + 6 * 3);
        for (role, Alarm { rule, watched, .. }) in all {
            let runbook = rule.description.split_once("Runbook: ").expect(&role).1;
            assert!(std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(runbook).is_file(), "{runbook}");
            let expected = match watched {
                Some((Kind::Instance, _)) => "missing",
                Some((Kind::LoadBalancer, _)) => "notBreaching",
                Some((Kind::Certificate, _)) => "ignore",
                _ if role == "tokens" || role.ends_with("-crashes") => "notBreaching",
                _ if role == "image" || role.ends_with("-root-disk") => "ignore",
                _ => "breaching",
            };
            assert_eq!(rule.missing_data, expected, "{role}");
            assert_eq!(
                scripts::JOBS.text.contains(&format!("MetricName={},", rule.metric)),
                watched.is_none(),
                "{role}"
            );
        }
    }

    #[test]
    fn alarms_follow_the_specification() {
        let mut small = NetworkSpec { backups: None, replicas: 1, accept_zone_outage: true, ..guarded_spec() };
        small.zones.truncate(1);
        let roles = alarms(small).into_keys().collect::<Vec<_>>().join(" ");
        assert_eq!(
            roles,
            "a1-crashes a1-disk a1-ready a1-reboot a1-recover a1-root-disk certificates degraded image tokens unavailable"
        );
        for (kind, actions) in
            [("m7g.large", 2), ("t3.medium", 2), ("m6id.large", 1), ("i4i.large", 1), ("m5.metal", 1)]
        {
            let all = alarms(NetworkSpec { instance_type: kind.to_owned(), ..guarded_spec() });
            assert_eq!(
                [&all["a1-recover"], &all["a1-reboot"]].map(|alarm| alarm.actions.len()),
                [actions, 2],
                "{kind}"
            );
        }
    }

    #[test]
    fn switching_backups_and_alerts_on_leaves_instances_alone() {
        let world = CloudModel::of(&build_desired_resources(NetworkSpec::default()));
        let mut desired = build_desired_resources(guarded_spec());
        add_job_files(
            &mut desired,
            &Network::parse(guarded_spec()).expect("valid"),
            "123456789012",
            &scripts::JobDigests::default(),
        );
        let plan = Plan::between(&desired, &world.observed);
        let kinds: BTreeSet<Kind> = plan.steps.iter().map(|step| step.key.kind).collect();
        assert_eq!(kinds, [Kind::Role, Kind::Bucket, Kind::Object, Kind::Topic, Kind::Alarm].into());
        assert_eq!(plan.notes, []);
    }

    #[test]
    fn alarms_of_earlier_releases_are_no_drift_but_a_deleted_one_is() {
        let desired = build_desired_resources(guarded_spec());
        let drift = |deployed: &[DesiredResource]| {
            let observed = CloudModel::of(deployed).observed;
            let mut accepted = desired.clone();
            accept_earlier_alarms(&mut accepted, observed.found.iter().map(|found| &found.spec));
            Plan::between(&accepted, &observed).steps.len()
        };
        let mut deployed = desired.clone();
        deployed.retain(|one| one.key != ResourceKey::new(Kind::Alarm, "image"));
        assert_eq!(drift(&deployed), 1);
        deployed.retain(|one| !one.key.role.ends_with("-root-disk"));
        assert_eq!(drift(&deployed), 0, "release 0.5.0");

        deployed.retain(|one| one.key != ResourceKey::new(Kind::Alarm, "tokens"));
        assert_eq!(drift(&deployed), 1);
        deployed.retain(|one| !one.key.role.ends_with("-crashes"));
        let certificate = deployed.iter_mut().find(|one| one.key.role == "lb-certificate").expect("an alarm");
        let Spec::Alarm(Alarm { rule, .. }) = &mut certificate.spec else { panic!("an alarm") };
        rule.missing_data = "breaching".to_owned();
        rule.description =
            "The load balancer's certificate expires within 21 days, or ACM has not reported on it, as in \
                            its first hours. Runbook: docs/runbooks/aws-alarms.md"
                .to_owned();
        assert_eq!(drift(&deployed), 0);
    }

    #[test]
    fn alarms_on_the_nodes_metrics_are_deleted_before_any_instance() {
        let plan = Plan::removal(&CloudModel::of(&build_desired_resources(guarded_spec())).observed, true);
        let needed = plan.filtered(|step| step.name == "kvstore-dev-node-b1");
        for role in ["unavailable", "a1-ready"] {
            assert!(needed.steps.iter().any(|step| step.name == format!("kvstore-dev-alarm-{role}")), "{role}");
        }
    }

    #[test]
    fn replaced_instance_gets_new_alarms() {
        let desired = build_desired_resources(guarded_spec());
        let mut world = CloudModel::of(&desired);
        world.apply(&Plan::stage(&desired, &world.observed, &["a1".parse().expect("a name")]));
        let rest = Plan::between(&desired, &world.observed);
        let alarms = rest.steps.iter().filter(|step| step.kind() == Kind::Alarm).map(|step| step.key.role.as_str());
        assert_eq!(alarms.collect::<BTreeSet<_>>(), ["a1-reboot", "a1-recover"].into());
    }
}
