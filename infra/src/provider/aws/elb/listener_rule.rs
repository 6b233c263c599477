//! Listener rules, which forward paths to a target group. They are identified by listener and priority.
//!
//! The default rule is part of the listener and is not reported. A condition other than a path pattern is reported as a
//! placeholder path, so that the rule shows as different.

use aws_sdk_elasticloadbalancingv2::types::{self, Action, ActionTypeEnum, PathPatternConditionConfig, RuleCondition};

use super::balancer::{elb_tags, repair_tags, set_tags, to_i32};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::changes::any_differs;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::empty_if_not_found;
use crate::provider::aws::ec2::tags::{incomplete_response, resolve_reference};
use crate::provider::aws::operation::ResourceContext;
use crate::provider::{CloudFailure, FailureClass, ResourceIds};
use crate::resource::{ListenerRule, Reference, Spec, Tags};

const DESCRIBE: &str = "elasticloadbalancing:DescribeRules";
const PATH_PATTERN: &str = "path-pattern";

async fn list_by_listener(clients: &AwsClients, listener: &str) -> Result<Vec<types::Rule>, CloudFailure> {
    let page = |marker| clients.elb.describe_rules().listener_arn(listener).set_marker(marker).send();
    empty_if_not_found(clients.pages(DESCRIBE, page, |response| (response.rules, response.next_marker)).await)
}

/// Returns a listener's rules except the default one, without their tags and names.
pub(crate) async fn list(clients: &AwsClients, listener: &str) -> Result<Vec<ObservedResource>, CloudFailure> {
    let rules = list_by_listener(clients, listener).await?;
    let is_default = |rule: &types::Rule| rule.is_default() == Some(true) || rule.priority() == Some("default");
    rules
        .iter()
        .filter(|rule| !is_default(rule))
        .map(|rule| {
            to_observed(rule, listener)
                .ok_or_else(|| incomplete_response(DESCRIBE, "readable rule", FailureClass::Transient))
        })
        .collect()
}

/// Converts a rule, leaving its tags and name empty: `balancer::observe` reads those with a separate call.
fn to_observed(rule: &types::Rule, listener: &str) -> Option<ObservedResource> {
    let target_group = forward_target(rule.actions()).map(|arn| Reference::Id(arn.to_owned()));
    let spec = ListenerRule {
        listener: Reference::Id(listener.to_owned()),
        priority: rule.priority()?.parse().ok()?,
        paths: rule.conditions().iter().flat_map(path_patterns).collect(),
        forwards_otherwise: target_group.is_none() && super::listener::has_forward(rule.actions()),
        target_group,
    };
    Some(ObservedResource {
        id: rule.rule_arn()?.to_owned(),
        name: String::new(),
        tags: Tags::new(),
        spec: Spec::ListenerRule(spec),
        condition: ResourceStatus::Ready,
    })
}

fn path_patterns(condition: &RuleCondition) -> Vec<String> {
    let field = condition.field().unwrap_or("unknown");
    // ELB has two places for the patterns: the path pattern configuration, and the condition's plain values.
    let configured = condition.path_pattern_config().map(PathPatternConditionConfig::values).unwrap_or_default();
    let patterns = if configured.is_empty() { condition.values() } else { configured };
    if field == PATH_PATTERN && !patterns.is_empty() {
        return patterns.to_vec();
    }

    // A condition on a regular expression, host, header or address gets a placeholder that equals no desired path.
    vec![format!("(a condition on {field})")]
}

/// Returns the target group if the only action forwards to a single group.
fn forward_target(actions: &[Action]) -> Option<&str> {
    let [only] = actions else { return None };
    if only.r#type() != Some(&ActionTypeEnum::Forward) {
        return None;
    }

    // An action names its target either directly or in a list of weighted groups.
    let weighted_groups = only.forward_config().map(types::ForwardActionConfig::target_groups).unwrap_or_default();
    match weighted_groups {
        [] => only.target_group_arn(),
        [group] => group.target_group_arn(),
        _ => None,
    }
}

fn path_condition(spec: &ListenerRule) -> RuleCondition {
    let patterns = PathPatternConditionConfig::builder().set_values(Some(spec.paths.iter().cloned().collect())).build();
    RuleCondition::builder().field(PATH_PATTERN).path_pattern_config(patterns).build()
}

