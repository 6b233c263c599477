//! Reads, locks and writes a cluster's record in S3.
//!
//! The lock is part of the record, and every write is conditional. So taking the lock proves that nothing has changed
//! since the record was read, and a holder that has lost the lock cannot write.

use std::time::Duration;

use infra::provider::aws::{AwsClients, RecordStore, SharedStateStore, StateBucket, StateBucketError, StoredRecord};
use infra::provider::{CloudFailure, FailureClass};
use infra::resource::{CLUSTER_TAG, ROLE_TAG, Tags};
use infra::terraform::StateBackend;
use kvnode_runtime::clock;

use super::record::{DataKey, LOCK_LIFETIME, StateFiles, StateLock, StateRecord, digest};
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure::{self, CommandStage};
use crate::aws::account::state_dir::save_json;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::platform;
use crate::roll::runner::journal_file;
use crate::session::Session;
use crate::state::aws::load_json;
use crate::tools::embedded;

/// Holds a random number while this directory has the lock, so that the next command can follow a killed one at once.
const CLAIM_FILE: &str = "lock-claim.json";
/// Attempts of a write. It is repeated if it conflicts with an own write whose response was lost, or if S3 does
/// not find the object, as can happen in the first minutes of a versioned bucket.
const WRITE_ATTEMPTS: usize = 8;
const BUCKET_RETRY_DELAY: Duration = Duration::from_secs(5);
pub(super) const POLICY_HINT: &str = "for the permissions that this release needs: kvctl aws policy";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LockStatus {
    NotHeld,
    Held,
    /// Another operator has taken the lock over.
    Lost,
    /// This identity may not create the bucket, and `--without-lock` lets the command run without lock and record.
    Unavailable,
}

/// The secrets that an earlier release shared in Parameter Store.
pub(super) struct ParameterStoreCopy {
    pub(super) secrets: StateFiles,
    pub(super) kms_key: Option<String>,
}

/// One command's view of a cluster's state in AWS.
pub(super) struct RemoteState {
    pub(super) session: Session,
    pub(super) target: AwsTarget,
    pub(super) connected: AwsConnection,
    pub(super) store: RecordStore,
    pub(super) record: StateRecord,
    pub(super) status: LockStatus,
    pub(super) has_bucket: bool,
    /// Whether the directory's secrets are current. Otherwise they must not be published.
    pub(super) has_current_secrets: bool,
    pub(super) parameter_store_copy: Option<ParameterStoreCopy>,
    pub(super) data_key: Option<DataKey>,
    etag: Option<String>,
    /// Whether the last write failed because S3 did not find the record. The lock's renewal may have made that write.
    is_record_missing: bool,
}

/// Describes the bucket that holds the cluster's record. The bucket need not exist yet.
pub(super) fn record_store(session: &Session, target: &AwsTarget, account: &str) -> RecordStore {
    let name = target.network.record_bucket(account);

    // The bucket gets the same policy as Terraform's state bucket, under its own name.
    let mut backend = StateBackend::of(&target.network, account);
    backend.bucket.clone_from(&name);
    // The policy requires TLS, so it would lock out a plain HTTP endpoint.
    let is_plain_http = session.settings.aws.endpoint.as_deref().is_some_and(|url| url.starts_with("http://"));
    let policy = if is_plain_http { None } else { Some(backend.policy()) };
    let bucket = StateBucket { tags: bucket_tags(target, &name), name, policy };
    RecordStore { bucket, account: account.to_owned() }
}

/// Returns the tags of the specification and the standard tags, which take precedence.
fn bucket_tags(target: &AwsTarget, bucket_name: &str) -> Tags {
    let draft = target.network.draft();
    let standard_tags = [
        ("Region", draft.region.as_str()),
        ("Name", bucket_name),
        (CLUSTER_TAG, target.name.as_str()),
        (ROLE_TAG, "state"),
    ];

    draft
        .descriptive_tags()
        .into_iter()
        .chain(standard_tags.map(|(key, value)| (key.to_owned(), value.to_owned())))
        .collect()
}

