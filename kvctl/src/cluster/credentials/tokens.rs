//! Creates, updates, rotates and revokes one API token.
//!
//! kvctl makes the secret and the nodes get only its hash, so a new secret is revealed once. A rotated secret stays valid
//! as `NAME.previous` until it is revoked, so that no client is refused meanwhile.

use kvnode_api::tokens::{
    EffectKind, Grant, PREVIOUS_SUFFIX, Role, StoredToken, Terms, Token, TokenChange, TokenChangeDocument,
    TokenDefinition, TokenEdit, TokenEffect, TokenNodes, TokenRefusal, find_generations,
};

use super::token_store::{TokenStore, refusal_error};
use crate::cluster::dispatch::Target;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::state::secrets;
use crate::ui::pluralize;
use crate::ui::table::format_age;

/// A token that was used within this many seconds counts as in use.
const RECENT_USE_SECONDS: u64 = 300;

/// Shows a new token with its owner and role. It is called before a delivery to the nodes, which may fail.
pub(crate) type RevealToken<'a> = &'a dyn Fn(&str, Role, &Token) -> Result<(), CommandError>;

/// A token to create.
#[derive(Debug)]
pub(crate) struct NewToken {
    pub(crate) name: String,
    pub(crate) grants: Vec<Grant>,
    pub(crate) terms: Terms,
}

impl NewToken {
    /// Makes its secret.
    pub(crate) fn generate(&self) -> Result<(Token, TokenDefinition), CommandError> {
        let secret = secrets::new_token(self.grants.iter().map(|grant| grant.role).max().unwrap_or(Role::Read))?;
        let token = TokenDefinition::new(&self.name, secret.hash(), self.grants.clone(), self.terms);
        token.check().map_err(CommandError::usage)?;
        Ok((secret, token))
    }
}

/// Opens the tokens for a command of `kvctl token`.
pub(crate) async fn open(session: &Session, target: &Target) -> Result<TokenStore, CommandError> {
    let store = TokenStore::open_for_change(session, target).await?;
    if let Some(reason) = store.file_reason() {
        session.ui.note(format!("using the token file in the state directory: {reason}"));
    }
    Ok(store)
}

pub(crate) async fn create(
    session: &Session,
    target: &Target,
    new: &NewToken,
    dry_run: bool,
    reveal: RevealToken<'_>,
) -> Result<(), CommandError> {
    let (secret, token) = new.generate()?;
    let (name, role) = (&new.name, token.role());
    let store = open(session, target).await?;
    let change = TokenChange::Create { token };
    store.preview(&change)?;

    if dry_run {
        let keys = match new.grants.as_slice() {
            [Grant { prefix, .. }] if prefix.is_empty() => String::new(),
            [Grant { prefix, .. }] => format!(", only for keys with the prefix {:?}", String::from_utf8_lossy(prefix)),
            grants => format!(", with the grants {}", describe_grants(grants)),
        };
        let terms = describe_terms(new.terms);
        return session.ui.line(format!("would create a token with role {role} for {name}{keys}{terms}"));
    }

    let created = store.change_and_reveal(session, &change, &|| reveal(name, role, &secret)).await?;
    session.ui.note(format!("the token is shown only once; {}", describe_nodes(&created.nodes)));
    require_quorum(&created)
}

pub(crate) async fn update(
    session: &Session,
    target: &Target,
    name: &str,
    edit: TokenEdit,
    dry_run: bool,
) -> Result<(), CommandError> {
    let store = open(session, target).await?;
    let change = TokenChange::Update { name: name.to_owned(), edit };
    let preview = store.preview(&change)?;
    if preview.effects.is_empty() {
        session.ui.note(format!("{name} has these grants and limits already"));
        return Ok(());
    }
    store.require_upgraded_nodes(session).await?;
    let describe = |effects: &[TokenEffect]| {
        Vec::from_iter(effects.iter().map(|it| format!("{} to {}", it.token.name, describe_token(&it.token))))
            .join(", and ")
    };
    if dry_run {
        return session.ui.line(format!("would update {}", describe(&preview.effects)));
    }

    let updated = store.change(session, &change).await?;
    session.ui.note(format!("updated {}; {}", describe(&updated.effects), describe_nodes(&updated.nodes)));
    require_quorum(&updated)
}

/// A token to replace.
#[derive(Debug)]
pub(crate) struct TokenRotation {
    pub(crate) name: String,
    /// Revoke the old token as soon as the nodes know the new one.
    pub(crate) revoke_old: bool,
    /// The limits that the new token does not inherit.
    pub(crate) edit: TokenEdit,
    pub(crate) dry_run: bool,
}

