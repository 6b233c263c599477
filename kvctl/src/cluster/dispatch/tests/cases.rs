//! The combinations of selection's inputs, and two ways to run one: the pure function, and a parsed command line.
//!
//! Each input is absent, or names a cluster of any provider, a default cluster, or an unknown one.

use std::fmt;
use std::path::Path;

use clap::{CommandFactory, FromArgMatches};

use crate::cli::Cli;
use crate::cli::commands::properties::CommandProperties;
use crate::cluster::dispatch::target::{Location, TargetSource};
use crate::context::selection::{AwsLabels, DescribedCluster, Effect, ProviderScope, SelectionInput, select};
use crate::context::{ClusterContext, Contexts};
use crate::error::CommandError;
use crate::lifecycle::layout::Provider;
use crate::session::Session;
use crate::settings::endpoint::ConnectionEnv;
use crate::settings::{Environment, Settings};

/// The saved clusters, with their providers.
const CLUSTERS: [(&str, &str); 6] = [
    ("local", "local"),
    ("dev", "local"),
    ("prod", "hosts"),
    ("kvstore-dev", "aws"),
    ("shop-dev", "aws"),
    ("edge", "remote"),
];
const UNKNOWN: &str = "new-dev";

const FILES: [TestFile; 6] = [
    TestFile { cluster: "edge", provider: "local", text: "cluster: edge" },
    TestFile { cluster: "dev", provider: "local", text: "cluster: dev" },
    TestFile { cluster: "prod", provider: "local", text: "cluster: prod" },
    TestFile { cluster: "prod", provider: "hosts", text: "cluster: prod\nzones: [{name: a, hosts: [127.0.9.1]}]" },
    TestFile { cluster: "shop-dev", provider: "aws", text: "project: shop" },
    TestFile { cluster: UNKNOWN, provider: "aws", text: "project: new" },
];

const DOWN: TestCommand =
    TestCommand { words: "cluster down", scope: ProviderScope::Any, effect: Effect::Manages, may_create: false };
const COMMANDS: [TestCommand; 5] = [
    TestCommand { words: "terraform destroy", scope: ProviderScope::Only(Provider::Aws), ..DOWN },
    TestCommand { words: "kv put a b", scope: ProviderScope::Api, effect: Effect::Writes, ..DOWN },
    TestCommand { words: "cluster up", may_create: true, ..DOWN },
    TestCommand { words: "cluster down --delete-data", effect: Effect::Destroys, ..DOWN },
    DOWN,
];

#[derive(Clone, Copy)]
pub(super) struct TestFile {
    pub(super) cluster: &'static str,
    pub(super) provider: &'static str,
    text: &'static str,
}

