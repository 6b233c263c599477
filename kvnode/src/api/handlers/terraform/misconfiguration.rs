//! Recognises backend settings that were copied from other servers, and refuses them before Terraform creates anything.
//!
//! Terraform reports any 409 of a lock as "already locked", and of other errors only the status. So these get 400, and
//! the node logs the reason.

use crate::api::problem::{ApiError, INVALID_BODY, INVALID_KEY};

/// Other servers keep a state's lock at its address with one of these suffixes.
const LOCK_SUFFIXES: [&str; 3] = ["/lock", "/locks", ".lock"];
/// Terraform's lock info begins with its id. A state begins with its version.
const LOCK_INFO_START: &[u8] = br#"{"ID":"#;

/// Refuses to lock a key without a state if its name is that of a lock. The state's own write would not hold that lock.
pub(super) fn refuse_separate_lock_address(key: &[u8]) -> Result<(), ApiError> {
    let Some(suffix) = LOCK_SUFFIXES.iter().find(|suffix| key.ends_with(suffix.as_bytes())) else { return Ok(()) };
    let refused = ApiError::new(INVALID_KEY, format!("the name of a new state must not end in {suffix}"));
    Err(logged(refused.with_hint("set lock_address and unlock_address to the state's address")))
}

/// Refuses a write whose body begins like lock info.
pub(super) fn refuse_lock_as_state(beginning: &[u8]) -> Result<(), ApiError> {
    if beginning.starts_with(LOCK_INFO_START) { Err(lock_method_error()) } else { Ok(()) }
}

/// The error for lock info in a request that would write or delete the state.
pub(super) fn lock_method_error() -> ApiError {
    let refused = ApiError::new(INVALID_BODY, "a state is locked with LOCK and unlocked with UNLOCK");
    logged(refused.with_hint("remove lock_method and unlock_method from the backend's settings"))
}

fn logged(refused: ApiError) -> ApiError {
    tracing::warn!(reason = refused.detail(), "refused a request of a misconfigured Terraform backend");
    refused
}
