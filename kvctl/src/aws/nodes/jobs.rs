//! Installs the nodes' scheduled jobs, for backups, alerts and Prometheus, on running instances at the end of `up`.
//!
//! New instances install the jobs at their first boot. The cluster's state records the script that each node has
//! run, so an `up` without a change sends no command. A marker file records that a job was
//! switched on or off, until every instance has followed.

use std::path::PathBuf;

use certificates::write_private;
use infra::network::Network;
use infra::observed::ObservedCluster;
use infra::plan::Plan;
use infra::resource::Kind;
use infra::topology::NodeName;
use infra::user_data::scripts;
use kvnode_api::tokens::PROMETHEUS_TOKEN;
use sha2::{Digest, Sha256};

use super::prometheus;
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::daemon_record;
use crate::aws::account::failure::{self, DURING_UP};
use crate::aws::control::instances::{InstanceError, InstanceList};
use crate::aws::control::prometheus_token;
use crate::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, HazardKind, Subject};
use crate::lifecycle::unfinished::Unfinished;
use crate::state::aws::JOBS_PENDING_FILE;
use crate::tools::embedded;

/// The record has a digest for each of hundreds of nodes, and a size limit.
const DIGEST_BYTES: usize = 8;
/// Takes the place of the digest for a node on which the script has failed.
const NOT_INSTALLED: &str = "";

fn marker_file(target: &AwsTarget) -> PathBuf {
    target.dir.root().join(JOBS_PENDING_FILE)
}

/// A change of the jobs on running instances.
pub(crate) struct JobChange {
    /// Why the jobs are installed, if they are.
    reason: Option<&'static str>,
    /// Whether backups, alerts and Prometheus are on, before and after.
    switches: [[bool; 3]; 2],
    has_instances: bool,
    /// Whether Prometheus's token differs from the one that the gossip keyring gives.
    has_outdated_token: bool,
    /// The digest of the script that installs the jobs. That of each node is recorded.
    digest: String,
    /// The nodes whose new instances install the jobs at their first boot.
    launched: Vec<NodeName>,
}

impl JobChange {
    /// Compares the jobs with the record. `is_forced` installs them even if the record says that all nodes have them.
    pub(crate) fn detect(
        target: &AwsTarget,
        connected: &AwsConnection,
        observed: &ObservedCluster,
        steps: &Plan,
        is_forced: bool,
    ) -> Result<Self, CommandError> {
        let network = &target.network;
        let jobs = |network: &Network| [network.has_backups(), network.has_alerts(), network.has_prometheus()];
        // A new cluster has no saved specification, so all its jobs count as off.
        let switches = [target.saved_network().as_ref().map(jobs).unwrap_or_default(), jobs(network)];
        let has_instances = observed.of(Kind::Instance).next().is_some();

        let script = scripts::jobs_command(network, &connected.caller.account, &connected.job_digests());
        let digest = hex::encode(&Sha256::digest(script)[..DIGEST_BYTES]);
        let launched = steps.launched_nodes();
        let is_outdated = !daemon_record::nodes_without_jobs(target, &digest)?.is_empty();
        let reasons = [
            (switches[0] != switches[1] && has_instances, "a job is switched on or off"),
            (Unfinished::load(&target.dir).has_pending_jobs(), "a change has not reached every instance"),
            (network.has_jobs() && is_forced, "--install-jobs was given"),
            (network.has_jobs() && !launched.is_empty(), "an instance is launched"),
            (network.has_jobs() && is_outdated, "an instance lacks their current settings or programs"),
        ];
        let reason = reasons.into_iter().find(|(applies, _)| *applies).map(|(_, reason)| reason);
        // A machine without the secrets cannot compare the token.
        let has_outdated_token = prometheus_token::updated_list(&target.dir, network).is_ok_and(|list| list.is_some());
        Ok(Self { reason, switches, has_instances, has_outdated_token, digest, launched })
    }

    pub(crate) fn add_to(&self, plan: &mut ClusterPlan) {
        let change = Change::new(Subject::Job, Action::Update, "the scheduled jobs");
        match self.reason {
            Some(reason) if self.has_instances => plan.add(change.with_detail(reason)),
            Some(reason) => plan.changes.push(change.with_detail(reason)),
            None if self.has_outdated_token => {
                plan.add(Change { can_wait: true, ..change.with_detail("Prometheus gets a new token") });
            }
            None => {}
        }

        let [before, after] = self.switches;
        let ([.., had_prometheus], [.., has_prometheus]) = (before, after);
        if had_prometheus != has_prometheus {
            let action = if has_prometheus { Action::Create } else { Action::Delete };
            plan.add(Change::new(Subject::Token, action, PROMETHEUS_TOKEN).with_detail("it may only read metrics"));
        }

        for (index, job) in ["backups", "alerts"].into_iter().enumerate() {
            if before[index] && !after[index] {
                plan.add_hazard(HazardKind::RemovedSafeguard, format!("the {job} are turned off"));
            }
        }
    }

