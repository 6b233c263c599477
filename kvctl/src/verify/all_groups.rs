//! The subject of `verify sg-rules --all-groups`: every security group of an account's region, a plan or a state.
//!
//! It needs no cluster. The checks are in `infra::verify::exposure`.

use std::path::{Path, PathBuf};

use infra::network::{GroupPolicy, NetworkSpec};
use infra::spec;
use infra::verify::check::Topic;
use infra::verify::exposure::{inventory::Inventory, read_described_groups, unseen_group_notes};
use infra::verify::snapshot::{self, SnapshotSource};
use infra::verify::terraform::{AllGroups, SourceFiles, UndecidedBlocks, read_unit};

use super::input::{self, check_source, terraform_read_error};
use super::options::{Input, VerifyOptions};
use super::source_dir::SourceDir;
use super::{recognition, terragrunt};
use crate::advice::quote_path;
use crate::aws;
use crate::context::Contexts;
use crate::error::CommandError;
use crate::lifecycle::spec_file::{is_stdin, read_stdin};
use crate::roll::runner::journal_file::now_rfc3339;
use crate::session::Session;
use crate::ui::pluralize;
use crate::user_file;

/// The region and profile whose security groups are read, and the policy to check them against.
pub(super) struct AllGroupsScope {
    pub(super) policy: GroupPolicy,
    /// Describes the empty values in the policy.
    pub(super) warnings: Vec<String>,
    pub(super) only_changes: bool,
    suggests_clusters: bool,
    source_dir: Option<PathBuf>,
    undecided_blocks: UndecidedBlocks,
    allows_missing_units: bool,
    region: Option<String>,
    profile: Option<String>,
}

/// One observation of all security groups.
pub(super) struct GroupsObservation {
    pub(super) inventory: Inventory,
    /// A description of the checked groups, for the headline.
    pub(super) scope: String,
    pub(super) taken: String,
    pub(super) calls: usize,
    pub(super) notes: Vec<String>,
}

impl AllGroupsScope {
    /// Refuses options that conflict with each other or with the input.
    fn check_options(verify: &VerifyOptions, from: &Input) -> Result<(), CommandError> {
        if verify.topic != Some(Topic::SgRules) {
            return Err(CommandError::usage("--all-groups and --changes check only security groups")
                .hint("run: kvctl verify sg-rules --all-groups"));
        }
        if verify.changes && !matches!(from, Input::TerraformPlan(_)) {
            return Err(CommandError::usage("--changes needs a Terraform plan")
                .hint("run `terraform plan -out tfplan`, and use --from terraform-plan tfplan"));
        }
        if verify.strict && !matches!(from, Input::TerraformPlan(_) | Input::TerraformState(_)) {
            return Err(CommandError::usage("--strict needs a Terraform plan or state").hint("omit --strict"));
        }
        if verify.allow_missing_units && !matches!(from, Input::TerraformPlan(_)) {
            return Err(CommandError::usage("--allow-missing-units needs the plans of Terragrunt")
                .hint("omit --allow-missing-units"));
        }
        if verify.source_dir.is_some() && !matches!(from, Input::TerraformPlan(_) | Input::TerraformState(_)) {
            return Err(CommandError::usage("--source-dir needs a Terraform plan or state").hint("omit --source-dir"));
        }
        if matches!(from, Input::Snapshot(_) | Input::Local) {
            return Err(CommandError::usage("a snapshot or a local cluster does not hold all security groups")
                .hint("use --from live, --from terraform-plan FILE or --from terraform-state FILE"));
        }

        Ok(())
    }

    /// Checks the options and reads the policy.
    pub(super) fn from_options(verify: &VerifyOptions, from: &Input) -> Result<Self, CommandError> {
        Self::check_options(verify, from)?;

        let mut scope = Self {
            policy: GroupPolicy::default(),
            warnings: Vec::new(),
            only_changes: verify.changes,
            suggests_clusters: verify.suggests_clusters && !verify.watch,
            source_dir: verify.source_dir.clone(),
            // Some Terraform blocks have no instances and a `count` that cannot be evaluated. They normally count as
            // turned off, but `--strict` assumes that a targeted plan may have left them out.
            undecided_blocks: if verify.strict { UndecidedBlocks::MaybeLeftOut } else { UndecidedBlocks::TurnedOff },
            allows_missing_units: verify.allow_missing_units,
            region: verify.region.clone(),
            profile: None,
        };

        if let Some(path) = &verify.file {
            scope.load_policy(path)?;
        }

        Ok(scope)
    }

