//! Picks the backup to restore from a directory or a bucket, and explains a refusal.
//!
//! `formats::choice` decides. No newer backup is passed over in silence: one that cannot be read stops the restore,
//! and those of other clusters or prefixes are mentioned. Nor is an empty or future-dated backup preferred to another,
//! or one from just after a loss of keys.

use formats::backup::{self, BackupHeader, BackupReader};
use formats::choice::{self, BackupCriteria, ChoiceError, RestoreConcern};
use formats::drops::{self, SharpDrop};
use formats::envelope::{Identities, UnpackError};
use formats::locks;
use formats::name::BackupEntry;
use kvnode_runtime::clock;

use super::counts;
use super::store::BackupStore;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::{pluralize, table};

/// Maximum number of clusters and prefixes listed in a message.
const MAX_LISTED: usize = 20;

/// Returns the backup to restore and those before it, newest first. Mentions the newest of other clusters and prefixes.
pub(super) async fn pick(
    session: &Session,
    store: &BackupStore,
    wanted: &BackupCriteria<'_>,
    identities: &Identities,
) -> Result<(BackupEntry, Vec<BackupEntry>), CommandError> {
    let mut catalog = store.catalog(identities, |_| true).await?;
    counts::fill_missing(store, &mut catalog.entries, identities).await;
    let chosen = choice::choose(&catalog.entries, wanted);

    // An unreadable file stops the restore if it is newer than the choice, or if no file is readable.
    let newest_unreadable = catalog.unreadable.iter().max_by_key(|file| file.micros);
    if let Some(file) = newest_unreadable
        && (catalog.entries.is_empty() || chosen.is_ok_and(|entry| entry.micros < file.micros))
    {
        let error = unusable_error(&store.display_path(&file.name), &file.error);
        return Err(error.hint("it may be the newest backup; to restore another one, name its file"));
    }

    let entry = match chosen {
        Ok(entry) => entry,
        Err(reason) => return Err(no_choice_error(store, &catalog.entries, reason, identities).await),
    };
    let concerns = choice::find_restore_concerns(&catalog.entries, entry, wanted, clock::wall_micros());
    report_concerns(session, store, entry, &concerns)?;

    let newest = choice::newest_per_series(&catalog.entries);
    for other in newest.iter().filter(|other| !other.series.is_same(&entry.series)).take(MAX_LISTED) {
        session.ui.note(format!("not chosen: {}", choice_line(store, other, identities).await));
    }
    Ok((entry.clone(), choice::earlier_backups(&catalog.entries, entry, wanted).into_iter().cloned().collect()))
}

/// Returns the first of these backups that has more than twice as many keys with the prefix as `keys`, and its count.
pub(super) async fn find_before_drop<'a>(
    session: &Session,
    store: &BackupStore,
    backups: &'a [BackupEntry],
    (prefix, keys): (&[u8], u64),
    identities: &Identities,
) -> Option<(&'a BackupEntry, u64)> {
    let task = session.ui.progress().task("comparison with older backups");
    for entry in backups.iter().filter(|entry| entry.keys().is_none_or(|total| drops::is_sharp_count(total, keys))) {
        task.waiting(&entry.name);
        // Reading never awaits, so Ctrl-C can take effect only here.
        tokio::task::yield_now().await;

        // A backup that cannot be read is no alternative.
        let Ok(file) = store.open(session, &entry.name).await else { continue };
        let Ok(mut reader) = BackupReader::open(Box::new(file), identities) else { continue };
        let lines = std::iter::from_fn(|| reader.next_with(prefix).ok().flatten());
        let earlier_keys = lines.filter_map(|(_, line)| locks::without_lock(line)).count() as u64;
        if drops::is_sharp_count(earlier_keys, keys) {
            return Some((entry, earlier_keys));
        }
    }
    None
}

/// Explains why no backup was chosen, and lists the newest one of each cluster and prefix.
async fn no_choice_error(
    store: &BackupStore,
    entries: &[BackupEntry],
    reason: ChoiceError,
    identities: &Identities,
) -> CommandError {
    let no_file_name = "";
    let location = store.display_path(no_file_name);
    let newest = choice::newest_per_series(entries);
    if newest.is_empty() {
        return CommandError::failed(format!("there is no backup in {location}"));
    }

    let (contents, flag) = match reason {
        ChoiceError::NoSuchCluster => ("no backup of that cluster", "--cluster NAME_OR_ID"),
        ChoiceError::SeveralClusters => ("backups of several clusters", "--cluster NAME_OR_ID"),
        ChoiceError::NoSuchPrefix => ("no backup that covers that prefix", "--prefix PREFIX"),
        ChoiceError::SeveralPrefixes => ("backups of several prefixes, and none of all keys", "--prefix PREFIX"),
    };
    let mut error = CommandError::new(Exit::Refused, format!("{location} has {contents}"));
    for entry in newest.iter().take(MAX_LISTED) {
        error = error.hint(choice_line(store, entry, identities).await);
    }
    error.hint(format!("nothing was changed; name one of these files, or choose with {flag}"))
}

