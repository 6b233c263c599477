//! Sends one call with failover: the limit on concurrent calls, the deadline and the retry rules.
//!
//! This module deals only with HTTP. `operations` builds the calls, and `response` parses the responses.

use std::time::{Duration, Instant};

use http::StatusCode;
use tokio::sync::SemaphorePermit;

use super::call::{ApiCall, AttemptError, BufferedResponse};
use super::issue_time::{ClusterTime, is_stale};
use super::retry::{Backoff, FailureSource};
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
    fn is_in_doubt(&self, call: &ApiCall) -> bool {
        !call.is_read && self.error.as_ref().is_some_and(|error| error.outcome() == Outcome::Unknown)
    }
}

impl Client {
    /// Sends the call until an endpoint gives a final response, which is any response with a non-retryable status.
    pub(super) async fn send(&self, call: &ApiCall) -> Result<BufferedResponse, Error> {
        let deadline = clock::monotonic_now() + self.timeout;
        let _slot = self.wait_for_slot(call, deadline).await?;

        self.resolve_if_due().await;
        if call.is_on_keys() {
            self.refresh_if_due();
            // A call that is not hedged soon must not be the one that finds out whether an endpoint hangs.
            let needs_check = (call.is_bulk() || !self.may_hedge(call)) && self.table().is_first_in_doubt(self.order);
            if needs_check || (self.issue_time.is_some() && *self.cluster_time() == ClusterTime::Unknown) {
                Box::pin(self.find_node(deadline)).await?;
            }
        }

        // A node of release 0.2.0 or older refuses a key in the query, and then gets the original path below.
        if let Some(target) = key_in_query::rewrite_target(&call.path_and_query) {
            let response = self.send_to(&target, call, deadline).await?;
            if !key_in_query::is_unsupported(&response) {
                return Ok(response);
            }
        }

        let relayed = match &self.relay_target {
            Some(node) if call.is_relayable() => Some(format!("{}?node={node}", call.path_and_query)),
            _ => None,
        };
        self.send_to(relayed.as_ref().unwrap_or(&call.path_and_query), call, deadline).await
    }

    /// Waits until the limit on concurrent calls admits this one. Returns `None` for a call that is exempt.
    async fn wait_for_slot(&self, call: &ApiCall, deadline: Instant) -> Result<Option<SemaphorePermit<'_>>, Error> {
        if !self.may_be_balanced || !call.is_on_keys() || call.is_for_lease() {
            return Ok(None);
        }
        clock::until(deadline, self.call_slots.acquire()).await.map(Result::ok).ok_or_else(|| {
            let reason = "this client's earlier calls used up the time".to_owned();
            Error::Unreachable { attempts: vec![Attempt { endpoint: self.endpoints.join(","), reason }] }
        })
    }

    async fn send_to(&self, target: &str, call: &ApiCall, deadline: Instant) -> Result<BufferedResponse, Error> {
        let mut failures = CallFailures::default();
        let mut backoff = Backoff::until(deadline);
        loop {
            if let Some(result) = self.try_each_endpoint(target, call, deadline, &mut failures).await {
                // Rate limits are per node. Wait for this node, since failing over would multiply the token's rate.
                let Some(resume) = result.as_ref().ok().and_then(|response| self.rate_limit_end(response, deadline))
                else {
                    return result;
                };
                clock::until(resume, std::future::pending::<()>()).await;
                continue;
            }

            if !failures.is_worth_another_round || !backoff.wait().await {
                return Err(failures.error.unwrap_or(Error::Unreachable { attempts: failures.unreached }));
            }
            failures.unreached.clear();
        }
    }

    /// Returns when to repeat a call that was rate limited; `None` if the response is final.
    fn rate_limit_end(&self, response: &BufferedResponse, deadline: Instant) -> Option<Instant> {
        if !self.may_be_balanced {
            return None;
        }

        let pause = response.retry_after()?;
        let resume = clock::monotonic_now() + pause;
        // An attempt that the deadline cuts short would make the outcome of a write unknown.
        (resume + MIN_ATTEMPT_TIME <= deadline).then_some(resume)
    }

    /// Tries each endpoint once. Returns `None` if none of them gave a final result.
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

        while let Some((endpoint, head)) = round.next_result().await {
            let (error, cause) = match BufferedResponse::read(&endpoint.url, head, call, deadline).await {
                Ok(response) => {
                    let is_result = self.record_response(&response);
                    // A failed probe responds with 503 and plain text, which is its result and not a gateway's error.
                    let is_probe_result = call.is_probe() && response.problem().is_none();
                    let unavailability = if is_probe_result { None } else { response.unavailability_source() };
                    match unavailability {
                        Some(cause) => (response.into_error(), cause),
                        None if is_result || call.is_read => return Some(Ok(response)),
                        None => {
                            // Only a lease is worth using the rate limits of several nodes.
                            if !call.is_for_lease() || response.retry_after().is_none() {
                                round.stop_launching();
                            }
                            // An attempt that is still running may yet be applied.
                            refusal = Some(response);
                            continue;
                        }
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
                    (
                        Error::NoAnswer { endpoint: endpoint.url, reason, outcome: call.outcome_if_lost() },
                        FailureSource::Node,
                    )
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
            if !failures.is_in_doubt(call) {
                failures.error = Some(error);
            }
        }

        // A refusal is the result only if no other attempt may have been applied.
        let refusal = refusal?;
        if failures.is_in_doubt(call) { failures.error.take().map(Err) } else { Some(Ok(refusal)) }
    }

    fn may_retry(&self, call: &ApiCall, error: &Error) -> bool {
        call.is_idempotent() || self.repeat_unknown_writes || error.outcome() == Outcome::NotApplied
    }

    /// Notes the time in a response. Returns whether it is the operation's result whatever became of other attempts.
    fn record_response(&self, response: &BufferedResponse) -> bool {
        self.cluster_time().observe(response, clock::monotonic_now());
        let Some(issue_time) = &self.issue_time else { return response.status.is_success() };
        if response.status == StatusCode::CONFLICT && response.problem().as_ref().is_some_and(is_stale) {
            issue_time.retract_attempt();
            return false;
        }
        // Nodes look up the idempotency key first.
        response.status.is_success()
            || matches!(response.status, StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED)
    }
}
