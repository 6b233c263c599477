//! A minimal keep-alive HTTP/1.1 connection over TLS, with one request in flight.
//!
//! There is no pooling, and no redirects or retries: failures go to the caller. The future that awaits a response also
//! polls the connection, so no task is spawned.

use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use kvnode_runtime::clock;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Timeout for connecting and for a request. It exceeds the server's timeout, so that the server's error is the one
/// reported.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Default port of an endpoint.
const HTTPS_PORT: u16 = 443;
/// Maximum response size: the largest value, plus headroom.
const MAX_RESPONSE_BYTES: usize = 2 * 1024 * 1024;

/// The address and credentials of one endpoint.
#[derive(Clone)]
pub struct LoadTarget {
    address: SocketAddr,
    /// All addresses of the endpoint's host name.
    addresses: Arc<[SocketAddr]>,
    /// The name that the server's certificate must match.
    name: ServerName<'static>,
    host: HeaderValue,
    authorization: HeaderValue,
    tls: TlsConnector,
    /// Timeout of each request.
    pub timeout: Duration,
}

/// A context's endpoint, certificate or token is invalid.
#[derive(Debug, thiserror::Error)]
#[error("{what} of this context cannot be used")]
pub struct LoadTargetError {
    what: String,
    source: Option<Box<dyn std::error::Error + Send + Sync>>,
}

impl LoadTargetError {
    fn new(what: impl Into<String>, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self { what: what.into(), source: Some(Box::new(source)) }
    }
}

/// The reason why a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LoadFailure {
    /// The connection was refused.
    Refused,
    /// Connecting failed for a reason other than a refusal.
    Connect,
    Broken,
    Timeout,
    /// The response had an unexpected status.
    Status(u16),
    /// A read found no value, or one of the wrong length.
    WrongValue,
}

impl LoadFailure {
    /// Returns the name used in reports.
    #[must_use]
    pub fn name(self) -> String {
        match self {
            Self::Refused => "refused".to_owned(),
            Self::Connect => "connect".to_owned(),
            Self::Broken => "broken".to_owned(),
            Self::Timeout => "timeout".to_owned(),
            Self::Status(status) => format!("status {status}"),
            Self::WrongValue => "invalid value".to_owned(),
        }
    }
}

impl LoadTarget {
    /// Builds a target for each endpoint. Host names are resolved once, here, so that DNS is not part of the
    /// measurement.
    ///
    /// # Errors
    /// An endpoint, the certificate or the token cannot be used.
    pub fn all(endpoints: &[String], ca_pem: &[u8], token: &str) -> Result<Vec<Self>, LoadTargetError> {
        let tls = tls_connector(ca_pem)?;

        let authorization = HeaderValue::from_str(&format!("Bearer {token}"));
        let mut authorization = authorization.map_err(|error| LoadTargetError::new("the token", error))?;
        authorization.set_sensitive(true);

        let target = |endpoint: &String| {
            let unusable = || LoadTargetError { what: format!("endpoint {endpoint}"), source: None };
            let authority = endpoint.trim_start_matches("https://").trim_end_matches('/');
            let uri: http::uri::Authority = authority.parse().map_err(|_| unusable())?;
            let host_name = uri.host().trim_start_matches('[').trim_end_matches(']');
            let looked_up = (host_name, uri.port_u16().unwrap_or(HTTPS_PORT)).to_socket_addrs();
            let addresses: Arc<[SocketAddr]> = looked_up.map_err(|_| unusable())?.collect();
            let address = *addresses.first().ok_or_else(unusable)?;
            let name = ServerName::try_from(host_name.to_owned()).map_err(|_| unusable())?;
            let host = HeaderValue::from_str(authority).map_err(|_| unusable())?;
            Ok(Self {
                address,
                addresses,
                name,
                host,
                authorization: authorization.clone(),
                tls: tls.clone(),
                timeout: TIMEOUT,
            })
        };
        endpoints.iter().map(target).collect()
    }

