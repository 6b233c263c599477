//! The blocking threads of a process, such as the committer and the flusher, run as steps between tasks.
//!
//! Each step is delayed by the latency of the host's disk. Code that would block on the thread, such as a wait on a
//! channel, runs its steps at once instead ([`block`]), even on a hung disk.

use std::cell::RefCell;

use crate::host::Host;
use crate::{disk, time};

/// The counterpart of `kvnode::runtime::worker::Worker`.
pub trait Worker: Send + 'static {
    /// Whether [`Worker::step`] would return without waiting for work.
    fn is_ready(&self) -> bool;
    /// Does one step. Returns false when the loop has ended.
    fn step(&mut self) -> bool;
}

struct WorkerSlot {
    /// `None` while the worker runs a step, and after it has finished.
    worker: Option<Box<dyn Worker>>,
    is_armed: bool,
    is_reader: bool,
}

thread_local! {
    static SLOTS: RefCell<Vec<Vec<WorkerSlot>>> = const { RefCell::new(Vec::new()) };
}

fn with_slots<T>(host: Host, access: impl FnOnce(&mut Vec<WorkerSlot>) -> T) -> T {
    SLOTS.with_borrow_mut(|slots| {
        if slots.len() <= host.number() {
            slots.resize_with(host.number() + 1, Vec::new);
        }
        access(&mut slots[host.number()])
    })
}

/// Starts a worker in the current process. A reader never waits for a sync.
pub fn start(worker: Box<dyn Worker>, is_reader: bool) {
    with_slots(Host::current(), |slots| slots.push(WorkerSlot { worker: Some(worker), is_armed: false, is_reader }));
}

/// Runs one step of a worker of the current process, for a caller that cannot continue without it. Returns false if
/// there is no step to run.
#[must_use]
pub fn block() -> bool {
    step_if_ready(Host::current())
}

/// Schedules the next step of each worker that has work.
pub(crate) fn schedule_steps(host: Host) {
    let is_due = |slot: &WorkerSlot| {
        !slot.is_armed
            && slot.worker.as_ref().is_some_and(|worker| worker.is_ready())
            && !disk::is_thread_blocked(host, slot.is_reader)
    };
    while let Some(index) = with_slots(host, |slots| slots.iter().position(is_due)).filter(|_| !host.is_paused()) {
        with_slots(host, |slots| slots[index].is_armed = true);
        let is_reader = with_slots(host, |slots| slots[index].is_reader);
        time::schedule(time::now() + disk::latency(host, is_reader), move || {
            with_slots(host, |slots| slots[index].is_armed = false);
            if !host.is_paused() && !disk::is_thread_blocked(host, with_slots(host, |slots| slots[index].is_reader)) {
                host.enter(|| step(host, index));
                schedule_steps(host);
            }
        });
    }
}

pub(crate) fn step_if_ready(host: Host) -> bool {
    (0..with_slots(host, |slots| slots.len())).any(|index| step(host, index))
}

fn step(host: Host, index: usize) -> bool {
    let ready = with_slots(host, |slots| slots[index].worker.take_if(|worker| worker.is_ready()));
    let Some(mut worker) = ready else { return false };
    if worker.step() {
        with_slots(host, |slots| slots[index].worker = Some(worker));
    }
    true
}

pub(crate) fn remove(host: Host) {
    drop(with_slots(host, |slots| slots.iter_mut().map(|slot| slot.worker.take()).collect::<Vec<_>>()));
}

pub(crate) fn reset() {
    SLOTS.take().into_iter().flatten().for_each(|slot| std::mem::forget(slot.worker));
}
