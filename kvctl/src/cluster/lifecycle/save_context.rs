//! Writes the context of a cluster and selects it, after checking up front that this is possible.
//!
//! It uses only local files.

use infra::topology::Topology;

use crate::context::{ClusterContext, Contexts, REMOTE};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::local::observe::current_endpoint;
use crate::session::Session;
use crate::state::{ClusterDir, secrets};

/// Checks, before anything is started, that the cluster's context can be written afterwards.
///
/// # Errors
/// The state directory is unusable, or the name belongs to a remote cluster's context. Nothing was changed.
pub(crate) fn check_writable(session: &Session, cluster: &str) -> Result<(), CommandError> {
    ClusterDir::ensure_dir(&session.settings.state_dir)?;
    let contexts = Contexts::load(&session.settings.state_dir)?;
    if contexts.contexts.get(cluster).is_some_and(|context| context.provider == REMOTE) {
        return Err(CommandError::new(
            Exit::Refused,
            format!("the context {cluster} already refers to a remote cluster"),
        )
        .hint("nothing was changed; choose another name, or delete that context")
        .hint(format!("to delete it: kvctl context delete {cluster}")));
    }
    Ok(())
}

/// Saves a context and makes it current, unless `keep_context` is set. Prints a note if the current context changes.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn save(session: &Session, name: &str, context: ClusterContext) -> Result<(), CommandError> {
    let before = Contexts::load(&session.settings.state_dir)?;
    let mut after = before.clone();
    after.contexts.insert(name.to_owned(), context);
    if !session.settings.keep_context {
        after.current = Some(name.to_owned());
    }
    if after != before {
        after.save(&session.settings.state_dir)?;
    }
    if let Some(previous) = before.current.filter(|previous| after.current.as_ref() != Some(previous)) {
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
