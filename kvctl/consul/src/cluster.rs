//! The cluster as a [`Store`], and the client of each token.
//!
//! No client exists without a request's token, so the proxy can do nothing that the caller cannot.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kvclient::{Changed, Client, Config, Form, ListQuery, Options, Precondition, PutOptions, Renewed, WriteError};
use kvnode_api::limits::MAX_LIST_KEYS;
use kvnode_api::types::{BatchOperation, BatchRequest, BatchResponse, BatchResult, ListItem, Outcome};
use kvnode_api::{key_text, media};
use kvnode_runtime::clock;
use lru::LruCache;
use parking_lot::Mutex;

use crate::failure::{Denial, Failure, Outage};
use crate::indexes::Fingerprint;
use crate::limits::{CALL_TIMEOUT, MAX_TOKENS, OPERATION_TIMEOUT};
use crate::store::{Change, DeleteOutcome, Entry, ListedKey, Page, Position, Store, WriteFailure};

/// The maker of a request.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) token: Fingerprint,
    pub(crate) client: Client,
}

impl Caller {
    /// Blames the token's rate for a request that ran out of time while calls were waiting for that rate.
    pub(crate) fn explain(&self, failure: Failure) -> Failure {
        let is_limited =
            || self.client.last_rate_limited().is_some_and(|at| clock::monotonic_now() < at + OPERATION_TIMEOUT);
        match failure {
            Failure::Unavailable(_) | Failure::Outage(Outage::Unreachable, _) if is_limited() => {
                Failure::RateLimited(format!("the token has exceeded its rate limit: {failure}"))
            }
            other => other,
        }
    }
}

pub(crate) struct Callers {
    config: Config,
    ca_file: PathBuf,
    clients: Mutex<LruCache<Fingerprint, Client>>,
}

impl Callers {
    pub(crate) fn new(config: Config, ca_file: PathBuf) -> Self {
        let config = Config { token: None, timeout: CALL_TIMEOUT, ..config };
        Self { config, ca_file, clients: Mutex::new(LruCache::new(MAX_TOKENS)) }
    }

    /// Returns the caller with this token. Only the nodes know whether the token is valid.
    pub(crate) fn find(&self, token: &str) -> Result<Caller, Failure> {
        let connect = || {
            let config = Config { token: Some(token.to_owned()), ..self.config.clone() };
            let client = Client::new(&config).map_err(|error| Failure::Denied(Denial::Token, error.to_string()))?;
            Ok::<_, Failure>(client.following_ca_file(&self.ca_file).balanced().listing_history(false))
        };

        let token = Fingerprint::of([token]);
        let client = self.clients.lock().try_get_or_insert(token, connect)?.clone();
        Ok(Caller { token, client })
    }
}

impl Store for Client {
    async fn get(&self, key: &[u8]) -> Result<Option<Entry>, Failure> {
        let found = Client::get(self, key, Options::default()).await.map_err(|error| to_failure(&error))?;
        Ok(found.map(|found| Entry {
            key: key.to_vec(),
            value: found.value,
            etag: found.etag,
            content_type: found.content_type,
            content_encoding: found.content_encoding,
            has_ttl: found.expires_at.is_some(),
        }))
    }

    async fn list(&self, prefix: &[u8], with_values: bool, position: Position) -> Result<Page, Failure> {
        let query = ListQuery {
            prefix: prefix.to_vec(),
            limit: Some(MAX_LIST_KEYS),
            form: Some(if with_values { Form::Records } else { Form::Details }),
            start: position.start,
            cursor: position.cursor,
            ..ListQuery::default()
        };
        let page = Client::list(self, &query).await.map_err(|error| to_failure(&error))?;

        let entries = page.items.into_iter().map(decode_item).collect::<Option<_>>();
        let malformed = || Failure::Unavailable("a node sent a malformed listing; check the endpoints".to_owned());
        Ok(Page { entries: entries.ok_or_else(malformed)?, next: page.next })
    }

