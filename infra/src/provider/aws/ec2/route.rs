//! Routes, identified by table and destination: `rtb-1/0.0.0.0/0`.
//!
//! The planner sees only routes that can be deleted, which excludes `local`, gateway endpoint and propagated routes.
//! A route whose target was deleted is reported as a black hole.

use aws_sdk_ec2::operation::create_route::builders::CreateRouteFluentBuilder;
use aws_sdk_ec2::operation::delete_route::builders::DeleteRouteFluentBuilder;
use aws_sdk_ec2::types::{self, RouteOrigin, RouteState};
use std::collections::BTreeMap;

use super::dry_run::{DryRun, probe};
use super::route_table::{self, DESCRIBE};
use super::tagged::{field_differs, observed_without_tags};
use super::tags::resolve_reference;
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::operation::{ResourceContext, not_visible_yet};
use crate::provider::{CloudFailure, FailureClass, ResourceIds};
use crate::resource::{Reference, Route, RouteTarget, Spec};

const CREATE: &str = "ec2:CreateRoute";
const REPLACE: &str = "ec2:ReplaceRoute";
const DELETE: &str = "ec2:DeleteRoute";

/// The reported target of a route whose real target was deleted.
const BLACKHOLE: &str = "blackhole";

/// Returns the table's deletable routes, or `None` if the table has no id.
pub(crate) fn to_observed(table: &types::RouteTable) -> Option<Vec<ObservedResource>> {
    let table_id = table.route_table_id()?;
    let convert = |route: &types::Route| {
        let destination = route_destination(route)?.to_owned();
        let target = deletable_target(route)?;
        let route_id = format_id(table_id, &destination);
        let spec = Route { table: Reference::Id(table_id.to_owned()), destination, target };
        Some(observed_without_tags(route_id, Spec::Route(spec), ResourceStatus::Ready))
    };
    Some(table.routes().iter().filter_map(convert).collect())
}

/// Returns all routes of a table, including those that AWS manages. A propagated route yields to any other route with
/// the same destination.
pub(crate) fn by_destination(table: &types::RouteTable) -> BTreeMap<String, RouteTarget> {
    let mut routes = BTreeMap::new();
    for route in table.routes() {
        let Some(destination) = route_destination(route) else { continue };
        if !is_propagated(route) || !routes.contains_key(destination) {
            routes.insert(destination.to_owned(), route_target(route));
        }
    }
    routes
}

/// Whether a VPN gateway or VPC Route Server manages the route. An origin that AWS adds later counts as such too, so
/// that its routes are never deleted.
fn is_propagated(route: &types::Route) -> bool {
    !matches!(route.origin(), None | Some(RouteOrigin::CreateRoute | RouteOrigin::CreateRouteTable))
}

/// The block or the prefix list that a route is for.
pub(crate) fn route_destination(route: &types::Route) -> Option<&str> {
    route.destination_cidr_block().or(route.destination_ipv6_cidr_block()).or(route.destination_prefix_list_id())
}

/// Returns a route's target, or `None` for routes that AWS manages.
fn deletable_target(route: &types::Route) -> Option<RouteTarget> {
    let is_local = route.gateway_id() == Some("local") || route.origin() == Some(&RouteOrigin::CreateRouteTable);
    let belongs_to_gateway_endpoint = route.gateway_id().is_some_and(|gateway| gateway.starts_with("vpce-"))
        && route.destination_prefix_list_id().is_some();
    if is_local || is_propagated(route) || belongs_to_gateway_endpoint {
        return None;
    }
    Some(route_target(route))
}

