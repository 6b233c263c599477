//! Conditional writes: create, replace or delete a key only if it is as the caller last saw it.
//!
//! A condition that does not hold is an outcome, not an error: read the key and decide anew.

use bytes::Bytes;
use http::{StatusCode, header};

use super::operations::{delete_call, put_call};
use super::send::{Answer, Call};
use super::{Client, Error, Options, PutOptions, Receipt};
use kvnode_api::headers::KV_OPERATION;

/// What must hold for a write to take place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum When {
    /// The key has no value.
    Absent,
    /// The key has a value, whichever.
    Present,
    /// The key has the value with this ETag, quotes included.
    Is(String),
}

/// How a conditional write ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Changed {
    /// It took place.
    Done(Receipt),
    /// The condition did not hold, and nothing was changed.
    NotMet {
        /// ETag of the value that the key has; none if it has none.
        etag: Option<String>,
    },
}

impl Client {
    /// Writes a key if the condition holds. With a name (`operation`, any text that no other write has) a call whose
    /// outcome is unknown may be repeated: the write takes place once.
    pub async fn put_if(
        &self,
        key: &[u8],
        value: Bytes,
        put: &PutOptions,
        when: &When,
        operation: Option<&str>,
    ) -> Result<Changed, Error> {
        self.write_if(put_call(key, value, put)?, when, operation).await
    }

    /// Deletes a key if the condition holds; for the rest see [`Client::put_if`].
    pub async fn delete_if(
        &self,
        key: &[u8],
        options: Options,
        when: &When,
        operation: Option<&str>,
    ) -> Result<Changed, Error> {
        self.write_if(delete_call(key, options)?, when, operation).await
    }

    async fn write_if(&self, call: Call, when: &When, operation: Option<&str>) -> Result<Changed, Error> {
        changed(self.send(&with_condition(call, when, operation)).await?)
    }
}

pub(super) fn with_condition(mut call: Call, when: &When, operation: Option<&str>) -> Call {
    call.headers.push(match when {
        When::Absent => (header::IF_NONE_MATCH, "*".to_owned()),
        When::Present => (header::IF_MATCH, "*".to_owned()),
        When::Is(etag) => (header::IF_MATCH, etag.clone()),
    });
    call.headers.extend(operation.map(|name| (KV_OPERATION, name.to_owned())));
    call
}

pub(super) fn changed(answer: Answer) -> Result<Changed, Error> {
    match answer.status {
        StatusCode::PRECONDITION_FAILED => {
            Ok(Changed::NotMet { etag: answer.header(&header::ETAG).map(str::to_owned) })
        }
        status if status.is_success() => answer.receipt().map(Changed::Done),
        _ => Err(answer.into_error()),
    }
}
