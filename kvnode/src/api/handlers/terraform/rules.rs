//! The locking rules of the Terraform backend, as a pure function of the stored state and a request.
//!
//! Terraform repeats a request after a broken connection or a 5xx, and sends no idempotency key. Every rule therefore
//! recognises a request that has already taken effect, and reports it as a success.

use kvnode_api::terraform::{Header, Lock, WriteInfo};
use sha2::{Digest as _, Sha256};

use super::stored::StoredState;
use super::upload::UploadedState;
use crate::api::problem::{ApiError, LOCK_NOT_HELD, STALE_STATE};

/// How many released locks are remembered, so that a repeated unlock succeeds after others have taken the lock.
const MAX_RELEASED_LOCK_IDS: usize = 4;
/// How many ended runs are remembered, so that a late lock request cannot lock the state again.
const MAX_ENDED_RUNS: usize = 64;
/// Characters of the writer's name that are kept, so that the header fits its reserved space.
const MAX_WHO_CHARS: usize = 128;

/// A request that changes a state or its lock.
#[derive(Debug)]
pub(super) enum TerraformChange {
    Lock(Lock),
    /// Releases the lock with this id.
    Unlock(String),
    /// Releases whichever lock is held: Terraform's `force-unlock` does not send the id that the user typed.
    ForceUnlock,
    Write {
        id: Option<String>,
        state: UploadedState,
    },
    Delete {
        id: Option<String>,
    },
}

/// The effect that a request should have on the stored value.
#[derive(Debug)]
pub(super) enum TerraformDecision {
    /// The stored value is already as requested.
    Done,
    Store(StoredState),
    /// Delete the key.
    Remove,
    /// Another client holds the lock.
    Held(Lock),
}

/// Decides what a request does to the stored state, depending on who holds the lock.
pub(super) fn decide(mut stored: StoredState, change: &TerraformChange) -> Result<TerraformDecision, ApiError> {
    // The lock is taken out of the header here, so an arm that stores the state and keeps the lock puts it back.
    match (change, stored.header.lock.take()) {
        // An attempt that was stuck in a paused node can arrive after its run has ended. Its lock would stay forever.
        (TerraformChange::Lock(lock), None) if has_ended(&stored.header, lock) => {
            let refused = ApiError::new(LOCK_NOT_HELD, "the lock with this ID has already been released");
            return Err(refused.with_hint("give each run a new ID, or a new time in Created"));
        }
        (TerraformChange::Lock(lock), None) => {
            stored.header.lock = Some(lock.clone());
            stored.header.runs.has_saved_version = false;
        }
        (TerraformChange::Lock(lock), Some(held)) if lock.id == held.id => return Ok(TerraformDecision::Done),
        (TerraformChange::Unlock(_) | TerraformChange::ForceUnlock, None) => return Ok(TerraformDecision::Done),
        (TerraformChange::ForceUnlock, Some(held)) => record_ended_run(&mut stored.header, &held),
        (TerraformChange::Unlock(id), Some(held)) if *id == held.id => {
            record_ended_run(&mut stored.header, &held);
            // The most recent ids are kept, so that the next arm recognises a repeated unlock.
            stored.header.released.insert(0, held.id);
            stored.header.released.truncate(MAX_RELEASED_LOCK_IDS);
        }
        // This repeats an unlock that succeeded, and another run has taken the lock since.
        (TerraformChange::Unlock(id), Some(_)) if stored.header.released.contains(id) => {
            return Ok(TerraformDecision::Done);
        }
        (TerraformChange::Lock(_) | TerraformChange::Unlock(_), Some(held)) => {
            return Ok(TerraformDecision::Held(held));
        }
        (TerraformChange::Write { id: Some(id), state }, Some(held)) if *id == held.id => {
            check_serial_order(state, &held)?;

            let who = held.info["Who"].as_str().map(|who| who.chars().take(MAX_WHO_CHARS).collect());
            stored.header.written = Some(WriteInfo { who, ..state.written });
            stored.header.lock = Some(Lock { serial: state.serial.or(held.serial), ..held });
            stored.compressed = Some(state.compressed.clone());
        }
        // Terraform's own DELETE has no lock id.
        (TerraformChange::Delete { id: None }, None) => return Ok(TerraformDecision::Remove),
        (TerraformChange::Delete { id: Some(id) }, Some(held)) if *id == held.id => {
            stored.header.lock = Some(held);
            stored.header.written = None;
            stored.compressed = None;
        }
        (TerraformChange::Write { id, .. } | TerraformChange::Delete { id }, held) => {
            return Err(lock_not_held_error(id.is_some(), held));
        }
    }

    Ok(TerraformDecision::Store(stored))
}

