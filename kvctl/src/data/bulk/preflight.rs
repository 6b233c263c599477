//! Finds what a cluster would refuse, without changing anything. Dry runs and real runs share these checks.
//!
//! Entries are validated by the node's own code. No route that a load balancer forwards reports a token's role or
//! `--max-value-size`, so both are learned from the error for a put that can never be applied.

use kvclient::Client;
use kvnode_api::put;
use kvnode_runtime::clock;

use super::coverage::{self, KeyAccess};
use super::load::{EntrySource, YIELD_EVERY};
use super::planner::has_expired;
use super::trial_puts;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Maximum number of refused entries listed by key. The others are only counted.
const MAX_LISTED_KEYS: usize = 20;

/// The kind of run that is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PreflightMode {
    DryRun,
    RealRun,
}

/// Returns whether the token may write. If not, a real run fails. A dry run only warns, because backups and files
/// are often verified with a read token.
pub(crate) async fn check_role(session: &Session, client: &Client, mode: PreflightMode) -> Result<bool, CommandError> {
    // `accepts_size` sends a put that is never applied, and fails if the token may not write. The key is empty because
    // a node does not check an invalid key against the token's prefix, so only the role is tested.
    match accepts_size(client, "", 0).await {
        Err(error) if mode == PreflightMode::DryRun && error.exit() == Exit::Credentials => {
            session.ui.warn(format!("warning: the real run needs a write token: {}", error.message()));
            Ok(false)
        }
        Err(error) => Err(error),
        Ok(_) => Ok(true),
    }
}

/// The client of a dry run whose keys have this prefix; none if there is no cluster to check against.
pub(crate) async fn dry_run_client(
    session: &Session,
    prefix: Option<&[u8]>,
    entries: &mut dyn EntrySource,
) -> Result<Option<Client>, CommandError> {
    // A dry run can check the file without a cluster, so only refused credentials are an error.
    let client = match super::client(session) {
        Ok(client) => client,
        Err(error) => {
            session.ui.warn(format!("note: the file was not compared with a cluster: {}", error.message()));
            return Ok(None);
        }
    };
    // A file without keys has no prefix to check against the token's scope.
    let Some(prefix) = prefix else { return Ok(Some(client)) };

    match coverage::check(&client, prefix, entries, KeyAccess::Read).await {
        Ok(()) => Ok(Some(client)),
        Err(error) if error.exit() == Exit::Credentials => Err(error),
        Err(error) => {
            session.ui.warn(format!("warning: the file was not compared with a cluster: {}", error.message()));
            Ok(None)
        }
    }
}

/// The entries that a cluster would refuse.
#[derive(Default)]
pub(crate) struct RefusedEntries {
    pub(crate) count: u64,
    /// The key and reason of the first [`MAX_LISTED_KEYS`] refusals.
    pub(crate) examples: Vec<String>,
    /// The key and size of the largest value that is not refused.
    largest_valid: Option<(String, usize)>,
}

/// Checks the token's role and all entries, which share `prefix`. Without a client that may write, the highest size
/// limit is assumed.
pub(crate) async fn check_entries(
    session: &Session,
    client: Option<&Client>,
    prefix: &[u8],
    entries: &mut dyn EntrySource,
    mode: PreflightMode,
) -> Result<RefusedEntries, CommandError> {
    let refusals = validate(entries, put::MAX_VALUE_BYTES).await?;

    // The cluster may have a lower size limit. That matters only if it refuses the largest value that has passed.
    let (Some(client), Some((key, size))) = (client, &refusals.largest_valid) else { return Ok(refusals) };
    let may_write = check_role(session, client, mode).await?;
    // So far, a dry run has checked only that the token may read the keys.
    if may_write && mode == PreflightMode::DryRun {
        coverage::check(client, prefix, entries, KeyAccess::Write).await?;
    }
    if !may_write || accepts_size(client, key, *size).await? {
        return Ok(refusals);
    }

    let limit = find_size_limit(client, key, *size).await?;
    validate(entries, limit).await
}

/// Finds the largest value size that the cluster accepts, by binary search below a size that it has refused.
async fn find_size_limit(client: &Client, key: &str, mut refused: usize) -> Result<usize, CommandError> {
    let mut accepted = 0;
    while refused - accepted > 1 {
        let middle = usize::midpoint(accepted, refused);
        if accepts_size(client, key, middle).await? {
            accepted = middle;
        } else {
            refused = middle;
        }
    }
    Ok(accepted)
}

/// Finds the entries that a node with this size limit would refuse, and the largest one that it would accept.
async fn validate(entries: &mut dyn EntrySource, max_value_bytes: usize) -> Result<RefusedEntries, CommandError> {
    let mut refusals = RefusedEntries::default();
    let mut keys_read = 0;
    let now = clock::wall_micros();
    entries.restart()?;
    while let Some(line) = entries.next_entry()? {
        let content_headers = (line.content_type.as_deref(), line.content_encoding.as_deref());
        let validated_size =
            put::parse(&line.value, content_headers, line.expires_at.as_deref(), max_value_bytes, || now)
                .map(|put| put.bytes.len());
        match validated_size {
            // An expired entry is never sent, so it cannot be refused.
            _ if has_expired(&line) => {}
            Ok(size) => {
                let is_largest = refusals.largest_valid.as_ref().is_none_or(|(_, largest)| size > *largest);
                if is_largest {
                    refusals.largest_valid = Some((line.key, size));
                }
            }
            Err(reason) => {
                refusals.count += 1;
                if refusals.examples.len() < MAX_LISTED_KEYS {
                    refusals.examples.push(describe_refusal(&line.key, &reason));
                }
            }
        }

        keys_read += 1;
        if keys_read % YIELD_EVERY == 0 {
            tokio::task::yield_now().await;
        }
    }
    Ok(refusals)
}

fn describe_refusal(key: &str, reason: &put::InvalidPut) -> String {
    // The node's message speaks of `ttl`, but in the user's file that field is `expires_at`.
    let is_expiry = matches!(reason, put::InvalidPut::Expired | put::InvalidPut::Ttl(_));
    let field = if is_expiry { "expires_at is too far in the future: " } else { "" };
    format!("{}: {field}{reason}", key.escape_debug())
}

/// Whether a node accepts values of this size.
async fn accepts_size(client: &Client, key: &str, size: usize) -> Result<bool, CommandError> {
    let response = trial_puts::send(client, [key.to_owned()], size).await?;
    Ok(response.results.iter().all(|result| result.status != 413))
}
