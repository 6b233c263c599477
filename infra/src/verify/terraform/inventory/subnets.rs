//! Finds the route table and the network ACL of each subnet, as far as the document settles them.
//!
//! Both are lists of rows, written inline or as separate resources, and a subnet without an association uses its VPC's
//! default one. An unknown row affects only its own list. A default ACL that the document does not describe is taken to
//! allow everything, as AWS creates it; that assumption can only report more exposure.

use std::collections::{BTreeMap, BTreeSet};

use packets::all_addresses;
use serde_json::Value;

use crate::resource::{Direction, PortRange, Reference, RouteTarget};
use crate::verify::exposure::inventory::InventorySubnet;
use crate::verify::snapshot::SnapshotAclEntry;
use crate::verify::terraform::document::{TerraformJson, TerraformResource};
use crate::verify::terraform::filters::{normalize_protocol, read_number};
use crate::verify::terraform::reader::ResourceReader;
use crate::verify::terraform::routing::{DESTINATION_ATTRIBUTES, OTHER_TARGET_ATTRIBUTES};

pub(super) const SUBNETS: &[&str] = &["aws_subnet", "aws_default_subnet"];
const VPCS: &[&str] = &["aws_vpc", "aws_default_vpc"];
const ALL_PROTOCOLS: &str = "-1";
/// The key of the rows that are not known, and the id of a list that is not known.
const UNKNOWN: &str = "(unknown)";

/// The rows of a list by destination or rule number; `None` for those that are not known.
type Rows<Row> = BTreeMap<String, Option<Row>>;

/// How Terraform describes route tables, or network ACLs.
struct ListSchema<Row> {
    /// The type of a list, that of a VPC's default list, and the VPC's, through which the default list is referenced.
    types: [&'static str; 3],
    /// The attribute with the id of the default list, in a VPC and in the resource of that list.
    default_id: &'static str,
    inline_block: &'static str,
    row_type: &'static str,
    association_type: &'static str,
    /// The attribute by which rows and associations name their list.
    list_id: &'static str,
    read_row: fn(&Value, &TerraformJson) -> Option<(String, Row)>,
}

const ROUTE_TABLES: ListSchema<RouteTarget> = ListSchema {
    types: ["aws_route_table", "aws_default_route_table", "aws_vpc"],
    default_id: "default_route_table_id",
    inline_block: "route",
    row_type: "aws_route",
    association_type: "aws_route_table_association",
    list_id: "route_table_id",
    read_row: read_route,
};

const NETWORK_ACLS: ListSchema<SnapshotAclEntry> = ListSchema {
    types: ["aws_network_acl", "aws_default_network_acl", "aws_vpc"],
    default_id: "default_network_acl_id",
    inline_block: "ingress",
    row_type: "aws_network_acl_rule",
    association_type: "aws_network_acl_association",
    list_id: "network_acl_id",
    read_row: read_acl_entry,
};

/// The assumption about a route table or ACL that is not a resource of the document.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfUndescribed {
    Unknown,
    /// It is a VPC's default list as AWS creates it: a table without routes, or an ACL that allows everything.
    AwsDefault,
}

/// All route tables, or all network ACLs. The default list of a VPC that does not exist yet has the VPC's id.
struct SubnetLists<'r, 'a, Row> {
    reader: &'r ResourceReader<'a>,
    schema: ListSchema<Row>,
    rows: BTreeMap<String, Rows<Row>>,
    /// The lists that are resources of the document.
    described: BTreeSet<String>,
    /// The ids of default lists, by the id of the resource that adopts them.
    adopted: BTreeMap<String, String>,
    by_subnet: BTreeMap<String, String>,
    has_stray_association: bool,
}

