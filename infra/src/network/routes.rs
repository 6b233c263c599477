//! Routes to networks that are connected to the cluster's VPC.
//!
//! kvctl does not create peering connections, transit gateways or VPNs. It only adds routes to them to all the
//! cluster's route tables. `rules` controls which traffic from those networks is allowed.

use ipnet::Ipv4Net;

use super::spec::{NetworkSpec, RouteSpec};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

/// The default quota is 50 routes per table, and the cluster needs a few itself.
pub(crate) const MAX_ROUTES: usize = 40;
/// Id prefixes of the supported targets: peering connections, transit gateways and VPN gateways.
const TARGET_PREFIXES: [&str; 3] = ["pcx-", "tgw-", "vgw-"];

/// A route to a connected network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExternalRoute {
    pub destination: Ipv4Net,
    /// Id of a peering connection, transit gateway or VPN gateway.
    pub target: String,
}

/// Parses the routes, and records an error for each invalid one.
pub(super) fn parse(
    draft: &NetworkSpec,
    vpc: Option<Ipv4Net>,
    errors: &mut Vec<ValidationError>,
) -> Vec<ExternalRoute> {
    if draft.routes.len() > MAX_ROUTES {
        let reason = format!("found {} routes; a route table has room for {MAX_ROUTES}", draft.routes.len());
        errors.push(validation_error("routes", reason, "merge them into larger CIDR blocks"));
    }
    let mut routes: Vec<ExternalRoute> = Vec::new();
    for (index, spec) in draft.routes.iter().enumerate() {
        let path = format!("routes[{index}]");
        let Some(route) = parse_route(spec, &path, vpc, errors) else { continue };
        if routes.iter().any(|other| other.destination == route.destination) {
            let reason = format!("there are two routes to {}", route.destination);
            errors.push(validation_error(path, reason, "use only one of them"));
        }
        routes.push(route);
    }
    routes
}

fn parse_route(
    spec: &RouteSpec,
    path: &str,
    vpc: Option<Ipv4Net>,
    errors: &mut Vec<ValidationError>,
) -> Option<ExternalRoute> {
    let mut refuse =
        |field: &str, reason: String, fix: &str| errors.push(validation_error(format!("{path}.{field}"), reason, fix));

    let destination = parse_destination(spec, vpc, &mut refuse);

    // AWS ids have 17 hexadecimal digits, and older ones have 8.
    let is_hex_id = |rest: &str| matches!(rest.len(), 8 | 17) && rest.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_valid_target = TARGET_PREFIXES.iter().any(|prefix| spec.target.strip_prefix(prefix).is_some_and(is_hex_id));
    if !is_valid_target {
        let reason = format!("{:?} is not a peering connection, transit gateway or VPN gateway", spec.target);
        refuse("target", reason, "use its ID: pcx-…, tgw-… or vgw-…");
        return None;
    }

    Some(ExternalRoute { destination: destination?, target: spec.target.clone() })
}

/// Parses a route's destination, which must not overlap the VPC. `vpc` is `None` if its own block is invalid.
fn parse_destination(
    spec: &RouteSpec,
    vpc: Option<Ipv4Net>,
    refuse: &mut dyn FnMut(&str, String, &str),
) -> Option<Ipv4Net> {
    let cidr = spec.destination.parse::<Ipv4Net>().ok().filter(|cidr| cidr.trunc() == *cidr);
    let overlaps_vpc = |cidr: &Ipv4Net| vpc.is_some_and(|vpc| vpc.contains(cidr) || cidr.contains(&vpc));
    match cidr {
        None => {
            let reason = format!("{:?} is not an IPv4 CIDR block without host bits", spec.destination);
            refuse("destination", reason, "for example 172.16.0.0/12");
            None
        }
        Some(cidr) if overlaps_vpc(&cidr) => {
            let reason = format!("{cidr} overlaps the cluster's own VPC, which needs no route");
            refuse("destination", reason, "use the address range of the other network");
            None
        }
        Some(cidr) => Some(cidr),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Network;

    fn validation_message(routes: &[(&str, &str)]) -> String {
        let draft = |(destination, target): &(&str, &str)| RouteSpec {
            destination: (*destination).to_owned(),
            target: (*target).to_owned(),
        };
        let draft = NetworkSpec { routes: routes.iter().map(draft).collect(), ..NetworkSpec::default() };
        match Network::parse(draft) {
            Ok(network) => format!("{} routes", network.joined_routes().len()),
            Err(all) => all.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"),
        }
    }

    #[test]
    fn validates_route_destination_and_target() {
        assert_eq!(
            validation_message(&[("172.16.0.0/12", "pcx-0123456789abcdef0"), ("10.1.0.0/16", "tgw-01234567")]),
            "2 routes"
        );
        for (destination, target, word) in [
            ("172.16.0.1/12", "pcx-01234567", "host bits"),
            ("0.0.0.0/0", "tgw-01234567", "own VPC"),
            ("10.0.8.0/24", "tgw-01234567", "own VPC"),
            ("172.16.0.0/12", "eni-01234567", "not a peering"),
            ("172.16.0.0/12", "pcx-1", "not a peering"),
        ] {
            let reported = validation_message(&[(destination, target)]);
            assert!(reported.contains(word) && reported.contains("routes[0]."), "{reported}");
        }
        let twice = validation_message(&[("172.16.0.0/12", "pcx-01234567"), ("172.16.0.0/12", "pcx-89abcdef")]);
        assert!(twice.contains("routes[1]: there are two routes to 172.16.0.0/12"), "{twice}");
    }
}
