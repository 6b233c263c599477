//! Imports and deletes the load balancer's own certificate around Terraform's run.
//!
//! `infra::terraform::certificate` says why Terraform does not, and selects the steps.

use infra::plan::Plan;
use infra::terraform::certificate;

use super::driver::TerraformDriver;
use crate::aws::resources::apply::apply_plan;
use crate::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::session::Session;

/// Takes kvctl's own `steps`, and gives later plans the certificate's ARN, because ACM lists a new one late.
pub(super) async fn apply_steps(
    command: AwsCommand<'_>,
    driver: &TerraformDriver<'_>,
    steps: &Plan,
    resume: &str,
) -> Result<(), CommandError> {
    let ids = apply_plan(command, &driver.connected, steps, driver.time_left(), resume).await?.ids;
    if steps.steps.iter().any(certificate::is_prepared_by) {
        *driver.imported_certificate.lock() = ids.get(&certificate::key()).map(ToOwned::to_owned);
    }
    Ok(())
}

/// Takes the certificate out of a state of release 0.8.0 before a plan with targets, which cannot do that itself.
pub(super) async fn forget(command: AwsCommand<'_>, driver: &TerraformDriver<'_>) -> Result<(), CommandError> {
    let addresses = certificate::addresses_in(&driver.state_list().await?);
    if !addresses.is_empty() {
        driver.state_rm(command.transaction, &addresses).await?;
        warn_of_old_versions(command.session);
    }
    Ok(())
}

pub(super) fn warn_of_old_versions(session: &Session) {
    session.ui.warn(
        "warning: the load balancer's private key has left Terraform's state, but old versions hold it for 90 days\n         \
         only a finished rotation of the CA invalidates it; to begin one: kvctl certs rotate-ca",
    );
}
