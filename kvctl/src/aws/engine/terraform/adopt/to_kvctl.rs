//! Moves a cluster from Terraform to the SDK engine: changes the tags, then empties Terraform's state.
//!
//! The network's tag changes last. The state is emptied so that it cannot be used to destroy the cluster; its old
//! versions stay in the bucket.

use std::time::Duration;

use infra::terraform::{AdoptionStep, plan_move_to_kvctl};
use kvnode_runtime::clock;

use super::facts::{AdoptionFacts, refusal_error, save_engine};
use super::output::{self, AdoptionCounts};
use crate::aws::account::failure::CommandStage;
use crate::aws::engine::terraform::driver::{NO_RESOURCE_COUNT, TerraformDriver};
use crate::aws::resources::apply::apply_plan;
use crate::aws::state::AwsCommand;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::ui::pluralize;

const COMMAND: &str = "kvctl cluster adopt --engine sdk";
/// The stage for errors that occur after the first change.
const AFTER_CHANGES: CommandStage = CommandStage::Changed(COMMAND);
/// Maximum number of tagging rounds per run. Later rounds tag resources that became visible in the meantime.
const MAX_ROUNDS: u32 = 3;
/// How much longer each further round waits for its tags to become visible.
const ROUND_DELAY: Duration = Duration::from_secs(2);

pub(super) async fn run(
    command: AwsCommand<'_>,
    driver: &TerraformDriver<'_>,
    dry_run: bool,
) -> Result<Exit, CommandError> {
    let mut steps = remaining_steps(driver, CommandStage::Untouched).await?;
    if dry_run {
        output::show_steps(driver, &steps)?;
        return Ok(if steps.is_empty() { Exit::Ok } else { Exit::Findings });
    }
    let mut counts = AdoptionCounts::new(AwsEngine::Sdk);
    if !steps.is_empty() {
        driver.session.ui.note(output::steps_text(driver, &steps));
        driver.session.ui.confirm("This makes kvctl the manager of the cluster", driver.target.name.as_str())?;
        command.transaction.checkpoint().await?;
    }

    // Tagging stays the first step until every resource shows the new tag. Only then is Terraform's state emptied.
    let mut rounds = 0;
    while let Some(AdoptionStep::Tag { plan }) = steps.first() {
        rounds += 1;
        if rounds > MAX_ROUNDS {
            let message =
                format!("the new ManagedBy tag is still missing on {}", pluralize(plan.steps.len(), "resource"));
            return Err(CommandError::new(Exit::Partial, message).hint(AFTER_CHANGES.hint()));
        }
        counts.changed += apply_plan(command, &driver.connected, plan, driver.time_left(), COMMAND).await?.done.len();
        // AWS may show new tags late, so each retry waits longer before it reads them back.
        let retries = rounds - 1;
        clock::sleep((ROUND_DELAY * retries).div_f64(driver.session.settings.aws.haste)).await;
        steps = remaining_steps(driver, AFTER_CHANGES).await?;
    }

    if let Some(AdoptionStep::Forget { addresses }) = steps.first() {
        let empty_state = driver.with_progress("forget", NO_RESOURCE_COUNT, async |control| {
            driver.workspace.state_rm(addresses, control).await
        });
        empty_state.await?;
        counts.forgotten = addresses.len();
    }
    save_engine(command.transaction, driver, AwsEngine::Sdk, AFTER_CHANGES).await?;
    output::print_report(driver, &counts)?;
    Ok(Exit::Ok)
}

async fn remaining_steps(driver: &TerraformDriver<'_>, stage: CommandStage) -> Result<Vec<AdoptionStep>, CommandError> {
    let facts = AdoptionFacts::gather(driver, stage).await?;
    plan_move_to_kvctl(&facts.as_input(driver)).map_err(|refusal| refusal_error(&refusal, stage))
}