    /// Reads the policy file. If that is a whole cluster.yaml, it also supplies the profile and the default region.
    fn load_policy(&mut self, path: &Path) -> Result<(), CommandError> {
        let text = if is_stdin(path) { read_stdin()? } else { user_file::read(path, spec::MAX_BYTES as u64)? };
        let parsed = spec::parse_policy(&text);
        let (policy, network) =
            parsed.map_err(|error| CommandError::usage(format!("{} has {error}", path.display())))?;
        self.policy = policy;
        for warning in spec::policy_warnings(&text) {
            self.warnings.push(format!("{}: {warning}", input::name(path)));
        }
        if let Some(network) = network {
            self.region.get_or_insert_with(|| network.region().to_owned());
            self.profile.clone_from(&network.draft().profile);
        }
        Ok(())
    }

    /// Reads all security groups once.
    pub(super) async fn observe(&self, session: &Session, from: &Input) -> Result<GroupsObservation, CommandError> {
        let mut observation = match from {
            Input::TerraformPlan(path) => self.read_terraform(session, path, &SnapshotSource::TerraformPlan).await?,
            Input::TerraformState(path) => self.read_terraform(session, path, &SnapshotSource::TerraformState).await?,
            Input::DescribedGroups(path) => self.read_listing(session, path)?,
            // Only `Live` gets here. The other inputs were refused with the options.
            Input::Live | Input::Snapshot(_) | Input::Local | Input::Specification => self.read_live(session).await?,
        };
        observation.notes.extend(unseen_group_notes(&observation.inventory, &self.policy.denied, self.only_changes));

        // The `scope` that was read names at most the account. The headline puts the number of groups before that.
        observation.scope.insert_str(0, &describe_group_count(&observation.inventory));
        Ok(observation)
    }

    /// Reads the security groups from AWS, with a note for each query that was denied.
    async fn read_live(&self, session: &Session) -> Result<GroupsObservation, CommandError> {
        let taken = now_rfc3339();
        let read = aws::all_groups(session, self.region.as_deref(), self.profile.as_deref()).await?;
        let (inventory, denied, scope, calls) = read;
        let note = |query: &snapshot::UnseenQuery| {
            format!("{} was denied, so the results are incomplete: {}", query.action, query.reason)
        };
        Ok(GroupsObservation { inventory, scope, taken, calls, notes: denied.iter().map(note).collect() })
    }

    /// Reads the security groups of the plans or states at `path`, with notes on what could not be resolved.
    async fn read_terraform(
        &self,
        session: &Session,
        path: &Path,
        expected: &SnapshotSource,
    ) -> Result<GroupsObservation, CommandError> {
        let mut notes = Vec::new();
        let units = input::read_units(session, path, self.source_dir.as_deref(), &mut notes).await?;
        if units.len() > 1 || path.is_dir() {
            let noun = if *expected == SnapshotSource::TerraformPlan { "plan" } else { "state" };
            notes.insert(0, format!("read {} from {}", pluralize(units.len(), noun), input::name(path)));
        }

        // The checks of a cluster cannot read a file with several documents.
        let source = if *expected == SnapshotSource::TerraformPlan { "terraform-plan" } else { "terraform-state" };
        for unit in units.iter().filter(|_| units.len() == 1 || path.is_dir()) {
            self.suggest_clusters(session, &unit.text, &format!("{source} {}", quote_path(&unit.path)));
        }

        let is_plan = *expected == SnapshotSource::TerraformPlan;
        let missing_units = if is_plan { self.missing_units(path, &units, &mut notes) } else { Vec::new() };
        let (mut merged, any_unit_has_source) = self.merge_units(units, expected)?;
        merged.inventory.missing_units = missing_units;
        // Terragrunt's generated files are in no repository, so findings point to the file of their unit or stack.
        merged.inventory.locations.values_mut().for_each(terragrunt::leave_generated_files);
        if let Some(dir) = &self.source_dir
            && !any_unit_has_source
        {
            return Err(unusable_source_dir_error(dir, path, &merged.unparsed));
        }

        notes.append(&mut merged.notes);
        notes.extend(Self::incomplete_input_notes(&merged, path));
        Ok(GroupsObservation {
            inventory: merged.inventory,
            scope: String::new(),
            taken: merged.taken,
            calls: 0,
            notes,
        })
    }

