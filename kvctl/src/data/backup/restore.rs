//! Restores a backup into the cluster it came from, or into any other.
//!
//! The whole backup is verified, and the token's scope checked, before anything is written. Existing values are kept
//! unless `overwrite` is set, so a restore beside working clients loses nothing and can be repeated. Decrypted text is
//! never written to disk.

use std::fs::File;
use std::io::Seek;
use std::path::PathBuf;

use formats::backup::{self, BackupHeader, BackupReader, ChecksumLine, KeySummary};
use formats::choice::{self, BackupCriteria};
use formats::envelope::Identities;
use formats::locks;
use formats::name::{BackupEntry, BackupSeries};
use kvclient::line::Line;
use kvclient::{Client, ListQuery};
use kvnode_api::key_text;

use super::age_keys;
use super::select::{self, describe_backup, unusable_error};
use super::store::{self, BackupLocation, BackupStore};
use crate::cluster::credentials::token_copies;
use crate::cluster::dispatch::BackupBucket;
use crate::data::bulk::coverage::{self, KeyAccess};
use crate::data::bulk::preview::{self, LoadPreview};
use crate::data::bulk::{self, EntrySource, LoadCounts, LoadOptions, YIELD_EVERY, preflight, undo};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::closed_start::RingState;
use crate::session::Session;
use crate::ui::pluralize;

pub(crate) struct RestoreOptions {
    /// A file, a directory, an S3 URL, or `-`.
    pub(crate) from: PathBuf,
    pub(crate) overwrite: bool,
    pub(crate) dry_run: bool,
    pub(crate) undo_file: Option<PathBuf>,
    /// Restore only the keys with this prefix.
    pub(crate) prefix: Option<Vec<u8>>,
    /// The name or id of the cluster that the backup must come from.
    pub(crate) cluster: Option<String>,
    /// Files with the age private keys that decrypt the backup.
    pub(crate) identities: Vec<PathBuf>,
    pub(crate) tokens: RestoredTokens,
}

/// The part of a backup's tokens that a restore loads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RestoredTokens {
    None,
    Revocations,
    All,
}

/// The result of a restore.
pub(crate) enum RestoreOutcome {
    /// A dry run found the backup intact. There is no preview if the cluster is unreachable.
    Checked(Box<VerifiedBackup>, Option<LoadPreview>),
    Restored(LoadCounts),
}

/// A backup that was read and verified to its end.
pub(crate) struct VerifiedBackup {
    /// The backup's path or URL.
    pub(crate) location: String,
    pub(crate) head: BackupHeader,
    pub(crate) end: ChecksumLine,
    /// The keys to restore.
    pub(crate) selection: KeySummary,
}

impl VerifiedBackup {
    /// Describes the backup's cluster, prefix, time and number of keys.
    pub(crate) fn summary(&self) -> String {
        format!("{}, {}", describe_backup(&self.head), pluralize(self.end.keys, "key"))
    }
}

/// An open backup.
struct BackupSource {
    file: File,
    location: String,
    /// `None` if the user has named the file.
    choice: Option<BackupChoice>,
}

/// A backup that kvctl has picked from a directory or a bucket.
struct BackupChoice {
    store: BackupStore,
    entry: BackupEntry,
    /// The earlier backups there, newest first.
    earlier: Vec<BackupEntry>,
}

impl BackupSource {
    /// Returns a reader positioned at the start of the backup.
    fn reader(&self, identities: &Identities) -> Result<BackupReader<'_>, CommandError> {
        let rewound = (&self.file).rewind().map_err(backup::Error::from);
        let reader = rewound.and_then(|()| BackupReader::open(Box::new(&self.file), identities));
        reader.map_err(|error| unusable_error(&self.location, &error))
    }
}

/// The keys of a verified backup that have a prefix.
struct BackupEntries<'a> {
    source: &'a BackupSource,
    identities: &'a Identities,
    prefix: &'a [u8],
    reader: BackupReader<'a>,
}

