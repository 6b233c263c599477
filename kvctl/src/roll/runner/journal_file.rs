//! Stores the journal of a roll. It is written before each action and deleted when the roll is over.
//!
//! The file is replaced atomically. `roll::journal` defines its content.

use std::path::PathBuf;

use certificates::write_private;
use infra::topology::NodeName;
use kvnode_runtime::clock;
use rand::TryRng;
use rand::rngs::SysRng;
use serde::Serialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::platform;
use crate::roll::journal::RollJournal;
use crate::state::{self, ClusterDir, read_bounded};

/// Size limit of a journal in bytes, a hundred times what a thousand nodes need.
const MAX_JOURNAL_BYTES: u64 = 16 * 1024 * 1024;

/// The progress of a roll that has left a journal on this machine. It is the JSON field `unfinished_roll`.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct UnfinishedRoll {
    /// `None` if the journal cannot be read.
    pub(crate) begun: Option<String>,
    pub(crate) done: Vec<NodeName>,
    pub(crate) left: Vec<NodeName>,
    pub(crate) summary: String,
    pub(crate) advice: String,
}

/// The journal of an unfinished roll, if there is one.
///
/// # Errors
/// The file cannot be read, or this release cannot parse it.
pub(crate) fn load(dir: &ClusterDir) -> Result<Option<RollJournal>, CommandError> {
    let path = journal_path(dir);
    let Some(bytes) = read_bounded(&path, MAX_JOURNAL_BYTES)? else { return Ok(None) };
    RollJournal::parse(&bytes).map(Some).map_err(|why| {
        CommandError::new(Exit::Refused, format!("{} cannot be read: {why}", path.display())).hint(
            "continue with the kvctl release that wrote it; or move the file away and check for drained nodes: \
                kvctl node list",
        )
    })
}

/// Replaces the journal atomically.
///
/// # Errors
/// The file cannot be replaced. The old journal is intact.
pub(crate) fn write(dir: &ClusterDir, journal: &RollJournal) -> Result<(), CommandError> {
    let bytes = serde_json::to_vec_pretty(journal).expect("invariant: plain structs serialize");
    Ok(write_private(&journal_path(dir), &bytes).map_err(state::Error::from)?)
}

/// Adds new nodes to an unfinished roll that brings a change to all `existing` ones. They would otherwise keep the old
/// binary and settings.
///
/// # Errors
/// The journal cannot be replaced.
pub(crate) fn extend(
    dir: &ClusterDir,
    mut journal: RollJournal,
    existing: &[NodeName],
    added: &[NodeName],
) -> Result<(), CommandError> {
    let has_change = journal.change.program.is_some() || journal.change.config.is_some();
    let is_covered = |node: &NodeName| journal.done.contains(node) || journal.left.contains(node);
    if added.is_empty() || !has_change || !existing.iter().all(is_covered) {
        return Ok(());
    }

    // A node may have the name of one that was removed during the roll.
    journal.done.retain(|node| !added.contains(node));
    journal.left.retain(|node| !added.contains(node));
    journal.left.extend_from_slice(added);
    write(dir, &journal)
}

/// Removes the journal of a roll that is over.
pub(crate) fn remove(dir: &ClusterDir) {
    // Ignore a failure: the journal lists no remaining work, so resuming it does nothing.
    drop(std::fs::remove_file(journal_path(dir)));
}

/// Returns a random id for a new roll.
///
/// # Errors
/// The operating system provides no random bytes.
pub(crate) fn new_id() -> Result<String, CommandError> {
    let random = SysRng
        .try_next_u64()
        .map_err(|error| CommandError::failed("cannot get random bytes from the operating system").because(&error))?;
    Ok(format!("roll-{random:016x}"))
}

/// The wall clock, RFC 3339 in UTC, whole seconds.
pub(crate) fn now_rfc3339() -> String {
    let seconds = clock::wall_seconds().cast_signed();
    let now = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    now.format(&Rfc3339).unwrap_or_default()
}

/// Identifies this process as the lease holder, for the error that a competing operator sees.
pub(crate) fn lease_holder() -> String {
    format!("rolling-restart of {}", process_name())
}

/// Names the user, the machine and this process.
pub(crate) fn process_name() -> String {
    const MAX_NAME_CHARS: usize = 64;

    let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).ok().flatten().map(|user| user.name);
    let host = platform::hostname();
    let clean = |text: &str| {
        text.trim().chars().filter(|character| !character.is_control()).take(MAX_NAME_CHARS).collect::<String>()
    };
    let user = clean(&user.unwrap_or_default());
    let host = clean(&host);
    format!("{user}@{host} (pid {})", std::process::id())
}

fn journal_path(dir: &ClusterDir) -> PathBuf {
    dir.root().join("roll.json")
}
