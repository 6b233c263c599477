//! Client connections: TLS 1.2 or 1.3, then HTTP/1.1 or HTTP/2 ([`super::http2`]) as chosen by ALPN.
//!
//! If `admission` has no room for a connection, it is closed at once, so that its client tries another node instead of
//! waiting. An evicted connection may finish its request. Timeouts come from one periodic check per connection
//! ([`super::idle`]), not from a timer per request.
//!
//! A connection is never closed while its client may be sending a request. A stopping node marks its next response as
//! the last (`connection: close`, or GOAWAY in HTTP/2), and the client reconnects elsewhere. A draining node does the
//! same, once. Only an idle connection is closed without notice.

use std::convert::Infallible;
use std::fmt::Display;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::FutureExt;
use hyper::body::{Body, Incoming};
use hyper::service::Service;
use hyper::{Request, Response, header, http::HeaderValue, server::conn};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_rustls::TlsAcceptor;

use super::http2::ConnectionError;
use super::idle::{ActivityCounters, IdleMonitor, IdleVerdict, InFlightGuard, ObservedStream};
use super::outgoing::OutgoingBody;
use super::unparsed::ProblemBodyStream;
use super::{http2, listener};
use crate::api::body;
use crate::api::handlers::headers;
use crate::api::handlers::service::Api;
use crate::api::limits::{HANDSHAKE_TIMEOUT, Limits, MAX_HEAD_BYTES};
use crate::api::response::{HttpResponse, ResponseEvents};
use crate::api::session::ConnectionSession;
use crate::node::service::NodeService;
use crate::runtime::clock;
use crate::runtime::sliced::SlicedStream;
use crate::runtime::tasks::Tasks;

const EVICTED: &str = "it had to make room for another connection";

/// Protocols offered in the handshake, in order of preference.
#[must_use]
pub(crate) fn alpn_protocols() -> Vec<Vec<u8>> {
    vec![b"h2".to_vec(), b"http/1.1".to_vec()]
}

/// Builds the API's TLS configuration. Fails if the key does not match the certificate chain.
pub fn tls_config(
    chain: Vec<rustls::pki_types::CertificateDer<'static>>,
    key: rustls::pki_types::PrivateKeyDer<'static>,
) -> Result<rustls::ServerConfig, rustls::Error> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(rustls::DEFAULT_VERSIONS)?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    config.alpn_protocols = alpn_protocols();
    Ok(config)
}

/// Accepts connections until the task group `port` stops. The connections run in the group `clients`, which must stop
/// later, and then finish their requests in flight.
///
/// `tls` may be replaced at any time: new connections use the new certificate.
pub(crate) fn serve<S: NodeService>(
    listener: TcpListener,
    tls: Arc<ArcSwap<rustls::ServerConfig>>,
    api: Api<S>,
    port: &Tasks,
    clients: &Tasks,
) {
    let port_tasks = port.clone();
    let client_tasks = clients.clone();
    port.spawn_to_end("api accept", async move {
        let admit = |stream, from| admit(stream, from, &tls, &api, &client_tasks);
        listener::accept(listener, port_tasks.stopping(), &api.shared.metrics.accept_results, admit).await;
    });
}

/// Serves a connection in a task of its own. If the node has no room for it, the stream is dropped, which closes it.
fn admit<S: NodeService>(
    stream: TcpStream,
    from: SocketAddr,
    tls: &ArcSwap<rustls::ServerConfig>,
    api: &Api<S>,
    tasks: &Tasks,
) {
    let Some(session) = api.connect(from.ip()) else { return };
    let acceptor = TlsAcceptor::from(tls.load_full());
    let api = api.clone();
    let connection_tasks = tasks.clone();
    tasks.spawn_to_end("api connection", async move {
        if let Err(error) = run(stream, session, acceptor, api, &connection_tasks).await {
            tracing::debug!(%from, error, "client connection ended");
        }
    });
}

