//! Runs SDK calls and converts their errors to [`CloudFailure`]s.
//!
//! Reads and backup transfers are retried after throttling and transient errors, SSM commands and sessions only after
//! throttling. Nothing else is retried here. `failure` classifies the errors.

use std::future::Future;

use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::SdkError;
use aws_smithy_types::error::metadata::ProvideErrorMetadata;

use super::clients::AwsClients;
use super::failure::{CallEffect, from_sdk_error};
use super::retry::Patience;
use crate::provider::{CloudFailure, FailureClass};

impl AwsClients {
    /// Runs a call without retrying.
    ///
    /// # Errors
    /// The classified SDK error.
    pub(crate) async fn call<O, E>(
        &self,
        action: &str,
        effect: CallEffect,
        call: impl Future<Output = Result<O, SdkError<E, HttpResponse>>>,
    ) -> Result<O, CloudFailure>
    where
        E: ProvideErrorMetadata + std::error::Error + 'static,
    {
        // The call's timeout starts when it is first polled, so it does not cover this wait.
        self.credentials.current().await.map_err(|why| self.credentials_failure(action, why))?;

        call.await.map_err(|error| {
            let failure = from_sdk_error(action, effect, &error);
            if failure.class == FailureClass::Throttled {
                self.on_throttled();
            }
            failure
        })
    }

    fn credentials_failure(&self, action: &str, why: String) -> CloudFailure {
        // The SDK ignores `mfa_serial`, so its own message does not name this likely cause.
        let message = match &self.mfa_profile {
            Some(profile) => format!("profile {profile} has mfa_serial, but kvctl cannot ask for an MFA code: {why}"),
            None => why,
        };
        CloudFailure {
            action: action.to_owned(),
            code: "credentials".to_owned(),
            message,
            class: FailureClass::Credentials,
        }
    }

    /// Runs a read, retrying throttled and transient failures.
    ///
    /// # Errors
    /// The last failure, with its class.
    pub(crate) async fn read<O, E, F>(&self, action: &str, call: impl Fn() -> F) -> Result<O, CloudFailure>
    where
        E: ProvideErrorMetadata + std::error::Error + 'static,
        F: Future<Output = Result<O, SdkError<E, HttpResponse>>>,
    {
        self.call_retrying(&[FailureClass::Throttled, FailureClass::Transient], action, CallEffect::Read, call).await
    }

    /// Runs a mutating call outside a plan, retrying only while it is throttled: a throttled call has no effect.
    ///
    /// # Errors
    /// The last failure, with its class.
    pub(crate) async fn call_retrying_throttled<O, E, F>(
        &self,
        action: &str,
        effect: CallEffect,
        call: impl Fn() -> F,
    ) -> Result<O, CloudFailure>
    where
        E: ProvideErrorMetadata + std::error::Error + 'static,
        F: Future<Output = Result<O, SdkError<E, HttpResponse>>>,
    {
        self.call_retrying(&[FailureClass::Throttled], action, effect, call).await
    }

    /// Runs an idempotent mutating call, retrying it like a read.
    ///
    /// # Errors
    /// The last failure, with its class.
    pub(crate) async fn call_idempotent<O, E, F>(&self, action: &str, call: impl Fn() -> F) -> Result<O, CloudFailure>
    where
        E: ProvideErrorMetadata + std::error::Error + 'static,
        F: Future<Output = Result<O, SdkError<E, HttpResponse>>>,
    {
        self.call_retrying(&[FailureClass::Throttled, FailureClass::Transient], action, CallEffect::Idempotent, call)
            .await
    }

    /// Repeats `call` with exponential backoff while it fails with one of `retryable_classes`.
    async fn call_retrying<O, E, F>(
        &self,
        retryable_classes: &[FailureClass],
        action: &str,
        effect: CallEffect,
        call: impl Fn() -> F,
    ) -> Result<O, CloudFailure>
    where
        E: ProvideErrorMetadata + std::error::Error + 'static,
        F: Future<Output = Result<O, SdkError<E, HttpResponse>>>,
    {
        debug_assert!(
            effect != CallEffect::Create || matches!(retryable_classes, [FailureClass::Throttled]),
            "{action} is not idempotent, so it may be repeated only after throttling"
        );
        self.retry_on(Patience::Brief, retryable_classes, || self.call(action, effect, call())).await
    }
}
