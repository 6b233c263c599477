//! VPC flow logs that write to a CloudWatch log group.
//!
//! The model refers to the role by name and EC2 needs its ARN, so that is looked up. An active flow log that cannot
//! deliver, for example because it cannot assume its role, is reported as failed with EC2's reason.

use aws_sdk_ec2::operation::create_flow_logs::builders::CreateFlowLogsFluentBuilder;
use aws_sdk_ec2::operation::delete_flow_logs::builders::DeleteFlowLogsFluentBuilder;
use aws_sdk_ec2::types::{
    Filter, FlowLog as SdkFlowLog, FlowLogsResourceType, LogDestinationType, ResourceType, TrafficType,
    UnsuccessfulItem,
};

use super::dry_run::{DryRun, probe};
use super::tagged::{observed_with_tags, repair_tags, resource_filters};
use super::tags::{cluster_filter, filter, incomplete_response, tag_specification};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::{CallEffect, classify};
use crate::provider::aws::client::pages::convert_all;
use crate::provider::aws::iam::role;
use crate::provider::aws::operation::{ResourceContext, none_if_not_found};
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{FlowLog, Reference, Spec};

const CREATE: &str = "ec2:CreateFlowLogs";
const DELETE: &str = "ec2:DeleteFlowLogs";
const DESCRIBE: &str = "ec2:DescribeFlowLogs";
/// The text that precedes a log group's name in its ARN.
const LOG_GROUP_ARN_MARKER: &str = "log-group:";
const DEFAULT_AGGREGATION_SECONDS: u32 = 600;

/// The cluster's flow logs.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    convert_all(DESCRIBE, &describe(clients, &[cluster_filter(scope.cluster)]).await?, to_observed)
}

async fn describe(clients: &AwsClients, filters: &[Filter]) -> Result<Vec<SdkFlowLog>, CloudFailure> {
    let page = |token| clients.ec2.describe_flow_logs().set_filter(Some(filters.to_vec())).set_next_token(token).send();
    clients.pages(DESCRIBE, page, |response| (response.flow_logs, response.next_token)).await
}

fn to_observed(log: &SdkFlowLog) -> Option<ObservedResource> {
    let to_reference = |reported: Option<&str>| Reference::Id(reported.unwrap_or_default().to_owned());
    let seconds = log.max_aggregation_interval().and_then(|seconds| u32::try_from(seconds).ok());
    let role_name = log.deliver_logs_permission_arn().and_then(|arn| arn.rsplit('/').next());
    let spec = FlowLog {
        vpc: to_reference(log.resource_id()),
        log_group: to_reference(log.log_group_name().or(log.log_destination().map(parse_log_group_name))),
        role: to_reference(role_name),
        traffic: log.traffic_type().map_or("", TrafficType::as_str).to_owned(),
        aggregation_seconds: seconds.unwrap_or(DEFAULT_AGGREGATION_SECONDS),
    };
    Some(observed_with_tags(log.flow_log_id()?, log.tags(), Spec::FlowLog(spec), status_of(log)))
}

/// A delivery failure takes precedence over the log's own status. A log that reports no status counts as active.
fn status_of(log: &SdkFlowLog) -> ResourceStatus {
    if log.deliver_logs_status() == Some("FAILED") {
        let reason = log.deliver_logs_error_message().unwrap_or("delivery of logs failed");
        return ResourceStatus::Failed { reason: reason.to_owned() };
    }
    match log.flow_log_status() {
        Some("ACTIVE") | None => ResourceStatus::Ready,
        Some(state) => ResourceStatus::Pending { state: state.to_owned() },
    }
}

fn create_request(
    cx: ResourceContext<'_>,
    spec: &FlowLog,
    role_arn: String,
) -> Result<CreateFlowLogsFluentBuilder, CloudFailure> {
    let group = cx.resolve(CREATE, &spec.log_group)?;
    // The log group is in the same account as the role, so its ARN is derived from the role's.
    let destination = log_group_arn(&role_arn, cx.clients.region(), group)
        .ok_or_else(|| incomplete_response(CREATE, "account in the role's ARN", FailureClass::Invalid))?;
    Ok(cx
        .clients
        .ec2
        .create_flow_logs()
        .resource_type(FlowLogsResourceType::Vpc)
        .resource_ids(cx.resolve(CREATE, &spec.vpc)?)
        .traffic_type(TrafficType::from(spec.traffic.as_str()))
        .log_destination_type(LogDestinationType::CloudWatchLogs)
        .log_destination(destination)
        .deliver_logs_permission_arn(role_arn)
        .max_aggregation_interval(i32::try_from(spec.aggregation_seconds).unwrap_or(i32::MAX))
        .tag_specifications(tag_specification(ResourceType::VpcFlowLog, cx.resource)))
}

