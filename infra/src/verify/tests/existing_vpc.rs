//! Clusters in an existing VPC: their fixture, and what `up` and `verify` make of the owner's rules.
//!
//! The owner's network is that of an ordinary fixture, so the same edits apply to it.

use super::fixture::VerifyFixture;
use super::traffic_matrix::table;
use super::{apply, finding_check_ids};
use crate::desired::{DesiredInputs, resources};
use crate::network::{ExistingResources, ExistingZone, Network, NetworkSpec};
use crate::observed::ObservedResource;
use crate::plan::tests::cloud_model::CloudModel;
use crate::resource::{ENDPOINTS_ROLE, Kind, Peer, Reference, Route, RouteTarget, SecurityGroupRule, Spec};
use crate::verify::check::Topic;
use crate::verify::owner::{TrafficObstacle, find_traffic_obstacles};
use crate::verify::snapshot::{Snapshot, Surroundings};
use crate::verify::verify;

impl VerifyFixture {
    /// Hands the VPC over to an owner, and creates the same cluster in it.
    pub(super) fn into_existing_vpc(mut self) -> Self {
        // cluster.yaml takes only ids of eight digits, and the new cluster must not get the id of an old group.
        let text = serde_json::to_string(&self.snapshot).expect("JSON");
        let text = text.replace("subnet-0", "subnet-0000").replace("vpc-0", "vpc-0000");
        let text = text.replace("security-group-", "sg-").replace("gateway-endpoint-", "vpce-");
        self.snapshot = serde_json::from_str(&text).expect("a snapshot");

        let network = self.network_in_existing_vpc();
        let owners = self.owner_resources();
        let inputs = DesiredInputs { account: "123456789012".to_owned(), artifact_sha256: "ab".repeat(32) };
        self.desired = resources(&network, &inputs);
        self.network = network;
        self.snapshot.observed = CloudModel::of(&self.desired).observed;
        self.snapshot.observed.found.extend(owners);
        self.add_propagated_owner_routes();
        let prefix_lists = self.snapshot.surroundings.prefix_lists.take();
        self.snapshot.surroundings = Surroundings { prefix_lists, ..self.build_surroundings() };
        self
    }

    /// An owner's table lists a propagated route like any other, unless a static one has the same destination.
    fn add_propagated_owner_routes(&mut self) {
        let neighbours = self.snapshot.surroundings.neighbours.take().expect("taken");
        for (table, routes) in neighbours.propagated {
            for (destination, target) in routes {
                let route = Route { table: Reference::Id(table.clone()), destination, target };
                let is_rival = |found: &ObservedResource| matches!(&found.spec, Spec::Route(other) if (&other.table, &other.destination) == (&route.table, &route.destination));
                if !self.snapshot.observed.found.iter().any(is_rival) {
                    self.add(&format!("{table}/{}", route.destination), Spec::Route(route));
                }
            }
        }
    }

    fn network_in_existing_vpc(&self) -> Network {
        let mut draft = self.network.draft().clone();
        draft.nat = None;
        let mut existing = ExistingResources { vpc_id: Some(self.id(Kind::Vpc, "main")), ..Default::default() };
        for (zone, spec) in self.network.zones().iter().zip(&mut draft.zones) {
            spec.private_cidr = Some(zone.private.to_string());
            spec.public_cidr = Some(zone.public.to_string());
            let nodes = self.network.nodes().iter().filter(|node| node.zone == zone.name);
            let placement = ExistingZone {
                private_subnet: Some(self.id(Kind::Subnet, &zone.private_role())),
                public_subnet: Some(self.id(Kind::Subnet, &zone.public_role())),
                addresses: nodes.map(|node| node.address.to_string()).collect(),
            };
            existing.zones.insert(spec.name.clone(), placement);
        }
        Network::parse_with(draft, existing).expect("valid")
    }

    /// Returns the network as the provider reports that of an owner: without tags, tables, ACLs and internet gateways,
    /// but with the local routes and those to S3.
    fn owner_resources(&self) -> Vec<ObservedResource> {
        let mut owners = Vec::new();
        for found in &self.snapshot.observed.found {
            let mut add = |spec| owners.push(ObservedResource { spec, tags: [].into(), ..found.clone() });
            let route = |table, destination: &str, target: &str| {
                Spec::Route(Route { table, destination: destination.into(), target: RouteTarget::Other(target.into()) })
            };
            match found.spec.clone() {
                Spec::RouteTable(_) => add(route(Reference::Id(found.id.clone()), "10.0.0.0/16", "local")),
                Spec::GatewayEndpoint(mut endpoint) => {
                    for table in std::mem::take(&mut endpoint.tables) {
                        add(route(table, "52.216.0.0/15", &found.id));
                    }
                    add(Spec::GatewayEndpoint(endpoint));
                }
                Spec::SecurityGroupRule(rule) if found.role().is_some_and(|role| role.starts_with(ENDPOINTS_ROLE)) => {
                    let peer = Peer::Cidr("10.0.0.0/16".to_owned());
                    add(Spec::SecurityGroupRule(SecurityGroupRule { peer, ..rule }));
                }
                spec @ (Spec::Vpc(_)
                | Spec::Subnet(_)
                | Spec::Route(_)
                | Spec::RouteTableAssociation(_)
                | Spec::NetworkAclEntry(_)
                | Spec::NetworkAclAssociation(_)
                | Spec::NatGateway(_)
                | Spec::InterfaceEndpoint(_)) => add(spec),
                _ => {}
            }
        }
        owners
    }
}

