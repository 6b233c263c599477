//! Makes a systemd service and timer that repeat a backup command, and installs them.
//!
//! The service runs this kvctl as this user, with absolute paths and the cluster pinned, so that a later change of the
//! current context does not redirect it. Units are readable by everyone, so they hold no secret.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use certificates::write_public;
use formats::name::{self, BackupSeries};
use kvclient::Consistency;
use nix::unistd::{User, geteuid};
use serde::Serialize;

use super::create::BackupOptions;
use super::store::BackupLocation;
use super::{age_keys, target};
use crate::cluster::dispatch::BackupBucket;
use crate::error::CommandError;
use crate::session::{self, Session};

const SYSTEM_UNIT_DIR: &str = "/etc/systemd/system";
/// The shorthands of `OnCalendar` that need no check, each with the age at which its backup is overdue.
const CALENDAR_SHORTHANDS: [(&str, &str); 4] =
    [("hourly", "3h"), ("daily", "26h"), ("weekly", "8d"), ("monthly", "32d")];

/// The destination of the generated systemd units.
pub(crate) enum UnitDestination {
    Print,
    /// Write the units into a directory.
    Write(PathBuf),
    /// Write the units where systemd finds them, and start the timer.
    Install,
}

#[derive(Debug, Serialize)]
pub(crate) struct UnitFile {
    pub(crate) path: PathBuf,
    pub(crate) text: String,
}

/// The systemd service and timer of a scheduled backup.
#[derive(Debug, Serialize)]
pub(crate) struct BackupUnits {
    pub(crate) service: UnitFile,
    pub(crate) timer: UnitFile,
}

/// The parameters from which the systemd units are generated.
struct BackupJob {
    name: String,
    /// The cluster name, sanitized so that it needs no quoting in a unit.
    cluster: String,
    calendar: String,
    command: Vec<OsString>,
    environment: Vec<OsString>,
    /// None for a unit of the user's own service manager.
    user: Option<String>,
}

/// Builds the units, and writes or installs them as `destination` says. A user other than root installs user units.
pub(crate) fn run(
    session: &Session,
    options: &BackupOptions,
    calendar: &str,
    destination: &UnitDestination,
) -> Result<BackupUnits, CommandError> {
    check_calendar(session, calendar)?;
    // Reading the age keys and the credentials reveals a mistake now, before the first unattended run.
    age_keys::load_recipients(&options.encrypt_to)?;
    let to = absolute_target(&options.to)?;
    let (cluster, context) = session.context()?;
    session::read_secrets(&context)?;

    let is_user_unit = matches!(destination, UnitDestination::Install) && !geteuid().is_root();
    let user = User::from_uid(geteuid()).ok().flatten();
    let directory = unit_directory(destination, user.as_ref(), is_user_unit);

    let user_name = user.map_or_else(|| geteuid().to_string(), |user| user.name);
    // `BackupSeries` reduces the cluster's name to the characters that are safe in a file name.
    let safe_cluster = BackupSeries::new(&cluster, None, b"").cluster;
    let job = BackupJob {
        name: unit_name(&directory, &safe_cluster, &to, &options.prefix),
        cluster: safe_cluster,
        calendar: calendar.to_owned(),
        command: backup_command_line(session, options, calendar, to)?,
        environment: session.settings.aws.variables(),
        user: if is_user_unit { None } else { Some(user_name) },
    };
    let units = job.units(&directory);

    confirm_replacement(session, &job, &units, destination)?;
    note_caveats(session, options)?;

    if !matches!(destination, UnitDestination::Print) {
        write(&directory, &units)?;
    }
    if matches!(destination, UnitDestination::Install) {
        activate(session, &job.name, is_user_unit)?;
    }
    Ok(units)
}

/// Returns where the units belong. `user` is `None` if the current user's account could not be looked up.
fn unit_directory(destination: &UnitDestination, user: Option<&User>, is_user_unit: bool) -> PathBuf {
    match (destination, user) {
        (UnitDestination::Write(directory), _) => directory.clone(),
        (_, Some(user)) if is_user_unit => user.dir.join(".config/systemd/user"),
        _ => SYSTEM_UNIT_DIR.into(),
    }
}

