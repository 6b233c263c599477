//! Selects the observed resources that belong to the cluster, and indexes the references between them.
//!
//! A resource belongs to the cluster if it has the cluster's tag or its parent belongs to the cluster. An untagged
//! security group in the cluster's VPC is also recognised by its name, which is unique there. Foreign resources are
//! omitted unless they could conflict with a desired name.

use std::collections::{BTreeSet, HashMap};

use crate::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use crate::resource::{IdentifiedBy, Kind, Reference, Spec, group_names};

/// Index of an observed resource in [`OwnedResources`].
pub(super) type ObservedIndex = usize;

/// The cluster's resources, sorted by kind and id. A kind sorts before the kinds that refer to it.
pub(super) struct OwnedResources<'a> {
    /// The cluster's observed resources, excluding deleted ones.
    pub(super) found: Vec<&'a ObservedResource>,
    /// The resources that each resource refers to.
    pub(super) uses: Vec<Vec<ObservedIndex>>,
    /// The resources that refer to each resource.
    pub(super) users: Vec<Vec<ObservedIndex>>,
    /// The parent whose deletion also deletes each resource.
    pub(super) deleted_with: Vec<Option<ObservedIndex>>,
    /// Foreign resources of kinds that are identified by name.
    pub(super) foreign: Vec<&'a ObservedResource>,
    index_by_id: HashMap<(Kind, &'a str), ObservedIndex>,
}

impl<'a> OwnedResources<'a> {
    pub(super) fn of(observed: &'a ObservedCluster) -> Self {
        let mut all: Vec<&ObservedResource> =
            observed.found.iter().filter(|one| one.condition != ResourceStatus::Gone).collect();
        all.sort_by(|one, other| (one.kind(), &one.id).cmp(&(other.kind(), &other.id)));
        all.dedup_by(|one, other| one.kind() == other.kind() && one.id == other.id);

        let mut survey = Self {
            found: Vec::with_capacity(all.len()),
            uses: Vec::new(),
            users: Vec::new(),
            deleted_with: Vec::new(),
            foreign: Vec::new(),
            index_by_id: HashMap::with_capacity(all.len()),
        };

        // Kinds are sorted so that parents come before their children.
        for one in all {
            if survey.is_ours(one, &observed.cluster) {
                let _none = survey.index_by_id.insert((one.kind(), one.id.as_str()), survey.found.len());
                survey.found.push(one);
            } else if one.kind().identity() == IdentifiedBy::Name {
                survey.foreign.push(one);
            }
        }

        survey.index_references();
        survey
    }

    fn is_ours(&self, one: &ObservedResource, cluster: &str) -> bool {
        let inside = |kind: Kind, parent: &Reference| self.find(kind, parent).is_some();
        match (&one.spec, one.spec.parent_with_kind()) {
            (_, Some((kind, parent))) => inside(kind, parent),
            (Spec::SecurityGroup(group), _) if group.default || is_untagged_cluster_group(one, cluster) => {
                inside(Kind::Vpc, &group.vpc)
            }
            _ => one.cluster() == Some(cluster),
        }
    }

    fn index_references(&mut self) {
        self.users = vec![Vec::new(); self.found.len()];
        for (at, one) in self.found.iter().enumerate() {
            let uses: BTreeSet<ObservedIndex> = one
                .spec
                .typed_references()
                .iter()
                .filter_map(|(kind, reference)| self.find(*kind, reference))
                .collect();
            for used in &uses {
                if *used != at {
                    self.users[*used].push(at);
                }
            }
            self.uses.push(uses.into_iter().filter(|used| *used != at).collect());
            self.deleted_with.push(one.spec.deleted_with().and_then(|(kind, reference)| self.find(kind, reference)));
        }
    }

    /// Resolves an observed reference to one of the cluster's resources.
    pub(super) fn find(&self, kind: Kind, reference: &Reference) -> Option<ObservedIndex> {
        match reference {
            Reference::Id(id) => self.index_by_id.get(&(kind, id.as_str())).copied(),
            Reference::Key(_) => None,
        }
    }

    /// Counts a resource's direct and transitive dependents.
    pub(super) fn dependents(&self, at: ObservedIndex) -> usize {
        let mut seen = BTreeSet::from([at]);
        let mut next = vec![at];
        while let Some(one) = next.pop() {
            next.extend(self.users[one].iter().filter(|user| seen.insert(**user)));
        }
        seen.len() - 1
    }
}

/// Returns whether a security group has one of the cluster's group names but no cluster tag.
fn is_untagged_cluster_group(one: &ObservedResource, cluster: &str) -> bool {
    one.cluster().is_none() && group_names(cluster).contains(&one.name)
}
