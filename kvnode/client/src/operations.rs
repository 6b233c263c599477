//! The basic operations: one method per API route.
//!
//! Keys are raw bytes. The server validates them and explains any rejection.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, StatusCode, header};
use serde::Serialize;

use super::call::ApiCall;
use super::{Client, Consistency, Error, RestoreCreates};
use kvnode_api::key_text;
use kvnode_api::tokens::{TokenChange, TokenChangeDocument, TokenListDocument, TokenRegistry};
use kvnode_api::types::{
    BackupDocument, BackupRequest, BatchOperation, BatchRequest, BatchResponse, BatchResult, BootstrapRequest,
    BootstrapResponse, ClusterDocument, CompactAsked, DrainDocument, EpochDocument, ExplainDocument, HealthDocument,
    LeaseDocument, LeaseRequest, ListDocument, LoadDocument, NodeDocument, NodesDocument, OpenResponse, Outcome,
    PartitionsDocument, Problem, RecoveryRequest, RecoveryResponse, RepairAsked, RingChangeRequest, RingChangeResponse,
    RingDocument, RingHistoryDocument, VersionDocument,
};

pub use kvnode_api::types::VersionDocument as Version;

/// Options common to all data operations. The default uses the server's settings.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// The number of replicas to wait for; a quorum if `None`.
    pub consistency: Option<Consistency>,
    /// The server-side timeout, 1 ms to 30 s; 2 s if `None`. Keep it below [`super::Config::timeout`].
    pub timeout: Option<Duration>,
}

/// The options of a put.
#[derive(Debug, Clone, Default)]
pub struct PutOptions {
    /// The consistency level and timeout.
    pub options: Options,
    /// The Content-Type with which the value is served.
    pub content_type: Option<String>,
    /// The time to live, truncated to milliseconds. The value never expires if `None`.
    pub ttl: Option<Duration>,
}

/// A value that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The stored bytes.
    pub value: Bytes,
    /// The ETag, including its quotes.
    pub etag: String,
    /// The stored Content-Type, if any.
    pub content_type: Option<String>,
    /// The stored Content-Encoding, if any. `value` is not decoded.
    pub content_encoding: Option<String>,
    /// The expiry time in RFC 3339. `None` if the value never expires.
    pub expires_at: Option<String>,
    /// Ring epoch of the read.
    pub epoch: u64,
}

/// The durability receipt of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// Whether a put created the key, which had no live value before.
    pub created: bool,
    /// The ETag of the write, including its quotes.
    pub etag: String,
    /// The number of replicas that had made the write durable when the response was sent.
    pub replicas_acked: usize,
    /// The number of replicas of the key.
    pub replicas_total: usize,
    /// The number of distinct zones among the replicas that acknowledged.
    pub zones_acked: usize,
    /// Ring epoch of the write.
    pub epoch: u64,
}

/// The extra fields that a listing returns besides ETags and expiry times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Lists the size, Content-Type and Content-Encoding of each value.
    Details,
    /// Lists each value with all its metadata, for up to 1000 keys per page.
    Records,
}

/// The parameters of a listing.
#[derive(Debug, Clone, Default)]
pub struct ListQuery {
    /// Limits the listing to keys that begin with these bytes.
    pub prefix: Vec<u8>,
    /// The start of the key range, inclusive.
    pub start: Option<Vec<u8>>,
    /// The end of the range, exclusive.
    pub end: Option<Vec<u8>>,
    /// The maximum number of keys per page: 1 to 1000, or 1 to 100 with values. The server's default if `None`.
    pub limit: Option<usize>,
    /// The [`Page::next`] of the previous page.
    pub cursor: Option<String>,
    /// Whether values are included.
    pub values: bool,
    /// The extra fields to return for each key.
    pub form: Option<Form>,
    /// The replicas to read per partition; a quorum if `None`.
    pub consistency: Option<Consistency>,
    /// The server-side timeout.
    pub timeout: Option<Duration>,
}

/// One page of a listing, as the server sent it; keys are decoded by [`kvnode_api::key_text::decode`].
pub type Page = ListDocument;

/// The result of a liveness or readiness probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    /// Whether all checks passed.
    pub ok: bool,
    /// The probe's response text, with one line per check.
    pub text: String,
}

