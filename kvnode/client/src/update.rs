//! Conditional writes that are retried safely, and read-modify-write on top of them.
//!
//! Each write gets a random idempotency key and is repeated, on any node, until its outcome is known or the client's
//! timeout has passed. An attempt gets only part of that time, so that one paused node cannot use all of it.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::StatusCode;

use super::call::{ApiCall, BufferedResponse};
use super::conditional::{parse_conditional_result, with_condition};
use super::issue_time::{IssueTime, is_stale};
use super::operations::{delete_call, put_call};
use super::retry::Backoff;
use super::sessions::SessionGuard;
use super::{Changed, Client, Error, Options, Precondition, PutOptions};
use crate::clock;
use kvnode_api::headers::KV_SESSION;
use kvnode_api::types::Outcome;

/// The default timeout of one attempt: a node's default timeout, plus a second for the network.
pub(super) const DEFAULT_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest pause after a conflict.
const MAX_CONFLICT_BACKOFF: Duration = Duration::from_millis(100);

/// The error of a write that is retried automatically.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The write had no effect and never will.
    #[error("the write was not applied")]
    NotApplied(#[source] Error),
    /// The write may have been applied, or may still be. Repeating it can apply it twice.
    #[error("the outcome of the write is unknown")]
    Unknown(#[source] Error),
    /// Other clients kept changing the key until the timeout. Nothing was written.
    #[error("other clients kept changing the key until the timeout; try again")]
    Contended,
}

impl From<Error> for WriteError {
    fn from(error: Error) -> Self {
        if error.outcome() == Outcome::Unknown { Self::Unknown(error) } else { Self::NotApplied(error) }
    }
}

/// Whether the same request may succeed later or on another node.
pub(super) fn is_temporary(error: &Error) -> bool {
    match error {
        Error::Refused { problem, .. } => matches!(problem.status, 429 | 503 | 504) || is_stale(problem),
        Error::Unreachable { .. } | Error::NoAnswer { .. } => true,
        Error::BadAnswer { .. } | Error::KeyNotSendable => false,
    }
}

/// Returns the timeout of one attempt, which must exceed the server-side timeout.
pub(super) fn attempt_timeout_for(options: Options) -> Duration {
    options.timeout.map_or(DEFAULT_ATTEMPT_TIMEOUT, |timeout| timeout.saturating_add(Duration::from_secs(1)))
}

/// A write with an idempotency key that this client chose, and the state that its attempts share.
pub(super) struct NamedWrite {
    call: ApiCall,
    issued: IssueTime,
    /// Whether the write takes a new issue time when its own is stale. An applied write may then be reported as
    /// refused.
    pub(super) may_reissue: bool,
    _session: SessionGuard,
}

impl NamedWrite {
    pub(super) fn new(call: ApiCall, session: SessionGuard) -> Self {
        Self { call, issued: IssueTime::default(), may_reissue: false, _session: session }
    }

    /// Puts the renewal or release of a lock before the application's calls, here and on the node.
    pub(super) fn for_lease(mut self) -> Self {
        self.call.ask_for_lease_priority();
        self
    }

    pub(super) fn may_have_arrived(&self) -> bool {
        self.issued.is_fixed()
    }
}

impl Client {
    /// Writes a value, or deletes the key if `value` is none, provided that the condition holds. It takes effect at
    /// most once, however often it has to be sent.
    pub async fn compare_and_set(
        &self,
        key: &[u8],
        precondition: &Precondition,
        value: Option<Bytes>,
        put: &PutOptions,
    ) -> Result<Changed, WriteError> {
        let write = self.named_write(key, precondition, value, put)?;
        let deadline = clock::monotonic_now() + self.timeout;
        let response = self.retry_until_decided(&write, attempt_timeout_for(put.options), deadline).await?;
        Ok(parse_conditional_result(response)?)
    }

    /// Replaces the value of a key by `change(value)` atomically, and returns the new value. None stands for a missing
    /// key on both sides. `change` runs again after each conflict. The value keeps its content type and its expiry
    /// time.
    pub async fn update(
        &self,
        key: &[u8],
        mut change: impl FnMut(Option<&[u8]>) -> Option<Vec<u8>>,
    ) -> Result<Option<Bytes>, WriteError> {
        let deadline = clock::monotonic_now() + self.timeout;
        let mut pause = Duration::from_millis(2);
        while clock::monotonic_now() < deadline {
            let found = self.get(key, Options::default()).await.map_err(WriteError::NotApplied)?;
            let value = change(found.as_ref().map(|found| &found.value[..])).map(Bytes::from);

            let has_ttl = found.as_ref().is_some_and(|found| found.expires_at.is_some());
            let (precondition, content_type) = match found {
                Some(found) => (Precondition::Is(found.etag), found.content_type),
                None if value.is_none() => return Ok(None),
                None => (Precondition::Absent, None),
            };

            let put = PutOptions { content_type, ..PutOptions::default() };
            let changed = match value.clone() {
                Some(value) if has_ttl => self.put_keeping_ttl(key, value, &put, Some(&precondition)).await?,
                value => self.compare_and_set(key, &precondition, value, &put).await?,
            };

            if let Changed::Done(_) = changed {
                return Ok(value);
            }
            // Another client changed the key first. A random pause makes a second conflict less likely.
            clock::sleep(pause.mul_f64(rand::random())).await;
            pause = (pause * 2).min(MAX_CONFLICT_BACKOFF);
        }

        Err(WriteError::Contended)
    }

    /// Builds a conditional put, or a delete if there is no value, with a new idempotency key.
    pub(super) fn named_write(
        &self,
        key: &[u8],
        precondition: &Precondition,
        value: Option<Bytes>,
        put: &PutOptions,
    ) -> Result<NamedWrite, Error> {
        let call = match value {
            Some(value) => put_call(key, value, put)?,
            None => delete_call(key, put.options)?,
        };
        let idempotency_key = format!("{:032x}", rand::random::<u128>());
        let mut call = with_condition(call, precondition, Some(&idempotency_key));

        // The session lets the key store one result for many writes of this client.
        let session = self.sessions.reserve(key);
        call.headers.push((KV_SESSION, format!("{}:{}", session.id(), session.number)));
        Ok(NamedWrite::new(call, session))
    }

    /// Adjusts the `requested` timeout of a write's next attempt for hedging and for the deadline.
    fn next_attempt_timeout(&self, requested: Duration, deadline: Instant) -> Duration {
        let has_several_nodes = self.endpoints.len() > 1 || self.table().has_several_addresses();
        // Hedging a write needs an issue time, which comes from the cluster's time.
        let is_hedged = has_several_nodes && self.cluster_time().seconds_at(deadline).is_some();

        // A hedged attempt tries other nodes by itself, so ending it early would only add load to a slow cluster.
        let timeout = if is_hedged { requested.max(DEFAULT_ATTEMPT_TIMEOUT) } else { requested };
        timeout.min(deadline.saturating_duration_since(clock::monotonic_now()))
    }

    /// Repeats a write until it succeeds or its condition fails.
    pub(super) async fn retry_until_decided(
        &self,
        write: &NamedWrite,
        attempt_timeout: Duration,
        deadline: Instant,
    ) -> Result<BufferedResponse, Error> {
        let mut backoff = Backoff::until(deadline);
        // An error of unknown outcome is reported in place of later ones, because that attempt may have been applied.
        let mut first_unknown: Option<Error> = None;
        loop {
            let timeout = self.next_attempt_timeout(attempt_timeout, deadline);

            let client = Self { timeout, issue_time: Some(write.issued.clone()), ..self.clone() };
            let mut error = match client.send(&write.call).await {
                Ok(response) if response.status.is_success() || response.status == StatusCode::PRECONDITION_FAILED => {
                    return Ok(response);
                }
                Ok(response) => response.into_error(),
                Err(error) => error,
            };

            // Nodes refuse a write as stale if its issue time is too old. With a new time it could be applied twice, so
            // it is retried only if the caller accepts that, or if no earlier attempt can have arrived.
            if let Error::Refused { problem, .. } = &mut error
                && is_stale(problem)
            {
                if write.may_reissue {
                    write.issued.reset();
                } else if write.may_have_arrived() {
                    return Err(first_unknown.unwrap_or(error));
                } else {
                    // The node cannot know it, but no earlier attempt arrived, so the write was certainly not applied.
                    problem.outcome = Outcome::NotApplied;
                }
            }

            let is_retryable = is_temporary(&error) && !error.is_untrusted();
            if !is_retryable || !backoff.wait().await {
                return Err(first_unknown.unwrap_or(error));
            }
            if first_unknown.is_none() && error.outcome() == Outcome::Unknown {
                first_unknown = Some(error);
            }
        }
    }
}
