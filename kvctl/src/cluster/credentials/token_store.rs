//! Reads and changes a cluster's tokens through the API, or through the state directory if the nodes cannot do it.
//!
//! That is the case while none responds, while one runs release 0.8.0, and if kvctl has lost its own token. After a
//! change through the API, the state directory gets a copy, so that the tokens outlast the loss of all volumes.

use std::any::Any;
use std::time::Duration;

use kvclient::Client;
use kvnode_api::tokens::{
    TokenChange, TokenChangeDocument, TokenDecision, TokenFacts, TokenHash, TokenListDocument, TokenRefusal,
    TokenRegistry,
};
use kvnode_runtime::clock;

use super::token_file;
use crate::cluster::dispatch::{self, ClusterHandle, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::ApiAccess;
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
}

enum Access {
    Api { client: Client, _tunnels: Box<dyn Any> },
    File { reason: String },
}

/// The reason that the API was not used.
enum ApiFailure {
    /// A node has refused the token, which the state directory must not get around.
    Refused(CommandError),
    OldNodes,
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
            Ok((access, listing)) => return Ok(Self { cluster, access, listing }),
            Err(failure) => failure,
        };
        match (failure, cluster.filter(|_| may_use_file)) {
            (ApiFailure::OldNodes, Some(cluster)) => {
                dispatch::refresh_credentials(session, target).await;
                let mut store = Self::of_file(cluster, "release 0.8.0 still runs on some nodes")?;
                store.listing.nodes.too_old.push("some nodes".to_owned());
                Ok(store)
            }
            (ApiFailure::Unavailable(error), Some(cluster)) => {
                dispatch::refresh_credentials(session, target).await;
                let reason = error.message();
                Self::of_file(cluster, reason)
                    .map_err(|failure| failure.hint(format!("the nodes could not be asked either: {reason}")))
            }
            (ApiFailure::OldNodes, None) => Err(CommandError::new(Exit::Refused, "the nodes do not manage tokens")
                .hint("nothing was changed; finish the upgrade from release 0.8.0, or change their token files")
                .hint("a load balancer may not forward /v1/admin/; in that case, use a node's own address")),
            (ApiFailure::Refused(error) | ApiFailure::Unavailable(error), _) => Err(error),
        }
    }

    pub(super) fn of_file(cluster: ClusterHandle, reason: &str) -> Result<Self, CommandError> {
        let listing = token_file::list(cluster.dir())?;
        Ok(Self { cluster: Some(cluster), access: Access::File { reason: reason.to_owned() }, listing })
    }

    /// Says why the state directory is used, if it is.
    pub(crate) fn file_reason(&self) -> Option<&str> {
        match &self.access {
            Access::Api { .. } => None,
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
        if !self.listing.nodes.too_old.is_empty() && token_file::needs_registry(change) {
            return Err(token_file::old_nodes_error());
        }
        // The copy may lack an update, which this one would undo.
        if let (Some(reason), TokenChange::Update { .. }) = (self.file_reason(), change) {
            return Err(CommandError::failed(format!("a token is updated only through the nodes: {reason}"))
                .hint("nothing was changed; see: kvctl cluster status"));
        }
        decide(&self.listing, change).map_err(refusal_error)
    }

    /// Makes a change. `on_stored` is called as soon as it will last, before a delivery that may fail.
    pub(super) async fn change(
        &self,
        session: &Session,
        change: &TokenChange,
        on_stored: &dyn Fn() -> Result<(), CommandError>,
    ) -> Result<TokenChangeDocument, CommandError> {
        let expected = self.preview(change)?;
        let Access::Api { client, .. } = &self.access else {
            let cluster = self.cluster.as_ref().expect("invariant: only a managed cluster has a token file");
            let decide = |listing: &TokenListDocument| decide(listing, change).map_err(refusal_error);
            return token_file::change(session, cluster, change, &decide, on_stored).await;
        };

        let mut document = client.change_tokens(change).await.map_err(change_error)?;
        on_stored()?;
        // A retry finds its change already made.
        if !document.effects.iter().any(|it| it.effect.is_change()) {
            document.effects = expected.effects;
        }
        // A node that has the revocation in its file needs no peer to learn it.
        document.nodes.has_quorum |= self.save_copy(session, &document.registry).await;
        Ok(document)
    }

    /// Merges `registry` into the state directory's copy and delivers that. Returns whether every machine has it.
    pub(super) async fn save_copy(&self, session: &Session, registry: &TokenRegistry) -> bool {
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
        Ok(listing) if listing.nodes.too_old.is_empty() => Ok((access, listing)),
        Ok(_) => Err(ApiFailure::OldNodes),
        Err(error) => Err(match error.problem().map(|problem| problem.status) {
            Some(404) => ApiFailure::OldNodes,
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
