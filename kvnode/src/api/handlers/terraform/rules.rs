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
/// After this long without a write, a write without a lock belongs to a new run.
const MAX_RUN_PAUSE_MICROS: u64 = 60_000_000;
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
            stored.header.runs.unlocked_serial = None;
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
        // Terraform locks only with `lock_address`. By now it has created resources, which a refusal would lose.
        (TerraformChange::Write { id: None, state }, None) => {
            if stored.compressed.as_ref() == Some(&state.compressed) {
                return Ok(TerraformDecision::Done);
            }
            stored.header.written = Some(state.written.clone());
            stored.header.runs.unlocked_serial = state.serial;
            stored.compressed = Some(state.compressed.clone());
        }
        // Terraform's own DELETE has no lock id.
        (TerraformChange::Delete { id: None }, None) => return Ok(TerraformDecision::Remove),
        (TerraformChange::Delete { id: Some(id) }, Some(held)) if *id == held.id => {
            stored.header.lock = Some(held);
            stored.header.written = None;
            stored.compressed = None;
        }
        (TerraformChange::Write { .. } | TerraformChange::Delete { .. }, held) => {
            return Err(lock_not_held_error(held));
        }
    }

    Ok(TerraformDecision::Store(stored))
}

/// Whether the stored state must be saved before `next` replaces it. A long apply writes its progress every 20 s, so
/// only one version is saved for the writes of a run.
pub(super) fn needs_version(stored: &StoredState, next: Option<&StoredState>) -> bool {
    let Some(next) = next.filter(|next| next.compressed.is_some()) else { return stored.compressed.is_some() };
    if stored.compressed.is_none() || stored.compressed == next.compressed {
        return false;
    }
    if next.header.lock.is_some() {
        !stored.header.runs.has_saved_version
    } else {
        !continues_unlocked_run(&stored.header, &next.header)
    }
}

/// Without a lock, a run is recognised by its rising serials. Two runs that began with one state write the same ones.
fn continues_unlocked_run(earlier: &Header, later: &Header) -> bool {
    let serials = earlier.runs.unlocked_serial.zip(later.runs.unlocked_serial);
    let writes = earlier.written.as_ref().zip(later.written.as_ref());
    serials.is_some_and(|(earlier, later)| earlier < later)
        && writes.is_some_and(|(earlier, later)| earlier.at_micros.abs_diff(later.at_micros) <= MAX_RUN_PAUSE_MICROS)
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

fn lock_not_held_error(held: Option<Lock>) -> ApiError {
    let (detail, hint) = match held {
        Some(held) => (format!("the state is locked by {}", held.id), "wait for that run to finish"),
        None => ("the lock was released or force-unlocked".to_owned(), "lock the state again"),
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
    fn unlocked_write_saves_a_version_unless_it_continues_a_run() {
        let written = |serial: Option<u64>, seconds: u64| StoredState {
            header: Header {
                written: Some(WriteInfo { at_micros: seconds * 1_000_000, who: None, limit_bytes: 0 }),
                runs: RunHistory { unlocked_serial: serial, has_saved_version: true, ..RunHistory::default() },
                ..Header::default()
            },
            compressed: Some(seconds.to_string().into()),
        };
        for earlier in [None, Some(5)] {
            for later in [None, Some(4), Some(5), Some(6)] {
                for seconds in [1, 60, 61] {
                    let continues = earlier.is_some() && later == Some(6) && seconds <= 60;
                    let is_saved = needs_version(&written(earlier, 0), Some(&written(later, seconds)));
                    assert_eq!(is_saved, !continues, "{earlier:?} {later:?} {seconds}");
                }
            }
        }
    }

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
                unlocked_serial: Some(u64::MAX),
            },
        };
        let bytes = StoredState { header, compressed: None }.to_value().len();
        assert!(bytes <= HEADER_BYTES, "{bytes}");
    }
}
