//! A typed client of the REST API, for applications and for kvctl. [`Client::from_env`] finds the cluster.
//!
//! A call tries each endpoint in turn, and hedges if one stays silent (see `round`). A request that was certainly not
//! applied (connection refused, 503 with outcome `not_applied`) moves on to the next endpoint. A request that may have
//! been applied (a broken connection, a timeout, outcome `unknown`, a load balancer's 502, 503 or 504) is retried if it
//! is a read or has an idempotency key. Other writes are retried only with [`Config::repeat_unknown_writes`], because a
//! repeated put may overwrite another client's write. Behind a load balancer each attempt may reach another node, so
//! the call cycles through the endpoints until its deadline (see `retry`). The client never follows redirects and uses
//! no proxy.

#![warn(missing_docs)]

mod atomic;
mod background;
mod call;
mod clock;
mod conditional;
mod credentials;
mod endpoints;
mod environment;
mod error;
mod issue_time;
mod key_in_query;
pub mod line;
mod line_page;
mod lock;
mod mirror;
mod operations;
mod pools;
mod queue;
mod read_ahead;
mod renew;
mod response;
mod retry;
mod round;
mod scan;
mod send;
mod sessions;
mod trust;
mod update;
mod watch;

pub use conditional::{Changed, Precondition};
pub use environment::EnvironmentError;
pub use error::{Attempt, BuildError, Error};
#[doc(hidden)]
pub use issue_time::IssueTime;
#[doc(hidden)]
pub use line_page::LinePage;
pub use lock::{Lock, Lost};
pub use mirror::Mirror;
pub use operations::{Form, Found, ListQuery, Options, Page, Probe, PutOptions, Receipt, Version};
#[doc(hidden)]
pub use read_ahead::PageAhead;
pub use renew::Renewed;
pub use scan::Scan;
pub use trust::Trust;
pub use update::WriteError;
pub use watch::{Event, Watching};

pub use kvnode_api::types;
pub use protocol::quorum::Consistency;

use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use endpoints::{EndpointOrder, EndpointTable};

/// Further calls on keys wait their turn, so that a burst does not open a connection for each.
const MAX_CONCURRENT_CALLS: usize = 64;

/// The endpoints, credentials and retry settings of a [`Client`].
#[derive(Clone)]
pub struct Config {
    /// Nodes as `https://host:port`, in order of preference; at least one. Each address of a host counts as a node.
    pub endpoints: Vec<String>,
    /// The CA certificates that sign the nodes' certificates, as PEM.
    pub ca_pem: Vec<u8>,
    /// The bearer token, or `None` if the nodes run without authentication.
    pub token: Option<String>,
    /// The time limit of one call, across all endpoints and retries.
    pub timeout: Duration,
    /// Whether a write of unknown outcome is retried on the next endpoint.
    pub repeat_unknown_writes: bool,
    /// Static addresses for host names that DNS does not resolve. Ports are taken from the endpoints.
    pub names: Vec<(String, IpAddr)>,
}

impl Config {
    /// Creates a config with a timeout of 10 s that does not retry writes of unknown outcome.
    #[must_use]
    pub fn new(endpoints: Vec<String>, ca_pem: Vec<u8>, token: Option<String>) -> Self {
        Self {
            endpoints,
            ca_pem,
            token,
            timeout: Duration::from_secs(10),
            repeat_unknown_writes: false,
            names: Vec::new(),
        }
    }
}

