//! Keeps the released signatures that tie a lower layer to a higher one, such as `advice` to `cli`.
//!
//! The lower modules only export them at their old paths. kvctl itself passes the grammar in, and calls the functions
//! with typed errors.

pub(crate) mod commands;

use std::path::Path;

use infra::topology::ClusterName;

use crate::advice::{
    CompletionKind, FoundCommand, HintCompleter, HintEnvironment, find_commands, infer_completion_kind,
};
use crate::cli::grammar;
use crate::cluster::dispatch::{ClusterArguments, Target};
use crate::error::CommandError;
use crate::session::{Session, api_only_error};
use crate::settings::Settings;
use crate::ui::Ui;

/// Returns the kvctl commands in a text, in order.
#[must_use]
pub fn find(text: &str) -> Vec<FoundCommand> {
    find_commands(grammar(), text)
}

/// Returns the kind of name that completes a kvctl command line, and the line's `--context`.
#[must_use]
pub fn expected(words: &[String]) -> Option<(CompletionKind, Option<String>)> {
    infer_completion_kind(grammar(), words)
}

impl HintCompleter {
    #[must_use]
    pub fn new(state_dir: &Path, options: Vec<(&'static str, String)>, shell: Option<String>) -> Self {
        let environment = HintEnvironment { options, context_variable: shell, ..HintEnvironment::default() };
        Self::with_grammar(grammar, state_dir, environment)
    }
}

impl Default for HintCompleter {
    fn default() -> Self {
        Self::new(Path::new(""), Vec::new(), None)
    }
}

impl Ui {
    #[must_use]
    pub fn new(settings: &Settings) -> Self {
        Self::with_grammar(grammar, settings)
    }
}

impl Session {
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self::with_grammar(grammar, settings)
    }

    /// Returns the target cluster's name: `named`, or else the context's cluster, or else the default.
    ///
    /// # Errors
    /// The name is invalid.
    pub fn cluster_name(&self, named: Option<&str>) -> Result<ClusterName, CommandError> {
        let request = Target::resolve(self, &ClusterArguments::local(named).or_new())?.request;
        self.ui.caller.set_cluster(&request.label);
        request.cluster_name()
    }

    /// Guards a command that needs a cluster's state directory or hosts.
    ///
    /// # Errors
    /// This machine knows the cluster only through its API.
    pub fn refuse_api_only(&self, named: Option<&str>) -> Result<(), CommandError> {
        self.api_only(named)?.map_or(Ok(()), |(name, _)| Err(api_only_error(&name)))
    }
}

/// The default type of `provider::local::bootstrap::BootstrapWait::task`.
pub(crate) type DefaultWaiting = crate::ui::progress::ProgressTask;

#[cfg(feature = "aws")]
pub(crate) mod material {
    use std::path::{Path, PathBuf};

    use infra::network::Network;

    use crate::error::CommandError;
    use crate::provider::aws::material;
    use crate::state::ClusterDir;

    /// Calls [`material::ensure_secrets`] and converts its error.
    pub fn ensure(dir: &ClusterDir, network: &Network, exists: bool) -> Result<(), CommandError> {
        Ok(material::ensure_secrets(dir, network, exists)?)
    }

    /// Calls [`material::ensure_lasting_secrets`] and converts its error.
    pub fn ensure_lasting(dir: &ClusterDir, network: &Network, exists: bool, now: i64) -> Result<(), CommandError> {
        Ok(material::ensure_lasting_secrets(dir, network, exists, now)?)
    }

    /// Calls [`material::first_tokens_file`] and converts its error.
    pub fn first_tokens(dir: &ClusterDir) -> Result<PathBuf, CommandError> {
        Ok(material::first_tokens_file(dir)?)
    }

    /// Calls [`material::hash_file`] and converts its error.
    pub fn sha256(path: &Path) -> Result<String, CommandError> {
        Ok(material::hash_file(path)?)
    }
}

#[cfg(feature = "aws")]
impl crate::provider::aws::plugin::SessionManagerPlugin {
    /// Calls [`Self::locate`] and converts its error.
    pub async fn find(
        search_path: &[std::path::PathBuf],
        region: &str,
        profile: Option<&str>,
        endpoint: Option<&str>,
    ) -> Result<Self, CommandError> {
        Ok(Self::locate(search_path, region, profile, endpoint).await?)
    }
}

#[cfg(test)]
mod tests {
    use crate::provider::local::bootstrap::BootstrapWait;
    use crate::ui::progress::ProgressTask;

    const _: for<'a> fn(&BootstrapWait<'a>) -> &'a ProgressTask = |wait| wait.task;

    #[cfg(feature = "aws")]
    #[tokio::test]
    async fn the_old_paths_return_command_errors() {
        use std::path::{Path, PathBuf};

        use infra::network::Network;

        use crate::error::CommandError;
        use crate::exit_code::Exit;
        use crate::provider::aws::material;
        use crate::provider::aws::plugin::SessionManagerPlugin;
        use crate::state::ClusterDir;

        let _: fn(&ClusterDir, &Network, bool) -> Result<(), CommandError> = material::ensure;
        let _: fn(&ClusterDir, &Network, bool, i64) -> Result<(), CommandError> = material::ensure_lasting;
        let _: fn(&ClusterDir) -> Result<PathBuf, CommandError> = material::first_tokens;
        assert_eq!(material::sha256(Path::new("/nowhere")).expect_err("no such file").exit(), Exit::Error);
        assert_eq!(
            SessionManagerPlugin::find(&[], "us-east-1", None, None).await.err().map(|error| error.exit()),
            Some(Exit::Usage)
        );
    }
}
