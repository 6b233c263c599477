//! Replaces kvctl's own token. It does so through the token file, so that it also works if the token is lost.
//!
//! The old token stays valid as `kvctl.previous` until it is revoked. kvctl switches only when every running node knows
//! the new one. A second call resumes an interrupted rotation.

use std::time::Duration;

use futures_util::future::join_all;
use infra::topology::Topology;
use kvclient::Client;
use kvnode_api::tokens::{Entry, KVCTL_TOKEN, MAX_TOKENS, Role, Token, TokenHash, TokenRefusal, Tokens};
use kvnode_runtime::clock;

use super::token_file::deliver_revocation;
use super::token_store::refusal_error;
use super::tokens::describe_reload;
use crate::cluster::dispatch::{ClusterHandle, CredentialChange, SyncedCluster, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::AffectedCredentials;
use crate::nodes::clients::NodeClients;
use crate::nodes::clients::read_credentials;
use crate::session::Session;
use crate::state::{ClusterDir, secrets};

const PREVIOUS_NAME: &str = "kvctl.previous";
/// Timeout for running nodes to load a new token. They only read a small file.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn run(
    session: &Session,
    target: &Target,
    revoke_old: bool,
    dry_run: bool,
) -> Result<(), CommandError> {
    let cluster = ClusterHandle::find(session, target)?;
    cluster.with_sync(session, async |cluster| rotate(session, cluster, revoke_old, dry_run).await).await
}

async fn rotate(
    session: &Session,
    cluster: &SyncedCluster<'_>,
    revoke_old: bool,
    dry_run: bool,
) -> Result<(), CommandError> {
    let dir = cluster.dir();
    let _lock = dir.lock()?;
    let token = secrets::new_token(Role::Admin)?;
    let in_use = secrets::admin_token(dir)?.map(|token| TokenHash::of(token.as_bytes()));
    let rotated = || replace_token(&secrets::read_token_file(dir)?, token.hash(), in_use).map_err(refusal_error);
    rotated()?;
    if dry_run {
        return session.ui.line(format!("would create a new token with role admin for {KVCTL_TOKEN}"));
    }

    // The file is read again, because preparing the change may update it.
    let change = cluster.begin_change(session, &AffectedCredentials::Tokens).await?;
    let file = rotated()?;
    secrets::write_token_file(dir, &file)?;
    switch_admin_token(session, cluster, &change, &token).await?;
    if !revoke_old {
        session.ui.note(format!("the old token works until you revoke it: kvctl token revoke {PREVIOUS_NAME}"));
        return Ok(());
    }

    let change = cluster.begin_change(session, &AffectedCredentials::Tokens).await?;
    let mut registry = file.registry().clone();
    file.entries().iter().filter(|entry| entry.owner() == PREVIOUS_NAME).for_each(|old| registry.revoke(old.hash));
    secrets::write_token_file(dir, &Tokens::new(file.entries().to_vec(), registry))?;
    deliver_revocation(session, cluster, &change).await?;
    session.ui.note("the old token is revoked");
    Ok(())
}

/// Has the nodes reload the token list, and then makes `token` the one that kvctl uses.
async fn switch_admin_token(
    session: &Session,
    cluster: &SyncedCluster<'_>,
    change: &CredentialChange<'_>,
    token: &Token,
) -> Result<(), CommandError> {
    let reload_note = describe_reload(&change.reload_nodes(session).await?, "tokens");
    // kvctl switches only once the nodes accept the new token, or it would lock itself out.
    await_token_loaded(cluster, token, "kvctl token rotate").await?;
    secrets::write_admin_token(cluster.dir(), token)?;
    session
        .ui
        .note(format!("{reload_note}; kvctl now uses the new token; copy its file to any other machine that needs it"));
    Ok(())
}

/// Returns the file with a `new` token for kvctl, and the old one as `kvctl.previous`. `in_use` is the one that kvctl has.
fn replace_token(file: &Tokens, new: TokenHash, in_use: Option<TokenHash>) -> Result<Tokens, TokenRefusal> {
    let find = |name: &str| file.entries().iter().find(|entry| entry.owner() == name).map(|entry| entry.hash);
    let admin = |name: &str, hash| Entry { role: Role::Admin, name: name.to_owned(), hash };
    let mut registry = file.registry().clone();
    let mut entries = file.entries().to_vec();
    entries.retain(|entry| entry.owner() != KVCTL_TOKEN);

    match (find(KVCTL_TOKEN), find(PREVIOUS_NAME)) {
        // kvctl has lost its token, or a rotation was interrupted. The current one is then of no use to it.
        (Some(current), Some(previous)) if in_use.is_none_or(|hash| hash == previous) => registry.revoke(current),
        (Some(_), Some(_)) => return Err(TokenRefusal::PreviousIsValid(KVCTL_TOKEN.to_owned())),
        (Some(_), None) if file.entries().len() >= MAX_TOKENS => return Err(TokenRefusal::TooMany),
        (Some(current), None) => entries.push(admin(PREVIOUS_NAME, current)),
        (None, _) => {}
    }
    entries.insert(0, admin(KVCTL_TOKEN, new));
    Ok(Tokens::new(entries, registry))
}

