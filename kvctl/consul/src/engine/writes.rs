//! Puts and deletes: read the key, decide, and write if the key is unchanged.
//!
//! Even a plain put is conditional, because it must keep the key's holder.

use std::time::Duration;

use kvnode_runtime::clock;

use super::sessions::SessionState;
use super::{Engine, Subject};
use crate::failure::Failure;
use crate::metadata::Claim;
use crate::rules::{Decision, Situation, Write, decide};
use crate::session::SessionId;
use crate::store::{Change, Store};

enum Attempt {
    Done(bool),
    Conflict,
    Delayed(Duration),
}

impl<S: Store> Engine<S> {
    /// Returns Consul's `true` or `false`.
    pub(crate) async fn write(&self, store: &S, key: &[u8], write: &Write) -> Result<bool, Failure> {
        self.check_is_not_session(key)?;

        let result = loop {
            match self.attempt(store, key, write).await? {
                Attempt::Done(result) => break result,
                Attempt::Conflict => {}
                Attempt::Delayed(rest) => clock::sleep(rest).await,
            }
        };

        // The session may have ended while the write was under way, and its lock delay may be running already.
        if let Some(id) = write.acquirer()
            && result
            && self.claim_of(store, id).await?.is_none()
        {
            return Err(Failure::InvalidSession(id.to_string()));
        }
        Ok(result)
    }

    async fn attempt(&self, store: &S, key: &[u8], write: &Write) -> Result<Attempt, Failure> {
        let _turn = self.write_queue(key).lock().await;
        let subject = Subject::Key(key.to_vec());
        self.settle(store, &subject).await?;

        let start = self.indexes.lock().begin_read();
        let entry = store.get(key).await?;
        let sessions = self.sessions_of(store, entry.as_slice()).await?;
        if let Some(SessionState::Unmarked(denied)) = sessions.values().next() {
            return Err(denied.clone());
        }
        let stored = entry.as_ref().map(|entry| self.state_of(entry, &sessions));

        let mut situation = Situation { stored: stored.as_ref(), index: None, new_claim: None };
        if write.cas().is_some() {
            let Some(snapshot) = self.number(&subject, entry.as_slice().to_vec(), &sessions, start) else {
                return Ok(Attempt::Conflict);
            };
            situation.index = Some(snapshot.index);
        }
        if let Some(id) = write.acquirer() {
            situation.new_claim = self.claim_of(store, id).await?;
        }

        let etag = entry.as_ref().map(|entry| entry.etag.as_str());
        let change = match decide(write, &situation)? {
            Decision::Store { value, metadata } => {
                Change::Put { value, content_type: metadata.encode(&self.sessions), ttl: None }
            }
            Decision::Remove => Change::Delete,
            Decision::Wait(rest) => return Ok(Attempt::Delayed(rest)),
            Decision::Respond(result) => {
                self.check_may_write(store, key).await?;
                // The key and its session were read at different times, and fit together only if the key is unchanged.
                let is_current = sessions.is_empty() || store.get(key).await? == entry;
                return Ok(if is_current { Attempt::Done(result) } else { Attempt::Conflict });
            }
        };
        let is_applied = self.write_if_unchanged(store, key, etag, change).await?;
        Ok(if is_applied { Attempt::Done(true) } else { Attempt::Conflict })
    }

    /// Returns the claim that a session would put on a key, or `None` if it has ended.
    async fn claim_of(&self, store: &S, session: SessionId) -> Result<Option<Claim>, Failure> {
        match self.session_state(store, session).await? {
            SessionState::Live { settings, .. } => {
                Ok(Some(Claim { session, behavior: settings.behavior, delay_millis: settings.lock_delay_millis }))
            }
            SessionState::Ended { .. } => Ok(None),
            SessionState::Unmarked(denied) => Err(denied),
        }
    }
}
