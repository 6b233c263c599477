//! Acquires the lock of `kvctl lock`, shows its holder, and explains a failed renewal.
//!
//! Waiters share one queue with both client libraries. `--wait 0s` does not join it.

use std::time::Duration;

use kvclient::{Client, Lock, Options};
use kvnode_api::key_text;
use kvnode_runtime::clock;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::platform;
use crate::session::Session;

/// How long the first attempt and the release may take.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that an attempt or a cleanup gets even if `--wait` is over.
const MIN_ATTEMPT_TIME: Duration = Duration::from_secs(1);

/// Acquires the lock, waiting for at most `wait`, or without a limit if that is `None`.
pub(super) async fn acquire(
    session: &Session,
    client: &Client,
    key: &[u8],
    ttl: Duration,
    wait: Option<Duration>,
) -> Result<Lock, CommandError> {
    let holder = format!("{}:{}", platform::hostname(), std::process::id());
    let holder = holder.as_bytes();
    let started = clock::monotonic_now();
    let name = key_text::encode(key);

    if wait == Some(Duration::ZERO) {
        return client
            .try_lock(key, holder, ttl)
            .await?
            .ok_or_else(|| not_acquired_error(Exit::Refused, &name, "is held"));
    }

    // kvctl makes one attempt before it joins the queue, so that an unreachable cluster is an error and not a wait.
    let first_attempt_timeout = wait.map_or(REQUEST_TIMEOUT, |wait| wait.clamp(MIN_ATTEMPT_TIME, REQUEST_TIMEOUT));
    if let Some(lock) = client.try_lock_in_turn(key, holder, ttl, first_attempt_timeout).await? {
        return Ok(lock);
    }

    session.ui.note(format!("waiting for the lock {name}"));
    let waiting = Box::pin(client.queue_for_lock(key, holder, ttl));
    let deadline = wait.and_then(|wait| started.checked_add(wait));
    let Some(deadline) = deadline else { return Ok(waiting.await?) };
    if let Some(lock) = clock::until(deadline, waiting).await {
        return Ok(lock?);
    }

    try_after_timeout(client, key, holder, ttl).await
}

/// Makes a last attempt that skips the queue, because the lock may be free if a waiter ahead in the queue has died.
async fn try_after_timeout(client: &Client, key: &[u8], holder: &[u8], ttl: Duration) -> Result<Lock, CommandError> {
    let name = key_text::encode(key);
    match clock::until(clock::monotonic_now() + MIN_ATTEMPT_TIME, client.try_lock(key, holder, ttl)).await {
        Some(Ok(Some(lock))) => Ok(lock),
        Some(Ok(None)) => Err(not_acquired_error(Exit::TimedOut, &name, "is held")),
        _ => Err(not_acquired_error(Exit::TimedOut, &name, "was not acquired in time, and the last attempt failed")),
    }
}

fn not_acquired_error(exit: Exit, name: &str, state: &str) -> CommandError {
    CommandError::new(exit, format!("the lock {name} {state}")).hint("the command was not run")
}

/// Leaves the queue, and frees a lock that an interrupted attempt may have taken.
pub(super) async fn finish_cleanups(client: &Client) {
    clock::until(clock::monotonic_now() + MIN_ATTEMPT_TIME, client.finish_cleanups()).await;
}

/// Returns the hint for a job that was stopped because its lock was lost.
pub(super) fn advice_after_loss(session: &Session, lock: &Lock) -> String {
    const DEFAULT: &str = "check the cluster, or use a longer --ttl";
    let Some(error) = lock.renewal_error() else { return format!("its work may be incomplete; {DEFAULT}") };
    let is_token_rejected = error.problem().is_some_and(|problem| matches!(problem.status, 401 | 403));
    let advice = match session.context() {
        Ok((_, context)) if is_token_rejected => {
            format!("put a valid token into {}, which kvctl reads again while it runs", context.token_file.display())
        }
        Ok((_, context)) if error.is_untrusted() => {
            format!("check the cluster's certificates and the CA {}", context.ca_file.display())
        }
        _ => DEFAULT.to_owned(),
    };
    format!("the renewal failed: {error}\nthe command's work may be incomplete; {advice}")
}

/// Prints the holder of a lock and the end of its lease.
pub(crate) async fn show(session: &Session, key: &[u8]) -> Result<(), CommandError> {
    let name = key_text::encode(key);
    let found = session.client(REQUEST_TIMEOUT)?.get(key, Options::default()).await?;
    let holder = found.as_ref().map(|found| String::from_utf8_lossy(&found.value));
    let expires_at = found.as_ref().and_then(|found| found.expires_at.as_deref());
    if session.is_machine_readable() {
        let held = found.is_some();
        return session
            .ui
            .json(&serde_json::json!({"name": name, "held": held, "holder": holder, "expires_at": expires_at}));
    }
    session.ui.line(match holder {
        Some(holder) => {
            format!("{name} is held by {} until {}", holder.escape_debug(), expires_at.unwrap_or("it is deleted"))
        }
        None => format!("{name} is free"),
    })
}
