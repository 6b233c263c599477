//! The end of the report of `cluster up`: where backups and alerts go, and which safeguards are off.
//!
//! Both engines print it, even if nothing changed.

use infra::network::Network;
use infra::resource::{Bucket, Kind, Spec};
use serde::Serialize;

use super::alerts;
use crate::aws::account::connection::AwsConnection;
use crate::aws::nodes::maintenance::MaintenanceReport;

#[derive(Serialize)]
pub(crate) struct SafeguardReport {
    /// The URL of the daily backups.
    backups: Option<String>,
    /// The address that gets no alerts until it confirms its subscription.
    unconfirmed_email: Option<String>,
    /// Firing alarms, and problems of their topic.
    #[serde(flatten)]
    alerts: MaintenanceReport,
    /// The cluster.yaml keys of the safeguards that are off.
    switched_off: Vec<&'static str>,
    /// The cluster.yaml lines that would switch them on.
    #[serde(skip)]
    suggestions: Vec<String>,
}

impl SafeguardReport {
    pub(crate) async fn collect(network: &Network, connected: &AwsConnection) -> Self {
        let (switched_off, suggestions) = Self::find_switched_off(network);
        let mut alerts = MaintenanceReport::default();
        alerts::add_notices(&mut alerts, network, connected).await;
        let bucket = network.backup_bucket(&connected.caller.account);
        Self {
            backups: network.has_backups().then(|| format!("s3://{bucket}/{}", Bucket::DAILY_PREFIX)),
            unconfirmed_email: find_unconfirmed_email(network, connected).await,
            alerts,
            switched_off,
            suggestions,
        }
    }

    /// Returns the `cluster.yaml` keys of the safeguards that are off, and the lines that would switch them on.
    fn find_switched_off(network: &Network) -> (Vec<&'static str>, Vec<String>) {
        let safeguards = [
            // Each row has a key, a value that switches it on, and whether it is on.
            ("backups", "daily", network.has_backups()),
            ("alerts", "EMAIL", network.has_alerts()),
            ("deletion_protection", "true", network.is_protected()),
        ];
        let off = safeguards.into_iter().filter(|(_, _, is_on)| !is_on);
        off.map(|(key, value, _)| (key, format!("`{key}: {value}`"))).unzip()
    }

    /// Returns the lines for people, each preceded by a line break.
    pub(crate) fn render(&self) -> String {
        let mut text = String::new();
        if let Some(url) = &self.backups {
            text += &format!("\n  backups   kvctl backup --list {url}");
        }
        if let Some(email) = &self.unconfirmed_email {
            text +=
                &format!("\n  confirm   {email} gets no alerts until somebody follows the link in the email from AWS");
        }
        if !self.switched_off.is_empty() {
            let keys = self.switched_off.join(", ");
            let lines = self.suggestions.join(", ");
            text += &format!("\n  off       {keys}      (to switch on, set {lines} in cluster.yaml)");
        }
        text.extend(self.alerts.notices.iter().map(|notice| format!("\n{notice}")));
        text.extend(self.alerts.unread.iter().map(|why| format!("\nnote     {why}")));
        text
    }
}

/// A failed read only costs the reminder, so it is not an error.
async fn find_unconfirmed_email(network: &Network, connected: &AwsConnection) -> Option<String> {
    let email = network.alert_email()?;
    let observed = connected.cloud.observe_only(&[Kind::Topic], network.cluster(), &connected.desired).await.ok()?;
    let is_unconfirmed =
        observed.found.iter().any(|found| matches!(&found.spec, Spec::Topic(topic) if topic.unconfirmed));
    is_unconfirmed.then(|| email.to_owned())
}
