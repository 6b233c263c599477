//! `kvctl inventory`: the nodes of a cluster as Ansible's dynamic inventory.
//!
//! The inventory comes from local state only, and nothing is changed. It holds the paths of secrets, never their
//! contents. Ansible needs an executable that it can call with just `--list`, which `--script` generates.

use crate::cluster::dispatch::{ClusterHandle, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::shell::shell_quote;

/// Print an Ansible inventory.
#[derive(Debug, clap::Args)]
pub struct InventoryArgs {
    /// Name of the cluster [default: that of the context]
    pub name: Option<String>,
    /// Print the whole inventory in Ansible's JSON format [the default]
    #[arg(long)]
    pub list: bool,
    /// Print the variables of one host
    #[arg(long, value_name = "NAME", conflicts_with = "list")]
    pub host: Option<String>,
    /// Print an inventory script for ansible-playbook -i; save it to a file and make it executable
    #[arg(long, conflicts_with_all = ["list", "host"])]
    pub script: bool,
}

/// Runs `kvctl inventory`.
///
/// # Errors
/// This machine knows no such cluster or host.
pub(crate) fn run(session: &Session, target: &Target, command: &InventoryArgs) -> Result<Exit, CommandError> {
    let handle = ClusterHandle::recorded(session, target)?;
    let cluster = handle.dir().cluster();
    let inventory = handle.inventory();
    if command.script {
        session.ui.bytes(render_inventory_script(session, handle.label())?.as_bytes())?;
        return Ok(Exit::Ok);
    }
    let document = match &command.host {
        None => inventory.list(),
        Some(host) => inventory
            .host(host)
            .ok_or_else(|| CommandError::usage(format!("there is no host {host} in cluster {cluster}")))?,
    };
    session.ui.json(&document)?;
    Ok(Exit::Ok)
}

/// Returns a shell script that forwards Ansible's arguments to this kvctl binary, for this cluster.
fn render_inventory_script(session: &Session, cluster: &str) -> Result<String, CommandError> {
    let binary = std::env::current_exe()
        .map_err(|error| CommandError::failed("cannot find the path of kvctl").because(&error))?;
    let args = [
        binary.to_string_lossy().into_owned(),
        "--state-dir".to_owned(),
        session.settings.state_dir.to_string_lossy().into_owned(),
        "inventory".to_owned(),
        cluster.to_owned(),
    ];
    let line: Vec<String> = args.iter().map(|word| shell_quote(word)).collect();
    Ok(format!(
        "#!/bin/sh\n# The nodes of cluster {cluster}, for ansible-playbook -i.\nexec {} \"$@\"\n",
        line.join(" ")
    ))
}
