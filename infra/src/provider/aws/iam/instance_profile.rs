//! IAM instance profiles, identified by name.
//!
//! A profile holds at most one role. Untagged profiles with a desired name are reported too, so that the planner can
//! refuse them as foreign. `instance_launch` handles the delay until EC2 sees a new profile.

use aws_sdk_iam::types::{InstanceProfile as SdkProfile, Role as IamRole};

use super::role::{from_iam_tags, iam_tags};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::operation::{
    ResourceContext, has_identity_tags, needs_setting, none_if_not_found, not_found, ready_if_exists, tags_differ,
};
use crate::provider::aws::scope::ObservationScope;
use crate::resource::{InstanceProfile, Kind, Reference, Spec};

const ADD_ROLE: &str = "iam:AddRoleToInstanceProfile";
const CREATE: &str = "iam:CreateInstanceProfile";
const DELETE: &str = "iam:DeleteInstanceProfile";
const GET: &str = "iam:GetInstanceProfile";
const REMOVE_ROLE: &str = "iam:RemoveRoleFromInstanceProfile";

/// Returns the profiles with one of the cluster's names.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = Vec::new();
    for name in scope.names(Kind::InstanceProfile) {
        all.extend(find_by_name(clients, name).await?.map(|profile| to_observed(name, &profile)));
    }
    Ok(all)
}

async fn find_by_name(clients: &AwsClients, name: &str) -> Result<Option<SdkProfile>, CloudFailure> {
    let response = clients.read(GET, || clients.iam.get_instance_profile().instance_profile_name(name).send()).await;
    Ok(none_if_not_found(response)?.and_then(|response| response.instance_profile))
}

fn to_observed(name: &str, profile: &SdkProfile) -> ObservedResource {
    let role = profile.roles().first().map(|role| Reference::Id(role.role_name().to_owned()));
    ObservedResource {
        id: name.to_owned(),
        name: name.to_owned(),
        tags: from_iam_tags(profile.tags()),
        spec: Spec::InstanceProfile(InstanceProfile { role }),
        condition: ResourceStatus::Ready,
    }
}

/// Creates the profile without its role. The call is safe to repeat, because IAM rejects a duplicate name.
pub(crate) async fn create(
    cx: ResourceContext<'_>,
    _spec: &InstanceProfile,
    _token: &str,
) -> Result<String, CloudFailure> {
    let call = cx
        .clients
        .iam
        .create_instance_profile()
        .instance_profile_name(&cx.resource.name)
        .set_tags(Some(iam_tags(&cx.resource.tags)));
    cx.clients.call(CREATE, CallEffect::Idempotent, call.send()).await?;
    Ok(cx.resource.name.clone())
}

/// Finds the profile by name, if it has the cluster's tags.
pub(crate) async fn find(cx: ResourceContext<'_>, _spec: &InstanceProfile) -> Result<Vec<String>, CloudFailure> {
    let profile = find_by_name(cx.clients, &cx.resource.name).await?;
    let is_owned = profile.is_some_and(|profile| has_identity_tags(&from_iam_tags(profile.tags()), cx.resource));
    Ok(if is_owned { vec![cx.resource.name.clone()] } else { Vec::new() })
}

/// Sets the profile's role, replacing any other, and its tags.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &InstanceProfile,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    if needs_setting(changes, "role") {
        let desired = spec.role.as_ref().map(|role| cx.resolve(ADD_ROLE, role)).transpose()?;
        set_role(cx.clients, id, desired).await?;
    }
    if tags_differ(changes) {
        let call = cx.clients.iam.tag_instance_profile().instance_profile_name(id);
        let call = call.set_tags(Some(iam_tags(&cx.resource.tags)));
        cx.clients.call("iam:TagInstanceProfile", CallEffect::Idempotent, call.send()).await?;
    }
    Ok(())
}

/// Makes `desired` the profile's only role. `None` leaves the profile without a role.
async fn set_role(clients: &AwsClients, id: &str, desired: Option<&str>) -> Result<(), CloudFailure> {
    let profile = find_by_name(clients, id).await?.ok_or_else(|| not_found(ADD_ROLE, id))?;
    let current: Vec<&str> = profile.roles().iter().map(IamRole::role_name).collect();
    let undesired = current.iter().copied().filter(|role| Some(*role) != desired);
    remove_roles(clients, id, undesired).await?;

    // Adding a role twice fails with a quota error, so add it only if it is missing.
    if let Some(role) = desired
        && !current.contains(&role)
    {
        let call = clients.iam.add_role_to_instance_profile().instance_profile_name(id).role_name(role);
        clients.call(ADD_ROLE, CallEffect::Idempotent, call.send()).await?;
    }
    Ok(())
}

async fn remove_roles(clients: &AwsClients, id: &str, roles: impl Iterator<Item = &str>) -> Result<(), CloudFailure> {
    for role in roles {
        let call = clients.iam.remove_role_from_instance_profile().instance_profile_name(id).role_name(role);
        none_if_not_found(clients.call(REMOVE_ROLE, CallEffect::Idempotent, call.send()).await)?;
    }
    Ok(())
}

/// A profile is ready as soon as it exists.
pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(ready_if_exists(find_by_name(clients, id).await?))
}

/// Removes the profile's role, then deletes the profile.
pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let profile = find_by_name(clients, id).await?.ok_or_else(|| not_found(DELETE, id))?;
    remove_roles(clients, id, profile.roles().iter().map(IamRole::role_name)).await?;
    let call = clients.iam.delete_instance_profile().instance_profile_name(id);
    clients.call(DELETE, CallEffect::Idempotent, call.send()).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use aws_sdk_iam::types::Role;
    use aws_smithy_types::DateTime;

    use super::*;

    fn role(name: &str) -> Role {
        let role = Role::builder().path("/").role_name(name).role_id("AROA1").arn("arn:aws:iam::1:role/x");
        role.create_date(DateTime::from_secs(0)).build().unwrap()
    }

    #[test]
    fn converts_sdk_instance_profile() {
        for (roles, reported) in [
            (vec![], None),
            (vec![role("kvstore-dev-role-nodes")], Some(Reference::Id("kvstore-dev-role-nodes".to_owned()))),
        ] {
            let profile = SdkProfile::builder()
                .path("/")
                .instance_profile_name("kvstore-dev-profile-nodes")
                .instance_profile_id("AIPA1")
                .arn("arn:aws:iam::1:instance-profile/kvstore-dev-profile-nodes")
                .create_date(DateTime::from_secs(0))
                .set_roles(Some(roles))
                .build()
                .unwrap();
            let found = to_observed("kvstore-dev-profile-nodes", &profile);
            assert_eq!(found.spec, Spec::InstanceProfile(InstanceProfile { role: reported }));
        }
    }
}
