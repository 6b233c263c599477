//! Runs `kvctl mirror` against the selected cluster: opens the source, and prints the result.
//!
//! The crate `kvctl-mirror` makes every decision. `terminal` shows its progress and asks its questions.

mod terminal;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::time::Duration;

use formats::import::LeasedKeys;
use mirror::{BackupSource, ConsulSource, ErrorKind, EtcdSource, KeyCounts, Mirror, MirrorState, MirrorStatus, Source};
use serde_json::json;

use self::terminal::{TerminalOperator, to_command_error, to_mirror_error};
use super::backup::restore::{self, PreparedBackup, RestoreOptions, RestoredTokens};
use super::bulk::undo::{self, UndoWriter};
use crate::cluster::dispatch;
use crate::data::bulk;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::ApiAccess;
use crate::session::Session;
use crate::ui::pluralize;
use crate::ui::table::{draw_table, format_age};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MirrorMode {
    DryRun,
    Once,
    Follow,
    Finish,
}

pub(crate) struct MirrorOptions {
    pub(crate) mode: MirrorMode,
    pub(crate) source: String,
    pub(crate) prefix: Vec<u8>,
    pub(crate) trusts_source: bool,
    pub(crate) leased_keys: Option<LeasedKeys>,
    pub(crate) undo_file: Option<PathBuf>,
    /// The name or id of the cluster whose backup is chosen from a directory.
    pub(crate) backup_cluster: Option<String>,
    pub(crate) identities: Vec<PathBuf>,
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub(crate) async fn run(session: &Session, options: &MirrorOptions) -> Result<Exit, CommandError> {
    options.undo_file.iter().try_for_each(|path| undo::check_path(path))?;
    let source = match options.source.split_once(':') {
        Some(("consul", address)) => Source::Consul(ConsulSource::new(address, &variable).map_err(to_command_error)?),
        Some(("etcd", addresses)) => {
            Source::Etcd(EtcdSource::new(addresses, &variable, options.leased_keys).map_err(to_command_error)?)
        }
        Some(("context", name)) => {
            let mut source_session = session.without_overrides().detached();
            source_session.settings.context = Some(name.to_owned());
            let _tunnels = dispatch::open_tunnels(&source_session, ApiAccess::Keys).await?;
            return Box::pin(run_from(session, options, Source::Cluster(bulk::client(&source_session)?))).await;
        }
        _ => {
            let backup = Box::pin(open_backup(session, options)).await?;
            let lines = RefCell::new(backup.lines_with(&options.prefix)?);
            let next_line = &|| Some(lines.borrow_mut().next()?.map_err(|error| to_mirror_error(&error)));
            let was_read_without_quorum = backup.verified.head.without_quorum;
            let source = BackupSource { next_line, was_read_without_quorum };
            return Box::pin(run_from(session, options, Source::Backup(source))).await;
        }
    };
    Box::pin(run_from(session, options, source)).await
}

/// Chooses and verifies a backup as a restore does, and refuses one that lacks some of the mirrored keys by design.
async fn open_backup(session: &Session, options: &MirrorOptions) -> Result<PreparedBackup, CommandError> {
    let kinds = "the other sources are context:NAME, consul:URL and etcd:URL";
    if !options.source.starts_with("s3://") && options.source != "-" && !Path::new(&options.source).exists() {
        return Err(CommandError::usage("the source is no file or directory of backups").hint(kinds));
    }
    if matches!(options.mode, MirrorMode::Follow | MirrorMode::Finish) {
        return Err(
            CommandError::usage("a backup is mirrored only once, so it cannot be followed or finished").hint(kinds)
        );
    }

    let restore_options = RestoreOptions {
        from: PathBuf::from(&options.source),
        overwrite: true,
        dry_run: false,
        undo_file: None,
        prefix: Some(options.prefix.clone()).filter(|prefix| !prefix.is_empty()),
        cluster: options.backup_cluster.clone(),
        identities: options.identities.clone(),
        tokens: RestoredTokens::None,
    };
    // The backup usually comes from another cluster, so the target's own backups are not preferred.
    let backup = restore::prepare(session, &restore_options, async || None).await?;

    let head = &backup.verified.head;
    if head.undo || !options.prefix.starts_with(&head.prefix_bytes()) {
        let message = format!("{} has only some keys, so the mirror would delete the others", backup.verified.location);
        return Err(CommandError::new(Exit::Refused, message)
            .hint(format!("it contains: {}", backup.verified.summary()))
            .hint("nothing was changed; give its prefix with --prefix, or use kvctl's restore command"));
    }
    Ok(backup)
}

async fn run_from(session: &Session, options: &MirrorOptions, source: Source<'_>) -> Result<Exit, CommandError> {
    let target = bulk::client(session)?;
    let undo = match &options.undo_file {
        Some(path) => Some(UndoWriter::create(session, &target, path, &options.prefix).await?),
        None => None,
    };
    let operator = TerminalOperator::new(session, options.mode == MirrorMode::DryRun, undo)?;
    let mirror = Mirror {
        source,
        source_name: &options.source,
        target: &target,
        prefix: &options.prefix,
        trusts_source: options.trusts_source,
        operator: &operator,
        spool: bulk::temp_file(session)?,
    };

    let result = match options.mode {
        MirrorMode::DryRun => Box::pin(mirror.dry_run()).await.map(Some),
        MirrorMode::Once => Box::pin(mirror.copy()).await.map(Some),
        MirrorMode::Finish => Box::pin(mirror.finish()).await,
        MirrorMode::Follow => Box::pin(mirror.follow()).await.map(|never| match never {}),
    };
    let result = match result {
        Err(error) if error.kind == ErrorKind::HandedOver && options.mode == MirrorMode::Follow => {
            session.ui.note(error.message);
            return Ok(Exit::Ok);
        }
        result => operator.conclude(result),
    };
    let counts = match &options.undo_file {
        Some(path) if operator.has_saved_undo_file() => {
            undo::add_restore_advice(session, path, " --overwrite", result)?
        }
        _ => result?,
    };
    print_counts(session, options.mode, counts, &operator)
}

/// `counts` is `None` for a mirror that was finished already.
fn print_counts(
    session: &Session,
    mode: MirrorMode,
    counts: Option<KeyCounts>,
    operator: &TerminalOperator<'_>,
) -> Result<Exit, CommandError> {
    let mut document = counts.map_or_else(|| json!({}), |counts| json!(counts));
    document["finished"] = json!(mode == MirrorMode::Finish);
    if let Some(differences) = operator.take_differences() {
        document["differences"] = differences.into();
    }

    let Some(counts @ KeyCounts { source_keys, create, overwrite, delete, .. }) = counts else {
        session.print_result(&document, |ui| ui.line("The mirror was finished already; nothing was changed."))?;
        return Ok(Exit::Ok);
    };
    let keys = pluralize(source_keys, "key");
    let text = match mode {
        MirrorMode::Finish => {
            format!("The mirror is finished: the target has the source's {keys}, and may take writes.")
        }
        _ if counts.differences() == 0 => format!("In sync: {keys}, no differences."),
        MirrorMode::DryRun => format!("Of {keys}, {}.", terminal::describe_writes(&counts)),
        _ => format!("In sync: {keys}; {create} created, {overwrite} overwritten, {delete} deleted."),
    };
    session.print_result(&document, |ui| ui.line(&text))?;
    Ok(if mode == MirrorMode::DryRun && counts.differences() > 0 { Exit::Findings } else { Exit::Ok })
}

/// Finishes a mirror whose source cannot be reached.
pub(crate) async fn promote(session: &Session, prefix: &[u8]) -> Result<Exit, CommandError> {
    let operator = TerminalOperator::new(session, false, None)?;
    let status = operator.conclude(Box::pin(mirror::promote(&bulk::client(session)?, prefix, &operator)).await)?;

    let lacks = match &status.in_sync_at {
        Some(time) => format!("It may lack what the source has accepted since {time}"),
        None => "It was never in sync, so it may lack any key".to_owned(),
    };
    session.print_result(&status, |ui| {
        ui.line(format!("The mirror is finished, and the target may take writes. {lacks}."))
    })?;
    Ok(Exit::Ok)
}

pub(crate) async fn forget(session: &Session, prefix: &[u8]) -> Result<Exit, CommandError> {
    let operator = TerminalOperator::new(session, false, None)?;
    operator.conclude(Box::pin(mirror::forget(&bulk::client(session)?, prefix, &operator)).await)?;
    session.print_result(&json!({ "forgotten": true }), |ui| ui.line("The mirror is forgotten. Its keys stay."))?;
    Ok(Exit::Ok)
}

/// Lists the cluster's mirrors. A missing mirror raises the alert too, because its standby gets nothing either.
pub(crate) async fn status(session: &Session, max_lag: Duration) -> Result<Exit, CommandError> {
    let mirrors = mirror::status(&bulk::client(session)?).await.map_err(to_command_error);
    let mirrors = mirrors.map_err(|error| match error.exit() {
        Exit::Partial => CommandError::new(Exit::Undetermined, error.message()),
        _ => error,
    })?;
    let needs_attention = |mirror: &MirrorStatus| mirror.needs_attention(max_lag.as_secs());

    let to_row = |mirror: &MirrorStatus| {
        let state = match (mirror.state, needs_attention(mirror)) {
            (MirrorState::Finished, _) => "finished".to_owned(),
            (MirrorState::Stopped, _) => format!("stopped: {}", mirror.stop_reason.as_deref().unwrap_or_default()),
            (MirrorState::Open, true) => "behind".to_owned(),
            (MirrorState::Open, false) => "in sync".to_owned(),
        };
        let prefix = if mirror.prefix.is_empty() { "(all keys)" } else { &mirror.prefix };
        let last_sync = mirror.seconds_since_sync.map_or("never".to_owned(), |age| format!("{} ago", format_age(age)));
        [
            prefix.to_owned(),
            mirror.source.clone(),
            if mirror.is_running { "yes" } else { "no" }.to_owned(),
            last_sync,
            state,
        ]
    };
    session.print_result(&mirrors, |ui| match &mirrors[..] {
        [] => ui.line("This cluster has no mirror."),
        _ => {
            let rows = Vec::from_iter(mirrors.iter().map(to_row));
            ui.line(draw_table(["PREFIX", "SOURCE", "RUNNING", "LAST IN SYNC", "STATE"], &rows))
        }
    })?;
    Ok(if mirrors.is_empty() || mirrors.iter().any(needs_attention) { Exit::Findings } else { Exit::Ok })
}