impl<'a> BackupEntries<'a> {
    fn open(source: &'a BackupSource, identities: &'a Identities, prefix: &'a [u8]) -> Result<Self, CommandError> {
        Ok(Self { source, identities, prefix, reader: source.reader(identities)? })
    }
}

impl EntrySource for BackupEntries<'_> {
    fn restart(&mut self) -> Result<(), CommandError> {
        self.reader = self.source.reader(self.identities)?;
        Ok(())
    }

    fn next_entry(&mut self) -> Result<Option<Line>, CommandError> {
        let next = self.reader.next_with(self.prefix).map_err(|error| {
            let message = format!("{} has changed since it was verified", self.source.location);
            CommandError::new(Exit::Partial, message).because(&error)
        })?;
        Ok(next.map(|(_, line)| line))
    }
}

/// A backup that was chosen, opened and verified.
pub(crate) struct PreparedBackup {
    source: BackupSource,
    identities: Identities,
    pub(crate) verified: VerifiedBackup,
    /// Whether kvctl has picked it unasked, although it is neither the target's nor that of a predecessor of its name.
    is_foreign_choice: bool,
}

impl PreparedBackup {
    /// Reads the keys with a prefix once, in their order.
    pub(crate) fn lines_with<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> Result<impl Iterator<Item = Result<Line, CommandError>> + 'a, CommandError> {
        let mut entries = BackupEntries::open(&self.source, &self.identities, prefix)?;
        Ok(std::iter::from_fn(move || entries.next_entry().transpose()))
    }
}

pub(crate) async fn run(session: &Session, options: &RestoreOptions) -> Result<RestoreOutcome, CommandError> {
    if let Some(path) = &options.undo_file {
        undo::check_path(path)?;
    }
    let prepared = prepare(session, options, async || target_series(session).await).await?;
    load(session, options, prepared).await
}

/// Chooses and verifies the backup. `find_target` identifies the cluster to restore into.
pub(crate) async fn prepare(
    session: &Session,
    options: &RestoreOptions,
    find_target: impl AsyncFnOnce() -> Option<BackupSeries>,
) -> Result<PreparedBackup, CommandError> {
    let identities = age_keys::load_identities(&options.identities)?;
    let (source, target) = open(session, options, &identities, find_target).await?;
    let verified = verify(session, &source, options, &identities).await?;

    let series = BackupSeries::of(&verified.head);
    let other_cluster = target.filter(|target| !target.is_same_cluster(&series));
    if other_cluster.is_some() {
        session.ui.warn("note: the backup comes from a different cluster");
    }
    let is_unasked = source.choice.is_some() && options.cluster.is_none();
    let is_foreign_choice = is_unasked && other_cluster.is_some_and(|target| target.cluster != series.cluster);
    Ok(PreparedBackup { source, identities, verified, is_foreign_choice })
}

/// Checks the token, and stores the backup's keys in the cluster. A dry run only compares backup and cluster.
pub(super) async fn load(
    session: &Session,
    options: &RestoreOptions,
    PreparedBackup { source, identities, verified, is_foreign_choice }: PreparedBackup,
) -> Result<RestoreOutcome, CommandError> {
    let undo_file = options.undo_file.as_deref();
    let prefix = options.prefix.as_deref().unwrap_or_default();
    let mut entries = BackupEntries::open(&source, &identities, prefix)?;
    let common_prefix = verified.selection.common_prefix();

    if options.dry_run {
        let preview = dry_run(session, &mut entries, common_prefix, options.overwrite).await?;
        return Ok(RestoreOutcome::Checked(Box::new(verified), preview));
    }

    let (cluster, _) = session.context()?;
    let client = bulk::client(session)?;
    let keys = verified.selection.keys;
    // The common prefix is `None` only if there are no keys to restore, which needs no permission.
    if let Some(common_prefix) = common_prefix {
        coverage::check(&client, common_prefix, &mut entries, KeyAccess::Write).await.map_err(suggest_prefix)?;
    }

    if options.overwrite {
        confirm_overwrite(session, &cluster, &verified)?;
    } else if is_foreign_choice {
        Box::pin(confirm_foreign_keys(session, &cluster, &verified)).await?;
    }

    Box::pin(restore_tokens(session, &client, &verified.head, options.tokens)).await?;

    // Unlike an import, a restore continues past keys that the cluster refuses: a backup cannot be edited.
    let load_options =
        LoadOptions { total: keys, prefix: common_prefix.unwrap_or(prefix), overwrite: options.overwrite, undo_file };
    Ok(RestoreOutcome::Restored(bulk::load_entries(session, client, &mut entries, &load_options).await?))
}

