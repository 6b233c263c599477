//! Contexts: named connection settings, created by `cluster up` or `context add` and stored in the state directory.
//!
//! A context holds addresses and the paths of secrets, never the secrets themselves. A cluster managed from this
//! machine can be selected again after its context was deleted. `update` changes the contexts under a lock, `selection`
//! chooses the cluster of a command, and `safeguards` checks that choice.

mod safeguards;
pub(crate) mod selection;
mod update;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

pub(crate) use self::update::taken_name_error;
use crate::error::CommandError;
use crate::state::{self, read_bounded};

/// The cluster name to use if none is selected.
pub(crate) const DEFAULT_CLUSTER: &str = "local";
/// Maximum size of the file, enough for thousands of contexts.
const MAX_FILE_BYTES: u64 = 1024 * 1024;
/// Holds [`Contexts::deselected`]. It is a file of its own, because earlier releases refuse unknown fields.
const DESELECTED_FILE: &str = ".deselected";
/// The provider of a cluster that this machine knows only through its API.
pub(crate) const REMOTE: &str = "remote";

/// The platform that a cluster runs on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provider {
    /// Processes on this machine.
    Local,
    /// Existing machines, reached over ssh.
    Hosts,
    /// EC2 instances.
    Aws,
}

impl Provider {
    pub(crate) const ALL: [Self; 3] = [Self::Local, Self::Hosts, Self::Aws];

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|provider| provider.name() == name)
    }

    /// Returns the provider's name on the command line and in contexts.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Hosts => "hosts",
            Self::Aws => "aws",
        }
    }
}

/// The settings for connecting to a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterContext {
    /// `local`, `hosts` or `aws`, or [`REMOTE`] if the cluster was created elsewhere.
    pub provider: String,
    pub cluster: String,
    /// The nodes' API endpoints, as `https://host:port`.
    pub endpoints: Vec<String>,
    /// PEM file of the CA that signs the nodes' certificates, or another [`kvclient::Trust`] setting.
    pub ca_file: PathBuf,
    /// File that holds the bearer token.
    pub token_file: PathBuf,
    /// `None` unless the provider is AWS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aws: Option<AwsLocation>,
}

#[cfg(test)]
impl ClusterContext {
    pub(crate) fn sample(cluster: &str, provider: &str) -> Self {
        let location = AwsLocation { account: "1".repeat(12), region: "us-east-1".to_owned(), engine: AwsEngine::Sdk };
        Self {
            provider: provider.to_owned(),
            cluster: cluster.to_owned(),
            endpoints: vec![format!("https://{cluster}.invalid")],
            ca_file: format!("/{cluster}/ca.pem").into(),
            token_file: format!("/{cluster}/token").into(),
            aws: (provider == "aws").then_some(location),
        }
    }
}

/// The account and region a cluster is pinned to: credentials of another account are refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwsLocation {
    /// The twelve-digit account id.
    pub account: String,
    /// The region, for example `us-east-1`.
    pub region: String,
    /// The engine that manages the cluster, as last known on this machine.
    #[serde(default)]
    pub engine: AwsEngine,
}

/// The tool that manages a cluster's AWS resources. A cluster has one at a time, named by the `ManagedBy` tag.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum AwsEngine {
    /// kvctl itself, through the AWS SDK.
    #[default]
    Sdk,
    /// Terraform, driven by kvctl.
    Terraform,
}

/// The contents of `contexts.json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Contexts {
    /// Name of the current context.
    pub current: Option<String>,
    pub contexts: BTreeMap<String, ClusterContext>,
    /// Names of the clusters that have a state directory but no context.
    #[serde(skip)]
    pub others: Vec<String>,
    /// The context that was current when it was deleted, until another is selected.
    #[serde(skip)]
    pub deselected: Option<String>,
    /// The names of the local clusters and the clusters on hosts that have a state directory.
    #[serde(skip)]
    pub directories: Vec<(String, Provider)>,
}

