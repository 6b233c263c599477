//! Plans in an account where others restore snapshots and attach policies.

use super::cloud_model::CloudModel;
use super::{build_desired_resources, two_zone_spec};
use crate::network::NetworkSpec;
use crate::plan::{Blocker, DataVolumes, Plan, StepAction};
use crate::resource::{Kind, Reference, ResourceKey, Role, Spec, VolumeAttachment};

const CANDIDATES: [&str; 3] = ["vol-1", "vol-2", "vol-3"];

fn id_of(world: &CloudModel, kind: Kind, role: &str) -> String {
    world.ids(|one| one.kind() == kind && one.role() == Some(role)).remove(0).1
}

/// Replaces the volume of a1 with three detached ones. Only `best_fit` has the desired size and all tags.
fn with_copies(mut world: CloudModel, best_fit: &str) -> CloudModel {
    let id = id_of(&world, Kind::Volume, "a1");
    let original = world.get_mut(Kind::Volume, &id).clone();
    let reference = Reference::Id(id.clone());
    world.observed.found.retain(|one| one.id != id && !one.spec.references().contains(&reference));

    for candidate in CANDIDATES {
        let mut copy = original.clone();
        copy.id = candidate.to_owned();
        if candidate != best_fit
            && let Spec::Volume(volume) = &mut copy.spec
        {
            volume.gib = 1;
            copy.tags.remove("Project");
        }
        world.observed.found.push(copy);
    }
    world
}

fn attach(world: &mut CloudModel, volume: &str, node: &str, device: &str) {
    let instance = Reference::Id(id_of(world, Kind::Instance, node));
    let attachment = VolumeAttachment { volume: Reference::Id(volume.to_owned()), instance, device: device.to_owned() };
    world.push_untagged(Spec::VolumeAttachment(attachment));
}

#[track_caller]
fn check_choice(world: &CloudModel, recorded: Option<&str>, expected: Option<&str>) {
    let key = ResourceKey::new(Kind::Volume, "a1");
    let mut desired = build_desired_resources(two_zone_spec());
    let Spec::Volume(volume) = &mut desired.iter_mut().find(|one| one.key == key).unwrap().spec else {
        panic!("{key}")
    };
    volume.recorded_id = recorded.map(str::to_owned);

    let plan = Plan::between(&desired, &world.observed);

    let chosen = plan.ids.iter().find(|(one, _)| *one == key).map(|(_, id)| id.as_str());
    assert_eq!(chosen, expected, "recorded: {recorded:?}");
    if expected.is_some() {
        assert_eq!(plan.blockers, []);
    } else {
        let ids = CANDIDATES.map(str::to_owned).into();
        assert_eq!(plan.blockers, [Blocker::AmbiguousVolume { node: "a1".to_owned(), ids }]);
        assert!(!plan.listing().contains("a duplicate"), "{}", plan.listing());
    }
    assert_eq!(Plan::removal(&world.observed, true).blockers, []);
}

#[test]
fn only_an_attachment_or_the_record_chooses_among_volumes() {
    let complete = CloudModel::of(&build_desired_resources(two_zone_spec()));
    for best_fit in CANDIDATES {
        for recorded in [None, Some("vol-1"), Some("vol-3"), Some("vol-deleted")] {
            let detached = with_copies(complete.clone(), best_fit);
            let by_record = recorded.filter(|id| CANDIDATES.contains(id));
            check_choice(&detached, recorded, by_record);

            for (node, device, expected) in
                [("a1", "/dev/sdf", Some("vol-2")), ("a1", "/dev/sdg", by_record), ("b1", "/dev/xvdf", by_record)]
            {
                let mut world = detached.clone();
                attach(&mut world, "vol-2", node, device);
                check_choice(&world, recorded, expected);
            }
        }
    }
}

/// Returns the volumes of a1 that `down --delete-data`, `--replace-volume` and the node's removal each delete.
fn deleted_volumes(world: &CloudModel, recorded: Option<&str>) -> [Vec<String>; 3] {
    let recorded = recorded.map(|id| ("a1".to_owned(), id.to_owned())).into_iter().collect();
    let observed = DataVolumes::of(&world.observed, &recorded).without_unproven(&world.observed);
    let a1 = ["a1".parse().unwrap()];
    let [_, replacement] = Plan::discarding(&[], &observed, &[], &a1);

    [Plan::removal(&observed, false), replacement, Plan::remains(&observed, &a1)].map(|plan| {
        let deleted = plan.steps.into_iter().filter_map(|step| match step.action {
            StepAction::Delete { found } if CANDIDATES.contains(&found.id.as_str()) => Some(found.id),
            _ => None,
        });
        deleted.collect()
    })
}

#[test]
fn only_a_volume_that_is_known_to_be_the_nodes_is_deleted() {
    let complete = with_copies(CloudModel::of(&build_desired_resources(two_zone_spec())), "vol-3");
    // vol-1 was created empty, and the others were restored from its snapshots.
    for present in 0..8 {
        let mut detached = complete.clone();
        let mut existing = Vec::new();
        for (bit, id) in CANDIDATES.into_iter().enumerate() {
            let Spec::Volume(volume) = &mut detached.get_mut(Kind::Volume, id).spec else { panic!("{id}") };
            volume.is_restored = id != "vol-1";
            if present & (1 << bit) == 0 { detached.remove(Kind::Volume, id) } else { existing.push(id) }
        }

        let places = [("a1", "/dev/sdf"), ("a1", "/dev/sdg"), ("b1", "/dev/xvdf")];
        let attachments = existing.iter().flat_map(|id| places.map(|(node, device)| Some((*id, node, device))));
        for attachment in attachments.chain([None]) {
            let mut world = detached.clone();
            if let Some((id, node, device)) = attachment {
                attach(&mut world, id, node, device);
            }
            for recorded in [None, Some("vol-1"), Some("vol-2"), Some("vol-deleted")] {
                let expected = match (attachment, recorded) {
                    (Some((id, "a1", "/dev/sdf")), _) => vec![id],
                    (_, Some(id)) if existing.contains(&id) => vec![id],
                    (_, None) if existing == ["vol-1"] => vec!["vol-1"],
                    _ => Vec::new(),
                };
                for deleted in deleted_volumes(&world, recorded) {
                    assert_eq!(deleted, expected, "{existing:?}, attached: {attachment:?}, recorded: {recorded:?}");
                }
            }
        }
    }
}

#[test]
fn stages_postpone_only_the_removal_of_policies() {
    let node_policies = vec!["arn:aws:iam::aws:policy/Logs".to_owned()];
    let desired = build_desired_resources(NetworkSpec { node_policies, ..two_zone_spec() });
    let is_postponed = |edit: fn(&mut Role)| {
        let mut world = CloudModel::of(&desired);
        let id = id_of(&world, Kind::Role, "nodes");
        let Spec::Role(role) = &mut world.get_mut(Kind::Role, &id).spec else { panic!("{id}") };
        role.managed_policies.insert("arn:aws:iam::aws:policy/LogsAndMore".to_owned());
        edit(role);
        assert_eq!(Plan::between(&desired, &world.observed).steps.len(), 1);
        Plan::stage(&desired, &world.observed, &[]).is_empty()
    };

    assert!(is_postponed(|_| ()));
    assert!(is_postponed(|role| drop(role.policies.insert("added".to_owned(), "{}".to_owned()))));
    assert!(!is_postponed(|role| role.managed_policies.retain(|arn| !arn.ends_with("/Logs"))));
    assert!(!is_postponed(|role| role.policies.clear()));
    assert!(!is_postponed(|role| role.trust.clear()));
}
