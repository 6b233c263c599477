//! The operations: one method per endpoint of the API.
//!
//! Keys are raw bytes; they are checked by the server, which says what is wrong with them.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, StatusCode, header};
use serde::Serialize;

use super::send::Call;
use super::{Client, Consistency, Error};
use kvnode_api::key_text;
use kvnode_api::types::{
    BackupDocument, BackupRequest, BatchRequest, BatchResponse, BootstrapRequest, BootstrapResponse, ClusterDocument,
    CompactAsked, DrainDocument, EpochDocument, ExplainDocument, HealthDocument, LeaseDocument, LeaseRequest,
    ListDocument, LoadDocument, NodeDocument, NodesDocument, PartitionsDocument, RecoveryRequest, RecoveryResponse,
    RepairAsked, RingChangeRequest, RingChangeResponse, RingDocument, RingHistoryDocument, VersionDocument,
};

pub use kvnode_api::types::VersionDocument as Version;

/// How an operation on data is carried out; the default leaves both to the server.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Replicas to wait for; a quorum if none.
    pub consistency: Option<Consistency>,
    /// The server's time limit, 1 ms to 30 s; 2 s if none. Keep it below [`super::Config::timeout`].
    pub timeout: Option<Duration>,
}

/// How a value is stored.
#[derive(Debug, Clone, Default)]
pub struct PutOptions {
    /// As for every operation.
    pub options: Options,
    /// Content-Type to serve it with.
    pub content_type: Option<String>,
    /// Time to live, in whole milliseconds; for ever if none.
    pub ttl: Option<Duration>,
}

/// A value that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The bytes.
    pub value: Bytes,
    /// As in the header, quotes included.
    pub etag: String,
    /// Stored Content-Type; none if it was stored without.
    pub content_type: Option<String>,
    /// Stored Content-Encoding, in which the value is.
    pub content_encoding: Option<String>,
    /// When the value ends, RFC 3339; none if it stays, or if the node has release 0.1.0 and does not tell.
    pub expires_at: Option<String>,
    /// Ring epoch of the read.
    pub epoch: u64,
}

/// The durability receipt of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// Of a put: whether the key held no live value before.
    pub created: bool,
    /// As in the header, quotes included.
    pub etag: String,
    /// Replicas that had it durable when the answer was made.
    pub replicas_acked: usize,
    /// Replicas of the key.
    pub replicas_total: usize,
    /// Distinct zones among those that acknowledged.
    pub zones_acked: usize,
    /// Ring epoch of the write.
    pub epoch: u64,
}

/// What is reported of listed keys besides their ETags and when they end. Release 0.1.0 knows none of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Size, type and coding of the value.
    Details,
    /// All that is stored, the value too; up to 1000 keys in a page.
    Records,
}

/// Which keys to list.
#[derive(Debug, Clone, Default)]
pub struct ListQuery {
    /// Only keys that begin with these bytes.
    pub prefix: Vec<u8>,
    /// First key, inclusive.
    pub start: Option<Vec<u8>>,
    /// End, exclusive.
    pub end: Option<Vec<u8>>,
    /// Most keys in a page: 1 to 1000, with values 1 to 100; the server's default if none.
    pub limit: Option<usize>,
    /// Where the last page ended: its [`Page::next`].
    pub cursor: Option<String>,
    /// Whether values come along.
    pub values: bool,
    /// What else is reported of each key.
    pub form: Option<Form>,
    /// Replicas to read of each partition; a quorum if none. Other levels need release 0.3.0 on the node.
    pub consistency: Option<Consistency>,
    /// The server's time limit.
    pub timeout: Option<Duration>,
}

/// One page of a listing, as the server sent it; keys are decoded by [`kvnode_api::key_text::decode`].
pub type Page = ListDocument;

/// What a probe said.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    /// Whether every check holds.
    pub ok: bool,
    /// A line per check.
    pub text: String,
}

