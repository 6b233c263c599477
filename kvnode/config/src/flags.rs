//! The command line. Every flag is also a key of the configuration file, by the same name, and a variable.
//!
//! Values stay strings here. `parse` validates them, so that flags and the file follow the same rules and all errors
//! are reported together.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use super::raw::{RawSettings, SettingLocation};

/// kvnode: a node of a leaderless, replicated, linearizable key-value store.
///
/// With only --data-dir, kvnode runs as a single node on loopback. On its first start it creates a CA, a certificate
/// and a token in that directory, and prints a curl command to try. With --join and certificates it runs as part of
/// a cluster, usually started by `kvctl cluster up`.
#[derive(Debug, Parser)]
#[command(name = "kvnode", version, max_term_width = 110, args_conflicts_with_subcommands = true)]
#[command(after_help = "Every setting is also a variable: KVNODE_DATA_DIR for --data-dir. Flags override variables, \
                        which override the file.\n\n\
                        Examples:\n  kvnode --data-dir ./data\n  kvnode --config /etc/kvnode/kvnode.toml")]
pub struct CommandLine {
    /// What to do instead of running.
    #[command(subcommand)]
    pub action: Option<Action>,
    /// Settings.
    #[command(flatten)]
    pub run: RunFlags,
}

/// Things other than running.
#[derive(Debug, Subcommand)]
pub enum Action {
    /// Validate the configuration and report every error with its location (exit 0: valid, 2: invalid)
    #[command(after_help = "Example:\n  kvnode check-config --config /etc/kvnode/kvnode.toml")]
    CheckConfig(Box<RunFlags>),
    /// Create the certificate, keys and token file for one node of a cluster that is run without kvctl
    #[command(after_help = "Example:
  kvnode make-credentials --authority authority --name a1 --host 10.0.1.10 --out a1")]
    MakeCredentials(MakeCredentials),
    /// Add a token to the token file of a cluster that is run without kvctl, and print it once
    #[command(after_help = "Example:\n  kvnode make-token --tokens-file authority/tokens --name shop --role write \
                            --prefix shop/ --expires 90d\n\nThen copy the file to every node, which loads it within seconds.")]
    MakeToken(MakeToken),
    /// Probe the node on this host; needs no token (exit 0: passed, 1: failed or unreachable)
    #[command(after_help = "Example:\n  kvnode health --config /etc/kvnode/kvnode.toml")]
    Health(HealthFlags),
}

/// The probe to run, and where the node listens.
#[derive(Debug, Args)]
pub struct HealthFlags {
    /// Check that the node is alive (/livez), instead of ready for requests (/readyz)
    #[arg(long)]
    pub live: bool,
    /// Readiness check to skip
    #[arg(long, value_name = "CHECK", value_parser = ["quorum", "disk"], conflicts_with = "live")]
    pub exclude: Option<String>,
    /// How long to wait for the response
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = super::units::parse_duration)]
    pub timeout: std::time::Duration,
    /// The node's configuration file [env: KVNODE_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The node's API address [env: KVNODE_LISTEN_API] [default: 127.0.0.1:8080]
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen_api: Option<String>,
}

impl HealthFlags {
    /// Returns the flags that locate the node.
    #[must_use]
    pub fn node_flags(&self) -> RunFlags {
        RunFlags { config: self.config.clone(), listen_api: self.listen_api.clone(), ..RunFlags::default() }
    }
}

/// A new token and its limits.
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct MakeToken {
    /// Token file to add the token to; created if it is missing
    #[arg(long, value_name = "FILE")]
    pub tokens_file: PathBuf,
    /// Name of the token, shown in logs and metrics
    #[arg(long, value_name = "NAME")]
    pub name: String,
    /// Role of the token: metrics, read, write or admin
    #[arg(long, value_name = "ROLE", default_value = "read")]
    pub role: String,
    /// Restrict the token to keys with this prefix
    #[arg(long, value_name = "PREFIX")]
    pub prefix: Option<String>,
    /// When it expires: a duration such as 90d, a date, or an RFC 3339 timestamp [default: never]
    #[arg(long, value_name = "WHEN")]
    pub expires: Option<String>,
    /// Requests per second on each node; more are refused with 429 [default: no limit]
    #[arg(long, value_name = "N")]
    pub rate: Option<String>,
    /// `off`: never slow this token down for other tokens, nor them for it [default: on]
    #[arg(long, value_name = "on|off")]
    pub pacing: Option<String>,
}

