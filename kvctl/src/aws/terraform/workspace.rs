//! A cluster's Terraform working directory, and the commands that run in it.
//!
//! The directory holds the sources, variables, backend configuration and Terraform's own files; the state is in S3. It
//! can be deleted at any time, because the next command recreates it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use certificates::write_private;
use infra::terraform::{StateBackend, TerraformChanges};
use serde_json::Value;

use super::plugin_cache::PluginCache;
use super::run::{self, RunControl};
use super::{Error, TerraformBinary, init_record, sources};
use crate::state;
use crate::tools::embedded::{remove, write_if_changed};

const VARIABLES: &str = "terraform.tfvars.json";
/// Variables that hold for one stage of a node change.
const STAGE_VARIABLES: &str = "stage.auto.tfvars.json";
/// Variables that depend on what exists in AWS. Release 0.5.0 left its muted alarms in this file.
const OBSERVED_VARIABLES: &str = "alarms.auto.tfvars.json";
const BACKEND: &str = "backend.hcl";
/// Overrides the S3 backend while the bucket does not exist.
const LOCAL_BACKEND: &str = "backend_override.tf";
const LOCAL_BACKEND_TEXT: &str = "terraform {\n  backend \"local\" {}\n}\n";
/// The file that holds the import blocks for the next plan.
const IMPORTS: &str = "imports.tf";
/// The file with the blocks that take resources out of the state in the next plan.
const REMOVALS: &str = "removals.tf";
/// Lets the load balancer start before the instances exist.
const EARLY_BALANCER: &str = "balancer_override.tf";
const EARLY_BALANCER_TEXT: &str = include_str!("../../../../terraform/balancer_override.tf.example");
/// These files apply to a single command, so those of an earlier one must not reach the next plan.
const SINGLE_USE_FILES: [&str; 5] = [LOCAL_BACKEND, IMPORTS, REMOVALS, STAGE_VARIABLES, EARLY_BALANCER];
const PLAN: &str = "cluster.tfplan";
const PLACEHOLDER_FILE: &str = "not-on-this-machine";
const EXIT_SUCCESS: i32 = 0;
/// The exit code of `plan -detailed-exitcode` for a plan with changes.
const EXIT_CHANGES: i32 = 2;
/// Maximum output size, enough for the state of hundreds of nodes.
const MAX_OUTPUT_BYTES: u64 = 256 * 1024 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PlanMode {
    /// Create or update all resources to match the variables.
    Everything,
    /// Destroy all resources in the state.
    Destroy,
}

/// A saved Terraform plan.
#[derive(Debug, Clone)]
pub(crate) struct TerraformPlanFile {
    /// The plan file. It is private, because a plan is as sensitive as the state.
    pub file: PathBuf,
    /// The output of `terraform show -json`.
    pub json: String,
    pub changes: TerraformChanges,
}

impl TerraformPlanFile {
    /// Returns the variables by name, each with its `value`; null for a plan that was not read.
    pub(crate) fn variables(&self) -> Value {
        let mut document: Value = serde_json::from_str(&self.json).unwrap_or_default();
        document.get_mut("variables").map(Value::take).unwrap_or_default()
    }
}

/// A cluster's Terraform working directory.
#[derive(Debug, Clone)]
pub(crate) struct TerraformWorkspace {
    dir: PathBuf,
    binary: TerraformBinary,
}

