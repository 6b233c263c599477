//! Accounts for response bytes that clients have not read yet, per connection and per node.
//!
//! A client may request a lot and read nothing. Each connection therefore has a share of the response memory. A read
//! whose response does not fit is discarded and executed again when there is room, so a slow client still gets every
//! response. A large response also keeps its request's ticket, and so counts against its token until it is sent.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use hyper::body::Body;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::limits::{Gate, GatePermit, MAX_UNSENT_BYTES, UNREAD_TIMEOUT};
use crate::admission::{AdmissionTicket, TokenAccount};
use crate::runtime::clock;

/// Bytes of unsent responses that count as part of the connection, and not against a token.
const CONNECTION_ALLOWANCE_BYTES: usize = 64 * 1024;
/// The minimum charge for a response, because its head and its task stay in memory too.
const MIN_RESPONSE_CHARGE_BYTES: usize = 2 * 1024;
/// How much longer than its deadline a read may wait for room while its client keeps reading.
const READING_EXTENSION: Duration = Duration::from_secs(50);

/// Tracks the unsent response bytes of one connection, and adds them to the node's total.
pub(super) struct Outbox {
    node_bytes: Gate,
    connection_bytes: Gate,
    allowance: Gate,
    sent: Arc<Notify>,
    /// The last time that a waiting read saw the client consume a response.
    read_at: Mutex<Option<Instant>>,
}

/// A response does not fit, because the client has too many unread ones on this connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct OutboxFull {
    /// The response's size in bytes.
    pub(super) length: usize,
}

/// A response body with its memory charges, which last until the transport drops the last slice of it.
struct UnsentBody {
    bytes: Bytes,
    _node_permit: GatePermit,
    _connection_permit: GatePermit,
    _payer: MemoryCharge,
    /// Must be dropped last, so that waiters wake after the memory has been released.
    _sent: NotifyOnDrop,
}

/// The budget that a response's memory is charged to.
#[expect(dead_code, reason = "held until they are dropped")]
enum MemoryCharge {
    Connection(GatePermit),
    Token(AdmissionTicket),
    /// The response's buffer already holds its own admission ticket.
    Itself,
}

struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl AsRef<[u8]> for UnsentBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Outbox {
    /// Creates the outbox of a new connection. `node_bytes` is the node-wide total.
    pub(super) fn new(node_bytes: &Gate) -> Self {
        let connection_bytes = Gate::new(MAX_UNSENT_BYTES);
        let allowance = Gate::new(CONNECTION_ALLOWANCE_BYTES);
        Self {
            node_bytes: node_bytes.clone(),
            connection_bytes,
            allowance,
            sent: Arc::default(),
            read_at: Mutex::new(None),
        }
    }

    /// Bytes that this connection has not sent.
    pub(super) fn unsent(&self) -> usize {
        self.connection_bytes.count()
    }

    /// Whether any room is left. Check this before work whose response cannot be refused afterwards.
    pub(super) fn has_room(&self) -> bool {
        self.connection_bytes.count() < self.connection_bytes.limit()
    }

    /// Whether the connection has room for a response that may still be discarded.
    pub(super) fn room_for(&self, response: &Response<Full<Bytes>>) -> Result<(), OutboxFull> {
        let length = response_length(response);
        if length > 0 && self.connection_bytes.count().saturating_add(length) > self.connection_bytes.limit() {
            Err(OutboxFull { length })
        } else {
            Ok(())
        }
    }

    /// Accounts for a response whose memory the ticket has reserved.
    pub(super) fn track_reserved(
        &self,
        response: Response<Full<Bytes>>,
        mut ticket: AdmissionTicket,
    ) -> Response<Full<Bytes>> {
        let length = response_length(&response);
        if length == 0 {
            return response;
        }
        ticket.note_response(length);

        // Each connection has a small allowance for unsent responses. A response beyond it is charged to the token.
        let payer = match self.allowance.enter(length.max(MIN_RESPONSE_CHARGE_BYTES)) {
            Some(permit) => MemoryCharge::Connection(permit),
            None => {
                // The ticket stops counting as an operation in flight, and keeps only the memory of the response.
                ticket.finish();
                ticket.hold(length + MIN_RESPONSE_CHARGE_BYTES);
                MemoryCharge::Token(ticket)
            }
        };
        response.map(|body| Full::new(self.track_bytes(into_body_bytes(body), payer)))
    }

    /// Accounts for a response for which no memory was reserved. Also returns whether it fits: into the connection's
    /// allowance, as the only unsent response, or into the account's memory. If not, the caller evicts the connection.
    pub(super) fn track_unreserved(
        &self,
        response: Response<Full<Bytes>>,
        account: &Arc<TokenAccount>,
    ) -> (Response<Full<Bytes>>, bool) {
        let length = response_length(&response);
        let mut ticket = AdmissionTicket::new(Arc::clone(account));
        let fits_allowance =
            self.allowance.count() + length.max(MIN_RESPONSE_CHARGE_BYTES) <= CONNECTION_ALLOWANCE_BYTES;
        let fits = fits_allowance || self.unsent() == 0 || ticket.try_hold(length + MIN_RESPONSE_CHARGE_BYTES);
        (self.track_reserved(response, ticket), fits)
    }

    /// Accounts for a watch event, whose memory is already charged to the watch.
    pub(super) fn track_event(&self, bytes: Bytes) -> Bytes {
        self.track_bytes(bytes, MemoryCharge::Itself)
    }

    /// Wraps bytes so that they count as unsent, and stay charged to `payer`, until the transport drops them.
    fn track_bytes(&self, bytes: Bytes, payer: MemoryCharge) -> Bytes {
        let length = bytes.len();
        Bytes::from_owner(UnsentBody {
            bytes,
            _node_permit: self.node_bytes.enter_anyway(length),
            _connection_permit: self.connection_bytes.enter_anyway(length),
            _payer: payer,
            _sent: NotifyOnDrop(Arc::clone(&self.sent)),
        })
    }

    /// Waits until this connection has room for `length` bytes. Returns false on a timeout.
    pub(super) async fn wait_for_room(&self, length: usize, deadline: Instant) -> bool {
        loop {
            // Subscribing before the check ensures that a response sent in between is not missed.
            let sent = self.sent.notified();
            let unsent = self.unsent();
            if unsent.saturating_add(length) <= self.connection_bytes.limit() {
                return true;
            }
            if clock::until(self.extended_deadline(deadline), sent).await.is_none() {
                return false;
            }
            // The client is still reading, which extends the deadline of every request that waits here.
            if self.unsent() < unsent {
                *self.read_at.lock() = Some(clock::monotonic_now());
            }
        }
    }

    /// Extends the deadline from the last response that the client consumed. The timeout is meant for clients that stop
    /// reading; without this, a client on a slow link would lose the requests at the end of its queue.
    fn extended_deadline(&self, deadline: Instant) -> Instant {
        self.read_at.lock().map_or(deadline, |at| (at + UNREAD_TIMEOUT).clamp(deadline, deadline + READING_EXTENSION))
    }
}