impl TestFile {
    fn name(self) -> String {
        format!("{}.{}.yaml", self.cluster, self.provider)
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct TestCommand {
    words: &'static str,
    scope: ProviderScope,
    effect: Effect,
    pub(super) may_create: bool,
}

/// A command line with its environment.
#[derive(Clone, Copy, Default)]
pub(super) struct Case {
    pub(super) command: TestCommand,
    pub(super) name: Option<&'static str>,
    pub(super) file: Option<TestFile>,
    pub(super) provider: Option<Provider>,
    pub(super) context_flag: Option<&'static str>,
    pub(super) context_variable: Option<&'static str>,
    pub(super) has_endpoint_flag: bool,
    pub(super) has_endpoint_variable: bool,
}

impl Case {
    pub(super) fn requested_provider(&self) -> Option<&'static str> {
        if let ProviderScope::Only(provider) = self.command.scope {
            Some(provider.name())
        } else {
            self.provider.map(Provider::name)
        }
    }

    fn fits_grammar(&self) -> bool {
        match self.command.scope {
            ProviderScope::Api => self.name.is_none() && self.file.is_none() && self.provider.is_none(),
            ProviderScope::Only(_) => self.provider.is_none(),
            ProviderScope::AnyOrApi => self.name.is_none() && self.file.is_some() && self.provider.is_none(),
            ProviderScope::Any | ProviderScope::NotLocal => true,
        }
    }

    pub(super) fn command_line(&self, dir: &Path) -> String {
        let mut line = format!("kvctl {}", self.command.words);
        line.extend(self.name.map(|name| format!(" {name}")));
        line.extend(self.file.map(|file| format!(" -f {}", dir.join(file.name()).display())));
        line.extend(self.provider.map(|provider| format!(" --provider {}", provider.name())));
        line.extend(self.context_flag.map(|name| format!(" --context {name}")));
        line.extend(self.has_endpoint_flag.then_some(" --endpoint https://flag.invalid --ca-file c --token-file t"));
        line
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let context = self.context_variable.unwrap_or_default();
        let endpoint = if self.has_endpoint_variable { "URL" } else { "" };
        write!(f, "`KVCTL_CONTEXT={context} KVCTL_ENDPOINT={endpoint} {}`", self.command_line(Path::new("")))
    }
}

fn names() -> Vec<Option<&'static str>> {
    or_absent(CLUSTERS.map(|(name, _)| name).into_iter().chain([UNKNOWN]))
}

fn or_absent<T>(values: impl IntoIterator<Item = T>) -> Vec<Option<T>> {
    std::iter::once(None).chain(values.into_iter().map(Some)).collect()
}

/// Returns each of `cases` with each of `values`.
fn vary<T: Copy>(cases: &[Case], values: &[T], set: fn(Case, T) -> Case) -> Vec<Case> {
    cases.iter().flat_map(|case| values.iter().map(|value| set(*case, *value))).collect()
}

pub(super) fn all_cases() -> Vec<Case> {
    cases_of(&COMMANDS)
}

pub(super) fn token_apply_cases() -> Vec<Case> {
    cases_of(&[TestCommand { words: "token apply", scope: ProviderScope::AnyOrApi, ..DOWN }])
}

fn cases_of(commands: &[TestCommand]) -> Vec<Case> {
    let mut cases = vary(&[Case::default()], commands, |case, command| Case { command, ..case });
    cases = vary(&cases, &names(), |case, name| Case { name, ..case });
    cases = vary(&cases, &or_absent(FILES), |case, file| Case { file, ..case });
    cases = vary(&cases, &or_absent(Provider::ALL), |case, provider| Case { provider, ..case });
    cases.retain(Case::fits_grammar);

    cases = vary(&cases, &names(), |case, context_flag| Case { context_flag, ..case });
    cases = vary(&cases, &names(), |case, context_variable| Case { context_variable, ..case });
    cases = vary(&cases, &[false, true], |case, has_endpoint_flag| Case { has_endpoint_flag, ..case });
    vary(&cases, &[false, true], |case, has_endpoint_variable| Case { has_endpoint_variable, ..case })
}