impl Client {
    /// Reads a key, and returns `None` if it is absent. Safe to retry.
    pub async fn get(&self, key: &[u8], options: Options) -> Result<Option<Found>, Error> {
        let path = build_key_path(key, &option_parameters(options))?;
        let response = self.send(&ApiCall::read(path)).await?;
        match response.status {
            StatusCode::OK => Ok(Some(Found {
                etag: response.required_header(&header::ETAG)?,
                content_type: response.header(&header::CONTENT_TYPE).map(str::to_owned),
                content_encoding: response.header(&header::CONTENT_ENCODING).map(str::to_owned),
                expires_at: response.header(&kvnode_api::headers::KV_EXPIRES).map(str::to_owned),
                epoch: response.epoch()?,
                value: response.body,
            })),
            // A node that found no value reports its ring epoch. Another 404, such as a proxy's, is an error.
            StatusCode::NOT_FOUND if response.header(&kvnode_api::headers::KV_EPOCH).is_some() => Ok(None),
            _ => Err(response.into_error()),
        }
    }

    /// Writes a key. After an error, check [`Error::outcome`] before retrying.
    pub async fn put(&self, key: &[u8], value: Bytes, put: &PutOptions) -> Result<Receipt, Error> {
        self.write(put_call(key, value, put)?).await
    }

    /// Deletes a key. It also succeeds if the key is absent.
    pub async fn delete(&self, key: &[u8], options: Options) -> Result<Receipt, Error> {
        self.write(delete_call(key, options)?).await
    }

    pub(super) async fn write(&self, call: ApiCall) -> Result<Receipt, Error> {
        let response = self.send(&call).await?;
        if response.status.is_success() { response.receipt() } else { Err(response.into_error()) }
    }

    /// Lists one page of keys. Pass its `next` as the `cursor` of the following query.
    pub fn list<'a>(&'a self, query: &'a ListQuery) -> BoxFuture<'a, Result<Page, Error>> {
        // Boxed, so that the parsing of large responses is compiled in this crate, which is optimised.
        Box::pin(async move { self.send(&self.list_call(query, None)).await?.json() })
    }

