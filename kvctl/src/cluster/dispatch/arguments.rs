//! The arguments with which a command selects its cluster, as they were typed.
//!
//! Nothing is read here. `target` resolves them.

use std::path::Path;

use infra::verify::check::Topic;

use crate::context::selection::ProviderScope;
use crate::lifecycle::layout::{LayoutOptions, Provider};
use crate::verify::Input;

/// The arguments that select a cluster. By default there are none, and the context decides.
#[derive(Default)]
pub(crate) struct ClusterArguments<'a> {
    pub(super) name: Option<&'a str>,
    pub(super) file: Option<&'a Path>,
    /// The saved plan of `up --plan`, which takes the place of the file.
    pub(super) plan: Option<&'a Path>,
    pub(super) layout: LayoutOptions,
    pub(super) scope: ProviderScope,
    /// Whether the cluster need not exist yet.
    pub(super) may_create: bool,
}

impl<'a> ClusterArguments<'a> {
    pub(crate) fn new(name: Option<&'a str>, file: Option<&'a Path>, provider: Option<Provider>) -> Self {
        Self { name, file, layout: LayoutOptions { provider, ..LayoutOptions::default() }, ..Self::default() }
    }

    pub(crate) fn named(name: Option<&'a str>) -> Self {
        Self { name, ..Self::default() }
    }

    /// The arguments of `plan` and `up`.
    pub(crate) fn with_layout(name: Option<&'a str>, file: Option<&'a Path>, layout: LayoutOptions) -> Self {
        Self { name, file, layout, ..Self::default() }.or_new()
    }

    /// The arguments of a command that only calls the API.
    pub(crate) fn of_context() -> Self {
        Self { scope: ProviderScope::Api, ..Self::default() }
    }

    /// The arguments of `token apply`, whose file may have only tokens, and which needs only the cluster's API.
    pub(crate) fn of_token_file(file: &'a Path) -> Self {
        Self { file: Some(file), scope: ProviderScope::AnyOrApi, ..Self::default() }
    }

    /// The arguments of a command that exists only for AWS.
    pub(crate) fn in_aws(name: Option<&'a str>, file: Option<&'a Path>) -> Self {
        Self { name, file, scope: ProviderScope::Only(Provider::Aws), ..Self::default() }
    }

    pub(crate) fn with_saved_plan(self, plan: Option<&'a Path>) -> Self {
        Self { plan, ..self }
    }

    /// Allows a cluster that does not exist yet.
    pub(crate) fn or_new(self) -> Self {
        Self { may_create: true, ..self }
    }

    /// Adds what the input and the topic of `verify` imply about the provider.
    pub(crate) fn verifying(self, input: Option<&Input>, topic: Option<Topic>) -> Self {
        let is_named = self.name.is_some() || self.file.is_some() || self.layout.provider.is_some();
        let is_aws_topic = topic.is_some_and(|topic| !infra::verify::local::topics().contains(&topic));
        let scope = match input {
            Some(Input::Local) => ProviderScope::Only(Provider::Local),
            Some(_) => ProviderScope::Only(Provider::Aws),
            // A local cluster cannot be checked for this topic, so the default cluster in AWS takes its place.
            None if is_aws_topic && !is_named => ProviderScope::NotLocal,
            None => ProviderScope::Any,
        };
        Self { scope, ..self }
    }
}
