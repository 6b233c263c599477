//! Reads and changes a cluster's tokens through the API. If no node responds, it reads the state directory's copy, and
//! writes revocations to it.
//!
//! After a change through the API, the state directory gets a copy, so that the tokens outlast the loss of all volumes.

use std::any::Any;
use std::time::Duration;

use kvclient::Client;
use kvnode_api::tokens::{
    PREVIOUS_SUFFIX, TokenChange, TokenChangeDocument, TokenDecision, TokenFacts, TokenHash, TokenListDocument,
    TokenRefusal, TokenRegistry, format_rotation_command,
};
use kvnode_api::types::NodesDocument;
use kvnode_runtime::clock;

use super::token_file;
use crate::cluster::dispatch::{self, ClusterHandle, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::ApiAccess;
use crate::roll::releases;
use crate::session::Session;
use crate::state::secrets;

/// A node answers within three seconds, even if its peers are silent.
const LIST_TIMEOUT: Duration = Duration::from_secs(8);
/// Longer than a change waits for its turn and for silent peers.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(25);
/// How long the copy waits for the cluster's lock, unless `--lock-timeout` is given.
const COPY_LOCK_TIMEOUT: Duration = Duration::from_secs(3);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The tokens of one cluster.
pub(crate) struct TokenStore {
    /// Absent if this machine knows the cluster only by its API.
    pub(super) cluster: Option<ClusterHandle>,
    access: Access,
    /// The tokens when the store was opened.
    pub(crate) listing: TokenListDocument,
    /// Set by the `up` that has made the token file. Its copy cannot be outdated, so it may take the declared tokens.
    pub(crate) is_new: bool,
}

enum Access {
    Api {
        client: Client,
        _tunnels: Box<dyn Any>,
    },
    /// The same API, called by an instance in AWS on behalf of a kvctl that has no tunnel.
    RunCommand,
    File {
        reason: String,
    },
}

/// The reason that the API was not used.
enum ApiFailure {
    /// A node has refused the token, which the state directory must not get around.
    Refused(CommandError),
    Unavailable(CommandError),
}

impl TokenStore {
    pub(crate) async fn open(session: &Session, target: &Target) -> Result<Self, CommandError> {
        let is_managed = target.check_managed().is_ok();
        let cluster = is_managed.then(|| ClusterHandle::find(session, target)).transpose()?;

        let mut api_session = session.detached();
        if is_managed {
            api_session.settings.context = Some(target.request.label.clone());
            // The variables of the connection are often exported for an application, and perhaps for another cluster.
            api_session.settings.reach.endpoints.clear();
            if session.settings.repeated.iter().all(|(flag, _)| *flag == "state-dir") {
                api_session.settings.reach = Default::default();
            }
        }
        let may_use_file = api_session.settings.reach.is_empty();

        let failure = match Box::pin(list_through_api(&api_session)).await {
            Ok((access, listing)) => return Ok(Self { cluster, access, listing, is_new: false }),
            Err(failure) => failure,
        };
        match (failure, cluster.filter(|_| may_use_file)) {
            (ApiFailure::Unavailable(error), Some(cluster)) => {
                dispatch::refresh_credentials(session, target).await;
                let reason = error.message();
                Self::of_file(cluster, reason)
                    .map_err(|failure| failure.hint(format!("the nodes could not be asked either: {reason}")))
            }
            (ApiFailure::Refused(error) | ApiFailure::Unavailable(error), _) => Err(error),
        }
    }

    /// Like [`Self::open`], and in AWS tries Run Command before it settles for the state directory's copy.
    pub(crate) async fn open_for_change(session: &Session, target: &Target) -> Result<Self, CommandError> {
        let store = Self::open(session, target).await?;
        let is_behind_tunnel = store.cluster.as_ref().is_some_and(|cluster| cluster.reachable_topology().is_none());
        let Some(reason) = store.file_reason().filter(|_| is_behind_tunnel) else { return Ok(store) };

        Ok(match store.managed_cluster().call_without_tunnel(session, "/v1/admin/tokens", None).await {
            // The node has seen a temporary token as the caller, but it is kvctl's own that pruning must spare.
            Ok(listing) => {
                let listing = TokenListDocument { caller: store.listing.caller, ..listing };
                Self { access: Access::RunCommand, listing, ..store }
            }
            Err(error) => Self { access: Access::File { reason: format!("{reason}; {}", error.message()) }, ..store },
        })
    }

    pub(super) fn of_file(cluster: ClusterHandle, reason: &str) -> Result<Self, CommandError> {
        let listing = secrets::list_tokens(cluster.dir())?;
        Ok(Self { cluster: Some(cluster), access: Access::File { reason: reason.to_owned() }, listing, is_new: false })
    }

    /// Says why the state directory is used, if it is.
    pub(crate) fn file_reason(&self) -> Option<&str> {
        match &self.access {
            Access::Api { .. } | Access::RunCommand => None,
            Access::File { reason } => Some(reason),
        }
    }

    /// Returns the hash of the token in the state directory.
    pub(super) fn kvctl_token(&self) -> Result<Option<TokenHash>, CommandError> {
        let token = self.cluster.as_ref().map(|cluster| secrets::admin_token(cluster.dir())).transpose()?;
        Ok(token.flatten().map(|token| TokenHash::of(token.as_bytes())))
    }

    /// Returns what a change would do.
    pub(super) fn preview(&self, change: &TokenChange) -> Result<TokenDecision, CommandError> {
        // An outdated copy would give the wrong reason to refuse these, or none.
        if matches!(change, TokenChange::Create { .. } | TokenChange::Update { .. } | TokenChange::Rotate { .. }) {
            self.require_nodes()?;
        }
        decide(&self.listing, change).map_err(refusal_error)
    }

    pub(super) fn require_nodes(&self) -> Result<(), CommandError> {
        let Some(reason) = self.file_reason() else { return Ok(()) };
        Err(CommandError::failed(format!("this change of tokens needs a quorum of the nodes: {reason}"))
            .hint("no token was changed; without the nodes, tokens can only be revoked; see: kvctl cluster status"))
    }

    /// Fails unless the node that decides an update or a file's entries will apply them to both secrets of a token.
    pub(super) async fn require_upgraded_nodes(&self, session: &Session) -> Result<(), CommandError> {
        if self.is_new && self.file_reason().is_some() && self.listing.registry.tokens.is_empty() {
            return Ok(());
        }
        self.require_nodes()?;
        let members = match &self.access {
            Access::Api { client, .. } => client.nodes().await?,
            _ => self.managed_cluster().call_without_tunnel::<NodesDocument>(session, "/v1/nodes", None).await?.nodes,
        };

        let old = releases::find_members_without_token_ids(&members).join(", ");
        if old.is_empty() {
            return Ok(());
        }
        Err(CommandError::new(Exit::Refused, format!("release 0.9.0 on {old} could leave an old secret its rights"))
            .hint("no token was changed; finish the upgrade first: kvctl rolling-restart --upgrade PATH")
            .hint("tokens can still be created, rotated and revoked"))
    }

    fn managed_cluster(&self) -> &ClusterHandle {
        self.cluster.as_ref().expect("invariant: only a managed cluster is reached without its API")
    }

    pub(super) async fn change(
        &self,
        session: &Session,
        change: &TokenChange,
    ) -> Result<TokenChangeDocument, CommandError> {
        self.change_and_reveal(session, change, &|| Ok(())).await
    }

    /// Makes a change. `reveal` is called as soon as the nodes have stored it, before a delivery that may take long.
    pub(super) async fn change_and_reveal(
        &self,
        session: &Session,
        change: &TokenChange,
        reveal: &dyn Fn() -> Result<(), CommandError>,
    ) -> Result<TokenChangeDocument, CommandError> {
        let expected = self.preview(change)?;
        let mut document: TokenChangeDocument = match &self.access {
            Access::Api { client, .. } => client.change_tokens(change).await.map_err(change_error)?,
            Access::RunCommand => {
                let body = serde_json::to_vec(change).expect("invariant: strings and numbers serialize");
                self.managed_cluster().call_without_tunnel(session, "/v1/admin/change-tokens", Some(body)).await?
            }
            Access::File { .. } => {
                let decide = |listing: &TokenListDocument| decide(listing, change).map_err(refusal_error);
                return token_file::change(session, self.managed_cluster(), &decide).await;
            }
        };
        reveal()?;

        // A retry finds its change already made.
        if !document.effects.iter().any(|it| it.effect.is_change()) {
            document.effects = expected.effects;
        }
        // A node that has the revocation in its file needs no peer to learn it.
        let is_in_every_file = self.save_copy(session, &document.registry).await;
        document.nodes.has_quorum |= is_in_every_file && !change.needs_quorum();
        Ok(document)
    }

    /// Merges `registry` into the state directory's copy and delivers that. Returns whether every machine has it.
    pub(crate) async fn save_copy(&self, session: &Session, registry: &TokenRegistry) -> bool {
        let Some(cluster) = &self.cluster else { return false };
        let deadline = clock::monotonic_now() + session.settings.lock_timeout.unwrap_or(COPY_LOCK_TIMEOUT);
        loop {
            match token_file::merge(session, cluster, registry).await {
                Ok(was_delivered) => return was_delivered,
                Err(error) if error.is_contended() && clock::monotonic_now() < deadline => {
                    clock::sleep(LOCK_POLL_INTERVAL).await;
                }
                Err(error) => {
                    session.ui.warn(format!(
                        "warning: the token files may lack the newest tokens and revocations: {}\n         \
                         a cluster that loses all its volumes needs them; to update the files: kvctl certs sync",
                        error.message()
                    ));
                    return false;
                }
            }
        }
    }
}

async fn list_through_api(session: &Session) -> Result<(Access, TokenListDocument), ApiFailure> {
    let connect = async {
        let tunnels = dispatch::open_tunnels(session, ApiAccess::AnyNode).await?;
        let client = |timeout| session.client_of_nodes(timeout, "a token command");
        Ok((client(LIST_TIMEOUT)?, Access::Api { client: client(CHANGE_TIMEOUT)?, _tunnels: Box::new(tunnels) }))
    };
    let (client, access) = connect.await.map_err(ApiFailure::Unavailable)?;

    match client.tokens().await {
        Ok(listing) => Ok((access, listing)),
        Err(error) => Err(match error.problem().map(|problem| problem.status) {
            Some(404) => ApiFailure::Unavailable(
                CommandError::new(Exit::Refused, "the endpoint does not serve /v1/admin/tokens")
                    .hint("a load balancer may not forward /v1/admin/; in that case, use a node's own address"),
            ),
            Some(401 | 403) => ApiFailure::Refused(error.into()),
            _ => ApiFailure::Unavailable(error.into()),
        }),
    }
}

pub(super) fn decide(listing: &TokenListDocument, change: &TokenChange) -> Result<TokenDecision, TokenRefusal> {
    let TokenListDocument { tokens, registry, caller, .. } = listing;
    change.decide(TokenFacts { accepted: tokens, registry, caller: *caller, now_micros: clock::wall_micros() })
}

fn change_error(error: kvclient::Error) -> CommandError {
    match error.problem() {
        Some(problem) if problem.status == 409 => CommandError::new(Exit::Refused, problem.detail.clone())
            .hint("nothing was changed; another operator may have been faster: kvctl token list"),
        Some(_) => error.into(),
        // The client retries a change like a read, and so does not report a lost response as undetermined.
        None => CommandError::new(Exit::Undetermined, error.to_string())
            .hint("the change may have been made; check: kvctl token list"),
    }
}

pub(super) fn refusal_error(refusal: TokenRefusal) -> CommandError {
    let (usage, refused) =
        (CommandError::usage(refusal.to_string()), CommandError::new(Exit::Refused, refusal.to_string()));
    match refusal {
        TokenRefusal::Invalid(_) | TokenRefusal::SecretInUse(_) => usage,
        TokenRefusal::NameTaken(name) if name.ends_with(PREVIOUS_SUFFIX) => {
            usage.hint(format!("nothing was changed; first end that secret: kvctl token revoke {name}"))
        }
        TokenRefusal::NameTaken(name) => {
            usage.hint(format!("nothing was changed; to replace it: kvctl token rotate {name}"))
        }
        TokenRefusal::Unknown(_) => usage.hint("see: kvctl token list"),
        TokenRefusal::Expired(name) => {
            usage.hint(format!("nothing was changed; for example: kvctl token rotate {name} --expires 90d"))
        }
        TokenRefusal::KvctlToken(_) => refused
            .hint("nothing was changed; kvctl needs this token")
            .hint("to replace its admin token, run this where the cluster's state directory is: kvctl token rotate"),
        TokenRefusal::Declared(name) => refused
            .hint("nothing was changed; change its entry under `tokens:` in cluster.yaml, and apply the file")
            .hint(format!(
                "to rotate it, write `hash: [NEW, OLD]`, with NEW from: {}",
                format_rotation_command(&name, true)
            )),
        TokenRefusal::PreviousIsValid(name) => refused.hint(format!(
            "nothing was changed; revoke it when it is no longer in use: kvctl token revoke {name}.previous"
        )),
        TokenRefusal::LastAdmin => {
            refused.hint("nothing was changed; first create another: kvctl token create NAME --role admin")
        }
        TokenRefusal::TooMany | TokenRefusal::TooLarge => {
            CommandError::failed(refusal.to_string()).hint("nothing was changed; to see all tokens: kvctl token list")
        }
    }
}
