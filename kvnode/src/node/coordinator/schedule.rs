//! One task and one timer for all operations in flight on this node.
//!
//! The task calls an operation when its hedge or its deadline is due, also if the local disk hangs. It also sends the
//! writes and votes that were started in one turn of the event loop together, so that they share messages. It runs only
//! while there are operations, and shutdown waits for it, so a write can finish and store its hints.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::outbox::{OperationCallbacks, Outbox, OutgoingRequest, ReplicaTransport};
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;

/// The resolution of the timer.
const SHORTEST_SLEEP: Duration = Duration::from_millis(1);
/// How long the task may outlive the last operation, and so delay a shutdown.
const LONGEST_SLEEP: Duration = Duration::from_millis(50);

/// The operations in flight. Admission and the limits of peer connections bound their number.
pub(super) struct OperationSchedule {
    links: Arc<ReplicaTransport>,
    tasks: Tasks,
    state: Mutex<ScheduleState>,
    changed: Notify,
}

#[derive(Default)]
struct ScheduleState {
    slots: Vec<Option<(Instant, Arc<dyn OperationCallbacks>)>>,
    free: Vec<usize>,
    deferred: Outbox,
    /// The time of the timer task's next sweep; `None` while the task is not running.
    sweep_at: Option<Instant>,
    last_start: Option<Instant>,
    /// Whether the last operation started so soon after another that operations share their timer's wake-ups.
    has_frequent_starts: bool,
}

/// The state of the schedule after a sweep.
enum AfterSweep {
    /// There is more to do, and the time of the next sweep is set.
    Rescheduled,
    /// Nothing is left. The task must end, because the next operation starts a new one.
    Empty,
}

/// Drops the operations if the task is dropped before its end. They refer to the schedule, and would never be freed.
struct ClearOnDrop(Option<Arc<OperationSchedule>>);

impl ClearOnDrop {
    fn disarm(&mut self) {
        self.0 = None;
    }
}

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        if let Some(schedule) = &self.0 {
            let abandoned = std::mem::take(&mut *schedule.state.lock());
            drop(abandoned);
        }
    }
}

impl OperationSchedule {
    pub(super) fn new(links: Arc<ReplicaTransport>, tasks: Tasks) -> Self {
        Self { links, tasks, state: Mutex::default(), changed: Notify::new() }
    }

    /// Registers an operation to be called at `due`, and returns its slot. The first operation spawns the timer task,
    /// so it must be added from within the async runtime.
    pub(super) fn add(self: &Arc<Self>, operation: Arc<dyn OperationCallbacks>, now: Instant, due: Instant) -> usize {
        let mut state = self.state.lock();
        let previous_start = state.last_start.replace(now);
        state.has_frequent_starts = previous_start.is_some_and(|previous| now < previous + SHORTEST_SLEEP);

        let slot = state.free.pop().unwrap_or(state.slots.len());
        if slot == state.slots.len() {
            state.slots.push(None);
        }
        debug_assert!(state.slots[slot].is_none(), "a free slot holds no operation");
        state.slots[slot] = Some((due, operation));

        let is_task_running = state.sweep_at.is_some();
        if is_task_running {
            self.sweep_by(&mut state, due);
            return slot;
        }

        state.sweep_at = Some(due.min(now + LONGEST_SLEEP));
        drop(state);
        let schedule = Arc::clone(self);
        // The operations refer to the schedule, so they would leak if the task were cancelled.
        let mut clear_if_cancelled = ClearOnDrop(Some(Arc::clone(self)));
        self.tasks.spawn_to_end("operations", async move {
            schedule.run().await;
            clear_if_cancelled.disarm();
        });
        slot
    }

    /// Changes when an operation is called next.
    pub(super) fn set_due(&self, slot: usize, due: Instant) {
        let mut state = self.state.lock();
        if let Some(Some((due_at, _))) = state.slots.get_mut(slot) {
            *due_at = due;
            self.sweep_by(&mut state, due);
        }
    }