/// Whose credentials, and where to.
#[derive(Debug, Args)]
pub struct MakeCredentials {
    /// Directory with the cluster's CA, gossip key and admin token; created on first use
    #[arg(long, value_name = "DIR")]
    pub authority: PathBuf,
    /// Name of the node
    #[arg(long, value_name = "NAME")]
    pub name: String,
    /// Address or DNS name that clients use for the node, added to its certificate; may be repeated
    #[arg(long, value_name = "HOST")]
    pub host: Vec<String>,
    /// Output directory for the node's files; copy it to the node's host
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// Replace files of another CA in the output directory; every client then needs the new CA and a new token
    #[arg(long)]
    pub replace_ca: bool,
    /// Also put ca.pem and a write token into this directory, readable by every user [env: KVNODE_CLIENT_DIR]
    #[arg(long, value_name = "DIR")]
    pub client_dir: Option<PathBuf>,
}

/// The settings as flags.
#[derive(Debug, Default, Args)]
pub struct RunFlags {
    /// Configuration file (TOML, keys named like these flags); flags and variables override its settings
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Use the defaults for a container: data in /var/lib/kvnode, and all three ports on every address
    #[arg(long)]
    container: bool,
    /// Name of this node, unique in the cluster: a-z, 0-9 and '-', 1 to 63 characters [default: n1]
    #[arg(long, value_name = "NAME", help_heading = "Identity")]
    name: Option<String>,
    /// Failure domain of this node; the replicas of a key are spread over zones [default: a]
    #[arg(long, value_name = "ZONE", help_heading = "Identity")]
    zone: Option<String>,
    /// Data directory, created with access for the owner only; required
    #[arg(long, value_name = "DIR", help_heading = "Identity")]
    data_dir: Option<String>,
    /// Listen here for the REST API over TLS [default: 127.0.0.1:8080]
    #[arg(long, value_name = "ADDRESS:PORT", help_heading = "Network")]
    listen_api: Option<String>,
    /// Listen here for peers over mutual TLS, TCP [default: 127.0.0.1:7946]
    #[arg(long, value_name = "ADDRESS:PORT", help_heading = "Network")]
    listen_peer: Option<String>,
    /// Listen here for gossip, UDP [default: 127.0.0.1:7947]
    #[arg(long, value_name = "ADDRESS:PORT", help_heading = "Network")]
    listen_gossip: Option<String>,
    /// IP address advertised with each listener's port [default: the listener's; detected if that is 0.0.0.0 or ::]
    #[arg(long, value_name = "ADDRESS", help_heading = "Network")]
    advertise_address: Option<String>,
    /// REST address advertised to others [default: --listen-api]
    #[arg(long, value_name = "ADDRESS:PORT", help_heading = "Network")]
    advertise_api: Option<String>,
    /// Peer address advertised to others [default: --listen-peer]
    #[arg(long, value_name = "ADDRESS:PORT", help_heading = "Network")]
    advertise_peer: Option<String>,
    /// Gossip address advertised to others [default: --listen-gossip]
    #[arg(long, value_name = "ADDRESS:PORT", help_heading = "Network")]
    advertise_gossip: Option<String>,
    /// Seed nodes, separated by commas or spaces: addresses, or DNS names with any number of addresses; the port
    /// defaults to 7946; may be repeated; omit it to run a single node
    #[arg(long, value_name = "HOST:PORT", num_args = 1.., help_heading = "Cluster")]
    join: Vec<String>,
    /// Form the first ring from these nodes (comma-separated names) once all are up; ignored if a ring exists [default:
    /// wait for kvctl, or form a single-node ring if neither --join nor --ca-file is given]
    #[arg(long, value_name = "NAMES", num_args = 1.., help_heading = "Cluster")]
    bootstrap: Vec<String>,
    /// Replicas of each key in a ring that this node forms, 1 to 7 [default: 3, or the number of nodes if lower]
    #[arg(long, value_name = "NUMBER", help_heading = "Cluster")]
    replicas: Option<String>,
    /// Partitions of a ring that this node forms: a power of two, 1 to 4096 [default: 256]
    #[arg(long, value_name = "NUMBER", help_heading = "Cluster")]
    partitions: Option<String>,
    /// The cluster's CA certificate, PEM; requires the next three options [default: generated in the data directory]
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    ca_file: Option<String>,
    /// This node's certificate, PEM, for the name <NAME>.kvnode.internal
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    cert_file: Option<String>,
    /// This node's private key, PEM, mode 0600
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    key_file: Option<String>,
    /// Gossip keyring: one base64 key of 32 bytes per line; the first one encrypts; mode 0600
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    gossip_key_file: Option<String>,
    /// Further DNS name or IP address for the certificate that a single node generates; may be repeated
    #[arg(long, value_name = "HOST", help_heading = "Security")]
    certificate_host: Vec<String>,
    /// Put the generated ca.pem and a write token into this directory, readable by every user
    #[arg(long, value_name = "DIR", help_heading = "Security")]
    client_dir: Option<String>,
    /// Certificate chain for API clients, PEM, from any CA; peers still get --cert-file [default: --cert-file]
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    api_cert_file: Option<String>,
    /// Private key of --api-cert-file, PEM, mode 0600
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    api_key_file: Option<String>,
    /// Token hashes: lines of `role name sha256`, see make-token [default: generated in the data directory]
    #[arg(long, value_name = "FILE", help_heading = "Security")]
    tokens_file: Option<String>,
    /// API authentication: `tokens`, or `off` on loopback only [default: tokens]
    #[arg(long, value_name = "MODE", help_heading = "Security")]
    authentication: Option<String>,
    /// Network of proxies whose X-Forwarded-For header is trusted for logging, such as 10.0.9.0/24; may be repeated
    #[arg(long, value_name = "NETWORK", help_heading = "Security")]
    trusted_proxy: Vec<String>,
    /// Storage engine of a new store: sled, fjall, or memory (not persistent) [default: sled]
    #[arg(long, visible_alias = "engine", value_name = "ENGINE", help_heading = "Storage")]
    storage_engine: Option<String>,
    /// Page cache of the engine, at least 1MiB [default: up to a quarter of the memory, at least 64MiB]
    #[arg(long, value_name = "SIZE", help_heading = "Storage")]
    cache_size: Option<String>,
    /// Refuse client writes when less than this percentage of the disk is free, 0 to 50 and at most 1GiB; 0 also
    /// turns the disk reserve off [default: 5]
    #[arg(long, value_name = "PERCENT", help_heading = "Storage")]
    disk_floor: Option<String>,
    /// Hinted handoff limit for each unreachable node; beyond it, whole partitions are sent when it returns [default:
    /// 1GiB]
    #[arg(long, value_name = "SIZE", help_heading = "Storage")]
    hint_size: Option<String>,
    /// Maximum age of a hint; beyond it, the whole partition is sent instead [default: 3h]
    #[arg(long, value_name = "DURATION", help_heading = "Storage")]
    hint_age: Option<String>,
    /// Maximum value size, 1B to 1MiB [default: 1MiB]
    #[arg(long, value_name = "SIZE", help_heading = "Limits")]
    max_value_size: Option<String>,
    /// Maximum number of client connections, 1 to 65536 [default: 4096]
    #[arg(long, value_name = "NUMBER", help_heading = "Limits")]
    max_connections: Option<String>,
    /// Maximum number of client operations in flight, 1 to 65536; further ones must retry [default: 1024]
    #[arg(long, value_name = "NUMBER", help_heading = "Limits")]
    max_in_flight: Option<String>,
    /// Worker threads, at most 256; 0 means one per CPU [default: 0]
    #[arg(long, value_name = "NUMBER", help_heading = "Limits")]
    worker_threads: Option<String>,
    /// How long SIGTERM waits for requests in flight [default: 10s]
    #[arg(long, value_name = "DURATION", help_heading = "Limits")]
    drain_timeout: Option<String>,
    /// What to log: error, warn, info, debug, or a filter such as info,kvnode::node=debug [default: info]
    #[arg(long, value_name = "FILTER", help_heading = "Logs")]
    log_filter: Option<String>,
    /// Format of the log on standard error: human or json [default: human]
    #[arg(long, value_name = "FORMAT", help_heading = "Logs")]
    log_format: Option<String>,
}

