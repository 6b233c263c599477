//! Chooses subnets and node addresses in an existing VPC, from a description of it.
//!
//! Existing nodes keep their addresses. New nodes get the lowest free addresses from the subnet's twelfth on, as in the
//! reference network. Everything here is pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::existing_vpc::is_assignable;
use super::{AwsZoneSpec, ExistingResources, ExistingZone, FIRST_NODE_ADDRESS, Network, NetworkSpec};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

/// Free addresses that AWS demands in each subnet of a new load balancer.
const MIN_FREE_BALANCER_ADDRESSES: u32 = 8;

/// An existing VPC, as far as this account can see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VpcLayout {
    pub id: String,
    /// The VPC's primary CIDR block.
    pub cidr: Ipv4Net,
    /// Whether another account owns the VPC. The network interfaces of other accounts are then invisible.
    pub is_shared: bool,
    /// The subnets that have IPv4 addresses.
    pub subnets: Vec<SubnetLayout>,
    /// Addresses in use by anything but the cluster's instances, each with its network interface.
    pub taken: BTreeMap<Ipv4Addr, String>,
    /// The addresses that the cluster's nodes already have, by node name.
    pub nodes: BTreeMap<String, Ipv4Addr>,
    /// Ids of the subnets that the cluster's load balancer is already in.
    pub balancer_subnets: BTreeSet<String>,
}

/// A subnet of a [`VpcLayout`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubnetLayout {
    pub id: String,
    pub zone: String,
    pub cidr: Ipv4Net,
    /// Number of free IP addresses in the subnet.
    pub free: u32,
    /// Whether the subnet routes to an internet gateway.
    pub is_public: bool,
    /// Whether the subnet's route table is visible and has no default route.
    pub is_isolated: bool,
}

impl ExistingResources {
    /// Carries CIDR blocks and node addresses over from `known`, the cluster as it was last applied, if the VPC is the
    /// same. The blocks of an existing VPC were read from AWS, so they overwrite those in `draft`.
    pub fn keep_addresses(&mut self, draft: &mut NetworkSpec, known: &Network) {
        if self.vpc_id != known.existing.vpc_id {
            return;
        }
        // In a VPC that kvctl creates, the nodes' addresses follow from the blocks, so only those need keeping.
        if self.vpc_id.is_none() {
            draft.keep_addresses(known.draft());
            return;
        }

        draft.vpc_cidr.clone_from(&known.draft.vpc_cidr);
        for zone in &mut draft.zones {
            self.keep_zone_addresses(zone, known);
        }
    }

    /// Copies from `applied` the block of each subnet that `zone` still uses, and the node addresses that cluster.yaml
    /// omits. A new zone has nothing to copy.
    fn keep_zone_addresses(&mut self, zone: &mut AwsZoneSpec, applied: &Network) {
        let Some(applied_blocks) = applied.draft.zones.iter().find(|old| old.name == zone.name) else { return };
        let Some(applied_subnets) = applied.existing.zones.get(&zone.name) else { return };
        let Some(wanted_subnets) = self.zones.get_mut(&zone.name) else { return };

        if wanted_subnets.private_subnet == applied_subnets.private_subnet {
            zone.private_cidr.clone_from(&applied_blocks.private_cidr);
            fill_omitted_addresses(&mut wanted_subnets.addresses, &applied_subnets.addresses, zone.nodes);
        }
        if wanted_subnets.public_subnet == applied_subnets.public_subnet {
            zone.public_cidr.clone_from(&applied_blocks.public_cidr);
        }
    }

    /// Adds the zones and nodes that only `before` has, because they stay until their data has moved.
    #[must_use]
    pub fn with_leaving(mut self, before: &Self) -> Self {
        if self.vpc_id != before.vpc_id {
            return self;
        }
        for (name, previous) in &before.zones {
            let current = self.zones.entry(name.clone()).or_insert_with(|| previous.clone());
            // Addresses are in node order, and a zone that shrinks loses its last nodes.
            let staying_count = current.addresses.len();
            if current.private_subnet == previous.private_subnet {
                current.addresses.extend(previous.addresses.iter().skip(staying_count).cloned());
            }
        }
        self
    }
}

/// Extends the addresses `listed` in cluster.yaml with the `applied` ones, up to `node_count`. Both are in node order.
fn fill_omitted_addresses(listed: &mut Vec<String>, applied: &[String], node_count: u8) {
    let omitted = applied.iter().take(node_count.into()).skip(listed.len());
    listed.extend(omitted.cloned());
}

