//! One sequential test client's part of a history: it creates unique values and records each call around its request.
//!
//! All load clients of the tests record through a [`Session`], whatever HTTP client they use. Values travel as decimal
//! text. The caller supplies the clock and the request.

use std::sync::Arc;

use crate::history::{ClientId, Completion, OperationTicket, RecordedKind, Recorder, ValueId};

/// Monotonic nanoseconds since a zero that all sessions of a history share.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// A client with at most one call in progress.
pub struct Session {
    id: ClientId,
    recorder: Arc<Recorder>,
    clock: Clock,
    written: u64,
}

impl Session {
    /// Creates a session. `id` must be unique among the sessions that share the recorder.
    #[must_use]
    pub fn new(id: u32, recorder: &Arc<Recorder>, clock: &Clock) -> Self {
        Self { id: ClientId(id), recorder: Arc::clone(recorder), clock: Arc::clone(clock), written: 0 }
    }

    /// A value that no session of the history has used before.
    pub fn new_value(&mut self) -> ValueId {
        self.written += 1;
        ValueId(u64::from(self.id.0) << 32 | self.written)
    }

    /// Records the start of a call that the caller completes itself. Returns its ticket and start time.
    ///
    /// # Panics
    /// If the recorder is full.
    #[must_use]
    pub fn begin(&self, key: &str, kind: RecordedKind) -> (OperationTicket, u64) {
        let now = (self.clock)();
        (self.recorder.begin(self.id, key.into(), kind, now).expect("room in the history"), now)
    }

    /// Runs and records a get, put or delete. `request` must not send anything before it is polled. For a get it
    /// yields the value found. An error counts as an unknown outcome unless `is_not_applied` says otherwise.
    pub async fn record<B: AsRef<[u8]>, E>(
        &self,
        key: &str,
        kind: RecordedKind,
        request: impl Future<Output = Result<Option<B>, E>>,
        is_not_applied: impl FnOnce(&E) -> bool,
    ) -> Result<(), E> {
        let (ticket, _) = self.begin(key, kind);
        let result = request.await;
        let at = (self.clock)();
        match (&result, kind) {
            (Ok(found), RecordedKind::Get { .. }) => {
                self.recorder.complete_get(ticket, found.as_ref().map(|bytes| decode_value(bytes.as_ref())), at);
            }
            (Ok(_), _) => self.recorder.complete(ticket, Completion::Ok { at }),
            (Err(error), _) if is_not_applied(error) => self.recorder.complete(ticket, Completion::NotApplied { at }),
            // An operation that is never completed keeps its unknown outcome.
            (Err(_), _) => {}
        }
        result.map(drop)
    }
}

/// The request body that writes a value.
#[must_use]
pub fn encode_value(value: ValueId) -> String {
    value.0.to_string()
}

/// Parses the value in a response body. Invalid bytes become a value that was never written, which the checker rejects.
#[must_use]
pub fn decode_value(body: &[u8]) -> ValueId {
    std::str::from_utf8(body).ok().and_then(|text| text.parse().ok()).map_or(ValueId(u64::MAX), ValueId)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn outcomes_are_recorded_as_the_client_saw_them() {
        let (recorder, ticks) = (Arc::default(), AtomicU64::new(0));
        let clock: Clock = Arc::new(move || ticks.fetch_add(1, Ordering::Relaxed));
        let mut session = Session::new(1, &recorder, &clock);
        let value = session.new_value();
        assert_ne!(value, session.new_value());
        assert_ne!(value, Session::new(0, &recorder, &clock).new_value());
        let (put, get) = (RecordedKind::Put { value }, |observed| RecordedKind::Get { observed });
        let cases = [
            (put, Ok(None), (put, Completion::Ok { at: 1 })),
            (put, Err("refused"), (put, Completion::NotApplied { at: 3 })),
            (put, Err("timeout"), (put, Completion::Unknown)),
            (get(None), Ok(Some(encode_value(value))), (get(Some(value)), Completion::Ok { at: 7 })),
            (get(None), Ok(Some("x".to_owned())), (get(Some(ValueId(u64::MAX))), Completion::Ok { at: 9 })),
        ];
        for (kind, result, expected) in cases {
            let call = std::pin::pin!(session.record("k", kind, async { result }, |error| *error == "refused"));
            assert!(call.poll(&mut Context::from_waker(Waker::noop())).is_ready());
            assert_eq!(recorder.operations().pop().map(|last| (last.kind, last.completion)), Some(expected));
        }
    }
}