impl RunFlags {
    /// Adds the flags that were given to `settings`. Call it last, because `--container` fills in what is still unset.
    pub fn collect(self, settings: &mut RawSettings) {
        let single = [
            ("name", self.name),
            ("zone", self.zone),
            ("data-dir", self.data_dir),
            ("listen-api", self.listen_api),
            ("listen-peer", self.listen_peer),
            ("listen-gossip", self.listen_gossip),
            ("advertise-address", self.advertise_address),
            ("advertise-api", self.advertise_api),
            ("advertise-peer", self.advertise_peer),
            ("advertise-gossip", self.advertise_gossip),
            ("replicas", self.replicas),
            ("partitions", self.partitions),
            ("ca-file", self.ca_file),
            ("cert-file", self.cert_file),
            ("key-file", self.key_file),
            ("gossip-key-file", self.gossip_key_file),
            ("client-dir", self.client_dir),
            ("api-cert-file", self.api_cert_file),
            ("api-key-file", self.api_key_file),
            ("tokens-file", self.tokens_file),
            ("authentication", self.authentication),
            ("storage-engine", self.storage_engine),
            ("cache-size", self.cache_size),
            ("disk-floor", self.disk_floor),
            ("hint-size", self.hint_size),
            ("hint-age", self.hint_age),
            ("max-value-size", self.max_value_size),
            ("max-connections", self.max_connections),
            ("max-in-flight", self.max_in_flight),
            ("worker-threads", self.worker_threads),
            ("drain-timeout", self.drain_timeout),
            ("log-filter", self.log_filter),
            ("log-format", self.log_format),
        ];
        for (name, value) in single {
            if let Some(text) = value {
                settings.set(name, vec![text], SettingLocation::Flag(name.to_owned()));
            }
        }

        let lists = [
            ("join", self.join),
            ("bootstrap", self.bootstrap),
            ("certificate-host", self.certificate_host),
            ("trusted-proxy", self.trusted_proxy),
        ];
        for (name, texts) in lists {
            if !texts.is_empty() {
                settings.set(name, texts, SettingLocation::Flag(name.to_owned()));
            }
        }

        if self.container {
            add_container_defaults(settings);
        }
    }
}