/// Whether the stored state must be saved before `next` replaces it. A long apply writes its progress every 20 s, so
/// only one version is saved for the writes of a run.
pub(super) fn needs_version(stored: &StoredState, next: Option<&StoredState>) -> bool {
    match (&stored.compressed, next.and_then(|next| next.compressed.as_ref())) {
        (None, _) => false,
        (Some(_), None) => true,
        (Some(old), Some(new)) => old != new && !stored.header.runs.has_saved_version,
    }
}

/// Refuses a state that is older than the last one written under this lock. An attempt that was stuck in a paused node
/// can arrive after its retry and after the next write.
fn check_serial_order(state: &UploadedState, held: &Lock) -> Result<(), ApiError> {
    if let Some(sent) = state.serial
        && let Some(last) = held.serial
        && sent < last
    {
        let detail = format!("the state has serial {sent}, but {last} was already written under this lock");
        return Err(ApiError::new(STALE_STATE, detail).with_hint("to go back, unlock and lock the state again"));
    }
    Ok(())
}

/// Identifies a run whose lock has a UUID and a time of creation, as Terraform's have. Other locks have no fingerprint,
/// because a script may send the same one for every run.
fn fingerprint(lock: &Lock) -> Option<u64> {
    let digits = lock.id.replace('-', "");
    let is_uuid = digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    if !is_uuid {
        return None;
    }
    let created = lock.info["Created"].as_str()?;
    let digest = Sha256::new().chain_update(digits).chain_update(created).finalize();
    digest.first_chunk().copied().map(u64::from_be_bytes)
}

fn record_ended_run(header: &mut Header, lock: &Lock) {
    if let Some(fingerprint) = fingerprint(lock) {
        header.runs.ended.insert(0, fingerprint);
        header.runs.ended.truncate(MAX_ENDED_RUNS);
    }
}

fn has_ended(header: &Header, lock: &Lock) -> bool {
    fingerprint(lock).is_some_and(|fingerprint| header.runs.ended.contains(&fingerprint))
}

fn lock_not_held_error(request_has_lock_id: bool, held: Option<Lock>) -> ApiError {
    let (detail, hint) = match (held, request_has_lock_id) {
        (Some(held), _) => (format!("the state is locked by {}", held.id), "wait for that run to finish"),
        (None, true) => ("the lock was released or force-unlocked".to_owned(), "lock the state again"),
        (None, false) => (
            "the request has no lock id, and only the holder of the lock may write the state".to_owned(),
            "set lock_address and unlock_address to the state's address, and do not use -lock=false",
        ),
    };
    ApiError::new(LOCK_NOT_HELD, detail).with_hint(hint)
}

#[cfg(test)]
mod tests {
    use kvnode_api::terraform::{HEADER_BYTES, RunHistory};

    use super::super::MAX_ID_BYTES;
    use super::super::stored::MAX_INFO_BYTES;
    use super::*;

    #[test]
    fn the_largest_header_fits_its_reserved_space() {
        let id = "\"".repeat(MAX_ID_BYTES);
        let who = Some("\u{1}".repeat(MAX_WHO_CHARS));
        let header = Header {
            lock: Some(Lock { id: id.clone(), info: "x".repeat(MAX_INFO_BYTES).into(), serial: Some(u64::MAX) }),
            released: vec![id; MAX_RELEASED_LOCK_IDS],
            written: Some(WriteInfo { at_micros: u64::MAX, who, limit_bytes: usize::MAX }),
            runs: RunHistory {
                newest_version: Some(u64::MAX),
                has_saved_version: false,
                ended: vec![u64::MAX; MAX_ENDED_RUNS],
            },
        };
        let bytes = StoredState { header, compressed: None }.to_value().len();
        assert!(bytes <= HEADER_BYTES, "{bytes}");
    }
}
