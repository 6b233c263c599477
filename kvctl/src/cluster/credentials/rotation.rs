//! Replaces a token without refusing any client that has the old or the new one.
//!
//! The old token stays valid as `NAME.previous` until it is revoked. kvctl switches its own token only when every
//! running node knows the new one. A second call resumes an interrupted rotation.

use std::num::NonZeroU32;
use std::time::Duration;

use futures_util::future::join_all;
use infra::topology::Topology;
use kvclient::Client;
use kvnode_api::tokens::{Entry, MAX_NAME, MAX_TOKENS, PREVIOUS_SUFFIX, Role, Terms, Token, TokenHash};
use kvnode_runtime::clock;

use super::tokens::{RevealToken, deliver_revocation, describe_reload, find_generations};
use crate::cluster::dispatch::{ClusterHandle, CredentialChange, SyncedCluster, Target};
use crate::cluster::options::AffectedCredentials;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::local::observe::{self, NodeClients};
use crate::session::Session;
use crate::state::ClusterDir;
use crate::state::secrets::{self, ADMIN_TOKEN};

/// Timeout for running nodes to load a new token. They only read a small file.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The expiry of a token that replaces another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewExpiry {
    Inherited,
    /// Seconds since 1970, or `None` for never.
    Given(Option<u64>),
}

/// A token to replace.
#[derive(Debug)]
pub(crate) struct TokenRotation {
    /// The token's owner; the default is kvctl itself.
    pub(crate) name: Option<String>,
    /// Revoke the old token as soon as the nodes know the new one.
    pub(crate) revoke_old: bool,
    pub(crate) expiry: NewExpiry,
    /// The new token's rate limit. `None` keeps the old one.
    pub(crate) rate: Option<NonZeroU32>,
    /// Whether the new token is paced. `None` keeps the old setting.
    pub(crate) pacing: Option<bool>,
    pub(crate) dry_run: bool,
}

pub(crate) async fn run(
    session: &Session,
    target: &Target,
    rotation: &TokenRotation,
    reveal: RevealToken<'_>,
) -> Result<(), CommandError> {
    let cluster = ClusterHandle::find(session, target)?;
    cluster.with_sync(session, async |cluster| rotate(session, cluster, rotation, reveal).await).await
}

async fn rotate(
    session: &Session,
    cluster: &SyncedCluster<'_>,
    rotation: &TokenRotation,
    reveal: RevealToken<'_>,
) -> Result<(), CommandError> {
    let dir = cluster.dir();
    let name = rotation.name.as_deref().unwrap_or(ADMIN_TOKEN);
    let _lock = dir.lock()?;
    let (entries, role, token) = prepare_rotation(session, cluster, name, rotation)?;
    if rotation.dry_run {
        return session.ui.line(format!("would create a new token with role {role} for {name}"));
    }

    let change = cluster.begin_change(session, &AffectedCredentials::Tokens).await?;
    secrets::write_tokens(dir, &entries)?;
    if name == ADMIN_TOKEN {
        switch_admin_token(session, cluster, &change, &token).await?;
    } else {
        // Show the token before the delivery, which can fail, because it is not stored anywhere.
        reveal(name, role, &token)?;
        let still_valid =
            format!("the old token is still valid; to end it: kvctl token revoke {name}{PREVIOUS_SUFFIX}");
        let running = change.reload_nodes(session).await.map_err(|error| error.hint(still_valid))?;
        session.ui.note(format!("the token is shown only once; {}", describe_reload(&running, "tokens")));
    }

    let previous_name = format!("{name}{PREVIOUS_SUFFIX}");
    if !rotation.revoke_old {
        session.ui.note(format!("the old token works until you revoke it: kvctl token revoke {previous_name}"));
        return Ok(());
    }

    await_token_loaded(cluster, &token, &format!("kvctl token revoke {previous_name}")).await?;
    revoke_previous(session, cluster, entries, &previous_name).await
}

