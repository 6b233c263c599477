//! Chooses, verifies and loads the backup of `cluster up --restore-from`. `cluster::change` decides whether to load it.
//!
//! The backup is chosen and verified first, so a wrong source creates nothing, and the new nodes' own first backup
//! cannot be chosen. Existing values are kept, so an interrupted load can be repeated.

use std::path::{Path, PathBuf};

use formats::name::BackupSeries;

use super::restore::{self, PreparedBackup, RestoreOptions, RestoreOutcome, RestoredTokens};
use crate::advice::quote_path;
use crate::cluster::change::BackupToRestore;
use crate::cluster::credentials::token_copies;
use crate::cluster::dispatch::{self, Target};
use crate::data::bulk;
use crate::error::CommandError;
use crate::lifecycle::options::ApiAccess;
use crate::session::Session;
use crate::ui::{OutputMode, pluralize};

/// Verifies the backup at `source`. `identities` are private key files.
pub(crate) async fn prepare<'a>(
    session: &Session,
    target: &'a Target,
    source: &Path,
    identities: &[PathBuf],
) -> Result<BackupToRestore<'a>, CommandError> {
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
    let file = quote_absolute(Path::new(&backup.verified.location));
    session.ui.note(format!("restores {file}: {}", backup.verified.summary()));

    Ok(BackupToRestore {
        file,
        identity_flags: identities.iter().map(|path| [" --identity ", &quote_absolute(path)].concat()).collect(),
        sha256: backup.verified.end.sha256.clone(),
        cluster_id: backup.verified.head.id.clone(),
        load: Box::pin(async move {
            load(&restore_session.detached().restoring(), target, &cluster, &options, backup).await
        }),
    })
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

/// Loads the backup into the closed cluster.
async fn load(
    session: &Session,
    target: &Target,
    cluster: &str,
    options: &RestoreOptions,
    backup: PreparedBackup,
) -> Result<(), CommandError> {
    let _tunnels = dispatch::open_tunnels(session, ApiAccess::Keys).await?;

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
        RestoreOutcome::Checked(..) => return Ok(()),
    };
    session.ui.note(format!("restored {}", pluralize(counts.writes.done, "key")));
    bulk::report_counts(session, &counts, options.overwrite).map(drop)
}
