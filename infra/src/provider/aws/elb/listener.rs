//! Load balancer listeners, identified by load balancer and port.
//!
//! The default action is a fixed 404 response. Any other type of default action is reported as `None`.

use aws_sdk_elasticloadbalancingv2::types::{
    self, Action, ActionTypeEnum, Certificate, FixedResponseActionConfig, ProtocolEnum,
};

use super::balancer::{elb_tags, repair_tags, set_tags};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::changes::any_differs;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::{convert_all, empty_if_not_found};
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::aws::operation::ResourceContext;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{Listener, Reference, Spec, Tags};

const DESCRIBE: &str = "elasticloadbalancing:DescribeListeners";
/// The default action's status, unless the specification sets one.
const NOT_FOUND: u16 = 404;

pub(crate) async fn list_by_load_balancer(
    clients: &AwsClients,
    load_balancer: &str,
) -> Result<Vec<types::Listener>, CloudFailure> {
    let page = |marker| clients.elb.describe_listeners().load_balancer_arn(load_balancer).set_marker(marker).send();
    empty_if_not_found(clients.pages(DESCRIBE, page, |response| (response.listeners, response.next_marker)).await)
}

/// The listeners of a load balancer; their tags and names are not read.
pub(crate) async fn list(clients: &AwsClients, load_balancer: &str) -> Result<Vec<ObservedResource>, CloudFailure> {
    convert_all(DESCRIBE, &list_by_load_balancer(clients, load_balancer).await?, to_observed)
}

/// Converts a listener. ELB lists it without tags, so `balancer::observe` fills in the tags and the name afterwards.
fn to_observed(listener: &types::Listener) -> Option<ObservedResource> {
    let certificate = listener.certificates().iter().find_map(Certificate::certificate_arn);
    let spec = Listener {
        load_balancer: Reference::Id(listener.load_balancer_arn()?.to_owned()),
        port: u16::try_from(listener.port()?).ok()?,
        protocol: listener.protocol().map_or("none", ProtocolEnum::as_str).to_owned(),
        tls_policy: listener.ssl_policy().unwrap_or("none").to_owned(),
        certificate: Reference::Id(certificate.unwrap_or("none").to_owned()),
        default_status: default_status(listener.default_actions()),
        forwards_by_default: has_forward(listener.default_actions()),
    };
    Some(ObservedResource {
        id: listener.listener_arn()?.to_owned(),
        name: String::new(),
        tags: Tags::new(),
        spec: Spec::Listener(spec),
        condition: ResourceStatus::Ready,
    })
}

pub(super) fn has_forward(actions: &[Action]) -> bool {
    actions.iter().any(|action| action.r#type() == Some(&ActionTypeEnum::Forward))
}

/// Returns the status of the default action, if that is a single fixed response.
fn default_status(actions: &[Action]) -> Option<u16> {
    match actions {
        [only] if only.r#type() == Some(&ActionTypeEnum::FixedResponse) => {
            only.fixed_response_config()?.status_code()?.parse().ok()
        }
        _ => None,
    }
}

