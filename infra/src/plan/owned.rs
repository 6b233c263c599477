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
        let mut existing: Vec<&ObservedResource> =
            observed.found.iter().filter(|resource| resource.condition != ResourceStatus::Gone).collect();
        existing.sort_by(|a, b| (a.kind(), &a.id).cmp(&(b.kind(), &b.id)));
        existing.dedup_by(|a, b| a.kind() == b.kind() && a.id == b.id);

        let mut owned = Self {
            found: Vec::with_capacity(existing.len()),
            uses: Vec::new(),
            users: Vec::new(),
            deleted_with: Vec::new(),
            foreign: Vec::new(),
            index_by_id: HashMap::with_capacity(existing.len()),
        };

        // Kinds are sorted so that parents come before their children.
        for resource in existing {
            if owned.belongs_to_cluster(resource, &observed.cluster) {
                owned.index_by_id.insert((resource.kind(), resource.id.as_str()), owned.found.len());
                owned.found.push(resource);
            } else if resource.kind().identity() == IdentifiedBy::Name {
                owned.foreign.push(resource);
            }
        }

        owned.index_references();
        owned
    }

    /// Returns whether `resource` is the cluster's. Parents must be selected before their children are checked.
    fn belongs_to_cluster(&self, resource: &ObservedResource, cluster: &str) -> bool {
        let is_parent_selected = |kind: Kind, parent: &Reference| self.find(kind, parent).is_some();
        if let Some((kind, parent)) = resource.spec.parent_with_kind() {
            return is_parent_selected(kind, parent);
        }
        match &resource.spec {
            // These groups may lack the cluster's tag, so their VPC decides.
            Spec::SecurityGroup(group) if group.default || is_untagged_cluster_group(resource, cluster) => {
                is_parent_selected(Kind::Vpc, &group.vpc)
            }
            _ => resource.cluster() == Some(cluster),
        }
    }

    /// Records for each resource the others that it refers to (`uses`), those that refer to it (`users`), and its
    /// parent.
    fn index_references(&mut self) {
        self.users = vec![Vec::new(); self.found.len()];
        for (index, resource) in self.found.iter().enumerate() {
            let uses: BTreeSet<ObservedIndex> = resource
                .spec
                .typed_references()
                .iter()
                .filter_map(|(kind, reference)| self.find(*kind, reference))
                .filter(|used| *used != index)
                .collect();
            for &used in &uses {
                self.users[used].push(index);
            }
            self.uses.push(uses.into_iter().collect());

            let parent = resource.spec.deleted_with().and_then(|(kind, reference)| self.find(kind, reference));
            self.deleted_with.push(parent);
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
    pub(super) fn dependents(&self, index: ObservedIndex) -> usize {
        let mut seen = BTreeSet::from([index]);
        let mut pending = vec![index];
        while let Some(current) = pending.pop() {
            for &user in &self.users[current] {
                if seen.insert(user) {
                    pending.push(user);
                }
            }
        }
        // The resource itself does not count.
        seen.len() - 1
    }
}

/// Returns whether a security group has one of the cluster's group names but no cluster tag.
fn is_untagged_cluster_group(resource: &ObservedResource, cluster: &str) -> bool {
    resource.cluster().is_none() && group_names(cluster).contains(&resource.name)
}
