//! The summary of a cluster's secrets and nodes, which lets a role that can reach neither make a complete plan.
//!
//! It holds no secret, and is an S3 object of its own, because earlier releases refuse a record with unknown fields. It
//! is only a copy: kvctl writes it after each change of the secrets, and `up` corrects it without taking the lock.

use std::collections::BTreeMap;

use infra::provider::aws::{AwsClients, RecordStore, StoredRecord};
use infra::topology::NodeName;
use kvnode_api::tokens::TokenListDocument;
use serde::{Deserialize, Serialize};

use super::remote::{RemoteState, record_store};
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::error::CommandError;
use crate::lifecycle::unfinished::Unfinished;
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;
use crate::state::{renewal, secrets};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClusterSummary {
    /// The tokens' names, hashes and grants.
    pub(crate) tokens: Option<TokenListDocument>,
    /// When the first certificate becomes due, in seconds since 1970.
    pub(crate) renewal_after: Option<i64>,
    pub(crate) has_undelivered_credentials: bool,
    pub(crate) releases: Option<ObservedReleases>,
}

/// The release that each node ran when `up` last asked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ObservedReleases {
    /// The digest of the cluster's kvnode at that time. A roll that reaches every node changes it.
    pub(crate) binary: Option<String>,
    pub(crate) by_node: BTreeMap<NodeName, String>,
}

impl ClusterSummary {
    /// Reads the summary of a cluster.
    ///
    /// # Errors
    /// The reason that it cannot be used, as a clause for a plan.
    pub(crate) async fn read(session: &Session, target: &AwsTarget, connected: &AwsConnection) -> Result<Self, String> {
        let store = record_store(session, target, &connected.caller.account);
        read(&store, connected.cloud.clients())
            .await?
            .ok_or_else(|| "the cluster's state has no summary yet; the next `up` of this release writes it".to_owned())
    }
}

async fn read(store: &RecordStore, clients: &AwsClients) -> Result<Option<ClusterSummary>, String> {
    match Box::pin(store.read_summary(clients)).await {
        Ok(StoredRecord::Found { bytes, .. }) => Ok(serde_json::from_slice(&bytes).ok()),
        Ok(StoredRecord::NoBucket | StoredRecord::NoObject) => Ok(None),
        Err(failure) => Err(format!("the summary in the cluster's state cannot be read ({failure})")),
    }
}

impl RemoteState {
    /// Makes the summary match the directory's secrets, if those are current. A failure is only a warning, because the
    /// change that it describes has been made.
    pub(super) async fn update_summary(&self) {
        let dir = &self.target.dir;
        let Some(tokens) = secrets::list_tokens(dir).ok().filter(|_| self.has_current_secrets) else { return };
        // The command's own specification may yet be refused, and may lack a node whose certificate is due.
        let network = self.target.saved_or_desired_network();
        let renewal_after = renewal::first_due_after(dir, &CertificatePlan::of_network(&network));
        let has_undelivered_credentials = Unfinished::load(dir).has_undelivered_credentials();

        self.edit_summary(|summary| {
            // An operator of a cluster that is not shared may lack the admin token, which pruning spares.
            let caller = tokens.caller.or(summary.tokens.as_ref().and_then(|earlier| earlier.caller));
            summary.tokens = Some(TokenListDocument { caller, ..tokens });
            summary.renewal_after = renewal_after;
            summary.has_undelivered_credentials = has_undelivered_credentials;
        })
        .await;
    }

    async fn edit_summary(&self, edit: impl FnOnce(&mut ClusterSummary)) {
        if self.record.config.is_none() {
            return;
        }
        let before = read(&self.store, self.clients()).await.ok().flatten();
        let mut after = before.clone().unwrap_or_default();
        edit(&mut after);
        if before.as_ref() == Some(&after) {
            return;
        }

        let bytes = serde_json::to_vec(&after).expect("invariant: plain structs serialize");
        if let Err(failure) = Box::pin(self.store.write_summary(self.clients(), &bytes)).await {
            self.session
                .ui
                .warn(format!("warning: plans of read-only roles are outdated until the next up: {failure}"));
        }
    }
}

pub(crate) async fn record_releases(
    session: &Session,
    target: &AwsTarget,
    releases: ObservedReleases,
) -> Result<(), CommandError> {
    let mut remote = RemoteState::connect(session, target).await?;
    remote.load().await?;
    remote.edit_summary(|summary| summary.releases = Some(releases)).await;
    Ok(())
}
