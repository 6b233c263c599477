//! Polls the tasks of all hosts on one thread, picking the next ready task at random.
//!
//! Woken tasks are sorted before they become ready, because `tokio::sync::watch` wakes its receivers in an order that
//! no seed controls. The tasks of a paused host stay parked until it resumes.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use rand::RngExt as _;

use crate::host::Host;
use crate::{time, worker};

/// The simulated CPU time of one poll. It keeps a task that yields in a loop from stopping the clock.
const POLL_COST: Duration = Duration::from_micros(3);
/// All hosts share one clock, so a poll must cost less in a large world, or its hosts would starve each other.
const HOSTS_PER_CPU: u16 = 8;

struct Task {
    host: Host,
    /// The task's future; `None` while it is being polled.
    future: Option<Pin<Box<dyn Future<Output = ()>>>>,
    waker: Waker,
    is_queued: bool,
}

#[derive(Default)]
struct Executor {
    tasks: HashMap<u64, Task, BuildHasherDefault<IdHasher>>,
    spawned: u64,
    ready: Vec<u64>,
    parked: Vec<u64>,
}

thread_local! {
    static EXECUTOR: RefCell<Executor> = RefCell::default();
    static WOKEN: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };
    static FINGERPRINT: Cell<u64> = const { Cell::new(0) };
}

/// Hashes a task id with one multiplication, because every poll looks its task up several times.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u64(&mut self, id: u64) {
        self.0 = (self.0 ^ id).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

struct TaskWaker(u64);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        WOKEN.with_borrow_mut(|woken| woken.push(self.0));
    }
}

/// Starts a task on the host of the calling task.
pub fn spawn(future: impl Future<Output = ()> + 'static) {
    spawn_on(Host::current(), future);
}

/// Starts a task on a host. It is dropped when the host's process is killed.
pub fn spawn_on(host: Host, future: impl Future<Output = ()> + 'static) {
    EXECUTOR.with_borrow_mut(|executor| {
        executor.spawned += 1;
        let id = executor.spawned;
        let waker = Waker::from(Arc::new(TaskWaker(id)));
        executor.tasks.insert(id, Task { host, future: Some(Box::pin(future)), waker, is_queued: true });
        executor.ready.push(id);
    });
}

/// A hash of which task was polled when. Two runs with the same fingerprint took the same steps.
#[must_use]
pub fn fingerprint() -> u64 {
    FINGERPRINT.get()
}

pub(crate) fn block_on<T: 'static>(main: impl Future<Output = T> + 'static) -> T {
    let result = Rc::new(Cell::new(None));
    let slot = Rc::clone(&result);
    spawn_on(Host::OUTSIDE, async move { slot.set(Some(main.await)) });
    loop {
        while time::fire_next(false) {}
        match EXECUTOR.with_borrow_mut(Executor::pick) {
            Some((id, host)) => poll(id, host),
            None => assert!(time::fire_next(true), "deadlock: no task is ready and no timer is set"),
        }
        if let Some(value) = result.take() {
            return value;
        }
    }
}

impl Executor {
    fn pick(&mut self) -> Option<(u64, Host)> {
        WOKEN.with_borrow_mut(|woken| {
            woken.sort_unstable();
            for id in woken.drain(..) {
                if self.tasks.get_mut(&id).is_some_and(|task| !std::mem::replace(&mut task.is_queued, true)) {
                    self.ready.push(id);
                }
            }
        });
        while !self.ready.is_empty() {
            let count = self.ready.len();
            let id = self.ready.swap_remove(if count == 1 { 0 } else { crate::random(|it| it.random_range(0..count)) });
            match self.tasks.get(&id) {
                Some(task) if task.host.is_paused() => self.parked.push(id),
                Some(task) => return Some((id, task.host)),
                None => {}
            }
        }
        None
    }
}

fn poll(id: u64, host: Host) {
    let taken = EXECUTOR.with_borrow_mut(|executor| {
        let task = executor.tasks.get_mut(&id)?;
        task.is_queued = false;
        Some((task.future.take()?, task.waker.clone()))
    });
    let Some((mut future, waker)) = taken else { return };
    time::skip(POLL_COST / u32::from(crate::host::count().div_ceil(HOSTS_PER_CPU)));
    let step = id ^ (u64::from(time::age().subsec_nanos()) << 32);
    FINGERPRINT.set((FINGERPRINT.get() ^ step).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29));
    host.enter(|| {
        let is_done = future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
        // The future is dropped outside the borrow, because its destructors may spawn.
        let _finished = EXECUTOR.with_borrow_mut(|executor| match executor.tasks.get_mut(&id).filter(|_| !is_done) {
            Some(task) => task.future.replace(future),
            None => {
                executor.tasks.remove(&id);
                Some(future)
            }
        });
    });
    worker::schedule_steps(host);
}

/// Makes all parked tasks ready. Those whose host is still paused are parked again.
pub(crate) fn unpark() {
    EXECUTOR.with_borrow_mut(|executor| executor.ready.append(&mut executor.parked));
}

/// Drops all tasks of a host. Returns whether there were any.
pub(crate) fn drop_tasks(host: Host) -> bool {
    let mut tasks: Vec<_> =
        EXECUTOR.with_borrow_mut(|executor| executor.tasks.extract_if(|_, task| task.host == host).collect());
    tasks.sort_unstable_by_key(|(id, _)| *id);
    !tasks.is_empty()
}

pub(crate) fn reset() {
    std::mem::forget(std::mem::take(&mut EXECUTOR.take().tasks));
    WOKEN.take();
    FINGERPRINT.set(0);
}
