//! Accepts and limits connections, and stops gracefully.
//!
//! It calls the cluster only for a request, so it starts while the cluster is down.

use std::convert::Infallible;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kvnode_api::limits::MAX_HEAD_BYTES;
use kvnode_runtime::clock;
use kvnode_runtime::tasks::Tasks;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use crate::api::Api;
use crate::failure::Failure;
use crate::limits::{IDLE_TIMEOUT, MAX_CONNECTIONS, MAX_REFUSED_CONNECTIONS, OPERATION_TIMEOUT};
use crate::metadata::SessionPrefix;
use crate::response;

const SETTLE_INTERVAL: Duration = Duration::from_secs(1);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failed `accept`, whose cause is usually a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// A refused client gets this long to send its request and read the refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Long enough for an operation that has just begun.
const DRAIN_TIMEOUT: Duration = OPERATION_TIMEOUT.saturating_add(Duration::from_secs(1));

pub struct ProxySettings {
    /// The cluster's endpoints and CA. Its token and timeout are ignored.
    pub cluster: kvclient::Config,
    /// The setting from which the CA is read again after a rotation.
    pub ca_file: PathBuf,
    pub sessions: SessionPrefix,
    /// The only name that clients may give as their datacenter.
    pub datacenter: String,
    /// Receives each warning.
    pub log: Box<dyn Fn(&str) + Send + Sync>,
}

/// The proxy has stopped because of a bug.
#[derive(Debug, thiserror::Error)]
#[error("the task {0} panicked")]
pub struct TaskPanicked(&'static str);

/// Serves until `stop` resolves, and then finishes the requests that have begun. The futures are boxed so that they
/// are compiled in this crate, which is optimised.
pub fn serve(
    listener: TcpListener,
    settings: ProxySettings,
    stop: BoxFuture<'_, ()>,
) -> BoxFuture<'_, Result<(), TaskPanicked>> {
    Box::pin(async move {
        let tasks = Tasks::new();
        let api = Arc::new(Api::new(settings, tasks.clone()));
        tasks.spawn("consul-accept", accept_connections(listener, Arc::clone(&api), tasks.clone()));
        tasks.spawn("consul-settle", settle_writes(Arc::clone(&api)));
        tasks.spawn("consul-sweep", sweep_keys(Arc::clone(&api)));

        let result = tokio::select! {
            () = stop => Ok(()),
            name = tasks.failed() => Err(TaskPanicked(name)),
        };

        // The next process will not know of the unsettled writes, so they get a last attempt.
        tasks.shutdown(clock::monotonic_now() + DRAIN_TIMEOUT).await;
        clock::until(clock::monotonic_now() + OPERATION_TIMEOUT, api.engine.settle_all()).await;
        result
    })
}

async fn settle_writes(api: Arc<Api>) {
    loop {
        clock::sleep(SETTLE_INTERVAL).await;
        api.engine.settle_all().await;
    }
}

async fn sweep_keys(api: Arc<Api>) {
    loop {
        clock::sleep(SWEEP_INTERVAL).await;
        api.engine.sweep().await;
    }
}

async fn accept_connections(listener: TcpListener, api: Arc<Api>, tasks: Tasks) {
    let limit = connection_limit();
    let slots = Arc::new(Semaphore::new(limit));
    let refusal_slots = Arc::new(Semaphore::new(MAX_REFUSED_CONNECTIONS));
    let refusal = format!("the proxy already has {limit} connections; close some, or start another proxy");

    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                api.warn(&format!("cannot accept a connection: {error}"));
                clock::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };

        if let Ok(slot) = Arc::clone(&slots).try_acquire_owned() {
            let serving = serve_connection(stream, Arc::clone(&api), tasks.clone());
            tasks.spawn_to_end("consul-connection", async move {
                serving.await;
                drop(slot);
            });
        } else if let Ok(slot) = Arc::clone(&refusal_slots).try_acquire_owned() {
            api.warn(&refusal);
            let refusing = refuse_connection(stream, Failure::Busy(refusal.clone()));
            tasks.spawn("consul-refusal", async move {
                refusing.await;
                drop(slot);
            });
        }
    }
}

/// Raises the limit of open files as far as allowed. Clients get at most half, and connections to nodes the rest.
fn connection_limit() -> usize {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return MAX_CONNECTIONS };
    let files = if setrlimit(Resource::RLIMIT_NOFILE, hard, hard).is_ok() { hard } else { soft };
    MAX_CONNECTIONS.min(usize::try_from(files / 2).unwrap_or(usize::MAX))
}

async fn serve_connection(stream: TcpStream, api: Arc<Api>, tasks: Tasks) {
    // A socket that refuses the option fails again when it is read.
    drop(stream.set_nodelay(true));

    let idle_since = Mutex::new(Some(clock::monotonic_now()));
    let service = service_fn(|request| async {
        *idle_since.lock() = None;
        let response = api.handle(request).await;
        *idle_since.lock() = Some(clock::monotonic_now());
        Ok::<_, Infallible>(response)
    });
    // Some clients look headers up by their usual spelling.
    let mut builder = http1::Builder::new();
    builder.max_buf_size(MAX_HEAD_BYTES).title_case_headers(true);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));

    tokio::select! {
        _closed = &mut connection => {}
        () = wait_until_idle_too_long(&idle_since) => {}
        () = tasks.stopping() => {
            connection.as_mut().graceful_shutdown();
            let _closed = connection.await;
        }
    }
}

/// Unlike hyper's own timeout, this also ends a connection whose client does not read its response.
async fn wait_until_idle_too_long(idle_since: &Mutex<Option<Instant>>) {
    loop {
        let now = clock::monotonic_now();
        let deadline = idle_since.lock().unwrap_or(now) + IDLE_TIMEOUT;
        if deadline <= now {
            return;
        }
        clock::sleep_until(deadline).await;
    }
}

async fn refuse_connection(stream: TcpStream, failure: Failure) {
    let service = service_fn(|_| std::future::ready(Ok::<_, Infallible>(response::failure(&failure))));
    let mut builder = http1::Builder::new();
    let connection =
        builder.max_buf_size(MAX_HEAD_BYTES).keep_alive(false).serve_connection(TokioIo::new(stream), service);
    let _closed = clock::until(clock::monotonic_now() + REFUSAL_TIMEOUT, connection).await;
}