fn response_length(response: &Response<Full<Bytes>>) -> usize {
    usize::try_from(response.body().size_hint().lower()).unwrap_or(usize::MAX)
}

/// Extracts the bytes of an in-memory body.
pub(super) fn into_body_bytes(mut body: Full<Bytes>) -> Bytes {
    match Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
        _ => Bytes::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::NodeCapacity;

    fn response_of_length(length: usize) -> Response<Full<Bytes>> {
        Response::new(Full::new(Bytes::from(vec![b'v'; length])))
    }

    #[test]
    fn response_counts_until_its_last_slice_is_dropped() {
        let (all, capacity) = (Gate::new(usize::MAX), NodeCapacity::new(1 << 20, 1));
        let (outbox, ticket) = (Outbox::new(&all), AdmissionTicket::new(capacity.open_account()));
        let mut bytes = into_body_bytes(outbox.track_reserved(response_of_length(100_000), ticket).into_body());
        let first = bytes.split_to(10);
        drop(bytes);
        assert_eq!(
            (all.count(), outbox.unsent(), capacity.memory().0),
            (100_000, 100_000, 100_000 + MIN_RESPONSE_CHARGE_BYTES)
        );
        drop(first);
        assert_eq!((all.count(), outbox.unsent(), capacity.memory().0), (0, 0, 0));
    }

    #[test]
    fn unread_refusals_are_bounded() {
        let (outbox, account) = (Outbox::new(&Gate::new(usize::MAX)), NodeCapacity::new(0, 0).open_account());
        let passed = std::iter::repeat_with(|| outbox.track_unreserved(response_of_length(300), &account));
        assert_eq!(
            passed.take_while(|(_, fits)| *fits).collect::<Vec<_>>().len(),
            CONNECTION_ALLOWANCE_BYTES / MIN_RESPONSE_CHARGE_BYTES
        );
        assert!(outbox.track_unreserved(response_of_length(1 << 20), &account).1, "one answer always gets through");
    }

    #[tokio::test]
    async fn full_connection_waits_for_room_without_blocking_others() {
        let (all, account) = (Gate::new(usize::MAX), NodeCapacity::new(usize::MAX, 1).open_account());
        let (greedy, modest) = (Outbox::new(&all), Outbox::new(&all));
        let held = greedy.track_reserved(response_of_length(MAX_UNSENT_BYTES), AdmissionTicket::new(account));
        assert_eq!(greedy.room_for(&response_of_length(1)).err(), Some(OutboxFull { length: 1 }));
        assert!(modest.room_for(&response_of_length(1)).is_ok());
        let now = clock::monotonic_now();
        assert!(!greedy.wait_for_room(1, now).await);
        let waits = greedy.wait_for_room(1, now + Duration::from_secs(60));
        assert_eq!(greedy.extended_deadline(now), now);
        let (room, ()) = tokio::join!(waits, async { drop(held) });
        assert!(room);
        assert!(greedy.extended_deadline(now) >= now + UNREAD_TIMEOUT, "a client that reads gets more time");
        *greedy.read_at.lock() = Some(now + 2 * READING_EXTENSION);
        assert_eq!(greedy.extended_deadline(now), now + READING_EXTENSION);
    }
}