/// Gives the cluster the backup's tokens, or the revocations that it lacks. The latter were not asked for, so a failure
/// is only a warning.
async fn restore_tokens(
    session: &Session,
    client: &Client,
    head: &BackupHeader,
    wanted: RestoredTokens,
) -> Result<(), CommandError> {
    match wanted {
        RestoredTokens::All if !head.tokens.is_empty() => return token_copies::restore(session, &head.tokens).await,
        RestoredTokens::Revocations => {}
        _ => return Ok(()),
    }

    let revocations = head.tokens.revocations();
    let is_known = revocations.is_empty()
        || client.export_tokens().await.is_ok_and(|known| revocations.revoked.is_subset(&known.revoked));
    if !is_known && let Err(error) = token_copies::restore(session, &revocations).await {
        session.ui.warn(format!("warning: the backup's revocations of tokens were not restored: {}", error.message()));
    }
    Ok(())
}

/// Has the user confirm, by typing the cluster's name, that the backup replaces existing values.
fn confirm_overwrite(session: &Session, cluster: &str, verified: &VerifiedBackup) -> Result<(), CommandError> {
    let what = format!(
        "This replaces up to {} in {cluster} with those from: {}",
        pluralize(verified.selection.keys, "value"),
        describe_backup(&verified.head)
    );
    session.ui.confirm(&what, cluster)
}

/// Has the user confirm that another cluster's keys are added to those of a cluster in use, which cannot be undone.
async fn confirm_foreign_keys(session: &Session, cluster: &str, verified: &VerifiedBackup) -> Result<(), CommandError> {
    let first_key = ListQuery { limit: Some(1), ..ListQuery::default() };
    let client = bulk::client(session)?;
    let is_empty = client.list(&first_key).await.is_ok_and(|page| page.items.is_empty());
    if is_empty || RingState::ask(&client).await == RingState::Closed {
        return Ok(());
    }

    let what = format!("{cluster} has keys, and this adds those of another cluster: {}", verified.summary());
    let named = format!("or name that cluster: --cluster {}", verified.head.cluster.escape_debug());
    session.ui.confirm(&what, cluster).map_err(|error| error.hint(named))
}

/// Fails if the cluster would refuse any entry, and otherwise previews the restore.
async fn dry_run(
    session: &Session,
    entries: &mut dyn EntrySource,
    common_prefix: Option<&[u8]>,
    overwrite: bool,
) -> Result<Option<LoadPreview>, CommandError> {
    let client = preflight::dry_run_client(session, common_prefix, entries).await.map_err(suggest_prefix)?;
    let prefix = common_prefix.unwrap_or_default();
    let refusals =
        preflight::check_entries(session, client.as_ref(), prefix, entries, preflight::PreflightMode::DryRun).await?;
    if refusals.count > 0 {
        let message = format!("the cluster would refuse to store {}", pluralize(refusals.count, "key"));
        let error = refusals.examples.iter().fold(CommandError::failed(message), CommandError::hint);
        return Err(error.hint("the backup is intact, and a restore would store its other keys"));
    }

    Ok(preview::compare(session, client, prefix, overwrite, entries).await)
}

fn suggest_prefix(error: CommandError) -> CommandError {
    match error.exit() {
        Exit::Credentials => {
            error.hint("if the token is limited to a prefix, restore only its keys with --prefix PREFIX")
        }
        _ => error,
    }
}

