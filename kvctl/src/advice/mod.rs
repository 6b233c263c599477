//! Completes the kvctl commands in messages, so that they refer to the right cluster when pasted.
//!
//! Messages use the short form of a command (`kvctl logs`). `find` locates such commands with kvctl's own grammar. When
//! a message is printed, [`HintCompleter`] adds the options and cluster name of the current invocation, so the code
//! that writes a hint does not have to. `additions` decides which of them a command needs.

mod additions;
mod completion;
mod find;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

pub use additions::HintEnvironment;
use additions::HintSituation;
pub(crate) use completion::CompletionKind;
pub(crate) use completion::infer_completion_kind;
pub use find::{FoundCommand, find_commands};

use crate::context::selection::{Selection, SelectionInput, TargetSource, select};
use crate::context::{AwsLocation, Contexts};
use crate::error::CommandError;

/// Returns kvctl's command line grammar. It is passed in, because `cli` depends on every command.
pub(crate) type Grammar = fn() -> &'static clap::Command;

/// The options that a suggested command needs to refer to the same cluster as this invocation.
#[derive(Debug, Clone)]
pub struct HintCompleter {
    grammar: Grammar,
    state_dir: PathBuf,
    environment: HintEnvironment,
    /// The choice of this invocation. It has the provider of a cluster that is not saved yet.
    selection: Arc<Mutex<Option<Selection>>>,
    /// The cluster that this invocation targets, once it is known.
    cluster: Arc<Mutex<Option<String>>>,
    /// The option that supplied the cluster's specification. Hints need it until the cluster has a context.
    spec_option: Arc<Mutex<Option<(&'static str, String)>>>,
    /// The account and region that this invocation has connected to. A new cluster has no context that names them.
    aws_location: Arc<Mutex<Option<AwsLocation>>>,
}

impl HintCompleter {
    pub fn new(grammar: Grammar, state_dir: &Path, environment: HintEnvironment) -> Self {
        Self {
            grammar,
            state_dir: state_dir.to_owned(),
            environment,
            selection: Arc::default(),
            cluster: Arc::default(),
            spec_option: Arc::default(),
            aws_location: Arc::default(),
        }
    }

    /// Returns a copy that does not share its cluster with this one.
    pub(crate) fn detached(&self) -> Self {
        Self::new(self.grammar, &self.state_dir, self.environment.clone())
    }

    /// Returns a copy for commands that are pasted into another environment.
    pub(crate) fn with_environment(&self, environment: HintEnvironment) -> Self {
        Self { environment, ..self.clone() }
    }

    /// Records the choice of this invocation. A name or a default may be a wrong guess, so hints refer to such a
    /// cluster only after [`Self::set_cluster`].
    pub(crate) fn set_selection(&self, selection: Selection) {
        if selection.source == TargetSource::Context {
            self.set_cluster(&selection.label);
        }
        *self.selection.lock() = Some(selection);
    }

    /// Sets the cluster that this invocation targets, by cluster or context name.
    pub fn set_cluster(&self, cluster: &str) {
        *self.cluster.lock() = Some(cluster.to_owned());
    }

    /// Undoes [`Self::set_cluster`] for a cluster that was only a guess, and returns to the context that the user
    /// selected.
    pub(crate) fn reset_cluster(&self, context: Option<String>) {
        *self.cluster.lock() = context;
    }