/// The subnets that the document manages or looks up, by id.
pub(super) fn read(reader: &ResourceReader<'_>) -> BTreeMap<String, InventorySubnet> {
    let document = reader.document();
    let tables = SubnetLists::read(reader, ROUTE_TABLES);
    let acls = SubnetLists::read(reader, NETWORK_ACLS);

    let mut vpcs = BTreeMap::new();
    for vpc in document.data.iter().chain(&document.items).filter(|item| VPCS.contains(&item.kind.as_str())) {
        vpcs.insert(reader.id(vpc), vpc);
    }
    let mut main_tables = BTreeMap::new();
    for link in of_type(&document.items, "aws_main_route_table_association") {
        main_tables.extend(reader.single_id(link, "vpc_id", VPCS).map(|vpc| (vpc, tables.named_by(link))));
    }

    let mut subnets = associated_subnets(&tables, &acls);
    for item in document.data.iter().chain(&document.items).filter(|item| SUBNETS.contains(&item.kind.as_str())) {
        let id = reader.id(item);
        let subnet = subnets.entry(id.clone()).or_default();
        // A sensitive block is left out, because a finding's example packet would show an address in it.
        if !item.is_sensitive(&["cidr_block"]) {
            subnet.block = item.text("cidr_block").and_then(|block| block.parse().ok());
        }
        // A looked-up subnet may have associations in another configuration, so the defaults cannot be assumed.
        if item.is_data() {
            continue;
        }

        // While a VPC's default table and ACL have no known ids, they are stored under the VPC's id.
        let vpc_id = reader.single_id(item, "vpc_id", VPCS).unwrap_or_else(|| UNKNOWN.to_owned());
        let vpc = vpcs.get(&vpc_id).copied();
        if tables.uses_default(&id) {
            subnet.routes = Some(main_table_routes(&tables, &main_tables, &vpc_id, vpc));
        }
        if acls.uses_default(&id) {
            let default_acl = vpc.and_then(|vpc| vpc.text(acls.schema.default_id)).unwrap_or(&vpc_id);
            subnet.acl = acls.entries(default_acl, IfUndescribed::AwsDefault);
        }
    }

    subnets
}

/// Returns the label and the routes of a VPC's main table. `main_tables` holds the explicitly associated tables by VPC
/// id, and `vpc` is `None` if the document lacks the VPC.
fn main_table_routes(
    tables: &SubnetLists<'_, '_, RouteTarget>,
    main_tables: &BTreeMap<String, String>,
    vpc_id: &str,
    vpc: Option<&TerraformResource>,
) -> (String, BTreeMap<String, RouteTarget>) {
    // Only the main table of a VPC that the plan creates is known to start empty.
    let is_new = vpc.is_some_and(|vpc| vpc.kind == "aws_vpc" && !vpc.is_data() && vpc.text("id").is_none());
    let table = main_tables.get(vpc_id).map(String::as_str).or_else(|| vpc?.text("main_route_table_id"));
    let fallback = if is_new && table.is_none() { IfUndescribed::AwsDefault } else { IfUndescribed::Unknown };
    tables.routes(table.unwrap_or(vpc_id), fallback)
}

/// Returns the subnets that an association names. A subnet of another configuration is known only in this way.
fn associated_subnets(
    tables: &SubnetLists<'_, '_, RouteTarget>,
    acls: &SubnetLists<'_, '_, SnapshotAclEntry>,
) -> BTreeMap<String, InventorySubnet> {
    let mut subnets = BTreeMap::new();
    for id in tables.by_subnet.keys().chain(acls.by_subnet.keys()) {
        let routes = tables.by_subnet.get(id).map(|table| tables.routes(table, IfUndescribed::Unknown));
        let acl = acls.by_subnet.get(id).and_then(|acl| acls.entries(acl, IfUndescribed::Unknown));
        subnets.insert(id.clone(), InventorySubnet { block: None, routes, acl });
    }
    subnets
}

fn of_type<'a>(items: &'a [TerraformResource], kind: &'static str) -> impl Iterator<Item = &'a TerraformResource> {
    items.iter().filter(move |item| item.kind == kind)
}

impl<'r, 'a, Row> SubnetLists<'r, 'a, Row> {
    /// Reads all route tables or all network ACLs, as `schema` says, with their rows and their subnets.
    fn read(reader: &'r ResourceReader<'a>, schema: ListSchema<Row>) -> Self {
        let mut lists = Self {
            reader,
            schema,
            rows: BTreeMap::new(),
            described: BTreeSet::new(),
            adopted: BTreeMap::new(),
            by_subnet: BTreeMap::new(),
            has_stray_association: false,
        };

        let document = reader.document();
        let [list_type, default_list_type, _] = lists.schema.types;
        let mut items: Vec<&TerraformResource> =
            document.items.iter().filter(|item| item.kind == list_type || item.kind == default_list_type).collect();
        // New and changed lists come last and win: an unchanged ACL still lists a subnet that the plan moves away.
        let is_new_or_changed =
            |item: &TerraformResource| item.text("id").is_none() || document.previous(item).is_some();
        items.sort_by_key(|item| is_new_or_changed(item));
        items.into_iter().for_each(|item| lists.add_list(item));
        lists.add_separate_rows();
        lists.apply_associations();
        lists
    }

