//! Reads the foreign subnets, route tables and network ACLs in the cluster's VPCs.
//!
//! The cluster's own are already in the planner's observation. Unlike there, routes that AWS manages (`local`,
//! propagated and endpoint routes) are included.

use std::collections::{BTreeMap, BTreeSet};

use aws_sdk_ec2::types::{Filter, NetworkAcl, RouteTable, Subnet, Vpc};
use futures_util::future::try_join4;
use ipnet::IpNet;

use super::vpc_filter;
use crate::observed::ObservedCluster;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::aws::ec2::{network_acl, network_acl_entry, route, route_table, subnet, vpc};
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{Kind, RouteTarget};
use crate::verify::snapshot::{ForeignNetworkResources, SnapshotAclEntry};

type Routes = BTreeMap<String, RouteTarget>;

/// Returns the foreign resources in the given VPCs, and the VPCs' IPv6 blocks.
pub(super) async fn list_in_vpcs(
    clients: &AwsClients,
    vpc_ids: &[String],
    observed: &ObservedCluster,
) -> Result<(ForeignNetworkResources, Vec<IpNet>), CloudFailure> {
    if vpc_ids.is_empty() {
        return Ok((ForeignNetworkResources::default(), Vec::new()));
    }

    let filters: [Filter; 1] = [vpc_filter(vpc_ids)];
    let (subnets, tables, acls, vpcs) = try_join4(
        subnet::list(clients, &filters),
        route_table::list(clients, &filters),
        network_acl::describe(clients, &filters),
        vpc::list(clients, &filters),
    )
    .await?;

    let own_ids = |kind| observed.of(kind).map(|found| found.id.as_str()).collect::<BTreeSet<&str>>();
    let main = tables.iter().find(|table| is_main(table));
    let neighbours = ForeignNetworkResources {
        subnets: foreign_subnets(&subnets, &own_ids(Kind::Subnet))?,
        main_routes: main.map(route::by_destination).unwrap_or_default(),
        main_table: main.and_then(|table| table.route_table_id().map(str::to_owned)),
        tables: foreign_routes_by_subnet(&tables, &own_ids(Kind::RouteTable)),
        propagated: propagated_routes(&tables, &own_ids(Kind::RouteTable)),
        lists: foreign_acls(&acls, &own_ids(Kind::NetworkAcl))?,
    };
    Ok((neighbours, vpcs.iter().flat_map(vpc_ipv6_blocks).collect()))
}

/// Returns the CIDR block of each foreign subnet, by subnet id.
fn foreign_subnets(subnets: &[Subnet], own_ids: &BTreeSet<&str>) -> Result<BTreeMap<String, IpNet>, CloudFailure> {
    let unreadable = || incomplete_response("ec2:DescribeSubnets", "readable subnet", FailureClass::Transient);
    let mut blocks = BTreeMap::new();
    for subnet in subnets {
        let id = subnet.subnet_id().ok_or_else(unreadable)?;
        if own_ids.contains(id) {
            continue;
        }
        // A subnet may be IPv6-only.
        let v6 = || subnet.ipv6_cidr_block_association_set().iter().find_map(|link| link.ipv6_cidr_block());
        let block = subnet.cidr_block().or_else(v6).and_then(|block| block.parse().ok());
        blocks.insert(id.to_owned(), block.ok_or_else(unreadable)?);
    }
    Ok(blocks)
}

pub(super) fn is_main(table: &RouteTable) -> bool {
    table.associations().iter().any(|association| association.main() == Some(true))
}

/// Returns the propagated routes of each of the cluster's tables that has any.
fn propagated_routes(tables: &[RouteTable], own_ids: &BTreeSet<&str>) -> BTreeMap<String, Routes> {
    let mut by_table = BTreeMap::new();
    for table in tables {
        let Some(id) = table.route_table_id().filter(|id| own_ids.contains(id)) else { continue };
        let mut routes = route::by_destination(table);
        routes.retain(|_, target| target.is_propagated());
        if !routes.is_empty() {
            by_table.insert(id.to_owned(), routes);
        }
    }
    by_table
}

