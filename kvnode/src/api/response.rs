//! Responses as handlers produce them and the transport sends them.
//!
//! The body of an [`HttpResponse`] is in memory. A streaming response has an empty body and carries its
//! [`ResponseEvents`] as an extension, which the transport sends instead.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use parking_lot::Mutex;
use serde::Serialize;

use super::item_json::ItemWriter;
use super::limits::MAX_SMALL_VALUE_BYTES;
use super::session::ConnectionSession;
use crate::runtime::tasks::Tasks;

/// A response with its whole body in memory.
pub(crate) type HttpResponse = Response<Full<Bytes>>;

/// Converts text that this crate generated, and that is known to be visible ASCII.
pub(super) fn header_value(text: String) -> HeaderValue {
    HeaderValue::try_from(text).expect("invariant: generated header values are visible ASCII")
}

/// A JSON response that must not be cached.
pub(super) fn json(status: StatusCode, document: &impl Serialize) -> HttpResponse {
    encoded_json(status, serde_json::to_vec(document).expect("invariant: API bodies serialize"))
}

/// Builds a 200 response from `document`, with `items` spliced into its first JSON array, which must be empty.
///
/// Each item comes with the stored value that [`ItemWriter`] encodes into it. `item_bytes` estimates their total size.
pub(super) async fn json_with_items<T: Serialize>(
    document: &impl Serialize,
    items: impl IntoIterator<Item = (T, Bytes)>,
    item_bytes: usize,
) -> HttpResponse {
    let mut before_items = serde_json::to_vec(document).expect("invariant: API bodies serialize");
    let array_end = before_items.iter().position(|byte| *byte == b']').expect("invariant: the document has an array");
    let after_items = before_items.split_off(array_end);
    let mut body = ItemWriter::new(before_items, item_bytes + after_items.len());
    for (item, value) in items {
        let follows_an_item = body.text.len() > array_end;
        if follows_an_item {
            body.text.push(b',');
        }
        body.append(item, &value).await;
    }
    body.text.extend(after_items);
    encoded_json(StatusCode::OK, body.text)
}

fn encoded_json(status: StatusCode, body: Vec<u8>) -> HttpResponse {
    with_encoded_items(status, "application/json", body)
}

/// Like [`with_content_type`], for a body that may have much spare capacity.
pub(super) fn with_encoded_items(status: StatusCode, content_type: &'static str, mut body: Vec<u8>) -> HttpResponse {
    // The memory budget counts only the length, and a slow client may hold the body for a long time.
    if body.len() > MAX_SMALL_VALUE_BYTES {
        body.shrink_to_fit();
    }
    with_content_type(status, content_type, body)
}

/// A response of this content type that must not be cached.
pub(super) fn with_content_type(
    status: StatusCode,
    content_type: &'static str,
    body: impl Into<Bytes>,
) -> HttpResponse {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// A stream of rendered events for one client.
pub(super) type EventStream = Pin<Box<dyn Stream<Item = Bytes> + Send>>;

/// The events of a streaming response, until the transport takes them.
#[derive(Clone)]
pub(super) struct ResponseEvents(Arc<Mutex<Option<EventStream>>>);

impl ResponseEvents {
    pub(super) fn new(events: impl Stream<Item = Bytes> + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::pin(events)))))
    }

    /// The events of a response, if it has any.
    pub(super) fn of(response: &HttpResponse) -> Option<&Self> {
        response.extensions().get()
    }

    /// Ends the stream when `tasks` stop, and counts its bytes in the connection's outbox, so that a client that does
    /// not read is disconnected. `busy` is held until the last event.
    pub(super) fn bind(&self, busy: impl Send + 'static, tasks: Tasks, session: Arc<ConnectionSession>) {
        let mut source = self.0.lock();
        let Some(events) = source.take() else { return };
        let stopping = Box::pin(async move { tasks.stopping().await });
        let counted = events.take_until(stopping).map(move |event| {
            // The connection counts as busy until the stream is dropped.
            let _busy = &busy;
            session.outbox.track_event(event)
        });
        *source = Some(Box::pin(counted));
    }

    /// Takes the events out of a response.
    pub(super) fn take(response: &HttpResponse) -> Option<EventStream> {
        Self::of(response)?.0.lock().take()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn large_items_yield_and_give_the_same_json() {
        let document = |items: &[String]| serde_json::json!({ "items": items, "next": "]" });
        for (count, length, yields) in [(0, 0, 0), (3, 10, 0), (3, 128 << 10, 6)] {
            let (items, empty) = (vec!["v".repeat(length); count], document(&[]));
            let mut encoding = Box::pin(json_with_items(&empty, items.iter().map(|item| (item, Bytes::new())), 0));
            assert!((0..yields).all(|_| encoding.as_mut().now_or_never().is_none()));
            let body = encoding.now_or_never().expect("no more yields").into_body().collect().await.expect("in memory");
            assert_eq!(body.to_bytes(), document(&items).to_string());
        }
    }
}
