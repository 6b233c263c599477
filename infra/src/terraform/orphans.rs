//! Finds cluster resources that are missing from Terraform's state, because an apply was killed or they were retained.
//!
//! Importing them avoids duplicates and name conflicts. Existing duplicates are reported elsewhere: this module cannot
//! know which one is right, so the one in the state stays.

use std::collections::BTreeSet;

use super::addresses::{AclAssociationIds, is_in_state, terraform_addresses};
use super::changes::{ChangeAction, TerraformChanges};
use crate::observed::ResourceStatus;
use crate::plan::{ResourceComparison, is_default_group};
use crate::resource::Spec;

/// Returns the address and import id of each desired resource that is ready or pending in AWS, but whose address is not
/// in `state`. This includes the existing parts that Terraform models separately, such as a role's policies.
#[must_use]
pub fn find_orphans(compared: &ResourceComparison<'_>, state: &[String]) -> Vec<(String, String)> {
    let in_state: BTreeSet<&str> = state.iter().map(String::as_str).collect();
    // Network ACL associations are not imported. Terraform associates the desired ACL again.
    let no_acl_associations = AclAssociationIds::new();
    let mut orphans = Vec::new();
    for kept in compared.kept.values() {
        let is_live = matches!(kept.found.condition, ResourceStatus::Ready | ResourceStatus::Pending { .. });
        // Terraform "creates" a VPC's default group by revoking its rules. An import would leave them in place.
        if !is_live || is_default_group(&kept.found.spec) {
            continue;
        }
        for target in terraform_addresses(kept.resource) {
            let is_tracked = is_in_state(&target.address, |address| in_state.contains(address));
            if is_tracked {
                continue;
            }
            if part_exists(&target.address, &kept.found.spec)
                && let Some(id) = target.import_id(kept.found, &no_acl_associations)
            {
                orphans.push((target.address, id));
            }
        }
    }
    orphans.sort_unstable();
    orphans
}

/// Returns the addresses that Terraform would create, although their resource exists under a new id.
///
/// Moving a subnet to another route table does that, and so does revoking a rule and adding it again. AWS refuses the
/// duplicate, so these addresses must leave the state, and be imported as orphans.
#[must_use]
pub fn find_replaced_by_hand(compared: &ResourceComparison<'_>, planned: &TerraformChanges) -> Vec<String> {
    const AFFECTED_TYPES: [&str; 3] =
        ["aws_route_table_association", "aws_vpc_security_group_ingress_rule", "aws_vpc_security_group_egress_rule"];

    // Compared with an empty state, every existing resource is an orphan.
    let existing: BTreeSet<String> = find_orphans(compared, &[]).into_iter().map(|(address, _)| address).collect();
    let created = planned
        .changes
        .iter()
        .filter(|change| change.deed == ChangeAction::Create && AFFECTED_TYPES.contains(&change.kind.as_str()));
    created.map(|change| change.address.clone()).filter(|address| existing.contains(address)).collect()
}

/// Whether the bucket setting at `address` exists; true for any other address. Importing a missing one
/// would fail the whole plan.
fn part_exists(address: &str, spec: &Spec) -> bool {
    let has_type = |kind: &str| address.contains(&format!(".{kind}."));
    match spec {
        Spec::Bucket(bucket) if has_type("aws_s3_bucket_versioning") => bucket.versioned,
        Spec::Bucket(bucket) if has_type("aws_s3_bucket_public_access_block") => bucket.private,
        Spec::Bucket(bucket) if has_type("aws_s3_bucket_server_side_encryption_configuration") => bucket.encrypted,
        Spec::Bucket(bucket) if has_type("aws_s3_bucket_lifecycle_configuration") => {
            // Zero days means that the bucket lacks the expected lifecycle rules.
            bucket.backup_days.is_some_and(|days| days > 0)
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::NetworkSpec;
    use crate::plan::tests::build_desired_resources;
    use crate::plan::tests::cloud_model::CloudModel;
    use crate::resource::Kind;

    #[test]
    fn imports_resources_missing_from_state() {
        let desired = build_desired_resources(NetworkSpec::default());
        let mut world = CloudModel::of(&desired);
        let compared = ResourceComparison::of(&desired, &world.observed);
        let all = find_orphans(&compared, &[]);
        let addresses: Vec<String> = all.iter().map(|(address, _)| address.clone()).collect();
        assert!(addresses.len() > 70, "{}", addresses.len());
        assert!(!addresses.iter().any(|address| address.contains("aws_default_security_group")));
        assert_eq!(find_orphans(&compared, &addresses), []);
        let vpc = "module.vpc.aws_vpc.main[0]".to_owned();
        let rest: Vec<String> = addresses.iter().filter(|one| **one != vpc).cloned().collect();
        let id = world.ids(|one| one.kind() == Kind::Vpc).remove(0).1;
        assert_eq!(find_orphans(&compared, &rest), [(vpc.clone(), id.clone())]);
        let of_earlier_release: Vec<String> = addresses.iter().map(|one| one.replace("[0]", "")).collect();
        assert_eq!(find_orphans(&compared, &of_earlier_release), []);
        // A resource that is being deleted is not imported.
        world.get_mut(Kind::Vpc, &id).condition = ResourceStatus::Deleting { state: "deleting".to_owned() };
        assert_eq!(find_orphans(&ResourceComparison::of(&desired, &world.observed), &rest), []);
    }

    #[test]
    fn missing_parts_are_not_imported() {
        let desired = build_desired_resources(NetworkSpec::default());
        let mut world = CloudModel::of(&desired);
        let id = world.ids(|one| one.kind() == Kind::Bucket).remove(0).1;
        let Spec::Bucket(bucket) = &mut world.get_mut(Kind::Bucket, &id).spec else { panic!("a bucket") };
        bucket.versioned = false;
        for (_, id) in world.ids(|one| one.kind() == Kind::Role) {
            let Spec::Role(role) = &mut world.get_mut(Kind::Role, &id).spec else { panic!("a role") };
            role.policies.clear();
        }
        let compared = ResourceComparison::of(&desired, &world.observed);
        let all = find_orphans(&compared, &[]);
        let of = |kind: &str| all.iter().filter(|(address, _)| address.contains(kind)).count();
        assert_eq!(of("aws_s3_bucket_versioning"), 0);
        assert_eq!(of("aws_s3_bucket_public_access_block"), 1);
        assert_eq!((of("aws_iam_role_policy"), of("aws_iam_role.")), (0, 2));
    }
}
