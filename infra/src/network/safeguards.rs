//! The settings that guard an unattended cluster: `backups`, `backup_days`, `alerts` and `prometheus`.
//!
//! Only their syntax is checked. `terraform/variables.tf` has the same rules.

use std::ops::RangeInclusive;

use super::check::{aws_partition, is_account};
use super::{AwsNode, Network, NetworkSpec};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

const OFF: &str = "off";
const DAILY: &str = "daily";
const HOURLY: &str = "hourly";
const DEFAULT_BACKUP_DAYS: u32 = 14;
/// With one day, a backup could expire before the next one is complete.
const BACKUP_DAYS: RangeInclusive<u32> = 2..=3650;
/// AWS's limit for both a tag value and a topic name.
const MAX_NAME_BYTES: usize = 256;
/// The user data lists every target, and a server has only a small share of an instance's memory.
const MAX_PROMETHEUS_TARGETS: usize = 60;

impl NetworkSpec {
    #[must_use]
    pub fn prometheus_path(&self) -> Option<&str> {
        self.prometheus.as_deref().filter(|path| *path != OFF)
    }
}

impl Network {
    #[must_use]
    pub fn has_backups(&self) -> bool {
        matches!(self.draft.backups.as_deref(), Some(DAILY | HOURLY))
    }

    #[must_use]
    pub fn has_hourly_backups(&self) -> bool {
        self.draft.backups.as_deref() == Some(HOURLY)
    }

    /// Returns the age in hours at which the newest backup is overdue. `terraform/alerts` has the same numbers.
    #[must_use]
    pub fn backup_overdue_hours(&self) -> u8 {
        if self.has_hourly_backups() { 3 } else { 26 }
    }

    /// Returns the network with daily backups, unless its specification has made a choice.
    #[must_use]
    pub fn with_backups_by_default(mut self) -> Self {
        self.draft.backups.get_or_insert_with(|| DAILY.to_owned());
        self
    }

    #[must_use]
    pub fn has_alerts(&self) -> bool {
        self.alert_recipient().is_some()
    }

    /// Whether the nodes run scheduled jobs.
    #[must_use]
    pub fn has_jobs(&self) -> bool {
        self.has_backups() || self.has_alerts() || self.has_prometheus()
    }

    #[must_use]
    pub fn has_prometheus(&self) -> bool {
        self.draft.prometheus_path().is_some()
    }

    /// Returns the nodes that run Prometheus if it is on: the first of each of the first two zones.
    pub fn prometheus_servers(&self) -> impl Iterator<Item = &AwsNode> {
        self.zones().iter().filter_map(|zone| self.nodes().iter().find(|node| node.zone == zone.name)).take(2)
    }

    #[must_use]
    pub fn backup_bucket(&self, account: &str) -> String {
        self.name_in_region(&format!("backups-{account}"))
    }

    pub(crate) fn backup_days(&self) -> u32 {
        self.draft.backup_days.unwrap_or(DEFAULT_BACKUP_DAYS)
    }

    fn alert_recipient(&self) -> Option<&str> {
        self.draft.alerts.as_deref().filter(|recipient| *recipient != OFF)
    }

    /// Returns the email address of the alerts. The cluster has a topic of its own only if there is one.
    #[must_use]
    pub fn alert_email(&self) -> Option<&str> {
        self.alert_recipient().filter(|recipient| is_email(recipient))
    }

    /// Returns the ARN of the topic that alarms notify.
    #[must_use]
    pub fn alert_topic(&self, account: &str) -> Option<String> {
        // An email address is subscribed to a topic that kvctl creates. Any other recipient is already a topic's ARN.
        let recipient = self.alert_recipient()?;
        if is_email(recipient) {
            Some(format!("arn:{}:sns:{}:{account}:{}", self.partition(), self.region(), self.name("alerts")))
        } else {
            Some(recipient.to_owned())
        }
    }

    /// Returns the CloudWatch namespace of the nodes' metrics. IAM can limit publishing by namespace only, so each
    /// cluster has its own.
    pub(crate) fn metrics_namespace(&self) -> String {
        format!("kvstore/{}", self.cluster)
    }
}

