//! A snapshot of the healthy reference network, with helpers to query and change it.
//!
//! The resources come from the planner's strict test world. Interfaces, the main route table and the default ACL are
//! synthesized as AWS would create them. `edits` injects defects.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::network::{Network, NetworkSpec};
use crate::observed::ObservedResource;
use crate::plan::tests::{build_desired_resources, cloud_model::CloudModel};
use crate::resource::{DesiredResource, Direction, Kind, ROLE_TAG, Reference, RouteTarget, Spec};
use crate::verify::check::Topic;
use crate::verify::finding::VerifyReport;
use crate::verify::snapshot::{
    FORMAT, ForeignNetworkResources, Interface, Snapshot, SnapshotAclEntry, SnapshotSource, Surroundings,
};
use crate::verify::verify;

/// A network with its desired and observed resources.
#[derive(Clone)]
pub(crate) struct VerifyFixture {
    pub(crate) network: Network,
    pub(crate) desired: Vec<DesiredResource>,
    pub(crate) snapshot: Snapshot,
}

impl VerifyFixture {
    /// The reference network, as desired: three zones, one node in each.
    pub(crate) fn healthy() -> Self {
        Self::of(NetworkSpec::default())
    }

    /// Builds a healthy fixture for any specification.
    pub(crate) fn of(draft: NetworkSpec) -> Self {
        let network = Network::parse(draft.clone()).expect("can be built");
        let desired = build_desired_resources(draft);
        let observed = CloudModel::of(&desired).observed;
        let source = SnapshotSource::Live { account: "123456789012".to_owned(), region: "us-east-1".to_owned() };
        let taken = "2026-01-01T00:00:00Z".to_owned();
        let surroundings = Surroundings::default();
        let snapshot = Snapshot { format: FORMAT, source, taken, calls: 0, observed, surroundings };
        let mut fixture = Self { network, desired, snapshot };
        fixture.snapshot.surroundings = fixture.build_surroundings();
        fixture
    }

    pub(super) fn build_surroundings(&self) -> Surroundings {
        let denied = |direction| SnapshotAclEntry {
            direction,
            number: 32767,
            allow: false,
            protocol: "-1".to_owned(),
            ports: None,
            cidr: "0.0.0.0/0".parse().expect("a block"),
        };
        let allowed = |direction| SnapshotAclEntry { number: 100, allow: true, ..denied(direction) };
        let own = [Direction::In, Direction::Out].into_iter().flat_map(|way| [allowed(way), denied(way)]).collect();
        let vpc = RouteTarget::Other("local".to_owned());
        let neighbours = ForeignNetworkResources {
            main_routes: BTreeMap::from([(self.network.vpc().to_string(), vpc)]),
            main_table: Some("rtb-of-the-vpc".to_owned()),
            lists: BTreeMap::from([("acl-of-the-vpc".to_owned(), own)]),
            ..ForeignNetworkResources::default()
        };
        let registrations = self.snapshot.observed.of(Kind::TargetRegistration);
        Surroundings {
            interfaces: Some(self.interfaces()),
            prefix_lists: Some(BTreeMap::new()),
            groups: Some(BTreeMap::new()),
            neighbours: Some(neighbours),
            target_health: Some(registrations.map(|one| (one.id.clone(), "healthy".to_owned())).collect()),
            target_groups: Some(Vec::new()),
            buckets: Some(Vec::new()),
            vpc_ipv6: Vec::new(),
            unseen: Vec::new(),
        }
    }

    pub(crate) fn interfaces(&self) -> Vec<Interface> {
        let mut all = Vec::new();
        for (number, found) in self.snapshot.observed.found.iter().enumerate() {
            let id = format!("eni-{number:05}");
            let text = |reference: &Reference| reference.to_string();
            match &found.spec {
                Spec::Instance(instance) => all.push(Interface {
                    id,
                    subnet: text(&instance.subnet),
                    addresses: vec![IpAddr::V4(instance.address)],
                    public: None,
                    groups: instance.groups.iter().map(text).collect(),
                    instance: Some(found.id.clone()),
                    description: String::new(),
                    kind: "interface".to_owned(),
                }),
                Spec::NatGateway(gateway) => all.push(Interface {
                    id,
                    subnet: text(&gateway.subnet),
                    addresses: vec![self.address_in(&gateway.subnet, 5)],
                    public: Some("198.51.100.7".parse().expect("an address")),
                    groups: Vec::new(),
                    instance: None,
                    description: format!("Interface for NAT Gateway {}", found.id),
                    kind: "nat_gateway".to_owned(),
                }),
                Spec::LoadBalancer(balancer) => {
                    for subnet in &balancer.subnets {
                        all.push(Interface {
                            id: format!("{id}-{subnet}"),
                            subnet: text(subnet),
                            addresses: vec![self.address_in(subnet, 6)],
                            public: balancer.internet_facing.then(|| "198.51.100.8".parse().expect("an address")),
                            groups: balancer.groups.iter().map(text).collect(),
                            instance: None,
                            description: format!("ELB app/{}/1", found.name),
                            kind: "interface".to_owned(),
                        });
                    }
                }
                _ => {}
            }
        }
        all
    }

    fn address_in(&self, subnet: &Reference, number: usize) -> IpAddr {
        let found = self.find(|one| Reference::Id(one.id.clone()) == *subnet);
        let Spec::Subnet(subnet) = &found.spec else { panic!("{} is no subnet", found.id) };
        IpAddr::V4(subnet.cidr.hosts().nth(number).expect("large enough"))
    }

    /// Returns the first matching resource.
    pub(crate) fn find(&self, which: impl Fn(&ObservedResource) -> bool) -> &ObservedResource {
        self.snapshot.observed.found.iter().find(|one| which(one)).expect("one is so")
    }

    /// The id of the resource with this role, for example `id(Kind::SecurityGroup, "nodes")`.
    pub(crate) fn id(&self, kind: Kind, role: &str) -> String {
        let plays =
            |one: &ObservedResource| one.kind() == kind && one.tags.get(ROLE_TAG).is_some_and(|tag| tag == role);
        self.find(plays).id.clone()
    }

    /// Changes the first matching resource.
    pub(crate) fn change(
        &mut self,
        which: impl Fn(&ObservedResource) -> bool,
        change: impl FnOnce(&mut ObservedResource),
    ) {
        change(self.snapshot.observed.found.iter_mut().find(|one| which(one)).expect("one is so"));
    }

    /// Removes all matching resources and returns their number.
    pub(crate) fn remove(&mut self, which: impl Fn(&ObservedResource) -> bool) -> usize {
        let before = self.snapshot.observed.found.len();
        self.snapshot.observed.found.retain(|one| !which(one));
        before - self.snapshot.observed.found.len()
    }

    /// Adds an untagged resource.
    pub(crate) fn add(&mut self, id: &str, spec: Spec) {
        let (name, tags, condition) = (String::new(), BTreeMap::new(), crate::observed::ResourceStatus::Ready);
        self.snapshot.observed.found.push(ObservedResource { id: id.to_owned(), name, tags, spec, condition });
    }

    /// Runs all checks.
    pub(crate) fn report(&self) -> VerifyReport {
        let topics: BTreeSet<Topic> = Topic::ALL.into_iter().collect();
        verify(&self.network, &self.desired, &self.snapshot, &topics)
    }
}
