//! Sends the requests of operations to replicas, and hands each reply back to its operation.
//!
//! Operations put their requests into an [`Outbox`]. Those of one outbox that go to the same replica share a message,
//! and the requests that its replies cause go into one outbox again. So operations that start together stay together.
//! Each request still gets its own reply.

use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::Mutex;
use protocol::id::{EpochNumber, NodeId};
use protocol::register::replicas::{QuorumEvent, ReplicaIndex, ReplicaRequestKind};
use protocol::register::{ReplicaRefusal, ReplicaReply, ReplicaRequest};

use crate::node::membership::members::Members;
use crate::node::replica::state::Replica;
use crate::node::replica::{fence, shared_message};
use crate::peer::client::PeerPool;
use crate::peer::{CallError, MAX_SHARED_REQUESTS, PeerReply, PeerRequest, TrafficClass};
use crate::runtime::safeguard::Safeguard;
use crate::storage::WriteOrigin;

/// Maximum key and value bytes per shared message: enough to make its overhead negligible, and quick to send.
const MAX_MESSAGE_BYTES: usize = 256 << 10;

/// An operation in flight. Its methods are called on any thread and must not block.
pub(super) trait OperationCallbacks: Send + Sync {
    /// Handles a reply, or the failure to get one.
    fn on_event(self: Arc<Self>, event: QuorumEvent, outbox: &mut Outbox);
    /// Called when a request or its reply did not fit a shared message.
    fn on_left_out(self: Arc<Self>, replica: ReplicaIndex, ask: ReplicaRequestKind, outbox: &mut Outbox);
    /// Called at the time that the operation registered in the schedule.
    fn on_due(self: Arc<Self>, now: Instant, outbox: &mut Outbox);
}

/// Whether a request shares a message with others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MessageSharing {
    /// The request has its own message, so that it never waits for another key.
    Never,
    /// The request joins a shared message if there is one.
    Allowed,
    /// The request uses a shared message even if it is alone, because that bounds the size of the reply.
    Always,
}

/// The recipient of a reply.
pub(super) struct ReplyRecipient {
    pub(super) operation: Arc<dyn OperationCallbacks>,
    pub(super) replica: ReplicaIndex,
    pub(super) ask: ReplicaRequestKind,
}

impl ReplyRecipient {
    fn deliver(self, result: Result<ReplicaReply, CallError>, outbox: &mut Outbox) {
        let Self { operation, replica: from, ask } = self;
        let event = match result {
            Ok(reply) => QuorumEvent::Reply { from, ask, reply },
            Err(error) => {
                let may_have_acted = matches!(error, CallError::Broken | CallError::TimedOut);
                QuorumEvent::Unreached { from, ask, may_have_acted }
            }
        };
        operation.on_event(event, outbox);
    }
}

/// One request to one replica.
pub(super) struct OutgoingRequest {
    pub(super) node: NodeId,
    pub(super) epoch: EpochNumber,
    pub(super) request: ReplicaRequest,
    pub(super) deadline: Instant,
    pub(super) origin: WriteOrigin,
    pub(super) sharing: MessageSharing,
    pub(super) recipient: ReplyRecipient,
}

impl OutgoingRequest {
    /// Whether the replica responds without waiting for a sync of its own.
    pub(super) fn is_lookup(&self) -> bool {
        matches!(
            self.recipient.ask,
            ReplicaRequestKind::Read | ReplicaRequestKind::ReadVersion | ReplicaRequestKind::LatestVersion
        )
    }

    pub(super) fn is_vote(&self) -> bool {
        matches!(self.recipient.ask, ReplicaRequestKind::Prepare | ReplicaRequestKind::Accept)
    }

    /// Whether a batch may hold the request back. An offer already has its stamp, so while it waited, a later put of its
    /// key could reach a peer first. That peer would refuse the offer, which fails if the other peer is silent.
    fn may_wait(&self) -> bool {
        self.recipient.ask != ReplicaRequestKind::Offer || !Safeguard::OffersSentAtOnce.is_on()
    }

    /// Returns the bytes that the request adds to a shared message; `None` if it needs its own.
    fn shared_bytes(&self) -> Option<usize> {
        let (key, record) = match &self.request {
            ReplicaRequest::Write { key, record, .. } | ReplicaRequest::Put { key, record, .. } => (key, Some(record)),
            ReplicaRequest::Accept { key, proposal, .. } | ReplicaRequest::Decide { key, proposal, .. } => {
                (key, proposal.record.as_ref())
            }
            ReplicaRequest::Read { key, .. }
            | ReplicaRequest::ReadVersion { key, .. }
            | ReplicaRequest::LatestVersion { key, .. }
            | ReplicaRequest::Prepare { key, .. } => (key, None),
        };
        let value_bytes = record.map_or(0, protocol::record::Record::value_bytes);
        // Writes in a shared message count as client writes, so a nearly full disk would refuse a repair.
        let is_repair = self.origin == WriteOrigin::Repair && !self.is_lookup();
        let may_share =
            self.sharing != MessageSharing::Never && !is_repair && value_bytes <= shared_message::MAX_VALUE_BYTES;
        may_share.then(|| key.as_bytes().len() + value_bytes)
    }
}

