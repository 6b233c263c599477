//! Installs the nodes' scheduled jobs, for backups, alerts and Prometheus, on running instances at the end of `up`.
//!
//! New instances install the jobs at their first boot. The command is sent whenever jobs are on, which repairs any
//! instance that missed a change. A marker file records that they were switched on or off, until every instance has
//! followed.

use std::path::PathBuf;

use certificates::write_private;
use infra::network::Network;
use infra::observed::ObservedCluster;
use infra::resource::Kind;
use infra::topology::NodeName;
use infra::user_data::scripts;

use super::prometheus;
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure::{self, DURING_UP};
use crate::aws::control::instances::{InstanceError, InstanceList};
use crate::aws::state::AwsCommand;
use crate::aws::target::{read_network, saved_spec_file};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::unfinished::Unfinished;
use crate::state::aws::JOBS_PENDING_FILE;
use crate::tools::embedded;

fn marker_file(target: &AwsTarget) -> PathBuf {
    target.dir.root().join(JOBS_PENDING_FILE)
}

/// A change of the jobs on running instances.
#[must_use]
pub(crate) struct JobChange {
    stops_a_job: bool,
    starts_a_job: bool,
}

impl JobChange {
    /// Stops the jobs that were switched off, before the change takes their permissions away. A failure is left to
    /// [`install`], because it must not prevent the repair of an instance.
    pub(crate) async fn stop_disabled(&self, command: AwsCommand<'_>, connected: &AwsConnection) {
        if !self.stops_a_job {
            return;
        }

        // The script would also start a job that is being switched on, which has no permissions yet. In that case it
        // stops both backups and alerts, and `install` starts the right one later.
        let stops_both = self.starts_a_job;
        let network = &command.target.network;
        let script =
            scripts::stop_jobs_command(network, &connected.caller.account, &connected.job_digests(), stops_both);
        let _repeated_by_install = Box::pin(send_command(command, connected, &script)).await;
    }
}

/// Records whether running instances must change their jobs. Call this before the saved specification is overwritten.
///
/// # Errors
/// The cluster's directory cannot be written.
pub(crate) fn record_change(target: &AwsTarget, observed: &ObservedCluster) -> Result<JobChange, CommandError> {
    let jobs = |network: &Network| [network.has_backups(), network.has_alerts(), network.has_prometheus()];
    // A new cluster has no saved specification, so all its jobs count as off.
    let before = read_network(&saved_spec_file(&target.dir)).as_ref().map(jobs).unwrap_or_default();
    let after = jobs(&target.network);
    let has_instances = observed.of(Kind::Instance).next().is_some();
    if before == after || !has_instances {
        return Ok(JobChange { stops_a_job: false, starts_a_job: false });
    }
    write_private(&marker_file(target), b"").map_err(crate::state::Error::from)?;

    // Prometheus needs no permissions, so only backups and alerts must stop before `up` takes theirs away.
    let [had_backups, had_alerts, _] = before;
    let [has_backups, has_alerts, _] = after;
    Ok(JobChange {
        stops_a_job: (had_backups && !has_backups) || (had_alerts && !has_alerts),
        starts_a_job: (!had_backups && has_backups) || (!had_alerts && has_alerts),
    })
}

/// Brings Prometheus's token and the jobs of all instances up to date, then removes the marker file.
///
/// # Errors
/// The installation failed, or a recorded change did not reach an instance. Running `up` again resumes.
pub(crate) async fn install(command: AwsCommand<'_>, connected: &AwsConnection) -> Result<(), CommandError> {
    let AwsCommand { session, target, transaction } = command;
    let network = &target.network;
    let has_switched_job = Unfinished::load(&target.dir).has_pending_jobs();
    if !network.has_jobs() && !has_switched_job {
        return Ok(());
    }

    transaction.lock().await?;
    Box::pin(prometheus::update_token(command)).await?;
    let script = scripts::jobs_command(network, &connected.caller.account, &connected.job_digests());
    let missed = send_command(command, connected, &script).await?;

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
