//! Serves watches: streams the changes under a key prefix to clients.
//!
//! While there are watchers, `follow` polls the change feeds of all nodes (`replica::feed`) and reads the keys they
//! list; `pace` slows the polls under load.
//! `subscriptions` fans the results out, and `watcher` is one client's stream. `present` reads the current values
//! and `resume` catches up from a cursor. `protocol::watch` makes the decisions.

pub(super) mod follow;
mod notice;
mod pace;
mod present;
mod resume;
pub(super) mod state;
mod subscriptions;
pub(super) mod watcher;

pub use self::notice::{Change, HEARTBEAT, MAX_WATCHERS, Notice, Notices, WatchError, WatchQuery, WatchStart};
