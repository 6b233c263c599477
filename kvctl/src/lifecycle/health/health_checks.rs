//! The checks of `kvctl doctor` that come from the cluster's health. They apply to every provider.
//!
//! `health` fails whenever `cluster status` does. `stores`, `clocks` and `ring` sort the same conditions by topic. The
//! nodes compare their clocks with each other; this machine's clock is not used, because it may be the wrong one.

use kvnode_api::health::CredentialTopic;
use kvnode_api::types::{Condition, ConditionKind, HealthDocument, Severity};
use protocol::stamp::CLOCK_BOUND;

use super::check::{CheckGrade, DataCheck, DoctorCheck};
use super::status::ClusterAssessment;
use super::verdict::StatusVerdict;

/// Derives the `kvctl doctor` checks from the cluster's health. A stopped cluster has none.
pub(crate) async fn doctor_checks(assessment: &ClusterAssessment, check_data: DataCheck) -> Vec<DoctorCheck> {
    let mut checks = grade_assessment(assessment);
    // `check_data` reads stored keys, which needs a quorum. The `health` check already reports a missing quorum.
    let is_readable = matches!(assessment.evaluation.verdict, StatusVerdict::Healthy | StatusVerdict::Degraded);
    if is_readable && let Some(view) = assessment.views.first() {
        checks.extend(check_data(&view.client).await);
    }
    checks
}

/// Returns one check for the overall verdict, and one for each topic of the conditions.
fn grade_assessment(assessment: &ClusterAssessment) -> Vec<DoctorCheck> {
    let verdict = assessment.evaluation.verdict;
    let reasons = assessment.evaluation.reasons.join("; ");
    let Some(health) = assessment.health() else {
        return grade_without_health(assessment, &reasons);
    };

    let overall = if verdict == StatusVerdict::Healthy {
        DoctorCheck::new("health", CheckGrade::Ok, format!("HEALTHY: {}", health.summary))
    } else {
        let warnings = merge_conditions(assessment, "health", CheckGrade::Fail, |it| it.severity == Severity::Warning);
        let advice_of_warnings = warnings.and_then(|check| check.fix);
        let failed = DoctorCheck::new("health", CheckGrade::Fail, format!("{}: {reasons}", verdict.label()));
        DoctorCheck { fix: advice_of_warnings, ..failed }
    };

    let mut checks = vec![
        overall,
        check_stores(assessment),
        check_clocks(assessment, health),
        check_ring(assessment, health),
        super::last_backup::check(health),
    ];
    checks.extend(check_credentials(assessment));
    checks.extend(super::single_copy::check(health));
    checks
}

fn check_stores(assessment: &ClusterAssessment) -> DoctorCheck {
    let failure = merge_conditions(assessment, "stores", CheckGrade::Fail, |it| {
        matches!(it.kind, ConditionKind::DataLost | ConditionKind::Rebuilding | ConditionKind::StoreFailing)
    });
    failure.unwrap_or_else(|| DoctorCheck::new("stores", CheckGrade::Ok, "no store is lost or corrupt"))
}

fn check_clocks(assessment: &ClusterAssessment, health: &HealthDocument) -> DoctorCheck {
    merge_conditions(assessment, "clocks", CheckGrade::Fail, |it| it.kind == ConditionKind::WrongClock)
        .unwrap_or_else(|| check_clock_spread(health))
}

/// Warns of every notice that is not about credentials, except for moving partitions, which are normal.
fn check_ring(assessment: &ClusterAssessment, health: &HealthDocument) -> DoctorCheck {
    let warning = merge_conditions(assessment, "ring", CheckGrade::Warning, |it| {
        it.severity == Severity::Notice && it.kind != ConditionKind::Moving && CredentialTopic::of(it).is_none()
    });
    warning
        .or_else(|| merge_conditions(assessment, "ring", CheckGrade::Ok, |it| it.kind == ConditionKind::Moving))
        .unwrap_or_else(|| DoctorCheck::new("ring", CheckGrade::Ok, format!("epoch {}, nothing moves", health.epoch)))
}

