//! The contract of kvnode's REST API, shared by the daemon and its clients.
//!
//! `types` has the JSON bodies and `headers` the header names. `key_text` and `times` define how keys, durations and
//! timestamps are written, `tokens` defines bearer tokens and their file, and `limits` the fixed limits.
//! `health` is the pure model behind `/v1/health`, and `version` derives fencing tokens. The hidden modules hold
//! rules that only kvnode and kvctl share.
//!
//! The crate does no I/O, reads no clock and does not depend on the daemon, so a client links neither the server nor a
//! storage engine.

#![warn(missing_docs)]

#[doc(hidden)]
pub mod audit;
#[doc(hidden)]
pub mod credentials;
#[doc(hidden)]
pub mod disk;
pub mod headers;
pub mod health;
pub mod key_text;
pub mod limits;
#[doc(hidden)]
pub mod media;
#[doc(hidden)]
pub mod put;
#[doc(hidden)]
pub mod record_line;
#[doc(hidden)]
pub mod terraform;
pub mod times;
pub mod tokens;
pub mod types;
#[doc(hidden)]
pub mod value_text;
pub mod version;

/// Begins the key of each record of `kvctl mirror`. A listing or a watch shows those keys only if it names this prefix.
#[doc(hidden)]
pub const MIRROR_RECORD_PREFIX: &str = "kvctl.mirror/~";