async fn run<S: NodeService>(
    stream: TcpStream,
    session: Arc<ConnectionSession>,
    tls: TlsAcceptor,
    api: Api<S>,
    tasks: &Tasks,
) -> Result<(), ConnectionError> {
    listener::set_socket_options(&stream)?;
    let limits = api.shared.limits.clone();
    let opened_while_draining = api.node.is_draining();
    let generation = api.connection_generation();

    let deadline = clock::monotonic_now() + HANDSHAKE_TIMEOUT;
    // A shutdown does not interrupt the handshake, because every accepted client gets a response.
    let stream = tokio::select! {
        stream = clock::until(deadline, tls.accept(stream)) => stream.ok_or("the TLS handshake took too long")??,
        () = session.connection.evicted() => return Err(EVICTED.into()),
    };

    let (_, tls_session) = stream.get_ref();
    let is_h2 = tls_session.alpn_protocol() == Some(b"h2");
    let handler = Arc::new(HttpConnectionHandler {
        api,
        session,
        activity: Arc::default(),
        tasks: tasks.clone(),
        opened_while_draining,
        generation,
        is_h2,
    });
    // Only in HTTP/1.1 must bytes between requests be part of a request head. HTTP/2 also sends control frames.
    let tracks_partial_heads = !is_h2;
    let stream = ObservedStream::new(SlicedStream::new(stream), Arc::clone(&handler.activity), tracks_partial_heads);

    if is_h2 {
        let ending = Notify::new();
        let reply = |request| Arc::clone(&handler).respond(request, handler.begin_request());
        let connection = Box::pin(http2::serve(stream, &ending, tasks, reply));
        supervise(connection, |_| ending.notify_one(), &handler, &limits, tasks).await
    } else {
        let connection = http1_builder()
            .serve_connection(TokioIo::new(ProblemBodyStream::new(stream)), Http1Service(Arc::clone(&handler)));
        supervise(connection, conn::http1::Connection::graceful_shutdown, &handler, &limits, tasks).await
    }
}

fn http1_builder() -> conn::http1::Builder {
    let mut builder = conn::http1::Builder::new();
    // Keep hyper's default limit of 100 headers: any other value costs extra work for each request.
    builder.max_header_size(MAX_HEAD_BYTES).max_buf_size(2 * MAX_HEAD_BYTES);
    builder
}

/// Drives a connection until it ends by itself, is evicted, fails a periodic check, or the node stops. `start_shutdown`
/// asks it to close once its requests are done.
async fn supervise<S, C, E>(
    connection: C,
    start_shutdown: impl Fn(Pin<&mut C>),
    handler: &HttpConnectionHandler<S>,
    limits: &Limits,
    tasks: &Tasks,
) -> Result<(), ConnectionError>
where
    S: NodeService,
    C: Future<Output = Result<(), E>>,
    E: Into<ConnectionError>,
{
    let mut connection = pin!(connection);
    let mut stopping = pin!(tasks.stopping());
    let mut evicted = pin!(handler.session.connection.evicted());
    let mut monitor = IdleMonitor::default();

    loop {
        let check = pin!(clock::sleep(limits.watch_interval));
        tokio::select! {
            biased;
            ended = &mut connection => return ended.map_err(Into::into),
            () = &mut stopping => break,
            () = &mut evicted => {
                start_shutdown(connection.as_mut());
                let ended = clock::until(clock::monotonic_now() + handler.eviction_grace(limits), connection).await;
                return ended.map_or(Err(EVICTED.into()), |ended| ended.map_err(Into::into));
            }
            () = check => {
                let verdict = monitor.check(handler.activity.snapshot());
                let unsent = handler.session.outbox.unsent();
                if monitor.has_stalled_reader(unsent, handler.activity.written(), handler.crowds_memory()) {
                    return Err("its client does not read the responses".into());
                }
                match verdict {
                    // HTTP/2 can announce the close at any time. HTTP/1.1 does so in its next response.
                    IdleVerdict::Keep if handler.is_h2 && handler.should_close() => start_shutdown(connection.as_mut()),
                    IdleVerdict::Keep => {}
                    IdleVerdict::Finish => start_shutdown(connection.as_mut()),
                    IdleVerdict::Close(reason) => return Err(reason.into()),
                }
            }
        }
    }

    // The node is stopping, so the next response is the connection's last.
    handler.activity.end_with_next();
    let deadline = clock::monotonic_now() + limits.drain_timeout;
    // HTTP/1.1 can announce the close only in a response, so a recently active client gets a moment to send one more
    // request. HTTP/2 needs no such wait, because it has GOAWAY.
    if !handler.is_h2 && !monitor.is_idle(handler.activity.snapshot()) {
        let grace = (clock::monotonic_now() + limits.idle_grace).min(deadline);
        if let Some(ended) = clock::until(grace, connection.as_mut()).await {
            return ended.map_err(Into::into);
        }
    }

    start_shutdown(connection.as_mut());
    match clock::until(deadline, connection).await {
        Some(ended) => ended.map_err(Into::into),
        None => Err("it did not finish in time when the node stopped".into()),
    }
}

