//! Runs a blocking loop on a thread of its own, one step at a time.
//!
//! The loop is written as steps so that the simulator can interleave it with tasks on a single thread. The simulator
//! replaces this file, and keeps its interface.

use std::io;
use std::thread::JoinHandle;

/// A loop that may block.
pub trait Worker: Send + 'static {
    /// Whether [`Worker::step`] would return without waiting for work.
    fn is_ready(&self) -> bool;
    /// Waits for work and does one step of it. Returns false when the loop has ended.
    fn step(&mut self) -> bool;
}

/// A running worker.
pub struct Thread(JoinHandle<()>);

/// Starts a thread that steps the worker until its loop ends.
pub fn spawn(name: &str, mut worker: impl Worker) -> io::Result<Thread> {
    std::thread::Builder::new().name(name.to_owned()).spawn(move || while worker.step() {}).map(Thread)
}

impl Thread {
    /// Waits for the loop to end. Returns at once on the worker's own thread, which cannot wait for itself.
    pub(crate) fn join(self) {
        if self.0.thread().id() != std::thread::current().id() {
            // A worker reports its own panic.
            let _ended = self.0.join();
        }
    }
}
