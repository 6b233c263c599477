//! Looks at the cluster that a command line refers to, before the command runs: may it be changed, and is it locked?
//!
//! Nothing here changes a cluster.

use std::path::Path;
use std::time::Duration;

use infra::network::{Network, NetworkSpec};
use infra::spec::Specification;
use infra::topology::Topology;

use super::detect::detect_provider;
use crate::cluster::aws_target::state_dirs::AwsClusterDirs;
use crate::cluster::layout::{LayoutOptions, Provider};
use crate::cluster::{aws, aws_target, hosts, local};
use crate::context::{Contexts, DEFAULT_CLUSTER};
use crate::error::CommandError;
use crate::provider::local::observe::NodeClients;
use crate::rolling::driver::LeaseRefused;
use crate::session::Session;
use crate::state::{ClusterDir, secrets};

const LEASE_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The arguments that select a cluster. By default there are none, and the context decides.
#[derive(Default)]
pub(crate) struct ClusterArguments<'a> {
    name: Option<&'a str>,
    layout: LayoutOptions,
    may_create: bool,
}

impl<'a> ClusterArguments<'a> {
    pub(crate) fn new(name: Option<&'a str>, file: Option<&Path>, provider: Option<Provider>) -> Self {
        Self { name, layout: LayoutOptions::new(file, provider), may_create: false }
    }

    pub(crate) fn named(name: Option<&'a str>) -> Self {
        Self::new(name, None, None)
    }

    /// Allows a cluster that does not exist yet.
    pub(crate) fn or_new(self) -> Self {
        Self { may_create: true, ..self }
    }

    /// The arguments of a command that exists only for AWS.
    pub(crate) fn in_aws(name: Option<&'a str>, file: Option<&Path>) -> Self {
        Self::new(name, file, Some(Provider::Aws))
    }
}

/// A cluster of any provider, which need not exist yet.
pub(super) struct ResolvedCluster {
    /// The name of its context.
    pub(super) label: String,
    pub(super) dir: ClusterDir,
    /// The specification that `up` would apply, with derived values filled in.
    pub(super) desired: Specification,
}

pub(super) fn resolve(
    session: &Session,
    name: Option<&str>,
    layout: &LayoutOptions,
) -> Result<ResolvedCluster, CommandError> {
    let session = &session.detached();
    Ok(match detect_provider(session, name, layout)? {
        Provider::Local => {
            let (dir, desired) = local::desired_layout(session, name, layout)?;
            ResolvedCluster { label: dir.cluster().to_string(), dir, desired: Specification::Local(desired) }
        }
        Provider::Hosts => {
            let target = hosts::resolve(session, name, layout)?;
            let desired = Specification::Hosts(Box::new(target.desired));
            ResolvedCluster { label: target.dir.cluster().to_string(), dir: target.dir, desired }
        }
        Provider::Aws => {
            let target = aws_target::resolve(session, name, layout)?;
            let settled = Network::parse_with(target.network.settled_draft(), target.network.existing().clone());
            let desired = Specification::Aws(Box::new(settled.unwrap_or(target.network)));
            ResolvedCluster { label: target.state_entry.label, dir: target.dir, desired }
        }
    })
}