/// Serves one client connection: calls the API for each request, and decides when the connection should close.
struct HttpConnectionHandler<S> {
    api: Api<S>,
    session: Arc<ConnectionSession>,
    activity: Arc<ActivityCounters>,
    tasks: Tasks,
    /// Whether the client connected while the node was draining. It then knows no other node, and stays until shutdown.
    opened_while_draining: bool,
    /// The API's connection generation when the client connected.
    generation: u64,
    is_h2: bool,
}

impl<S: NodeService> HttpConnectionHandler<S> {
    /// Drains a refused body in the background. Many clients read the response only after their last byte, and would
    /// otherwise see a broken connection.
    fn discard<B: Body<Data = Bytes> + Unpin + Send + 'static>(&self, rest: B, busy: InFlightGuard) {
        self.tasks.spawn("refused body", async move {
            let _busy = busy;
            body::discard(rest).await;
        });
    }

    /// Marks a request as in flight, from the arrival of its head.
    fn begin_request(&self) -> InFlightGuard {
        InFlightGuard::begin(&self.activity)
    }

    /// Calls the API, and then decides whether the connection stays open and what happens to an unread request body.
    /// `busy` counts the request as in flight until it is dropped.
    async fn respond<B>(self: Arc<Self>, request: Request<B>, busy: InFlightGuard) -> HttpResponse
    where
        B: Body<Data = Bytes> + Unpin + Send + 'static,
        B::Error: Display,
    {
        let expects_continue = request.headers().contains_key(header::EXPECT);
        // Some clients hang if they are refused before they have sent their body.
        let must_drain_first = expects_continue && headers::hangs_on_early_refusal(request.headers());
        let (parts, mut body) = request.into_parts();
        let mut reply = self.api.respond(Request::from_parts(parts, &mut body), &self.session).await;

        if let Some(events) = ResponseEvents::of(&reply) {
            events.bind(busy, self.tasks.clone(), Arc::clone(&self.session));
            if !self.is_h2 {
                // Force a new connection after the last event, because this node may be about to stop.
                reply.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            return reply;
        }

        let refused = reply.status().is_client_error() || reply.status().is_server_error();
        if refused && must_drain_first {
            body::discard(&mut body).await;
        }
        let unread_body = if refused && !body.is_end_stream() { Some(body) } else { None };

        // An unread body also ends an HTTP/1.1 connection: a proxy may stop sending it halfway and reuse the connection
        // for another client's request, which would be taken for the rest of the body.
        if !self.is_h2 && (self.should_close() || unread_body.is_some()) {
            reply.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }

        // Many clients read the response only after their upload, so a refused body is drained. The exception is an
        // HTTP/1.1 client that still waits for `100 Continue`, which reading the body would send.
        let would_invite_upload = expects_continue && !self.is_h2;
        if let Some(body) = unread_body
            && !would_invite_upload
        {
            self.discard(body, busy);
        }

        reply
    }

    /// Whether the connection should close, so that the client moves to another node.
    fn should_close(&self) -> bool {
        self.activity.ends_with_next()
            || self.session.is_ending()
            || self.generation != self.api.connection_generation()
            || (!self.opened_while_draining && self.api.node.is_draining())
    }

    /// Returns how long the connection may continue after an eviction. One that no token has claimed closes at once,
    /// because its slot is already taken.
    fn eviction_grace(&self, limits: &Limits) -> Duration {
        if self.session.connection.owner().is_some() { limits.idle_grace } else { Duration::ZERO }
    }

    /// Whether the connection has unsent responses while its token holds memory that others wait for.
    fn crowds_memory(&self) -> bool {
        self.session.outbox.unsent() > 0 && self.session.account().crowds_memory(clock::monotonic_now())
    }
}

/// Adapts a [`HttpConnectionHandler`] to hyper's `Service`.
struct Http1Service<S>(Arc<HttpConnectionHandler<S>>);

impl<S: NodeService> Service<Request<Incoming>> for Http1Service<S> {
    type Response = Response<OutgoingBody>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        Box::pin(Arc::clone(&self.0).respond(request, self.0.begin_request()).map(|reply| Ok(OutgoingBody::of(reply))))
    }
}
