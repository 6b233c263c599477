//! Checks that each effective route has the intended target, and that each subnet uses its own route table.
//!
//! `network` defines these checks. A route whose gateway is missing is not reported, because the gateway is.

use std::collections::{BTreeMap, BTreeSet};

use crate::network::AwsZone;
use crate::observed::ObservedResource;
use crate::plan::{PlanStep, StepAction};
use crate::resource::{Direction, Kind, Reference, ResourceKey};
use crate::verify::check::{Check, CheckContext};
use crate::verify::defects::{NetworkDefect, UndeterminedReason};
use crate::verify::extent::{Extent, without_ids};
use crate::verify::finding::{Finding, FindingSubject, Severity, Witness};
use crate::verify::layers::flows::SubnetTier;
use crate::verify::layers::lookup::ResourceIndex;
use crate::verify::layers::routes::{ResolvedRoute, ResolvedRouteTable, find_table_association};
use crate::verify::layers::subnet_routes::{
    RouteClass, RouteEvaluator, SubnetRoutes, can_target_forward, collect_subnet_routes, effective_route_table,
    existing_subnets,
};

/// The resource kinds that the routing checks need.
pub(super) const ROUTING_KINDS: &[Kind] = &[
    Kind::Vpc,
    Kind::Subnet,
    Kind::InternetGateway,
    Kind::NatGateway,
    Kind::RouteTable,
    Kind::Route,
    Kind::RouteTableAssociation,
];

pub(super) fn check_cross_zone_nat(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    check_each_route(check, context, |subnet, destination, class| match class {
        RouteClass::OtherZone(zone) => Some(NetworkDefect::ThroughOtherZone { subnet, destination, zone }),
        _ => None,
    })
}

pub(super) fn check_blackholes(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    check_each_route(check, context, |subnet, destination, class| {
        (*class == RouteClass::Blackhole).then_some(NetworkDefect::Blackhole { subnet, destination })
    })
}

pub(super) fn check_direct_internet_routes(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    check_each_route(check, context, |subnet, destination, class| {
        (*class == RouteClass::Internet).then_some(NetworkDefect::ToInternet { subnet, destination })
    })
}

pub(super) fn check_unintended_routes(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let mut findings = check_each_route(check, context, |subnet, destination, class| match class {
        RouteClass::Unintended(target) => Some(NetworkDefect::UnintendedRoute { subnet, destination, target }),
        RouteClass::Diverting(target) => Some(NetworkDefect::PropagatedRoute { subnet, destination, target }),
        _ => None,
    });

    for routes in collect_subnet_routes(context, &ResourceIndex::of(context)) {
        let routing = &routes.routing;
        for unread in routing.unread.iter().filter(|unread| !routing.packets_in_doubt(unread).is_empty()) {
            let reason = &format!("the prefix list of route {} was not read", unread.id);
            let item = format!("{}/unreadable", routes.key.role);
            findings.push(check.finding(
                FindingSubject::of(routes.found),
                &[item],
                &UndeterminedReason::Unread { reason },
            ));
        }
    }
    findings
}

/// Describes where the selected routes of a table lead, and which packets they carry there.
fn wrong_routes_extent(
    evaluator: &RouteEvaluator<'_, '_>,
    routing: &ResolvedRouteTable,
    is_selected: impl Fn(&ResolvedRoute) -> bool,
) -> Extent {
    let describe = |route: &ResolvedRoute| {
        let target = match evaluator.classify(route) {
            RouteClass::Intended => return Extent::default(),
            RouteClass::OtherZone(zone) => format!("the NAT gateway of {zone}"),
            RouteClass::Internet => "the internet gateway".to_owned(),
            RouteClass::Blackhole | RouteClass::GatewayMissing => "nothing".to_owned(),
            RouteClass::Unintended(id) | RouteClass::Diverting(id) => without_ids(&id),
        };
        let target = Extent::of_values([format!("a route for {} to {target}", route.written_destination())]);
        target.and(Extent::of_packets(Direction::Out, &route.packets))
    };
    routing.routes.iter().filter(|route| is_selected(route) && !route.packets.is_empty()).map(describe).collect()
}

