//! The frame of every command that changes a cluster: fetch the state, lock it, publish the changes, unlock.
//!
//! The lock is taken at the command's first change, so a dry run, a refusal or an open prompt holds no lock. The
//! functions that change AWS take the [`Transaction`], and call [`Transaction::checkpoint`] first.

use std::time::Duration;

use infra::provider::FailureClass;
use kvnode_runtime::clock;
use tokio::sync::Mutex;

use super::cache;
use super::pull::SecretUse;
use super::remote::{LockStatus, RemoteState};
use crate::aws::account::connection::{AwsConnection, AwsTarget, resolve};
use crate::aws::account::daemon_record;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;

/// Interval between renewals of the lock. Four in a row may fail before it expires.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(60);

/// A command's access to the cluster's record and lock. Only [`in_transaction`] creates one.
pub(crate) struct Transaction {
    pub(super) remote: Mutex<RemoteState>,
}

/// The context of a command that changes a cluster.
#[derive(Clone, Copy)]
pub(crate) struct AwsCommand<'a> {
    pub(crate) session: &'a Session,
    pub(crate) target: &'a AwsTarget,
    pub(crate) transaction: &'a Transaction,
}

/// The resources that hold a cluster's state. They are in no plan.
pub(crate) struct StoredState {
    pub(crate) bucket: Option<String>,
    pub(crate) secrets: Vec<String>,
}