/// Returns the target of any route, including those that AWS manages.
pub(crate) fn route_target(route: &types::Route) -> RouteTarget {
    if is_propagated(route) {
        return RouteTarget::propagated(route.gateway_id().or(route.network_interface_id()).unwrap_or(BLACKHOLE));
    }
    if route.state() == Some(&RouteState::Blackhole) {
        return RouteTarget::Other(BLACKHOLE.to_owned());
    }

    let to_reference = |gateway: &str| Reference::Id(gateway.to_owned());
    if let Some(gateway) = route.gateway_id().filter(|gateway| gateway.starts_with("igw-")) {
        return RouteTarget::InternetGateway(to_reference(gateway));
    }
    if let Some(gateway) = route.nat_gateway_id() {
        return RouteTarget::NatGateway(to_reference(gateway));
    }

    let other_targets = [
        route.gateway_id(),
        route.instance_id(),
        route.network_interface_id(),
        route.vpc_peering_connection_id(),
        route.transit_gateway_id(),
        route.egress_only_internet_gateway_id(),
        route.local_gateway_id(),
        route.carrier_gateway_id(),
        route.core_network_arn(),
        route.odb_network_arn(),
    ];
    // A route without a target is a black hole, regardless of its state.
    RouteTarget::Other(other_targets.into_iter().flatten().next().unwrap_or(BLACKHOLE).to_owned())
}

fn format_id(table: &str, destination: &str) -> String {
    format!("{table}/{destination}")
}

/// Splits a route's id into its route table id and destination.
fn parse_id<'a>(action: &str, id: &'a str) -> Result<(&'a str, &'a str), CloudFailure> {
    id.split_once('/').ok_or_else(|| CloudFailure {
        action: action.to_owned(),
        code: "unreadable id".to_owned(),
        message: format!("{id} is not the id of a route"),
        class: FailureClass::Invalid,
    })
}

/// Returns the IPv4, IPv6 and prefix list parameters for a destination. Exactly one is set.
fn destination_params(destination: &str) -> [Option<String>; 3] {
    let is_prefix_list = destination.starts_with("pl-");
    let is_ipv6 = destination.contains(':');
    let value = Some(destination.to_owned());
    if is_prefix_list {
        [None, None, value]
    } else if is_ipv6 {
        [None, value, None]
    } else {
        [value, None, None]
    }
}

/// The request parameters for a route's target. Exactly one is set.
#[derive(Debug, Default, PartialEq, Eq)]
struct RouteTargetParams {
    gateway: Option<String>,
    nat_gateway: Option<String>,
    peering: Option<String>,
    transit_gateway: Option<String>,
}

/// Puts the target's id into the request parameter that EC2 has for its type.
fn target_params(action: &str, target: &RouteTarget, ids: &ResourceIds) -> Result<RouteTargetParams, CloudFailure> {
    let mut params = RouteTargetParams::default();
    match target {
        RouteTarget::InternetGateway(id) => params.gateway = Some(resolve_reference(action, id, ids)?.to_owned()),
        RouteTarget::NatGateway(id) => params.nat_gateway = Some(resolve_reference(action, id, ids)?.to_owned()),
        RouteTarget::Other(id) if id.starts_with("pcx-") => params.peering = Some(id.clone()),
        RouteTarget::Other(id) if id.starts_with("tgw-") => params.transit_gateway = Some(id.clone()),
        // A virtual private gateway uses the same parameter as an internet gateway.
        RouteTarget::Other(id) if id.starts_with("vgw-") => params.gateway = Some(id.clone()),
        RouteTarget::Other(id) => {
            return Err(CloudFailure {
                action: action.to_owned(),
                code: "unknown target".to_owned(),
                message: format!("kvctl never creates routes to {id}"),
                class: FailureClass::Invalid,
            });
        }
    }
    Ok(params)
}

fn create_request(cx: ResourceContext<'_>, spec: &Route) -> Result<CreateRouteFluentBuilder, CloudFailure> {
    let table = cx.resolve(CREATE, &spec.table)?;
    let target = target_params(CREATE, &spec.target, cx.ids)?;
    let [v4, v6, list] = destination_params(&spec.destination);
    Ok(cx
        .clients
        .ec2
        .create_route()
        .route_table_id(table)
        .set_destination_cidr_block(v4)
        .set_destination_ipv6_cidr_block(v6)
        .set_destination_prefix_list_id(list)
        .set_gateway_id(target.gateway)
        .set_nat_gateway_id(target.nat_gateway)
        .set_vpc_peering_connection_id(target.peering)
        .set_transit_gateway_id(target.transit_gateway))
}