/// Calls `find_defect` with each effective route's subnet, destination and class, and reports what it finds.
fn check_each_route(
    check: &Check,
    context: &CheckContext<'_>,
    find_defect: for<'a> fn(&'a str, &'a str, &'a RouteClass) -> Option<NetworkDefect<'a>>,
) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let mut findings = Vec::new();
    for routes in collect_subnet_routes(context, &lookup) {
        let evaluator = RouteEvaluator { context, lookup: &lookup, side: routes.side, zone: routes.zone };
        // The entries of a prefix list are one route, so only the first wrong one is reported.
        let mut reported = BTreeSet::new();
        for route in &routes.routing.routes {
            // A fully shadowed route has no effect.
            if route.packets.is_empty() {
                continue;
            }
            if let Some(defect) =
                find_defect(&routes.key.role, &route.written_destination(), &evaluator.classify(route))
                && reported.insert(&route.id)
            {
                findings.push(route_finding(check, &lookup, &routes, &evaluator, route, &defect));
            }
        }
    }
    findings
}

/// Reports the defect of one route, with a packet that takes the route as its witness.
fn route_finding(
    check: &Check,
    lookup: &ResourceIndex<'_>,
    routes: &SubnetRoutes<'_>,
    evaluator: &RouteEvaluator<'_, '_>,
    route: &ResolvedRoute,
    defect: &NetworkDefect<'_>,
) -> Finding {
    let packet = evaluator.witness(&route.packets);
    let route_role = format!("{}/{}", routes.key.role, route.written_destination());

    // The finding names the route that the plan repairs: this one, or else the default route, whose absence a more
    // specific route can hide.
    let this_route = ResourceKey::new(Kind::Route, route_role.clone());
    let default_route = ResourceKey::new(Kind::Route, format!("{}/0.0.0.0/0", routes.key.role));
    let route_to_repair = [this_route, default_route].into_iter().find(|key| lookup.repair_step(key).is_some());
    Finding {
        witness: packet.map(|packet| Witness::of(packet, can_target_forward(lookup, route))),
        because: vec![route.id.clone()],
        desired: Vec::from_iter(route_to_repair),
        extent: wrong_routes_extent(evaluator, &routes.routing, |entry| entry.id == route.id),
        ..check.finding(FindingSubject::of(routes.found), &[route_role], defect)
    }
}

/// Reports subnets in which some packets have no route. The repair is to create the default route.
pub(super) fn check_default_routes(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let mut findings = Vec::new();
    for routes in collect_subnet_routes(context, &lookup) {
        let evaluator = RouteEvaluator { context, lookup: &lookup, side: routes.side, zone: routes.zone };
        let unrouted = evaluator.unrouted_packets(&routes.routing);
        let Some(packet) = evaluator.witness(&unrouted) else { continue };
        let defect = NetworkDefect::NoRoute { subnet: &routes.key.role, packet };
        let default_route = ResourceKey::new(Kind::Route, format!("{}/0.0.0.0/0", routes.key.role));
        findings.push(Finding {
            witness: Some(Witness::blocked(packet)),
            because: vec![routes.found.id.clone()],
            desired: vec![default_route],
            extent: Extent::of_packets(Direction::Out, &unrouted),
            ..check.finding(FindingSubject::of(routes.found), &[&routes.key.role], &defect)
        });
    }
    findings
}

/// A subnet that uses the wrong route table.
struct SubnetWithWrongTable<'a> {
    side: SubnetTier,
    zone: &'a AwsZone,
    found: &'a ObservedResource,
    association: Option<&'a str>,
}

/// Reports subnets that do not use their own route table, with one finding per pair of intended and actual table.
pub(super) fn check_table_associations(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let mut misrouted_subnets: BTreeMap<(String, String), Vec<SubnetWithWrongTable<'_>>> = BTreeMap::new();
    for (side, zone, found) in existing_subnets(context.network, &lookup) {
        let own_table = lookup.by_role(Kind::RouteTable, &side.table_role(zone));
        let (association, associated_table) = find_table_association(context.snapshot, &found.id).unzip();
        let uses_own_table = own_table.is_some_and(|own| associated_table == Some(own.id.as_str()));
        if !uses_own_table {
            let used_table = effective_route_table(context, &lookup, found).table;
            let subnet = SubnetWithWrongTable { side, zone, found, association };
            misrouted_subnets.entry((side.table_role(zone), used_table)).or_default().push(subnet);
        }
    }
    misrouted_subnets
        .iter()
        .filter_map(|((own_role, used_table), subnets)| {
            wrong_table_finding(check, context, &lookup, own_role, used_table, subnets)
        })
        .collect()
}

