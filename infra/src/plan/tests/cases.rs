//! Each test makes one change to a small cluster and checks the exact steps that repair it.
//!
//! `check` also applies the plan and asserts that the next plan is empty.

use std::collections::BTreeSet;

use super::cloud_model::{CloudModel, allow_all_rule};
use super::mutate::add_owned;
use super::{build_desired_resources, plan_and_converge, step_lines, two_zone_spec};
use crate::network::{AwsZoneSpec, NetworkSpec, RuleSpec};
use crate::observed::{ObservedResource, ResourceStatus, UnreadableKinds};
use crate::plan::{Blocker, Plan, PlanStep, StepAction};
use crate::resource::{
    CLUSTER_TAG, DesiredResource, Direction, ElasticIp, InternetGateway, Kind, LoadBalancer, MANAGED_BY, Peer,
    ROLE_TAG, Reference, ResourceKey, RouteTarget, Spec, Volume,
};

/// Returns the id of the first resource of `kind` that has `role` as its role or as the end of its name.
fn find_resource_id(world: &CloudModel, kind: Kind, role: &str) -> String {
    let ids = world.ids(|one| one.kind() == kind && (one.role() == Some(role) || one.name.ends_with(role)));
    ids.first().unwrap_or_else(|| panic!("no {kind} {role}")).1.clone()
}

fn find_resource_mut<'w>(world: &'w mut CloudModel, kind: Kind, role: &str) -> &'w mut ObservedResource {
    let id = find_resource_id(world, kind, role);
    world.get_mut(kind, &id)
}

fn check(edit: impl Fn(&mut CloudModel), expected: &[&str]) {
    let desired = build_desired_resources(two_zone_spec());
    let mut world = CloudModel::of(&desired);
    edit(&mut world);
    assert_eq!(step_lines(&plan_and_converge(&desired, &mut world)), expected);
}

#[test]
fn plan_is_empty_without_drift() {
    check(|_| {}, &[]);
    // Additional tags are left alone.
    check(
        |world| drop(find_resource_mut(world, Kind::Vpc, "main").tags.insert("CostCentre".to_owned(), "7".to_owned())),
        &[],
    );
}

#[test]
fn reverts_tag_and_setting_drift() {
    check(
        |world| {
            drop(find_resource_mut(world, Kind::Vpc, "main").tags.insert("Environment".to_owned(), "prod".to_owned()));
        },
        &["update vpc/main: tag Environment is prod, desired dev"],
    );
    // The role tag was changed manually: the VPC is matched by name, not duplicated.
    check(
        |world| drop(find_resource_mut(world, Kind::Vpc, "main").tags.insert(ROLE_TAG.to_owned(), "old".to_owned())),
        &["update vpc/main: tag kvstore:role is old, desired main"],
    );
    // Two gateways with the same name and no role tag, as after a lost response and a manual edit: the used one stays.
    check(
        |world| {
            let gateway = find_resource_mut(world, Kind::InternetGateway, "main");
            let _role = gateway.tags.remove(ROLE_TAG);
            let id = format!("a-{}", gateway.id);
            let second =
                ObservedResource { id, spec: Spec::InternetGateway(InternetGateway { vpc: None }), ..gateway.clone() };
            world.observed.found.push(second);
        },
        &[
            "update internet-gateway/main: tag kvstore:role is none, desired main",
            "delete internet-gateway/ID: a duplicate; internet-gateway-N is in use by 1 resource",
        ],
    );
    check(
        |world| {
            if let Spec::LogGroup(group) = &mut find_resource_mut(world, Kind::LogGroup, "flow-logs").spec {
                group.retention_days = None;
            }
        },
        &["update log-group/flow-logs !!: retention days is none, desired 30"],
    );
    check(
        |world| {
            if let Spec::LoadBalancer(LoadBalancer { idle_timeout_seconds, .. }) =
                &mut find_resource_mut(world, Kind::LoadBalancer, "main").spec
            {
                *idle_timeout_seconds = 7;
            }
        },
        &["update load-balancer/main: idle timeout is 7, desired 60"],
    );
}

