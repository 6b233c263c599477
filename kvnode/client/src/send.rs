//! Sends one call with failover: the limit on concurrent calls, the deadline and the retry rules.
//!
//! This module deals only with HTTP. `operations` builds the calls, and `response` parses the responses.

use std::borrow::Cow;
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use http::StatusCode;
use tokio::sync::SemaphorePermit;

use super::call::{ApiCall, AttemptError, BufferedResponse};
use super::issue_time::{ClusterTime, is_stale};
use super::retry::{Backoff, FailureSource, sleep_until};
use super::round::Round;
use super::{Attempt, Client, Error, key_in_query};
use crate::clock;
use kvnode_api::types::Outcome;

/// The time that must be left for another attempt after a 429.
const MIN_ATTEMPT_TIME: Duration = Duration::from_secs(1);

/// The failures of one call so far.
#[derive(Default)]
struct CallFailures {
    /// The endpoints that could not be reached in the current round.
    unreached: Vec<Attempt>,
    /// The error to report: the first that may have been applied, else the last.
    error: Option<Error>,
    is_worth_another_round: bool,
}

impl CallFailures {
    /// Whether an attempt may have been applied. A later refusal does not undo that.
    fn may_have_applied(&self, call: &ApiCall) -> bool {
        !call.is_read && self.error.as_ref().is_some_and(|error| error.outcome() == Outcome::Unknown)
    }
}

/// Returns who was unavailable according to a response, or `None` if the response is the call's own result.
fn unavailability_of(call: &ApiCall, response: &BufferedResponse) -> Option<FailureSource> {
    // A failed probe responds with 503 and plain text, which is its result and not a gateway's error.
    let is_probe_result = call.is_probe() && response.problem().is_none();
    if is_probe_result { None } else { response.unavailability_source() }
}

impl Client {
    /// Sends the call until an endpoint gives a final response, which is any response with a non-retryable status.
    pub(super) async fn send(&self, call: &ApiCall) -> Result<BufferedResponse, Error> {
        let mut call = Cow::Borrowed(call);
        if self.restore.is_some() {
            call.to_mut().headers.push((kvnode_api::headers::KV_RESTORE, "true".to_owned()));
        }
        if self.is_for_leases {
            call.to_mut().ask_for_lease_priority();
        }
        let call = &*call;

        let deadline = clock::monotonic_now() + self.timeout;
        let _slot = self.wait_for_slot(call, deadline).await?;

        self.resolve_if_due().await;
        if call.is_on_keys() {
            self.refresh_if_due();

            // A cheap request goes first if a write needs the cluster's time, or if the first endpoint may be hung and
            // the call would be slow to try a second one in parallel (to hedge).
            let fails_over_slowly = call.is_bulk() || !self.may_hedge(call);
            let needs_endpoint_check = fails_over_slowly && self.table().is_first_in_doubt(self.order);
            let needs_cluster_time = self.issue_time.is_some() && *self.cluster_time() == ClusterTime::Unknown;
            if needs_endpoint_check || needs_cluster_time {
                Box::pin(self.find_node(deadline)).await?;
            }
        }

        // A key with a `.` or `..` segment moves into the query, because load balancers normalise paths.
        if let Some(target) = key_in_query::rewrite_target(&call.path_and_query) {
            return self.send_to(&target, call, deadline).await;
        }

        // The `node` parameter makes the endpoint forward the call to that node.
        let relayed_path = match &self.relay_target {
            Some(node) if call.is_relayable() => Some(format!("{}?node={node}", call.path_and_query)),
            _ => None,
        };
        self.send_to(relayed_path.as_ref().unwrap_or(&call.path_and_query), call, deadline).await
    }

    /// Waits until the limit on concurrent calls admits this one. Returns `None` for an exempt call: one that is meant
    /// for a particular node, does not access keys, or maintains a lock.
    async fn wait_for_slot(&self, call: &ApiCall, deadline: Instant) -> Result<Option<SemaphorePermit<'_>>, Error> {
        // A lock's renewal must not wait behind the application's calls, or its lease could expire.
        let is_limited = self.may_use_any_node && call.is_on_keys() && !call.is_for_lease();
        if !is_limited {
            return Ok(None);
        }