/// Creates the flow log. The client token prevents duplicates on AWS, but not on every compatible endpoint.
pub(crate) async fn create(cx: ResourceContext<'_>, spec: &FlowLog, token: &str) -> Result<String, CloudFailure> {
    let role = role_arn(cx.clients, cx.resolve(CREATE, &spec.role)?).await?;
    let call = create_request(cx, spec, role)?.client_token(token);
    let response = cx.clients.call(CREATE, CallEffect::Create, call.send()).await?;
    check_items(CREATE, CallEffect::Create, response.unsuccessful())?;
    let id = response.flow_log_ids.unwrap_or_default().into_iter().next();
    id.ok_or_else(|| incomplete_response(CREATE, "flow log id", FailureClass::Unknown))
}

async fn role_arn(clients: &AwsClients, role: &str) -> Result<String, CloudFailure> {
    if role.starts_with("arn:") { Ok(role.to_owned()) } else { role::read_arn(clients, role).await }
}

/// The role's ARN, or the one that it will have once the plan has created it.
async fn planned_role_arn(clients: &AwsClients, role: &str) -> Result<String, CloudFailure> {
    if let Some(arn) = none_if_not_found(role_arn(clients, role).await)? {
        return Ok(arn);
    }
    let caller = clients.caller().await?;
    // An ARN starts with `arn:PARTITION:`.
    let partition = caller.arn.split(':').nth(1).unwrap_or("aws");
    Ok(format!("arn:{partition}:iam::{}:role/{role}", caller.account))
}

/// Returns the log group's ARN, in the role's account. Terraform specifies the destination by ARN, and would replace a
/// flow log that was created with the group's name.
fn log_group_arn(role: &str, region: &str, group: &str) -> Option<String> {
    // The role is `arn:PARTITION:iam::ACCOUNT:role/NAME`.
    let mut segments = role.split(':').skip(1);
    let partition = segments.next()?;
    let account = segments.nth(2).filter(|account| !account.is_empty())?;
    Some(format!("arn:{partition}:logs:{region}:{account}:{LOG_GROUP_ARN_MARKER}{group}"))
}

/// Extracts a log group's name from its ARN, which may end in `:*`.
fn parse_log_group_name(destination: &str) -> &str {
    let name = destination.split_once(LOG_GROUP_ARN_MARKER).map_or(destination, |(_, name)| name);
    name.strip_suffix(":*").unwrap_or(name)
}

/// Returns the first per-item error, which these calls report inside a successful response.
fn check_items(action: &str, effect: CallEffect, items: &[UnsuccessfulItem]) -> Result<(), CloudFailure> {
    let Some(error) = items.first().and_then(UnsuccessfulItem::error) else { return Ok(()) };
    let code = error.code().unwrap_or("unknown error");
    let message = error.message().unwrap_or("no message");
    // An item has no HTTP status of its own. With this one, only its code and message decide the class.
    const BAD_REQUEST: u16 = 400;
    let class = classify(code, message, BAD_REQUEST, effect);
    Err(CloudFailure { action: action.to_owned(), code: code.to_owned(), message: message.to_owned(), class })
}

/// Finds the flow log by its tags and VPC. AWS allows one per VPC, destination and traffic type.
pub(crate) async fn find(cx: ResourceContext<'_>, spec: &FlowLog) -> Result<Vec<String>, CloudFailure> {
    let mut filters = resource_filters(cx.resource);
    filters.push(filter("resource-id", cx.resolve(DESCRIBE, &spec.vpc)?));
    Ok(describe(cx.clients, &filters).await?.into_iter().filter_map(|log| log.flow_log_id).collect())
}

/// Sets the flow log's tags; nothing else can be changed.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    _spec: &FlowLog,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    repair_tags(cx.clients, id, cx.resource, changes).await
}

/// Returns the status, which is `Failed` if log delivery fails.
pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let call = || clients.ec2.describe_flow_logs().flow_log_ids(id).send();
    let response = none_if_not_found(clients.read(DESCRIBE, call).await)?;
    let log = response.and_then(|response| response.flow_logs.unwrap_or_default().into_iter().next());
    Ok(log.as_ref().map_or(ResourceStatus::Gone, status_of))
}