fn in_existing_vpc(spec: &NetworkSpec, owner_edits: &[&str]) -> VerifyFixture {
    let mut fixture = VerifyFixture::of(spec.clone());
    owner_edits.iter().for_each(|edit| apply(&mut fixture, edit));
    fixture.into_existing_vpc()
}

fn preflight(fixture: &VerifyFixture) -> Vec<TrafficObstacle> {
    let owners = fixture.snapshot.observed.found.iter().filter(|found| found.tags.is_empty());
    find_traffic_obstacles(&fixture.network, &owners.cloned().collect::<Vec<_>>())
}

fn failed_checks(fixture: &VerifyFixture) -> Vec<String> {
    let report = verify(&fixture.network, &fixture.desired, &fixture.snapshot, &[Topic::Reachability].into());
    Vec::from_iter(finding_check_ids(&report))
}

#[test]
fn internal_clients_and_kms_fail_verify_and_only_warn_in_up() {
    let spec = NetworkSpec {
        nat: Some("none".to_owned()),
        load_balancer: Some("internal".to_owned()),
        session_kms_key: Some("arn:aws:kms:us-east-1:123456789012:key/5e55".to_owned()),
        ..NetworkSpec::default()
    };
    let healthy = in_existing_vpc(&spec, &[]);
    assert_eq!((preflight(&healthy), failed_checks(&healthy)), (Vec::new(), Vec::new()));

    for (edit, flow, is_refused) in [
        ("drop-resource interface-endpoint/kms", "to kms", false),
        ("acl-add public in 80 deny 6 8080 0.0.0.0/0", "to the load balancer", false),
        ("drop-resource interface-endpoint/ssm", "to ssm", true),
    ] {
        let fixture = in_existing_vpc(&spec, &[edit]);
        let found: Vec<_> = preflight(&fixture).iter().map(|one| (one.flow.contains(flow), one.is_blocked)).collect();

        assert_eq!(found, [(true, is_refused); 3], "{edit}");
        assert_eq!(failed_checks(&fixture), ["KV-OWNER-001"], "{edit}");
    }
}

#[test]
fn unread_prefix_list_may_route_the_clients() {
    let client_cidrs = vec!["192.168.0.0/16".to_owned()];
    let spec = NetworkSpec { load_balancer: Some("internal".to_owned()), client_cidrs, ..NetworkSpec::default() };
    assert_eq!(failed_checks(&in_existing_vpc(&spec, &[])), ["KV-OWNER-001"]);

    let fixture = in_existing_vpc(&spec, &["route-add public pl-offices tgw-1"]);
    assert_eq!((preflight(&fixture), failed_checks(&fixture)), (Vec::new(), Vec::new()));
    assert!(table(&fixture).contains("?tcp/8080"), "{}", table(&fixture));
}

#[test]
fn plan_skips_the_owners_network() {
    let mut fixture = in_existing_vpc(&NetworkSpec::default(), &[]);
    fixture.snapshot = Snapshot::as_specified(fixture.network.cluster(), &fixture.desired);
    assert!(
        !table(&fixture).contains(['✗', '?', '!', '(']) && table(&fixture).contains("not checked"),
        "{}",
        table(&fixture)
    );

    apply(&mut fixture, "sg-add nodes in tcp 22 198.51.100.0/24");
    assert!(table(&fixture).contains("?tcp/22"), "{}", table(&fixture));
    assert_eq!(failed_checks(&fixture), [""; 0]);
}

#[test]
fn regional_nat_gateway_is_a_warning_and_no_refusal() {
    let mut fixture = in_existing_vpc(&NetworkSpec::default(), &[]);
    for found in &mut fixture.snapshot.observed.found {
        if let Spec::NatGateway(gateway) = &mut found.spec {
            gateway.subnet = Reference::Id(String::new());
        }
    }

    let obstacles = preflight(&fixture);
    assert!(!obstacles.is_empty());
    assert!(obstacles.iter().all(|one| !one.is_blocked && one.what.contains("regional NAT")), "{obstacles:?}");
}
