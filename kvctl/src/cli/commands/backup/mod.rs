//! The flags of `kvctl backup`, which saves all keys while clients keep writing, schedules that, or lists backups.
//!
//! The work is done by `data::backup`.

pub(crate) mod restore;

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

use crate::cli::consistency::ConsistencyArg;
use crate::data::backup::schedule::{self, UnitDestination};
use crate::data::backup::{self, BackupOptions, typos};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::{OutputMode, table};
use crate::units;

const EXAMPLES: &str = "Examples:
  kvctl backup /var/backups/kv/
  kvctl backup s3://my-bucket/kv --compress --encrypt-to backup.pub --keep 14
  kvctl backup /var/backups/kv/ --schedule daily --keep 14 --install
  kvctl backup --list /var/backups/kv/";

const WRITING_FLAGS: [&str; 8] =
    ["prefix", "resume", "consistency", "compress", "encrypt_to", "keep", "warn_after", "schedule"];

/// Back up all keys to a file, a directory, S3 or a stream, while the cluster is in use.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct BackupArgs {
    /// Where to write: a file, `-` for standard output, or a directory or s3://BUCKET/PREFIX to create a new file in
    #[arg(value_name = "TARGET")]
    pub to: PathBuf,
    /// Accepted only to explain that there are no subcommands
    #[arg(hide = true)]
    pub extra: Option<PathBuf>,
    /// List the backups at the target instead of taking one
    #[arg(long, conflicts_with_all = WRITING_FLAGS)]
    pub list: bool,
    /// With --list: file with an age private key, to describe encrypted backups that were renamed; may be repeated
    #[arg(long, short, value_name = "FILE")]
    pub identity: Vec<PathBuf>,
    /// Back up only keys with this prefix
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    /// Continue an interrupted backup that is neither compressed nor encrypted
    #[arg(long, conflicts_with_all = ["compress", "encrypt_to", "schedule"])]
    pub resume: bool,
    /// Replicas to read; `one` works without a quorum, but may save stale or deleted values and miss keys
    #[arg(long, value_enum, default_value_t)]
    pub consistency: ConsistencyArg,
    /// Compress with zstd; implied by a file name that ends in .zst
    #[arg(long)]
    pub compress: bool,
    /// Encrypt to an age public key (age1...), or to those in a file; may be repeated
    #[arg(long, visible_alias = "recipient", value_name = "KEY")]
    pub encrypt_to: Vec<PathBuf>,
    /// After a successful backup, keep the newest N of this cluster and prefix and delete the others; the backups
    /// around a sharp drop in keys are kept too
    #[arg(long, value_name = "N", value_parser = at_least_one)]
    pub keep: Option<NonZeroUsize>,
    /// Make doctor and the alert rule warn when the last backup is this old [default: the previous setting, initially
    /// 26h]
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration_arg)]
    pub warn_after: Option<Duration>,
    /// Print a systemd timer for this backup instead of running it: hourly, daily, weekly, or an OnCalendar time
    #[arg(long, value_name = "WHEN", help_heading = "Scheduling")]
    pub schedule: Option<String>,
    /// Install and start the timer: for the system as root, otherwise for this user
    #[arg(long, requires = "schedule", help_heading = "Scheduling")]
    pub install: bool,
    /// Write the systemd units to this directory without starting them
    #[arg(long, value_name = "DIR", requires = "schedule", conflicts_with = "install", help_heading = "Scheduling")]
    pub unit_dir: Option<PathBuf>,
}

fn at_least_one(text: &str) -> Result<NonZeroUsize, String> {
    text.parse().map_err(|_| "expected a number of backups, at least 1".to_owned())
}

