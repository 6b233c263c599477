//! The local state of a cluster on hosts: its specification, whether its ring was formed, and its binary.
//!
//! Everything is stored in the cluster's directory, next to its secrets. That includes a copy of the binary, so that
//! `up` installs what the cluster runs and not a later build.

use std::fs;
use std::path::{Path, PathBuf};

use certificates::write_private;
use infra::hosts::Hosts;
use infra::spec::{self, Specification};
use serde::{Deserialize, Serialize};

use crate::nodes::shared_settings::NodeSettings;
use crate::roll::change::ChangeSide;
pub(crate) use crate::state::hosts::{cluster_dir, list_clusters, specification_file, target_spec_file};
use crate::state::{ClusterDir, Error, read_bounded};
use crate::tools::digest::sha256;

const MAX_FILE_BYTES: u64 = 1024 * 1024;
/// Format version of `hosts.json`. Increment it when an older kvctl could misread the file.
const VERSION: u32 = 1;

/// The contents of `hosts.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HostsState {
    pub(crate) version: u32,
    /// Whether the ring was formed. From then on, secrets are never regenerated.
    pub formed: bool,
    /// SHA-256 of the binary that the nodes run; `None` before the first start.
    pub program: Option<String>,
    /// Settings that all nodes share, in addition to their per-node settings.
    #[serde(default)]
    pub settings: NodeSettings,
    /// The binary and settings from before the last roll that changed them, for rollback.
    #[serde(default)]
    pub(crate) before: Option<(Option<String>, NodeSettings)>,
}

impl Default for HostsState {
    fn default() -> Self {
        Self { version: VERSION, formed: false, program: None, settings: NodeSettings::new(), before: None }
    }
}

/// Saves the target specification.
///
/// # Errors
/// The file cannot be replaced; the old one is in place.
pub(crate) fn save_target_spec(dir: &ClusterDir, next: &Hosts) -> Result<(), Error> {
    ClusterDir::ensure_dir(dir.root())?;
    let text = spec::render(&Specification::Hosts(Box::new(next.clone())));
    Ok(write_private(&target_spec_file(dir), text.as_bytes())?)
}

/// Deletes the target specification, once it has become the saved one.
///
/// # Errors
/// The file cannot be removed.
pub(crate) fn remove_target_spec(dir: &ClusterDir) -> Result<(), Error> {
    let path = target_spec_file(dir);
    match fs::remove_file(&path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
            Err(Error::Io { action: "remove", path, source })
        }
        _ => Ok(()),
    }
}

fn state_file(dir: &ClusterDir) -> PathBuf {
    dir.root().join("hosts.json")
}

impl HostsState {
    /// Loads the state, or returns the default if the cluster has none yet.
    ///
    /// # Errors
    /// The file cannot be read or parsed, or has another format version.
    pub(crate) fn load(dir: &ClusterDir) -> Result<Self, Error> {
        let path = state_file(dir);
        let Some(bytes) = read_bounded(&path, MAX_FILE_BYTES)? else { return Ok(Self::default()) };
        let invalid = |reason: String| Error::HalfWritten { path: path.clone(), reason };
        let state: Self =
            serde_json::from_slice(&bytes).map_err(|error| invalid(format!("cannot be read: {error}")))?;
        if state.version != VERSION {
            return Err(invalid(format!(
                "was written by another release (format {}, this one reads {VERSION})",
                state.version
            )));
        }
        Ok(state)
    }

    /// Applies or rolls back a roll's binary and settings. Returns whether anything changed.
    pub(crate) fn change(&mut self, side: ChangeSide, binary: Option<&str>, settings: Option<&NodeSettings>) -> bool {
        let is_applied = binary.is_none_or(|binary| self.program.as_deref() == Some(binary))
            && settings.is_none_or(|settings| self.settings == *settings);
        let has_change = binary.is_some() || settings.is_some();

        match side {
            // Every node's restart calls this, but only the first may save the old values in `before`.
            ChangeSide::New if is_applied => false,
            ChangeSide::New => {
                self.before = Some((self.program.clone(), self.settings.clone()));
                if let Some(binary) = binary {
                    self.program = Some(binary.to_owned());
                }
                if let Some(settings) = settings {
                    self.settings.clone_from(settings);
                }
                true
            }
            // `before` belongs to this roll only if the roll has a change and has applied it. Otherwise a rollback
            // would undo an earlier roll.
            ChangeSide::Old if has_change && is_applied => self.roll_back(),
            ChangeSide::Old => false,
        }
    }

