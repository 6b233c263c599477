//! Matches observed resources to desired ones.
//!
//! Parents are matched first, because the key of a resource identified by content depends on which parent is kept.
//! Among duplicates, the one in use is kept. Fields are compared only to make that choice, and never for volumes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use super::compare::{can_update_in_place, differences};
use super::data_volume;
use super::owned::{ObservedIndex, OwnedResources};
use crate::observed::ResourceStatus;
use crate::resource::{DesiredResource, IdentifiedBy, Kind, Reference, ResourceKey, SecurityGroup, Spec};

/// Index of a desired resource.
pub(super) type DesiredIndex = usize;

/// The result of matching an observed resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MatchStatus {
    /// The observed resource matches the desired resource at this index.
    Kept(DesiredIndex),
    /// The observed resource duplicates the kept resource at this index.
    Duplicate(ObservedIndex),
    /// The observed resource matches no desired resource.
    Extra,
    /// The resource or its parent is being deleted.
    Deleting,
}

/// The correspondence between observed and desired resources.
pub(super) struct Matching {
    /// The match status of each observed resource, indexed like `OwnedResources::found`.
    pub(super) statuses: Vec<MatchStatus>,
    /// The observed resource that is kept for each desired one.
    pub(super) kept: Vec<Option<ObservedIndex>>,
    /// Desired resources with an observed counterpart that is being deleted.
    pub(super) deleting: BTreeMap<DesiredIndex, ObservedIndex>,
    /// Desired volumes with several candidates, any of which may hold the data. Their entry in `kept` is arbitrary.
    pub(super) ambiguous: BTreeMap<DesiredIndex, Vec<ObservedIndex>>,
}

impl Matching {
    /// Returns the matching when no resource is desired.
    pub(super) fn none(owned: &OwnedResources<'_>) -> Self {
        Self::of(&[], owned)
    }

    pub(super) fn of(desired: &[DesiredResource], owned: &OwnedResources<'_>) -> Self {
        let lookup = DesiredLookup::of(desired);
        let mut matching = Self {
            statuses: vec![MatchStatus::Extra; owned.found.len()],
            kept: vec![None; desired.len()],
            deleting: BTreeMap::new(),
            ambiguous: BTreeMap::new(),
        };

        // `found` is sorted by kind, so each kind is one range of it.
        let mut start = 0;
        while start < owned.found.len() {
            let kind = owned.found[start].kind();
            let end = start + owned.found[start..].iter().take_while(|found| found.kind() == kind).count();
            matching.match_kind(desired, owned, &lookup, start..end);
            start = end;
        }
        matching
    }

    /// Matches the observed resources in `range`, which are all of one kind, and keeps one for each desired resource.
    fn match_kind(
        &mut self,
        desired: &[DesiredResource],
        owned: &OwnedResources<'_>,
        lookup: &DesiredLookup<'_>,
        range: std::ops::Range<ObservedIndex>,
    ) {
        let mut candidates: BTreeMap<DesiredIndex, Vec<ObservedIndex>> = BTreeMap::new();
        let mut unmatched = Vec::new();
        for index in range {
            let desired_index = self.desired_of(owned, lookup, desired, index);
            if self.is_being_deleted(owned, index) {
                self.statuses[index] = MatchStatus::Deleting;
                if let Some(desired_index) = desired_index {
                    self.deleting.insert(desired_index, index);
                }
            } else if let Some(desired_index) = desired_index {
                candidates.entry(desired_index).or_default().push(index);
            } else {
                unmatched.push(index);
            }
        }

        // A match by name counts only if no resource has the desired role tag. A volume always counts, because the one
        // with the right tag may be a copy.
        for (desired_index, same_name) in candidates_by_name(owned, lookup, &unmatched) {
            let group = candidates.entry(desired_index).or_default();
            if group.is_empty() || desired[desired_index].key.kind == Kind::Volume {
                group.extend(same_name);
            }
        }

        for (desired_index, group) in candidates {
            self.keep_one(desired, desired_index, owned, &group);
        }
    }