impl Client {
    /// Reads a key; none if it is absent. May be called again.
    pub async fn get(&self, key: &[u8], options: Options) -> Result<Option<Found>, Error> {
        let path = path_of(key, &query_of(options))?;
        let answer = self.send(&Call::read(path)).await?;
        match answer.status {
            StatusCode::OK => Ok(Some(Found {
                etag: answer.required_header(&header::ETAG)?,
                content_type: answer.header(&header::CONTENT_TYPE).map(str::to_owned),
                content_encoding: answer.header(&header::CONTENT_ENCODING).map(str::to_owned),
                expires_at: answer.header(&kvnode_api::headers::KV_EXPIRES).map(str::to_owned),
                epoch: answer.epoch()?,
                value: answer.body,
            })),
            StatusCode::NOT_FOUND if answer.header(&kvnode_api::headers::KV_EPOCH).is_some() => Ok(None),
            _ => Err(answer.into_error()),
        }
    }

    /// Writes a key. On an error see [`Error::outcome`] before calling again.
    pub async fn put(&self, key: &[u8], value: Bytes, put: &PutOptions) -> Result<Receipt, Error> {
        self.write(put_call(key, value, put)?).await
    }

    /// Deletes a key, whether or not it is there.
    pub async fn delete(&self, key: &[u8], options: Options) -> Result<Receipt, Error> {
        self.write(delete_call(key, options)?).await
    }

    pub(super) async fn write(&self, call: Call) -> Result<Receipt, Error> {
        let answer = self.send(&call).await?;
        if answer.status.is_success() { answer.receipt() } else { Err(answer.into_error()) }
    }

    /// One page of keys; pass its `next` as the next query's `cursor`.
    pub fn list<'a>(&'a self, query: &'a ListQuery) -> BoxFuture<'a, Result<Page, Error>> {
        let pairs = list_pairs(query);
        // Boxed, so that reading long answers is compiled here, where programs are optimised.
        Box::pin(async move { self.read_json(with_query("/v1/kv".to_owned(), &pairs)).await })
    }

