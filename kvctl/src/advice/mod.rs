//! Completes the kvctl commands in messages, so that they refer to the right cluster when pasted.
//!
//! Messages use the short form of a command (`kvctl logs`). `find` locates such commands with kvctl's own grammar. When
//! a message is printed, [`HintCompleter`] adds the options and cluster name of the current invocation, so the code
//! that writes a hint does not have to.

mod completion;
mod find;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

pub use completion::CompletionKind;
pub(crate) use completion::infer_completion_kind;
pub(crate) use find::find_commands;
pub use find::{ClusterSelection, FoundCommand};

pub use crate::compat::{expected, find};
use crate::context::{AwsLocation, Contexts, DEFAULT_CLUSTER};
use crate::error::CommandError;

/// Returns kvctl's command line grammar. It is passed in, because `cli` depends on every command.
pub(crate) type Grammar = fn() -> &'static clap::Command;

/// The options that a suggested command needs to refer to the same cluster as this invocation.
#[derive(Debug, Clone)]
pub struct HintCompleter {
    grammar: Grammar,
    state_dir: PathBuf,
    /// This invocation's state directory and connection options, with their values as typed.
    options: Vec<(&'static str, String)>,
    /// The value of `KVCTL_CONTEXT`.
    env_context: Option<String>,
    /// The cluster that this invocation targets, once it is known.
    cluster: Arc<Mutex<Option<String>>>,
    /// The option that supplied the cluster's specification. Hints need it until the cluster has a context.
    spec_option: Arc<Mutex<Option<(&'static str, String)>>>,
    /// The account and region that this invocation has connected to. A new cluster has no context that names them.
    aws_location: Arc<Mutex<Option<AwsLocation>>>,
}

impl HintCompleter {
    pub(crate) fn with_grammar(
        grammar: Grammar,
        state_dir: &Path,
        options: Vec<(&'static str, String)>,
        env_context: Option<String>,
    ) -> Self {
        Self {
            grammar,
            state_dir: state_dir.to_owned(),
            options,
            env_context,
            cluster: Arc::default(),
            spec_option: Arc::default(),
            aws_location: Arc::default(),
        }
    }

    /// Returns a copy that does not share its cluster with this one.
    pub(crate) fn detached(&self) -> Self {
        Self { cluster: Arc::default(), spec_option: Arc::default(), aws_location: Arc::default(), ..self.clone() }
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
    pub fn complete_for(&self, cluster: Option<&str>, text: &str) -> String {
        const ROOM_FOR_OPTIONS: usize = 64;
        let has_nothing_to_add = self.options.is_empty() && cluster.is_none();
        if has_nothing_to_add || !text.contains("kvctl ") {
            return text.to_owned();
        }

        // The message must be printed even if the contexts cannot be read.
        let contexts = Contexts::load(&self.state_dir).unwrap_or_default();
        let mut output = String::with_capacity(text.len() + ROOM_FOR_OPTIONS);
        let mut copied_until = 0;
        for found in find_commands((self.grammar)(), text) {
            output.push_str(&text[copied_until..found.place.start]);
            self.append_command(&mut output, text, &found, &contexts, cluster);
            copied_until = found.place.end;
        }
        output.push_str(&text[copied_until..]);
        output
    }

    /// Appends the command `found` in `text`, with what it needs to select `cluster`, if the cluster is known.
    fn append_command(
        &self,
        output: &mut String,
        text: &str,
        found: &FoundCommand,
        contexts: &Contexts,
        cluster: Option<&str>,
    ) {
        let program_end = found.place.start + "kvctl".len();
        output.push_str(&text[found.place.start..program_end]);
        self.append_global_options(output, found);

        // Until a cluster has a context, a command needs the option that supplied its specification, such as `--file`.
        let has_context =
            |name: &str| contexts.contexts.contains_key(name) || contexts.others.iter().any(|other| other == name);
        let needs_spec = cluster.is_some_and(|name| !has_context(name)) && !found.names_cluster;
        let spec_option = self.spec_option.lock().clone().filter(|(option, _)| needs_spec && found.takes(option));
        let cluster_to_add = match spec_option {
            // A file names the cluster.
            Some(("file", _)) => None,
            _ => cluster.filter(|cluster| !self.already_selects(found, text, contexts, cluster)),
        };

        append_arguments(output, text, found, contexts, cluster_to_add);
        if let Some((option, value)) = spec_option {
            output.push_str(&format!(" --{option} {value}"));
        }
    }

    /// Appends this invocation's `--state-dir` and connection options, as far as the command needs and lacks them.
    fn append_global_options(&self, output: &mut String, found: &FoundCommand) {
        let uses_selected_cluster = found.concerns != ClusterSelection::Nothing && !found.names_cluster;
        // `doctor` checks the cluster of the connection options in addition to all known ones.
        let needs_connection_options = uses_selected_cluster || found.path == ["doctor"];
        for (option, value) in &self.options {
            let is_needed = *option == "state-dir" || needs_connection_options;
            if is_needed && !found.has(option) {
                output.push_str(&format!(" --{option} {value}"));
            }
        }
    }

    /// Whether `cluster` need not be added to a command: it uses no cluster, names one itself, or defaults to this one.
    fn already_selects(&self, found: &FoundCommand, text: &str, contexts: &Contexts, cluster: &str) -> bool {
        let has_option = |option: &str| found.has(option) || self.options.iter().any(|(given, _)| *given == option);
        let needs_no_cluster = found.concerns == ClusterSelection::Nothing;
        let selects_explicitly = found.names_cluster || has_option("context") || has_option("endpoint");
        if needs_no_cluster || selects_explicitly {
            return true;
        }

        // `find` takes a plain word after a command for prose, but in `kvctl cluster up prod` it is the cluster's name.
        let takes_cluster_name = found.concerns == ClusterSelection::Named;
        let next_word = text[found.place.end..].trim_start_matches(' ').split([' ', ';', ',', '\n']).next();
        if takes_cluster_name && next_word == Some(cluster) {
            return true;
        }

        match self.env_context.as_deref().or(contexts.current.as_deref()) {
            Some(selected) => selected == cluster,
            // After the current context was deleted, commands do not fall back to the default cluster.
            None if contexts.deselected.is_some() => false,
            None => takes_cluster_name && cluster == DEFAULT_CLUSTER,
        }
    }
}

/// Appends the words of `found` that follow `kvctl`, with `cluster_to_add` as an argument or as `--context`.
fn append_arguments(
    output: &mut String,
    text: &str,
    found: &FoundCommand,
    contexts: &Contexts,
    cluster_to_add: Option<&str>,
) {
    let program_end = found.place.start + "kvctl".len();
    // If a context's name differs from its cluster's, only `--context` can select it.
    let is_cluster_name = |name: &str| contexts.contexts.get(name).is_none_or(|context| context.cluster == name);
    match cluster_to_add {
        Some(name) if found.concerns == ClusterSelection::Named && is_cluster_name(name) => {
            output.push_str(&text[program_end..found.subcommand_end]);
            output.push_str(&format!(" {name}"));
            output.push_str(&text[found.subcommand_end..found.place.end]);
        }
        Some(name) => {
            output.push_str(&format!(" --context {name}"));
            output.push_str(&text[program_end..found.place.end]);
        }
        None => output.push_str(&text[program_end..found.place.end]),
    }
}

impl CommandError {
    /// Adds this invocation's options to the kvctl commands in the error; see [`HintCompleter`].
    #[must_use]
    pub fn complete(self, caller: &HintCompleter) -> Self {
        self.map_text(|text| caller.complete(text))
    }
}

/// Quotes a path for a shell.
#[must_use]
pub fn quote_path(path: &Path) -> String {
    crate::shell::shell_quote(&path.to_string_lossy())
}

// Names of release 0.3.0.
#[doc(hidden)]
pub use self::{
    ClusterSelection as Concerns, CompletionKind as Expected, FoundCommand as Found, HintCompleter as Caller,
    quote_path as quoted,
};

#[doc(hidden)]
impl HintCompleter {
    pub fn means(&self, cluster: &str) {
        self.set_cluster(cluster);
    }

    pub fn describes(&self, option: (&'static str, String)) {
        self.set_spec_option(option);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::ClusterContext;

    fn caller(current: Option<&str>, options: &[(&'static str, &str)]) -> (tempfile::TempDir, HintCompleter) {
        let dir = tempfile::tempdir().expect("a folder");
        let state = dir.path().join("state");
        let context = |name: &str, cluster: &str| {
            let context = ClusterContext {
                provider: "local".to_owned(),
                cluster: cluster.to_owned(),
                endpoints: Vec::new(),
                ca_file: PathBuf::new(),
                token_file: PathBuf::new(),
                aws: None,
            };
            (name.to_owned(), context)
        };
        let contexts = [context("local", "local"), context("stage", "stage"), context("side-door", "stage")];
        let current = current.map(str::to_owned);
        let contexts = Contexts { current, contexts: contexts.into(), ..Contexts::default() };
        contexts.save(&state).expect("saved");
        let options = options.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        (dir, HintCompleter::new(&state, options, None))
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
    }

    #[test]
    fn hints_respect_context_from_environment() {
        let (_dir, caller) = caller(Some("local"), &[]);
        let caller = HintCompleter { env_context: Some("stage".to_owned()), ..caller };
        assert_eq!(caller.complete_for(Some("stage"), "kvctl kv get x"), "kvctl kv get x");
        assert_eq!(caller.complete_for(Some("local"), "kvctl node list"), "kvctl --context local node list");
    }
}
