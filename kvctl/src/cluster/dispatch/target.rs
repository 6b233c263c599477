//! Turns name, file, context and flags into the one cluster that a command works on.
//!
//! The name or the file comes first, then `--context`, the current context and the default. The provider comes from
//! `--provider` or the file, then from the context or the state directories. No cluster is contacted.

use infra::network::{Network, NetworkSpec};
use infra::spec::Specification;
use infra::topology::ClusterName;

use super::arguments::{ClusterArguments, ProviderScope};
use crate::cluster::aws_target::state_dirs::AwsClusterDirs;
use crate::cluster::hosts;
use crate::cluster::layout::Provider;
use crate::cluster::request::ClusterRequest;
use crate::cluster::spec_file::{SpecFile, described_cluster};
use crate::context::{ClusterContext, Contexts, DEFAULT_CLUSTER};
use crate::error::CommandError;
use crate::provider::hosts::cluster_state;
use crate::session::{Session, api_only_error};

/// The cluster that a command works on. It stays the same if the file or the current context changes meanwhile.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) request: ClusterRequest,
    pub(super) source: TargetSource,
    pub(super) location: Location,
}

/// The input that has selected a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TargetSource {
    Name,
    File,
    Endpoint,
    /// `--context`, `KVCTL_CONTEXT` or the current context.
    Context,
    Default,
}

/// How this machine knows a target.
#[derive(Debug)]
pub(super) enum Location {
    Managed(Provider),
    ApiOnly(Box<ClusterContext>),
}

impl Target {
    /// Resolves the arguments. This reads their file, so a command line is resolved only once.
    ///
    /// # Errors
    /// The file or the contexts cannot be read, or the arguments contradict each other.
    pub(crate) fn resolve(session: &Session, arguments: &ClusterArguments<'_>) -> Result<Self, CommandError> {
        // The file may be a pipe from a slow program that runs kvctl itself, so the contexts are read afterwards.
        let file = arguments.file.map(SpecFile::read).transpose()?;
        let contexts = Contexts::load(&session.settings.state_dir)?;

        let resolver = Resolver { session, contexts: &contexts, arguments };
        let mut target = match file {
            Some(file) => resolver.by_file(file)?,
            None => resolver.by_name()?,
        };
        target.request.layout = arguments.layout.clone();
        Ok(target)
    }

    /// Returns the target of a command whose properties declare one.
    pub(crate) fn declared(target: Option<&Self>) -> &Self {
        target.expect("invariant: a command that works on a cluster declares it in its properties")
    }

    /// Returns the provider, for a command that needs the cluster's state directory or its hosts.
    ///
    /// # Errors
    /// This machine knows the cluster only through its API.
    pub(super) fn provider(&self) -> Result<Provider, CommandError> {
        match self.location {
            Location::Managed(provider) => Ok(provider),
            Location::ApiOnly(_) => Err(api_only_error(&self.request.label)),
        }
    }

    /// Like [`Self::provider`], for a caller that needs only the error.
    pub(crate) fn check_managed(&self) -> Result<(), CommandError> {
        self.provider().map(drop)
    }

    /// Returns the context through which the API is called, and its name.
    ///
    /// # Errors
    /// The cluster has no context.
    pub(crate) fn context(&self, session: &Session) -> Result<(String, ClusterContext), CommandError> {
        let label = &self.request.label;
        if let Location::ApiOnly(context) = &self.location {
            return Ok((label.clone(), (**context).clone()));
        }
        // Only a cluster name on the command line overrides the session's context.
        if self.source != TargetSource::Name {
            return session.context();
        }

        let contexts = Contexts::load(&session.settings.state_dir)?;
        let (_, context) = contexts.find(Some(label))?;
        session.ui.caller.set_cluster(label);
        Ok((label.clone(), context.clone()))
    }
}

struct Resolver<'a> {
    session: &'a Session,
    contexts: &'a Contexts,
    arguments: &'a ClusterArguments<'a>,
}