#[test]
fn deletes_manually_added_resources() {
    check(
        |world| {
            let group = find_resource_id(world, Kind::SecurityGroup, "nodes");
            world.push_untagged(allow_all_rule(Direction::In, &group, Peer::Cidr("0.0.0.0/0".to_owned())));
        },
        &["delete security-group-rule/ID !: not part of the cluster"],
    );
    check(
        |world| {
            let group = find_resource_id(world, Kind::SecurityGroup, "default");
            world.push_untagged(allow_all_rule(Direction::Out, &group, Peer::Cidr("0.0.0.0/0".to_owned())));
        },
        &["delete security-group-rule/ID !: not part of the cluster"],
    );
    check(
        |world| drop(add_owned(world, Spec::ElasticIp(ElasticIp {}), "us-east-1e")),
        &["delete elastic-ip/ID !!: not part of the cluster"],
    );
}

#[test]
fn recreates_manually_deleted_resources() {
    check(
        |world| {
            let nat = find_resource_id(world, Kind::NatGateway, "us-east-1a");
            world.remove(Kind::NatGateway, &nat);
        },
        &[
            "create nat-gateway/us-east-1a: it does not exist",
            "update route/private-us-east-1a/0.0.0.0/0 !: target is nat-gateway-N, desired nat-gateway/us-east-1a",
        ],
    );
    check(
        |world| {
            let instance = find_resource_id(world, Kind::Instance, "a1");
            world.remove(Kind::Instance, &instance);
            let named = Reference::Id(instance);
            let target = world.ids(|one| one.spec.references().contains(&named));
            assert_eq!(target.len(), 1, "the registration stays behind");
        },
        &[
            "create instance/a1: it does not exist",
            "create volume-attachment/a1: it does not exist",
            "create target-registration/nodes/a1/8080: it does not exist",
            "delete target-registration/ID !: not part of the cluster",
        ],
    );
}

#[test]
fn replaces_failed_resource_and_updates_dependents() {
    check(
        |world| {
            let reason = "Gateway.NotAttached".to_owned();
            find_resource_mut(world, Kind::NatGateway, "us-east-1a").condition = ResourceStatus::Failed { reason };
        },
        &[
            "delete nat-gateway/us-east-1a: it failed: Gateway.NotAttached",
            "create nat-gateway/us-east-1a: it failed: Gateway.NotAttached",
            "update route/private-us-east-1a/0.0.0.0/0 !: target is nat-gateway-N, desired nat-gateway/us-east-1a",
        ],
    );
}

#[test]
fn awaits_pending_and_recreates_deleting_resources() {
    check(
        |world| {
            let state = "pending".to_owned();
            find_resource_mut(world, Kind::NatGateway, "us-east-1a").condition = ResourceStatus::Pending { state };
        },
        &["await nat-gateway/us-east-1a: it is not ready yet (pending)"],
    );
    check(
        |world| {
            let state = "deleting".to_owned();
            find_resource_mut(world, Kind::NatGateway, "us-east-1a").condition = ResourceStatus::Deleting { state };
        },
        &[
            "create nat-gateway/us-east-1a: nat-gateway-N is being deleted (deleting)",
            "update route/private-us-east-1a/0.0.0.0/0 !: target is nat-gateway-N, desired nat-gateway/us-east-1a",
        ],
    );
}

/// A VPC has one gateway, which cannot be detached while public addresses are in use. The attached one stays even if
/// routes still refer to the other.
#[test]
fn keeps_attached_gateway_among_duplicates() {
    let second = |world: &mut CloudModel, id: &str, vpc: Option<String>| {
        let mut second = find_resource_mut(world, Kind::InternetGateway, "main").clone();
        second.id = id.to_owned();
        second.spec = Spec::InternetGateway(InternetGateway { vpc: vpc.map(Reference::Id) });
        world.observed.found.push(second);
    };
    check(
        |world| {
            second(world, "igw-a", None);
            // Remove the routes, so that only the attachment distinguishes the gateways.
            let out = |one: &ObservedResource| matches!(&one.spec, Spec::Route(route) if matches!(route.target, RouteTarget::InternetGateway(_)));
            for (kind, id) in world.ids(out) {
                world.remove(kind, &id);
            }
        },
        &[
            "create route/public/0.0.0.0/0: it does not exist",
            "delete internet-gateway/ID: a duplicate; internet-gateway-N is kept",
        ],
    );
    let desired = build_desired_resources(two_zone_spec());
    let mut world = CloudModel::of(&desired);
    let vpc = find_resource_id(&world, Kind::Vpc, "main");
    let own = find_resource_id(&world, Kind::InternetGateway, "main");
    world.get_mut(Kind::InternetGateway, &own).spec = Spec::InternetGateway(InternetGateway { vpc: None });
    second(&mut world, "igw-a", Some(vpc));
    let plan = Plan::between(&desired, &world.observed);
    let goes = |step: &PlanStep| match &step.action {
        StepAction::Delete { found } if found.kind() == Kind::InternetGateway => Some(found.id.clone()),
        _ => None,
    };
    let gone: Vec<String> = plan.steps.iter().filter_map(goes).collect();
    assert_eq!(gone, [own], "{:?}", step_lines(&plan));
}

