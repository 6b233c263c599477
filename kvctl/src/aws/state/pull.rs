//! Brings the state directory up to date from AWS. Nothing in AWS is changed.
//!
//! Shared secrets come from the cluster's record in S3, or from a bundle that an earlier release left in Parameter
//! Store. Without sharing, the parameters that the nodes read supply everything but the CA's key and the admin
//! token. Local secrets that AWS never had are saved before they are replaced.

use std::time::Duration;

use infra::provider::FailureClass;
use infra::provider::aws::{Secret, SharedStateStore};
use infra::terraform::secret_paths;
use kvnode_runtime::clock;

use super::bundle::{self, CA_FILE, FileSet, MOVED_NOTICE, StateBundle, TOKENS};
use super::cache::{self, CachedVersions, ParameterRevision, REVISION_FILE};
use super::record::{ClusterConfig, EncryptedSecrets, StateFiles, decrypt, digest};
use super::remote::{ParameterStoreCopy, RemoteState};
use crate::aws::account::connection::{AwsTarget, resolve};
use crate::aws::account::daemon_record;
use crate::aws::account::state_dir::{self, save_json};
use crate::aws::control::material;
use crate::context::{AwsEngine, AwsLocation};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;
use crate::state;
use crate::state::aws::{UNDELIVERED_FILE, load_json};
use crate::tools::embedded;

/// How long a command that also works from the cache waits for AWS.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(15);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(250);
/// The parameters that every cluster has, whatever its nodes.
const COMMON_PARAMETERS: [&str; 3] = ["ca.pem", "gossip-keyring", "tokens"];

/// Whether a command fetches the cluster's secrets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SecretUse {
    None,
    /// Only shared secrets that this machine has fetched before, so a read-only role never asks for them.
    IfCached,
    /// Like `IfCached`, and otherwise only what the nodes read. That never includes the CA's key or the admin token.
    OfNodes,
    /// If the shared secrets cannot be read, the nodes' parameters are used. They suffice for a repair.
    Required,
    /// Like `Required`, without that fallback.
    All,
}

/// Like [`resolve`], after updating the directory from AWS.
///
/// # Errors
/// The credentials are unusable, or required secrets cannot be fetched. Other failures are warnings.
pub(crate) async fn resolve_current(
    session: &Session,
    request: &ClusterRequest,
    secrets: SecretUse,
) -> Result<AwsTarget, CommandError> {
    let mut remote = RemoteState::connect(session, &resolve(session, request)?).await?;
    match Box::pin(remote.refresh(secrets)).await {
        Err(error) if !matches!(secrets, SecretUse::Required | SecretUse::OfNodes) => {
            warn_of_stale_cache(session, error.message());
        }
        other => other?,
    }

    // The refresh may have changed the saved specification, so the cluster is loaded again.
    resolve(session, request)
}

/// Updates the specification in the directory, for a command whose result would be wrong with any other.
///
/// # Errors
/// The credentials are unusable, or the record cannot be read (exit 11). A request with a file does not need the record.
pub(crate) async fn refresh_specification(session: &Session, request: &ClusterRequest) -> Result<(), CommandError> {
    let mut remote = RemoteState::connect(session, &resolve(session, request)?).await?;
    let refresh = Box::pin(remote.refresh_config());
    let refreshed = clock::until(clock::monotonic_now() + REFRESH_TIMEOUT, refresh).await;
    let Err(error) = refreshed.unwrap_or_else(|| Err(CommandError::failed("no response in time"))) else {
        return Ok(());
    };

    if request.file.is_some() {
        warn_of_stale_cache(session, error.message());
        return Ok(());
    }
    let message = format!("cannot read the specification of {}: {}", remote.target.name, error.message());
    let unknown = error.hints().iter().fold(CommandError::new(Exit::Undetermined, message), CommandError::hint);
    Err(unknown.hint("or pass the specification: -f cluster.yaml"))
}

/// Updates the directory with its secrets if the cluster has a record, and warns if that fails.
pub(crate) async fn refresh_credentials(session: &Session, target: &AwsTarget) {
    let has_seen_record = CachedVersions::load(&target.dir).is_ok_and(|cached| cached.config.is_some());
    if !has_seen_record {
        return;
    }
    let refresh = Box::pin(async { RemoteState::connect(session, target).await?.refresh(SecretUse::Required).await });
    match clock::until(clock::monotonic_now() + REFRESH_TIMEOUT, refresh).await {
        Some(Ok(())) => {}
        Some(Err(error)) => warn_of_stale_cache(session, error.message()),
        None => warn_of_stale_cache(session, "AWS does not respond"),
    }
}

