//! Writes the state directory's changes to AWS, and starts or stops the sharing of secrets.
//!
//! Each write happens under the lock. The specification and the secrets change in one write, so an interrupted command
//! leaves either the old state or the new one.
//!
//! Shared secrets are kept in the cluster's record in S3, encrypted with a data key from Secrets Manager. Secrets that an
//! earlier release shared in Parameter Store are never written there again, so they must move before they can change.

use infra::provider::aws::Secret;
use infra::provider::{CloudFailure, FailureClass};

use super::bundle::{FileSet, undelivered_tokens};
use super::cache::{self, CachedVersions, REVISION_FILE};
use super::record::{ClusterConfig, DataKey, EncryptedSecrets, StateFiles, digest, encrypt};
use super::remote::{LockStatus, POLICY_HINT, RemoteState};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::state::secrets;
use crate::tools::embedded;

impl RemoteState {
    /// Publishes the directory's changes. A directory without a saved specification has nothing to publish.
    pub(super) async fn publish(&mut self) -> Result<(), CommandError> {
        let Some(config) = self.local_config()? else { return Ok(()) };
        if let Some(copy) = &self.parameter_store_copy
            && copy.secrets != FileSet::Secret.read(&self.target.dir)?
        {
            return Err(self.unmoved_secrets_error());
        }

        let changed_secrets = self.changed_secrets()?;
        let is_config_published = self.record.config.as_ref().map(digest) == Some(digest(&config));
        if changed_secrets.is_none() && is_config_published {
            return Ok(());
        }

        self.lock().await?;
        if self.status == LockStatus::Unavailable {
            // This identity may not create the bucket, and `lock` has warned that the state stays on this machine.
            return Ok(());
        }

        let encrypted = self.encrypt_if_shared(changed_secrets.as_ref()).await?;
        self.write_state(Some(config), changed_secrets.as_ref(), encrypted).await
    }

    /// Returns the record's encrypted secrets, updated with any `changed_secrets`. `None` means they are not shared.
    async fn encrypt_if_shared(
        &mut self,
        changed_secrets: Option<&StateFiles>,
    ) -> Result<Option<EncryptedSecrets>, CommandError> {
        let mut encrypted = self.record.secrets.clone();
        if let Some(encrypted) = &mut encrypted
            && let Some(changed_secrets) = changed_secrets
        {
            self.require_all_secrets()?;
            let key = self.read_data_key(&encrypted.key_name).await?;
            let nonce = rand::random();
            encrypted.data = encrypt(changed_secrets, key, nonce);
        }
        Ok(encrypted)
    }

    fn local_config(&self) -> Result<Option<ClusterConfig>, CommandError> {
        let Some(mut config) = cache::read_config(&self.session, &self.target)? else { return Ok(None) };
        // The endpoint comes from the context, which the operator may have deleted.
        if config.endpoint.is_none() && self.target.network.has_load_balancer() {
            config.endpoint = self.record.config.as_ref().and_then(|recorded| recorded.endpoint.clone());
        }
        Ok(Some(config))
    }

    /// Returns the directory's secret files if they have changes to publish.
    fn changed_secrets(&self) -> Result<Option<StateFiles>, CommandError> {
        // Secrets that this command has not fetched may be outdated, and must not overwrite those in AWS.
        if !self.has_current_secrets {
            return Ok(None);
        }
        let files = FileSet::Secret.read(&self.target.dir)?;
        let cached = CachedVersions::load(&self.target.dir)?;
        let is_published = self.record.secrets_digest.is_some() && cached.local_secrets == Some(digest(&files));
        Ok(if is_published || files.is_empty() { None } else { Some(files) })
    }

    /// A directory that has lost a secret must not be shared, or the other operators would lose it too.
    pub(super) fn require_all_secrets(&self) -> Result<(), CommandError> {
        Ok(secrets::ensure_for_nodes(&self.target.dir, std::iter::empty(), true)?)
    }

    /// Writes the record, and notes in the directory that it has this version. Of the plain `secret_files`, the record
    /// gets only digests; `None` keeps the recorded ones.
    async fn write_state(
        &mut self,
        config: Option<ClusterConfig>,
        secret_files: Option<&StateFiles>,
        encrypted: Option<EncryptedSecrets>,
    ) -> Result<(), CommandError> {
        debug_assert!(self.status == LockStatus::Held, "the state is published only under the cluster's lock");
        self.write(|record| {
            record.config = config;
            record.secrets = encrypted;
            if let Some(files) = secret_files {
                record.secrets_digest = Some(digest(files));
                record.undelivered_tokens = undelivered_tokens(files).as_ref().map(digest);
            }
        })
        .await?;

        self.mark_config_current()?;
        if secret_files.is_some() {
            self.mark_secrets_current()?;
            Box::pin(self.update_summary()).await;
        }
        Ok(())
    }