impl Resolver<'_> {
    /// Resolves the cluster that a file describes. A name on the command line must refer to the same cluster.
    fn by_file(&self, file: SpecFile) -> Result<Target, CommandError> {
        let provider = self.provider_of_file(&file)?;
        let cluster = described_cluster(&file.specification).to_owned();
        // The label names the cluster's context. In AWS it may differ from the cluster's name, which is not unique.
        let label = match &file.specification {
            Specification::Aws(network) => self.aws_dirs()?.for_network(network, self.arguments.name)?.label,
            Specification::Local(_) | Specification::Hosts(_) => cluster.clone(),
        };

        let source = match self.arguments.name {
            None => TargetSource::File,
            Some(name) if name == cluster || name == label => TargetSource::Name,
            Some(name) => {
                let message = format!("{} describes cluster {label}, but the command names {name}", file.name());
                return Err(CommandError::usage(message).hint("nothing was changed; leave out the name or the file"));
            }
        };
        let request = ClusterRequest { label, file: Some(Box::new(file)), ..ClusterRequest::recorded(&cluster) };
        Ok(Target { request, source, location: Location::Managed(provider) })
    }

    fn provider_of_file(&self, file: &SpecFile) -> Result<Provider, CommandError> {
        let provider = match file.specification {
            Specification::Local(_) => Provider::Local,
            Specification::Hosts(_) => Provider::Hosts,
            Specification::Aws(_) => Provider::Aws,
        };
        if self.arguments.scope == ProviderScope::Only(Provider::Aws) && provider != Provider::Aws {
            return Err(CommandError::usage(format!("{} does not describe a cluster in AWS", file.name()))
                .hint("to create such a file: kvctl cluster init --provider aws"));
        }
        if self.arguments.layout.provider.is_some_and(|given| given != provider) {
            return Err(CommandError::usage("--provider conflicts with the provider in the file")
                .hint("remove --provider, or change `provider` in the file"));
        }
        Ok(provider)
    }

    /// Resolves a command without a file: by the typed name, else the selected context, else the default cluster.
    fn by_name(&self) -> Result<Target, CommandError> {
        let (label, source) = self.selected_label();
        if let Some(target) = self.api_only_target(source)? {
            return Ok(target);
        }

        let provider = match self.requested_provider() {
            Some(provider) => provider,
            None if source == TargetSource::Default => Provider::Local,
            None => self.recorded_provider(label),
        };
        let falls_back_to_aws = provider == Provider::Local && self.arguments.scope == ProviderScope::NotLocal;
        if provider == Provider::Aws || falls_back_to_aws {
            return self.in_aws(label, source);
        }

        let mut request = ClusterRequest::recorded(label);
        if self.arguments.name.is_none()
            && let Some(context) = self.contexts.contexts.get(label)
        {
            // A context may have another name than its cluster.
            request.cluster.clone_from(&context.cluster);
        }
        Ok(Target { request, source, location: Location::Managed(provider) })
    }

    fn selected_label(&self) -> (&str, TargetSource) {
        let selected = self.session.settings.context.as_deref().or(self.contexts.current.as_deref());
        match (self.arguments.name, selected) {
            (Some(name), _) => (name, TargetSource::Name),
            (None, Some(selected)) => (selected, TargetSource::Context),
            (None, None) => (DEFAULT_CLUSTER, TargetSource::Default),
        }
    }

    fn requested_provider(&self) -> Option<Provider> {
        if let ProviderScope::Only(provider) = self.arguments.scope {
            Some(provider)
        } else {
            self.arguments.layout.provider
        }
    }

    /// Returns the selected cluster if it is known only by its API, and no requested provider overrides it.
    fn api_only_target(&self, source: TargetSource) -> Result<Option<Target>, CommandError> {
        let ClusterArguments { name, may_create, .. } = *self.arguments;
        let is_overridden = match self.requested_provider() {
            None => false,
            // A command that creates no cluster must not be diverted to an existing local one.
            Some(Provider::Local) => may_create,
            Some(Provider::Hosts | Provider::Aws) => true,
        };
        if is_overridden {
            return Ok(None);
        }
        let Some((label, context)) = self.session.api_only_among(self.contexts, name)? else { return Ok(None) };

        let has_endpoint = name.is_none() && !self.session.settings.reach.endpoints.is_empty();
        let source = if has_endpoint { TargetSource::Endpoint } else { source };
        let location = Location::ApiOnly(Box::new(context));
        Ok(Some(Target { request: ClusterRequest::recorded(&label), source, location }))
    }

    /// Finds a cluster in AWS. A context of another provider selects none, so the default applies.
    fn in_aws(&self, name: &str, source: TargetSource) -> Result<Target, CommandError> {
        let aws_dirs = self.aws_dirs()?;
        let location = Location::Managed(Provider::Aws);
        let known = if source == TargetSource::Default { None } else { aws_dirs.find_by_name(name)? };
        if let Some(entry) = known {
            let request = ClusterRequest { label: entry.label.clone(), ..ClusterRequest::recorded(name) };
            return Ok(Target { request, source, location });
        }
        // A name that the user typed is kept even if it is unknown here; it never falls back to the default.
        if source == TargetSource::Name {
            return Ok(Target { request: ClusterRequest::recorded(name), source, location });
        }

        let default = Network::parse(NetworkSpec::default()).expect("invariant: the default network can be built");
        let label = aws_dirs.for_network(&default, None)?.label;
        let request = ClusterRequest { label, ..ClusterRequest::recorded(default.cluster()) };
        Ok(Target { request, source: TargetSource::Default, location })
    }

    fn recorded_provider(&self, name: &str) -> Provider {
        match self.contexts.contexts.get(name).map(|context| context.provider.as_str()) {
            Some("aws") => Provider::Aws,
            Some(hosts::PROVIDER) => Provider::Hosts,
            Some(_) => Provider::Local,
            None => self.provider_from_state_dir(name),
        }
    }

    /// Infers the provider of a cluster that has no context, for example after its first `up` was interrupted.
    fn provider_from_state_dir(&self, name: &str) -> Provider {
        if let Ok(cluster) = name.parse::<ClusterName>() {
            if self.session.folder(&cluster).cluster_file().exists() {
                return Provider::Local;
            }
            let dir = cluster_state::cluster_dir(&self.session.settings.state_dir, &cluster);
            if cluster_state::specification_file(&dir).exists() {
                return Provider::Hosts;
            }
        }

        let Ok(aws_dirs) = self.aws_dirs() else { return Provider::Local };
        match aws_dirs.find_by_name(name) {
            // The error means that several clusters in AWS have the name, which `in_aws` then reports.
            Ok(Some(_)) | Err(_) => Provider::Aws,
            Ok(None) => Provider::Local,
        }
    }

    fn aws_dirs(&self) -> Result<AwsClusterDirs, CommandError> {
        AwsClusterDirs::load(self.session, self.contexts)
    }
}