/// Mentions what the scheduled backup will lack: the deletion of old backups, or the AWS keys of this shell.
fn note_caveats(session: &Session, options: &BackupOptions) -> Result<(), CommandError> {
    if options.keep.is_none() {
        session.ui.note("note: without --keep N, old backups are never deleted");
    }
    if matches!(BackupLocation::parse(&options.to)?, BackupLocation::S3 { .. }) {
        session.ui.note("note: the service gets no keys from this shell; it needs a role or a profile in ~/.aws");
    }
    Ok(())
}

/// Returns the name of the units for this cluster, target and key prefix.
///
/// An existing timer's name is reused even if it spells the target differently, because the `--keep` of a second timer
/// would delete the backups of the first.
fn unit_name(directory: &Path, cluster: &str, to: &OsStr, prefix: &[u8]) -> String {
    let name_for = |target: &[u8]| {
        let hash = name::short_hash(&[target, prefix].join(&b'\0'));
        format!("kvctl-backup-{cluster}-{hash}")
    };

    let without_slash = to.as_bytes().strip_suffix(b"/").unwrap_or(to.as_bytes());
    let with_slash = [without_slash, b"/"].concat();
    for spelling in [to.as_bytes(), without_slash, with_slash.as_slice()] {
        let name = name_for(spelling);
        if directory.join(format!("{name}.timer")).exists() {
            return name;
        }
    }

    // A new timer is named after the canonical path, to which `join("")` adds a trailing slash. A URL or a missing
    // directory cannot be canonicalized.
    match std::fs::canonicalize(to) {
        Ok(canonical) => name_for(canonical.join("").as_os_str().as_bytes()),
        Err(_) => name_for(to.as_bytes()),
    }
}

/// Returns the value of a setting in the existing unit file, if the new text changes it.
fn replaced_value(unit: &UnitFile, setting: &str) -> Option<String> {
    let value = |text: &str| text.lines().filter_map(|line| line.strip_prefix(setting)).collect::<Vec<_>>().join(", ");
    let old = value(&std::fs::read_to_string(&unit.path).ok()?);
    if old == value(&unit.text) { None } else { Some(old) }
}

/// Warns if the units change an existing schedule or command. The user must also confirm a changed schedule
/// before it is written, because its `--keep` would delete the backups of the old one.
fn confirm_replacement(
    session: &Session,
    job: &BackupJob,
    units: &BackupUnits,
    destination: &UnitDestination,
) -> Result<(), CommandError> {
    let is_written = !matches!(destination, UnitDestination::Print);
    let verb = if is_written { "replaces" } else { "would replace" };
    if let Some(old) = replaced_value(&units.timer, "OnCalendar=") {
        let what = format!("{verb} the schedule {old:?} of {}.timer with {:?}", job.name, job.calendar);
        let advice = "to run both schedules, give each its own directory or S3 prefix";
        if is_written {
            let question = format!("This {what}, and the new --keep applies to its backups");
            session.ui.confirm(&question, &job.cluster).map_err(|error| error.hint(advice))?;
        }
        session.ui.warn(format!("warning: this {what}; {advice}"));
    }
    if let Some(old) = replaced_value(&units.service, "ExecStart=") {
        session.ui.warn(format!("warning: this {verb} the scheduled command {old}"));
    }
    Ok(())
}

fn find_binary(session: &Session, name: &str) -> Option<PathBuf> {
    session.settings.search_path.iter().map(|directory| directory.join(name)).find(|path| path.is_file())
}

/// Validates the schedule. systemd would only log an invalid one, and never run the backup.
fn check_calendar(session: &Session, calendar: &str) -> Result<(), CommandError> {
    if CALENDAR_SHORTHANDS.iter().any(|(name, _)| *name == calendar) {
        return Ok(());
    }

    let usage_error = |message| {
        CommandError::usage(message).hint("use hourly, daily, weekly, monthly, or a time such as 'Mon..Fri 02:30'")
    };
    let analyze = find_binary(session, "systemd-analyze").ok_or_else(|| {
        usage_error(format!("cannot check the schedule {calendar:?}: systemd-analyze is not installed"))
    })?;
    // The schedule goes into the timer unit unquoted, so it must not contain characters such as a line break.
    let is_plain = calendar.chars().all(|letter| letter.is_ascii_alphanumeric() || " *,./:~_+-".contains(letter));
    let check = || Command::new(analyze).args(["calendar", "--", calendar]).output();
    if is_plain && check().is_ok_and(|output| output.status.success()) {
        return Ok(());
    }
    Err(usage_error(format!("{calendar:?} is not a schedule that systemd accepts")))
}