/// Identifies the cluster to restore into, if there is one. A dry run needs none.
async fn target_series(session: &Session) -> Option<BackupSeries> {
    let (cluster, _) = session.context().ok()?;
    let client = bulk::client(session).ok()?;
    Some(BackupSeries::new(&cluster, bulk::cluster_id(&client).await.as_deref(), b""))
}

/// Opens the backup that `options.from` names, or picks one if that is a directory or an S3 prefix. Also returns the
/// result of `find_target`, which identifies the cluster to restore into.
async fn open(
    session: &Session,
    options: &RestoreOptions,
    identities: &Identities,
    find_target: impl AsyncFnOnce() -> Option<BackupSeries>,
) -> Result<(BackupSource, Option<BackupSeries>), CommandError> {
    let single_backup = |file| BackupSource { file, location: options.from.display().to_string(), choice: None };
    let store = match BackupLocation::parse(&options.from)? {
        BackupLocation::Path(path) if path.is_dir() => BackupStore::Directory(path.to_owned()),
        BackupLocation::Path(_) | BackupLocation::Stream => {
            return Ok((single_backup(bulk::open_seekable(session, &options.from)?), find_target().await));
        }
        BackupLocation::S3 { bucket: name, key } => {
            let bucket = BackupBucket::connect(session, name).await?;
            let prefix = BackupStore::prefix_of(key);
            // Without a trailing slash, the key may name one backup or a directory of them.
            let may_name_object = prefix != key;
            if may_name_object && let Some(file) = download_if_object(session, &bucket, key).await? {
                return Ok((single_backup(file), find_target().await));
            }
            BackupStore::Bucket { bucket, name: name.to_owned(), prefix }
        }
    };

    let target = find_target().await;
    let criteria = BackupCriteria {
        target: target.as_ref(),
        cluster: options.cluster.as_deref(),
        prefix: options.prefix.as_deref(),
    };
    let (entry, earlier) = select::pick(session, &store, &criteria, identities).await?;
    let file = store.open(session, &entry.name).await?;
    let location = store.display_path(&entry.name);
    Ok((BackupSource { file, location, choice: Some(BackupChoice { store, entry, earlier }) }, target))
}

/// Downloads the object `key`. Returns `None` if the key should be tried as a directory instead.
async fn download_if_object(session: &Session, bucket: &BackupBucket, key: &str) -> Result<Option<File>, CommandError> {
    let is_named_like_backup = key.contains(".jsonl");
    match store::download(session, bucket, key).await {
        // An IAM policy for `prefix/*` denies reading the key `prefix` itself, so a denied key may be a directory.
        Err(error) if error.exit() == Exit::Credentials && !is_named_like_backup => Ok(None),
        result => result,
    }
}

/// Reads the whole backup to verify its checksums, and counts the keys that `--prefix` selects.
async fn verify(
    session: &Session,
    source: &BackupSource,
    options: &RestoreOptions,
    identities: &Identities,
) -> Result<VerifiedBackup, CommandError> {
    let mut reader = source.reader(identities)?;
    let location = source.location.clone();
    refuse_mismatch(source, &reader.head, options)?;

    let task = session.ui.progress().task(format!("check of {location}"));
    let mut selection = KeySummary::default();
    let mut keys_read = 0;
    let mut keys_with_data = 0;
    let prefix = options.prefix.as_deref().unwrap_or_default();
    while let Some(line) = reader.next_key().map_err(|error| corruption_error(source, &reader, &error))? {
        let key = backup::decode_key(&line.key);
        if key.starts_with(prefix) {
            selection.add(&key);
            keys_with_data += u64::from(!prefix.is_empty() && locks::without_lock(line).is_some());
        }
        keys_read += 1;
        if keys_read % YIELD_EVERY == 0 {
            task.waiting(&pluralize(keys_read, "key"));
            // Reading never awaits, so Ctrl-C can take effect only here.
            tokio::task::yield_now().await;
        }
    }

    let end = reader.checker.end.ok_or_else(|| unusable_error(&location, &backup::Error::NotBackup))?;
    let verified = VerifiedBackup { location, head: reader.head, end, selection };
    task.done(&verified.summary());

    if !reader.checker.skipped.is_empty() {
        session.ui.warn(format!("warning: unknown fields are ignored: {:?}", reader.checker.skipped));
    }
    if verified.head.without_quorum {
        session.ui.warn("warning: this backup was read without a quorum; it may miss keys and hold stale values");
    }
    if !prefix.is_empty() {
        Box::pin(refuse_lost_prefix(session, source, prefix, keys_with_data, identities)).await?;
    }
    Ok(verified)
}

