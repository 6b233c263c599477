//! The policies that `up` gives the nodes' role outside any plan: the permissions to start a retired peer, which a role
//! of release 0.5.0 lacks, and the limit of private keys to the cluster's VPC.
//!
//! Operators run `up` for repairs, but may not change a role. So a role without them is no difference in any plan, and
//! `up` tries the upgrade by itself, where a denial stops nothing.

use super::matching::Matching;
use super::owned::OwnedResources;
use crate::observed::ObservedCluster;
use crate::resource::{DesiredResource, Kind, Role, Spec};

/// An inline policy to write to an existing role.
#[derive(Debug)]
pub struct RoleUpgrade<'a> {
    pub role: &'a str,
    pub policy: &'static str,
    pub document: String,
}

impl<'a> RoleUpgrade<'a> {
    /// Returns the upgrades that the existing roles need.
    #[must_use]
    pub fn find(desired: &'a [DesiredResource], observed: &ObservedCluster) -> Vec<Self> {
        let owned = OwnedResources::of(observed);
        let vpc_id = Matching::of(desired, &owned).lasting_vpc_id(&owned, desired);

        let mut upgrades = Vec::new();
        for resource in desired {
            let Spec::Role(wanted) = &resource.spec else { continue };
            let found = observed.of(Kind::Role).find(|found| found.name == resource.name);
            let Some(Spec::Role(role)) = found.map(|found| &found.spec) else { continue };

            let metrics = role.metrics_policy_upgrade(wanted).map(str::to_owned);
            let lacks_vpc_policy = !role.policies.contains_key(Role::VPC_POLICY);
            let vpc = vpc_id.filter(|_| lacks_vpc_policy).and_then(|id| wanted.vpc_policy(id));
            for (policy, document) in [(Role::METRICS_POLICY, metrics), (Role::VPC_POLICY, vpc)] {
                upgrades.extend(document.map(|document| Self { role: &resource.name, policy, document }));
            }
        }
        upgrades
    }

    /// Says what the role cannot do, or can still do, without this upgrade.
    #[must_use]
    pub fn describe_lack(&self) -> &'static str {
        match self.policy {
            Role::VPC_POLICY => "can read a node's private key from another VPC",
            _ => "cannot start a retired instance",
        }
    }
}

/// Returns `found` as it would be after the upgrade of its metrics policy, or `None` if it needs none.
pub(super) fn upgraded(found: &Spec, desired: &Spec) -> Option<Spec> {
    let (Spec::Role(found), Spec::Role(desired)) = (found, desired) else { return None };
    let document = found.metrics_policy_upgrade(desired)?;
    let mut role = found.clone();
    role.policies.insert(Role::METRICS_POLICY.to_owned(), document.to_owned());
    Some(Spec::Role(role))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::NetworkSpec;
    use crate::plan::Plan;
    use crate::plan::tests::build_desired_resources;
    use crate::plan::tests::cloud_model::CloudModel;

    #[test]
    fn policy_for_a_vpc_that_does_not_stay_goes_before_any_instance_starts() {
        let desired = build_desired_resources(NetworkSpec::default());
        let mut world = CloudModel::of(&desired);
        let [RoleUpgrade { role, policy, document }] = &RoleUpgrade::find(&desired, &world.observed)[..] else {
            panic!("one upgrade");
        };
        let vpc = world.ids(|one| one.kind() == Kind::Vpc).remove(0).1;
        assert!(document.contains(&vpc) && document.contains("nodes/*/key.pem") && !document.contains("tokens"));
        assert!(Plan::between(&desired, &world.observed).is_empty());

        let Spec::Role(found) = &mut world.get_mut(Kind::Role, role).spec else { panic!("a role") };
        found.policies.insert((*policy).to_owned(), document.clone());
        assert!(Plan::between(&desired, &world.observed).is_empty());
        assert!(RoleUpgrade::find(&desired, &world.observed).is_empty());

        // An interrupted `down` can leave only the role.
        world.observed.found.retain(|one| one.kind() == Kind::Role);
        let launch = Plan::between(&desired, &world.observed).filtered(|step| step.kind() == Kind::Instance);
        let update = launch.steps.iter().find(|step| step.kind() == Kind::Role).expect("the role is updated first");
        assert!(!update.only_removes_policies(), "that would postpone it");
    }
}