    /// Returns a target for each address of the host name that completes a TLS handshake.
    pub async fn responding_addresses(&self) -> Vec<Self> {
        let distinct: BTreeSet<SocketAddr> = self.addresses.iter().copied().collect();
        let probes = distinct.into_iter().map(|address| async move {
            let target = Self { address, ..self.clone() };
            Connection::open(&target).await.is_ok().then_some(target)
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    #[must_use]
    pub fn authorization(&self) -> &HeaderValue {
        &self.authorization
    }

    /// Opens a TLS connection, offering this application protocol.
    ///
    /// # Errors
    /// The TCP connection or the TLS handshake failed.
    pub async fn connect(&self, protocol: Option<&str>) -> Result<TlsStream<TcpStream>, LoadFailure> {
        let tcp = TcpStream::connect(self.address).await.map_err(|error| match error.kind() {
            std::io::ErrorKind::ConnectionRefused => LoadFailure::Refused,
            _ => LoadFailure::Connect,
        })?;
        tcp.set_nodelay(true).map_err(|_| LoadFailure::Connect)?;
        let tls = self.tls.with_alpn(protocol.into_iter().map(Vec::from).collect());
        tls.connect(self.name.clone(), tcp).await.map_err(|_| LoadFailure::Connect)
    }
}

/// Returns a connector that trusts only the certificates in `ca_pem`.
fn tls_connector(ca_pem: &[u8]) -> Result<TlsConnector, LoadTargetError> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca_pem) {
        let certificate = certificate.map_err(|error| LoadTargetError::new("the certificate", error))?;
        roots.add(certificate).map_err(|error| LoadTargetError::new("the certificate", error))?;
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| LoadTargetError::new("TLS", error))?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

type ConnectionFuture = Pin<Box<http1::Connection<TokioIo<TlsStream<TcpStream>>, Full<Bytes>>>>;

pub struct Connection {
    sender: SendRequest<Full<Bytes>>,
    driver: ConnectionFuture,
    /// Whether the server closed the connection. `driver` has then completed and must not be polled again.
    closed: bool,
    target: LoadTarget,
}

impl Connection {
    /// Opens a connection.
    ///
    /// # Errors
    /// Connecting failed or timed out.
    pub async fn open(target: &LoadTarget) -> Result<Self, LoadFailure> {
        let opened = async {
            http1::handshake(TokioIo::new(target.connect(None).await?)).await.map_err(|_| LoadFailure::Connect)
        };
        let opened = clock::until(clock::monotonic_now() + TIMEOUT, opened).await;
        let (sender, driver) = opened.unwrap_or(Err(LoadFailure::Connect))?;
        Ok(Self { sender, driver: Box::pin(driver), closed: false, target: target.clone() })
    }

    /// Writes a value.
    ///
    /// # Errors
    /// See [`LoadFailure`]. After any failure except `Status`, the caller must reconnect.
    pub(crate) async fn put(&mut self, path: &str, value: Bytes) -> Result<(), LoadFailure> {
        let (status, _) = self.send(Method::PUT, path, value, drain_body).await?;
        if status.is_success() { Ok(()) } else { Err(LoadFailure::Status(status.as_u16())) }
    }

    /// Deletes a key. A missing key is not an error.
    ///
    /// # Errors
    /// See [`Connection::put`].
    pub(crate) async fn delete(&mut self, path: &str) -> Result<(), LoadFailure> {
        let (status, _) = self.send(Method::DELETE, path, Bytes::new(), drain_body).await?;
        if status.is_success() { Ok(()) } else { Err(LoadFailure::Status(status.as_u16())) }
    }

    /// Reads a value and checks its length.
    ///
    /// # Errors
    /// See [`LoadFailure`]. After any failure except `Status` and `WrongValue`, the caller must reconnect.
    pub(crate) async fn get(&mut self, path: &str, length: usize) -> Result<(), LoadFailure> {
        let (status, body_length) = self.send(Method::GET, path, Bytes::new(), drain_body).await?;
        match status {
            StatusCode::OK if body_length == length => Ok(()),
            StatusCode::OK | StatusCode::NOT_FOUND => Err(LoadFailure::WrongValue),
            other => Err(LoadFailure::Status(other.as_u16())),
        }
    }

    /// Sends a request and reads the whole response, whatever its status.
    ///
    /// # Errors
    /// See [`LoadFailure`]. The caller must reconnect.
    pub async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), LoadFailure> {
        self.send(method, path, body, read_body).await
    }

    /// Like [`Connection::exchange`], with one more request header. Also returns the headers of the response.
    ///
    /// # Errors
    /// See [`Connection::exchange`].
    pub async fn exchange_with(
        &mut self,
        method: Method,
        path: &str,
        header: Option<(HeaderName, HeaderValue)>,
        body: Bytes,
    ) -> Result<(StatusCode, HeaderMap, Bytes), LoadFailure> {
        self.exchange_with_all(method, path, header, body).await
    }

    pub(crate) async fn exchange_with_all(
        &mut self,
        method: Method,
        path: &str,
        headers: impl IntoIterator<Item = (HeaderName, HeaderValue)>,
        body: Bytes,
    ) -> Result<(StatusCode, HeaderMap, Bytes), LoadFailure> {
        let mut request = self.request(method, path, body)?;
        request.headers_mut().extend(headers);
        let read = async |response: Response<Incoming>| {
            let (parts, body) = response.into_parts();
            Ok((parts.status, parts.headers, read_body(body).await?))
        };
        self.round_trip(request, read).await
    }

    /// Sends a GET whose response does not end, and returns its body. The body only advances while the returned future
    /// is polled.
    ///
    /// # Errors
    /// See [`LoadFailure`].
    pub async fn stream(mut self, path: &str) -> Result<(Incoming, impl Future + Unpin + use<>), LoadFailure> {
        let request = self.request(Method::GET, path, Bytes::new())?;
        let response = self.round_trip(request, async |response| Ok(response)).await?;
        match response.status() {
            StatusCode::OK => Ok((response.into_body(), self.driver)),
            other => Err(LoadFailure::Status(other.as_u16())),
        }
    }

    /// Whether another request can be sent. The server may have closed the connection after its last response.
    pub async fn is_open(&mut self) -> bool {
        if self.closed {
            return false;
        }

        let sender = &mut self.sender;
        // The driver does the connection's I/O, and completes only when the connection has ended.
        let driver = &mut self.driver;
        self.closed = tokio::select! {
            biased;
            _ = driver.as_mut() => true,
            ready = sender.ready() => ready.is_err(),
        };
        !self.closed
    }

    async fn send<T>(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
        consume_body: impl AsyncFnOnce(Incoming) -> Result<T, LoadFailure>,
    ) -> Result<(StatusCode, T), LoadFailure> {
        let request = self.request(method, path, body)?;
        let read = async |response: Response<Incoming>| {
            let status = response.status();
            Ok((status, consume_body(response.into_body()).await?))
        };
        self.round_trip(request, read).await
    }

    fn request(&self, method: Method, path: &str, body: Bytes) -> Result<Request<Full<Bytes>>, LoadFailure> {
        Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, self.target.host.clone())
            .header(header::AUTHORIZATION, self.target.authorization.clone())
            .body(Full::new(body))
            .map_err(|_| LoadFailure::Broken)
    }

