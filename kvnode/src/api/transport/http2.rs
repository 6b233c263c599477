//! HTTP/2 connections: one task reads frames and manages flow control, and each request runs in its own task.
//!
//! hyper serves HTTP/1.1 but cannot send `100 Continue` in HTTP/2. Some clients wait for it before sending a body, a
//! few of them indefinitely, so this file uses the h2 crate directly.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use h2::server::{Builder, SendResponse};
use h2::{Ping, PingPong, RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use hyper::body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;

use super::date;
use crate::api::limits::{MAX_CONNECTION_WATCHES, MAX_HEAD_BYTES};
use crate::api::outbox::into_body_bytes;
use crate::api::response::{EventStream, HttpResponse, ResponseEvents};
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;

/// The error that ended a connection.
pub(super) type ConnectionError = Box<dyn std::error::Error + Send + Sync>;

/// The concurrent streams per connection: its watches, which never end by themselves, plus a typical browser's share.
const MAX_CONCURRENT_STREAMS: usize = MAX_CONNECTION_WATCHES + 128;
/// The bytes of events that are buffered on one stream before the next event is read.
const SEND_BUFFER_BYTES: usize = 32 * 1024;
/// The flow-control windows for uploads, which bound the memory per connection.
const STREAM_WINDOW: u32 = 64 * 1024;
const CONNECTION_WINDOW: u32 = 256 * 1024;
/// Heads of up to twice the limit are still read, so that the client gets a descriptive error.
const MAX_READ_HEAD_BYTES: usize = 2 * MAX_HEAD_BYTES;
/// The values of h2's `end_of_stream` argument.
const END_OF_STREAM: bool = true;
const MORE_TO_COME: bool = false;
/// The interval and the timeout of keep-alive pings.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves a connection until the client closes it, or until `ending` is notified and its open streams have finished.
pub(super) async fn serve<T, C, F>(io: T, ending: &Notify, tasks: &Tasks, call: C) -> Result<(), ConnectionError>
where
    T: AsyncRead + AsyncWrite + Unpin,
    C: Fn(Request<H2RequestBody>) -> F,
    F: Future<Output = HttpResponse> + Send + 'static,
{
    let mut connection = Builder::new()
        .max_concurrent_streams(u32::try_from(MAX_CONCURRENT_STREAMS).unwrap_or(u32::MAX))
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .max_header_list_size(u32::try_from(MAX_READ_HEAD_BYTES).unwrap_or(u32::MAX))
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .handshake::<T, Bytes>(io)
        .await?;

    let mut ping_failure = pin!(ping_until_failure(connection.ping_pong().ok_or("the ping handle is already in use")?));
    let mut ending = pin!(ending.notified());
    let mut is_ending = false;
    loop {
        tokio::select! {
            biased;
            accepted = connection.accept() => {
                let Some(accepted) = accepted else { return Ok(()) };
                let (request, reply) = accepted?;
                let expects_continue = request.headers().contains_key(header::EXPECT);
                // The body sets this flag when the handler waits for it, and `send_response` then sends `100 Continue`.
                let wants_body = expects_continue.then(Arc::<AtomicBool>::default);
                let remaining = parse_content_length(request.headers());
                let request = request.map(|stream| H2RequestBody { stream, remaining, wants_body: wants_body.clone() });
                let handling = call(request);
                tasks.spawn_to_end("api stream", async move {
                    if let Err(error) = send_response(handling, wants_body, reply).await {
                        tracing::debug!(%error, "the client did not read a response");
                    }
                });
            }
            () = &mut ending, if !is_ending => {
                is_ending = true;
                connection.graceful_shutdown();
            }
            failure = &mut ping_failure => return Err(failure),
        }
    }
}

/// Pings the client periodically, and returns only when a ping fails.
async fn ping_until_failure(mut pings: PingPong) -> ConnectionError {
    loop {
        clock::sleep(PING_INTERVAL).await;
        match clock::until(clock::monotonic_now() + PING_TIMEOUT, pings.ping(Ping::opaque())).await {
            Some(Ok(_)) => {}
            Some(Err(error)) => return error.into(),
            None => return "its client does not answer pings".into(),
        }
    }
}

/// Waits for the response to a request and sends it. The request is dropped if the client resets the stream.
///
/// `wants_body` is `Some` if the client expects `100 Continue`. The flag is set when the handler waits for the body.
async fn send_response<F>(
    handling: F,
    wants_body: Option<Arc<AtomicBool>>,
    mut reply: SendResponse<Bytes>,
) -> Result<(), h2::Error>
where
    F: Future<Output = HttpResponse>,
{
    let mut handling = pin!(handling);
    let completion = poll_fn(|cx| -> Poll<Result<HttpResponse, h2::Error>> {
        if let Poll::Ready(response) = handling.as_mut().poll(cx) {
            return Poll::Ready(Ok(response));
        }

        // The handler wants a body that the client holds back until it gets `100 Continue`.
        if wants_body.as_ref().is_some_and(|wants_body| wants_body.swap(false, Ordering::Relaxed)) {
            let mut continue_response = Response::new(());
            *continue_response.status_mut() = StatusCode::CONTINUE;
            reply.send_informational(continue_response)?;
        }
        reply.poll_reset(cx).map(|reason| Err(reason?.into()))
    });
    let response = completion.await?;

    let events = ResponseEvents::take(&response);
    let (mut head, body) = response.into_parts();
    let body = into_body_bytes(body);
    head.headers.insert(header::DATE, date::current_date_header());
    if !body.is_empty() {
        head.headers.entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from(body.len()));
    }
    let ends_with_head = body.is_empty() && events.is_none();
    let mut stream = reply.send_response(Response::from_parts(head, ()), ends_with_head)?;

    if let Some(events) = events {
        return send_events(events, stream).await;
    }
    if body.is_empty() {
        return Ok(());
    }
    let is_open = wait_for_capacity(&mut stream).await?;
    if is_open { stream.send_data(body, END_OF_STREAM) } else { Ok(()) }
}