#[test]
fn keeps_the_duplicate_in_use() {
    check(
        |world| {
            let mut second = find_resource_mut(world, Kind::Vpc, "main").clone();
            second.id = "vpc-a".to_owned();
            world.observed.found.push(second);
            // The duplicate VPC has its own default group, which is deleted with it.
            let group = find_resource_mut(world, Kind::SecurityGroup, "default").clone();
            let mut spec = group.spec;
            if let Spec::SecurityGroup(group) = &mut spec {
                group.vpc = Reference::Id("vpc-a".to_owned());
            }
            world.push_untagged(spec);
        },
        &["delete vpc/ID: a duplicate; vpc-N is in use by others"],
    );
}

#[test]
fn creates_new_certificate_before_deleting_old() {
    check(
        |world| {
            if let Spec::Certificate(certificate) = &mut find_resource_mut(world, Kind::Certificate, "lb").spec {
                certificate.domain = "old.example".to_owned();
            }
        },
        &[
            "create certificate/lb: domain is old.example, desired *.us-east-1.elb.amazonaws.com, which cannot be changed in place",
            "update listener/main/8080 !: certificate is certificate-N, desired certificate/lb",
            "delete certificate/lb !!: domain is old.example, desired *.us-east-1.elb.amazonaws.com, which cannot be changed in place",
        ],
    );
}

#[test]
fn target_group_replacement_cascades_to_rule_and_targets() {
    check(
        |world| {
            if let Spec::TargetGroup(group) = &mut find_resource_mut(world, Kind::TargetGroup, "nodes").spec {
                group.port = 9999;
            }
        },
        &[
            "delete listener-rule/main/8080/1 !: changing target group requires replacing the resource",
            "delete target-group/nodes !!: port is 9999, desired 8080, which cannot be changed in place",
            "create target-group/nodes: port is 9999, desired 8080, which cannot be changed in place",
            "create listener-rule/main/8080/1: changing target group requires replacing the resource",
            "create target-registration/nodes/a1/8080: it is deleted together with target-group/nodes",
            "create target-registration/nodes/b1/8080: it is deleted together with target-group/nodes",
        ],
    );
}

#[test]
fn type_change_replaces_instance_and_keeps_volume() {
    check(
        |world| {
            if let Spec::Instance(instance) = &mut find_resource_mut(world, Kind::Instance, "a1").spec {
                instance.instance_type = "t3.micro".to_owned();
            }
        },
        &[
            "delete target-registration/nodes/a1/8080 !: it refers to instance/a1, which is being replaced",
            "delete instance/a1 !!: type is t3.micro, desired m6i.large, which cannot be changed in place",
            "create instance/a1: type is t3.micro, desired m6i.large, which cannot be changed in place",
            "create volume-attachment/a1: it is deleted together with instance/a1",
            "create target-registration/nodes/a1/8080: it refers to instance/a1, which is being replaced",
        ],
    );
}

#[test]
fn adds_missing_rule_before_deleting_extra_rule() {
    let desired = build_desired_resources(two_zone_spec());
    let mut world = CloudModel::of(&desired);
    open_gossip(&mut world);
    let plan = plan_and_converge(&desired, &mut world);
    let expected = [
        "create security-group-rule/nodes/in/udp/7947/nodes: it does not exist",
        "delete security-group-rule/ID !: not part of the cluster",
    ];
    assert_eq!(step_lines(&plan), expected);
    assert_eq!(plan.steps[1].after, [0].into());
}

