//! SSM parameters that hold the cluster's secrets, identified by their names under `/CLUSTER/`.
//!
//! A value is written at creation and on explicit renewal, and is never read back or cached. A long token list
//! continues in further parameters (`user_data::tokens`), which are created, changed and deleted with the first.

use std::collections::BTreeSet;

use aws_sdk_ssm::types::{ParameterMetadata, ParameterStringFilter, ParameterType, ResourceTypeForTagging, Tag};
use futures_util::future::try_join_all;

use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::changes::tags_to_repair;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::aws::material::MaterialSource;
use crate::provider::aws::operation::{ResourceContext, has_identity_tags, none_if_not_found};
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{CLUSTER_TAG, DesiredResource, Kind, MANAGED_BY, Parameter, ROLE_TAG, Spec, Tags};
use crate::user_data::tokens::{is_further_part, part_name, split_into_parameters};

const DESCRIBE: &str = "ssm:DescribeParameters";
const PUT: &str = "ssm:PutParameter";
const DELETE: &str = "ssm:DeleteParameter";
/// The tags that differ from parameter to parameter.
const PER_PARAMETER_TAGS: [&str; 2] = [ROLE_TAG, "Name"];
/// Name suffix of the token list, the only parameter that can have continuation parameters.
const TOKEN_LIST_SUFFIX: &str = "/tokens";
/// Maximum parameters per page.
const PAGE_SIZE: i32 = 50;

fn build_failure(action: &str, error: &aws_smithy_types::error::operation::BuildError) -> CloudFailure {
    CloudFailure {
        action: action.to_owned(),
        code: "request".to_owned(),
        message: error.to_string(),
        class: FailureClass::Invalid,
    }
}

pub(crate) fn filter(key: &str, option: &str, value: &str) -> Result<ParameterStringFilter, CloudFailure> {
    let filter = ParameterStringFilter::builder().key(key).option(option).values(value).build();
    filter.map_err(|error| build_failure(DESCRIBE, &error))
}

pub(crate) async fn list(
    clients: &AwsClients,
    filters: Vec<ParameterStringFilter>,
) -> Result<Vec<ParameterMetadata>, CloudFailure> {
    let page = |token| {
        let call =
            clients.ssm.describe_parameters().set_parameter_filters(Some(filters.clone())).max_results(PAGE_SIZE);
        call.set_next_token(token).send()
    };
    clients.pages(DESCRIBE, page, |response| (response.parameters, response.next_token)).await
}

async fn exists(clients: &AwsClients, name: &str) -> Result<bool, CloudFailure> {
    Ok(!list(clients, vec![filter("Name", "Equals", name)?]).await?.is_empty())
}

async fn read_tags(clients: &AwsClients, name: &str) -> Result<Option<Tags>, CloudFailure> {
    let call = || {
        let call = clients.ssm.list_tags_for_resource().resource_type(ResourceTypeForTagging::Parameter);
        call.resource_id(name).send()
    };
    match clients.read("ssm:ListTagsForResource", call).await {
        Ok(response) => Ok(Some(from_ssm_tags(response.tag_list()))),
        // `InvalidResourceId` means that the parameter was deleted after the listing.
        Err(failure) if failure.class == FailureClass::Gone || failure.code == "InvalidResourceId" => Ok(None),
        Err(failure) => Err(failure),
    }
}

fn from_ssm_tags(tags: &[Tag]) -> Tags {
    let pairs = tags.iter().map(|tag| (tag.key().to_owned(), tag.value().to_owned()));
    pairs.filter(|(key, _)| !key.starts_with("aws:")).collect()
}

fn ssm_tags(action: &str, tags: &Tags) -> Result<Vec<Tag>, CloudFailure> {
    let to_tag = |(key, value): (&String, &String)| Tag::builder().key(key).value(value).build();
    tags.iter().map(to_tag).collect::<Result<_, _>>().map_err(|error| build_failure(action, &error))
}

/// Returns all parameters under the cluster's path, including foreign ones.
///
/// SSM returns tags for only one parameter per call. To save calls, a second listing finds the parameters that have the
/// cluster's common tags, and their remaining tags are inferred from their path. Tags are still read for all other
/// parameters, and for those that need an extra tag, because that tag controls access to a private key.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let under_path = filter("Path", "Recursive", &format!("/{}", scope.cluster))?;
    let mut parameters = list(clients, vec![under_path.clone()]).await?;
    hide_continuations(&mut parameters, scope.cluster);

    let common = common_tags(scope.desired_of_kind(Kind::Parameter));
    let inferable_names = if parameters.is_empty() {
        BTreeSet::new()
    } else {
        list_with_inferable_tags(clients, scope, under_path, &common).await?
    };

    let reads =
        parameters.iter().map(|parameter| describe(clients, scope.cluster, parameter, &inferable_names, &common));
    Ok(try_join_all(reads).await?.into_iter().flatten().collect())
}

