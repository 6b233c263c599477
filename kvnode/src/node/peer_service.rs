//! Dispatches each request from a peer to the group that handles it.
//!
//! It runs in the connection's reader task and must not block: storage replies through callbacks, and scans and
//! some forwarded operations get their own tasks. A request with another epoch, or for a partition that this node does
//! not hold, is refused.

use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::id::{EpochNumber, NodeId};
use protocol::register::{ReplicaRefusal, ReplicaRequest};
use protocol::watch::feed::FeedStart;
use protocol::watch::filter::KeyFilter;

use super::coordinator::{dispatch, result_lookup, updates};
use super::groups::Groups;
use super::node::Node;
use super::repair::anti_entropy;
use super::replica::put_deadlines::PutDeadlines;
use super::replica::scans::ScanKind;
use super::replica::{confirmation, fence, pages, shared_message};
use super::ring::{bootstrap, change};
use super::status::{health, report};
use super::tokens::exchange;
use crate::admission::{PAGE_BYTES, TransferKind};
use crate::peer::{ForwardedOperation, PeerIdentity, PeerReply, PeerRequest, PeerService, Responder, ScanRequest};
use crate::runtime::clock;
use crate::storage::WriteOrigin;

/// The longest that a peer's poll of the change feed may wait.
const MAX_POLL_WAIT: Duration = Duration::from_secs(10);
/// The largest value size that `--max-value-size` allows.
const LARGEST_VALUE_BYTES: usize = 1 << 20;

impl PeerService for Node {
    fn handle(&self, from: &PeerIdentity, request: PeerRequest, deadline: Instant, respond: Responder) {
        let Groups { members, replica, repair, ring, parts, .. } = &*self.groups;
        members.gossip.evidence(from.id);

        match request {
            PeerRequest::Register { epoch, request } => self.handle_register(from.id, epoch, request, respond),
            PeerRequest::Many(requests) => self.handle_register_many(from.id, requests, respond),
            PeerRequest::ForwardUntil { until, epoch, operation } => {
                // The frame may have been queued past its deadline, which is given on the sender's clock.
                let remaining = parts.peers.time_until(from.id, until);
                if remaining.is_some_and(|remaining| remaining.is_zero()) {
                    return respond(PeerReply::Refused(ReplicaRefusal::Expired));
                }
                let deadline = remaining.map_or(deadline, |remaining| deadline.min(clock::monotonic_now() + remaining));
                self.handle_forwarded(epoch, operation, deadline, respond);
            }
            PeerRequest::WriteMany { epoch, records } => fence::write_many(replica, epoch, records, respond),
            PeerRequest::SettledPuts(stamps) => {
                self.groups.coordinator.unsettled_puts.remove(&stamps);
                respond(PeerReply::Noted);
            }
            PeerRequest::Scan(request) => {
                let kind = ScanKind::of_scan(&request, replica.ring().as_deref());
                self.scan(from.id, kind, request, deadline, respond);
            }
            PeerRequest::ScanVotes(request) => self.scan(from.id, ScanKind::Votes, request, deadline, respond),
            PeerRequest::Changes { since, wait_millis } => self.handle_feed_poll(since, wait_millis, None, respond),
            PeerRequest::ConfirmedChanges { since, wait_millis, filter } => {
                self.handle_feed_poll(since, wait_millis, Some((from.id, filter)), respond);
            }
            PeerRequest::Digests { epoch, roots } => {
                anti_entropy::handle_digest_request(repair, epoch, roots, deadline, respond);
            }
            PeerRequest::Update(body) => {
                updates::handle_peer_message(&self.groups.coordinator, from.id, body, deadline, respond);
            }
            PeerRequest::Tokens(body) => exchange::handle_peer_message(&self.groups.tokens, body, deadline, respond),
            PeerRequest::Pace => respond(PeerReply::Pace(repair.throttle.pause_factor())),
            PeerRequest::Report => {
                respond(PeerReply::Report(report::encode_local_report(&self.groups.status, from.id)));
            }
            PeerRequest::ReportChanged => {
                health::note_changed_report(&self.groups.status, from.id);
                self.handle(from, PeerRequest::Report, deadline, respond);
            }
            PeerRequest::GossipExchange(bytes) => respond(match members.gossip.handle_exchange(&bytes) {
                Ok(reply) => PeerReply::GossipExchange(reply),
                Err(_) => PeerReply::Refused(ReplicaRefusal::StoreFailed),
            }),
            // Once the API is open, `server` passes relayed requests to it. Until then, this refusal informs the sender
            // that its request was not executed.
            PeerRequest::Relay(_) => respond(PeerReply::Refused(ReplicaRefusal::NotReplica)),
            PeerRequest::FetchEpoch => {
                let bytes = replica.ring().map(|ring| ring.to_bytes()).unwrap_or_default();
                respond(PeerReply::Epoch(bytes));
            }
            PeerRequest::RingCommit(bytes) if change::is_change_message(&bytes) => {
                change::handle_peer_message(ring, bytes, respond);
            }
            PeerRequest::RingCommit(bytes) => bootstrap::handle_peer_message(ring, bytes, respond),
        }
    }
}

