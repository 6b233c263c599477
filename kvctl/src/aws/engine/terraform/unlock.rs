//! `kvctl terraform unlock`: releases a state lock after the operator confirms that its holder is gone.
//!
//! This is never automatic: kvctl cannot know whether the holder still runs, and two writers corrupt a state.

use super::driver::{NO_RESOURCE_COUNT, StateSource, TerraformDriver, TerraformSetup};
use super::failure;
use crate::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::exit_code::Exit;

/// Shows the lock's holder, prompts, and releases the lock.
pub(crate) async fn run(command: AwsCommand<'_>, setup: TerraformSetup<'_>, id: &str) -> Result<Exit, CommandError> {
    let AwsCommand { session, target, transaction } = command;
    let driver = TerraformDriver::begin(session, target, setup).await?;
    let Some(lock) = driver.state_lock().await? else {
        session.ui.line(format!("The state of cluster {} is not locked; nothing to do.", target.name))?;
        return Ok(Exit::Ok);
    };
    if lock.id != id {
        return Err(CommandError::new(Exit::Refused, format!("the state is locked by {}", lock.holder()))
            .hint(format!("nothing was changed; the current lock has the ID {}", lock.id)));
    }

    session.ui.note(format!("the state of cluster {} is locked by {}", target.name, lock.holder()));
    session.ui.confirm(
        "This releases the lock; a Terraform run that is still active could corrupt the state",
        target.name.as_str(),
    )?;

    transaction.lock().await?;
    // Nothing is destroyed. These variables are used because they need no secrets.
    driver.write_variables_with_placeholders()?;
    driver.init(StateSource::Bucket).await?;
    let unlocked = driver.with_progress("force-unlock", NO_RESOURCE_COUNT, async |control| {
        driver.workspace.force_unlock(id, control).await
    });
    unlocked.await?;

    if let Some(lock) = driver.state_lock().await? {
        return Err(failure::state_locked_error(&lock));
    }
    session.ui.outcome(format!(
        "The state of cluster {} is unlocked; to continue: kvctl cluster up --engine terraform",
        target.name
    ))?;
    Ok(Exit::Ok)
}
