//! Chooses the cluster of a command. [`select`] is pure, and commands, hints and listings all call it.
//!
//! The name or the file comes first, then the endpoint, the named context, the current context and the default. The
//! provider comes from `--provider` or the file, then from the context or the state directories. `safeguards` refuses a
//! choice that the user cannot have meant.

use super::{Contexts, DEFAULT_CLUSTER, Provider, REMOTE, safeguards};
use crate::error::CommandError;
use crate::exit_code::Exit;

/// The parts of a command line and its environment that affect the choice.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SelectionInput<'a> {
    pub(crate) name: Option<&'a str>,
    pub(crate) file: Option<&'a DescribedCluster>,
    pub(crate) provider: Option<Provider>,
    pub(crate) context_flag: Option<&'a str>,
    pub(crate) context_variable: Option<&'a str>,
    pub(crate) has_endpoint_flag: bool,
    pub(crate) has_endpoint_variable: bool,
    pub(crate) scope: ProviderScope,
    pub(crate) effect: Effect,
    /// Whether the cluster need not exist yet.
    pub(crate) may_create: bool,
}

/// The cluster in the file that `-f` names.
#[derive(Debug)]
pub(crate) struct DescribedCluster {
    pub(crate) file_name: String,
    pub(crate) is_empty: bool,
    pub(crate) provider: Provider,
    pub(crate) cluster: String,
    pub(crate) label: String,
}

/// The providers among which a command looks for its cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ProviderScope {
    #[default]
    Any,
    /// Any, but only through a context, so there is no default cluster.
    Api,
    /// Any, and this machine may know the cluster of a file only by its API.
    AnyOrApi,
    Only(Provider),
    /// The default cluster in AWS takes the place of a local one.
    NotLocal,
}

impl ProviderScope {
    pub(crate) const AWS: Self = Self::Only(Provider::Aws);
}

/// The things that a command changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing, so an interruption needs no message.
    #[default]
    Reads,
    /// Keys, files or anything else for which it does not wait for the cluster's lock.
    Writes,
    /// The cluster itself, under its lock.
    Manages,
    /// The same, and it deletes or overwrites the cluster's data.
    Destroys,
}

impl Effect {
    pub(crate) const fn takes_lock(self) -> bool {
        matches!(self, Self::Manages | Self::Destroys)
    }
}

/// The AWS clusters that this machine knows. Several can share a name, so each has a unique label.
pub(crate) trait AwsLabels {
    /// Returns the label for a label or a cluster's name, and fails if the name is ambiguous.
    fn find_label(&self, name: &str) -> Result<Option<String>, CommandError>;

    /// Returns the label of the default cluster, which need not exist.
    fn default_label(&self) -> Result<String, CommandError>;
}

/// The view of a caller that has not read the AWS state directories. It lacks the default, which depends on them.
impl AwsLabels for Contexts {
    fn find_label(&self, name: &str) -> Result<Option<String>, CommandError> {
        Ok(self.has_own(name, Provider::Aws.name()).then(|| name.to_owned()))
    }

    fn default_label(&self) -> Result<String, CommandError> {
        Err(self.no_selection_error())
    }
}

/// The chosen cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Selection {
    /// The name of its context. For an endpoint, that context only supplies missing credentials.
    pub(crate) label: String,
    /// The cluster's own name, which has not been validated.
    pub(crate) cluster: String,
    /// `None` if this machine knows the cluster only by its API.
    pub(crate) provider: Option<Provider>,
    pub(crate) source: TargetSource,
    pub(crate) warning: Option<String>,
}

/// The input that has selected a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TargetSource {
    Name,
    File,
    Endpoint,
    /// `--context`, `KVCTL_CONTEXT` or the current context.
    Context,
    Default,
}

impl Selection {
    fn new(label: &str, provider: Option<Provider>, source: TargetSource) -> Self {
        Self { label: label.to_owned(), cluster: label.to_owned(), provider, source, warning: None }
    }

    /// Returns the provider as contexts and listings name it.
    pub(crate) fn provider_name(&self) -> &'static str {
        self.provider.map_or(REMOTE, Provider::name)
    }

    /// Whether a context has selected the cluster in this row of a listing.
    pub(crate) fn marks(&self, name: &str, provider: &str) -> bool {
        self.source == TargetSource::Context && self.label == name && self.provider_name() == provider
    }
}

