//! Finds the tags that other tools, such as backup plans, have put on a cluster's resources.
//!
//! Terraform would remove them, also from the dependencies of a target. A repair may not change those, so its provider
//! must ignore these keys.

use std::collections::BTreeSet;

use crate::observed::ObservedCluster;
use crate::resource::{DesiredResource, Kind};

/// Returns the observed keys that no desired resource has, as far as a list with commas can name them.
#[must_use]
pub fn find_foreign_tag_keys(desired: &[DesiredResource], observed: &ObservedCluster) -> BTreeSet<String> {
    let own: BTreeSet<&String> = desired.iter().flat_map(|resource| resource.tags.keys()).collect();
    // The provider would neither send nor read an ignored key. Some of ours, such as the format tag, are not desired.
    let is_foreign = |key: &&String| !own.contains(key) && !key.starts_with("kvstore:");

    let keys = observed.found.iter().flat_map(|found| found.tags.keys());
    keys.filter(is_foreign).filter(|key| can_be_listed(key)).cloned().collect()
}

/// Describes each foreign tag that the provider cannot ignore, and that therefore blocks a repair.
#[must_use]
pub fn find_blocking_tags(desired: &[DesiredResource], observed: &ObservedCluster) -> Vec<String> {
    let own: BTreeSet<&String> = desired.iter().flat_map(|resource| resource.tags.keys()).collect();

    let mut causes = Vec::new();
    // A lost instance takes its tags with it.
    for found in observed.found.iter().filter(|found| found.spec.kind() != Kind::Instance) {
        for key in found.tags.keys().filter(|key| !own.contains(key) && !can_be_listed(key)) {
            let id = &found.id;
            causes.push(format!("Terraform cannot ignore the tag {key:?} of {id}; remove the tag, or change its key"));
        }
    }
    causes
}

/// The provider splits the list at commas and trims each part, which could turn a foreign key into one of ours.
fn can_be_listed(key: &str) -> bool {
    !key.contains(',') && key.trim() == key
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::NetworkSpec;
    use crate::plan::tests::build_desired_resources;
    use crate::plan::tests::cloud_model::CloudModel;

    #[test]
    fn key_on_any_resource_is_ignored_unless_that_could_hide_one_of_ours() {
        let desired = build_desired_resources(NetworkSpec::default());
        let healthy = CloudModel::of(&desired).observed;
        let keys = ["backup plan", "Name", "Project", "kvstore:format", "kvstore:user-data", "x,Name", " Name"];

        for position in 0..healthy.found.len() {
            let mut observed = healthy.clone();
            observed.found[position].tags.extend(keys.map(|key| (key.to_owned(), "other".to_owned())));

            assert_eq!(find_foreign_tag_keys(&desired, &observed), ["backup plan".to_owned()].into());
            let is_instance = observed.found[position].spec.kind() == Kind::Instance;
            assert_eq!(find_blocking_tags(&desired, &observed).len(), if is_instance { 0 } else { 2 });
        }
    }
}