/// Takes a backup, schedules one, or lists backups.
///
/// # Errors
/// The cluster does not respond, or the target cannot be written.
pub async fn run(session: &Session, backup: &BackupArgs) -> Result<Exit, CommandError> {
    typos::check_arguments(&backup.to, backup.extra.as_deref())?;
    if backup.list {
        return list(session, backup).await.map(|()| Exit::Ok);
    }
    if !backup.identity.is_empty() {
        return Err(CommandError::usage("--identity needs --list").hint("to encrypt, add --encrypt-to PUBLIC_KEY"));
    }

    let options = checked_options(session, backup)?;
    if let Some(calendar) = &backup.schedule {
        return schedule(session, backup, &options, calendar);
    }

    // A backup to a stream leaves no file to report.
    let written_file = backup::write(session, &options).await?;
    if let Some(written) = written_file
        && session.is_machine_readable()
    {
        session.ui.json(&written)?;
    }
    Ok(Exit::Ok)
}

/// Converts the flags to options and checks them against the target's extension, which may turn compression on.
fn checked_options(session: &Session, backup: &BackupArgs) -> Result<BackupOptions, CommandError> {
    let mut options = BackupOptions {
        to: backup.to.clone(),
        prefix: backup.prefix.as_bytes().to_vec(),
        consistency: backup.consistency.into(),
        resume: backup.resume,
        compress: backup.compress,
        encrypt_to: backup.encrypt_to.clone(),
        keep: backup.keep,
        warn_after: backup.warn_after,
    };

    // These two flags are for a series of backups, so the target cannot be a single file.
    let needs_directory = backup.keep.is_some() || backup.schedule.is_some();
    let name_implies_compression = typos::check_extension(&session.ui, &options, needs_directory)?;
    if name_implies_compression && !options.compress {
        session.ui.note("note: compressing with zstd, as the file name implies");
        options.compress = true;
    }
    Ok(options)
}

async fn list(session: &Session, backup: &BackupArgs) -> Result<(), CommandError> {
    let backups = backup::list::run(session, &backup.to, &backup.identity).await?;
    let row = |listed: &backup::list::ListedBackup| {
        let file_name = listed.file.rsplit('/').next().unwrap_or_default();
        let time_without_fraction = listed.begun.split('.').next().unwrap_or_default();
        [
            file_name.to_owned(),
            format!("{time_without_fraction}Z"),
            listed.keys.map_or_else(|| "?".to_owned(), |keys| keys.to_string()),
            table::format_bytes(listed.bytes),
            listed.notes.join(", "),
        ]
    };

    match session.settings.output {
        OutputMode::Json => session.ui.json(&backups),
        OutputMode::Jsonl => backups.iter().try_for_each(|listed| session.ui.json_line(listed)),
        OutputMode::Table if backups.is_empty() => session.ui.outcome(format!("no backups at {}", backup.to.display())),
        OutputMode::Table => {
            let rows: Vec<_> = backups.iter().map(row).collect();
            let headings = ["FILE", "TAKEN", "KEYS", "SIZE", "NOTES"];
            // These are indexes into `headings`: a narrow terminal drops SIZE first, then TAKEN and NOTES.
            let columns_by_priority = [0, 2, 4, 1, 3];
            session.ui.line(table::draw_ranked_table(headings, columns_by_priority, &rows))
        }
    }
}

/// Prints, writes or installs a systemd service and a timer that takes the backup at the times in `calendar`.
fn schedule(
    session: &Session,
    backup: &BackupArgs,
    options: &BackupOptions,
    calendar: &str,
) -> Result<Exit, CommandError> {
    let destination = match &backup.unit_dir {
        Some(directory) => UnitDestination::Write(directory.clone()),
        None if backup.install => UnitDestination::Install,
        None => UnitDestination::Print,
    };
    let units = schedule::run(session, options, calendar, &destination)?;

    if session.is_machine_readable() {
        session.ui.json(&units)?;
        return Ok(Exit::Ok);
    }

    for unit in [&units.service, &units.timer] {
        match destination {
            UnitDestination::Print => session.ui.line(format!("# {}\n{}", unit.path.display(), unit.text))?,
            _ => session.ui.outcome(format!("wrote {}", unit.path.display()))?,
        }
    }
    if matches!(destination, UnitDestination::Print) {
        session.ui.note("nothing was changed; to install and start this timer, add --install");
    }
    Ok(Exit::Ok)
}
