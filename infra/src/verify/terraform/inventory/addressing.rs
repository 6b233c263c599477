//! Decides whether an instance or an interface has a public address.
//!
//! It may ask for one, get one from its subnet, or have an Elastic IP that another resource associates. `None` means
//! that the document does not say.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::subnets::SUBNETS;
use crate::verify::terraform::document::TerraformResource;
use crate::verify::terraform::reader::ResourceReader;

/// The types that an Elastic IP or a group attachment can name.
pub(super) const INTERFACE_OWNERS: &[&str] = &["aws_instance", "aws_network_interface"];

/// The public addresses that other resources give to instances and interfaces.
pub(super) struct PublicAddressing<'r, 'a> {
    reader: &'r ResourceReader<'a>,
    subnets: BTreeMap<String, &'a TerraformResource>,
    /// The ids of the instances and interfaces with an Elastic IP.
    with_elastic_ip: BTreeSet<String>,
    /// The Elastic IPs that the plan changes. An instance still shows its own in the plan.
    changed_elastic_ips: BTreeSet<&'a str>,
    /// Whether an Elastic IP may be associated with any instance.
    has_stray_elastic_ip: bool,
}

impl<'r, 'a> PublicAddressing<'r, 'a> {
    pub(super) fn read(reader: &'r ResourceReader<'a>) -> Self {
        let document = reader.document();
        let subnets = document.data.iter().chain(&document.items).filter(|item| SUBNETS.contains(&item.kind.as_str()));
        let changed = document.superseded.iter().filter(|item| item.kind.starts_with("aws_eip"));
        let mut found = Self {
            reader,
            subnets: subnets.map(|item| (reader.id(item), item)).collect(),
            with_elastic_ip: BTreeSet::new(),
            changed_elastic_ips: changed.filter_map(|item| item.text("public_ip")).collect(),
            has_stray_elastic_ip: false,
        };

        for item in &document.items {
            let attributes = match item.kind.as_str() {
                "aws_eip" => ["instance", "network_interface"],
                "aws_eip_association" => ["instance_id", "network_interface_id"],
                _ => continue,
            };
            for name in attributes {
                match reader.ids(item, name, INTERFACE_OWNERS) {
                    Some(ids) => found.with_elastic_ip.extend(ids),
                    None => found.has_stray_elastic_ip = true,
                }
            }
        }

        found
    }

    /// Whether a subnet gives new instances a public IPv4 address.
    pub(super) fn subnet_assigns_ipv4(&self, subnet: Option<&str>) -> Option<bool> {
        self.subnets.get(subnet?)?.flag("map_public_ip_on_launch")
    }

    /// Whether a subnet gives new interfaces an IPv6 address.
    pub(super) fn subnet_assigns_ipv6(&self, subnet: Option<&str>) -> Option<bool> {
        self.subnets.get(subnet?)?.flag("assign_ipv6_address_on_creation")
    }

    /// Adds Elastic IPs to what is known about the resource's own address.
    pub(super) fn with_elastic_ips(&self, item: &TerraformResource, own: Option<bool>) -> Option<bool> {
        let by_interface =
            item.text("primary_network_interface_id").is_some_and(|id| self.with_elastic_ip.contains(id));
        if by_interface || self.with_elastic_ip.contains(&self.reader.id(item)) {
            Some(true)
        } else if self.has_stray_elastic_ip && own == Some(false) {
            None
        } else {
            own
        }
    }

    /// `template` is what the instance's launch template asks for.
    pub(super) fn instance_ipv4(
        &self,
        item: &'a TerraformResource,
        subnet: Option<&str>,
        template: Option<bool>,
    ) -> Option<bool> {
        const REQUEST: &str = "associate_public_ip_address";
        let own = match item.text("public_ip") {
            Some(address) if self.changed_elastic_ips.contains(address) => self.subnet_assigns_ipv4(subnet),
            Some(_) => Some(true),
            None if self.reader.is_unknown_and_set(item, REQUEST) => None,
            None => item
                .flag(REQUEST)
                .or(template)
                .or_else(|| self.subnet_assigns_ipv4(subnet))
                .or_else(|| self.predecessor(item, subnet)?.flag(REQUEST)),
        };
        self.with_elastic_ips(item, own)
    }

    pub(super) fn ipv6(&self, item: &TerraformResource, subnet: Option<&str>) -> Option<bool> {
        let listed = |item: &TerraformResource| Some(!item.values.get("ipv6_addresses")?.as_array()?.is_empty());
        if item.values.get("ipv6_address_count").and_then(Value::as_u64).is_some_and(|count| count > 0) {
            return Some(true);
        }
        listed(item).or_else(|| self.subnet_assigns_ipv6(subnet)).or_else(|| listed(self.predecessor(item, subnet)?))
    }

    /// The instance that this one replaces in the same subnet. It shows what a subnet outside the document assigns.
    fn predecessor(&self, item: &TerraformResource, subnet: Option<&str>) -> Option<&'a TerraformResource> {
        let previous = self.reader.document().previous(item);
        previous.filter(|previous| subnet.is_some() && previous.text("subnet_id") == subnet)
    }
}
