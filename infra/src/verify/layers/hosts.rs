//! Finds the nodes, the load balancer and the VPC endpoints, with the addresses and groups that they really have.
//!
//! The specification only adds the hosts that are missing, at the addresses where they ought to be.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, Ipv4Net};

use super::flows::{aws_services, subtract_cidrs};
use crate::network::{ClusterGroup, Network};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::resource::{Kind, Reference, Spec};
use crate::verify::snapshot::{Interface, Snapshot};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HostRole {
    Node,
    Balancer,
    /// The interface endpoint of this service.
    Endpoint(&'static str),
}

impl HostRole {
    pub(crate) fn of(group: ClusterGroup) -> Self {
        if group == ClusterGroup::LoadBalancer { Self::Balancer } else { Self::Node }
    }

    /// Returns the cluster's groups that such a host ought to have.
    pub(crate) const fn intended_groups(self) -> &'static [ClusterGroup] {
        match self {
            Self::Node => &[ClusterGroup::Nodes, ClusterGroup::Monitoring],
            Self::Balancer => &[ClusterGroup::LoadBalancer],
            Self::Endpoint(_) => &[],
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostState {
    Running,
    Stopped,
    Missing,
}

/// A node, a further interface of one, the load balancer or an endpoint.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub(crate) role: HostRole,
    /// The cloud's id, or the name of a missing host.
    pub(crate) id: String,
    /// A name without cloud ids, such as `node a1`.
    pub(crate) name: String,
    pub(crate) state: HostState,
    /// False for a surplus instance or a further interface, which no flow needs.
    pub(crate) is_required: bool,
    pub(crate) addresses: Vec<IpNet>,
    pub(crate) has_public_address: bool,
    pub(crate) subnets: Vec<String>,
    pub(crate) groups: Vec<String>,
}

impl Host {
    fn missing(role: HostRole, name: String, addresses: Vec<IpNet>) -> Self {
        Self {
            role,
            id: name.clone(),
            name,
            state: HostState::Missing,
            is_required: true,
            addresses,
            has_public_address: false,
            subnets: Vec::new(),
            groups: Vec::new(),
        }
    }
}

/// Returns the addresses of these hosts.
pub(crate) fn addresses_of<'a>(hosts: impl IntoIterator<Item = &'a Host>) -> Vec<IpNet> {
    hosts.into_iter().flat_map(|host| host.addresses.clone()).collect()
}

/// Returns the resources of a kind that are neither deleted nor failed.
pub(crate) fn working(snapshot: &Snapshot, kind: Kind) -> impl Iterator<Item = &ObservedResource> {
    snapshot
        .observed
        .of(kind)
        .filter(|found| matches!(found.condition, ResourceStatus::Ready | ResourceStatus::Pending { .. }))
}

/// Returns the block of a subnet: the observed one, or else the one that cluster.yaml records for an existing subnet.
pub(crate) fn subnet_block(network: &Network, snapshot: &Snapshot, id: &str) -> Option<Ipv4Net> {
    if let Some(Spec::Subnet(subnet)) = snapshot.observed.of(Kind::Subnet).find(|one| one.id == id).map(|one| &one.spec)
    {
        return Some(subnet.cidr);
    }
    if let Some(IpNet::V4(block)) = snapshot.surroundings.neighbours.as_ref().and_then(|all| all.subnets.get(id)) {
        return Some(*block);
    }
    network.zones().iter().find_map(|zone| {
        let (private, public) = network.subnet_ids(zone)?;
        if id == private { Some(zone.private) } else { (id == public).then_some(zone.public) }
    })
}

pub(crate) fn find_hosts(network: &Network, snapshot: &Snapshot) -> Vec<Host> {
    let mut finder = HostFinder { network, snapshot, hosts: Vec::new() };
    // A host whose address is unknown gets one that the earlier hosts leave free.
    finder.add_nodes();
    aws_services(network).into_iter().for_each(|service| finder.add_endpoint(service));
    if network.has_load_balancer() {
        finder.add_balancer();
    }
    finder.hosts
}

fn ids(references: &BTreeSet<Reference>) -> Vec<String> {
    references.iter().map(ToString::to_string).collect()
}

struct HostFinder<'a> {
    network: &'a Network,
    snapshot: &'a Snapshot,
    hosts: Vec<Host>,
}

impl<'a> HostFinder<'a> {
    fn interfaces(&self) -> impl Iterator<Item = &'a Interface> + use<'a> {
        self.snapshot.surroundings.interfaces.iter().flatten()
    }

    fn add_nodes(&mut self) {
        let mut instances: Vec<&ObservedResource> = working(self.snapshot, Kind::Instance).collect();
        for node in self.network.nodes() {
            let name = format!("node {}", node.name);
            let by_address = instances
                .iter()
                .position(|one| matches!(&one.spec, Spec::Instance(one) if one.address == node.address));
            match by_address.or_else(|| instances.iter().position(|one| one.role() == Some(node.name.as_str()))) {
                Some(index) => self.add_instance(instances.remove(index), Some(name)),
                None => self.hosts.push(Host::missing(HostRole::Node, name, vec![IpNet::V4(node.address.into())])),
            }
        }
        instances.into_iter().for_each(|surplus| self.add_instance(surplus, None));
    }

