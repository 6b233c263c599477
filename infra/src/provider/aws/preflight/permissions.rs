//! Checks the EC2 permissions that a plan needs, with one dry run per action.
//!
//! Dry runs use the plan's real tags and names, so policy conditions evaluate as they will later. Resources that do not
//! exist yet get an all-zero placeholder id. If EC2 rejects that id before checking permissions, or a policy requires
//! tags on it, the result is only a warning. Other services have no dry runs and are not checked.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::super::by_kind;
use super::super::operation::{ResourceContext, tags_differ};
use super::{PreflightReport, PreflightTopic};
use crate::plan::{Plan, PlanStep, StepAction};
use crate::provider::ResourceIds;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::dry_run::{DryRun, DryRunResult, mark_uses_placeholder, placeholder_id, probe};
use crate::provider::aws::ec2::tagged::tag_request;
use crate::resource::{Kind, Reference, ResourceKey};

/// Sends one dry run for each action of `plan`, except for `skipped_action`.
pub(super) async fn check(clients: &AwsClients, plan: &Plan, skipped_action: Option<&str>) -> PreflightReport {
    let existing_ids: ResourceIds = plan.ids.iter().cloned().collect();
    let request_ids = ids_for_requests(plan, &existing_ids);

    let dry_runs = one_dry_run_per_action(clients, plan, &existing_ids, &request_ids);
    let mut unsent = dry_runs.into_iter().filter(|(action, _)| Some(*action) != skipped_action);
    let Some((first_action, first_dry_run)) = unsent.next() else { return PreflightReport::default() };
    // The first dry run is sent alone, so that an endpoint that ignores the dry-run flag executes at most one call.
    let first_verdict = first_dry_run.await;
    let supports_dry_runs = first_verdict != DryRunResult::Executed;
    let mut verdicts = vec![(first_action, first_verdict)];
    if supports_dry_runs {
        let remaining = unsent.map(|(action, dry_run)| async move { (action, dry_run.await) });
        verdicts.extend(join_all(remaining).await);
    }

    summarize(&verdicts)
}

/// Returns the first dry run of each action, unsent. Those on existing resources are preferred, as they are conclusive.
/// `request_ids` are the ids to put in the requests, including placeholders.
fn one_dry_run_per_action<'a>(
    clients: &'a AwsClients,
    plan: &'a Plan,
    existing_ids: &ResourceIds,
    request_ids: &'a ResourceIds,
) -> Vec<DryRun<'a>> {
    let (on_existing, on_placeholders): (Vec<&PlanStep>, Vec<&PlanStep>) =
        plan.steps.iter().partition(|step| needs_no_placeholder(step, existing_ids));

    let mut dry_run_by_action = BTreeMap::new();
    for (action, dry_run) in on_existing.into_iter().flat_map(|step| step_dry_runs(clients, step, request_ids)) {
        dry_run_by_action.entry(action).or_insert(dry_run);
    }
    for action_and_dry_run in on_placeholders.into_iter().flat_map(|step| step_dry_runs(clients, step, request_ids)) {
        let (action, dry_run) = mark_uses_placeholder(action_and_dry_run);
        dry_run_by_action.entry(action).or_insert(dry_run);
    }
    dry_run_by_action.into_iter().collect()
}

/// Returns an id for everything that the plan's new resources refer to: the real id if known, otherwise a placeholder.
fn ids_for_requests(plan: &Plan, existing_ids: &ResourceIds) -> ResourceIds {
    let references = plan.steps.iter().filter_map(|step| match &step.action {
        StepAction::Create { resource } => Some(resource.spec.references()),
        _ => None,
    });
    let known_ids: ResourceIds = planned_names(plan).chain(existing_ids.clone()).collect();
    ids_with_placeholders(&references.flatten().collect(), &known_ids)
}

/// Returns whether a step's dry run needs no placeholder id.
fn needs_no_placeholder(step: &PlanStep, ids: &ResourceIds) -> bool {
    let known = |reference: &Reference| reference.key().is_none_or(|key| ids.contains_key(key));
    match &step.action {
        StepAction::Create { resource } => resource.spec.references().iter().all(known),
        StepAction::Delete { .. } | StepAction::Update { .. } | StepAction::Await { .. } => true,
    }
}

/// Returns the dry runs of a step's EC2 calls. Of an update, only the tagging call is checked.
fn step_dry_runs<'a>(clients: &'a AwsClients, step: &'a PlanStep, ids: &'a ResourceIds) -> Vec<DryRun<'a>> {
    match &step.action {
        // A request that cannot be built is never sent, and so needs no permission.
        StepAction::Create { resource } => {
            by_kind::may_create(ResourceContext { clients, resource, ids }).unwrap_or_default()
        }
        StepAction::Update { id, changes, resource } if tags_differ(Some(changes)) && is_ec2_id(step.kind(), id) => {
            let Some(call) = tag_request(clients, id, resource, Some(changes)) else { return Vec::new() };
            vec![probe!(clients, "ec2:CreateTags", call)]
        }
        StepAction::Delete { found } => by_kind::may_delete(clients, found),
        StepAction::Update { .. } | StepAction::Await { .. } => Vec::new(),
    }
}

/// Returns the ids of planned resources whose id is their name, and so is known in advance.
fn planned_names(plan: &Plan) -> impl Iterator<Item = (ResourceKey, String)> {
    plan.steps.iter().filter_map(|step| match &step.action {
        StepAction::Create { resource } if id_is_name(step.kind()) => {
            Some((resource.key.clone(), resource.name.clone()))
        }
        _ => None,
    })
}