/// Waits until flow control lets the stream send. Returns false if it has closed, and an error if the client reset it.
async fn wait_for_capacity(stream: &mut SendStream<Bytes>) -> Result<bool, h2::Error> {
    // One byte is enough, because h2 requests the rest when data is sent. More would be withheld from other responses
    // during the wait.
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        let granted = poll_fn(|cx| -> Poll<Result<Option<usize>, h2::Error>> {
            match stream.poll_reset(cx) {
                Poll::Ready(reset_reason) => Poll::Ready(Err(reset_reason?.into())),
                Poll::Pending => stream.poll_capacity(cx).map(Option::transpose),
            }
        });
        if granted.await?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Sends events as they arrive, subject to the client's flow control.
async fn send_events(mut events: EventStream, mut stream: SendStream<Bytes>) -> Result<(), h2::Error> {
    loop {
        // The wait for an event ends with an error if the client resets the stream.
        let next = poll_fn(|cx| -> Poll<Result<Option<Bytes>, h2::Error>> {
            match events.as_mut().poll_next(cx) {
                Poll::Ready(event) => Poll::Ready(Ok(event)),
                Poll::Pending => stream.poll_reset(cx).map(|reason| Err(reason?.into())),
            }
        });
        let Some(event) = next.await? else { return stream.send_data(Bytes::new(), END_OF_STREAM) };
        let is_open = wait_for_capacity(&mut stream).await?;
        if !is_open {
            return Ok(());
        }
        stream.send_data(event, MORE_TO_COME)?;
    }
}

/// The body of a request.
pub(super) struct H2RequestBody {
    stream: RecvStream,
    /// The bytes of the announced Content-Length that are still to come.
    remaining: Option<u64>,
    /// Present if the client expects `100 Continue`. It is set when a handler first waits for the body.
    wants_body: Option<Arc<AtomicBool>>,
}

fn parse_content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

impl Body for H2RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let Self { stream, remaining, wants_body } = self.get_mut();
        let Poll::Ready(data) = stream.poll_data(cx) else {
            // The client may be holding the body back. This flag makes `send_response` send `100 Continue`, once.
            if let Some(wants_body) = wants_body.take() {
                wants_body.store(true, Ordering::Relaxed);
            }
            return Poll::Pending;
        };
        let Some(data) = data else { return Poll::Ready(None) };

        let frame = data.and_then(|bytes| {
            // Releasing the capacity lets the client send more.
            stream.flow_control().release_capacity(bytes.len())?;
            *remaining = remaining.map(|remaining| remaining.saturating_sub(bytes.len() as u64));
            Ok(Frame::data(bytes))
        });
        Poll::Ready(Some(frame))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