fn absolute_path(path: &Path) -> Result<OsString, CommandError> {
    let failed = |error| CommandError::usage(format!("cannot resolve {}", path.display())).because(&error);
    std::path::absolute(path).map(PathBuf::into_os_string).map_err(failed)
}

/// Returns the target as an absolute directory or an S3 prefix. A single file is refused, because a schedule needs a
/// store for many backups.
fn absolute_target(to: &Path) -> Result<OsString, CommandError> {
    let needs_store = true;
    match BackupLocation::parse(to)? {
        BackupLocation::S3 { key, .. } if !name::has_backup_extension(key) => {
            BackupBucket::require_support().map(|()| to.into())
        }
        // The trailing slash marks the path as a directory even if it does not exist yet.
        BackupLocation::Path(path) if target::is_directory(path, needs_store) => absolute_path(&path.join("")),
        _ => Err(target::store_required_error()),
    }
}

/// Builds the command line of the backup service.
fn backup_command_line(
    session: &Session,
    options: &BackupOptions,
    calendar: &str,
    to: OsString,
) -> Result<Vec<OsString>, CommandError> {
    let binary = std::env::current_exe();
    let binary = binary.map_err(|error| CommandError::failed("cannot find the path of kvctl").because(&error))?;
    let mut args: Vec<OsString> = vec![binary.into(), "backup".into()];
    let mut add_flag = |name: &str, value: &OsStr| {
        args.push(OsString::from_vec([b"--", name.as_bytes(), b"=", value.as_bytes()].concat()));
    };

    add_connection_flags(session, &mut add_flag)?;
    add_backup_flags(options, calendar, &mut add_flag)?;
    if options.compress {
        args.push("--compress".into());
    }
    args.push(to);
    Ok(args)
}

/// Passes the name and value of each flag that selects the cluster and its token to `add_flag`.
fn add_connection_flags(session: &Session, mut add_flag: impl FnMut(&str, &OsStr)) -> Result<(), CommandError> {
    // The cluster is always named, so that a later change of the current context cannot redirect the service.
    let connection = &session.settings.reach;
    let (name, context) = session.context()?;
    add_flag("state-dir", session.settings.state_dir.as_os_str());
    // `--ca-file` means a cluster other than the context's, which is then named by its CA and its endpoints.
    match &connection.ca_file {
        Some(_) => add_flag("ca-file", context.ca_file.as_os_str()),
        None => add_flag("context", name.as_ref()),
    }
    if connection.ca_file.is_some() || !connection.endpoints.is_empty() {
        add_flag("endpoint", context.endpoints.join(",").as_ref());
    }
    if let Some(file) = &connection.token_file {
        add_flag("token-file", &absolute_path(file)?);
    }
    Ok(())
}

/// Passes the name and value of each backup option to `add_flag`. A `calendar` such as `daily` supplies the default
/// for `--warn-after`.
fn add_backup_flags(
    options: &BackupOptions,
    calendar: &str,
    mut add_flag: impl FnMut(&str, &OsStr),
) -> Result<(), CommandError> {
    if !options.prefix.is_empty() {
        add_flag("prefix", OsStr::from_bytes(&options.prefix));
    }
    match options.consistency {
        Consistency::One => add_flag("consistency", "one".as_ref()),
        Consistency::Quorum => {}
        Consistency::All => add_flag("consistency", "all".as_ref()),
    }
    for key in &options.encrypt_to {
        match age_keys::literal_key(key) {
            Some(literal) => add_flag("encrypt-to", literal.as_ref()),
            None => add_flag("encrypt-to", &absolute_path(key)?),
        }
    }
    if let Some(keep) = options.keep {
        add_flag("keep", keep.to_string().as_ref());
    }

    let default_age = CALENDAR_SHORTHANDS.iter().find(|(name, _)| *name == calendar).map(|(_, age)| (*age).to_owned());
    let explicit_age = options.warn_after.map(|age| format!("{}s", age.as_secs()));
    if let Some(age) = explicit_age.or(default_age) {
        add_flag("warn-after", age.as_ref());
    }
    Ok(())
}

/// The setting of a unit in which a word stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnitSetting {
    ExecStart,
    Environment,
}