/// Warns of any notices about credentials. Expiring tokens are left out, because `token_expiry` checks each of them.
fn check_credentials(assessment: &ClusterAssessment) -> Option<DoctorCheck> {
    merge_conditions(assessment, "credentials", CheckGrade::Warning, |it| {
        it.severity == Severity::Notice
            && CredentialTopic::of(it).is_some_and(|topic| topic != CredentialTopic::TOKEN_EXPIRY)
    })
}

/// Merges the relevant conditions into one check, with their advice as its fix. Returns `None` if there are none.
fn merge_conditions(
    assessment: &ClusterAssessment,
    check_name: &str,
    grade: CheckGrade,
    is_relevant: fn(&Condition) -> bool,
) -> Option<DoctorCheck> {
    let conditions: Vec<&Condition> = assessment.health()?.conditions.iter().filter(|it| is_relevant(it)).collect();
    if conditions.is_empty() {
        return None;
    }

    let findings: Vec<String> = conditions.iter().map(|it| format!("{}: {}", it.summary, it.cause)).collect();
    let mut advice: Vec<String> = conditions.iter().map(|it| assessment.format_advice(&it.advice)).collect();
    advice.dedup();
    Some(DoctorCheck::new(check_name, grade, findings.join("; ")).with_fix(advice.join("; ")))
}

/// Returns the checks when no node reports its health. A stopped cluster has none.
fn grade_without_health(assessment: &ClusterAssessment, reasons: &str) -> Vec<DoctorCheck> {
    let verdict = assessment.evaluation.verdict;
    if verdict == StatusVerdict::Stopped {
        return Vec::new();
    }
    let unknown = ["stores", "clocks"].map(|check| DoctorCheck::new(check, CheckGrade::Unknown, "no node answers"));
    let failed = DoctorCheck::new("health", CheckGrade::Fail, format!("{}: {reasons}", verdict.label()));
    let fix = assessment.expiry_advice.as_deref().unwrap_or("kvctl cluster up");
    [failed].into_iter().chain(unknown).map(|check| check.with_fix(fix.to_owned())).collect()
}

/// Warns of clocks that differ while no majority can decide which one is wrong.
fn check_clock_spread(health: &HealthDocument) -> DoctorCheck {
    let clocks = health.nodes.iter().filter_map(|node| node.clock);
    // Only the part of an offset that exceeds the measurement's uncertainty is proven.
    let proven_offsets = clocks.map(|clock| clock.ahead_micros.unsigned_abs().saturating_sub(clock.uncertainty_micros));
    let spread_micros = proven_offsets.max();
    match spread_micros.filter(|spread_micros| *spread_micros > CLOCK_BOUND) {
        Some(spread_micros) => {
            let found =
                format!("up to {} ms apart, with too few nodes to tell which clock is wrong", spread_micros / 1000);
            DoctorCheck::new("clocks", CheckGrade::Warning, found)
                .with_fix("synchronize the clocks with chrony or systemd-timesyncd")
        }
        None => DoctorCheck::new("clocks", CheckGrade::Ok, "the nodes show the same time"),
    }
}

#[cfg(test)]
mod tests {
    use kvnode_api::types::{ClockDocument, NodeState};

    use super::*;
    use crate::lifecycle::health::samples::assessed;

    #[test]
    fn clocks_that_differ_without_a_majority_are_a_warning() {
        let mut health = assessed(NodeState::Dead);
        let mut grade = |ahead_micros| {
            health.nodes[1].clock = Some(ClockDocument { ahead_micros, uncertainty_micros: 100, wrong: false });
            check_clock_spread(&health).grade
        };
        assert_eq!([grade(90), grade(-3_600_000_000)], [CheckGrade::Ok, CheckGrade::Warning]);
    }
}
