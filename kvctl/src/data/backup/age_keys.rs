//! Reads the age keys that flags name: public keys to encrypt to, and private keys to decrypt with.
//!
//! A private key is only ever taken from a file, because arguments are visible to other users.
//! No message quotes a key.

use std::path::{Path, PathBuf};

use formats::envelope::{Identities, Recipients};

use crate::error::CommandError;

/// Size limit of a key file in bytes. 32 post-quantum public keys take 64 KiB.
const MAX_KEY_FILE_BYTES: u64 = 256 * 1024;
const PRIVATE_KEY_PREFIX: &str = "AGE-SECRET-KEY-";

/// Returns an `--encrypt-to` argument if it is a literal key rather than a file name.
pub(super) fn literal_key(argument: &Path) -> Option<&str> {
    let text = argument.to_str()?;
    let looks_like_key = ["age1", "ssh-", PRIVATE_KEY_PREFIX].iter().any(|start| text.starts_with(start));
    if looks_like_key && !argument.exists() { Some(text) } else { None }
}

/// Loads the values of `--encrypt-to`, each of which is a public key or a file of them.
pub(super) fn load_recipients(arguments: &[PathBuf]) -> Result<Recipients, CommandError> {
    let mut recipients = Recipients::default();
    for argument in arguments {
        let (source_name, result) = match literal_key(argument) {
            Some(key) => ("--encrypt-to".to_owned(), recipients.add(key)),
            None => (argument.display().to_string(), recipients.add(&read(argument)?)),
        };
        result.map_err(|reason| CommandError::usage(format!("{source_name}: {reason}")))?;
    }
    Ok(recipients)
}

pub(super) fn load_identities(files: &[PathBuf]) -> Result<Identities, CommandError> {
    let mut identities = Identities::default();
    for file in files {
        if file.to_str().is_some_and(|text| text.starts_with(PRIVATE_KEY_PREFIX)) {
            return Err(CommandError::usage("--identity takes a file, not the key itself"));
        }
        identities.add(&read(file)?).map_err(|reason| CommandError::usage(format!("{}: {reason}", file.display())))?;
    }
    Ok(identities)
}

fn read(path: &Path) -> Result<String, CommandError> {
    text_file::read(path, MAX_KEY_FILE_BYTES)
        .map_err(|error| CommandError::usage(format!("cannot read the key file {}", path.display())).because(&error))
}
