//! The files of a state directory that another operator needs, and the document that shared them in Parameter Store.
//!
//! Machine-specific items are left out: the credentials profile, locks, journals and the Terraform workspace. A
//! document can name only files from a fixed list, so it cannot write elsewhere.

use certificates::write_private;
use infra::network::{ExistingResources, NetworkSpec};
use infra::provider::aws::Secret;
use serde::Deserialize;

use super::record::StateFiles;
use crate::aws::account::connection::RETIRED_FILE;
use crate::aws::definition::NODE_SETTINGS_FILE;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::state::aws::{DAEMON_FILE, JOBS_PENDING_FILE, TRANSITION_FILE, UNDELIVERED_FILE};
use crate::state::{self, ClusterDir, read_bounded};
use crate::tools::embedded;

/// The files that are shared with the certificates, and only in encrypted form.
const SHARED_FILES: &[&str] = &["keyring", "tokens", "admin.token", UNDELIVERED_FILE];
/// The files that hold no secret.
const PUBLIC_FILES: &[&str] = &[RETIRED_FILE, TRANSITION_FILE, DAEMON_FILE, NODE_SETTINGS_FILE, JOBS_PENDING_FILE];
/// The public files in a [`StateBundle`].
const BUNDLED_PUBLIC_FILES: &[&str] = &[RETIRED_FILE, TRANSITION_FILE];
/// The name of the token list as a file, as a parameter, and as an undelivered item.
pub(super) const TOKENS: &str = "tokens";
pub(super) const CA_FILE: &str = "certs/ca.pem";
/// Replaces a [`StateBundle`] after its migration.
pub(super) const MOVED_NOTICE: &str = "The shared state has moved. Use kvctl 0.4.0 or later.";
const CERTIFICATE_PREFIX: &str = "certs/";
/// Size limit of a shared file in bytes, enough for the longest token list.
const MAX_FILE_BYTES: u64 = 1024 * 1024;

#[derive(Clone, Copy)]
pub(super) enum FileSet {
    Public,
    Secret,
}

impl FileSet {
    fn contains(self, name: &str) -> bool {
        let is_certificate_file =
            |file: &str| !file.contains('/') && [".pem", ".domain"].iter().any(|end| file.ends_with(end));
        match self {
            Self::Public => PUBLIC_FILES.contains(&name),
            Self::Secret => {
                SHARED_FILES.contains(&name) || name.strip_prefix(CERTIFICATE_PREFIX).is_some_and(is_certificate_file)
            }
        }
    }

    pub(super) fn read(self, dir: &ClusterDir) -> Result<StateFiles, CommandError> {
        // A new state directory has no certificate directory yet, so one that cannot be listed counts as empty.
        let entries = std::fs::read_dir(dir.certificate_dir()).into_iter().flatten().filter_map(Result::ok);
        let certificates = entries.map(|entry| format!("{CERTIFICATE_PREFIX}{}", entry.file_name().to_string_lossy()));
        let listed = SHARED_FILES.iter().chain(PUBLIC_FILES).map(|name| (*name).to_owned());

        let mut files = StateFiles::new();
        for name in certificates.chain(listed).filter(|name| self.contains(name)) {
            if let Some(bytes) = read_bounded(&dir.root().join(&name), MAX_FILE_BYTES)? {
                files.insert(name, String::from_utf8_lossy(&bytes).into_owned());
            }
        }
        Ok(files)
    }

    /// Writes `files` to the cluster's directory, and deletes the other files of this set.
    pub(super) fn write(self, dir: &ClusterDir, files: &StateFiles) -> Result<(), CommandError> {
        if let Some(name) = files.keys().find(|name| !self.contains(name)) {
            return Err(CommandError::failed(format!("the cluster's state in AWS has an unknown file {name:?}"))
                .hint("use the release of kvctl that wrote it"));
        }
        ClusterDir::ensure_dir(&dir.certificate_dir())?;
        let before = self.read(dir)?;
        for (name, text) in files.iter().filter(|(name, text)| before.get(*name) != Some(text)) {
            write_private(&dir.root().join(name), text.as_bytes()).map_err(state::Error::from)?;
        }
        for name in before.keys().filter(|name| !files.contains_key(*name)) {
            embedded::remove(&dir.root().join(name))?;
        }
        Ok(())
    }
}

/// Returns the token list if its delivery is unfinished.
pub(super) fn undelivered_tokens(files: &StateFiles) -> Option<&str> {
    let is_pending = files.get(UNDELIVERED_FILE)?.lines().any(|item| item == TOKENS);
    if is_pending { files.get(TOKENS).map(|list| list.trim()) } else { None }
}

/// Whether `files` include every secret that cannot be issued again.
pub(super) fn is_complete(files: &StateFiles) -> bool {
    [CA_FILE, "certs/ca-key.pem", "keyring", "tokens", "admin.token"].iter().all(|name| files.contains_key(*name))
}

/// Splits the files of a [`StateBundle`] into public and secret ones. Those that no bundle has come from `dir`.
pub(super) fn split(files: StateFiles, dir: &ClusterDir) -> Result<(StateFiles, StateFiles), CommandError> {
    let unbundled = FileSet::Public.read(dir)?.into_iter().filter(|(name, _)| !is_bundled(name));
    Ok(unbundled.chain(files).partition(|(name, _)| FileSet::Public.contains(name)))
}

fn is_bundled(name: &str) -> bool {
    BUNDLED_PUBLIC_FILES.contains(&name) || FileSet::Secret.contains(name)
}

/// A cluster's state as releases up to 0.9.0 shared it in Parameter Store. It holds secrets, so it has no `Debug`.
#[derive(Deserialize)]
pub(super) struct StateBundle {
    pub(super) network: NetworkSpec,
    #[serde(default)]
    pub(super) existing: ExistingResources,
    pub(super) engine: AwsEngine,
    /// The KMS key that encrypts the bundle.
    pub(super) key: Option<String>,
    pub(super) files: StateFiles,
}

impl StateBundle {
    pub(super) fn parse(text: &Secret) -> Option<Self> {
        serde_json::from_str::<Self>(text.expose())
            .ok()
            .filter(|bundle| bundle.files.keys().all(|name| is_bundled(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_rejects_files_outside_the_shared_list() {
        let is_read = |name: &str| {
            let bundle =
                serde_json::json!({ "network": NetworkSpec::default(), "engine": "sdk", "files": { name: "" } });
            StateBundle::parse(&Secret::new(bundle.to_string())).is_some()
        };
        assert_eq!(["tokens", "certs/a1-key.pem"].map(is_read), [true; 2]);
        assert_eq!(["../tokens", "certs/../../ca.pem", "/ca.pem", "terraform/main.tf"].map(is_read), [false; 4]);
    }
}