/// Requests that have not been sent yet.
pub(super) type Outbox = Vec<OutgoingRequest>;

/// A shared message that is being filled.
struct SharedMessage {
    node: NodeId,
    /// Lookups and writes are kept apart, so that a lookup does not wait for a sync.
    is_lookup: bool,
    bytes: usize,
    requests: Vec<OutgoingRequest>,
}

impl SharedMessage {
    fn has_room_for(&self, bytes: usize) -> bool {
        self.requests.len() < MAX_SHARED_REQUESTS && self.bytes + bytes <= MAX_MESSAGE_BYTES
    }
}

/// Delivers requests to the local replica and to peers.
pub(super) struct ReplicaTransport {
    pub(super) id: NodeId,
    pub(super) peers: PeerPool,
    pub(super) members: Arc<Members>,
    pub(super) replica: Arc<Replica>,
}

/// Decides when the follow-up requests of a reply are sent: immediately, or after a batch's first round.
#[derive(Clone)]
enum FollowUpSender {
    Now(Arc<ReplicaTransport>),
    After(Arc<BatchRound>),
}

impl FollowUpSender {
    /// Sends the requests that a reply caused, unless a batch holds them back until its first round of replies is in.
    fn send(&self, mut outbox: Outbox) {
        match self {
            Self::Now(links) => links.send(outbox),
            Self::After(round) => {
                if let Some(held) = round.held.lock().as_mut() {
                    held.extend(outbox.extract_if(.., |outgoing| outgoing.may_wait()));
                }
                round.links.send(outbox);
            }
        }
    }

    fn deliver(&self, recipient: ReplyRecipient, result: Result<ReplicaReply, CallError>) {
        let mut outbox = Outbox::new();
        recipient.deliver(result, &mut outbox);
        self.send(outbox);
    }

    /// Delivers each reply of a shared message to its operation.
    fn deliver_all(&self, recipients: Vec<ReplyRecipient>, result: Result<PeerReply, CallError>) {
        let replies = match result {
            Ok(PeerReply::Many(replies)) if replies.len() == recipients.len() => replies,
            // The message was not sent. `None` has each request retried alone, which may be small enough to get
            // through.
            Err(CallError::QueueFull | CallError::TooLarge) => vec![None; recipients.len()],
            Ok(PeerReply::Refused(refusal)) => vec![Some(ReplicaReply::Refused(refusal)); recipients.len()],
            Ok(_unexpected) => vec![Some(ReplicaReply::Refused(ReplicaRefusal::StoreFailed)); recipients.len()],
            Err(error) => return self.fail_all(recipients, error),
        };

        let mut outbox = Outbox::new();
        for (recipient, reply) in recipients.into_iter().zip(replies) {
            match reply {
                Some(reply) => recipient.deliver(Ok(reply), &mut outbox),
                None => recipient.operation.on_left_out(recipient.replica, recipient.ask, &mut outbox),
            }
        }
        self.send(outbox);
    }

    fn fail_all(&self, recipients: Vec<ReplyRecipient>, error: CallError) {
        let mut outbox = Outbox::new();
        for recipient in recipients {
            recipient.deliver(Err(error), &mut outbox);
        }
        self.send(outbox);
    }
}

/// The first round of a batch. Every message of it holds a reference, and the last reply sends the second round.
struct BatchRound {
    links: Arc<ReplicaTransport>,
    /// The requests held back for the batch's second round; `None` once they are released.
    held: Mutex<Option<Outbox>>,
}

impl BatchRound {
    fn release(&self) {
        let held = self.held.lock().take();
        self.links.send(held.unwrap_or_default());
    }
}

impl Drop for BatchRound {
    fn drop(&mut self) {
        self.release();
    }
}

/// A guard that, when dropped, sends a batch's second round without waiting for the rest of the first.
pub(super) struct BatchRoundGuard(Weak<BatchRound>);

impl Drop for BatchRoundGuard {
    fn drop(&mut self) {
        if let Some(round) = self.0.upgrade() {
            round.release();
        }
    }
}

impl ReplicaTransport {
    /// Sends all requests. Each leads to exactly one call of its operation, perhaps before this returns.
    pub(super) fn send(self: &Arc<Self>, outbox: Outbox) {
        if !outbox.is_empty() {
            self.group_and_send(outbox, &FollowUpSender::Now(Arc::clone(self)));
        }
    }

