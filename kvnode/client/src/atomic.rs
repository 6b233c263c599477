//! Updates that the key's replica computes: increments, renewals, and puts that keep the expiry time.
//!
//! They are retried like the writes of `update`, but their idempotency key is a session and a sequence number. A key
//! remembers one result for each session, so retries are recognised however busy it is.

use std::time::Duration;

use bytes::Bytes;
use http::Method;

use super::call::{ApiCall, BufferedResponse};
use super::conditional::{parse_conditional_result, with_condition};
use super::operations::put_call;
use super::update::{NamedWrite, attempt_timeout_for};
use super::{Changed, Client, Error, Options, Precondition, PutOptions, Renewed, WriteError};
use crate::clock;
use kvnode_api::headers::{KV_OPERATION, KV_SEQUENCE};

/// Half of the time for which nodes recognise a retry without an issue time.
const MAX_RETRY_TIME: Duration = Duration::from_secs(30);

impl Client {
    /// Adds to the decimal number under a key, and returns the sum. A missing key counts as 0, and only then does it
    /// get the `ttl`.
    pub async fn increment(
        &self,
        key: &[u8],
        by: i64,
        ttl: Option<Duration>,
        options: Options,
    ) -> Result<i64, WriteError> {
        let response = self.send_increment(key, by, ttl, options).await?;
        Ok(response.text().parse().map_err(|_| response.bad_response_error("the sum is not a number".to_owned()))?)
    }

    pub(super) async fn send_increment(
        &self,
        key: &[u8],
        by: i64,
        ttl: Option<Duration>,
        options: Options,
    ) -> Result<BufferedResponse, Error> {
        let call = put_call(key, Bytes::new(), &PutOptions { options, ttl, content_type: None })?;
        let call = ApiCall { method: Method::POST, ..with_parameters(call, &format!("op=increment&by={by}")) };
        self.send_in_session(key, call, options).await
    }

    /// Writes a value and keeps the key's expiry time, if the condition holds or there is none. `put.ttl` applies only
    /// if this creates the key.
    pub async fn put_keeping_ttl(
        &self,
        key: &[u8],
        value: Bytes,
        put: &PutOptions,
        precondition: Option<&Precondition>,
    ) -> Result<Changed, WriteError> {
        let mut call = with_parameters(put_call(key, value, put)?, "keep_ttl=true");
        if let Some(precondition) = precondition {
            call = with_condition(call, precondition, None);
        }
        Ok(parse_conditional_result(self.send_in_session(key, call, put.options).await?)?)
    }

    /// Like [`Client::renew`], but retries after a lost response, and takes effect at most once.
    pub async fn renew_with_retries(
        &self,
        key: &[u8],
        ttl: Duration,
        if_match: Option<&str>,
        options: Options,
    ) -> Result<Renewed, WriteError> {
        let call = put_call(key, Bytes::new(), &PutOptions { options, ttl: Some(ttl), content_type: None })?;
        let mut call = ApiCall { method: Method::POST, ..with_parameters(call, "op=renew") };
        if let Some(etag) = if_match {
            call = with_condition(call, &Precondition::Is(etag.to_owned()), None);
        }

        match self.send_in_session(key, call, options).await.and_then(parse_conditional_result) {
            Ok(Changed::Done(receipt)) => Ok(Renewed::Done { etag: receipt.etag }),
            // A failed condition reports the current ETag, which only an absent key lacks.
            Ok(Changed::NotMet { etag: None }) => Ok(Renewed::Absent),
            Ok(Changed::NotMet { etag }) => Ok(Renewed::NotMet { etag }),
            Err(error) if error.problem().is_some_and(|problem| problem.status == 404) => Ok(Renewed::Absent),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a write with a session's id and sequence number as its idempotency key, and retries until its outcome is
    /// known or the time is up.
    async fn send_in_session(
        &self,
        key: &[u8],
        mut call: ApiCall,
        options: Options,
    ) -> Result<BufferedResponse, Error> {
        let session = self.sessions.reserve(key);
        call.headers.extend([(KV_OPERATION, session.id()), (KV_SEQUENCE, session.number.to_string())]);
        let deadline = clock::monotonic_now() + self.timeout.min(MAX_RETRY_TIME);
        self.retry_until_decided(&NamedWrite::new(call, session), attempt_timeout_for(options), deadline).await
    }
}

fn with_parameters(call: ApiCall, parameters: &str) -> ApiCall {
    let separator = if call.path_and_query.contains('?') { '&' } else { '?' };
    ApiCall { path_and_query: format!("{}{separator}{parameters}", call.path_and_query), ..call }
}
