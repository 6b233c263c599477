//! Sends writes in concurrent batches, and retries each batch until the outcome of its operations is known.
//!
//! A permanent refusal, such as a value that is too long, is counted and named, and the other writes continue.

use std::pin::Pin;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kvclient::{Client, IssueTime, Options};
use kvnode_api::limits::{MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS};
use kvnode_api::types::{BatchOperation, BatchRequest, BatchResult, Problem, times};
use kvnode_runtime::clock;

use super::{REQUEST_TIMEOUT, RETRY_TIMEOUT, RetryState, is_retryable, is_temporary};
use crate::error::CommandError;
use crate::exit_code::Exit;

/// Maximum number of batches in flight, enough to keep all nodes busy despite network latency.
const MAX_IN_FLIGHT: usize = 16;
/// The size at which a batch ends. It is below the server's limit, so that all batches in flight fit a slow link.
const BATCH_BYTES: usize = MAX_BATCH_BYTES / 4;
/// Maximum number of refused operations listed by key. The others are only counted.
pub(super) const MAX_LISTED_KEYS: usize = 5;
/// Bytes of an operation besides its key, value and media type: field names, ETag, expiry time, idempotency key.
const OPERATION_OVERHEAD_BYTES: usize = 350;

const NEEDS_VOTE: &str = "urn:kvstore:error:needs-vote";
const INVALID_QUERY: &str = "urn:kvstore:error:invalid-query";
const CONFLICT: u16 = 409;
const PRECONDITION_FAILED: u16 = 412;

/// The number of operations with each outcome.
#[derive(Debug, Default)]
pub(crate) struct WriteCounts {
    /// Operations that were applied.
    pub(crate) done: u64,
    /// Operations that were not applied, because their precondition failed.
    pub(crate) kept: u64,
    /// The first few keys whose precondition failed.
    pub(crate) kept_keys: Vec<String>,
    /// Operations that were not applied, because their value had expired.
    pub(crate) expired: u64,
    /// Operations that the cluster refused permanently.
    pub(crate) refused: u64,
    /// The key and reason of the first few refusals.
    pub(crate) refusal_examples: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum RetryReason {
    Failure(String),
    /// The node finds the time of the first attempt too old. The client renews that time if it is safe.
    StaleIssueTime(String),
}

impl RetryReason {
    /// Makes this the `cause` to report, unless it is only the consequence of an earlier failure.
    fn update(self, cause: &mut Option<Self>) -> &Self {
        match self {
            Self::Failure(_) => cause.insert(self),
            Self::StaleIssueTime(_) => cause.get_or_insert(self),
        }
    }
}

type InFlightBatch = Pin<Box<dyn Future<Output = Result<WriteCounts, CommandError>>>>;

/// Collects operations and sends them in batches.
pub(crate) struct BatchSender {
    client: Client,
    batch: Vec<BatchOperation>,
    bytes: usize,
    batches_sent: usize,
    in_flight: FuturesUnordered<InFlightBatch>,
    /// The outcomes of the batches that have completed.
    pub(crate) tally: WriteCounts,
}

impl BatchSender {
    /// Creates a sender that spreads batches over all of the client's endpoints.
    pub(crate) fn new(client: Client) -> Self {
        let in_flight = FuturesUnordered::new();
        Self { client, batch: Vec::new(), bytes: 0, batches_sent: 0, in_flight, tally: WriteCounts::default() }
    }

    /// Queues an operation, waiting if [`MAX_IN_FLIGHT`] batches are in flight.
    ///
    /// # Errors
    /// A batch failed permanently or ran out of retries. Operations in flight may have been applied.
    pub(crate) async fn push(&mut self, operation: BatchOperation) -> Result<(), CommandError> {
        let bytes = estimated_bytes(&operation);
        let is_full = self.batch.len() == MAX_BATCH_OPERATIONS || self.bytes + bytes > BATCH_BYTES;
        if is_full && !self.batch.is_empty() {
            self.send().await?;
        }
        self.bytes += bytes;
        self.batch.push(operation);
        Ok(())
    }

    /// Sends the remaining operations and waits for all batches.
    ///
    /// # Errors
    /// See [`BatchSender::push`].
    pub(crate) async fn finish(mut self) -> Result<WriteCounts, CommandError> {
        if !self.batch.is_empty() {
            self.send().await?;
        }
        while let Some(done) = self.in_flight.next().await {
            self.tally.add(done?);
        }
        Ok(self.tally)
    }

