//! Reads what `cluster::change` compares the keys `tokens` and `version` with, for any provider.
//!
//! In AWS, this machine may know nothing of the cluster yet, and may be unable to reach its nodes.

use std::path::{Path, PathBuf};

use kvnode_api::tokens::TokenListDocument;

use super::handle::ClusterHandle;
use super::inspect::cluster_dir;
use super::target::Target;
use crate::error::CommandError;
use crate::lifecycle::layout::Provider;
use crate::lifecycle::plan::revision;
use crate::nodes::clients::NodeClients;
use crate::nodes::credentials::fetch_metrics;
use crate::nodes::daemon;
use crate::nodes::metrics::{NodeReleases, parse_release};
use crate::session::Session;
use crate::state::restore::RestoreRecord;
use crate::{aws, hosts};

/// Fetches the cluster's state if the file declares tokens or a release, or `up` restores a backup. Returns whether
/// `up` will create the cluster's credentials.
pub(crate) async fn fetch_state_for_declarations(
    session: &Session,
    target: &Target,
    restores: bool,
) -> Result<bool, CommandError> {
    let has_declarations =
        target.request.file.as_ref().is_some_and(|file| file.tokens.is_some() || file.version.is_some());
    if (has_declarations || restores) && target.provider()? == Provider::Aws {
        aws::fetch_state(session, &target.request).await?;
    }
    Ok(cluster_dir(session, target).is_ok_and(|dir| !dir.tokens_file().exists()))
}

/// Returns whether `up` has recorded the cluster, without fetching a secret. The provider reports any failure.
pub(crate) async fn fetch_existence(session: &Session, target: &Target) -> bool {
    if target.provider().is_ok_and(|provider| provider == Provider::Aws) {
        return Box::pin(aws::recorded_network(session, &target.request)).await.is_ok();
    }
    cluster_dir(session, target).is_ok_and(|dir| dir.tokens_file().exists())
}

/// Returns the recorded tokens of a cluster in AWS whose admin token this machine lacks, or why they are unknown.
pub(crate) async fn recorded_tokens(session: &Session, target: &Target) -> Option<Result<TokenListDocument, String>> {
    if target.provider().ok()? != Provider::Aws || cluster_dir(session, target).ok()?.admin_token_file().exists() {
        return None;
    }
    Some(Box::pin(aws::recorded_tokens(session, &target.request)).await)
}

/// Returns the `named` kvnode, or else the one that came with this kvctl.
pub(crate) fn find_kvnode(session: &Session, target: &Target, named: Option<&Path>) -> Result<PathBuf, CommandError> {
    match target.provider()? {
        Provider::Aws => aws::find_kvnode(session, &target.request, named),
        Provider::Local | Provider::Hosts => Ok(daemon::find_binary(named, &session.settings.search_path)?),
    }
}

impl ClusterHandle {
    /// Asks each node for its release. In AWS, a dry run without the admin token takes what `up` has last recorded.
    pub(crate) async fn node_releases(&self, session: &Session, dry_run: bool) -> Result<NodeReleases, CommandError> {
        let metrics = match self {
            Self::Local(dir, topology) => fetch_metrics(NodeClients::new(dir, topology)?.all()).await,
            Self::Hosts(target) => {
                hosts::open_for_context(session, target.dir.cluster().as_str(), hosts::NeededNodes::All).await;
                fetch_metrics(NodeClients::new(&target.dir, target.hosts.topology())?.all()).await
            }
            Self::Aws(target) if dry_run && !target.dir.admin_token_file().exists() => {
                return Box::pin(aws::recorded_releases(session, target)).await;
            }
            Self::Aws(target) => Box::pin(aws::fetch_metrics(session, target)).await?,
        };

        let release_of = |node| Some(parse_release(metrics.get(node)?.as_ref().ok()?)?.to_owned());
        let nodes = self.nodes();
        let releases: NodeReleases = nodes.iter().map(|node| (node.name.clone(), release_of(&node.name))).collect();
        if let (Self::Aws(target), false) = (self, dry_run) {
            aws::record_releases(session, target, &releases).await?;
        }
        Ok(releases)
    }

    pub(crate) fn replicas(&self) -> u8 {
        match self {
            Self::Local(_, topology) => topology.draft().replicas,
            Self::Hosts(target) => target.hosts.draft().replicas,
            Self::Aws(target) => target.network.replicas(),
        }
    }

    pub(crate) async fn record_restore(&self, session: &Session, record: RestoreRecord) -> Result<(), CommandError> {
        match self {
            Self::Aws(target) => aws::record_restore(session, target, record).await,
            Self::Local(..) | Self::Hosts(_) => Ok(record.save(self.dir())?),
        }
    }

    /// See [`revision`].
    pub(crate) async fn record_revision(&self, session: &Session, revision: &str) -> Result<(), CommandError> {
        match self {
            Self::Aws(target) => aws::record_revision(session, target, revision).await,
            Self::Local(..) | Self::Hosts(_) => Ok(revision::save(self.dir(), Some(revision))?),
        }
    }
}
