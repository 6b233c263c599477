//! Serves watches: streams the changes of one key, or under a key prefix, to clients.
//!
//! `scope` chooses the change feeds (`replica::feed`) that a watch needs. `follow` polls them and reads the keys they
//! list; `pace` slows the polls under load.
//! `subscriptions` fans the results out, and `watcher` is one client's stream. `initial_values` reads the current
//! values, `resume` catches up from a cursor, and `cursors` limits how often a long one is sent. `protocol::watch`
//! makes the decisions.

mod cursors;
pub(super) mod follow;
mod initial_values;
mod notice;
mod pace;
mod resume;
mod scope;
pub(super) mod state;
mod subscriptions;
pub(super) mod watcher;

pub(crate) use self::notice::{NoticeStream, WatchError, WatchNotice, WatchQuery, WatchStart, WatchedChange};
