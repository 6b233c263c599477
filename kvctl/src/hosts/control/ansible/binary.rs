//! Locates `ansible-playbook`, at a given path or in the search path, and checks its version.
//!
//! It inherits the user's environment, except for variables that would change a playbook's tasks or hosts.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kvnode_runtime::clock;

use super::Error;
use crate::tools::external_tool::{self, MAX_VERSION_BYTES, is_at_least};

/// The minimum version of ansible-core, which is the one in Debian 12.
pub(crate) const MIN_VERSION: &str = "2.14";
const MIN_VERSION_PARTS: (u64, u64) = (2, 14);
const NAME: &str = "ansible-playbook";
/// Timeout of `--version`. Python loads a few hundred files, which is slow on a busy machine.
const VERSION_TIMEOUT: Duration = Duration::from_secs(60);
/// Environment variables that would change the inventory, tasks, connections or output format.
const REMOVED_ENV_VARS: [&str; 14] = [
    "ANSIBLE_BECOME",
    "ANSIBLE_BECOME_METHOD",
    "ANSIBLE_CALLBACKS_ENABLED",
    "ANSIBLE_DEBUG",
    "ANSIBLE_DISPLAY_ARGS_TO_STDOUT",
    "ANSIBLE_INVENTORY",
    "ANSIBLE_INVENTORY_ENABLED",
    "ANSIBLE_KEEP_REMOTE_FILES",
    "ANSIBLE_RUN_TAGS",
    "ANSIBLE_SKIP_TAGS",
    "ANSIBLE_SSH_ARGS",
    "ANSIBLE_SSH_COMMON_ARGS",
    "ANSIBLE_STRATEGY",
    "ANSIBLE_TRANSPORT",
];

/// An `ansible-playbook` binary of a supported version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AnsibleBinary {
    path: PathBuf,
    version: String,
}

impl AnsibleBinary {
    /// Finds the binary and checks its version.
    ///
    /// # Errors
    /// The binary is missing, cannot be run, or is too old.
    pub(crate) async fn find(named: Option<&Path>, search_path: &[PathBuf]) -> Result<Self, Error> {
        let path = external_tool::locate(NAME, named, search_path).map_err(|named| Error::NoProgram { named })?;
        let mut binary = Self { path, version: String::new() };
        binary.version = binary.query_version().await?;
        if is_at_least(&binary.version, MIN_VERSION_PARTS) {
            return Ok(binary);
        }
        Err(Error::TooOld { program: binary.path, version: binary.version })
    }

    async fn query_version(&self) -> Result<String, Error> {
        let unusable = |reason: String| Error::Unusable { program: self.path.clone(), reason };
        let mut command = self.command();
        command.arg("--version");
        let deadline = clock::monotonic_now() + VERSION_TIMEOUT;
        let output = match clock::until(deadline, external_tool::capture(command, MAX_VERSION_BYTES)).await {
            Some(Ok(Some(output))) => output,
            // The output was too long to be a version report.
            Some(Ok(None)) => return Err(unusable("it did not report its version".to_owned())),
            Some(Err(error)) => return Err(unusable(error.source.to_string())),
            None => return Err(unusable(format!("it printed nothing for {} s", VERSION_TIMEOUT.as_secs()))),
        };

        parse_ansible_version(&String::from_utf8_lossy(&output.stdout)).ok_or_else(|| {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let last = stderr.lines().last().unwrap_or("it did not report its version");
            unusable(last.to_owned())
        })
    }

    /// Returns the version, for example `2.19.4`.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn version(&self) -> &str {
        &self.version
    }

    /// Returns a command for the binary, with a cleaned environment and no arguments.
    pub(super) fn command(&self) -> Command {
        external_tool::build_command(&self.path, &REMOVED_ENV_VARS)
    }
}

/// Parses the version from `ansible-playbook [core 2.19.4]`.
fn parse_ansible_version(text: &str) -> Option<String> {
    let (_, rest) = text.lines().find_map(|line| line.split_once("[core "))?;
    Some(rest.split(']').next()?.trim().to_owned())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn find_reports_missing_old_or_broken_ansible() {
        let dir = tempfile::tempdir().expect("a folder");
        let check = async |script: Option<&str>, expected: &str| {
            let path = dir.path().join(NAME);
            if let Some(script) = script {
                testkit::executable::write(&path, format!("#!/bin/sh\n{script}\n"));
            }
            let found = AnsibleBinary::find(None, &[dir.path().to_owned()]).await;
            let reported = found.map_or_else(|error| error.to_string(), |binary| binary.version().to_owned());
            assert_eq!(reported.replace(&dir.path().display().to_string(), "DIR"), expected);
        };
        check(None, "ansible-playbook was not found in the search path").await;
        check(Some("echo 'ansible-playbook [core 2.19.4]'; echo '  config file = None'"), "2.19.4").await;
        let old = "DIR/ansible-playbook is from ansible-core 2.9.27, 2.14 or newer is needed";
        check(Some("echo 'ansible-playbook [core 2.9.27]'"), old).await;
        let broken = "DIR/ansible-playbook cannot be used: No module named 'ansible'";
        check(Some("echo \"No module named 'ansible'\" >&2; exit 1"), broken).await;
        check(Some("true"), "DIR/ansible-playbook cannot be used: it did not report its version").await;
    }
}
