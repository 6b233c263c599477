//! `kvctl monitoring`: writes configuration files for Prometheus and Grafana, and prints how to use them.
//!
//! Their content comes from `cluster::monitoring`.

use std::fmt::Write as _;
use std::path::PathBuf;

use crate::cluster::dispatch::Target;
use crate::cluster::monitoring::{self, CONFIGURATION_FILE, DASHBOARD_FILE, TOKEN_FILE};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::shell::shell_quote;

/// Generate Prometheus and Grafana configuration.
#[derive(Debug, clap::Args)]
pub struct MonitoringArgs {
    /// Output directory for the scrape configuration, alert rules, CA certificate and Grafana dashboard
    #[arg(value_name = "DIR")]
    pub folder: PathBuf,
}

/// Writes the files, or brings them up to date.
///
/// # Errors
/// The cluster is not managed from this machine, or the directory cannot be written.
pub(crate) fn run(session: &Session, target: &Target, command: &MonitoringArgs) -> Result<Exit, CommandError> {
    let written = monitoring::write(session, target, &command.folder)?;
    if session.is_machine_readable() {
        session.ui.json(&written)?;
        return Ok(Exit::Ok);
    }
    let quoted_path = |name: &str| shell_quote(&command.folder.join(name).to_string_lossy());
    let mut text = format!("Wrote {} files into {}.", written.files.len(), command.folder.display());
    if !written.token_file.exists() {
        let _infallible =
            write!(text, "\n  token       kvctl token create prometheus --role metrics > {}", quoted_path(TOKEN_FILE));
    }
    let _infallible = write!(text, "\n  Prometheus  prometheus --config.file {}", quoted_path(CONFIGURATION_FILE));
    let _infallible = write!(text, "\n  Grafana     import {}", quoted_path(DASHBOARD_FILE));
    session.ui.outcome(text)?;
    Ok(Exit::Ok)
}
