//! Shows on a terminal that a command is still waiting, whenever it has printed nothing for two seconds.
//!
//! This covers the waits that have no progress task of their own, such as a request to a node that hangs. The line is
//! erased before any other output, so nothing of it stays.

use std::convert::Infallible;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use kvnode_runtime::clock;

const NOTICE_DELAY: Duration = Duration::from_secs(2);
const TICK: Duration = Duration::from_millis(250);
const ERASE_LINE: &str = "\r\x1b[K";

// A process has one terminal, and errors are printed without a `Ui`.
static HAS_PRINTED: AtomicBool = AtomicBool::new(false);
static IS_SHOWN: AtomicBool = AtomicBool::new(false);
static TASKS: AtomicUsize = AtomicUsize::new(0);

/// Held by a progress task, which shows the wait itself.
#[derive(Debug)]
pub(super) struct IdleNoticeSuppressor(());

impl IdleNoticeSuppressor {
    pub(super) fn new() -> Arc<Self> {
        clear();
        TASKS.fetch_add(1, Ordering::Relaxed);
        Arc::new(Self(()))
    }
}

impl Drop for IdleNoticeSuppressor {
    fn drop(&mut self) {
        TASKS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Erases the "still waiting" notice. Call it before printing anything.
pub(crate) fn clear() {
    HAS_PRINTED.store(true, Ordering::Relaxed);
    if IS_SHOWN.swap(false, Ordering::Relaxed) {
        let _ignored = write!(io::stderr(), "{ERASE_LINE}");
    }
}

/// Shows the "still waiting" notice whenever the command is silent, until the future is dropped.
pub(crate) async fn show_when_idle() -> Infallible {
    let mut idle_since = clock::monotonic_now();
    loop {
        clock::sleep(TICK).await;
        let printed_since_last_tick = HAS_PRINTED.swap(false, Ordering::Relaxed);
        let has_progress_task = TASKS.load(Ordering::Relaxed) > 0;
        if printed_since_last_tick || has_progress_task {
            idle_since = clock::monotonic_now();
        } else if idle_since.elapsed() >= NOTICE_DELAY {
            IS_SHOWN.store(true, Ordering::Relaxed);
            let _ignored = write!(io::stderr(), "{ERASE_LINE}still waiting ({} s)", idle_since.elapsed().as_secs());
        }
    }
}
