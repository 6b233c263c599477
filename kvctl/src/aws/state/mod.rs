//! Keeps a cluster's state in AWS, with the state directory as its cache, and locks it during changes (ADR 0033).
//!
//! `record` is the document in S3, and `bundle` lists the files in it. `cache` relates them to the directory, and
//! `remote` reads, locks and writes the document. `pull` and `publish` copy in each direction. Every changing command
//! runs in a `transaction`. `plan` is the state's part of `up`, `share` is `cluster share`, and `unprotect` is
//! `cluster unprotect`. `ring_lock` holds the lock during a change of the ring. `summary` is what a
//! read-only role may know of the secrets.

mod bundle;
mod cache;
mod plan;
mod publish;
mod pull;
mod record;
mod remote;
pub(super) mod ring_lock;
mod share;
pub(super) mod summary;
mod transaction;
mod unprotect;

pub(super) use cache::{has_record, is_in_parameter_store, saved_target};
pub(super) use plan::StatePlan;
pub(crate) use pull::{SecretUse, refresh_credentials, refresh_specification, resolve_current};
pub(crate) use share::run;
pub(crate) use transaction::{AwsCommand, StoredState, Transaction, check_unlocked, in_transaction};
pub(crate) use unprotect::run as unprotect;
