//! The operations on a cluster's keys.
//!
//! `keys` lists, watches and deletes keys, and `lock` runs a command under a lock. `bulk` transfers many keys, and
//! `backup` and `mirror` build on it. They take plain options, not flags, and work with any provider. `job` supervises the
//! commands that locks and watches run. `tfstate` reads the states of the Terraform backend.

pub(crate) mod backup;
pub(crate) mod bulk;
pub(crate) mod job;
pub(crate) mod keys;
pub(crate) mod lock;
pub(crate) mod mirror;
pub(crate) mod tfstate;
