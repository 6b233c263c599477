//! The raw differences between desired and observed resources, before any planning.
//!
//! In a plan, one difference can cause many steps, but verification needs the root causes. So nothing cascades here: a
//! load balancer that must be replaced does not make its listener differ. Resources that are being deleted count as
//! absent, and foreign ones are omitted.

use std::collections::BTreeMap;

use super::FieldDifference;
use super::compare::differences;
use super::matching::{MatchStatus, Matching, is_default_group};
use super::owned::{ObservedIndex, OwnedResources};
use crate::observed::{ObservedCluster, ObservedResource};
use crate::resource::{DesiredResource, IdentifiedBy, ResourceKey, Spec};

/// A desired resource that exists in the cloud.
#[derive(Debug, Clone)]
pub struct MatchedResource<'a> {
    pub resource: &'a DesiredResource,
    pub found: &'a ObservedResource,
    /// All differences, including those that a plan leaves alone.
    pub differences: Vec<FieldDifference>,
}

/// A resource of the cluster that is not desired.
#[derive(Debug, Clone)]
pub struct ExtraResource<'a> {
    pub found: &'a ObservedResource,
    /// The observed settings, with references to kept resources translated to keys.
    pub spec: Spec,
    /// Whether the resource is part of another undesired resource, and would be deleted with it.
    pub follows: bool,
}

/// A duplicate of a desired resource.
#[derive(Debug, Clone)]
pub struct DuplicateResource<'a> {
    /// The redundant resource.
    pub found: &'a ObservedResource,
    /// The resource that is kept instead of the duplicate.
    pub kept: &'a ObservedResource,
}

/// The cluster's desired and observed resources, matched with each other.
#[derive(Debug, Clone)]
pub struct ResourceComparison<'a> {
    /// The desired resources that exist in the cloud.
    pub kept: BTreeMap<&'a ResourceKey, MatchedResource<'a>>,
    /// The desired resources that were not found in the cloud.
    pub missing: Vec<&'a DesiredResource>,
    /// Duplicates of kept resources.
    pub seconds: Vec<DuplicateResource<'a>>,
    /// The observed resources that are not desired.
    pub extras: Vec<ExtraResource<'a>>,
}

impl<'a> ResourceComparison<'a> {
    /// Matches observed resources to desired ones and compares them.
    #[must_use]
    pub fn of(desired: &'a [DesiredResource], observed: &'a ObservedCluster) -> Self {
        let owned = OwnedResources::of(observed);
        let matching = Matching::of(desired, &owned);

        let mut matched = BTreeMap::new();
        let mut missing = Vec::new();
        for (resource, kept) in desired.iter().zip(&matching.kept) {
            let Some(index) = *kept else {
                missing.push(resource);
                continue;
            };
            let found = owned.found[index];
            let differences = differences(resource, found, &matching.spec_with_keys(&owned, desired, index));
            matched.insert(&resource.key, MatchedResource { resource, found, differences });
        }

        let mut duplicates = Vec::new();
        let mut extras = Vec::new();
        for (index, status) in matching.statuses.iter().enumerate() {
            let found = owned.found[index];
            match status {
                MatchStatus::Kept(_) | MatchStatus::Deleting => {}
                MatchStatus::Duplicate(kept) => {
                    duplicates.push(DuplicateResource { found, kept: owned.found[*kept] });
                }
                MatchStatus::Extra => {
                    let spec = matching.spec_with_keys(&owned, desired, index);
                    let is_deleted_with_parent = has_undesired_parent(&owned, &matching, index);
                    extras.push(ExtraResource { found, spec, follows: is_deleted_with_parent });
                }
            }
        }

        Self { kept: matched, missing, seconds: duplicates, extras }
    }
}

/// Returns whether a resource is part of another one that is not kept.
fn has_undesired_parent(owned: &OwnedResources<'_>, matching: &Matching, index: ObservedIndex) -> bool {
    let spec = &owned.found[index].spec;
    let is_child = spec.kind().identity() == IdentifiedBy::Content || is_default_group(spec);
    is_child && owned.uses[index].iter().any(|used| !matches!(matching.statuses[*used], MatchStatus::Kept(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::NetworkSpec;
    use crate::plan::tests::build_desired_resources;
    use crate::plan::tests::cloud_model::CloudModel;
    use crate::resource::Kind;

    #[test]
    fn differences_do_not_cascade() {
        let desired = build_desired_resources(NetworkSpec::default());
        let mut world = CloudModel::of(&desired);
        let all = ResourceComparison::of(&desired, &world.observed);
        assert_eq!((all.kept.len(), all.missing.len(), all.extras.len(), all.seconds.len()), (desired.len(), 0, 0, 0));
        assert!(all.kept.values().all(|kept| kept.differences.is_empty()));

        // A plan would replace the load balancer, its listener and its rule.
        let id = world.ids(|one| one.kind() == Kind::LoadBalancer).remove(0).1;
        let Spec::LoadBalancer(balancer) = &mut world.get_mut(Kind::LoadBalancer, &id).spec else { panic!("{id}") };
        balancer.internet_facing = false;
        let all = ResourceComparison::of(&desired, &world.observed);
        let differing: Vec<_> = all.kept.values().filter(|kept| !kept.differences.is_empty()).collect();
        assert_eq!(differing.len(), 1);
        assert_eq!(differing[0].differences[0].field, "internet facing");
    }

    #[test]
    fn children_of_extra_resource_are_marked() {
        let desired = build_desired_resources(NetworkSpec::default());
        let mut world = CloudModel::of(&desired);
        let id = world.ids(|one| one.kind() == Kind::LoadBalancer).remove(0).1;
        let _role = world
            .get_mut(Kind::LoadBalancer, &id)
            .tags
            .insert(crate::resource::ROLE_TAG.to_owned(), "other".to_owned());
        world.get_mut(Kind::LoadBalancer, &id).name = "other".to_owned();
        let all = ResourceComparison::of(&desired, &world.observed);
        let extras: Vec<(Kind, bool)> = all.extras.iter().map(|extra| (extra.found.kind(), extra.follows)).collect();
        let expected = [(Kind::LoadBalancer, false), (Kind::Listener, true), (Kind::ListenerRule, true)];
        assert_eq!(extras, expected);
    }
}
