//! `cluster up --restore-from`: creates a lost cluster again and loads a backup into it.
//!
//! The backup is chosen and verified first, so a wrong source creates nothing, and the new nodes' own first backup
//! cannot be chosen. A new ring is closed to clients until the load has ended. Existing values are kept, so the command
//! can be repeated.

use std::path::{Path, PathBuf};

use formats::name::BackupSeries;

use super::closed;
use super::restore::{self, PreparedBackup, RestoreOptions, RestoreOutcome, RestoredTokens};
use crate::advice::quote_path;
use crate::cluster::credentials::token_copies;
use crate::cluster::dispatch::{self, Target};
use crate::data::bulk;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::{ApiAccess, UpOptions};
use crate::lifecycle::plan::{Action, Change, ClusterPlan, Subject};
use crate::lifecycle::unfinished::Unfinished;
use crate::lifecycle::up_report::UpOutcome;
use crate::session::Session;
use crate::state::{restore_note, secrets};
use crate::ui::{OutputMode, pluralize};

/// A backup that has been chosen and verified for `up --restore-from`.
pub(crate) struct Rebuild {
    cluster: String,
    session: Session,
    options: RestoreOptions,
    backup: PreparedBackup,
}

/// Verifies the backup at `source`. `identities` are private key files.
pub(crate) async fn prepare(
    session: &Session,
    target: &Target,
    source: &Path,
    identities: &[PathBuf],
) -> Result<Rebuild, CommandError> {
    let (cluster, mut restore_session) = dispatch::restore_session(session, target)?;
    // Standard output belongs to the report of `up`.
    restore_session.settings.output = OutputMode::Table;

    let options = RestoreOptions {
        from: source.to_owned(),
        overwrite: false,
        dry_run: false,
        undo_file: None,
        prefix: None,
        cluster: None,
        identities: identities.to_vec(),
        tokens: RestoredTokens::None,
    };
    let backup = prepare_backup(&restore_session, &options, &cluster).await?;

    session.ui.note(format!(
        "restores {}: {}",
        quote_absolute(Path::new(&backup.verified.location)),
        backup.verified.summary()
    ));
    Ok(Rebuild { cluster, session: restore_session, options, backup })
}

impl Rebuild {
    /// The restore is a pending change even if the cluster has no other.
    pub(crate) fn to_plan(&self) -> ClusterPlan {
        let restore = Change::new(Subject::Data, Action::Create, "the keys of the backup");
        let mut plan = ClusterPlan::default();
        plan.add(restore.with_detail(&self.backup.verified.location));
        plan
    }
}

/// Runs the provider's part of `cluster up`, and loads the backup.
pub(crate) async fn run(
    session: &Session,
    target: &Target,
    up: &UpOptions,
    rebuild: Rebuild,
) -> Result<UpOutcome, CommandError> {
    let Rebuild { cluster, session: restore_session, options, backup } = rebuild;
    let file = quote_absolute(Path::new(&backup.verified.location));

    // Without these options, a suggested `up` would leave the cluster empty.
    let identity_flags: String =
        options.identities.iter().map(|path| [" --identity ", &quote_absolute(path)].concat()).collect();
    let restore_flags = format!("--restore-from {file}{identity_flags}");
    let command = format!("kvctl cluster up {restore_flags}");
    let up_session = &closed::restoring_session(session, command.clone());
    let up_result = Box::pin(dispatch::up(up_session, target, up)).await;
    let outcome = up_result.map_err(|error| session.ui.caller.repeat_for_up(error, &restore_flags))?;

    // `up` may have switched Ctrl-C to a graceful stop, which the restore would not notice before its first write.
    session.interruption.end_at_once();
    let restore_session = closed::restoring_session(&restore_session, command.clone());
    let _tunnels = dispatch::open_tunnels(&restore_session, ApiAccess::Keys).await?;
    let restore_exit = match Box::pin(load(&restore_session, target, &cluster, &options, backup)).await {
        Ok(exit) => exit,
        Err(error) if error.exit() == Exit::Refused => {
            return Err(
                error.hint(format!("the cluster is up; to load the backup: kvctl restore {file}{identity_flags}"))
            );
        }
        Err(error) => return Err(closed::add_advice(error, &command)),
    };
    restore_note::remove(&dispatch::cluster_dir(session, target)?);
    Ok(if restore_exit == Exit::Ok { outcome } else { outcome.with_exit(restore_exit) })
}

