//! Preflight checks: reports all foreseeable failures together, before anything is changed.
//!
//! It checks the identity, permissions (by dry runs) and quotas, and whether the zones, images, instance types and
//! certificates exist. It changes nothing. A check that cannot be completed is a warning and not an error, because the
//! real operation would report the problem. Formatting is left to the caller.

mod availability;
mod block_public_access;
mod default_key;
mod existing;
mod launches;
mod offers;
mod permissions;
mod quotas;
mod references;
mod requirements;
mod services;
mod vcpus;

use serde::{Deserialize, Serialize};

use super::client::clients::AwsClients;
use crate::plan::{Plan, StepAction};
use crate::provider::{CloudFailure, FailureClass};
pub use block_public_access::{InternetUse, preflight_boot_access, preflight_public_access};
pub use existing::{ExistingReferences, preflight_existing};
pub use launches::preflight_launches;
pub use offers::{TypeOffer, read_offers};
pub use quotas::free_addresses;
use requirements::PlanRequirements;
pub use services::preflight_services;

/// A problem that would make the plan fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreflightProblem {
    pub topic: PreflightTopic,
    /// The description, for example `needs 3 Elastic IPs (quota 5, used 3: ONE TOO MANY)`.
    pub what: String,
    /// The suggested remedy.
    pub fix: String,
}

/// The category of a problem, from which a caller can choose an exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PreflightTopic {
    /// The credentials are missing, expired, or for the wrong account.
    Credentials,
    /// A permission is missing.
    Permission,
    /// An account quota would be exceeded.
    Quota,
    /// A resource that `cluster.yaml` refers to is missing or unusable.
    Missing,
}

/// The results of the preflight checks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PreflightReport {
    /// The problems that would make the plan fail.
    pub problems: Vec<PreflightProblem>,
    /// Possible problems, and checks that could not be completed.
    pub warnings: Vec<String>,
    /// Informational results, for example `us-east-1a is use1-az6`.
    pub facts: Vec<String>,
    /// Lines for `cluster.yaml` with which a refused new cluster fits the account.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<String>,
}

impl PreflightReport {
    fn problem(topic: PreflightTopic, what: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { problems: vec![PreflightProblem { topic, what: what.into(), fix: fix.into() }], ..Self::default() }
    }

    fn warning(text: impl Into<String>) -> Self {
        Self { warnings: vec![text.into()], ..Self::default() }
    }

    fn fact(text: impl Into<String>) -> Self {
        Self { facts: vec![text.into()], ..Self::default() }
    }

    /// Returns the warning for a check that could not be completed.
    fn inconclusive(question: &str, failure: &CloudFailure) -> Self {
        Self::warning(format!("could not determine {question} ({failure})"))
    }

    /// Adds the report of a check of `subject`, or a warning if that check could not be completed.
    fn add_or_warn(&mut self, subject: &str, checked: Result<Self, CloudFailure>) {
        match checked {
            Ok(report) => self.add(report),
            Err(failure) => self.add(Self::inconclusive(&format!("whether {subject} can be used"), &failure)),
        }
    }

    /// Merges another preflight report into this one.
    pub fn add(&mut self, other: Self) {
        self.problems.extend(other.problems);
        self.warnings.extend(other.warnings);
        self.facts.extend(other.facts);
        self.settings.extend(other.settings);
    }
}

/// Returns whether a plan needs a [`run_preflight`]: it creates a resource or a Route 53 record.
#[must_use]
pub fn needs_preflight(plan: &Plan) -> bool {
    plan.steps
        .iter()
        .any(|step| matches!(step.action, StepAction::Create { .. }) || references::external_reference(step).is_some())
}

/// Checks the prerequisites of a plan. `account` is the account that the cluster is pinned to, if any.
///
/// It never fails: incomplete checks become warnings. A problem with the credentials skips all other checks.
pub async fn run_preflight(clients: &AwsClients, plan: &Plan, account: Option<&str>) -> PreflightReport {
    run_all_checks(clients, plan, account, None).await
}

/// Like [`run_preflight`], for a plan whose launches [`preflight_launches`] has already checked.
pub async fn preflight_after_launches(clients: &AwsClients, plan: &Plan, account: Option<&str>) -> PreflightReport {
    run_all_checks(clients, plan, account, Some(launches::LAUNCH_ACTION)).await
}

async fn run_all_checks(
    clients: &AwsClients,
    plan: &Plan,
    account: Option<&str>,
    skipped_action: Option<&str>,
) -> PreflightReport {
    let mut report = check_identity(clients, account).await;
    if !report.problems.is_empty() {
        return report;
    }
    let (permissions, resources) =
        tokio::join!(permissions::check(clients, plan, skipped_action), preflight_resources(clients, plan));
    report.add(permissions);
    report.add(resources);
    report
}

/// The part of [`run_preflight`] that holds for any engine: quotas, and whether what the plan names exists.
pub async fn preflight_resources(clients: &AwsClients, plan: &Plan) -> PreflightReport {
    let needs = PlanRequirements::of(plan);
    let (quotas, vcpus, availability, references, default_key) = tokio::join!(
        quotas::check(clients, &needs),
        vcpus::check(clients, &needs),
        availability::check(clients, &needs, &plan.cluster),
        references::check(clients, plan),
        default_key::check(clients, plan),
    );
    let mut report = PreflightReport::default();
    for part in [quotas, vcpus, availability, references, default_key] {
        report.add(part);
    }
    report
}

/// Checks that AWS accepts the credentials, and that they are for the account that the cluster is `pinned` to, if any.
async fn check_identity(clients: &AwsClients, pinned: Option<&str>) -> PreflightReport {
    match clients.caller().await {
        Ok(caller) => match pinned {
            Some(pinned) if pinned != caller.account => PreflightReport::problem(
                PreflightTopic::Credentials,
                format!("the credentials are for account {}, but the cluster is in account {pinned}", caller.account),
                "use the profile of that account (`profile` in cluster.yaml, or AWS_PROFILE)",
            ),
            _ => PreflightReport::fact(format!("account {} as {}", caller.account, caller.arn)),
        },
        Err(failure) if matches!(failure.class, FailureClass::Credentials | FailureClass::Denied) => {
            PreflightReport::problem(
                PreflightTopic::Credentials,
                format!("AWS rejected the credentials: {}", failure.message),
                "check AWS_PROFILE and the credentials; renew them if they have expired (aws login, aws sso login)",
            )
        }
        Err(failure) => PreflightReport::inconclusive("whose credentials these are", &failure),
    }
}
