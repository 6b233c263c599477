//! Handles one request: reads its body, runs its operation with its own token, and reports its failure.
//!
//! What a request means is decided in `request`, and what it does in `engine`.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::request::Parts;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use kvclient::Client;
use kvnode_api::limits::MAX_BATCH_OPERATIONS;
use kvnode_runtime::clock;
use kvnode_runtime::tasks::Tasks;

use crate::blocking::BlockingQueries;
use crate::cluster::{Caller, Callers};
use crate::engine::{Engine, KeysToDelete, with_deadline};
use crate::failure::Failure;
use crate::limits::{BATCHES_PER_REQUEST, BODY_TIMEOUT, CALLS_PER_REQUEST};
use crate::outage::OutageDetector;
use crate::request::{self, Operation, Route};
use crate::response::{self, Response};
use crate::rules::Write;
use crate::server::ProxySettings;
use crate::session::SessionId;
use crate::warnings::Warnings;

/// A body that is too large is read up to this size, because most clients see no response until they have sent it.
/// Terraform sends its whole state, and splits it only after that response.
const MAX_DISCARDED_BYTES: usize = 1 << 30;

pub(crate) struct Api {
    pub(crate) engine: Arc<Engine<Client>>,
    callers: Callers,
    queries: Arc<BlockingQueries>,
    datacenter: String,
    outages: OutageDetector,
    warnings: Warnings,
}

impl Api {
    pub(crate) fn new(settings: ProxySettings, tasks: Tasks) -> Self {
        let engine = Arc::new(Engine::new(settings.sessions.clone(), clock::monotonic_now));
        Self {
            queries: BlockingQueries::new(Arc::clone(&engine), tasks),
            engine,
            outages: OutageDetector::new(&settings.cluster, &settings.ca_file),
            callers: Callers::new(settings.cluster, settings.ca_file),
            datacenter: settings.datacenter,
            warnings: Warnings::new(settings.log, settings.sessions),
        }
    }

    pub(crate) async fn handle(&self, request: http::Request<Incoming>) -> Response {
        let (head, body) = request.into_parts();
        self.respond(&head, body).await.unwrap_or_else(|failure| {
            self.warnings.report(&request::route_name(&head), &failure, clock::monotonic_now());
            response::failure(&failure)
        })
    }

    pub(crate) fn warn(&self, message: &str) {
        self.warnings.warn(message, clock::monotonic_now());
    }

    async fn respond(&self, head: &Parts, body: Incoming) -> Result<Response, Failure> {
        let too_slow = || Failure::Invalid(format!("send the body within {} s", BODY_TIMEOUT.as_secs()));
        let reading = read_body(body, request::max_body_bytes(head));
        let body = clock::until(clock::monotonic_now() + BODY_TIMEOUT, reading).await.ok_or_else(too_slow)??;

        match request::parse(head, body, &self.datacenter)? {
            Route::Leader => Ok(response::leader(Box::pin(self.outages.detect()).await)),
            Route::Agent => Ok(response::agent(&self.datacenter)),
            Route::Redirect(location) => Ok(response::redirect(&location)),
            Route::Cluster { token, operation } => {
                let caller = self.callers.find(&token)?;
                let result = self.run(&caller, operation).await.map_err(|failure| caller.explain(failure));
                if matches!(result, Ok(_) | Err(Failure::Outage(..))) {
                    self.outages.record_request(result.is_ok());
                }
                result
            }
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
            Operation::Write { key, write } => response::json(&self.write(client, &key, &write).await?),
            Operation::Transaction { key, steps } => {
                let outcome = with_deadline(engine.transact(client, &key, &steps)).await?;
                response::transaction(&key, &steps, outcome)
            }
            Operation::DeletePrefix(prefix) => {
                self.delete_prefix(client, &prefix).await?;
                response::json(&true)
            }
            Operation::CreateSession(settings) => {
                let id = SessionId::from_random(rand::random());
                with_deadline(engine.create_session(client, id, settings)).await.map_err(Failure::on_sessions)?;
                response::session_created(id)
            }
            Operation::RenewSession(id) => {
                let renewed = with_deadline(engine.renew_session(&client.for_leases(), id)).await;
                match renewed.map_err(Failure::on_sessions)? {
                    Some(settings) => response::session(id, Some(settings)),
                    None => response::session_not_found(id),
                }
            }
            Operation::DestroySession(id) => {
                with_deadline(engine.destroy_session(client, id)).await.map_err(Failure::on_sessions)?;
                response::json(&true)
            }
            Operation::SessionInfo(id) => response::session(id, with_deadline(engine.session_info(client, id)).await?),
        })
    }

    async fn write(&self, client: &Client, key: &[u8], write: &Write) -> Result<bool, Failure> {
        with_deadline(self.engine.write(client, key, write)).await
    }

    /// Deletes the keys under a prefix. Each batch and each single delete has its own deadline.
    async fn delete_prefix(&self, client: &Client, prefix: &[u8]) -> Result<(), Failure> {
        let KeysToDelete { unclaimed, mut others } = with_deadline(self.engine.keys_to_delete(client, prefix)).await?;

        for keys in unclaimed.chunks(MAX_BATCH_OPERATIONS * BATCHES_PER_REQUEST) {
            let batches = keys.chunks(MAX_BATCH_OPERATIONS).map(|batch| self.engine.delete_unclaimed(client, batch));
            others.extend(with_deadline(try_join_all(batches)).await?.into_iter().flatten());
        }

        let delete =
            |key: Vec<u8>| async move { self.write(client, &key, &Write::Delete { cas: None }).await.map(drop) };
        futures_util::stream::iter(others).map(Ok).try_for_each_concurrent(CALLS_PER_REQUEST, delete).await
    }
}

async fn read_body(mut body: Incoming, max_bytes: usize) -> Result<Bytes, Failure> {
    if body.size_hint().lower() > MAX_DISCARDED_BYTES as u64 {
        return Err(request::value_too_large());
    }

    let mut value = BytesMut::new();
    let mut length = 0;
    while length <= MAX_DISCARDED_BYTES
        && let Some(frame) = body.frame().await
    {
        let frame = frame.map_err(|error| Failure::Invalid(format!("cannot read the body: {error}")))?;
        let data = frame.into_data().unwrap_or_default();
        length += data.len();
        if length <= max_bytes {
            value.extend_from_slice(&data);
        }
    }
    if length > max_bytes { Err(request::value_too_large()) } else { Ok(value.freeze()) }
}