    /// Restores the previous binary and settings. Returns whether they differ from the current ones.
    fn roll_back(&mut self) -> bool {
        let Some((program, settings)) = self.before.take() else { return false };
        let differs = program != self.program || settings != self.settings;
        self.program = program;
        self.settings = settings;
        differs
    }

    /// Saves the state and the specification.
    ///
    /// # Errors
    /// A file cannot be replaced; the old one is in place.
    pub(crate) fn save(&self, dir: &ClusterDir, hosts: &Hosts) -> Result<(), Error> {
        ClusterDir::ensure_dir(dir.root())?;
        let yaml = spec::render(&Specification::Hosts(Box::new(hosts.clone())));
        write_private(&specification_file(dir), yaml.as_bytes())?;
        let bytes = serde_json::to_vec_pretty(self).expect("invariant: plain structs serialize");
        Ok(write_private(&state_file(dir), &bytes)?)
    }
}

/// Returns the path of the stored binary with this digest.
#[must_use]
pub(crate) fn stored_binary_path(dir: &ClusterDir, digest: &str) -> PathBuf {
    dir.root().join("programs").join(digest).join("kvnode")
}

/// Stores a copy of a binary, and returns its digest.
///
/// # Errors
/// The binary cannot be read, or the directory cannot be written.
pub(crate) fn store_binary(dir: &ClusterDir, binary: &Path) -> Result<String, Error> {
    let digest = sha256(binary)?;
    let stored = stored_binary_path(dir, &digest);
    if stored.exists() && sha256(&stored)? == digest {
        return Ok(digest);
    }

    let parent = stored.parent().unwrap_or(dir.root());
    ClusterDir::ensure_dir(parent)?;
    // Rename into place, so that a stored binary always matches its digest. The temporary name is fixed, so that the
    // next attempt replaces what a crash has left.
    let temporary = parent.join("kvnode.new");
    let copied = fs::copy(binary, &temporary).and_then(|_| fs::rename(&temporary, &stored));
    copied.map_err(|source| Error::Io { action: "copy the program to", path: stored, source })?;
    Ok(digest)
}

#[cfg(test)]
mod tests {
    use infra::hosts::HostsSpec;

    use super::*;

    #[test]
    fn change_is_idempotent_and_can_be_rolled_back() {
        let mut state = HostsState { program: Some("old".to_owned()), ..HostsState::default() };
        let settings = NodeSettings::from([("cache-size".to_owned(), "1GiB".to_owned())]);
        assert!(!state.change(ChangeSide::New, None, None), "a plain restart changes nothing");
        assert!(state.change(ChangeSide::New, Some("new"), Some(&settings)));
        assert!(!state.change(ChangeSide::New, Some("new"), Some(&settings)), "the second node");
        assert_eq!((state.program.as_deref(), &state.settings), (Some("new"), &settings));
        assert!(state.change(ChangeSide::Old, Some("new"), Some(&settings)));
        assert_eq!((state.program.as_deref(), state.settings.len()), (Some("old"), 0));
        assert!(!state.change(ChangeSide::Old, Some("new"), None), "again");
        assert!(
            state.change(ChangeSide::New, Some("new"), None) && !state.change(ChangeSide::Old, None, None),
            "a later roll"
        );
    }

    #[test]
    fn state_and_binary_round_trip() {
        let temporary = tempfile::tempdir().expect("a folder");
        let hosts = Hosts::parse(HostsSpec::example(&infra::topology::LocalSpec::default().zones)).expect("possible");
        let dir = cluster_dir(temporary.path(), hosts.cluster());
        assert_eq!(HostsState::load(&dir).expect("nothing there"), HostsState::default());
        assert_eq!(list_clusters(temporary.path()).expect("none"), []);
        ClusterDir::ensure_dir(dir.root()).expect("made");
        let binary = temporary.path().join("kvnode");
        fs::write(&binary, "abc").expect("written");
        let digest = store_binary(&dir, &binary).expect("kept");
        fs::write(&binary, "built anew").expect("written");
        assert_eq!(fs::read(stored_binary_path(&dir, &digest)).expect("there"), b"abc");
        let state = HostsState { formed: true, program: Some(digest), ..HostsState::default() };
        state.save(&dir, &hosts).expect("saved");
        assert_eq!(HostsState::load(&dir).expect("there"), state);
        assert_eq!(list_clusters(temporary.path()).expect("one"), [hosts.cluster().clone()]);
        let yaml = fs::read_to_string(specification_file(&dir)).expect("there");
        assert_eq!(spec::parse(&yaml), Ok(Specification::Hosts(Box::new(hosts))));
    }
}