    /// `shape` is the parameter that makes the listing a count, or gives it a delimiter.
    pub(super) fn list_call(&self, query: &ListQuery, shape: Option<(&'static str, String)>) -> ApiCall {
        let mut parameters = list_parameters(query);
        parameters.extend(shape);
        let mut call = ApiCall::read(with_query("/v1/kv".to_owned(), &parameters));

        // The header says whether to list the saved versions of Terraform states. Unless the caller has chosen, an
        // ordinary listing excludes them, while a listing of records, as for a backup, leaves the choice to the node.
        let default_choice = if query.form == Some(Form::Records) { None } else { Some(false) };
        if let Some(includes_history) = self.lists_history.or(default_choice) {
            call.headers.push((kvnode_api::headers::KV_HISTORY, includes_history.to_string()));
        }
        call
    }

    /// Runs up to 100 operations, not atomically. Those on one key run in their order.
    ///
    /// A missing key, and a write that is rejected for its condition or content, have their status in the results. Any
    /// other failure is an error, whose outcome is unknown if any write of the batch may have been applied.
    pub fn batch<'a>(
        &'a self,
        request: &'a BatchRequest,
        options: Options,
    ) -> BoxFuture<'a, Result<BatchResponse, Error>> {
        Box::pin(async move {
            let response = self.send(&self.batch_call(request, options)).await?;
            let endpoint = response.endpoint.clone();
            let batch: BatchResponse = response.json()?;
            match batch_failure(&request.operations, &batch.results) {
                Some(problem) => Err(Error::Refused { endpoint, problem: Box::new(problem) }),
                None => Ok(batch),
            }
        })
    }

    /// Like [`Client::batch`], but returns the results even if operations have failed. Check each one's status.
    pub fn batch_results<'a>(
        &'a self,
        request: &'a BatchRequest,
        options: Options,
    ) -> BoxFuture<'a, Result<BatchResponse, Error>> {
        // Boxing makes the JSON parsing compile in this optimised crate, and not in the caller's.
        Box::pin(async move { self.send(&self.batch_call(request, options)).await?.json() })
    }

    fn batch_call(&self, request: &BatchRequest, options: Options) -> ApiCall {
        let is_read = request.operations.iter().all(|operation| matches!(operation, BatchOperation::Get { .. }));
        let mut parameters = option_parameters(options);
        if self.restore == Some(RestoreCreates::WithoutVotes) {
            parameters.push(("restore", "true".to_owned()));
        }
        let path = with_query("/v1/batch".to_owned(), &parameters);
        let mut call = ApiCall { is_read, ..post_call(path, Some(request)) };
        if let Some(prefix) = &self.deleted_prefix {
            // The header marks the batch as part of a prefix delete, which the node writes to its audit log.
            call.headers.push((kvnode_api::headers::KV_DELETE_PREFIX, prefix.clone()));
        }
        call
    }

    /// Reports what each replica holds for a key. Requires the admin role.
    pub async fn explain(&self, key: &[u8], options: Options) -> Result<ExplainDocument, Error> {
        let mut query = option_parameters(options);
        query.push(("explain", "true".to_owned()));
        self.read_json(build_key_path(key, &query)?).await
    }

    /// Returns the node's view of the cluster.
    pub async fn cluster(&self) -> Result<ClusterDocument, Error> {
        self.read_json("/v1/cluster").await
    }

    /// Returns the node's assessment of the whole cluster.
    pub async fn health(&self) -> Result<HealthDocument, Error> {
        self.read_json("/v1/health").await
    }

    /// Records a complete backup of all keys. Requires the read role.
    pub async fn record_backup(&self, request: &BackupRequest) -> Result<BackupDocument, Error> {
        self.post_idempotent("/v1/backup", Some(request)).await
    }

    /// Lists the tokens with their last use. Requires the admin role.
    pub async fn tokens(&self) -> Result<TokenListDocument, Error> {
        self.read_json("/v1/admin/tokens").await
    }

    /// Creates, updates, rotates or revokes tokens. Requires the admin role. Safe to retry.
    pub async fn change_tokens(&self, change: &TokenChange) -> Result<TokenChangeDocument, Error> {
        self.post_idempotent("/v1/admin/change-tokens", Some(change)).await
    }

    /// Returns the tokens and revocations that the cluster keeps, for a backup. Requires the read role for all keys.
    pub async fn export_tokens(&self) -> Result<TokenRegistry, Error> {
        self.read_json("/v1/kv-tokens").await
    }

    /// Like [`Self::export_tokens`], with every change that a quorum has stored. Nodes of 0.9.0 refuse it with 400.
    pub async fn export_tokens_of_quorum(&self) -> Result<TokenRegistry, Error> {
        self.read_json("/v1/kv-tokens?quorum=true").await
    }

    /// Returns the node's current ring.
    pub async fn ring(&self) -> Result<RingDocument, Error> {
        self.read_json("/v1/ring").await
    }

    /// Returns the members as the node sees them.
    pub async fn nodes(&self) -> Result<Vec<NodeDocument>, Error> {
        self.read_json::<NodesDocument>("/v1/nodes").await.map(|document| document.nodes)
    }

    /// Returns every partition and its replicas.
    pub async fn partitions(&self) -> Result<PartitionsDocument, Error> {
        self.read_json("/v1/partitions").await
    }

    /// Forms the first ring. Requires the admin role. Safe to retry with the same request.
    pub async fn bootstrap(&self, request: &BootstrapRequest) -> Result<BootstrapResponse, Error> {
        self.post_idempotent("/v1/admin/bootstrap", Some(request)).await
    }

    /// Opens a cluster that is closed for its restore. Requires the admin role.
    pub async fn open_cluster(&self) -> Result<OpenResponse, Error> {
        self.post_idempotent::<(), _>("/v1/kv-open", None).await
    }

    /// Returns the request load of the responding node over the last hour.
    pub async fn load(&self) -> Result<LoadDocument, Error> {
        self.read_json("/v1/load").await
    }

    /// Returns the most recent ring epochs, oldest first.
    pub async fn ring_history(&self) -> Result<Vec<EpochDocument>, Error> {
        Ok(self.read_json::<RingHistoryDocument>("/v1/ring/history").await?.epochs)
    }

    /// Adds, drains or removes ring members. Requires the admin role. Safe to retry.
    pub async fn change_ring(&self, request: &RingChangeRequest) -> Result<RingChangeResponse, Error> {
        self.post_idempotent("/v1/admin/ring", Some(request)).await
    }

    /// Forces a new ring from the surviving replicas after the nodes in `lost` have lost their data. With an empty list
    /// it is a dry run that only reports the cost. Requires the admin role.
    pub async fn force_recovery(&self, lost: Vec<String>) -> Result<RecoveryResponse, Error> {
        let changes_nothing = lost.is_empty();
        let call = post_call("/v1/admin/force-recover".to_owned(), Some(&RecoveryRequest { lost }));
        self.send(&ApiCall { is_read: changes_nothing, ..call }).await?.json()
    }

    /// Turns draining on or off on the responding node, so use a single-endpoint client. Requires the admin role.
    pub async fn set_draining(&self, draining: bool) -> Result<DrainDocument, Error> {
        let path = if draining { "/v1/admin/drain" } else { "/v1/admin/undrain" };
        self.post_idempotent::<(), _>(path, None).await
    }

    /// Starts a full repair on the responding node, so use a single-endpoint client. Requires the admin role.
    pub async fn repair(&self) -> Result<RepairAsked, Error> {
        self.post_idempotent::<(), _>("/v1/admin/repair", None).await
    }

    /// Starts tombstone GC for all deletes made so far. Requires the admin role.
    pub async fn compact(&self) -> Result<CompactAsked, Error> {
        self.post_idempotent::<(), _>("/v1/admin/compact", None).await
    }

    /// Makes the node rewrite its store to return disk space, unless it is doing so already. Use a single-endpoint
    /// client. Requires the admin role.
    pub async fn reclaim(&self) -> Result<kvnode_api::types::ReclaimDocument, Error> {
        self.post_idempotent::<(), _>("/v1/admin/reclaim", None).await
    }

    /// Returns the progress of [`Client::reclaim`] on the node.
    pub async fn reclaim_progress(&self) -> Result<kvnode_api::types::ReclaimDocument, Error> {
        self.read_json("/v1/reclaim").await
    }

    /// Acquires, renews or releases the operator lease on the responding node, so use a single-endpoint client.
    /// Requires the admin role. Safe to retry with the same id.
    pub async fn lease(&self, request: &LeaseRequest) -> Result<LeaseDocument, Error> {
        self.post_idempotent("/v1/admin/lease", Some(request)).await
    }

    /// Runs the node's liveness probe.
    pub async fn livez(&self) -> Result<Probe, Error> {
        self.probe("/livez?verbose").await
    }

    /// Runs the node's readiness probe, and returns the result of each check.
    pub async fn readyz(&self) -> Result<Probe, Error> {
        self.probe("/readyz?verbose").await
    }

    /// Returns the node's version information.
    pub async fn version(&self) -> Result<VersionDocument, Error> {
        self.read_json("/version").await
    }

    /// Returns the metrics in the Prometheus text format.
    pub async fn metrics(&self) -> Result<String, Error> {
        let response = self.send(&ApiCall::read("/metrics")).await?;
        if response.status.is_success() { Ok(response.text()) } else { Err(response.into_error()) }
    }

    async fn probe(&self, path: &str) -> Result<Probe, Error> {
        let response = self.send(&ApiCall::read(path)).await?;
        match response.status {
            StatusCode::OK | StatusCode::SERVICE_UNAVAILABLE => {
                Ok(Probe { ok: response.status == StatusCode::OK, text: response.text() })
            }
            _ => Err(response.into_error()),
        }
    }

    async fn read_json<T: serde::de::DeserializeOwned>(&self, path: impl Into<String>) -> Result<T, Error> {
        self.send(&ApiCall::read(path)).await?.json()
    }

    /// Posts to an idempotent route. Like a read, the request is retried if its response is lost.
    async fn post_idempotent<B: Serialize, T: serde::de::DeserializeOwned>(
        &self,
        path: &str,
        body: Option<&B>,
    ) -> Result<T, Error> {
        let call = ApiCall { is_read: true, ..post_call(path.to_owned(), body) };
        self.send(&call).await?.json()
    }
}