pub(crate) async fn rotate(
    session: &Session,
    target: &Target,
    rotation: &TokenRotation,
    reveal: RevealToken<'_>,
) -> Result<(), CommandError> {
    let name = &rotation.name;
    let store = open(session, target).await?;
    // `preview` checks this too late: without the nodes, an outdated copy could lack the token and call it unknown.
    store.require_nodes()?;
    let old =
        find_named(&store.listing.tokens, name).ok_or_else(|| refusal_error(TokenRefusal::Unknown(name.clone())))?;
    let role = old.role();
    let secret = secrets::new_token(role)?;
    let change = TokenChange::Rotate { name: name.clone(), hash: secret.hash(), edit: rotation.edit.clone() };
    store.preview(&change)?;
    if rotation.edit.expires_at.is_none()
        && let Some(at) = old.terms().expiry_text()
    {
        session.ui.note(format!("the new token expires when the old one does, at {at}; --expires sets another time"));
    }
    if rotation.dry_run {
        return session.ui.line(format!("would create a new token with role {role} for {name}"));
    }

    let previous = format!("{name}{PREVIOUS_SUFFIX}");
    let still_valid = |error: CommandError| {
        error
            .hint(format!("the old token is still valid; if it is listed as {previous}: kvctl token revoke {previous}"))
    };
    let rotated =
        store.change_and_reveal(session, &change, &|| reveal(name, role, &secret)).await.map_err(still_valid)?;
    session.ui.note(format!("the token is shown only once; {}", describe_nodes(&rotated.nodes)));
    require_quorum(&rotated).map_err(still_valid)?;
    if !rotation.revoke_old {
        session.ui.note(format!("the old token works until you revoke it: kvctl token revoke {previous}"));
        return Ok(());
    }

    let store = TokenStore::open_for_change(session, target).await.map_err(still_valid)?;
    let change = TokenChange::Revoke { name: previous.clone(), if_hash: Some(old.hash) };
    require_quorum(&store.change(session, &change).await.map_err(still_valid)?)?;
    session.ui.note("the old token is revoked");
    Ok(())
}

/// Revokes the token of `name`, those from before its rotations, and any copies of them. It refuses kvctl's own token.
pub(crate) async fn revoke(session: &Session, target: &Target, name: &str, dry_run: bool) -> Result<(), CommandError> {
    let store = open(session, target).await?;
    let tokens = &store.listing.tokens;
    let revoked = find_generations(tokens, name);
    // After an interrupted rotation, kvctl may still be using the previous token.
    let kvctl_token = store.kvctl_token()?;
    if revoked.iter().any(|stored| Some(stored.token.hash) == kvctl_token) {
        return Err(refusal_error(TokenRefusal::KvctlToken(name.to_owned())));
    }

    let newest = find_named(tokens, name).or(revoked.last().map(|stored| &stored.token));
    let change = TokenChange::Revoke { name: name.to_owned(), if_hash: newest.map(|token| token.hash) };
    store.preview(&change)?;
    for last_use in store.listing.uses.iter().filter(|last_use| last_use.seconds_ago < RECENT_USE_SECONDS) {
        if let Some(stored) = revoked.iter().find(|stored| stored.token.hash == last_use.hash) {
            let (name, age) = (&stored.token.name, format_age(last_use.seconds_ago));
            session.ui.warn(format!("warning: {name} was in use {age} ago"));
        }
    }
    if dry_run {
        let names = Vec::from_iter(revoked.iter().map(|stored| stored.token.name.as_str())).join(" and ");
        return session.ui.line(format!("would revoke the token of {names}"));
    }

    let result = store.change(session, &change).await?;
    if find_named(&result.registry.tokens, name).is_some_and(|token| !result.registry.is_revoked(token.hash)) {
        return Err(CommandError::new(Exit::Partial, format!("another operator has just given {name} a new token"))
            .hint(format!("to revoke that too: kvctl token revoke {name}")));
    }
    let names = result.effects.iter().filter(|it| it.effect == EffectKind::Revoke).map(|it| it.token.name.as_str());
    session.ui.note(format!("revoked {}; {}", Vec::from_iter(names).join(" and "), describe_nodes(&result.nodes)));
    require_quorum(&result)
}

/// Returns the newest token with this name.
fn find_named<'a>(tokens: &'a [StoredToken], name: &str) -> Option<&'a TokenDefinition> {
    tokens.iter().map(|stored| &stored.token).rfind(|token| token.name == name)
}

/// Fails if the nodes that lack a change could form a quorum without learning of it.
pub(super) fn require_quorum(TokenChangeDocument { nodes, .. }: &TokenChangeDocument) -> Result<(), CommandError> {
    if nodes.has_quorum {
        return Ok(());
    }
    let message = format!("the change is stored on no quorum, because it lacks {}", nodes.missing.join(", "));
    Err(CommandError::new(Exit::Partial, message)
        .hint("the other nodes accept the old tokens until they reach one that has it; see: kvctl cluster status"))
}

pub(super) fn describe_token(token: &TokenDefinition) -> String {
    format!("{}{}", describe_grants(&token.grants), describe_terms(token.terms()))
}

pub(crate) fn describe_grants(grants: &[Grant]) -> String {
    Vec::from_iter(grants.iter().map(|grant| grant.to_string().escape_debug().to_string())).join(" ")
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

pub(super) fn describe_nodes(nodes: &TokenNodes) -> String {
    let reloaded = describe_reload(&nodes.current, "tokens");
    if nodes.missing.is_empty() {
        return reloaded;
    }
    format!("{reloaded}; {} did not respond, and will get them from the others", nodes.missing.join(", "))
}

pub(super) fn describe_reload(nodes: &[String], credentials: &str) -> String {
    match nodes {
        [] => "no node is running; the nodes load the change when they start".to_owned(),
        nodes => format!("{} reloaded the {credentials}", nodes.join(", ")),
    }
}
