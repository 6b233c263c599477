//! Applies a put or a delete that has an `Idempotency-Key` and no condition.
//!
//! Only votes recognize a retry, so such a write is an update, and shares a proposal with the others on its key.

use protocol::key::Key;
use protocol::record::{Content, Value};

use super::idempotency_key;
use super::outcome::{self, AppliedWrite, ConditionalOutcome, record_failure};
use super::state::Api;
use crate::api::problem::ApiError;
use crate::metrics::Operation;
use crate::node::operation::{
    CasCondition, ConditionalWrite, FailureKind, OperationId, OperationOptions, PutValue, UpdateEffect, UpdateId,
    UpdateReceipt, UpdateStatus, UpdateWrite,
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
        match api.node.update(key.clone(), self.to_update(), options).await {
            Ok(UpdateReceipt { verdict, wrote }) if verdict.ending != UpdateStatus::NotMet => {
                let etag = outcome::update_etag_or_error(verdict, None)
                    .map_err(|refused| refused.with_epoch(wrote.epoch.0))?;
                Ok(AppliedWrite { receipt: wrote, etag, expires_at: verdict.expires_at })
            }
            Err(failed) if failed.failure.kind != FailureKind::OldReplica => {
                Err(record_failure(api, self.operation(), &failed))
            }
            // An older release proposes for the key, or has refused the first step of an earlier attempt.
            _ => Box::pin(self.apply_as_release_0_5(api, key, options)).await,
        }
    }

    fn operation(&self) -> Operation {
        if self.value.is_some() { Operation::Put } else { Operation::Delete }
    }

    fn to_update(&self) -> UpdateWrite {
        let content = self.value.clone().map_or(Content::Tombstone, |PutValue { bytes, content_type, .. }| {
            Content::Value(Value { bytes, content_type, expires_at: None })
        });
        UpdateWrite {
            // The first step of release 0.5.0 has this name too, so each finds the other's result.
            name: self.id.map(|id| UpdateId { slot: id.0, sequence: 0 }),
            issued: self.issued,
            condition: None,
            effect: UpdateEffect::Write(content),
            ttl: self.value.as_ref().and_then(|value| value.ttl),
        }
    }

    /// Alternates between the conditions "present" and "absent", until one holds or a step fails at the deadline.
    ///
    /// Each step has an id of its own, and its refusal is as final as its success. The attempts through nodes of both
    /// releases therefore take the same steps, and end at the one that was applied.
    async fn apply_as_release_0_5<S: NodeService>(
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
