//! Makes a connection that transfers a lot of data yield to the others.
//!
//! A socket can take a megabyte without blocking, and encrypting that much holds the event loop for longer than a small
//! request takes in all. So after every slice the connection waits until the loop has looked at its other sockets.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum number of bytes that TLS accepts in one write.
pub(crate) const SLICE_BYTES: usize = 64 << 10;

pub(crate) struct SlicedStream<T> {
    stream: T,
    /// Bytes read and written since the stream last had to wait.
    moved: usize,
}

impl<T: Unpin> SlicedStream<T> {
    pub(crate) fn new(stream: T) -> Self {
        Self { stream, moved: 0 }
    }

    /// Runs `transfer`, which returns the number of bytes that it moved, or yields if a whole slice has been moved.
    fn poll_slice(
        &mut self,
        cx: &mut Context<'_>,
        transfer: impl FnOnce(Pin<&mut T>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        // Polling `yield_now` once schedules a wake-up for after the runtime has polled its sockets. Waking the task
        // directly would run it again before that.
        if self.moved >= SLICE_BYTES && pin!(tokio::task::yield_now()).poll(cx).is_pending() {
            self.moved = 0;
            return Poll::Pending;
        }

        let polled = transfer(Pin::new(&mut self.stream), cx);
        match polled {
            Poll::Ready(Ok(bytes)) => self.moved += bytes,
            // The task gives way to the others anyway, so a new slice begins.
            Poll::Pending | Poll::Ready(Err(_)) => self.moved = 0,
        }
        polled
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for SlicedStream<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        self.poll_slice(cx, |stream, cx| stream.poll_read(cx, buffer).map_ok(|()| buffer.filled().len() - before))
            .map_ok(drop)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for SlicedStream<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    /// Writes the buffers only up to the one that crosses [`SLICE_BYTES`], and at most that many bytes of it. TLS would
    /// otherwise write for as long as the socket takes data.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut total_bytes = 0;
        let first_over_limit = buffers.iter().position(|buffer| {
            total_bytes += buffer.len();
            total_bytes > SLICE_BYTES
        });
        self.poll_slice(cx, |stream, cx| {
            let Some(last) = first_over_limit else { return stream.poll_write_vectored(cx, buffers) };
            let last_length = buffers[last].len().min(SLICE_BYTES);
            let mut truncated = buffers[..=last].to_vec();
            truncated[last] = io::IoSlice::new(&buffers[last][..last_length]);
            stream.poll_write_vectored(cx, &truncated)
        })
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
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Runs a future to completion and counts how often it yielded.
    async fn pauses(future: impl Future<Output = io::Result<()>>) -> usize {
        let (mut future, mut pauses) = (pin!(future), 0);
        let counting = |cx: &mut Context<'_>| {
            let polled = future.as_mut().poll(cx);
            pauses += usize::from(polled.is_pending());
            polled
        };
        std::future::poll_fn(counting).await.expect("it succeeds");
        pauses
    }

    #[tokio::test]
    async fn a_large_transfer_gives_way_after_each_slice_and_a_small_one_never() {
        for (length, expected) in [(1000, 0), (SLICE_BYTES, 0), (16 * SLICE_BYTES, 15)] {
            let bytes: Vec<u8> = (0..=250).cycle().take(length).collect();
            let mut writer = SlicedStream::new(Vec::new());
            assert_eq!(pauses(writer.write_all(&bytes)).await, expected);
            assert_eq!(writer.stream, bytes);

            let (mut reader, mut read) = (SlicedStream::new(&bytes[..]), vec![0; length]);
            let in_parts = async {
                for part in read.chunks_mut(4096) {
                    reader.read_exact(part).await?;
                }
                Ok(())
            };
            assert_eq!(pauses(in_parts).await, expected);
            assert_eq!(read, bytes);
        }
    }
}