/// Refuses a backup that has no `keys` with the prefix, or that kvctl has picked although it has lost most of them.
async fn refuse_lost_prefix(
    session: &Session,
    BackupSource { location, choice, .. }: &BackupSource,
    prefix: &[u8],
    keys: u64,
    identities: &Identities,
) -> Result<(), CommandError> {
    let mut better = None;
    if let Some(BackupChoice { store, entry, earlier }) = choice {
        let candidates = if keys == 0 { earlier } else { choice::before_recent_drop(earlier, entry) };
        let found = select::find_before_drop(session, store, candidates, (prefix, keys), identities).await;
        better = found.map(|(entry, keys)| format!("{} ({})", store.display_path(&entry.name), pluralize(keys, "key")));
    }

    let prefix = key_text::encode(prefix);
    let message = match keys {
        0 => format!("{location} has no key to restore with the prefix {prefix}"),
        _ if better.is_none() => return Ok(()),
        _ => format!("the newest backup, {location}, has only {} with the prefix {prefix}", pluralize(keys, "key")),
    };
    Err(CommandError::new(Exit::Refused, message).hint(match better {
        Some(better) => format!("nothing was changed; name the file to restore, such as {better}"),
        None if choice.is_some() => "nothing was changed; no earlier backup there has such keys either".to_owned(),
        None => "nothing was changed".to_owned(),
    }))
}

/// Refuses a backup whose header contradicts its name or the flags.
fn refuse_mismatch(source: &BackupSource, head: &BackupHeader, options: &RestoreOptions) -> Result<(), CommandError> {
    let series = BackupSeries::of(head);
    // A file that was chosen by its name must be a regular backup of the cluster and prefix in that name.
    let contradicts_name = source.choice.as_ref().is_some_and(|choice| head.undo || choice.entry.series != series);
    let is_other_cluster = options.cluster.as_ref().is_some_and(|cluster| !choice::matches_cluster(&series, cluster));
    // An undo file holds only the values that one command replaced, so it need not cover a whole prefix.
    let covers_prefix =
        head.undo || options.prefix.as_ref().is_none_or(|prefix| prefix.starts_with(&head.prefix_bytes()));

    let reason = if contradicts_name {
        "does not match its file name; to restore it anyway, give the path of the file"
    } else if is_other_cluster {
        "is not from the cluster given with --cluster"
    } else if !covers_prefix {
        "does not cover the prefix given with --prefix"
    } else {
        return Ok(());
    };
    Err(CommandError::new(Exit::Refused, format!("{} {reason}", source.location))
        .hint(format!("it contains: {}", describe_backup(head)))
        .hint("nothing was changed"))
}

/// Returns the error for a damaged backup, with a hint on how to salvage any keys before the damage.
fn corruption_error(source: &BackupSource, reader: &BackupReader<'_>, error: &backup::Error) -> CommandError {
    let intact = &reader.checker.verified;
    let mut failed = unusable_error(&source.location, error);
    if source.choice.is_some() {
        failed = failed.hint("to restore an older backup, name its file");
    }
    if intact.keys > 0 { failed.hint(bulk::salvage_hint(intact.lines)) } else { failed }
}
