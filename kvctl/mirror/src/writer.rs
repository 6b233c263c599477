//! Sends the writes of a mirror in rounds. The record announces each round before its first write.
//!
//! Unlike the sender of an import, it never renews an issue time: a write that has become too old must stay refused.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use kvclient::{Client, IssueTime, Options};
use kvnode_api::limits::{MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS};
use kvnode_api::types::{BatchOperation, BatchRequest, BatchResult};
use kvnode_runtime::clock;

use crate::entry::{Content, PlannedWrite};
use crate::error::{Error, ErrorKind};
use crate::lease::{Lease, target_seconds};
use crate::record::WRITE_TIMEOUT_SECONDS;

/// The record lists the keys of a round, at 21 bytes each.
const ROUND_WRITES: usize = 3200;
const ROUND_BYTES: usize = 16 << 20;
/// Bounds the record while round after round ends with unknown outcomes.
const MAX_IN_FLIGHT_KEYS: usize = 4 * ROUND_WRITES;
const BATCH_BYTES: usize = MAX_BATCH_BYTES / 4;
const CONCURRENT_BATCHES: usize = 16;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long a batch is repeated. Its issue time is accepted for a little longer.
const RETRY_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The write has this ETag. A delete has none.
    Applied(Option<String>),
    /// The value expired before it arrived.
    Expired,
    /// The key has changed since it was compared.
    Conflict,
    Rejected(String),
}

/// Takes the writes of the next round, or of the next batch.
fn take_writes<E>(
    writes: &mut impl Iterator<Item = Result<PlannedWrite, E>>,
    (max_writes, max_bytes): (usize, usize),
) -> Result<Vec<PlannedWrite>, E> {
    let (mut taken, mut bytes) = (Vec::new(), 0);
    while taken.len() < max_writes
        && bytes < max_bytes
        && let Some(write) = writes.next().transpose()?
    {
        bytes += write.bytes();
        taken.push(write);
    }
    Ok(taken)
}

/// Sends `writes`, which are of different keys, and passes each one to `record_outcome`.
///
/// # Errors
/// The lease is lost, an outcome stays unknown, or the target has rejected a key. The other keys are then written first.
pub(crate) async fn write_all(
    target: &Client,
    lease: &mut Lease<'_>,
    mut writes: impl Iterator<Item = Result<PlannedWrite, Error>>,
    mut record_outcome: impl FnMut(&PlannedWrite, Outcome),
) -> Result<(), Error> {
    let (mut rejected, mut first_rejection) = (0, None);
    while let round = take_writes(&mut writes, (ROUND_WRITES, ROUND_BYTES))?
        && !round.is_empty()
    {
        // This notices an interruption, which must not cut a round short.
        lease.during(async {}).await?;
        for (write, outcome) in write_round(target, lease, round).await? {
            if let Outcome::Rejected(reason) = &outcome {
                rejected += 1;
                first_rejection.get_or_insert_with(|| format!("{}: {reason}", write.key_text()));
            }
            record_outcome(&write, outcome);
        }
    }

    match first_rejection {
        Some(first) => Err(Error::usage(format!("the target has rejected {rejected} of the keys, first {first}"))
            .hint("change or delete those keys in the source, or mirror other prefixes")),
        None => Ok(()),
    }
}

async fn write_round(
    target: &Client,
    lease: &mut Lease<'_>,
    writes: Vec<PlannedWrite>,
) -> Result<Vec<(PlannedWrite, Outcome)>, Error> {
    let checksum = &mut lease.record.checksum;
    if checksum.in_flight.len() > MAX_IN_FLIGHT_KEYS {
        return Err(Error::unavailable("the target has left the outcome of too many writes unknown"));
    }
    let was_settled = Vec::from_iter(writes.iter().map(|write| checksum.begin_write(&write.key(), write.old)));
    let issued_at = lease.save().await?;

    // Unless every outcome becomes known, the record must say that these writes may still arrive.
    let unsettled_until = lease.record.unsettled_until;
    lease.record.allow_for_late_write(issued_at);
    let mut writes = writes.into_iter().map(Ok::<_, Error>);
    let batches = std::iter::from_fn(|| {
        take_writes(&mut writes, (MAX_BATCH_OPERATIONS, BATCH_BYTES)).ok().filter(|batch| !batch.is_empty())
    });
    let sent = batches.enumerate().map(|(number, batch)| send_batch(target.preferring(number), batch, issued_at));
    let outcomes: Vec<_> = stream::iter(sent).buffered(CONCURRENT_BATCHES).try_concat().await?;
    lease.record.unsettled_until = unsettled_until;

    let checksum = &mut lease.record.checksum;
    for ((write, outcome), _) in outcomes.iter().zip(was_settled).filter(|(_, was_settled)| *was_settled) {
        checksum.end_write(&write.key(), if matches!(outcome, Outcome::Applied(_)) { write.new } else { write.old });
    }
    checksum.updated_at = target_seconds(target);
    Ok(outcomes)
}