        let Some(permit) = clock::until(deadline, self.call_slots.acquire()).await else {
            let reason = "this client's earlier calls used up the time".to_owned();
            return Err(Error::Unreachable { attempts: vec![Attempt { endpoint: self.endpoints.join(","), reason }] });
        };
        // Acquiring fails only on a closed semaphore, and this one is never closed.
        Ok(permit.ok())
    }

    /// Sends the call to the path `target`, in rounds over the endpoints, until one gives a final result. It waits out
    /// rate limits, and backs off between rounds.
    async fn send_to(&self, target: &str, call: &ApiCall, deadline: Instant) -> Result<BufferedResponse, Error> {
        let mut failures = CallFailures::default();
        let mut backoff = Backoff::until(deadline);
        loop {
            if let Some(result) = self.try_each_endpoint(target, call, deadline, &mut failures).await {
                let response = result?;
                let Some(resume) = self.rate_limit_end(&response, deadline) else { return Ok(response) };
                // Each node has its own rate limit, so failing over instead of waiting would multiply the token's rate.
                sleep_until(resume).await;
                continue;
            }

            if !failures.is_worth_another_round || !backoff.wait().await {
                return Err(failures.error.unwrap_or(Error::Unreachable { attempts: failures.unreached }));
            }
            failures.unreached.clear();
        }
    }

    /// Returns when a call of this client or its clones was last rate limited. Calls wait that out without an error.
    #[doc(hidden)]
    #[must_use]
    pub fn last_rate_limited(&self) -> Option<Instant> {
        *self.rate_limited_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when to repeat a call that was rate limited; `None` if the response is final.
    fn rate_limit_end(&self, response: &BufferedResponse, deadline: Instant) -> Option<Instant> {
        // A client that queries one particular node makes only one attempt per call.
        if !self.may_use_any_node {
            return None;
        }

        let pause = response.retry_after()?;
        let resume = clock::monotonic_now() + pause;
        // An attempt that the deadline cuts short would make the outcome of a write unknown.
        (resume + MIN_ATTEMPT_TIME <= deadline).then_some(resume)
    }

    /// Tries each endpoint once. Returns `None` if none of them gave a final result; `failures` then holds the errors,
    /// and whether another round may succeed.
    async fn try_each_endpoint(
        &self,
        target: &str,
        call: &ApiCall,
        deadline: Instant,
        failures: &mut CallFailures,
    ) -> Option<Result<BufferedResponse, Error>> {
        let mut round = Round::new(self, target, call, deadline);
        let mut refusal = None;
        failures.is_worth_another_round = false;

        while let Some((endpoint, response_head)) = round.next_result().await {
            let (error, cause) = match BufferedResponse::read(&endpoint.url, response_head, call, deadline).await {
                Ok(response) => {
                    let settles_all_attempts = self.record_response(&response);
                    if let Some(cause) = unavailability_of(call, &response) {
                        (response.into_error(), cause)
                    } else if settles_all_attempts || call.is_read {
                        return Some(Ok(response));
                    } else {
                        // The write was refused, but an attempt that is still running may yet be applied, so the round
                        // waits for it. Only a rate-limited renewal or release of a lock tries more nodes.
                        let tries_other_nodes = call.is_for_lease() && response.retry_after().is_some();
                        if !tries_other_nodes {
                            round.stop_launching();
                        }
                        refusal = Some(response);
                        continue;
                    }
                }
                Err(AttemptError::NotSent(reason)) => {
                    failures.unreached.push(Attempt { endpoint: endpoint.url, reason });
                    continue;
                }
                // The earlier failure is more informative than an attempt that ran into the deadline.
                Err(AttemptError::Lost(_))
                    if clock::monotonic_now() >= deadline && call.is_read && failures.error.is_some() =>
                {
                    break;
                }
                Err(AttemptError::Lost(reason)) => {
                    self.table().record_failure(&endpoint, clock::monotonic_now());
                    let error = Error::NoAnswer { endpoint: endpoint.url, reason, outcome: call.outcome_if_lost() };
                    (error, FailureSource::Node)
                }
                Err(error @ AttemptError::TooLong) => {
                    let reason = error.to_string();
                    let outcome = call.outcome_if_lost();
                    return Some(Err(Error::BadAnswer { endpoint: endpoint.url, reason, outcome }));
                }
            };

            if !self.may_retry(call, &error) {
                return Some(Err(error));
            }
            failures.is_worth_another_round |= self.is_worth_another_round(cause, call.reads_keys());
            // An error of unknown outcome is kept, because the caller must learn that the write may have been applied.
            if !failures.may_have_applied(call) {
                failures.error = Some(error);
            }
        }

        // A refusal is the result only if no other attempt may have been applied.
        let refusal = refusal?;
        if failures.may_have_applied(call) { failures.error.take().map(Err) } else { Some(Ok(refusal)) }
    }

    fn may_retry(&self, call: &ApiCall, error: &Error) -> bool {
        call.is_idempotent() || self.repeat_unknown_writes || error.outcome() == Outcome::NotApplied
    }

    /// Records the cluster's time from a response. Returns whether the response is conclusive, which means that no
    /// other attempt of the same call can change the outcome.
    fn record_response(&self, response: &BufferedResponse) -> bool {
        let now = clock::monotonic_now();
        self.cluster_time().observe(response, now);
        if response.status == StatusCode::TOO_MANY_REQUESTS {
            *self.rate_limited_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(now);
        }

        // Only a write that is retried under an idempotency key has an issue time.
        let Some(issue_time) = &self.issue_time else { return response.status.is_success() };

        let is_refused_as_too_old =
            response.status == StatusCode::CONFLICT && response.problem().as_ref().is_some_and(is_stale);
        if is_refused_as_too_old {
            // This attempt was not applied, but the refusal shows nothing about the others.
            issue_time.retract_attempt();
            return false;
        }

        // This write has an idempotency key, which nodes look up first. Had another attempt been applied, the node
        // would have returned that result instead of a conflict or a failed condition.
        response.status.is_success()
            || matches!(response.status, StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED)
    }
}
