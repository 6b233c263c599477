//! Keeps a cluster's state in AWS, with the state directory as its cache, and locks it during changes (ADR 0033).
//!
//! `record` is the document in S3, and `bundle` lists the files in it. `cache` relates them to the directory, and
//! `remote` reads, locks and writes the document. `pull` and `publish` copy in each direction. Every changing command
//! runs in a `transaction`. `plan` is the state's part of `up`, `share` is `cluster share`, and `unprotect` is
//! `cluster unprotect`.

mod bundle;
mod cache;
mod plan;
mod publish;
mod pull;
mod record;
mod remote;
pub(super) mod ring_lock;
mod share;
mod transaction;
mod unprotect;

pub(super) use cache::{has_record, is_in_parameter_store};
pub(super) use plan::StatePlan;
pub(super) use pull::{SecretUse, resolve_current};
pub(crate) use pull::{refresh_credentials, refresh_specification};
pub(crate) use share::run;
pub(super) use transaction::{
    StoredState, checkpoint, delete_state, lock, lock_for_cleanup, lock_secrets, publish, record_up, stored_state,
    with_removal,
};
pub(crate) use transaction::{check_unlocked, with_lock, with_sync};
pub(crate) use unprotect::run as unprotect;
