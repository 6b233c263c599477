//! Applies a put or a delete that has an `Idempotency-Key` and no condition.
//!
//! Replicas recognize a retry only if the write goes through consensus. It is therefore sent as an atomic update, like
//! an increment.

use protocol::key::Key;
use protocol::record::{Content, Value};

use super::outcome::{self, AppliedWrite, record_failure};
use super::state::Api;
use crate::api::problem::ApiError;
use crate::metrics::Operation;
use crate::node::operation::{
    OperationId, OperationOptions, PutValue, UpdateEffect, UpdateId, UpdateReceipt, UpdateWrite,
};
use crate::node::service::NodeService;

pub(super) struct KeyedWrite {
    pub(super) id: Option<OperationId>,
    pub(super) issued: Option<u32>,
    /// `None` deletes the key.
    pub(super) value: Option<PutValue>,
}

impl KeyedWrite {
    pub(super) async fn apply<S: NodeService>(
        self,
        api: &Api<S>,
        key: Key,
        options: OperationOptions,
    ) -> Result<AppliedWrite, ApiError> {
        let updated = api.node.update(key, self.to_update(), options).await;
        let UpdateReceipt { verdict, wrote: receipt } =
            updated.map_err(|failed| record_failure(api, self.operation(), &failed))?;

        let etag =
            outcome::update_etag_or_error(verdict, None).map_err(|refused| refused.with_epoch(receipt.epoch.0))?;
        Ok(AppliedWrite { receipt, etag, expires_at: verdict.expires_at })
    }

    fn operation(&self) -> Operation {
        if self.value.is_some() { Operation::Put } else { Operation::Delete }
    }

    fn to_update(&self) -> UpdateWrite {
        let content = match self.value.clone() {
            Some(PutValue { bytes, content_type, .. }) => {
                Content::Value(Value { bytes, content_type, expires_at: None })
            }
            None => Content::Tombstone,
        };
        UpdateWrite {
            // The sequence 0 means that the client does not number its updates.
            name: self.id.map(|id| UpdateId { slot: id.0, sequence: 0 }),
            issued: self.issued,
            condition: None,
            effect: UpdateEffect::Write(content),
            ttl: self.value.as_ref().and_then(|value| value.ttl),
        }
    }
}
