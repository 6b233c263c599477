//! The cluster that a provider is asked to work on, with the settings that the command line wants for it.
//!
//! `dispatch` has chosen it already. A provider adds its recorded state, and never looks at the selected context.

use infra::spec::Specification;
use infra::topology::ClusterName;

use super::layout::LayoutOptions;
use super::spec_file::SpecFile;
use crate::error::CommandError;
use crate::nodes::shared_settings::NodeSettings;

/// One cluster, which need not exist yet.
#[derive(Debug, Clone)]
pub(crate) struct ClusterRequest {
    /// The name of its context. In AWS that also names its directory, and may include the region.
    pub(crate) label: String,
    /// The cluster's own name, which has not been validated.
    pub(crate) cluster: String,
    /// Replaces the recorded specification. It describes this cluster, and is for its provider.
    pub(crate) file: Option<Box<SpecFile>>,
    /// Overrides the file and the recorded specification.
    pub(crate) layout: LayoutOptions,
}

impl ClusterRequest {
    /// Requests a cluster as this machine has recorded it.
    pub(crate) fn recorded(name: &str) -> Self {
        Self { label: name.to_owned(), cluster: name.to_owned(), file: None, layout: LayoutOptions::default() }
    }

    /// Requests the same cluster without the file and the layout options.
    pub(crate) fn without_changes(&self) -> Self {
        Self { label: self.label.clone(), ..Self::recorded(&self.cluster) }
    }

    /// Returns the specification in the file.
    pub(crate) fn specification(&self) -> Option<&Specification> {
        self.file.as_ref().map(|file| &file.specification)
    }

    /// Returns the `node_settings` in the file.
    pub(crate) fn node_settings(&self) -> Option<&NodeSettings> {
        self.file.as_ref()?.node_settings.as_ref()
    }

    /// Validates the cluster's name.
    pub(crate) fn cluster_name(&self) -> Result<ClusterName, CommandError> {
        let name = &self.cluster;
        name.parse()
            .map_err(|error| CommandError::usage(format!("{name:?} is not a valid cluster name")).because(&error))
    }

    /// Renders the layout options and the file as arguments. `ports` overrides port options by name.
    pub(crate) fn to_args(&self, ports: &[(&'static str, u16)]) -> Vec<String> {
        let mut args = self.layout.to_args(ports);
        args.extend(self.file.as_ref().map(|file| format!("--file {}", file.argument())));
        args
    }
}