/// Keeps a command that changes a cluster from falling back to the default one after the selected one was deleted.
///
/// # Errors
/// The command would do so (exit 2). With `may_create`, a default cluster that does not exist yet is allowed.
pub(crate) fn check_selection(session: &Session, arguments: &ClusterArguments<'_>) -> Result<(), CommandError> {
    let settings = &session.settings;
    if arguments.name.is_some() || arguments.layout.file.is_some() {
        warn_of_overridden_context(session, arguments);
        return Ok(());
    }
    // Without `--provider`, endpoints select a cluster.
    if arguments.layout.provider.is_none() && !settings.reach.endpoints.is_empty() {
        return Ok(());
    }
    let contexts = Contexts::load(&settings.state_dir)?;
    let is_aws = arguments.layout.provider == Some(Provider::Aws);
    let missing = match (&settings.context, &contexts.current) {
        // The other providers take the name of an unknown context as the cluster's.
        (Some(name), _) if is_aws && !contexts.contexts.contains_key(name) => Some(name),
        (None, None) => contexts.deselected.as_ref(),
        _ => return Ok(()),
    };
    let (default, exists) = default_cluster(session, &contexts, is_aws)?;
    match missing {
        Some(missing) if *missing != default && (exists || !arguments.may_create) => {
            Err(CommandError::usage(format!("no cluster is selected, because the context {missing} no longer exists"))
                .hint("nothing was changed; name a cluster, or select one: kvctl context use NAME")
                .hint("to see the clusters: kvctl cluster list"))
        }
        None if exists && contexts.contexts.keys().chain(&contexts.others).any(|name| *name != default) => {
            session.ui.warn(format!("warning: no cluster is selected, so this command works on {default}"));
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Warns if `--context` was typed, but the name or the file selects another cluster.
fn warn_of_overridden_context(session: &Session, arguments: &ClusterArguments<'_>) {
    let settings = &session.settings;
    if let Some(typed) = &settings.context
        && settings.context != settings.shell_context
        && let Ok(ResolvedCluster { label, .. }) = resolve(session, arguments.name, &arguments.layout)
        && label != *typed
    {
        session.ui.warn(format!("warning: --context {typed} is not used, because the command names cluster {label}"));
    }
}

/// Returns the name of the default cluster, and whether this machine knows it.
fn default_cluster(session: &Session, contexts: &Contexts, is_aws: bool) -> Result<(String, bool), CommandError> {
    if !is_aws {
        let exists = contexts.contexts.keys().chain(&contexts.others).any(|name| name == DEFAULT_CLUSTER);
        return Ok((DEFAULT_CLUSTER.to_owned(), exists));
    }
    let spec = NetworkSpec::default();
    let name = format!("{}-{}", spec.project, spec.environment);
    let exists = !matches!(AwsClusterDirs::load(session, contexts)?.find_by_name(&name), Ok(None));
    Ok((name, exists))
}

/// Fails if the cluster's admin token is lost, which would otherwise look like nodes that do not respond. A cluster in
/// AWS can be repaired without it.
pub(super) fn require_admin_token(
    session: &Session,
    name: Option<&str>,
    layout: &LayoutOptions,
) -> Result<(), CommandError> {
    match resolve(session, name, layout) {
        Ok(cluster) if !matches!(cluster.desired, Specification::Aws(_)) => {
            session.ui.caller.set_cluster(&cluster.label);
            Ok(secrets::check_admin_token(&cluster.dir)?)
        }
        _ => Ok(()),
    }
}

/// The command that holds a cluster's lock.
#[derive(PartialEq, Eq)]
pub(crate) struct LockHolder {
    pub(crate) description: String,
    /// Whether it holds only the nodes' maintenance lease.
    pub(crate) is_lease: bool,
}

/// Describes the command that holds the cluster's lock. Any other problem is left for the waiting command to report.
pub(crate) async fn find_lock_holder(session: &Session, arguments: &ClusterArguments<'_>) -> Option<LockHolder> {
    let holder_in = |error: CommandError| {
        error.is_contended().then(|| LockHolder { description: error.message().to_owned(), is_lease: false })
    };
    let cluster = resolve(session, arguments.name, &arguments.layout).ok()?;
    if let Err(error) = cluster.dir.check_unlocked() {
        return holder_in(error.into());
    }
    let refusal = match &cluster.desired {
        Specification::Aws(_) => {
            let checked = Box::pin(aws::check_unlocked(&session.detached(), arguments.name, &arguments.layout)).await;
            return holder_in(checked.err()?);
        }
        Specification::Local(topology) => lease_refusal(&cluster.dir, topology).await?,
        Specification::Hosts(machines) => match lease_refusal(&cluster.dir, machines.topology()).await? {
            // The nodes may be behind a jump host. Their tunnels stay open for the next call.
            LeaseRefused::TooFew { .. } => {
                Box::pin(hosts::open_for_context(session, &cluster.label, true)).await;
                lease_refusal(&cluster.dir, machines.topology()).await?
            }
            held @ LeaseRefused::Held { .. } => held,
        },
    };
    let LeaseRefused::Held { holder, .. } = refusal else { return None };
    Some(LockHolder { description: format!("{holder} holds this cluster's maintenance lease"), is_lease: true })
}

/// Only the nodes know of a roll or a drill that runs from another state directory, or that was killed.
async fn lease_refusal(dir: &ClusterDir, topology: &Topology) -> Option<LeaseRefused> {
    NodeClients::with_timeout(dir, topology, LEASE_CHECK_TIMEOUT).ok()?.nodes(topology).check_lease().await.err()
}
