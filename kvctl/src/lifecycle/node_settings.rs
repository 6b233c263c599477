//! The steps of `cluster up` that roll out the `node_settings` of cluster.yaml to the nodes that differ.
//!
//! It is the provider's ordinary roll with a generated `--config` file, so it has a canary, and new nodes get the
//! settings from the provider's record of that roll. Without the key, nothing here runs.
//!
//! Most nodes get the settings last. Stopped and unready nodes get them before `up` waits for readiness, because a setting
//! may be what keeps them from serving.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use certificates::write_private;
use infra::topology::NodeName;

use super::options::UpOptions;
use super::plan::{Action, Change, ClusterPlan, SETTINGS_RESTART, Subject};
use super::unfinished::{Admission, Operation, Unfinished, admit};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::nodes::node_settings;
use crate::nodes::shared_settings;
use crate::nodes::shared_settings::NodeSettings;
use crate::roll::change::RollChange;
use crate::roll::limits::RollLimits;
use crate::roll::order::MaxUnavailable;
use crate::roll::runner::{RollOptions, RollPurpose};
use crate::roll::settings::{ObservedSettings, SettingsPlan};
use crate::session::Session;
use crate::state::{self, ClusterDir};
use crate::user_file;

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

/// Warns of the settings in a `--config` file that kvctl sets for each node, as far as `is_overridden` holds for them. An
/// unreadable file is left for the driver to report.
pub(crate) fn warn_of_ignored_settings(session: &Session, config: &Path, is_overridden: impl Fn(&str) -> bool) {
    let Ok(text) = user_file::read(config, node_settings::MAX_CONFIG_BYTES) else { return };
    let mut ignored = shared_settings::find_ignored(&config.to_string_lossy(), &text);
    ignored.retain(|name| is_overridden(name));
    if ignored.is_empty() {
        return;
    }

    let advice =
        if ignored.contains(&"data-dir") { "; on hosts, set data_dir in cluster.yaml for another disk" } else { "" };
    session.ui.warn(format!(
        "warning: --config cannot change {}, which kvctl sets for each node{advice}",
        ignored.join(", ")
    ));
}

/// Whether `up` must first finish the node on which an earlier roll of the `declared` settings was interrupted.
pub(crate) fn is_interrupted(dir: &ClusterDir, declared: Option<&NodeSettings>) -> bool {
    declared.is_some() && matches!(admit(Operation::ResumeSettings, &Unfinished::load(dir)), Ok(Admission::Resume(_)))
}

pub(crate) fn plan_resumption(plan: &mut ClusterPlan, dir: &ClusterDir, declared: Option<&NodeSettings>) {
    if is_interrupted(dir, declared) {
        plan.add(Change::new(Subject::Setting, Action::Finish, "the interrupted restart"));
    }
}

/// A provider's part in rolling out settings. `up` holds the directory's lock meanwhile.
pub(crate) trait SettingsProvider {
    async fn observe(&self) -> Result<ObservedSettings, CommandError>;

    async fn roll(&self, options: &RollOptions) -> Result<Exit, CommandError>;
}

/// The settings in one run of `up`. The methods are in the order in which `up` calls them.
pub(crate) struct SettingsRollout<'a, P> {
    pub(crate) session: &'a Session,
    pub(crate) dir: ClusterDir,
    pub(crate) provider: P,
    /// `None` if the file lacks the key.
    pub(crate) declared: Option<&'a NodeSettings>,
    /// The settings that a node is taken to have if it cannot be read. Without them, such a node must restart.
    pub(crate) assumed: Option<NodeSettings>,
    pub(crate) up: &'a UpOptions,
    /// Whether this run has found any node to change.
    pub(crate) has_work: Cell<bool>,
}

impl<'a, P: SettingsProvider> SettingsRollout<'a, P> {
    pub(crate) fn new(
        session: &'a Session,
        dir: &ClusterDir,
        provider: P,
        declared: Option<&'a NodeSettings>,
        up: &'a UpOptions,
    ) -> Self {
        Self { session, dir: dir.clone(), provider, declared, assumed: None, up, has_work: Cell::new(false) }
    }

    /// Finishes the node on which an earlier `up` was interrupted. It may be drained, and `up` would wait for it in vain.
    pub(crate) async fn resume(&self) -> Result<(), CommandError> {
        self.warn_of_failure(self.finish_interrupted().await)
    }

    /// Starts those of the `stopped` nodes whose settings differ. Returns whether it has tried, so that the provider's
    /// record may have changed.
    pub(crate) async fn start_stopped(&self, stopped: &[NodeName]) -> Result<bool, CommandError> {
        if stopped.is_empty() {
            return Ok(false);
        }
        self.roll_early(RollPurpose::SettingsOfStopped, |node| stopped.contains(node)).await
    }

