//! The load balancer's Route 53 alias record, which is modelled as an attribute of the load balancer.
//!
//! Records cannot be tagged, so a tag on the load balancer names its record. The record belongs to the cluster only
//! while it points to that load balancer; other records are never changed. The tag is written before the record and
//! removed after it, so a killed run cannot orphan a record.

use aws_sdk_elasticloadbalancingv2::types::LoadBalancer;
use aws_sdk_route53::error::BuildError;
use aws_sdk_route53::types::{
    AliasTarget, Change, ChangeAction, ChangeBatch, ResourceRecord, ResourceRecordSet, RrType,
};

use super::balancer::{read_tags, set_tags};
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::operation::none_if_not_found;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{ALIAS_TAG, Alias, Tags};

const CHANGE_ACTION: &str = "route53:ChangeResourceRecordSets";
/// Number of records to list, starting at the name. They are sorted by type, so `A` and `CNAME` are among the first.
const MAX_RECORDS_READ: i32 = 20;

/// Returns the name's `A` or `CNAME` record, or `None` if there is none or the hosted zone does not exist.
pub(crate) async fn find_record(
    clients: &AwsClients,
    alias: &Alias,
) -> Result<Option<ResourceRecordSet>, CloudFailure> {
    let call = || {
        let call = clients.route53.list_resource_record_sets().hosted_zone_id(&alias.zone);
        call.start_record_name(&alias.name).max_items(MAX_RECORDS_READ).send()
    };
    let response = none_if_not_found(clients.read("route53:ListResourceRecordSets", call).await)?;

    // The listing only starts at the name, so it also contains the records of later names.
    let mut records = response.into_iter().flat_map(|response| response.resource_record_sets);
    Ok(records.find(|record| {
        Alias::same_host(&record.name, &alias.name) && matches!(record.r#type, RrType::A | RrType::Cname)
    }))
}

/// Returns whether `record` is a simple alias for `host`. Weighted and regional records belong to the user.
pub(crate) fn points_to(record: &ResourceRecordSet, host: Option<&str>) -> bool {
    let target = record.alias_target().map(AliasTarget::dns_name);
    // The AWS console adds this prefix to load balancer names.
    let target = target.map(|name| name.strip_prefix("dualstack.").unwrap_or(name));
    record.set_identifier.is_none() && target.zip(host).is_some_and(|(target, host)| Alias::same_host(target, host))
}

/// Returns the error message for a name that a foreign record uses.
pub(crate) fn name_conflict_message(alias: &Alias, record: &ResourceRecordSet) -> String {
    let value = record.resource_records().first().map(ResourceRecord::value);
    let target = record.alias_target().map(AliasTarget::dns_name).or(value).unwrap_or("something else");
    format!(
        "{} points to {target} in hosted zone {}, and that record does not belong to the cluster",
        alias.name, alias.zone
    )
}

/// Returns the alias named in `tags`, if its record points to the load balancer.
pub(crate) async fn observe(
    clients: &AwsClients,
    balancer: &LoadBalancer,
    tags: &Tags,
) -> Result<Option<Alias>, CloudFailure> {
    let Some(alias) = Alias::of_tags(tags) else { return Ok(None) };
    Ok(find_owned_record(clients, balancer, &alias).await?.map(|_| alias))
}

/// Returns the record for `alias`, if it points to the load balancer.
async fn find_owned_record(
    clients: &AwsClients,
    balancer: &LoadBalancer,
    alias: &Alias,
) -> Result<Option<ResourceRecordSet>, CloudFailure> {
    Ok(find_record(clients, alias).await?.filter(|record| points_to(record, balancer.dns_name())))
}

/// Replaces or removes the load balancer's alias. Calling it again resumes after an interruption.
pub(crate) async fn set(
    clients: &AwsClients,
    balancer: &LoadBalancer,
    desired: Option<&Alias>,
) -> Result<(), CloudFailure> {
    let arn = balancer.load_balancer_arn().unwrap_or_default().to_owned();
    let tags = read_tags(clients, std::slice::from_ref(&arn)).await?.remove(&arn).unwrap_or_default();
    let previous = Alias::of_tags(&tags);
    let alias_differs = previous.as_ref() != desired;

    // This lookup fails if a foreign record has the new name. It comes first, so that the old record then survives.
    let desired_record_exists = match desired {
        Some(alias) => own_record_exists(clients, balancer, alias).await?,
        None => false,
    };

    if alias_differs {
        if let Some(previous) = &previous {
            delete_owned_record(clients, balancer, previous).await?;
        }
        set_or_remove_alias_tag(clients, &arn, desired).await?;
    }

    if let Some(alias) = desired
        && !desired_record_exists
    {
        let record = build_alias_record(balancer, alias).map_err(build_failure)?;
        change_record(clients, alias, ChangeAction::Create, record).await?;
    }
    Ok(())
}

/// Deletes the alias's record if it exists and points to `balancer`.
async fn delete_owned_record(clients: &AwsClients, balancer: &LoadBalancer, alias: &Alias) -> Result<(), CloudFailure> {
    let Some(record) = find_owned_record(clients, balancer, alias).await? else { return Ok(()) };
    change_record(clients, alias, ChangeAction::Delete, record).await
}

async fn set_or_remove_alias_tag(clients: &AwsClients, arn: &str, alias: Option<&Alias>) -> Result<(), CloudFailure> {
    match alias {
        Some(alias) => set_tags(clients, arn, &Tags::from([(ALIAS_TAG.to_owned(), alias.to_string())])).await,
        None => {
            let call = clients.elb.remove_tags().resource_arns(arn).tag_keys(ALIAS_TAG).send();
            clients.call("elasticloadbalancing:RemoveTags", CallEffect::Idempotent, call).await.map(drop)
        }
    }
}

/// Returns whether the cluster's record already exists. Fails if a foreign record has the name.
async fn own_record_exists(clients: &AwsClients, balancer: &LoadBalancer, alias: &Alias) -> Result<bool, CloudFailure> {
    match find_record(clients, alias).await? {
        None => Ok(false),
        Some(record) if points_to(&record, balancer.dns_name()) => Ok(true),
        Some(foreign) => Err(invalid_failure("name taken", name_conflict_message(alias, &foreign))),
    }
}

fn build_alias_record(balancer: &LoadBalancer, alias: &Alias) -> Result<ResourceRecordSet, BuildError> {
    let target = AliasTarget::builder()
        .set_hosted_zone_id(balancer.canonical_hosted_zone_id.clone())
        .set_dns_name(balancer.dns_name.clone())
        // There is no other record to fail over to.
        .evaluate_target_health(false);
    ResourceRecordSet::builder().name(&alias.name).r#type(RrType::A).alias_target(target.build()?).build()
}

/// Changes a record. Unlike `UPSERT`, `CREATE` and `DELETE` fail if the record has changed since it was read.
pub(super) async fn change_record(
    clients: &AwsClients,
    alias: &Alias,
    action: ChangeAction,
    record: ResourceRecordSet,
) -> Result<(), CloudFailure> {
    let change = Change::builder().action(action).resource_record_set(record).build().map_err(build_failure)?;
    let batch = ChangeBatch::builder().changes(change).build().map_err(build_failure)?;
    let call = clients.route53.change_resource_record_sets().hosted_zone_id(&alias.zone).change_batch(batch).send();
    // Safe to retry, because each attempt reads the record first.
    clients.call(CHANGE_ACTION, CallEffect::Idempotent, call).await.map(drop)
}

#[expect(clippy::needless_pass_by_value, reason = "`map_err` passes it by value")]
pub(super) fn build_failure(error: BuildError) -> CloudFailure {
    invalid_failure("request", error.to_string())
}

fn invalid_failure(code: &str, message: String) -> CloudFailure {
    CloudFailure { action: CHANGE_ACTION.to_owned(), code: code.to_owned(), message, class: FailureClass::Invalid }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_simple_alias_to_load_balancer_is_owned() {
        let alias = Alias { zone: "Z1".to_owned(), name: "kv.example.com".to_owned() };
        for (target, weighted, expected) in [
            ("alb-1.elb.amazonaws.com", false, true),
            ("dualstack.ALB-1.elb.amazonaws.com.", false, true),
            ("alb-2.elb.amazonaws.com.", false, false),
            ("other-alb-1.elb.amazonaws.com.", false, false),
            ("alb-1.elb.amazonaws.com.", true, false),
        ] {
            let balancer = LoadBalancer::builder().dns_name(target).canonical_hosted_zone_id("Z2").build();
            let mut record = build_alias_record(&balancer, &alias).unwrap();
            record.set_identifier = weighted.then(|| "blue".to_owned());
            assert_eq!(points_to(&record, Some("alb-1.elb.amazonaws.com")), expected, "{target}");
            assert!(!points_to(&record, None));
        }
    }
}