    /// Runs up to 100 operations side by side; each result has its own status.
    pub fn batch<'a>(
        &'a self,
        request: &'a BatchRequest,
        options: Options,
    ) -> BoxFuture<'a, Result<BatchResponse, Error>> {
        let is_read = request
            .operations
            .iter()
            .all(|operation| matches!(operation, kvnode_api::types::BatchOperation::Get { .. }));
        let path = with_query("/v1/batch".to_owned(), &query_of(options));
        let mut call = post_call(path, Some(request), is_read);
        call.headers.extend(self.deleted_prefix.clone().map(|prefix| (kvnode_api::headers::KV_DELETE_PREFIX, prefix)));
        // Boxed for the same reason.
        Box::pin(async move { self.send(&call).await?.json() })
    }

    /// Why a key reads as it does; role admin.
    pub async fn explain(&self, key: &[u8], options: Options) -> Result<ExplainDocument, Error> {
        let mut query = query_of(options);
        query.push(("explain", "true".to_owned()));
        self.read_json(path_of(key, &query)?).await
    }

    /// What the node believes of the cluster.
    pub async fn cluster(&self) -> Result<ClusterDocument, Error> {
        self.read_json("/v1/cluster").await
    }

    /// The node's assessment of the whole cluster. Nodes before release 0.3.0 respond with status 404.
    pub async fn health(&self) -> Result<HealthDocument, Error> {
        self.read_json("/v1/health").await
    }

    /// Records a complete backup of all keys; role read. Nodes before release 0.3.0 respond with status 404.
    pub async fn record_backup(&self, request: &BackupRequest) -> Result<BackupDocument, Error> {
        // Safe to repeat through another endpoint, like a read.
        self.post("/v1/backup".to_owned(), Some(request), true).await
    }

    /// The ring as the node knows it.
    pub async fn ring(&self) -> Result<RingDocument, Error> {
        self.read_json("/v1/ring").await
    }

    /// The members as the node sees them.
    pub async fn nodes(&self) -> Result<Vec<NodeDocument>, Error> {
        self.read_json::<NodesDocument>("/v1/nodes").await.map(|document| document.nodes)
    }

    /// Every partition and its replicas.
    pub async fn partitions(&self) -> Result<PartitionsDocument, Error> {
        self.read_json("/v1/partitions").await
    }

    /// Forms the first ring; role admin. Safe to repeat with the same act.
    pub async fn bootstrap(&self, request: &BootstrapRequest) -> Result<BootstrapResponse, Error> {
        // Idempotent by contract, so that a lost answer is asked for again.
        self.post("/v1/admin/bootstrap".to_owned(), Some(request), true).await
    }

    /// What the endpoint that answers was asked in the last hour.
    pub async fn load(&self) -> Result<LoadDocument, Error> {
        self.read_json("/v1/load").await
    }

    /// The last epochs of the ring, oldest first.
    pub async fn ring_history(&self) -> Result<Vec<EpochDocument>, Error> {
        Ok(self.read_json::<RingHistoryDocument>("/v1/ring/history").await?.epochs)
    }

    /// Takes nodes into the ring, empties them or takes them out; role admin. Safe to repeat.
    pub async fn change_ring(&self, request: &RingChangeRequest) -> Result<RingChangeResponse, Error> {
        self.post("/v1/admin/ring".to_owned(), Some(request), true).await
    }

    /// Forces a ring on what is left after these nodes lost their data; role admin. Without names it only tells the cost.
    pub async fn force_recovery(&self, lost: Vec<String>) -> Result<RecoveryResponse, Error> {
        let changes_nothing = lost.is_empty();
        self.post("/v1/admin/force-recover".to_owned(), Some(&RecoveryRequest { lost }), changes_nothing).await
    }

    /// Turns draining of the endpoint that answers on or off; role admin. Use a client of one endpoint.
    pub async fn set_draining(&self, draining: bool) -> Result<DrainDocument, Error> {
        let path = if draining { "/v1/admin/drain" } else { "/v1/admin/undrain" };
        self.post::<(), _>(path.to_owned(), None, true).await
    }

    /// Has the endpoint that answers compare its copies with the others'; role admin. Use a client of one endpoint.
    pub async fn repair(&self) -> Result<RepairAsked, Error> {
        self.post::<(), _>("/v1/admin/repair".to_owned(), None, true).await
    }

    /// Has the cluster forget the deletes made so far; role admin.
    pub async fn compact(&self) -> Result<CompactAsked, Error> {
        self.post::<(), _>("/v1/admin/compact".to_owned(), None, true).await
    }

    /// Makes the node rewrite its store to return disk space, unless it is doing so already; role admin. Use a client of
    /// one endpoint.
    pub async fn reclaim(&self) -> Result<kvnode_api::types::ReclaimDocument, Error> {
        self.post::<(), _>("/v1/admin/reclaim".to_owned(), None, true).await
    }

    /// The progress of [`Client::reclaim`] on the node.
    pub async fn reclaim_progress(&self) -> Result<kvnode_api::types::ReclaimDocument, Error> {
        self.read_json("/v1/reclaim").await
    }

    /// Takes, renews or gives back the operators' lease of the endpoint that answers; role admin. Use a client of one
    /// endpoint. Safe to repeat with the same id.
    pub async fn lease(&self, request: &LeaseRequest) -> Result<LeaseDocument, Error> {
        // Idempotent by contract, so that a lost answer is asked for again.
        self.post("/v1/admin/lease".to_owned(), Some(request), true).await
    }

    /// Whether the node lives.
    pub async fn livez(&self) -> Result<Probe, Error> {
        self.probe("/livez?verbose").await
    }

    /// Whether the node wants work, check by check.
    pub async fn readyz(&self) -> Result<Probe, Error> {
        self.probe("/readyz?verbose").await
    }

    /// What the node runs.
    pub async fn version(&self) -> Result<VersionDocument, Error> {
        self.read_json("/version").await
    }

    /// The metrics as Prometheus text.
    pub async fn metrics(&self) -> Result<String, Error> {
        let answer = self.send(&Call::read("/metrics")).await?;
        if answer.status.is_success() { Ok(answer.text()) } else { Err(answer.into_error()) }
    }

    async fn probe(&self, path: &str) -> Result<Probe, Error> {
        let answer = self.send(&Call::read(path)).await?;
        match answer.status {
            StatusCode::OK | StatusCode::SERVICE_UNAVAILABLE => {
                Ok(Probe { ok: answer.status == StatusCode::OK, text: answer.text() })
            }
            _ => Err(answer.into_error()),
        }
    }

    async fn read_json<T: serde::de::DeserializeOwned>(&self, path: impl Into<String>) -> Result<T, Error> {
        self.send(&Call::read(path)).await?.json()
    }

    async fn post<B: Serialize, T: serde::de::DeserializeOwned>(
        &self,
        path_and_query: String,
        body: Option<&B>,
        is_read: bool,
    ) -> Result<T, Error> {
        self.send(&post_call(path_and_query, body, is_read)).await?.json()
    }
}

