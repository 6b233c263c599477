//! The file that `plan --out` writes and `up --plan` reads: the input of `up`, and the changes that were reviewed.
//!
//! It has no steps to execute. `up` plans again from the input, and `review` compares the result. Tokens appear only as
//! their hashes, so the file may be a build artifact.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use certificates::write_private;
use infra::plan::ReplacementRequest;
use infra::spec;
use kvnode_api::tokens::TokenDefinition;
use serde::{Deserialize, Serialize};

use super::change::{Change, Subject};
use super::cluster_plan::{ClusterPlan, Consent};
use super::{revision, specification};
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::layout::LayoutOptions;
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::spec_file::SpecFile;
use crate::nodes::shared_settings::NodeSettings;
use crate::user_file;

/// Format 1 was a list of steps in AWS.
const FORMAT: u32 = 2;
/// Enough for hundreds of nodes.
const MAX_BYTES: u64 = 64 * 1024 * 1024;
pub(super) const PLAN_AGAIN: &str = "nothing was changed; plan again with --out, and review the new plan";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SavedPlan {
    format: u32,
    /// Becomes the cluster's revision while the plan is being applied.
    pub(super) id: String,
    pub(super) cluster: String,
    pub(super) location: Option<String>,
    pub(super) revision: Option<String>,
    /// The resolved specification, as cluster.yaml.
    specification: String,
    /// The file and flags that `plan` was given. If `up` is given some too, they must be the same.
    source: PlanSource,
    pub(crate) engine: Option<AwsEngine>,
    pub(crate) prune_tokens: bool,
    pub(crate) repairs: ReplacementRequest,
    pub(super) binaries: BTreeMap<String, String>,
    pub(crate) needs: BTreeSet<Consent>,
    pub(super) changes: Vec<Change>,
    #[serde(skip)]
    pub(crate) path: PathBuf,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct PlanSource {
    /// The file's specification without its comments, or `None` if the recorded one was planned.
    file: Option<String>,
    layout_flags: Vec<String>,
    node_settings: Option<NodeSettings>,
    tokens: Option<Vec<TokenDefinition>>,
    version: Option<String>,
}

impl PlanSource {
    fn new(file: Option<&SpecFile>, layout: &LayoutOptions) -> Self {
        let no_port_overrides = &[];
        let layout_flags = LayoutOptions { provider: None, ..layout.clone() }.to_args(no_port_overrides);
        let Some(file) = file else { return Self { layout_flags, ..Self::default() } };
        Self {
            file: Some(spec::render(&file.specification)),
            layout_flags,
            node_settings: file.node_settings.clone(),
            tokens: file.tokens.clone(),
            version: file.version.clone(),
        }
    }
}

impl SavedPlan {
    pub(crate) fn new(
        plan: &ClusterPlan,
        request: &ClusterRequest,
        prune_tokens: bool,
        repairs: &ReplacementRequest,
    ) -> Self {
        let basis = plan.basis.clone();
        Self {
            format: FORMAT,
            id: revision::generate(),
            cluster: plan.cluster.clone(),
            location: basis.location,
            revision: basis.revision,
            specification: spec::render(&basis.specification.expect("invariant: a provider's plan has its input")),
            source: PlanSource::new(request.file.as_deref(), &request.layout),
            engine: basis.engine,
            prune_tokens,
            repairs: repairs.clone(),
            binaries: basis.binaries,
            needs: plan.needs.clone(),
            changes: plan.changes.clone(),
            path: PathBuf::new(),
        }
    }

    pub(crate) fn write(&self, path: &Path) -> Result<(), CommandError> {
        let json = serde_json::to_string_pretty(self).expect("invariant: plain structs serialize") + "\n";
        write_private(path, json.as_bytes())
            .map_err(|error| CommandError::failed(format!("cannot write {}", path.display())).because(&error))
    }

    /// # Errors
    /// The file is missing, or is no plan of this format.
    pub(crate) fn read(path: &Path) -> Result<Self, CommandError> {
        let hint = "a plan of release 0.9.0 or of Terraform cannot be used; to save one: kvctl cluster plan --out FILE";
        let not_a_plan = || CommandError::usage(format!("{} is not a saved plan", path.display()));
        let text = user_file::read(path, MAX_BYTES).map_err(|error| CommandError::from(error).hint(hint))?;

        let document: serde_json::Value =
            serde_json::from_str(&text).map_err(|error| not_a_plan().because(&error).hint(hint))?;
        if let Some(format) = document["format"].as_u64().filter(|format| *format != u64::from(FORMAT)) {
            let message = format!("{} has format {format}, but this kvctl reads format {FORMAT}", path.display());
            return Err(CommandError::usage(message).hint(hint));
        }
        let saved: Self = serde_json::from_value(document).map_err(|error| not_a_plan().because(&error).hint(hint))?;
        Ok(Self { path: path.to_owned(), ..saved })
    }

    /// Returns the plan's input as the file of `up`.
    ///
    /// # Errors
    /// The command line has a `file` or `layout` flags that differ from those of the plan (exit 13).
    pub(crate) fn to_file(&self, file: Option<&SpecFile>, layout: &LayoutOptions) -> Result<SpecFile, CommandError> {
        let given = PlanSource::new(file, layout);
        let saved = &self.source;
        if !given.layout_flags.is_empty() && given.layout_flags != saved.layout_flags {
            let message = format!("{} was not planned with {}", self.path.display(), given.layout_flags.join(" "));
            return Err(CommandError::new(Exit::Refused, message).hint("nothing was changed; leave those flags out"));
        }
        if let Some(file) = file {
            self.refuse_changed_file(file, &given)?;
        }

        let mut input = SpecFile::of_saved_plan(&self.path, self.specification.clone())?;
        input.node_settings.clone_from(&saved.node_settings);
        input.tokens.clone_from(&saved.tokens);
        input.version.clone_from(&saved.version);
        Ok(input)
    }

    fn refuse_changed_file(&self, file: &SpecFile, given: &PlanSource) -> Result<(), CommandError> {
        let saved = &self.source;
        let before = saved.file.as_ref().unwrap_or(&self.specification);
        let keys = specification::compare(before, given.file.as_deref().unwrap_or_default()).attributes;
        let other_keys = [
            ("node_settings", given.node_settings != saved.node_settings),
            ("tokens", given.tokens != saved.tokens),
            ("version", given.version != saved.version),
        ];

        let mut lines: Vec<String> = keys.iter().map(ToString::to_string).collect();
        lines.extend(other_keys.iter().filter(|(_, differs)| *differs).map(|(key, _)| format!("{key} has changed")));
        if lines.is_empty() {
            return Ok(());
        }
        let message = format!("{} has changed since the plan was saved:\n{}", file.name(), lines.join("\n"));
        Err(CommandError::new(Exit::Refused, message).hint(PLAN_AGAIN))
    }

    /// Whether a reviewed upgrade installs this binary. Once the nodes run it, it is that of new instances too.
    pub(super) fn upgrades_to(&self, sha256: &str) -> bool {
        let upgrades = self.changes.iter().filter(|change| change.subject == Subject::Release);
        upgrades.flat_map(|change| &change.attributes).any(|value| value.after.as_deref() == Some(sha256))
    }

    /// Whether a reviewed change removes the instance or volume with this id.
    #[cfg(feature = "aws")]
    pub(crate) fn removes(&self, id: &str) -> bool {
        let mut values = self.changes.iter().flat_map(|change| &change.attributes);
        values.any(|value| value.before.as_deref() == Some(id) && value.after.is_none())
    }

    #[cfg(feature = "aws")]
    pub(crate) fn is_being_applied(&self, revision: Option<&str>) -> bool {
        revision == Some(&self.id)
    }
}