    /// Adds an instance and its further interfaces. `node` is its name if the specification has it.
    fn add_instance(&mut self, found: &ObservedResource, node: Option<String>) {
        let Spec::Instance(instance) = &found.spec else { return };
        let address = IpAddr::V4(instance.address);
        let mut primary = Host {
            role: HostRole::Node,
            id: found.id.clone(),
            is_required: node.is_some(),
            name: node.unwrap_or_else(|| found.name.clone()),
            state: if instance.running { HostState::Running } else { HostState::Stopped },
            addresses: vec![address.into()],
            has_public_address: instance.public_address,
            subnets: vec![instance.subnet.to_string()],
            groups: ids(&instance.groups),
        };

        for interface in self.interfaces().filter(|one| one.instance.as_ref() == Some(&found.id)) {
            if interface.addresses.contains(&address) {
                primary.groups.clone_from(&interface.groups);
            }
            let addresses: Vec<IpNet> =
                interface.addresses.iter().copied().filter(|other| *other != address).map(IpNet::from).collect();
            if !addresses.is_empty() {
                self.hosts.push(Host {
                    is_required: false,
                    addresses,
                    has_public_address: interface.public.is_some(),
                    subnets: vec![interface.subnet.clone()],
                    groups: interface.groups.clone(),
                    ..primary.clone()
                });
            }
        }
        self.hosts.push(primary);
    }

    fn add_endpoint(&mut self, service: &'static str) {
        for found in working(self.snapshot, Kind::InterfaceEndpoint) {
            let Spec::InterfaceEndpoint(endpoint) = &found.spec else { continue };
            if endpoint.private_dns && endpoint.service.ends_with(&format!(".{service}")) {
                let mut host = self.in_subnets(HostRole::Endpoint(service), found, &endpoint.subnets, &found.id);
                host.groups = ids(&endpoint.groups);
                return self.hosts.push(host);
            }
        }
    }

    fn add_balancer(&mut self) {
        let role = HostRole::Balancer;
        let name = "the load balancer".to_owned();
        let found = working(self.snapshot, Kind::LoadBalancer).min_by_key(|found| found.role() != Some("main"));
        if let Some(found @ ObservedResource { spec: Spec::LoadBalancer(balancer), .. }) = found {
            let host = self.in_subnets(role, found, &balancer.subnets, &format!("ELB app/{}/", found.name));
            let groups = ids(&balancer.groups);
            return self.hosts.push(Host { name, groups, has_public_address: balancer.internet_facing, ..host });
        }

        let addresses =
            self.network.zones().iter().flat_map(|zone| self.assumed_addresses(role, zone.public)).collect();
        self.hosts
            .push(Host { has_public_address: !self.network.is_internal(), ..Host::missing(role, name, addresses) });
    }

    /// Returns a host with an interface in each of the subnets. AWS puts `mark` in their descriptions.
    fn in_subnets(&self, role: HostRole, found: &ObservedResource, subnets: &BTreeSet<Reference>, mark: &str) -> Host {
        let subnets = ids(subnets);
        let mut addresses = Vec::new();
        for subnet in &subnets {
            let interfaces = self.interfaces().filter(|one| one.subnet == *subnet && one.description.contains(mark));
            let observed: Vec<IpNet> = interfaces.flat_map(|one| &one.addresses).copied().map(IpNet::from).collect();
            match subnet_block(self.network, self.snapshot, subnet) {
                Some(block) if observed.is_empty() => addresses.extend(self.assumed_addresses(role, block)),
                _ => addresses.extend(observed),
            }
        }
        Host { state: HostState::Running, subnets, ..Host::missing(role, found.id.clone(), addresses) }
    }

    /// Returns the addresses that stand for an interface that was not observed. A planned load balancer may get any
    /// free one of its subnet.
    fn assumed_addresses(&self, role: HostRole, subnet: Ipv4Net) -> Vec<IpNet> {
        let of_interfaces = self.interfaces().flat_map(|one| one.addresses.clone());
        let taken: BTreeSet<IpAddr> = addresses_of(&self.hosts).iter().map(IpNet::addr).chain(of_interfaces).collect();
        let is_planned = self.snapshot.surroundings.interfaces.is_none();
        if role == HostRole::Balancer && is_planned && self.snapshot.observed.of(Kind::Subnet).next().is_some() {
            let taken =
                taken.into_iter().filter_map(|one| if let IpAddr::V4(one) = one { Some(one.into()) } else { None });
            return subtract_cidrs(subnet, &taken.collect::<Vec<_>>());
        }

        let is_free = |address: &Ipv4Addr| !taken.contains(&IpAddr::V4(*address));
        Vec::from_iter(subnet.hosts().rfind(is_free).map(|address| IpNet::V4(address.into())))
    }
}
