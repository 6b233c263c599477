//! Runs a `node` or `ring` command under the cluster's lock.
//!
//! The nodes agree on one ring change at a time. The lock also keeps such a change out of another operator's `up`,
//! `down` or rolling restart, which rely on the ring that they have seen.

use super::SecretUse;
use crate::cluster::aws::account::connection::resolve;
use crate::cluster::aws::state;
use crate::cluster::layout::LayoutOptions;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

pub(crate) async fn with_ring_lock<T>(
    session: &Session,
    cluster: &str,
    change: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    let layout = &LayoutOptions::default();
    // 0.3.0 shared the specification only together with the secrets.
    let is_bundled = state::is_in_parameter_store(&resolve(session, Some(cluster), layout)?.dir);
    let secrets = if is_bundled { SecretUse::Required } else { SecretUse::IfCached };
    let target = Box::pin(state::resolve_current(session, Some(cluster), layout, secrets)).await?;
    let locked = Box::pin(async {
        // Ctrl-C is the usual way to stop waiting for a rebalance, so it must release the lock.
        session.interruption.end_orderly();
        state::lock().await?;
        tokio::select! {
            biased;
            () = session.interruption.wait() => Err(CommandError::new(Exit::Interrupted, "interrupted")
                .hint("the nodes finish a change that has started; to follow it: kvctl ring show")),
            done = change => done,
        }
    });
    match is_bundled {
        true => state::with_sync(session, &target, locked).await,
        false => state::with_lock(session, &target, locked).await,
    }
}
