//! Decides whether an instance or an interface has a public address.
//!
//! It may ask for one, get one from its subnet, or have an Elastic IP that another resource associates.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::subnets::SUBNETS;
use crate::verify::exposure::inventory::{Addressing, SubnetAddressing};
use crate::verify::terraform::document::TerraformResource;
use crate::verify::terraform::reader::ResourceReader;

/// The types that an Elastic IP or a group attachment can name.
pub(super) const INTERFACE_OWNERS: &[&str] = &["aws_instance", "aws_network_interface"];

/// Reads a boolean attribute that asks for a public address.
fn read_flag(item: Option<&TerraformResource>, name: &str) -> Addressing {
    item.and_then(|item| item.flag(name)).map_or(Addressing::Unknown, Addressing::public_if)
}

/// The public addresses that other resources give to instances and interfaces.
pub(super) struct PublicAddressing<'r, 'a> {
    reader: &'r ResourceReader<'a>,
    subnets: BTreeMap<String, &'a TerraformResource>,
    /// The ids of the instances and interfaces with an Elastic IP.
    with_elastic_ip: BTreeSet<String>,
    /// The Elastic IPs that the plan changes. An instance still shows its own in the plan.
    changed_elastic_ips: BTreeSet<&'a str>,
    /// Whether an Elastic IP may be associated with any instance.
    has_elastic_ip_of_unknown_owner: bool,
}

impl<'r, 'a> PublicAddressing<'r, 'a> {
    /// Indexes the subnets, and finds the instances and interfaces that have an Elastic IP.
    pub(super) fn read(reader: &'r ResourceReader<'a>) -> Self {
        let document = reader.document();
        let subnets = document.data.iter().chain(&document.items).filter(|item| SUBNETS.contains(&item.kind.as_str()));
        let old_elastic_ips = document.superseded.iter().filter(|item| item.kind.starts_with("aws_eip"));
        let mut addressing = Self {
            reader,
            subnets: subnets.map(|item| (reader.id(item), item)).collect(),
            with_elastic_ip: BTreeSet::new(),
            changed_elastic_ips: old_elastic_ips.filter_map(|item| item.text("public_ip")).collect(),
            has_elastic_ip_of_unknown_owner: false,
        };

        for item in &document.items {
            let attributes = match item.kind.as_str() {
                "aws_eip" => ["instance", "network_interface"],
                "aws_eip_association" => ["instance_id", "network_interface_id"],
                _ => continue,
            };
            for name in attributes {
                match reader.ids(item, name, INTERFACE_OWNERS) {
                    Some(ids) => addressing.with_elastic_ip.extend(ids),
                    None => addressing.has_elastic_ip_of_unknown_owner = true,
                }
            }
        }

        addressing
    }

    fn subnet(&self, id: Option<&str>) -> Option<&'a TerraformResource> {
        self.subnets.get(id?).copied()
    }

    /// Whether a subnet gives new instances a public IPv4 address.
    pub(super) fn subnet_ipv4(&self, subnet: Option<&str>) -> Addressing {
        read_flag(self.subnet(subnet), "map_public_ip_on_launch")
    }

    /// Whether a subnet gives new interfaces an IPv6 address.
    pub(super) fn subnet_ipv6(&self, subnet: Option<&str>) -> Addressing {
        read_flag(self.subnet(subnet), "assign_ipv6_address_on_creation")
    }

    pub(super) fn of_subnets(&self) -> BTreeMap<String, SubnetAddressing> {
        let addressing = |id| SubnetAddressing { ipv4: self.subnet_ipv4(Some(id)), ipv6: self.subnet_ipv6(Some(id)) };
        self.subnets.keys().map(|id| (id.clone(), addressing(id))).collect()
    }

    /// Adds Elastic IPs to what is known about the resource's own address.
    pub(super) fn with_elastic_ips(&self, item: &TerraformResource, own: Addressing) -> Addressing {
        let by_interface =
            item.text("primary_network_interface_id").is_some_and(|id| self.with_elastic_ip.contains(id));
        if by_interface || self.with_elastic_ip.contains(&self.reader.id(item)) {
            Addressing::Public
        } else if self.has_elastic_ip_of_unknown_owner && own == Addressing::Private {
            // The Elastic IP whose owner is not known may be this resource's.
            Addressing::Unknown
        } else {
            own
        }
    }

    /// Whether an instance has a public IPv4 address. If it shows none yet, the first known answer counts: its own
    /// request, that of its launch `template`, its subnet's default, or the request of the instance that it replaces.
    pub(super) fn instance_ipv4(
        &self,
        item: &'a TerraformResource,
        subnet: Option<&str>,
        template: Addressing,
    ) -> Addressing {
        const REQUEST: &str = "associate_public_ip_address";
        let own = match item.text("public_ip") {
            // The plan still shows an Elastic IP that it changes, so that address proves nothing.
            Some(address) if self.changed_elastic_ips.contains(address) => self.subnet_ipv4(subnet),
            Some(_) => Addressing::Public,
            None if self.reader.is_unknown_and_set(item, REQUEST) => Addressing::Unknown,
            None => read_flag(Some(item), REQUEST)
                .or(template)
                .or(self.subnet_ipv4(subnet))
                .or(read_flag(self.predecessor(item, subnet), REQUEST)),
        };
        self.with_elastic_ips(item, own)
    }

    /// Whether a resource has a public IPv6 address. The first known answer counts: its own attributes, its subnet's
    /// default, or the addresses of the instance that it replaces.
    pub(super) fn ipv6(&self, item: &TerraformResource, subnet: Option<&str>) -> Addressing {
        if item.values.get("ipv6_address_count").and_then(Value::as_u64).is_some_and(|count| count > 0) {
            return Addressing::Public;
        }

        let from_address_list = |item: &TerraformResource| match item.values.get("ipv6_addresses") {
            Some(Value::Array(addresses)) => Addressing::public_if(!addresses.is_empty()),
            _ => Addressing::Unknown,
        };
        let inherited = self.predecessor(item, subnet).map_or(Addressing::Unknown, from_address_list);
        from_address_list(item).or(self.subnet_ipv6(subnet)).or(inherited)
    }

    /// The instance that this one replaces in the same subnet. It shows what a subnet outside the document assigns.
    fn predecessor(&self, item: &TerraformResource, subnet: Option<&str>) -> Option<&'a TerraformResource> {
        let previous = self.reader.document().previous(item);
        previous.filter(|previous| subnet.is_some() && previous.text("subnet_id") == subnet)
    }
}
