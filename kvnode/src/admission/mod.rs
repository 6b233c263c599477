//! Shares a node between the tokens that use it: memory, requests in flight, connections, watchers and CPU time.
//!
//! Each token has an [`TokenAccount`], and all accounts draw on one [`NodeCapacity`]. A request holds what it uses in a
//! [`AdmissionTicket`]. A token that is alone may use most of every resource, and the rules leave room for the next
//! one:
//!
//! - `pool`: short-lived resources (memory, requests in flight). A token may hold a multiple of what is still free.
//! - `slots` and `connections`: long-lived resources (watchers, connections). The token with the most is evicted first.
//! - `sharing`, `window`, `queue` and `turn`: CPU and disk time. While tokens share the node, each runs only as much
//!   work at once as keeps the cluster busy. The rest waits in its own queue, so that light tokens overtake it.
//! - `rate`: an operator's explicit rate limit for a token.
//! - `transfers`: memory for pages in transit between nodes.
//!
//! Nothing here knows HTTP, secrets or keys. The API decides what a request needs, and `node::watch` what a watch
//! needs.

mod account;
mod connections;
mod pool;
mod queue;
mod rate;
mod sharing;
mod slots;
mod ticket;
mod transfers;
mod turn;
mod window;

#[cfg(test)]
mod tests;

pub(crate) use account::{AdmissionRefusal, NodeCapacity, TokenAccount};
pub(crate) use connections::{ConnectionEntry, ConnectionTable};
pub(crate) use slots::{FairSlots, SlotHandle};
pub(crate) use ticket::AdmissionTicket;
pub use transfers::PAGE_BYTES;
pub(crate) use transfers::TransferKind;
pub(crate) use turn::RequestCost;
pub(crate) use window::OPERATION_WORK;
