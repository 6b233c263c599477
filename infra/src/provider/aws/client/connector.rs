//! The HTTP connector for all AWS requests. It rate-limits and logs them, and can restrict them to loopback for tests.
//!
//! It wraps the SDK's HTTPS connector (rustls with ring), which honours `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`. It
//! never retries, and reads only the first bytes of a form body, to find the action's name.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::rustls_provider::CryptoMode;
use aws_smithy_http_client::tls::{Provider, TlsContext, TrustStore};
use aws_smithy_http_client::{Builder, Connector};
use aws_smithy_runtime_api::client::http::{
    HttpClient, HttpConnector, HttpConnectorFuture, HttpConnectorSettings, SharedHttpClient, SharedHttpConnector,
};
use aws_smithy_runtime_api::client::orchestrator::HttpRequest;
use aws_smithy_runtime_api::client::result::ConnectorError;
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponents;

use super::rate_limit::CallRateLimiter;

/// Capacity of the call log. The first `up` of 100 nodes makes a few thousand calls.
const MAX_LOGGED_CALLS: usize = 100_000;
/// Bytes at the start of a form body that are searched for the action's name.
const ACTION_PREFIX_BYTES: usize = 200;
/// Largest CA bundle; the bundle of a Linux distribution has about 250 KiB.
const MAX_CA_BUNDLE_BYTES: u64 = 16 << 20;

/// A request that was sent to AWS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LoggedCall {
    /// The time of the request, measured from the creation of the AWS clients.
    pub at: Duration,
    /// The action, for example `CreateVpc`; for S3 the method and path.
    pub action: String,
}

/// A bounded log of the requests sent, in order.
#[derive(Debug, Clone, Default)]
pub struct CallLog(Arc<Mutex<Vec<LoggedCall>>>);

impl CallLog {
    fn add(&self, call: LoggedCall) {
        let mut calls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if calls.len() < MAX_LOGGED_CALLS {
            calls.push(call);
        }
    }

    /// Returns the number of logged calls.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }
}

#[derive(Debug)]
struct RequestGate {
    rate_limiter: Arc<CallRateLimiter>,
    log: CallLog,
    loopback_only: bool,
}

/// An HTTP client whose connections share one rate limiter, log and loopback restriction.
#[derive(Debug)]
struct GatedClient {
    inner: SharedHttpClient,
    gate: Arc<RequestGate>,
}

#[derive(Debug)]
struct GatedConnector {
    inner: SharedHttpConnector,
    gate: Arc<RequestGate>,
}

/// A request to a remote host was blocked.
#[derive(Debug, thiserror::Error)]
#[error("{host} is not on loopback, and only loopback is allowed here")]
struct NotLoopback {
    host: String,
}

/// Builds the HTTP client, which trusts the PEM file `ca` as well as the system's certificates. With `loopback_only`,
/// it refuses requests to other machines.
///
/// # Errors
/// `ca` cannot be read.
pub(crate) fn build_client(
    rate_limiter: Arc<CallRateLimiter>,
    log: CallLog,
    ca: Option<&PathBuf>,
    loopback_only: bool,
) -> Result<SharedHttpClient, std::io::Error> {
    let mut store = TrustStore::empty().with_native_roots(true);
    if let Some(path) = ca {
        store = store.with_pem_certificate(text_file::read_bytes(path, MAX_CA_BUNDLE_BYTES)?);
    }
    let tls = TlsContext::builder().with_trust_store(store).build().map_err(std::io::Error::other)?;

    // A remote proxy would carry even requests for loopback off this machine.
    let must_bypass_proxy = loopback_only && names_remote_proxy(|name| std::env::var(name).ok());
    let proxy = if must_bypass_proxy { ProxyConfig::disabled() } else { ProxyConfig::from_env() };
    let inner = https_client(tls, proxy);

    let gate = Arc::new(RequestGate { rate_limiter, log, loopback_only });
    Ok(SharedHttpClient::new(GatedClient { inner, gate }))
}

/// Builds the SDK's HTTPS client from a connector, because only the connector's builder has a proxy setting.
fn https_client(tls: TlsContext, proxy: ProxyConfig) -> SharedHttpClient {
    Builder::new().build_with_connector_fn(move |settings, components| {
        let mut connector = Connector::builder().tls_provider(Provider::Rustls(CryptoMode::Ring));
        connector.set_connector_settings(settings.cloned());
        connector.set_sleep_impl(components.and_then(RuntimeComponents::sleep_impl));
        connector.tls_context(tls.clone()).proxy_config(proxy.clone()).build()
    })
}

