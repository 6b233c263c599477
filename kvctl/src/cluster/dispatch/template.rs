//! The starting specification for each provider, as `cluster init` writes it.
//!
//! It is built from the options alone; no file is read or written here.

use infra::hosts::{self, Hosts};
use infra::network::{self, Network};
use infra::spec::Specification;
use infra::topology::{LocalSpec, Topology};

use crate::error::CommandError;
use crate::lifecycle::layout::{LayoutOptions, Provider, invalid_spec_error};
use crate::session::Session;

/// Like [`initial_specification`], but in an existing VPC whose subnets are read from AWS.
pub(crate) async fn specification_in_vpc(
    session: &Session,
    name: Option<&str>,
    region: Option<&str>,
    mut layout: LayoutOptions,
    vpc: &str,
) -> Result<Specification, CommandError> {
    layout.provider.get_or_insert(Provider::Aws);
    let Specification::Aws(network) = initial_specification(name, region, &layout)? else {
        return Err(CommandError::usage("--vpc is for clusters on AWS").hint("use --provider aws"));
    };
    // `--zones` is either a count or a list of names.
    let zones_are_named = layout.zones.as_ref().is_some_and(|zones| zones.parse::<u8>().is_err());
    Ok(Specification::Aws(Box::new(crate::aws::suggest_network(session, &network, vpc, zones_are_named).await?)))
}

/// Returns the region of the user's AWS configuration, for a new specification in AWS.
///
/// `None` keeps kvctl's default region. `in_vpc` means that `--vpc` was given, which implies AWS.
pub(crate) async fn configured_region(layout: &LayoutOptions, in_vpc: bool) -> Option<String> {
    let is_for_aws = match layout.provider {
        Some(provider) => provider == Provider::Aws,
        None => in_vpc,
    };
    if !is_for_aws {
        return None;
    }

    // The name of an availability zone contains its region, and another region would contradict it.
    let default_region = network::NetworkSpec::default().region;
    let names_zone_in_default_region = layout.zones.as_ref().is_some_and(|zones| zones.contains(&default_region));
    if names_zone_in_default_region {
        return None;
    }
    crate::aws::configured_region().await.filter(|region| !region.is_empty())
}

/// The specification that `cluster init` writes.
pub(crate) fn initial_specification(
    name: Option<&str>,
    region: Option<&str>,
    layout: &LayoutOptions,
) -> Result<Specification, CommandError> {
    match layout.provider.unwrap_or(Provider::Local) {
        Provider::Local | Provider::Hosts if region.is_some() => {
            Err(CommandError::usage("--region is for clusters on AWS").hint("add --provider aws"))
        }
        Provider::Local => {
            let default = LocalSpec::default();
            let cluster = name.map(str::to_owned).unwrap_or(default.cluster);
            let draft = layout.apply(LocalSpec { cluster, ..LocalSpec::default() })?;
            Topology::parse(draft).map(Specification::Local).map_err(|problems| invalid_spec_error(&problems))
        }
        Provider::Hosts => initial_hosts_specification(name, layout),
        Provider::Aws => initial_aws_specification(name, region, layout),
    }
}

/// Builds a specification in AWS, with deletion protection and daily backups switched on.
fn initial_aws_specification(
    name: Option<&str>,
    region: Option<&str>,
    layout: &LayoutOptions,
) -> Result<Specification, CommandError> {
    let mut draft = region.map_or_else(network::NetworkSpec::default, network::NetworkSpec::for_region);
    draft.deletion_protection = Some(true);
    if let Some(name) = name {
        (draft.project, draft.environment) = project_and_environment(name)?;
    }

    let draft = layout.apply_to_network(draft)?;
    let draft = network::NetworkSpec { backups: Some("daily".to_owned()), ..draft };
    let network = Network::parse(draft).map_err(|problems| invalid_spec_error(&problems))?;
    Ok(Specification::Aws(Box::new(network)))
}

/// Builds a specification with an example host for each node of the layout.
fn initial_hosts_specification(name: Option<&str>, layout: &LayoutOptions) -> Result<Specification, CommandError> {
    let zones = layout.apply(LocalSpec::default())?.zones;
    let example = hosts::HostsSpec::example(&zones);
    let cluster = name.map(str::to_owned).unwrap_or_else(|| example.cluster.clone());
    let draft = crate::hosts::apply_layout(layout, hosts::HostsSpec { cluster, ..example });
    let mut options = hosts::HostsOptions::default();
    options.firewall_scope = Some(hosts::FirewallScope::OwnPorts);
    // The new file leaves the user and the port to the operator's ssh configuration.
    options.omits_ssh_user = true;
    options.omits_ssh_port = true;
    let hosts = Hosts::parse_with(draft, options).map_err(|problems| invalid_spec_error(&problems))?;
    Ok(Specification::Hosts(Box::new(hosts)))
}

/// Splits a name such as `kvstore-dev` at its last hyphen, because an environment cannot contain one.
fn project_and_environment(name: &str) -> Result<(String, String), CommandError> {
    let (project, environment) = name.rsplit_once('-').ok_or_else(|| {
        let message = format!("{name:?} is not a valid AWS cluster name: expected PROJECT-ENVIRONMENT");
        CommandError::usage(message).hint("for example kvstore-dev")
    })?;
    Ok((project.to_owned(), environment.to_owned()))
}

/// Describes the edit that the user must make before the specification can be planned, if any.
pub(crate) fn required_edit(specification: &Specification) -> Option<&'static str> {
    matches!(specification, Specification::Hosts(_)).then_some("put your machines' addresses into it")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exit_code::Exit;

    fn init(name: Option<&str>, provider: Provider, region: Option<&str>) -> Result<Specification, CommandError> {
        initial_specification(
            name,
            region,
            &LayoutOptions {
                provider: Some(provider),
                zones: Some("2".to_owned()),
                replicas: Some(1),
                accept_zone_outage: true,
                ..LayoutOptions::default()
            },
        )
    }

    #[test]
    fn a_cluster_on_aws_is_named_by_project_and_environment() {
        let made = init(Some("my-shop-prod"), Provider::Aws, Some("eu-west-1")).expect("possible");
        let Specification::Aws(network) = made else { panic!("not on AWS") };
        assert_eq!((network.draft().project.as_str(), network.draft().environment.as_str()), ("my-shop", "prod"));
        let zones: Vec<_> = network.zones().iter().map(|zone| zone.name.as_str()).collect();
        assert_eq!(zones, ["eu-west-1a", "eu-west-1b"]);
        assert_eq!(init(Some("shop"), Provider::Aws, None).expect_err("no environment").exit(), Exit::Usage);
    }

    #[test]
    fn hosts_template_has_example_addresses() {
        let made = init(Some("prod"), Provider::Hosts, None).expect("possible");
        let Specification::Hosts(hosts) = made else { panic!("not on hosts") };
        let reported = hosts.hosts().iter().map(|host| format!("{} {}", host.node.name, host.ssh_host));
        assert_eq!(reported.collect::<Vec<_>>(), ["a1 192.0.2.11", "b1 192.0.2.12"]);
        assert_eq!((hosts.cluster().as_str(), hosts.topology().draft().replicas), ("prod", 1));
    }

    #[test]
    fn region_is_rejected_for_local_clusters() {
        assert_eq!(init(None, Provider::Local, Some("eu-west-1")).expect_err("local").exit(), Exit::Usage);
        let made = init(None, Provider::Local, None).expect("possible");
        assert!(matches!(made, Specification::Local(topology) if topology.cluster().as_str() == "local"));
    }
}
