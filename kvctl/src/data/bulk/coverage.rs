//! Finds the prefixes that the token's grants cover.
//!
//! No route reports a token's grants to its holder, so they are learned from the requests that a node refuses.

use formats::backup::decode_key;
use kvclient::{Client, ListQuery};
use kvnode_api::key_text;
use kvnode_api::tokens::MAX_GRANTS;

use super::load::EntrySource;
use super::trial_puts;
use crate::error::CommandError;
use crate::exit_code::Exit;

/// The access to a key that the token needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyAccess {
    Read,
    Write,
}

/// Checks that the cluster responds, and that the token's grants together cover the entries, which share `prefix`.
pub(crate) async fn check(
    client: &Client,
    prefix: &[u8],
    entries: &mut dyn EntrySource,
    access: KeyAccess,
) -> Result<(), CommandError> {
    // The listing comes first because it is not retried, so that an unreachable cluster is reported at once.
    let may_list = find_refusal(client, prefix, KeyAccess::Read).await?.is_none();
    if may_list && (access == KeyAccess::Read || find_refusal(client, prefix, access).await?.is_none()) {
        return Ok(());
    }

    let mut covered: Vec<Vec<u8>> = Vec::new();
    entries.restart()?;
    while let Some(line) = entries.next_entry()? {
        let key = decode_key(&line.key);
        if !covered.iter().any(|prefix| key.starts_with(prefix)) {
            let found = find_prefix(client, &key, access).await;
            covered.push(found.map_err(|error| error.hint("nothing was changed"))?.to_vec());
        }
    }
    Ok(())
}

/// Returns the shortest start of `key` that one grant covers.
///
/// # Errors
/// No grant covers the key (exit 15).
pub(super) async fn find_prefix<'k>(
    client: &Client,
    key: &'k [u8],
    access: KeyAccess,
) -> Result<&'k [u8], CommandError> {
    if let Some(refusal) = find_refusal(client, key, access).await? {
        let message = format!("the token does not cover the key {}: {refusal}", key_text::encode(key));
        return Err(CommandError::new(Exit::Credentials, message));
    }

    let (mut shortest_possible, mut covered) = (0, key.len());
    while shortest_possible < covered {
        let middle = usize::midpoint(shortest_possible, covered);
        if find_refusal(client, &key[..middle], access).await?.is_none() {
            covered = middle;
        } else {
            shortest_possible = middle + 1;
        }
    }
    Ok(&key[..covered])
}

/// Returns the node's error unless one grant covers all keys with this prefix.
async fn find_refusal(
    client: &Client,
    prefix: &[u8],
    access: KeyAccess,
) -> Result<Option<kvclient::Error>, CommandError> {
    let result = match access {
        KeyAccess::Read => {
            client.list(&ListQuery { prefix: prefix.to_vec(), limit: Some(1), ..ListQuery::default() }).await.map(drop)
        }
        // No key is empty. But only a grant on all keys covers more different first bytes than a token has grants.
        KeyAccess::Write if prefix.is_empty() => {
            let keys = ('a'..='z').take(MAX_GRANTS + 1).map(String::from);
            trial_puts::send(client, keys, 0).await.map(drop)
        }
        KeyAccess::Write => trial_puts::send(client, [key_text::encode(prefix)], 0).await.map(drop),
    };
    match result {
        Ok(()) => Ok(None),
        Err(error) if error.problem().is_some_and(|problem| problem.status == 403) => Ok(Some(error)),
        Err(error) => Err(error.into()),
    }
}