fn is_word(text: &str, punctuation: &[u8]) -> bool {
    (1..=MAX_NAME_BYTES).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || punctuation.contains(&byte))
}

/// Accepts the addresses that are also valid as a tag value.
fn is_email(text: &str) -> bool {
    let is_domain = |domain: &str| domain.contains('.') && domain.split('.').all(|label| is_word(label, b"-"));
    text.len() <= MAX_NAME_BYTES
        && text.split_once('@').is_some_and(|(user, domain)| is_word(user, b"._+=-") && is_domain(domain))
}

pub(super) fn check(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    if let Some(word) = draft.backups.as_deref().filter(|word| ![HOURLY, DAILY, OFF].contains(word)) {
        errors.push(validation_error("backups", format!("unknown value {word:?}"), "write hourly, daily or off"));
    }
    if let Some(days) = draft.backup_days.filter(|days| !BACKUP_DAYS.contains(days)) {
        let fix = format!("choose {} to {}", BACKUP_DAYS.start(), BACKUP_DAYS.end());
        errors.push(validation_error("backup_days", format!("{days} is out of range"), fix));
    }

    let nodes: usize = draft.zones.iter().map(|zone| usize::from(zone.nodes)).sum();
    if draft.prometheus_path().is_some() && nodes > MAX_PROMETHEUS_TARGETS {
        let reason = format!("it monitors at most {MAX_PROMETHEUS_TARGETS} nodes, and the cluster has {nodes}");
        errors.push(validation_error("prometheus", reason, "write off, and run your own Prometheus"));
    }

    check_alert_recipient(draft, errors);
}

/// Checks that `alerts` is `off`, an email address, or the ARN of the user's own SNS topic in the cluster's region.
fn check_alert_recipient(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) {
    let Some(recipient) = draft.alerts.as_deref() else { return };
    if recipient == OFF || is_email(recipient) {
        return;
    }

    let arn_prefix = format!("arn:{}:sns:{}:", aws_partition(&draft.region), draft.region);
    match recipient.strip_prefix(&arn_prefix).and_then(|rest| rest.split_once(':')) {
        Some((_, name)) if name == format!("{}-{}-alerts", draft.project, draft.environment) => {
            let reason = format!("{name} is the name of the topic that kvctl creates and deletes");
            errors.push(validation_error("alerts", reason, "use another topic, or an email address"));
        }
        Some((account, name)) if is_account(account) && is_word(name, b"_-") => {}
        _ => {
            let reason =
                format!("{recipient:?} is neither an email address nor a standard SNS topic in {}", draft.region);
            errors.push(validation_error(
                "alerts",
                reason,
                format!("write ops@example.com, {arn_prefix}ACCOUNT:NAME or off"),
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alerts_take_an_address_or_a_topic_of_the_region() {
        let (own, given) =
            ("arn:aws:sns:us-east-1:123456789012:kvstore-dev-alerts", "arn:aws:sns:us-east-1:210987654321:pager");
        let topic = |text: &str| {
            let parsed = Network::parse(NetworkSpec { alerts: Some(text.to_owned()), ..NetworkSpec::default() });
            parsed.map(|network| network.alert_topic("123456789012")).map_err(|errors| errors[0].path.clone())
        };
        assert_eq!(topic("ops+kv@example.com"), Ok(Some(own.to_owned())));
        assert_eq!(topic(given), Ok(Some(given.to_owned())));
        assert_eq!(topic("off"), Ok(None));
        let (elsewhere, fifo) = (given.replace("east", "west"), format!("{given}.fifo"));
        for wrong in ["", "ops", "ops@example", "a@b.c, d@e.f", "$(x)@b.c", own, &elsewhere, &fifo] {
            assert_eq!(topic(wrong), Err("alerts".to_owned()), "{wrong}");
        }
    }

    #[test]
    fn rejects_unknown_schedule_and_short_retention() {
        let draft = NetworkSpec { backups: Some("weekly".to_owned()), backup_days: Some(1), ..NetworkSpec::default() };
        let paths: Vec<String> = Network::parse(draft).expect_err("wrong").into_iter().map(|one| one.path).collect();
        assert_eq!(paths, ["backups", "backup_days"]);
    }
}
