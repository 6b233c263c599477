//! Authentication and authorization: checks a bearer token (RFC 6750) against the role that an action needs.
//!
//! The token set can be replaced while the node serves. There are no client certificates and no user accounts.
//! Only the Terraform routes also accept the token as the password of Basic authentication (RFC 7617).

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, header};

use super::action::ApiAction;
use super::forwarded::TrustedProxies;
use crate::api::problem::{ApiError, FORBIDDEN, NOT_AUTHENTICATED, TOKENS_INCOMPLETE, UNCONFIRMED};
use crate::api::tokens::{AcceptedTokens, Role, Terms, TokenHash};
use crate::api::types::Outcome;
use crate::node::service::ExpiryClock;
use crate::runtime::clock;

/// The interval between log warnings about expiring tokens.
const EXPIRY_WARNING_INTERVAL: Duration = Duration::from_secs(86_400);
/// The `WWW-Authenticate` challenge for an unknown or expired token.
const INVALID_TOKEN_CHALLENGE: &str = "Bearer realm=\"kvstore\", error=\"invalid_token\"";

/// The challenge for a request outside the token's key prefix (RFC 6750 section 3.1).
pub(super) const INSUFFICIENT_SCOPE_CHALLENGE: HeaderValue =
    HeaderValue::from_static("Bearer realm=\"kvstore\", error=\"insufficient_scope\"");

/// The node's access policy. It is cheap to clone, and clones share the token set.
#[derive(Clone)]
pub(crate) struct AccessPolicy {
    /// The accepted tokens; `None` if authentication is off.
    tokens: Option<Arc<ArcSwap<AcceptedTokens>>>,
    clock: Arc<ExpiryClock>,
    open_metrics: bool,
    /// The proxies whose `X-Forwarded-For` is trusted.
    proxies: Arc<TrustedProxies>,
    /// Connections and watches end when this differs from its value at their start.
    generation: Arc<AtomicU64>,
}

impl AccessPolicy {
    /// Allows every request. Meant for a node that is reachable only from its own machine.
    #[must_use]
    pub(crate) fn open() -> Self {
        Self {
            tokens: None,
            clock: Arc::default(),
            open_metrics: true,
            proxies: Arc::default(),
            generation: Arc::default(),
        }
    }

    /// Requires one of the tokens in a set that its owner replaces.
    #[must_use]
    pub(crate) fn following(tokens: Arc<ArcSwap<AcceptedTokens>>, clock: Arc<ExpiryClock>) -> Self {
        Self { tokens: Some(tokens), clock, open_metrics: false, ..Self::open() }
    }

    /// Requires a token of this file, except for `/metrics` if `open_metrics` is set.
    #[cfg(test)]
    pub(crate) fn with_tokens(tokens: crate::api::tokens::Tokens, open_metrics: bool) -> Self {
        Self { open_metrics, ..Self::following(Arc::new(ArcSwap::from_pointee(tokens.into())), Arc::default()) }
    }

    /// Trusts `X-Forwarded-For` from proxies in these networks, given as address and prefix length.
    #[must_use]
    pub(crate) fn behind(self, proxies: Vec<(IpAddr, u8)>) -> Self {
        Self { proxies: Arc::new(TrustedProxies::new(proxies)), ..self }
    }

    /// Returns the client's address for a request that arrived from `peer`, which may be a proxy.
    pub(super) fn client_of(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        self.proxies.client(peer, headers)
    }

    #[cfg(test)]
    pub(crate) fn replace_tokens(&self, tokens: crate::api::tokens::Tokens) {
        self.tokens.as_ref().expect("authentication is on").store(Arc::new(tokens.into()));
    }

