//! Locates Terraform or OpenTofu, at a given path or in the search path, and checks its version.
//!
//! It inherits the user's environment (credentials, proxies, `TF_CLI_CONFIG_FILE`), except for variables that would
//! change a command's meaning.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::Error;
use super::provider_lock::ProviderChoice;
use super::run;
use crate::tools::external_tool::{self, MAX_VERSION_BYTES, is_at_least};

/// The minimum version, needed for native S3 state locking and write-only arguments.
pub(crate) const MIN_VERSION: &str = "1.11";
const MIN_VERSION_PARTS: (u64, u64) = (1, 11);
const NAME: &str = "terraform";
const OPENTOFU_NAME: &str = "tofu";
const IGNORED_TAGS_VARIABLE: &str = "TF_AWS_IGNORE_TAGS_KEYS";
/// Environment variables that would override directories, workspaces or arguments.
const REMOVED_ENV_VARS: [&str; 10] = [
    "TF_CLI_ARGS",
    "TF_CLI_ARGS_apply",
    "TF_CLI_ARGS_init",
    "TF_CLI_ARGS_plan",
    "TF_CLI_ARGS_show",
    "TF_DATA_DIR",
    "TF_INPUT",
    "TF_PLAN_FILE",
    "TF_STATE_PERSIST_INTERVAL",
    "TF_WORKSPACE",
];

/// A Terraform binary of a supported version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TerraformBinary {
    path: PathBuf,
    version: String,
    profile: Option<String>,
    /// Tag keys that the provider must ignore besides the user's.
    pub(super) ignored_tags: Vec<String>,
    pub(super) provider: ProviderChoice,
    /// The state directory whose clusters share one copy of the provider.
    pub(super) shared_state_dir: Option<PathBuf>,
}

impl TerraformBinary {
    /// Finds the binary at the path that the user `named`, or else in `search_path`, and checks its version.
    /// `profile` is the cluster's AWS profile, if it has one.
    ///
    /// # Errors
    /// The binary is missing, cannot be run, or is too old.
    pub(crate) async fn find(
        named: Option<&Path>,
        search_path: &[PathBuf],
        profile: Option<&str>,
    ) -> Result<Self, Error> {
        let path = external_tool::locate(NAME, named, search_path)
            .or_else(|_| external_tool::locate(OPENTOFU_NAME, named, search_path))
            .map_err(|named| Error::NoProgram { named })?;
        let mut binary = Self {
            path,
            version: String::new(),
            profile: profile.map(str::to_owned),
            ignored_tags: Vec::new(),
            provider: ProviderChoice::default(),
            shared_state_dir: None,
        };

        // Only the plain output names the product, and OpenTofu is often installed as `terraform`.
        let banner = binary.capture_version(&["version"]).await.unwrap_or_default();
        binary.provider.is_opentofu = banner.contains("OpenTofu v");
        binary.version = match version_in_banner(&banner) {
            Some(version) => version.to_owned(),
            None => binary.query_version_as_json().await?,
        };

        if !is_at_least(&binary.version, MIN_VERSION_PARTS) {
            return Err(binary.too_old());
        }
        Ok(binary)
    }

    /// Asks for the version in its documented format, which a wrapper with a banner of its own passes on.
    async fn query_version_as_json(&self) -> Result<String, Error> {
        let output = self.capture_version(&["version", "-json"]).await;
        let output = output.map_err(|error| self.unusable(&error.to_string()))?;

        let document: Value = serde_json::from_str(&output).unwrap_or_default();
        let version = document.get("terraform_version").and_then(Value::as_str).map(str::to_owned);
        version.ok_or_else(|| self.unusable("it does not report its version"))
    }

    /// This needs no workspace, so it runs in the root directory.
    async fn capture_version(&self, arguments: &[&str]) -> Result<String, Error> {
        let mut command = self.command(Path::new("/"));
        command.args(arguments);
        run::capture(command, "version", MAX_VERSION_BYTES).await
    }

    pub(crate) fn with_profile(mut self, profile: Option<&str>) -> Self {
        self.profile = profile.map(str::to_owned);
        self
    }