/// Runs a command on the cluster's current state. Its changes are published even if it fails or is aborted.
///
/// # Errors
/// Another operator is changing the cluster (exit 13), the command fails, or its changes cannot be published.
pub(crate) async fn in_transaction<T>(
    session: &Session,
    target: &AwsTarget,
    secrets: SecretUse,
    command: impl AsyncFnOnce(AwsCommand<'_>) -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    let mut remote = RemoteState::connect(session, target).await?;
    let _lock = cache::lock_cache(&target.dir)?;
    Box::pin(begin(&mut remote, secrets)).await?;

    let _abort_postponed = session.interruption.postpone_abort();
    let transaction = &Transaction { remote: Mutex::new(remote) };
    let running = Box::pin(command(AwsCommand { session, target, transaction }));
    let result = run_while_renewing_lock(session, transaction, running).await;
    let published = publish_and_unlock(transaction).await;

    let value = result?;
    published?;
    Ok(value)
}

/// Runs `command` until it ends, is aborted or loses the lock.
async fn run_while_renewing_lock<T>(
    session: &Session,
    transaction: &Transaction,
    mut command: impl Future<Output = Result<T, CommandError>> + Unpin,
) -> Result<T, CommandError> {
    let result = tokio::select! {
        biased;
        () = await_abort(session, &transaction.remote) => Err(session.interruption.abort_error()),
        result = &mut command => result,
        lost = Box::pin(renew_until_lost(session, &transaction.remote)) => {
            // `accept` requests a stop as Ctrl-C does, so that Terraform saves its state and no node stays drained.
            let stops_gracefully = session.interruption.accept();
            if stops_gracefully {
                // The lost lock is reported, whatever the command returns.
                drop((&mut command).await);
            }
            Err(lost)
        }
    };

    // An aborted command may still hold the mutex.
    drop(command);
    result
}

async fn publish_and_unlock(transaction: &Transaction) -> Result<(), CommandError> {
    let mut remote = transaction.remote.lock().await;
    if remote.status != LockStatus::Held {
        return Ok(());
    }

    let published = Box::pin(remote.publish()).await;
    // The write may have found that the lock is lost.
    if remote.status == LockStatus::Held {
        remote.unlock().await;
    }
    published
}

/// Waits for an abort, and then for a write of the record that is in flight: it may be the one that takes the lock.
async fn await_abort(session: &Session, shared: &Mutex<RemoteState>) {
    session.interruption.wait_for_abort().await;
    drop(shared.lock().await);
}

/// Fails if another command holds one of the cluster's locks. It keeps none of them.
pub(crate) async fn check_unlocked(session: &Session, request: &ClusterRequest) -> Result<(), CommandError> {
    let target = resolve(session, request)?;
    drop(cache::lock_cache(&target.dir)?);
    let mut remote = RemoteState::connect(session, &target).await?;
    remote.load().await?;
    remote.refuse_locked(&remote.record)
}

/// Updates the directory from the record. Fails if another operator holds the lock or has changed the specification.
async fn begin(remote: &mut RemoteState, secrets: SecretUse) -> Result<(), CommandError> {
    let specification = |remote: &RemoteState| {
        let config = cache::read_config(&remote.session, &remote.target)?;
        Ok::<_, CommandError>(config.map(|config| (config.network, config.existing, config.engine)))
    };
    remote.load().await?;
    remote.refuse_locked(&remote.record)?;
    let before = specification(remote)?;
    remote.pull(secrets).await?;
    // The command was built from the specification before the pull.
    if specification(remote)? != before {
        return Err(remote.conflict_error());
    }
    Ok(())
}

/// Renews the cluster's lock periodically while it is held. Returns only when the lock is lost.
async fn renew_until_lost(session: &Session, shared: &Mutex<RemoteState>) -> CommandError {
    let test_speedup = session.settings.aws.haste;
    loop {
        clock::sleep(RENEWAL_INTERVAL.div_f64(test_speedup)).await;
        let mut remote = shared.lock().await;
        if remote.status == LockStatus::Held {
            let renewal = remote.renew_lock().await;
            // A failed renewal is retried until the lock has expired.
            let has_expired = remote.record.lock.as_ref().is_none_or(|lock| lock.expires_at <= clock::wall_seconds());
            if let Err(cause) = renewal
                && has_expired
                && remote.status == LockStatus::Held
            {
                remote.status = LockStatus::Lost;
                return expired_lock_error(remote.conflict_error(), cause);
            }
        }
        if remote.status == LockStatus::Lost {
            return remote.conflict_error();
        }
    }
}

/// Reports a lock that has expired because its renewals failed with `cause`. Expired credentials take the place of the
/// `lost` lock, because the operator must renew them first.
fn expired_lock_error(lost: CommandError, cause: CommandError) -> CommandError {
    if cause.exit() == Exit::Credentials {
        cause.hint("the cluster's lock could not be renewed, so the command has stopped")
    } else {
        lost.hint(format!("the last renewal failed: {}", cause.message()))
    }
}

impl Transaction {
    /// Takes the cluster's lock. Call this before changing the cluster's directory.
    ///
    /// # Errors
    /// Another operator has locked or changed the cluster since the command began (exit 13).
    pub(crate) async fn lock(&self) -> Result<(), CommandError> {
        Box::pin(self.remote.lock().await.lock()).await
    }

    /// Like [`Self::lock`], before a change of secrets. It first checks that they are current and can be published.
    pub(crate) async fn lock_secrets(&self) -> Result<(), CommandError> {
        let mut remote = self.remote.lock().await;
        if remote.parameter_store_copy.is_some() {
            return Err(remote.unmoved_secrets_error());
        }
        if let Some(encrypted) = remote.record.secrets.clone() {
            // Publishing needs this key, so an unreadable one must fail the command before the secrets change.
            remote.read_data_key(&encrypted.key_name).await?;
        }
        if !remote.has_current_secrets {
            return Err(CommandError::new(Exit::Undetermined, "the shared secrets were not fetched")
                .hint("nothing was changed; to fetch them: kvctl cluster share --fetch"));
        }
        Box::pin(remote.lock()).await
    }

    /// Takes the lock and publishes the directory. Call this before changing AWS, so that another machine can resume.
    pub(crate) async fn checkpoint(&self) -> Result<(), CommandError> {
        self.lock().await?;
        self.publish().await
    }

    /// Publishes the directory, taking the lock only if it has changes.
    pub(crate) async fn publish(&self) -> Result<(), CommandError> {
        Box::pin(self.remote.lock().await.publish()).await
    }

    /// Corrects the summary for read-only roles, if it is missing or outdated. That takes no lock.
    pub(crate) async fn update_summary(&self) {
        Box::pin(self.remote.lock().await.update_summary()).await;
    }

    /// Records the programs that `up` deploys, shares the secrets if `starts_sharing`, and publishes any changes.
    pub(crate) async fn record_up(&self, connected: &AwsConnection, starts_sharing: bool) -> Result<(), CommandError> {
        let mut remote = self.remote.lock().await;
        let binary_digest = &connected.binary.1;
        daemon_record::record_binary(&remote.target, Some(binary_digest))?;
        daemon_record::record_job_programs(&remote.target, connected.job_digests())?;

        if starts_sharing {
            Self::start_sharing(&mut remote).await?;
        }
        Box::pin(remote.publish()).await
    }

    /// Shares the secrets. If this identity may not create the bucket or the key, they stay on this machine, which is
    /// an error only if the specification has `share_secrets: true`.
    async fn start_sharing(remote: &mut RemoteState) -> Result<(), CommandError> {
        let is_required = remote.target.network.draft().share_secrets == Some(true);
        let can_write_record = remote.status != LockStatus::Unavailable;
        if !can_write_record && !is_required {
            return Ok(());
        }

        let kms_key = None;
        let Err(failure) = Box::pin(remote.share(kms_key)).await? else { return Ok(()) };
        if is_required || failure.class != FailureClass::Denied {
            return Err(remote.call_error(&failure));
        }

        let action = &failure.action;
        let dir = remote.target.dir.root().display();
        remote.session.ui.warn(format!(
            "warning: the CA key and the admin token stay on this machine, because {action} is not \
             allowed\n         keep a copy of {dir}, or update the IAM policy and run: kvctl cluster share"
        ));
        Ok(())
    }

    /// Takes the lock for the last steps of `down`, unless the cluster has no record.
    pub(crate) async fn lock_for_cleanup(&self, delete_data: bool) -> Result<(), CommandError> {
        let mut remote = self.remote.lock().await;
        // If `down` found no resources to delete, it has neither asked for confirmation nor taken the lock.
        let is_unconfirmed = remote.status == LockStatus::NotHeld;
        let deletes_secrets = delete_data && remote.record.secrets.is_some();
        if deletes_secrets && is_unconfirmed {
            let name = remote.target.name.as_str();
            remote.session.ui.confirm(&format!("This deletes the CA and the tokens of {name}"), name)?;
        }

        let has_record = remote.record.serial > 0;
        if has_record {
            Box::pin(remote.lock()).await?;
        }
        Ok(())
    }

    /// Deletes the cluster's state in AWS, then its directory and its context.
    pub(crate) async fn delete_state(&self) -> Result<(), CommandError> {
        let delete_data = true;
        self.lock_for_cleanup(delete_data).await?;

        let mut remote = self.remote.lock().await;
        Box::pin(remote.stop_sharing()).await?;
        if remote.has_bucket {
            Box::pin(remote.store.delete(remote.clients())).await.map_err(|failure| remote.call_error(&failure))?;
        }

        // The lock was deleted with the record, so the transaction must neither publish nor unlock at its end.
        remote.status = LockStatus::NotHeld;
        remote.target.delete_local_state(&remote.session)
    }

    /// Refuses `down` if the record or the given specification protects the cluster. A dry run only warns.
    pub(crate) async fn refuse_protected(&self, dry_run: bool) -> Result<(), CommandError> {
        let RemoteState { session, target, record, .. } = &*self.remote.lock().await;
        let recorded = record.config.as_ref().and_then(|config| config.network.deletion_protection);
        if recorded != Some(true) && !target.network.is_protected() {
            return Ok(());
        }

        let message = format!("{} has deletion protection", target.name);
        if dry_run {
            session.ui.warn(format!("warning: {message}, so only a dry run is possible"));
            return Ok(());
        }
        Err(CommandError::new(Exit::Refused, message)
            .hint("nothing was changed; to turn it off, set `deletion_protection: false` in cluster.yaml")
            .hint(format!("then run: kvctl cluster unprotect {}", target.state_entry.label)))
    }

    pub(crate) async fn stored_state(&self) -> StoredState {
        let remote = self.remote.lock().await;
        StoredState {
            bucket: remote.has_bucket.then(|| remote.store.bucket.name.clone()),
            secrets: remote.record.key_names.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_lock_reports_why_it_was_not_renewed() {
        for (exit, cause, headline) in
            [(Exit::Credentials, "ExpiredToken", "ExpiredToken"), (Exit::Partial, "timeout", "lost")]
        {
            let error = expired_lock_error(CommandError::new(Exit::Partial, "lost"), CommandError::new(exit, cause));
            assert_eq!((error.exit(), error.message()), (exit, headline));
            assert!(error.render().contains(cause));
        }
    }
}