    /// Ends the open connections gracefully, because a CA with which they may have been made is no longer trusted.
    pub(crate) fn end_connections(&self) {
        self.generation.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    /// Returns the current token set, or `None` if authentication is off.
    pub(super) fn tokens(&self) -> Option<Arc<AcceptedTokens>> {
        self.tokens.as_ref().map(|tokens| tokens.load_full())
    }

    /// The name of the token in an `Authorization` header; none if this node does not know the token.
    pub(super) fn owner_of(&self, authorization: &HeaderValue) -> Option<String> {
        let headers = HeaderMap::from_iter([(header::AUTHORIZATION, authorization.clone())]);
        let tokens = self.tokens()?;
        Some(tokens.all()[tokens.position_of(bearer_token(&headers)?)?].name.clone())
    }

    pub(super) fn metrics_are_open(&self) -> bool {
        self.open_metrics
    }

    /// Requires a token with at least this role on some keys. `scope` checks which.
    pub(super) fn require(&self, role: Role, headers: &HeaderMap) -> Result<(), ApiError> {
        self.authorize(role, headers, |_, _| ()).map(drop)
    }

    /// Returns the hash of the request's token.
    pub(super) fn hash_of(&self, headers: &HeaderMap) -> Option<TokenHash> {
        self.tokens.as_ref().and(bearer_token(headers)).map(TokenHash::of)
    }

    /// Checks that the request's token is valid and has `role`. Returns the result of `found`, which gets the token set
    /// and the token's position in it, or `None` if authentication is off.
    pub(super) fn authorize<T>(
        &self,
        role: Role,
        headers: &HeaderMap,
        found: impl FnOnce(&Arc<AcceptedTokens>, usize) -> T,
    ) -> Result<Option<T>, ApiError> {
        let Some(tokens) = &self.tokens else {
            return Ok(None);
        };
        let Some(presented) = bearer_token(headers) else {
            return Err(not_authenticated("the request has no bearer token", "Bearer realm=\"kvstore\""));
        };

        let tokens = tokens.load();
        let Some(position) = tokens.position_of(presented) else {
            return Err(unknown_token_error());
        };

        let token = &tokens.all()[position];
        token.mark_used();
        let (held, terms) = (token.role, token.terms);
        if self.is_expired(terms) {
            let detail = format!("the token expired at {}", terms.expiry_text().unwrap_or_default());
            return Err(not_authenticated(detail, INVALID_TOKEN_CHALLENGE)
                .with_hint("ask an operator for a new one; see: kvctl token list"));
        }
        if held < role {
            return Err(forbidden(role, held));
        }

        Ok(Some(found(&tokens, position)))
    }

    /// Whether a token has expired. The clock is read only if it has an expiry.
    pub(super) fn is_expired(&self, terms: Terms) -> bool {
        terms.expires_at.is_some() && terms.is_expired(self.clock.now_micros() / 1_000_000)
    }

    /// Logs a warning for each token that has expired or soon will, now and once a day, until it is dropped.
    pub(crate) async fn warn_of_expiry(self) {
        loop {
            self.log_expiries();
            clock::sleep(EXPIRY_WARNING_INTERVAL).await;
        }
    }

    /// Warns of tokens that have expired or soon will.
    pub(crate) fn log_expiries(&self) {
        let Some(tokens) = self.tokens() else { return };
        let now = self.clock.now_micros() / 1_000_000;
        for accepted in tokens.all() {
            let (token, at) = (&accepted.name, accepted.terms.expiry_text());
            if accepted.terms.is_expired(now) {
                tracing::warn!(token, at, "a token has expired; rotate or revoke it");
            } else if accepted.terms.expires_soon(now) {
                tracing::warn!(token, at, "a token expires soon; for the next step, see: kvctl token list");
            }
        }
    }
}

pub(super) fn unknown_token_error() -> ApiError {
    not_authenticated("the token is unknown, or has been revoked", INVALID_TOKEN_CHALLENGE)
}

/// Marks a request that was authenticated before this node knew the cluster's tokens, so its token may be a revoked one.
#[derive(Clone, Copy)]
pub(super) struct UnconfirmedToken;

/// Refuses a request whose token this node cannot check yet. If it `may_be_retry`, another node may have applied it.
pub(super) fn incomplete_tokens_error(may_be_retry: bool) -> ApiError {
    let detail = "this node started with an empty store, and has not learned the cluster's tokens from a quorum yet";
    let error = if may_be_retry {
        ApiError::new(UNCONFIRMED, detail).with_outcome(Outcome::Unknown)
    } else {
        ApiError::new(TOKENS_INCOMPLETE, detail)
    };
    error.with_hint("send the same request to another node")
}

/// Extracts the token from `Authorization: Bearer …`. The scheme is case-insensitive.
fn bearer_token(headers: &HeaderMap) -> Option<&[u8]> {
    let value = headers.get(header::AUTHORIZATION)?.as_bytes();
    let (scheme, token) = value.split_at_checked("Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then_some(token.trim_ascii())
}

/// Turns Basic credentials into a bearer token on the Terraform routes, whose client can send nothing else.
///
/// No response has a Basic challenge. A browser therefore never asks for these credentials, and never attaches them to
/// requests that another site makes it send.
pub(super) fn convert_basic_to_bearer(action: ApiAction, headers: &mut HeaderMap) {
    if matches!(action, ApiAction::Terraform(_))
        && let Some(bearer) = headers.get(header::AUTHORIZATION).and_then(password_as_bearer)
    {
        headers.insert(header::AUTHORIZATION, bearer);
    }
}

fn password_as_bearer(authorization: &HeaderValue) -> Option<HeaderValue> {
    let (scheme, encoded) = authorization.as_bytes().split_at_checked("Basic ".len())?;
    if !scheme.eq_ignore_ascii_case(b"Basic ") {
        return None;
    }
    let credentials = STANDARD.decode(encoded.trim_ascii()).ok()?;
    let password = credentials.splitn(2, |byte| *byte == b':').nth(1)?;
    let mut bearer = HeaderValue::from_bytes(&[b"Bearer ", password.trim_ascii()].concat()).ok()?;
    bearer.set_sensitive(true);
    Some(bearer)
}

fn not_authenticated(detail: impl Into<Cow<'static, str>>, challenge: &'static str) -> ApiError {
    ApiError::new(NOT_AUTHENTICATED, detail)
        .with_header(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge))
        .with_hint("send 'Authorization: Bearer <token>'; 'kvctl token create' makes one")
}

pub(super) fn forbidden(needed: Role, held: Role) -> ApiError {
    let challenge = match needed {
        Role::Admin => "Bearer realm=\"kvstore\", error=\"insufficient_scope\", scope=\"admin\"",
        Role::Write => "Bearer realm=\"kvstore\", error=\"insufficient_scope\", scope=\"write\"",
        Role::Read | Role::Metrics => "Bearer realm=\"kvstore\", error=\"insufficient_scope\", scope=\"read\"",
    };
    ApiError::new(FORBIDDEN, format!("this needs the role {needed}, the token has the role {held}"))
        .with_header(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge))
}
