//! The connections of a client: one pool for each endpoint and purpose, created on first use.
//!
//! The HTTP library pools connections by host name, and cannot close the idle ones. Separate pools let a call choose one
//! of a name's addresses, and leave behind the connections that a load balancer has led to a hung node.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::endpoints::Endpoint;
use super::{BuildError, MAX_CONCURRENT_CALLS};
use crate::clock;

/// The time allowed for connecting, including TLS, before the next endpoint is tried.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Shorter than the server's idle timeout, so that the server never closes a connection just as a request is sent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// More than the largest cluster needs. Replaced nodes can fill the table, which is then cleared.
const MAX_POOLS: usize = 1024;

/// Locks have connections of their own, so that a renewal needs no handshake while a burst of calls uses all others.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum PoolKind {
    Application,
    Locks,
}

/// All connections that trust the same certificates.
pub(super) struct Pools {
    tls: rustls::ClientConfig,
    /// Static addresses, which take the place of DNS.
    pub(super) names: Vec<(String, IpAddr)>,
    open: Mutex<HashMap<(Endpoint, PoolKind), Pool>>,
}

struct Pool {
    http: reqwest::Client,
    created: Instant,
}

impl Pools {
    pub(super) fn new(ca_pem: &[u8], names: &[(String, IpAddr)]) -> Result<Arc<Self>, BuildError> {
        Ok(Arc::new(Self { tls: tls_config(ca_pem)?, names: names.to_vec(), open: Mutex::default() }))
    }

    pub(super) fn get(&self, endpoint: &Endpoint, kind: PoolKind) -> reqwest::Result<reqwest::Client> {
        let key = (endpoint.clone(), kind);
        let mut open = self.lock_pools();
        if let Some(pool) = open.get(&key) {
            return Ok(pool.http.clone());
        }

        // The pools of replaced nodes pile up over time. Those that are still needed are created again on demand.
        if open.len() >= MAX_POOLS {
            open.clear();
        }
        let http = self.build(endpoint)?;
        open.insert(key, Pool { http: http.clone(), created: clock::monotonic_now() });
        Ok(http)
    }

    /// Closes the endpoint's idle connections, unless they are newer than the attempt that found it silent.
    pub(super) fn close_older_than(&self, endpoint: &Endpoint, attempt_start: Instant) {
        self.lock_pools().retain(|(other, _), pool| other != endpoint || pool.created > attempt_start);
    }

    /// Returns the addresses of a host name, with port 0.
    pub(super) async fn look_up(&self, host: &str) -> std::io::Result<Vec<SocketAddr>> {
        let fixed: Vec<_> = self.static_addresses(host).collect();
        Ok(if fixed.is_empty() { tokio::net::lookup_host((host, 0)).await?.collect() } else { fixed })
    }

    fn static_addresses(&self, host: &str) -> impl Iterator<Item = SocketAddr> {
        self.names.iter().filter(move |(name, _)| name.eq_ignore_ascii_case(host)).map(|(_, ip)| (*ip, 0).into())
    }

    /// Creates the pool of an endpoint. It bypasses DNS if the endpoint or the client's config has an address for the
    /// host. If the config lists the host several times, the last entry wins.
    fn build(&self, endpoint: &Endpoint) -> reqwest::Result<reqwest::Client> {
        let mut builder = reqwest::Client::builder();
        if let Some(host) = host_name(&endpoint.url)
            && let Some(address) = endpoint.address.or_else(|| self.static_addresses(&host).last())
        {
            builder = builder.resolve(&host, address);
        }
        builder
            .tls_backend_preconfigured(self.tls.clone())
            .http1_only()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_max_idle_per_host(MAX_CONCURRENT_CALLS)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .tcp_nodelay(true)
            .build()
    }

    fn lock_pools(&self) -> MutexGuard<'_, HashMap<(Endpoint, PoolKind), Pool>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the host of a URL, unless it is an IP address.
pub(super) fn host_name(url: &str) -> Option<String> {
    reqwest::Url::parse(url).ok()?.domain().map(str::to_owned)
}

fn tls_config(ca_pem: &[u8]) -> Result<rustls::ClientConfig, BuildError> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca_pem) {
        let certificate = certificate.map_err(|error| BuildError::BadAuthority { reason: error.to_string() })?;
        roots.add(certificate).map_err(|error| BuildError::BadAuthority { reason: error.to_string() })?;
    }
    if roots.is_empty() {
        return Err(BuildError::BadAuthority { reason: "it contains no certificate".to_owned() });
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| BuildError::BadAuthority { reason: error.to_string() })?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(config)
}
