//! Gives a problem body to the responses that hyper itself sends for unparsable HTTP/1.1 requests.
//!
//! hyper has no hook for these responses and sends them without a body. They are recognised on their way to the socket,
//! which is possible because all of our own error responses have a body.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::api::problem::{ApiError, CONTENT_TYPE, HEAD_TOO_LARGE, MALFORMED};

/// The header that identifies hyper's own error responses, which have no body.
const NO_BODY: &str = "content-length: 0\r\n";
/// An upper bound for the length of such a response.
const MAX_BARE_BYTES: usize = 256;

/// A stream that adds a problem body to hyper's own error responses.
pub(super) struct ProblemBodyStream<T> {
    stream: T,
    replacement: Option<ReplacementResponse>,
}

/// A replacement response, and the length of the original.
struct ReplacementResponse {
    bytes: Bytes,
    original_len: usize,
}

impl<T> ProblemBodyStream<T> {
    pub(super) fn new(stream: T) -> Self {
        Self { stream, replacement: None }
    }
}

/// Returns a replacement with a problem body, if `bytes` is one of hyper's own error responses.
fn replace_hyper_error(bytes: &[u8]) -> Option<ReplacementResponse> {
    if bytes.len() >= MAX_BARE_BYTES || !bytes.starts_with(b"HTTP/1.1 4") {
        return None;
    }
    let head = std::str::from_utf8(bytes).ok().filter(|head| head.ends_with("\r\n\r\n") && head.contains(NO_BODY))?;
    let status = bytes.strip_prefix(b"HTTP/1.1 ")?.get(..3)?;
    let refused = match status {
        b"431" => ApiError::new(HEAD_TOO_LARGE, "the limits are 16 KiB for the path and headers, and 100 headers"),
        b"400" => ApiError::new(MALFORMED, "the request is not valid HTTP/1.1; nothing was done"),
        _ => return None,
    };

    let body = serde_json::to_string(&refused.into_problem(None)).ok()?;
    let body_headers =
        format!("content-type: {CONTENT_TYPE}\r\ncache-control: no-store\r\ncontent-length: {}\r\n", body.len());
    let response = head.replace(NO_BODY, &body_headers) + &body;
    Some(ReplacementResponse { bytes: response.into(), original_len: bytes.len() })
}

impl<T: AsyncRead + Unpin> AsyncRead for ProblemBodyStream<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<T: AsyncWrite + Unpin> ProblemBodyStream<T> {
    /// If `bytes` is one of hyper's own error responses, writes a problem response instead. Otherwise returns `None`.
    fn write_replacement(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Option<Poll<io::Result<usize>>> {
        // An earlier poll may have left a replacement partly written.
        if self.replacement.is_none() {
            self.replacement = replace_hyper_error(bytes);
        }
        let replacement = self.replacement.as_mut()?;
        while !replacement.bytes.is_empty() {
            match Pin::new(&mut self.stream).poll_write(cx, &replacement.bytes) {
                Poll::Ready(Ok(written)) if written > 0 => replacement.bytes.advance(written),
                blocked_or_failed => return Some(blocked_or_failed),
            }
        }

        // Report hyper's own bytes as written, whatever the length of the replacement.
        self.replacement.take().map(|replacement| Poll::Ready(Ok(replacement.original_len)))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for ProblemBodyStream<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.write_replacement(cx, bytes) {
            Some(written) => written,
            None => Pin::new(&mut self.stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match slices.first().and_then(|first| self.write_replacement(cx, first)) {
            Some(written) => written,
            None => Pin::new(&mut self.stream).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bodyless_errors_get_a_problem_body() {
        fn check(response: &str, expected: Option<&str>) {
            let replacement = replace_hyper_error(response.as_bytes())
                .map(|replacement| (replacement.original_len, replacement.bytes));
            assert_eq!(replacement.is_some(), expected.is_some(), "{response}");
            if let (Some((original_len, bytes)), Some(expected)) = (replacement, expected) {
                let text = String::from_utf8_lossy(&bytes).into_owned();
                assert!(original_len == response.len() && text.contains(expected) && !text.contains(NO_BODY), "{text}");
            }
        }
        let bare = |status: &str| format!("HTTP/1.1 {status}\r\nconnection: close\r\n{NO_BODY}date: now\r\n\r\n");
        check(&bare("431 Request Header Fields Too Large"), Some("urn:kvstore:error:head-too-large"));
        check(&bare("400 Bad Request"), Some("urn:kvstore:error:malformed-request"));
        check(&bare("201 Created"), None);
        check("HTTP/1.1 400 Bad Request\r\ncontent-length: 2\r\n\r\n", None);
        check("", None);
    }
}