/// Quotes one word of a unit. systemd expands `%` everywhere, and `$` in command lines.
fn quote_unit_word(word: &OsStr, setting: UnitSetting) -> String {
    let mut text = String::new();
    for byte in word.as_bytes() {
        match byte {
            b'%' => text.push_str("%%"),
            b'$' if setting == UnitSetting::ExecStart => text.push_str("$$"),
            b'"' | b'\\' => text.extend(['\\', char::from(*byte)]),
            b' '..=b'~' => text.push(char::from(*byte)),
            _ => text.push_str(&format!("\\x{byte:02x}")),
        }
    }
    let is_plain = text.chars().all(|letter| letter.is_ascii_alphanumeric() || "/=-_.,:".contains(letter));
    if is_plain && !text.is_empty() { text } else { format!("\"{text}\"") }
}

impl BackupJob {
    fn units(&self, directory: &Path) -> BackupUnits {
        let Self { name, cluster, calendar, .. } = self;
        let command: Vec<String> =
            self.command.iter().map(|word| quote_unit_word(word, UnitSetting::ExecStart)).collect();
        let optional_lines = self.user_and_environment_lines();

        let service = format!(
            "[Unit]\nDescription=Backup of the kvstore cluster {cluster}\n\
             Wants=network-online.target\nAfter=network-online.target\n\n\
             [Service]\nType=oneshot\n{optional_lines}ExecStart={}\n\
             Nice=10\nNoNewPrivileges=yes\n",
            command.join(" ")
        );
        let timer = format!(
            "[Unit]\nDescription=Scheduled backup of the kvstore cluster {cluster}\n\n\
             [Timer]\nOnCalendar={calendar}\n# A run that was missed during a shutdown happens at the next boot.\n\
             Persistent=true\n\n[Install]\nWantedBy=timers.target\n"
        );
        let unit = |kind, text| UnitFile { path: directory.join(format!("{name}.{kind}")), text };
        BackupUnits { service: unit("service", service), timer: unit("timer", timer) }
    }

    fn user_and_environment_lines(&self) -> String {
        let user = self.user.iter().map(|user| format!("User={user}\n"));
        let environment = self
            .environment
            .iter()
            .map(|variable| format!("Environment={}\n", quote_unit_word(variable, UnitSetting::Environment)));
        user.chain(environment).collect()
    }
}

fn write(directory: &Path, units: &BackupUnits) -> Result<(), CommandError> {
    let failed = |error: &dyn std::error::Error| {
        CommandError::failed(format!("cannot write the units to {}", directory.display())).because(error)
    };
    std::fs::create_dir_all(directory).map_err(|error| failed(&error))?;
    for unit in [&units.service, &units.timer] {
        write_public(&unit.path, unit.text.as_bytes()).map_err(|error| failed(&error))?;
    }
    Ok(())
}

fn activate(session: &Session, name: &str, is_user_unit: bool) -> Result<(), CommandError> {
    let scope = if is_user_unit { "--user" } else { "--system" };
    let timer = format!("{name}.timer");
    let failed = |reason: &str| {
        CommandError::failed(format!("the units were written, but the timer was not started: {reason}"))
            .hint(format!("once systemd runs: systemctl {scope} enable --now {timer}"))
    };
    let systemctl = find_binary(session, "systemctl").ok_or_else(|| failed("systemctl is not installed"))?;
    // A restart also applies a new schedule to a timer that already runs.
    for arguments in [&["daemon-reload"][..], &["enable", &timer], &["restart", &timer]] {
        let output = Command::new(&systemctl).arg(scope).args(arguments).output();
        let output = output.map_err(|error| failed(&error.to_string()))?;
        if !output.status.success() {
            return Err(failed(String::from_utf8_lossy(&output.stderr).trim()));
        }
    }
    session.ui.note(format!("the timer runs; to try the backup now: systemctl {scope} start {name}.service"));
    if is_user_unit {
        session.ui.note("to keep it running after you log out: loginctl enable-linger");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoting_keeps_user_input_as_one_argument() {
        for (word, expected) in [
            (&b"--keep=7"[..], "--keep=7"),
            (b"/my backups/100%/$HOME", r#""/my backups/100%%/$$HOME""#),
            (b"a\"\\\nExecStart=/bin/x\xff", r#""a\"\\\x0aExecStart=/bin/x\xff""#),
            (b";", r#"";""#),
        ] {
            assert_eq!(quote_unit_word(OsStr::from_bytes(word), UnitSetting::ExecStart), expected);
        }
        assert_eq!(quote_unit_word("A=$b".as_ref(), UnitSetting::Environment), r#""A=$b""#);
    }
}