impl RemoteState {
    /// Connects to the cluster's account. The record is empty until [`Self::load`].
    pub(super) async fn connect(session: &Session, target: &AwsTarget) -> Result<Self, CommandError> {
        let connected = Box::pin(target.connect_to_account(session)).await?;
        Ok(Self {
            session: session.clone(),
            target: target.clone(),
            store: record_store(session, target, &connected.caller.account),
            connected,
            record: StateRecord::default(),
            status: LockStatus::NotHeld,
            has_bucket: false,
            has_current_secrets: false,
            parameter_store_copy: None,
            data_key: None,
            etag: None,
            is_record_missing: false,
        })
    }

    pub(super) fn clients(&self) -> &AwsClients {
        self.connected.cloud.clients()
    }

    pub(super) fn parameter_store(&self) -> SharedStateStore<'_> {
        SharedStateStore::of(self.clients(), self.target.network.shared_path())
    }

    /// Converts a failed AWS call. A command locks before its first change, so until then the cluster is untouched.
    pub(super) fn call_error(&self, failure: &CloudFailure) -> CommandError {
        let stage = match self.status {
            LockStatus::NotHeld => CommandStage::Untouched,
            _ => CommandStage::Changed("run the same command again"),
        };
        let error = failure::from_call(failure, &self.target.network, stage);
        if failure.class == FailureClass::Denied { error.hint(POLICY_HINT) } else { error }
    }

    pub(super) fn corrupt_error(&self) -> CommandError {
        CommandError::failed(format!("the state in {} cannot be read", self.store.url()))
            .hint("use the release of kvctl that wrote it, or restore the object's previous version in S3")
    }

    pub(super) async fn load(&mut self) -> Result<(), CommandError> {
        (self.record, self.etag) = self.read().await?;
        Ok(())
    }

    async fn read(&mut self) -> Result<(StateRecord, Option<String>), CommandError> {
        let stored = Box::pin(self.store.read(self.clients())).await.map_err(|failure| self.call_error(&failure))?;
        self.has_bucket = !matches!(stored, StoredRecord::NoBucket);
        let StoredRecord::Found { bytes, etag } = stored else { return Ok(Default::default()) };
        Ok((serde_json::from_slice(&bytes).map_err(|error| self.corrupt_error().because(&error))?, Some(etag)))
    }

    /// Returns the key of the shared secrets, which is read from Secrets Manager once.
    pub(super) async fn read_data_key(&mut self, name: &str) -> Result<DataKey, CommandError> {
        if let Some(key) = self.data_key {
            return Ok(key);
        }
        let text = Box::pin(self.clients().read_secret(name)).await.map_err(|failure| match failure.class {
            FailureClass::Gone | FailureClass::Invalid => self.call_error(&failure).hint(format!(
                "restore the secret {name}, or on the machine of the last change run: kvctl cluster share"
            )),
            _ => self.call_error(&failure),
        })?;

        let bytes = hex::decode(text.expose()).ok();
        let key = bytes.and_then(|bytes| DataKey::try_from(bytes).ok()).ok_or_else(|| self.corrupt_error())?;
        self.data_key = Some(key);
        Ok(key)
    }

    /// Identifies this directory. A copy of it in another place is another owner.
    fn owner(&self) -> Result<String, CommandError> {
        let claim: Option<u64> = load_json(&self.target.dir, CLAIM_FILE)?;
        let path = self.target.dir.root().canonicalize().unwrap_or_default();
        Ok(digest(&(claim, platform::hostname(), path.to_string_lossy())))
    }

    /// Fails if another operator holds the lock of `record`.
    pub(super) fn refuse_locked(&self, record: &StateRecord) -> Result<(), CommandError> {
        let now = clock::wall_seconds();
        let Some(lock) = record.blocking_lock(&self.owner()?, now) else { return Ok(()) };
        let name = &self.target.name;
        let holder = lock.holder.escape_debug();
        let since = lock.since.escape_debug();
        Err(CommandError::new(Exit::Refused, format!("{name} is locked by {holder} since {since}"))
            .hint("nothing was changed; try again when that command has finished")
            .hint(format!("if it was killed, its lock expires in {} s", lock.expires_at - now))
            .contended())
    }

    /// Explains a rejected write: the record is missing, the lock was lost, or another operator has changed the record.
    pub(super) fn conflict_error(&self) -> CommandError {
        if self.is_record_missing {
            // A command takes the lock before its first change.
            let is_cluster_unchanged = self.status == LockStatus::NotHeld;
            let exit = if is_cluster_unchanged { Exit::Refused } else { Exit::Partial };
            return CommandError::new(exit, format!("S3 does not find {}", self.store.url())).hint(
                "a new bucket can take 15 minutes to settle; unless the cluster was deleted, run the command again",
            );
        }
        let name = &self.target.name;
        match self.status {
            LockStatus::Lost => CommandError::new(Exit::Partial, format!("this command has lost the lock of {name}"))
                .hint("it was not renewed in time, and another operator may hold it; run the command again"),
            _ => CommandError::new(Exit::Refused, format!("another operator has changed {name} in the meantime"))
                .hint("nothing was changed; run the command again")
                .contended(),
        }
    }

    /// Takes the lock, or renews it if half of its lifetime has passed, as after a long prompt or a suspend.
    pub(super) async fn lock(&mut self) -> Result<(), CommandError> {
        let is_fresh = |lock: &StateLock| lock.expires_at > clock::wall_seconds() + LOCK_LIFETIME.as_secs() / 2;
        match self.status {
            LockStatus::Unavailable => return Ok(()),
            LockStatus::Held if self.record.lock.as_ref().is_some_and(is_fresh) => return Ok(()),
            LockStatus::Held | LockStatus::Lost => return self.renew_lock().await,
            LockStatus::NotHeld => {}
        }

        let has_record = self.etag.is_some();
        let can_store_lock = has_record || Box::pin(self.create_bucket()).await?;
        if !can_store_lock {
            self.status = LockStatus::Unavailable;
            return Ok(());
        }

        let lock = self.prepare_lock()?;
        self.write(|record| record.lock = Some(lock)).await?;
        self.status = LockStatus::Held;
        Ok(())
    }

    /// Returns a lock for the record, with this directory as its owner. Warns if it replaces an expired one.
    fn prepare_lock(&self) -> Result<StateLock, CommandError> {
        self.ensure_claim_file()?;
        let owner = self.owner()?;
        let holder = format!("{} as {}", journal_file::process_name(), self.connected.caller.arn);
        // Callers have already refused a live lock of another owner, so this one has expired.
        if let Some(expired) = self.record.lock.as_ref().filter(|lock| lock.owner != owner) {
            let previous = expired.holder.escape_debug();
            self.session.ui.warn(format!("warning: the lock of {previous} has expired; that change may be unfinished"));
        }

        // `write` sets the expiry.
        Ok(StateLock { owner, holder, since: journal_file::now_rfc3339(), expires_at: 0 })
    }

    /// Saves the random number that is part of this directory's owner id. A number that a killed command has left is
    /// kept, so that this command takes over its lock.
    fn ensure_claim_file(&self) -> Result<(), CommandError> {
        if load_json::<u64>(&self.target.dir, CLAIM_FILE)?.is_none() {
            save_json(&self.target.dir, CLAIM_FILE, &rand::random::<u64>())?;
        }
        Ok(())
    }

    async fn pause(&self) {
        clock::sleep(BUCKET_RETRY_DELAY.div_f64(self.session.settings.aws.haste)).await;
    }

    /// Sets up the bucket of the record. Returns false if this identity may not, and has asked to run without a lock.
    /// A cluster with deletion protection always needs the bucket, because the record stores that setting.
    async fn create_bucket(&mut self) -> Result<bool, CommandError> {
        let reason = match Box::pin(self.store.bucket.ensure(self.clients())).await {
            Ok(()) => {
                self.has_bucket = true;
                self.session.ui.note(format!("the state of {} is kept in {}", self.target.name, self.store.url()));
                return Ok(true);
            }
            Err(StateBucketError::Failed(failure)) if failure.class != FailureClass::Denied => {
                return Err(self.call_error(&failure));
            }
            Err(error) => format!("cannot set up {}: {error}", self.store.url()),
        };
        if self.target.network.is_protected() {
            return Err(CommandError::new(Exit::Credentials, reason)
                .hint("the cluster was not changed; `deletion_protection` is stored there")
                .hint(POLICY_HINT));
        }
        if !self.session.settings.without_lock {
            return Err(CommandError::new(Exit::Credentials, reason)
                .hint("the cluster was not changed; that bucket holds its lock, without which two commands can collide")
                .hint(POLICY_HINT)
                .hint("if nobody else changes this cluster, and no pipeline does, add --without-lock"));
        }
        self.session.ui.warn(format!("warning: the cluster is not locked, and its state stays here: {reason}"));
        Ok(false)
    }

    /// Extends the lock's expiry, and changes nothing else. It fails if the lock was lost.
    pub(super) async fn renew_lock(&mut self) -> Result<(), CommandError> {
        self.write(|_| ()).await
    }

    /// Changes the record and renews the lock in it. If S3 keeps rejecting the write, a held lock counts as lost.
    pub(super) async fn write(&mut self, change: impl FnOnce(&mut StateRecord)) -> Result<(), CommandError> {
        if self.status == LockStatus::Lost {
            return Err(self.conflict_error());
        }

        let next = self.next_record(change);
        let bytes = serde_json::to_vec(&next).expect("invariant: plain structs serialize");

        let mut is_record_missing = false;
        for _ in 0..WRITE_ATTEMPTS {
            let written = Box::pin(self.store.replace(self.clients(), self.etag.as_deref(), &bytes)).await;
            if let Some(etag) = written.map_err(|failure| self.call_error(&failure))? {
                self.record = next;
                self.etag = Some(etag);
                self.has_bucket = true;
                return Ok(());
            }

            // S3 rejected the conditional write. A new bucket may fail to find the record for some minutes.
            let (current, etag) = self.read().await?;
            is_record_missing = etag.is_none();
            if is_record_missing {
                self.pause().await;
                continue;
            }

            if self.is_changed_by_other_operator(&current, etag.as_deref())? {
                if self.status == LockStatus::NotHeld {
                    // This error names the lock's holder, which `give_up_write` cannot.
                    self.refuse_locked(&current)?;
                }
                break;
            }

            // Any change came from a write of this directory whose response was lost, so it is safe to overwrite.
            self.etag = etag;
        }

        Err(self.give_up_write(is_record_missing))
    }

    /// Marks a held lock as lost, and returns the error for a write that S3 has rejected.
    fn give_up_write(&mut self, is_record_missing: bool) -> CommandError {
        if self.status == LockStatus::Held {
            self.status = LockStatus::Lost;
        }
        self.is_record_missing = is_record_missing;
        self.conflict_error()
    }

    fn next_record(&self, change: impl FnOnce(&mut StateRecord)) -> StateRecord {
        let mut next = self.record.clone();
        change(&mut next);
        next.serial += 1;
        if let Some(lock) = &mut next.lock {
            lock.expires_at = clock::wall_seconds() + LOCK_LIFETIME.as_secs();
        }
        next
    }

    fn is_changed_by_other_operator(&self, current: &StateRecord, etag: Option<&str>) -> Result<bool, CommandError> {
        let owner = self.owner()?;
        let has_own_lock = current.lock.as_ref().is_some_and(|lock| lock.owner == owner);
        Ok(etag != self.etag.as_deref() && !has_own_lock)
    }

    /// Releases the lock. A failure is only a warning, because the lock expires.
    pub(super) async fn unlock(&mut self) {
        let released = self.write(|record| record.lock = None).await;
        // A rejected write sets the status to `Lost`, and then there is nothing left to release.
        if let Err(error) = released
            && self.status == LockStatus::Held
        {
            self.session.ui.warn(format!(
                "warning: the cluster stays locked for other operators for up to {} s: {}",
                LOCK_LIFETIME.as_secs(),
                error.message()
            ));
            return;
        }

        // The lock is released or lost, so the file that identifies its owner can go. The next command reuses a
        // file that could not be deleted.
        drop(embedded::remove(&self.target.dir.root().join(CLAIM_FILE)));
    }
}