pub(crate) async fn create(cx: ResourceContext<'_>, spec: &Route, _token: &str) -> Result<String, CloudFailure> {
    let table = cx.resolve(CREATE, &spec.table)?;
    let call = create_request(cx, spec)?.send();
    cx.clients.call(CREATE, CallEffect::Create, call).await?;
    Ok(format_id(table, &spec.destination))
}

pub(crate) async fn find(cx: ResourceContext<'_>, spec: &Route) -> Result<Vec<String>, CloudFailure> {
    let id = format_id(cx.resolve(DESCRIBE, &spec.table)?, &spec.destination);
    Ok(if exists(cx.clients, &id).await? { vec![id] } else { Vec::new() })
}

/// Points the route at the desired target, unless it already has it.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &Route,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    let (table, destination) = parse_id(REPLACE, id)?;
    // `changes` is `None` if the route turned out to exist already, so its target has not been compared yet.
    let is_correct = match changes {
        Some(_) => !field_differs(changes, "target"),
        None => has_desired_target(cx.clients, id, spec, cx.ids).await?,
    };
    if is_correct {
        return Ok(());
    }
    replace_target(cx, table, destination, &spec.target).await
}

async fn replace_target(
    cx: ResourceContext<'_>,
    table: &str,
    destination: &str,
    target: &RouteTarget,
) -> Result<(), CloudFailure> {
    let target = target_params(REPLACE, target, cx.ids)?;
    let [v4, v6, list] = destination_params(destination);
    let call = cx
        .clients
        .ec2
        .replace_route()
        .route_table_id(table)
        .set_destination_cidr_block(v4)
        .set_destination_ipv6_cidr_block(v6)
        .set_destination_prefix_list_id(list)
        .set_gateway_id(target.gateway)
        .set_nat_gateway_id(target.nat_gateway)
        .set_vpc_peering_connection_id(target.peering)
        .set_transit_gateway_id(target.transit_gateway)
        .send();
    cx.clients.call(REPLACE, CallEffect::Idempotent, call).await.map(drop)
}

async fn exists(clients: &AwsClients, id: &str) -> Result<bool, CloudFailure> {
    let (table, destination) = parse_id(DESCRIBE, id)?;
    let table = route_table::find_by_id(clients, table).await?;
    Ok(table.is_some_and(|table| table.routes().iter().any(|route| route_destination(route) == Some(destination))))
}

/// Returns whether the route already has the desired target.
async fn has_desired_target(
    clients: &AwsClients,
    id: &str,
    spec: &Route,
    ids: &ResourceIds,
) -> Result<bool, CloudFailure> {
    let (table, destination) = parse_id(DESCRIBE, id)?;
    let intended = target_params(DESCRIBE, &spec.target, ids)?;
    let table = route_table::find_by_id(clients, table).await?.ok_or_else(|| not_visible_yet(DESCRIBE, id))?;
    let route = table.routes().iter().find(|route| route_destination(route) == Some(destination));
    let Some(current_target) = route.and_then(deletable_target) else { return Ok(false) };

    // The conversion fails only for a type of target that kvctl never creates, which cannot be the desired one.
    Ok(target_params(DESCRIBE, &current_target, ids).is_ok_and(|current| current == intended))
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(if exists(clients, id).await? { ResourceStatus::Ready } else { ResourceStatus::Gone })
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    clients.call(DELETE, CallEffect::Idempotent, delete_request(clients, id)?.send()).await.map(drop)
}

fn delete_request(clients: &AwsClients, id: &str) -> Result<DeleteRouteFluentBuilder, CloudFailure> {
    let (table, destination) = parse_id(DELETE, id)?;
    let [v4, v6, list] = destination_params(destination);
    Ok(clients
        .ec2
        .delete_route()
        .route_table_id(table)
        .set_destination_cidr_block(v4)
        .set_destination_ipv6_cidr_block(v6)
        .set_destination_prefix_list_id(list))
}

pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, spec: &Route) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![probe!(cx.clients, CREATE, create_request(cx, spec)?)])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &Route) -> Vec<DryRun<'a>> {
    delete_request(clients, id).map(|call| probe!(clients, DELETE, call)).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route() -> types::builders::RouteBuilder {
        types::Route::builder().destination_cidr_block("0.0.0.0/0").state(RouteState::Active)
    }

    fn check(route: types::builders::RouteBuilder, expected: Option<(&str, RouteTarget)>) {
        let table = types::RouteTable::builder().route_table_id("rtb-1").routes(route.build()).build();
        let expected: Vec<ObservedResource> = expected
            .into_iter()
            .map(|(destination, target)| {
                let table = Reference::Id("rtb-1".to_owned());
                let spec = Spec::Route(Route { table, destination: destination.to_owned(), target });
                observed_without_tags(format!("rtb-1/{destination}"), spec, ResourceStatus::Ready)
            })
            .collect();
        assert_eq!(to_observed(&table).unwrap(), expected);
    }

    #[test]
    fn converts_route_targets() {
        let id = |id: &str| Reference::Id(id.to_owned());
        let other = |id: &str| RouteTarget::Other(id.to_owned());
        let all = "0.0.0.0/0";
        check(route().gateway_id("igw-1"), Some((all, RouteTarget::InternetGateway(id("igw-1")))));
        check(route().nat_gateway_id("nat-1"), Some((all, RouteTarget::NatGateway(id("nat-1")))));
        check(route().nat_gateway_id("nat-1").state(RouteState::Blackhole), Some((all, other("blackhole"))));
        check(route().gateway_id("vgw-1"), Some((all, other("vgw-1"))));
        check(route().instance_id("i-1").network_interface_id("eni-1"), Some((all, other("i-1"))));
        check(route().transit_gateway_id("tgw-1"), Some((all, other("tgw-1"))));
        check(route(), Some((all, other("blackhole"))));
        let v6 = types::Route::builder().destination_ipv6_cidr_block("::/0").gateway_id("igw-1");
        check(v6, Some(("::/0", RouteTarget::InternetGateway(id("igw-1")))));
        let list = types::Route::builder().destination_prefix_list_id("pl-1").transit_gateway_id("tgw-1");
        check(list, Some(("pl-1", other("tgw-1"))));
    }

    #[test]
    fn skips_routes_managed_by_aws() {
        check(route().gateway_id("local"), None);
        check(route().origin(RouteOrigin::CreateRouteTable), None);
        for origin in RouteOrigin::values().iter().chain(&["AddedLater"]) {
            let route = route().network_interface_id("eni-1").origin((*origin).into()).build();
            assert_eq!(deletable_target(&route).is_some(), *origin == "CreateRoute", "{origin}");
        }
        check(types::Route::builder().destination_prefix_list_id("pl-1").gateway_id("vpce-1"), None);
    }

    #[test]
    fn every_target_has_a_parameter_of_its_own() {
        let set = |id: &str| {
            let target = target_params(CREATE, &RouteTarget::Other(id.to_owned()), &ResourceIds::new()).ok()?;
            let RouteTargetParams { gateway, nat_gateway, peering, transit_gateway } = target;
            Some([gateway, nat_gateway, peering, transit_gateway].map(|one| one.is_some()))
        };
        assert_eq!(set("vgw-1"), Some([true, false, false, false]));
        assert_eq!(set("pcx-1"), Some([false, false, true, false]));
        assert_eq!(set("tgw-1"), Some([false, false, false, true]));
        assert_eq!((set("eni-1"), set(BLACKHOLE)), (None, None));
    }

    #[test]
    fn parse_id_splits_at_first_slash() {
        assert_eq!(parse_id(DELETE, "rtb-1/0.0.0.0/0"), Ok(("rtb-1", "0.0.0.0/0")));
        assert_eq!(parse_id(DELETE, "rtb-1").unwrap_err().class, FailureClass::Invalid);
        assert_eq!(destination_params("::/0"), [None, Some("::/0".to_owned()), None]);
        assert_eq!(destination_params("pl-1"), [None, None, Some("pl-1".to_owned())]);
        assert_eq!(destination_params("0.0.0.0/0"), [Some("0.0.0.0/0".to_owned()), None, None]);
    }
}