/// Reports that `subnets` use `used_table` instead of their own table, which has the role `own_role`. Returns `None` if
/// no such table is desired or there are no subnets.
fn wrong_table_finding(
    check: &Check,
    context: &CheckContext<'_>,
    lookup: &ResourceIndex<'_>,
    own_role: &str,
    used_table: &str,
    subnets: &[SubnetWithWrongTable<'_>],
) -> Option<Finding> {
    let resource = context.resource(Kind::RouteTable, own_role)?;
    let first = subnets.first()?;

    // These subnets all use the same wrong table, so the first one stands for the rest.
    let evaluator = RouteEvaluator { context, lookup, side: first.side, zone: first.zone };
    let routing = effective_route_table(context, lookup, first.found);
    let (severity, witness) = assess_wrong_table(check, &evaluator, &routing);
    let unrouted = Extent::of_packets(Direction::Out, &evaluator.unrouted_packets(&routing));
    let roles: Vec<String> = subnets.iter().map(|subnet| subnet.side.subnet_role(subnet.zone)).collect();

    let own_table = lookup.by_key(&resource.key);
    let repair_keys = association_repair_keys(lookup, &resource.key, &roles);
    let defect = NetworkDefect::OtherTable { subnets: &roles, table: used_table, desired: &resource.name };
    let subject = if own_table.is_none() { FindingSubject::missing(resource) } else { FindingSubject::of(first.found) };
    Some(Finding {
        severity,
        witness,
        because: subnets.iter().filter_map(|subnet| subnet.association.map(str::to_owned)).collect(),
        desired: repair_keys,
        extent: wrong_routes_extent(&evaluator, &routing, |_| true).and(unrouted),
        ..check.finding(subject, &roles, &defect)
    })
}

/// Returns the resources to repair so that the subnets use `table`, which is created first if it is missing.
fn association_repair_keys(
    lookup: &ResourceIndex<'_>,
    table: &ResourceKey,
    subnet_roles: &[String],
) -> Vec<ResourceKey> {
    let mut keys = if lookup.by_key(table).is_none() { missing_table_repair_keys(lookup, table) } else { Vec::new() };
    let associations = subnet_roles.iter().map(|role| ResourceKey::new(Kind::RouteTableAssociation, role.clone()));
    keys.extend(associations.filter(|key| lookup.repair_step(key).is_some()));
    keys
}

/// Returns the resources to repair when a route table is missing: the table, its routes and its gateway endpoint.
fn missing_table_repair_keys(lookup: &ResourceIndex<'_>, table: &ResourceKey) -> Vec<ResourceKey> {
    let mut keys = vec![table.clone()];
    let route_prefix = format!("{}/", table.role);
    let route_steps = lookup.repair_steps(Kind::Route).filter(|step| step.key.role.starts_with(&route_prefix));
    keys.extend(route_steps.map(|step| step.key.clone()));

    // The gateway endpoint has lost the table too, which no other finding covers.
    let table_reference = Reference::Key(table.clone());
    let refers_to_table = |step: &&PlanStep| match &step.action {
        StepAction::Create { resource } | StepAction::Update { resource, .. } => {
            resource.spec.references().contains(&table_reference)
        }
        StepAction::Await { .. } | StepAction::Delete { .. } => false,
    };
    keys.extend(lookup.repair_steps(Kind::GatewayEndpoint).filter(refers_to_table).map(|step| step.key.clone()));
    keys
}

/// Returns the severity of using the wrong table, and a misrouted packet.
fn assess_wrong_table(
    check: &Check,
    evaluator: &RouteEvaluator<'_, '_>,
    routing: &ResolvedRouteTable,
) -> (Severity, Option<Witness>) {
    let mut worst = Severity::Info;
    let mut witness = None;
    for route in routing.routes.iter().filter(|route| !route.packets.is_empty()) {
        let severity = match evaluator.classify(route) {
            RouteClass::Intended => continue,
            RouteClass::Internet => Severity::Critical,
            _ => check.severity,
        };
        if severity > worst {
            worst = severity;
            witness = evaluator
                .witness(&route.packets)
                .map(|packet| Witness::of(packet, can_target_forward(evaluator.lookup, route)));
        }
    }

    // A packet without any route has the check's severity. It is reported unless a wrong route is at least as severe.
    match evaluator.witness(&evaluator.unrouted_packets(routing)) {
        Some(packet) if worst < check.severity => (check.severity, Some(Witness::blocked(packet))),
        _ => (worst, witness),
    }
}