/// Fills in the unset settings for `--container`. The node listens on all interfaces, in the IP version that it
/// advertises.
fn add_container_defaults(settings: &mut RawSettings) {
    let is_ipv6 = settings.get("advertise-address").is_some_and(|value| value.texts.concat().contains(':'));
    let wildcard = |port: u16| format!("{}:{port}", if is_ipv6 { "[::]" } else { "0.0.0.0" });
    for (name, text) in [
        ("data-dir", "/var/lib/kvnode".to_owned()),
        ("listen-api", wildcard(8080)),
        ("listen-peer", wildcard(7946)),
        ("listen-gossip", wildcard(7947)),
    ] {
        if settings.get(name).is_none() {
            settings.set(name, vec![text], SettingLocation::Flag("container".to_owned()));
        }
    }
}

/// The name of every setting, and whether it is a list. The configuration file accepts only these keys.
pub const SETTINGS: &[(&str, bool)] = &[
    ("name", false),
    ("zone", false),
    ("data-dir", false),
    ("listen-api", false),
    ("listen-peer", false),
    ("listen-gossip", false),
    ("advertise-address", false),
    ("advertise-api", false),
    ("advertise-peer", false),
    ("advertise-gossip", false),
    ("join", true),
    ("bootstrap", true),
    ("replicas", false),
    ("partitions", false),
    ("ca-file", false),
    ("cert-file", false),
    ("key-file", false),
    ("gossip-key-file", false),
    ("certificate-host", true),
    ("client-dir", false),
    ("api-cert-file", false),
    ("api-key-file", false),
    ("tokens-file", false),
    ("authentication", false),
    ("trusted-proxy", true),
    ("storage-engine", false),
    ("cache-size", false),
    ("disk-floor", false),
    ("hint-size", false),
    ("hint-age", false),
    ("max-value-size", false),
    ("max-connections", false),
    ("max-in-flight", false),
    ("worker-threads", false),
    ("drain-timeout", false),
    ("log-filter", false),
    ("log-format", false),
];

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn flags_match_file_settings() {
        let command = CommandLine::command();
        let mut flags: Vec<String> = command
            .get_arguments()
            .filter_map(|argument| argument.get_long().map(str::to_owned))
            .filter(|flag| !["config", "container", "help", "version"].contains(&flag.as_str()))
            .collect();
        let mut settings: Vec<String> = SETTINGS.iter().map(|(name, _)| (*name).to_owned()).collect();
        flags.sort();
        settings.sort();
        assert_eq!(flags, settings);
    }
}
