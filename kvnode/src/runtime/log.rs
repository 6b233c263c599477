//! Non-blocking log output: a bounded buffer that a dedicated thread drains.
//!
//! Logging never blocks or fails. While the output is stuck (a full disk, or a stalled or closed reader), lines are
//! buffered up to a limit, then dropped and counted. The count is logged once output resumes. Lines are plain bytes
//! here; levels and formatting are handled elsewhere.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::clock;

/// Buffer size: about ten thousand lines, or a few seconds of the busiest log.
const MAX_BUFFERED_BYTES: usize = 1024 * 1024;
/// Retry delay when a non-blocking target returns `WouldBlock`.
const WOULD_BLOCK_RETRY_DELAY: Duration = Duration::from_millis(20);
/// Lines dropped by all logs of this process, for metrics.
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Lines that were dropped since the process began.
#[must_use]
pub fn dropped_lines() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// A buffered, asynchronous log writer. Clones are cheap and share the buffer.
#[derive(Clone)]
pub(crate) struct AsyncLog {
    shared: Arc<LogShared>,
}

struct LogShared {
    state: Mutex<LogBuffer>,
    /// Signalled when lines are added.
    lines_added: Condvar,
    /// Signalled when the buffer has been drained.
    written: Condvar,
}

#[derive(Default)]
struct LogBuffer {
    waiting: Vec<u8>,
    /// The thread holds lines that are not written yet.
    writing: bool,
    /// Dropped lines that the log has not reported.
    unreported: u64,
}

impl LogBuffer {
    fn drop_lines(&mut self, count: u64) {
        self.unreported += count;
        DROPPED.fetch_add(count, Ordering::Relaxed);
    }
}

impl AsyncLog {
    /// Starts the thread that writes to `target`. When output resumes after lines were dropped, that thread passes
    /// their number to the callback, which may log.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub(crate) fn start(
        target: impl Write + Send + 'static,
        on_dropped: impl Fn(u64) + Send + 'static,
    ) -> io::Result<Self> {
        let shared =
            Arc::new(LogShared { state: Mutex::default(), lines_added: Condvar::new(), written: Condvar::new() });
        let log = Self { shared: Arc::clone(&shared) };
        std::thread::Builder::new().name("log".to_owned()).spawn(move || run_writer(&shared, target, &on_dropped))?;
        Ok(log)
    }

    /// Takes one or more whole lines; drops them if there is no room. Never waits for the target.
    pub(crate) fn add(&self, lines: &[u8]) {
        let mut state = self.shared.state.lock();
        if state.waiting.len() + lines.len() > MAX_BUFFERED_BYTES {
            state.drop_lines(count_lines(lines));
            return;
        }
        state.waiting.extend_from_slice(lines);
        drop(state);
        self.shared.lines_added.notify_one();
    }

    /// Waits until all lines are written or the timeout passes. Call it before the process exits.
    pub(crate) fn flush(&self, timeout: Duration) {
        let deadline = clock::monotonic_now() + timeout;
        let mut state = self.shared.state.lock();
        while state.writing || !state.waiting.is_empty() {
            if self.shared.written.wait_until(&mut state, deadline).timed_out() {
                return;
            }
        }
    }
}

