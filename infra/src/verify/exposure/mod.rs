//! Reports what the internet can reach through the security groups of any account, Terraform plan or state.
//!
//! It needs no cluster. `inventory` is the input, which `aws_cli` can read and `index` makes searchable. `rules` parses
//! rules, `sets` converts them to packet sets and back, `opening` finds the open ports, and `arrival` follows a packet
//! through routes, network ACLs and the load balancers of `forwarding`. `findings` reports the results under the ids in
//! `checks`, and `denied` applies the rows of a policy, whose misspelled names `spelling` finds. `changes` compares a
//! plan with its prior state, and `exposed` finds the resources that it newly exposes. `coverage` applies waivers and
//! baselines, in which `masks` stand for sensitive sources.

mod arrival;
mod aws_cli;
mod changes;
mod checks;
pub(super) mod coverage;
mod denied;
mod exposed;
mod findings;
mod forwarding;
mod index;
pub mod inventory;
pub(super) mod masks;
mod opening;
mod rules;
pub(super) mod sets;
mod spelling;
#[cfg(test)]
mod tests;

pub use self::{aws_cli::read_described_groups, changes::list_changes};

use self::arrival::{ArrivalTracer, PublicMembers};
use self::checks::{ALL, INPUT_IS_COMPLETE, RULES_ARE_KNOWN};
use self::exposed::GroupExposure;
use self::findings::GroupReview;
use self::index::InventoryIndex;
use self::inventory::{InputGap, Inventory, InventoryGroup};
use self::rules::{Redaction, parse_rules, subtract};
use super::defects::{ExposureDefect, UndeterminedReason};
use super::explanation::Explanation;
use super::finding::{CheckOutcome, CheckResult, Finding, FindingStatus, FindingSubject, VerifyReport, VerifyVerdict};
use crate::network::DeniedRow;
use crate::resource::Direction;

/// Selects the traffic about which findings are reported.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReviewScope {
    AllRules,
    /// Only what a plan newly admits or exposes.
    Changes,
}

/// Returns the explanations of all exposure checks.
pub(super) fn explanations() -> impl Iterator<Item = Explanation> {
    ALL.into_iter()
}

/// Runs the exposure checks on every security group.
#[must_use]
pub fn verify(inventory: &Inventory, rows: &[DeniedRow]) -> VerifyReport {
    run_checks(inventory, rows, ReviewScope::AllRules)
}

/// Runs the exposure checks on the packets that a plan admits and its prior state does not.
#[must_use]
pub fn verify_changes(inventory: &Inventory, rows: &[DeniedRow]) -> VerifyReport {
    run_checks(inventory, rows, ReviewScope::Changes)
}

/// Describes what the checks leave out if the inventory assumes that missing groups belong to other Terraform stacks.
/// `only_changes` means that a plan is compared with its prior state, which alone reveals newly exposed resources.
#[must_use]
pub fn unseen_group_notes(inventory: &Inventory, rows: &[DeniedRow], only_changes: bool) -> Vec<String> {
    if !inventory.tolerates_unseen_groups {
        return Vec::new();
    }
    let empty = Inventory::default();
    let index = InventoryIndex::of(inventory);
    let prior = InventoryIndex::of(inventory.prior.as_deref().unwrap_or(&empty));

    let mut notes = Vec::new();
    if only_changes {
        for place in exposed::exposed_through_unseen_groups(&index, &prior) {
            notes.push(unseen_exposure_note(&index, &place));
        }
    }

    // All names are listed, because a wrong one must not hide behind those of other stacks.
    let join = |names: Vec<&String>| names.into_iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    let mut names = denied::unmatched_names(&index, rows);
    // A group that only the prior state has is deleted by this plan, so it does not belong to another stack.
    names.retain(|name| prior.named(name).is_empty());
    if !names.is_empty() {
        notes.push(format!(
            "`denied` names groups that are not in this input, so those rows are not checked here: {}; --strict fails \
            in this case",
            join(names)
        ));
    }

    let names = denied::unmatched_exception_names(&index, rows);
    if !names.is_empty() {
        notes.push(format!("`except` names groups that are not in this input: {}", join(names)));
    }
    notes
}

