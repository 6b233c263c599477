//! The flags of `kvctl restore`, which loads a backup into any cluster, and the output of its dry run.
//!
//! The work is done by `data::backup::restore`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use serde::Serialize;

use crate::data::backup::closed;
use crate::data::backup::restore::{self, RestoreOptions, RestoreOutcome, RestoredTokens, VerifiedBackup};
use crate::data::bulk;
use crate::data::bulk::preview::{self, LoadPreview};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

const HELP: &str =
    "From a directory or an S3 prefix, kvctl picks this cluster's newest backup, and prefers a full backup
to one of a prefix. If the choice is ambiguous, the candidates are listed and nothing is restored.

Examples:
  kvctl restore /var/backups/kv/ --dry-run
  kvctl restore /var/backups/kv/ --prefix shop/
  kvctl restore s3://my-bucket/kv --identity backup.key";

/// Restore a backup.
#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub struct RestoreArgs {
    /// A file, a directory, s3://BUCKET/PREFIX, or `-` for standard input
    #[arg(value_name = "SOURCE", required_unless_present = "abandon")]
    pub from: Option<PathBuf>,
    /// Also replace the values of existing keys
    #[arg(long)]
    pub overwrite: bool,
    /// First save the values that --overwrite replaces to this new backup file
    #[arg(long, value_name = "FILE", requires = "overwrite")]
    pub undo_file: Option<PathBuf>,
    /// Verify the backup and count the keys that would be created, kept and overwritten; change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Restore only keys with this prefix
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Option<OsString>,
    /// Choose a backup of this cluster, by name or ID [default: the cluster being restored]
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// File with the age private key of an encrypted backup; may be repeated
    #[arg(long, short, value_name = "FILE")]
    pub identity: Vec<PathBuf>,
    /// Load into a cluster that is closed for its restore, and then open it to clients
    #[arg(long)]
    pub finish: bool,
    /// Also restore the tokens; needs the role admin
    #[arg(long)]
    pub with_tokens: bool,
    /// Open such a cluster with the keys that it has
    #[arg(long, conflicts_with_all = ["from", "overwrite", "dry_run", "prefix", "cluster", "identity", "finish", "with_tokens"])]
    pub abandon: bool,
}

#[derive(Serialize)]
struct RestorePreviewJson<'a> {
    file: &'a str,
    cluster: &'a str,
    cluster_id: Option<&'a str>,
    prefix: &'a str,
    begun: &'a str,
    ended: &'a str,
    keys: u64,
    #[serde(flatten)]
    preview: Option<&'a LoadPreview>,
}

/// Verifies a backup and stores its keys.
///
/// # Errors
/// The backup is corrupt, truncated or ambiguous (exit 13, nothing was changed), or the cluster rejects the writes.
pub(crate) async fn run(session: &Session, restore: &RestoreArgs) -> Result<Exit, CommandError> {
    let Some(from) = &restore.from else { return closed::abandon(session).await };
    let session = if restore.finish { &session.clone().restoring() } else { session };

    let options = RestoreOptions {
        from: from.clone(),
        overwrite: restore.overwrite,
        dry_run: restore.dry_run,
        undo_file: restore.undo_file.clone(),
        prefix: restore.prefix.as_ref().map(|prefix| prefix.as_bytes().to_vec()),
        cluster: restore.cluster.clone(),
        identities: restore.identity.clone(),
        tokens: if restore.with_tokens { RestoredTokens::All } else { RestoredTokens::Revocations },
    };
    match restore::run(session, &options).await? {
        RestoreOutcome::Checked(verified, preview) => show(session, &verified, preview.as_ref()).map(|()| Exit::Ok),
        RestoreOutcome::Restored(tally) if restore.finish => closed::finish(session, &tally, &options).await,
        RestoreOutcome::Restored(tally) => bulk::report_counts(session, &tally, restore.overwrite),
    }
}

/// Prints the result of a dry run. `preview` compares the backup with the cluster, and is `None` if that is
/// unreachable.
fn show(session: &Session, verified: &VerifiedBackup, preview: Option<&LoadPreview>) -> Result<(), CommandError> {
    let VerifiedBackup { location: file, head, end, selection } = verified;
    if session.is_machine_readable() {
        return session.ui.json(&RestorePreviewJson {
            file,
            cluster: &head.cluster,
            cluster_id: head.id.as_deref(),
            prefix: &head.prefix,
            begun: &head.at,
            ended: &end.at,
            keys: end.keys,
            preview,
        });
    }

    preview::print(session, selection.keys, preview, "the backup")
}