/// Drops the token list's continuations, which count as part of its first parameter. They stay if that is missing.
fn hide_continuations(parameters: &mut Vec<ParameterMetadata>, cluster: &str) {
    let token_list = format!("/{cluster}{TOKEN_LIST_SUFFIX}");
    if parameters.iter().any(|parameter| parameter.name() == Some(token_list.as_str())) {
        parameters.retain(|parameter| !parameter.name().is_some_and(|name| is_further_part(&token_list, name)));
    }
}

/// Converts a listed parameter, or returns `None` if it was deleted after the listing. Its tags are inferred from its
/// path and `common_tags` if it is among `inferable_names`, and are read from SSM otherwise.
async fn describe(
    clients: &AwsClients,
    cluster: &str,
    parameter: &ParameterMetadata,
    inferable_names: &BTreeSet<String>,
    common_tags: &Tags,
) -> Result<Option<ObservedResource>, CloudFailure> {
    let name = parameter.name().ok_or_else(|| incomplete_response(DESCRIBE, "name", FailureClass::Transient))?;
    let tags = if inferable_names.contains(name) {
        Some(infer_tags(cluster, name, common_tags))
    } else {
        read_tags(clients, name).await?
    };
    Ok(tags.map(|tags| to_observed(name, parameter, tags)))
}

/// Returns the names of the parameters whose tags need not be read: they have the tags that are `common` to all desired
/// parameters, and need no others but the name and role tags, which follow from their path.
async fn list_with_inferable_tags(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
    under_path: ParameterStringFilter,
    common: &Tags,
) -> Result<BTreeSet<String>, CloudFailure> {
    // Without the cluster tag among the filters, a match would not prove that a parameter belongs to this cluster.
    let identifies_cluster = common.get(CLUSTER_TAG).is_some_and(|cluster| cluster == scope.cluster);
    if !identifies_cluster {
        return Ok(BTreeSet::new());
    }

    let mut names = list_names_with_tags(clients, under_path, common).await?;
    for resource in scope.desired_of_kind(Kind::Parameter).filter(|resource| needs_extra_tags(resource, common)) {
        names.remove(&resource.name);
    }
    Ok(names)
}

async fn list_names_with_tags(
    clients: &AwsClients,
    under_path: ParameterStringFilter,
    tags: &Tags,
) -> Result<BTreeSet<String>, CloudFailure> {
    let mut filters = vec![under_path];
    for (key, value) in tags {
        filters.push(filter(&format!("tag:{key}"), "Equals", value)?);
    }
    let tagged = list(clients, filters).await?;
    Ok(tagged.into_iter().filter_map(|parameter| parameter.name).collect())
}

/// Returns whether `resource` has desired tags that are neither common nor derived from its path.
fn needs_extra_tags(resource: &DesiredResource, common: &Tags) -> bool {
    resource.tags.keys().any(|tag| !common.contains_key(tag) && !PER_PARAMETER_TAGS.contains(&tag.as_str()))
}

/// Returns the tags that all desired parameters share, except `PER_PARAMETER_TAGS`; empty if there are no parameters.
fn common_tags<'a>(mut desired: impl Iterator<Item = &'a DesiredResource>) -> Tags {
    let mut common = desired.next().map(|first| first.tags.clone()).unwrap_or_default();
    common.retain(|key, _| !PER_PARAMETER_TAGS.contains(&key.as_str()));
    for other in desired {
        common.retain(|key, value| other.tags.get(key) == Some(value));
    }
    common
}

/// Infers the tags of a parameter that is known to have the common ones.
fn infer_tags(cluster: &str, name: &str, common: &Tags) -> Tags {
    let role = name.strip_prefix(&format!("/{cluster}/")).unwrap_or(name);
    let own = PER_PARAMETER_TAGS.into_iter().zip([role, name]).map(|(key, value)| (key.to_owned(), value.to_owned()));
    common.clone().into_iter().chain(own).collect()
}

fn to_observed(name: &str, parameter: &ParameterMetadata, tags: Tags) -> ObservedResource {
    let secure = parameter.r#type() == Some(&ParameterType::SecureString);
    ObservedResource {
        id: name.to_owned(),
        name: name.to_owned(),
        tags,
        spec: Spec::Parameter(Parameter { secure }),
        condition: ResourceStatus::Ready,
    }
}