    /// Refuses a change of secrets that are shared in Parameter Store. Other operators would keep fetching the old ones.
    pub(super) fn unmoved_secrets_error(&self) -> CommandError {
        let name = &self.target.name;
        CommandError::new(
            Exit::Refused,
            format!("the secrets of {name} cannot be changed while they are in Parameter Store"),
        )
        .hint("to move them to the cluster's state, encrypted: kvctl cluster share")
        .hint("to keep them only on this machine: kvctl cluster share --stop")
    }

    /// Shares the secrets under a new data key. The inner error says that Secrets Manager did not take the key.
    pub(super) async fn share(&mut self, kms_key: Option<String>) -> Result<Result<(), CloudFailure>, CommandError> {
        self.require_all_secrets()?;
        self.lock().await?;
        if self.status == LockStatus::Unavailable {
            let message = format!("the secrets cannot be shared without {}", self.store.url());
            return Err(CommandError::new(Exit::Credentials, message).hint(POLICY_HINT));
        }

        // The KMS key protects the data key in Secrets Manager. By default it stays the one that was used before.
        let kms_key = kms_key
            .or_else(|| self.record.secrets.as_ref()?.kms_key.clone())
            .or_else(|| self.parameter_store_copy.as_ref()?.kms_key.clone());

        let (key_name, data_key) = match self.create_data_key(kms_key.as_deref()).await? {
            Ok(created) => created,
            Err(failure) => return Ok(Err(failure)),
        };

        let files = FileSet::Secret.read(&self.target.dir)?;
        let nonce = rand::random();
        let shared = EncryptedSecrets { key_name, kms_key, data: encrypt(&files, data_key, nonce) };
        self.write_state(self.local_config()?, Some(&files), Some(shared)).await?;
        self.data_key = Some(data_key);
        self.parameter_store_copy = None;

        self.delete_unused_keys().await?;
        self.delete_parameter_store_copy().await?;
        Ok(Ok(()))
    }

    /// Stores a random key in Secrets Manager, and returns its name and value. The inner error is from that service.
    async fn create_data_key(
        &mut self,
        kms_key: Option<&str>,
    ) -> Result<Result<(String, DataKey), CloudFailure>, CommandError> {
        // The record lists the name before the secret exists, so that an interrupted run leaves no unknown secret.
        let key_name = format!("{}{:016x}", self.key_prefix(), rand::random::<u64>());
        self.write(|record| record.key_names.push(key_name.clone())).await?;

        let data_key: DataKey = rand::random();
        let value = Secret::new(hex::encode(data_key));
        let mut tags = self.store.bucket.tags.clone();
        tags.insert("Name".to_owned(), key_name.clone());
        let created = Box::pin(self.clients().create_secret(&key_name, &value, kms_key, &tags)).await;
        if let Err(failure) = created {
            // After any failure but a denial the secret may exist, so its name stays listed for a later cleanup.
            if failure.class == FailureClass::Denied {
                self.write(|record| record.key_names.retain(|name| *name != key_name)).await?;
            }
            return Ok(Err(failure));
        }
        Ok(Ok((key_name, data_key)))
    }

    /// Deletes the shared secrets from the record and from Parameter Store. Their data keys are deleted too, so the
    /// secrets in old versions of the record can no longer be decrypted.
    pub(super) async fn stop_sharing(&mut self) -> Result<(), CommandError> {
        if self.record.secrets.is_some() {
            self.lock().await?;
            self.write(|record| record.secrets = None).await?;
            self.mark_config_current()?;
        }

        let is_in_parameter_store = self.parameter_store_copy.take().is_some();
        if is_in_parameter_store {
            // The deletion of the parameters below needs the lock too.
            self.lock().await?;
        }
        self.delete_unused_keys().await?;
        self.delete_parameter_store_copy().await
    }

    fn key_prefix(&self) -> String {
        format!("{}.shared/key.", self.target.name)
    }

    /// Deletes the data keys that the record lists from Secrets Manager, except the one that encrypts the secrets now.
    async fn delete_unused_keys(&mut self) -> Result<(), CommandError> {
        let used = Vec::from_iter(self.record.secrets.as_ref().map(|shared| shared.key_name.clone()));
        if self.record.key_names == used {
            return Ok(());
        }

        self.lock().await?;
        // The prefix limits the deletion to this cluster's keys, whatever names the record lists.
        let is_unused = |name: &&String| !used.contains(name) && name.starts_with(&self.key_prefix());
        for name in self.record.key_names.iter().filter(is_unused) {
            Box::pin(self.clients().delete_secret(name)).await.map_err(|failure| self.call_error(&failure))?;
        }
        self.write(|record| record.key_names = used).await
    }

    /// Deletes the copy in Parameter Store, and the local file that says which revision of it this directory has seen.
    async fn delete_parameter_store_copy(&self) -> Result<(), CommandError> {
        Box::pin(self.parameter_store().withdraw()).await.map_err(|failure| self.call_error(&failure))?;
        Ok(embedded::remove(&self.target.dir.root().join(REVISION_FILE))?)
    }
}
