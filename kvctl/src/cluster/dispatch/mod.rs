//! The only place that chooses between local, hosts and AWS.
//!
//! `target` resolves a command's `arguments` to one cluster, and `selection` keeps the session on it. `inspect` and
//! `unused_input` check it.
//! `lifecycle` and `operations` route each operation to its provider. `handle` is an existing cluster of any provider,
//! `declared` reads what the keys `tokens` and `version` are compared with,
//! `catalog` visits all known clusters, and `template` makes the first specification. A new provider is a directory
//! beside `local`, and an arm in each match here.

mod arguments;
mod catalog;
mod dashboard;
mod declared;
mod handle;
mod inspect;
mod lifecycle;
mod operations;
mod selection;
mod target;
mod template;
#[cfg(test)]
mod tests;
mod unused_input;

pub(crate) use arguments::ClusterArguments;
pub(crate) use catalog::{list, list_with_provider, rebuild_context, run_doctor_checks};
pub(crate) use dashboard::DashboardManager;
pub(crate) use declared::{fetch_existence, fetch_state_for_declarations, find_kvnode, recorded_tokens};
pub(crate) use handle::{ClusterHandle, ClusterNode, CredentialChange, SyncedCluster, refresh_credentials};
pub(crate) use inspect::{cluster_dir, find_lock_holder, warn_of_unfinished};
pub(crate) use lifecycle::{
    adopt, down, plan, repair, restore_session, share, specification, status, terraform, up, with_provider_end_event,
};
pub(crate) use operations::{
    drill, local_node_processes, logs, open_prometheus, open_ssh_tunnels, open_tunnels, recorded_settings,
    rolling_restart, shell, unprotect, verify, with_ring_lock, with_ring_lock_if_free,
};
pub(crate) use selection::select_target;
pub(crate) use target::Target;
pub(crate) use template::{configured_region, initial_specification, required_edit, specification_in_vpc};

pub(crate) use crate::context::selection::Effect;

// Only AWS has these, so there is nothing to choose.
pub(crate) use crate::aws::{BackupBucket, BucketUpload, open_access};
