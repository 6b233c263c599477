//! Target registrations, identified by target group, instance and port.
//!
//! A registration is ready only once its health checks pass, which requires a working cluster. A deregistered target
//! drains its requests first.

use aws_sdk_elasticloadbalancingv2::types::{
    TargetDescription, TargetHealth, TargetHealthDescription, TargetHealthReasonEnum, TargetHealthStateEnum,
};

use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::empty_if_not_found;
use crate::provider::aws::ec2::tagged::observed_without_tags;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::aws::operation::ResourceContext;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{Reference, Spec, TargetRegistration};

const DESCRIBE: &str = "elasticloadbalancing:DescribeTargetHealth";

/// The target group, instance and port in an id.
type RegistrationId<'a> = (&'a str, &'a str, i32);

fn format_id(group: &str, instance: &str, port: i32) -> String {
    format!("{group}/{instance}/{port}")
}

/// Splits `arn/i-1/8080` from the right, because the ARN contains slashes.
fn parse_id<'a>(action: &str, id: &'a str) -> Result<RegistrationId<'a>, CloudFailure> {
    let mut pieces = id.rsplitn(3, '/');
    let port = pieces.next().and_then(|port| port.parse().ok());
    let instance = pieces.next();
    let group = pieces.next();
    match (group, instance, port) {
        (Some(group), Some(instance), Some(port)) => Ok((group, instance, port)),
        _ => Err(CloudFailure {
            action: action.to_owned(),
            code: "unreadable id".to_owned(),
            message: format!("{id} is not GROUP/INSTANCE/PORT"),
            class: FailureClass::Invalid,
        }),
    }
}

fn target(instance: &str, port: i32) -> TargetDescription {
    TargetDescription::builder().id(instance).port(port).build()
}

/// Makes [`read_target_health`] read every target of the group.
const ALL_TARGETS: Option<Vec<TargetDescription>> = None;

/// Returns the health of `targets`, or of all the group's targets for `None`. Empty if the group or a target is gone.
async fn read_target_health(
    clients: &AwsClients,
    group: &str,
    targets: Option<Vec<TargetDescription>>,
) -> Result<Vec<TargetHealthDescription>, CloudFailure> {
    let call = || clients.elb.describe_target_health().target_group_arn(group).set_targets(targets.clone()).send();
    let response =
        clients.read(DESCRIBE, call).await.map(|response| response.target_health_descriptions.unwrap_or_default());
    empty_if_not_found(response.map_err(|failure| reclassify_invalid_target(failure, FailureClass::Gone)))
}

/// Returns the registration id and ELB health state of each target in a group.
pub(crate) async fn read_health_states(
    clients: &AwsClients,
    group: &str,
) -> Result<Vec<(String, String)>, CloudFailure> {
    let targets = read_target_health(clients, group, ALL_TARGETS).await?;
    Ok(targets.iter().filter_map(|description| id_and_health_state(group, description)).collect())
}

/// Returns `None` if the target lacks an instance id or a port.
fn id_and_health_state(group: &str, description: &TargetHealthDescription) -> Option<(String, String)> {
    let target = description.target()?;
    let state = description.target_health().and_then(|health| health.state()).map_or("unknown", |state| state.as_str());
    Some((format_id(group, target.id()?, target.port()?), state.to_owned()))
}

/// The registrations of a target group.
pub(crate) async fn list(clients: &AwsClients, group: &str) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = Vec::new();
    for description in read_target_health(clients, group, ALL_TARGETS).await? {
        let condition = status_of(description.target_health());
        if condition == ResourceStatus::Gone {
            continue;
        }
        let found = to_observed(&description, group, condition);
        all.push(found.ok_or_else(|| incomplete_response(DESCRIBE, "readable target", FailureClass::Transient))?);
    }
    Ok(all)
}

/// Converts a target of the group with ARN `group`. Returns `None` if it lacks an instance id or a valid port.
fn to_observed(
    description: &TargetHealthDescription,
    group: &str,
    condition: ResourceStatus,
) -> Option<ObservedResource> {
    let target = description.target()?;
    let instance = target.id()?;
    let port = target.port()?;
    let spec = TargetRegistration {
        target_group: Reference::Id(group.to_owned()),
        instance: Reference::Id(instance.to_owned()),
        port: u16::try_from(port).ok()?,
    };
    Some(observed_without_tags(format_id(group, instance, port), Spec::TargetRegistration(spec), condition))
}

fn status_of(health: Option<&TargetHealth>) -> ResourceStatus {
    let reason = health.and_then(TargetHealth::reason).map(TargetHealthReasonEnum::as_str);
    let state_name = health.and_then(TargetHealth::state).map_or("unknown", TargetHealthStateEnum::as_str);
    let explanation = health.and_then(TargetHealth::description).or(reason);
    let state = match explanation {
        Some(explanation) => format!("{state_name}: {explanation}"),
        None => state_name.to_owned(),
    };

    match (state_name, reason) {
        ("healthy", _) => ResourceStatus::Ready,
        ("draining", _) => ResourceStatus::Deleting { state },
        // A query for a specific target returns this state rather than an empty list.
        ("unused" | "unavailable", Some("Target.NotRegistered")) => ResourceStatus::Gone,
        // Without health checks, there is nothing to wait for.
        ("unavailable", Some("Target.HealthCheckDisabled")) => ResourceStatus::Ready,
        _ => ResourceStatus::Pending { state },
    }
}

