//! The daemon's validated configuration. The order of precedence is flags, environment, file, defaults.
//!
//! Every setting has one name: `--listen-api` on the command line is `listen-api` in the file and `KVNODE_LISTEN_API`
//! in the environment. `flags`, `environment` and `file` collect the raw strings and their locations, and
//! [`parse::parse`] turns them into a [`Config`] or a list of all errors.
//! This crate opens no sockets and does not touch the data directory.

pub mod environment;
pub mod file;
pub mod flags;
pub mod log_filter;
pub mod parse;
pub mod raw;
pub mod units;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use protocol::id::{NodeName, ZoneName};

/// Everything a node needs to know at start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The node's name, unique in the cluster.
    pub name: NodeName,
    /// The node's zone, which is its failure domain.
    pub zone: ZoneName,
    /// The directory that holds the store. It is created with mode 0700.
    pub data_dir: PathBuf,
    pub addresses: Addresses,
    /// Peer addresses of seed nodes (`host:port`, normally TCP 7946). Empty for a standalone node.
    pub join: Vec<String>,
    /// With `None`, the node generates certificates and keys in its data directory.
    pub credentials: Option<Credentials>,
    /// Further DNS names and IP addresses of a generated certificate, as a certificate spells them.
    pub certificate_hosts: Vec<String>,
    /// The directory that receives the generated CA's certificate and a write token.
    pub client_dir: Option<PathBuf>,
    /// A second certificate for the API port, from any CA.
    pub api_certificate: Option<ApiCertificate>,
    /// File of token hashes. If this and `credentials` are both `None`, one is generated in the data directory.
    pub tokens_file: Option<PathBuf>,
    pub authentication: Authentication,
    /// Networks, as address and prefix length, of proxies whose `X-Forwarded-For` header is trusted.
    pub trusted_proxies: Vec<(IpAddr, u8)>,
    /// The exact set of nodes that form the first ring. If empty, the node waits for `kvctl`.
    pub bootstrap: Vec<NodeName>,
    /// Replication factor of a ring formed by this node. `None` means 3, or the number of nodes if that is lower.
    pub replicas: Option<u8>,
    /// The number of partitions in a ring that this node forms.
    pub partitions: u32,
    /// Number of event loop threads; 0 means one per CPU.
    pub worker_threads: usize,
    pub storage: StorageSettings,
    pub limits: Limits,
    /// How long SIGTERM waits for requests in flight.
    pub drain_timeout: Duration,
    pub log: LogSettings,
}

/// Bind addresses and advertised addresses of the three listeners. An advertised wildcard address stands for the
/// host's own, which the daemon detects before it starts the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addresses {
    /// The listen address of the REST API (TLS).
    pub listen_api: SocketAddr,
    /// The listen address of the peer protocol (mutual TLS).
    pub listen_peer: SocketAddr,
    /// The listen address for gossip (UDP).
    pub listen_gossip: SocketAddr,
    /// REST address advertised to others.
    pub advertise_api: SocketAddr,
    /// Peer address advertised to others.
    pub advertise_peer: SocketAddr,
    /// Gossip address advertised to others.
    pub advertise_gossip: SocketAddr,
}

/// Paths of the node's certificates and keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The cluster's CA certificate, PEM.
    pub ca_file: PathBuf,
    /// This node's certificate, PEM; its name is `<name>.kvnode.internal`.
    pub cert_file: PathBuf,
    /// This node's private key, PEM, mode 0600.
    pub key_file: PathBuf,
    /// The gossip keyring, mode 0600: one base64 key of 32 bytes per line. The first key encrypts.
    pub gossip_key_file: PathBuf,
}

/// Paths of the certificate that faces clients, and of its key. Both are PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiCertificate {
    pub cert_file: PathBuf,
    pub key_file: PathBuf,
}

/// Whether API requests need a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authentication {
    /// Requests need a bearer token, which has a role.
    Tokens,
    /// No authentication. Allowed only on loopback.
    Off,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageSettings {
    pub engine: StorageEngine,
    /// Page cache size. `None` derives it from the available memory.
    pub cache_bytes: Option<u64>,
    /// Client writes are refused when less than this percentage of the disk is free.
    pub disk_floor_percent: u8,
    /// Limit on the hints stored for each unreachable node.
    pub hint_bytes: u64,
    /// Age past which a hint turns into a full push of its partition.
    pub hint_age: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StorageEngine {
    /// The sled engine, with group commit.
    Sled,
    /// The fjall engine, with group commit.
    Fjall,
    /// An in-memory engine without persistence, intended for experiments.
    Memory,
}

/// Limits of the client API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    pub max_value_bytes: usize,
    /// Maximum number of concurrent client connections.
    pub max_connections: usize,
    /// Maximum number of concurrent client operations.
    pub max_in_flight: usize,
}

/// The logging settings. Logs go to standard error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSettings {
    /// `tracing` filter, for example `info` or `kvnode=debug`.
    pub filter: String,
    /// Whether to log one JSON object per line instead of text.
    pub json: bool,
}
