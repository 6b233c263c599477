//! Plans and finishes the restore of `up --restore-from`, and keeps any other `up` from passing a closed cluster as ready.
//!
//! A backup is loaded only into a closed ring, because it would bring back the keys that clients of an open one have
//! deleted. The ring is asked where it can be reached, and otherwise the cluster's record counts.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use kvclient::Client;

use crate::cluster::dispatch::{self, ClusterArguments, ClusterHandle, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::closed_start::{self, RingState};
use crate::lifecycle::options::{ApiAccess, UpOptions};
use crate::lifecycle::plan::{Action, Change, ClusterPlan, Subject};
use crate::lifecycle::unfinished::Unfinished;
use crate::session::Session;
use crate::state::restore::{FinishedRestore, RestoreRecord};
use crate::state::secrets;

/// The nodes may be stopped, and the client tries them for its whole timeout.
const PLAN_TIMEOUT: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The advice for a restore that this state directory knows nothing of.
const UNKNOWN_COMMAND: &str = "kvctl restore SOURCE --finish";

/// A verified backup for `up --restore-from`.
pub(crate) struct BackupToRestore<'a> {
    /// The backup's path or URL, quoted for a shell.
    pub(crate) file: String,
    /// The flags that name its private keys, each after a space.
    pub(crate) identity_flags: String,
    pub(crate) sha256: String,
    /// The id of the cluster from which it was taken.
    pub(crate) cluster_id: Option<String>,
    /// Loads its tokens and keys. It fails unless every key is loaded.
    pub(crate) load: LocalBoxFuture<'a, Result<(), CommandError>>,
}

impl BackupToRestore<'_> {
    /// Returns the flags of `up` that restore this very file.
    pub(super) fn flags(&self) -> String {
        format!("--restore-from {}{}", self.file, self.identity_flags)
    }

    pub(super) fn command(&self) -> String {
        format!("kvctl cluster up {}", self.flags())
    }

    /// Succeeds if this backup has restored the open cluster, and says that nothing is left to load.
    async fn require_restored(&self, session: &Session, target: &Target) -> Result<(), CommandError> {
        let (client, _tunnels) = connect(session, target, TIMEOUT).await?;
        let (cluster, cluster_id) = (&target.request.label, client.cluster_id().await?);

        let is_origin = cluster_id.is_some() && cluster_id == self.cluster_id;
        let this_restore = FinishedRestore { backup_sha256: self.sha256.clone(), cluster_id };
        if load_record(session, target).finished == Some(this_restore) {
            session.ui.note(format!("this backup has already restored {cluster}, so no key is loaded"));
            return Ok(());
        }

        let message = if is_origin {
            "the cluster still has the data from which the backup was taken".to_owned()
        } else {
            format!("{cluster} is open to clients, and kvctl has no record that this backup has restored it")
        };
        let Self { file, identity_flags, .. } = self;
        Err(CommandError::new(Exit::Refused, message)
            .hint("nothing was restored, because keys that were deleted since then would come back")
            .hint(format!("to load the backup anyway: kvctl restore {file}{identity_flags}")))
    }
}

fn load_record(session: &Session, target: &Target) -> RestoreRecord {
    dispatch::cluster_dir(session, target).map(|dir| Unfinished::load(&dir).restore().clone()).unwrap_or_default()
}

/// Adds the load of `backup` to the plan, and returns the backup unless it has already restored the cluster.
///
/// # Errors
/// The cluster is open, and this backup has not restored it (exit 13).
pub(super) async fn add_to<'a>(
    plan: &mut ClusterPlan,
    session: &Session,
    target: &Target,
    backup: Option<BackupToRestore<'a>>,
    options: &UpOptions,
) -> Result<Option<BackupToRestore<'a>>, CommandError> {
    let unfinished = load_record(session, target).unfinished;
    if backup.is_none() && unfinished.is_none() {
        return Ok(None);
    }

    match (Box::pin(ask_ring(session, target, PLAN_TIMEOUT)).await, backup) {
        (RingState::Open, backup) => {
            if let Some(backup) = backup {
                Box::pin(backup.require_restored(session, target)).await?;
            }
            if unfinished.is_some() {
                let change = Change::new(Subject::Data, Action::Finish, "the restore");
                plan.add(Change { can_wait: true, ..change.with_detail("kvctl records that the cluster is open") });
            }
        }
        (_, Some(backup)) => {
            plan.add(Change::new(Subject::Data, Action::Create, "the keys of the backup").with_detail(&backup.file));
            return Ok(Some(backup));
        }
        // `up` itself still repairs the cluster, which the restore may need, and fails afterwards.
        (_, None) if options.dry_run => {
            let reason = format!("a restore is unfinished; to finish it: {}", unfinished.unwrap_or_default());
            plan.listing.lines.push(format!("blocked  {reason}"));
            plan.add_pending_blocker(&reason);
        }
        (_, None) => {}
    }
    Ok(None)
}

