//! The only place that chooses between local, hosts and AWS.
//!
//! `detect` finds the provider of a cluster. `lifecycle` and `operations` route each operation to it. `handle` is a
//! cluster of any provider as one value, `catalog` visits all known clusters, and `template` makes the first
//! specification. `selection` and `unused_input` check a command line first. A new provider is a directory beside
//! `local`, and an arm in each match here.

mod catalog;
mod detect;
mod handle;
mod lifecycle;
mod operations;
mod selection;
mod template;
mod unused_input;

pub(crate) use catalog::{list, list_with_provider, rebuild_context, run_doctor_checks};
pub(crate) use handle::{ClusterHandle, ClusterNode, CredentialChange, SyncedCluster, refresh_credentials};
pub(crate) use lifecycle::{adopt, down, plan, restore_session, share, status, terraform, up};
pub(crate) use operations::{
    drill, local_node_processes, logs, open_prometheus, open_ssh_tunnels, open_tunnels, rolling_restart, shell,
    unprotect, verify, with_ring_lock, with_ring_lock_if_free,
};
pub(crate) use selection::{ClusterArguments, check_selection, find_lock_holder};
pub(crate) use template::{configured_region, initial_specification, required_edit, specification_in_vpc};

// Only AWS has these, so there is nothing to choose.
pub(crate) use super::aws::{BackupBucket, BucketUpload, open_access};