    /// Sends `request` and passes its response to `read`. Meanwhile it polls the driver, which does the I/O.
    async fn round_trip<T>(
        &mut self,
        request: Request<Full<Bytes>>,
        read: impl AsyncFnOnce(Response<Incoming>) -> Result<T, LoadFailure>,
    ) -> Result<T, LoadFailure> {
        if self.closed {
            return Err(LoadFailure::Broken);
        }

        let sender = &mut self.sender;
        let exchange = async {
            sender.ready().await.map_err(|_| LoadFailure::Broken)?;
            read(sender.send_request(request).await.map_err(|_| LoadFailure::Broken)?).await
        };

        let driver = &mut self.driver;
        let closed = &mut self.closed;
        let driven = async {
            let mut exchange = pin!(exchange);
            tokio::select! {
                biased;
                response = exchange.as_mut() => return response,
                _ = driver.as_mut() => *closed = true,
            }
            // The connection may close right after a response, which can still be read.
            exchange.await
        };

        clock::until(clock::monotonic_now() + self.target.timeout, driven).await.unwrap_or(Err(LoadFailure::Timeout))
    }
}

/// Drains a body, so that the connection can be reused, and returns its length.
async fn drain_body(mut body: Incoming) -> Result<usize, LoadFailure> {
    let mut length = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| LoadFailure::Broken)?;
        length += frame.data_ref().map_or(0, Bytes::len);
        if length > MAX_RESPONSE_BYTES {
            return Err(LoadFailure::Broken);
        }
    }
    Ok(length)
}

async fn read_body(mut body: Incoming) -> Result<Bytes, LoadFailure> {
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| LoadFailure::Broken)?;
        bytes.extend_from_slice(frame.data_ref().map_or(&[][..], |data| &data[..]));
        if bytes.len() > MAX_RESPONSE_BYTES {
            return Err(LoadFailure::Broken);
        }
    }
    Ok(bytes.freeze())
}

/// Returns a few values of `size` random bytes, which cannot be compressed.
#[must_use]
pub fn random_values(size: usize, rng: &mut impl rand::Rng) -> Vec<Bytes> {
    const BLOCKS: usize = 16;
    let block = |_| {
        let mut bytes = BytesMut::zeroed(size);
        rng.fill_bytes(&mut bytes);
        bytes.freeze()
    };
    (0..BLOCKS).map(block).collect()
}
