//! Refuses backup targets that are valid paths, but almost certainly not what the user meant.
//!
//! A mistyped subcommand would put all keys into an unexpected local file, and a wrong extension would promise
//! encryption that the file lacks. A leading `./` marks a path as intended. Other odd names only get a warning, because
//! an unattended job must not lose its backup over them.

use std::path::Path;

use formats::name;

use super::create::BackupOptions;
use super::store::BackupLocation;
use super::target;
use crate::data::bulk::extension::FileExtension;
use crate::error::CommandError;
use crate::ui::Ui;

/// Subcommands of other backup tools, with the way to do that in kvctl.
const SUBCOMMANDS: [(&[&str], &str); 7] = [
    (&["list", "ls", "show", "status", "info", "history"], "to list backups: kvctl backup --list TARGET"),
    (&["create", "run", "start", "save", "take"], "to take a backup: kvctl backup TARGET"),
    (&["restore"], "to restore a backup: kvctl restore SOURCE"),
    (&["verify", "check"], "to verify a backup: kvctl restore SOURCE --dry-run"),
    (&["delete", "remove", "rm", "prune", "forget"], "to delete old backups: kvctl backup TARGET --keep 14"),
    (&["schedule"], "to schedule backups: kvctl backup TARGET --schedule daily"),
    (&["help"], "for help: kvctl backup --help"),
];

/// Refuses a word that was meant as a subcommand, and a second argument.
pub(crate) fn check_arguments(target: &Path, extra: Option<&Path>) -> Result<(), CommandError> {
    let word = target.to_string_lossy();
    let subcommand = SUBCOMMANDS.iter().find(|(spellings, _)| spellings.contains(&&*word));
    // Such a word is accepted as a target only if it is the sole argument and that path exists.
    if let Some((_, advice)) = subcommand
        && (extra.is_some() || !target.exists())
    {
        return Err(CommandError::usage(format!("there is no backup subcommand \"{word}\""))
            .hint(*advice)
            .hint(format!("for a file with this name, write ./{word}")));
    }
    if let Some(extra) = extra {
        return Err(CommandError::usage(format!("unexpected argument {}", extra.display()))
            .hint("name one target; to back up only some keys, add --prefix PREFIX"));
    }
    Ok(())
}

/// Checks the extension of a named file against the flags, and returns whether it asks for compression.
/// With `needs_store`, as for `--keep`, a path that does not exist yet is taken as a directory.
pub(crate) fn check_extension(ui: &Ui, options: &BackupOptions, needs_store: bool) -> Result<bool, CommandError> {
    let FileExtension { is_zstd, is_age, is_foreign: is_other_format, .. } = FileExtension::of(&options.to);
    let shown = options.to.display();

    // The extension of a directory, a device, a pipe or an S3 prefix says nothing about the backup's format.
    match BackupLocation::parse(&options.to)? {
        BackupLocation::Path(path) if target::is_directory(path, needs_store) => return Ok(false),
        BackupLocation::Path(path) if path.exists() && !path.is_file() => return Ok(false),
        BackupLocation::S3 { key, .. } if !name::has_backup_extension(key) => {
            if !key.is_empty() && (is_zstd || is_age || is_other_format) {
                ui.warn(format!("warning: {shown} is taken as a prefix; an object is named NAME.jsonl[.zst][.age]"));
            }
            return Ok(false);
        }
        _ => {}
    }

    check_promised_format(ui, options)?;
    Ok(is_zstd)
}

/// Refuses an extension that contradicts the flags, and warns of a format that kvctl does not write.
fn check_promised_format(ui: &Ui, options: &BackupOptions) -> Result<(), CommandError> {
    let FileExtension { is_zstd, is_foreign: is_other_format, promises_encryption, .. } =
        FileExtension::of(&options.to);
    let shown = options.to.display();

    if promises_encryption && options.encrypt_to.is_empty() {
        let message = format!("{shown} is named like an encrypted file, but the backup would not be encrypted");
        return Err(CommandError::usage(message).hint("add --encrypt-to PUBLIC_KEY, or choose another name"));
    }
    if is_zstd && options.resume {
        return Err(
            CommandError::usage(format!("{shown} is compressed, so it cannot be resumed")).hint("omit --resume")
        );
    }

    // `.enc` only says that the file is encrypted, which was checked above.
    let is_generic = options.to.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("enc"));
    if is_other_format && !is_generic {
        ui.warn(format!("warning: {shown} names a format that kvctl does not write; a restore reads the file anyway"));
    }
    Ok(())
}
