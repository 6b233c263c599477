//! Matches observed resources to desired ones.
//!
//! Parents are matched first, because the key of a resource identified by content depends on which parent is kept.
//! Among duplicates, the one in use is kept. Fields are compared only to make that choice.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use super::compare::{can_update_in_place, differences};
use super::owned::{ObservedIndex, OwnedResources};
use crate::observed::ResourceStatus;
use crate::resource::{DesiredResource, IdentifiedBy, Kind, Reference, ResourceKey, Spec};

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
}

impl Matching {
    /// Returns the matching when no resource is desired.
    pub(super) fn none(survey: &OwnedResources<'_>) -> Self {
        Self::of(&[], survey)
    }

    pub(super) fn of(desired: &[DesiredResource], survey: &OwnedResources<'_>) -> Self {
        let names = DesiredLookup::of(desired);
        let mut matching = Self {
            statuses: vec![MatchStatus::Extra; survey.found.len()],
            kept: vec![None; desired.len()],
            deleting: BTreeMap::new(),
        };
        let mut start = 0;
        while start < survey.found.len() {
            let kind = survey.found[start].kind();
            let end = start + survey.found[start..].iter().take_while(|one| one.kind() == kind).count();
            matching.match_kind(desired, survey, &names, start..end);
            start = end;
        }
        matching
    }

    fn match_kind(
        &mut self,
        desired: &[DesiredResource],
        survey: &OwnedResources<'_>,
        names: &DesiredLookup<'_>,
        all: std::ops::Range<ObservedIndex>,
    ) {
        let mut groups: BTreeMap<DesiredIndex, Vec<ObservedIndex>> = BTreeMap::new();
        let mut unmatched = Vec::new();
        for at in all {
            let key = self.desired_of(survey, names, desired, at);
            if self.is_being_deleted(survey, at) {
                self.statuses[at] = MatchStatus::Deleting;
                self.deleting.extend(key.map(|key| (key, at)));
            } else if let Some(key) = key {
                groups.entry(key).or_default().push(at);
            } else {
                unmatched.push(at);
            }
        }

        // If the `kvstore:role` tag was changed, match by name, unless another resource has that role. Several may
        // match.
        let mut named: BTreeMap<DesiredIndex, Vec<ObservedIndex>> = BTreeMap::new();
        for at in unmatched {
            let found = survey.found[at];
            if found.kind().identity() == IdentifiedBy::Tag
                && let Some(key) = names.named(found.kind(), &found.name)
                && !groups.contains_key(&key)
                && !is_default_group(&found.spec)
            {
                named.entry(key).or_default().push(at);
            }
        }
        groups.append(&mut named);

        for (key, group) in groups {
            self.keep_one(desired, key, survey, &group);
        }
    }

    fn is_being_deleted(&self, survey: &OwnedResources<'_>, at: ObservedIndex) -> bool {
        matches!(survey.found[at].condition, ResourceStatus::Deleting { .. })
            || survey.deleted_with[at].is_some_and(|carrier| self.statuses[carrier] == MatchStatus::Deleting)
    }

    fn desired_of(
        &self,
        survey: &OwnedResources<'_>,
        names: &DesiredLookup<'_>,
        desired: &[DesiredResource],
        at: ObservedIndex,
    ) -> Option<DesiredIndex> {
        let found = survey.found[at];
        let kind = found.kind();
        if is_default_group(&found.spec) {
            let vpc = survey.deleted_with[at]?;
            return names.default_group.filter(|_| matches!(self.statuses[vpc], MatchStatus::Kept(_)));
        }
        match kind.identity() {
            IdentifiedBy::Tag => names.key(&ResourceKey::new(kind, found.role()?)),
            IdentifiedBy::Name => names.named(kind, &found.name).or_else(|| names.named(kind, &found.id)),
            IdentifiedBy::Content => {
                names.key(&ResourceKey::new(kind, self.spec_with_keys(survey, desired, at).derived_role()?))
            }
        }
    }

    /// Returns an observed resource's settings, with the ids of kept resources translated to keys.
    pub(super) fn spec_with_keys(
        &self,
        survey: &OwnedResources<'_>,
        desired: &[DesiredResource],
        at: ObservedIndex,
    ) -> Spec {
        survey.found[at].spec.map_references(&mut |kind, reference| match survey
            .find(kind, reference)
            .map(|named| self.statuses[named])
        {
            Some(MatchStatus::Kept(key)) => Reference::Key(desired[key].key.clone()),
            _ => reference.clone(),
        })
    }

    fn keep_one(
        &mut self,
        desired: &[DesiredResource],
        key: DesiredIndex,
        survey: &OwnedResources<'_>,
        group: &[ObservedIndex],
    ) {
        let best = match group {
            [only] => Some(*only),
            several => several.iter().copied().max_by_key(|at| self.rank_duplicate(desired, key, survey, *at)),
        };
        let Some(best) = best else { return };
        for at in group {
            self.statuses[*at] = if *at == best { MatchStatus::Kept(key) } else { MatchStatus::Duplicate(best) };
        }
        self.kept[key] = Some(best);
    }

    /// Ranks a duplicate; the highest is kept. In order: has not failed, needs no replacement, is attached, has the
    /// most dependents, has the fewest differences, is ready. The smallest id breaks ties, so every run keeps the same
    /// one.
    fn rank_duplicate<'s>(
        &self,
        desired: &[DesiredResource],
        key: DesiredIndex,
        survey: &'s OwnedResources<'_>,
        at: ObservedIndex,
    ) -> (bool, bool, bool, usize, Reverse<usize>, bool, Reverse<&'s str>) {
        let found = survey.found[at];
        let spec = self.spec_with_keys(survey, desired, at);
        // A VPC has one internet gateway, which cannot be detached while public addresses are in use.
        let is_attached = !matches!(&spec, Spec::InternetGateway(_)) || spec == desired[key].spec;
        (
            !matches!(found.condition, ResourceStatus::Failed { .. }),
            can_update_in_place(&desired[key], &spec),
            is_attached,
            survey.dependents(at),
            Reverse(differences(&desired[key], found, &spec).len()),
            found.condition == ResourceStatus::Ready,
            Reverse(found.id.as_str()),
        )
    }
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
            keys: desired.iter().enumerate().map(|(at, resource)| (&resource.key, at)).collect(),
            names: desired
                .iter()
                .enumerate()
                .map(|(at, resource)| ((resource.key.kind, resource.name.as_str()), at))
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
pub(super) const fn is_default_group(spec: &Spec) -> bool {
    matches!(spec, Spec::SecurityGroup(group) if group.default)
}
