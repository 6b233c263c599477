//! The failures of an apply that go away by themselves, and how long to wait for that.
//!
//! This only decides. `apply` waits, plans again and repeats the apply.

use std::time::Duration;

use infra::provider::PENDING_VERIFICATION;
use infra::terraform::{Diagnostic, DiagnosticSeverity};

use crate::aws::terraform::Error;

/// The provider tags this resource and at once revokes its rules, which the policy allows only with that tag.
pub(super) const DEFAULT_GROUP_TYPE: &str = "aws_default_security_group";
/// IAM may see a tag on an existing resource late. EC2 promises immediate effect only for tags set at creation.
const TAG_DELAYS: [Duration; 1] = [Duration::from_secs(30)];
const VERIFICATION_DELAYS: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(240)];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PassingFailure {
    /// Revoking the default security group's rules was denied, because EC2 has not applied its new tag yet.
    LateTag,
    /// AWS validates an account's first launch in a region.
    PendingVerification,
}

impl PassingFailure {
    /// Returns the first failure of `error`, if all of them pass.
    pub(super) fn of(error: &Error) -> Option<Self> {
        let Error::Failed { diagnostics, .. } = error else { return None };
        let errors = diagnostics.iter().filter(|diagnostic| diagnostic.severity == DiagnosticSeverity::Error);
        errors.map(Self::of_diagnostic).collect::<Option<Vec<_>>>()?.first().copied()
    }

    fn of_diagnostic(diagnostic: &Diagnostic) -> Option<Self> {
        let is_denied_revocation = diagnostic
            .address
            .as_ref()
            .is_some_and(|address| address.contains(DEFAULT_GROUP_TYPE))
            && ["RevokeSecurityGroup", "UnauthorizedOperation"].iter().all(|word| diagnostic.summary.contains(word));
        if is_denied_revocation {
            return Some(Self::LateTag);
        }
        diagnostic.summary.contains(PENDING_VERIFICATION).then_some(Self::PendingVerification)
    }

    /// Returns the wait before each retry.
    pub(super) const fn delays(self) -> &'static [Duration] {
        match self {
            Self::LateTag => &TAG_DELAYS,
            Self::PendingVerification => &VERIFICATION_DELAYS,
        }
    }

    pub(super) const fn explanation(self) -> &'static str {
        match self {
            Self::LateTag => "EC2 may not have applied the new tag of the VPC's default group yet",
            Self::PendingVerification => "AWS is still validating this account's first launch",
        }
    }
}