    /// Returns the units that left no plan, or lists them in `notes` if that is allowed.
    fn missing_units(&self, path: &Path, units: &[input::UnitInput], notes: &mut Vec<String>) -> Vec<String> {
        let mut missing = input::missing_units(path, self.source_dir.as_deref(), units, notes);
        if self.allows_missing_units && !missing.is_empty() {
            notes.push(format!("units that left no plan are not checked: {}", missing.join(", ")));
            missing.clear();
        }
        missing
    }

    fn read_listing(&self, session: &Session, path: &Path) -> Result<GroupsObservation, CommandError> {
        const HINT: &str = "to create it: aws ec2 describe-security-groups --output json (without --query)";
        let text = input::read_text(path, HINT)?;
        let inventory =
            read_described_groups(&text).map_err(|error| input::unusable(path).because(&error).hint(HINT))?;
        self.suggest_clusters(session, &text, "live");
        Ok(GroupsObservation { inventory, scope: String::new(), taken: String::new(), calls: 0, notes: Vec::new() })
    }

    /// Prints the command that checks each kvstore cluster in `text` against its specification.
    fn suggest_clusters(&self, session: &Session, text: &str, source: &str) {
        if !self.suggests_clusters {
            return;
        }
        let known = Contexts::load(&session.settings.state_dir).unwrap_or_default().contexts;
        let NetworkSpec { project, environment, .. } = NetworkSpec::default();
        for name in recognition::tagged_clusters(text) {
            let has_specification = known.contains_key(&name) || name == format!("{project}-{environment}");
            let cluster = if has_specification { &name } else { "-f cluster.yaml" };
            session.ui.note(format!(
                "found the cluster {name}; to check it against its specification: kvctl verify sg-rules {cluster} --from {source}"
            ));
        }
    }

    /// Notes unparsable source files, missing ones that would resolve more rules, and an input without any groups.
    fn incomplete_input_notes(merged: &AllGroups, path: &Path) -> Vec<String> {
        let AllGroups { inventory, has_source_files: all_units_have_source, unparsed, .. } = merged;
        let mut notes: Vec<String> =
            unparsed.iter().map(|place| format!("{place}: cannot be parsed as HCL, so the file is ignored")).collect();

        let is_source_missing = !all_units_have_source && unparsed.is_empty();
        let has_unresolved_rules =
            inventory.groups.iter().any(|group| group.is_unidentified || !group.possible_rules.is_empty());
        if is_source_missing && has_unresolved_rules {
            notes.push("the .tf files were not found; with --source-dir DIR, more rules can be resolved".to_owned());
        }
        if inventory.groups.is_empty() {
            notes.push(format!("{} has no security groups or rules", input::name(path)));
        }
        notes
    }

    /// Merges the security groups of all units. Also returns whether the `.tf` files of any unit were found.
    fn merge_units(
        &self,
        units: Vec<input::UnitInput>,
        expected: &SnapshotSource,
    ) -> Result<(AllGroups, bool), CommandError> {
        let mut merged: Option<AllGroups> = None;
        let mut any_unit_has_source = false;
        for unit in units {
            let dirs: Vec<SourceDir> = unit.dirs.iter().filter_map(|dir| SourceDir::open(dir)).collect();
            let candidates: Vec<&dyn SourceFiles> = dirs.iter().map(|dir| dir as &dyn SourceFiles).collect();
            let groups = read_unit(&unit.text, &unit.name, &candidates, self.undecided_blocks)
                .map_err(|error| terraform_read_error(&unit.path, &error))?;
            check_source(&unit.path, &groups.source, expected)?;
            any_unit_has_source |= groups.has_source_files;
            merged = Some(match merged {
                Some(all) => all.merge(groups),
                None => groups,
            });
        }
        Ok((merged.expect("invariant: an input has at least one unit"), any_unit_has_source))
    }
}

fn describe_group_count(inventory: &Inventory) -> String {
    let identified = inventory.groups.iter().filter(|group| !group.is_unidentified).count();
    let suffix = if identified < inventory.groups.len() { " and rules of unidentified groups" } else { "" };
    format!("{}{suffix}", pluralize(identified, "security group"))
}

/// Explains why `--source-dir` supplied no source for the plan or state at `path`.
fn unusable_source_dir_error(dir: &Path, path: &Path, unparsed: &[String]) -> CommandError {
    if let Some(place) = unparsed.first() {
        return CommandError::usage(format!("{place}: cannot be parsed as HCL"))
            .hint("check the file with `terraform validate`; omit --source-dir to continue without it");
    }
    CommandError::usage(format!("the .tf files in {} define no resource of {}", dir.display(), input::name(path)))
        .hint("give --source-dir the directory in which Terraform ran")
}
