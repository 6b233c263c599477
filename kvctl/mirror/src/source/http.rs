//! The HTTP client for Consul and etcd, with the TLS settings from the variables of their own tools.
//!
//! It follows no redirect and uses no proxy, so that a token goes only to the address that the user has named.

use std::error::Error as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kvclient::Trust;
use kvnode_runtime::clock;
use reqwest::{RequestBuilder, Response, Url};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::de::DeserializeOwned;

use crate::error::{Error, ErrorKind};

/// A source that sends nothing for this long counts as unreachable.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The largest response that is held in memory.
pub(super) const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// Returns an environment variable, unless it is empty.
pub type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Parses an address such as `https://host:2379`.
pub(super) fn parse_address(text: &str) -> Result<Url, Error> {
    let is_origin = |url: &Url| {
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        ["http", "https"].contains(&url.scheme()) && url.path() == "/" && url.query().is_none() && !has_credentials
    };
    // The message leaves out the address, which may hold a password.
    Url::parse(text).ok().filter(is_origin).ok_or_else(|| {
        Error::usage("the source's address must have the form http://HOST:PORT or https://HOST:PORT")
            .hint("give any credentials in the environment; see: kvctl mirror --help")
    })
}

/// Reads the file that the variable `name` points to.
pub(super) fn read_file(variables: Variables<'_>, name: &str) -> Result<Option<String>, Error> {
    let Some(path) = variables(name) else { return Ok(None) };
    let text = text_file::read(Path::new(&path), MAX_FILE_BYTES);
    text.map(Some).map_err(|error| Error::new(ErrorKind::Credentials, format!("cannot read {name}={path}: {error}")))
}

/// Builds a client from the variables that name the CA, the client's certificate and its key.
pub(super) fn build_client(
    variables: Variables<'_>,
    [ca, certificate, key]: [&str; 3],
) -> Result<reqwest::Client, Error> {
    let unusable = |name: &str| Error::new(ErrorKind::Credentials, format!("{name} names no usable PEM file"));
    let certificates = |pem: &[u8]| Vec::from_iter(CertificateDer::pem_slice_iter(pem).flatten());

    let mut roots = rustls::RootCertStore::empty();
    let ca_pem = read_file(variables, ca)?;
    let system_roots = || Trust::System.to_pem(&[]);
    roots.add_parsable_certificates(certificates(&ca_pem.clone().map_or_else(system_roots, String::into_bytes)));
    if ca_pem.is_some() && roots.is_empty() {
        return Err(unusable(ca));
    }

    let tls = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .expect("invariant: the provider supports the default versions")
        .with_root_certificates(roots);
    let tls = match read_file(variables, certificate)? {
        Some(chain) => {
            let key_pem = read_file(variables, key)?.unwrap_or_default();
            let private_key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(|_| unusable(key))?;
            tls.with_client_auth_cert(certificates(chain.as_bytes()), private_key).map_err(|_| unusable(certificate))?
        }
        None => tls.with_no_client_auth(),
    };

    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .http1_only()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_keepalive(KEEPALIVE_INTERVAL)
        .tcp_keepalive_interval(KEEPALIVE_INTERVAL)
        .tcp_keepalive_retries(3)
        .build()
        .map_err(|error| transport_error(&error))
}

pub(super) fn transport_error(error: &reqwest::Error) -> Error {
    let causes = std::iter::successors(error.source(), |cause| (*cause).source());
    let cause = causes.last().map_or_else(|| error.to_string(), ToString::to_string);
    let origin = error.url().map_or_else(|| "the source".to_owned(), |url| url.origin().ascii_serialization());
    let failure = Error::unavailable(format!("{origin} has failed: {cause}"));
    if cause.to_lowercase().contains("certificate") {
        return failure.hint("check the variables for the CA and the client's certificate; see: kvctl mirror --help");
    }
    failure
}

async fn unless_silent<T>(read: impl Future<Output = reqwest::Result<T>>) -> Result<T, Error> {
    match clock::until(clock::monotonic_now() + SILENCE_TIMEOUT, read).await {
        Some(result) => result.map_err(|error| transport_error(&error)),
        None => Err(Error::unavailable(format!("the source has sent nothing for {} s", SILENCE_TIMEOUT.as_secs()))),
    }
}

pub(super) async fn send(request: RequestBuilder) -> Result<Response, Error> {
    unless_silent(request.send()).await
}

pub(super) async fn read_body(mut response: Response) -> Result<Vec<u8>, Error> {
    let mut body = Vec::new();
    while let Some(chunk) = unless_silent(response.chunk()).await? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            let message = format!("one response of the source exceeds {} MiB", MAX_RESPONSE_BYTES >> 20);
            return Err(Error::usage(message).hint("mirror several longer prefixes instead"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Returns the start of an error's body, on one line.
pub(super) async fn read_reason(response: Response) -> String {
    const MAX_CHARS: usize = 300;
    let body = read_body(response).await.unwrap_or_default();
    String::from_utf8_lossy(&body).trim().chars().filter(|letter| !letter.is_control()).take(MAX_CHARS).collect()
}

pub(super) fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body)
        .map_err(|error| Error::unavailable(format!("the source's response is invalid: {error}")))
}