fn delete_request(clients: &AwsClients, id: &str) -> DeleteFlowLogsFluentBuilder {
    clients.ec2.delete_flow_logs().flow_log_ids(id)
}

/// Deletes the flow log. Its records stay in the log group.
pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = delete_request(clients, id);
    let response = clients.call(DELETE, CallEffect::Idempotent, call.send()).await?;
    check_items(DELETE, CallEffect::Idempotent, response.unsuccessful())
}

pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, spec: &'a FlowLog) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    let call =
        async move { create_request(cx, spec, planned_role_arn(cx.clients, cx.resolve(CREATE, &spec.role)?).await?) };
    Ok(vec![probe!(cx.clients, CREATE, lookup call)])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &FlowLog) -> Vec<DryRun<'a>> {
    vec![probe!(clients, DELETE, delete_request(clients, id))]
}

#[cfg(test)]
mod tests {
    use aws_sdk_ec2::types::UnsuccessfulItemError;

    use super::*;

    #[test]
    fn converts_sdk_flow_log() {
        let log = SdkFlowLog::builder()
            .flow_log_id("fl-1")
            .resource_id("vpc-1")
            .log_group_name("/kvstore/dev/flow")
            .deliver_logs_permission_arn("arn:aws:iam::123456789012:role/service/kvstore-dev-role-flow-logs")
            .traffic_type(TrafficType::All)
            .max_aggregation_interval(60)
            .flow_log_status("ACTIVE")
            .deliver_logs_status("SUCCESS");
        let found = to_observed(&log.build()).unwrap();
        let id = |id: &str| Reference::Id(id.to_owned());
        let spec = FlowLog {
            vpc: id("vpc-1"),
            log_group: id("/kvstore/dev/flow"),
            role: id("kvstore-dev-role-flow-logs"),
            traffic: "ALL".to_owned(),
            aggregation_seconds: 60,
        };
        assert_eq!((found.spec, found.condition), (Spec::FlowLog(spec), ResourceStatus::Ready));
    }

    #[test]
    fn parses_log_group_from_arn() {
        let role = "arn:aws-cn:iam::123456789012:role/kvstore-dev-role-flow-logs";
        let arn = log_group_arn(role, "cn-north-1", "kvstore-dev-lg").unwrap();
        assert_eq!(arn, "arn:aws-cn:logs:cn-north-1:123456789012:log-group:kvstore-dev-lg");
        assert_eq!(log_group_arn("kvstore-dev-role", "us-east-1", "g"), None);
        for reported in [&arn, &format!("{arn}:*"), "kvstore-dev-lg"] {
            assert_eq!(parse_log_group_name(reported), "kvstore-dev-lg");
        }
    }

    #[test]
    fn delivery_failure_marks_flow_log_failed() {
        let failed = |reason: &str| ResourceStatus::Failed { reason: reason.to_owned() };
        for (status, delivery, message, condition) in [
            (Some("ACTIVE"), Some("FAILED"), Some("Access error"), failed("Access error")),
            (Some("ACTIVE"), Some("FAILED"), None, failed("delivery of logs failed")),
            (Some("ACTIVE"), None, None, ResourceStatus::Ready),
            (Some("CREATING"), None, None, ResourceStatus::Pending { state: "CREATING".to_owned() }),
        ] {
            let log = SdkFlowLog::builder()
                .set_flow_log_status(status.map(str::to_owned))
                .set_deliver_logs_status(delivery.map(str::to_owned))
                .set_deliver_logs_error_message(message.map(str::to_owned));
            assert_eq!(status_of(&log.build()), condition);
        }
    }

    #[test]
    fn per_item_errors_are_failures() {
        let item = |code: &str| {
            let error = UnsuccessfulItemError::builder().code(code).message("why").build();
            UnsuccessfulItem::builder().resource_id("vpc-1").error(error).build()
        };
        for (code, class) in [
            ("FlowLogAlreadyExists", FailureClass::Exists),
            ("InvalidFlowLogId.NotFound", FailureClass::Gone),
            ("UnauthorizedOperation", FailureClass::Denied),
        ] {
            let failure = check_items(CREATE, CallEffect::Create, &[item(code)]).unwrap_err();
            assert_eq!((failure.class, failure.code.as_str()), (class, code));
        }
        assert_eq!(check_items(CREATE, CallEffect::Create, &[]), Ok(()));
    }
}
