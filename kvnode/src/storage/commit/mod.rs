//! The write path: operations are queued, applied as one batch, synced and acknowledged.
//!
//! `mutation` describes a write, and `queue` holds it until `committer` takes it. `batch` builds the rows to write, and
//! `hint` accounts for stored hints. `in_flight` keeps readers from seeing rows that are not yet durable. `gc_run` notes
//! the writes that a running tombstone GC must spare.

pub(super) mod batch;
pub(super) mod committer;
pub(super) mod gc_run;
pub(super) mod hint;
pub(super) mod in_flight;
pub(super) mod mutation;
pub(super) mod queue;
