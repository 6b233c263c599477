//! Checks that each effective route has the intended target, and that each subnet uses its own route table.
//!
//! `network` defines these checks. A route whose gateway is missing is not reported, because the gateway is.

use std::collections::BTreeMap;

use ipnet::IpNet;

use crate::network::AwsZone;
use crate::observed::ObservedResource;
use crate::plan::{PlanStep, StepAction};
use crate::resource::{Kind, Reference, ResourceKey};
use crate::verify::check::{Check, CheckContext};
use crate::verify::defects::NetworkDefect;
use crate::verify::finding::{Finding, FindingSubject, Severity, Witness};
use crate::verify::layers::flows::SubnetTier;
use crate::verify::layers::lookup::ResourceIndex;
use crate::verify::layers::routes::{ResolvedRoute, find_table_association};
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
    check_each_route(check, context, |subnet, destination, class| match class {
        RouteClass::Unintended(target) => Some(NetworkDefect::UnintendedRoute { subnet, destination, target }),
        _ => None,
    })
}

/// Returns one finding per effective route for which `defect`, given subnet, destination and target, returns one.
fn check_each_route(
    check: &Check,
    context: &CheckContext<'_>,
    defect: for<'a> fn(&'a str, IpNet, &'a RouteClass) -> Option<NetworkDefect<'a>>,
) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let mut findings = Vec::new();
    for routes in collect_subnet_routes(context, &lookup) {
        let evaluator = RouteEvaluator { context, lookup: &lookup, side: routes.side, zone: routes.zone };
        for route in &routes.routing.routes {
            // A fully shadowed route has no effect.
            if route.packets.is_empty() {
                continue;
            }
            if let Some(defect) = defect(&routes.key.role, route.destination, &evaluator.classify(route)) {
                findings.push(route_finding(check, &lookup, &routes, &evaluator, route, &defect));
            }
        }
    }
    findings
}

fn route_finding(
    check: &Check,
    lookup: &ResourceIndex<'_>,
    routes: &SubnetRoutes<'_>,
    evaluator: &RouteEvaluator<'_, '_>,
    route: &ResolvedRoute,
    defect: &NetworkDefect<'_>,
) -> Finding {
    let packet = evaluator.witness(&route.packets);
    let role = format!("{}/{}", routes.key.role, route.destination);
    let key = ResourceKey::new(Kind::Route, role.clone());
    // A more specific route may mask a missing default route. If it has no repair step, the default one is created.
    let default = ResourceKey::new(Kind::Route, format!("{}/0.0.0.0/0", routes.key.role));
    let repaired = [key, default].into_iter().find(|key| lookup.repair_step(key).is_some());
    Finding {
        witness: packet.map(|packet| Witness::of(packet, can_target_forward(lookup, route))),
        because: vec![route.id.clone()],
        desired: Vec::from_iter(repaired),
        ..check.finding(FindingSubject::of(routes.found), &[role], defect)
    }
}

pub(super) fn check_default_routes(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let mut findings = Vec::new();
    for routes in collect_subnet_routes(context, &lookup) {
        let evaluator = RouteEvaluator { context, lookup: &lookup, side: routes.side, zone: routes.zone };
        let Some(packet) = evaluator.witness(&evaluator.unrouted_packets(&routes.routing)) else { continue };
        let defect = NetworkDefect::NoRoute { subnet: &routes.key.role, packet };
        let key = ResourceKey::new(Kind::Route, format!("{}/0.0.0.0/0", routes.key.role));
        findings.push(Finding {
            witness: Some(Witness::blocked(packet)),
            because: vec![routes.found.id.clone()],
            desired: vec![key],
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

pub(super) fn check_table_associations(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let lookup = ResourceIndex::of(context);
    let mut wrong: BTreeMap<(String, String), Vec<SubnetWithWrongTable<'_>>> = BTreeMap::new();
    for (side, zone, found) in existing_subnets(context.network, &lookup) {
        let own = lookup.by_role(Kind::RouteTable, &side.table_role(zone));
        let used = find_table_association(context.snapshot, &found.id);
        if used.is_none() || used.map(|(_, table)| table) != own.map(|own| own.id.as_str()) {
            let table = effective_route_table(context, &lookup, found).table;
            let stray = SubnetWithWrongTable { side, zone, found, association: used.map(|(id, _)| id) };
            wrong.entry((side.table_role(zone), table)).or_default().push(stray);
        }
    }
    wrong
        .iter()
        .filter_map(|((own, used), strays)| wrong_table_finding(check, context, &lookup, own, used, strays))
        .collect()
}

fn wrong_table_finding(
    check: &Check,
    context: &CheckContext<'_>,
    lookup: &ResourceIndex<'_>,
    own_role: &str,
    used_table: &str,
    strays: &[SubnetWithWrongTable<'_>],
) -> Option<Finding> {
    let resource = context.resource(Kind::RouteTable, own_role)?;
    let first = strays.first()?;

    // These subnets all use the same wrong table, so the first one stands for the rest.
    let (severity, witness) = assess_wrong_table(check, context, lookup, first);
    let roles: Vec<String> = strays.iter().map(|stray| stray.side.subnet_role(stray.zone)).collect();

    let table = lookup.by_key(&resource.key);
    let mut keys: Vec<ResourceKey> = Vec::new();
    if table.is_none() {
        let missing_table = Reference::Key(resource.key.clone());
        let route_steps =
            lookup.repair_steps(Kind::Route).filter(|step| step.key.role.starts_with(&format!("{own_role}/")));
        keys.push(resource.key.clone());
        keys.extend(route_steps.map(|step| step.key.clone()));
        // The gateway endpoint has lost the table too, which no other finding covers.
        let refers_to_table = |step: &&PlanStep| {
            matches!(&step.action, StepAction::Create { resource } | StepAction::Update { resource, .. }
            if resource.spec.references().contains(&missing_table))
        };
        keys.extend(lookup.repair_steps(Kind::GatewayEndpoint).filter(refers_to_table).map(|step| step.key.clone()));
    }
    let associations = roles.iter().map(|role| ResourceKey::new(Kind::RouteTableAssociation, role.clone()));
    keys.extend(associations.filter(|key| lookup.repair_step(key).is_some()));

    let defect = NetworkDefect::OtherTable { subnets: &roles, table: used_table, desired: &resource.name };
    let subject = if table.is_none() { FindingSubject::missing(resource) } else { FindingSubject::of(first.found) };
    Some(Finding {
        severity,
        witness,
        because: strays.iter().filter_map(|stray| stray.association.map(str::to_owned)).collect(),
        desired: keys,
        ..check.finding(subject, &roles, &defect)
    })
}

/// Returns the severity of using the wrong table, and a misrouted packet.
fn assess_wrong_table(
    check: &Check,
    context: &CheckContext<'_>,
    lookup: &ResourceIndex<'_>,
    stray: &SubnetWithWrongTable<'_>,
) -> (Severity, Option<Witness>) {
    let evaluator = RouteEvaluator { context, lookup, side: stray.side, zone: stray.zone };
    let routing = effective_route_table(context, lookup, stray.found);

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
            witness =
                evaluator.witness(&route.packets).map(|packet| Witness::of(packet, can_target_forward(lookup, route)));
        }
    }

    // A packet without any route becomes the witness only if no route is wrong.
    match evaluator.witness(&evaluator.unrouted_packets(&routing)) {
        Some(packet) if worst < check.severity => (check.severity, Some(Witness::blocked(packet))),
        _ => (worst, witness),
    }
}
