//! Decides what a suggested command needs to select the cluster that its message is about. It is pure.
//!
//! It asks `context::selection` what the command would choose in the user's shell, and adds arguments until that is the
//! right cluster.

use super::find::{ClusterSelection, FoundCommand};
use crate::context::selection::{Effect, ProviderScope, Selection, SelectionInput, TargetSource, select};
use crate::context::{Contexts, Provider};
use crate::shell::shell_quote;

/// A long option's name, and its value quoted for a shell.
pub(super) type HintOption = (&'static str, String);

/// The global options of this invocation, and the variables that a pasted command inherits.
#[derive(Debug, Clone, Default)]
pub struct HintEnvironment {
    /// `--state-dir` and the connection options.
    pub options: Vec<HintOption>,
    pub context_flag: Option<String>,
    pub context_variable: Option<String>,
    pub has_endpoint_variable: bool,
    /// Whether `KVCTL_CA_FILE` or `KVCTL_TOKEN_FILE` is set.
    pub has_credential_variable: bool,
    /// Whether a command must name its cluster even if that is the current one.
    pub must_name_cluster: bool,
}

impl HintEnvironment {
    pub(super) fn has_endpoint_flag(&self) -> bool {
        self.options.iter().any(|(option, _)| *option == "endpoint")
    }
}

/// The arguments to insert into one command.
#[derive(Default)]
pub(super) struct Additions {
    /// They follow `kvctl`.
    global: Vec<HintOption>,
    /// It follows the subcommand.
    name: Option<String>,
    /// It ends the command.
    last: Option<HintOption>,
}

impl Additions {
    /// Returns the command `found` in `text`, with these additions.
    pub(super) fn apply(&self, text: &str, found: &FoundCommand) -> String {
        let render = |(option, value): &HintOption| format!(" --{option} {value}");
        let mut command = "kvctl".to_owned();
        command.extend(self.global.iter().map(render));
        command.push_str(&text[found.place.start + "kvctl".len()..found.subcommand_end]);
        command.extend(self.name.iter().map(|name| format!(" {name}")));
        command.push_str(&text[found.subcommand_end..found.place.end]);
        command.extend(self.last.iter().map(render));
        command
    }
}

/// The circumstances in which a message is printed.
pub(super) struct HintSituation<'a> {
    pub(super) environment: &'a HintEnvironment,
    pub(super) contexts: &'a Contexts,
    /// The cluster that the message is about; `None` if it is unknown, or is the one at an endpoint.
    pub(super) subject: Option<Selection>,
    /// The `--file` or `--provider` of this invocation.
    pub(super) spec_option: Option<HintOption>,
}

impl HintSituation<'_> {
    pub(super) fn additions(&self, found: &FoundCommand) -> Additions {
        let mut additions = Additions { global: self.repeated_options(found), ..Additions::default() };
        let Some(subject) = &self.subject else { return additions };

        let names_subject = found.cluster_name.as_ref() == Some(&subject.label) && !found.has("file");
        if found.concerns != ClusterSelection::Nothing && (names_subject || !found.names_cluster) {
            self.add_selectors(&mut additions, found, subject);
        }
        additions
    }

    /// Returns the global options of this invocation that the command needs and lacks.
    fn repeated_options(&self, found: &FoundCommand) -> Vec<HintOption> {
        let environment = self.environment;
        let uses_selected_cluster = found.concerns != ClusterSelection::Nothing && !found.names_cluster;
        // `doctor` checks the cluster of the connection options in addition to all known ones.
        let connects = uses_selected_cluster || found.path == ["doctor"];
        let endpoint_is_for_other_cluster = environment.has_endpoint_flag() && self.subject.is_some();

        let mut options = environment.options.clone();
        if !connects || endpoint_is_for_other_cluster {
            options.retain(|(option, _)| *option == "state-dir");
        } else if environment.has_endpoint_flag() {
            // The context supplies the credentials for the endpoint.
            options.extend(environment.context_flag.as_deref().map(|name| ("context", shell_quote(name))));
        }
        options.retain(|(option, _)| !found.has(option));
        options
    }

    fn add_selectors(&self, additions: &mut Additions, found: &FoundCommand, subject: &Selection) {
        let label = subject.label.as_str();
        let has_context = self.contexts.has_own(label, subject.provider_name());
        let has_directory = subject.provider.is_some_and(|provider| self.contexts.has_directory(label, provider));
        let mut input = self.input_of(found);

        // Until a cluster is saved, a command needs the option that supplied its specification.
        if !has_context && !has_directory {
            additions.last = self.spec_option.clone().filter(|(option, _)| found.can_add(option));
        }
        match &additions.last {
            // A file names the cluster and its provider.
            Some(("file", _)) => return,
            Some((_, provider)) => input.provider = Provider::from_name(provider),
            None => {}
        }

        // Only `--context` overrides the connection variables, which may hold another cluster's credentials.
        let environment = self.environment;
        let has_variables = environment.has_endpoint_variable || environment.has_credential_variable;
        let has_overridden_variables = has_variables && environment.context_flag.is_some();
        if input.name.is_none()
            && (has_overridden_variables || environment.must_name_cluster || !self.selects(&input, subject))
        {
            let is_alias = self.contexts.contexts.get(label).is_some_and(|context| context.cluster != label);
            let needs_context_flag = is_alias || (has_variables && has_context);
            if found.concerns == ClusterSelection::Named && !needs_context_flag {
                input.name = Some(label);
                additions.name = Some(shell_quote(label));
            } else {
                input.context_flag = Some(label);
                additions.global.push(("context", shell_quote(label)));
            }
        }

        if additions.last.is_none() && found.can_add("provider") && !self.selects(&input, subject) {
            additions.last = subject.provider.map(|provider| ("provider", provider.name().to_owned()));
        }
    }

    /// Returns the inputs that the command would have if it were pasted as it is.
    fn input_of<'a>(&'a self, found: &'a FoundCommand) -> SelectionInput<'a> {
        let scope = match found.path.first().map(String::as_str) {
            Some("terraform" | "aws" | "compare") => ProviderScope::AWS,
            _ if found.concerns == ClusterSelection::Named => ProviderScope::Any,
            _ => ProviderScope::Api,
        };
        SelectionInput {
            name: found.cluster_name.as_deref(),
            provider: found.provider(),
            context_variable: self.environment.context_variable.as_deref(),
            has_endpoint_variable: self.environment.has_endpoint_variable,
            scope,
            // This effect has the strictest safeguards, so the result holds for any command.
            effect: Effect::Destroys,
            ..SelectionInput::default()
        }
    }

    fn selects(&self, input: &SelectionInput<'_>, subject: &Selection) -> bool {
        let Ok(chosen) = select(input, self.contexts, self.contexts) else { return false };
        match chosen.source {
            TargetSource::Endpoint => false,
            TargetSource::Default if input.scope == ProviderScope::Api => false,
            _ => chosen.label == subject.label && chosen.provider == subject.provider,
        }
    }
}
