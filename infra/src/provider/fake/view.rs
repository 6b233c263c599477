//! Observes the fake cloud, with simulated eventual consistency.
//!
//! New resources may be missing, deleted ones may still appear, and changed ones may show old values. Each effect is
//! temporary and varies between observations.

use std::collections::BTreeSet;

use super::resource::FakeResource;
use super::state::{FakeCallEffect, FakeCloudState, action_name};
use crate::observed::{ObservedCluster, ObservedResource, UnreadableKinds};
use crate::provider::CloudFailure;
use crate::resource::{CLUSTER_TAG, DesiredResource, IdentifiedBy, Kind, Spec, group_names, multi_zone_names};

impl FakeCloudState {
    /// See [`Cloud::observe`](crate::provider::Cloud::observe).
    ///
    /// # Errors
    ///
    /// An injected fault.
    pub(crate) fn observe(
        &mut self,
        cluster: &str,
        desired: &[DesiredResource],
    ) -> Result<ObservedCluster, CloudFailure> {
        let mut observed = ObservedCluster { cluster: cluster.to_owned(), found: Vec::new(), unseen: Vec::new() };
        // Inject faults once per observation. With one draw for each of 30 calls, hardly any would succeed.
        self.call("Observe", FakeCallEffect::Read, |_| Ok(()))?;
        for kind in Kind::ALL {
            let action = action_name("Describe", kind);
            if self.faults.denied.contains(&action) {
                let reason = "UnauthorizedOperation".to_owned();
                observed.unseen.push(UnreadableKinds { kinds: vec![kind], action, reason, permission: true });
            }
        }
        let hidden: Vec<Kind> = observed.unseen.iter().flat_map(|unseen| unseen.kinds.clone()).collect();
        observed.found = self.cluster_resources(cluster, desired);
        observed.found.retain(|found| !hidden.contains(&found.kind()));
        Ok(observed)
    }

    fn cluster_resources(&mut self, cluster: &str, desired: &[DesiredResource]) -> Vec<ObservedResource> {
        let optional = multi_zone_names(cluster);
        let names: BTreeSet<(Kind, &str)> = desired
            .iter()
            .filter(|resource| resource.key.kind.identity() == IdentifiedBy::Name)
            .map(|resource| (resource.key.kind, resource.name.as_str()))
            .chain(optional.iter().map(|(kind, name)| (*kind, name.as_str())))
            .collect();

        let mut shown: BTreeSet<String> = BTreeSet::new();
        let mut found = Vec::new();
        let mut resources = self.visible_resources();
        // Sort parents before their children.
        resources.sort_by_key(FakeResource::kind);
        for stored in resources {
            let is_own_group = matches!(&stored.spec, Spec::SecurityGroup(group)
                if (group.default || group_names(cluster).contains(&stored.name)) && shown.contains(&group.vpc.to_string()));
            let has_shown_parent = stored.spec.parent().is_some_and(|parent| shown.contains(&parent.to_string()));
            // Like in AWS, kinds identified by name are not found by tag, except parameters and target groups.
            let by_tags = stored.kind().identity() != IdentifiedBy::Name
                || matches!(stored.kind(), Kind::Parameter | Kind::TargetGroup);
            let tagged = by_tags && stored.tags.get(CLUSTER_TAG).is_some_and(|value| value == cluster);
            if tagged || has_shown_parent || is_own_group || names.contains(&(stored.kind(), stored.name.as_str())) {
                shown.insert(stored.id.clone());
                found.push(stored.to_observed(self.now));
            }
        }
        found
    }

    /// Returns all resources as this observation sees them, possibly stale.
    fn visible_resources(&mut self) -> Vec<FakeResource> {
        let ids: Vec<String> = self.resources.keys().cloned().collect();
        let mut shown: Vec<FakeResource> = Vec::with_capacity(ids.len());
        for id in ids {
            if !self.is_visible(&id) {
                continue;
            }

            let reads_stale = self.rng.below(2) == 0;
            let Some(stored) = self.resources.get(&id) else { continue };
            let mut stored = stored.clone();
            if let Some((spec, tags, until)) = stored.stale_version.take()
                && reads_stale
                && self.now < until
            {
                stored.spec = spec;
                stored.tags = tags;
            }
            shown.push(stored);
        }

        for (deleted, _) in self.recently_deleted.clone() {
            if self.rng.below(2) == 0 && !self.resources.contains_key(&deleted.id) {
                shown.push(deleted);
            }
        }
        shown
    }
}