fn contexts_path(state_dir: &Path) -> PathBuf {
    state_dir.join("contexts.json")
}

/// Lists the state directories outside AWS. Errors are ignored, because the contexts work without these directories.
fn list_directories(state_dir: &Path) -> Vec<(String, Provider)> {
    let local = state::ClusterDir::all(state_dir).unwrap_or_default();
    let hosts = state::hosts::list_clusters(state_dir).unwrap_or_default();
    let local = local.iter().map(|dir| (dir.cluster().to_string(), Provider::Local));
    local.chain(hosts.iter().map(|name| (name.to_string(), Provider::Hosts))).collect()
}

impl Contexts {
    /// Loads the contexts. A missing file counts as empty.
    ///
    /// # Errors
    /// The file cannot be read or parsed.
    pub fn load(state_dir: &Path) -> Result<Self, CommandError> {
        let path = contexts_path(state_dir);
        let mut contexts = match read_bounded(&path, MAX_FILE_BYTES)? {
            None => Self::default(),
            Some(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
                CommandError::failed(format!("{} cannot be read", path.display()))
                    .because(&error)
                    .hint("move the file away; kvctl cluster up recreates the contexts of its clusters")
            })?,
        };

        // If the selected context was deleted, a marker file holds its name.
        if contexts.current.is_none() {
            let name = read_bounded(&state_dir.join(DESELECTED_FILE), MAX_FILE_BYTES)?;
            contexts.deselected = name.map(|name| String::from_utf8_lossy(&name).into_owned());
        }

        contexts.directories = list_directories(state_dir);
        let names = contexts.directories.iter().map(|(name, _)| name.clone());
        contexts.others = names.filter(|name| !contexts.contexts.contains_key(name)).collect();
        Ok(contexts)
    }

    pub(crate) fn has_directory(&self, name: &str, provider: Provider) -> bool {
        self.directories.iter().any(|(known, owner)| known == name && *owner == provider)
    }

    /// Replaces the file atomically. It overwrites changes that were saved since [`Self::load`].
    ///
    /// # Errors
    /// The file cannot be written. The old one is intact.
    pub fn save(&self, state_dir: &Path) -> Result<(), CommandError> {
        let _lock = update::lock(state_dir)?;
        self.write(state_dir)
    }

    fn write(&self, state_dir: &Path) -> Result<(), CommandError> {
        let bytes = serde_json::to_vec_pretty(self).expect("invariant: plain structs serialize");
        let marker = state_dir.join(DESELECTED_FILE);
        let deselected = if self.current.is_none() { self.deselected.as_deref() } else { None };

        // The marker file records that the selected context was deleted. It is written first and removed last, because
        // after a crash that left no marker and no selection, commands would use the default cluster.
        if let Some(name) = deselected {
            certificates::write_private(&marker, name.as_bytes()).map_err(state::Error::from)?;
        }
        certificates::write_private(&contexts_path(state_dir), &bytes).map_err(state::Error::from)?;
        if deselected.is_none() {
            // A marker that stays is ignored while a context is selected.
            drop(std::fs::remove_file(marker));
        }
        Ok(())
    }

    /// Returns the named context, or else the current one.
    ///
    /// # Errors
    /// The context does not exist, or none is selected.
    pub fn find(&self, named: Option<&str>) -> Result<(&str, &ClusterContext), CommandError> {
        let name = named.or(self.current.as_deref()).ok_or_else(|| self.no_selection_error())?;
        let (name, context) = self.contexts.get_key_value(name).ok_or_else(|| self.unknown_context_error(name))?;
        Ok((name, context))
    }

    /// Returns the names of the contexts, and then those of the clusters without a context.
    pub(crate) fn known_names(&self) -> Vec<&str> {
        self.contexts.keys().chain(&self.others).map(String::as_str).collect()
    }

    fn no_selection_error(&self) -> CommandError {
        let error = CommandError::usage("no cluster is selected");
        let known = self.known_names();
        match known[..] {
            [] => add_creation_hints(error),
            [only] => error.hint(format!("select one: kvctl context use {only}")),
            [first, ..] => error
                .hint(format!("select one: kvctl context use {first}"))
                .hint(format!("known contexts: {}", known.join(", "))),
        }
    }

    fn unknown_context_error(&self, name: &str) -> CommandError {
        let error = CommandError::usage(format!("there is no context {name}"));
        let known = self.known_names();
        let is_cluster_without_context = self.others.iter().any(|cluster| cluster == name);
        if known.is_empty() {
            add_creation_hints(error)
        } else if is_cluster_without_context {
            error.hint(format!("the cluster exists on this machine; to recreate its context: kvctl context use {name}"))
        } else {
            error.hint(format!("known contexts: {}", known.join(", ")))
        }
    }

    /// Removes a context, and deselects it if it is the current one.
    pub(crate) fn remove(&mut self, name: &str) -> Option<ClusterContext> {
        if self.current.as_deref() == Some(name) {
            self.current = None;
            // `deselected` keeps later commands from silently switching to the default cluster. There is no switch if
            // the removed context is that of the default cluster.
            self.deselected = if name == DEFAULT_CLUSTER { None } else { Some(name.to_owned()) };
        }
        self.contexts.remove(name)
    }
}