fn open_gossip(world: &mut CloudModel) {
    let gossip = world.ids(|one| {
        matches!(&one.spec, Spec::SecurityGroupRule(rule) if rule.protocol == "udp" && matches!(rule.peer, Peer::Group(_)))
    });
    let (kind, id) = gossip.first().expect("the gossip rule").clone();
    if let Spec::SecurityGroupRule(rule) = &mut world.get_mut(kind, &id).spec {
        rule.peer = Peer::Cidr("0.0.0.0/0".to_owned());
    }
}

#[test]
fn undesired_volumes_are_reported_and_kept() {
    let desired = build_desired_resources(two_zone_spec());
    let mut world = CloudModel::of(&desired);
    let volume = Volume {
        zone: "us-east-1a".to_owned(),
        gib: 1,
        volume_type: "gp3".to_owned(),
        encrypted: true,
        kms_key: None,
        recorded_id: None,
        is_restored: false,
    };
    let old = add_owned(&mut world, Spec::Volume(volume.clone()), "z9");
    let second = add_owned(&mut world, Spec::Volume(volume), "a1");
    let plan = plan_and_converge(&desired, &mut world);
    assert_eq!(step_lines(&plan), Vec::<String>::new());
    let notes: Vec<String> = plan.notes.iter().map(|note| format!("{}: {}", note.key, note.text)).collect();
    let kept = find_resource_id(&world, Kind::Volume, "a1");
    assert_eq!(
        notes,
        [
            format!("volume/{old}: not part of the cluster; it is kept, because it may hold data"),
            format!(
                "volume/{second}: a duplicate; {kept} is in use by 1 resource; it is kept, because it may hold data"
            ),
        ]
    );
}

#[test]
fn differences_that_cannot_be_repaired_are_reported_and_left() {
    let mut desired = build_desired_resources(two_zone_spec());
    let mut world = CloudModel::of(&desired);
    if let Spec::Volume(volume) = &mut find_resource_mut(&mut world, Kind::Volume, "a1").spec {
        volume.gib = 500;
    }
    let instance = find_resource_mut(&mut world, Kind::Instance, "a1");
    if let Spec::Instance(instance) = &mut instance.spec {
        instance.user_data_digest = "0000".to_owned();
    }
    let _old = instance.tags.insert("kvstore:user-data".to_owned(), "0000".to_owned());
    for one in desired.iter_mut().filter(|one| one.key.kind == Kind::Instance) {
        let _none = one.tags.insert("kvstore:user-data".to_owned(), "1111".to_owned());
    }
    let plan = plan_and_converge(&desired, &mut world);
    assert_eq!(step_lines(&plan), Vec::<String>::new());
    let notes: Vec<&str> = plan.notes.iter().map(|note| note.text.split(", desired").next().unwrap()).collect();
    assert_eq!(notes, ["size in GiB is 500", "user data is 0000"]);
}

#[test]
fn reports_all_blockers() {
    let desired = build_desired_resources(two_zone_spec());
    let mut world = CloudModel::of(&desired);
    let unseen = UnreadableKinds {
        kinds: vec![Kind::FlowLog],
        action: "ec2:DescribeFlowLogs".to_owned(),
        reason: "not authorised".to_owned(),
        permission: true,
    };
    world.observed.found.retain(|one| one.kind() != Kind::FlowLog);
    world.observed.unseen.push(unseen.clone());
    let terraform = "terraform".to_owned();
    let _own = find_resource_mut(&mut world, Kind::Vpc, "main").tags.insert(MANAGED_BY.to_owned(), terraform.clone());
    let balancer = find_resource_id(&world, Kind::LoadBalancer, "main");
    let _own = world.get_mut(Kind::LoadBalancer, &balancer).tags.remove(CLUSTER_TAG);
    let plan = Plan::between(&desired, &world.observed);
    let vpc = find_resource_id(&world, Kind::Vpc, "main");
    let foreign = Blocker::Foreign {
        key: ResourceKey::new(Kind::LoadBalancer, "main"),
        name: "kvstore-dev-alb".to_owned(),
        id: balancer,
        why: "it has no tag kvstore:cluster".to_owned(),
    };
    assert_eq!(
        plan.blockers,
        [Blocker::Unseen(unseen), Blocker::OtherManager { id: vpc, manager: terraform }, foreign]
    );
    // Resources that may already exist are not created.
    let made =
        |kind| plan.steps.iter().any(|step| step.kind() == kind && matches!(step.action, StepAction::Create { .. }));
    assert!(!made(Kind::FlowLog) && !made(Kind::LoadBalancer));
    assert_eq!(Plan::removal(&world.observed, true).blockers.len(), 2);
}