impl TerraformWorkspace {
    /// Writes the sources and the backend configuration into `dir`. `path_style` selects path-style S3 URLs.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(crate) fn prepare(
        dir: &Path,
        binary: TerraformBinary,
        backend: &StateBackend,
        path_style: bool,
    ) -> Result<Self, Error> {
        sources::write(dir, &binary)?;
        write_if_changed(&dir.join(BACKEND), &backend.text(path_style))?;

        for leftover in SINGLE_USE_FILES {
            remove(&dir.join(leftover))?;
        }

        let workspace = Self { dir: dir.to_owned(), binary };
        // By default, the nodes' IAM role may start instances that AWS has retired. The caller can turn that off.
        workspace.write_observed_variables(&serde_json::json!({ "start_retired": true }))?;
        Ok(workspace)
    }

    #[must_use]
    pub(crate) fn folder(&self) -> &Path {
        &self.dir
    }

    #[must_use]
    pub(crate) const fn program(&self) -> &TerraformBinary {
        &self.binary
    }

    /// Writes the variables.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(crate) fn write_variables(&self, variables: &Value) -> Result<(), Error> {
        Ok(write_if_changed(&self.dir.join(VARIABLES), &format!("{variables:#}\n"))?)
    }

    /// Writes additional variables, which the next [`TerraformWorkspace::prepare`] removes.
    pub(crate) fn write_stage_variables(&self, variables: &Value) -> Result<(), Error> {
        Ok(write_if_changed(&self.dir.join(STAGE_VARIABLES), &format!("{variables:#}\n"))?)
    }

    /// Writes the variables that depend on what exists in AWS, until the next [`TerraformWorkspace::prepare`].
    pub(crate) fn write_observed_variables(&self, variables: &Value) -> Result<(), Error> {
        Ok(write_if_changed(&self.dir.join(OBSERVED_VARIABLES), &variables.to_string())?)
    }

    /// Stops the load balancer from waiting for the instances, until the next [`TerraformWorkspace::prepare`].
    pub(crate) fn start_balancer_early(&self) -> Result<(), Error> {
        Ok(write_if_changed(&self.dir.join(EARLY_BALANCER), EARLY_BALANCER_TEXT)?)
    }

    /// Makes the provider leave the tags with these keys alone, in all later runs.
    pub(crate) fn ignore_tags(&mut self, keys: &BTreeSet<String>) {
        self.binary.ignored_tags = keys.iter().cloned().collect();
    }

    /// Writes `moved` and `removed` blocks, which the next [`TerraformWorkspace::prepare`] removes.
    pub(crate) fn write_removals(&self, blocks: &str) -> Result<(), Error> {
        Ok(write_if_changed(&self.dir.join(REMOVALS), blocks)?)
    }

    /// Keeps a backup bucket that is among the `state`'s addresses, even if backups are now off.
    pub(crate) fn keep_backup_bucket(&self, state: &[String]) -> Result<(), Error> {
        let exists = state.iter().any(|address| address == "module.nodes.aws_s3_bucket.backups[0]");
        Ok(write_if_changed(&self.dir.join("backups.auto.tfvars"), &format!("keep_backup_bucket = {exists}\n"))?)
    }

    /// Creates a placeholder for an input file that is not on this machine, and returns its path.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(crate) fn stand_in(&self) -> Result<PathBuf, Error> {
        let path = self.dir.join(PLACEHOLDER_FILE);
        write_if_changed(&path, "not on this machine\n")?;
        Ok(path)
    }

    /// Writes `(address, id)` import blocks for the next plan. An empty list removes them.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(crate) fn write_imports(&self, imports: &[(String, String)]) -> Result<(), Error> {
        let path = self.dir.join(IMPORTS);
        if imports.is_empty() {
            return Ok(remove(&path)?);
        }
        let block = |(address, id): &(String, String)| {
            let quoted_id = Value::from(id.as_str());
            format!("import {{\n  to = {address}\n  id = {quoted_id}\n}}\n")
        };
        Ok(write_if_changed(&path, &imports.iter().map(block).collect::<Vec<_>>().join("\n"))?)
    }

    /// Runs `terraform init`, unless the last one still holds. Without `remote`, it uses an empty local state, for
    /// planning before the bucket exists.
    ///
    /// # Errors
    /// The provider cannot be installed, or the backend is unreachable.
    pub(crate) async fn init(&self, remote: bool, control: &mut RunControl<'_>) -> Result<(), Error> {
        let local = self.dir.join(LOCAL_BACKEND);
        let mut arguments = vec!["init", "-json", "-input=false", "-reconfigure"];
        if remote {
            remove(&local)?;
            arguments.push("-backend-config=backend.hcl");
        } else {
            write_if_changed(&local, LOCAL_BACKEND_TEXT)?;
        }

        let backend = std::fs::read_to_string(self.dir.join(BACKEND)).unwrap_or_default();
        let settings = format!("{} {arguments:?} {backend}", self.binary.version());
        let inputs = init_record::InitInputs { settings: &settings, ignored_files: &SINGLE_USE_FILES };
        if init_record::is_current(&self.dir, &inputs) {
            return Ok(());
        }

        self.run_init(&arguments, control).await?;
        init_record::save(&self.dir, &inputs)
    }

    async fn run_init(&self, arguments: &[&str], control: &mut RunControl<'_>) -> Result<(), Error> {
        let cache = match &self.binary.shared_state_dir {
            Some(state_dir) => PluginCache::lock(state_dir, &self.binary.provider, control).await?,
            None => None,
        };
        // Another cluster may have filled the cache meanwhile. Without its sum, Terraform would unpack over that copy.
        sources::write(&self.dir, &self.binary)?;

        let mut command = self.binary.command(&self.dir);
        command.args(arguments);
        if let Some(cache) = &cache {
            cache.configure(&mut command);
        }

        run::run_with_events(command, "init", &self.dir.join("init.log"), &[EXIT_SUCCESS], control).await?;
        sources::keep_added_sums(&self.dir, &self.binary)?;
        cache.map_or(Ok(()), PluginCache::keep)
    }

    /// Plans, saves the plan and reads it.
    ///
    /// # Errors
    /// The variables are invalid, the state is locked, or AWS does not respond.
    pub(crate) async fn plan(&self, mode: PlanMode, control: &mut RunControl<'_>) -> Result<TerraformPlanFile, Error> {
        self.plan_replacing(mode, &[], control).await
    }

    /// Like [`TerraformWorkspace::plan`], but forces the replacement of the given addresses.
    ///
    /// # Errors
    /// See [`TerraformWorkspace::plan`].
    pub(crate) async fn plan_replacing(
        &self,
        mode: PlanMode,
        replaced: &[String],
        control: &mut RunControl<'_>,
    ) -> Result<TerraformPlanFile, Error> {
        self.save_plan(mode, replaced, &[], control).await?;
        self.show(&self.dir.join(PLAN)).await
    }

    /// Like [`TerraformWorkspace::plan_replacing`], but a plan without changes is not read, and its `json` is empty.
    /// If there are `targets`, only they and their dependencies are planned.
    pub(crate) async fn plan_changes(
        &self,
        replaced: &[String],
        targets: &[String],
        control: &mut RunControl<'_>,
    ) -> Result<TerraformPlanFile, Error> {
        let file = self.dir.join(PLAN);
        if self.save_plan(PlanMode::Everything, replaced, targets, control).await? == EXIT_CHANGES {
            return self.show(&file).await;
        }
        Ok(TerraformPlanFile { file, json: String::new(), changes: TerraformChanges::default() })
    }

    /// Runs `terraform plan`, and returns its detailed exit code.
    async fn save_plan(
        &self,
        mode: PlanMode,
        replaced: &[String],
        targets: &[String],
        control: &mut RunControl<'_>,
    ) -> Result<i32, Error> {
        // Create the file first, so that it has private permissions.
        write_private(&self.dir.join(PLAN), b"").map_err(state::Error::from)?;

        let out_flag = format!("-out={PLAN}");
        let mut arguments = vec!["plan", "-json", "-input=false", "-detailed-exitcode", out_flag.as_str()];
        if mode == PlanMode::Destroy {
            arguments.push("-destroy");
        }
        let replaced: Vec<String> = replaced.iter().map(|address| format!("-replace={address}")).collect();
        let targets: Vec<String> = targets.iter().map(|address| format!("-target={address}")).collect();
        arguments.extend(replaced.iter().chain(&targets).map(String::as_str));
        self.run_with_events("plan", &arguments, &[EXIT_SUCCESS, EXIT_CHANGES], control).await
    }

    /// Reads a saved plan.
    ///
    /// # Errors
    /// The file is not a plan, or belongs to another configuration.
    pub(crate) async fn show(&self, plan: &Path) -> Result<TerraformPlanFile, Error> {
        let file = plan.to_str().ok_or_else(|| Error::Unreadable {
            command: "show",
            reason: "the plan's path is not valid UTF-8".to_owned(),
        })?;
        let json = self.capture("show", &["show", "-json", "-no-color", file]).await?;
        let changes = TerraformChanges::parse(&json)?;
        Ok(TerraformPlanFile { file: plan.to_owned(), json, changes })
    }

    /// Applies a saved plan.
    ///
    /// # Errors
    /// The plan is stale, the state is locked, a resource failed, or the run was interrupted. Completed changes stay in
    /// the state.
    pub(crate) async fn apply(&self, plan: &Path, control: &mut RunControl<'_>) -> Result<(), Error> {
        let file = plan.to_string_lossy();
        self.run_with_events("apply", &["apply", "-json", "-input=false", &file], &[EXIT_SUCCESS], control)
            .await
            .map(drop)
    }

    /// Removes resources from the state without destroying them.
    ///
    /// # Errors
    /// The state has none of the addresses, or is locked.
    pub(crate) async fn state_rm(&self, addresses: &[String], control: &mut RunControl<'_>) -> Result<(), Error> {
        let mut arguments = vec!["state", "rm"];
        arguments.extend(addresses.iter().map(String::as_str));
        self.run_with_events("state rm", &arguments, &[EXIT_SUCCESS], control).await.map(drop)
    }

    /// Makes the next plan complete a resource instead of replacing it.
    pub(crate) async fn untaint(&self, address: &str, control: &mut RunControl<'_>) -> Result<(), Error> {
        self.run_with_events("untaint", &["untaint", address], &[EXIT_SUCCESS], control).await.map(drop)
    }

    /// Returns the addresses in the state.
    ///
    /// # Errors
    /// The state cannot be read.
    pub(crate) async fn state_list(&self) -> Result<Vec<String>, Error> {
        match self.capture("state list", &["state", "list"]).await {
            Ok(text) => Ok(text.lines().map(str::to_owned).collect()),
            // There is no state before the first apply.
            Err(Error::Failed { words: messages, .. })
                if messages.iter().any(|line| line.contains("No state file was found")) =>
            {
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    /// Releases a state lock that another run holds.
    ///
    /// # Errors
    /// No such lock is held.
    pub(crate) async fn force_unlock(&self, id: &str, control: &mut RunControl<'_>) -> Result<(), Error> {
        self.run_with_events("force-unlock", &["force-unlock", "-force", id], &[EXIT_SUCCESS], control).await.map(drop)
    }

    /// Runs Terraform and returns its exit code, one of `success_codes`. `name` labels its errors and its log file.
    async fn run_with_events(
        &self,
        name: &'static str,
        arguments: &[&str],
        success_codes: &[i32],
        control: &mut RunControl<'_>,
    ) -> Result<i32, Error> {
        let mut command = self.binary.command(&self.dir);
        command.args(arguments);
        let log = self.dir.join(format!("{}.log", name.replace(' ', "-")));
        run::run_with_events(command, name, &log, success_codes, control).await
    }

    async fn capture(&self, name: &'static str, arguments: &[&str]) -> Result<String, Error> {
        let mut command = self.binary.command(&self.dir);
        command.args(arguments);
        run::capture(command, name, MAX_OUTPUT_BYTES).await
    }
}
