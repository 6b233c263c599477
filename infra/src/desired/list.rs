//! Collects the desired resources and gives them uniform names, tags and keys.
//!
//! The sibling modules add the resources, and the planner orders them.

use std::collections::BTreeSet;

use crate::network::{AwsZone, Network};
use crate::resource::{
    Bucket, CLUSTER_TAG, DesiredResource, Kind, MANAGED_BY, ROLE_TAG, Reference, ResourceKey, Spec, Tags,
};

use super::DesiredInputs;

pub(super) struct ResourceList<'a> {
    pub(super) network: &'a Network,
    pub(super) inputs: &'a DesiredInputs,
    resources: Vec<DesiredResource>,
}

impl<'a> ResourceList<'a> {
    pub(super) const fn new(network: &'a Network, inputs: &'a DesiredInputs) -> Self {
        Self { network, inputs, resources: Vec::new() }
    }

    /// Returns the resources, without dependencies on gateways, routes and ACLs that this network lacks.
    pub(super) fn resources(mut self) -> Vec<DesiredResource> {
        let is_existing_vpc = self.network.vpc_id().is_some();
        let lacks_nat_gateways = self.network.is_offline();
        if is_existing_vpc || lacks_nat_gateways {
            let keys: BTreeSet<ResourceKey> = self.resources.iter().map(|resource| resource.key.clone()).collect();
            for resource in &mut self.resources {
                resource.needs.retain(|need| keys.contains(need));
            }
        }
        self.resources
    }

    /// Makes all that is billed by the hour wait for the nodes' role and the backup bucket, which an account may refuse.
    pub(super) fn create_prerequisites_first(&mut self) {
        let mut prerequisites = vec![iam_role_key("nodes"), ResourceKey::new(Kind::Bucket, Bucket::BACKUPS_ROLE)];
        prerequisites.retain(|key| self.resources.iter().any(|resource| resource.key == *key));

        // A NAT gateway follows its Elastic IP.
        let billed = [Kind::ElasticIp, Kind::InterfaceEndpoint, Kind::LoadBalancer, Kind::Volume, Kind::Instance];
        for resource in self.resources.iter_mut().filter(|resource| billed.contains(&resource.key.kind)) {
            resource.needs.extend_from_slice(&prerequisites);
        }
    }

    /// Returns a reference to the VPC, whether the cluster creates it or uses an existing one.
    pub(super) fn vpc(&self) -> Reference {
        self.network.vpc_id().map_or_else(|| vpc_key().into(), |id| Reference::Id(id.to_owned()))
    }

    pub(super) fn node_subnet(&self, zone: &AwsZone) -> Reference {
        match self.network.subnet_ids(zone) {
            Some((private, _)) => Reference::Id(private.to_owned()),
            None => private_subnet_key(zone).into(),
        }
    }

    pub(super) fn balancer_subnet(&self, zone: &AwsZone) -> Reference {
        match self.network.subnet_ids(zone) {
            Some((_, public)) => Reference::Id(public.to_owned()),
            None => public_subnet_key(zone).into(),
        }
    }

    /// Adds a resource that is identified by tag or name. `name` is the full name.
    pub(super) fn add(&mut self, role: &str, name: String, spec: Spec, needs: Vec<ResourceKey>) -> ResourceKey {
        let key = ResourceKey::new(spec.kind(), role);
        let tags = if key.kind.takes_tags() { self.tags(role, &name) } else { Tags::new() };
        self.resources.push(DesiredResource { key: key.clone(), name, tags, spec, needs });
        key
    }

    pub(super) fn push(&mut self, resource: DesiredResource) {
        self.resources.push(resource);
    }

    /// Returns the specifications of the resources added so far.
    pub(super) fn specs(&self) -> impl Iterator<Item = &Spec> {
        self.resources.iter().map(|resource| &resource.spec)
    }

    /// Adds a resource that is identified by its content, and derives its role and name from that.
    pub(super) fn add_by_content(&mut self, spec: Spec, needs: Vec<ResourceKey>) -> ResourceKey {
        let role = spec.derived_role().expect("invariant: desired references are keys");
        let name = self.network.name(&format!("{}-{}", name_prefix(spec.kind()), role.replace('/', "-")));
        self.add(&role, name, spec, needs)
    }

    /// Sets an additional tag on a resource that was already added.
    pub(super) fn tag(&mut self, key: &ResourceKey, tag: &str, value: &str) {
        for resource in self.resources.iter_mut().filter(|resource| resource.key == *key) {
            resource.tags.insert(tag.to_owned(), value.to_owned());
        }
    }

    /// Returns the user's tags together with the built-in ones.
    fn tags(&self, role: &str, name: &str) -> Tags {
        let draft = self.network.draft();
        let built_in = [
            (MANAGED_BY, "kvctl"),
            ("Region", &draft.region),
            ("Name", name),
            (CLUSTER_TAG, self.network.cluster()),
            (ROLE_TAG, role),
        ];
        let built_in = built_in.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
        draft.descriptive_tags().into_iter().chain(built_in).collect()
    }

    /// Returns the keys of the resources of `kind` added so far.
    pub(super) fn keys(&self, kind: Kind) -> Vec<ResourceKey> {
        self.resources.iter().map(|resource| &resource.key).filter(|key| key.kind == kind).cloned().collect()
    }

    /// Returns the keys of the resources of `kind` added so far whose parent is `parent`.
    pub(super) fn children(&self, kind: Kind, parent: &ResourceKey) -> Vec<ResourceKey> {
        let is_child = |resource: &&DesiredResource| {
            resource.key.kind == kind && resource.spec.parent().and_then(|parent| parent.key()) == Some(parent)
        };
        self.resources.iter().filter(is_child).map(|resource| resource.key.clone()).collect()
    }
}

/// Returns the name prefix for a kind that is identified by content.
const fn name_prefix(kind: Kind) -> &'static str {
    match kind {
        Kind::Route => "route",
        Kind::RouteTableAssociation => "rtbassoc",
        Kind::SecurityGroupRule => "sgr",
        Kind::NetworkAclEntry => "acle",
        Kind::NetworkAclAssociation => "aclassoc",
        Kind::Listener => "listener",
        Kind::ListenerRule => "rule",
        Kind::Object => "object",
        Kind::VolumeAttachment => "attachment",
        Kind::TargetRegistration => "target",
        _ => "resource",
    }
}

pub(super) fn vpc_key() -> ResourceKey {
    ResourceKey::new(Kind::Vpc, "main")
}

pub(super) fn internet_gateway_key() -> ResourceKey {
    ResourceKey::new(Kind::InternetGateway, "main")
}

pub(super) fn private_subnet_key(zone: &AwsZone) -> ResourceKey {
    ResourceKey::new(Kind::Subnet, zone.private_role())
}

pub(super) fn public_subnet_key(zone: &AwsZone) -> ResourceKey {
    ResourceKey::new(Kind::Subnet, zone.public_role())
}

pub(super) fn iam_role_key(name: &str) -> ResourceKey {
    ResourceKey::new(Kind::Role, name)
}

pub(super) fn bucket_key() -> ResourceKey {
    ResourceKey::new(Kind::Bucket, "artifacts")
}

pub(super) fn target_group_key() -> ResourceKey {
    ResourceKey::new(Kind::TargetGroup, "nodes")
}
