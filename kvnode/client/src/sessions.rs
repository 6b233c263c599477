//! Sessions, which let a key store one result for many writes of a client.
//!
//! A session has at most one write in flight for each key. A write takes the lowest session that is idle for its key,
//! so a key sees only as many sessions as it has concurrent writes. One counter numbers the writes of all sessions.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

/// The sessions of a client and its clones.
pub(super) struct SessionPool {
    client_id: u128,
    state: Mutex<SessionState>,
}

#[derive(Default)]
struct SessionState {
    /// The key and session index of each write in flight.
    busy: BTreeSet<(Bytes, usize)>,
    last_number: u64,
}

/// Reserves a session for one write until it is dropped.
pub(super) struct SessionGuard {
    sessions: Arc<SessionPool>,
    slot: (Bytes, usize),
    pub(super) number: u64,
}

impl SessionPool {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { client_id: rand::random(), state: Mutex::default() })
    }

    pub(super) fn reserve(self: &Arc<Self>, key: &[u8]) -> SessionGuard {
        let mut state = self.state();
        let key = Bytes::copy_from_slice(key);
        let mut session_index = 0;
        while state.busy.contains(&(key.clone(), session_index)) {
            session_index += 1;
        }

        let slot = (key, session_index);
        state.busy.insert(slot.clone());
        state.last_number += 1;
        SessionGuard { sessions: Arc::clone(self), slot, number: state.last_number }
    }

    fn state(&self) -> MutexGuard<'_, SessionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SessionGuard {
    pub(super) fn id(&self) -> String {
        format!("{:032x}-{}", self.sessions.client_id, self.slot.1)
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.sessions.state().busy.remove(&self.slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_takes_the_lowest_idle_session_of_its_key() {
        let sessions = SessionPool::new();
        let [first, second, other_key] = [b"a", b"a", b"b"].map(|key| sessions.reserve(key));
        assert!(first.id() != second.id() && first.id() == other_key.id());
        drop(first);
        let next = sessions.reserve(b"a");
        assert_eq!((next.id(), next.number), (other_key.id(), 4));
        assert_ne!(SessionPool::new().reserve(b"a").id(), next.id());
    }
}
