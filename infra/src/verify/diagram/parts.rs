//! Lists the parts of a diagram. The specification decides which there are, and the observation what they say.
//!
//! A resource that should exist and does not is shown as missing. In an existing VPC, blocks and addresses are left out
//! until they are known.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::drawing::scene::{Part, Scene, Zone};
use crate::network::{AwsZone, Network};
use crate::observed::ObservedResource;
use crate::plan::Plan;
use crate::resource::{Kind, Reference, Spec};
use crate::verify::layers::flows::SubnetTier;
use crate::verify::layers::lookup::ResourceIndex;
use crate::verify::layers::routes::{NextHop, resolve_subnet_routes};
use crate::verify::matrix::ObservedNetwork;
use crate::verify::render::redact_text;

/// The most lines in a list of blocks or gateways. The last one counts the rest.
const MAX_DETAILS: usize = 4;

/// Looks up the resources of a cluster.
pub(super) struct Inventory<'a> {
    pub(super) seen: ObservedNetwork<'a>,
    pub(super) network: &'a Network,
    pub(super) lookup: ResourceIndex<'a>,
}

impl<'a> Inventory<'a> {
    pub(super) fn of(seen: ObservedNetwork<'a>, plan: &'a Plan) -> Self {
        let lookup = ResourceIndex::between(seen.desired, &seen.snapshot.observed, plan);
        Self { seen, network: seen.network, lookup }
    }

    /// Returns a scene with the VPC and everything in it, but without senders and wires.
    pub(super) fn scene(&self) -> Scene {
        let network = self.network;
        let mut scene = Scene {
            zones: (0..network.zones().len()).map(|index| self.zone(index)).collect(),
            balancer: network.has_load_balancer().then(|| self.resource("Load balancer", Kind::LoadBalancer, "main")),
            groups: self.part("Security groups: nodes, monitoring", &[]),
            has_endpoints: network.is_offline(),
            ..Scene::default()
        };

        if let Some(id) = network.vpc_id() {
            let block = network.known_vpc().map(|block| block.to_string());
            scene.vpc = self.part("Existing VPC", &Vec::from_iter(block.into_iter().chain([id.to_owned()])));
            if network.has_load_balancer() && !network.is_internal() {
                scene.internet_gateway = Some(self.part("Internet gateway", &["of the VPC's owner".to_owned()]));
            }
            scene.services = Some(self.owner_routes());
        } else {
            scene.vpc = self.resource("VPC", Kind::Vpc, "main");
            if network.needs_internet_gateway() {
                scene.internet_gateway = Some(self.resource("Internet gateway", Kind::InternetGateway, "main"));
            }
            scene.services = Some(self.resource("S3 endpoint", Kind::GatewayEndpoint, "s3"));
        }

        if scene.internet_gateway.is_some() {
            scene.internet = Some(self.part("Internet", &[]));
        }
        scene
    }

    /// Returns a part whose texts reveal no sensitive value.
    pub(super) fn part(&self, title: &str, details: &[String]) -> Part {
        let mut lines: Vec<String> = details.iter().map(|line| redact_text(line, self.seen.sensitive)).collect();
        if lines.len() > MAX_DETAILS {
            lines.truncate(MAX_DETAILS - 1);
            lines.push(format!("and {} more", details.len() - lines.len()));
        }
        Part { title: redact_text(title, self.seen.sensitive), details: lines, ..Part::default() }
    }

    /// Returns the part for one of the cluster's own resources.
    fn resource(&self, title: &str, kind: Kind, role: &str) -> Part {
        if let Some(found) = self.lookup.by_role(kind, role) {
            return self.part(title, &Vec::from_iter(self.detail(found)));
        }
        if self.seen.snapshot.is_unread(kind) {
            return self.part(title, &["not read".to_owned()]);
        }
        Part { is_missing: true, ..self.part(title, &["missing".to_owned()]) }
    }

    /// Returns the line below a resource's title, if it has one.
    fn detail(&self, found: &ObservedResource) -> Option<String> {
        let are_addresses_known = self.network.is_placed();
        match &found.spec {
            Spec::Vpc(vpc) => Some(vpc.cidr.to_string()),
            Spec::Subnet(subnet) => Some(subnet.cidr.to_string()),
            Spec::Instance(instance) if !instance.running => Some("stopped".to_owned()),
            Spec::Instance(instance) if are_addresses_known => Some(instance.address.to_string()),
            Spec::InternetGateway(gateway) if gateway.vpc.is_none() => Some("detached".to_owned()),
            Spec::LoadBalancer(balancer) => {
                let mut words = vec![if balancer.internet_facing { "public" } else { "internal" }.to_owned()];
                words.extend(self.listener_labels());
                words.extend(balancer.alias.as_ref().map(|alias| alias.name.clone()));
                Some(words.join(", "))
            }
            _ => None,
        }
    }

    /// Returns the protocol and port of each of the load balancer's listeners.
    fn listener_labels(&self) -> Vec<String> {
        let labels = self.seen.snapshot.observed.of(Kind::Listener).filter_map(|found| match &found.spec {
            Spec::Listener(listener) => Some(format!("{} {}", listener.protocol, listener.port)),
            _ => None,
        });
        labels.collect()
    }

