//! Changes a cluster's tokens and certificates, whatever its provider.
//!
//! `tokens` changes one token and `declared` those of a file, both through `token_store`. That uses the API, or else
//! `token_file`. `token_copies` connects the tokens with the state, backups and a rollback.
//!
//! The other operations need the cluster's secrets on this machine. Each writes the state directory first, and then has
//! the running nodes reload it, which `confirmation` checks. `rotation` replaces kvctl's own token, `renewal`
//! certificates, and `trust` the CA and the keyring.

mod confirmation;
pub(crate) mod declared;
pub(crate) mod renewal;
pub(crate) mod rotation;
pub(crate) mod token_copies;
mod token_file;
pub(crate) mod token_store;
pub(crate) mod tokens;
pub(crate) mod trust;