    /// Whether an observed volume is one of several that may hold a node's data.
    pub(super) fn is_ambiguous(&self, index: ObservedIndex) -> bool {
        self.ambiguous.values().any(|candidates| candidates.contains(&index))
    }

    fn is_being_deleted(&self, owned: &OwnedResources<'_>, index: ObservedIndex) -> bool {
        matches!(owned.found[index].condition, ResourceStatus::Deleting { .. })
            || owned.deleted_with[index].is_some_and(|parent| self.statuses[parent] == MatchStatus::Deleting)
    }

    /// Returns the desired resource that the observed one at `index` is a candidate for.
    fn desired_of(
        &self,
        owned: &OwnedResources<'_>,
        lookup: &DesiredLookup<'_>,
        desired: &[DesiredResource],
        index: ObservedIndex,
    ) -> Option<DesiredIndex> {
        let found = owned.found[index];
        let kind = found.kind();
        // Every VPC has a default security group, and only that of the kept VPC is the desired one.
        if is_default_group(&found.spec) {
            let parent_vpc = owned.deleted_with[index]?;
            let is_vpc_kept = matches!(self.statuses[parent_vpc], MatchStatus::Kept(_));
            return if is_vpc_kept { lookup.default_group } else { None };
        }

        match kind.identity() {
            IdentifiedBy::Tag => lookup.key(&ResourceKey::new(kind, found.role()?)),
            // The id is tried too, because it is the AWS name for kinds such as roles.
            IdentifiedBy::Name => lookup.named(kind, &found.name).or_else(|| lookup.named(kind, &found.id)),
            IdentifiedBy::Content => {
                let role = self.spec_with_keys(owned, desired, index).derived_role()?;
                lookup.key(&ResourceKey::new(kind, role))
            }
        }
    }

    /// Returns an observed resource's settings, with the ids of kept resources translated to keys.
    pub(super) fn spec_with_keys(
        &self,
        owned: &OwnedResources<'_>,
        desired: &[DesiredResource],
        index: ObservedIndex,
    ) -> Spec {
        let mut spec = owned.found[index].spec.map_references(&mut |kind, reference| {
            let status = owned.find(kind, reference).map(|target| self.statuses[target]);
            match status {
                Some(MatchStatus::Kept(kept)) => Reference::Key(desired[kept].key.clone()),
                _ => reference.clone(),
            }
        });
        if let Spec::Role(role) = &mut spec
            && let Some(vpc_id) = self.lasting_vpc_id(owned, desired)
        {
            role.ignore_vpc_policy(vpc_id);
        }
        spec
    }