fn forward_action(action: &str, spec: &ListenerRule, ids: &ResourceIds) -> Result<Action, CloudFailure> {
    let group = spec.target_group.as_ref().ok_or_else(|| CloudFailure {
        action: action.to_owned(),
        code: "no target group".to_owned(),
        message: "a rule needs a target group to forward to".to_owned(),
        class: FailureClass::Invalid,
    })?;
    let arn = resolve_reference(action, group, ids)?;
    Ok(Action::builder().r#type(ActionTypeEnum::Forward).target_group_arn(arn).build())
}

pub(crate) async fn create(cx: ResourceContext<'_>, spec: &ListenerRule, _token: &str) -> Result<String, CloudFailure> {
    let action = "elasticloadbalancing:CreateRule";
    let call = cx
        .clients
        .elb
        .create_rule()
        .listener_arn(cx.resolve(action, &spec.listener)?)
        .priority(to_i32(spec.priority))
        .conditions(path_condition(spec))
        .actions(forward_action(action, spec, cx.ids)?)
        .set_tags(elb_tags(&cx.resource.tags));
    let response = cx.clients.call(action, CallEffect::Create, call.send()).await?;
    let arn = response.rules().first().and_then(types::Rule::rule_arn);
    arn.map(str::to_owned).ok_or_else(|| incomplete_response(action, "ARN", FailureClass::Unknown))
}

pub(crate) async fn find(cx: ResourceContext<'_>, spec: &ListenerRule) -> Result<Vec<String>, CloudFailure> {
    let rules = list_by_listener(cx.clients, cx.resolve(DESCRIBE, &spec.listener)?).await?;
    let priority = spec.priority.to_string();
    let same = |rule: &types::Rule| rule.priority() == Some(priority.as_str());
    Ok(rules.into_iter().filter(same).filter_map(|rule| rule.rule_arn).collect())
}

pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &ListenerRule,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    // `changes` is `None` if a rule already had this priority when kvctl tried to create one. That rule is adopted,
    // and all its settings and tags are overwritten.
    let is_adopted = changes.is_none();
    if is_adopted || any_differs(changes, &["paths", "target group"]) {
        let action = "elasticloadbalancing:ModifyRule";
        let target = forward_action(action, spec, cx.ids)?;
        let call = cx.clients.elb.modify_rule().rule_arn(id).conditions(path_condition(spec)).actions(target).send();
        cx.clients.call(action, CallEffect::Idempotent, call).await?;
    }
    if is_adopted {
        return set_tags(cx.clients, id, &cx.resource.tags).await;
    }
    repair_tags(cx.clients, id, cx.resource, changes).await
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let call = || clients.elb.describe_rules().rule_arns(id).send();
    let response = clients.read(DESCRIBE, call).await.map(|response| response.rules.unwrap_or_default());
    Ok(empty_if_not_found(response)?.first().map_or(ResourceStatus::Gone, |_| ResourceStatus::Ready))
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = clients.elb.delete_rule().rule_arn(id).send();
    clients.call("elasticloadbalancing:DeleteRule", CallEffect::Idempotent, call).await.map(drop)
}

#[cfg(test)]
mod tests {
    use aws_sdk_elasticloadbalancingv2::types::{ForwardActionConfig, TargetGroupTuple};

    use super::*;

    fn plain(arn: &str) -> Action {
        Action::builder().r#type(ActionTypeEnum::Forward).target_group_arn(arn).build()
    }

    fn weighted(arns: &[&str]) -> Action {
        let groups = arns.iter().map(|arn| TargetGroupTuple::builder().target_group_arn(*arn).build()).collect();
        let config = ForwardActionConfig::builder().set_target_groups(Some(groups)).build();
        Action::builder().r#type(ActionTypeEnum::Forward).forward_config(config).build()
    }

    #[test]
    fn forward_target_requires_single_group() {
        let redirect = Action::builder().r#type(ActionTypeEnum::Redirect).build();
        for (name, actions, expected) in [
            ("plain", vec![plain("arn:tg")], Some("arn:tg")),
            ("one of one", vec![weighted(&["arn:tg"])], Some("arn:tg")),
            ("split", vec![weighted(&["arn:tg", "arn:other"])], None),
            ("redirect", vec![redirect.clone()], None),
            ("authenticated first", vec![redirect, plain("arn:tg")], None),
            ("nothing", vec![], None),
        ] {
            assert_eq!(forward_target(&actions), expected, "{name}");
        }
    }

    #[test]
    fn reports_unsupported_conditions() {
        let by = |field: &str| RuleCondition::builder().field(field);
        let spec = ListenerRule {
            listener: Reference::Id("arn:l".to_owned()),
            priority: 1,
            paths: ["/v1/kv/*".to_owned(), "/v1/kv".to_owned()].into(),
            target_group: None,
            forwards_otherwise: false,
        };
        for (condition, expected) in [
            (path_condition(&spec), vec!["/v1/kv", "/v1/kv/*"]),
            (by(PATH_PATTERN).values("/old").build(), vec!["/old"]),
            (by(PATH_PATTERN).build(), vec!["(a condition on path-pattern)"]),
            (by("host-header").values("x").build(), vec!["(a condition on host-header)"]),
            (RuleCondition::builder().build(), vec!["(a condition on unknown)"]),
        ] {
            assert_eq!(path_patterns(&condition), expected);
        }
    }

    #[test]
    fn rejects_rule_with_invalid_priority() {
        let rule = |priority: &str| types::Rule::builder().rule_arn("arn:r").priority(priority).build();
        assert!(to_observed(&rule("7"), "arn:l").is_some());
        assert!(to_observed(&rule("first"), "arn:l").is_none());
    }
}
