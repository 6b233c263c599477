//! The scripts that instances download from the artifact bucket, and the settings of the scheduled jobs.
//!
//! User data or a remote command names the digest of every download, so writing to the bucket runs no code on a node.
//! `terraform/nodes/jobs.tf` renders the same settings.

use sha2::{Digest, Sha256};

use super::shell::{assignments, flag};
use crate::network::Network;

const SHEBANG: &str = "#!/bin/bash\n";

/// A file of `terraform/nodes` that is uploaded unchanged.
#[derive(Debug, Clone, Copy)]
pub struct NodeScript {
    pub name: &'static str,
    pub text: &'static str,
}

pub const BOOT: NodeScript =
    NodeScript { name: "machine.sh", text: include_str!("../../../terraform/nodes/machine.sh") };
pub const JOBS: NodeScript = NodeScript { name: "jobs.sh", text: include_str!("../../../terraform/nodes/jobs.sh") };
pub const ALL: [NodeScript; 2] = [BOOT, JOBS];

impl NodeScript {
    #[must_use]
    pub fn sha256(&self) -> String {
        hex::encode(Sha256::digest(self.text))
    }
}

fn job_settings(network: &Network, account: &str, kvctl_sha256: &str, may_run: bool) -> String {
    let if_backups = |value: String| if may_run && network.has_backups() { value } else { String::new() };
    let settings = [
        ("CLUSTER", network.cluster().to_owned()),
        ("REGION", network.region().to_owned()),
        ("BUCKET", network.bucket(account)),
        ("BACKUP_BUCKET", if_backups(network.backup_bucket(account))),
        ("KVCTL_SHA256", if_backups(kvctl_sha256.to_owned())),
        ("METRICS", flag(may_run && network.has_alerts())),
    ];
    format!("{SHEBANG}{}", assignments(&settings))
}

/// Returns the script that installs, updates or removes the jobs on a running instance.
#[must_use]
pub fn jobs_command(network: &Network, account: &str, kvctl_sha256: &str) -> String {
    job_settings(network, account, kvctl_sha256, true) + JOBS.text
}

/// Returns the script that removes all jobs from a running instance.
#[must_use]
pub fn stop_jobs_command(network: &Network, account: &str) -> String {
    job_settings(network, account, "", false) + JOBS.text
}

/// Returns user data that also installs the jobs.
#[must_use]
pub fn user_data_with_jobs(user_data: &str, network: &Network, account: &str, kvctl_sha256: &str) -> String {
    let settings = [("JOBS", job_settings(network, account, kvctl_sha256, true)), ("JOBS_SHA256", JOBS.sha256())];
    format!("{SHEBANG}{}{}", assignments(&settings), user_data.trim_start_matches(SHEBANG))
}