    /// Restarts the unready nodes whose settings differ, if the quorum allows it. Returns whether any node differs.
    pub(crate) async fn cure_unready(&self) -> Result<bool, CommandError> {
        // The first attempt may have lacked the nodes that `up` has started since.
        self.resume().await?;
        self.roll_early(RollPurpose::SettingsOfUnready, |_| true).await
    }

    /// Restarts the remaining nodes whose settings differ, and returns whether this run has changed any.
    ///
    /// # Errors
    /// The roll was refused, was rolled back or has stopped. A second call resumes.
    pub(crate) async fn finish(&self) -> Result<bool, CommandError> {
        let Some(declared) = self.declared else { return Ok(false) };
        self.finish_interrupted().await?;

        let plan = self.plan(declared).await?;
        let change = self.save(declared)?;
        if plan.restart.is_empty() {
            for (node, why) in &plan.unread {
                self.session
                    .ui
                    .warn(format!("warning: the settings of {node} were not compared with node_settings: {why}"));
            }
            return Ok(self.has_work.get());
        }

        let options = RollOptions::new(RollPurpose::NodeSettings, plan.restart);
        self.roll(RollOptions { accept_outage: self.up.accept_outage, change, ..options }).await?;
        self.session.ui.note("");
        Ok(true)
    }

    async fn finish_interrupted(&self) -> Result<(), CommandError> {
        if self.declared.is_none() {
            return Ok(());
        }
        match admit(Operation::ResumeSettings, &Unfinished::load(&self.dir))? {
            Admission::Proceed => Ok(()),
            Admission::Resume(_) => {
                self.roll(RollOptions { resume: true, ..RollOptions::new(RollPurpose::NodeSettings, Vec::new()) }).await
            }
        }
    }

    /// Rolls the chosen nodes before the cluster is ready. That never accepts an outage, and `up` continues if it fails.
    async fn roll_early(
        &self,
        purpose: RollPurpose,
        is_chosen: impl Fn(&NodeName) -> bool,
    ) -> Result<bool, CommandError> {
        let Some(declared) = self.declared else { return Ok(false) };
        // The last step reports an unfinished roll, and settings that cannot be read.
        if admit(Operation::RollSettings, &Unfinished::load(&self.dir)).is_err() {
            return Ok(false);
        }
        let Ok(mut plan) = self.plan(declared).await else { return Ok(false) };
        plan.restart.retain(|node| is_chosen(node) && !plan.unread.contains_key(node));
        if plan.restart.is_empty() {
            return Ok(false);
        }

        let mut options = RollOptions { change: self.save(declared)?, ..RollOptions::new(purpose, plan.restart) };
        if purpose == RollPurpose::SettingsOfStopped {
            // Until a quorum runs, each batch needs seconds to respond.
            options.max_unavailable = MaxUnavailable::Zone;
        }
        self.warn_of_failure(self.roll(options).await).map(|()| true)
    }

    fn save(&self, declared: &NodeSettings) -> Result<RollChange, CommandError> {
        Ok(RollChange { config: Some(save_declared(&self.dir, declared)?), ..RollChange::default() })
    }

    /// Compares the nodes again, because some may not have run when `up` made its plan.
    async fn plan(&self, declared: &NodeSettings) -> Result<SettingsPlan, CommandError> {
        let settings =
            SettingsPlan::between(&Box::pin(self.provider.observe()).await?, declared, self.assumed.as_ref());
        let mut changes = Change::of_settings(&settings);
        changes.extend(settings.restart.iter().map(|node| Change::of_restart(node, SETTINGS_RESTART)));
        self.up.review.require_permitted(&changes)?;
        Ok(settings)
    }

    async fn roll(&self, options: RollOptions) -> Result<(), CommandError> {
        // `--timeout` caps each step. As a deadline, it would leave no time for a rollback.
        let longest = RollLimits::default().back;
        let timeout = Some(self.up.timeout.unwrap_or(longest).min(longest));

        self.has_work.set(true);
        let rolled = Box::pin(self.provider.roll(&RollOptions { timeout, ..options })).await;
        // The roll has switched Ctrl-C to a graceful stop, which the following steps would not notice.
        self.session.interruption.end_at_once();
        rolled.map(drop)
    }

    /// The cluster may first need the other work of `up`, whose last step then tries again.
    fn warn_of_failure(&self, result: Result<(), CommandError>) -> Result<(), CommandError> {
        match result {
            Err(error) if error.exit() != Exit::Interrupted => {
                self.session.ui.warn(format!("warning: {}", error.message().replace('\n', "\n         ")));
                Ok(())
            }
            result => result,
        }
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