    /// Returns the id of the cluster's VPC, unless that has yet to be created or replaced.
    pub(super) fn lasting_vpc_id<'a>(
        &self,
        owned: &OwnedResources<'a>,
        desired: &'a [DesiredResource],
    ) -> Option<&'a str> {
        desired.iter().zip(&self.kept).find_map(|(resource, kept)| match &resource.spec {
            Spec::Vpc(_) => {
                let found = owned.found[(*kept)?];
                can_update_in_place(resource, &found.spec).then_some(found.id.as_str())
            }
            // An existing VPC is no desired resource, but the security groups name it.
            Spec::SecurityGroup(SecurityGroup { vpc: Reference::Id(id), .. }) => Some(id.as_str()),
            _ => None,
        })
    }

    /// Keeps the best of the `candidates` for a desired resource, and marks the others as its duplicates.
    fn keep_one(
        &mut self,
        desired: &[DesiredResource],
        desired_index: DesiredIndex,
        owned: &OwnedResources<'_>,
        candidates: &[ObservedIndex],
    ) {
        let resource = &desired[desired_index];
        let best = match (candidates, &resource.spec) {
            ([only], _) => Some(*only),
            (several, Spec::Volume(volume)) => {
                let identified = data_volume::identify(&resource.key.role, volume.recorded_id.as_ref(), owned, several);
                if identified.is_none() {
                    self.ambiguous.insert(desired_index, several.to_vec());
                }
                identified.or(several.first().copied())
            }
            (several, _) => {
                several.iter().copied().max_by_key(|index| self.rank_duplicate(desired, desired_index, owned, *index))
            }
        };
        let Some(best) = best else { return };

        for &index in candidates {
            self.statuses[index] = MatchStatus::Duplicate(best);
        }
        self.statuses[best] = MatchStatus::Kept(desired_index);
        self.kept[desired_index] = Some(best);
    }

    fn rank_duplicate<'s>(
        &self,
        desired: &[DesiredResource],
        desired_index: DesiredIndex,
        owned: &'s OwnedResources<'_>,
        index: ObservedIndex,
    ) -> DuplicateRank<'s> {
        let found = owned.found[index];
        let spec = self.spec_with_keys(owned, desired, index);
        // Among internet gateways, the one attached to the desired VPC is preferred, because it cannot be detached
        // while public addresses are in use. Other kinds all tie on this criterion.
        let is_attached = match &spec {
            Spec::InternetGateway(_) => spec == desired[desired_index].spec,
            _ => true,
        };
        DuplicateRank {
            is_intact: !matches!(found.condition, ResourceStatus::Failed { .. }),
            can_update_in_place: can_update_in_place(&desired[desired_index], &spec),
            is_attached,
            dependents: owned.dependents(index),
            differences: Reverse(differences(&desired[desired_index], found, &spec).len()),
            is_ready: found.condition == ResourceStatus::Ready,
            id: Reverse(found.id.as_str()),
        }
    }
}

/// Groups `unmatched` resources by the desired resource of the same name, to find those whose `kvstore:role` tag was
/// changed. A default security group is left out, because only its VPC identifies it.
fn candidates_by_name(
    owned: &OwnedResources<'_>,
    lookup: &DesiredLookup<'_>,
    unmatched: &[ObservedIndex],
) -> BTreeMap<DesiredIndex, Vec<ObservedIndex>> {
    let mut candidates: BTreeMap<DesiredIndex, Vec<ObservedIndex>> = BTreeMap::new();
    for &index in unmatched {
        let found = owned.found[index];
        if found.kind().identity() == IdentifiedBy::Tag
            && !is_default_group(&found.spec)
            && let Some(desired_index) = lookup.named(found.kind(), &found.name)
        {
            candidates.entry(desired_index).or_default().push(index);
        }
    }
    candidates
}

/// The criteria for choosing among duplicates, most important first. The highest rank is kept.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DuplicateRank<'a> {
    is_intact: bool,
    can_update_in_place: bool,
    is_attached: bool,
    dependents: usize,
    differences: Reverse<usize>,
    is_ready: bool,
    /// The smallest id breaks ties, so every run keeps the same resource.
    id: Reverse<&'a str>,
}

/// An index of the desired resources by key and by name.
struct DesiredLookup<'a> {
    keys: HashMap<&'a ResourceKey, DesiredIndex>,
    names: HashMap<(Kind, &'a str), DesiredIndex>,
    default_group: Option<DesiredIndex>,
}

impl<'a> DesiredLookup<'a> {
    fn of(desired: &'a [DesiredResource]) -> Self {
        Self {
            keys: desired.iter().enumerate().map(|(index, resource)| (&resource.key, index)).collect(),
            names: desired
                .iter()
                .enumerate()
                .map(|(index, resource)| ((resource.key.kind, resource.name.as_str()), index))
                .collect(),
            default_group: desired.iter().position(|resource| is_default_group(&resource.spec)),
        }
    }

    fn key(&self, key: &ResourceKey) -> Option<DesiredIndex> {
        self.keys.get(key).copied()
    }

    fn named(&self, kind: Kind, name: &str) -> Option<DesiredIndex> {
        self.names.get(&(kind, name)).copied()
    }
}

/// Returns whether `spec` is a VPC's default security group.
pub(crate) const fn is_default_group(spec: &Spec) -> bool {
    matches!(spec, Spec::SecurityGroup(group) if group.default)
}