    /// Like `send`, but holds back follow-up requests until all replicas have replied.
    pub(super) fn send_round(self: &Arc<Self>, outbox: Outbox) -> BatchRoundGuard {
        let round = Arc::new(BatchRound { links: Arc::clone(self), held: Mutex::new(Some(Outbox::new())) });
        let hold = BatchRoundGuard(Arc::downgrade(&round));
        self.group_and_send(outbox, &FollowUpSender::After(round));
        hold
    }

    /// Packs the requests for the same node into shared messages. A request without `shared_bytes`, such as a large
    /// write, is sent alone. `follow_up` receives the replies.
    fn group_and_send(&self, outbox: Outbox, follow_up: &FollowUpSender) {
        // A single operation asks each node once, so its requests have nothing to share a message with.
        let is_one_operation =
            outbox.iter().all(|other| Arc::ptr_eq(&other.recipient.operation, &outbox[0].recipient.operation));
        let mut messages: Vec<SharedMessage> = Vec::new();
        for outgoing in outbox {
            let may_share = !is_one_operation || outgoing.sharing == MessageSharing::Always;
            let shared_bytes = if may_share { outgoing.shared_bytes() } else { None };
            let Some(bytes) = shared_bytes else {
                self.send_alone(outgoing, follow_up.clone());
                continue;
            };

            let node = outgoing.node;
            let is_lookup = outgoing.is_lookup();
            // Lookups only read. They get messages of their own, so that they do not wait for the disk sync of writes.
            let last = messages.iter_mut().rfind(|message| message.node == node && message.is_lookup == is_lookup);
            match last {
                Some(message) if message.has_room_for(bytes) => {
                    message.bytes += bytes;
                    message.requests.push(outgoing);
                }
                _ => messages.push(SharedMessage { node, is_lookup, bytes, requests: vec![outgoing] }),
            }
        }

        for SharedMessage { node, requests: group, .. } in messages {
            // A lone request is sent as a plain message, unless it needs the bounded reply size of a shared one.
            if group.len() > 1 || group[0].sharing == MessageSharing::Always {
                self.send_shared(node, group, follow_up.clone());
            } else {
                group.into_iter().for_each(|outgoing| self.send_alone(outgoing, follow_up.clone()));
            }
        }
    }

    fn send_alone(&self, outgoing: OutgoingRequest, follow_up: FollowUpSender) {
        let OutgoingRequest { node, epoch, request, deadline, origin, recipient, .. } = outgoing;
        if node == self.id {
            return fence::execute(&self.replica, epoch, request, origin, None, move |reply| {
                follow_up.deliver(recipient, Ok(reply));
            });
        }
        if !self.members.is_usable(node) {
            return follow_up.deliver(recipient, Err(CallError::NotConnected));
        }

        let (request, class) = match request {
            // Read repair is sent as `WriteMany`, which a nearly full replica accepts for longer than client writes.
            ReplicaRequest::Write { partition, key, record } if origin == WriteOrigin::Repair => {
                (PeerRequest::WriteMany { epoch, records: vec![(partition, key, record)] }, TrafficClass::Repair)
            }
            request => (PeerRequest::Register { epoch, request }, TrafficClass::Client),
        };
        let sink =
            move |result: Result<PeerReply, CallError>| follow_up.deliver(recipient, result.map(to_replica_reply));
        self.peers.call(node, &request, class, deadline, Box::new(sink));
    }

    fn send_shared(&self, node: NodeId, group: Vec<OutgoingRequest>, follow_up: FollowUpSender) {
        debug_assert!(group.len() <= MAX_SHARED_REQUESTS, "a shared message has a bounded number of requests");

        // The message gets the latest deadline. No operation waits too long for that, because each has its own timer.
        let Some(deadline) = group.iter().map(|outgoing| outgoing.deadline).max() else { return };
        let (requests, recipients): (Vec<_>, Vec<_>) =
            group.into_iter().map(|outgoing| ((outgoing.epoch, outgoing.request), outgoing.recipient)).unzip();
        let done = move |result| follow_up.deliver_all(recipients, result);
        if node == self.id {
            shared_message::execute(&self.replica, requests, None, move |replies| done(Ok(PeerReply::Many(replies))));
        } else if self.members.is_usable(node) {
            self.peers.call(node, &PeerRequest::Many(requests), TrafficClass::Client, deadline, Box::new(done));
        } else {
            done(Err(CallError::NotConnected));
        }
    }
}

/// Converts a peer's reply to a single request. An unexpected kind of reply counts as a failure of that replica.
fn to_replica_reply(reply: PeerReply) -> ReplicaReply {
    match reply {
        PeerReply::Register(reply) => reply,
        // A read repair is sent as `WriteMany`, with one record.
        PeerReply::WrittenMany => ReplicaReply::Written,
        PeerReply::Refused(refusal) => ReplicaReply::Refused(refusal),
        _ => ReplicaReply::Refused(ReplicaRefusal::StoreFailed),
    }
}