pub(crate) async fn create(
    cx: ResourceContext<'_>,
    spec: &Parameter,
    _token: &str,
    material: &dyn MaterialSource,
) -> Result<String, CloudFailure> {
    let secret = material.parameter(&cx.resource.key.role).map_err(|error| error.into_failure(PUT))?;
    let values = split_value(&cx.resource.name, secret.expose());

    // The first parameter refers to its continuations, so it is written last.
    put_continuations(cx.clients, &cx.resource.name, &values, &cx.resource.tags).await?;
    let kind = if spec.secure { ParameterType::SecureString } else { ParameterType::String };
    put_new(cx.clients, &cx.resource.name, kind, &values[0], &cx.resource.tags).await?;
    Ok(cx.resource.name.clone())
}

/// Splits a value into that of the first parameter and those of any continuation parameters.
fn split_value(name: &str, value: &str) -> Vec<String> {
    match name.rsplit_once('/') {
        Some((_, role)) if name.ends_with(TOKEN_LIST_SUFFIX) => split_into_parameters(role, value),
        _ => vec![value.to_owned()],
    }
}

async fn put_new(
    clients: &AwsClients,
    name: &str,
    kind: ParameterType,
    value: &str,
    tags: &Tags,
) -> Result<(), CloudFailure> {
    let call = clients
        .ssm
        .put_parameter()
        .name(name)
        .r#type(kind)
        .value(value)
        .overwrite(false)
        .set_tags(Some(ssm_tags(PUT, tags)?));
    clients.call(PUT, CallEffect::Create, call.send()).await.map(drop)
}

async fn overwrite(clients: &AwsClients, name: &str, value: &str) -> Result<(), CloudFailure> {
    let call = clients.ssm.put_parameter().name(name).value(value).overwrite(true);
    clients.call(PUT, CallEffect::Idempotent, call.send()).await.map(drop)
}

/// Writes all `values` but the first as continuation parameters. Each refers to the next, so they are written from last
/// to first. `tags` are those of the first parameter, which the caller writes.
async fn put_continuations(
    clients: &AwsClients,
    first_name: &str,
    values: &[String],
    tags: &Tags,
) -> Result<(), CloudFailure> {
    for (index, value) in values.iter().enumerate().skip(1).rev() {
        let name = part_name(first_name, index);
        let tags = continuation_tags(&name, tags);
        // SSM accepts tags only when creating, so try that first and then fall back to overwriting.
        match put_new(clients, &name, ParameterType::SecureString, value, &tags).await {
            Err(failure) if failure.class == FailureClass::Exists => overwrite(clients, &name, value).await?,
            other => other?,
        }
    }
    Ok(())
}

/// Returns the first parameter's tags with a continuation's own name and role, which is the last segment of `name`.
fn continuation_tags(name: &str, first_tags: &Tags) -> Tags {
    let mut tags = first_tags.clone();
    // Only the first parameter records whether kvctl or Terraform manages the list.
    tags.remove(MANAGED_BY);
    let role = name.rsplit('/').next().unwrap_or_default();
    tags.insert("Name".to_owned(), name.to_owned());
    tags.insert(ROLE_TAG.to_owned(), role.to_owned());
    tags
}

/// Deletes the continuation parameters that a list of `part_count` parts does not need. Part 0 is `first_name` itself.
async fn delete_continuations(clients: &AwsClients, first_name: &str, part_count: usize) -> Result<(), CloudFailure> {
    let kept: BTreeSet<String> = (1..part_count).map(|index| part_name(first_name, index)).collect();
    for parameter in list(clients, vec![filter("Name", "BeginsWith", &format!("{first_name}-"))?]).await? {
        let name = parameter.name().unwrap_or_default();
        if is_further_part(first_name, name) && !kept.contains(name) {
            let call = clients.ssm.delete_parameter().name(name).send();
            none_if_not_found(clients.call(DELETE, CallEffect::Idempotent, call).await)?;
        }
    }
    Ok(())
}

pub(crate) async fn find(cx: ResourceContext<'_>, _spec: &Parameter) -> Result<Vec<String>, CloudFailure> {
    if !exists(cx.clients, &cx.resource.name).await? {
        return Ok(Vec::new());
    }
    let tags = read_tags(cx.clients, &cx.resource.name).await?.unwrap_or_default();
    Ok(if has_identity_tags(&tags, cx.resource) { vec![cx.resource.name.clone()] } else { Vec::new() })
}