    /// Assigns subnets to lists as the separate association resources say.
    fn apply_associations(&mut self) {
        let document = self.reader.document();
        // Drop the associations that the plan deletes or changes, unless another list has taken the subnet over.
        for association in of_type(&document.superseded, self.schema.association_type) {
            let subnet = association.text("subnet_id").unwrap_or_default();
            if self.by_subnet.get(subnet).map(String::as_str) == association.text(self.schema.list_id) {
                self.by_subnet.remove(subnet);
            }
        }
        for association in of_type(&document.items, self.schema.association_type) {
            self.associate(association, "subnet_id", &self.named_by(association));
        }
    }

    /// Records a route table or an ACL with its inline rows, and the subnets that it names.
    fn add_list(&mut self, item: &'a TerraformResource) {
        let [_, default_list_type, _] = self.schema.types;
        let mut id = self.reader.id(item);
        // A default list is stored under the id by which its VPC refers to it.
        if item.kind == default_list_type {
            let default = self.reader.single_id(item, self.schema.default_id, VPCS).unwrap_or_else(|| id.clone());
            self.adopted.insert(id, default.clone());
            id = default;
        } else {
            self.associate(item, "subnet_ids", &id);
        }

        let name = self.schema.inline_block;
        let blocks = item.values.get(name).and_then(Value::as_array).into_iter().flatten();
        let mut rows: Rows<Row> = blocks.map(|block| self.row(block, item.is_sensitive(&[name]))).collect();
        if self.reader.has_unknown_blocks(item, name) {
            rows.insert(UNKNOWN.to_owned(), None);
        }

        // A list repeats the rows that are separate resources, even while the plan deletes them.
        if !self.reader.declares_blocks(item, name) {
            for old in self.inbound_rows(&self.reader.document().superseded) {
                if old.text(self.schema.list_id) == Some(&id) {
                    let (key, _) = self.separate_row(old);
                    rows.remove(&key);
                }
            }
        }

        self.described.insert(id.clone());
        self.rows.insert(id, rows);
    }

    fn add_separate_rows(&mut self) {
        for item in self.inbound_rows(&self.reader.document().items) {
            let (key, row) = self.separate_row(item);
            self.rows.entry(self.named_by(item)).or_default().insert(key, row);
        }
    }

    fn inbound_rows(&self, items: &'a [TerraformResource]) -> Vec<&'a TerraformResource> {
        let is_inbound = |item: &&TerraformResource| item.values.get("egress") != Some(&Value::Bool(true));
        of_type(items, self.schema.row_type).filter(is_inbound).collect()
    }

    fn separate_row(&self, item: &TerraformResource) -> (String, Option<Row>) {
        self.row(&Value::Object(item.values.clone()), item.is_sensitive(&[]))
    }

    /// A sensitive row counts as unknown, because a witness would reveal it.
    fn row(&self, values: &Value, is_sensitive: bool) -> (String, Option<Row>) {
        match (self.schema.read_row)(values, self.reader.document()) {
            Some((key, row)) if !is_sensitive => (key, Some(row)),
            _ => (UNKNOWN.to_owned(), None),
        }
    }

    /// The list to which a row or an association belongs.
    fn named_by(&self, item: &'a TerraformResource) -> String {
        let id = self.reader.single_id(item, self.schema.list_id, &self.schema.types);
        id.map_or_else(|| UNKNOWN.to_owned(), |id| self.adopted.get(&id).cloned().unwrap_or(id))
    }

    fn associate(&mut self, item: &'a TerraformResource, attribute: &str, list: &str) {
        match self.reader.ids(item, attribute, SUBNETS) {
            Some(subnets) => self.by_subnet.extend(subnets.into_iter().map(|subnet| (subnet, list.to_owned()))),
            None => self.has_stray_association = true,
        }
    }

    fn uses_default(&self, subnet: &str) -> bool {
        !self.has_stray_association && !self.by_subnet.contains_key(subnet)
    }

    /// A row whose list is not known may belong to any list.
    fn has_row_of_unknown_list(&self) -> bool {
        self.rows.contains_key(UNKNOWN)
    }
}

impl SubnetLists<'_, '_, RouteTarget> {
    /// Returns a table's label and its routes by destination. If routes may be missing, one with an unknown destination
    /// stands for them, and may match any address.
    fn routes(&self, table: &str, fallback: IfUndescribed) -> (String, BTreeMap<String, RouteTarget>) {
        let unknown = || RouteTarget::Other(UNKNOWN.to_owned());
        let mut routes = BTreeMap::new();
        // The rows under `UNKNOWN` are those whose table is not known, so they need not belong to this one.
        if table != UNKNOWN
            && let Some(rows) = self.rows.get(table)
        {
            for (destination, target) in rows {
                routes.insert(destination.clone(), target.clone().unwrap_or_else(unknown));
            }
        }

        let starts_empty = fallback == IfUndescribed::AwsDefault;
        let is_known = starts_empty || self.described.contains(table);
        if !is_known || self.has_row_of_unknown_list() {
            routes.insert(UNKNOWN.to_owned(), unknown());
        }

        // The main table of a new VPC has no id yet, so `table` is then the VPC's id.
        let label = if starts_empty { format!("the main route table of {table}") } else { table.to_owned() };
        (label, routes)
    }
}

impl SubnetLists<'_, '_, SnapshotAclEntry> {
    /// The ACL's id and its inbound entries, if all of them are known.
    /// `if_undescribed` applies to an ACL that is not a resource of the document.
    fn entries(&self, acl: &str, if_undescribed: IfUndescribed) -> Option<(String, Vec<SnapshotAclEntry>)> {
        let is_described = self.described.contains(acl);
        let is_known = is_described || if_undescribed == IfUndescribed::AwsDefault;
        if !is_known || self.has_row_of_unknown_list() {
            return None;
        }
        let mut rows = self.rows.get(acl).cloned().unwrap_or_default();
        if !is_described {
            // AWS allows all of IPv4 with rule 100, and all of IPv6 with rule 101.
            for (cidr, number) in all_addresses().into_iter().zip(100_u16..) {
                let protocol = ALL_PROTOCOLS.to_owned();
                let entry =
                    SnapshotAclEntry { direction: Direction::In, number, allow: true, protocol, ports: None, cidr };
                rows.entry(number.to_string()).or_insert(Some(entry));
            }
        }
        let entries = rows.into_values().collect::<Option<Vec<_>>>()?;
        Some((acl.to_owned(), entries))
    }
}

fn first_text<'v>(values: &'v Value, names: &[&str]) -> Option<&'v str> {
    names.iter().find_map(|name| values[name].as_str().filter(|text| !text.is_empty()))
}