    /// Starts sending the queued batch, once fewer than [`MAX_IN_FLIGHT`] are in flight.
    async fn send(&mut self) -> Result<(), CommandError> {
        while self.in_flight.len() >= MAX_IN_FLIGHT {
            if let Some(done) = self.in_flight.next().await {
                self.tally.add(done?);
            }
        }

        debug_assert!(self.batch.len() <= MAX_BATCH_OPERATIONS, "a batch stays within the server's bound");
        let request = BatchRequest { operations: std::mem::take(&mut self.batch) };
        // Batches go to the nodes in round-robin order.
        let client = self.client.preferring(self.batches_sent);
        self.in_flight.push(Box::pin(send_with_retries(client, request)));
        self.bytes = 0;
        self.batches_sent += 1;
        Ok(())
    }
}

fn estimated_bytes(operation: &BatchOperation) -> usize {
    let payload_bytes = match operation {
        BatchOperation::Put { key, value, content_type, content_encoding, .. } => {
            let header_bytes: usize = content_type.iter().chain(content_encoding).map(String::len).sum();
            // JSON escaping can double the length of the content type and encoding.
            key.len() + value.len() + 2 * header_bytes
        }
        BatchOperation::Get { key } | BatchOperation::Renew { key, .. } | BatchOperation::Delete { key, .. } => {
            key.len()
        }
    };
    OPERATION_OVERHEAD_BYTES + payload_bytes
}

/// Sends a batch, and retries until every operation has a final outcome.
async fn send_with_retries(client: Client, mut request: BatchRequest) -> Result<WriteCounts, CommandError> {
    let mut tally = WriteCounts::default();
    // All attempts share their idempotency keys and their issue time, so that a node recognises a retry.
    let issued = IssueTime::default();
    request.operations.iter_mut().for_each(add_idempotency_key);

    // A closed cluster takes the keys of a restore without votes. Whatever it hands back is sent in the usual way.
    if let Some(client) = client.restoring_without_votes() {
        send_until_done(client, &mut request, &issued, &mut tally).await?;
    }
    if !request.operations.is_empty() {
        send_until_done(client, &mut request, &issued, &mut tally).await?;
    }
    if !request.operations.is_empty() {
        return Err(CommandError::failed("a node has refused the query of a batch; check that no proxy changes it"));
    }
    Ok(tally)
}

/// Repeats the operations that have no final outcome. Leaves some in `request` only if a node cannot do without a vote.
async fn send_until_done(
    client: Client,
    request: &mut BatchRequest,
    issued: &IssueTime,
    tally: &mut WriteCounts,
) -> Result<(), CommandError> {
    let options = Options { timeout: Some(REQUEST_TIMEOUT), ..Options::default() };
    let mut attempts = RetryState::begin(client, RETRY_TIMEOUT);
    let mut cause = None;
    loop {
        let retry_reason = match attempts.client.batch_issued(request, options, issued).await {
            Ok(response) if response.results.len() != request.operations.len() => {
                return Err(CommandError::failed("a node returned the wrong number of results for a batch"));
            }
            Ok(response) => {
                let needs_vote = response.results.iter().any(|result| has_kind(result.problem.as_ref(), NEEDS_VOTE));
                match tally.record_results(&mut request.operations, response.results) {
                    Some(retry_reason) if !needs_vote => retry_reason,
                    _ => return Ok(()),
                }
            }
            // A node of 0.9.0 does not know the parameter that asks for creates without votes.
            Err(error) if has_kind(error.problem(), INVALID_QUERY) => return Ok(()),
            Err(error) if is_retryable(&error) => RetryReason::Failure(error.to_string()),
            Err(error) if error.problem().is_some_and(|problem| problem.status == CONFLICT) => {
                RetryReason::StaleIssueTime(error.to_string())
            }
            Err(error) => return Err(error.into()),
        };

        let (RetryReason::Failure(text) | RetryReason::StaleIssueTime(text)) = retry_reason.update(&mut cause);
        if !attempts.back_off().await {
            let message = format!("no write succeeded for {} s: {text}", RETRY_TIMEOUT.as_secs());
            return Err(CommandError::new(Exit::Partial, message)
                .hint("the operation is only partly done; check the cluster: kvctl cluster status"));
        }
    }
}

fn has_kind(problem: Option<&Problem>, kind: &str) -> bool {
    problem.is_some_and(|problem| problem.kind == kind)
}

/// Lets the retry of a conditional put distinguish its own earlier attempt from a conflict.
fn add_idempotency_key(operation: &mut BatchOperation) {
    if let BatchOperation::Put { if_match, if_none_match, operation, .. } = operation
        && (if_match.is_some() || if_none_match.is_some())
    {
        *operation = Some(format!("{:032x}", rand::random::<u128>()));
    }
}

impl WriteCounts {
    /// Counts the final results and leaves the operations to retry. Returns the reason if any remain.
    fn record_results(
        &mut self,
        operations: &mut Vec<BatchOperation>,
        results: Vec<BatchResult>,
    ) -> Option<RetryReason> {
        let mut to_retry = Vec::new();
        let mut retry_reason = None;
        for (operation, result) in std::mem::take(operations).into_iter().zip(results) {
            let is_delete = matches!(operation, BatchOperation::Delete { .. });
            match result.status {
                200..=299 => self.done += 1,
                // The precondition failed without a current ETag, so the key is already gone, as the delete intended.
                PRECONDITION_FAILED if is_delete && result.etag.is_none() => self.done += 1,
                PRECONDITION_FAILED => {
                    self.kept += 1;
                    if self.kept_keys.len() < MAX_LISTED_KEYS {
                        self.kept_keys.push(result.key);
                    }
                }
                status if is_temporary(status) || status == CONFLICT => {
                    let reason = if status == CONFLICT { RetryReason::StaleIssueTime } else { RetryReason::Failure };
                    reason(failure_reason(&result)).update(&mut retry_reason);
                    to_retry.push(operation);
                }
                _ if has_expired(&operation) => self.expired += 1,
                _ => {
                    self.refused += 1;
                    if self.refusal_examples.len() < MAX_LISTED_KEYS {
                        self.refusal_examples.push(format!("{}: {}", result.key, failure_reason(&result)));
                    }
                }
            }
        }

        *operations = to_retry;
        retry_reason
    }