fn warn_of_stale_cache(session: &Session, reason: &str) {
    session.ui.warn(format!("warning: this machine's copy of the cluster's state may be out of date: {reason}"));
}

impl RemoteState {
    async fn refresh(&mut self, secrets: SecretUse) -> Result<(), CommandError> {
        // Lock before reading, or an older record could overwrite what a concurrent command has just published.
        let _lock = match cache::lock_cache(&self.target.dir) {
            // The command that holds the lock keeps the directory current.
            Err(state::Error::Busy { .. }) => return Ok(()),
            lock => lock?,
        };
        self.load().await?;
        self.pull(secrets).await
    }

    /// Like `refresh` without secrets, but if another command holds the lock, it waits until the directory is current.
    async fn refresh_config(&mut self) -> Result<(), CommandError> {
        loop {
            let lock = cache::lock_cache(&self.target.dir);
            self.load().await?;
            if !matches!(lock, Err(state::Error::Busy { .. })) {
                let _lock = lock?;
                return self.pull(SecretUse::None).await;
            }
            if self.record.config.as_ref().map(digest) == CachedVersions::load(&self.target.dir)?.config {
                return Ok(());
            }
            clock::sleep(LOCK_RETRY_DELAY).await;
        }
    }

    /// Updates the directory from the loaded record. The caller holds [`cache::lock_cache`].
    pub(super) async fn pull(&mut self, secrets: SecretUse) -> Result<(), CommandError> {
        let cached = CachedVersions::load(&self.target.dir)?;
        Box::pin(self.pull_config(&cached)).await?;

        let wants_secrets = match secrets {
            SecretUse::None => false,
            SecretUse::IfCached => self.record.secrets.is_some() && cached.secrets.is_some(),
            SecretUse::OfNodes if self.record.secrets.is_some() && cached.secrets.is_none() => {
                return Box::pin(self.pull_only_node_secrets(&cached)).await;
            }
            SecretUse::OfNodes | SecretUse::Required | SecretUse::All => true,
        };
        if !wants_secrets {
            return Ok(());
        }

        self.pull_secrets(secrets, &cached).await
    }

    /// Fetches the nodes' part of the shared secrets. It is not marked as current, so it is never published.
    async fn pull_only_node_secrets(&self, cached: &CachedVersions) -> Result<(), CommandError> {
        Box::pin(self.pull_node_parameters(cached)).await?;
        let fetched = digest(&FileSet::Secret.read(&self.target.dir)?);
        CachedVersions::update(&self.target.dir, |cached| cached.local_secrets = Some(fetched))
    }

    /// Fetches the secrets from the record, else the bundle, else the nodes' parameters, and marks them as current.
    async fn pull_secrets(&mut self, secret_use: SecretUse, cached: &CachedVersions) -> Result<(), CommandError> {
        if let Some(encrypted) = self.record.secrets.clone() {
            if let Err(error) = self.pull_encrypted(&encrypted, cached).await {
                // `pull_encrypted` sets `data_key` as soon as it has read the key.
                let is_key_unreadable = self.data_key.is_none();
                if matches!(secret_use, SecretUse::Required | SecretUse::OfNodes) && is_key_unreadable {
                    // The nodes have only some of the secrets. They are not marked current, so they are not published.
                    return self.fall_back_to_node_parameters(error, cached).await;
                }
                return Err(error);
            }
        } else {
            self.parameter_store_copy = Box::pin(self.pull_shared_parameters(cached)).await?;
            if self.parameter_store_copy.is_none() {
                Box::pin(self.pull_node_parameters(cached)).await?;
            }
        }

        self.has_current_secrets = true;
        let is_new_version = cached.secrets != self.record.secrets_digest;
        if is_new_version {
            self.mark_secrets_current()?;
        }
        Ok(())
    }

    /// Fetches the nodes' secrets after the shared ones failed with `error`. Returns that error if the nodes have none.
    async fn fall_back_to_node_parameters(
        &self,
        error: CommandError,
        cached: &CachedVersions,
    ) -> Result<(), CommandError> {
        let nodes_have_secrets = self.read_tokens_parameter().await?.is_some();
        if !nodes_have_secrets {
            return Err(error);
        }

        let reason = error.message();
        self.session.ui.warn(format!("warning: only the nodes' secrets are available: {reason}"));
        Box::pin(self.pull_node_parameters(cached)).await
    }

