//! The daemon's `runtime`: its real tasks and file locks, with the clock and the worker thread of the simulated world.
//!
//! `clock` and `worker` have the interfaces of the modules of the same names in `kvnode::runtime`.

#[path = "../../../src/runtime/cluster_name.rs"]
pub(crate) mod cluster_name;
#[path = "../../../src/runtime/expiry.rs"]
pub mod expiry;
#[path = "../../../runtime/src/lock_file.rs"]
pub mod lock_file;
#[path = "../../../runtime/src/memory.rs"]
pub mod memory;
#[path = "../../../src/runtime/recent_results.rs"]
pub(crate) mod recent_results;
#[path = "../../../src/runtime/safeguard.rs"]
pub mod safeguard;
#[path = "../../../src/runtime/sliced.rs"]
pub(crate) mod sliced;
#[path = "../../../runtime/src/tasks.rs"]
pub mod tasks;
#[path = "wal_file.rs"]
pub mod wal_file;

use std::cell::Cell;

use self::safeguard::Safeguard;

thread_local! {
    static DISABLED: Cell<Option<Safeguard>> = const { Cell::new(None) };
}

/// Switches one safeguard off in all nodes of this thread, and every other one on.
pub fn disable_safeguard(safeguard: Option<Safeguard>) {
    DISABLED.set(safeguard);
}

fn disabled_safeguard() -> Option<Safeguard> {
    DISABLED.get()
}

pub mod clock {
    pub use kvsim_world::time::{now as monotonic_now, sleep, sleep_until, until};

    pub fn wall_micros() -> u64 {
        kvsim_world::host::Host::current().wall_micros()
    }

    /// Returns at once: a step of the worker takes the disk's latency instead.
    pub fn pause_thread(_duration: std::time::Duration) {}
}

pub mod worker {
    pub use kvsim_world::worker::Worker;

    pub struct Thread;

    pub fn spawn(name: &str, worker: impl Worker) -> std::io::Result<Thread> {
        kvsim_world::worker::start(Box::new(worker), name == "storage-read");
        Ok(Thread)
    }

    impl Thread {
        pub fn join(self) {
            while kvsim_world::worker::block() {}
        }
    }
}

/// The simulator's subscriber prints every line, so none is dropped.
pub mod log {
    pub fn dropped_lines() -> u64 {
        0
    }
}