/// Returns the routes of each subnet that is explicitly associated with a foreign table.
fn foreign_routes_by_subnet(tables: &[RouteTable], own_ids: &BTreeSet<&str>) -> BTreeMap<String, Routes> {
    let mut routes_by_subnet = BTreeMap::new();
    for table in tables {
        if table.route_table_id().is_some_and(|id| own_ids.contains(id)) {
            continue;
        }
        let subnet_ids = table.associations().iter().filter_map(|association| association.subnet_id());
        for id in subnet_ids.filter(|id| !id.is_empty()) {
            routes_by_subnet.insert(id.to_owned(), route::by_destination(table));
        }
    }
    routes_by_subnet
}

fn foreign_acls(
    acls: &[NetworkAcl],
    own_ids: &BTreeSet<&str>,
) -> Result<BTreeMap<String, Vec<SnapshotAclEntry>>, CloudFailure> {
    let unreadable = || incomplete_response(network_acl::DESCRIBE, "readable network ACL", FailureClass::Transient);
    let mut foreign = BTreeMap::new();
    for acl in acls {
        let id = acl.network_acl_id().ok_or_else(unreadable)?;
        if !own_ids.contains(id) {
            let entries: Option<Vec<SnapshotAclEntry>> =
                acl.entries().iter().map(network_acl_entry::to_snapshot_entry).collect();
            foreign.insert(id.to_owned(), entries.ok_or_else(unreadable)?);
        }
    }
    Ok(foreign)
}

