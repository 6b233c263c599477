//! Conditional writes: create, replace or delete a key only if it is unchanged since the caller last read it.
//!
//! A failed condition is a result, not an error: read the key again and decide whether to retry.

use bytes::Bytes;
use http::{StatusCode, header};

use super::call::{ApiCall, BufferedResponse};
use super::operations::{delete_call, put_call};
use super::{Client, Error, Options, PutOptions, Receipt};
use kvnode_api::headers::KV_OPERATION;

/// The precondition of a conditional write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Precondition {
    /// The key has no value.
    Absent,
    /// The key has any value.
    Present,
    /// The key has the value with this ETag, quotes included.
    Is(String),
}

/// The result of a conditional write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Changed {
    /// The write was applied.
    Done(Receipt),
    /// The condition did not hold, and nothing was changed.
    NotMet {
        /// The ETag of the current value, or `None` if the key is absent.
        etag: Option<String>,
    },
}

impl Client {
    /// Writes a key if the condition holds. `operation` is an idempotency key: any text that no other write uses. With
    /// it, a call of unknown outcome can be retried, and the write is applied at most once if all attempts arrive
    /// within 60 s. [`Client::compare_and_set`] retries by itself and has no such limit.
    pub async fn put_if(
        &self,
        key: &[u8],
        value: Bytes,
        put: &PutOptions,
        precondition: &Precondition,
        operation: Option<&str>,
    ) -> Result<Changed, Error> {
        self.write_if(put_call(key, value, put)?, precondition, operation).await
    }

    /// Deletes a key if the condition holds. See [`Client::put_if`] for `operation`.
    pub async fn delete_if(
        &self,
        key: &[u8],
        options: Options,
        precondition: &Precondition,
        operation: Option<&str>,
    ) -> Result<Changed, Error> {
        self.write_if(delete_call(key, options)?, precondition, operation).await
    }

    /// Sends a write with a precondition, and with the optional idempotency key `operation`.
    async fn write_if(
        &self,
        call: ApiCall,
        precondition: &Precondition,
        operation: Option<&str>,
    ) -> Result<Changed, Error> {
        parse_conditional_result(self.send(&with_condition(call, precondition, operation)).await?)
    }
}

/// Adds the headers of a precondition and, if there is one, of the idempotency key `operation`.
pub(super) fn with_condition(mut call: ApiCall, precondition: &Precondition, operation: Option<&str>) -> ApiCall {
    call.headers.push(match precondition {
        Precondition::Absent => (header::IF_NONE_MATCH, "*".to_owned()),
        Precondition::Present => (header::IF_MATCH, "*".to_owned()),
        Precondition::Is(etag) => (header::IF_MATCH, etag.clone()),
    });
    call.headers.extend(operation.map(|name| (KV_OPERATION, name.to_owned())));
    call
}

pub(super) fn parse_conditional_result(response: BufferedResponse) -> Result<Changed, Error> {
    match response.status {
        StatusCode::PRECONDITION_FAILED => {
            Ok(Changed::NotMet { etag: response.header(&header::ETAG).map(str::to_owned) })
        }
        status if status.is_success() => response.receipt().map(Changed::Done),
        _ => Err(response.into_error()),
    }
}