impl SelectionInput<'_> {
    pub(super) fn named_context(&self) -> Option<&str> {
        self.context_flag.or(self.context_variable)
    }

    /// Whether an endpoint applies. `--context` overrides `KVCTL_ENDPOINT`, but `KVCTL_CONTEXT` does not.
    pub(super) fn has_endpoint(&self) -> bool {
        self.has_endpoint_flag || (self.has_endpoint_variable && self.context_flag.is_none())
    }

    fn requested_provider(&self) -> Option<Provider> {
        if let ProviderScope::Only(provider) = self.scope { Some(provider) } else { self.provider }
    }
}

/// Chooses the cluster that a command works on.
///
/// # Errors
/// The inputs contradict each other, or the choice is too doubtful for the command's effect.
pub(crate) fn select(
    input: &SelectionInput<'_>,
    contexts: &Contexts,
    aws: &dyn AwsLabels,
) -> Result<Selection, CommandError> {
    let selection = match input.file {
        Some(file) => match api_of_file(input, file, contexts)? {
            Some(selection) => selection,
            None => by_file(input, file)?,
        },
        None => by_name(input, contexts, aws)?,
    };
    let warning = safeguards::check(input, &selection, contexts, aws)?;
    Ok(Selection { warning, ..selection })
}

/// Chooses the endpoint or the context through which to call a file's cluster, unless this machine manages it.
///
/// Nodes do not report their cluster's name, so a context must have that name, and an endpoint is taken on trust.
fn api_of_file(
    input: &SelectionInput<'_>,
    file: &DescribedCluster,
    contexts: &Contexts,
) -> Result<Option<Selection>, CommandError> {
    let is_managed = contexts.has_own(&file.label, file.provider.name());
    if input.scope != ProviderScope::AnyOrApi || (is_managed && !input.has_endpoint_flag) {
        return Ok(None);
    }

    let own_context = Some(file.label.as_str()).filter(|label| contexts.has_own(label, REMOTE));
    let current = contexts.current.as_deref();
    if input.has_endpoint() {
        let label = input.named_context().or(current).unwrap_or(DEFAULT_CLUSTER);
        return Ok(Some(Selection::new(label, None, TargetSource::Endpoint)));
    }

    match input.named_context().or(own_context).or(current).filter(|name| contexts.has_own(name, REMOTE)) {
        None => Ok(None),
        Some(name) if name == file.label || name == file.cluster => {
            Ok(Some(Selection::new(name, None, TargetSource::Context)))
        }
        Some(name) => {
            let DescribedCluster { file_name, label, .. } = file;
            Err(CommandError::usage(format!("{file_name} describes cluster {label}, but the context is {name}"))
                .hint(format!("nothing was changed; use a context named {label}, or --endpoint")))
        }
    }
}

/// Chooses the cluster that a file describes. A name and a provider on the command line must agree with it.
fn by_file(input: &SelectionInput<'_>, file: &DescribedCluster) -> Result<Selection, CommandError> {
    let DescribedCluster { file_name, provider, cluster, label, .. } = file;
    if input.scope == ProviderScope::AWS && *provider != Provider::Aws {
        return Err(CommandError::usage(format!("{file_name} does not describe a cluster in AWS"))
            .hint("to create such a file: kvctl cluster init --provider aws"));
    }
    if input.provider.is_some_and(|given| given != *provider) {
        return Err(CommandError::usage("--provider conflicts with the provider in the file")
            .hint("remove --provider, or change `provider` in the file"));
    }

    let source = match input.name {
        None => TargetSource::File,
        Some(name) if name == cluster || name == label => TargetSource::Name,
        Some(name) => {
            let message = format!("{file_name} describes cluster {label}, but the command names {name}");
            return Err(CommandError::usage(message).hint("nothing was changed; leave out the name or the file"));
        }
    };
    Ok(Selection { cluster: cluster.clone(), ..Selection::new(label, Some(*provider), source) })
}