/// Loads `backup` into the running cluster, and opens it.
pub(super) async fn apply(session: &Session, target: &Target, backup: BackupToRestore<'_>) -> Result<(), CommandError> {
    let command = backup.command();
    match Box::pin(ask_ring(session, target, TIMEOUT)).await {
        RingState::Closed => {}
        // The nodes were stopped when the plan was made, and have turned out to have their data.
        RingState::Open => {
            Box::pin(record_open(session, target, None)).await?;
            return Box::pin(backup.require_restored(session, target)).await;
        }
        RingState::Unknown => {
            let error = CommandError::new(Exit::Partial, "the backup was not loaded, because no node can be reached");
            return Err(closed_start::add_advice(error, &command));
        }
    }

    // `up` may have switched Ctrl-C to a graceful stop, which the load would not notice before its first write.
    session.interruption.end_at_once();
    let load_and_open = async {
        backup.load.await?;
        let (client, _tunnels) = connect(session, target, TIMEOUT).await?;
        closed_start::open(session, &client).await?;
        Ok(client.cluster_id().await?)
    };
    let cluster_id = Box::pin(load_and_open).await.map_err(|error| closed_start::add_advice(error, &command))?;
    Box::pin(record_open(session, target, Some(FinishedRestore { backup_sha256: backup.sha256, cluster_id }))).await
}

/// Fails with exit 14 if the cluster is closed, or may be. Call it once the nodes run.
pub(super) async fn require_open(session: &Session, target: &Target, options: &UpOptions) -> Result<(), CommandError> {
    let Ok(cluster) = ClusterHandle::find(session, target) else { return Ok(()) };
    let record = load_record(session, target);
    // Asking takes seconds in AWS, where only the mark closes a ring.
    let may_be_closed =
        record.unfinished.is_some() || options.start_empty || secrets::has_closed_start_mark(cluster.dir());
    if !may_be_closed && cluster.reachable_topology().is_none() {
        return Ok(());
    }

    let (state, command) = match (Box::pin(ask_ring(session, target, TIMEOUT)).await, record.unfinished.clone()) {
        (RingState::Open, _) => return Box::pin(record_open(session, target, None)).await,
        (RingState::Unknown, None) => return Ok(()),
        (RingState::Unknown, Some(command)) => ("cannot be asked, and", command),
        (RingState::Closed, Some(command)) => ("serves no client, because", command),
        (RingState::Closed, None) => {
            let unfinished = Some(UNKNOWN_COMMAND.to_owned());
            cluster.record_restore(session, RestoreRecord { unfinished, ..record }).await?;
            ("serves no client, because", UNKNOWN_COMMAND.to_owned())
        }
    };
    let message = format!("{} {state} its restore is unfinished", cluster.dir().cluster());
    Err(closed_start::add_advice(CommandError::new(Exit::Partial, message), &command))
}

/// Records that a restore is over, after `kvctl restore` has opened the session's cluster. The next `up` does so if this
/// machine does not manage the cluster.
pub(crate) async fn record_opened_by_restore(session: &Session) {
    let Ok(target) = Target::resolve(session, &ClusterArguments::default()) else { return };
    if target.check_managed().is_ok() && session.settings.reach.is_empty() {
        dispatch::refresh_credentials(session, &target).await;
        if let Err(error) = Box::pin(record_open(session, &target, None)).await {
            session.ui.warn(format!(
                "warning: the end of the restore is not recorded until the next up: {}",
                error.message()
            ));
        }
    }
}

async fn record_open(
    session: &Session,
    target: &Target,
    finished: Option<FinishedRestore>,
) -> Result<(), CommandError> {
    let before = load_record(session, target);
    let after = RestoreRecord { unfinished: None, finished: finished.or_else(|| before.finished.clone()) };
    if after == before { Ok(()) } else { ClusterHandle::find(session, target)?.record_restore(session, after).await }
}

/// Asks the nodes' API, and in AWS tries Run Command if that cannot be reached.
async fn ask_ring(session: &Session, target: &Target, timeout: Duration) -> RingState {
    let Ok(cluster) = ClusterHandle::find(session, target) else { return RingState::Unknown };
    if let Ok((client, _tunnels)) = Box::pin(connect(session, target, timeout)).await
        && let state @ (RingState::Open | RingState::Closed) = RingState::ask(&client).await
    {
        return state;
    }
    let health = cluster.call_without_tunnel(session, "/v1/health", None).await;
    health.map_or(RingState::Unknown, |health| RingState::of(&health))
}

/// Returns a client of the cluster that a closed ring serves too, and the tunnels that it needs.
async fn connect(
    session: &Session,
    target: &Target,
    timeout: Duration,
) -> Result<(Client, impl Sized + use<>), CommandError> {
    let (_, own_session) = dispatch::restore_session(&session.without_overrides().detached(), target)?;
    let tunnels = dispatch::open_tunnels(&own_session, ApiAccess::Keys).await?;
    Ok((own_session.restoring().client(timeout)?, tunnels))
}