/// Returns the problem of the first operation that failed, with the outcome of the whole batch.
fn batch_failure(operations: &[BatchOperation], results: &[BatchResult]) -> Option<Problem> {
    let is_read = operations.iter().map(|operation| matches!(operation, BatchOperation::Get { .. }));
    let mut pairs = is_read.zip(results);
    // A read that was refused would pass for a missing key.
    let (_, failed) = pairs
        .clone()
        .find(|(is_read, result)| result.status >= 500 || (*is_read && !matches!(result.status, 200 | 404)))?;

    let may_be_applied = |result: &BatchResult| result.problem.as_ref().is_none_or(|it| it.outcome == Outcome::Unknown);
    let may_have_written = pairs.any(|(is_read, result)| !is_read && may_be_applied(result));
    let problem = failed.problem.clone()?;
    let outcome = if may_have_written { Outcome::Unknown } else { Outcome::NotApplied };
    Some(Problem { outcome, detail: format!("the operation on {}: {}", failed.key, problem.detail), ..problem })
}

fn list_parameters(query: &ListQuery) -> Vec<(&'static str, String)> {
    let mut pairs = Vec::new();
    if !query.prefix.is_empty() {
        pairs.push(("prefix", key_text::encode(&query.prefix)));
    }
    pairs.extend(query.start.as_deref().map(|start| ("start", key_text::encode(start))));
    pairs.extend(query.end.as_deref().map(|end| ("end", key_text::encode(end))));
    pairs.extend(query.limit.map(|limit| ("limit", limit.to_string())));
    pairs.extend(query.cursor.clone().map(|cursor| ("cursor", cursor)));
    pairs.extend(query.consistency.map(|level| ("consistency", level.name().to_owned())));
    pairs.extend(query.timeout.map(timeout_parameter));
    if query.values {
        pairs.push(("values", "true".to_owned()));
    }
    match query.form {
        Some(Form::Details) => pairs.push(("form", "details".to_owned())),
        Some(Form::Records) => pairs.push(("form", "records".to_owned())),
        None => {}
    }
    pairs
}