pub(super) fn list_pairs(query: &ListQuery) -> Vec<(&'static str, String)> {
    let mut pairs = Vec::new();
    if !query.prefix.is_empty() {
        pairs.push(("prefix", key_text::encode(&query.prefix)));
    }
    let bounds = [("start", &query.start), ("end", &query.end)];
    pairs.extend(bounds.into_iter().filter_map(|(name, key)| Some((name, key_text::encode(key.as_deref()?)))));
    pairs.extend(query.limit.map(|limit| ("limit", limit.to_string())));
    pairs.extend(query.cursor.clone().map(|cursor| ("cursor", cursor)));
    // Older nodes reject the parameter, so the default is not sent.
    let consistency = query.consistency.filter(|level| *level != Consistency::Quorum);
    pairs.extend(consistency.map(|level| ("consistency", level.name().to_owned())));
    pairs.extend(query.timeout.map(timeout_pair));
    if query.values {
        pairs.push(("values", "true".to_owned()));
    }
    let form = |form| match form {
        Form::Details => "details",
        Form::Records => "records",
    };
    pairs.extend(query.form.map(|asked| ("form", form(asked).to_owned())));
    pairs
}

fn post_call<B: Serialize>(path_and_query: String, body: Option<&B>, is_read: bool) -> Call {
    let body = body.map(|body| serde_json::to_vec(body).expect("invariant: API bodies serialize").into());
    let content_type = body.is_some().then(|| "application/json".to_owned());
    Call { method: Method::POST, path_and_query, body, content_type, headers: Vec::new(), is_read }
}

pub(super) fn put_call(key: &[u8], value: Bytes, put: &PutOptions) -> Result<Call, Error> {
    let mut query = query_of(put.options);
    if let Some(ttl) = put.ttl {
        query.push(("ttl", format!("{}ms", ttl.as_millis())));
    }
    let (path_and_query, content_type) = (path_of(key, &query)?, put.content_type.clone());
    let (body, headers) = (Some(value), Vec::new());
    Ok(Call { method: Method::PUT, path_and_query, body, content_type, headers, is_read: false })
}

pub(super) fn delete_call(key: &[u8], options: Options) -> Result<Call, Error> {
    let path_and_query = path_of(key, &query_of(options))?;
    let (body, content_type, headers) = (None, None, Vec::new());
    Ok(Call { method: Method::DELETE, path_and_query, body, content_type, headers, is_read: false })
}

pub(super) fn query_of(options: Options) -> Vec<(&'static str, String)> {
    let consistency = options.consistency.map(|consistency| ("consistency", consistency.name().to_owned()));
    consistency.into_iter().chain(options.timeout.map(timeout_pair)).collect()
}

fn timeout_pair(timeout: Duration) -> (&'static str, String) {
    ("timeout", format!("{}ms", timeout.as_millis()))
}

fn path_of(key: &[u8], query: &[(&'static str, String)]) -> Result<String, Error> {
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
