//! Applies a put or a delete that has an `Idempotency-Key` and no condition.
//!
//! Replicas recognize a retry only if the write goes through consensus. It is therefore sent as an atomic update, like
//! an increment. A node of release 0.8.0 makes conditional writes instead if a replica's store has failed, and a retry
//! of such a write must continue them.

use protocol::key::Key;
use protocol::record::{Content, Value};

use super::idempotency_key;
use super::outcome::{self, AppliedWrite, ConditionalOutcome, record_failure};
use super::state::Api;
use crate::api::problem::ApiError;
use crate::metrics::Operation;
use crate::node::operation::{
    CasCondition, ConditionalWrite, OperationId, OperationOptions, PutValue, UpdateEffect, UpdateId, UpdateReceipt,
    UpdateStatus, UpdateWrite,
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
        let updated = api.node.update(key.clone(), self.to_update(), options).await;
        let UpdateReceipt { verdict, wrote: receipt } =
            updated.map_err(|failed| record_failure(api, self.operation(), &failed))?;

        // The update has no condition, so this is the replayed result of an earlier attempt's first conditional write.
        if verdict.ending == UpdateStatus::NotMet {
            return Box::pin(self.continue_conditional_writes(api, key, options)).await;
        }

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
            // The id is that of the first conditional write too, so a retry is recognized whichever way it was made.
            // The sequence 0 means that the client does not number its updates.
            name: self.id.map(|id| UpdateId { slot: id.0, sequence: 0 }),
            issued: self.issued,
            condition: None,
            effect: UpdateEffect::Write(content),
            ttl: self.value.as_ref().and_then(|value| value.ttl),
        }
    }

    /// Applies the write through conditional writes: it tries "if the key is present", then "if it is absent", and so
    /// on, until a condition holds or a step fails at the deadline.
    ///
    /// Each step's id is derived from the one before, and replicas replay the result of an id that they know. A retry
    /// through any node therefore repeats the same steps, and stops at the one that was applied.
    async fn continue_conditional_writes<S: NodeService>(
        self,
        api: &Api<S>,
        key: Key,
        options: OperationOptions,
    ) -> Result<AppliedWrite, ApiError> {
        let Self { id, issued, value } = self;
        let mut step = ConditionalWrite { condition: CasCondition::Present, id, issued, session: None, value };
        loop {
            let result = outcome::write_if(api, key.clone(), step.clone(), options).await?;
            if let ConditionalOutcome::Applied(applied) = result {
                return Ok(applied);
            }

            step.id = step.id.map(|id| idempotency_key::derive_id(id, b"next step"));
            step.condition =
                if step.condition == CasCondition::Present { CasCondition::Absent } else { CasCondition::Present };
        }
    }
}