    pub(super) fn mark_secrets_current(&self) -> Result<(), CommandError> {
        let local = digest(&FileSet::Secret.read(&self.target.dir)?);
        CachedVersions::update(&self.target.dir, |cached| {
            cached.secrets.clone_from(&self.record.secrets_digest);
            cached.local_secrets = Some(local);
        })
    }

    pub(super) fn mark_config_current(&self) -> Result<(), CommandError> {
        CachedVersions::update(&self.target.dir, |cached| {
            cached.config = self.record.config.as_ref().map(digest);
            cached.is_shared = self.record.secrets.is_some();
        })
    }

    /// Writes the record's specification to the directory, unless the directory already has that version. If the
    /// record has none, only the cluster's kvnode binary is looked up and saved.
    async fn pull_config(&self, cached: &CachedVersions) -> Result<(), CommandError> {
        let Self { session, target, connected, .. } = self;
        let saved = cache::saved_target(session, target)?;

        if let Some(config) = &self.record.config {
            let is_up_to_date = cached.config == Some(digest(config)) && saved.is_some();
            if !is_up_to_date {
                cache::write_config(session, target, &connected.caller, config)?;
            }
        } else {
            self.record_newest_binary(saved.as_ref().unwrap_or(target)).await?;
        }
        self.mark_config_current()
    }

    /// Notes the newest uploaded kvnode as the binary of `cluster`. Release 0.3.0 kept no record, but its last `up` or
    /// upgrade uploaded that one.
    async fn record_newest_binary(&self, cluster: &AwsTarget) -> Result<(), CommandError> {
        let bucket = self.target.network.bucket(&self.connected.caller.account);
        match self.connected.cloud.newest_binary(&bucket).await {
            Ok(newest) => daemon_record::record_binary(cluster, newest.as_deref()),
            // A later step reports a bucket that is foreign or cannot be read.
            Err(failure) if matches!(failure.class, FailureClass::Denied | FailureClass::Invalid) => Ok(()),
            Err(failure) => Err(self.call_error(&failure)),
        }
    }

    /// Decrypts the record's secrets into the directory, unless it already has all of them in that version.
    async fn pull_encrypted(&mut self, shared: &EncryptedSecrets, cached: &CachedVersions) -> Result<(), CommandError> {
        let local = FileSet::Secret.read(&self.target.dir)?;
        if self.is_current(&local, cached) && bundle::is_complete(&local) {
            return Ok(());
        }

        let key = self.read_data_key(&shared.key_name).await?;
        let files = decrypt(&shared.data, key).ok_or_else(|| self.corrupt_error())?;
        self.replace_secrets(&files, cached)?;
        self.mark_secrets_current()
    }

    /// Whether the directory has seen the last change of the secrets.
    fn is_current(&self, local: &StateFiles, cached: &CachedVersions) -> bool {
        let latest = self.record.secrets_digest.as_ref();
        latest.is_some_and(|latest| cached.secrets.as_ref() == Some(latest) || digest(local) == *latest)
    }

    /// Makes `files` the directory's secrets. Unpublished local changes that would be lost are first saved to a file.
    fn replace_secrets(&self, files: &StateFiles, cached: &CachedVersions) -> Result<(), CommandError> {
        let dir = &self.target.dir;
        let ui = &self.session.ui;
        let local = FileSet::Secret.read(dir)?;
        if local == *files {
            return Ok(());
        }
        let loses_files = local.iter().any(|(name, text)| files.get(name) != Some(text));
        let has_unpublished_changes = cached.local_secrets != Some(digest(&local));
        if loses_files && has_unpublished_changes {
            let name = format!("replaced-{}.json", clock::wall_micros());
            save_json(dir, &name, &local)?;
            let path = dir.root().join(name);
            ui.warn(format!("warning: this machine's secrets differed from those in AWS; see {}", path.display()));
        }
        FileSet::Secret.write(dir, files)?;
        ui.note(format!("fetched the secrets of {} from AWS", self.target.name));
        Ok(())
    }