impl std::fmt::Debug for Config {
    /// Formats the configuration without the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Config")
            .field("endpoints", &self.endpoints)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// A client of one cluster. It is cheap to clone, and clones share connections.
#[derive(Clone)]
pub struct Client {
    credentials: Arc<credentials::Credentials>,
    pool: pools::PoolKind,
    endpoints: Arc<[String]>,
    table: Arc<Mutex<EndpointTable>>,
    order: EndpointOrder,
    call_slots: Arc<tokio::sync::Semaphore>,
    /// Each running cleanup holds a receiver.
    cleanups: tokio::sync::watch::Sender<()>,
    timeout: Duration,
    repeat_unknown_writes: bool,
    /// False if the caller wants the view of one particular node, which gets one attempt per call.
    may_use_any_node: bool,
    /// The encoded prefix that this client's batches delete.
    deleted_prefix: Option<String>,
    /// Whether pages of keys include the saved versions of Terraform states; `None` for the default.
    lists_history: Option<bool>,
    /// Set if the requests are those of a restore, which a closed cluster serves.
    restore: Option<RestoreCreates>,
    /// Whether the requests keep a lease alive, and so go before the application's.
    is_for_leases: bool,
    /// The node to which the endpoint relays views and admin requests.
    relay_target: Option<Arc<str>>,
    sessions: Arc<sessions::SessionPool>,
    cluster_time: Arc<Mutex<issue_time::ClusterTime>>,
    /// When a node last refused a call because of the token's rate.
    rate_limited_at: Arc<Mutex<Option<Instant>>>,
    /// Set only in the clone that sends the attempts of one write.
    issue_time: Option<IssueTime>,
}

/// How a restore asks a closed cluster to create its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RestoreCreates {
    WithVotes,
    WithoutVotes,
}

impl Client {
    /// Validates the config and creates a client, without connecting.
    pub fn new(config: &Config) -> Result<Self, BuildError> {
        if config.endpoints.is_empty() {
            return Err(BuildError::NoEndpoint);
        }
        let endpoints = config.endpoints.iter().map(|text| parse_endpoint(text)).collect::<Result<Arc<[_]>, _>>()?;
        Ok(Self {
            credentials: Arc::new(credentials::Credentials::new(config)?),
            pool: pools::PoolKind::Application,
            table: new_table(&endpoints),
            endpoints,
            order: EndpointOrder::From(0),
            call_slots: Arc::new(tokio::sync::Semaphore::new(MAX_CONCURRENT_CALLS)),
            cleanups: tokio::sync::watch::Sender::new(()),
            timeout: config.timeout,
            repeat_unknown_writes: config.repeat_unknown_writes,
            may_use_any_node: true,
            deleted_prefix: None,
            lists_history: None,
            restore: None,
            is_for_leases: false,
            relay_target: None,
            sessions: sessions::SessionPool::new(),
            cluster_time: Arc::default(),
            rate_limited_at: Arc::default(),
            issue_time: None,
        })
    }

    /// Makes this client and its clones read the files again when they change or are refused, so that they follow a
    /// rotation. `ca_file` is a [`Trust`] setting. [`Client::from_env`] does this by itself.
    #[must_use]
    pub fn following_files(self, ca_file: &Path, token_file: &Path) -> Self {
        self.credentials.follow(ca_file, Some(token_file));
        self
    }

    /// Like [`Client::following_files`], for a client whose token comes from no file.
    #[doc(hidden)]
    #[must_use]
    pub fn following_ca_file(self, ca_file: &Path) -> Self {
        self.credentials.follow(ca_file, None);
        self
    }

    /// Makes the client rank its endpoints at random, so that many clients spread over the nodes. It then also follows
    /// replaced nodes if it was given only one, and sends reads and conditional writes straight to a key's replica.
    #[must_use]
    pub fn balanced(self) -> Self {
        Self { order: EndpointOrder::Random(rand::random()), ..self }
    }

    /// Returns the configured endpoints, without a trailing `/`.
    #[must_use]
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// Returns one client per endpoint, in order, for querying each node's own view. They share connections and make
    /// one attempt per call.
    #[must_use]
    pub fn each_endpoint(&self) -> Vec<Self> {
        let single_endpoint_client = |endpoint: &String| Self {
            endpoints: Arc::from([endpoint.clone()]),
            table: new_table(std::slice::from_ref(endpoint)),
            may_use_any_node: false,
            ..self.clone()
        };
        self.endpoints.iter().map(single_endpoint_client).collect()
    }

