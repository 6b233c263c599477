//! What `cluster::change` needs of a cluster in AWS in order to plan its tokens, its release and its restore.
//!
//! A machine without the admin token, such as the job of a pull request, reads the cluster's summary instead.

use std::path::{Path, PathBuf};

use kvnode_api::tokens::TokenListDocument;

use super::account::connection::{AwsTarget, resolve};
use super::account::failure::{self, CommandStage};
use super::account::{binaries, daemon_record};
use super::control::instances::InstanceList;
use super::state::summary::{self, ClusterSummary, ObservedReleases};
use super::state::{self, AwsCommand, SecretUse};
use crate::error::CommandError;
use crate::lifecycle::request::ClusterRequest;
use crate::nodes::credentials::NodeMetrics;
use crate::nodes::metrics::NodeReleases;
use crate::roll::releases::release_of;
use crate::session::Session;
use crate::state::restore::RestoreRecord;

/// Brings the state directory up to date, with the secrets that `up` needs.
pub(crate) async fn fetch_state(session: &Session, request: &ClusterRequest) -> Result<(), CommandError> {
    Box::pin(state::resolve_current(session, request, SecretUse::Required)).await.map(drop)
}

/// Returns the tokens as kvctl last recorded them, or the reason that it cannot.
pub(crate) async fn recorded_tokens(session: &Session, request: &ClusterRequest) -> Result<TokenListDocument, String> {
    let to_reason = |error: CommandError| error.message().to_owned();
    let target = resolve(session, request).map_err(to_reason)?;
    let connected = target.connect_to_account(session).await.map_err(to_reason)?;
    let summary = ClusterSummary::read(session, &target, &connected).await?;
    summary.tokens.ok_or_else(|| "the cluster's state does not list them yet".to_owned())
}

/// Asks the instances' agents for the nodes' metrics, which name their releases.
pub(crate) async fn fetch_metrics(session: &Session, target: &AwsTarget) -> Result<NodeMetrics, CommandError> {
    let connected = target.connect_without_binary(session).await?;
    let found =
        InstanceList::find(&connected.cloud, &target.network, &connected.desired, session.settings.aws.haste).await;
    let found = found.map_err(|failure| failure::from_call(&failure, &target.network, CommandStage::Untouched))?;
    Ok(found.fetch_metrics().await)
}

/// Returns the releases that `up` last saw. A node that has been rolled or added since runs the cluster's kvnode.
pub(crate) async fn recorded_releases(session: &Session, target: &AwsTarget) -> Result<NodeReleases, CommandError> {
    let connected = target.connect(session, None).await?;
    let binary = daemon_record::recorded_digest(target)?;
    let summary = ClusterSummary::read(session, target, &connected).await.unwrap_or_default();
    let seen = summary.releases.filter(|seen| seen.binary == binary).map(|seen| seen.by_node).unwrap_or_default();

    let nodes = || target.network.nodes().iter().map(|node| &node.name);
    let is_complete = nodes().all(|node| seen.contains_key(node));
    let (path, digest) = &connected.binary;
    let of_binary = if is_complete || binary.as_ref() != Some(digest) { None } else { release_of(path).await };
    Ok(nodes().map(|node| (node.clone(), seen.get(node).or(of_binary.as_ref()).cloned())).collect())
}

pub(crate) async fn record_releases(
    session: &Session,
    target: &AwsTarget,
    seen: &NodeReleases,
) -> Result<(), CommandError> {
    let by_node = seen.iter().filter_map(|(node, release)| Some((node.clone(), release.clone()?))).collect();
    let binary = daemon_record::recorded_digest(target)?;
    Box::pin(summary::record_releases(session, target, ObservedReleases { binary, by_node })).await
}

/// Returns the `named` kvnode, or else this machine's kvnode for the cluster's instances.
pub(crate) fn find_kvnode(
    session: &Session,
    request: &ClusterRequest,
    named: Option<&Path>,
) -> Result<PathBuf, CommandError> {
    Ok(binaries::find_local_kvnode(session, &resolve(session, request)?, named)?.0)
}

pub(crate) async fn record_revision(session: &Session, target: &AwsTarget, revision: &str) -> Result<(), CommandError> {
    edit_record(session, target, || daemon_record::record_revision(target, Some(revision.to_owned()))).await
}

pub(crate) async fn record_restore(
    session: &Session,
    target: &AwsTarget,
    record: RestoreRecord,
) -> Result<(), CommandError> {
    edit_record(session, target, || daemon_record::record_restore(target, record)).await
}

async fn edit_record(
    session: &Session,
    target: &AwsTarget,
    edit: impl FnOnce() -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let edit_under_lock = async |command: AwsCommand<'_>| {
        command.transaction.lock().await?;
        edit()
    };
    Box::pin(state::in_transaction(session, target, SecretUse::None, edit_under_lock)).await
}
