//! The transport: accepts client connections and carries requests and responses over TLS.
//!
//! `listener` accepts, `connection` serves HTTP/1.1 and `http2` HTTP/2; `idle` closes stalled connections.
//! Every request goes to `handlers::service`, so nothing here knows routes, tokens or keys.

pub mod connection;
mod date;
mod http2;
mod idle;
pub(crate) mod listener;
pub(super) mod outgoing;
mod unparsed;