    /// Records the option that supplied the cluster's specification, for example `file`.
    pub fn set_spec_option(&self, option: (&'static str, String)) {
        *self.spec_option.lock() = Some(option);
    }

    #[cfg(feature = "aws")]
    pub(crate) fn set_aws_location(&self, location: AwsLocation) {
        *self.aws_location.lock() = Some(location);
    }

    /// Returns where the targeted cluster is, if it is in AWS.
    pub(crate) fn aws_location(&self) -> Option<AwsLocation> {
        let cluster = self.cluster.lock().clone()?;
        let connected = self.aws_location.lock().clone();
        connected.or_else(|| Contexts::load(&self.state_dir).ok()?.contexts.remove(&cluster)?.aws)
    }

    /// Returns the text with the missing options added to its kvctl commands.
    #[must_use]
    pub fn complete(&self, text: &str) -> String {
        let target = self.cluster.lock().clone();
        self.complete_for(target.as_deref(), text)
    }

    /// Like [`Self::complete`], for a text about the given cluster.
    #[must_use]
    pub(crate) fn complete_for(&self, cluster: Option<&str>, text: &str) -> String {
        let has_nothing_to_add = self.environment.options.is_empty() && cluster.is_none();
        if has_nothing_to_add || !text.contains("kvctl ") {
            return text.to_owned();
        }

        // The message must be printed even if the contexts cannot be read.
        let contexts = Contexts::load(&self.state_dir).unwrap_or_default();
        let subject = cluster.and_then(|name| self.subject(name, &contexts));
        let spec_option = self.spec_option.lock().clone();
        let situation = HintSituation { environment: &self.environment, contexts: &contexts, subject, spec_option };
        self.rewrite(text, cluster, |found| situation.additions(found).apply(text, found))
    }

    /// Appends `options` to each `cluster up` in an error that continues or repeats this invocation.
    pub(crate) fn repeat_for_up(&self, error: CommandError, options: &str) -> CommandError {
        let cluster = self.cluster.lock().clone();
        error.map_text(|text| {
            self.rewrite(text, cluster.as_deref(), |found| {
                let command = &text[found.place.clone()];
                let is_for_other_cluster = found.cluster_name.is_some() && found.cluster_name != cluster;
                let chooses_its_data = found.has("restore-from") || found.has("start-empty");
                // A saved plan has its own repairs.
                let repairs = ["replace-instance", "replace-volume", "refresh-image", "install-jobs", "repair-only"];
                let conflicts = options.starts_with("--plan") && repairs.iter().any(|flag| found.has(flag));
                if found.path != ["cluster", "up"] || is_for_other_cluster || chooses_its_data || conflicts {
                    return command.to_owned();
                }
                format!("{command} {options}")
            })
        })
    }

    /// Appends `--delete-data` to each command in an error that would otherwise continue this removal without it.
    pub(crate) fn keep_deleting_data(&self, error: CommandError) -> CommandError {
        let cluster = self.cluster.lock().clone();
        error.map_text(|text| {
            self.rewrite(text, cluster.as_deref(), |found| {
                let command = &text[found.place.clone()];
                let removes_cluster = found.path == ["cluster", "down"] || found.path == ["terraform", "destroy"];
                let is_for_other_cluster = found.cluster_name.is_some() && found.cluster_name != cluster;
                let lacks_flag = removes_cluster && !is_for_other_cluster && !found.has("delete-data");
                if lacks_flag { format!("{command} --delete-data") } else { command.to_owned() }
            })
        })
    }

    /// Identifies the cluster that a message calls `name`. Returns `None` if it is the one at an endpoint.
    fn subject(&self, name: &str, contexts: &Contexts) -> Option<Selection> {
        match &*self.selection.lock() {
            Some(selection) if selection.source == TargetSource::Endpoint => return None,
            Some(selection) if selection.label == name => return Some(selection.clone()),
            _ => {}
        }

        // `doctor` names the cluster at an endpoint after its address.
        let has_endpoint = self.environment.has_endpoint_flag() || self.environment.has_endpoint_variable;
        if has_endpoint && !contexts.known_names().contains(&name) {
            return None;
        }
        select(&SelectionInput { name: Some(name), ..SelectionInput::default() }, contexts, contexts).ok()
    }

    /// Replaces each kvctl command in a text about `cluster`.
    fn rewrite(&self, text: &str, cluster: Option<&str>, replace: impl Fn(&FoundCommand) -> String) -> String {
        let mut output = String::new();
        let mut copied_until = 0;
        for found in find::find_commands_about((self.grammar)(), text, cluster) {
            output.push_str(&text[copied_until..found.place.start]);
            output.push_str(&replace(&found));
            copied_until = found.place.end;
        }
        output + &text[copied_until..]
    }
}

impl CommandError {
    /// Adds this invocation's options to the kvctl commands in the error; see [`HintCompleter`].
    #[must_use]
    pub(crate) fn complete(self, caller: &HintCompleter) -> Self {
        self.map_text(|text| caller.complete(text))
    }
}

/// Quotes a path for a shell.
#[must_use]
pub(crate) fn quote_path(path: &Path) -> String {
    crate::shell::shell_quote(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::grammar;
    use crate::context::ClusterContext;

    fn caller(current: Option<&str>, options: &[(&'static str, &str)]) -> (tempfile::TempDir, HintCompleter) {
        let dir = tempfile::tempdir().expect("a folder");
        let state = dir.path().join("state");
        let context = |name: &str, cluster: &str| (name.to_owned(), ClusterContext::sample(cluster, "local"));
        let contexts = [context("local", "local"), context("stage", "stage"), context("side-door", "stage")];
        let current = current.map(str::to_owned);
        let contexts = Contexts { current, contexts: contexts.into(), ..Contexts::default() };
        contexts.save(&state).expect("saved");
        let options = options.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        (dir, HintCompleter::new(grammar, &state, HintEnvironment { options, ..HintEnvironment::default() }))
    }

    #[test]
    fn hints_select_the_target_cluster() {
        let (_dir, caller) = caller(Some("local"), &[]);
        let check = |target: Option<&str>, text: &str, expected: &str| {
            assert_eq!(caller.complete_for(target, text), expected, "{target:?}");
        };
        let advice = "go on: kvctl cluster up; look: kvctl certs show, kvctl logs --node a1";
        check(None, advice, advice);
        check(Some("local"), advice, advice);
        check(
            Some("stage"),
            advice,
            "go on: kvctl cluster up stage; look: kvctl --context stage certs show, kvctl logs stage --node a1",
        );
        check(Some("side-door"), "kvctl cluster status", "kvctl --context side-door cluster status");
        for hint in [
            "kvctl cluster up stage --api-port 9080",
            "kvctl cluster up NAME --api-port 9080",
            "kvctl cluster plan -f cluster.yaml",
            "kvctl --context NAME drill node-loss",
            "kvctl context use local",
            "kvctl explain KV-SG-001",
            "kvctl is working on cluster stage",
        ] {
            check(Some("stage"), hint, hint);
        }
    }

    #[test]
    fn hints_repeat_global_options() {
        let (_dir, here) = caller(None, &[("state-dir", "/s")]);
        let reported = here.complete_for(Some("local"), "kvctl cluster up, or kvctl explain");
        assert_eq!(reported, "kvctl --state-dir /s cluster up, or kvctl --state-dir /s explain");
        let (_dir, there) = caller(Some("local"), &[("endpoint", "https://h:1"), ("ca-file", "ca.pem")]);
        let reported = there.complete_for(None, "see: kvctl node list, kvctl context list, kvctl doctor");
        let way = "--endpoint https://h:1 --ca-file ca.pem";
        assert_eq!(reported, format!("see: kvctl {way} node list, kvctl context list, kvctl {way} doctor"));
        let added = "added prod; check it: kvctl --context prod cluster status";
        assert_eq!(there.complete_for(None, added), added);
    }

    #[test]
    fn hints_repeat_spec_option_for_unsaved_cluster() {
        let (_dir, caller) = caller(Some("local"), &[]);
        caller.set_spec_option(("file", "new.yaml".to_owned()));
        let check = |target: &str, text: &str, expected: &str| {
            assert_eq!(caller.complete_for(Some(target), text), expected);
        };
        check("new", "plan again: kvctl cluster plan", "plan again: kvctl cluster plan --file new.yaml");
        check("new", "kvctl terraform unlock 7", "kvctl terraform unlock 7 --file new.yaml");
        check("new", "kvctl logs", "kvctl logs new");
        check("stage", "kvctl cluster plan", "kvctl cluster plan stage");
        caller.set_spec_option(("provider", "aws".to_owned()));
        check("new", "kvctl cluster up", "kvctl cluster up new --provider aws");
        for hint in ["kvctl cluster up new --provider aws", "kvctl cluster down new --provider aws --delete-data"] {
            check("new", hint, hint);
        }
        check("new", "kvctl cluster up --provider aws", "kvctl cluster up new --provider aws");
    }

    #[test]
    fn only_hints_that_continue_up_repeat_its_options() {
        let (_dir, caller) = caller(Some("local"), &[]);
        caller.set_cluster("stage");
        let repeat =
            |text: &str| caller.repeat_for_up(CommandError::failed(text), "--restore-from b").message().to_owned();
        for hint in ["kvctl cluster up", "kvctl cluster up stage", r"kvctl cluster up --kvnode 'it'\''s here'"] {
            assert_eq!(repeat(&format!("{hint}; or wait")), format!("{hint} --restore-from b; or wait"));
        }
        for hint in ["kvctl logs", "kvctl cluster up NAME", "kvctl cluster up --start-empty"] {
            assert_eq!(repeat(hint), hint);
        }
    }

    #[test]
    fn hints_respect_context_from_environment() {
        let (_dir, caller) = caller(Some("local"), &[]);
        let environment = HintEnvironment { context_variable: Some("stage".to_owned()), ..HintEnvironment::default() };
        let caller = HintCompleter::new(grammar, &caller.state_dir, environment);
        assert_eq!(caller.complete_for(Some("stage"), "kvctl kv get x"), "kvctl kv get x");
        assert_eq!(caller.complete_for(Some("local"), "kvctl node list"), "kvctl --context local node list");
    }
}
