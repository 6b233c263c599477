//! The last step of `cluster up`: rolls out the `node_settings` of cluster.yaml to the nodes that differ.
//!
//! It is the provider's ordinary roll with a generated `--config` file, so it has a canary, and new nodes get the
//! settings from the provider's record of that roll. Without the key, nothing here runs.

use std::path::PathBuf;

use certificates::write_private;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::node_settings;
use crate::rolling::change::RollChange;
use crate::rolling::settings::{NodeSettings, ObservedSettings, SettingsPlan};
use crate::runner::rolling::{RollOptions, RollPurpose, journal_file};
use crate::session::Session;
use crate::state::{self, ClusterDir};

/// Holds the settings that `up` has last tried to apply. Its presence shows that the key has been used.
const DECLARED_FILE: &str = "declared-settings.toml";

/// The settings that a cluster's new nodes get.
pub(crate) struct RecordedSettings {
    pub(crate) values: NodeSettings,
    /// Whether `up` has ever been given `node_settings`.
    pub(crate) is_declared: bool,
}

impl RecordedSettings {
    /// Returns the record of a cluster whose state is on this machine alone.
    pub(crate) fn in_dir(dir: &ClusterDir, values: NodeSettings) -> Self {
        Self { values, is_declared: dir.root().join(DECLARED_FILE).exists() }
    }

    /// Returns the lines for `cluster spec`. They are comments until the key has been used. Otherwise a script that
    /// saves the specification, rolls out `--config` and runs `up -f` would undo its own roll.
    pub(crate) fn to_yaml(&self) -> String {
        let allowed = self.values.iter().filter(|(name, value)| node_settings::find_problem(name, value).is_none());
        let entries: Vec<String> =
            allowed.map(|(name, value)| format!("  {name}: {}", node_settings::quote(value))).collect();
        if entries.is_empty() {
            return if self.is_declared { "node_settings: {}\n" } else { "" }.to_owned();
        }

        let prefix = if self.is_declared { "" } else { "# " };
        ["node_settings:".to_owned()].iter().chain(&entries).map(|line| format!("{prefix}{line}\n")).collect()
    }
}

/// Writes the configuration file for declared settings to the cluster's directory, and returns its path.
pub(crate) fn save_declared(dir: &ClusterDir, declared: &NodeSettings) -> Result<PathBuf, CommandError> {
    let path = dir.root().join(DECLARED_FILE);
    write_private(&path, node_settings::render_declared(declared).as_bytes()).map_err(state::Error::from)?;
    Ok(path)
}

/// Finishes the node on which an earlier roll of declared settings was interrupted. Returns whether there was such a
/// roll. `roll` runs the provider's roll.
pub(crate) async fn finish_interrupted(
    session: &Session,
    dir: &ClusterDir,
    roll: &impl AsyncFn(&RollOptions) -> Result<Exit, CommandError>,
) -> Result<bool, CommandError> {
    let config = journal_file::load(dir)?.and_then(|journal| journal.change.config);
    if config.as_deref().and_then(node_settings::read_declared).is_none() {
        return Ok(false);
    }

    let resumed = roll(&RollOptions { resume: true, ..RollOptions::new(RollPurpose::NodeSettings, Vec::new()) }).await;
    // The roll has switched Ctrl-C to a graceful stop, which the following steps would not notice.
    session.interruption.end_at_once();
    resumed.map(|_| true)
}

/// One run of `up` with declared settings.
pub(crate) struct SettingsRollout<'a> {
    pub(crate) session: &'a Session,
    pub(crate) dir: &'a ClusterDir,
    pub(crate) declared: &'a NodeSettings,
    /// The settings that a node is taken to have if it cannot be read. Without them, such a node must restart.
    pub(crate) assumed: Option<&'a NodeSettings>,
    pub(crate) accept_outage: bool,
}

impl SettingsRollout<'_> {
    /// Restarts the nodes whose settings differ, and returns whether this command has restarted any for that.
    ///
    /// # Errors
    /// The roll was refused, was rolled back or has stopped. A second call resumes.
    pub(crate) async fn run(
        &self,
        observe: impl AsyncFnOnce() -> Result<ObservedSettings, CommandError>,
        roll: impl AsyncFn(&RollOptions) -> Result<Exit, CommandError>,
    ) -> Result<bool, CommandError> {
        let Self { session, dir, declared, assumed, accept_outage } = *self;
        let has_resumed = finish_interrupted(session, dir, &roll).await? || session.has_resumed_settings;

        let file = save_declared(dir, declared)?;
        let plan = SettingsPlan::between(&observe().await?, declared, assumed);
        if plan.restart.is_empty() {
            for (node, why) in &plan.unread {
                session.ui.warn(format!("warning: the settings of {node} were not compared with node_settings: {why}"));
            }
            return Ok(has_resumed);
        }

        let change = RollChange { config: Some(file), ..RollChange::default() };
        roll(&RollOptions { accept_outage, change, ..RollOptions::new(RollPurpose::NodeSettings, plan.restart) })
            .await?;
        session.ui.note("");
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_settings_are_read_back_only_once_declared() {
        let some = NodeSettings::from([("log-filter".to_owned(), "info,kvnode[a{b=\"c: #d\"}]=debug".to_owned())]);
        for values in [NodeSettings::new(), some] {
            for is_declared in [false, true] {
                let text = RecordedSettings { values: values.clone(), is_declared }.to_yaml();
                let (_, read) =
                    infra::spec::parse_with_node_settings(&text, node_settings::find_problem).expect("valid");
                assert_eq!(read, is_declared.then(|| values.clone()), "{text}");
                assert_eq!(text.contains("log-filter"), !values.is_empty());
            }
        }
    }
}
