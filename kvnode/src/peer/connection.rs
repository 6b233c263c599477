//! The I/O loop of one connection: a single task reads and dispatches frames, and writes the queued ones.
//!
//! With one task, replies produced while handling frames are sent in the same wake-up, and the TLS state needs no lock.
//! Any thread may queue frames through the connection's [`SendQueue`], which encodes them directly into the next write
//! buffer and wakes the task only if it is asleep. All queued frames leave in one TLS write. Reading waits for writing
//! only if the handler applies back-pressure.
//!
//! Requests, deadlines and identities are left to the [`ConnectionHandler`].

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::{BufMut as _, BytesMut};
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

use super::codec::{self, Frame};
use super::wire::{ConnectionPurpose, Malformed};
use crate::runtime::clock;
use crate::runtime::sliced::SlicedStream;

/// Buffer space reserved for each further read of a poll: many small frames, or much of a large one.
const READ_BYTES: usize = 64 * 1024;
/// Buffer space reserved until a poll has read this much, so that idle connections stay small.
const FIRST_READ_BYTES: usize = 8 * 1024;
/// Bytes read before the task writes and yields.
const READ_TURN_BYTES: usize = 512 * 1024;
/// Larger write buffers are freed once empty, so that one large value does not pin memory.
const KEPT_BUFFER_BYTES: usize = 256 * 1024;
/// With fewer bytes than this to write, the task yields once, because other tasks often queue more. With 64 calls in
/// flight this raises throughput from 85 000 to 360 000 calls a second (`benches/peer.rs`). With one it has no effect.
const COALESCE_BYTES: usize = 16 * 1024;

/// The send queue of one connection. Its lock also guards the handler's state `S`.
pub(super) struct SendQueue<S> {
    queue: Mutex<SendQueueState<S>>,
    waker: AtomicWaker,
}

/// The locked part of a [`SendQueue`].
pub(super) struct SendQueueState<S> {
    /// Encoded frames that go out next.
    pub(super) outgoing: BytesMut,
    /// Set to wake the task even though no frame was queued.
    pub(super) wake_requested: bool,
    /// Set to end the connection.
    pub(super) stop: bool,
    /// The handler's state.
    pub(super) state: S,
    sleep: WakeState,
}

/// Whether the connection's task needs a wake-up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WakeState {
    /// The task checks the queue again before it sleeps, so it needs no wake-up.
    Awake,
    /// The task must be woken for new frames and for the flags.
    Asleep,
    /// The socket is not writable and will wake the task itself. Only the flags need a wake-up.
    Blocked,
}

impl<S> SendQueue<S> {
    pub(super) fn new(state: S) -> Self {
        let queue = SendQueueState {
            outgoing: BytesMut::new(),
            wake_requested: false,
            stop: false,
            state,
            sleep: WakeState::Awake,
        };
        Self { queue: Mutex::new(queue), waker: AtomicWaker::new() }
    }

    /// Runs `work` under the queue's lock, then wakes the connection's task if needed. `work` must not invoke
    /// callbacks.
    pub(super) fn with<R>(&self, work: impl FnOnce(&mut SendQueueState<S>) -> R) -> R {
        let mut queue = self.queue.lock();
        let result = work(&mut queue);
        let wake = match queue.sleep {
            WakeState::Awake => false,
            WakeState::Asleep => !queue.outgoing.is_empty() || queue.wake_requested || queue.stop,
            // The socket cannot take new frames now, and wakes the task itself once it can.
            WakeState::Blocked => queue.wake_requested || queue.stop,
        };
        if wake {
            queue.sleep = WakeState::Awake;
        }
        drop(queue);
        if wake {
            self.waker.wake();
        }
        result
    }
}