    fn zone(&self, index: usize) -> Zone {
        let zone = &self.network.zones()[index];
        let nodes = self.network.nodes().iter().filter(|node| node.zone == zone.name);
        let nodes = nodes.map(|node| self.resource(node.name.as_str(), Kind::Instance, node.name.as_str()));
        let mut drawn = Zone {
            name: redact_text(zone.name.as_str(), self.seen.sensitive),
            nodes: nodes.chain(self.surplus_nodes(zone)).collect(),
            gateway_zone: index,
            ..Zone::default()
        };

        // Only an existing VPC has subnet ids in the specification. Its gateways are the owner's and are not drawn.
        if let Some((private, public)) = self.network.subnet_ids(zone) {
            drawn.private = self.existing_subnet(SubnetTier::Private, zone, private);
            if public != private {
                drawn.public = Some(self.existing_subnet(SubnetTier::Public, zone, public));
            }
            return drawn;
        }

        drawn.private = self.resource("Private subnet", Kind::Subnet, &zone.private_role());
        drawn.public = Some(self.resource("Public subnet", Kind::Subnet, &zone.public_role()));
        if self.network.is_offline() {
            drawn.gateway = Some(self.endpoints());
        } else {
            if self.network.gateway_zone(zone) == zone {
                drawn.gateway = Some(self.resource("NAT gateway", Kind::NatGateway, zone.name.as_str()));
            }
            // The wire leads to the gateway that the zone really routes to, or else to the one that it should use.
            drawn.gateway_zone = self.nat_zone(zone).or(self.network.single_gateway()).unwrap_or(index);
        }
        drawn
    }

    /// Returns the cluster's instances that are in this zone but not in the specification.
    fn surplus_nodes(&self, zone: &AwsZone) -> Vec<Part> {
        let mut nodes = Vec::new();
        for found in self.seen.snapshot.observed.of(Kind::Instance) {
            let is_here = matches!(&found.spec, Spec::Instance(instance) if zone.private.contains(&instance.address));
            // The lookup omits instances that are being deleted.
            let exists = self.lookup.by_id(Kind::Instance, &found.id).is_some();
            let is_specified = self.lookup.key_of(Kind::Instance, &found.id).is_some();
            if is_here && exists && !is_specified {
                nodes.push(self.part(found.role().unwrap_or(&found.id), &Vec::from_iter(self.detail(found))));
            }
        }
        nodes
    }

    fn existing_subnet(&self, tier: SubnetTier, zone: &AwsZone, id: &str) -> Part {
        let title = match tier {
            SubnetTier::Private => "Private subnet",
            SubnetTier::Public if self.network.is_internal() => "Load balancer's subnet",
            SubnetTier::Public => "Public subnet",
        };
        let is_cidr_known = self.network.is_placed();
        if is_cidr_known {
            self.part(title, &[tier.block(zone).to_string(), id.to_owned()])
        } else {
            self.part(title, &[id.to_owned()])
        }
    }

    /// Returns one part for all interface endpoints. If any is absent, the part shows the state of that one.
    fn endpoints(&self) -> Part {
        let keys = self.seen.desired.iter().map(|resource| &resource.key);
        let (found, missing): (Vec<_>, Vec<_>) =
            keys.filter(|key| key.kind == Kind::InterfaceEndpoint).partition(|key| self.lookup.by_key(key).is_some());
        match missing.first() {
            Some(key) => self.resource("Endpoints", key.kind, &key.role),
            None => self.part("Endpoints", &[format!("{} services", found.len())]),
        }
    }

    /// Returns the target of a subnet's default route.
    fn default_route(&self, subnet: &str) -> Option<NextHop> {
        let table = resolve_subnet_routes(self.seen.snapshot, self.network.vpc().into(), subnet);
        table.routes.into_iter().find(|route| route.destination == IpNet::default()).map(|route| route.target)
    }

    /// Returns the index of the zone whose NAT gateway is the target of this zone's default route.
    pub(super) fn nat_zone(&self, zone: &AwsZone) -> Option<usize> {
        let subnet = self.lookup.by_role(Kind::Subnet, &zone.private_role())?;
        let NextHop::NatGateway(id) = self.default_route(&subnet.id)? else { return None };
        let role = self.lookup.role_of(Kind::NatGateway, &Reference::Id(id))?;
        self.network.zones().iter().position(|zone| zone.name.as_str() == role)
    }

    /// Returns the part for the way out of an existing VPC, with the gateways that the nodes' subnets route to.
    fn owner_routes(&self) -> Part {
        let mut gateways = BTreeSet::new();
        for (subnet, _) in self.network.zones().iter().filter_map(|zone| self.network.subnet_ids(zone)) {
            if let Some(NextHop::NatGateway(id) | NextHop::InternetGateway(id) | NextHop::Other(id)) =
                self.default_route(subnet)
            {
                gateways.insert(id);
            }
        }
        // Without a known gateway, the second line of the card continues its title.
        if gateways.is_empty() {
            gateways.insert("of the VPC's owner".to_owned());
        }
        self.part("Route to AWS services", &Vec::from_iter(gateways))
    }
}
