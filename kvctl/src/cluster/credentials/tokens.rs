//! Creates and revokes API tokens.
//!
//! Nodes store only hashes, so a new token is revealed once. Running nodes are signalled to reload the list; a node
//! that cannot read it keeps the old list and logs the reason.

use kvnode_api::credentials::TOKENS;
use kvnode_api::tokens::{Entry, MAX_NAME, MAX_TOKENS, PREVIOUS_SUFFIX, Role, Terms, Token, TokenHash, is_name};

use super::confirmation;
use crate::cluster::dispatch::{ClusterHandle, SyncedCluster, Target};
use crate::cluster::options::AffectedCredentials;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::state::secrets::{self, ADMIN_TOKEN};
use crate::ui::pluralize;

/// Shows a new token with its owner and role. It is called before the token is sent to the nodes, which may fail.
pub(crate) type RevealToken<'a> = &'a dyn Fn(&str, Role, &Token) -> Result<(), CommandError>;

/// A token to create.
#[derive(Debug)]
pub(crate) struct NewToken {
    pub(crate) name: String,
    pub(crate) role: Role,
    /// Limits the token to keys with this prefix.
    pub(crate) prefix: Option<String>,
    pub(crate) terms: Terms,
    pub(crate) dry_run: bool,
}

/// The tokens of a cluster.
pub(crate) fn list(session: &Session, target: &Target) -> Result<Vec<Entry>, CommandError> {
    Ok(secrets::read_tokens(ClusterHandle::find(session, target)?.dir())?)
}

pub(crate) async fn create(
    session: &Session,
    target: &Target,
    new: &NewToken,
    reveal: RevealToken<'_>,
) -> Result<(), CommandError> {
    let cluster = ClusterHandle::find(session, target)?;
    cluster.with_sync(session, async |cluster| add(session, cluster, new, reveal).await).await
}

pub(crate) async fn revoke(session: &Session, target: &Target, name: &str, dry_run: bool) -> Result<(), CommandError> {
    let cluster = ClusterHandle::find(session, target)?;
    cluster.with_sync(session, async |cluster| remove(session, cluster, name, dry_run).await).await
}

async fn add(
    session: &Session,
    cluster: &SyncedCluster<'_>,
    request: &NewToken,
    reveal: RevealToken<'_>,
) -> Result<(), CommandError> {
    let dir = cluster.dir();
    let name = &request.name;
    let role = request.role;
    check_name_and_prefix(request)?;

    let _lock = dir.lock()?;
    let mut entries = secrets::read_tokens(dir)?;
    check_existing_tokens(session, &entries, name)?;

    let prefix = request.prefix.as_deref().unwrap_or_default();
    if request.dry_run {
        let keys =
            if prefix.is_empty() { String::new() } else { format!(", only for keys with the prefix {prefix:?}") };
        return session
            .ui
            .line(format!("would create a token with role {role} for {name}{keys}{}", describe_terms(request.terms)));
    }

    let token = secrets::new_token(role)?;
    entries.push(Entry::limited(role, name, prefix.as_bytes(), token.hash()).with_terms(request.terms));
    let change = cluster.begin_change(session, &AffectedCredentials::Tokens).await?;
    secrets::write_tokens(dir, &entries)?;

    // Only the hash is stored, so the token is shown before the delivery, which can fail.
    reveal(name, role, &token)?;
    let running = change.reload_nodes(session).await?;
    session.ui.note(format!("the token is shown only once; {}", describe_reload(&running, "tokens")));
    Ok(())
}

/// Fails if `name` is taken or the list is full. Warns of tokens that remain from earlier rotations of `name`.
fn check_existing_tokens(session: &Session, entries: &[Entry], name: &str) -> Result<(), CommandError> {
    if entries.iter().any(|entry| entry.owner() == name) {
        return Err(CommandError::usage(format!("a token named {name} already exists"))
            .hint(format!("nothing was changed; to replace it: kvctl token rotate {name}")));
    }
    if entries.len() >= MAX_TOKENS {
        return Err(CommandError::failed(format!("token limit ({MAX_TOKENS}) reached; revoke one first")));
    }
    for old in find_generations(entries, name).iter().map(Entry::owner) {
        session
            .ui
            .warn(format!("warning: an earlier token of {name} is still valid; to end it: kvctl token revoke {old}"));
    }
    Ok(())
}