/// Creates the new token of `name`, and returns the updated token list, the role and the token. Nothing is saved.
fn prepare_rotation(
    session: &Session,
    cluster: &SyncedCluster<'_>,
    name: &str,
    rotation: &TokenRotation,
) -> Result<(Vec<Entry>, Role, Token), CommandError> {
    let dir = cluster.dir();
    let kvctl_token = secrets::admin_token(dir)?.map(|token| TokenHash::of(token.as_bytes()));
    let mut entries = secrets::read_tokens(dir)?;
    let current = entries.iter().find(|entry| entry.owner() == name).map(|entry| (entry.role, entry.terms()));
    let Some((role, old_terms)) = current else {
        return Err(CommandError::usage(format!("{name} has no token")).hint("see: kvctl token list"));
    };

    let token = secrets::new_token(role)?;
    let terms = new_terms(name, old_terms, rotation, clock::wall_seconds())?;
    replace_token(&mut entries, name, token.hash(), kvctl_token)?;
    for entry in entries.iter_mut().filter(|entry| entry.owner() == name) {
        *entry = entry.clone().with_terms(terms);
    }

    if rotation.expiry == NewExpiry::Inherited
        && let Some(at) = terms.expiry_text()
    {
        session.ui.note(format!("the new token expires when the old one does, at {at}; --expires sets another time"));
    }
    Ok((entries, role, token))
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

/// Removes the old token, which `entries` lists as `previous_name`, from every node.
async fn revoke_previous(
    session: &Session,
    cluster: &SyncedCluster<'_>,
    mut entries: Vec<Entry>,
    previous_name: &str,
) -> Result<(), CommandError> {
    let revoked = find_generations(&entries, previous_name);
    // `revoked` includes copies of the old token under other names. kvctl's own entry stays even if it is such a copy.
    entries.retain(|entry| entry.owner() == ADMIN_TOKEN || !revoked.contains(entry));
    deliver_revocation(session, cluster, &entries).await?;
    session.ui.note("the old token is revoked");
    Ok(())
}

/// The terms of the new token: those of the old one, unless the flags say otherwise.
fn new_terms(name: &str, old: Terms, rotation: &TokenRotation, now: u64) -> Result<Terms, CommandError> {
    let expires_at = match rotation.expiry {
        NewExpiry::Inherited => old.expires_at,
        NewExpiry::Given(expires_at) => expires_at,
    };
    let rate = rotation.rate.or(old.rate);
    let was_paced = !old.is_unpaced;
    let terms = Terms::new(expires_at, rate).with_pacing(rotation.pacing.unwrap_or(was_paced));

    if name == ADMIN_TOKEN && terms != Terms::default() {
        return Err(CommandError::usage("--expires, --rate and --pacing off cannot be used for kvctl's own token")
            .hint("nothing was changed; kvctl needs this token to reach the cluster"));
    }
    if terms.is_expired(now) {
        return Err(CommandError::usage(format!("the token of {name} has expired, so the new one needs --expires"))
            .hint(format!("nothing was changed; for example: kvctl token rotate {name} --expires 90d")));
    }
    Ok(terms)
}

/// Replaces the token of `name`, keeping the old one as `NAME.previous`. `kvctl_token` is the one that kvctl uses now.
fn replace_token(
    entries: &mut Vec<Entry>,
    name: &str,
    new: TokenHash,
    kvctl_token: Option<TokenHash>,
) -> Result<(), CommandError> {
    let previous_name = format!("{name}{PREVIOUS_SUFFIX}");
    let find_entry = |entries: &[Entry], name: &str| entries.iter().find(|entry| entry.owner() == name).cloned();
    let Some(current) = find_entry(entries, name) else { return Ok(()) };

    // kvctl has lost its token, or still uses the previous one because a rotation was interrupted.
    let kvctl_lacks_current_token = |previous: &Entry| kvctl_token.is_none_or(|hash| hash == previous.hash);
    match find_entry(entries, &previous_name) {
        // The current admin token is of no use to kvctl, so it is discarded and the previous one stays valid.
        Some(previous) if name == ADMIN_TOKEN && kvctl_lacks_current_token(&previous) => {
            entries.retain(|entry| entry.owner() != name);
        }
        Some(_) => {
            return Err(CommandError::new(Exit::Refused, format!("the previous token of {name} is still valid")).hint(
                format!(
                    "nothing was changed; revoke it when it is no longer in use: kvctl token revoke {previous_name}"
                ),
            ));
        }
        None => {
            check_room_for_previous(entries, name, current.role)?;
            entries.retain(|entry| entry.owner() != name);
            // An entry's name is its owner followed by the token's key prefix, and only the owner changes.
            entries.push(Entry { name: current.name.replacen(name, &previous_name, 1), ..current.clone() });
        }
    }

    entries.push(Entry { hash: new, ..current });
    Ok(())
}

/// Fails if `NAME.previous` cannot be added, because that name is too long or the list is full.
fn check_room_for_previous(entries: &[Entry], name: &str, role: Role) -> Result<(), CommandError> {
    let longest = MAX_NAME - PREVIOUS_SUFFIX.len();
    if name.len() > longest {
        let hint = format!("nothing was changed; create a second token instead: kvctl token create NAME --role {role}");
        return Err(CommandError::usage(format!("the name {name} has more than {longest} characters")).hint(hint));
    }
    if entries.len() >= MAX_TOKENS {
        return Err(CommandError::failed(format!("token limit ({MAX_TOKENS}) reached; revoke one first"))
            .hint("nothing was changed; to see all tokens: kvctl token list"));
    }
    Ok(())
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
    let (ca_pem, _) = observe::read_credentials(dir)?;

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
    let refused = |error: kvclient::Error| error.problem().is_some_and(|problem| problem.status == 401);
    !client.nodes().await.is_err_and(refused)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(text: &str) -> TokenHash {
        TokenHash::of(text.as_bytes())
    }

    fn entry(name: &str, secret: &str) -> Entry {
        Entry { role: Role::Admin, name: name.to_owned(), hash: hash(secret) }
    }

    /// Rotates to the secret `new`, and returns each name's secret or the error.
    fn rotated(mut entries: Vec<Entry>, name: &str, own: &str) -> Result<Vec<(String, &'static str)>, String> {
        replace_token(&mut entries, name, hash("new"), Some(hash(own))).map_err(|error| error.render())?;
        let secret = |entry: &Entry| ["new", "one", "two", "lost"].into_iter().find(|one| hash(one) == entry.hash);
        let mut reported: Vec<_> =
            entries.iter().filter_map(|entry| Some((entry.name.clone(), secret(entry)?))).collect();
        reported.sort();
        Ok(reported)
    }

    #[test]
    fn rotated_token_inherits_terms_unless_expired() {
        let old = Terms::new(Some(100), NonZeroU32::new(5)).with_pacing(false);
        let terms = |name, expiry, now| {
            new_terms(
                name,
                old,
                &TokenRotation { name: None, revoke_old: false, expiry, rate: None, pacing: None, dry_run: false },
                now,
            )
            .ok()
        };
        assert_eq!(
            [
                terms("app", NewExpiry::Inherited, 99),
                terms("app", NewExpiry::Inherited, 100),
                terms(ADMIN_TOKEN, NewExpiry::Inherited, 0)
            ],
            [Some(old), None, None]
        );
        assert_eq!(terms("app", NewExpiry::Given(None), 100), Some(Terms::new(None, old.rate).with_pacing(false)));
    }

    #[test]
    fn both_tokens_are_accepted_until_the_old_one_is_revoked() {
        let names = |reported: &[(&str, &'static str)]| -> Result<Vec<(String, &'static str)>, String> {
            Ok(reported.iter().map(|(name, secret)| ((*name).to_owned(), *secret)).collect())
        };
        let reported = rotated(vec![entry("kvctl", "one"), entry("bob", "two")], "kvctl", "one");
        assert_eq!(reported, names(&[("bob", "two"), ("kvctl", "new"), ("kvctl.previous", "one")]));
        let reported = rotated(vec![entry("kvctl", "one"), entry("bob", "two")], "bob", "one");
        assert_eq!(reported, names(&[("bob", "new"), ("bob.previous", "two"), ("kvctl", "one")]));
        let reported = rotated(vec![entry("shop@shop/", "one")], "shop", "two");
        assert_eq!(reported, names(&[("shop.previous@shop/", "one"), ("shop@shop/", "new")]), "for the same keys");
        // Interrupted before kvctl saved the new token, so that one is lost and the old one is still in use.
        let reported = rotated(vec![entry("kvctl.previous", "one"), entry("kvctl", "lost")], "kvctl", "one");
        assert_eq!(reported, names(&[("kvctl", "new"), ("kvctl.previous", "one")]));
        let reported = rotated(vec![entry("kvctl.previous", "one"), entry("kvctl", "two")], "kvctl", "two");
        insta::assert_snapshot!(reported.expect_err("one is still accepted"), @r"
        error: the previous token of kvctl is still valid
               nothing was changed; revoke it when it is no longer in use: kvctl token revoke kvctl.previous
        ");
        let long = "n".repeat(MAX_NAME);
        assert!(rotated(vec![entry(&long, "one")], &long, "two").expect_err("too long").contains("token create NAME"));
    }
}
