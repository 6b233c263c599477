//! Extracts from a plan the requirements that the preflight can check.
//!
//! Existing resources are not checked again. This module is pure.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::Ipv4Net;

use crate::plan::{Plan, StepAction};
use crate::resource::{DesiredResource, Kind, Reference, ResourceKey, Spec};

/// The location of a planned resource.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PlannedLocation {
    /// An availability zone, by name.
    Zone(String),
    /// An existing subnet, by id.
    Subnet(String),
}

/// The quota, zones, images and certificates that a plan requires.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct PlanRequirements {
    /// Number of resources to create, by kind.
    pub(super) created: BTreeMap<Kind, usize>,
    /// Locations of the new NAT gateways.
    pub(super) gateways: Vec<PlannedLocation>,
    /// Zones that get a new subnet or volume.
    pub(super) zones: BTreeSet<String>,
    /// CIDR blocks of the new VPCs.
    pub(super) networks: BTreeSet<Ipv4Net>,
    /// Types and locations of the new instances.
    pub(super) instances: BTreeSet<(String, PlannedLocation)>,
    /// Number of new instances, by type.
    pub(super) created_instances: BTreeMap<String, usize>,
    /// Number of the new instances that replace none, by type.
    pub(super) added_instances: BTreeMap<String, usize>,
    /// Number of running instances to delete, by type.
    pub(super) deleted_instances: BTreeMap<String, usize>,
    /// The machine images to launch, by AMI id or public SSM parameter.
    pub(super) images: BTreeSet<String>,
    /// ARNs of the certificates that the user supplied.
    pub(super) certificates: BTreeSet<String>,
}

impl PlanRequirements {
    pub(super) fn of(plan: &Plan) -> Self {
        let mut needs = Self::default();
        for step in &plan.steps {
            match &step.action {
                StepAction::Create { resource } => needs.add_creation(plan, resource),
                StepAction::Update { resource, .. } => needs.add_certificate_if_listener(&resource.spec),
                StepAction::Delete { found } => {
                    // Deleting an instance frees vCPU quota only if the instance is running.
                    if let Spec::Instance(instance) = &found.spec
                        && instance.running
                    {
                        *needs.deleted_instances.entry(instance.instance_type.clone()).or_default() += 1;
                    }
                }
                StepAction::Await { .. } => {}
            }
        }
        needs
    }

    /// Returns the number of resources of `kind` to create.
    pub(super) fn count(&self, kind: Kind) -> usize {
        self.created.get(&kind).copied().unwrap_or(0)
    }

    fn add_creation(&mut self, plan: &Plan, resource: &DesiredResource) {
        *self.created.entry(resource.key.kind).or_default() += 1;
        match &resource.spec {
            Spec::Vpc(vpc) => {
                self.networks.insert(vpc.cidr);
            }
            Spec::Subnet(subnet) => {
                self.zones.insert(subnet.zone.clone());
            }
            Spec::Volume(volume) => {
                self.zones.insert(volume.zone.clone());
            }
            Spec::NatGateway(gateway) => self.gateways.extend(subnet_location(plan, &gateway.subnet)),
            Spec::Instance(instance) => {
                if let Some(location) = subnet_location(plan, &instance.subnet) {
                    self.instances.insert((instance.instance_type.clone(), location));
                }
                self.images.insert(instance.image.clone());
                *self.created_instances.entry(instance.instance_type.clone()).or_default() += 1;
                if !plan.replaced().contains(&resource.key) {
                    *self.added_instances.entry(instance.instance_type.clone()).or_default() += 1;
                }
            }
            other => self.add_certificate_if_listener(other),
        }
    }

    fn add_certificate_if_listener(&mut self, spec: &Spec) {
        if let Spec::Listener(listener) = spec
            && let Reference::Id(arn) = &listener.certificate
        {
            self.certificates.insert(arn.clone());
        }
    }
}

/// Returns a subnet's zone if the plan contains it, otherwise its id, or `None` if neither is known.
fn subnet_location(plan: &Plan, subnet: &Reference) -> Option<PlannedLocation> {
    let key = match subnet {
        Reference::Id(id) => return Some(PlannedLocation::Subnet(id.clone())),
        Reference::Key(key) => key,
    };
    if let Some(zone) = planned_subnet_zone(plan, key) {
        return Some(PlannedLocation::Zone(zone));
    }
    let (_, id) = plan.ids.iter().find(|(known, _)| known == key)?;
    Some(PlannedLocation::Subnet(id.clone()))
}

