//! `kvctl dashboard`: its flags, and the link that it prints.
//!
//! The server is in `lifecycle::health::dashboard`.

use serde_json::json;

use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::dashboard;
use crate::session::Session;

/// Serve the dashboard until interrupted.
#[derive(Debug, clap::Args)]
pub struct DashboardArgs {
    /// Name of the context [default: the current one]
    pub name: Option<String>,
    /// TCP port on 127.0.0.1 [default: any free port]
    #[arg(long, value_name = "PORT")]
    pub port: Option<u16>,
    /// Open the Prometheus that runs on the nodes instead (aws)
    #[arg(long)]
    pub prometheus: bool,
}

/// Serves the dashboard until Ctrl-C.
///
/// # Errors
/// The cluster is unknown or unreachable from here, or the port is in use.
pub(crate) async fn run(session: &Session, target: &Target, dashboard: &DashboardArgs) -> Result<Exit, CommandError> {
    if dashboard.prometheus {
        let any_free_port = 0;
        return dispatch::open_prometheus(session, target, dashboard.port.unwrap_or(any_free_port)).await;
    }
    let (name, context) = target.context(session)?;
    let manager = dispatch::DashboardManager::of(session, target);
    let manager = manager.as_ref().map(|manager| manager as &dyn dashboard::ClusterManager);
    dashboard::run(session, name, context, manager, dashboard.port, |cluster, link| {
        print_link(session, cluster, link)?;
        // Nobody can open the dashboard without its link.
        session.ui.stop_if_output_closed()
    })
    .await?;
    Ok(Exit::Ok)
}

fn print_link(session: &Session, cluster: &str, link: &str) -> Result<(), CommandError> {
    if session.is_machine_readable() {
        // The command keeps running, so print a single line that a reader can parse without waiting for EOF.
        return session.ui.json_line(&json!({ "cluster": cluster, "url": link }));
    }
    session.ui.line(link)?;
    session.ui.note(format!("open this link in a browser on this machine to see {cluster}"));
    session.ui.note("the link works once, within five minutes; Ctrl-C stops the dashboard");
    Ok(())
}