    pub(super) fn add(&mut self, other: Self) {
        self.done += other.done;
        self.kept += other.kept;
        self.kept_keys.extend(other.kept_keys);
        self.kept_keys.truncate(MAX_LISTED_KEYS);
        self.expired += other.expired;
        self.refused += other.refused;
        self.refusal_examples.extend(other.refusal_examples);
        self.refusal_examples.truncate(MAX_LISTED_KEYS);
    }
}

fn failure_reason(result: &BatchResult) -> String {
    let problem = result.problem.as_ref();
    problem.map_or_else(|| format!("status {}", result.status), |problem| problem.detail.clone())
}

/// Whether an operation would store a value that has already expired.
fn has_expired(operation: &BatchOperation) -> bool {
    let BatchOperation::Put { ttl: Some(ttl), .. } = operation else { return false };
    times::parse_moment(ttl).is_some_and(|end| end <= clock::wall_micros())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(statuses: &[u16]) -> Vec<BatchResult> {
        let result = |status: &u16| format!(r#"{{"key":"k","status":{status}}}"#);
        statuses.iter().map(|status| serde_json::from_str(&result(status)).expect("a result")).collect()
    }

    fn operations(count: usize) -> Vec<BatchOperation> {
        (0..count).map(|number| BatchOperation::Get { key: number.to_string() }).collect()
    }

    #[test]
    fn size_estimate_covers_the_longest_metadata() {
        let mut put = BatchOperation::Put {
            key: "k".to_owned(),
            value: String::new(),
            content_type: Some("\"".repeat(200)),
            content_encoding: Some("gzip".to_owned()),
            ttl: Some("2030-01-31T12:00:00.000000000+01:00".to_owned()),
            if_match: Some(format!("\"{0:x}-{0:x}-{0:x}\"", u64::MAX)),
            if_none_match: None,
            operation: None,
        };
        add_idempotency_key(&mut put);
        assert!(matches!(put, BatchOperation::Put { operation: Some(_), .. }));
        assert!(
            estimated_bytes(&put) >= serde_json::to_vec(&BatchRequest { operations: vec![put] }).expect("JSON").len()
        );
    }

    #[test]
    fn a_slow_body_and_a_rate_limit_are_retried() {
        for (status, expected) in [(408, true), (429, true), (503, true), (400, false), (403, false)] {
            let problem = serde_json::json!({
                "type": "", "title": "", "status": status, "detail": "", "outcome": "not_applied",
            });
            let problem = serde_json::from_value(problem).expect("a problem");
            assert_eq!(
                is_retryable(&kvclient::Error::Refused { endpoint: String::new(), problem }),
                expected,
                "{status}"
            );
        }
        let (mut tally, mut left) = (WriteCounts::default(), operations(2));
        tally.record_results(&mut left, results(&[429, 201]));
        assert_eq!((tally.done, tally.refused, left.len()), (1, 0, 1));
    }

    #[test]
    fn stale_issue_time_does_not_hide_the_failure_that_led_to_it() {
        for statuses in [[507, 409], [409, 507]] {
            let why = WriteCounts::default().record_results(&mut operations(2), results(&statuses));
            assert_eq!(why, Some(RetryReason::Failure("status 507".to_owned())));
        }
    }

    #[test]
    fn final_results_are_counted_and_transient_ones_retried() {
        let (mut tally, mut left) = (WriteCounts::default(), operations(5));
        let why = tally.record_results(&mut left, results(&[201, 412, 504, 413, 204]));
        assert_eq!(
            (tally.done, tally.kept, tally.refused, why),
            (2, 1, 1, Some(RetryReason::Failure("status 504".to_owned())))
        );
        assert_eq!(left, [BatchOperation::Get { key: "2".to_owned() }]);
        assert_eq!(tally.refusal_examples, ["k: status 413"]);
        assert!(tally.record_results(&mut left, results(&[409])).is_some());
        // The retry of an applied write would succeed, so this is a conflict.
        assert_eq!(tally.record_results(&mut left, results(&[412])), None);
        assert_eq!((tally.done, tally.kept, left.len()), (2, 2, 0));
    }
}
