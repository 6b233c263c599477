//! The reasons that a step can fail, each with a message and a suggested remedy.
//!
//! The cloud's own error text is preserved. `decision` determines whether a failure ends the step; this module maps it
//! to a reason.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::decision::OperationKind;
use crate::provider::{ACCOUNT_BLOCKED, CloudFailure, FailureClass, PENDING_VERIFICATION, ResourceHolder};

/// The reason that a step failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub enum StepFailureReason {
    /// The caller lacks a permission.
    #[error("not allowed: {} ({}: {})", .failure.action, .failure.code, .failure.message)]
    Denied { failure: CloudFailure },
    /// The credentials are missing, wrong or expired.
    #[error("credentials are missing, wrong or expired ({failure})")]
    Credentials { failure: CloudFailure },
    /// An account quota is exhausted.
    #[error("an account quota is exhausted: {} ({})", .failure.code, .failure.message)]
    Quota { failure: CloudFailure },
    /// The cloud has no capacity.
    #[error("AWS has no capacity for it right now: {} ({})", .failure.code, .failure.message)]
    Capacity { failure: CloudFailure },
    /// The cloud rejected the request as invalid.
    #[error("AWS rejected the request: {failure}")]
    Invalid { failure: CloudFailure },
    /// The resource to delete is still in use.
    #[error("still in use after {waited_seconds} s by {}", format_holders(.holders, .failure))]
    Blocked {
        /// The resources that block the deletion; empty if none could be identified.
        holders: Vec<ResourceHolder>,
        /// The cloud's last refusal to delete the resource.
        failure: CloudFailure,
        waited_seconds: u64,
    },
    /// The resource already exists but does not belong to this cluster.
    #[error("it already exists and does not belong to this cluster ({failure})")]
    Foreign { failure: CloudFailure },
    /// The resource or one of its dependencies no longer exists.
    #[error("it or one of its dependencies has disappeared: {what}")]
    Vanished {
        /// The missing resource, or the cloud's error message.
        what: String,
    },
    /// The resource was created but entered a failed state.
    #[error("it was created {times} times and failed each time: {why}")]
    Broken {
        /// The reason that the resource failed, as the cloud reported it.
        why: String,
        /// Number of times that the resource was created.
        times: u32,
    },
    #[error("timed out after {waited_seconds} s waiting for: {what}")]
    TimedOut {
        /// The resource's last pending state before the timeout.
        what: String,
        waited_seconds: u64,
    },
    /// The retries are exhausted.
    #[error("failed {attempts} times in {waited_seconds} s; the last error was {failure}")]
    GaveUp {
        /// The failure of the last attempt.
        failure: CloudFailure,
        attempts: u32,
        waited_seconds: u64,
    },
}

/// Part of the error with which AWS refuses a load balancer in many new accounts.
pub const BALANCERS_FORBIDDEN: &str = "does not support creating load balancers";
/// The advice for [`PENDING_VERIFICATION`].
pub const PENDING_VERIFICATION_ADVICE: &str =
    "AWS is validating this account for the region, which can take some hours; wait for its email";
/// The advice for [`ACCOUNT_BLOCKED`].
pub const ACCOUNT_BLOCKED_ADVICE: &str = "AWS has not verified this account; ask AWS Support to lift the block";

fn format_holders(holders: &[ResourceHolder], failure: &CloudFailure) -> String {
    let named: Vec<String> = holders.iter().map(|holder| format!("{} ({})", holder.what, holder.state)).collect();
    if named.is_empty() { format!("a resource that AWS does not identify ({failure})") } else { named.join(", ") }
}

impl StepFailureReason {
    /// Returns the reason for a failure that ends a step.
    pub(super) fn from_failure(
        failure: CloudFailure,
        operation: OperationKind,
        attempts: u32,
        waited: Duration,
        holders: &[ResourceHolder],
    ) -> Self {
        let waited_seconds = waited.as_secs();
        match failure.class {
            FailureClass::Denied => Self::Denied { failure },
            FailureClass::Credentials => Self::Credentials { failure },
            FailureClass::Quota => Self::Quota { failure },
            FailureClass::Capacity => Self::Capacity { failure },
            FailureClass::Invalid => Self::Invalid { failure },
            FailureClass::Gone => Self::Vanished { what: failure.to_string() },
            FailureClass::InUse if operation == OperationKind::Delete => {
                Self::Blocked { holders: holders.to_vec(), failure, waited_seconds }
            }
            FailureClass::InUse => Self::TimedOut { what: failure.to_string(), waited_seconds },
            FailureClass::Throttled
            | FailureClass::Transient
            | FailureClass::Unknown
            | FailureClass::NotYet
            | FailureClass::Exists => Self::GaveUp { failure, attempts, waited_seconds },
        }
    }

    /// Returns a remedy for the operator. `command` is the command that failed, for example `kvctl cluster up`.
    #[must_use]
    pub fn next(&self, command: &str) -> String {
        match self {
            Self::Denied { failure } => {
                format!("allow {} for this identity, then run {command} again to resume", failure.action)
            }
            Self::Credentials { .. } => {
                format!("renew the credentials, then run {command} again to resume")
            }
            Self::Quota { failure } => {
                format!(
                    "request a higher quota for {} or release unused resources, then run {command} again",
                    failure.code
                )
            }
            Self::Capacity { .. } => format!("run {command} again later, or choose another instance type or zone"),
            Self::Invalid { failure } if failure.message.contains("deletion protection") => {
                format!("turn off the load balancer's attribute deletion_protection.enabled, then run {command} again")
            }
            Self::Invalid { failure } if failure.message.contains("disableApiTermination") => {
                format!("turn off the instance's termination protection, then run {command} again")
            }
            Self::Invalid { failure } if failure.message.contains("instance type is not eligible for Free Tier") => {
                format!(
                    "set `instance_type: t3.small` in cluster.yaml, or leave AWS's free plan; then run {command} again"
                )
            }
            Self::Invalid { failure } if failure.message.contains(BALANCERS_FORBIDDEN) => {
                format!("ask AWS Support to allow load balancers in this account, then run {command} again")
            }
            Self::Invalid { failure } if failure.code == ACCOUNT_BLOCKED => {
                format!("{ACCOUNT_BLOCKED_ADVICE}, then run {command} again")
            }
            Self::Invalid { .. } => {
                "correct cluster.yaml as the error describes; if the error is not about a setting, report a bug".into()
            }
            Self::GaveUp { failure, .. } if failure.code == PENDING_VERIFICATION => {
                format!("{PENDING_VERIFICATION_ADVICE}, then run {command} again")
            }
            Self::Blocked { holders, .. } if holders.iter().any(|holder| !holder.ours) => {
                format!("remove the resources outside this cluster that still use it, then run {command} again")
            }
            Self::Foreign { .. } => {
                "choose another project or environment name, or remove the resource that has this name".into()
            }
            Self::Broken { .. } => format!("fix the reported problem, then run {command} again"),
            Self::Blocked { .. } | Self::Vanished { .. } | Self::TimedOut { .. } | Self::GaveUp { .. } => {
                format!("run {command} again; it creates a new plan and resumes")
            }
        }
    }
}
