//! Executes the requests of a shared message, and collects their replies into one.
//!
//! Each request passes the fence, the disk guard and the change feed on its own, as a client's request, and gets its
//! own reply. Its writes and votes go to the store as one operation. Replies that would make the message too large are
//! left out, and the coordinator asks for them again.

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::id::{EpochNumber, PartitionId};
use protocol::key::Key;
use protocol::record::Record;
use protocol::register::{ReplicaReply, ReplicaRequest};

use super::fence::AdmittedRequest;
use super::local;
use super::put_deadlines::PutDeadlines;
use super::state::Replica;
use crate::storage::{KeyChange, WriteOrigin};

/// The largest value that is read or written through a shared message. A larger one gains nothing from sharing.
pub(in crate::node) const MAX_VALUE_BYTES: usize = 16 << 10;
/// Bytes of values after which no more are read. With the last value and all metadata the reply still fits a frame.
const MAX_READ_BYTES: usize = 1 << 20;

struct ReplyCollector<F> {
    replies: Vec<Option<ReplicaReply>>,
    awaited_replies: usize,
    read_bytes: usize,
    done: Option<F>,
}

/// Executes requests that a coordinator sent in one message. Calls `done` exactly once, on any thread, with the replies
/// in the order of the requests. A reply is `None` if it was left out for its size.
pub(in crate::node) fn execute<F>(
    replica: &Arc<Replica>,
    requests: Vec<(EpochNumber, ReplicaRequest)>,
    deadlines: Option<PutDeadlines>,
    done: F,
) where
    F: FnOnce(Vec<Option<ReplicaReply>>) + Send + 'static,
{
    let request_count = requests.len();
    if request_count == 0 {
        return done(Vec::new());
    }

    let collected = ReplyCollector {
        replies: vec![None; request_count],
        awaited_replies: request_count,
        read_bytes: 0,
        done: Some(done),
    };
    let collected = Arc::new(Mutex::new(collected));

    // The epoch must stay pinned from the first fence check until the changes are in the store's queue.
    let _same_ring = replica.pin_epoch();
    let mut changes = Vec::new();
    let mut admitted = Vec::new();
    for (index, (epoch, request)) in requests.into_iter().enumerate() {
        let admission = match AdmittedRequest::check(replica, epoch, &request) {
            Ok(admission) => admission,
            Err(refusal) => {
                collect_replies(&collected, [(index, Some(ReplicaReply::Refused(refusal)))]);
                continue;
            }
        };

        let (partition, key, change) = match to_change(request, deadlines) {
            Ok(change) => change,
            Err(ReplicaRequest::Read { .. }) if collected.lock().read_bytes >= MAX_READ_BYTES => {
                collect_replies(&collected, [(index, None)]);
                continue;
            }
            Err(lookup) => {
                let collected = Arc::clone(&collected);
                let done = move |reply| collect_replies(&collected, [(index, Some(reply))]);
                admission.execute(replica, lookup, WriteOrigin::Client, None, done);
                continue;
            }
        };

        // Space is reserved only at the first change, so that a message of reads does not pay for it.
        if changes.is_empty() {
            changes.reserve(request_count - index);
            admitted.reserve(request_count - index);
        }
        admitted.push((index, admission));
        changes.push((partition, key, change));
    }

    if changes.is_empty() {
        return;
    }
    let callback_replica = Arc::clone(replica);
    replica.storage.change_all(changes, move |results| {
        let replies = admitted.into_iter().zip(results).map(|((index, admission), result)| {
            (index, Some(admission.confirm(&callback_replica, local::to_replica_reply(result))))
        });
        collect_replies(&collected, replies);
    });
}

/// Converts a write or a vote for the store. A request that only reads is handed back.
#[expect(clippy::result_large_err, reason = "both cases are common, and a box would cost each read an allocation")]
fn to_change(
    request: ReplicaRequest,
    deadlines: Option<PutDeadlines>,
) -> Result<(PartitionId, Key, KeyChange), ReplicaRequest> {
    Ok(match request {
        ReplicaRequest::Put { partition, key, record, until, is_offer } => {
            (partition, key, KeyChange::Put { record, is_offer, expires_at: deadlines.map(|all| all.expiry_of(until)) })
        }
        ReplicaRequest::Write { partition, key, record } => (partition, key, KeyChange::Write(record)),
        ReplicaRequest::Prepare { partition, key, ballot } => (partition, key, KeyChange::Vote(ballot, None)),
        ReplicaRequest::Accept { partition, key, ballot, proposal } => {
            (partition, key, KeyChange::Vote(ballot, Some(proposal)))
        }
        ReplicaRequest::Decide { partition, key, ballot, proposal } => {
            (partition, key, KeyChange::Decide(ballot, proposal))
        }
        lookup => return Err(lookup),
    })
}

/// Adds replies by the index of their request. After the last one, it calls `done` outside the lock.
fn collect_replies<F: FnOnce(Vec<Option<ReplicaReply>>)>(
    collected: &Mutex<ReplyCollector<F>>,
    replies: impl IntoIterator<Item = (usize, Option<ReplicaReply>)>,
) {
    let mut collector = collected.lock();
    replies.into_iter().for_each(|(index, reply)| add_reply(&mut collector, index, reply));
    if collector.awaited_replies == 0 {
        let replies = std::mem::take(&mut collector.replies);
        let done = collector.done.take();
        drop(collector);
        if let Some(done) = done {
            done(replies);
        }
    }
}

/// Counts a request as answered, and keeps its reply unless the value in it is too large for the shared message.
fn add_reply<F>(collector: &mut ReplyCollector<F>, index: usize, reply: Option<ReplicaReply>) {
    let (record, max_bytes) = match &reply {
        Some(ReplicaReply::Record(record)) => (record.as_ref(), MAX_VALUE_BYTES),
        // A prepare can be repeated only with a new ballot, so the value in a promise has no size limit of its own.
        Some(ReplicaReply::Promised { accepted: Some(accepted), .. }) => {
            (accepted.proposal.record.as_ref(), usize::MAX)
        }
        // The other replies carry no value, and always fit.
        _ => (None, 0),
    };

    let bytes = record.map_or(0, Record::value_bytes);
    // `read_bytes` limits the reading for one message, so it also counts the values that are left out.
    let has_room = collector.read_bytes < MAX_READ_BYTES;
    let fits = bytes == 0 || (has_room && bytes <= max_bytes);
    collector.read_bytes += bytes;
    debug_assert!(collector.replies[index].is_none(), "each request gets exactly one reply");
    if fits {
        collector.replies[index] = reply;
    }
    collector.awaited_replies -= 1;
}