#[test]
fn deletes_duplicate_vpc_with_its_subnets() {
    let desired = build_desired_resources(two_zone_spec());
    let mut world = CloudModel::of(&desired);
    // A duplicate VPC with a subnet, as left by an interrupted run.
    let mut vpc = find_resource_mut(&mut world, Kind::Vpc, "main").clone();
    vpc.id = "vpc-b".to_owned();
    let mut subnet = find_resource_mut(&mut world, Kind::Subnet, "public-us-east-1a").clone();
    subnet.id = "subnet-b".to_owned();
    if let Spec::Subnet(subnet) = &mut subnet.spec {
        subnet.vpc = Reference::Id("vpc-b".to_owned());
    }
    world.observed.found.extend([vpc, subnet]);
    let plan = plan_and_converge(&desired, &mut world);
    assert_eq!(
        step_lines(&plan),
        [
            "delete subnet/ID: a duplicate; subnet-N is in use by others",
            "delete vpc/ID: a duplicate; vpc-N is in use by others",
        ]
    );
}

#[test]
fn orders_resources_with_circular_dependencies() {
    let mut desired = build_desired_resources(two_zone_spec());
    let table = ResourceKey::new(Kind::RouteTable, "public");
    let at = desired.iter().position(|one| one.key.kind == Kind::Subnet).expect("there are subnets");
    let subnet = desired[at].key.clone();
    desired[at].needs.push(table.clone());
    for one in desired.iter_mut().filter(|one| one.key == table) {
        one.needs = vec![subnet.clone(), table.clone()];
    }
    let plan = Plan::between(&desired, &CloudModel::empty().observed);
    assert_eq!(plan.steps.len(), desired.len());
    for (at, step) in plan.steps.iter().enumerate() {
        assert!(step.after.iter().all(|first| *first < at), "{} waits for a later step", step.key);
    }
}

#[test]
fn zone_change_replaces_load_balancer_only_if_necessary() {
    // A public subnet takes over another subnet's block, which forces the load balancer's replacement.
    check_deleted_kinds(
        |draft| {
            draft.zones[0].private_cidr = Some("10.0.192.0/19".to_owned());
            draft.zones[0].public_cidr = Some("10.0.0.0/19".to_owned());
        },
        &[Kind::LoadBalancer, Kind::Instance, Kind::NatGateway],
    );
    // Adding a zone updates the load balancer in place.
    check_deleted_kinds(|draft| draft.zones.push(AwsZoneSpec::new("us-east-1c")), &[]);
}

/// Asserts which of load balancers, instances and NAT gateways `change` causes to be deleted.
fn check_deleted_kinds(change: impl Fn(&mut NetworkSpec), expected: &[Kind]) {
    let mut draft = two_zone_spec();
    for (at, zone) in draft.zones.iter_mut().enumerate() {
        zone.private_cidr = Some(format!("10.0.{}.0/19", 64 * at));
        zone.public_cidr = Some(format!("10.0.{}.0/19", 64 * at + 32));
    }
    let mut world = CloudModel::of(&build_desired_resources(draft.clone()));
    change(&mut draft);
    let plan = plan_and_converge(&build_desired_resources(draft), &mut world);
    let serving = |kind: &Kind| matches!(kind, Kind::LoadBalancer | Kind::Instance | Kind::NatGateway);
    let deleted = plan.steps.iter().filter(|step| matches!(step.action, StepAction::Delete { .. }));
    let kinds: BTreeSet<Kind> = deleted.map(|step| step.key.kind).filter(serving).collect();
    assert_eq!(kinds, expected.iter().copied().collect());
}

