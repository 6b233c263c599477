//! Moves a cluster to Terraform: imports the resources, checks and shows the plan, asks, and applies it.
//!
//! A plan that does more than take over is refused before any change, with all its offending steps. The import blocks
//! are always removed at the end.

use infra::plan::Plan;
use infra::provider::aws::StateBucketStatus;
use infra::terraform::{TERRAFORM, Takeover, certificate, plan_move_to_terraform};

use super::facts::{AdoptionFacts, refusal_error, save_engine};
use super::output::{self, AdoptionCounts};
use crate::aws::account::failure::CommandStage;
use crate::aws::engine::terraform::certificate::warn_of_old_versions;
use crate::aws::engine::terraform::driver::{StateSource, TerraformDriver};
use crate::aws::engine::terraform::failure;
use crate::aws::resources::apply::apply_plan;
use crate::aws::resources::observe;
use crate::aws::state::AwsCommand;
use crate::aws::terraform::{PlanMode, TerraformPlanFile};
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;

const COMMAND: &str = "kvctl cluster adopt --engine terraform";
/// The stage for errors that occur after Terraform has started to apply.
const AFTER_CHANGES: CommandStage = CommandStage::Changed(COMMAND);
/// Maximum number of offending changes listed in an error.
const MAX_LISTED_VIOLATIONS: usize = 20;

/// A plan that is verified to do nothing but take over the resources.
struct CheckedTakeover {
    planned: TerraformPlanFile,
    takeover: Takeover,
}

pub(super) async fn run(
    command: AwsCommand<'_>,
    driver: &TerraformDriver<'_>,
    dry_run: bool,
) -> Result<Exit, CommandError> {
    let result = hand_over(command, driver, dry_run).await;
    // The imports are now either in the state or abandoned. Remove them, so that a manual plan does not see them.
    let cleared = driver.workspace.write_imports(&[]).map_err(|error| failure::from_terraform(&error, "prepare"));
    let exit = result?;
    cleared?;
    Ok(exit)
}

/// Plans the takeover, applies it after a prompt, and records Terraform as the cluster's engine.
async fn hand_over(command: AwsCommand<'_>, driver: &TerraformDriver<'_>, dry_run: bool) -> Result<Exit, CommandError> {
    let facts = AdoptionFacts::gather(driver, CommandStage::Untouched).await?;
    let shown = plan(driver, &facts, StateSource::of(&facts.bucket_status)).await?;
    if dry_run {
        output::show_takeover(driver, &shown.takeover, &facts.bucket_status)?;
        let is_unchanged = shown.takeover.is_empty() && facts.bucket_status == StateBucketStatus::Complete;
        return Ok(if is_unchanged { Exit::Ok } else { Exit::Findings });
    }

    let Takeover { imported, changed, made: created, .. } = shown.takeover.clone();
    let engine = AwsEngine::Terraform;
    let counts = AdoptionCounts { engine, imported, changed: changed.len(), made: created.len(), forgotten: 0 };

    if !shown.takeover.is_empty() {
        driver.session.ui.note(output::takeover_text(driver, &shown.takeover, &facts.bucket_status));
        driver.session.ui.confirm("This makes Terraform the manager of the cluster", driver.target.name.as_str())?;

        command.transaction.checkpoint().await?;
        let to_apply = match facts.bucket_status {
            StateBucketStatus::Complete => shown,
            _ => create_bucket_and_replan(driver, &shown).await?,
        };

        // The certificate stays outside Terraform's state, so kvctl changes its tag.
        let retagging = Plan::between_as(TERRAFORM, &driver.connected.managed_resources(), &facts.observed);
        let retagging = Plan { blockers: Vec::new(), ..retagging.filtered(certificate::is_prepared_by) };
        if !retagging.is_empty() {
            apply_plan(command, &driver.connected, &retagging, driver.time_left(), COMMAND).await?;
        }

        let step_count = changed.len() + created.len();
        // From here on, the first Ctrl-C lets Terraform finish its running operations.
        driver.session.interruption.end_orderly();
        let apply = driver.with_progress("take over", step_count, async |control| {
            driver.workspace.apply(&to_apply.planned.file, control).await
        });
        apply.await?;
        if certificate::is_forgotten_by(&to_apply.planned.changes) {
            warn_of_old_versions(driver.session);
        }
        verify_takeover(command, driver).await?;
    }

    save_engine(command.transaction, driver, AwsEngine::Terraform, AFTER_CHANGES).await?;
    output::print_report(driver, &counts)?;
    Ok(Exit::Ok)
}

