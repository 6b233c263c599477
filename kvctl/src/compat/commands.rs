//! The released `run` functions of the commands that now take a resolved target.
//!
//! Each resolves the target from its command's arguments. kvctl itself does that before it chooses the function.

use crate::cluster::dispatch::{ClusterArguments, Target};
use crate::commands::properties::CommandProperties;
use crate::commands::{
    aws, certs, cluster, compare, dashboard, drill, inventory, logs, monitoring, node, rolling_restart, terraform,
    token, verify,
};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Runs `kvctl aws`.
pub fn run_aws(session: &Session, args: &aws::Command) -> Result<Exit, CommandError> {
    let mut session = session.clone();
    let target = CommandProperties::of_aws(args).select_target(&mut session)?;
    aws::run_on(&session, Target::declared(target.as_ref()), args)
}

/// Runs `kvctl certs`.
pub async fn run_certs(session: &Session, args: &certs::Command) -> Result<Exit, CommandError> {
    certs::run_on(session, &Target::resolve(session, &ClusterArguments::default())?, args).await
}

/// Runs `kvctl cluster`.
pub async fn run_cluster(session: &Session, args: &cluster::Command) -> Result<Exit, CommandError> {
    let mut session = session.clone();
    let target = CommandProperties::of_cluster(args).select_target(&mut session)?;
    cluster::run_on(&session, target.as_ref(), args).await
}

/// Runs `kvctl compare`.
pub async fn run_compare(session: &Session, args: &compare::Command) -> Result<Exit, CommandError> {
    let mut session = session.clone();
    let target = CommandProperties::of_compare(args).select_target(&mut session)?;
    compare::run_on(&session, Target::declared(target.as_ref()), args).await
}

/// Runs `kvctl dashboard`.
pub async fn run_dashboard(session: &Session, args: &dashboard::DashboardArgs) -> Result<Exit, CommandError> {
    dashboard::run_on(session, &Target::resolve(session, &ClusterArguments::named(args.name.as_deref()))?, args).await
}

/// Runs `kvctl drill`.
pub async fn run_drill(session: &Session, args: &drill::Command) -> Result<Exit, CommandError> {
    drill::run_on(session, &Target::resolve(session, &ClusterArguments::default())?, args).await
}

/// Runs `kvctl inventory`.
pub fn run_inventory(session: &Session, args: &inventory::InventoryArgs) -> Result<Exit, CommandError> {
    inventory::run_on(session, &Target::resolve(session, &ClusterArguments::named(args.name.as_deref()))?, args)
}

/// Runs `kvctl logs`.
pub async fn run_logs(session: &Session, args: &logs::LogsArgs) -> Result<Exit, CommandError> {
    logs::run_on(session, &Target::resolve(session, &ClusterArguments::named(args.name.as_deref()))?, args).await
}

/// Runs `kvctl monitoring`.
pub fn run_monitoring(session: &Session, args: &monitoring::MonitoringArgs) -> Result<Exit, CommandError> {
    monitoring::run_on(session, &Target::resolve(session, &ClusterArguments::default())?, args)
}

/// Runs `kvctl node`.
pub async fn run_node(session: &Session, args: &node::Command) -> Result<Exit, CommandError> {
    node::run_on(session, &Target::resolve(session, &ClusterArguments::default())?, args).await
}

/// Runs `kvctl rolling-restart`.
pub async fn run_rolling_restart(
    session: &Session,
    args: &rolling_restart::RollingRestartArgs,
) -> Result<Exit, CommandError> {
    rolling_restart::run_on(session, &Target::resolve(session, &args.select())?, args).await
}

/// Runs `kvctl terraform`.
pub async fn run_terraform(session: &Session, args: &terraform::Command) -> Result<Exit, CommandError> {
    let mut session = session.clone();
    let target = CommandProperties::of_terraform(args).select_target(&mut session)?;
    terraform::run_on(&session, Target::declared(target.as_ref()), args).await
}

/// Runs `kvctl token`.
pub async fn run_token(session: &Session, args: &token::Command) -> Result<Exit, CommandError> {
    token::run_on(session, &Target::resolve(session, &ClusterArguments::default())?, args).await
}

/// Runs `kvctl verify`.
pub async fn run_verify(session: &Session, args: &verify::VerifyArgs) -> Result<Exit, CommandError> {
    let mut session = session.clone();
    let target = CommandProperties::of_verify(args).select_target(&mut session)?;
    verify::run_on(&session, target.as_ref(), args).await
}