fn unseen_exposure_note(index: &InventoryIndex<'_>, place: &str) -> String {
    let Inventory { forwarding, launches, .. } = index.inventory;
    let path = match forwarding.listeners.iter().find(|listener| listener.place == place) {
        Some(listener) if forwarding::visible_balancer(index, listener).is_empty() => {
            format!("the targets of {place} through a load balancer or security groups")
        }
        Some(_) => format!("the targets of {place} through security groups"),
        None if !launches.unjoined.contains(place) => format!("{place} through security groups"),
        None if launches.users.iter().any(|user| user.place == place) => {
            format!("{place} through a launch template and security groups")
        }
        None => format!("the security groups of {place} through instances"),
    };
    format!(
        "the plan exposes {path} that it does not show, so their rules are not checked; --strict fails in this case"
    )
}

/// Whether a waiver may accept an undetermined finding: its worst case is known, or the gap may be intended.
pub(super) fn is_waivable_unknown(finding: &Finding) -> bool {
    let is_gap = finding.id == INPUT_IS_COMPLETE.id && finding.resource.id != InputGap::Errored.name();
    finding.traffic.is_some() || is_gap || denied::is_about_similar_name(finding)
}

/// Reviews the inbound rules in `scope`, and the members that a plan newly exposes. `rows` is the policy's denied
/// traffic.
fn run_checks(inventory: &Inventory, rows: &[DeniedRow], scope: ReviewScope) -> VerifyReport {
    let only_changes = scope == ReviewScope::Changes;
    let mut findings = incomplete_input_findings(inventory);

    let empty = Inventory::default();
    let index = InventoryIndex::of(inventory);
    let prior = InventoryIndex::of(inventory.prior.as_deref().unwrap_or(&empty));
    let tracer = ArrivalTracer::of(&index);
    let unseen_groups = exposed::blocking_unseen_groups(&index);
    let exposures = if only_changes { exposed::find_exposures(&index, &prior, &unseen_groups) } else { Vec::new() };

    let rule_reviews = inventory.groups.iter().filter_map(|group| review_rules(&index, &prior, &tracer, group, scope));
    let exposure_reviews = exposures.into_iter().map(|exposure| review_exposure(&index, &tracer, exposure));
    let mut has_examined_rules = false;
    for review in rule_reviews.chain(exposure_reviews) {
        has_examined_rules = true;
        findings.extend(review.findings());
        findings.extend(denied::violations(&review, rows));
    }

    // This is decided before unmatched names are added, so that they do not make the other checks undetermined.
    let is_complete = findings.iter().all(|finding| finding.status != FindingStatus::Unknown);
    // A review of changes that open nothing applies no `denied` row, so the names in the rows do not matter to it.
    if has_examined_rules || !only_changes {
        findings.extend(unmatched_name_findings(&index, &prior, rows, scope));
    }

    build_report(findings, is_complete, rows)
}

/// Adds each check's result and the verdict to the findings. `is_complete` means that the whole input is known.
fn build_report(findings: Vec<Finding>, is_complete: bool, rows: &[DeniedRow]) -> VerifyReport {
    let checked = |check: &Explanation| check_result(check, &findings, is_complete, rows);
    let mut report = VerifyReport {
        verdict: VerifyVerdict::Unknown,
        checks: ALL.iter().map(checked).collect(),
        findings,
        suppressed: Vec::new(),
    };
    report.sort_and_update_verdict();
    report
}

/// Selects the group's inbound rules that are in `scope`, if there are any.
fn review_rules<'a>(
    index: &'a InventoryIndex<'a>,
    prior: &'a InventoryIndex<'a>,
    tracer: &'a ArrivalTracer<'a>,
    group: &'a InventoryGroup,
    scope: ReviewScope,
) -> Option<GroupReview<'a>> {
    let rules = parse_rules(index, group, Direction::In);
    let mut redaction = Redaction::default();
    redaction.add(group, &rules);

    let mut out_of_scope = Vec::new();
    if scope == ReviewScope::Changes
        && let Some(prior_group) = prior.counterpart(group)
    {
        out_of_scope = parse_rules(prior, prior_group, Direction::In);
        redaction.add(prior_group, &out_of_scope);
    }

    let examined = subtract(&rules, &out_of_scope);
    if examined.is_empty() {
        return None;
    }
    Some(GroupReview { index, tracer, group, exposed: Vec::new(), rules, examined, redaction })
}

