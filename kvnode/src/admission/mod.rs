//! Shares a node between the tokens that use it: memory, requests in flight, connections, watchers and CPU time.
//!
//! Each token has an [`Account`], and all accounts draw on one [`Capacity`]. A request holds what it uses in a [`Ticket`].
//! A token that is alone may use most of every resource, and the rules leave room for the next one:
//!
//! - `pool`: memory and requests in flight, which come back soon. A token may hold a multiple of what is still free.
//! - `seats` and `connections`: watchers and connections, which stay. The token with the most gives one up.
//! - `pace`: while the small requests of one token are slow, the other tokens run fewer requests at once. `baseline`
//!   says what is slow.
//! - `rate`: an operator's explicit limit for a token.
//! - `transfers`: the part of the memory that pages on their way between nodes take.
//!
//! Nothing here knows HTTP, secrets or keys. The API decides what a request needs, and `node::watch` what a watch needs.

mod account;
mod baseline;
mod connections;
mod pace;
mod pool;
mod rate;
mod seats;
mod ticket;
mod transfers;

#[cfg(test)]
mod tests;

pub use account::{Account, Capacity, Refusal, Usage};
pub use connections::{Connection, Connections};
pub use pace::Work;
pub use seats::{Seat, Seats};
pub use ticket::Ticket;
pub use transfers::{PAGE_BYTES, Reservation, Transfer};