/// Waits until every responding node accepts the token. A stopped node loads it when it starts.
async fn await_token_loaded(cluster: &ClusterHandle, token: &Token, next_command: &str) -> Result<(), CommandError> {
    // If the nodes are not directly reachable, the delivery has already confirmed the reload or failed.
    let Some(topology) = cluster.reachable_topology() else { return Ok(()) };
    let clients = clients_with_token(cluster.dir(), topology, token)?;

    let deadline = clock::monotonic_now() + RELOAD_TIMEOUT;
    loop {
        let results =
            join_all(clients.iter().map(|(name, client)| async move { (name, accepts_token(client).await) })).await;
        let rejecting: Vec<&str> =
            results.iter().filter(|(_, accepts)| !accepts).map(|(name, _)| name.as_str()).collect();
        if rejecting.is_empty() {
            return Ok(());
        }

        if clock::monotonic_now() >= deadline {
            let message = format!("{} did not load the new token", rejecting.join(", "));
            return Err(CommandError::new(Exit::TimedOut, message)
                .hint("the old token still works; to find the cause: kvctl logs")
                .hint(format!("then continue: {next_command}")));
        }
        clock::sleep(POLL_INTERVAL).await;
    }
}

/// Returns a client that presents `token` for each endpoint, with the name of its node.
fn clients_with_token(
    dir: &ClusterDir,
    topology: &Topology,
    token: &Token,
) -> Result<Vec<(String, Client)>, CommandError> {
    let (ca_pem, _) = read_credentials(dir)?;

    let client_with_new_token = |endpoint: &String| {
        let mut config =
            kvclient::Config::new(vec![endpoint.clone()], ca_pem.clone(), Some(token.secret_text().to_owned()));
        config.timeout = REQUEST_TIMEOUT;
        Client::new(&config).map_err(|error| CommandError::unusable(&secrets::ca_file(dir), &error))
    };
    let mut clients = Vec::new();
    for (name, client) in NodeClients::new(dir, topology)?.all() {
        for endpoint in client.endpoints() {
            clients.push((name.to_string(), client_with_new_token(endpoint)?));
        }
    }
    Ok(clients)
}

/// Whether a node accepts the client's token. A node that is down counts, because it loads the token at startup.
async fn accepts_token(client: &Client) -> bool {
    let refused = |error: kvclient::Error| {
        error.problem().is_some_and(|problem| problem.status == 401 || problem.kind.ends_with(":tokens-incomplete"))
    };
    !client.nodes().await.is_err_and(refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(text: &str) -> TokenHash {
        TokenHash::of(text.as_bytes())
    }

    fn file(lines: &[(&str, &str)]) -> Tokens {
        let entry = |(name, secret): &(&str, &str)| Entry::limited(Role::Admin, name, b"", hash(secret));
        Tokens::new(lines.iter().map(entry).collect(), Default::default())
    }

    #[test]
    fn both_tokens_are_accepted_until_the_old_one_is_revoked() {
        let rotate = |lines: &[_], in_use: Option<&str>| replace_token(&file(lines), hash("new"), in_use.map(hash));
        let rotated = rotate(&[("kvctl", "one"), ("bob", "two")], Some("one"));
        assert_eq!(rotated, Ok(file(&[("kvctl", "new"), ("bob", "two"), ("kvctl.previous", "one")])));

        // Interrupted before kvctl saved the new token, so that one is lost and the old one is still in use.
        let interrupted = [("kvctl.previous", "one"), ("kvctl", "lost")];
        for in_use in [Some("one"), None] {
            let resumed = rotate(&interrupted, in_use).expect("it resumes");
            assert_eq!(resumed.entries(), file(&[("kvctl", "new"), ("kvctl.previous", "one")]).entries());
            assert!(resumed.registry().is_revoked(hash("lost")));
        }
        assert_eq!(rotate(&interrupted, Some("lost")), Err(TokenRefusal::PreviousIsValid("kvctl".to_owned())));
    }
}
