//! Runs a `node` or `ring` command under the cluster's lock.
//!
//! The nodes agree on one ring change at a time. The lock also keeps such a change out of another operator's `up`,
//! `down` or rolling restart, which rely on the ring that they have seen.

use super::cache;
use super::pull::{SecretUse, resolve_current};
use super::transaction::{AwsCommand, in_transaction};
use crate::aws::account::connection::resolve;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;

pub(crate) async fn with_ring_lock<T>(
    session: &Session,
    cluster: &str,
    change: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    let request = &ClusterRequest::recorded(cluster);
    // A ring change needs the current specification. Release 0.3.0 shared that only together with the secrets.
    let is_spec_stored_with_secrets = cache::is_in_parameter_store(&resolve(session, request)?.dir);
    let secrets_to_refresh = if is_spec_stored_with_secrets { SecretUse::Required } else { SecretUse::IfCached };
    let target = Box::pin(resolve_current(session, request, secrets_to_refresh)).await?;

    let locked = async |command: AwsCommand<'_>| {
        // Ctrl-C is the usual way to stop waiting for a rebalance, so it must release the lock.
        session.interruption.end_orderly();
        command.transaction.lock().await?;
        tokio::select! {
            biased;
            () = session.interruption.wait() => Err(CommandError::new(Exit::Interrupted, "interrupted")
                .hint("the nodes finish a change that has started; to follow it: kvctl ring show")),
            done = change => done,
        }
    };

    // The change modifies no secret, so the transaction need not fetch the cached ones again.
    let secrets = if is_spec_stored_with_secrets { SecretUse::Required } else { SecretUse::None };
    Box::pin(in_transaction(session, &target, secrets, locked)).await
}