pub(crate) async fn create(
    cx: ResourceContext<'_>,
    spec: &TargetRegistration,
    _token: &str,
) -> Result<String, CloudFailure> {
    let action = "elasticloadbalancing:RegisterTargets";
    let group = cx.resolve(action, &spec.target_group)?;
    let instance = cx.resolve(action, &spec.instance)?;
    let call =
        cx.clients.elb.register_targets().target_group_arn(group).targets(target(instance, spec.port.into())).send();
    // ELB can lag behind EC2 in seeing that an instance is running.
    let response = cx.clients.call(action, CallEffect::Idempotent, call).await;
    response.map_err(|failure| reclassify_invalid_target(failure, FailureClass::NotYet))?;
    Ok(format_id(group, instance, spec.port.into()))
}

/// Reclassifies `InvalidTarget`, which means "not yet visible" when registering and otherwise "gone".
fn reclassify_invalid_target(failure: CloudFailure, class: FailureClass) -> CloudFailure {
    if failure.code == "InvalidTarget" { CloudFailure { class, ..failure } } else { failure }
}

pub(crate) async fn find(cx: ResourceContext<'_>, spec: &TargetRegistration) -> Result<Vec<String>, CloudFailure> {
    let group = cx.resolve(DESCRIBE, &spec.target_group)?;
    let instance = cx.resolve(DESCRIBE, &spec.instance)?;
    let id = format_id(group, instance, spec.port.into());
    Ok(match condition(cx.clients, &id).await? {
        ResourceStatus::Gone | ResourceStatus::Deleting { .. } => Vec::new(),
        ResourceStatus::Ready | ResourceStatus::Pending { .. } | ResourceStatus::Failed { .. } => vec![id],
    })
}

/// A registration has no settings that can change in place.
#[expect(clippy::unused_async, reason = "all kinds share one async signature")]
pub(crate) async fn configure(
    _cx: ResourceContext<'_>,
    _id: &str,
    _spec: &TargetRegistration,
    _changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    Ok(())
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let (group, instance, port) = parse_id(DESCRIBE, id)?;
    let health = read_target_health(clients, group, Some(vec![target(instance, port)])).await?;
    Ok(health.first().map_or(ResourceStatus::Gone, |description| status_of(description.target_health())))
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let action = "elasticloadbalancing:DeregisterTargets";
    let (group, instance, port) = parse_id(action, id)?;
    let call = clients.elb.deregister_targets().target_group_arn(group).targets(target(instance, port)).send();
    let response = clients.call(action, CallEffect::Idempotent, call).await.map(drop);
    response.map_err(|failure| reclassify_invalid_target(failure, FailureClass::Gone))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: &str = "arn:aws:elasticloadbalancing:us-east-1:123456789012:targetgroup/kvstore-dev-tg-nodes/0a1";

    #[test]
    fn ids_round_trip() {
        let id = format_id(GROUP, "i-1", 8080);
        assert_eq!(parse_id(DESCRIBE, &id), Ok((GROUP, "i-1", 8080)));
        for wrong in ["", "i-1/8080", "arn/i-1/port", "arn/i-1/"] {
            assert_eq!(parse_id(DESCRIBE, wrong).unwrap_err().class, FailureClass::Invalid, "{wrong}");
        }
    }

    #[test]
    fn maps_target_health_to_status() {
        let pending = |state: &str| ResourceStatus::Pending { state: state.to_owned() };
        for (state, reason, expected) in [
            ("initial", "Elb.RegistrationInProgress", pending("initial: Elb.RegistrationInProgress")),
            ("unhealthy", "Target.ResponseCodeMismatch", pending("unhealthy: Target.ResponseCodeMismatch")),
            ("healthy", "", ResourceStatus::Ready),
            (
                "draining",
                "Target.DeregistrationInProgress",
                ResourceStatus::Deleting { state: "draining: Target.DeregistrationInProgress".to_owned() },
            ),
            ("unused", "Target.NotRegistered", ResourceStatus::Gone),
            ("unused", "Target.NotInUse", pending("unused: Target.NotInUse")),
            ("unused", "Target.InvalidState", pending("unused: Target.InvalidState")),
            ("unavailable", "Target.HealthCheckDisabled", ResourceStatus::Ready),
            ("something_new", "", pending("something_new")),
        ] {
            let health = TargetHealth::builder().state(state.into());
            let health = if reason.is_empty() { health } else { health.reason(reason.into()) };
            assert_eq!(status_of(Some(&health.build())), expected, "{state} {reason}");
        }
        assert_eq!(status_of(None), pending("unknown"));
    }

    #[test]
    fn reclassifies_only_invalid_target() {
        for (code, class, expected) in [
            ("InvalidTarget", FailureClass::Invalid, FailureClass::NotYet),
            ("TargetGroupNotFound", FailureClass::Gone, FailureClass::Gone),
            ("Throttling", FailureClass::Throttled, FailureClass::Throttled),
        ] {
            let failure = CloudFailure { action: String::new(), code: code.to_owned(), message: String::new(), class };
            assert_eq!(reclassify_invalid_target(failure, FailureClass::NotYet).class, expected, "{code}");
        }
    }
}