fn add_creation_hints(error: CommandError) -> CommandError {
    error
        .hint("create a cluster: kvctl cluster up")
        .hint("or connect to an existing one: kvctl context add NAME --endpoint URL --ca-file FILE --token-file FILE")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contexts_round_trip_and_resolve_by_name() {
        let dir = tempfile::tempdir().expect("a folder");
        let state = dir.path().join("state");
        assert_eq!(Contexts::load(&state).expect("nothing there"), Contexts::default());
        let contexts = ["a", "b"].map(|name| (name.to_owned(), ClusterContext::sample(name, "local")));
        let mut saved = Contexts { current: Some("a".to_owned()), contexts: contexts.into(), ..Contexts::default() };
        saved.save(&state).expect("saved");
        let loaded = Contexts::load(&state).expect("loaded");
        assert_eq!(loaded, saved);
        assert_eq!(loaded.find(None).map(|(name, _)| name).ok(), Some("a"));
        assert_eq!(loaded.find(Some("b")).map(|(name, _)| name).ok(), Some("b"));
        saved.remove("a");
        assert_eq!((saved.current.clone(), saved.contexts.len()), (None, 1));
        insta::assert_snapshot!(saved.find(None).expect_err("none is chosen").render(), @r"
        error: no cluster is selected
               select one: kvctl context use b
        ");
        insta::assert_snapshot!(saved.find(Some("c")).expect_err("none").render(), @r"
        error: there is no context c
               known contexts: b
        ");
    }

    #[test]
    fn a_cluster_without_a_context_is_still_offered() {
        let others = |names: &[&str]| Contexts {
            others: names.iter().map(|name| (*name).to_owned()).collect(),
            ..Contexts::default()
        };
        insta::assert_snapshot!(others(&["local"]).find(None).expect_err("none is chosen").render(), @r"
        error: no cluster is selected
               select one: kvctl context use local
        ");
        insta::assert_snapshot!(others(&["local", "stage"]).find(None).expect_err("none is chosen").render(), @r"
        error: no cluster is selected
               select one: kvctl context use local
               known contexts: local, stage
        ");
        insta::assert_snapshot!(others(&["local"]).find(Some("local")).expect_err("no context").render(), @r"
        error: there is no context local
               the cluster exists on this machine; to recreate its context: kvctl context use local
        ");
        insta::assert_snapshot!(others(&[]).find(None).expect_err("nothing is there").render(), @r"
        error: no cluster is selected
               create a cluster: kvctl cluster up
               or connect to an existing one: kvctl context add NAME --endpoint URL --ca-file FILE --token-file FILE
        ");
    }
}