    /// Removes a finished operation. On an idle node, it also postpones `sweep_at`, the timer task's next wake-up.
    pub(super) fn remove(&self, slot: usize) {
        let mut state = self.state.lock();
        let removed = state.slots.get_mut(slot).and_then(Option::take);
        if removed.is_some() {
            state.free.push(slot);
        }

        // The timer may still be set for the hedge of the finished operation. If no other operation is running or
        // likely to start soon, it would wake the process for nothing, so it is postponed as far as is allowed.
        let is_empty = state.free.len() == state.slots.len();
        let is_quiet = is_empty && !state.has_frequent_starts;
        let latest_wake_up = state.last_start.map(|last| last + LONGEST_SLEEP);
        if is_quiet && state.sweep_at < latest_wake_up {
            state.sweep_at = latest_wake_up;
            self.changed.notify_one();
        }
        // The lock is released before the removed operation is dropped.
        drop(state);
    }

    /// Sends requests after the tasks that are ready now have added theirs.
    pub(super) fn defer(&self, mut outbox: Outbox) {
        // Local lookups gain nothing from waiting, and would all run on one thread. The exception is the lone lookup
        // before an offer, whose reply causes the first requests to peers.
        let is_alone = outbox.len() == 1;
        let is_urgent =
            |request: &mut OutgoingRequest| request.node == self.links.id && request.is_lookup() && !is_alone;
        let mut at_once: Outbox = outbox.extract_if(.., is_urgent).collect();

        let mut state = self.state.lock();
        if state.sweep_at.is_none() {
            // No timer task is running that could send the requests later.
            at_once.append(&mut outbox);
        } else if state.deferred.is_empty() {
            state.deferred = outbox;
            self.changed.notify_one();
        } else {
            state.deferred.append(&mut outbox);
        }
        drop(state);
        self.links.send(at_once);
    }

    fn sweep_by(&self, state: &mut ScheduleState, due: Instant) {
        // The slack keeps a stream of slightly earlier times from resetting the timer for each.
        if state.sweep_at.is_some_and(|at| due + SHORTEST_SLEEP < at) {
            state.sweep_at = Some(due);
            self.changed.notify_one();
        }
    }

    fn has_deferred_votes(&self) -> bool {
        self.state.lock().deferred.iter().any(OutgoingRequest::is_vote)
    }

    fn sweep_at(&self) -> Option<Instant> {
        self.state.lock().sweep_at
    }

    /// Sends deferred requests as they arrive, and calls the due operations at each `sweep_at`, until none is left.
    async fn run(&self) {
        while let Some(at) = self.sweep_at() {
            let mut timer = pin!(clock::sleep_until(at));
            // `changed` signals either deferred requests or a new sweep time. Only the latter needs a new timer.
            while self.sweep_at() == Some(at) {
                // tokio runs a woken task next, so without this pause the votes of a batch would each be sent alone.
                if self.has_deferred_votes() {
                    tokio::task::yield_now().await;
                }
                let deferred = std::mem::take(&mut self.state.lock().deferred);
                self.links.send(deferred);
                tokio::select! {
                    biased;
                    () = &mut timer => match self.sweep() {
                        AfterSweep::Rescheduled => break,
                        AfterSweep::Empty => return,
                    },
                    () = self.changed.notified() => {}
                }
            }
        }
    }

    /// Calls the operations that are due, sends their requests along with the deferred ones, and sets the time of the
    /// next sweep. If nothing is left, it resets the state, so that the next operation starts a new timer task.
    fn sweep(&self) -> AfterSweep {
        let now = clock::monotonic_now();
        let mut state = self.state.lock();
        let due_slots = state.slots.iter().flatten().filter(|(due, _)| *due <= now);
        let due_operations: Vec<_> = due_slots.map(|(_, operation)| Arc::clone(operation)).collect();
        let mut outbox = std::mem::take(&mut state.deferred);
        // The operations call back into the schedule, and would deadlock on its lock.
        drop(state);

        for operation in due_operations {
            operation.on_due(now, &mut outbox);
        }
        self.links.send(outbox);

        let mut state = self.state.lock();
        let next_due = state.slots.iter().flatten().map(|(due, _)| *due).min();
        if next_due.is_none() && state.deferred.is_empty() {
            *state = ScheduleState::default();
            return AfterSweep::Empty;
        }
        state.sweep_at = Some(next_due.unwrap_or(now).clamp(now + SHORTEST_SLEEP, now + LONGEST_SLEEP));
        AfterSweep::Rescheduled
    }
}