fn vpc_ipv6_blocks(vpc: &Vpc) -> Vec<IpNet> {
    let blocks = vpc.ipv6_cidr_block_association_set().iter().filter(|link| {
        let state = link.ipv6_cidr_block_state().and_then(|state| state.state());
        state.is_none_or(|state| matches!(state.as_str(), "associated" | "associating"))
    });
    blocks.filter_map(|link| link.ipv6_cidr_block()?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use aws_sdk_ec2::types::{
        NetworkAclEntry, Route, RouteOrigin, RouteTableAssociation, RuleAction, VpcCidrBlockState,
        VpcCidrBlockStateCode, VpcIpv6CidrBlockAssociation,
    };

    use super::*;
    use crate::resource::{Direction, Reference};

    fn table(id: &str, subnet: Option<&str>) -> RouteTable {
        let association =
            RouteTableAssociation::builder().set_subnet_id(subnet.map(str::to_owned)).main(subnet.is_none()).build();
        let route = |to: &str, gateway: &str| Route::builder().destination_cidr_block(to).gateway_id(gateway).build();
        let endpoint = Route::builder().destination_prefix_list_id("pl-1").gateway_id("vpce-1").build();
        RouteTable::builder()
            .route_table_id(id)
            .associations(association)
            .routes(route("10.0.0.0/16", "local"))
            .routes(route("0.0.0.0/0", "igw-1"))
            .routes(endpoint)
            .build()
    }

    #[test]
    fn foreign_tables_include_routes_managed_by_aws() {
        let other = |id: &str| RouteTarget::Other(id.to_owned());
        let expected = Routes::from([
            ("0.0.0.0/0".to_owned(), RouteTarget::InternetGateway(Reference::Id("igw-1".to_owned()))),
            ("10.0.0.0/16".to_owned(), other("local")),
            ("pl-1".to_owned(), other("vpce-1")),
        ]);
        assert_eq!(route::by_destination(&table("rtb-1", None)), expected);
        let tables = [table("rtb-1", None), table("rtb-2", Some("subnet-2")), table("rtb-3", Some("subnet-3"))];
        assert_eq!(
            foreign_routes_by_subnet(&tables, &["rtb-3"].into()),
            BTreeMap::from([("subnet-2".to_owned(), expected)])
        );
        assert_eq!(tables.iter().filter(|table| is_main(table)).count(), 1);
    }

    #[test]
    fn propagated_route_yields_to_a_static_one_in_either_order() {
        let propagated = |to: &str| {
            let origin = RouteOrigin::EnableVgwRoutePropagation;
            Route::builder().destination_cidr_block(to).gateway_id("vgw-1").origin(origin).build()
        };
        let mut table = table("rtb-1", None);
        table.routes.get_or_insert_default().extend(["0.0.0.0/0", "192.168.0.0/16"].map(propagated));

        for _order in 0..2 {
            let expected = Routes::from([("192.168.0.0/16".to_owned(), RouteTarget::propagated("vgw-1"))]);
            let tables = std::slice::from_ref(&table);
            assert_eq!(propagated_routes(tables, &["rtb-1"].into()), [("rtb-1".to_owned(), expected)].into());
            assert!(matches!(route::by_destination(&table)["0.0.0.0/0"], RouteTarget::InternetGateway(_)));
            table.routes.get_or_insert_default().reverse();
        }
    }

    #[test]
    fn reports_all_entries_of_foreign_acl() {
        let entry = |number: i32| NetworkAclEntry::builder().rule_number(number).protocol("-1").egress(true);
        let list = NetworkAcl::builder()
            .network_acl_id("acl-1")
            .entries(entry(100).cidr_block("0.0.0.0/0").rule_action(RuleAction::Allow).build())
            .entries(entry(32768).ipv6_cidr_block("::/0").rule_action(RuleAction::Deny).build())
            .build();
        let reported = |number, allow, cidr: &str| SnapshotAclEntry {
            direction: Direction::Out,
            number,
            allow,
            protocol: "-1".to_owned(),
            ports: None,
            cidr: cidr.parse().unwrap(),
        };
        let expected = vec![reported(100, true, "0.0.0.0/0"), reported(32768, false, "::/0")];
        let lists = std::slice::from_ref(&list);
        assert_eq!(foreign_acls(lists, &BTreeSet::new()), Ok(BTreeMap::from([("acl-1".to_owned(), expected)])));
        assert_eq!(foreign_acls(lists, &["acl-1"].into()), Ok(BTreeMap::new()));
        let half = NetworkAcl::builder().network_acl_id("acl-1").entries(entry(100).build()).build();
        assert!(foreign_acls(&[half], &BTreeSet::new()).is_err(), "an entry that cannot be read is not left out");
    }

    #[test]
    fn reports_foreign_subnet_cidrs() {
        let subnet = |id: &str, cidr: &str| Subnet::builder().subnet_id(id).cidr_block(cidr).build();
        let subnets = [subnet("subnet-1", "10.0.0.0/24"), subnet("subnet-2", "10.0.1.0/24")];
        let expected = BTreeMap::from([("subnet-2".to_owned(), "10.0.1.0/24".parse().unwrap())]);
        assert_eq!(foreign_subnets(&subnets, &["subnet-1"].into()), Ok(expected));
        assert!(foreign_subnets(&[subnet("subnet-3", "nonsense")], &BTreeSet::new()).is_err());
    }

    #[test]
    fn skips_disassociated_cidr_blocks() {
        let block = |cidr: &str, state| {
            let state = VpcCidrBlockState::builder().state(state).build();
            VpcIpv6CidrBlockAssociation::builder().ipv6_cidr_block(cidr).ipv6_cidr_block_state(state).build()
        };
        let vpc = Vpc::builder()
            .ipv6_cidr_block_association_set(block("2001:db8::/56", VpcCidrBlockStateCode::Associated))
            .ipv6_cidr_block_association_set(block("2001:db9::/56", VpcCidrBlockStateCode::Disassociated))
            .build();
        assert_eq!(vpc_ipv6_blocks(&vpc), ["2001:db8::/56".parse::<IpNet>().unwrap()]);
    }
}
