//! The body type that hyper sends: either bytes in memory or a stream of events.
//!
//! Handlers return an [`HttpResponse`] with a complete body. If it carries [`Events`], those are sent instead, for as
//! long as the connection serves.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use hyper::body::{Body, Frame, SizeHint};

use crate::api::response::{EventStream, HttpResponse, ResponseEvents};

/// The body of a response.
pub(in crate::api) enum OutgoingBody {
    Whole(Full<Bytes>),
    Events(EventStream),
}

impl OutgoingBody {
    /// Replaces the body of a response with its events, if it has any.
    pub(in crate::api) fn of(response: HttpResponse) -> Response<Self> {
        let events = ResponseEvents::take(&response);
        response.map(|whole| events.map_or(Self::Whole(whole), Self::Events))
    }
}

impl Body for OutgoingBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match self.get_mut() {
            Self::Whole(whole) => Pin::new(whole).poll_frame(cx),
            Self::Events(events) => {
                events.as_mut().poll_next(cx).map(|event| event.map(|bytes| Ok(Frame::data(bytes))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(whole) => whole.is_end_stream(),
            Self::Events(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(whole) => whole.size_hint(),
            Self::Events(_) => SizeHint::default(),
        }
    }
}
