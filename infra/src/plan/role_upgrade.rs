//! The permissions that release 0.6.0 adds to the role of running nodes, to start a retired peer.
//!
//! Operators run `up` for repairs, but may not change a role. So the earlier policy is no difference in any plan, and
//! `up` tries the upgrade by itself, where a denial stops nothing.

use crate::observed::ObservedCluster;
use crate::resource::{DesiredResource, Kind, Role, Spec};

/// A new metrics policy for a role that has the one of release 0.5.0.
#[derive(Debug)]
pub struct RoleUpgrade<'a> {
    pub role: &'a str,
    pub document: &'a str,
}

impl<'a> RoleUpgrade<'a> {
    /// Returns the upgrade for the first desired role that still has the metrics policy of release 0.5.0.
    #[must_use]
    pub fn find(desired: &'a [DesiredResource], observed: &ObservedCluster) -> Option<Self> {
        desired.iter().find_map(|resource| {
            let Spec::Role(wanted) = &resource.spec else { return None };
            let found = observed.of(Kind::Role).find(|found| found.name == resource.name)?;
            let Spec::Role(role) = &found.spec else { return None };
            Some(Self { role: &resource.name, document: role.metrics_policy_upgrade(wanted)? })
        })
    }
}

/// Returns `found` as it would be after the upgrade, or `None` if it needs none.
pub(super) fn upgraded(found: &Spec, desired: &Spec) -> Option<Spec> {
    let (Spec::Role(found), Spec::Role(desired)) = (found, desired) else { return None };
    let document = found.metrics_policy_upgrade(desired)?;
    let mut role = found.clone();
    role.policies.insert(Role::METRICS_POLICY.to_owned(), document.to_owned());
    Some(Spec::Role(role))
}