pub(super) fn provider_of(name: &str) -> Option<&'static str> {
    CLUSTERS.iter().find(|(known, _)| *known == name).map(|(_, provider)| *provider)
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Chosen {
    Cluster { name: String, provider: &'static str },
    Endpoint,
    Refused,
}

impl Chosen {
    pub(super) fn cluster(name: &str, provider: &'static str) -> Self {
        Self::Cluster { name: name.to_owned(), provider }
    }
}

/// A state directory, and the specification files beside it.
pub(super) struct Machine {
    /// The current context. An unknown one has been deleted.
    pub(super) current: Option<&'static str>,
    contexts: Contexts,
    dir: tempfile::TempDir,
}

impl Machine {
    /// Returns a machine without clusters, and one for each kind of current context.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let currents = or_absent(["dev", "prod", "shop-dev", "edge", UNKNOWN]);
        std::iter::once(Self::new(&[], None)).chain(currents.into_iter().map(|current| Self::new(&CLUSTERS, current)))
    }

    fn new(clusters: &[(&str, &str)], current: Option<&'static str>) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        for file in FILES {
            let text = format!("provider: {}\nreplicas: 1\naccept_zone_outage: true\n{}\n", file.provider, file.text);
            std::fs::write(dir.path().join(file.name()), text).expect("written");
        }

        let mut contexts = Contexts { current: current.map(str::to_owned), ..Contexts::default() };
        for (name, provider) in clusters {
            contexts.contexts.insert((*name).to_owned(), ClusterContext::sample(name, provider));
        }
        contexts.remove(UNKNOWN);
        contexts.save(&dir.path().join("state")).expect("saved");
        Self { current, contexts, dir }
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn has_context(&self, name: &str) -> bool {
        self.contexts.contexts.contains_key(name)
    }

    /// Runs the pure function.
    pub(super) fn choose(&self, case: &Case) -> Chosen {
        let file = case.file.map(|file| DescribedCluster {
            file_name: String::new(),
            is_empty: false,
            provider: Provider::from_name(file.provider).expect("a provider"),
            cluster: file.cluster.to_owned(),
            label: file.cluster.to_owned(),
        });
        let input = SelectionInput {
            name: case.name,
            file: file.as_ref(),
            provider: case.provider,
            context_flag: case.context_flag,
            context_variable: case.context_variable,
            has_endpoint_flag: case.has_endpoint_flag,
            has_endpoint_variable: case.has_endpoint_variable,
            scope: case.command.scope,
            effect: case.command.effect,
            may_create: case.command.may_create,
        };

        match select(&input, &self.contexts, self) {
            Err(_) => Chosen::Refused,
            Ok(selection) if selection.source == TargetSource::Endpoint => Chosen::Endpoint,
            Ok(selection) => Chosen::cluster(&selection.label, selection.provider_name()),
        }
    }
}

impl AwsLabels for Machine {
    fn find_label(&self, name: &str) -> Result<Option<String>, CommandError> {
        self.contexts.find_label(name)
    }

    fn default_label(&self) -> Result<String, CommandError> {
        Ok("kvstore-dev".to_owned())
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} contexts, current {:?}", self.contexts.contexts.len(), self.current)
    }
}

/// Takes a command line through the real grammar, settings and selection, without running its command.
pub(super) struct Invoker(clap::Command);

impl Invoker {
    pub(super) fn new() -> Self {
        Self(Cli::command())
    }

    /// Selects the cluster of `line` in the environment of `case`.
    pub(super) fn run(&mut self, machine: &Machine, case: &Case, line: &str) -> (Chosen, Session) {
        let matches =
            self.0.try_get_matches_from_mut(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        let cli = Cli::from_arg_matches(&matches).expect("parsed");

        let state_dir = Some(machine.dir().join("state"));
        let context = case.context_variable.map(str::to_owned);
        let mut environment = Environment { state_dir, context, ..Environment::default() };
        if case.has_endpoint_variable {
            let endpoint = Some("https://variable.invalid".to_owned());
            environment.reach = ConnectionEnv { endpoint, ca_file: Some("c".into()), token_file: Some("t".into()) };
        }
        let mut session =
            Session::new(crate::cli::grammar, Settings::resolve(&cli.global, &environment).expect("valid"));

        let Ok(Some(target)) = CommandProperties::of(&cli.command).select_target(&mut session) else {
            return (Chosen::Refused, session);
        };
        let label = &target.request.label;
        let chosen = match target.location {
            Location::Managed(provider) => Chosen::cluster(label, provider.name()),
            Location::ApiOnly(_) if target.source == TargetSource::Endpoint => {
                assert_eq!(label == "flag.invalid", case.has_endpoint_flag, "{case}: {line} uses {label}");
                Chosen::Endpoint
            }
            Location::ApiOnly(_) => Chosen::cluster(label, "remote"),
        };
        (chosen, session)
    }
}
