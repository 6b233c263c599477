//! Stores the operators' lease. Requests run one at a time, and a grant is durable before it is reported.
//!
//! `protocol::lease` decides who gets it. The lease is advisory: it keeps cooperating operators apart, and client
//! requests never check it.

use protocol::lease::{Lease, LeaseClaim, LeaseDecision};
use serde::{Deserialize, Serialize};

use super::admin::LeaseError;
use crate::runtime::clock;
use crate::storage::{Storage, WriteError};

/// The document that stores the lease; absent if the lease is free.
const DOCUMENT: &str = "operator-lease";

/// The stored form. Later releases may add fields; none is ever given another meaning.
#[derive(Serialize, Deserialize)]
struct StoredLease {
    id: String,
    holder: String,
    until_micros: u64,
}

/// Access to the stored lease.
pub(super) struct LeaseStore {
    storage: Storage,
    /// Serializes requests, from reading the lease until the new one is durable.
    lock: tokio::sync::Mutex<()>,
}

impl LeaseStore {
    pub(super) fn new(storage: Storage) -> Self {
        Self { storage, lock: tokio::sync::Mutex::new(()) }
    }
}

/// Decides a lease request, and persists the result if it is granted.
pub(super) async fn handle_request(store: &LeaseStore, request: LeaseClaim) -> Result<LeaseDecision, LeaseError> {
    let _one_at_a_time = store.lock.lock().await;
    let decision = request.decide(load(store)?, clock::wall_micros());
    if decision.granted {
        let held_lease = if request.gives_back() { None } else { Some(&decision.lease) };
        persist(store, held_lease).await?;
        tracing::info!(
            id = decision.lease.id,
            holder = decision.lease.holder,
            given_back = request.gives_back(),
            "operators' lease"
        );
    }
    Ok(decision)
}

fn load(store: &LeaseStore) -> Result<Option<Lease>, LeaseError> {
    let unreadable = |reason: String| LeaseError::NotKept { reason };
    let bytes = store.storage.document(DOCUMENT).map_err(|error| unreadable(error.to_string()))?;
    Ok(bytes.and_then(|bytes| from_bytes(&bytes)))
}

/// Stores `lease` durably, or removes the stored lease if it is `None`.
async fn persist(store: &LeaseStore, lease: Option<&Lease>) -> Result<(), LeaseError> {
    let (done, stored) = tokio::sync::oneshot::channel();
    let done = move |result| drop(done.send(result));
    match lease {
        Some(lease) => store.storage.put_document(DOCUMENT, to_bytes(lease).into(), done),
        None => store.storage.remove_document(DOCUMENT, done),
    }
    match stored.await.unwrap_or(Err(WriteError::Closed)) {
        Ok(()) => Ok(()),
        Err(WriteError::Overloaded) => Err(LeaseError::Overloaded),
        Err(error) => Err(LeaseError::NotKept { reason: error.to_string() }),
    }
}

fn to_bytes(lease: &Lease) -> Vec<u8> {
    let stored = StoredLease { id: lease.id.clone(), holder: lease.holder.clone(), until_micros: lease.until_micros };
    serde_json::to_vec(&stored).expect("invariant: texts and a number serialize")
}

/// Parses the stored lease. An unreadable one, as from another release, is ignored so that it locks no operator out.
fn from_bytes(bytes: &[u8]) -> Option<Lease> {
    let stored: StoredLease = serde_json::from_slice(bytes).ok()?;
    Some(Lease { id: stored.id, holder: stored.holder, until_micros: stored.until_micros })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_pinned() {
        let lease = Lease { id: "roll-7".to_owned(), holder: "zoë at desk".to_owned(), until_micros: 1_700_000_000 };
        let bytes = to_bytes(&lease);
        let text = r#"{"id":"roll-7","holder":"zoë at desk","until_micros":1700000000}"#;
        assert_eq!(String::from_utf8_lossy(&bytes), text);
        assert_eq!(from_bytes(&bytes), Some(lease));
        assert_eq!(from_bytes(b"{}"), None);
    }
}