/// The client's or the server's logic for a connection.
pub(super) trait ConnectionHandler<S> {
    /// Handles a frame; an error closes the connection. Must not block.
    fn on_frame(&mut self, frame: Frame, now: Instant) -> Result<(), Malformed>;
    /// Counts the frames and bytes of one read.
    fn count_received(&self, frames: usize, bytes: usize);
    /// Called after all frames of one poll.
    fn on_frames_done(&mut self, send_queue: &SendQueue<S>, now: Instant);
    /// Whether to stop reading for back-pressure. Called under the lock.
    fn paused(&self, queue: &SendQueueState<S>) -> bool;
    /// Handles the timer, and returns the delay until the next tick. An error closes the connection.
    fn tick(&mut self, send_queue: &SendQueue<S>, progress: ConnectionActivity) -> Result<Duration, CloseReason>;
    /// Returns the longest tick interval while frames are being sent; `None` leaves it to [`ConnectionHandler::tick`].
    fn max_tick_delay_while_sending(&self) -> Option<Duration>;
}

/// The recent activity of a connection, for [`ConnectionHandler::tick`].
#[derive(Debug, Clone, Copy)]
pub(super) struct ConnectionActivity {
    pub(super) now: Instant,
    /// The time of the last received data, or else of the connection's start.
    pub(super) received: Instant,
    /// The time since which writes have been blocked.
    pub(super) blocked_since: Option<Instant>,
}

/// The reason that a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    #[error("closed by the peer")]
    Closed,
    #[error("closed by this node")]
    Stopped,
    #[error("no longer in use")]
    Unused,
    #[error("{0}")]
    Io(io::Error),
    #[error("{0}")]
    Malformed(#[from] Malformed),
    #[error("nothing received for {} ms", .0.as_millis())]
    Silent(Duration),
    #[error("the peer reads too slowly")]
    Stalled,
    #[error("the peer's CA or gossip key is no longer trusted")]
    Distrusted,
}

impl From<io::Error> for CloseReason {
    /// Treats a missing TLS `close_notify` as a normal close, because an exiting process sends none. This is safe,
    /// since every frame carries its length.
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Closed } else { Self::Io(error) }
    }
}

/// Serves a connection until it ends. A bulk connection carries pages of megabytes, so it yields after each slice. A
/// client connection does not, because it carries the calls of all clients and must keep up with them.
pub(super) async fn drive<T, S, H>(
    stream: T,
    purpose: ConnectionPurpose,
    send_queue: &SendQueue<S>,
    handler: &mut H,
) -> CloseReason
where
    T: AsyncRead + AsyncWrite + Unpin,
    H: ConnectionHandler<S>,
{
    if purpose == ConnectionPurpose::Bulk {
        drive_stream(SlicedStream::new(stream), send_queue, handler).await
    } else {
        drive_stream(stream, send_queue, handler).await
    }
}

async fn drive_stream<T, S, H>(stream: T, send_queue: &SendQueue<S>, handler: &mut H) -> CloseReason
where
    T: AsyncRead + AsyncWrite + Unpin,
    H: ConnectionHandler<S>,
{
    let now = clock::monotonic_now();
    let mut driver = ConnectionDriver {
        stream,
        send_queue,
        handler,
        incoming: BytesMut::new(),
        writing: BytesMut::new(),
        written: 0,
        unflushed: false,
        has_deferred_write: false,
        received: now,
        blocked_since: None,
        // The first tick is due at once.
        timer: Box::pin(std::future::ready(())),
        is_tick_soon: false,
    };
    std::future::poll_fn(|cx| driver.poll(cx)).await
}

struct ConnectionDriver<'a, T, S, H> {
    stream: T,
    send_queue: &'a SendQueue<S>,
    handler: &'a mut H,
    incoming: BytesMut,
    writing: BytesMut,
    written: usize,
    unflushed: bool,
    has_deferred_write: bool,
    received: Instant,
    blocked_since: Option<Instant>,
    timer: Pin<Box<dyn Future<Output = ()> + Send>>,
    is_tick_soon: bool,
}