/// Warns of each concern, or fails if another backup may be better. Choosing that one automatically could bring back
/// deleted keys, or stale values if this machine's clock is the wrong one.
fn report_concerns(
    session: &Session,
    store: &BackupStore,
    chosen: &BackupEntry,
    concerns: &[RestoreConcern<'_>],
) -> Result<(), CommandError> {
    let mut texts: Vec<String> = concerns.iter().map(|concern| describe_concern(store, chosen, concern)).collect();
    let better_backup = concerns.iter().find_map(|concern| match *concern {
        RestoreConcern::Empty { alternative } | RestoreConcern::FutureDated { alternative } => alternative,
        RestoreConcern::AfterRecentDrop(drop) => Some(drop.before),
        RestoreConcern::AfterDrop(_) | RestoreConcern::Backdated(_) => None,
    });

    let Some(alternative) = better_backup else {
        texts.iter().for_each(|text| session.ui.warn(format!("warning: {text}")));
        return Ok(());
    };

    let error = CommandError::new(Exit::Refused, texts.remove(0));
    let error = texts.into_iter().fold(error, CommandError::hint);
    Err(error.hint(format!(
        "nothing was changed; name the file to restore, such as {}",
        describe_with_size(store, alternative)
    )))
}

fn describe_concern(store: &BackupStore, chosen: &BackupEntry, concern: &RestoreConcern<'_>) -> String {
    let file = store.display_path(&chosen.name);
    match *concern {
        RestoreConcern::Empty { .. } => {
            format!("the newest backup, {file}, is empty")
        }
        RestoreConcern::FutureDated { .. } => {
            format!("{file} is dated in the future: a clock was ahead then, or is behind now")
        }
        RestoreConcern::AfterDrop(drop) => {
            format!("{} is the last backup before {}", store.display_path(&drop.before.name), describe_drop(&drop))
        }
        RestoreConcern::AfterRecentDrop(drop) => {
            format!("the newest backup, {file}, was taken after {}", describe_drop(&drop))
        }
        RestoreConcern::Backdated(other) => format!(
            "{} has an earlier date but was written later: it was copied, or a clock was wrong",
            describe_with_size(store, other)
        ),
    }
}

/// The path or URL of a backup, with its key count or else its size.
pub(super) fn describe_with_size(store: &BackupStore, entry: &BackupEntry) -> String {
    let size = entry.keys().map_or_else(|| table::format_bytes(entry.bytes), |keys| pluralize(keys, "key"));
    format!("{} ({size})", store.display_path(&entry.name))
}

pub(super) fn describe_drop(SharpDrop { before, after }: &SharpDrop<'_>) -> String {
    match before.keys().zip(after.keys()) {
        Some((before, after)) => format!("a drop from {before} to {}", pluralize(after, "key")),
        None => format!(
            "a possible drop in keys ({}, then {})",
            table::format_bytes(before.bytes),
            table::format_bytes(after.bytes)
        ),
    }
}

async fn choice_line(store: &BackupStore, entry: &BackupEntry, identities: &Identities) -> String {
    match store.head(&entry.name, identities).await {
        Ok(Ok(head)) => format!("{}: {}", store.display_path(&entry.name), describe_backup(&head)),
        // The file name gives the same information, less precisely.
        _ => store.display_path(&entry.name),
    }
}

/// The cluster, prefix and time of a backup, safe to print.
pub(super) fn describe_backup(head: &BackupHeader) -> String {
    let id = formats::name::BackupSeries::of(head).id.map(|id| format!(" (id {id})")).unwrap_or_default();
    let scope = match head.prefix.as_str() {
        _ if head.undo => "undo file".to_owned(),
        "" => "all keys".to_owned(),
        prefix => format!("prefix {}", prefix.escape_debug()),
    };
    format!("cluster {}{id}, {scope}, taken {}", head.cluster.escape_debug(), head.at.escape_debug())
}

/// The error for a backup that cannot be opened or verified.
pub(super) fn unusable_error(location: &str, error: &backup::Error) -> CommandError {
    let failed = |exit| CommandError::new(exit, format!("cannot restore {location}: {error}"));
    match error {
        backup::Error::Open(UnpackError::Encrypted | UnpackError::WrongKey) => {
            failed(Exit::Credentials).hint("nothing was changed; name the file of its private key: --identity FILE")
        }
        backup::Error::Open(UnpackError::Read(_)) => failed(Exit::Error).hint("nothing was changed"),
        backup::Error::NotBackup => {
            failed(Exit::Refused).hint("nothing was changed; for exports and other formats: kvctl kv import --help")
        }
        _ => failed(Exit::Refused).hint("nothing was changed"),
    }
}
