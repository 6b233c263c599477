//! Reads what `context::selection` needs to choose a command's cluster, and holds the result.
//!
//! The inputs are the specification file, the contexts and the AWS state directories. No cluster is contacted.

use infra::network::{Network, NetworkSpec};
use infra::spec::Specification;

use super::arguments::ClusterArguments;
use crate::aws::definition::state_dirs::AwsClusterDirs;
pub(super) use crate::context::selection::TargetSource;
use crate::context::selection::{
    AwsLabels, DescribedCluster, Effect, ProviderScope, Selection, SelectionInput, select,
};
use crate::context::{ClusterContext, Contexts};
use crate::error::CommandError;
use crate::lifecycle::layout::{LayoutOptions, Provider};
use crate::lifecycle::plan::SavedPlan;
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::spec_file::{SpecFile, described_cluster};
use crate::session::{Session, api_only_error};

/// The cluster that a command works on. It stays the same if the file or the current context changes meanwhile.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) request: ClusterRequest,
    pub(super) source: TargetSource,
    pub(super) location: Location,
    has_endpoint_flag: bool,
    /// The file of `token apply`, unless it has selected a managed cluster and so is part of the request.
    token_file: Option<Box<SpecFile>>,
    /// The plan of `up --plan`. The request has its input as the file.
    saved_plan: Option<Box<SavedPlan>>,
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
        Self::resolve_for(session, arguments, Effect::Reads).map(|(target, _)| target)
    }

    pub(super) fn resolve_for(
        session: &Session,
        arguments: &ClusterArguments<'_>,
        effect: Effect,
    ) -> Result<(Self, Selection), CommandError> {
        // The file may be a pipe from a slow program that runs kvctl itself, so the contexts are read afterwards.
        let mut file = arguments.file.map(SpecFile::read).transpose()?.map(Box::new);
        let mut layout = arguments.layout.clone();
        let saved_plan = arguments.plan.map(SavedPlan::read).transpose()?.map(Box::new);
        if let Some(saved) = &saved_plan {
            file = Some(Box::new(saved.to_file(file.as_deref(), &layout)?));
            // The saved specification has the other flags applied.
            layout = LayoutOptions { provider: layout.provider, ..LayoutOptions::default() };
        }

        let contexts = Contexts::load(&session.settings.state_dir)?;
        let aws = SavedAwsClusters(AwsClusterDirs::load(session, &contexts));
        let describes_cluster =
            |file: &&SpecFile| arguments.scope != ProviderScope::AnyOrApi || !file.has_only_tokens();
        let described = file.as_deref().filter(describes_cluster).map(|file| describe(file, arguments.name, &aws));
        let described = described.transpose()?;

        let input = SelectionInput {
            name: arguments.name,
            file: described.as_ref(),
            provider: arguments.layout.provider,
            scope: arguments.scope,
            may_create: arguments.may_create,
            effect,
            ..session.settings.selection_input()
        };
        let selection = select(&input, &contexts, &aws)?;

        let (request, location) = if let Some(provider) = selection.provider {
            let label = selection.label.clone();
            (ClusterRequest { label, ..ClusterRequest::recorded(&selection.cluster) }, Location::Managed(provider))
        } else {
            let (label, context) = session.api_context(&contexts, &selection)?;
            (ClusterRequest::recorded(&label), Location::ApiOnly(Box::new(context)))
        };
        let token_file = file.take_if(|_| described.is_none() || selection.provider.is_none());
        let request = ClusterRequest { file, layout, ..request };
        let has_endpoint_flag = input.has_endpoint_flag;
        Ok((Self { request, source: selection.source, location, has_endpoint_flag, token_file, saved_plan }, selection))
    }

    pub(crate) fn saved_plan(&self) -> Option<&SavedPlan> {
        self.saved_plan.as_deref()
    }

    /// Returns the file that `-f` names.
    pub(crate) fn file(&self) -> Option<&SpecFile> {
        self.request.file.as_deref().or(self.token_file.as_deref())
    }

    /// Returns the cluster's name for messages, or its endpoints if those have selected it.
    pub(crate) fn describe(&self) -> String {
        match &self.location {
            Location::ApiOnly(context) if self.source == TargetSource::Endpoint => context.endpoints.join(","),
            Location::ApiOnly(_) | Location::Managed(_) => self.request.label.clone(),
        }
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
            Location::ApiOnly(_) if self.source == TargetSource::Endpoint => Err(self.endpoint_error()),
            Location::ApiOnly(_) => Err(api_only_error(&self.request.label)),
        }
    }

    /// This machine may well manage the cluster, and the variable may have been exported for an application.
    fn endpoint_error(&self) -> CommandError {
        let (setting, remedy) = if self.has_endpoint_flag {
            ("--endpoint", "leave it out")
        } else {
            ("KVCTL_ENDPOINT", "unset KVCTL_ENDPOINT, or add --context NAME")
        };
        let message = format!(
            "{setting} selects a cluster only by its API, but this command needs its state directory or its hosts"
        );
        CommandError::usage(message)
            .hint(format!("nothing was changed; if this machine has created the cluster, {remedy}"))
            .hint("otherwise, run the command on the machine that did")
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

/// Identifies the cluster in a file. In AWS, `name` decides between clusters that fit the file equally.
fn describe(file: &SpecFile, name: Option<&str>, aws: &SavedAwsClusters) -> Result<DescribedCluster, CommandError> {
    let cluster = described_cluster(&file.specification).to_owned();
    let (provider, label) = match &file.specification {
        Specification::Local(_) => (Provider::Local, cluster.clone()),
        Specification::Hosts(_) => (Provider::Hosts, cluster.clone()),
        Specification::Aws(network) => (Provider::Aws, aws.dirs()?.for_network(network, name)?.label),
    };
    Ok(DescribedCluster { file_name: file.name(), is_empty: file.is_empty(), provider, cluster, label })
}

/// The AWS state directories. A failure to read them affects only the commands that need them.
struct SavedAwsClusters(Result<AwsClusterDirs, CommandError>);

impl SavedAwsClusters {
    fn dirs(&self) -> Result<&AwsClusterDirs, CommandError> {
        self.0.as_ref().map_err(CommandError::clone)
    }
}

impl AwsLabels for SavedAwsClusters {
    fn find_label(&self, name: &str) -> Result<Option<String>, CommandError> {
        Ok(self.dirs()?.find_by_name(name)?.map(|entry| entry.label.clone()))
    }

    fn default_label(&self) -> Result<String, CommandError> {
        let default = Network::parse(NetworkSpec::default()).expect("invariant: the default network can be built");
        Ok(self.dirs()?.for_network(&default, None)?.label)
    }
}