    async fn write(
        &self,
        key: &[u8],
        precondition: &Precondition,
        change: Change,
    ) -> Result<Option<String>, WriteFailure> {
        let new_etag = |changed| if let Changed::Done(receipt) = changed { Some(receipt.etag) } else { None };
        let result = match change {
            Change::Put { value, content_type, ttl } => {
                let put = PutOptions { content_type: Some(content_type), ttl, ..PutOptions::default() };
                self.compare_and_set(key, precondition, Some(value), &put).await.map(new_etag)
            }
            Change::Rewrite(entry) => {
                // The client cannot send a Content-Encoding, but nodes accept it in the form in which they store it.
                let coding = entry.content_encoding.as_deref().map(str::as_bytes);
                let stored_type = media::join(entry.content_type.as_deref().map(str::as_bytes), coding);
                let stored_type =
                    stored_type.map_err(|reason| WriteFailure::NotApplied(Failure::Unavailable(reason)))?;
                let put =
                    PutOptions { content_type: stored_type.as_deref().map(str::to_owned), ..PutOptions::default() };
                self.put_keeping_ttl(key, entry.value, &put, Some(precondition)).await.map(new_etag)
            }
            Change::Renew(ttl) => {
                let etag = if let Precondition::Is(etag) = precondition { Some(etag.as_str()) } else { None };
                let renewed = self.renew_with_retries(key, ttl, etag, Options::default()).await;
                renewed.map(|renewed| if let Renewed::Done { etag } = renewed { Some(etag) } else { None })
            }
            Change::Delete => self.compare_and_set(key, precondition, None, &PutOptions::default()).await.map(new_etag),
        };

        result.map_err(|error| match error {
            WriteError::NotApplied(error) => WriteFailure::NotApplied(to_failure(&error)),
            WriteError::Unknown(cause) => {
                WriteFailure::Unknown(unavailable(&cause, format!("the write may still be applied: {cause}")))
            }
            other => WriteFailure::Unknown(Failure::Unavailable(other.to_string())),
        })
    }

    async fn delete_batch(&self, keys: &[ListedKey]) -> Vec<DeleteOutcome> {
        let operations = keys.iter().map(|ListedKey { key, etag }| BatchOperation::Delete {
            key: key_text::encode(key),
            if_match: Some(etag.clone()),
            operation: None,
        });
        let request = BatchRequest { operations: operations.collect() };

        let outcome = match self.batch_results(&request, Options::default()).await {
            Ok(BatchResponse { results }) if results.len() == keys.len() => {
                return results.iter().map(to_delete_outcome).collect();
            }
            Err(error) if error.outcome() == Outcome::NotApplied => DeleteOutcome::NotApplied,
            _ => DeleteOutcome::Unknown,
        };
        vec![outcome; keys.len()]
    }

    async fn pause(&self, duration: Duration) {
        clock::sleep(duration).await;
    }
}

fn to_delete_outcome(result: &BatchResult) -> DeleteOutcome {
    match &result.problem {
        None if (200..300).contains(&result.status) => DeleteOutcome::Deleted,
        Some(problem) if problem.outcome == Outcome::NotApplied => DeleteOutcome::NotApplied,
        _ => DeleteOutcome::Unknown,
    }
}

fn decode_item(item: ListItem) -> Option<Entry> {
    Some(Entry {
        key: key_text::decode(item.key.as_bytes()).ok()?.into_owned(),
        value: STANDARD.decode(item.value.unwrap_or_default()).ok()?.into(),
        etag: item.etag,
        content_type: item.content_type,
        content_encoding: item.content_encoding,
        has_ttl: item.expires_at.is_some(),
    })
}

fn to_failure(error: &kvclient::Error) -> Failure {
    match error.problem().map(|problem| (problem.status, problem.detail.clone())) {
        Some((401, detail)) => Failure::Denied(Denial::Token, detail),
        Some((403, detail)) => Failure::Denied(Denial::Key, detail),
        Some((413, detail)) => Failure::TooLarge(format!("the value is too large: {detail}")),
        _ => unavailable(error, error.to_string()),
    }
}

/// Classifies an error that a later request may not meet.
fn unavailable(error: &kvclient::Error, message: String) -> Failure {
    let kind = error.problem().and_then(|problem| problem.kind.rsplit(':').next());
    match (error, kind) {
        _ if error.is_untrusted() => Failure::Outage(Outage::Untrusted, message),
        (kvclient::Error::Unreachable { .. } | kvclient::Error::NoAnswer { .. }, _) => {
            Failure::Outage(Outage::Unreachable, message)
        }
        (_, Some("quorum-unavailable" | "unconfirmed" | "deadline")) => Failure::Outage(Outage::NoQuorum, message),
        (_, Some("rate-limited")) => Failure::RateLimited(message),
        _ => Failure::Unavailable(message),
    }
}
