//! Groups of flags that several `kvctl cluster` commands share, and their conversion to plain options.
//!
//! Whether a flag suits the provider of the cluster is checked in `cluster::dispatch`.

use std::path::PathBuf;

use clap::builder::PossibleValue;
use clap::{Args, ValueEnum};
use infra::plan::ReplacementRequest;
use infra::topology::NodeName;

use crate::cluster::dispatch::ClusterArguments;
use crate::context::AwsEngine;
use crate::lifecycle::layout::{LayoutOptions, Provider};
use crate::lifecycle::options::ToolOptions;

pub(super) const REPAIRS_HEADING: &str = "Repairs (aws)";

/// Flags that select the engine of an AWS cluster.
#[derive(Debug, Clone, Default, Args)]
pub struct EngineArgs {
    /// Tool that manages the AWS resources: sdk (kvctl itself) or terraform [default: from the context, else sdk] (aws)
    #[arg(long, value_enum, value_name = "ENGINE", hide_possible_values = true)]
    pub engine: Option<AwsEngine>,
    /// Path to the terraform binary [env: KVCTL_TERRAFORM] [default: in PATH]
    #[arg(long, value_name = "PATH")]
    pub terraform: Option<PathBuf>,
}

/// Flags that locate Ansible.
#[derive(Debug, Clone, Default, Args)]
pub struct AnsibleArgs {
    /// Path to the ansible-playbook binary [env: KVCTL_ANSIBLE] [default: in PATH] (hosts)
    #[arg(long, value_name = "PATH")]
    pub ansible: Option<PathBuf>,
}

pub(super) fn tool_options(engine: &EngineArgs, ansible: &AnsibleArgs) -> ToolOptions {
    ToolOptions { engine: engine.engine, terraform: engine.terraform.clone(), ansible: ansible.ansible.clone() }
}

/// Flags that ask for repairs which the specification does not.
#[derive(Debug, Clone, Default, Args)]
pub struct RepairArgs {
    /// Give this node a new instance, and keep its volume
    #[arg(long, value_name = "NODE", help_heading = REPAIRS_HEADING)]
    pub replace_instance: Vec<NodeName>,
    /// Delete this node's volume and instance, and rebuild its data
    #[arg(long, value_name = "NODE", help_heading = REPAIRS_HEADING)]
    pub replace_volume: Vec<NodeName>,
    /// Replace instances that lack the latest image, one at a time
    #[arg(long, help_heading = REPAIRS_HEADING)]
    pub refresh_image: bool,
    /// Install the jobs for backups, alerts and Prometheus on every instance again
    #[arg(long, help_heading = REPAIRS_HEADING)]
    pub install_jobs: bool,
}

impl RepairArgs {
    pub(super) fn request(&self) -> ReplacementRequest {
        ReplacementRequest {
            instances: self.replace_instance.clone(),
            volumes: self.replace_volume.clone(),
            refresh_image: self.refresh_image,
            install_jobs: self.install_jobs,
        }
    }
}

/// Flags that specify a cluster's layout.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Layout")]
pub struct LayoutArgs {
    /// Cluster specification file, or `-` for standard input; options override it
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub file: Option<PathBuf>,
    /// Where the nodes run: local (this machine), hosts (existing machines, over SSH) or aws [default: from the file or
    /// the context, else local]
    #[arg(long, value_enum, value_name = "PROVIDER", hide_possible_values = true)]
    pub provider: Option<Provider>,
    /// Number of zones, or their names separated by commas [default: a,b,c]
    #[arg(long, value_name = "N|NAMES")]
    pub zones: Option<String>,
    /// Nodes in each zone [default: 1]
    #[arg(long, value_name = "N")]
    pub nodes_per_zone: Option<u8>,
    /// Replicas of each key [default: 3]
    #[arg(long, value_name = "N")]
    pub replicas: Option<u8>,
    /// Number of partitions, a power of two; cannot be changed later [default: 256]
    #[arg(long, value_name = "N")]
    pub partitions: Option<u32>,
    /// TCP port of the REST API [default: 8080]
    #[arg(long, value_name = "PORT")]
    pub api_port: Option<u16>,
    /// TCP port for traffic between nodes [default: 7946]
    #[arg(long, value_name = "PORT")]
    pub peer_port: Option<u16>,
    /// UDP port for gossip [default: 7947]
    #[arg(long, value_name = "PORT")]
    pub gossip_port: Option<u16>,
    /// Allow a layout that loses its quorum when one zone fails
    #[arg(long)]
    pub accept_zone_outage: bool,
}

impl LayoutArgs {
    /// Returns the arguments that select the cluster to which these flags apply.
    pub(crate) fn select<'a>(&'a self, name: Option<&'a str>) -> ClusterArguments<'a> {
        ClusterArguments::with_layout(name, self.file.as_deref(), self.layout())
    }

    pub(super) fn layout(&self) -> LayoutOptions {
        LayoutOptions {
            provider: self.provider,
            zones: self.zones.clone(),
            nodes_per_zone: self.nodes_per_zone,
            replicas: self.replicas,
            partitions: self.partitions,
            api_port: self.api_port,
            peer_port: self.peer_port,
            gossip_port: self.gossip_port,
            accept_zone_outage: self.accept_zone_outage,
        }
    }
}

impl ValueEnum for Provider {
    fn value_variants<'a>() -> &'a [Self] {
        &[Self::Local, Self::Hosts, Self::Aws]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        let help = match self {
            Self::Local => "Nodes run on this machine",
            Self::Hosts => "Nodes run on existing machines, reached over SSH",
            Self::Aws => "Nodes run on EC2 instances",
        };
        Some(PossibleValue::new(self.name()).help(help))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_round_trips_through_flags() {
        use clap::Parser;

        use crate::cli::commands::cluster;
        use crate::cli::{Cli, Command};

        let layout = LayoutOptions {
            provider: Some(Provider::Local),
            zones: Some("x,y".to_owned()),
            nodes_per_zone: Some(2),
            replicas: Some(1),
            partitions: Some(64),
            api_port: Some(9080),
            peer_port: None,
            gossip_port: Some(9947),
            accept_zone_outage: true,
        };
        let args = layout.to_args(&[("api-port", 10_080), ("peer-port", 8946)]).join(" ");
        let line = format!("kvctl cluster up {args}");
        let Ok(Cli { command: Command::Cluster(cluster::Command::Up(up)), .. }) = Cli::try_parse_from(line.split(' '))
        else {
            panic!("{line}")
        };
        let expected = LayoutOptions { api_port: Some(10_080), peer_port: Some(8946), ..layout };
        assert_eq!(format!("{:?}", up.layout.layout()), format!("{expected:?}"));
    }
}