/// Overwrites a parameter's value, keeping its type and tags. A missing parameter is skipped: the next plan creates it
/// from the same source.
pub(crate) async fn update_value(
    clients: &AwsClients,
    name: &str,
    role: &str,
    material: &dyn MaterialSource,
) -> Result<(), CloudFailure> {
    let secret = material.parameter(role).map_err(|error| error.into_failure(PUT))?;
    let values = split_value(name, secret.expose());
    // Overwriting a missing parameter would create an untagged one, which would look foreign.
    let Some(tags) = read_tags(clients, name).await? else { return Ok(()) };

    // The first parameter refers to its continuations, so they are written before it and pruned after it.
    put_continuations(clients, name, &values, &tags).await?;
    overwrite(clients, name, &values[0]).await?;
    if name.ends_with(TOKEN_LIST_SUFFIX) {
        delete_continuations(clients, name, values.len()).await?;
    }
    Ok(())
}

/// Writes only the token list's continuation parameters. Terraform creates the first parameter.
pub(crate) async fn write_token_continuations(
    clients: &AwsClients,
    resource: &DesiredResource,
    material: &dyn MaterialSource,
) -> Result<(), CloudFailure> {
    let secret = material.parameter(&resource.key.role).map_err(|error| error.into_failure(PUT))?;
    put_continuations(clients, &resource.name, &split_value(&resource.name, secret.expose()), &resource.tags).await
}

/// Repairs the SSM parameter's tags. The parameter's value is never changed.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    _spec: &Parameter,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    let action = "ssm:AddTagsToResource";
    let tags = tags_to_repair(cx.resource, changes);
    if tags.is_empty() {
        return Ok(());
    }
    let call = cx.clients.ssm.add_tags_to_resource().resource_type(ResourceTypeForTagging::Parameter).resource_id(id);
    let call = call.set_tags(Some(ssm_tags(action, &tags)?)).send();
    cx.clients.call(action, CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(if exists(clients, id).await? { ResourceStatus::Ready } else { ResourceStatus::Gone })
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    if id.ends_with(TOKEN_LIST_SUFFIX) {
        delete_continuations(clients, id, 1).await?;
    }
    let call = clients.ssm.delete_parameter().name(id).send();
    clients.call(DELETE, CallEffect::Idempotent, call).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::{ADDRESS_TAG, ResourceKey};

    #[test]
    fn infers_tags_from_common_tags_and_path() {
        let desired = |role: &str| {
            let name = format!("/kvstore-dev/{role}");
            let tags = [(CLUSTER_TAG, "kvstore-dev"), ("Region", "us-east-1"), ("Name", &name), (ROLE_TAG, role)];
            DesiredResource {
                key: ResourceKey::new(Kind::Parameter, role),
                name: name.clone(),
                tags: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
                spec: Spec::Parameter(Parameter { secure: true }),
                needs: Vec::new(),
            }
        };
        let mut all = [desired("ca.pem"), desired("nodes/a1/key.pem")];
        let common = common_tags(all.iter());
        assert_eq!(common.keys().collect::<Vec<_>>(), ["Region", CLUSTER_TAG]);
        for one in &all {
            assert_eq!(infer_tags("kvstore-dev", &one.name, &common), one.tags);
        }
        all[1].tags.insert("Region".to_owned(), "eu-west-1".to_owned());
        assert_eq!(common_tags(all.iter()).keys().collect::<Vec<_>>(), [CLUSTER_TAG]);
        assert_eq!(common_tags([].iter()), Tags::new());
        all[0].tags.insert(ADDRESS_TAG.to_owned(), "10.0.0.11".to_owned());
        all[1].tags.insert("Region".to_owned(), "us-east-1".to_owned());
        let common = common_tags(all.iter());
        assert_eq!([&all[0], &all[1]].map(|one| needs_extra_tags(one, &common)), [true, false]);
    }

    #[test]
    fn only_a_secure_string_is_secure() {
        for (kind, secure) in [
            (Some(ParameterType::SecureString), true),
            (Some(ParameterType::String), false),
            (Some("Vault".into()), false),
            (None, false),
        ] {
            let metadata = ParameterMetadata::builder().set_type(kind.clone()).build();
            let found = to_observed("/kvstore-dev/ca.pem", &metadata, Tags::new());
            assert_eq!(found.spec, Spec::Parameter(Parameter { secure }), "{kind:?}");
            assert_eq!((found.id.as_str(), found.condition), ("/kvstore-dev/ca.pem", ResourceStatus::Ready));
        }
    }

    #[test]
    fn tags_round_trip() {
        let tags: Tags =
            [("Name".to_owned(), "n".to_owned()), (CLUSTER_TAG.to_owned(), "kvstore-dev".to_owned())].into();
        assert_eq!(from_ssm_tags(&ssm_tags(PUT, &tags).unwrap()), tags);
    }
}
