//! Distinguishes a node's data volume from copies of it.
//!
//! A restored snapshot can have the tags, size and zone of the original, but holds old data. So none of those counts:
//! only an attachment to the node or the recorded id does.

use super::owned::{ObservedIndex, OwnedResources};
use crate::resource::{Kind, Spec, Volume, VolumeAttachment};

/// Returns the one of several `candidates` that holds the data of `node`, or `None` if nothing proves which does.
pub(super) fn identify(
    node: &str,
    desired: &Volume,
    owned: &OwnedResources<'_>,
    candidates: &[ObservedIndex],
) -> Option<ObservedIndex> {
    let attached: Vec<ObservedIndex> =
        candidates.iter().copied().filter(|volume| is_attached_to(node, owned, *volume)).collect();
    let is_recorded = |volume: &ObservedIndex| desired.recorded_id.as_ref() == Some(&owned.found[*volume].id);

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
