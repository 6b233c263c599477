//! Updates that the key's replica computes: increments, and puts that keep the expiry time.
//!
//! They are retried like the writes of `update`, but their idempotency key is a session and a sequence number. A key
//! remembers one result for each session, so retries are recognised however busy it is. All replicas need release 0.3.0.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::Method;

use super::conditional::{changed, with_condition};
use super::operations::put_call;
use super::send::{Answer, Call};
use super::update::{attempt_for, idempotency_key};
use super::{Changed, Client, Error, Options, PutOptions, When, WriteError};
use crate::clock;
use kvnode_api::headers::{KV_OPERATION, KV_SEQUENCE};

/// Half of the time for which nodes recognise a retry.
const RETRY_FOR: Duration = Duration::from_secs(30);
/// More idle sessions than this are dropped.
const MAX_IDLE: usize = 256;

/// The ids and last sequence numbers of the sessions that have no update in flight.
pub(super) type Sessions = Arc<Mutex<Vec<(String, u64)>>>;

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
        let call = put_call(key, Bytes::new(), &PutOptions { options, ttl, content_type: None })?;
        let call = Call { method: Method::POST, ..with_parameters(call, &format!("op=increment&by={by}")) };
        let answer = self.send_in_session(call, options).await?;
        Ok(answer.text().parse().map_err(|_| answer.bad("the sum is not a number".to_owned()))?)
    }

    /// Writes a value and keeps the key's expiry time, if the condition holds or there is none. `put.ttl` applies only
    /// if this creates the key.
    pub async fn put_keeping_ttl(
        &self,
        key: &[u8],
        value: Bytes,
        put: &PutOptions,
        when: Option<&When>,
    ) -> Result<Changed, WriteError> {
        let call = with_parameters(put_call(key, value, put)?, "keep_ttl=true");
        let call = when.into_iter().fold(call, |call, when| with_condition(call, when, None));
        Ok(changed(self.send_in_session(call, put.options).await?)?)
    }

    async fn send_in_session(&self, mut call: Call, options: Options) -> Result<Answer, Error> {
        let idle = || self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        let (id, last) = idle().pop().unwrap_or_else(|| (idempotency_key(), 0));
        call.headers.extend([(KV_OPERATION, id.clone()), (KV_SEQUENCE, (last + 1).to_string())]);
        let deadline = clock::monotonic_now() + self.timeout.min(RETRY_FOR);
        let settled = self.settle(&call, attempt_for(options), deadline).await;
        let mut idle = idle();
        if idle.len() < MAX_IDLE {
            idle.push((id, last + 1));
        }
        settled
    }
}

fn with_parameters(call: Call, parameters: &str) -> Call {
    let separator = if call.path_and_query.contains('?') { '&' } else { '?' };
    Call { path_and_query: format!("{}{separator}{parameters}", call.path_and_query), ..call }
}
