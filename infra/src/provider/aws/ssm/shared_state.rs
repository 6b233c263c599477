//! Reads and deletes the document in which releases up to 0.9.0 could share a cluster's secrets.
//!
//! It is stored in encrypted SSM parameters outside the cluster's own path.
//!
//! The document is opaque here. It is split into chunks named after its digest, and one more parameter points to the
//! current revision.

use aws_smithy_types::base64;
use sha2::{Digest, Sha256};

use super::parameter::{filter, list};
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::aws::material::Secret;
use crate::provider::aws::operation::none_if_not_found;
use crate::provider::{CloudFailure, FailureClass};

const GET: &str = "ssm:GetParameter";
/// The parameter that points to the current revision.
const CURRENT: &str = "current";
/// Maximum chunks to read: twice what the maximum numbers of nodes and tokens need.
const MAX_CHUNKS: usize = 1024;

/// The store for one cluster's shared document. Every operation is idempotent.
pub struct SharedStateStore<'a> {
    clients: &'a AwsClients,
    path: String,
}

impl<'a> SharedStateStore<'a> {
    /// Returns the store under the SSM path `path`.
    #[must_use]
    pub fn of(clients: &'a AwsClients, path: String) -> Self {
        Self { clients, path }
    }

    /// Returns a document's revision id: the first 32 hexadecimal digits of its SHA-256.
    #[must_use]
    pub fn revision(document: &Secret) -> String {
        hex::encode(&Sha256::digest(document.expose().as_bytes())[..16])
    }

    /// Returns whether the store has any parameter. This needs no permission to read them.
    ///
    /// # Errors
    /// The listing failed.
    pub async fn exists(&self) -> Result<bool, CloudFailure> {
        Ok(!self.names().await?.is_empty())
    }

    /// Returns the document, or `None` if nothing is shared.
    ///
    /// # Errors
    /// The read failed, or the document is incomplete because another operator may be replacing it.
    pub async fn read(&self) -> Result<Option<Secret>, CloudFailure> {
        let Some(revision) = self.get(CURRENT).await? else { return Ok(None) };
        let mut bytes = Vec::new();
        for index in 0..MAX_CHUNKS {
            let Some(chunk) = self.get(&format!("{revision}-{index}")).await? else { break };
            bytes.extend(base64::decode(chunk).unwrap_or_default());
        }

        // A revision is the document's digest, so this comparison also detects a missing or undecodable chunk.
        match String::from_utf8(bytes).map(Secret::new) {
            Ok(document) if Self::revision(&document) == revision => Ok(Some(document)),
            _ => Err(incomplete_response(GET, "complete shared state", FailureClass::Transient)),
        }
    }

    /// Deletes the document and all its parameters.
    ///
    /// # Errors
    /// A call failed.
    pub async fn withdraw(&self) -> Result<(), CloudFailure> {
        // The pointer goes first, so that an interrupted deletion leaves no incomplete document.
        let mut names = self.names().await?;
        names.sort_by_key(|name| name != CURRENT);
        for name in names {
            let call = || self.clients.ssm.delete_parameter().name(format!("{}/{name}", self.path)).send();
            none_if_not_found(self.clients.call_idempotent("ssm:DeleteParameter", call).await)?;
        }
        Ok(())
    }

    async fn names(&self) -> Result<Vec<String>, CloudFailure> {
        let all = list(self.clients, vec![filter("Path", "OneLevel", &self.path)?]).await?;
        Ok(all.iter().filter_map(|parameter| Some(parameter.name()?.rsplit('/').next()?.to_owned())).collect())
    }

    async fn get(&self, name: &str) -> Result<Option<String>, CloudFailure> {
        let call =
            || self.clients.ssm.get_parameter().name(format!("{}/{name}", self.path)).with_decryption(true).send();
        Ok(none_if_not_found(self.clients.read(GET, call).await)?.and_then(|response| response.parameter?.value))
    }
}
