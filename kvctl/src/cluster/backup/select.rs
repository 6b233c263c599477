//! Picks the backup to restore from a directory or a bucket, and explains a refusal.
//!
//! `formats::choice` decides. No newer backup is passed over in silence: one that cannot be read stops the restore,
//! and those of other clusters or prefixes are mentioned.

use formats::backup::{self, Head};
use formats::choice::{self, Refusal, Wanted};
use formats::envelope::{Identities, OpenError};
use formats::name::Entry;

use super::store::Store;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Most clusters and prefixes that are listed.
const MAX_LISTED: usize = 20;

pub(super) async fn pick(
    session: &Session,
    store: &Store,
    wanted: &Wanted<'_>,
    identities: &Identities,
) -> Result<Entry, CommandError> {
    let catalog = store.catalog(identities, |_| true).await?;
    let chosen = choice::choose(&catalog.entries, wanted);
    let newest_unreadable = catalog.unreadable.iter().max_by_key(|file| file.micros);
    if let Some(file) = newest_unreadable
        .filter(|file| chosen.is_ok_and(|entry| entry.micros < file.micros))
        .or(newest_unreadable.filter(|_| catalog.entries.is_empty()))
    {
        let error = unusable(&store.locate(&file.name), &file.error);
        return Err(error.hint("it may be the newest backup; to restore another one, name its file"));
    }
    let (place, newest) = (store.locate(""), choice::newest_of_each(&catalog.entries));
    let (what, advice) = match chosen {
        Ok(entry) => {
            for other in newest.iter().filter(|other| !other.series.is_same(&entry.series)).take(MAX_LISTED) {
                session.ui.note(format!("not chosen: {}", choice_line(store, other, identities).await));
            }
            return Ok(entry.clone());
        }
        Err(_) if newest.is_empty() => return Err(CommandError::failed(format!("there is no backup in {place}"))),
        Err(Refusal::NoSuchCluster) => ("no backup of that cluster", "--cluster NAME_OR_ID"),
        Err(Refusal::SeveralClusters) => ("backups of several clusters", "--cluster NAME_OR_ID"),
        Err(Refusal::NoSuchPrefix) => ("no backup that covers that prefix", "--prefix PREFIX"),
        Err(Refusal::SeveralPrefixes) => ("backups of several prefixes, and none of all keys", "--prefix PREFIX"),
    };
    let mut error = CommandError::new(Exit::Refused, format!("{place} has {what}"));
    for entry in newest.iter().take(MAX_LISTED) {
        error = error.hint(choice_line(store, entry, identities).await);
    }
    Err(error.hint(format!("nothing was changed; name one of these files, or choose with {advice}")))
}

async fn choice_line(store: &Store, entry: &Entry, identities: &Identities) -> String {
    match store.head(&entry.name, identities).await {
        Ok(Ok(head)) => format!("{}: {}", store.locate(&entry.name), describe(&head)),
        // Its name says the same, less exactly.
        _ => store.locate(&entry.name),
    }
}

/// The cluster, prefix and time of a backup, safe to print.
pub(super) fn describe(head: &Head) -> String {
    let id = formats::name::Series::of(head).id.map(|id| format!(" (id {id})")).unwrap_or_default();
    let prefix = match head.prefix.as_str() {
        _ if head.undo => "undo file".to_owned(),
        "" => "all keys".to_owned(),
        prefix => format!("prefix {}", prefix.escape_debug()),
    };
    format!("cluster {}{id}, {prefix}, taken {}", head.cluster.escape_debug(), head.at.escape_debug())
}

/// The error for a backup that cannot be opened or verified.
pub(super) fn unusable(place: &str, error: &backup::Error) -> CommandError {
    let failed = |exit| CommandError::new(exit, format!("cannot restore {place}: {error}"));
    match error {
        backup::Error::Open(OpenError::Encrypted | OpenError::WrongKey) => {
            failed(Exit::Credentials).hint("nothing was changed; name the file of its private key: --identity FILE")
        }
        backup::Error::Open(OpenError::Read(_)) => failed(Exit::Error).hint("nothing was changed"),
        backup::Error::NotBackup => {
            failed(Exit::Refused).hint("nothing was changed; for exports and other formats: kvctl kv import --help")
        }
        _ => failed(Exit::Refused).hint("nothing was changed"),
    }
}