impl VpcLayout {
    /// The network with this VPC's blocks and an address for every node.
    ///
    /// # Errors
    /// A subnet is in another VPC or zone or is full, or a node's address is in use.
    pub fn place(&self, network: &Network) -> Result<Network, Vec<ValidationError>> {
        let mut draft = network.draft.clone();
        let mut existing = network.existing.clone();
        draft.vpc_cidr = self.cidr.to_string();
        let mut errors = Vec::new();
        for (index, zone) in draft.zones.iter_mut().enumerate() {
            let known = existing.zones.entry(zone.name.clone()).or_default();
            if let Err((reason, fix)) = self.place_zone(network, zone, known) {
                errors.push(validation_error(format!("zones[{index}]"), reason, fix));
            }
        }
        if errors.is_empty() { Network::parse_with(draft, existing) } else { Err(errors) }
    }

    /// Fills in the zone's CIDR blocks and its nodes' missing addresses, and checks that enough addresses remain for
    /// the load balancer. The error is a reason and a suggested fix.
    fn place_zone(
        &self,
        network: &Network,
        zone: &mut AwsZoneSpec,
        existing: &mut ExistingZone,
    ) -> Result<(), (String, &'static str)> {
        let subnet = |id: &str| self.subnet_in_zone(id, &zone.name);
        let private = subnet(existing.private_subnet.as_deref().unwrap_or_default())?;
        let public = existing.public_subnet.as_deref().map(subnet).transpose()?;
        zone.private_cidr = Some(private.cidr.to_string());
        zone.public_cidr = public.map(|public| public.cidr.to_string());

        let free_private = self.assign_node_addresses(network, zone, private, existing)?;

        // In the nodes' subnet, the load balancer has only the addresses that the new nodes leave.
        let (id, free) = match public {
            Some(public) if public.id != private.id => (&public.id, public.free),
            _ => (&private.id, free_private),
        };
        let balancer_will_join = network.has_load_balancer() && !self.balancer_subnets.contains(id);
        if balancer_will_join && free < MIN_FREE_BALANCER_ADDRESSES {
            let reason = format!(
                "{id} leaves {free} free addresses for the load balancer, which needs {MIN_FREE_BALANCER_ADDRESSES}"
            );
            return Err((reason, "name a larger subnet as public_subnet"));
        }
        Ok(())
    }

    /// Finds the subnet `id`, which must be in `zone`. The error is a reason and a suggested fix.
    fn subnet_in_zone(&self, id: &str, zone: &str) -> Result<&SubnetLayout, (String, &'static str)> {
        match self.subnets.iter().find(|subnet| subnet.id == id) {
            None => Err((
                format!("{} has no IPv4 subnet {id} that this account can use", self.id),
                "check the ID, and that the subnet is shared with this account",
            )),
            Some(subnet) if subnet.zone != zone => {
                Err((format!("{id} is in {}, not in {zone}", subnet.zone), "use this account's name for the zone"))
            }
            Some(subnet) => Ok(subnet),
        }
    }

    /// Extends `existing.addresses`, which is in node order, to all nodes of the zone, and checks that nothing else
    /// uses them. Returns how many addresses of the `private` subnet remain free, or a reason and a suggested fix.
    fn assign_node_addresses(
        &self,
        network: &Network,
        zone: &AwsZoneSpec,
        private: &SubnetLayout,
        existing: &mut ExistingZone,
    ) -> Result<u32, (String, &'static str)> {
        let mut free_count = private.free;
        for (index, node) in zone.node_names(network.region()).enumerate() {
            let lacks_address = index == existing.addresses.len();
            if lacks_address {
                // A node that already has an address in this subnet keeps it, and takes none of the free ones.
                let current = self.nodes.get(&node).copied().filter(|address| private.cidr.contains(address));
                let subnet_full = || (format!("{} has no free address for {node}", private.id), "use another subnet");
                let address = match current {
                    Some(address) => address,
                    None if free_count == 0 => return Err(subnet_full()),
                    None => {
                        free_count -= 1;
                        self.free_address(private.cidr, &existing.addresses).ok_or_else(subnet_full)?
                    }
                };
                existing.addresses.push(address.to_string());
            }

            self.check_address_unused(&existing.addresses[index], &node)?;
        }
        Ok(free_count)
    }

    /// Fails with a reason and a suggested fix if anything but the cluster's instances uses the `address` of `node`.
    fn check_address_unused(&self, address: &str, node: &str) -> Result<(), (String, &'static str)> {
        if let Some(holder) = address.parse::<Ipv4Addr>().ok().and_then(|address| self.taken.get(&address)) {
            return Err((
                format!("the address {address} of {node} is in use by {holder}"),
                "free it, or set another one in `addresses`",
            ));
        }
        Ok(())
    }

