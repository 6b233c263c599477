//! Takes the snapshot that `verify` checks: a cluster and its surroundings, or all security groups.
//!
//! It only reads.

use infra::provider::CloudFailure;
use infra::provider::aws::{self, AwsClients, StateBucketNames};
use infra::verify::exposure::inventory::Inventory;
use infra::verify::snapshot::{Snapshot, UnseenQuery};

use crate::aws::account::connection::{self, AwsConnection, AwsTarget};
use crate::aws::account::failure::{self, CommandStage};
use crate::error::CommandError;
use crate::session::Session;

/// Takes a snapshot of the cluster, with `taken` as its timestamp.
///
/// # Errors
/// Credentials are missing, wrong or for another account (exit 15), or AWS does not respond.
pub(crate) async fn snapshot(session: &Session, target: &AwsTarget, taken: String) -> Result<Snapshot, CommandError> {
    let connected = target.connect_without_binary(session).await?;
    let snapshot = take(target, &connected, taken).await;
    snapshot.map_err(|failure| failure::from_call(&failure, &target.network, CommandStage::Untouched))
}

pub(super) async fn take(
    target: &AwsTarget,
    connected: &AwsConnection,
    taken: String,
) -> Result<Snapshot, CloudFailure> {
    let account = &connected.caller.account;
    let state_buckets = StateBucketNames {
        record: target.network.record_bucket(account),
        terraform: target.network.state_bucket(account),
    };
    Box::pin(aws::take_snapshot(&connected.cloud, target.name.as_str(), &connected.desired, &state_buckets, taken))
        .await
}

/// Reads every security group of a region. Also returns the denied queries, the account and region for the headline,
/// and the number of calls.
///
/// # Errors
/// No region is known, credentials are missing or wrong (exit 15), or AWS does not respond.
pub(crate) async fn all_groups(
    session: &Session,
    region: Option<&str>,
    profile: Option<&str>,
) -> Result<(Inventory, Vec<UnseenQuery>, String, usize), CommandError> {
    let network = connection::network_in_region(region, profile).await?;
    let clients = AwsClients::connect(&connection::client_options(session, &network)).await;
    let clients = clients.map_err(|error| CommandError::failed(error.to_string()).because_of_source(&error))?;
    let failed = |failure| failure::from_call(&failure, &network, CommandStage::Untouched);
    let account = clients.caller().await.map_err(failed)?.account;
    let (inventory, denied_queries) = aws::read_group_inventory(&clients).await.map_err(failed)?;

    let headline_suffix = format!(" in {account}/{}", network.region());
    let call_count = clients.log().count();
    Ok((inventory, denied_queries, headline_suffix, call_count))
}
