//! The scripts that instances download from the artifact bucket, and the settings of the scheduled jobs.
//!
//! User data or a remote command names the digest of every download, so writing to the bucket runs no code on a node.
//! `terraform/nodes/jobs.tf` renders the same settings.

use sha2::{Digest, Sha256};

use super::shell::{assignments, flag};
use crate::network::Network;

const SHEBANG: &str = "#!/bin/bash\n";

/// An embedded file that is uploaded unchanged.
#[derive(Debug, Clone, Copy)]
pub struct NodeScript {
    pub name: &'static str,
    pub text: &'static str,
}

pub const BOOT: NodeScript =
    NodeScript { name: "machine.sh", text: include_str!("../../../terraform/nodes/machine.sh") };
pub const JOBS: NodeScript = NodeScript { name: "jobs.sh", text: include_str!("../../../terraform/nodes/jobs.sh") };
pub const RULES: NodeScript = NodeScript {
    name: "kvstore.rules.yml",
    text: include_str!("../../../playbooks/roles/prometheus/files/kvstore.rules.yml"),
};
pub const ALL: [NodeScript; 3] = [BOOT, JOBS, RULES];

/// The SHA-256 digests of the programs that the jobs download. That of a job that is off is ignored.
#[derive(Debug, Clone, Default)]
pub struct JobDigests {
    pub kvctl: String,
    pub prometheus: String,
}

impl NodeScript {
    #[must_use]
    pub fn sha256(&self) -> String {
        hex::encode(Sha256::digest(self.text))
    }
}

/// Which of the backup and metrics timers run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum JobTimers {
    AsConfigured,
    AllStopped,
}

/// Renders the shell variables of the backup and metrics jobs, and those of Prometheus if the cluster runs it.
fn job_settings(network: &Network, account: &str, digests: &JobDigests) -> String {
    let mut settings = timer_settings(network, account, digests, JobTimers::AsConfigured);
    if network.has_prometheus() {
        let servers: Vec<&str> = network.prometheus_servers().map(|node| node.name.as_str()).collect();
        let targets: Vec<String> =
            network.nodes().iter().map(|node| format!("{}={}", node.name, node.address)).collect();
        settings.push_str(&assignments(&[
            ("PROMETHEUS_SHA256", digests.prometheus.clone()),
            ("RULES_SHA256", RULES.sha256()),
            ("SERVERS", servers.join(" ")),
            ("TARGETS", targets.join(" ")),
        ]));
    }
    settings
}

/// Renders the shell variables of the backup and metrics jobs. The backup variables are empty if no backup may run.
fn timer_settings(network: &Network, account: &str, digests: &JobDigests, timers: JobTimers) -> String {
    let may_run = timers == JobTimers::AsConfigured;
    let if_backups = |value: String| if may_run && network.has_backups() { value } else { String::new() };
    let settings = [
        ("CLUSTER", network.cluster().to_owned()),
        ("REGION", network.region().to_owned()),
        ("BUCKET", network.bucket(account)),
        ("BACKUP_BUCKET", if_backups(network.backup_bucket(account))),
        ("BACKUP_HOURLY", if_backups(flag(network.has_hourly_backups()))),
        ("KVCTL_SHA256", if_backups(digests.kvctl.clone())),
        ("METRICS", flag(may_run && network.has_alerts())),
    ];
    format!("{SHEBANG}{}", assignments(&settings))
}

/// Returns the script that installs, updates or removes the jobs on a running instance.
#[must_use]
pub fn jobs_command(network: &Network, account: &str, digests: &JobDigests) -> String {
    job_settings(network, account, digests) + JOBS.text
}

/// Returns the script that stops the backups and metrics that are off, or both with `stops_both`. It leaves a desired
/// Prometheus alone, because its files may not be in the bucket yet.
#[must_use]
pub fn stop_jobs_command(network: &Network, account: &str, digests: &JobDigests, stops_both: bool) -> String {
    let keep = assignments(&[("KEEP_PROMETHEUS", flag(network.has_prometheus()))]);
    let timers = if stops_both { JobTimers::AllStopped } else { JobTimers::AsConfigured };
    timer_settings(network, account, digests, timers) + &keep + JOBS.text
}

/// Returns user data that also installs the jobs.
#[must_use]
pub fn user_data_with_jobs(user_data: &str, network: &Network, account: &str, digests: &JobDigests) -> String {
    let settings = [("JOBS", job_settings(network, account, digests)), ("JOBS_SHA256", JOBS.sha256())];
    format!("{SHEBANG}{}{}", assignments(&settings), user_data.trim_start_matches(SHEBANG))
}
