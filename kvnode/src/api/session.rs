//! The state that the requests of one connection share: its admission slot, its unsent responses and its watches.
//!
//! The transport creates one for each connection and passes it with every request. It has no access to the socket.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use http::Response;
use http_body_util::Full;

use super::limits::{Gate, MAX_CONNECTION_WATCHES};
use super::outbox::Outbox;
use crate::admission::{ConnectionEntry, TokenAccount};

/// One client connection.
pub(super) struct ConnectionSession {
    pub(super) peer: IpAddr,
    pub(super) connection: ConnectionEntry,
    pub(super) outbox: Outbox,
    pub(super) watches: Gate,
    /// The account that is charged until a token has claimed the connection.
    anonymous: Arc<TokenAccount>,
    is_ending: AtomicBool,
}

impl ConnectionSession {
    pub(super) fn new(peer: IpAddr, connection: ConnectionEntry, outbox: Outbox, anonymous: Arc<TokenAccount>) -> Self {
        let watches = Gate::new(MAX_CONNECTION_WATCHES);
        let is_ending = AtomicBool::new(false);
        Self { peer, connection, outbox, watches, anonymous, is_ending }
    }

    /// Returns the account that the connection is charged to.
    pub(super) fn account(&self) -> &Arc<TokenAccount> {
        self.connection.owner().unwrap_or(&self.anonymous)
    }

    /// Accounts for a response without a reservation: an error, a probe or the result of an admin request. A client
    /// that lets these pile up unread is disconnected.
    pub(super) fn track_unreserved(&self, response: Response<Full<Bytes>>) -> Response<Full<Bytes>> {
        let (response, fits) = self.outbox.track_unreserved(response, self.account());
        if !fits {
            self.connection.evict();
        }
        response
    }

    /// Makes the next response the last one on this connection.
    pub(super) fn end(&self) {
        self.is_ending.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::Relaxed)
    }
}