/// Selects the unchanged rules to which the plan newly exposes members.
fn review_exposure<'a>(
    index: &'a InventoryIndex<'a>,
    tracer: &'a ArrivalTracer<'a>,
    exposure: GroupExposure<'a>,
) -> GroupReview<'a> {
    let GroupExposure { group, rules, members, redaction } = exposure;
    let exposed: Vec<_> = members.iter().flat_map(|member| member.interfaces.clone()).collect();
    let rules = exposed::limit_senders(&rules, &tracer.reach(&exposed, PublicMembers::Possible).possible);
    let examined = members.into_iter().flat_map(|member| member.rules).collect();
    GroupReview { index, tracer, group, exposed, rules, examined, redaction }
}

/// Reports a gap in the input, such as a partial plan, and a call that AWS refused.
fn incomplete_input_findings(inventory: &Inventory) -> Vec<Finding> {
    let mut findings = Vec::from_iter(inventory.gap.map(gap_finding));
    findings.extend(inventory.missing_units.iter().map(|unit| missing_unit_finding(unit)));
    if let Some(refused) = &inventory.refused {
        let resource = FindingSubject { kind: None, id: refused.action.clone(), name: String::new() };
        let unknown = UndeterminedReason::Refused { action: &refused.action, reason: &refused.reason };
        findings.push(RULES_ARE_KNOWN.finding(resource, &[format!("unseen/{}", refused.action)], &unknown));
    }

    findings
}

/// Reports the names in `denied` rows that match no group, unless the group's absence is expected.
fn unmatched_name_findings(
    index: &InventoryIndex<'_>,
    prior: &InventoryIndex<'_>,
    rows: &[DeniedRow],
    scope: ReviewScope,
) -> Vec<Finding> {
    // A row may name a group that the plan deletes. If the plan also creates a group, that may be the same one under a
    // new name, which the row would miss, so the name is then reported.
    let is_new = |group: &InventoryGroup| prior.counterpart(group).is_none();
    let excuses_deleted = scope == ReviewScope::Changes && !index.inventory.groups.iter().any(is_new);

    let mut findings = Vec::new();
    for name in denied::unmatched_names(index, rows) {
        let is_deleted = !prior.named(name).is_empty();
        let is_excused = if is_deleted { excuses_deleted } else { index.inventory.tolerates_unseen_groups };
        if !is_excused {
            findings.push(denied::unmatched_name_finding(name));
        } else if !is_deleted && let Some(group) = spelling::similar_group(index, name) {
            findings.push(denied::similar_name_finding(name, group));
        }
    }
    findings
}

fn missing_unit_finding(unit: &str) -> Finding {
    let item = format!("unit/{unit}");
    let resource = FindingSubject { kind: None, id: item.clone(), name: String::new() };
    let what = &format!("the Terragrunt unit {unit} left no plan");
    Finding {
        fix: "fix its errors and plan again; if it was left out on purpose, add --allow-missing-units".to_owned(),
        ..INPUT_IS_COMPLETE.finding(resource, &[item], &ExposureDefect::Unknown { what })
    }
}

fn gap_finding(gap: InputGap) -> Finding {
    let (what, fix) = match gap {
        InputGap::Errored => ("planning failed, so the plan lacks resources", "fix the errors of `terraform plan`"),
        InputGap::Partial => (
            "the plan covers only a part of the configuration",
            "plan without -target and -refresh-only, or add a waiver if the plan is meant to be partial",
        ),
        InputGap::Empty => ("the input holds no resources", "create it in the right directory, workspace or region"),
        InputGap::OnePage => ("the listing has more pages", "list the groups without --max-items and --no-paginate"),
    };
    let resource = FindingSubject { kind: None, id: gap.name().to_owned(), name: String::new() };
    Finding {
        fix: fix.to_owned(),
        ..INPUT_IS_COMPLETE.finding(resource, &[gap.name()], &ExposureDefect::Unknown { what })
    }
}

/// Summarizes a check's own findings. No check passes unless `is_complete`, which means that the input and all its
/// rules are known. The check of the policy's `denied` rows is skipped if there are no `rows`.
fn check_result(check: &Explanation, findings: &[Finding], is_complete: bool, rows: &[DeniedRow]) -> CheckResult {
    let own: Vec<&Finding> = findings.iter().filter(|finding| finding.id == check.id).collect();
    let outcome = match CheckOutcome::of(own.iter().copied()) {
        CheckOutcome::Fail => CheckOutcome::Fail,
        _ if check.id == checks::DENIED.id && rows.is_empty() => CheckOutcome::Skipped,
        _ if !is_complete => CheckOutcome::Unknown,
        outcome => outcome,
    };
    CheckResult { id: check.id.to_owned(), title: check.title.to_owned(), outcome, findings: own.len() }
}
