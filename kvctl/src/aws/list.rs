//! The AWS clusters in this machine's contexts and state directories, and those that only the account knows.
//!
//! Only `discover` calls AWS. `status` reports the resources of one cluster.

use std::collections::BTreeSet;

use infra::provider::aws::{self, AwsClients};
use infra::topology::ClusterName;

use super::account::connection;
use super::account::failure::{self, CommandStage};
use super::definition::state_dirs::{AwsClusterDir, AwsClusterDirs};
use crate::context::Contexts;
use crate::error::CommandError;
use crate::lifecycle::listing::ListedCluster;
use crate::session::Session;
use crate::ui::pluralize;

/// Returns the known AWS clusters, sorted by name.
pub(crate) fn clusters(session: &Session) -> Result<Vec<ListedCluster>, CommandError> {
    let state_dirs = AwsClusterDirs::load(session, &Contexts::load(&session.settings.state_dir)?)?;
    let to_row = |entry: &AwsClusterDir| {
        ListedCluster::new(&entry.label, "aws", format!("aws {}", entry.describe_location()), Some(&entry.dir))
    };
    Ok(state_dirs.known().iter().map(to_row).collect())
}

/// Searches regions, by default the configured one, for clusters that this machine does not know.
///
/// # Errors
/// A region is invalid or cannot be read. A partial list would look like a complete one.
pub(crate) async fn discover(session: &Session, regions: &[String]) -> Result<Vec<ListedCluster>, CommandError> {
    let state_dirs = AwsClusterDirs::load(session, &Contexts::load(&session.settings.state_dir)?)?;
    let mut regions: BTreeSet<Option<&str>> = regions.iter().map(|region| Some(region.as_str())).collect();
    if regions.is_empty() {
        let configured_region = None;
        regions.insert(configured_region);
    }

    let mut rows = Vec::new();
    for region in regions {
        let profile = None;
        let network = connection::network_in_region(region, profile).await?;
        let clients = AwsClients::connect(&connection::client_options(session, &network)).await;
        let clients = clients.map_err(|error| CommandError::failed(error.to_string()).because_of_source(&error))?;
        let failed = |failure| failure::from_call(&failure, &network, CommandStage::Untouched);
        let account = clients.caller().await.map_err(failed)?.account;

        let mut found = aws::discover_clusters(&clients).await.map_err(failed)?;
        // Anybody in the account can write tags, so only a valid name counts.
        found.retain(|name, _| name.parse::<ClusterName>().is_ok());
        let region = network.region();
        session.ui.note(format!("found {} in {account}/{region}", pluralize(found.len(), "cluster")));

        for (name, resources) in found {
            let is_same =
                |entry: &AwsClusterDir| entry.dir.cluster().as_str() == name && entry.is_in(region, Some(&account));
            if state_dirs.known().iter().any(is_same) {
                continue;
            }
            let instances = pluralize(resources.running_instances, "running instance");
            let state = format!("aws {account}/{region}, {instances}, {}", pluralize(resources.volumes, "volume"));
            rows.push(ListedCluster::new(&name, "aws", state, None));
        }
    }

    if !rows.is_empty() {
        session.ui.note(
            "to use one that is not known here, write its provider, project, environment and region to a file, then \
             run: kvctl cluster share --fetch -f cluster.yaml",
        );
    }
    Ok(rows)
}
