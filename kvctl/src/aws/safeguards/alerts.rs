//! Finds the notices about alerts, and decides whether `down` keeps the topic.
//!
//! The alarms themselves are resources of the plan.

use infra::network::Network;
use infra::observed::{ObservedCluster, ObservedResource};
use infra::plan::PlanNote;
use infra::provider::aws::{TopicProblem, check_topic, has_added_subscriptions, read_alarm_states};
use infra::resource::{Kind, ResourceKey, Spec, Topic};

use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure::{self, CommandStage};
use crate::aws::nodes::maintenance::{MaintenanceReport, NoticeKind};
use crate::error::CommandError;

/// Adds a notice for each firing alarm, and for a topic that cannot deliver. An older policy may deny the reads.
pub(crate) async fn add_notices(report: &mut MaintenanceReport, network: &Network, connected: &AwsConnection) {
    let Some(topic) = network.alert_topic(&connected.caller.account) else { return };
    let clients = connected.cloud.clients();
    match check_topic(clients, &topic).await {
        // A configured email address is reported elsewhere: as unconfirmed, or as drift if it is not subscribed.
        Ok(Some(TopicProblem::NoRecipient)) if network.alert_email().is_some() => {}
        Ok(Some(problem)) => add_topic_notice(report, &topic, problem),
        Ok(None) => {}
        Err(failure) => report.unread.push(format!("the topic {topic} was not checked: {failure}")),
    }
    match read_alarm_states(clients, network.cluster()).await {
        Ok(alarms) => {
            for alarm in alarms.into_iter().filter(|alarm| alarm.is_firing) {
                report.add(NoticeKind::AlarmFiring, Vec::new(), format!("{} is firing", alarm.name), alarm.description);
            }
        }
        Err(failure) => report.unread.push(format!("the alarms' states were not read: {failure}")),
    }
}

fn add_topic_notice(report: &mut MaintenanceReport, topic: &str, problem: TopicProblem) {
    let (reason, advice) = match problem {
        TopicProblem::Missing => ("does not exist", "check `alerts` in cluster.yaml, and apply the file"),
        TopicProblem::ManagedKey => {
            ("is encrypted with alias/aws/sns", "use a KMS key whose policy admits cloudwatch.amazonaws.com")
        }
        TopicProblem::Forbidden => {
            ("does not admit CloudWatch", "allow sns:Publish for cloudwatch.amazonaws.com in its policy")
        }
        TopicProblem::NoRecipient => ("has no confirmed subscription", "subscribe to it in SNS"),
    };
    let message = format!("alerts reach nobody, because the topic {topic} {reason}");
    report.add(NoticeKind::AlertsUndeliverable, Vec::new(), message, advice.to_owned());
}

/// Adds a notice if the cluster's own address has not confirmed its subscription.
pub(crate) fn add_unconfirmed_notice(report: &mut MaintenanceReport, observed: &ObservedCluster) {
    for found in &observed.found {
        if let Spec::Topic(Topic { email: Some(email), unconfirmed: true }) = &found.spec {
            let message = format!("{email} is unconfirmed, and gets no alerts");
            let advice = "follow the link in the email from AWS".to_owned();
            report.add(NoticeKind::AddressUnconfirmed, Vec::new(), message, advice);
        }
    }
}

/// Removes the cluster's topic from `observed`, so that `down` keeps it, if users have added subscriptions to it.
/// Returns the note that says so. With `delete_data` the topic is never kept.
pub(crate) async fn keep_topic(
    target: &AwsTarget,
    connected: &AwsConnection,
    observed: &mut ObservedCluster,
    delete_data: bool,
    stage: CommandStage,
) -> Result<Option<PlanNote>, CommandError> {
    let is_own =
        |found: &ObservedResource| found.kind() == Kind::Topic && found.cluster() == Some(target.name.as_str());
    let Some(index) = observed.found.iter().position(is_own) else { return Ok(None) };
    if delete_data {
        return Ok(None);
    }

    let failed = |failure| failure::from_call(&failure, &target.network, stage);
    let topic = &observed.found[index];
    let must_stay = has_added_subscriptions(connected.cloud.clients(), topic).await.map_err(failed)?;
    if !must_stay {
        return Ok(None);
    }

    let name = observed.found.remove(index).name;
    let text = "it stays, because subscriptions were added to it".to_owned();
    Ok(Some(PlanNote { key: ResourceKey::new(Kind::Topic, &name), name, text }))
}
