//! `kvctl cluster unprotect`: turns deletion protection off in the cluster's record.
//!
//! It changes no resource and needs no secret, so it also works after a first `up` that cannot be finished.

use super::cache;
use super::pull::{SecretUse, resolve_current};
use super::transaction::{AwsCommand, in_transaction};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;

pub(crate) async fn run(session: &Session, request: &ClusterRequest) -> Result<Exit, CommandError> {
    let target = resolve_current(session, request, SecretUse::None).await?;
    let changed = Box::pin(in_transaction(session, &target, SecretUse::None, turn_off)).await?;
    let name = target.name.as_str();
    if session.is_machine_readable() {
        session.ui.json(&serde_json::json!({ "cluster": name, "deletion_protection": false, "changed": changed }))?;
    } else {
        session.ui.outcome(format!(
            "Deletion protection of {name} is off. A file with `deletion_protection: true` turns it on again."
        ))?;
    }
    Ok(Exit::Ok)
}

/// Changes the state directory, which the transaction publishes. Returns whether the protection was on.
async fn turn_off(AwsCommand { session, target, transaction }: AwsCommand<'_>) -> Result<bool, CommandError> {
    let name = target.name.as_str();
    let mut config = cache::read_config(session, target)?.ok_or_else(|| {
        let region = target.network.region();
        CommandError::usage(format!("there is no cluster {name} in {region}"))
            .hint(format!("to see the account's clusters: kvctl cluster list --provider aws --region {region}"))
    })?;

    let mut remote = transaction.remote.lock().await;
    let recorded = remote.record.config.as_ref().and_then(|recorded| recorded.network.deletion_protection);
    let is_protected = recorded == Some(true) || config.network.deletion_protection == Some(true);
    if !is_protected {
        return Ok(false);
    }

    session.ui.confirm(&format!("This allows deleting cluster {name}"), name)?;
    remote.lock().await?;
    config.network.deletion_protection = Some(false);
    cache::write_config(session, target, &remote.connected.caller, &config)?;
    Ok(true)
}
