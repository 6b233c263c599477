//! Checks the EC2 permissions that a plan needs, with one dry run per action.
//!
//! Dry runs use the plan's real tags and names, so policy conditions evaluate as they will later. Resources that do not
//! exist yet get an all-zero placeholder id. If EC2 rejects that id before checking permissions, or a policy requires
//! tags on it, the result is only a warning. Other services have no dry runs and are not checked.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::super::by_kind;
use super::super::operation::ResourceContext;
use super::{PreflightReport, PreflightTopic};
use crate::plan::{Plan, PlanStep, StepAction};
use crate::provider::ResourceIds;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::dry_run::{DryRun, DryRunResult, mark_uses_placeholder, placeholder_id, probe};
use crate::provider::aws::ec2::tagged::tag_request;
use crate::resource::{Kind, Reference, ResourceKey};

pub(super) async fn check(clients: &AwsClients, plan: &Plan) -> PreflightReport {
    let ids: ResourceIds = plan.ids.iter().cloned().collect();
    let named = plan.steps.iter().filter_map(|step| match &step.action {
        StepAction::Create { resource } => Some(resource.spec.references()),
        _ => None,
    });
    let all_ids = ids_with_placeholders(&named.flatten().collect(), &planned_names(plan).chain(ids.clone()).collect());

    let mut probes = BTreeMap::new();
    // Prefer dry runs on existing resources, whose results are conclusive.
    let (real, stand_ins): (Vec<&PlanStep>, Vec<&PlanStep>) =
        plan.steps.iter().partition(|step| needs_no_placeholder(step, &ids));
    for (steps, is_real) in [(real, true), (stand_ins, false)] {
        for probe in steps.into_iter().flat_map(|step| step_dry_runs(clients, step, &all_ids)) {
            let (action, verdict) = if is_real { probe } else { mark_uses_placeholder(probe) };
            probes.entry(action).or_insert(verdict);
        }
    }

    let mut probes = probes.into_iter().map(|(action, verdict)| async move { (action, verdict.await) });
    let Some(first) = probes.next() else { return PreflightReport::default() };
    // Send the first one alone, so that an endpoint that ignores the dry-run flag executes at most one call.
    let mut verdicts = vec![first.await];
    if verdicts[0].1 != DryRunResult::Executed {
        verdicts.extend(join_all(probes).await);
    }

    summarize(&verdicts)
}

/// Returns whether a step's dry run needs no placeholder id.
fn needs_no_placeholder(step: &PlanStep, ids: &ResourceIds) -> bool {
    let known = |reference: &Reference| reference.key().is_none_or(|key| ids.contains_key(key));
    match &step.action {
        StepAction::Create { resource } => resource.spec.references().iter().all(known),
        StepAction::Delete { .. } | StepAction::Update { .. } | StepAction::Await { .. } => true,
    }
}

fn step_dry_runs<'a>(clients: &'a AwsClients, step: &'a PlanStep, ids: &'a ResourceIds) -> Vec<DryRun<'a>> {
    match &step.action {
        // A request that cannot be built is never sent, and so needs no permission.
        StepAction::Create { resource } => {
            by_kind::may_create(ResourceContext { clients, resource, ids }).unwrap_or_default()
        }
        StepAction::Update { id, changes, resource }
            if changes.iter().any(|change| change.field.starts_with("tag ")) =>
        {
            // EC2 ids look like `vpc-…`. ARNs and names belong to other services, which have their own tagging calls.
            let of_ec2 = id.contains('-') && !id.contains([':', '/', '.']) && !id_is_name(step.kind());
            let call = tag_request(clients, id, resource, Some(changes)).filter(|_| of_ec2);
            call.map(|call| probe!(clients, "ec2:CreateTags", call)).into_iter().collect()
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
    let prefix = |kind| match kind {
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
    };
    let keys = references.iter().filter_map(Reference::key);
    keys.map(|key| (key.clone(), ids.get(key).cloned().unwrap_or_else(|| placeholder_id(prefix(key.kind))))).collect()
}

/// Whether the id of such a resource is its name.
fn id_is_name(kind: Kind) -> bool {
    matches!(kind, Kind::Role | Kind::InstanceProfile | Kind::LogGroup | Kind::Bucket)
}

fn summarize(verdicts: &[(&str, DryRunResult)]) -> PreflightReport {
    let of = |desired: &dyn Fn(&DryRunResult) -> Option<String>| -> Vec<String> {
        let reported = verdicts.iter().filter_map(|(action, verdict)| Some((action, desired(verdict)?)));
        reported.map(|(action, more)| format!("{action}{more}")).collect()
    };
    let plain = |desired: DryRunResult| of(&|verdict| (*verdict == desired).then(String::new));

    let allowed = plain(DryRunResult::Allowed);
    let missing = plain(DryRunResult::Denied);
    let done = plain(DryRunResult::Executed);
    let open = of(&|verdict| match verdict {
        DryRunResult::Inconclusive(code) => Some(format!(" ({code})")),
        DryRunResult::Allowed | DryRunResult::Denied | DryRunResult::DeniedForPlaceholder | DryRunResult::Executed => {
            None
        }
    });

    let mut found = PreflightReport::default();
    if !missing.is_empty() {
        let what = format!("not allowed: {}", missing.join(", "));
        found.add(PreflightReport::problem(
            PreflightTopic::Permission,
            what,
            "allow these actions for this identity (kvctl aws policy), then plan again; a read-only identity plans with \
             --skip-preflight",
        ));
    }

    let unsure = plain(DryRunResult::DeniedForPlaceholder);
    if !unsure.is_empty() {
        found.add(PreflightReport::warning(format!(
            "cannot be checked until the tagged resources exist: {}",
            unsure.join(", ")
        )));
    }
    if !done.is_empty() {
        let text =
            format!("this endpoint does not support dry runs: {} was executed; undo it manually", done.join(", "));
        found.add(PreflightReport::warning(text));
    }
    if !open.is_empty() {
        found.add(PreflightReport::warning(format!("could not be checked in advance: {}", open.join(", "))));
    }
    if !allowed.is_empty() {
        found.add(PreflightReport::fact(format!(
            "allowed EC2 actions: {} of {} checked",
            allowed.len(),
            verdicts.len()
        )));
    }
    found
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