/// Never fails, because the formatter would report the error on the same stuck output.
impl Write for AsyncLog {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        self.add(lines);
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn count_lines(lines: &[u8]) -> u64 {
    lines.iter().filter(|byte| **byte == b'\n').count() as u64
}

fn run_writer(shared: &LogShared, mut target: impl Write, on_dropped: &impl Fn(u64)) {
    let mut lines = Vec::new();
    let mut is_mid_line = false;
    loop {
        lines.clear();
        let mut state = shared.state.lock();
        state.writing = false;
        while state.waiting.is_empty() {
            shared.written.notify_all();
            shared.lines_added.wait(&mut state);
        }
        state.writing = true;
        std::mem::swap(&mut lines, &mut state.waiting);
        drop(state);

        // Terminate a partly written line, so that it does not run into the next one. If even that fails, the output is
        // still stuck, and all the new lines are dropped.
        if is_mid_line && target.write(b"\n").is_ok() {
            is_mid_line = false;
        }
        let mut written = 0;
        if !is_mid_line {
            written = write_all(&mut target, &lines);
            is_mid_line = lines[..written].last().is_some_and(|last| *last != b'\n');
        }

        let mut state = shared.state.lock();
        state.drop_lines(count_lines(&lines[written..]));
        // Dropped lines are reported only once the output works again, because the report is itself a log line.
        let is_output_working = written == lines.len();
        let unreported = if is_output_working { std::mem::take(&mut state.unreported) } else { 0 };
        drop(state);
        if unreported > 0 {
            on_dropped(unreported);
        }
    }
}

/// Writes until done or an error occurs, and returns the number of bytes written.
fn write_all(target: &mut impl Write, bytes: &[u8]) -> usize {
    let mut written = 0;
    while written < bytes.len() {
        match target.write(&bytes[written..]) {
            Ok(0) => break,
            Ok(length) => written += length,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // Another process made the shared descriptor non-blocking. Waiting here blocks only this thread.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => clock::pause_thread(WOULD_BLOCK_RETRY_DELAY),
            Err(_) => break,
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// A writer that reports each write to the test and returns the result that the test supplies.
    struct ScriptedWriter {
        seen: Sender<Vec<u8>>,
        answers: Receiver<io::Result<usize>>,
    }

    impl Write for ScriptedWriter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            drop(self.seen.send(bytes.to_vec()));
            self.answers.recv().unwrap_or(Ok(bytes.len()))
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    struct LogHarness {
        log: AsyncLog,
        seen: Receiver<Vec<u8>>,
        answers: Sender<io::Result<usize>>,
        reported: Receiver<u64>,
    }

    fn start() -> LogHarness {
        let ((saw, seen), (answers, answered), (on_dropped, reported)) = (channel(), channel(), channel());
        let target = ScriptedWriter { seen: saw, answers: answered };
        let log = AsyncLog::start(target, move |dropped| {
            // A test that has ended no longer listens.
            let _ended = on_dropped.send(dropped);
        })
        .expect("a thread");
        LogHarness { log, seen, answers, reported }
    }

    #[test]
    fn stalled_reader_does_not_block_and_drops_are_reported() {
        let LogHarness { log, seen, answers, reported } = start();
        log.add(b"first\n");
        assert_eq!(seen.recv().expect("written"), b"first\n");
        // The writer thread stays blocked, so these lines overflow the buffer.
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        for _ in 0..MAX_BUFFERED_BYTES / line.len() + 7 {
            log.add(&line);
        }
        answers.send(Ok(6)).expect("it waits for this");
        assert_eq!(reported.recv(), Ok(7));
        assert_eq!(seen.recv().expect("the rest").len(), MAX_BUFFERED_BYTES);
        assert!(dropped_lines() >= 7);
    }

    #[test]
    fn full_disk_drops_lines_and_logging_recovers() {
        let LogHarness { log, seen, answers, reported } = start();
        log.add(b"one\ntwo\n");
        seen.recv().expect("tried");
        answers.send(Ok(2)).expect("a part is taken");
        assert_eq!(seen.recv().expect("tried"), b"e\ntwo\n");
        answers.send(Err(io::ErrorKind::StorageFull.into())).expect("then the disk is full");
        log.add(b"three\n");
        assert_eq!(seen.recv().expect("the torn line ends first"), b"\n");
        answers.send(Ok(1)).expect("taken");
        assert_eq!(seen.recv().expect("tried"), b"three\n");
        answers.send(Ok(6)).expect("taken");
        assert_eq!(reported.recv(), Ok(2));
        log.flush(Duration::from_secs(60));
    }

    #[test]
    fn closed_pipe_is_retried_only_on_next_line() {
        let LogHarness { log, seen, answers, reported } = start();
        for number in 0..3 {
            log.add(b"lost\n");
            assert_eq!(seen.recv().expect("tried"), b"lost\n", "{number}");
            answers.send(Err(io::ErrorKind::BrokenPipe.into())).expect("nobody reads");
            log.flush(Duration::from_secs(60));
        }
        assert!(seen.try_recv().is_err() && reported.try_recv().is_err());
    }
}
