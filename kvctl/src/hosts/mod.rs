//! Clusters on existing machines. `target` loads the cluster and `observation` queries all hosts in parallel. Most
//! other files are one operation each.
//!
//! They decide which hosts may be changed, and in which order. `control` reaches the hosts, and Ansible configures each
//! (`playbooks/`).

mod absent;
mod access;
mod change;
mod checks;
pub(crate) mod control;
mod credentials;
mod decommission;
mod disruptions;
mod down;
mod failure;
mod logins;
mod logs;
mod lost_data;
mod observation;
mod plan;
mod programs;
mod progress;
mod requirements;
mod status;
mod target;
mod up;

use infra::topology::ClusterName;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::hosts::control::cluster_state;
use crate::lifecycle::health::status::ClusterAssessment;
use crate::lifecycle::options::{DownOptions, UpOptions};
use crate::lifecycle::plan::ClusterPlan;
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;
use crate::ui::pluralize;

pub(crate) use access::{NeededNodes, open_for_context};
pub(crate) use checks::doctor_checks;
pub(crate) use credentials::{check_directory_is_current, deliver};
pub(crate) use disruptions::{drill, rolling_restart};
pub(crate) use logs::run as logs;
pub(crate) use target::{HostsTarget, apply_layout, resolve};
pub(crate) use up::run as up;

/// The name of this provider in contexts.
pub(crate) const PROVIDER: &str = "hosts";

/// Plans `cluster up` for a cluster on existing hosts.
pub(crate) async fn plan(
    session: &Session,
    request: &ClusterRequest,
    up: &UpOptions,
) -> Result<ClusterPlan, CommandError> {
    let target = resolve(session, request)?;
    up::check_specification(session, &target)?;
    plan::make(session, &target, request.node_settings(), up).await
}

/// Runs `cluster down` for a cluster on existing hosts.
pub(crate) async fn down(
    session: &Session,
    request: &ClusterRequest,
    down: &DownOptions,
) -> Result<Exit, CommandError> {
    down::run(session, &resolve(session, request)?, down).await
}

/// Assesses a cluster whose tunnels are open, without printing anything.
pub(crate) async fn assess(session: &Session, request: &ClusterRequest) -> Result<ClusterAssessment, CommandError> {
    let target = resolve(session, request)?;
    let (assessment, _) = status::assess(&observation::ssh_client(session, &target)?, &target).await?;
    Ok(assessment)
}

/// Runs `cluster status` for a cluster on existing hosts.
pub(crate) async fn status(session: &Session, request: &ClusterRequest) -> Result<Exit, CommandError> {
    let target = resolve(session, request)?;
    access::open_tunnels(session, &target).await?;
    status::run(session, &target).await
}

/// Summarizes a cluster's hosts for `cluster list`, without contacting them.
pub(crate) fn describe_hosts(session: &Session, name: &ClusterName) -> Result<String, CommandError> {
    let dir = cluster_state::cluster_dir(&session.settings.state_dir, name);
    let hosts = target::read(&cluster_state::specification_file(&dir))?;
    let count = hosts.hosts().len();
    let first = hosts.hosts().first().map(|host| host.ssh_host.clone()).unwrap_or_default();
    Ok(format!("{}, {first}{}", pluralize(count, "host"), if count > 1 { " …" } else { "" }))
}
