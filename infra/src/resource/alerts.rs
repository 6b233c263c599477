//! The specifications of CloudWatch alarms and of the SNS topic that they notify.
//!
//! A topic's ARN follows from its name, so alarms hold it as text, like that of a topic that the user supplies.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::field::{SpecField, force_new_field, updatable_field};
use super::model::{ReferenceVisitor, SpecModel};
use super::{Kind, Reference};

/// Set on the artifact bucket once a cluster has had alerts. Without it, kvctl does not look for leftover alarms.
pub(crate) const ALERTS_TAG: &str = "kvstore:alerts";
/// Set on the topic: the address that the engines subscribed. Other subscriptions are left alone.
pub(crate) const EMAIL_TAG: &str = "kvstore:email";
/// The dimension that names a watched resource of each kind.
pub(crate) const RESOURCE_DIMENSIONS: [(Kind, &str); 3] =
    [(Kind::Instance, "InstanceId"), (Kind::LoadBalancer, "LoadBalancer"), (Kind::Certificate, "CertificateArn")];

/// An SNS topic with one email subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// The subscribed address; `None` if it has unsubscribed, or did not confirm in time.
    pub email: Option<String>,
    /// Whether the recipient has yet to confirm. No plan can change this.
    pub unconfirmed: bool,
}

impl SpecModel for Topic {
    fn fields(&self) -> Vec<SpecField> {
        let Self { email, unconfirmed: _ } = self;
        vec![updatable_field("email", email.as_ref())]
    }
}

/// The condition of an alarm, in CloudWatch's terms.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmRule {
    pub metric: String,
    pub statistic: String,
    pub comparison: String,
    /// `None` if an observed threshold is not a whole number, which no desired one is.
    pub threshold: Option<u32>,
    pub period_seconds: u32,
    /// The number of consecutive periods in which the threshold must be breached.
    pub periods: u32,
    pub missing_data: String,
    pub description: String,
}

/// A CloudWatch metric alarm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    pub namespace: String,
    pub rule: AlarmRule,
    /// The resource whose metric is watched; `None` for the metrics that the nodes publish.
    pub watched: Option<(Kind, Reference)>,
    /// The remaining dimensions, as `NAME=VALUE`.
    pub dimensions: BTreeSet<String>,
    /// ARNs of the actions when the alarm fires.
    pub actions: BTreeSet<String>,
    /// ARNs of the actions when the alarm ends.
    pub ok_actions: BTreeSet<String>,
    pub actions_enabled: bool,
}

impl Alarm {
    /// Whether the alarm would fire if it were evaluated before the nodes report.
    #[must_use]
    pub fn needs_warm_up(&self) -> bool {
        self.rule.missing_data == "breaching"
    }
}

impl SpecModel for Alarm {
    fn fields(&self) -> Vec<SpecField> {
        let Self { namespace, rule, watched, dimensions, actions, ok_actions, actions_enabled } = self;
        let AlarmRule { metric, statistic, comparison, threshold, period_seconds, periods, missing_data, description } =
            rule;
        vec![
            updatable_field("namespace", namespace),
            updatable_field("metric", metric),
            // An updated alarm keeps its state, so one that fired for the old instance would not act on the new one.
            force_new_field("resource", watched.as_ref().map(|(_, reference)| reference)),
            updatable_field("dimensions", dimensions),
            updatable_field("statistic", statistic),
            updatable_field("comparison", comparison),
            updatable_field("threshold", *threshold),
            updatable_field("period seconds", *period_seconds),
            updatable_field("periods", *periods),
            updatable_field("missing data", missing_data),
            updatable_field("description", description),
            updatable_field("actions", actions),
            updatable_field("ok actions", ok_actions),
            updatable_field("actions enabled", *actions_enabled),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        if let Some((kind, reference)) = &mut self.watched {
            visitor.visit(*kind, reference);
        }
    }
}
