//! Creates, renews and ends sessions, each of which is one key with a TTL.
//!
//! Expiry is not final, because a node with a slower clock can still renew the key. So a request that finds it expired
//! creates a marker in its place. That conditional write and the renewal cannot both succeed.

use std::time::{Duration, Instant};

use kvclient::Precondition;

use super::{Engine, Safeguard, Subject};
use crate::failure::Failure;
use crate::metadata::Claim;
use crate::rules::Holder;
use crate::session::{SessionId, SessionRecord, SessionSettings};
use crate::store::{Change, Store};

/// Far longer than any clock is wrong or any renewal is under way.
const MARKER_TTL: Duration = Duration::from_secs(3600);

#[derive(Debug, Clone)]
pub(super) enum SessionState {
    Live {
        settings: SessionSettings,
        etag: String,
    },
    Ended {
        noticed: Instant,
    },
    /// It has expired, but the token may not write the marker. A reader may show it as ended; a writer must fail.
    Unmarked(Failure),
}

/// The content of a session's key.
enum Stored {
    Live { settings: SessionSettings, etag: String },
    Marker,
    Nothing,
}

impl<S: Store> Engine<S> {
    pub(crate) async fn create_session(
        &self,
        store: &S,
        id: SessionId,
        settings: SessionSettings,
    ) -> Result<(), Failure> {
        let lifetime = settings.lifetime();
        let change = put_record(&SessionRecord::Live(settings), lifetime);
        if self.create_unfenced(store, id, change).await? {
            Ok(())
        } else {
            Err(Failure::Unavailable("the session's id is taken; try again".to_owned()))
        }
    }

    /// Returns `None` if the session has ended.
    pub(crate) async fn session_info(&self, store: &S, id: SessionId) -> Result<Option<SessionSettings>, Failure> {
        Ok(match self.session_state(store, id).await? {
            SessionState::Live { settings, .. } => Some(settings),
            SessionState::Ended { .. } | SessionState::Unmarked(_) => None,
        })
    }

    /// Returns `None` if the session has ended.
    pub(crate) async fn renew_session(&self, store: &S, id: SessionId) -> Result<Option<SessionSettings>, Failure> {
        loop {
            let (settings, etag) = match self.session_state(store, id).await? {
                SessionState::Live { settings, etag } => (settings, etag),
                SessionState::Ended { .. } => return Ok(None),
                SessionState::Unmarked(denied) => return Err(denied),
            };

            // A late renewal ends no session, so it needs no fence.
            let renewal = Change::Renew(settings.lifetime());
            if store.write(&self.sessions.key_of(id), &Precondition::Is(etag), renewal).await?.is_some() {
                return Ok(Some(settings));
            }
        }
    }

    pub(crate) async fn destroy_session(&self, store: &S, id: SessionId) -> Result<(), Failure> {
        let key = self.sessions.key_of(id);
        loop {
            let etag = match self.read_session(store, id).await? {
                Stored::Live { etag, .. } => Some(etag),
                Stored::Nothing => None,
                Stored::Marker => return self.check_may_write(store, &key).await,
            };
            if self.write_if_unchanged(store, &key, etag.as_deref(), marker()).await?.is_some() {
                self.notice_end(id);
                return Ok(());
            }
        }
    }

    /// Reads a session, and marks it as ended if it has expired.
    pub(super) async fn session_state(&self, store: &S, id: SessionId) -> Result<SessionState, Failure> {
        loop {
            match self.read_session(store, id).await? {
                Stored::Live { settings, etag } => return Ok(SessionState::Live { settings, etag }),
                Stored::Marker => break,
                // Its marker has expired.
                Stored::Nothing if self.ended.lock().contains(&id) => break,
                Stored::Nothing if self.skips(Safeguard::MarkEnds) => break,
                Stored::Nothing => {}
            }

            match self.create_unfenced(store, id, marker()).await {
                Ok(true) => break,
                // The session was renewed after all, or another request has marked it.
                Ok(false) => {}
                Err(denied @ Failure::Denied(..)) => return Ok(SessionState::Unmarked(denied.on_sessions())),
                Err(failure) => return Err(failure),
            }
        }
        Ok(SessionState::Ended { noticed: self.notice_end(id) })
    }

    pub(super) fn holder(&self, claim: Claim, session: &SessionState) -> Holder {
        let delay = Duration::from_millis(claim.delay_millis.into());
        let delay_left = match session {
            SessionState::Live { .. } => return Holder::Live(claim),
            _ if self.skips(Safeguard::LockDelay) => Duration::ZERO,
            SessionState::Ended { noticed } => (*noticed + delay).saturating_duration_since((self.now)()),
            SessionState::Unmarked(_) => delay,
        };
        Holder::Ended { claim, delay_left }
    }

    /// A late create is harmless here: no client has the id of such a session, and a marker replaces no live one.
    async fn create_unfenced(&self, store: &S, id: SessionId, change: Change) -> Result<bool, Failure> {
        Ok(store.write(&self.sessions.key_of(id), &Precondition::Absent, change).await?.is_some())
    }

    fn notice_end(&self, id: SessionId) -> Instant {
        *self.ended.lock().get_or_insert(id, &self.now)
    }

    async fn read_session(&self, store: &S, id: SessionId) -> Result<Stored, Failure> {
        let key = self.sessions.key_of(id);
        self.settle(store, &Subject::Key(key.clone())).await?;
        let Some(entry) = store.get(&key).await.map_err(Failure::on_sessions)? else { return Ok(Stored::Nothing) };

        match SessionRecord::decode(&entry.value) {
            Some(SessionRecord::Live(settings)) => Ok(Stored::Live { settings, etag: entry.etag }),
            Some(SessionRecord::Ended) => Ok(Stored::Marker),
            // To assume that it has ended could free a lock that is held.
            None => Err(Failure::Unavailable(format!(
                "the key {} does not hold a session; stop the session's client, then delete that key",
                String::from_utf8_lossy(&key)
            ))),
        }
    }
}

fn marker() -> Change {
    put_record(&SessionRecord::Ended, MARKER_TTL)
}

fn put_record(record: &SessionRecord, ttl: Duration) -> Change {
    Change::Put { value: record.encode(), content_type: "application/json".to_owned(), ttl: Some(ttl) }
}
