//! The options that describe a cluster, and their application to a specification.
//!
//! Each provider resolves them further in its own `target`.

use std::path::Path;

use infra::network;
use infra::topology::{LocalSpec, LocalZoneSpec, ValidationError};

use crate::advice::quote_path;
pub(crate) use crate::context::Provider;
use crate::error::CommandError;

/// The command-line options that describe a cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct LayoutOptions {
    pub(crate) provider: Option<Provider>,
    /// The number of zones, or their comma-separated names.
    pub(crate) zones: Option<String>,
    pub(crate) nodes_per_zone: Option<u8>,
    /// The number of replicas of each key.
    pub(crate) replicas: Option<u8>,
    /// The number of partitions, a power of two. It cannot be changed later.
    pub(crate) partitions: Option<u32>,
    /// TCP port of the REST API.
    pub(crate) api_port: Option<u16>,
    /// TCP port between nodes.
    pub(crate) peer_port: Option<u16>,
    /// UDP port of gossip.
    pub(crate) gossip_port: Option<u16>,
    /// Accept a layout that cannot survive the loss of one zone.
    pub(crate) accept_zone_outage: bool,
}

/// Returns an error that lists every problem of a specification with its fix.
pub(crate) fn invalid_spec_error(problems: &[ValidationError]) -> CommandError {
    let lines: Vec<String> = problems.iter().map(|problem| format!("{problem}; {}", problem.fix)).collect();
    CommandError::usage(format!("the cluster specification is not valid:\n{}", lines.join("\n")))
}

impl LayoutOptions {
    /// Overrides the values of `draft` with these options.
    ///
    /// # Errors
    /// `--zones` is neither a number nor names.
    pub(crate) fn apply(&self, mut draft: LocalSpec) -> Result<LocalSpec, CommandError> {
        if let Some(zones) = &self.zones {
            // The new zones are as large as the first old one, unless `--nodes-per-zone` overrides that below.
            let nodes = draft.zones.first().map_or(1, |zone| zone.nodes);
            let names = parse_zone_names(zones)?;
            draft.zones = names.into_iter().map(|name| LocalZoneSpec { name, nodes }).collect();
        }
        for zone in &mut draft.zones {
            zone.nodes = self.nodes_per_zone.unwrap_or(zone.nodes);
        }

        draft.replicas = self.replicas.unwrap_or(draft.replicas);
        draft.partitions = self.partitions.unwrap_or(draft.partitions);
        draft.ports.api = self.api_port.unwrap_or(draft.ports.api);
        draft.ports.peer = self.peer_port.unwrap_or(draft.ports.peer);
        draft.ports.gossip = self.gossip_port.unwrap_or(draft.ports.gossip);
        draft.accept_zone_outage |= self.accept_zone_outage;
        Ok(draft)
    }

