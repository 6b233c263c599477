//! Waits for a condition by polling, in tests without an event loop.
//!
//! A timeout only ends a test that has failed, so it measures no speed.

use std::time::{Duration, Instant};

/// The time in which local processes and the emulator change their state.
pub const SHORT: Duration = Duration::from_secs(20);
/// A longer wait polls less often, because it usually asks something that is expensive.
const POLLS_PER_TIMEOUT: u32 = 1000;
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Polls until `observe` returns `Ok`. After `timeout`, it panics with the last error.
#[track_caller]
#[expect(clippy::disallowed_methods, reason = "these tests run in real time")]
pub fn until<T>(timeout: Duration, mut observe: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match observe() {
            Ok(result) => return result,
            Err(state) => assert!(began.elapsed() < timeout, "not within {timeout:?}: {state}"),
        }
        std::thread::sleep((timeout / POLLS_PER_TIMEOUT).min(MAX_PAUSE));
    }
}

/// Like [`until`], for a condition that `what` describes.
#[track_caller]
pub fn within(timeout: Duration, what: &str, mut holds: impl FnMut() -> bool) {
    until(timeout, || holds().then_some(()).ok_or_else(|| what.to_owned()));
}

/// Like [`within`], with the timeout [`SHORT`].
#[track_caller]
pub fn eventually(what: &str, holds: impl FnMut() -> bool) {
    within(SHORT, what, holds);
}