/// Builds the fixed response to requests that match no rule. Its status is 404 unless `status` gives another.
fn default_action(status: Option<u16>) -> Action {
    let status = status.unwrap_or(NOT_FOUND);
    // The body is a problem document, but ELB does not support the content type `application/problem+json`.
    let response = FixedResponseActionConfig::builder()
        .status_code(status.to_string())
        .content_type("application/json")
        .message_body(format!(r#"{{"title":"There is nothing here","status":{status}}}"#))
        .build();
    Action::builder().r#type(ActionTypeEnum::FixedResponse).fixed_response_config(response).build()
}

pub(crate) async fn create(cx: ResourceContext<'_>, spec: &Listener, _token: &str) -> Result<String, CloudFailure> {
    let action = "elasticloadbalancing:CreateListener";
    let certificate = Certificate::builder().certificate_arn(cx.resolve(action, &spec.certificate)?).build();
    let call = cx
        .clients
        .elb
        .create_listener()
        .load_balancer_arn(cx.resolve(action, &spec.load_balancer)?)
        .port(spec.port.into())
        .protocol(ProtocolEnum::from(spec.protocol.as_str()))
        .ssl_policy(&spec.tls_policy)
        .certificates(certificate)
        .default_actions(default_action(spec.default_status))
        .set_tags(elb_tags(&cx.resource.tags));
    let response = cx.clients.call(action, CallEffect::Create, call.send()).await?;
    let arn = response.listeners().first().and_then(types::Listener::listener_arn);
    arn.map(str::to_owned).ok_or_else(|| incomplete_response(action, "ARN", FailureClass::Unknown))
}

pub(crate) async fn find(cx: ResourceContext<'_>, spec: &Listener) -> Result<Vec<String>, CloudFailure> {
    let listeners = list_by_load_balancer(cx.clients, cx.resolve(DESCRIBE, &spec.load_balancer)?).await?;
    let same = |listener: &types::Listener| listener.port() == Some(spec.port.into());
    Ok(listeners.into_iter().filter(same).filter_map(|listener| listener.listener_arn).collect())
}

pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &Listener,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    // `changes` is `None` if the listener existed before kvctl tried to create it. It may have any settings and tags.
    let is_adopted = changes.is_none();
    if is_adopted || any_differs(changes, &["protocol", "tls policy", "certificate", "default status"]) {
        overwrite_settings(cx, id, spec).await?;
    }

    if is_adopted {
        return set_tags(cx.clients, id, &cx.resource.tags).await;
    }
    repair_tags(cx.clients, id, cx.resource, changes).await
}

async fn overwrite_settings(cx: ResourceContext<'_>, id: &str, spec: &Listener) -> Result<(), CloudFailure> {
    let action = "elasticloadbalancing:ModifyListener";
    let certificate = Certificate::builder().certificate_arn(cx.resolve(action, &spec.certificate)?).build();
    let call = cx
        .clients
        .elb
        .modify_listener()
        .listener_arn(id)
        .port(spec.port.into())
        .protocol(ProtocolEnum::from(spec.protocol.as_str()))
        .ssl_policy(&spec.tls_policy)
        .certificates(certificate)
        .default_actions(default_action(spec.default_status));
    cx.clients.call(action, CallEffect::Idempotent, call.send()).await.map(drop)
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let call = || clients.elb.describe_listeners().listener_arns(id).send();
    let response = clients.read(DESCRIBE, call).await.map(|response| response.listeners.unwrap_or_default());
    Ok(empty_if_not_found(response)?.first().map_or(ResourceStatus::Gone, |_| ResourceStatus::Ready))
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = clients.elb.delete_listener().listener_arn(id).send();
    clients.call("elasticloadbalancing:DeleteListener", CallEffect::Idempotent, call).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_action_round_trips() {
        assert_eq!(default_status(&[default_action(Some(404))]), Some(404));
        assert_eq!(default_status(&[default_action(None)]), Some(404));
        let response = default_action(Some(404)).fixed_response_config.unwrap().message_body.unwrap();
        assert_eq!(response, r#"{"title":"There is nothing here","status":404}"#);
    }

    #[test]
    fn other_default_actions_are_none() {
        let forward = Action::builder().r#type(ActionTypeEnum::Forward).target_group_arn("arn:tg").build();
        let unknown = Action::builder().r#type("juggle".into()).build();
        let empty = Action::builder().r#type(ActionTypeEnum::FixedResponse).build();
        for (name, actions) in [
            ("nothing", vec![]),
            ("forward", vec![forward.clone()]),
            ("unknown", vec![unknown]),
            ("no answer", vec![empty]),
            ("two", vec![default_action(None), forward]),
        ] {
            assert_eq!(default_status(&actions), None, "{name}");
        }
    }

    #[test]
    fn converts_sdk_listener() {
        let listener = types::Listener::builder()
            .listener_arn("arn:l")
            .load_balancer_arn("arn:lb")
            .port(8080)
            .protocol(ProtocolEnum::Https)
            .ssl_policy("ELBSecurityPolicy-TLS13-1-2-2021-06")
            .certificates(Certificate::builder().certificate_arn("arn:c").build())
            .default_actions(default_action(None))
            .build();
        let found = to_observed(&listener).unwrap();
        let fields: Vec<String> =
            found.spec.fields().iter().map(|field| format!("{}={}", field.name, field.value)).collect();
        assert_eq!(
            fields,
            [
                "load balancer=arn:lb",
                "port=8080",
                "protocol=HTTPS",
                "tls policy=ELBSecurityPolicy-TLS13-1-2-2021-06",
                "certificate=arn:c",
                "default status=404"
            ]
        );
        for port in [-1, 70_000] {
            let odd = types::Listener::builder().listener_arn("arn:l").load_balancer_arn("arn:lb").port(port).build();
            assert_eq!(to_observed(&odd), None, "port {port}");
        }
    }
}