fn check_name_and_prefix(request: &NewToken) -> Result<(), CommandError> {
    let name = &request.name;
    if !is_name(name) {
        return Err(CommandError::usage(format!(
            "a token name must have 1 to {MAX_NAME} characters from a-z, A-Z, 0-9, '.', '_' and '-'"
        )));
    }
    if kvnode_api::credentials::MACHINE_TOKENS.contains(&name.as_str()) {
        return Err(CommandError::usage(format!("the token name {name} is reserved for nodes; choose another")));
    }
    let role = request.role;
    if !role.takes_prefix() && request.prefix.is_some() {
        return Err(CommandError::usage(format!("--prefix works only with the roles read and write, not with {role}")));
    }
    Ok(())
}

/// Revokes the token of `name`, those from before its rotations, and any copies of them. It refuses kvctl's own token.
async fn remove(session: &Session, cluster: &SyncedCluster<'_>, name: &str, dry_run: bool) -> Result<(), CommandError> {
    let dir = cluster.dir();
    let _lock = dir.lock()?;
    let mut entries = secrets::read_tokens(dir)?;
    let revoked = find_generations(&entries, name);

    // After an interrupted rotation, kvctl may still be using the previous token.
    let kvctl_token = secrets::admin_token(dir)?.map(|token| TokenHash::of(token.as_bytes()));
    if name == ADMIN_TOKEN || revoked.iter().any(|entry| Some(entry.hash) == kvctl_token) {
        return Err(CommandError::new(Exit::Refused, format!("{name} is kvctl's own token"))
            .hint("nothing was changed; kvctl needs this token to reach the cluster")
            .hint("to replace it: kvctl token rotate"));
    }
    if revoked.is_empty() {
        return Err(CommandError::usage(format!("{name} has no token"))
            .hint("see: kvctl token list")
            .hint("if an earlier revocation did not reach every node: kvctl certs sync"));
    }

    let names = revoked.iter().map(Entry::owner).collect::<Vec<_>>().join(" and ");
    if dry_run {
        return session.ui.line(format!("would revoke the token of {names}"));
    }

    entries.retain(|entry| !revoked.contains(entry));
    let running = deliver_revocation(session, cluster, &entries).await?;
    session.ui.note(format!("revoked {names}; {}", describe_reload(&running, "tokens")));
    Ok(())
}

/// Returns the entries through which the owner of `name` has access: its token, those from before its rotations, and
/// any copy of them under another name.
pub(super) fn find_generations(entries: &[Entry], name: &str) -> Vec<Entry> {
    let is_own = |entry: &&Entry| {
        entry.owner().strip_prefix(name).is_some_and(|rest| rest.trim_end_matches(PREVIOUS_SUFFIX).is_empty())
    };
    let hashes: Vec<TokenHash> = entries.iter().filter(is_own).map(|entry| entry.hash).collect();
    entries.iter().filter(|entry| hashes.contains(&entry.hash)).cloned().collect()
}

/// Replaces the token list with `remaining`, and returns the running nodes once they have loaded it.
pub(super) async fn deliver_revocation(
    session: &Session,
    cluster: &SyncedCluster<'_>,
    remaining: &[Entry],
) -> Result<Vec<String>, CommandError> {
    let change = cluster.begin_change(session, &AffectedCredentials::Tokens).await?;
    secrets::write_tokens(cluster.dir(), remaining)?;
    let delivered = confirmation::deliver(session, cluster, &change, &[TOKENS]).await;
    delivered.map_err(|error| error.hint("until then, a node that lacks the change still accepts the revoked token"))
}

/// Describes a token's terms, each preceded by a comma.
fn describe_terms(terms: Terms) -> String {
    let mut text = String::new();
    if let Some(at) = terms.expiry_text() {
        text.push_str(&format!(", valid until {at}"));
    }
    if let Some(rate) = terms.rate {
        text.push_str(&format!(", for {} per second on each node", pluralize(rate, "request")));
    }
    if terms.is_unpaced {
        text.push_str(", without pacing");
    }
    text
}

pub(super) fn describe_reload(nodes: &[String], credentials: &str) -> String {
    match nodes {
        [] => "no node is running; the nodes load the change when they start".to_owned(),
        nodes => format!("{} reloaded the {credentials}", nodes.join(", ")),
    }
}