#[test]
fn removes_mutually_referencing_security_groups() {
    let mut world = CloudModel::of(&build_desired_resources(two_zone_spec()));
    let rules = |plan: &Plan| plan.steps.iter().filter(|step| step.kind() == Kind::SecurityGroupRule).count();
    // Without mutual references, rules are deleted with their groups.
    assert_eq!(rules(&Plan::removal(&world.observed, false)), 0);
    let [one, other] = ["nodes", "lb"].map(|role| find_resource_id(&world, Kind::SecurityGroup, role));
    for (group, peer) in [(&one, &other), (&other, &one)] {
        world.push_untagged(allow_all_rule(Direction::In, group, Peer::Group(Reference::Id(peer.clone()))));
    }
    let mut last_first = world.clone();
    let plan = Plan::removal(&world.observed, false);
    last_first.apply_last_first(&plan);
    world.apply(&plan);
    assert_eq!((world.observed.found.len(), last_first.observed.found.len()), (0, 0));
}

#[test]
fn subnet_may_revert_to_default_acl() {
    let mut desired = build_desired_resources(two_zone_spec());
    let unwanted = |kind| matches!(kind, Kind::NetworkAclAssociation | Kind::NetworkAclEntry | Kind::NetworkAcl);
    let mut world = CloudModel::of(&desired);
    desired.retain(|one| !unwanted(one.key.kind));
    for one in &mut desired {
        one.needs.retain(|key| !unwanted(key.kind));
    }
    let plan = plan_and_converge(&desired, &mut world);
    let deleted = |kind| plan.steps.iter().filter(|step| step.kind() == kind).count();
    assert_eq!([Kind::NetworkAclAssociation, Kind::NetworkAclEntry, Kind::NetworkAcl].map(deleted), [4, 0, 2]);
}

type PlanSpecEdit = fn(&mut NetworkSpec);

#[test]
fn changing_replicas_or_partitions_blocks_plan() {
    let mut world = CloudModel::of(&build_desired_resources(NetworkSpec::default()));
    let cases: [(PlanSpecEdit, &str); 2] = [
        (|draft| draft.partitions = 512, "256 partitions, which cannot be changed to 512"),
        (|draft| (draft.replicas, draft.accept_zone_outage) = (1, true), "3 replicas, which cannot be changed to 1"),
    ];
    for (change, what) in cases {
        let mut draft = NetworkSpec::default();
        change(&mut draft);
        let plan = Plan::between(&build_desired_resources(draft), &world.observed);
        let reported: Vec<String> = plan.blockers.iter().map(ToString::to_string).collect();
        assert_eq!(reported.len(), 1, "once for all nodes: {reported:?}");
        assert!(reported[0].contains(what), "{reported:?}");
    }
    // Unknown start-up settings do not block the plan.
    for one in &mut world.observed.found {
        if let Spec::Instance(instance) = &mut one.spec {
            instance.started_with = None;
        }
    }
    let draft = NetworkSpec { partitions: 512, ..NetworkSpec::default() };
    assert_eq!(Plan::between(&build_desired_resources(draft), &world.observed).blockers, []);
}

#[test]
fn full_acl_omits_path_mtu_entry_with_note() {
    let rule = |protocol: &str, ports: String, peer: &str| RuleSpec {
        group: "nodes".to_owned(),
        direction: "in".to_owned(),
        protocol: protocol.to_owned(),
        ports,
        peer: peer.to_owned(),
        description: "asked for".to_owned(),
    };
    let entries_and_notes = |rules: Vec<RuleSpec>| {
        let desired = build_desired_resources(NetworkSpec { rules, ..two_zone_spec() });
        let plan = Plan::between(&desired, &CloudModel::empty().observed);
        let large = |one: &&DesiredResource| matches!(&one.spec, Spec::NetworkAclEntry(entry) if entry.number == 420);
        let notes: Vec<String> = plan.notes.iter().map(|note| note.key.to_string()).collect();
        (desired.iter().filter(large).count(), notes)
    };
    assert_eq!(entries_and_notes(Vec::new()), (4, Vec::new()));
    let mut rules: Vec<RuleSpec> = (200..206).map(|port| rule("udp", port.to_string(), "10.0.0.0/16")).collect();
    assert_eq!(entries_and_notes(rules.clone()), (4, Vec::new()), "there is room for one more");
    rules.push(rule("tcp", "9200".to_owned(), "10.1.0.0/16"));
    assert_eq!(entries_and_notes(rules), (3, vec!["network-acl/private".to_owned()]));
}
