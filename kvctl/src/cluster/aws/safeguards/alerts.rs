//! Unmutes new alarms at the end of `up`, finds the notices about alerts, and decides whether `down` keeps the topic.
//!
//! Both engines create alarms muted. After an interrupted `up` they are drift, which the next one repairs.

use std::time::Duration;

use infra::apply::ApplyClock as _;
use infra::network::Network;
use infra::observed::{ObservedCluster, ObservedResource};
use infra::plan::PlanNote;
use infra::provider::aws::{AlarmState, TopicProblem, check_topic, has_added_subscriptions, read_alarm_states};
use infra::resource::{Kind, ResourceKey, Spec, Topic};

use crate::cluster::aws::account::connection::{AwsConnection, AwsTarget};
use crate::cluster::aws::account::failure::{self, CommandStage};
use crate::cluster::aws::nodes::maintenance::{MaintenanceReport, NoticeKind};
use crate::cluster::aws::observation;
use crate::cluster::aws::resources::apply::apply_plan;
use crate::error::CommandError;
use crate::provider::aws::clock::RunClock;
use crate::session::Session;

const COMMAND: &str = "kvctl cluster up";
const AFTER_CHANGES: CommandStage = CommandStage::Changed(COMMAND);
/// How long new alarms may take to turn OK. Nodes publish once a minute, and CloudWatch evaluates as often.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const UNMUTE_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Unmutes the muted alarms once they are OK, or after a timeout. Returns whether there were any.
pub(crate) async fn unmute(
    session: &Session,
    target: &AwsTarget,
    connected: &AwsConnection,
) -> Result<bool, CommandError> {
    if !target.network.has_alerts() {
        return Ok(false);
    }
    let read_muted = async || {
        let all = read_alarm_states(connected.cloud.clients(), target.name.as_str()).await;
        let all = all.map_err(|failure| failure::from_call(&failure, &target.network, AFTER_CHANGES))?;
        Ok::<Vec<AlarmState>, CommandError>(all.into_iter().filter(|alarm| alarm.is_muted).collect())
    };
    let mut muted = read_muted().await?;
    if muted.is_empty() {
        return Ok(false);
    }
    let plan = observation::observe_as_current_manager(target, connected, AFTER_CHANGES).await?.plan.unmuting_alarms();
    let is_unsettled = |alarm: &AlarmState| {
        (alarm.is_firing || alarm.awaits_data) && plan.steps.iter().any(|step| step.name == alarm.name)
    };
    if muted.iter().any(is_unsettled) {
        session.ui.note("waiting up to 5 minutes for the new alarms to turn OK, so that they notify nobody");
    }
    let clock = RunClock::start(session.settings.aws.haste);
    while muted.iter().any(is_unsettled) && clock.now() < SETTLE_TIMEOUT && !session.interruption.is_requested() {
        clock.sleep(POLL_INTERVAL).await;
        muted = read_muted().await?;
    }
    if plan.steps.is_empty() {
        return Ok(false);
    }
    let outcome = apply_plan(session, &connected.cloud, &plan, UNMUTE_TIMEOUT, String::new(), AFTER_CHANGES).await?;
    failure::from_outcome(&outcome, COMMAND, &target.network).map_or(Ok(true), Err)
}

/// Adds a notice for each firing alarm, and for a topic that cannot deliver. An older policy may deny the reads.
pub(crate) async fn add_notices(report: &mut MaintenanceReport, network: &Network, connected: &AwsConnection) {
    let Some(topic) = network.alert_topic(&connected.caller.account) else { return };
    let clients = connected.cloud.clients();
    match check_topic(clients, &topic).await {
        // The cluster's own address has a notice of its own, or is drift.
        Ok(Some(TopicProblem::NoRecipient)) if network.alert_email().is_some() => {}
        Ok(Some(problem)) => add_topic_notice(report, &topic, problem),
        Ok(None) => {}
        Err(failure) => report.unread.push(format!("the topic {topic} was not checked: {failure}")),
    }
    match read_alarm_states(clients, network.cluster()).await {
        Ok(all) => {
            for alarm in all.into_iter().filter(|alarm| alarm.is_firing) {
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
            report.add(
                NoticeKind::AddressUnconfirmed,
                Vec::new(),
                message,
                "follow the link in the email from AWS".to_owned(),
            );
        }
    }
}

/// Removes the cluster's topic from `observed` if `down` must keep it for the subscriptions that users added.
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
    let failed = |failure| failure::from_call(&failure, &target.network, stage);
    if delete_data
        || !has_added_subscriptions(connected.cloud.clients(), &observed.found[index]).await.map_err(failed)?
    {
        return Ok(None);
    }
    let name = observed.found.remove(index).name;
    let text = "it stays, because subscriptions were added to it".to_owned();
    Ok(Some(PlanNote { key: ResourceKey::new(Kind::Topic, &name), name, text }))
}
