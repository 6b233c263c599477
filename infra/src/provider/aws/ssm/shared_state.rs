//! The document through which operators of release 0.3.0 shared a cluster's secrets.
//!
//! It is stored in encrypted SSM parameters outside the cluster's own path.
//!
//! The document is opaque here. It is split into chunks named after its digest, and one more parameter points to the
//! current revision. The pointer is written last, so a killed writer leaves the previous revision intact.

use aws_sdk_ssm::types::ParameterType;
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
/// Bytes per chunk. In base64, they fill a standard-tier parameter.
const CHUNK_BYTES: usize = 3072;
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

    /// Returns the current revision, or `None` if nothing is shared.
    ///
    /// # Errors
    /// The read failed.
    pub async fn current(&self) -> Result<Option<String>, CloudFailure> {
        self.get(CURRENT).await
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
        let Some(revision) = self.current().await? else { return Ok(None) };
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

    /// Stores `document`, encrypted with the KMS key `key` or the account's default, and deletes earlier revisions.
    ///
    /// # Errors
    /// A call failed. Either the old or the new revision is current, and it is complete.
    pub async fn write(&self, document: &Secret, key: Option<&str>) -> Result<(), CloudFailure> {
        let revision = Self::revision(document);
        let existing = self.names().await?;
        for (index, chunk) in document.expose().as_bytes().chunks(CHUNK_BYTES).enumerate() {
            let name = format!("{revision}-{index}");
            // SSM allows few writes per second, so a retry skips the chunks that were already written.
            if !existing.contains(&name) {
                self.put(&name, &base64::encode(chunk), key).await?;
            }
        }
        self.put(CURRENT, &revision, key).await?;

        let obsolete_chunks = existing.iter().filter(|name| *name != CURRENT && !name.starts_with(&revision));
        self.delete(obsolete_chunks).await
    }

    /// Deletes the document and all its parameters.
    ///
    /// # Errors
    /// A call failed.
    pub async fn withdraw(&self) -> Result<(), CloudFailure> {
        self.delete(self.names().await?.iter()).await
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

    async fn put(&self, name: &str, value: &str, key: Option<&str>) -> Result<(), CloudFailure> {
        let call = self.clients.ssm.put_parameter().name(format!("{}/{name}", self.path)).value(value).overwrite(true);
        let call = call.r#type(ParameterType::SecureString).set_key_id(key.map(str::to_owned));
        self.clients.call_idempotent("ssm:PutParameter", || call.clone().send()).await.map(drop)
    }

    async fn delete(&self, names: impl Iterator<Item = &String>) -> Result<(), CloudFailure> {
        for name in names {
            let call = || self.clients.ssm.delete_parameter().name(format!("{}/{name}", self.path)).send();
            none_if_not_found(self.clients.call_idempotent("ssm:DeleteParameter", call).await)?;
        }
        Ok(())
    }
}