    /// Returns the lowest address that is neither in use nor `chosen` for another node. The subnet's first addresses
    /// are tried last.
    fn free_address(&self, subnet: Ipv4Net, chosen: &[String]) -> Option<Ipv4Addr> {
        let preferred = subnet.hosts().skip(FIRST_NODE_ADDRESS as usize);
        preferred.chain(subnet.hosts()).find(|address| {
            is_assignable(subnet, *address)
                && !self.taken.contains_key(address)
                && !self.nodes.values().any(|used| used == address)
                && !chosen.contains(&address.to_string())
        })
    }

    /// Returns the subnet with the most free addresses among those that match.
    fn emptiest_subnet(&self, matches: impl Fn(&SubnetLayout) -> bool) -> Option<&SubnetLayout> {
        self.subnets.iter().filter(|subnet| matches(subnet)).max_by_key(|subnet| (subnet.free, &subnet.id))
    }

    /// Returns a first specification for this VPC, with the subnets that have the most free addresses and the settings
    /// that they require. Unless `zones_are_fixed`, zones without a private subnet are replaced by others.
    ///
    /// # Errors
    /// A zone has no private subnet, or the draft is not valid.
    pub fn suggest(&self, mut draft: NetworkSpec, zones_are_fixed: bool) -> Result<Network, Vec<ValidationError>> {
        if !zones_are_fixed {
            self.move_to_usable_zones(&mut draft);
        }

        draft.vpc_cidr = self.cidr.to_string();
        let has_public_balancer =
            draft.zones.len() > 1 && draft.zones.iter().all(|zone| self.emptiest_public_subnet(&zone.name).is_some());
        if draft.zones.len() == 1 {
            // Without a load balancer, clients must be admitted by the nodes themselves.
            draft.client_cidrs = vec![self.cidr.to_string()];
        } else if !has_public_balancer {
            draft.load_balancer = Some("internal".to_owned());
        }
        // An isolated subnet has no default route, so the cluster must work without the internet.
        let mut node_subnets = draft.zones.iter().filter_map(|zone| self.emptiest_private_subnet(&zone.name));
        if node_subnets.any(|subnet| subnet.is_isolated) {
            draft.nat = Some("none".to_owned());
        }

        let existing = self.choose_subnets(&draft, has_public_balancer)?;
        Network::parse_with(draft, existing)
    }

    /// Chooses each zone's private subnet, and also a public one if the cluster has a public load balancer.
    fn choose_subnets(
        &self,
        draft: &NetworkSpec,
        has_public_balancer: bool,
    ) -> Result<ExistingResources, Vec<ValidationError>> {
        let mut existing = ExistingResources { vpc_id: Some(self.id.clone()), ..ExistingResources::default() };
        for zone in &draft.zones {
            let missing = || {
                vec![validation_error(
                    "zones",
                    format!("{} has no private subnet in {}", self.id, zone.name),
                    "choose the zones with --zones",
                )]
            };
            let private = self.emptiest_private_subnet(&zone.name).ok_or_else(missing)?;
            let public = if has_public_balancer { self.emptiest_public_subnet(&zone.name) } else { None };
            let subnet_ids = ExistingZone {
                private_subnet: Some(private.id.clone()),
                public_subnet: public.map(|subnet| subnet.id.clone()),
                addresses: Vec::new(),
            };
            existing.zones.insert(zone.name.clone(), subnet_ids);
        }
        Ok(existing)
    }

    fn emptiest_private_subnet(&self, zone: &str) -> Option<&SubnetLayout> {
        self.emptiest_subnet(|subnet| subnet.zone == zone && !subnet.is_public)
    }

    fn emptiest_public_subnet(&self, zone: &str) -> Option<&SubnetLayout> {
        self.emptiest_subnet(|subnet| subnet.zone == zone && subnet.is_public)
    }