/// Returns the id of each reference, or a placeholder if the resource does not exist yet.
fn ids_with_placeholders(references: &BTreeSet<Reference>, ids: &ResourceIds) -> ResourceIds {
    let mut resolved = ResourceIds::new();
    for key in references.iter().filter_map(Reference::key) {
        let id = ids.get(key).cloned().unwrap_or_else(|| placeholder_id(id_prefix(key.kind)));
        resolved.insert(key.clone(), id);
    }
    resolved
}

/// Returns the prefix of EC2's ids for `kind`, as in `vpc-…`. All other kinds share the stand-in `name`.
fn id_prefix(kind: Kind) -> &'static str {
    match kind {
        Kind::Vpc => "vpc",
        Kind::InternetGateway => "igw",
        Kind::Subnet => "subnet",
        Kind::ElasticIp => "eipalloc",
        Kind::NatGateway => "nat",
        Kind::RouteTable => "rtb",
        Kind::SecurityGroup => "sg",
        Kind::NetworkAcl => "acl",
        Kind::Volume => "vol",
        Kind::Instance => "i",
        _ => "name",
    }
}

/// EC2 ids look like `vpc-…`. ARNs and names belong to other services, which have their own tagging calls.
fn is_ec2_id(kind: Kind, id: &str) -> bool {
    id.contains('-') && !id.contains([':', '/', '.']) && !id_is_name(kind)
}

/// Whether the id of such a resource is its name.
fn id_is_name(kind: Kind) -> bool {
    matches!(kind, Kind::Role | Kind::InstanceProfile | Kind::LogGroup | Kind::Bucket)
}

/// Reports the actions, grouped by the result of their dry run. Only a conclusive denial is a problem.
fn summarize(verdicts: &[(&str, DryRunResult)]) -> PreflightReport {
    let ActionsByResult { allowed, denied, denied_for_placeholder, executed, inconclusive } = group_by_result(verdicts);

    let mut report = PreflightReport::default();
    if !denied.is_empty() {
        let what = format!("not allowed: {}", denied.join(", "));
        report.add(PreflightReport::problem(
            PreflightTopic::Permission,
            what,
            "allow these actions for this identity (kvctl aws policy), then plan again; a read-only identity plans with \
             --skip-preflight",
        ));
    }

    if !denied_for_placeholder.is_empty() {
        report.add(PreflightReport::warning(format!(
            "cannot be checked until the tagged resources exist: {}",
            denied_for_placeholder.join(", ")
        )));
    }
    if !executed.is_empty() {
        let text =
            format!("this endpoint does not support dry runs: {} was executed; undo it manually", executed.join(", "));
        report.add(PreflightReport::warning(text));
    }
    if !inconclusive.is_empty() {
        report.add(PreflightReport::warning(format!("could not be checked in advance: {}", inconclusive.join(", "))));
    }
    if !allowed.is_empty() {
        report.add(PreflightReport::fact(format!(
            "allowed EC2 actions: {} of {} checked",
            allowed.len(),
            verdicts.len()
        )));
    }
    report
}

#[derive(Default)]
struct ActionsByResult<'a> {
    allowed: Vec<&'a str>,
    denied: Vec<&'a str>,
    denied_for_placeholder: Vec<&'a str>,
    executed: Vec<&'a str>,
    /// Each entry has the form `ACTION (ERROR CODE)`.
    inconclusive: Vec<String>,
}

fn group_by_result<'a>(verdicts: &[(&'a str, DryRunResult)]) -> ActionsByResult<'a> {
    let mut actions = ActionsByResult::default();
    for (action, verdict) in verdicts {
        match verdict {
            DryRunResult::Allowed => actions.allowed.push(*action),
            DryRunResult::Denied => actions.denied.push(*action),
            DryRunResult::DeniedForPlaceholder => actions.denied_for_placeholder.push(*action),
            DryRunResult::Executed => actions.executed.push(*action),
            DryRunResult::Inconclusive(code) => actions.inconclusive.push(format!("{action} ({code})")),
        }
    }
    actions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_all_missing_permissions() {
        let found = summarize(&[
            ("ec2:AllocateAddress", DryRunResult::Denied),
            ("ec2:CreateSubnet", DryRunResult::Inconclusive("InvalidVpcID.NotFound".to_owned())),
            ("ec2:CreateNatGateway", DryRunResult::DeniedForPlaceholder),
            ("ec2:CreateVpc", DryRunResult::Allowed),
            ("ec2:RunInstances", DryRunResult::Denied),
        ]);
        let problems: Vec<_> = found.problems.iter().map(|problem| problem.what.as_str()).collect();
        assert_eq!(problems, ["not allowed: ec2:AllocateAddress, ec2:RunInstances"]);
        assert_eq!(
            found.warnings,
            [
                "cannot be checked until the tagged resources exist: ec2:CreateNatGateway",
                "could not be checked in advance: ec2:CreateSubnet (InvalidVpcID.NotFound)"
            ]
        );
        assert_eq!(found.facts, ["allowed EC2 actions: 1 of 5 checked"]);
        assert_eq!(summarize(&[]), PreflightReport::default());
    }

    #[test]
    fn missing_resources_get_placeholder_ids() {
        let key = ResourceKey::new(Kind::Vpc, "main");
        let ids = ResourceIds::from([(key.clone(), "vpc-1".to_owned())]);
        let references = [key.clone().into(), Reference::Id("vpc-2".to_owned())].into();
        assert_eq!(ids_with_placeholders(&references, &ids), ids);
        assert_eq!(ids_with_placeholders(&references, &ResourceIds::new())[&key], "vpc-00000000000000000");
    }
}