impl Node {
    fn handle_forwarded(
        &self,
        epoch: EpochNumber,
        operation: ForwardedOperation,
        deadline: Instant,
        respond: Responder,
    ) {
        dispatch::handle_forwarded(&self.groups.coordinator, epoch, operation, deadline, respond);
    }

    /// The peer server must refuse replica requests until the node id is confirmed.
    fn is_id_confirmed(&self) -> bool {
        self.groups.members.local.claim().is_serving()
    }

    fn handle_register(&self, from: NodeId, epoch: EpochNumber, request: ReplicaRequest, respond: Responder) {
        debug_assert!(self.is_id_confirmed(), "a replica request got past an unconfirmed node id");
        let deadlines = self.put_deadlines(from, [&request]);
        let replica = &self.groups.replica;
        self.groups.coordinator.observe_request(from, &request);
        let respond = move |reply| respond(PeerReply::Register(reply));
        fence::execute(replica, epoch, request, WriteOrigin::Client, deadlines, respond);
    }

    fn handle_register_many(&self, from: NodeId, requests: Vec<(EpochNumber, ReplicaRequest)>, respond: Responder) {
        debug_assert!(self.is_id_confirmed(), "replica requests got past an unconfirmed node id");
        let deadlines = self.put_deadlines(from, requests.iter().map(|(_, request)| request));
        let replica = &self.groups.replica;
        requests.iter().for_each(|(_, request)| self.groups.coordinator.observe_request(from, request));
        shared_message::execute(replica, requests, deadlines, move |replies| respond(PeerReply::Many(replies)));
    }

    fn put_deadlines<'a>(
        &self,
        from: NodeId,
        requests: impl IntoIterator<Item = &'a ReplicaRequest>,
    ) -> Option<PutDeadlines> {
        // Until the peer's clock has been measured, it is taken to be the same as this node's.
        let time_until = |micros: u64| {
            let measured = self.groups.parts.peers.time_until(from, micros);
            measured.unwrap_or_else(|| Duration::from_micros(micros.saturating_sub(clock::wall_micros())))
        };
        let deadlines = PutDeadlines::of(requests, time_until, clock::monotonic_now)?;

        // If a put seems to have expired, the coordinator's clock may have been set back instead. A ping measures that
        // clock again, before the coordinator repeats the put.
        if deadlines.has_expired_put() {
            self.groups.parts.peers.ping(from);
        }
        Some(deadlines)
    }

    /// Serves a long poll of the change feed. With a follower's `filter`, the reply has only the matching entries, and
    /// confirms those that are still current.
    fn handle_feed_poll(
        &self,
        since: FeedStart,
        wait_millis: u32,
        filter: Option<(NodeId, KeyFilter)>,
        respond: Responder,
    ) {
        let members = Arc::clone(&self.groups.members);
        let replica = Arc::clone(&self.groups.replica);
        let until = clock::monotonic_now() + Duration::from_millis(u64::from(wait_millis)).min(MAX_POLL_WAIT);
        self.groups.parts.tasks.spawn("changes", async move {
            if let Some((follower, filter)) = filter {
                let page = confirmation::next_confirmed_page(&replica, (follower, &filter), since, until).await;
                respond(PeerReply::ConfirmedChanges(page));
            } else {
                let is_stopping = || members.is_draining();
                let page = replica.feed.next(since, replica.epoch_number(), until, is_stopping).await;
                respond(PeerReply::Changes(page));
            }
        });
    }

    /// Serves one page of records or votes: at once if that is cheap, or else in a task.
    fn scan(&self, from: NodeId, kind: ScanKind, request: ScanRequest, deadline: Instant, respond: Responder) {
        let replica = &self.groups.replica;
        if let Some(reply) = pages::try_read_inline(replica, kind, &request) {
            return respond(reply);
        }

        let replica = Arc::clone(replica);
        let capacity = Arc::clone(&self.groups.capacity);
        let coordinator = Arc::clone(&self.groups.coordinator);

        // Memory for the page is reserved first. Only listings and watches set a byte limit, which a page may exceed by
        // one value. Any other scan makes this node the source of a repair or a copy.
        let has_byte_limit = request.max_bytes() != usize::MAX;
        let transfer = if has_byte_limit { TransferKind::Listing } else { TransferKind::Source };
        let bytes = request.max_bytes().saturating_add(LARGEST_VALUE_BYTES).min(PAGE_BYTES);
        self.groups.parts.tasks.spawn("scan", async move {
            let Some(_memory) = clock::until(deadline, capacity.reserve(transfer, bytes)).await else {
                return respond(PeerReply::Refused(ReplicaRefusal::Expired));
            };
            let page = pages::read_on_pool(&replica, kind, request, deadline).await;
            // A peer that copies votes is becoming a replica, and needs the cached results to recognize retries.
            if let (ScanKind::Votes, PeerReply::Scanned { items, .. }) = (kind, &page) {
                result_lookup::hand_over_results(&coordinator, from, items, deadline).await;
            }
            respond(page);
        });
    }
}