    /// Renames the draft's zones to the first ones that have a private subnet, if there are enough of those.
    fn move_to_usable_zones(&self, draft: &mut NetworkSpec) {
        // A regular zone's name is the region plus one letter. Validation rejects the others, such as Local Zones.
        let mut usable: Vec<&str> = self
            .subnets
            .iter()
            .filter(|subnet| !subnet.is_public && subnet.zone.len() == draft.region.len() + 1)
            .map(|subnet| subnet.zone.as_str())
            .collect();
        usable.sort_unstable();
        usable.dedup();
        if usable.len() >= draft.zones.len() {
            for (zone, name) in draft.zones.iter_mut().zip(usable) {
                name.clone_into(&mut zone.name);
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Three private /24 subnets whose first 20 addresses are in use.
    pub(crate) fn layout() -> VpcLayout {
        let subnet = |(number, letter): (u8, char)| SubnetLayout {
            id: format!("subnet-0000000{letter}"),
            zone: format!("us-east-1{letter}"),
            cidr: Ipv4Net::new_assert([172, 20, number, 0].into(), 24),
            free: 200,
            is_public: false,
            is_isolated: false,
        };
        let subnets: Vec<SubnetLayout> = (0..).zip("abc".chars()).map(subnet).collect();
        let taken = subnets
            .iter()
            .flat_map(|one| one.cidr.hosts().take(20))
            .map(|address| (address, "eni-1".to_owned()))
            .collect();
        VpcLayout {
            id: "vpc-00000001".to_owned(),
            cidr: "172.20.0.0/16".parse().unwrap(),
            is_shared: false,
            subnets,
            taken,
            nodes: BTreeMap::new(),
            balancer_subnets: BTreeSet::new(),
        }
    }

    pub(crate) fn placed() -> Network {
        layout().place(&layout().suggest(NetworkSpec::default(), false).unwrap()).unwrap()
    }

    fn addresses(network: &Network) -> Vec<String> {
        network.nodes().iter().map(|node| node.address.to_string()).collect()
    }

    #[test]
    fn nodes_get_free_addresses_and_keep_them() {
        let file = layout().suggest(NetworkSpec::default(), false).unwrap();
        assert!(!file.is_placed() && file.is_internal() && placed().is_placed());
        assert_eq!(addresses(&placed()), ["172.20.0.21", "172.20.1.21", "172.20.2.21"]);
        let (mut draft, mut existing) = (file.draft.clone(), file.existing.clone());
        draft.zones[0].nodes = 2;
        existing.keep_addresses(&mut draft, &placed());
        let emptied = VpcLayout { taken: BTreeMap::new(), ..layout() };
        let grown = emptied.place(&Network::parse_with(draft, existing).unwrap()).unwrap();
        assert_eq!(addresses(&grown), ["172.20.0.21", "172.20.0.11", "172.20.1.21", "172.20.2.21"]);
        assert_eq!(placed().existing.with_leaving(&grown.existing), grown.existing);
        let running = VpcLayout { nodes: [("b1".to_owned(), [172, 20, 1, 99].into())].into(), ..layout() };
        assert_eq!(addresses(&running.place(&file).unwrap())[1], "172.20.1.99");
    }

    #[test]
    fn reports_unusable_subnet_or_address() {
        let mut vpc = layout();
        vpc.taken.insert([172, 20, 0, 21].into(), "eni-2".to_owned());
        vpc.subnets[1].zone = "us-east-1f".to_owned();
        vpc.subnets.pop();
        let reasons: Vec<String> = vpc.place(&placed()).unwrap_err().into_iter().map(|one| one.reason).collect();
        assert_eq!(
            reasons,
            [
                "the address 172.20.0.21 of a1 is in use by eni-2",
                "subnet-0000000b is in us-east-1f, not in us-east-1b",
                "vpc-00000001 has no IPv4 subnet subnet-0000000c that this account can use"
            ]
        );
    }

    #[test]
    fn a_new_load_balancer_needs_room_beside_the_nodes() {
        let mut vpc = layout();
        vpc.subnets[0].free = 8;
        let file = vpc.suggest(NetworkSpec::default(), false).unwrap();
        let reason = "subnet-0000000a leaves 7 free addresses for the load balancer, which needs 8";
        assert_eq!(vpc.place(&file).unwrap_err()[0].reason, reason);
        vpc.balancer_subnets.insert("subnet-0000000a".to_owned());
        assert_eq!(vpc.place(&file).unwrap(), placed());
    }

    #[test]
    fn a_suggestion_follows_the_routes_and_opens_no_node_to_the_vpc() {
        use crate::network::{ClusterGroup, RulePeer};
        let network = placed();
        let mut inbound = network.rules().iter().filter(|rule| rule.direction == crate::resource::Direction::In);
        assert!(
            inbound.all(|rule| rule.group == ClusterGroup::LoadBalancer || matches!(rule.other, RulePeer::Group(_)))
        );
        let mut vpc = layout();
        vpc.subnets[2].is_isolated = true;
        assert!(vpc.suggest(NetworkSpec::default(), false).unwrap().is_offline() && !network.is_offline());
    }

    #[test]
    fn spec_round_trips_before_and_after_placement() {
        for network in [layout().suggest(NetworkSpec::default(), false).unwrap(), placed()] {
            let specification = crate::spec::Specification::Aws(Box::new(network));
            assert_eq!(crate::spec::parse(&crate::spec::render(&specification)).unwrap(), specification);
        }
    }
}
