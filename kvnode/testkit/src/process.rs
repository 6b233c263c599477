//! Waits until a signal has taken effect on every thread of a process.
//!
//! `kill` only queues a signal for one thread. On a busy machine the other threads keep serving until that one is
//! scheduled, for long enough to complete a TLS handshake.

use std::fs;

use crate::wait::eventually;

/// The state of a suspended thread in proc(5).
const SUSPENDED: char = 'T';
/// The states of a thread that has exited.
const EXITED: [char; 2] = ['Z', 'X'];

/// Returns whether a signal has suspended any thread of the process.
pub fn is_suspended(pid: u32) -> bool {
    live_thread_states(pid).contains(&SUSPENDED)
}

/// Waits until no thread of the process runs any more, after SIGSTOP.
#[track_caller]
pub fn wait_until_suspended(pid: u32) {
    let have_all_stopped = || live_thread_states(pid).iter().all(|state| *state == SUSPENDED);
    eventually(&format!("all threads of process {pid} are suspended"), have_all_stopped);
}

/// Waits until the last thread of the process has exited. Only that frees its ports and locks.
#[track_caller]
pub fn wait_until_exited(pid: u32) {
    eventually(&format!("all threads of process {pid} have exited"), || live_thread_states(pid).is_empty());
}

fn live_thread_states(pid: u32) -> Vec<char> {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return Vec::new() };
    let states = threads.filter_map(|thread| {
        let stat = fs::read_to_string(thread.ok()?.path().join("stat")).ok()?;
        // The state follows the thread's name, which may contain anything.
        stat.rsplit(") ").next()?.chars().next()
    });
    states.filter(|state| !EXITED.contains(state)).collect()
}
