//! `kvctl cluster init`: writes a commented cluster.yaml.
//!
//! It never replaces a file and starts nothing.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::PathBuf;

use infra::spec::{self, Specification};

use super::flags::LayoutArgs;
use crate::cluster::dispatch;
use crate::context::REMOTE;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::spec_file::described_cluster;
use crate::session::Session;

/// Write a cluster.yaml to start from.
#[derive(Debug, clap::Args)]
pub struct InitArgs {
    /// Name of the cluster; in AWS, PROJECT-ENVIRONMENT [default: local, hosts, or kvstore-dev in AWS]
    pub name: Option<String>,
    /// AWS region of the cluster [default: that of AWS_REGION or the profile, else us-east-1]
    #[arg(long, value_name = "REGION")]
    pub region: Option<String>,
    /// Existing VPC to use; its subnets are read from AWS
    #[arg(long, value_name = "ID")]
    vpc: Option<String>,
    /// File to write; `-` for standard output
    #[arg(long, default_value = "cluster.yaml", value_name = "FILE")]
    pub to: PathBuf,
    #[command(flatten)]
    pub layout: LayoutArgs,
}

pub(super) async fn run(session: &Session, init: &InitArgs) -> Result<Exit, CommandError> {
    let name = init.name.as_deref();
    let layout = init.layout.layout();
    let in_existing_vpc = init.vpc.is_some();
    let configured_region = dispatch::configured_region(&layout, in_existing_vpc).await;
    let region = init.region.as_deref().or(configured_region.as_deref());
    let specification = match &init.vpc {
        Some(vpc) => Box::pin(dispatch::specification_in_vpc(session, name, region, layout, vpc)).await?,
        None => dispatch::initial_specification(name, region, &layout)?,
    };
    if let Specification::Aws(network) = &specification
        && init.region.is_none()
    {
        session.ui.note(format!("the region is {}; --region chooses another", network.region()));
    }

    warn_of_unused_settings(session, init, described_cluster(&specification));

    let text = spec::render(&specification);
    if init.to.as_os_str() == "-" {
        session.ui.bytes(text.as_bytes())?;
        return Ok(Exit::Ok);
    }
    let path = init.to.display();
    write_new_file(&init.to, &text)
        .map_err(|error| CommandError::failed(format!("cannot write {path}")).because(&error))?;
    let edit_first = dispatch::required_edit(&specification).map(|edit| format!("{edit}, then ")).unwrap_or_default();
    session.ui.note(format!("wrote {path}; {edit_first}preview the changes: kvctl cluster plan -f {path}"));
    Ok(Exit::Ok)
}

fn write_new_file(path: &std::path::Path, text: &str) -> std::io::Result<()> {
    OpenOptions::new().write(true).create_new(true).open(path)?.write_all(text.as_bytes())
}

/// Warns that `init` ignores `--file` and the settings of an existing cluster. It starts from the defaults, so applying
/// its file could shrink that cluster.
fn warn_of_unused_settings(session: &Session, init: &InitArgs, name: &str) {
    if init.layout.file.is_some() {
        session.ui.warn("warning: init does not use --file; to choose the file that it writes, use --to");
    }

    let known_clusters = dispatch::list(session).unwrap_or_default();
    let is_managed_here = known_clusters.iter().any(|cluster| cluster.name == name && cluster.provider != REMOTE);
    if is_managed_here {
        session.ui.warn(format!(
            "warning: cluster {name} exists, and init does not use its settings; to print them: kvctl cluster spec {name}"
        ));
    }
}