/// Runs `cluster up` without a restore. If an earlier one has left the cluster closed, `--start-empty` opens it, and
/// any other `up` fails.
pub(crate) async fn run_without_restore(
    session: &Session,
    target: &Target,
    up: &UpOptions,
) -> Result<UpOutcome, CommandError> {
    let outcome = Box::pin(dispatch::up(session, target, up)).await?;
    let Ok(dir) = dispatch::cluster_dir(session, target) else { return Ok(outcome) };
    let unfinished = Unfinished::load(&dir);
    let command = unfinished.restore_command();
    let may_be_closed = command.is_some() || (up.start_empty && secrets::has_closed_start_mark(&dir));
    if !may_be_closed {
        return Ok(outcome);
    }

    let (cluster, cluster_session) = dispatch::restore_session(session, target)?;
    let _tunnels = dispatch::open_tunnels(&cluster_session, ApiAccess::Keys).await?;
    if up.start_empty {
        closed::open(&cluster_session).await?;
    } else if let Some(command) = command
        && closed::is_closed(&cluster_session).await
    {
        let message = format!("{cluster} serves no client, because its restore is unfinished");
        return Err(closed::add_advice(CommandError::new(Exit::Partial, message), command));
    }
    restore_note::remove(&dir);
    Ok(outcome)
}

/// Quotes a path or a URL for a command that may be run from another directory.
fn quote_absolute(path: &Path) -> String {
    let absolute = std::path::absolute(path).ok().filter(|_| path.exists());
    quote_path(absolute.as_deref().unwrap_or(path))
}

/// Chooses and verifies the backup for the cluster that `up` will create.
async fn prepare_backup(
    session: &Session,
    options: &RestoreOptions,
    cluster: &str,
) -> Result<PreparedBackup, CommandError> {
    // The new cluster has no id yet, so backups are matched by its name alone.
    let find_target = async || Some(BackupSeries::new(cluster, None, b""));
    let backup = restore::prepare(session, options, find_target).await;
    // An error may end by suggesting `--cluster` or `--prefix`. That advice is cut off, because `up` lacks these flags.
    let without_flag_advice = |text: &str| text.split(", or choose with --").next().unwrap_or(text).to_owned();
    backup.map_err(|error| error.map_text(without_flag_advice))
}

/// Loads the backup into the rebuilt cluster. Refuses if the cluster still has the id in the backup's header, because
/// its data was then never lost.
async fn load(
    session: &Session,
    target: &Target,
    cluster: &str,
    options: &RestoreOptions,
    backup: PreparedBackup,
) -> Result<Exit, CommandError> {
    let id = bulk::client(session)?.cluster_id().await?;
    if id.is_some() && id == backup.verified.head.id {
        return Err(CommandError::new(Exit::Refused, "the cluster still has the data from which the backup was taken")
            .hint("nothing was restored, because keys that were deleted since then would come back"));
    }

    // A rehearsal under another name must not accept the original's tokens. But the name in a backup is only that of
    // a context, so the cluster may be the original all the same, and always gets the revocations.
    let head = &backup.verified.head;
    let is_same_name = head.cluster == cluster || head.cluster == target.request.label;
    let tokens = if is_same_name { head.tokens.clone() } else { head.tokens.revocations() };
    if !tokens.is_empty() {
        Box::pin(token_copies::restore_into_rebuilt(session, target, &tokens)).await?;
    }
    if tokens != head.tokens {
        session.ui.note(format!("the backup's tokens are left out, because they are those of {}", head.cluster));
    }

    let counts = match restore::load(session, options, backup).await? {
        RestoreOutcome::Restored(counts) => counts,
        // A dry run has no counts to report.
        RestoreOutcome::Checked(..) => return Ok(Exit::Ok),
    };
    session.ui.note(format!("restored {}", pluralize(counts.writes.done, "key")));
    closed::finish(session, &counts, options.overwrite).await
}