/// Plans the import of all existing resources, and fails if the plan does more than take them over.
async fn plan(
    driver: &TerraformDriver<'_>,
    facts: &AdoptionFacts,
    source: StateSource,
) -> Result<CheckedTakeover, CommandError> {
    let unimported = plan_move_to_terraform(&facts.as_input(driver))
        .map_err(|refusal| refusal_error(&refusal, CommandStage::Untouched))?;
    let imports: Vec<(String, String)> = unimported.into_iter().map(|import| (import.address, import.id)).collect();
    let aws_has_secrets = true;
    driver.write_variables(aws_has_secrets)?;
    // `AdoptionFacts::gather` has already run `init`, unless there is no state bucket and the state is empty.
    if source == StateSource::Empty {
        driver.init(source).await?;
    }
    driver.adapt_to_cluster(&facts.observed, &Vec::from_iter(facts.state_addresses.iter().cloned()))?;
    driver.workspace.write_imports(&imports).map_err(|error| failure::from_terraform(&error, "plan"))?;

    let planned = driver.plan(PlanMode::Everything).await?;
    let takeover = Takeover::judge(&planned.json, TERRAFORM).map_err(|error| {
        CommandError::failed(error.to_string()).because_of_source(&error).hint("nothing was changed")
    })?;
    if !takeover.offences.is_empty() {
        return Err(violations_error(&takeover));
    }
    Ok(CheckedTakeover { planned, takeover })
}

/// Creates or secures the state bucket, then plans again. Fails if the plan differs from `shown`.
async fn create_bucket_and_replan(
    driver: &TerraformDriver<'_>,
    shown: &CheckedTakeover,
) -> Result<CheckedTakeover, CommandError> {
    driver.ensure_bucket().await?;
    let facts = AdoptionFacts::gather(driver, CommandStage::Untouched).await?;
    let checked = plan(driver, &facts, StateSource::Bucket).await?;
    if checked.takeover == shown.takeover {
        return Ok(checked);
    }
    Err(CommandError::new(Exit::Refused, "the cluster has changed since the plan was shown")
        .hint(format!("the cluster was not changed; run the command again: {COMMAND}")))
}

fn violations_error(takeover: &Takeover) -> CommandError {
    let mut lines = vec!["cannot switch engines: Terraform's plan would do more than import the resources".to_owned()];
    for offence in takeover.offences.iter().take(MAX_LISTED_VIOLATIONS) {
        lines.push(format!("  {} {}", offence.address, offence.what));
    }
    if takeover.offences.len() > MAX_LISTED_VIOLATIONS {
        lines.push(format!("  and {} more", takeover.offences.len() - MAX_LISTED_VIOLATIONS));
    }
    CommandError::new(Exit::Refused, lines.join("\n")).hint(
        "nothing was changed; bring the cluster up to date first: kvctl cluster up; then check it: kvctl verify \
            all",
    )
}

/// Verifies, with retries, that the cluster matches its specification and that Terraform manages it.
async fn verify_takeover(command: AwsCommand<'_>, driver: &TerraformDriver<'_>) -> Result<(), CommandError> {
    let plan = observe::until_settled(command, &driver.connected, AFTER_CHANGES).await?;
    if plan.is_empty() {
        return Ok(());
    }
    let message = format!("Terraform has applied its plan, and {}", plan.verdict());
    Err(CommandError::new(Exit::Partial, message)
        .hint("check the cluster: kvctl verify all")
        .hint(AFTER_CHANGES.hint()))
}

#[cfg(test)]
mod tests {
    use infra::terraform::TakeoverViolation;

    use super::*;

    #[test]
    fn error_lists_first_violations_and_counts_the_rest() {
        let offence = |at: usize| TakeoverViolation {
            address: format!("aws_vpc.v{at:02}"),
            what: "would be destroyed".to_owned(),
        };
        let takeover = Takeover { offences: (0..22).map(offence).collect(), ..Takeover::default() };
        let error = violations_error(&takeover);
        assert_eq!(error.exit(), Exit::Refused);
        let text = error.render();
        assert!(text.contains("aws_vpc.v19 would be destroyed") && text.contains("and 2 more"), "{text}");
        assert!(!text.contains("aws_vpc.v20") && text.contains("nothing was changed"), "{text}");
    }
}
