//! Gossip's wire formats: packets of at most 1400 bytes, encrypted with the cluster keyring; the bodies of push/pull
//! exchanges; and the persisted list of peers. It makes no membership decisions and opens no sockets.
//!
//! Reading order: `packet` (messages), `keyring` (encryption), `record` (the encoding of one member).

pub(crate) mod keyring;
pub(crate) mod packet;
mod record;
pub(crate) mod saved_peers;
