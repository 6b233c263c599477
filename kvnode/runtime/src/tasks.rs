//! Spawns all tasks. Every task has a name and belongs to one [`Tasks`]; `shutdown` cancels and joins them all.
//!
//! A panic in a task stops the node, because restarting from a known state is safer than continuing. The server learns
//! of it through [`Tasks::failed`]. Short-lived request tasks are spawned and counted in the same way.

use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::{Notify, watch};

/// A task's future. Boxing it early avoids copying a large future several times and storing it twice. It also means
/// that tokio's task code is instantiated only once.
type BoxedTask = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Spawns and owns tasks. Cheap to clone.
#[derive(Clone)]
pub struct Tasks {
    inner: Arc<Inner>,
}

struct Inner {
    stopping: watch::Sender<bool>,
    failed: watch::Sender<Option<&'static str>>,
    running: std::sync::atomic::AtomicUsize,
    idle: Notify,
}

impl Default for Tasks {
    fn default() -> Self {
        Self::new()
    }
}

/// A guard that decrements the task count and reports a panic, however the task ends.
struct TaskGuard {
    inner: Arc<Inner>,
    name: &'static str,
}

impl Drop for TaskGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.inner.failed.send_replace(Some(self.name));
        }
        if self.inner.running.fetch_sub(1, std::sync::atomic::Ordering::AcqRel) == 1 {
            self.inner.idle.notify_waiters();
        }
    }
}

impl Tasks {
    #[must_use]
    pub fn new() -> Self {
        let inner = Inner {
            stopping: watch::Sender::new(false),
            failed: watch::Sender::new(None),
            running: std::sync::atomic::AtomicUsize::new(0),
            idle: Notify::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Runs a future to its end, or until [`Tasks::shutdown`] drops it at an await point.
    pub fn spawn(&self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        self.start(name, Box::pin(self.clone().until_shutdown(Box::pin(future))));
    }

    async fn until_shutdown(self, future: BoxedTask) {
        tokio::select! {
            () = future => {}
            () = self.stopping() => {}
        }
    }

    /// Runs a future to its end; shutdown waits for it. For work that must not be cut off, such as a write in flight.
    pub fn spawn_to_end(&self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) {
        self.start(name, Box::pin(future));
    }

    #[expect(clippy::disallowed_methods, reason = "the one place that spawns")]
    fn start(&self, name: &'static str, future: BoxedTask) {
        self.inner.running.fetch_add(1, std::sync::atomic::Ordering::AcqRel);
        let running = TaskGuard { inner: Arc::clone(&self.inner), name };
        tokio::spawn(async move {
            let _running = running;
            future.await;
        });
    }

    /// Runs `work` on the blocking pool. Shutdown waits for it.
    pub fn spawn_blocking(&self, name: &'static str, work: impl FnOnce() + Send + 'static) {
        self.start_blocking(name, Box::new(work));
    }

    #[expect(clippy::disallowed_methods, reason = "the one place that spawns")]
    fn start_blocking(&self, name: &'static str, work: Box<dyn FnOnce() + Send>) {
        self.inner.running.fetch_add(1, std::sync::atomic::Ordering::AcqRel);
        let running = TaskGuard { inner: Arc::clone(&self.inner), name };
        drop(tokio::task::spawn_blocking(move || {
            let _running = running;
            work();
        }));
    }

    /// Runs blocking work and waits for its result; none if it panicked.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (done, result) = tokio::sync::oneshot::channel();
        self.spawn_blocking(name, move || drop(done.send(work())));
        result.await.ok()
    }

    /// Resolves with the name of the first task that panicked.
    pub async fn failed(&self) -> &'static str {
        let mut failed = self.inner.failed.subscribe();
        match failed.wait_for(Option::is_some).await.map(|name| *name) {
            Ok(Some(name)) => name,
            _ => std::future::pending().await,
        }
    }

    /// Resolves once shutdown has begun.
    pub async fn stopping(&self) {
        let mut stopping = self.inner.stopping.subscribe();
        // This fails only if the sender is dropped, which cannot happen while `self` is alive.
        drop(stopping.wait_for(|stop| *stop).await);
    }

    /// Cancels the cancellable tasks and waits for the rest until `deadline`. Returns the number still running.
    pub async fn shutdown(&self, deadline: std::time::Instant) -> usize {
        self.inner.stopping.send_replace(true);
        loop {
            // Subscribing before the count is read ensures that the end of the last task is not missed.
            let idle = self.inner.idle.notified();
            let running = self.inner.running.load(std::sync::atomic::Ordering::Acquire);
            if running == 0 {
                return 0;
            }
            if super::clock::until(deadline, idle).await.is_none() {
                return running;
            }
        }
    }
}