    /// Updates the directory from the bundle in Parameter Store. If no bundle is available to this operator, it deletes
    /// the saved revision and returns `None`.
    async fn pull_shared_parameters(
        &self,
        cached: &CachedVersions,
    ) -> Result<Option<ParameterStoreCopy>, CommandError> {
        let target = &self.target;
        let last_fetched = load_json::<ParameterRevision>(&target.dir, REVISION_FILE)?;
        let was_fetched_before = last_fetched.is_some();
        let Some(text) = self.read_shared_bundle(was_fetched_before).await? else {
            embedded::remove(&target.dir.root().join(REVISION_FILE))?;
            return Ok(None);
        };
        let shared = StateBundle::parse(&text).ok_or_else(|| {
            CommandError::failed(format!("{} cannot be read", target.network.shared_path()))
                .hint("use the release of kvctl that shared it")
        })?;
        let StateBundle { network, existing, engine, key, files } = shared;
        let (public_files, secrets) = bundle::split(files, &target.dir)?;

        let current = ParameterRevision { revision: SharedStateStore::revision(&text), key: key.clone() };
        let is_same_revision = last_fetched.is_some_and(|last| last.revision == current.revision);
        let is_up_to_date = is_same_revision && bundle::is_complete(&FileSet::Secret.read(&target.dir)?);
        if !is_up_to_date {
            // Changes of the specification go only to the record, so the bundle's can be outdated.
            if self.record.config.is_none() {
                let endpoint = self.look_up_endpoint().await?;
                let config = ClusterConfig { network, existing, engine, endpoint, files: public_files };
                cache::write_config(&self.session, target, &self.connected.caller, &config)?;
            }
            self.replace_secrets(&secrets, cached)?;
            save_json(&target.dir, REVISION_FILE, &current)?;
        }
        Ok(Some(ParameterStoreCopy { secrets, kms_key: key }))
    }

    /// Returns the endpoint of the load balancer, which a bundle does not include.
    async fn look_up_endpoint(&self) -> Result<Option<String>, CommandError> {
        let host = self.connected.cloud.balancer_host(&self.target.network.name("alb")).await;
        Ok(host.map_err(|failure| self.call_error(&failure))?.map(|host| self.target.endpoint(&host)))
    }

    /// Reads the bundle from Parameter Store. Returns `None` if there is none, or if access is denied and this
    /// directory has never fetched it.
    async fn read_shared_bundle(&self, was_fetched_before: bool) -> Result<Option<Secret>, CommandError> {
        let store = self.parameter_store();
        let read = async {
            let is_shared = was_fetched_before || store.exists().await?;
            if is_shared { store.read().await } else { Ok(None) }
        };
        let text = match read.await {
            // An operator who has never used the shared secrets need not have access to them.
            Err(failure) if failure.class == FailureClass::Denied && !was_fetched_before => None,
            text => text.map_err(|failure| self.call_error(&failure))?,
        };

        // Releases up to 0.9.0 left a notice in the place of secrets that had moved to the record.
        Ok(text.filter(|text| text.expose() != MOVED_NOTICE))
    }

    /// Fetches the secrets that the nodes read, for a cluster that is not shared.
    async fn pull_node_parameters(&self, cached: &CachedVersions) -> Result<(), CommandError> {
        let target = &self.target;
        let record_has_digest = self.record.secrets_digest.is_some();
        let local = FileSet::Secret.read(&target.dir)?;
        // Changes that have not reached the nodes yet are newer than the parameters, and must not be overwritten.
        // If the record has a digest of the secrets, that decides instead which side is newer.
        let has_undelivered_changes = local.get(UNDELIVERED_FILE).is_some_and(|items| !items.is_empty());
        if has_undelivered_changes && !record_has_digest {
            return Ok(());
        }

        if self.is_current(&local, cached) && local.contains_key(CA_FILE) {
            return Ok(());
        }

        let Some(fetched) = self.read_node_parameters().await? else {
            let has_outdated_secrets = record_has_digest && !local.is_empty();
            return if has_outdated_secrets { Err(self.outdated_secrets_error()) } else { Ok(()) };
        };

        let is_new_directory = local.is_empty();
        self.merge_node_secrets(fetched, is_new_directory, cached)
    }

    /// Writes the secrets `fetched` from the nodes' parameters over the directory's, and keeps its other secrets.
    /// `is_new_directory` means that the directory had no secrets before.
    fn merge_node_secrets(
        &self,
        fetched: StateFiles,
        is_new_directory: bool,
        cached: &CachedVersions,
    ) -> Result<(), CommandError> {
        // kvctl 0.1 kept the secrets in another directory. They are copied first, so that the merge includes them.
        state_dir::copy_legacy_secrets(&self.target.state_entry)?;
        let mut files = self.read_secrets_of_same_ca(&fetched)?;
        self.claim_directory()?;
        files.extend(fetched);
        self.take_over_delivery(&mut files, is_new_directory)?;
        self.replace_secrets(&files, cached)
    }