/// Chooses the cluster of a command without a file.
fn by_name(input: &SelectionInput<'_>, contexts: &Contexts, aws: &dyn AwsLabels) -> Result<Selection, CommandError> {
    let (label, source) = match (input.name, input.named_context().or(contexts.current.as_deref())) {
        (Some(name), _) => (name, TargetSource::Name),
        (None, Some(context)) => (context, TargetSource::Context),
        (None, None) => (DEFAULT_CLUSTER, TargetSource::Default),
    };
    if let Some(source) = api_only_source(input, contexts, label, source)? {
        return Ok(Selection::new(label, None, source));
    }

    let provider = match input.requested_provider() {
        Some(provider) => provider,
        None if source == TargetSource::Default => Provider::Local,
        None => recorded_provider(label, contexts, aws),
    };
    let falls_back_to_aws = provider == Provider::Local && input.scope == ProviderScope::NotLocal;
    if provider == Provider::Aws || falls_back_to_aws {
        return in_aws(label, source, aws);
    }

    let selection = Selection::new(label, Some(provider), source);
    let Some(context) = contexts.contexts.get(label).filter(|_| input.name.is_none()) else { return Ok(selection) };
    if context.provider == provider.name() {
        // A context may have another name than its cluster.
        return Ok(Selection { cluster: context.cluster.clone(), ..selection });
    }

    // A context that is merely current does not lend its name to a new local cluster.
    if provider == Provider::Local && input.named_context().is_none() && !contexts.has_directory(label, provider) {
        return Ok(Selection::new(DEFAULT_CLUSTER, Some(provider), TargetSource::Default));
    }
    Ok(selection)
}

/// Returns the input that selects a cluster known only by its API, unless a requested provider overrides it.
fn api_only_source(
    input: &SelectionInput<'_>,
    contexts: &Contexts,
    label: &str,
    source: TargetSource,
) -> Result<Option<TargetSource>, CommandError> {
    let is_overridden = match input.requested_provider() {
        None => false,
        // A command that creates no cluster must not be diverted to an existing local one.
        Some(Provider::Local) => input.may_create,
        Some(Provider::Hosts | Provider::Aws) => true,
    };
    if is_overridden {
        return Ok(None);
    }

    match input.name {
        Some(name) if input.has_endpoint_flag => {
            let message = format!("both --endpoint and {name} select a cluster");
            Err(CommandError::usage(message).hint("leave one of them out"))
        }
        None if input.has_endpoint() => Ok(Some(TargetSource::Endpoint)),
        _ if source != TargetSource::Default && contexts.has_own(label, REMOTE) => Ok(Some(source)),
        _ => Ok(None),
    }
}

/// Finds a cluster in AWS. A context of another provider selects none, so the default applies.
fn in_aws(name: &str, source: TargetSource, aws: &dyn AwsLabels) -> Result<Selection, CommandError> {
    let named = Selection::new(name, Some(Provider::Aws), source);
    if source != TargetSource::Default
        && let Some(label) = aws.find_label(name)?
    {
        return Ok(Selection { label, ..named });
    }
    // A name that the user typed is kept even if it is unknown here.
    if source == TargetSource::Name {
        return Ok(named);
    }

    // A label is the cluster's name, which a dot and the region may follow.
    let label = aws.default_label()?;
    let cluster = label.split('.').next().unwrap_or_default().to_owned();
    Ok(Selection { label, cluster, source: TargetSource::Default, ..named })
}

fn recorded_provider(name: &str, contexts: &Contexts, aws: &dyn AwsLabels) -> Provider {
    if let Some(context) = contexts.contexts.get(name) {
        return Provider::from_name(&context.provider).unwrap_or(Provider::Local);
    }

    // A cluster has no context if that was deleted, or if its first `up` was interrupted.
    for provider in [Provider::Local, Provider::Hosts] {
        if contexts.has_directory(name, provider) {
            return provider;
        }
    }
    match aws.find_label(name) {
        Ok(Some(_)) => Provider::Aws,
        // Several clusters in AWS have the name, which `in_aws` then reports.
        Err(error) if error.exit() == Exit::Usage => Provider::Aws,
        // An unreadable AWS directory must not block local clusters.
        Ok(None) | Err(_) => Provider::Local,
    }
}
