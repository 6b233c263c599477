//! kvnode's protocols as pure state machines, without sockets, files, clocks or global randomness.
//!
//! Time and randomness are arguments, so the same inputs always give the same outputs. Tests can therefore run
//! thousands of failures per second through the production code. No type derives serialization: `peer`, `gossip` and
//! `storage` define the wire and disk formats. The exception is a ring epoch, whose canonical bytes are its identity.
//!
//! Reading order: `id`, `key`, `stamp`, `record`, `quorum`, then `register`, `ring`, `membership`, `watch`; `lease` stands
//! alone, and `reader` is the bounds-checked reader that all binary formats share.

pub mod digest;
pub mod id;
pub mod key;
pub mod lease;
pub mod membership;
pub mod quorum;
pub mod reader;
pub mod record;
pub mod register;
pub mod ring;
pub mod stamp;
pub mod summary;
pub mod throttle;
pub mod watch;