impl HttpClient for GatedClient {
    fn http_connector(&self, settings: &HttpConnectorSettings, components: &RuntimeComponents) -> SharedHttpConnector {
        let inner = self.inner.http_connector(settings, components);
        SharedHttpConnector::new(GatedConnector { inner, gate: Arc::clone(&self.gate) })
    }
}

impl HttpConnector for GatedConnector {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        if self.gate.loopback_only && !is_loopback(request.uri()) {
            let host = uri_authority(request.uri()).to_owned();
            return HttpConnectorFuture::ready(Err(ConnectorError::user(NotLoopback { host }.into())));
        }
        let inner = self.inner.clone();
        let gate = Arc::clone(&self.gate);
        HttpConnectorFuture::new(async move {
            gate.rate_limiter.admit().await;
            gate.log.add(LoggedCall { at: gate.rate_limiter.elapsed(), action: action_name(&request) });
            inner.call(request).await
        })
    }
}

/// Returns the `host:port` part of `scheme://host:port/path`.
fn uri_authority(uri: &str) -> &str {
    uri.split('/').nth(2).unwrap_or_default()
}

/// Whether the environment names a proxy on another machine, through which even requests to loopback would leave.
fn names_remote_proxy(read_variable: impl Fn(&str) -> Option<String>) -> bool {
    let names = ["ALL_PROXY", "HTTP_PROXY", "HTTPS_PROXY", "all_proxy", "http_proxy", "https_proxy"];
    names.into_iter().filter_map(read_variable).any(|proxy| {
        // A proxy has the form `[SCHEME://][USER@]HOST[:PORT]`, and `is_loopback` expects a URI without a user.
        let without_scheme = proxy.rsplit_once("://").map_or(proxy.as_str(), |(_, rest)| rest);
        let host_and_port = without_scheme.rsplit_once('@').map_or(without_scheme, |(_, rest)| rest);
        !host_and_port.is_empty() && !is_loopback(&format!("http://{host_and_port}"))
    })
}

#[must_use]
pub fn is_loopback(uri: &str) -> bool {
    // The authority is `HOST:PORT` or `[IPV6]:PORT`, and the port is optional.
    let authority = uri_authority(uri);
    let host = match authority.strip_prefix('[') {
        Some(ipv6_and_port) => ipv6_and_port.split(']').next().unwrap_or_default(),
        None => authority.rsplit_once(':').map_or(authority, |(host, _)| host),
    };
    // S3 may put a bucket's name before the host, as in `bucket.localhost`.
    host == "localhost"
        || host.ends_with(".localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Returns a request's action name: from a header for JSON APIs, the form for query APIs, or the method and path for
/// S3.
fn action_name(request: &HttpRequest) -> String {
    if let Some(target) = request.headers().get("x-amz-target") {
        // The header has the form `SERVICE.ACTION`.
        return target.rsplit('.').next().unwrap_or(target).to_owned();
    }
    let body = request.body().bytes().unwrap_or_default();
    let body_start = &body[..body.len().min(ACTION_PREFIX_BYTES)];
    let form = std::str::from_utf8(body_start).unwrap_or_default();
    match form.strip_prefix("Action=") {
        Some(rest) => rest.split('&').next().unwrap_or(rest).to_owned(),
        None => {
            // The path follows the third slash of `scheme://host/path`.
            let path = request.uri().splitn(4, '/').nth(3).unwrap_or_default();
            format!("{} /{path}", request.method())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_proxy_is_recognised() {
        for (proxy, remote) in [
            ("", false),
            ("127.0.0.1:3128", false),
            ("http://user:secret@localhost:3128/", false),
            ("proxy.example.com:3128", true),
            ("http://localhost:secret@proxy.example.com", true),
        ] {
            assert_eq!(names_remote_proxy(|name| (name == "https_proxy").then(|| proxy.to_owned())), remote, "{proxy}");
        }
    }

    #[test]
    fn recognises_loopback_uris() {
        for (uri, loopback) in [
            ("http://127.0.0.1:5000/", true),
            ("http://127.9.9.9/x", true),
            ("http://[::1]:5000/", true),
            ("http://localhost:5000/", true),
            ("http://bucket.localhost:5000/", true),
            ("https://ec2.us-east-1.amazonaws.com/", false),
            ("https://127.0.0.1.example.com/", false),
            ("http://10.0.0.1:5000/", false),
            ("http://169.254.169.254/latest", false),
            ("nonsense", false),
        ] {
            assert_eq!(is_loopback(uri), loopback, "{uri}");
        }
    }
}
