//! Writes the context of a cluster and selects it, after checking up front that this is possible.
//!
//! It uses only local files.

use infra::topology::Topology;

use crate::context::{ClusterContext, Contexts, REMOTE, taken_name_error};
use crate::error::CommandError;
use crate::nodes::clients::current_endpoint;
use crate::session::Session;
use crate::state::{ClusterDir, secrets};

/// Checks, before anything is started, that the cluster's context can be written afterwards.
///
/// # Errors
/// The state directory is unusable, or the name belongs to a remote cluster's context. Nothing was changed.
pub(crate) fn check_writable(session: &Session, cluster: &str) -> Result<(), CommandError> {
    ClusterDir::ensure_dir(&session.settings.state_dir)?;
    let contexts = Contexts::load(&session.settings.state_dir)?;
    // The caller manages its cluster, so a remote context is never its own. Selection has checked the other providers.
    if contexts.has_own(cluster, REMOTE) {
        return Err(taken_name_error(cluster, REMOTE));
    }
    Ok(())
}

/// Saves a context and makes it current, unless `keep_context` is set. Prints a note if the current context changes.
///
/// # Errors
/// The file cannot be written, or the name belongs to a cluster of another provider.
pub(crate) fn save(session: &Session, name: &str, context: ClusterContext) -> Result<(), CommandError> {
    let replaced = Contexts::update(&session.settings.state_dir, |contexts| {
        contexts.insert_own(name, context)?;
        Ok(if session.settings.keep_context { None } else { contexts.current.replace(name.to_owned()) })
    })?;
    if let Some(previous) = replaced.filter(|previous| previous != name) {
        session.ui.note(format!("the current context is now {name}; to switch back: kvctl context use {previous}"));
    }
    Ok(())
}

/// Builds the context of a local cluster from its nodes' current API addresses.
pub(crate) fn local_context(dir: &ClusterDir, topology: &Topology) -> ClusterContext {
    ClusterContext {
        provider: "local".to_owned(),
        cluster: dir.cluster().to_string(),
        endpoints: topology.nodes().iter().map(|node| current_endpoint(dir, node)).collect(),
        ca_file: secrets::ca_file(dir),
        token_file: dir.admin_token_file(),
        aws: None,
    }
}