/// The result of a read or write step.
enum IoStep {
    /// There is no work until the next wake-up.
    Waits,
    /// Work remains; yield and poll again.
    More,
}

/// The result of refilling the write buffer from the queue.
enum Refill {
    /// The queued frames were moved to `writing`.
    Taken,
    Nothing,
    /// Only a few bytes are queued; yield so that other tasks can add more.
    Deferred,
}

impl<T, S, H> ConnectionDriver<'_, T, S, H>
where
    T: AsyncRead + AsyncWrite + Unpin,
    H: ConnectionHandler<S>,
{
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<CloseReason> {
        match self.turn(cx) {
            Ok(IoStep::Waits) => Poll::Pending,
            Ok(IoStep::More) => {
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Err(end) => Poll::Ready(end),
        }
    }

    /// Runs a due tick, reads unless back-pressure has paused that, and writes. Returns `Waits` if the task may sleep.
    fn turn(&mut self, cx: &mut Context<'_>) -> Result<IoStep, CloseReason> {
        self.send_queue.waker.register(cx.waker());
        let paused = {
            let mut queue = self.send_queue.queue.lock();
            queue.sleep = WakeState::Awake;
            queue.wake_requested = false;
            if queue.stop {
                return Err(CloseReason::Stopped);
            }
            self.handler.paused(&queue)
        };

        let now = clock::monotonic_now();
        self.tick(cx, now)?;
        let read_step = if paused { IoStep::Waits } else { self.read(cx, now)? };
        let write_step = self.write(cx, now)?;

        let is_idle = matches!((read_step, write_step), (IoStep::Waits, IoStep::Waits));
        if is_idle && self.try_sleep(paused) { Ok(IoStep::Waits) } else { Ok(IoStep::More) }
    }

    /// Marks the task as asleep. Returns false if work was queued or back-pressure changed during this poll.
    fn try_sleep(&mut self, was_paused: bool) -> bool {
        let mut queue = self.send_queue.queue.lock();
        let all_written = self.written == self.writing.len();
        // New frames cannot be sent while the socket blocks the previous ones.
        let can_write = all_written && !queue.outgoing.is_empty();
        let has_work = queue.wake_requested || queue.stop || can_write;
        if has_work || self.handler.paused(&queue) != was_paused {
            return false;
        }
        queue.sleep = if all_written { WakeState::Asleep } else { WakeState::Blocked };
        true
    }

    /// Runs the handler's tick if it is due. The loop also polls the new timer, which registers the task's waker.
    fn tick(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<(), CloseReason> {
        while self.timer.as_mut().poll(cx).is_ready() {
            let activity = ConnectionActivity { now, received: self.received, blocked_since: self.blocked_since };
            let delay = self.handler.tick(self.send_queue, activity)?;
            // A handler may need frequent ticks while it sends. If this delay is too long for that, the next write cuts
            // it short.
            self.is_tick_soon = self.handler.max_tick_delay_while_sending().is_some_and(|max_delay| delay <= max_delay);
            self.timer = Box::pin(clock::sleep_until(now + delay));
        }
        Ok(())
    }

    /// Reads and dispatches frames. Returns `Waits` once the socket is empty, and `More` if it stops before that, at
    /// the byte limit of a turn or for back-pressure.
    fn read(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<IoStep, CloseReason> {
        let mut total_bytes = 0;
        let result = loop {
            if total_bytes >= READ_TURN_BYTES {
                break Ok(IoStep::More);
            }

            self.reserve_read_space(total_bytes);

            // Without a limit, TLS would decrypt until the whole buffer is full.
            let mut space = (&mut self.incoming).limit(READ_BYTES);
            let length = match pin!(self.stream.read_buf(&mut space)).poll(cx) {
                Poll::Pending => break Ok(IoStep::Waits),
                Poll::Ready(Err(error)) => break Err(error.into()),
                Poll::Ready(Ok(0)) => break Err(CloseReason::Closed),
                Poll::Ready(Ok(length)) => length,
            };
            total_bytes += length;

            let mut frames = 0;
            while let Some(frame) = codec::take_frame(&mut self.incoming)? {
                self.handler.on_frame(frame, now)?;
                frames += 1;
            }
            self.handler.count_received(frames, length);

            if self.handler.paused(&self.send_queue.queue.lock()) {
                break Ok(IoStep::More);
            }
        };

        // The frames are delivered even after a read error, because a stopping peer replies just before it closes.
        if total_bytes > 0 {
            self.received = now;
            self.handler.on_frames_done(self.send_queue, now);
        }
        result
    }

    /// Makes room in `incoming` for the next read.
    fn reserve_read_space(&mut self, read_this_turn: usize) {
        // The buffer starts small, so that idle connections use little memory.
        let room = if read_this_turn < FIRST_READ_BYTES { FIRST_READ_BYTES } else { READ_BYTES };
        // A large frame gets all its space at once, because growing the buffer copies it.
        let missing = codec::missing_bytes(&self.incoming);
        let is_large = self.incoming.len() + missing > READ_BYTES;
        self.incoming.reserve(if is_large { missing } else { room });
    }

    /// Writes queued frames. Returns `Waits` once none are left or the socket is full, and `More` if a small write was
    /// deferred to the next turn.
    fn write(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<IoStep, CloseReason> {
        loop {
            if self.written == self.writing.len() {
                match self.refill(cx) {
                    Refill::Taken => {}
                    Refill::Nothing => return self.flush(cx, now),
                    Refill::Deferred => return Ok(IoStep::More),
                }
            }
            match Pin::new(&mut self.stream).poll_write(cx, &self.writing[self.written..]) {
                Poll::Pending => {
                    self.blocked_since.get_or_insert(now);
                    return Ok(IoStep::Waits);
                }
                Poll::Ready(Err(error)) => return Err(error.into()),
                Poll::Ready(Ok(length)) => {
                    self.written += length;
                    self.blocked_since = None;
                    self.unflushed = true;
                }
            }
        }
    }

    /// Moves the queued frames into the write buffer, whose previous contents have all been written.
    fn refill(&mut self, cx: &Context<'_>) -> Refill {
        self.written = 0;
        self.writing.clear();
        if self.writing.capacity() > KEPT_BUFFER_BYTES {
            self.writing = BytesMut::new();
        }

        let mut queue = self.send_queue.queue.lock();
        if queue.outgoing.is_empty() {
            return Refill::Nothing;
        }
        // A small write is deferred once, so that other tasks can add their frames to it.
        if queue.outgoing.len() < COALESCE_BYTES && !self.has_deferred_write {
            self.has_deferred_write = true;
            return Refill::Deferred;
        }
        self.has_deferred_write = false;
        std::mem::swap(&mut self.writing, &mut queue.outgoing);
        drop(queue);

        // The new frames may be calls that time out before the handler's next tick. The timer therefore fires at once,
        // so that the handler can choose a shorter delay.
        let needs_frequent_ticks = self.handler.max_tick_delay_while_sending().is_some();
        if needs_frequent_ticks && !self.is_tick_soon {
            self.timer = Box::pin(std::future::ready(()));
            cx.waker().wake_by_ref();
        }
        Refill::Taken
    }

    /// Flushes the written bytes. It returns `Waits` even if the flush is pending, because the socket then wakes the
    /// task.
    fn flush(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<IoStep, CloseReason> {
        if self.unflushed {
            match Pin::new(&mut self.stream).poll_flush(cx) {
                Poll::Pending => {
                    self.blocked_since.get_or_insert(now);
                }
                Poll::Ready(Err(error)) => return Err(error.into()),
                Poll::Ready(Ok(())) => {
                    self.unflushed = false;
                    self.blocked_since = None;
                }
            }
        }
        Ok(IoStep::Waits)
    }
}