/// Returns a route's destination and target, or `None` if the destination is unknown.
fn read_route(values: &Value, document: &TerraformJson) -> Option<(String, RouteTarget)> {
    let destination = first_text(values, &DESTINATION_ATTRIBUTES)?.to_owned();
    let gateway_id = first_text(values, &["gateway_id", "nat_gateway_id"]);
    let id = gateway_id.or_else(|| first_text(values, &OTHER_TARGET_ATTRIBUTES));
    let reference = Reference::Id(id.unwrap_or(UNKNOWN).to_owned());
    let is_new_vpn = |item: &TerraformResource| item.kind == "aws_vpn_gateway" && item.text("id").is_none();
    let is_omitted = |name: &str| values.get(name).is_none();

    let target = match id {
        Some(id) if id.starts_with("igw-") => RouteTarget::InternetGateway(reference),
        // An egress-only gateway is treated as a NAT gateway, because neither admits inbound connections.
        Some(id) if id.starts_with("nat-") || id.starts_with("eigw-") => RouteTarget::NatGateway(reference),
        Some(id) => RouteTarget::Other(id.to_owned()),
        // The target does not exist yet, so the attribute that the plan omits shows its kind. `gateway_id` means an
        // internet gateway only if the plan creates no VPN gateway, which uses the same attribute.
        None if is_omitted("gateway_id") && !document.items.iter().any(is_new_vpn) => {
            RouteTarget::InternetGateway(reference)
        }
        None if is_omitted("nat_gateway_id") || is_omitted("egress_only_gateway_id") => {
            RouteTarget::NatGateway(reference)
        }
        None => RouteTarget::Other(UNKNOWN.to_owned()),
    };
    Some((destination, target))
}

/// Reads an inbound ACL entry, keyed by its rule number. Returns `None` if a required value is unknown.
fn read_acl_entry(values: &Value, _: &TerraformJson) -> Option<(String, SnapshotAclEntry)> {
    let number = read_number(values, "rule_no").or_else(|| read_number(values, "rule_number"))?;
    let protocol = normalize_protocol(first_text(values, &["protocol"])?);
    let range = |from, to| Some(PortRange { from: read_number(values, from)?, to: read_number(values, to)? });
    let ports = match protocol.as_str() {
        "tcp" | "udp" => Some(range("from_port", "to_port")?),
        // The range holds the ICMP type and code, which are optional.
        "icmp" | "icmpv6" => range("icmp_type", "icmp_code"),
        _ => None,
    };
    let entry = SnapshotAclEntry {
        direction: Direction::In,
        number: number.try_into().ok()?,
        allow: first_text(values, &["action", "rule_action"])?.eq_ignore_ascii_case("allow"),
        protocol,
        ports,
        cidr: first_text(values, &["cidr_block", "ipv6_cidr_block"])?.parse().ok()?,
    };
    Some((number.to_string(), entry))
}
