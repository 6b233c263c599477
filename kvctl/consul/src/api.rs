//! Handles one request: reads its body, runs its operation with its own token, and logs what an operator must know.
//!
//! The log gets no key, query or token, and its size does not grow with the number of requests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::request::Parts;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use kvclient::Client;
use kvnode_runtime::clock;
use kvnode_runtime::tasks::Tasks;
use parking_lot::Mutex;

use crate::blocking::BlockingQueries;
use crate::cluster::{Caller, Callers};
use crate::engine::{Engine, with_deadline};
use crate::failure::Failure;
use crate::limits::{BODY_TIMEOUT, CALLS_PER_REQUEST, MAX_LOGGED_ROUTES, MAX_VALUE_BYTES};
use crate::request::{self, Operation, Route};
use crate::response::{self, Response};
use crate::rules::Write;
use crate::server::ProxySettings;
use crate::session::SessionId;

/// A body that is too large is read up to this size, because most clients see no response until they have sent it.
const MAX_DISCARDED_BYTES: usize = 16 * MAX_VALUE_BYTES;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Api {
    pub(crate) engine: Arc<Engine<Client>>,
    callers: Callers,
    queries: Arc<BlockingQueries>,
    log: Box<dyn Fn(&str) + Send + Sync>,
    logged_routes: Mutex<BTreeSet<String>>,
    last_warning: Mutex<Option<Instant>>,
}

impl Api {
    pub(crate) fn new(settings: ProxySettings, tasks: Tasks) -> Self {
        let engine = Arc::new(Engine::new(settings.sessions, clock::monotonic_now));
        Self {
            queries: BlockingQueries::new(Arc::clone(&engine), tasks),
            engine,
            callers: Callers::new(settings.cluster, settings.ca_file),
            log: settings.log,
            logged_routes: Mutex::default(),
            last_warning: Mutex::default(),
        }
    }

    pub(crate) async fn handle(&self, request: http::Request<Incoming>) -> Response {
        let (head, body) = request.into_parts();
        let failure = match self.respond(&head, body).await {
            Ok(response) => return response,
            Err(failure) => failure,
        };

        match failure {
            Failure::Unsupported(_) => self.log_unsupported(&head, &failure),
            Failure::Unavailable(_) => self.warn("requests to the cluster fail; their responses say why"),
            Failure::Busy(_) => self.warn("blocking queries are refused, because there are too many watches"),
            _ => {}
        }
        response::failure(&failure)
    }

    /// Logs a warning, unless there was one in the last minute.
    pub(crate) fn warn(&self, message: &str) {
        let now = clock::monotonic_now();
        let mut last_warning = self.last_warning.lock();
        if last_warning.is_none_or(|last| last + WARNING_INTERVAL <= now) {
            *last_warning = Some(now);
            (self.log)(message);
        }
    }

    fn log_unsupported(&self, head: &Parts, failure: &Failure) {
        let route = request::route_name(head);
        let mut logged = self.logged_routes.lock();
        if logged.len() < MAX_LOGGED_ROUTES && logged.insert(route.clone()) {
            let reason = failure.to_string();
            (self.log)(&if reason.ends_with(&route) { reason } else { format!("{route}: {reason}") });
        }
    }

    async fn respond(&self, head: &Parts, body: Incoming) -> Result<Response, Failure> {
        let too_slow = || Failure::Invalid(format!("send the body within {} s", BODY_TIMEOUT.as_secs()));
        let body =
            clock::until(clock::monotonic_now() + BODY_TIMEOUT, read_body(body)).await.ok_or_else(too_slow)??;

        match request::parse(head, body)? {
            Route::Leader => Ok(response::leader()),
            Route::Agent => Ok(response::agent()),
            Route::Cluster { token, operation } => self.run(&self.callers.find(&token)?, operation).await,
        }
    }

    async fn run(&self, caller: &Caller, operation: Operation) -> Result<Response, Failure> {
        let engine = &self.engine;
        let client = &caller.client;
        Ok(match operation {
            Operation::Read(query) => {
                // As in Consul, a random addition keeps queries that began together from ending together.
                let wait = query.wait + (query.wait / 16).mul_f64(rand::random());
                let snapshot = self.queries.query(caller, &query.subject, query.known, wait).await?;
                response::read(&query, &snapshot)
            }
            Operation::Write { key, write } => {
                response::json(&with_deadline(engine.write(client, &key, &write)).await?)
            }
            Operation::DeletePrefix(prefix) => {
                self.delete_prefix(client, &prefix).await?;
                response::json(&true)
            }
            Operation::CreateSession(settings) => {
                let id = SessionId::from_random(rand::random());
                with_deadline(engine.create_session(client, id, settings)).await?;
                response::session_created(id)
            }
            Operation::RenewSession(id) => match with_deadline(engine.renew_session(client, id)).await? {
                Some(settings) => response::session(id, Some(settings)),
                None => response::session_not_found(id),
            },
            Operation::DestroySession(id) => {
                with_deadline(engine.destroy_session(client, id)).await?;
                response::json(&true)
            }
            Operation::SessionInfo(id) => response::session(id, with_deadline(engine.session_info(client, id)).await?),
        })
    }

    /// Deletes the keys one by one, each with its own deadline, so that every one keeps its lock delay.
    async fn delete_prefix(&self, client: &Client, prefix: &[u8]) -> Result<(), Failure> {
        let keys = with_deadline(self.engine.stored_keys(client, prefix)).await?;
        let delete = |key: Vec<u8>| async move {
            with_deadline(self.engine.write(client, &key, &Write::Delete { cas: None })).await.map(drop)
        };
        futures_util::stream::iter(keys).map(Ok).try_for_each_concurrent(CALLS_PER_REQUEST, delete).await
    }
}

async fn read_body(mut body: Incoming) -> Result<Bytes, Failure> {
    let too_large = || Failure::TooLarge(format!("the value is too large; use at most {MAX_VALUE_BYTES} bytes"));
    if body.size_hint().lower() > MAX_DISCARDED_BYTES as u64 {
        return Err(too_large());
    }

    let mut value = BytesMut::new();
    let mut length = 0;
    while length <= MAX_DISCARDED_BYTES
        && let Some(frame) = body.frame().await
    {
        let frame = frame.map_err(|error| Failure::Invalid(format!("cannot read the body: {error}")))?;
        let data = frame.into_data().unwrap_or_default();
        length += data.len();
        if length <= MAX_VALUE_BYTES {
            value.extend_from_slice(&data);
        }
    }
    if length > MAX_VALUE_BYTES { Err(too_large()) } else { Ok(value.freeze()) }
}
