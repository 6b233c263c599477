//! The issue time of a write, which lets nodes apply it at most once however late an attempt arrives.
//!
//! It is the `Kv-Time` of the latest response plus the monotonic time since then, so this machine's wall clock does not
//! matter. Once an attempt may have reached the replicas, the time of that write no longer changes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use kvnode_api::headers::KV_TIME;
use kvnode_api::types::{BatchOperation, BatchRequest, BatchResponse, Problem};

use super::call::{ApiCall, BufferedResponse};
use super::round::Round;
use super::{Attempt, Client, Error, Options};
use crate::clock;

/// Cheap requests for the time. The second, an empty listing, is for load balancers that forward only key requests.
const CHEAP_REQUEST_PATHS: [&str; 2] = ["/version", "/v1/kv?prefix=b&end=a"];

/// A client's knowledge of the cluster's time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ClusterTime {
    #[default]
    Unknown,
    Known {
        seconds: u32,
        received: Instant,
    },
}

impl ClusterTime {
    pub(super) fn observe(&mut self, answer: &BufferedResponse, received: Instant) {
        if let Some(seconds) = answer.header(&KV_TIME).and_then(|text| text.parse().ok()) {
            *self = Self::Known { seconds, received };
        }
    }

    pub(super) fn seconds_at(self, now: Instant) -> Option<u64> {
        let Self::Known { seconds, received } = self else { return None };
        Some(u64::from(seconds) + now.saturating_duration_since(received).as_secs())
    }
}

/// The issue time of one write, or of one batch and its retries. Clones share it.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct IssueTime(Arc<Mutex<IssueState>>);

#[derive(Debug, Default)]
struct IssueState {
    seconds: Option<u64>,
    /// The attempts that may have reached the replicas.
    attempts: usize,
    /// Whether the caller has chosen `seconds`.
    is_pinned: bool,
}

impl IssueTime {
    /// Returns an issue time that is never renewed, even if every attempt is refused as too old.
    #[must_use]
    pub fn fixed_at(seconds: u64) -> Self {
        Self(Arc::new(Mutex::new(IssueState { seconds: Some(seconds), attempts: 0, is_pinned: true })))
    }

    fn state(&self) -> MutexGuard<'_, IssueState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts an attempt before it is sent, since its future may be dropped. Returns the write's issue time, which the
    /// first attempt sets to `now`: the cluster's time in seconds, if it is known.
    pub(super) fn begin_attempt(&self, now: Option<u64>) -> Option<u64> {
        let mut state = self.state();
        if state.attempts == 0 && !state.is_pinned {
            state.seconds = now;
        }
        state.attempts += 1;
        state.seconds
    }

    /// Records that the last attempt was not sent, or was refused as stale.
    pub(super) fn retract_attempt(&self) {
        let mut state = self.state();
        state.attempts = state.attempts.saturating_sub(1);
    }

    pub(super) fn is_fixed(&self) -> bool {
        self.state().attempts > 0
    }

    /// Lets the next attempt take a new time. It may then be treated as a new write.
    pub(super) fn reset(&self) {
        self.state().attempts = 0;
    }
}

pub(super) fn is_stale(problem: &Problem) -> bool {
    problem.kind.ends_with(":stale-request")
}

impl Client {
    /// Like [`Client::batch_results`], for operations whose idempotency keys are only ever sent with this `issued`.
    #[doc(hidden)]
    pub async fn batch_issued(
        &self,
        request: &BatchRequest,
        options: Options,
        issued: &IssueTime,
    ) -> Result<BatchResponse, Error> {
        let issue_time = request.operations.iter().any(has_idempotency_key).then(|| issued.clone());
        let response = Self { issue_time, ..self.clone() }.batch_results(request, options).await?;

        // If every write with an idempotency key was refused because its issue time was too old, none was applied.
        // This attempt then does not bind a retry to the same time.
        let mut idempotent_writes =
            request.operations.iter().zip(&response.results).filter(|(operation, _)| has_idempotency_key(operation));
        if idempotent_writes.all(|(_, result)| result.problem.as_ref().is_some_and(is_stale)) {
            issued.retract_attempt();
        }
        Ok(response)
    }

    /// Returns the cluster's time in seconds since 1970, once a node has responded.
    #[doc(hidden)]
    #[must_use]
    pub fn cluster_seconds(&self) -> Option<u64> {
        self.cluster_time().seconds_at(clock::monotonic_now())
    }

    pub(super) fn cluster_time(&self) -> MutexGuard<'_, ClusterTime> {
        self.cluster_time.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends cheap requests until a node responds. The client thereby learns the cluster's time, and which endpoints
    /// are silent. Unless this client is sending a write with an issue time, a load balancer's response is enough.
    pub(super) async fn find_node(&self, deadline: Instant) -> Result<(), Error> {
        // The copy has no issue time, so that these requests do not count as attempts of the caller's write.
        let client = Self { issue_time: None, ..self.clone() };
        let mut attempts = Vec::new();
        for target in CHEAP_REQUEST_PATHS {
            let call = ApiCall::read(target);
            let mut load_balancer_responded = false;
            let mut round = Round::new(&client, target, &call, deadline);
            attempts.clear();
            while let Some((endpoint, head)) = round.next_result().await {
                let reason = match BufferedResponse::read(&endpoint.url, head, &call, deadline).await {
                    Ok(response) => {
                        self.cluster_time().observe(&response, clock::monotonic_now());
                        let has_heard_from_node = *self.cluster_time() != ClusterTime::Unknown;
                        if has_heard_from_node {
                            return Ok(());
                        }
                        load_balancer_responded = true;
                        format!("a load balancer or proxy returned {}", response.status)
                    }
                    Err(error) => error.to_string(),
                };
                attempts.push(Attempt { endpoint: endpoint.url, reason });
            }

            // The next path can help only if a load balancer refused to forward this one.
            if !load_balancer_responded {
                break;
            }
            // Only a write with an issue time needs the cluster's time. Any other call can go ahead, and handles the
            // load balancer's errors itself.
            if self.issue_time.is_none() {
                return Ok(());
            }
        }

        Err(Error::Unreachable { attempts })
    }
}

fn has_idempotency_key(operation: &BatchOperation) -> bool {
    matches!(
        operation,
        BatchOperation::Put { operation: Some(_), .. } | BatchOperation::Delete { operation: Some(_), .. }
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn cluster_time_advances_in_whole_seconds() {
        let received = clock::monotonic_now();
        let time = ClusterTime::Known { seconds: 100, received };
        assert_eq!(time.seconds_at(received + Duration::from_millis(2999)), Some(102));
    }

    #[test]
    fn chosen_issue_time_is_never_renewed() {
        for (issued, second_time) in [(IssueTime::default(), 200), (IssueTime::fixed_at(100), 100)] {
            assert_eq!(issued.begin_attempt(Some(100)), Some(100));
            issued.retract_attempt();
            assert_eq!(issued.begin_attempt(Some(200)), Some(second_time));
        }
    }
}