    /// Returns the directory's secrets. Fails if their CA is not that of `fetched`.
    fn read_secrets_of_same_ca(&self, fetched: &StateFiles) -> Result<StateFiles, CommandError> {
        let files = FileSet::Secret.read(&self.target.dir)?;
        if let Some(local_ca) = files.get(CA_FILE)
            && let Some(nodes_ca) = fetched.get(CA_FILE)
            && local_ca.trim() != nodes_ca.trim()
        {
            return Err(self.outdated_secrets_error());
        }

        Ok(files)
    }

    /// Ties the directory to this account and region, so that a cluster of the same name elsewhere does not get its
    /// secrets.
    fn claim_directory(&self) -> Result<(), CommandError> {
        let target = &self.target;
        // If the record has a specification, `pull_config` has saved the location with it.
        let is_location_unrecorded = target.pinned.is_none() && self.record.config.is_none();
        if is_location_unrecorded {
            let account = self.store.account.clone();
            let region = target.network.region().to_owned();
            state_dir::save_location(&target.state_entry, &AwsLocation { account, region, engine: AwsEngine::Sdk })?;
        }

        Ok(())
    }

    async fn read_tokens_parameter(&self) -> Result<Option<String>, CommandError> {
        let value = Box::pin(self.clients().read_parameter(&self.target.network.parameter(TOKENS))).await;
        Ok(value.map_err(|failure| self.call_error(&failure))?.map(|list| list.expose().to_owned()))
    }

    /// Marks the token list in `files` as undelivered, if another machine has not finished sending it to the nodes.
    fn take_over_delivery(&self, files: &mut StateFiles, is_new_directory: bool) -> Result<(), CommandError> {
        let Some(pending_digest) = &self.record.undelivered_tokens else { return Ok(()) };
        // Shared secrets include the pending list and its mark, so any machine that can read them can finish.
        if self.record.secrets.is_some() {
            return Ok(());
        }

        let has_pending_list = files.get(TOKENS).is_some_and(|list| digest(&list.trim()) == *pending_digest);
        if !has_pending_list {
            // Only the other machine has the list. A new directory discards it, because that machine may be lost.
            let message = format!("another machine has an unfinished change of tokens for {}", self.target.name);
            if !is_new_directory {
                return Err(CommandError::new(Exit::Refused, message)
                    .hint("nothing was changed; to finish it, run there: kvctl cluster up")
                    .hint("if that machine is lost, run that command with an empty state directory"));
            }
            self.session.ui.warn(format!("warning: {message}, which is discarded; check: kvctl token list"));
        }

        let undelivered_items = files.entry(UNDELIVERED_FILE.to_owned()).or_default();
        undelivered_items.push_str(TOKENS);
        undelivered_items.push('\n');
        Ok(())
    }

    /// Reads the nodes' secrets from Parameter Store, keyed by their paths in the state directory. Returns `None` if a
    /// parameter that every cluster has is missing. Any other missing parameter is left out.
    async fn read_node_parameters(&self) -> Result<Option<StateFiles>, CommandError> {
        let saved = cache::saved_target(&self.session, &self.target)?;
        let AwsTarget { network, dir, .. } = saved.as_ref().unwrap_or(&self.target);
        let mut files = StateFiles::new();
        for secret in secret_paths(network) {
            let value = self.clients().read_parameter(&network.parameter(&secret)).await;
            let value = value.map_err(|failure| self.call_error(&failure))?;
            let local_file = material::secret_file(dir, &secret);
            let is_in_every_cluster = COMMON_PARAMETERS.contains(&secret.as_str());

            if let Some(value) = value
                && let Some(path) = &local_file
                && let Ok(file_name) = path.strip_prefix(dir.root())
            {
                files.insert(file_name.display().to_string(), value.expose().to_owned());
            } else if is_in_every_cluster {
                return Ok(None);
            }
        }
        Ok(Some(files))
    }

    fn outdated_secrets_error(&self) -> CommandError {
        let name = &self.target.name;
        let root = self.target.dir.root().display();
        CommandError::new(Exit::Refused, format!("the secrets in {root} are not the current ones of {name}"))
            .hint("nothing was changed; on the machine of the last change, run: kvctl cluster share")
            .hint("if that machine is lost, move this directory away")
    }
}