fn post_call<B: Serialize>(path_and_query: String, body: Option<&B>) -> ApiCall {
    let body = body.map(|body| serde_json::to_vec(body).expect("invariant: API bodies serialize").into());
    let content_type = body.is_some().then(|| "application/json".to_owned());
    ApiCall { method: Method::POST, path_and_query, body, content_type, headers: Vec::new(), is_read: false }
}

pub(super) fn put_call(key: &[u8], value: Bytes, put: &PutOptions) -> Result<ApiCall, Error> {
    let mut query = option_parameters(put.options);
    if let Some(ttl) = put.ttl {
        query.push(("ttl", format!("{}ms", ttl.as_millis())));
    }
    let path_and_query = build_key_path(key, &query)?;
    let content_type = put.content_type.clone();
    Ok(ApiCall {
        method: Method::PUT,
        path_and_query,
        body: Some(value),
        content_type,
        headers: Vec::new(),
        is_read: false,
    })
}

pub(super) fn delete_call(key: &[u8], options: Options) -> Result<ApiCall, Error> {
    let path_and_query = build_key_path(key, &option_parameters(options))?;
    Ok(ApiCall {
        method: Method::DELETE,
        path_and_query,
        body: None,
        content_type: None,
        headers: Vec::new(),
        is_read: false,
    })
}

pub(super) fn option_parameters(options: Options) -> Vec<(&'static str, String)> {
    let consistency = options.consistency.map(|consistency| ("consistency", consistency.name().to_owned()));
    consistency.into_iter().chain(options.timeout.map(timeout_parameter)).collect()
}

fn timeout_parameter(timeout: Duration) -> (&'static str, String) {
    ("timeout", format!("{}ms", timeout.as_millis()))
}

fn build_key_path(key: &[u8], query: &[(&'static str, String)]) -> Result<String, Error> {
    if matches!(key, b"." | b"..") {
        return Err(Error::KeyNotSendable);
    }
    Ok(with_query(format!("/v1/kv/{}", key_text::encode(key)), query))
}

pub(super) fn with_query(mut path: String, pairs: &[(&'static str, String)]) -> String {
    for (number, (name, value)) in pairs.iter().enumerate() {
        path.push(if number == 0 { '?' } else { '&' });
        path.push_str(name);
        path.push('=');
        path.push_str(value);
    }
    path
}