fn planned_subnet_zone(plan: &Plan, key: &ResourceKey) -> Option<String> {
    for step in &plan.steps {
        let resource = match &step.action {
            StepAction::Create { resource }
            | StepAction::Update { resource, .. }
            | StepAction::Await { resource, .. } => resource,
            StepAction::Delete { .. } => continue,
        };
        if resource.key == *key
            && let Spec::Subnet(subnet) = &resource.spec
        {
            return Some(subnet.zone.clone());
        }
    }
    None
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::plan::{FORMAT, PlanStep, Risk};
    use crate::resource::{ElasticIp, Listener, NatGateway, Subnet, Tags, Vpc};

    pub(in super::super) fn plan(specs: &[(&str, Spec)]) -> Plan {
        let step = |(role, spec): &(&str, Spec)| {
            let key = ResourceKey::new(spec.kind(), *role);
            let name = format!("kvstore-dev-{role}");
            let resource = DesiredResource {
                key: key.clone(),
                name: name.clone(),
                tags: Tags::new(),
                spec: spec.clone(),
                needs: vec![],
            };
            let action = StepAction::Create { resource };
            PlanStep { key, name, action, because: String::new(), risk: Risk::Safe, after: BTreeSet::new() }
        };
        Plan {
            format: FORMAT,
            cluster: "kvstore-dev".to_owned(),
            basis: String::new(),
            steps: specs.iter().map(step).collect(),
            ids: vec![(ResourceKey::new(Kind::Subnet, "public-us-east-1b"), "subnet-b".to_owned())],
            blockers: vec![],
            notes: vec![],
        }
    }

    fn gateway(role: &str) -> Spec {
        let key = |kind, role: String| Reference::Key(ResourceKey::new(kind, role));
        Spec::NatGateway(NatGateway {
            subnet: key(Kind::Subnet, format!("public-{role}")),
            address: key(Kind::ElasticIp, role.to_owned()),
        })
    }

    #[test]
    fn collects_requirements_of_new_resources() {
        let vpc = Reference::Key(ResourceKey::new(Kind::Vpc, "main"));
        let subnet = Subnet {
            vpc: vpc.clone(),
            cidr: "10.0.96.0/19".parse().unwrap(),
            zone: "us-east-1a".to_owned(),
            public_addresses: false,
            public_access_block: None,
        };
        let listener = Listener {
            load_balancer: vpc,
            port: 8080,
            protocol: "HTTPS".to_owned(),
            tls_policy: String::new(),
            certificate: Reference::Id("arn:aws:acm:us-east-1:1:certificate/x".to_owned()),
            default_status: None,
            forwards_by_default: false,
        };
        let cidr = "10.0.0.0/16".parse().unwrap();
        let needs = PlanRequirements::of(&plan(&[
            ("main", Spec::Vpc(Vpc { cidr, dns_support: true, dns_hostnames: true, other_blocks: [].into() })),
            ("public-us-east-1a", Spec::Subnet(subnet)),
            ("us-east-1a", Spec::ElasticIp(ElasticIp {})),
            ("us-east-1b", Spec::ElasticIp(ElasticIp {})),
            ("us-east-1a", gateway("us-east-1a")),
            ("us-east-1b", gateway("us-east-1b")),
            ("us-east-1c", gateway("us-east-1c")),
            ("main/8080", Spec::Listener(listener)),
        ]));
        assert_eq!(needs.count(Kind::ElasticIp), 2);
        assert_eq!(needs.count(Kind::Instance), 0);
        // The third gateway's subnet is neither planned nor existing, so its location is unknown.
        assert_eq!(
            needs.gateways,
            [PlannedLocation::Zone("us-east-1a".to_owned()), PlannedLocation::Subnet("subnet-b".to_owned())]
        );
        assert_eq!(needs.zones, BTreeSet::from(["us-east-1a".to_owned()]));
        assert_eq!(needs.networks, BTreeSet::from([cidr]));
        assert_eq!(needs.certificates.len(), 1);
        assert_eq!(PlanRequirements::of(&plan(&[])), PlanRequirements::default());
    }
}