    /// Returns a client whose views, metrics and admin requests are handled by the node `name`, whichever node receives
    /// them. Calls on keys and probes are not relayed.
    #[doc(hidden)]
    #[must_use]
    pub fn relayed_to(&self, name: &str) -> Self {
        Self { relay_target: Some(kvnode_api::key_text::encode(name.as_bytes()).into()), ..self.clone() }
    }

    /// Returns a client for deleting all keys with a prefix. Nodes write its batches to their audit log, and refuse any
    /// batch that does something else.
    #[must_use]
    pub fn deleting_prefix(&self, prefix: &[u8]) -> Self {
        Self { deleted_prefix: Some(kvnode_api::key_text::encode(prefix)), ..self.clone() }
    }

    /// Returns a client that a closed cluster serves if it has an admin token, and whose bootstrap forms a closed one.
    #[doc(hidden)]
    #[must_use]
    pub fn restoring(&self) -> Self {
        Self { restore: Some(RestoreCreates::WithVotes), ..self.clone() }
    }

    /// Returns a client whose batches ask a closed cluster to write their creates without a vote, if this one is
    /// [restoring](Client::restoring). Once a create was sent without that request, it must never be sent with it.
    #[doc(hidden)]
    #[must_use]
    pub fn restoring_without_votes(&self) -> Option<Self> {
        self.restore.map(|_| Self { restore: Some(RestoreCreates::WithoutVotes), ..self.clone() })
    }

    /// Returns a client whose gets and conditional writes of small values go before the token's other requests.
    #[doc(hidden)]
    #[must_use]
    pub fn for_leases(&self) -> Self {
        Self { is_for_leases: true, ..self.clone() }
    }

    /// Returns a client whose listings and watches include or omit the saved versions of Terraform states.
    #[doc(hidden)]
    #[must_use]
    pub fn listing_history(&self, is_included: bool) -> Self {
        Self { lists_history: Some(is_included), ..self.clone() }
    }

    /// Returns a client that starts with endpoint `number`, modulo the number of endpoints, unless that has
    /// failed. Use it to spread many calls over all nodes.
    #[must_use]
    pub fn preferring(&self, number: usize) -> Self {
        Self { order: EndpointOrder::From(number), ..self.clone() }
    }

    fn for_locks(&self) -> Self {
        Self { pool: pools::PoolKind::Locks, ..self.clone() }
    }

    fn table(&self) -> MutexGuard<'_, EndpointTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn new_table(endpoints: &[String]) -> Arc<Mutex<EndpointTable>> {
    Arc::new(Mutex::new(EndpointTable::new(endpoints, clock::monotonic_now())))
}

fn parse_endpoint(text: &str) -> Result<String, BuildError> {
    let bare = text.trim_end_matches('/');
    let is_https_origin = |uri: &http::Uri| {
        uri.scheme_str() == Some("https") && uri.host().is_some() && uri.path() == "/" && uri.query().is_none()
    };
    match bare.parse::<http::Uri>() {
        Ok(uri) if is_https_origin(&uri) => Ok(bare.to_owned()),
        _ => Err(BuildError::BadEndpoint { text: text.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_config_is_refused_with_its_reason() {
        fn check(endpoints: &[&str], ca_pem: &[u8], token: Option<&str>, expected: &str) {
            let endpoints = endpoints.iter().map(ToString::to_string).collect();
            let built = Client::new(&Config::new(endpoints, ca_pem.to_vec(), token.map(str::to_owned)));
            assert_eq!(built.err().map(|error| error.to_string()).as_deref(), Some(expected));
        }
        check(&[], b"", None, "no endpoint was given");
        check(&["http://a:1"], b"", None, "\"http://a:1\" is not an endpoint of the form https://host:port");
        check(&["https://a:1/v1"], b"", None, "\"https://a:1/v1\" is not an endpoint of the form https://host:port");
        check(
            &["https://a:1"],
            b"",
            Some("a\nb"),
            "the token contains characters that are not allowed in an HTTP header",
        );
        check(&["https://a:1"], b"", None, "the CA certificate cannot be used: it contains no certificate");
    }
}
