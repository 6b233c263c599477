//! Removes the keys of ended `delete` sessions, once their lock delay is over.
//!
//! The proxy has no token, so each key is removed with that of the client that acquired it. Keys that were acquired
//! elsewhere, or before a restart, are removed with the token of a client that reads them.

use std::time::{Duration, Instant};

use futures_util::StreamExt as _;

use super::Engine;
use super::sessions::SessionState;
use crate::failure::Failure;
use crate::limits::CALLS_PER_REQUEST;
use crate::metadata::Claim;
use crate::rules::{Holder, Write};
use crate::session::Behavior;
use crate::store::Store;

/// The interval at which the session of a key is read, unless a request notices its end first.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct KeyToSweep<S> {
    /// `None` if the token was refused. The entry then only keeps readers from trying again before the next check.
    store: Option<S>,
    claim: Claim,
    next_check: Instant,
    has_failed: bool,
}

impl<S: Store> Engine<S> {
    pub(super) fn sweep_after_write(&self, store: &S, key: &[u8], holder: Holder) {
        let mut keys = self.keys_to_sweep.lock();
        match self.key_to_sweep(store, holder) {
            Some(entry) => keys.put(key.to_vec(), entry),
            None => keys.pop(key),
        };
    }

    /// A reader's token may not be able to write, so it replaces no other for the same claim.
    pub(super) fn sweep_after_read(&self, store: &S, key: &[u8], holder: Holder) {
        let mut keys = self.keys_to_sweep.lock();
        if let Some(entry) = self.key_to_sweep(store, holder)
            && keys.peek(key).is_none_or(|known| known.claim != entry.claim)
        {
            keys.put(key.to_vec(), entry);
        }
    }

    fn key_to_sweep(&self, store: &S, holder: Holder) -> Option<KeyToSweep<S>> {
        let claim = holder.claim().filter(|claim| claim.behavior == Behavior::Delete)?;
        let next_check = (self.now)() + CHECK_INTERVAL;
        Some(KeyToSweep { store: Some(store.clone()), claim, next_check, has_failed: false })
    }

    /// Checks the keys that are due.
    pub(crate) async fn sweep(&self) {
        let now = (self.now)();
        let is_due = |entry: &KeyToSweep<S>| {
            let noticed = self.ended.lock().peek(&entry.claim.session).copied();
            let is_free =
                noticed.is_some_and(|noticed| self.holder(entry.claim, &SessionState::Ended { noticed }).is_free());
            entry.next_check <= now || is_free && !entry.has_failed
        };
        let due: Vec<_> = {
            let keys = self.keys_to_sweep.lock();
            keys.iter().filter(|(_, entry)| is_due(entry)).map(|(key, entry)| (key.clone(), entry.clone())).collect()
        };

        let check = |(key, entry): (Vec<u8>, KeyToSweep<S>)| async move {
            let result = self.remove_if_ended(&key, &entry).await;
            self.reschedule(&key, entry.claim, &result);
        };
        futures_util::stream::iter(due).for_each_concurrent(CALLS_PER_REQUEST, check).await;
    }

    /// Returns whether nothing is left to do for this claim.
    async fn remove_if_ended(&self, key: &[u8], entry: &KeyToSweep<S>) -> Result<bool, Failure> {
        let Some(store) = &entry.store else { return Ok(true) };
        let sessions = self.states_of(store, vec![entry.claim]).await?;
        match &sessions[&entry.claim.session] {
            SessionState::Unmarked(denied) => Err(denied.clone()),
            session if self.holder(entry.claim, session).is_free() => self.write(store, key, &Write::Sweep).await,
            _ => Ok(false),
        }
    }

    fn reschedule(&self, key: &[u8], claim: Claim, result: &Result<bool, Failure>) {
        let mut keys = self.keys_to_sweep.lock();
        let Some(entry) = keys.peek_mut(key).filter(|entry| entry.claim == claim) else { return };

        entry.next_check = (self.now)() + CHECK_INTERVAL;
        entry.has_failed = result.is_err();
        match result {
            Ok(true) => drop(keys.pop(key)),
            Err(Failure::Denied(..)) => entry.store = None,
            Ok(false) | Err(_) => {}
        }
    }
}
