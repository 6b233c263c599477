//! Status and checks of a cluster that this machine knows only by its API.
//!
//! One endpoint is enough, also behind a load balancer: it reports on all nodes. Nothing is changed.

use std::time::Duration;

use kvnode_api::health::CredentialTopic;
use kvnode_runtime::clock;

use super::certificates::{REMOTE_EXPIRY_ADVICE, WARN_DAYS, reports_expiry};
use super::check::{CheckGrade, DataCheck, DoctorCheck};
use super::health_checks;
use super::status::{self, ClusterAssessment};
use crate::context::ClusterContext;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health;
use crate::session::Session;
use crate::ui::pluralize;

/// Timeout per endpoint, long enough for a slow network.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const SECONDS_PER_DAY: i64 = 24 * 60 * 60;

/// Runs `cluster status` for a cluster known only by its API.
pub(crate) async fn status(session: &Session, context: &ClusterContext) -> Result<Exit, CommandError> {
    let assessment = match health::survey(&session.client_of(context, REQUEST_TIMEOUT)?).await {
        Ok(survey) => ClusterAssessment::from_api(&context.cluster, survey).await,
        // A refusal of the token or of the request says nothing about the cluster's health.
        Err(error) if error.problem().is_some_and(|problem| problem.status < 500) => return Err(error.into()),
        Err(error) => ClusterAssessment::without_response(&context.cluster, error.to_string()).await,
    };

    if session.is_machine_readable() {
        let is_formed = assessment.health().is_some_and(|health| health.epoch > 0);
        // The API says nothing about the nodes' hosts. `()` only gives the empty list a serializable type.
        let host_rows: &[()] = &[];
        assessment.print_json(session, is_formed, host_rows)?;
    } else {
        assessment.draw(session)?;
    }
    assessment.print_warnings(session);
    Ok(status::verdict_exit_code(&assessment))
}

async fn assess(session: &Session, context: &ClusterContext) -> Result<ClusterAssessment, CommandError> {
    let survey = health::survey(&session.client_of(context, REQUEST_TIMEOUT)?).await?;
    Ok(ClusterAssessment::from_api(&context.cluster, survey).await)
}

/// `doctor`: whether the API can be used from here, the cluster's health, and the nodes' certificates.
pub(crate) async fn doctor_checks(
    session: &Session,
    context: &ClusterContext,
    check_data: DataCheck,
) -> Vec<DoctorCheck> {
    let assessment = match assess(session, context).await {
        Ok(assessment) => assessment,
        Err(error) => {
            let fix = match reports_expiry(&error.render()) {
                true => REMOTE_EXPIRY_ADVICE,
                false => "check that the cluster is up, and its endpoints: kvctl context show",
            };
            return vec![DoctorCheck::new("API", CheckGrade::Fail, error.render()).with_fix(fix)];
        }
    };

    let node_count = assessment.views.len();
    let endpoint_count = context.endpoints.len();
    let mut checks = vec![DoctorCheck::new(
        "API",
        CheckGrade::Ok,
        format!("{} responded at {}", pluralize(node_count, "node"), pluralize(endpoint_count, "endpoint")),
    )];
    checks.extend(health_checks::doctor_checks(&assessment, check_data).await);

    checks.extend(check_earliest_expiry(&assessment));
    checks
}

/// Checks the node certificate that expires first. Returns `None` if no node reports its expiry.
fn check_earliest_expiry(assessment: &ClusterAssessment) -> Option<DoctorCheck> {
    let health = assessment.health()?;
    let nodes = health.nodes.iter();
    let expiries = nodes.filter_map(|node| Some((node.name.as_str(), node.report.as_ref()?.certificate_end_seconds?)));
    let (node, end) = expiries.min_by_key(|(_, end)| *end)?;
    let now = clock::wall_seconds().cast_signed();
    // Only the nodes know a certificate's lifetime, and so whether a short-lived one is renewed on time.
    let is_renewed_on_time =
        health.conditions.iter().all(|condition| CredentialTopic::of(condition) != Some(CredentialTopic::NODE_EXPIRY));
    Some(check_certificate(node, (end - now).div_euclid(SECONDS_PER_DAY), is_renewed_on_time))
}

/// Grades a certificate with `days` left. A short-lived one gets no warning while it is renewed on time.
fn check_certificate(node: &str, days: i64, is_renewed_on_time: bool) -> DoctorCheck {
    let grade = match days {
        ..0 => CheckGrade::Fail,
        0..WARN_DAYS if !is_renewed_on_time => CheckGrade::Warning,
        _ => CheckGrade::Ok,
    };
    DoctorCheck::new("certificates", grade, format!("the certificate of {node} expires first, in {days} days"))
        .with_fix(
            "renew them on the machine that created the cluster, or by repeating docker compose up or helm upgrade",
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_expiry_is_graded() {
        let grades = [-1, 3, 300].map(|days| check_certificate("a1", days, false).grade);
        assert_eq!(grades, [CheckGrade::Fail, CheckGrade::Warning, CheckGrade::Ok]);
        assert_eq!([-1, 3].map(|days| check_certificate("a1", days, true).grade), [CheckGrade::Fail, CheckGrade::Ok]);
    }
}