    /// Renders these options as command-line arguments. `ports` overrides port options by name.
    pub(crate) fn to_args(&self, ports: &[(&'static str, u16)]) -> Vec<String> {
        let to_text = |number: Option<u32>| number.map(|number| number.to_string());
        let options = [
            port_option("api-port", self.api_port, ports),
            port_option("peer-port", self.peer_port, ports),
            port_option("gossip-port", self.gossip_port, ports),
            ("provider", self.provider.map(|provider| provider.name().to_owned())),
            ("zones", self.zones.as_deref().map(|zones| quote_path(Path::new(zones)))),
            ("nodes-per-zone", to_text(self.nodes_per_zone.map(u32::from))),
            ("replicas", to_text(self.replicas.map(u32::from))),
            ("partitions", to_text(self.partitions)),
        ];

        let given = options.into_iter().filter_map(|(option, value)| Some(format!("--{option} {}", value?)));
        let mut args: Vec<String> = given.collect();
        if self.accept_zone_outage {
            args.push("--accept-zone-outage".to_owned());
        }
        args
    }

    /// Overrides the values of an AWS `draft` with these options. A zone count selects the region's first zones.
    ///
    /// # Errors
    /// `--zones` is neither a number nor names.
    pub(crate) fn apply_to_network(
        &self,
        mut draft: network::NetworkSpec,
    ) -> Result<network::NetworkSpec, CommandError> {
        if let Some(zones) = &self.zones {
            draft.zones = select_aws_zones(zones, &draft)?;
        }
        for zone in &mut draft.zones {
            zone.nodes = self.nodes_per_zone.unwrap_or(zone.nodes);
        }

        draft.replicas = self.replicas.unwrap_or(draft.replicas);
        draft.partitions = self.partitions.unwrap_or(draft.partitions);
        draft.ports.api = self.api_port.unwrap_or(draft.ports.api);
        draft.ports.peer = self.peer_port.unwrap_or(draft.ports.peer);
        draft.ports.gossip = self.gossip_port.unwrap_or(draft.ports.gossip);
        draft.accept_zone_outage |= self.accept_zone_outage;
        Ok(draft)
    }
}

/// Returns a port option's name and its value, which is taken from `overrides` if it is listed there.
fn port_option(option: &'static str, given: Option<u16>, overrides: &[(&str, u16)]) -> (&'static str, Option<String>) {
    let replacement = overrides.iter().find(|(name, _)| *name == option).map(|(_, port)| *port);
    (option, replacement.or(given).map(|port| port.to_string()))
}

/// Returns the AWS zones that `zones`, the value of `--zones`, selects.
fn select_aws_zones(zones: &str, draft: &network::NetworkSpec) -> Result<Vec<network::AwsZoneSpec>, CommandError> {
    let is_count = zones.parse::<u8>().is_ok();
    // New zones are as large as the first old one, unless `--nodes-per-zone` overrides that later.
    let nodes = draft.zones.first().map_or(1, |zone| zone.nodes);
    let region = &draft.region;
    let zone_spec = |name: String| {
        // A count yields the letters a, b, c and so on, which AWS appends to the region.
        let name = if is_count { format!("{region}{name}") } else { name };
        // A zone that stays keeps its addresses.
        let known = draft.zones.iter().find(|known| known.name == name).cloned();
        known.unwrap_or_else(|| network::AwsZoneSpec { nodes, ..network::AwsZoneSpec::new(name) })
    };
    Ok(parse_zone_names(zones)?.into_iter().map(zone_spec).collect())
}

/// Parses `--zones`: a count, where `3` means a, b and c, or comma-separated names.
fn parse_zone_names(text: &str) -> Result<Vec<String>, CommandError> {
    match text.parse::<u8>() {
        Ok(count @ 1..=26) => Ok((0..count).map(|index| char::from(b'a' + index).to_string()).collect()),
        Ok(_) => Err(CommandError::usage(format!("--zones {text}: a cluster needs 1 to 6 zones"))),
        Err(_) => Ok(text.split(',').map(|name| name.trim().to_owned()).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_override_the_specification() {
        let layout = LayoutOptions {
            zones: Some("x, y,z".to_owned()),
            nodes_per_zone: Some(2),
            api_port: Some(9080),
            ..LayoutOptions::default()
        };
        let draft = layout.apply(LocalSpec::default()).expect("possible");
        let zones: Vec<_> = draft.zones.iter().map(|zone| (zone.name.as_str(), zone.nodes)).collect();
        assert_eq!(zones, [("x", 2), ("y", 2), ("z", 2)]);
        assert_eq!((draft.ports.api, draft.ports.peer), (9080, 7946));
        assert_eq!(LayoutOptions::default().apply(draft.clone()).expect("possible"), draft);
    }

    #[test]
    fn zone_count_expands_to_letter_names() {
        assert_eq!(parse_zone_names("2").expect("good"), ["a", "b"]);
        assert!(parse_zone_names("0").is_err());
        assert_eq!(parse_zone_names("eu-1,eu-2").expect("good"), ["eu-1", "eu-2"]);
    }
}
