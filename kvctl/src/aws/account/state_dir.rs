//! Records the account and region in a cluster's state directory, and copies in the secrets that kvctl 0.1 stored
//! elsewhere.
//!
//! `definition::state_dirs` chooses the directory.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use certificates::write_private;
use serde::Serialize;

use crate::aws::definition::state_dirs::AwsClusterDir;
use crate::context::AwsLocation;
use crate::error::CommandError;
use crate::state::ClusterDir;

/// The CA key. It is copied last, so its presence proves that the copy is complete.
const CA_KEY_FILE: &str = "ca-key.pem";

/// Records the cluster's account and region.
///
/// # Errors
/// The state directory cannot be written.
pub(crate) fn save_location(home: &AwsClusterDir, place: &AwsLocation) -> Result<(), CommandError> {
    let (path, text) = home.location_file(place);
    write(&path, &text)
}

/// Copies the secrets of an existing cluster from its legacy directory, unless it already has its own. kvctl 0.1 used
/// one directory for all clusters with the same name.
///
/// # Errors
/// The state directory cannot be written. A second call resumes.
pub(crate) fn copy_legacy_secrets(home: &AwsClusterDir) -> Result<(), CommandError> {
    let certificate_dir = home.dir.certificate_dir();
    let Some(legacy) = &home.legacy_dir else { return Ok(()) };
    if certificate_dir.join(CA_KEY_FILE).exists() {
        return Ok(());
    }

    ClusterDir::ensure_dir(home.dir.root())?;
    ClusterDir::ensure_dir(&certificate_dir)?;
    for (from, to) in secrets_to_copy(legacy, &home.dir) {
        // Skip a missing file; a later check reports it by name.
        if let Ok(bytes) = fs::read(&from) {
            write(&to, &bytes)?;
        }
    }
    Ok(())
}

/// Returns the source and destination of each secret, in the order of copying. Files that cannot be listed are omitted.
fn secrets_to_copy(legacy: &ClusterDir, own: &ClusterDir) -> Vec<(PathBuf, PathBuf)> {
    let keyring_and_tokens = [
        (legacy.keyring_file(), own.keyring_file()),
        (legacy.tokens_file(), own.tokens_file()),
        (legacy.admin_token_file(), own.admin_token_file()),
    ];
    let readable_files = fs::read_dir(legacy.certificate_dir()).into_iter().flatten().filter_map(Result::ok);
    let mut certificates: Vec<_> =
        readable_files.map(|file| (file.path(), own.certificate_dir().join(file.file_name()))).collect();
    // The CA key comes last, because it marks the copy as complete.
    certificates.sort_by_key(|(_, to)| to.ends_with(CA_KEY_FILE));
    keyring_and_tokens.into_iter().chain(certificates).collect()
}

pub(crate) fn save_json(dir: &ClusterDir, name: &str, value: &impl Serialize) -> Result<(), CommandError> {
    write(&dir.root().join(name), &serde_json::to_vec(value).expect("invariant: plain structs serialize"))
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), CommandError> {
    let failed = |error: &dyn Error| CommandError::failed(format!("cannot write {}", path.display())).because(error);
    write_private(path, bytes).map_err(|error| failed(&error))
}
