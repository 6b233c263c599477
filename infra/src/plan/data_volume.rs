//! Distinguishes a node's data volume from copies of it.
//!
//! A restored snapshot can have the tags, size and zone of the original, but holds old data. So none of those counts:
//! only an attachment to the node or the recorded id does.

use std::collections::BTreeMap;

use serde::Serialize;

use super::owned::{ObservedIndex, OwnedResources};
use crate::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use crate::resource::{Kind, Spec, VolumeAttachment};

/// The volumes that have a cluster's tags, divided by whether they are known to be its nodes' own.
#[derive(Debug, Default)]
pub struct DataVolumes {
    /// The id of each node's volume.
    pub own: BTreeMap<String, String>,
    /// The other volumes. They may be copies that a person keeps, so kvctl never deletes them.
    pub unproven: Vec<UnprovenVolume>,
}

/// A volume that has the tags of `node`, although nothing proves that it is that node's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct UnprovenVolume {
    pub node: String,
    pub id: String,
}

impl DataVolumes {
    /// Divides the volumes that are not being deleted. `recorded` has the id of the volume that each node last used.
    #[must_use]
    pub fn of(observed: &ObservedCluster, recorded: &BTreeMap<String, String>) -> Self {
        let owned = OwnedResources::of(observed);
        let mut candidates_by_node: BTreeMap<&str, Vec<ObservedIndex>> = BTreeMap::new();
        for (index, found) in owned.found.iter().enumerate() {
            if found.kind() == Kind::Volume && !matches!(found.condition, ResourceStatus::Deleting { .. }) {
                candidates_by_node.entry(found.role().unwrap_or_default()).or_default().push(index);
            }
        }

        let mut volumes = Self::default();
        for (node, candidates) in candidates_by_node {
            let recorded_id = recorded.get(node);
            let own = match (identify(node, recorded_id, &owned, &candidates), candidates.as_slice()) {
                // Releases up to 0.6.0 record no id, and nor does a first `up` that fails.
                (None, [only]) if recorded_id.is_none() && !is_restored(owned.found[*only]) => Some(*only),
                (identified, _) => identified,
            };
            for index in candidates {
                let id = owned.found[index].id.clone();
                if Some(index) == own {
                    volumes.own.insert(node.to_owned(), id);
                } else {
                    volumes.unproven.push(UnprovenVolume { node: node.to_owned(), id });
                }
            }
        }
        volumes
    }

    #[must_use]
    pub fn is_unproven(&self, id: &str) -> bool {
        self.unproven.iter().any(|volume| volume.id == id)
    }

    /// Returns `observed` without the unproven volumes, so that a plan that is made from it cannot delete them.
    #[must_use]
    pub fn without_unproven(&self, observed: &ObservedCluster) -> ObservedCluster {
        let mut proven = observed.clone();
        proven.found.retain(|found| found.kind() != Kind::Volume || !self.is_unproven(&found.id));
        proven
    }
}

const fn is_restored(found: &ObservedResource) -> bool {
    matches!(&found.spec, Spec::Volume(volume) if volume.is_restored)
}

/// Returns the one of several `candidates` that holds the data of `node`, or `None` if nothing proves which does.
pub(super) fn identify(
    node: &str,
    recorded_id: Option<&String>,
    owned: &OwnedResources<'_>,
    candidates: &[ObservedIndex],
) -> Option<ObservedIndex> {
    let attached: Vec<ObservedIndex> =
        candidates.iter().copied().filter(|volume| is_attached_to(node, owned, *volume)).collect();
    let is_recorded = |volume: &ObservedIndex| recorded_id == Some(&owned.found[*volume].id);

    // An attachment outranks the record, because an operator may have exchanged the volume since.
    match attached.as_slice() {
        [] => candidates.iter().copied().find(is_recorded),
        [only] => Some(*only),
        several => several.iter().copied().find(is_recorded),
    }
}

/// A copy that someone has attached as another device, to look into it, does not count.
fn is_attached_to(node: &str, owned: &OwnedResources<'_>, volume: ObservedIndex) -> bool {
    owned.users[volume].iter().any(|user| {
        let Spec::VolumeAttachment(attachment) = &owned.found[*user].spec else { return false };
        let Some(instance) = owned.find(Kind::Instance, &attachment.instance) else { return false };
        owned.found[instance].role() == Some(node) && VolumeAttachment::is_data_device(&attachment.device)
    })
}
