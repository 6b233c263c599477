//! @generated from release 0.4.0 by generate.py. Do not edit.

const _: () = {
    use kvnode_api::{headers, health, key_text, limits, times, tokens, types, version};
};
const _: () = {
    use kvnode_api::headers::{KV_ACKS, KV_CLUSTER, KV_CONSISTENCY, KV_DELETE_PREFIX, KV_EPOCH, KV_EXPIRES, KV_ISSUED,
            KV_LOCATE, KV_OPERATION, KV_PRIORITY, KV_REPLICA, KV_SEQUENCE, KV_SESSION, KV_TIME, KV_VERSION};
};
const _: () = {
    use kvnode_api::health::{Contact, Facts, HANDOFF_STALL_SECONDS, Journal, Member, Move, Remainder, STALL_SECONDS,
            assess, reasons, usable_replicas, without};
    methods!(Journal: events inherit record);
};
const _: () = {
    use kvnode_api::key_text::{DecodeError, decode, encode};
};
const _: () = {
    use kvnode_api::limits::{DEFAULT_TIMEOUT, MAX_ADMIN_BYTES, MAX_ANSWER_VALUE_BYTES, MAX_BATCH_BYTES,
            MAX_BATCH_OPERATIONS, MAX_HEAD_BYTES, MAX_ISSUE_AGE_SECONDS, MAX_LIST_KEYS, MAX_LIST_VALUES, MAX_TIMEOUT};
};
const _: () = {
    use kvnode_api::times::{moment, parse_duration, parse_moment, parse_while};
};
const _: () = {
    use kvnode_api::tokens::{EXPIRY_NOTICE, Entry, LineError, MAX_NAME, MAX_RATE, MAX_TOKENS, ParseError, Role, Terms,
            Token, TokenHash, Tokens, is_name, parse_expiry, parse_pacing, parse_rate, text};
    methods!(Entry: limited line owner prefix terms with_terms);
    methods!(Role: ALL from_name name takes_prefix);
    methods!(Terms: expires_soon expiry_text is_expired new with_pacing);
    methods!(Token: from_random hash secret_text);
    methods!(TokenHash: from_hex of);
    methods!(Tokens: entries entry_of parse position_of terms);
};
const _: () = {
    use kvnode_api::types::{Advice, Availability, BackupDocument, BackupRequest, BatchOperation, BatchRequest,
            BatchResponse, BatchResult, BootstrapRequest, BootstrapResponse, ClockDocument, ClusterDocument,
            CommonPrefix, CompactAsked, Condition, ConditionKind, CountDocument, DeletesDocument, DelimitedListDocument,
            DiskDocument, DrainDocument, EpochDocument, ExplainDocument, ExplainReplica, HealthDocument, HealthEvent,
            HintBacklog, LeaseDocument, LeaseRequest, ListDocument, ListItem, LoadDocument, LoadPoint, MovingDocument,
            NextFailure, NodeDocument, NodeHealth, NodeReport, NodeState, NodesDocument, Outcome, PartitionCounts,
            PartitionDocument, PartitionStatus, PartitionsDocument, Problem, ReclaimDocument, ReclaimState,
            RecoveryRequest, RecoveryResponse, RepairAsked, RepairDocument, RingChangeDocument, RingChangeRequest,
            RingChangeResponse, RingDocument, RingHistoryDocument, RingNode, Severity, ShareDocument, ThisNode,
            Transfer, TransferReport, Verdict, VersionDocument, times};
    methods!(BackupDocument: age_seconds of);
    methods!(ConditionKind: ALL name);
    methods!(HealthDocument: last_backup);
};
const _: () = {
    use kvnode_api::version::{of_etag};
};
const _: () = {
    use kvclient::{Attempt, BuildError, Changed, Client, Config, Consistency, EnvironmentError, Error, Event, Form,
            Found, ListQuery, Lock, Lost, Mirror, Options, Page, Precondition, Probe, PutOptions, Receipt, Renewed,
            Scan, Trust, Version, Watching, WriteError, line, types};
    methods!(Client: balanced batch bootstrap campaign change_ring cluster cluster_id compact compare_and_set count
            delete delete_if deleting_prefix each_endpoint endpoints explain finish_cleanups following_files
            force_recovery from_env get health increment leader lease list list_delimited livez load lock metrics mirror
            new nodes partitions preferring put put_if put_keeping_ttl readyz reclaim reclaim_progress record_backup
            renew repair ring ring_history scan set_draining try_lock version watch watch_key);
    methods!(Config: new);
    methods!(Consistency: from_name name required);
    methods!(Error: is_untrusted outcome problem);
    methods!(Lock: fencing_token keep release release_on_drop remaining renew renewal_error);
    methods!(Mirror: changed values);
    methods!(Scan: next_entry);
    methods!(Trust: file parse to_pem to_setting);
    methods!(Watching: cursor from next_event);
};
const _: () = {
    use kvclient::line::{Line, LineError};
    methods!(Line: of read write);
};
const _: () = {
    use protocol::{digest, id, key, lease, membership, quorum, reader, record, register, ring, stamp, throttle, watch};
};
const _: () = {
    use protocol::digest::{PartitionDigest, SEGMENTS};
    methods!(PartitionDigest: change difference lasting root);
};
const _: () = {
    use protocol::id::{ClusterId, EpochNumber, IdError, NodeId, NodeName, PartitionId, ZoneName};
    methods!(ClusterId: bits from_bits);
    methods!(NodeId: bits from_bits);
    methods!(NodeName: MAX as_str);
    methods!(ZoneName: MAX as_str);
};
const _: () = {
    use protocol::key::{Key, KeyError, PartitionCountError, Partitioner};
    methods!(Key: MAX_BYTES as_bytes detached to_bytes);
    methods!(Partitioner: DEFAULT_COUNT MAX_COUNT count hash_key new partition_of);
};
const _: () = {
    use protocol::lease::{Lease, LeaseClaim, LeaseClaimError, LeaseDecision, MAX_HOLDER_BYTES, MAX_ID_BYTES,
            MAX_LEASE_SECONDS};
    methods!(LeaseClaim: decide gives_back new);
};
const _: () = {
    use protocol::membership::{ContactAddress, KnownPeer, MembershipEvent, MembershipInput, MembershipOutput,
            MonotonicTime, SavedGossipState, clocks, config, duplicate_id, machine, member, message, registry};
    methods!(ContactAddress: MAX_BYTES as_str new);
    methods!(MonotonicTime: from_start since since_start);
    methods!(SavedGossipState: MAX_PEERS);
};
const _: () = {
    use protocol::membership::clocks::{ClockReading, ahead_of_expiry, is_confirmed, is_wrong, offset_if_wrong};
    methods!(ClockReading: or_newer surely_apart);
};
const _: () = {
    use protocol::membership::config::{MembershipConfig, ProtocolFeatures, SettingOutOfRange};
    methods!(MembershipConfig: checked);
};
const _: () = {
    use protocol::membership::duplicate_id::{IdClaimVerdict, OtherProcess, PastProcess, ProcessIdentity,
            ProcessLiveness, StoreLineage};
    methods!(StoreLineage: MAX_PAST judge);
};
const _: () = {
    use protocol::membership::machine::{Membership, MembershipCounters, MembershipInit};
    methods!(Membership: answer_exchange counters handle health_score is_leaving local members new next_deadline);
};
const _: () = {
    use protocol::membership::member::{Incarnation, KnownMember, Member, MemberAddresses, MemberFacts, Release,
            ReleaseError, State};
    methods!(Incarnation: MAX at_start get new next);
    methods!(Member: bytes_at_most);
    methods!(Release: MAX_BYTES as_str);
    methods!(State: is_present);
};
const _: () = {
    use protocol::membership::message::{Accusation, MemberStatus, MemberUpdate, PACKET_BUDGET, Packet, PacketBody,
            StateExchange};
    methods!(MemberUpdate: bytes_at_most precedence replaces subject);
};
const _: () = {
    use protocol::membership::registry::{MAX_NODES, MAX_PROCESSES, ProcessRegistry};
    methods!(ProcessRegistry: closed forget_pings greeted heard take_changes);
};
const _: () = {
    use protocol::quorum::{Consistency};
};
const _: () = {
    use protocol::reader::{ErrorKind, Input, ReadError, Reader};
};
const _: () = {
    use protocol::record::{Content, Record, Value, Version, version_of};
    methods!(Record: live_value value_bytes version);
    methods!(Value: MAX_CONTENT_TYPE_BYTES);
    methods!(Version: NONE ended_by is_live);
};
const _: () = {
    use protocol::register::{ReplicaRefusal, ReplicaReply, ReplicaRequest, acceptor, cas, gc_horizon, get, history, put,
            replicas, result_cache, update, vote};
    methods!(ReplicaRefusal: may_have_acted);
    methods!(ReplicaRequest: partition);
};
const _: () = {
    use protocol::register::acceptor::{AcceptedProposal, Acceptor, Ballot, MAX_PINNED_OUTCOMES, OperationId, Outbid,
            Proposal, RETAINED_OUTCOMES, RecordedOutcome};
    methods!(Acceptor: NEW accept is_unsettled lacks_record may_be_forgotten_with prepare settle take_over);
    methods!(Ballot: ZERO);
    methods!(Proposal: NONE followed_by outcome_of pinning_last refusing remembers_from without_writes_after);
};
const _: () = {
    use protocol::register::cas::{Cas, CasCondition, CasOutcome, CasStep, CasWrite, KeptBallot, PriorAttempt};
    methods!(Cas: enter expires_at may_be_applied on_accepted on_failure on_outbid on_prepared on_read on_read_of_all
            on_refused on_written pin_name resume retry set_cluster set_recalled set_record set_time sought start
            start_batch tag_stamps take_kept take_news try_round_zero verdicts);
    methods!(CasCondition: MAX_STAMPS is_met_by);
    methods!(KeptBallot: ballot bytes rules_out);
};
const _: () = {
    use protocol::register::gc_horizon::{GcHorizon};
    methods!(GcHorizon: NONE base_of has_passed is_pending may_collect new_stamp_lower_bound);
};
const _: () = {
    use protocol::register::get::{QuorumRead, ReadProgress};
    methods!(QuorumRead: on_event record version);
};
const _: () = {
    use protocol::register::history::{EvictedResults, HistoryEntry, MAX_HISTORY_ENTRIES, RETRY_WINDOW_SECONDS};
    methods!(HistoryEntry: BYTES decode);
};
const _: () = {
    use protocol::register::put::{QuorumWrite, WriteProgress};
    methods!(QuorumWrite: acknowledged is_settled missed on_event record zones_acknowledged);
};
const _: () = {
    use protocol::register::replicas::{MAX_PARTICIPANTS, MAX_REPLICAS, MovingReplica, Participants, QuorumEvent,
            QuorumFailure, QuorumFailureKind, QuorumTracker, ReplicaIndex, ReplicaRequestKind, SendRequest};
    methods!(Participants: copies);
    methods!(QuorumTracker: answered answers ask ask_next asked awaited failed failures highest holding is_awaited
            preferred reset stamp_of stop_waiting too_few too_late usable);
    methods!(ReplicaIndex: index);
};
const _: () = {
    use protocol::register::result_cache::{CachedResults, RecentResults, ResultQuery};
    methods!(CachedResults: covers merge);
    methods!(RecentResults: learn recall);
};
const _: () = {
    use protocol::register::update::{AtomicUpdate, MAX_BATCH_UPDATES, UpdateEffect, UpdateId, UpdateResult,
            UpdateStatus};
    methods!(UpdateResult: BYTES decode of);
    methods!(UpdateStatus: is_applied);
};
const _: () = {
    use protocol::register::vote::{MajorityReply, Vote, VoteProgress};
    methods!(Vote: on_event voters);
};
const _: () = {
    use protocol::ring::{DecodeError, assignment, epoch, first_epoch, next_epoch, paxos, rebalance, rebuild, recovery,
            replacement, samples, tombstone_gc};
};
const _: () = {
    use protocol::ring::assignment::{AssignmentTable, Error, PreviousAssignment, assign};
    methods!(AssignmentTable: from_cells partitions replicas row rows);
};
const _: () = {
    use protocol::ring::epoch::{AddressError, EpochChange, EpochError, EpochHash, EpochKind, EpochProblem,
            FirstEpochError, MAX_ENCODED_BYTES, MAX_NODES, MAX_REPLICAS, MAX_VOTERS, MAX_WEIGHT, NodeAddress, NodeState,
            Rebalance, Rebuild, ReplicaMove, RingEpoch, RingNode, UncheckedEpoch, min_voting_replicas};
    methods!(EpochHash: NONE);
    methods!(NodeAddress: MAX_BYTES as_str);
    methods!(RingEpoch: arriving change cluster first floor from_bytes hash is_replica is_stable kind move_of moving_to
            new node node_named nodes number parent partition_of partitioner partitions_of rebalance rebuild_of
            replica_count replicas table to_bytes voters zones);
};
const _: () = {
    use protocol::ring::first_epoch::{AcceptedEpoch, Ballot, Decision, FirstEpochAcceptor, FirstEpochAcceptorState,
            FirstEpochFailure, FirstEpochProposer, FirstEpochReply, FirstEpochRequest, FirstEpochStep, MAX_ATTEMPTS,
            MAX_MESSAGE_BYTES};
    methods!(Ballot: ZERO);
    methods!(FirstEpochAcceptor: adopted durable new on_request stored);
    methods!(FirstEpochAcceptorState: NEW from_bytes to_bytes);
    methods!(FirstEpochProposer: on_reply on_timeout retry start);
    methods!(FirstEpochReply: from_bytes to_bytes);
    methods!(FirstEpochRequest: from_bytes to_bytes);
};
const _: () = {
    use protocol::ring::next_epoch::{AcceptedEpoch, Ballot, Decision, MAX_ATTEMPTS, NextEpochAcceptor,
            NextEpochAcceptorState, NextEpochFailure, NextEpochProposer, NextEpochReply, NextEpochRequest,
            NextEpochStep};
    methods!(NextEpochAcceptor: new on_request promised);
    methods!(NextEpochAcceptorState: from_bytes new to_bytes);
    methods!(NextEpochProposer: on_reply on_timeout retry start);
    methods!(NextEpochReply: from_bytes to_bytes);
    methods!(NextEpochRequest: from_bytes matches_version needs_no_vote to_bytes);
};
const _: () = {
    use protocol::ring::paxos::{AcceptedEpoch, AcceptorDecision, Ballot};
};
const _: () = {
    use protocol::ring::rebalance::{RebalanceNodeChanges, RebalancePlan, abort, begin, complete_moves_to, plan};
};
const _: () = {
    use protocol::ring::rebuild::{PartitionMerge, RebuildProgress, check_fence, partitions_to_clear};
    methods!(PartitionMerge: is_complete merged_from missing start);
    methods!(RebuildProgress: count from_bytes is_merged is_of new to_bytes with);
};
const _: () = {
    use protocol::ring::recovery::{ForcedRecovery, ForcedRecoveryError, force};
};
const _: () = {
    use protocol::ring::replacement::{EpochAuthor, EpochChangeError, finish, is_valid_successor, replace};
};
const _: () = {
    use protocol::ring::samples::{epoch, node};
};
const _: () = {
    use protocol::ring::tombstone_gc::{announce, enforce};
};
const _: () = {
    use protocol::stamp::{CLOCK_BOUND, HybridClock, Stamp, StampParseError};
    methods!(HybridClock: issue new observe);
    methods!(Stamp: ZERO);
};
const _: () = {
    use protocol::throttle::{LatencyWindow, MAX_PAUSE_FACTOR, MIN_PAUSE_FACTOR, TransferThrottle};
    methods!(TransferThrottle: after rest rest_after_hints);
};
const _: () = {
    use protocol::watch::{FeedEntry, FeedPosition, MAX_WRITE_IN_FLIGHT, ObservedVersion, WatchCursor, feed, follower,
            keys, resume, sources, viewer};
    methods!(WatchCursor: NOWHERE);
};
const _: () = {
    use protocol::watch::feed::{ChangeFeed, FeedPage, FeedStart, FeedTail, MAX_PAGE_ENTRIES};
    methods!(ChangeFeed: add adopted after forget new page remains);
    methods!(FeedPage: next);
};
const _: () = {
    use protocol::watch::follower::{FeedFollower, MAX_TRACKED_EXPIRIES};
    methods!(FeedFollower: cursor has_ended is_reading join missed next_at next_read queue_expired read since
            track_expiry unheard);
};
const _: () = {
    use protocol::watch::keys::{KeyRead, KeyReadOutcome, KeyReadQueue};
    methods!(KeyReadQueue: begun ended forget_reported is_empty is_reading is_reported len next next_at read reading
            report);
};
const _: () = {
    use protocol::watch::resume::{CursorResume, MissedChanges};
    methods!(CursorResume: asks finish new);
};
const _: () = {
    use protocol::watch::sources::{FeedSources, UNREACHABLE_GRACE, uncovered_partition};
    methods!(FeedSources: distrust followed heard is_covered is_doubtful leads_to lost missed nodes positions rely ring
            settled since unheard);
};
const _: () = {
    use protocol::watch::viewer::{MAX_QUEUED_BYTES, MAX_QUEUED_KEYS, Viewer, ViewerChange, ViewerStep};
};
const _: () = {
    use text_file::{BOM, Decoder, decode_utf8, line_content, normalize, read, read_bytes};
};
const _: () = {
    use certificates::{CertificateAuthority, CertificateWithKey, DEFAULT_CA_VALIDITY, DEFAULT_NODE_VALIDITY, Error,
            NODE_DOMAIN, NodeCertificateRequest, WriteError, check_client, expiry, node_dns_name, write_private,
            write_public};
    methods!(CertificateAuthority: create from_pem issue issue_server issued);
    methods!(CertificateWithKey: write);
    methods!(NodeCertificateRequest: new);
};
const _: () = {
    use config::{Addresses, Authentication, Config, Credentials, Limits, LogSettings, StorageEngine, StorageSettings,
            file, flags, parse, raw, units};
};
const _: () = {
    use config::file::{collect_settings};
};
const _: () = {
    use config::flags::{Action, CommandLine, MakeCredentials, MakeToken, RunFlags, SETTINGS};
    methods!(RunFlags: collect);
};
const _: () = {
    use config::parse::{parse};
};
const _: () = {
    use config::raw::{ConfigError, RawSettings, RawValue, SettingLocation};
    methods!(RawSettings: get set);
};
const _: () = {
    use config::units::{parse_bytes, parse_duration, parse_network};
};
const _: () = {
    use audit::{checker, history, journal, picture, session};
};
const _: () = {
    use audit::checker::{CheckFailure, HistoryStatistics, MAX_CONTEXT, Violation, ViolationKind, check, order};
};
const _: () = {
    use audit::checker::order::{CallSpan, OrderVerdict, find};
};
const _: () = {
    use audit::history::{ClientId, Completion, Full, MAX_OPERATIONS, Operation, OperationTicket, RecordedKind, Recorder,
            ValueId};
    methods!(Operation: completed_at);
    methods!(RecordedKind: written);
    methods!(Recorder: begin complete complete_as complete_get operations succeeded);
};
const _: () = {
    use audit::journal::{ReadError, read, write};
};
const _: () = {
    use audit::picture::{render_svg, render_text};
};
const _: () = {
    use audit::session::{Clock, Session, decode_value, encode_value};
    methods!(Session: begin new new_value);
};
const _: () = {
    use kvnode::{admission, api, certificates, command, config, credentials, gossip, metrics, node, peer, protocol,
            runtime, server, storage};
};
const _: () = {
    use kvnode::admission::{AccountUsage, AdmissionRefusal, AdmissionTicket, ConnectionEntry, ConnectionTable,
            FairSlots, NodeCapacity, PAGE_BYTES, RequestCost, SlotHandle, TokenAccount, TransferKind,
            TransferReservation};
    methods!(AdmissionRefusal: ALL name);
    methods!(AdmissionTicket: account finish for_watch hold mark_bulk new note_response reserve split_off start
            try_hold);
    methods!(ConnectionEntry: claim evict evicted owner);
    methods!(ConnectionTable: admit count held_by new);
    methods!(NodeCapacity: memory new open_account requests reserve transfer_bytes window);
    methods!(TokenAccount: add_to_rate count_refusal count_request crowds_memory id set_pacing set_watchers take_rate
            usage);
};
const _: () = {
    use kvnode::api::{KV_ACKS, KV_CONSISTENCY, KV_EPOCH, KV_EXPIRES, audit, auth, conditional, connection, health,
            key_text, limits, listener, service, tokens, types, ui};
};
const _: () = {
    use kvnode::api::audit::{TARGET};
};
const _: () = {
    use kvnode::api::auth::{AccessPolicy};
    methods!(AccessPolicy: behind open replace_tokens warn_of_expiry with_tokens);
};
const _: () = {
    use kvnode::api::conditional::{KV_OPERATION};
};
const _: () = {
    use kvnode::api::connection::{alpn_protocols, serve, tls_config};
};
const _: () = {
    use kvnode::api::limits::{BATCH_CONCURRENCY, BODY_TIMEOUT, BOOTSTRAP_TIMEOUT, DEFAULT_TIMEOUT, Gate, GatePermit,
            HANDSHAKE_TIMEOUT, Limits, MAX_ADMIN_BYTES, MAX_ANSWER_VALUE_BYTES, MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS,
            MAX_CONNECTION_WATCHES, MAX_HEAD_BYTES, MAX_LIST_KEYS, MAX_LIST_VALUES, MAX_TIMEOUT, MAX_UNSENT_BYTES,
            UNREAD_TIMEOUT};
    methods!(Gate: count enter limit new);
};
const _: () = {
    use kvnode::api::listener::{ReservedPort, bind, reserve};
    methods!(ReservedPort: listen);
};
const _: () = {
    use kvnode::api::service::{Api, HttpResponse};
};
const _: () = {
    use kvnode::command::{run};
};
const _: () = {
    use kvnode::credentials::{CredentialPaths, Error, LoadedCredentials, add_token, load, make_for_cluster,
            new_gossip_key, read_tokens, verify, warn_before_expiry};
    methods!(CredentialPaths: own);
};
const _: () = {
    use kvnode::gossip::{keyring, packet};
};
const _: () = {
    use kvnode::gossip::keyring::{ENCRYPTION_OVERHEAD_BYTES, GossipKey, InstallError, KeyId, Keyring, MAX_KEYS,
            NONCE_BYTES, OpenError, ParseError, RemoveError, SealError, UseError};
    methods!(GossipKey: from_bytes id);
    methods!(Keyring: ids install new open parse remove seal to_secret_text use_key);
};
const _: () = {
    use kvnode::gossip::packet::{DecodeError, MAX_DATAGRAM, MAX_EXCHANGE, MAX_PACKET, TooLarge, decode, decode_exchange,
            encode, encode_exchange};
};
const _: () = {
    use kvnode::metrics::{HISTORY_INTERVAL, LATENCY_BUCKETS, MetricKind, MetricSample, MetricSource, Metrics, Operation,
            RequestSnapshot, bucket_bound_micros};
    methods!(MetricSample: counter gauge);
    methods!(Metrics: add_source answered batched encode foreground new past quorum_failed remember shed);
    methods!(Operation: ALL name);
};
const _: () = {
    use kvnode::node::{adoption, claim, gossip, identity, lineage, node, operation, recovery, service, watch};
};
const _: () = {
    use kvnode::node::adoption::{LoadError};
};
const _: () = {
    use kvnode::node::claim::{Displaced};
};
const _: () = {
    use kvnode::node::gossip::{ExchangeError, ExchangeFuture, ExchangeWith, Gossip, GossipHandle, GossipSetup,
            GossipTraffic, MemberRecord, PersistGossipState};
    methods!(Gossip: start);
    methods!(GossipHandle: connection_lost counters events evidence handle_exchange health_score join leave local
            members set_keyring set_load set_local silence);
    methods!(MemberRecord: member_state);
};
const _: () = {
    use kvnode::node::identity::{Error, StoredIdentity, load};
};
const _: () = {
    use kvnode::node::lineage::{claim_node_id};
};
const _: () = {
    use kvnode::node::node::{Node, NodeParts};
    methods!(Node: displaced give_up_store leave_feed metrics reaches_quorums start start_within);
};
const _: () = {
    use kvnode::node::operation::{BatchItem, BatchOutcome, CasCondition, ConditionalResult, ConditionalWrite,
            FailedOperation, FailureKind, KeyExplanation, ListQuery, ListResult, MemberState, OperationFailure,
            OperationId, OperationOptions, PutValue, ReadResult, ReplicaExplanation, UpdateEffect, UpdateId,
            UpdateReceipt, UpdateResult, UpdateStatus, UpdateWrite, WriteReceipt};
    methods!(MemberState: name);
};
const _: () = {
    use kvnode::node::recovery::{GiveUpStoreError};
};
const _: () = {
    use kvnode::node::service::{BootstrapError, BootstrapOutcome, BootstrapParams, ClockView, ClusterView, EpochView,
            LeaseError, LocalView, NodeService, NodeView, ProbeCheck, RecoveryOutcome, RepairView, RingChange,
            RingChangeError, RingChangeOutcome, RingChangeView};
};
const _: () = {
    use kvnode::node::watch::{HEARTBEAT, MAX_WATCHERS, NoticeStream, WatchError, WatchNotice, WatchQuery, WatchStart,
            WatchedChange};
};
const _: () = {
    use kvnode::peer::{CallError, FailureKind, ForwardReply, ForwardedOperation, MAX_SHARED_REQUESTS, MAX_WRITE_MANY,
            OperationFailure, PeerIdentity, PeerReply, PeerRequest, PeerService, ReplySink, Responder, ScanRequest,
            TrafficClass, claim, client, codec, handshake, latency, server, tls, wire};
    methods!(ScanRequest: LIVE_ONLY MARK_CORRUPT has limit_of max_bytes max_items);
};
const _: () = {
    use kvnode::peer::claim::{BatchNumber, NodeIdClaim, NodeIdConflict};
    methods!(NodeIdClaim: contested doubts is_serving new process serve take_changes);
};
const _: () = {
    use kvnode::peer::client::{DialError, EventSink, PeerAddress, PeerEvent, PeerPool, PeerStatistics, PoolLimits,
            RequestAddressError, TIMEOUT_SWEEP_INTERVAL};
    methods!(PeerPool: call greet is_connected latency new nudge on_state_change ping_all remembered_clocks request
            request_address set_peers statistics time_until wall_clocks with_source);
};
const _: () = {
    use kvnode::peer::codec::{Frame, MAX_FRAME_BYTES, put_ping, put_pong, put_reply, put_request, take_frame};
};
const _: () = {
    use kvnode::peer::handshake::{HandshakeError, LocalIdentity};
    methods!(LocalIdentity: claim claiming cluster identity new set_cluster wire_version);
};
const _: () = {
    use kvnode::peer::latency::{PeerLatency};
};
const _: () = {
    use kvnode::peer::server::{HANDSHAKE_TIMEOUT, MAX_CONNECTIONS, MAX_IN_FLIGHT, MAX_UNAUTHENTICATED, PeerServer,
            ServerStatistics};
};
const _: () = {
    use kvnode::peer::tls::{Error, PeerPemFiles, PeerTls, is_valid_for_name, server_name};
    methods!(PeerTls: accept dial_named dial_unnamed new reload);
};
const _: () = {
    use kvnode::peer::wire::{CHANGE_FEED_VERSION, CONDITIONAL_WRITES_VERSION, ConnectionPurpose, DIGESTS_VERSION,
            FORWARD_UNTIL_VERSION, Hello, HelloRefusal, Malformed, OLDEST_WIRE_VERSION, REPORTS_VERSION,
            SHARED_MESSAGES_VERSION, TooLarge, UPDATES_VERSION, WIRE_VERSION, Welcome, decode_hello, decode_reply,
            decode_request, decode_welcome, encode_hello, encode_reply, encode_request, encode_welcome,
            negotiate_version, update};
};
const _: () = {
    use kvnode::peer::wire::update::{ForwardedWrite, QueuedWrite, UpdateMessage};
    methods!(UpdateMessage: decode encode);
};
const _: () = {
    use kvnode::runtime::{clock, descriptors, expiry, lock_file, log, log_file, memory, tasks, worker};
};
const _: () = {
    use kvnode::runtime::descriptors::{DescriptorLimits, raise_limit};
};
const _: () = {
    use kvnode::runtime::expiry::{certificate_expiry, set_certificate_expiry};
};
const _: () = {
    use kvnode::runtime::log::{AsyncLog, dropped_lines};
    methods!(AsyncLog: add flush);
};
const _: () = {
    use kvnode::runtime::worker::{Thread, Worker, spawn};
    methods!(Thread: join);
};
const _: () = {
    use kvnode::server::{Announce, Error, run};
};
const _: () = {
    use kvnode::storage::{DirectoryError, DiskFloor, DiskSpace, Engine, ExpiryScan, FailureHook, HintCount, HintPage,
            MAX_DOCUMENT_BYTES, MAX_DOCUMENT_NAME_BYTES, MAX_VALUE_BYTES, OpenError, PageOptions, QuarantinedStore,
            ReadError, ReclaimProgress, ScanPage, Scrub, ScrubReport, Statistics, Storage, StorageConfig, VoteCutoff,
            WRITER_DOCUMENT, WriteError, WriteOrigin, engine};
    methods!(Engine: ON_DISK name);
    methods!(PageOptions: new);
    methods!(Scrub: step);
    methods!(Storage: add_hint batch_number clear_dirty close committer_stuck_for count_refused_hints digest disk_full
            disk_space distrust document engine_name failure has_room_for_another hint_counts hints is_empty
            latest_version open open_or_quarantine put_document_blocking quarantined reclaim reclaimed remove_hints scan
            scan_intact scan_marking_corrupt scan_page scan_votes scan_votes_marking_corrupt scrub statistics);
    methods!(StorageConfig: in_memory);
};
const _: () = {
    use kvnode::storage::engine::{Batch, Error, Rows, Store, ValueSource, memory};
    methods!(Batch: bytes into_changes is_empty is_joined join put put_first remove);
};
const _: () = {
    use kvnode::storage::engine::memory::{MemoryStore};
    methods!(MemoryStore: cut_power fail_syncs fill hold_syncs new refuse_reopens row_count syncs);
};
const _: () = {
    use packets::{Boxes, ICMP, ICMP_V6, Packet, PacketBlock, PacketBox, PacketSet, TCP, UDP, all_addresses};
    methods!(Packet: reply);
    methods!(PacketBlock: between);
    methods!(PacketBox: block);
    methods!(PacketSet: all boxes contains difference intersection is_empty is_subset_of none of overlaps replies single
            size union witness);
};
const _: () = {
    use infra::{apply, comparison, desired, hosts, network, observed, packets, plan, pricing, processes, provider,
            resource, spec, terraform, topology, user_data, verify};
};
const _: () = {
    use infra::apply::{ApplyClock, ApplyEvent, ApplyEventKind, ApplyLimits, ApplyMachine, ApplyOptions, ApplyOutcome,
            CloudOperation, EventStep, InvalidPlan, OperationResult, StepCommand, StepFailure, StepFailureReason,
            StepVerb, apply_plan, decision};
    methods!(ApplyLimits: gone ready);
    methods!(ApplyMachine: events finished interrupt into_outcome is_over new poll wake with_lineage);
    methods!(ApplyOutcome: is_complete);
    methods!(StepFailureReason: next);
};
const _: () = {
    use infra::apply::decision::{DeleteDecision, LookupCause, LookupDecision, OperationKind, ReadyDecision,
            RetryDecision, RetryHistory, decide_after_failure, decide_after_lookup, decide_deletion, decide_readiness};
};
const _: () = {
    use infra::comparison::{ComparisonOutcome, ComparisonSide, DifferenceKind, EngineComparison, EngineDifference,
            NOT_COMPARED, ResourceGraph, ResourceNode, UncomparedValue, compare, compare_engines,
            desired_resources_for_reading, difference_lines, format_verdict, side_labels};
    methods!(ComparisonSide: words);
    methods!(EngineComparison: outcome);
    methods!(ResourceGraph: desired of_reading);
};
const _: () = {
    use infra::desired::{DATA_DEVICE, DesiredInputs, artifact_path, flow_logs_role, merged_policy, nodes_role,
            operator_policy, resources};
};
const _: () = {
    use infra::hosts::{Host, HostKeyPolicy, HostOverrides, HostSpec, HostZoneSpec, Hosts, HostsOptions, HostsSpec,
            JumpHost, MAX_CIDRS, SshSpec};
    methods!(HostKeyPolicy: word);
    methods!(Hosts: clients cluster draft host host_keys hosts jump key_file listen_address monitoring own_volume parse
            parse_with setup topology);
    methods!(HostsSpec: after example);
};
const _: () = {
    use infra::network::{AclProtocol, AclSide, AwsNode, AwsZone, AwsZoneSpec, ClusterGroup, DEFAULT_IMAGE,
            DEFAULT_TLS_POLICY, Day, DeniedRow, DeniedSource, DeniedSpec, DeniedTraffic, ExistingResources,
            ExistingZone, ExternalRoute, ExtraAclEntry, FIRST_NODE_ADDRESS, GroupId, GroupPolicy, HIGH_PORTS,
            MAX_CLIENT_CIDRS, MAX_DENIED, MAX_EXTRA_RULES, MAX_NODES_PER_ZONE, MAX_ROUTES, MAX_TAGS, MAX_WAIVERS,
            NODE_EXPORTER_PORT, Network, NetworkSpec, PROMETHEUS_PORT, ProtocolPorts, RouteSpec, RulePeer, RuleSpec,
            SubnetLayout, TrafficRule, VpcLayout, Waiver, WaiverSpec};
    methods!(AwsNode: subnet_role);
    methods!(AwsZone: private_role public_role);
    methods!(ClusterGroup: ALL role);
    methods!(Day: parse);
    methods!(ExistingResources: is_empty keep_addresses with_leaving);
    methods!(GroupPolicy: of parse);
    methods!(Network: alias allows_path_mtu_discovery balancer_names bucket clients cluster denied domain draft existing
            extra_entries extra_rules gateway_risk gateway_zone glibc has_arm_processors has_flow_log has_load_balancer
            is_internal is_offline is_placed joined_routes name name_in_region needs_internet_gateway nodes parameter
            parse parse_with partition partitions ports region replicas rules settled_draft shared_path state_bucket
            subnet_ids survives_zone_loss vpc vpc_id waivers zones);
    methods!(NetworkSpec: for_region keep_addresses listener_port);
    methods!(ProtocolPorts: TOO_LARGE ports);
    methods!(VpcLayout: place suggest);
};
const _: () = {
    use infra::observed::{ObservedCluster, ObservedResource, ResourceStatus, UnreadableKinds};
    methods!(ObservedCluster: by_id fingerprint of);
    methods!(ObservedResource: cluster kind role);
};
const _: () = {
    use infra::plan::{Blocker, DuplicateResource, ExtraResource, FORMAT, FieldDifference, MAX_PLAN_BYTES,
            MatchedResource, NewPublicAccess, NodeTransition, Outage, Plan, PlanLoadError, PlanNote, PlanStep,
            PlanSummary, ResourceComparison, Risk, StalePlan, StepAction, StepId, TransitionState, with_manager_tag};
    methods!(NodeTransition: between interim interim_with serving_and_idle);
    methods!(Plan: between between_as changes check first from_json is_empty listing only openings outage remains
            removal removal_as replaced replacing risk stage stopped_nodes summary to_json verdict);
    methods!(PlanStep: kind);
    methods!(ResourceComparison: of);
    methods!(TransitionState: at_rest);
};
const _: () = {
    use infra::pricing::{CostEstimate, DATE, REGION, describe_nat_savings, estimate};
    methods!(CostEstimate: sentence);
};
const _: () = {
    use infra::processes::{LocalObservation, ObservedProcess, ProcessAction, ProcessBlocker, ProcessHealth, ProcessPlan,
            ProcessRisk, ProcessStep, STARTUP_RESPONSE_TIMEOUT};
    methods!(ProcessPlan: between changes is_empty);
};
const _: () = {
    use infra::provider::{Cloud, CloudFailure, FailureClass, ResourceHolder, ResourceIds, aws};
    methods!(CloudFailure: is_termination terminated);
};
const _: () = {
    use infra::provider::aws::{Aws, AwsClients, AwsOptions, BucketClient, CallLog, CallerIdentity, CertificateMaterial,
            ConnectError, ExistingReferences, LoggedCall, MAX_ARTIFACT_BYTES, MAX_OUTPUT, MAX_PEM_BYTES,
            MAX_SECRET_BYTES, MaterialError, MaterialSource, PreflightProblem, PreflightReport, PreflightTopic,
            ScriptError, Secret, SessionOptions, SharedStateStore, SsmScript, SsmSession, StateBucket, StateBucketError,
            StateBucketStatus, StoredObject, Upload, configured_region, is_not_connected, needs_preflight,
            preflight_existing, probe_addresses, read_group_inventory, read_surroundings, read_text, run_preflight,
            take_snapshot, vpc_layout};
    methods!(Aws: balancer_host clients continue_tokens list_associations new observe_only renew_parameter targets);
    methods!(AwsClients: begin_session caller connect console_output end_session log reboot region run_script);
    methods!(BucketClient: abort_uploads connect delete find list read);
    methods!(CallLog: calls count);
    methods!(PreflightReport: add);
    methods!(Secret: expose new read);
    methods!(SharedStateStore: current of read revision withdraw write);
    methods!(StateBucket: clear ensure observe read);
    methods!(Upload: abort finish new write);
};
const _: () = {
    use infra::resource::{ADDRESS_TAG, ALIAS_TAG, Alias, BootSettings, Bucket, CLUSTER_TAG, Certificate,
            DesiredResource, Direction, ENDPOINTS_ROLE, ElasticIp, FORMAT_PENDING, FORMAT_TAG, FieldValue, FlowLog,
            GatewayEndpoint, IdentifiedBy, Instance, InstanceProfile, InterfaceEndpoint, InternetGateway, Kind,
            Listener, ListenerRule, LoadBalancer, LogGroup, MANAGED_BY, NatGateway, NetworkAcl, NetworkAclAssociation,
            NetworkAclEntry, Object, OnChange, Parameter, Peer, PortRange, ROLE_TAG, Reference, ResourceKey, Role,
            Route, RouteTable, RouteTableAssociation, RouteTarget, SHARED_TAG, SecurityGroup, SecurityGroupRule, Spec,
            SpecField, Subnet, Tags, TargetGroup, TargetRegistration, Volume, VolumeAttachment, Vpc, group_names,
            multi_zone_names};
    methods!(Alias: of_tags same_host);
    methods!(BootSettings: of_script ports);
    methods!(DesiredResource: dependencies);
    methods!(FieldValue: differs);
    methods!(Kind: ALL identity is_made_at_once noun takes_tags);
    methods!(PortRange: TOO_LARGE);
    methods!(Reference: key);
    methods!(Role: UNBOUNDED);
    methods!(Spec: derived_role fields kind parent references);
};
const _: () = {
    use infra::spec::{MAX_BYTES, SpecError, SpecProblem, Specification, parse, parse_policy, render};
};
const _: () = {
    use infra::terraform::{AclAssociationIds, AdoptionInputs, AdoptionRefusal, AdoptionStep, ArtifactFile,
            CertificateFiles, ChangeAction, ChangeCounts, ChangesError, Diagnostic, DiagnosticSeverity, KVCTL,
            LOCK_SUFFIX, LockInfo, MAX_LINE_BYTES, MAX_LOCK_BYTES, NOT_IMPORTED, ResourceImport, StateBackend,
            TERRAFORM, Takeover, TakeoverError, TakeoverViolation, TerraformAddress, TerraformChanges, TerraformEvent,
            TerraformInputs, TerraformPhase, TerraformResourceChange, build_variables, find_orphans,
            instances_to_replace, parse, plan_move_to_kvctl, plan_move_to_terraform, resource_imports, secret_paths,
            terraform_addresses};
    methods!(ChangeCounts: total);
    methods!(LockInfo: holder of_diagnostic operation_word parse);
    methods!(StateBackend: lock_key of policy tags text);
    methods!(Takeover: is_empty judge);
    methods!(TerraformAddress: import_id is_importable);
    methods!(TerraformChanges: counts is_empty listing parse steps stopped_nodes verdict);
};
const _: () = {
    use infra::topology::{ClusterName, LocalSpec, LocalZoneSpec, MAX_NODES_PER_ZONE, MAX_PARTITIONS, MAX_REPLICAS,
            MAX_ZONES, NameError, NodeName, Ports, StorageEngine, Topology, TopologyNode, ValidationError, ZoneName};
    methods!(ClusterName: MAX as_str);
    methods!(LocalSpec: after with);
    methods!(NodeName: MAX as_str);
    methods!(StorageEngine: is_default setting word);
    methods!(Topology: cluster draft node nodes parse survives_zone_loss zone_count);
    methods!(ZoneName: MAX as_str);
};
const _: () = {
    use infra::user_data::{BODY, MAX_BYTES, UNIT, boot, quote, render, tokens};
};
const _: () = {
    use infra::user_data::boot::{BootFailure, BootState, ScriptActivity, lines_of_console};
    methods!(BootState: of_console of_instance);
};
const _: () = {
    use infra::user_data::tokens::{MAX_PARAMETER_BYTES, is_further_part, part_name, split_into_parameters};
};
const _: () = {
    use infra::verify::{FlowBlockage, NetworkLayer, ReachabilityRow, baseline, check, checks, explainable_checks,
            explanation, exposure, finding, fix, local, owner, plan_drift_repair, reachability_matrix, render, snapshot,
            terraform, undo, verify, waive};
    methods!(NetworkLayer: name);
};
const _: () = {
    use infra::verify::baseline::{Baseline, BaselineComparison, BaselineError, FORMAT, MAX_BYTES, compare};
    methods!(Baseline: of parse to_json);
};
const _: () = {
    use infra::verify::check::{Check, CheckContext, Topic};
    methods!(Topic: ALL name);
};
const _: () = {
    use infra::verify::explanation::{Explanation, explain, explanations};
};
const _: () = {
    use infra::verify::exposure::{inventory, verify};
};
const _: () = {
    use infra::verify::exposure::inventory::{GroupMember, Inventory, InventoryGroup, InventorySubnet};
};
const _: () = {
    use infra::verify::finding::{CheckOutcome, CheckResult, Finding, FindingAcceptance, FindingStatus, FindingSubject,
            Severity, VerifyReport, VerifyVerdict, Witness};
    methods!(FindingSubject: kept missing named of);
    methods!(Witness: of);
};
const _: () = {
    use infra::verify::fix::{RepairPlan, UnrepairedFinding, open_paths, plan_repair};
};
const _: () = {
    use infra::verify::local::{BoundSocket, LocalMachineSnapshot, LocalNodeState, NodeListener, PortProbe,
            PortProbeOutcome, PortProbeResult, VerifiedNode, topics, verify};
    methods!(NodeListener: is_udp name);
    methods!(PortProbe: ALL service);
};
const _: () = {
    use infra::verify::owner::{TrafficObstacle, find_traffic_obstacles};
};
const _: () = {
    use infra::verify::render::{CheckCounts, ReportHighlight, ReportSource, VerifyDocument, finding_line, headline,
            render_junit, render_markdown, render_sarif, render_table, severity_name};
    methods!(ReportSource: name);
    methods!(VerifyDocument: counts new);
};
const _: () = {
    use infra::verify::snapshot::{AccountVisibility, FORMAT, ForeignNetworkResources, ForeignSecurityGroup, Interface,
            LoadError, MAX_BYTES, Snapshot, SnapshotAclEntry, SnapshotQuery, SnapshotSource, Surroundings, UnseenQuery};
    methods!(Snapshot: account artifact_sha256 load save);
    methods!(Surroundings: addresses_of refused was_taken);
};
const _: () = {
    use infra::verify::terraform::{AllGroups, ReadError, ResourceLocation, TerraformDetails, TerraformReading,
            UnknownAttribute, read, read_all_groups};
};
const _: () = {
    use infra::verify::undo::{FORMAT, LoadError, MAX_BYTES, RecordedChange, UndoLog, UndoRecord};
    methods!(UndoLog: from_json new plan to_json);
    methods!(UndoRecord: of);
};
const _: () = {
    use infra::verify::waive::{EXPIRED, WaiveError, WaivedReport, apply};
};
const _: () = {
    use formats::{backup, choice, envelope, import, name, retention};
};
const _: () = {
    use formats::backup::{BackupHeader, BackupPosition, BackupReader, BackupVerifier, BackupWriter, ChecksumLine, Error,
            KeySummary, decode_key, verify};
    methods!(BackupHeader: micros new prefix_bytes);
    methods!(BackupReader: next_key next_with open plain);
    methods!(BackupWriter: begin end keys page resume);
    methods!(KeySummary: add common_prefix);
};
const _: () = {
    use formats::choice::{BackupCriteria, ChoiceError, choose, matches_cluster, newest_per_series};
};
const _: () = {
    use formats::envelope::{Identities, Packer, Recipients, UnpackError, unpack};
    methods!(Identities: add);
    methods!(Packer: finish new pack);
    methods!(Recipients: add is_empty);
};
const _: () = {
    use formats::import::{ConversionReport, ConvertOptions, Error, ImportFormat, StagedEntries, ValueEncoding, convert};
    methods!(StagedEntries: duplicates next_key open);
};
const _: () = {
    use formats::name::{BackupEntry, BackupSeries, ParsedBackupName, for_new_backup, has_backup_extension, parse,
            prefix_tag, short_hash};
    methods!(BackupSeries: is_same is_same_cluster new of);
};
const _: () = {
    use formats::retention::{expired_backups, supersedes_series};
};
const _: () = {
    use load::{LoadClient, LoadMeasurements, LoadPlan, OperationMix, clear, connection, fill, keys, run, run_with};
    methods!(LoadMeasurements: errors operations);
    methods!(LoadPlan: key);
};
const _: () = {
    use load::connection::{Connection, LoadFailure, LoadTarget, LoadTargetError, random_values};
    methods!(Connection: delete exchange exchange_with get is_open open put stream);
    methods!(LoadFailure: name);
    methods!(LoadTarget: all connect);
};
const _: () = {
    use load::keys::{Distribution, KeyChooser};
    methods!(KeyChooser: new);
};
const _: () = {
    use kvctl::{advice, bench, cli, commands, context, drill, endpoint, error, exit_code, provider, rolling, run,
            session, settings, state, ui, units};
};
const _: () = {
    use kvctl::advice::{ClusterSelection, CompletionKind, FoundCommand, HintCompleter, expected, find, quote_path};
    methods!(FoundCommand: has takes);
    methods!(HintCompleter: complete complete_for new set_cluster set_spec_option);
};
const _: () = {
    use kvctl::bench::{connection, failover, keys, report, usage};
};
const _: () = {
    use kvctl::bench::failover::{FailoverClient};
    methods!(FailoverClient: exchange new through);
};
const _: () = {
    use kvctl::bench::report::{BenchRun, LatencySummary, LongestGaps, NodeUsageReport, ServerUsageReport, render};
    methods!(BenchRun: new);
};
const _: () = {
    use kvctl::bench::usage::{ProcessUsage, UsageSnapshot, own_cpu_time};
    methods!(UsageSnapshot: spent take);
};
const _: () = {
    use kvctl::cli::{Cli, Command, Detach, GlobalArgs};
};
const _: () = {
    use kvctl::commands::{aws, bench, certs, cluster, compact, compare, completions, context, dashboard, detach, doctor,
            drill, explain, inventory, is_read_only_command, kv, lock, logs, man, monitoring, node, repair, ring,
            rolling_restart, run, terraform, token, verify};
};
const _: () = {
    use kvctl::commands::aws::{Command, PolicyArgs, run};
};
const _: () = {
    use kvctl::commands::bench::{BenchArgs, run};
};
const _: () = {
    use kvctl::commands::certs::{CertificateExpiry, CertsRenewArgs, Command, WARN_DAYS, read_expiries, run};
};
const _: () = {
    use kvctl::commands::cluster::{Command, adopt, down, init, list, plan, run, share, status, top, up};
};
const _: () = {
    use kvctl::commands::cluster::adopt::{AdoptArgs};
};
const _: () = {
    use kvctl::commands::cluster::down::{DownArgs};
};
const _: () = {
    use kvctl::commands::cluster::init::{InitArgs};
};
const _: () = {
    use kvctl::commands::cluster::list::{ClusterListArgs};
};
const _: () = {
    use kvctl::commands::cluster::plan::{ClusterPlanArgs};
};
const _: () = {
    use kvctl::commands::cluster::share::{ShareArgs};
};
const _: () = {
    use kvctl::commands::cluster::status::{StatusArgs};
};
const _: () = {
    use kvctl::commands::cluster::top::{TopArgs, run};
};
const _: () = {
    use kvctl::commands::cluster::up::{UpArgs};
};
const _: () = {
    use kvctl::commands::compact::{CompactArgs};
};
const _: () = {
    use kvctl::commands::compare::{Command, CompareEnginesArgs, run};
};
const _: () = {
    use kvctl::commands::completions::{CompleteArgs, CompletionsArgs, complete, run};
};
const _: () = {
    use kvctl::commands::context::{Command, ContextAddArgs, ContextNameArgs, ContextShowArgs, run};
};
const _: () = {
    use kvctl::commands::dashboard::{DashboardArgs, run};
};
const _: () = {
    use kvctl::commands::doctor::{DoctorArgs, run};
};
const _: () = {
    use kvctl::commands::drill::{Command, DrillArgs, run};
};
const _: () = {
    use kvctl::commands::explain::{ExplainArgs, run};
};
const _: () = {
    use kvctl::commands::inventory::{InventoryArgs, run};
};
const _: () = {
    use kvctl::commands::kv::{Command, ConsistencyArg, RequestArgs, backup, count, delete, export, get, import,
            increment, key, list, put, renew, run, watch};
    methods!(RequestArgs: client options);
};
const _: () = {
    use kvctl::commands::kv::backup::{BackupArgs, restore, run};
};
const _: () = {
    use kvctl::commands::kv::backup::restore::{RestoreArgs, run};
};
const _: () = {
    use kvctl::commands::kv::count::{CountArgs};
};
const _: () = {
    use kvctl::commands::kv::delete::{DeleteArgs};
};
const _: () = {
    use kvctl::commands::kv::export::{ExportArgs};
};
const _: () = {
    use kvctl::commands::kv::get::{GetArgs};
};
const _: () = {
    use kvctl::commands::kv::import::{ImportArgs, ImportFormatArg, ValueEncodingArg};
};
const _: () = {
    use kvctl::commands::kv::increment::{IncrementArgs};
};
const _: () = {
    use kvctl::commands::kv::key::{KeyArgument, KeyEncoding, decode, encode};
    methods!(KeyArgument: bytes);
};
const _: () = {
    use kvctl::commands::kv::list::{KeyListArgs};
};
const _: () = {
    use kvctl::commands::kv::put::{PutArgs};
};
const _: () = {
    use kvctl::commands::kv::renew::{KeyRenewArgs};
};
const _: () = {
    use kvctl::commands::kv::watch::{WatchArgs};
};
const _: () = {
    use kvctl::commands::lock::{LockArgs};
};
const _: () = {
    use kvctl::commands::logs::{LogsArgs, run};
};
const _: () = {
    use kvctl::commands::man::{ManArgs, run};
};
const _: () = {
    use kvctl::commands::monitoring::{MonitoringArgs, run};
};
const _: () = {
    use kvctl::commands::node::{Command, run};
};
const _: () = {
    use kvctl::commands::repair::{RepairArgs};
};
const _: () = {
    use kvctl::commands::ring::{Command, run};
};
const _: () = {
    use kvctl::commands::rolling_restart::{RollingRestartArgs, RolloutArgs, run};
};
const _: () = {
    use kvctl::commands::terraform::{Command, TerraformApplyArgs, TerraformBootstrapArgs, TerraformCommonArgs,
            TerraformDestroyArgs, TerraformPlanArgs, TerraformUnlockArgs, TerraformVarsArgs, run};
};
const _: () = {
    use kvctl::commands::token::{Command, RoleName, TokenCreateArgs, TokenRevokeArgs, TokenRotateArgs, run};
};
const _: () = {
    use kvctl::commands::verify::{SeverityArg, TopicArg, VerifyArgs, run};
};
const _: () = {
    use kvctl::context::{AwsEngine, AwsLocation, ClusterContext, Contexts, REMOTE};
    methods!(AwsEngine: manager);
    methods!(Contexts: find load remove save);
};
const _: () = {
    use kvctl::drill::{fault, phases, verdict};
};
const _: () = {
    use kvctl::drill::fault::{DrillFault, FaultInjector};
};
const _: () = {
    use kvctl::drill::phases::{DrillPhases, DrillTimeline, PhaseStats, RequestSample};
    methods!(DrillPhases: of);
    methods!(PhaseStats: failed);
};
const _: () = {
    use kvctl::drill::verdict::{DrillVerdict, UNCONFIRMED_WRITE, evaluate};
    methods!(DrillVerdict: word);
};
const _: () = {
    use kvctl::endpoint::{ConnectionEnv, ConnectionOverrides, connection_flags, parse_endpoint};
    methods!(ConnectionOverrides: apply_to is_empty resolve);
};
const _: () = {
    use kvctl::error::{CommandError};
    methods!(CommandError: because complete exit message render unusable);
};
const _: () = {
    use kvctl::exit_code::{Exit, HELP};
};
const _: () = {
    use kvctl::provider::{aws, binary_check, digest, elf, embedded, hosts, local, nodes, terraform};
};
const _: () = {
    use kvctl::provider::aws::{clock, instances, material, plugin, roll};
};
const _: () = {
    use kvctl::provider::aws::clock::{RunClock};
    methods!(RunClock: start);
};
const _: () = {
    use kvctl::provider::aws::instances::{InstanceError, InstanceList, ReloadOutcome, observe};
    methods!(InstanceList: begin_session boot boot_again console_log find id journals of take_up_certificates
            take_up_tokens);
};
const _: () = {
    use kvctl::provider::aws::material::{ClusterDirMaterial, HashFileError, ensure, ensure_lasting,
            ensure_lasting_secrets, ensure_secrets, first_tokens, first_tokens_file, hash_file, secret_file, sha256};
    methods!(ClusterDirMaterial: new);
};
const _: () = {
    use kvctl::provider::aws::plugin::{Error, SessionManagerPlugin, SsmTunnel};
    methods!(SessionManagerPlugin: exec find locate open);
};
const _: () = {
    use kvctl::provider::aws::roll::{AwsRollDriver, AwsRollTarget};
    methods!(AwsRollDriver: find leave register);
};
const _: () = {
    use kvctl::provider::binary_check::{Error, MachinePlatform, check};
};
const _: () = {
    use kvctl::provider::digest::{sha256};
};
const _: () = {
    use kvctl::provider::elf::{Architecture, BinaryRequirements, ElfError, Glibc, read};
    methods!(Architecture: named);
    methods!(Glibc: parse);
};
const _: () = {
    use kvctl::provider::embedded::{remove, write, write_if_changed};
};
const _: () = {
    use kvctl::provider::hosts::{ansible, cluster_state, credentials, facts, inventory, read_token, roll, settings,
            ssh};
};
const _: () = {
    use kvctl::provider::hosts::ansible::{AnsibleBinary, AnsibleEvent, AnsibleWorkspace, Error, HostFailure,
            MIN_VERSION, Playbook, PlaybookResult, TaskCounts, TaskStatus};
    methods!(AnsibleBinary: find version);
    methods!(AnsibleEvent: parse);
    methods!(AnsibleWorkspace: prepare run);
    methods!(PlaybookResult: changed);
};
const _: () = {
    use kvctl::provider::hosts::cluster_state::{HostsState, cluster_dir, list_clusters, remove_target_spec,
            save_target_spec, specification_file, store_binary, stored_binary_path, target_spec_file};
    methods!(HostsState: load save);
};
const _: () = {
    use kvctl::provider::hosts::credentials::{deliver};
};
const _: () = {
    use kvctl::provider::hosts::facts::{HostDisk, HostFacts, SystemdService, observe};
    methods!(HostDisk: free_percent);
    methods!(HostFacts: parse restart_is_due);
    methods!(SystemdService: runs);
};
const _: () = {
    use kvctl::provider::hosts::inventory::{AnsibleInventory, InventoryCluster, from_hosts};
    methods!(AnsibleInventory: add file host list);
    methods!(InventoryCluster: of);
};
const _: () = {
    use kvctl::provider::hosts::read_token::{ensure, read_token_file};
};
const _: () = {
    use kvctl::provider::hosts::roll::{Error, HostsRollDriver};
    methods!(HostsRollDriver: new);
};
const _: () = {
    use kvctl::provider::hosts::settings::{SharedSettings, merge, parse, with_engine};
};
const _: () = {
    use kvctl::provider::hosts::ssh::{Error, RemoteCommand, Ssh, common_options, shell_quote};
    methods!(Ssh: find run spawn_detached);
};
const _: () = {
    use kvctl::provider::local::{artifacts, bootstrap, launch, observe, ports, process, roll, sockets, unauthenticated};
};
const _: () = {
    use kvctl::provider::local::artifacts::{Error, file_id, original_or_copy, remove_unused, same_file, store_binary,
            store_change, store_remote_change};
};
const _: () = {
    use kvctl::provider::local::bootstrap::{BootstrapWait, Error, WaitProgress};
};
const _: () = {
    use kvctl::provider::local::launch::{Error, KVNODE_BINARY, MachineResources, StartedNode, describe_argument_drift,
            find_binary, flag_value, kill, node_arguments, prepare_node_files, reload, stop, worker_threads};
    methods!(MachineResources: observe);
    methods!(StartedNode: check pid start);
};
const _: () = {
    use kvctl::provider::local::observe::{ClientsError, NodeClients, configured_endpoint, current_endpoint,
            observe_nodes, probe_health, read_credentials};
    methods!(NodeClients: all new nodes of renew with_timeout);
};
const _: () = {
    use kvctl::provider::local::ports::{PortConflict, PortHolder, RequiredAddress, find_conflicts, node_addresses,
            suggest_ports};
};
const _: () = {
    use kvctl::provider::local::process::{DETACH, ProcStat, ProcessRecord, ProcessStatus, TICKS_PER_SECOND, detach,
            find_by_data_dir, find_for_node, has_signal_handler, open_log, resident_bytes, short_name, spawn};
    methods!(ProcStat: of parse);
    methods!(ProcessRecord: load of_running presence save signal);
};
const _: () = {
    use kvctl::provider::local::roll::{LocalRollDriver};
    methods!(LocalRollDriver: new);
};
const _: () = {
    use kvctl::provider::local::sockets::{list_bound_sockets};
};
const _: () = {
    use kvctl::provider::local::unauthenticated::{probe_all_nodes};
};
const _: () = {
    use kvctl::provider::nodes::{ClusterNodes, forecast, lease, lease_guard, metrics, probe, report};
    methods!(ClusterNodes: answers lease names observe probe release set_draining);
};
const _: () = {
    use kvctl::provider::nodes::forecast::{ForecastOptions, predict_ring_change};
};
const _: () = {
    use kvctl::provider::nodes::lease::{LeaseVote, acquire_or_renew};
};
const _: () = {
    use kvctl::provider::nodes::lease_guard::{LeaseGuard};
    methods!(LeaseGuard: is_held operation release take);
};
const _: () = {
    use kvctl::provider::nodes::metrics::{parse_latencies};
};
const _: () = {
    use kvctl::provider::nodes::probe::{QuorumProbeError, write_and_read};
};
const _: () = {
    use kvctl::provider::nodes::report::{NodeResponses, RoundTrip, build_node_report, failed_readiness_checks,
            is_disk_full, state_name, to_observed_ring};
};
const _: () = {
    use kvctl::provider::terraform::{Error, MIN_VERSION, PlanMode, RunControl, TerraformBinary, TerraformPlanFile,
            TerraformWorkspace};
    methods!(TerraformBinary: find version);
    methods!(TerraformWorkspace: apply folder force_unlock import init output plan plan_replacing prepare program show
            stand_in state_list state_rm write_imports write_variables);
};
const _: () = {
    use kvctl::rolling::{change, driver, event, gate, impact, journal, latency, limits, machine, observation, order,
            reason, safety};
};
const _: () = {
    use kvctl::rolling::change::{ChangeSide, RollChange};
};
const _: () = {
    use kvctl::rolling::driver::{ActionError, LeaseBasis, LeaseRefused, OperatorLease, RollAction, RollDriver};
    methods!(ActionError: because);
    methods!(LeaseBasis: warning);
};
const _: () = {
    use kvctl::rolling::event::{RollEvent, RollEventKind, RollOutcome};
    methods!(RollOutcome: is_final);
};
const _: () = {
    use kvctl::rolling::gate::{RollGate, unmet_condition};
    methods!(RollGate: word);
};
const _: () = {
    use kvctl::rolling::impact::{QuorumImpact, compute_quorum_impact};
};
const _: () = {
    use kvctl::rolling::journal::{BatchNode, BatchStage, JournalOptions, RestartBatch, RollJournal};
    methods!(RestartBatch: names new restarted);
    methods!(RollJournal: is_untouched needs_canary new parse);
};
const _: () = {
    use kvctl::rolling::latency::{RequestCounterSnapshot, TrafficComparison, TrafficSummary};
    methods!(RequestCounterSnapshot: add of of_node since);
    methods!(TrafficSummary: against);
};
const _: () = {
    use kvctl::rolling::limits::{RollLimits};
};
const _: () = {
    use kvctl::rolling::machine::{RollDecision, RollMachine, RollRunSummary};
    methods!(RollMachine: abandoning events interrupt journal lease_time leased new next performed tally);
};
const _: () = {
    use kvctl::rolling::observation::{ClockOffset, ClusterObservation, LatencyHistogram, NodeObservation, ObservedPeer,
            ObservedRing, RollNodeReport, TargetState};
    methods!(ClusterObservation: answering report reported_about zone);
};
const _: () = {
    use kvctl::rolling::order::{MaxUnavailable, next_batch, preview, sort_by_zone};
};
const _: () = {
    use kvctl::rolling::reason::{UnsafeReason};
    methods!(UnsafeReason: is_transient node remedy);
};
const _: () = {
    use kvctl::rolling::safety::{NodeHealthSets, SafetyExceptions, blocking_reasons};
    methods!(NodeHealthSets: healed of);
};
const _: () = {
    use kvctl::session::{Interruption, Session, read_secrets};
    methods!(Interruption: advice end_orderly end_orderly_or end_quietly is_quiet is_requested set_abort_hint wait);
    methods!(Session: api_only client client_of client_of_nodes cluster_name context folder is_machine_readable new
            refuse_api_only);
};
const _: () = {
    use kvctl::settings::{AwsSettings, Environment, GlobalArgs, Settings};
    methods!(Environment: of_process);
    methods!(Settings: resolve);
};
const _: () = {
    use kvctl::state::{ClusterDir, ClusterLock, Error, LocalClusterState, NodeStartConfig, check_private, read_bounded,
            secrets};
    methods!(ClusterDir: admin_token_file all before_file certificate_dir cluster cluster_file data_dir ensure_dir
            kept_dir keyring_file load lock log_file new node_dir prepare process_file remove remove_node root save
            tokens_file with_dir_name);
    methods!(LocalClusterState: forget_last_of new reshape set_program set_start start_of);
};
const _: () = {
    use kvctl::state::secrets::{ADMIN_TOKEN, CertificatePaths, Error, admin_token, balancer_files, ca_file, ensure,
            ensure_balancer_certificate, ensure_for_nodes, issue_balancer_certificate, new_token, node_files,
            read_tokens, remove_node_certificate, renew_node_certificate, write_admin_token, write_tokens};
};
const _: () = {
    use kvctl::ui::{Color, OutputFormat, OutputMode, Tone, Ui, json, progress, table};
    methods!(OutputFormat: is_of_reports output);
    methods!(Ui: bytes confirm fitted new paint picture progress value);
};
const _: () = {
    use kvctl::ui::json::{};
};
const _: () = {
    use kvctl::ui::progress::{ProgressDisplay, ProgressTask};
    methods!(ProgressTask: done failed waiting);
};
const _: () = {
    use kvctl::ui::table::{draw_ranked_table, draw_table, format_age, format_bytes};
};
const _: () = {
    use kvctl::units::{parse_duration_arg, parse_size_arg};
};
const _: () = {
    use kvsim_world::{disk, fingerprint, host, net, random, run, spawn, spawn_on, time, worker};
};
const _: () = {
    use kvsim_world::disk::{Changes, Engine, Fault, Rows, StoreId, break_block, check_sync, check_write, fault, observe,
            report_durable, rows, set_fault, switches};
    methods!(Engine: is_unreadable open promote sync write);
};
const _: () = {
    use kvsim_world::host::{Host};
    methods!(Host: OUTSIDE add certificate current ip is_dying is_paused kill number pauses set_clock_offset set_paused
            sigterm wall_micros);
};
const _: () = {
    use kvsim_world::net::{Backlog, Quality, TcpListener, TcpSocket, TcpStream, UdpSocket, cut, heal, reconnect,
            reset_connections, set_quality};
    methods!(Backlog: accept);
    methods!(Quality: GOOD);
    methods!(TcpListener: accept into_std);
    methods!(TcpSocket: bind connect listen new_v4 new_v6 set_reuseaddr);
    methods!(TcpStream: connect from_std peer set_nodelay set_nonblocking);
    methods!(UdpSocket: bind from_std recv_from send_to set_nonblocking try_clone try_recv_from try_send_to);
};
const _: () = {
    use kvsim_world::time::{Instant, Sleep, age, now, skip, sleep, sleep_until, until};
    methods!(Instant: duration_since elapsed saturating_duration_since);
};
const _: () = {
    use kvsim_world::worker::{Worker, block, start};
};
const _: () = {
    use kvsim_daemon::{Error, Safeguard, disable_safeguard, rows, run};
    methods!(Safeguard: is_on);
};
const _: () = {
    use kvsim_daemon::rows::{Row, decode, encode_totals};
};
const _: () = {
    use kvsim_cluster::{Cli};
    methods!(Cli: execute);
};