    /// Records that running instances must change their jobs, and that the nodes without one will get the new jobs. Call
    /// this before the saved specification is overwritten.
    pub(crate) fn begin(&self, target: &AwsTarget, observed: &ObservedCluster) -> Result<(), CommandError> {
        let [before, after] = self.switches;
        if before != after && self.has_instances {
            write_private(&marker_file(target), b"").map_err(crate::state::Error::from)?;
        }
        let mut absent = self.launched.clone();
        absent.retain(|node| observed.of_node(Kind::Instance, node).next().is_none());
        daemon_record::record_jobs(target, &absent, &self.digest)
    }

    /// Stops the jobs that were switched off, before the change takes their permissions away. A failure is left to
    /// [`install`], because it must not prevent the repair of an instance.
    pub(crate) async fn stop_disabled(&self, command: AwsCommand<'_>, connected: &AwsConnection) {
        // Prometheus needs no permissions, so only backups and alerts must stop before `up` takes theirs away.
        let [[had_backups, had_alerts, _], [has_backups, has_alerts, _]] = self.switches;
        let stops_a_job = (had_backups && !has_backups) || (had_alerts && !has_alerts);
        if !stops_a_job || !self.has_instances {
            return;
        }

        // The script would also start a job that is being switched on, which has no permissions yet. In that case it
        // stops both backups and alerts, and `install` starts the right one later.
        let stops_both = (!had_backups && has_backups) || (!had_alerts && has_alerts);
        let network = &command.target.network;
        let script =
            scripts::stop_jobs_command(network, &connected.caller.account, &connected.job_digests(), stops_both);
        let _repeated_by_install = Box::pin(send_command(command, connected, &script)).await;
    }
}

/// Brings Prometheus's token and the jobs of all instances up to date, then removes the marker file.
///
/// # Errors
/// The installation failed, or a recorded change did not reach an instance. Running `up` again resumes.
pub(crate) async fn install(
    command: AwsCommand<'_>,
    connected: &AwsConnection,
    change: &JobChange,
) -> Result<(), CommandError> {
    let AwsCommand { session, target, .. } = command;
    let network = &target.network;
    let has_switched_job = Unfinished::load(&target.dir).has_pending_jobs();
    Box::pin(prometheus::update_token(command)).await?;
    let script = scripts::jobs_command(network, &connected.caller.account, &connected.job_digests());
    let missed = send_command(command, connected, &script).await?;

    // A new instance whose agent has yet to start installs the jobs by itself. Any other silent instance keeps the jobs
    // that it has, and so its record stays as it is.
    let mut installed = Vec::from_iter(network.nodes().iter().map(|node| node.name.clone()));
    let mut failed = Vec::new();
    for (node, error) in missed.iter().filter(|(node, error)| !error.agentless || !change.launched.contains(node)) {
        installed.retain(|other| other != node);
        failed.extend((!error.agentless).then(|| node.clone()));
    }
    daemon_record::record_jobs(target, &installed, &change.digest)?;
    daemon_record::record_jobs(target, &failed, NOT_INSTALLED)?;

    // An instance without an agent is only a warning, unless a job was switched on or off.
    let is_fatal = |error: &InstanceError| has_switched_job || !error.agentless;
    if missed.iter().any(|(_, error)| is_fatal(error)) {
        return Err(failure::from_unresponsive(Exit::Partial, &missed)
            .hint("the settings of the jobs have not reached these instances; to retry: kvctl cluster up"));
    }
    for (node, error) in missed {
        session.ui.warn(format!("the backup and metrics jobs of {node} were not checked: {}", error.why));
    }
    Ok(embedded::remove(&marker_file(target))?)
}

/// Runs `script`, which configures the jobs, on all instances. Returns the nodes on which it did not succeed.
async fn send_command(
    command: AwsCommand<'_>,
    connected: &AwsConnection,
    script: &str,
) -> Result<Vec<(NodeName, InstanceError)>, CommandError> {
    let network = &command.target.network;
    let time_scale = command.session.settings.aws.haste;
    let instances = InstanceList::find(&connected.cloud, network, &connected.desired, time_scale).await;
    let instances = instances.map_err(|failure| failure::from_call(&failure, network, DURING_UP))?;
    Ok(instances.install_jobs(script).await)
}
