//! Decides what a restore or an import does with each entry, so that it brings back what was lost and moves no lock.
//!
//! A real run and its dry run share these decisions. A key that clients use as a lock is written only if it is unchanged
//! since it was seen to be free.

use consul_proxy::saved;
use formats::backup::decode_key;
use formats::locks::{self, UnlockedEntry};
use kvclient::line::Line;
use kvclient::{Client, Form, Options};
use kvnode_api::terraform;
use kvnode_api::types::times;
use kvnode_runtime::clock;

use super::RecordLookup;
use crate::error::CommandError;

/// The action for one entry.
pub(crate) enum EntryStep {
    Expired,
    /// The entry is nothing but a lock.
    Omit,
    /// The entry would be written, but this key is locked now.
    Locked(String),
    /// Create the key, or with `overwrite` also replace it.
    Put(Line),
    /// Write only if the key still has this ETag, or is still absent.
    PutIfUnchanged(Line, Option<String>),
}

pub(crate) struct EntryPlanner {
    client: Client,
    /// The keys that the entries may replace; `None` unless they overwrite. Entries must then come in key order.
    existing: Option<RecordLookup>,
}

impl EntryPlanner {
    /// Every entry's key must have this prefix.
    pub(crate) fn new(client: &Client, prefix: &[u8], overwrite: bool) -> Self {
        let existing = overwrite.then(|| RecordLookup::new(client.clone(), prefix, Form::Details));
        Self { client: client.clone(), existing }
    }

    pub(crate) async fn plan(&mut self, line: Line) -> Result<EntryStep, CommandError> {
        if has_expired(&line) {
            return Ok(EntryStep::Expired);
        }
        let Some(UnlockedEntry { line, is_terraform_state }) = locks::without_lock(line) else {
            return Ok(EntryStep::Omit);
        };
        let Some(existing) = &mut self.existing else {
            return if is_terraform_state { self.plan_state(line).await } else { Ok(EntryStep::Put(line)) };
        };

        let current = existing.get(&decode_key(&line.key)).await?;
        let (etag, content_type) = current.map(|item| (item.etag.clone(), item.content_type.clone())).unzip();
        let content_type = content_type.flatten();
        if let Some(claim) = saved::claim_of(content_type.as_deref())
            && self.may_be_live(claim.session_key).await?
        {
            return Ok(EntryStep::Locked(line.key));
        }
        if [&content_type, &line.content_type].iter().any(|it| saved::was_locked(it.as_deref())) {
            return Ok(EntryStep::PutIfUnchanged(line, etag));
        }

        let may_replace_state = etag.is_some() && locks::is_state_key(&line.key);
        if is_terraform_state || may_replace_state { self.plan_state(line).await } else { Ok(EntryStep::Put(line)) }
    }

    /// Plans the write of a Terraform key. One that a `terraform plan` has left without a state counts as absent.
    async fn plan_state(&self, line: Line) -> Result<EntryStep, CommandError> {
        let Some(current) = self.client.get(&decode_key(&line.key), Options::default()).await? else {
            return Ok(EntryStep::PutIfUnchanged(line, None));
        };
        let Some((header, state)) = terraform::split_value(&current.value) else { return Ok(EntryStep::Put(line)) };

        let is_kept = state.is_some() && self.existing.is_none();
        Ok(match header.lock {
            _ if is_kept => EntryStep::Put(line),
            Some(_) => EntryStep::Locked(line.key),
            None => EntryStep::PutIfUnchanged(line, Some(current.etag)),
        })
    }

    /// Whether a session of Consul lives, or cannot be checked with this token.
    async fn may_be_live(&self, session_key: &str) -> Result<bool, CommandError> {
        match self.client.get(session_key.as_bytes(), Options::default()).await {
            Ok(found) => Ok(found.is_some_and(|found| saved::is_session_live(&found.value) != Some(false))),
            Err(error) if error.problem().is_some_and(|problem| problem.status == 403) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }
}

pub(crate) fn has_expired(line: &Line) -> bool {
    line.expires_at.as_deref().and_then(times::parse_moment).is_some_and(|end| end <= clock::wall_micros())
}