/// Repeats the writes until each has an outcome, and returns them in their order.
async fn send_batch(
    target: Client,
    mut writes: Vec<PlannedWrite>,
    issued_at: u64,
) -> Result<Vec<(PlannedWrite, Outcome)>, Error> {
    let options = Options { timeout: Some(Duration::from_secs(WRITE_TIMEOUT_SECONDS)), ..Options::default() };
    let (issued, deadline) = (IssueTime::fixed_at(issued_at), clock::monotonic_now() + RETRY_TIMEOUT);
    writes.iter_mut().for_each(|write| set_idempotency_key(&mut write.operation));
    let mut outcomes: Vec<Option<Outcome>> = vec![None; writes.len()];

    for attempt in 0.. {
        let open = Vec::from_iter((0..writes.len()).filter(|index| outcomes[*index].is_none()));
        let request = BatchRequest { operations: open.iter().map(|index| writes[*index].operation.clone()).collect() };
        let client = if attempt == 0 { target.clone() } else { target.preferring(attempt) };

        let mut failure = Error::unavailable("the target has not answered a write");
        match client.batch_issued(&request, options, &issued).await {
            Ok(response) => {
                for (index, result) in open.into_iter().zip(response.results) {
                    match interpret(&mut writes[index], result, target_seconds(&target)) {
                        Ok(outcome) => outcomes[index] = Some(outcome),
                        Err(error) => failure = error,
                    }
                }
            }
            Err(error) => failure = Error::of_target(&error),
        }

        if outcomes.iter().all(Option::is_some) {
            break;
        }
        let is_too_old = target_seconds(&target) > issued_at + RETRY_TIMEOUT.as_secs();
        if failure.kind != ErrorKind::Unavailable || is_too_old || clock::monotonic_now() >= deadline {
            return Err(failure);
        }
        clock::sleep(RETRY_DELAY).await;
    }
    Ok(writes.into_iter().zip(outcomes.into_iter().flatten()).collect())
}

/// Returns the outcome of a write, or why it must be sent again.
fn interpret(write: &mut PlannedWrite, result: BatchResult, now: u64) -> Result<Outcome, Error> {
    let reason = result.problem.map_or_else(|| format!("status {}", result.status), |problem| problem.detail);
    let is_ending = |content: Option<Content>| content.is_some_and(|content| content.is_ending(now));
    match (result.status, &mut write.operation) {
        (200..=299, _) => Ok(Outcome::Applied(write.new.and(result.etag))),
        // The old value has expired meanwhile, which is no other client's write.
        (412, operation) if result.etag.is_none() && is_ending(write.old) => {
            let BatchOperation::Put { if_match, if_none_match, .. } = operation else {
                return Ok(Outcome::Applied(None));
            };
            (*if_match, *if_none_match) = (None, Some("*".to_owned()));
            set_idempotency_key(operation);
            Err(Error::unavailable(format!("{} expired in the target", result.key)))
        }
        (412, _) => Ok(Outcome::Conflict),
        (408 | 409 | 429 | 500.., _) => Err(Error::unavailable(format!("the target has failed: {reason}"))),
        _ if is_ending(write.new) => Ok(Outcome::Expired),
        _ => Ok(Outcome::Rejected(reason)),
    }
}

/// With this key, the node checks the issue time, and answers a retry with the result of the first attempt.
fn set_idempotency_key(write: &mut BatchOperation) {
    if let BatchOperation::Put { operation, .. } | BatchOperation::Delete { operation, .. } = write {
        *operation = Some(format!("{:032x}", rand::random::<u128>()));
    }
}