    /// Keeps one copy of the provider for all clusters in `state_dir`.
    pub(crate) fn with_plugin_cache(mut self, state_dir: &Path) -> Self {
        self.shared_state_dir = Some(state_dir.to_owned());
        self
    }

    /// Selects a version of the AWS provider. `None` is the version in the embedded lock file.
    pub(crate) fn with_provider_version(mut self, version: Option<&str>) -> Self {
        self.provider.version = version.map(str::to_owned);
        self
    }

    fn unusable(&self, reason: &str) -> Error {
        Error::Unusable { program: self.path.clone(), reason: reason.to_owned() }
    }

    fn too_old(self) -> Error {
        Error::TooOld { program: self.path, version: self.version }
    }

    /// Returns the version, for example `1.11.4`.
    #[must_use]
    pub(crate) fn version(&self) -> &str {
        &self.version
    }

    /// Returns a command that runs in `dir`, with a cleaned environment and no arguments.
    pub(super) fn command(&self, dir: &Path) -> Command {
        let mut command = external_tool::build_command(&self.path, &REMOVED_ENV_VARS);
        command.current_dir(dir);
        // These turn off Terraform's advice on which command to run next, and its online check for updates.
        command.env("TF_IN_AUTOMATION", "1").env("CHECKPOINT_DISABLE", "1");
        if let Some(profile) = &self.profile {
            command.env("AWS_PROFILE", profile);
        }
        if !self.ignored_tags.is_empty() {
            let users_keys = std::env::var(IGNORED_TAGS_VARIABLE).ok().filter(|keys| !keys.is_empty());
            let keys: Vec<String> = users_keys.into_iter().chain(self.ignored_tags.clone()).collect();
            command.env(IGNORED_TAGS_VARIABLE, keys.join(","));
        }
        command
    }
}

/// Finds the version in a line such as `Terraform v1.11.4`.
fn version_in_banner(banner: &str) -> Option<&str> {
    let rest = banner.lines().find_map(|line| line.strip_prefix("Terraform v").or(line.strip_prefix("OpenTofu v")))?;
    rest.split_whitespace().next()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn opentofu_is_found_and_recognised_under_either_name() {
        let script = r#"[ "$2" = -json ] && echo '{"terraform_version":"1.11.5"}' || echo OpenTofu v1.11.5"#;
        for name in [NAME, OPENTOFU_NAME] {
            let dir = tempfile::tempdir().expect("a directory");
            testkit::executable::write(&dir.path().join(name), format!("#!/bin/sh\n{script}\n"));
            let found = TerraformBinary::find(None, &[dir.path().to_owned()], None).await.expect("found");
            assert!(found.provider.is_opentofu, "{name}");
        }
    }

    #[tokio::test]
    async fn find_reports_missing_old_or_broken_terraform() {
        let dir = tempfile::tempdir().expect("a folder");
        let check = async |script: Option<&str>, expected: &str| {
            let path = dir.path().join("terraform");
            if let Some(script) = script {
                testkit::executable::write(&path, format!("#!/bin/sh\n{script}\n"));
            }
            let found = TerraformBinary::find(None, &[dir.path().to_owned()], None).await;
            let reported = found.map_or_else(|error| error.to_string(), |binary| binary.version().to_owned());
            assert_eq!(reported.replace(&dir.path().display().to_string(), "DIR"), expected);
        };
        check(None, "Terraform was not found in the search path").await;
        check(Some(r#"echo '{"terraform_version":"1.13.0"}'"#), "1.13.0").await;
        check(Some("echo Terraform v1.12.0-beta1; echo on linux_amd64"), "1.12.0-beta1").await;
        let old = "DIR/terraform is Terraform 1.5.7, 1.11 or newer is needed";
        check(Some(r#"echo '{"terraform_version":"1.5.7"}'"#), old).await;
        check(Some("echo hello"), "DIR/terraform cannot be used: it does not report its version").await;
        check(Some("exit 3"), "DIR/terraform cannot be used: terraform version failed").await;
    }
}
