//! EC2 dry runs, which check whether a call is permitted.
//!
//! Each EC2 kind lists its calls in `may_create` and `may_delete`. The same function builds the real request and the
//! dry run, so IAM conditions see the same values. `preflight` sends the dry runs.

use std::future::Future;
use std::pin::Pin;

use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;

use crate::provider::aws::client::clients::AwsClients;
use crate::provider::{CloudFailure, FailureClass};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DryRunResult {
    Allowed,
    /// The permission is missing.
    Denied,
    /// Denied for a placeholder id. A policy that allows only tagged resources gives this result too.
    DeniedForPlaceholder,
    /// Inconclusive: the call failed with this unrelated error code.
    Inconclusive(String),
    /// The call was really executed, because the endpoint does not support dry runs.
    Executed,
}

/// An action name and its dry run, which has not been sent yet.
pub(crate) type DryRun<'a> = (&'static str, Pin<Box<dyn Future<Output = DryRunResult> + Send + 'a>>);

/// The dry run of a request. With `lookup`, the request comes from a future that has to read something first.
macro_rules! probe {
    ($clients:expr, $action:expr, lookup $call:expr) => {{
        use $crate::provider::aws::ec2::dry_run;
        let (clients, call) = ($clients, $call);
        let outcome = async move {
            match call.await {
                Ok(call) => dry_run::send_dry_run(clients, $action, || call.clone().dry_run(true).send()).await,
                Err(failure) => dry_run::inconclusive_result(failure),
            }
        };
        let probe: dry_run::DryRun<'_> = ($action, Box::pin(outcome));
        probe
    }};
    ($clients:expr, $action:expr, $call:expr) => {{
        use $crate::provider::aws::ec2::dry_run;
        let (clients, call) = ($clients, $call.dry_run(true));
        let probe: dry_run::DryRun<'_> =
            ($action, Box::pin(async move { dry_run::send_dry_run(clients, $action, || call.clone().send()).await }));
        probe
    }};
}
pub(crate) use probe;

pub(crate) async fn send_dry_run<O, E, F>(clients: &AwsClients, action: &str, call: impl Fn() -> F) -> DryRunResult
where
    E: ProvideErrorMetadata + std::error::Error + 'static,
    F: Future<Output = Result<O, SdkError<E, HttpResponse>>>,
{
    classify_response(clients.read(action, call).await.map(|_| ()))
}

/// EC2 answers even a permitted dry run with an error. A success means that the endpoint ignored the dry-run flag.
fn classify_response(response: Result<(), CloudFailure>) -> DryRunResult {
    match response {
        Ok(()) => DryRunResult::Executed,
        Err(failure) if failure.code == "DryRunOperation" => DryRunResult::Allowed,
        Err(failure) if failure.class == FailureClass::Denied => DryRunResult::Denied,
        Err(failure) => DryRunResult::Inconclusive(failure.code),
    }
}

/// Returns an inconclusive result for a request that could not be built, because a lookup failed.
pub(crate) fn inconclusive_result(failure: CloudFailure) -> DryRunResult {
    DryRunResult::Inconclusive(failure.code)
}

const PLACEHOLDER_SUFFIX: &str = "-00000000000000000";

/// Returns a well-formed placeholder id for a resource that does not exist yet.
pub(crate) fn placeholder_id(prefix: &str) -> String {
    format!("{prefix}{PLACEHOLDER_SUFFIX}")
}

pub(crate) fn is_placeholder(id: &str) -> bool {
    id.ends_with(PLACEHOLDER_SUFFIX)
}

/// Marks a dry run that uses a placeholder id, where a denial may only be due to missing tags.
pub(crate) fn mark_uses_placeholder((action, verdict): DryRun<'_>) -> DryRun<'_> {
    let softened = async move {
        match verdict.await {
            DryRunResult::Denied => DryRunResult::DeniedForPlaceholder,
            verdict => verdict,
        }
    };
    (action, Box::pin(softened))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(code: &str, class: FailureClass) -> CloudFailure {
        CloudFailure { action: "ec2:CreateVpc".to_owned(), code: code.to_owned(), message: String::new(), class }
    }

    #[test]
    fn classifies_dry_run_responses() {
        for (response, reported) in [
            (Err(failure("DryRunOperation", FailureClass::Invalid)), DryRunResult::Allowed),
            (Err(failure("UnauthorizedOperation", FailureClass::Denied)), DryRunResult::Denied),
            (
                Err(failure("InvalidVpcID.NotFound", FailureClass::Gone)),
                DryRunResult::Inconclusive("InvalidVpcID.NotFound".to_owned()),
            ),
            (Ok(()), DryRunResult::Executed),
        ] {
            assert_eq!(classify_response(response), reported);
        }
    }
}
