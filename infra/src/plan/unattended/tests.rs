//! Tests the decision over all combinations of a node's state, its volume's, and drift elsewhere.
//!
//! Each plan is applied to the model of the cloud, and the test checks which resources have changed.

use super::*;
use crate::network::NetworkSpec;
use crate::observed::ResourceStatus;
use crate::plan::tests::build_desired_resources;
use crate::plan::tests::cloud_model::CloudModel;
use crate::resource::VolumeAttachment;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Machine {
    Serving,
    Unhealthy,
    /// As after `kvctl node stop`.
    Deregistered,
    Retired,
    Stopped,
    ShuttingDown,
    Terminated,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Disk {
    Own,
    OwnBesideCopy,
    Detached,
    Deleted,
    OnlyCopy,
    Failed,
    Borrowed,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Drift {
    Nothing,
    /// The instances need this rule to boot.
    NodeRuleRevoked,
    FlowLogDeleted,
    PeerDeregistered,
    PeerLostEverything,
}

#[derive(Debug, Clone, Copy)]
struct Case {
    machine: Machine,
    disk: Disk,
    drift: Drift,
    is_unfinished: bool,
    is_outdated: bool,
}

fn id_of(world: &CloudModel, kind: Kind, role: &str) -> String {
    world.ids(|one| one.kind() == kind && one.role() == Some(role)).remove(0).1
}

/// Returns the first resource of `kind` that refers to `id`.
fn user_of(world: &CloudModel, kind: Kind, id: &str) -> Option<String> {
    let reference = Reference::Id(id.to_owned());
    world.ids(|one| one.kind() == kind && one.spec.references().contains(&reference)).pop().map(|(_, id)| id)
}

fn remove_user(world: &mut CloudModel, kind: Kind, id: &str) {
    if let Some(user) = user_of(world, kind, id) {
        world.remove(kind, &user);
    }
}

fn break_machine(world: &mut CloudModel, node: &str, machine: Machine) {
    let id = id_of(world, Kind::Instance, node);
    let target = user_of(world, Kind::TargetRegistration, &id).unwrap();
    if matches!(machine, Machine::Deregistered | Machine::ShuttingDown | Machine::Terminated) {
        world.remove(Kind::TargetRegistration, &target);
    } else if machine != Machine::Serving {
        world.get_mut(Kind::TargetRegistration, &target).condition = ResourceStatus::Pending { state: String::new() };
    }

    let instance = world.get_mut(Kind::Instance, &id);
    match (machine, &mut instance.spec) {
        (Machine::Retired | Machine::Stopped, Spec::Instance(spec)) => spec.running = false,
        (Machine::ShuttingDown, _) => instance.condition = ResourceStatus::Deleting { state: String::new() },
        (Machine::Terminated, _) => world.remove(Kind::Instance, &id),
        _ => {}
    }
}

fn break_disk(world: &mut CloudModel, node: &str, disk: Disk) {
    let id = id_of(world, Kind::Volume, node);
    if matches!(disk, Disk::OwnBesideCopy | Disk::OnlyCopy) {
        let copy = ObservedResource { id: "vol-copy".to_owned(), ..world.get_mut(Kind::Volume, &id).clone() };
        world.observed.found.push(copy);
    }
    if matches!(disk, Disk::Detached | Disk::Deleted | Disk::OnlyCopy | Disk::Borrowed) {
        remove_user(world, Kind::VolumeAttachment, &id);
    }

    match disk {
        Disk::Deleted | Disk::OnlyCopy => world.remove(Kind::Volume, &id),
        Disk::Failed => world.get_mut(Kind::Volume, &id).condition = ResourceStatus::Failed { reason: String::new() },
        Disk::Borrowed => {
            let instance = Reference::Id("i-other".to_owned());
            let attachment = VolumeAttachment { volume: Reference::Id(id), instance, device: "/dev/sdg".to_owned() };
            world.push_untagged(Spec::VolumeAttachment(attachment));
        }
        Disk::Own | Disk::OwnBesideCopy | Disk::Detached => {}
    }
}

fn add_drift(world: &mut CloudModel, drift: Drift) {
    match drift {
        Drift::Nothing => {}
        Drift::NodeRuleRevoked => {
            let group = Reference::Id(id_of(world, Kind::SecurityGroup, "nodes"));
            let rules = world.ids(|one| matches!(&one.spec, Spec::SecurityGroupRule(rule) if rule.group == group));
            world.remove(Kind::SecurityGroupRule, &rules[0].1);
        }
        Drift::FlowLogDeleted => world.observed.found.retain(|one| one.kind() != Kind::FlowLog),
        Drift::PeerDeregistered => break_machine(world, "b1", Machine::Deregistered),
        Drift::PeerLostEverything => {
            break_machine(world, "b1", Machine::Terminated);
            break_disk(world, "b1", Disk::Deleted);
        }
    }
}

/// States the manual's rules for a1.
fn expected_action(Case { machine, disk, drift, is_unfinished, is_outdated }: Case) -> Option<RepairAction> {
    let is_attached = matches!(disk, Disk::Own | Disk::OwnBesideCopy);
    let has_volume = is_attached || disk == Disk::Detached;
    let can_launch = has_volume && drift != Drift::NodeRuleRevoked;
    match machine {
        Machine::Stopped => None,
        Machine::Retired => is_attached.then_some(RepairAction::Start),
        Machine::Terminated | Machine::ShuttingDown => can_launch.then_some(RepairAction::Launch),
        _ if is_outdated => can_launch.then_some(RepairAction::Replace),
        _ => {
            let is_incomplete = machine == Machine::Deregistered || disk == Disk::Detached;
            (is_unfinished && is_incomplete && has_volume).then_some(RepairAction::Finish)
        }
    }
}

fn check(desired: &[DesiredResource], complete: &CloudModel, case: Case) {
    let (instance, volume) = (id_of(complete, Kind::Instance, "a1"), id_of(complete, Kind::Volume, "a1"));
    let facts = RepairFacts {
        retired: (case.machine == Machine::Retired).then(|| instance.clone()).into_iter().collect(),
        outdated: case.is_outdated.then(|| instance.clone()).into_iter().collect(),
        unfinished: case.is_unfinished.then(|| "a1".parse().unwrap()).into_iter().collect(),
        volumes: DataVolumes::of(&complete.observed, &BTreeMap::new()).own,
    };
    let mut desired = desired.to_vec();
    for resource in &mut desired {
        if let Spec::Volume(spec) = &mut resource.spec {
            spec.recorded_id = facts.volumes.get(&resource.key.role).cloned();
        }
    }
    let mut world = complete.clone();
    break_machine(&mut world, "a1", case.machine);
    break_disk(&mut world, "a1", case.disk);
    add_drift(&mut world, case.drift);

    let repairs = NodeRepairs::decide(&desired, &world.observed, &facts);

    if case.machine == Machine::Serving {
        let would_return = expected_action(Case { machine: Machine::Terminated, ..case }).is_some();
        let rehearsal = NodeRepairs::rehearse(&desired, &world.observed, facts);
        assert_eq!(rehearsal.skipped.keys().any(|node| node.as_str() == "a1"), !would_return, "{case:?}");
    }

    let expected = expected_action(case);
    let actions: Vec<_> = repairs.actions.iter().map(|(node, action)| (node.as_str(), *action)).collect();
    assert_eq!(actions, Vec::from_iter(expected.map(|action| ("a1", action))), "{case:?} {:?}", repairs.skipped);
    if expected.is_none() {
        let is_down = !matches!(case.machine, Machine::Serving | Machine::Unhealthy | Machine::Deregistered);
        assert!(!is_down || repairs.skipped.keys().any(|node| node.as_str() == "a1"), "{case:?}");
        return assert_eq!(repairs.plan.steps, [], "{case:?}");
    }

    let before = world.observed.found.clone();
    world.apply_last_first(&repairs.plan);
    let current = id_of(&world, Kind::Instance, "a1");
    assert_eq!(current == instance, matches!(expected, Some(RepairAction::Start | RepairAction::Finish)), "{case:?}");
    assert!(world.observed.can_serve(&"a1".parse().unwrap()), "{case:?}");
    assert!(user_of(&world, Kind::TargetRegistration, &current).is_some(), "{case:?}");
    assert!(user_of(&world, Kind::Alarm, &current).is_some(), "{case:?}");
    assert_eq!(user_of(&world, Kind::VolumeAttachment, &current), user_of(&world, Kind::VolumeAttachment, &volume));

    let is_unrelated = |one: &&ObservedResource| {
        [&instance, &current]
            .iter()
            .all(|id| one.id != **id && !one.spec.references().contains(&Reference::Id((*id).clone())))
    };
    assert!(before.iter().filter(is_unrelated).eq(world.observed.found.iter().filter(is_unrelated)), "{case:?}");
}

#[test]
fn repair_changes_only_the_machine_of_a_node_that_needs_nothing_else() {
    use {Disk as V, Drift as D, Machine as M};
    let mut spec = NetworkSpec { alerts: Some("ops@example.com".to_owned()), ..NetworkSpec::default() };
    (spec.replicas, spec.accept_zone_outage) = (1, true);
    spec.zones.truncate(2);
    let desired = build_desired_resources(spec);
    let complete = CloudModel::of(&desired);

    for machine in [M::Serving, M::Unhealthy, M::Deregistered, M::Retired, M::Stopped, M::ShuttingDown, M::Terminated] {
        for disk in [V::Own, V::OwnBesideCopy, V::Detached, V::Deleted, V::OnlyCopy, V::Failed, V::Borrowed] {
            for drift in [D::Nothing, D::NodeRuleRevoked, D::FlowLogDeleted, D::PeerDeregistered, D::PeerLostEverything]
            {
                for (is_unfinished, is_outdated) in [(false, false), (false, true), (true, false), (true, true)] {
                    check(&desired, &complete, Case { machine, disk, drift, is_unfinished, is_outdated });
                }
            }
        }
    }
}
