//! @generated from release 0.3.0 by generate.py. Do not edit.

const _: () = {
    use kvnode_api::{headers, health, key_text, limits, times, tokens, types, version};
};
const _: () = {
    use kvnode_api::headers::{KV_ACKS, KV_CONSISTENCY, KV_DELETE_PREFIX, KV_EPOCH, KV_EXPIRES, KV_OPERATION,
            KV_SEQUENCE, KV_VERSION};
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
            MAX_BATCH_OPERATIONS, MAX_HEAD_BYTES, MAX_LIST_KEYS, MAX_LIST_VALUES, MAX_TIMEOUT};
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
            Found, ListQuery, Lock, Lost, Mirror, Options, Page, Probe, PutOptions, Receipt, Renewed, Scan, Version,
            Watching, When, WriteError, line, types};
    methods!(Client: batch bootstrap campaign change_ring cluster compact compare_and_set count delete delete_if
            deleting_prefix each_endpoint endpoints explain force_recovery from_env get health increment leader lease
            list list_delimited livez load lock metrics mirror new nodes partitions preferring put put_if
            put_keeping_ttl readyz reclaim reclaim_progress record_backup renew repair ring ring_history scan
            set_draining try_lock version watch watch_key);
    methods!(Config: new);
    methods!(Consistency: from_name name required);
    methods!(Error: outcome problem);
    methods!(Lock: fencing_token keep release remaining renew);
    methods!(Mirror: changed values);
    methods!(Scan: next_entry);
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
    use protocol::digest::{Digest, SEGMENTS};
    methods!(Digest: change difference lasting root);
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
    use protocol::lease::{Answer, Ask, AskError, Lease, MAX_HOLDER_BYTES, MAX_ID_BYTES, MAX_SECONDS};
    methods!(Ask: decide gives_back new);
};
const _: () = {
    use protocol::membership::{Contact, Event, Input, KnownPeer, MonotonicTime, Output, Remembered, clocks, config,
            machine, member, message, registry, succession};
    methods!(Contact: MAX_BYTES as_str new);
    methods!(MonotonicTime: from_start since since_start);
    methods!(Remembered: MAX_PEERS);
};
const _: () = {
    use protocol::membership::clocks::{Reading, ahead_of_expiry, error_of, is_confirmed, is_wrong};
    methods!(Reading: or_newer surely_apart);
};
const _: () = {
    use protocol::membership::config::{Config, Mechanisms, OutOfRange};
    methods!(Config: checked);
};
const _: () = {
    use protocol::membership::machine::{Counters, Membership, Start};
    methods!(Membership: answer_exchange counters handle health_score is_leaving local members new next_deadline);
};
const _: () = {
    use protocol::membership::member::{Addresses, Facts, Incarnation, Known, Member, Release, ReleaseError, State};
    methods!(Incarnation: MAX at_start get new next);
    methods!(Member: bytes_at_most);
    methods!(Release: MAX_BYTES as_str);
    methods!(State: is_present);
};
const _: () = {
    use protocol::membership::message::{Accusation, Body, Exchange, PACKET_BUDGET, Packet, Standing, Update};
    methods!(Update: bytes_at_most precedence replaces subject);
};
const _: () = {
    use protocol::membership::registry::{MAX_NODES, MAX_PROCESSES, Registry};
    methods!(Registry: closed forget_pings greeted heard take_changes);
};
const _: () = {
    use protocol::membership::succession::{Lineage, Other, Past, Process, Sign, Verdict};
    methods!(Lineage: MAX_PAST judge);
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
    use protocol::register::{Refusal, Reply, Request, acceptor, cas, floor, get, history, put, recall, replicas, update,
            vote};
    methods!(Refusal: may_have_acted);
    methods!(Request: partition);
};
const _: () = {
    use protocol::register::acceptor::{Accepted, Acceptor, Ballot, Decided, OperationId, Outbid, PINNED, Proposal,
            REMEMBERED};
    methods!(Acceptor: NEW accept is_unsettled lacks_record may_be_forgotten_with prepare settle take_over);
    methods!(Ballot: ZERO);
    methods!(Proposal: NONE followed_by outcome_of pinning_last refusing remembers_from without_writes_after);
};
const _: () = {
    use protocol::register::cas::{Cas, Change, Condition, Earlier, Kept, Outcome, Step};
    methods!(Cas: enter expires_at may_be_applied on_accepted on_failure on_outbid on_prepared on_read on_read_of_all
            on_refused on_written pin_name resume retry set_cluster set_recalled set_record set_time sought start
            start_batch tag_stamps take_kept take_news try_round_zero verdicts);
    methods!(Condition: MAX_STAMPS is_met_by);
    methods!(Kept: ballot bytes rules_out);
};
const _: () = {
    use protocol::register::floor::{Floor};
    methods!(Floor: NONE base_of below_new forgets has_passed is_pending);
};
const _: () = {
    use protocol::register::get::{Get, Progress};
    methods!(Get: on_event record version);
};
const _: () = {
    use protocol::register::history::{Entry, KEPT, News, WINDOW_SECONDS};
    methods!(Entry: BYTES decode);
};
const _: () = {
    use protocol::register::put::{Progress, Put};
    methods!(Put: acknowledged is_settled missed on_event record zones_acknowledged);
};
const _: () = {
    use protocol::register::recall::{Memory, Recalled, Sought};
    methods!(Memory: learn recall);
    methods!(Recalled: covers merge);
};
const _: () = {
    use protocol::register::replicas::{Ask, Asked, Event, Failure, Kind, MAX_ASKED, MAX_REPLICAS, Moving, ReplicaIndex,
            Replicas, Send};
    methods!(Asked: copies);
    methods!(ReplicaIndex: index);
    methods!(Replicas: answered answers ask ask_next asked awaited failed failures highest holding is_awaited preferred
            reset stamp_of stop_waiting too_few too_late usable);
};
const _: () = {
    use protocol::register::update::{Effect, Ending, MAX_BATCH, Name, Update, Verdict};
    methods!(Ending: is_applied);
    methods!(Verdict: BYTES decode of);
};
const _: () = {
    use protocol::register::vote::{Granted, Progress, Vote};
    methods!(Vote: on_event voters);
};
const _: () = {
    use protocol::ring::{DecodeError, assignment, commit, epoch, forgetting, paxos, rebalance, rebuild, recovery,
            replacement, succession};
};
const _: () = {
    use protocol::ring::assignment::{Error, Previous, Table, assign};
    methods!(Table: from_cells partitions replicas row rows);
};
const _: () = {
    use protocol::ring::commit::{Accepted, Acceptor, Ballot, Decision, Durable, Failure, MAX_ATTEMPTS,
            MAX_MESSAGE_BYTES, Proposer, Reply, Request, Step};
    methods!(Acceptor: adopted durable new on_request stored);
    methods!(Ballot: ZERO);
    methods!(Durable: NEW from_bytes to_bytes);
    methods!(Proposer: on_reply on_timeout retry start);
    methods!(Reply: from_bytes to_bytes);
    methods!(Request: from_bytes to_bytes);
};
const _: () = {
    use protocol::ring::epoch::{Address, AddressError, Change, Draft, EpochError, EpochHash, FirstError, Kind,
            MAX_ENCODED_BYTES, MAX_NODES, MAX_REPLICAS, MAX_VOTERS, MAX_WEIGHT, Move, NodeState, Problem, Rebalance,
            Rebuild, RingEpoch, RingNode, voting_copies_needed};
    methods!(Address: MAX_BYTES as_str);
    methods!(EpochHash: NONE);
    methods!(RingEpoch: arriving change cluster first floor from_bytes hash is_replica is_stable kind move_of moving_to
            new node node_named nodes number parent partition_of partitioner partitions_of rebalance rebuild_of
            replica_count replicas table to_bytes voters zones);
};
const _: () = {
    use protocol::ring::forgetting::{announce, enforce};
};
const _: () = {
    use protocol::ring::paxos::{Accepted, Ballot, Decision};
};
const _: () = {
    use protocol::ring::rebalance::{Options, Plan, arrived, begin, hold, plan};
};
const _: () = {
    use protocol::ring::rebuild::{Merge, Progress, admits, begin_to_arrive};
    methods!(Merge: is_complete merged_from missing start);
    methods!(Progress: count from_bytes is_merged is_of new to_bytes with);
};
const _: () = {
    use protocol::ring::recovery::{Recovery, Refused, force};
};
const _: () = {
    use protocol::ring::replacement::{Author, Refused, finish, follows, replace};
};
const _: () = {
    use protocol::ring::succession::{Accepted, Acceptor, Ballot, Decision, Durable, Failure, MAX_ATTEMPTS, Proposer,
            Reply, Request, Step};
    methods!(Acceptor: new on_request promised);
    methods!(Durable: from_bytes new to_bytes);
    methods!(Proposer: on_reply on_timeout retry start);
    methods!(Reply: from_bytes to_bytes);
    methods!(Request: binds_nobody from_bytes is_meant_by to_bytes);
};
const _: () = {
    use protocol::stamp::{CLOCK_BOUND, HybridClock, Stamp, StampParseError};
    methods!(HybridClock: issue new observe);
    methods!(Stamp: ZERO);
};
const _: () = {
    use protocol::throttle::{LEAST_REST, MOST_REST, Throttle, Window};
    methods!(Throttle: after rest rest_after_hints);
};
const _: () = {
    use protocol::watch::{Cursor, Hint, Position, SETTLED_AFTER, Seen, feed, follower, keys, resume, sources, viewer};
    methods!(Cursor: NOWHERE);
};
const _: () = {
    use protocol::watch::feed::{Feed, PAGE_HINTS, Page, Remains, Since};
    methods!(Feed: add adopted after forget new page remains);
    methods!(Page: next);
};
const _: () = {
    use protocol::watch::follower::{Follower, MAX_ENDS};
    methods!(Follower: cursor ends has_ended is_reading join missed next_at next_read pass read since unheard);
};
const _: () = {
    use protocol::watch::keys::{Keys, Read, Settled};
    methods!(Keys: begun ended forget_reported is_empty is_reading is_reported len next next_at read reading report);
};
const _: () = {
    use protocol::watch::resume::{Missed, Resume};
    methods!(Resume: asks finish new);
};
const _: () = {
    use protocol::watch::sources::{PATIENCE, Sources, hidden_in};
    methods!(Sources: distrust followed heard is_covered is_doubtful leads_to lost missed nodes positions rely ring
            settled since unheard);
};
const _: () = {
    use protocol::watch::viewer::{MAX_QUEUED, MAX_QUEUED_BYTES, Reported, Step, Viewer};
};
const _: () = {
    use text_file::{BOM, Decoder, line_content, normalize, read, read_bytes, utf8};
};
const _: () = {
    use certificates::{Authority, DEFAULT_AUTHORITY_VALIDITY, DEFAULT_NODE_VALIDITY, Error, Issued, NODE_DOMAIN,
            NodeRequest, WriteError, check_client, expiry, node_dns_name, write_private, write_public};
    methods!(Authority: create from_pem issue issue_server issued);
    methods!(Issued: write);
    methods!(NodeRequest: new);
};
const _: () = {
    use config::{Addresses, Authentication, Config, Credentials, Limits, LogSettings, StorageEngine, StorageSettings,
            file, flags, parse, raw, units};
};
const _: () = {
    use config::file::{collect};
};
const _: () = {
    use config::flags::{Action, CommandLine, MakeCredentials, MakeToken, RunFlags, SETTINGS};
    methods!(RunFlags: collect);
};
const _: () = {
    use config::parse::{parse};
};
const _: () = {
    use config::raw::{ConfigError, Place, RawSettings, RawValue};
    methods!(RawSettings: get set);
};
const _: () = {
    use config::units::{parse_bytes, parse_duration, parse_network};
};
const _: () = {
    use audit::{checker, history, journal, picture, session};
};
const _: () = {
    use audit::checker::{Failure, MAX_CONTEXT, Reason, Statistics, Violation, check, order};
};
const _: () = {
    use audit::checker::order::{Call, Verdict, find};
};
const _: () = {
    use audit::history::{ClientId, Completion, Full, Kind, MAX_OPERATIONS, Operation, Recorder, Ticket, ValueId};
    methods!(Kind: written);
    methods!(Operation: completed_at);
    methods!(Recorder: begin complete complete_as complete_get operations succeeded);
};
const _: () = {
    use audit::journal::{ReadError, read, write};
};
const _: () = {
    use audit::picture::{svg, text};
};
const _: () = {
    use audit::session::{Clock, Session, body_of, value_of};
    methods!(Session: begin new new_value);
};
const _: () = {
    use kvnode::{admission, api, certificates, command, config, credentials, gossip, metrics, node, peer, protocol,
            runtime, server, storage};
};
const _: () = {
    use kvnode::admission::{Account, Capacity, Connection, Connections, PAGE_BYTES, Refusal, Reservation, Seat, Seats,
            Ticket, Transfer, Usage, Work};
    methods!(Account: add_to_rate count_refusal count_request crowds_memory id set_pacing set_watchers take_rate usage);
    methods!(Capacity: memory new open_account requests reserve transfer_bytes window);
    methods!(Connection: claim evict evicted owner);
    methods!(Connections: admit count held_by new);
    methods!(Refusal: ALL name);
    methods!(Ticket: account finish for_watch hold mark_bulk new note_response reserve split_off start try_hold);
};
const _: () = {
    use kvnode::api::{KV_ACKS, KV_CONSISTENCY, KV_EPOCH, KV_EXPIRES, audit, auth, conditional, connection, health,
            key_text, limits, listener, service, tokens, types, ui};
};
const _: () = {
    use kvnode::api::audit::{TARGET};
};
const _: () = {
    use kvnode::api::auth::{Access};
    methods!(Access: behind open replace_tokens warn_of_expiry with_tokens);
};
const _: () = {
    use kvnode::api::conditional::{KV_OPERATION};
};
const _: () = {
    use kvnode::api::connection::{alpn_protocols, serve, tls_config};
};
const _: () = {
    use kvnode::api::limits::{BATCH_CONCURRENCY, BODY_TIMEOUT, BOOTSTRAP_TIMEOUT, DEFAULT_TIMEOUT, Entered, Gate,
            HANDSHAKE_TIMEOUT, Limits, MAX_ADMIN_BYTES, MAX_ANSWER_VALUE_BYTES, MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS,
            MAX_CONNECTION_WATCHES, MAX_HEAD_BYTES, MAX_LIST_KEYS, MAX_LIST_VALUES, MAX_TIMEOUT, MAX_UNSENT_BYTES,
            UNREAD_TIMEOUT};
    methods!(Gate: count enter limit new);
};
const _: () = {
    use kvnode::api::listener::{Reserved, bind, reserve};
    methods!(Reserved: listen);
};
const _: () = {
    use kvnode::api::service::{Answer, Api};
};
const _: () = {
    use kvnode::api::ui::{PAGE, Server, file, holds};
};
const _: () = {
    use kvnode::command::{run};
};
const _: () = {
    use kvnode::credentials::{Error, Files, Loaded, add_token, load, make_for_cluster, new_gossip_key, read_tokens,
            remind, verify};
    methods!(Files: own);
};
const _: () = {
    use kvnode::gossip::{keyring, packet};
};
const _: () = {
    use kvnode::gossip::keyring::{GossipKey, InstallError, KeyId, Keyring, MAX_KEYS, NONCE_BYTES, OpenError, ParseError,
            RemoveError, SEAL_BYTES, SealError, UseError};
    methods!(GossipKey: from_bytes id);
    methods!(Keyring: ids install new open parse remove seal to_secret_text use_key);
};
const _: () = {
    use kvnode::gossip::packet::{DecodeError, MAX_DATAGRAM, MAX_EXCHANGE, MAX_PACKET, TooLarge, decode, decode_exchange,
            encode, encode_exchange};
};
const _: () = {
    use kvnode::metrics::{Asked, BOUNDS, Kind, Metrics, Operation, PAST_EVERY, Sample, Source, bound_micros};
    methods!(Metrics: add_source answered batched encode foreground new past quorum_failed remember shed);
    methods!(Operation: ALL name);
    methods!(Sample: counter gauge);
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
    use kvnode::node::gossip::{ExchangeError, ExchangeFuture, ExchangeWith, Gossip, GossipHandle, MemberRecord,
            Remember, Setup, Traffic};
    methods!(Gossip: start);
    methods!(GossipHandle: connection_lost counters events evidence handle_exchange health_score join leave local
            members set_keyring set_load set_local silence);
    methods!(MemberRecord: member_state);
};
const _: () = {
    use kvnode::node::identity::{Error, Kept, load};
};
const _: () = {
    use kvnode::node::lineage::{claim};
};
const _: () = {
    use kvnode::node::node::{Node, Parts};
    methods!(Node: displaced give_up_store leave_feed metrics reaches_quorums start start_within);
};
const _: () = {
    use kvnode::node::operation::{BatchItem, BatchOutcome, Changed, Condition, ConditionalWrite, Effect, Ending,
            Explained, Failed, FailureKind, Got, ListQuery, Listed, MemberState, Name, OperationFailure, OperationId,
            Options, PutValue, ReplicaExplained, UpdateWrite, Updated, Verdict, Wrote};
    methods!(MemberState: name);
};
const _: () = {
    use kvnode::node::recovery::{Kept};
};
const _: () = {
    use kvnode::node::service::{Bootstrap, BootstrapError, Bootstrapped, ChangeView, Check, ClockView, ClusterView,
            EpochView, LeaseError, LocalView, NodeService, NodeView, Recovered, RepairView, RingChange, RingChangeError,
            RingChanged};
};
const _: () = {
    use kvnode::node::watch::{Change, HEARTBEAT, MAX_WATCHERS, Notice, Notices, WatchError, WatchQuery, WatchStart};
};
const _: () = {
    use kvnode::peer::{CallError, Class, FailureKind, ForwardReply, MAX_MANY, MAX_WRITE_MANY, Operation,
            OperationFailure, PeerIdentity, PeerReply, PeerRequest, PeerService, ReplySink, Responder, ScanRequest,
            claim, client, codec, greeting, latency, server, tls, wire};
    methods!(ScanRequest: LIVE_ONLY MARK_CORRUPT has limit_of max_bytes max_items);
};
const _: () = {
    use kvnode::peer::claim::{BatchNumber, Claim, Contest};
    methods!(Claim: contested doubts is_serving new process serve take_changes);
};
const _: () = {
    use kvnode::peer::client::{DialError, EventSink, Limits, PeerAddress, PeerEvent, PeerPool, PeerStatistics,
            RequestAddressError, SWEEP};
    methods!(PeerPool: call greet is_connected latency new nudge on_state_change present remembered_clocks request
            request_address set_peers statistics time_until wall_clocks with_source);
};
const _: () = {
    use kvnode::peer::codec::{Frame, MAX_FRAME_BYTES, put_ping, put_pong, put_reply, put_request, take_frame};
};
const _: () = {
    use kvnode::peer::greeting::{GreetingError, LocalIdentity};
    methods!(LocalIdentity: claim claiming cluster identity new set_cluster wire_version);
};
const _: () = {
    use kvnode::peer::latency::{Latency};
};
const _: () = {
    use kvnode::peer::server::{HANDSHAKE_TIMEOUT, MAX_CONNECTIONS, MAX_IN_FLIGHT, MAX_UNPROVEN, PeerServer, Statistics};
};
const _: () = {
    use kvnode::peer::tls::{Error, PeerTls, Pem, proves_name, server_name};
    methods!(PeerTls: accept dial_named dial_unnamed new reload);
};
const _: () = {
    use kvnode::peer::wire::{CHANGES, CONDITIONAL_WRITES, DIGESTS, FORWARD_UNTIL, Hello, HelloRefusal, MANY, Malformed,
            OLDEST_WIRE_VERSION, Purpose, REPORTS, TooLarge, UPDATES, WIRE_VERSION, Welcome, decode_hello, decode_reply,
            decode_request, decode_welcome, encode_hello, encode_reply, encode_request, encode_welcome, negotiate,
            update};
};
const _: () = {
    use kvnode::peer::wire::update::{Message, Run, Work};
    methods!(Message: decode encode);
};
const _: () = {
    use kvnode::runtime::{clock, descriptors, expiry, lock_file, log, log_file, memory, tasks, worker};
};
const _: () = {
    use kvnode::runtime::clock::{monotonic_now, pause_thread, sleep, sleep_until, until, wall_micros};
};
const _: () = {
    use kvnode::runtime::descriptors::{Descriptors, provide};
};
const _: () = {
    use kvnode::runtime::expiry::{certificate_end, set_certificate_end};
};
const _: () = {
    use kvnode::runtime::lock_file::{Refusal, take};
};
const _: () = {
    use kvnode::runtime::log::{Log, dropped_lines};
    methods!(Log: add flush);
};
const _: () = {
    use kvnode::runtime::log_file::{MOST_BYTES, StandardError, VARIABLE, older};
    methods!(StandardError: open);
};
const _: () = {
    use kvnode::runtime::memory::{cache_alone, cache_share, connections, request_budget, usable};
};
const _: () = {
    use kvnode::runtime::tasks::{Tasks};
    methods!(Tasks: failed new shutdown stopping);
};
const _: () = {
    use kvnode::runtime::worker::{Thread, Worker, spawn};
    methods!(Thread: join);
};
const _: () = {
    use kvnode::server::{Announce, Error, run};
};
const _: () = {
    use kvnode::storage::{Config, DirectoryError, DiskSpace, Engine, FailureHook, Floor, HintCount, HintPage, Looked,
            MAX_DOCUMENT_BYTES, MAX_DOCUMENT_NAME_BYTES, MAX_VALUE_BYTES, OpenError, Origin, PageOptions, PutAside,
            ReadError, Reclaimed, ScanPage, Scrub, Scrubbed, Statistics, Storage, VotesBefore, WRITER_DOCUMENT,
            WriteError, engine, memory};
    methods!(Config: in_memory);
    methods!(Engine: ON_DISK name);
    methods!(Floor: DEFAULT NONE of);
    methods!(PageOptions: new);
    methods!(Scrub: step);
    methods!(Storage: add_hint batch_number clear_dirty close committer_stuck_for count_refused_hints digest disk_full
            disk_space distrust document engine_name failure has_room_for_another hint_counts hints is_empty
            latest_version open open_or_put_aside put_aside put_document_blocking reclaim reclaimed remove_hints scan
            scan_intact scan_marking_corrupt scan_page scan_votes scan_votes_marking_corrupt scrub statistics);
};
const _: () = {
    use kvnode::storage::engine::{Batch, Error, Rows, Source, Store};
    methods!(Batch: bytes into_changes is_empty is_joined join put put_first remove);
};
const _: () = {
    use kvnode::storage::memory::{MemoryStore};
    methods!(MemoryStore: cut_power fail_syncs fill hold_syncs new refuse_reopens row_count syncs);
};
const _: () = {
    use packets::{Block, Boxes, ICMP, ICMP_V6, Packet, PacketBox, PacketSet, TCP, UDP, everywhere};
    methods!(Block: between);
    methods!(Packet: reply);
    methods!(PacketBox: block);
    methods!(PacketSet: all boxes contains difference intersection is_empty is_subset_of none of overlaps replies single
            size union witness);
};
const _: () = {
    use infra::{apply, comparison, desired, hosts, network, observed, packets, plan, pricing, processes, provider,
            resource, spec, terraform, topology, user_data, verify};
};
const _: () = {
    use infra::apply::{Answer, Clock, Command, Event, Limits, Machine, News, NotApplicable, Operation, Options, Outcome,
            Reason, StepFailure, Subject, Verb, decision, drive};
    methods!(Limits: gone ready);
    methods!(Machine: events finished interrupt into_outcome is_over new poll wake with_lineage);
    methods!(Outcome: is_complete);
    methods!(Reason: next);
};
const _: () = {
    use infra::apply::decision::{Becoming, Cause, Doing, Going, Next, Search, Tried, after_failure, after_search,
            while_becoming, while_going};
};
const _: () = {
    use infra::comparison::{Comparison, Difference, Graph, Left, NOT_COMPARED, Node, Outcome, Side, Way, compare,
            desired, engines, lines, sides, verdict};
    methods!(Comparison: outcome);
    methods!(Graph: desired of_reading);
    methods!(Side: words);
};
const _: () = {
    use infra::desired::{DATA_DEVICE, Inputs, artifact_path, flow_logs_role, merged_policy, nodes_role, operator_policy,
            resources};
};
const _: () = {
    use infra::hosts::{Draft, Host, HostDraft, HostKeys, HostSetup, Hosts, Jump, MAX_CIDRS, Setup, SshDraft, ZoneDraft};
    methods!(Draft: after example);
    methods!(HostKeys: word);
    methods!(Hosts: clients cluster draft host host_keys hosts jump key_file listen_address monitoring own_volume parse
            parse_with setup topology);
};
const _: () = {
    use infra::network::{DEFAULT_IMAGE, DEFAULT_TLS_POLICY, Day, Denied, DeniedDraft, DeniedRow, Draft, Existing,
            ExistingZone, FIRST_NODE_ADDRESS, Group, GroupId, HIGH, JoinedRoute, ListEntry, ListSide, MAX_CLIENT_CIDRS,
            MAX_DENIED, MAX_EXTRA_RULES, MAX_NODES_PER_ZONE, MAX_ROUTES, MAX_TAGS, MAX_WAIVERS, NODE_EXPORTER_PORT,
            Network, Node, Other, PROMETHEUS_PORT, Packets, Policy, Protocol, RouteDraft, Rule, RuleDraft, Sender,
            SubnetLayout, VpcLayout, Waiver, WaiverDraft, Zone, ZoneDraft};
    methods!(Day: parse);
    methods!(Draft: for_region keep_addresses listener_port);
    methods!(Existing: is_empty keep_addresses with_leaving);
    methods!(Group: ALL role);
    methods!(Network: alias balancer_names bucket clients cluster denied domain draft existing extra_entries extra_rules
            gateway_risk gateway_zone glibc has_arm_processors has_flow_log has_load_balancer hears_of_large_packets
            is_internal is_offline is_placed joined_routes name name_in_region needs_internet_gateway nodes parameter
            parse parse_with partition partitions ports region replicas rules settled_draft shared_path state_bucket
            subnet_ids survives_zone_loss vpc vpc_id waivers zones);
    methods!(Node: subnet_role);
    methods!(Packets: TOO_LARGE ports);
    methods!(Policy: of parse);
    methods!(VpcLayout: place suggest);
    methods!(Zone: private_role public_role);
};
const _: () = {
    use infra::observed::{Condition, Found, Observed, Unseen};
    methods!(Found: cluster kind role);
    methods!(Observed: by_id fingerprint of);
};
const _: () = {
    use infra::plan::{Action, Blocker, Comparison, Difference, Extra, FORMAT, Kept, LoadError, MAX_BYTES, Note, Opening,
            Origin, Outage, Plan, Risk, Second, Stale, Step, StepId, Summary, Transition, written_by};
    methods!(Comparison: of);
    methods!(Origin: at_rest);
    methods!(Plan: between between_as changes check first from_json is_empty listing only openings outage remains
            removal removal_as replaced replacing risk stage stopped_nodes summary to_json verdict);
    methods!(Step: kind);
    methods!(Transition: between interim interim_with serving_and_idle);
};
const _: () = {
    use infra::pricing::{DATE, Estimate, REGION, estimate, without_nat};
    methods!(Estimate: sentence);
};
const _: () = {
    use infra::processes::{Action, Blocker, Health, Observation, Observed, Plan, Risk, SILENCE_LIMIT, Step};
    methods!(Plan: between changes is_empty);
};
const _: () = {
    use infra::provider::{Class, Cloud, Failure, Holder, Ids, aws};
    methods!(Failure: is_termination terminated);
};
const _: () = {
    use infra::provider::aws::{Aws, CallLog, Caller, CertificateMaterial, Clients, ConnectError, LoggedCall,
            MAX_ARTIFACT_BYTES, MAX_OUTPUT, MAX_PEM_BYTES, MAX_SECRET_BYTES, Material, MaterialError, Named, Objects,
            Options, Preflight, Problem, Script, ScriptError, Secret, Session, SessionOptions, Shared, StateBucket,
            StateBucketError, StateBucketStanding, StoredObject, Topic, Upload, all_groups, configured_region,
            is_not_connected, needs_preflight, preflight, preflight_existing, probe_addresses, read_text, snapshot,
            surroundings, vpc_layout};
    methods!(Aws: balancer_host clients continue_tokens list_associations new observe_only renew_parameter targets);
    methods!(CallLog: calls count);
    methods!(Clients: begin_session caller connect console_output end_session log reboot region run_script);
    methods!(Objects: abort_uploads connect delete find list read);
    methods!(Preflight: add);
    methods!(Secret: expose new read);
    methods!(Shared: current of read revision withdraw write);
    methods!(StateBucket: clear ensure observe read);
    methods!(Upload: abort finish new write);
};
const _: () = {
    use infra::resource::{ADDRESS_TAG, ALIAS_TAG, Alias, Bucket, CLUSTER_TAG, Certificate, Direction, ENDPOINTS_ROLE,
            ElasticIp, FORMAT_PENDING, FORMAT_TAG, Field, FlowLog, GatewayEndpoint, Identity, Instance, InstanceProfile,
            InterfaceEndpoint, InternetGateway, Key, Kind, Listener, ListenerRule, LoadBalancer, LogGroup, MANAGED_BY,
            NatGateway, NetworkAcl, NetworkAclAssociation, NetworkAclEntry, Object, OnChange, Parameter, Peer,
            PortRange, ROLE_TAG, Reference, Resource, Role, Route, RouteTable, RouteTableAssociation, RouteTarget,
            SHARED_TAG, SecurityGroup, SecurityGroupRule, Spec, StartedWith, Subnet, Tags, TargetGroup,
            TargetRegistration, Value, Volume, VolumeAttachment, Vpc, group_names, optional};
    methods!(Alias: of_tags same_host);
    methods!(Kind: ALL identity is_made_at_once noun takes_tags);
    methods!(PortRange: TOO_LARGE);
    methods!(Reference: key);
    methods!(Resource: dependencies);
    methods!(Role: UNBOUNDED);
    methods!(Spec: derived_role fields kind parent references);
    methods!(StartedWith: of_script ports);
    methods!(Value: differs);
};
const _: () = {
    use infra::spec::{MAX_BYTES, Problem, SpecError, Specification, parse, parse_policy, render};
};
const _: () = {
    use infra::terraform::{AdoptionStep, Artifact, Backend, CertificateFiles, Change, Changes, ChangesError, Counts,
            Deed, Diagnostic, Event, Files, Imported, KVCTL, LOCK_SUFFIX, ListAssociations, LockInfo, MAX_LINE_BYTES,
            MAX_LOCK_BYTES, NOT_IMPORTED, Offence, Place, Refusal, Seen, Severity, Step, TERRAFORM, Takeover,
            TakeoverError, imports, orphans, parse, places, replacements, secret_paths, to_kvctl, to_terraform,
            variables};
    methods!(Backend: lock_key of policy tags text);
    methods!(Changes: counts is_empty listing parse steps stopped_nodes verdict);
    methods!(Counts: total);
    methods!(LockInfo: holder of_diagnostic operation_word parse);
    methods!(Place: import_id is_importable);
    methods!(Takeover: is_empty judge);
};
const _: () = {
    use infra::topology::{ClusterName, Draft, Impossible, MAX_NODES_PER_ZONE, MAX_PARTITIONS, MAX_REPLICAS, MAX_ZONES,
            NameError, Node, NodeName, Ports, StorageEngine, Topology, ZoneDraft, ZoneName};
    methods!(ClusterName: MAX as_str);
    methods!(Draft: after with);
    methods!(NodeName: MAX as_str);
    methods!(StorageEngine: is_default setting word);
    methods!(Topology: cluster draft node nodes parse survives_zone_loss zone_count);
    methods!(ZoneName: MAX as_str);
};
const _: () = {
    use infra::user_data::{BODY, MAX_BYTES, UNIT, boot, quote, render, tokens};
};
const _: () = {
    use infra::user_data::boot::{Activity, Boot, BootFailure, lines_of_console};
    methods!(Boot: of_console of_instance);
};
const _: () = {
    use infra::user_data::tokens::{MAX_PARAMETER_BYTES, is_further_part, part_name, parts};
};
const _: () = {
    use infra::verify::{Layer, Row, Stop, baseline, check, checks, drift, explained, explanation, exposure, finding,
            fix, local, matrix, owner, render, snapshot, terraform, undo, verify, waive};
    methods!(Layer: name);
};
const _: () = {
    use infra::verify::baseline::{Baseline, BaselineError, Compared, FORMAT, MAX_BYTES, compare};
    methods!(Baseline: of parse to_json);
};
const _: () = {
    use infra::verify::check::{Check, Context, Topic};
    methods!(Topic: ALL name);
};
const _: () = {
    use infra::verify::explanation::{Explanation, explain, explanations};
};
const _: () = {
    use infra::verify::exposure::{inventory, verify};
};
const _: () = {
    use infra::verify::exposure::inventory::{Group, Inventory, Member, Subnet};
};
const _: () = {
    use infra::verify::finding::{Accepted, Checked, Finding, Outcome, Report, Severity, Status, Subject, Verdict,
            Witness};
    methods!(Subject: kept missing named of);
    methods!(Witness: of);
};
const _: () = {
    use infra::verify::fix::{Left, Repair, open_paths, repair};
};
const _: () = {
    use infra::verify::local::{Answer, Dial, Machine, Node, Probe, Service, Socket, State, topics, verify};
    methods!(Probe: ALL service);
    methods!(Service: is_udp name);
};
const _: () = {
    use infra::verify::owner::{Obstacle, obstacles};
};
const _: () = {
    use infra::verify::render::{Counts, Document, Mark, Origin, finding_line, headline, junit, markdown, sarif,
            severity_name, table};
    methods!(Document: counts new);
    methods!(Origin: name);
};
const _: () = {
    use infra::verify::snapshot::{Accounts, FORMAT, Interface, ListEntry, LoadError, MAX_BYTES, Neighbour, Neighbours,
            Query, Snapshot, Source, Surroundings, UnseenQuery};
    methods!(Snapshot: account artifact_sha256 load save);
    methods!(Surroundings: addresses_of refused was_taken);
};
const _: () = {
    use infra::verify::terraform::{AllGroups, Details, Place, ReadError, Reading, Unknown, read, read_all_groups};
};
const _: () = {
    use infra::verify::undo::{Change, FORMAT, LoadError, MAX_BYTES, Record, Undo};
    methods!(Record: of);
    methods!(Undo: from_json new plan to_json);
};
const _: () = {
    use infra::verify::waive::{EXPIRED, WaiveError, Waived, apply};
};
const _: () = {
    use formats::{backup, choice, envelope, import, name, retention};
};
const _: () = {
    use formats::backup::{Checker, Error, Head, Point, Reader, Selection, Sum, Writer, decoded, verify};
    methods!(Head: micros new prefix_bytes);
    methods!(Reader: next_key next_with open plain);
    methods!(Selection: add common_prefix);
    methods!(Writer: begin end keys page resume);
};
const _: () = {
    use formats::choice::{Refusal, Wanted, choose, is_called, newest_of_each};
};
const _: () = {
    use formats::envelope::{Identities, OpenError, Packer, Recipients, unpack};
    methods!(Identities: add);
    methods!(Packer: finish new pack);
    methods!(Recipients: add is_empty);
};
const _: () = {
    use formats::import::{Error, Format, Options, Report, Staged, Values, convert};
    methods!(Staged: duplicates next_key open);
};
const _: () = {
    use formats::name::{Entry, Label, Series, has_ending, of, parse, prefix_tag, short_hash};
    methods!(Series: is_same is_same_cluster new of);
};
const _: () = {
    use formats::retention::{expired, replaces};
};
const _: () = {
    use load::{Client, Measured, Mix, Plan, clear, connection, fill, keys, run, run_with};
    methods!(Measured: errors operations);
    methods!(Plan: key);
};
const _: () = {
    use load::connection::{Connection, Failure, Target, Unusable, values};
    methods!(Connection: delete exchange exchange_with get is_open open put stream);
    methods!(Failure: name);
    methods!(Target: all connect);
};
const _: () = {
    use load::keys::{Chooser, Distribution};
    methods!(Chooser: new);
};
const _: () = {
    use kvctl::{advice, bench, cli, commands, context, drill, error, exit_code, provider, reach, rolling, run, session,
            settings, state, ui, units};
};
const _: () = {
    use kvctl::advice::{Caller, Concerns, Expected, Found, expected, find, quoted};
    methods!(Caller: complete complete_for describes means new);
    methods!(Found: has takes);
};
const _: () = {
    use kvctl::bench::{connection, keys, report, roaming, server};
};
const _: () = {
    use kvctl::bench::report::{Gaps, Latencies, Node, Run, Server, render};
    methods!(Run: new);
};
const _: () = {
    use kvctl::bench::roaming::{Roamer};
    methods!(Roamer: exchange new through);
};
const _: () = {
    use kvctl::bench::server::{Snapshot, Spent, own_processor};
    methods!(Snapshot: spent take);
};
const _: () = {
    use kvctl::cli::{Cli, Command, Detach, Global};
};
const _: () = {
    use kvctl::commands::{aws, bench, certs, cluster, compact, compare, completions, context, dashboard, detach, doctor,
            drill, explain, inventory, kv, lock, logs, man, monitoring, node, only_reads, repair, ring, rolling_restart,
            run, terraform, token, verify};
};
const _: () = {
    use kvctl::commands::aws::{Command, Policy, run};
};
const _: () = {
    use kvctl::commands::bench::{Bench, run};
};
const _: () = {
    use kvctl::commands::certs::{Command, Renew, Row, WARN_DAYS, rows, run};
};
const _: () = {
    use kvctl::commands::cluster::{Command, adopt, down, init, list, plan, run, share, status, top, up};
};
const _: () = {
    use kvctl::commands::cluster::adopt::{Adopt};
};
const _: () = {
    use kvctl::commands::cluster::down::{Down};
};
const _: () = {
    use kvctl::commands::cluster::init::{Init};
};
const _: () = {
    use kvctl::commands::cluster::list::{List};
};
const _: () = {
    use kvctl::commands::cluster::plan::{Plan};
};
const _: () = {
    use kvctl::commands::cluster::share::{Share};
};
const _: () = {
    use kvctl::commands::cluster::status::{Status};
};
const _: () = {
    use kvctl::commands::cluster::top::{Top, run};
};
const _: () = {
    use kvctl::commands::cluster::up::{Up};
};
const _: () = {
    use kvctl::commands::compact::{Compact};
};
const _: () = {
    use kvctl::commands::compare::{Command, Engines, run};
};
const _: () = {
    use kvctl::commands::completions::{Complete, Completions, complete, run};
};
const _: () = {
    use kvctl::commands::context::{Add, Command, Name, Named, run};
};
const _: () = {
    use kvctl::commands::dashboard::{Dashboard, run};
};
const _: () = {
    use kvctl::commands::doctor::{Doctor, run};
};
const _: () = {
    use kvctl::commands::drill::{Command, Drill, run};
};
const _: () = {
    use kvctl::commands::explain::{Explain, run};
};
const _: () = {
    use kvctl::commands::inventory::{Inventory, run};
};
const _: () = {
    use kvctl::commands::kv::{Carried, Command, Level, backup, count, delete, export, get, import, increment, key, list,
            put, renew, run, watch};
    methods!(Carried: client options);
};
const _: () = {
    use kvctl::commands::kv::backup::{Backup, restore, run};
};
const _: () = {
    use kvctl::commands::kv::backup::restore::{Restore, run};
};
const _: () = {
    use kvctl::commands::kv::count::{Count};
};
const _: () = {
    use kvctl::commands::kv::delete::{Delete};
};
const _: () = {
    use kvctl::commands::kv::export::{Export};
};
const _: () = {
    use kvctl::commands::kv::get::{Get};
};
const _: () = {
    use kvctl::commands::kv::import::{Format, Import, Values};
};
const _: () = {
    use kvctl::commands::kv::increment::{Increment};
};
const _: () = {
    use kvctl::commands::kv::key::{Encoding, KeyArgument, decode, encode};
    methods!(KeyArgument: bytes);
};
const _: () = {
    use kvctl::commands::kv::list::{List};
};
const _: () = {
    use kvctl::commands::kv::put::{Put};
};
const _: () = {
    use kvctl::commands::kv::renew::{Renew};
};
const _: () = {
    use kvctl::commands::kv::watch::{Watch};
};
const _: () = {
    use kvctl::commands::lock::{Lock};
};
const _: () = {
    use kvctl::commands::logs::{Logs, run};
};
const _: () = {
    use kvctl::commands::man::{Man, run};
};
const _: () = {
    use kvctl::commands::monitoring::{Monitoring, run};
};
const _: () = {
    use kvctl::commands::node::{Command, run};
};
const _: () = {
    use kvctl::commands::repair::{Repair};
};
const _: () = {
    use kvctl::commands::ring::{Command, run};
};
const _: () = {
    use kvctl::commands::rolling_restart::{Desired, RollingRestart, run};
};
const _: () = {
    use kvctl::commands::terraform::{Apply, Bootstrap, Command, Destroy, Plan, Unlock, Vars, Which, run};
};
const _: () = {
    use kvctl::commands::token::{Command, Create, Revoke, RoleName, Rotate, run};
};
const _: () = {
    use kvctl::commands::verify::{Threshold, Verify, What, run};
};
const _: () = {
    use kvctl::context::{AwsPlace, Context, Contexts, Engine, REMOTE};
    methods!(Contexts: find load remove save);
    methods!(Engine: manager);
};
const _: () = {
    use kvctl::drill::{fault, measured, verdict};
};
const _: () = {
    use kvctl::drill::fault::{Breaking, Fault};
};
const _: () = {
    use kvctl::drill::measured::{Moments, Phase, Phases, Sample};
    methods!(Phase: failed);
    methods!(Phases: of);
};
const _: () = {
    use kvctl::drill::verdict::{UNCONFIRMED, Verdict, judge};
    methods!(Verdict: word);
};
const _: () = {
    use kvctl::error::{CommandError};
    methods!(CommandError: because complete exit message render unusable);
};
const _: () = {
    use kvctl::exit_code::{Exit, HELP};
};
const _: () = {
    use kvctl::provider::{aws, carried, digest, elf, fit, hosts, local, nodes, terraform};
};
const _: () = {
    use kvctl::provider::aws::{clock, instances, material, plugin, roll};
};
const _: () = {
    use kvctl::provider::aws::clock::{RunClock};
    methods!(RunClock: start);
};
const _: () = {
    use kvctl::provider::aws::instances::{Done, InstanceList, Silent, observe};
    methods!(InstanceList: begin_session boot boot_again console_log find id journals of take_up_certificates
            take_up_tokens);
};
const _: () = {
    use kvctl::provider::aws::material::{FolderMaterial, Unreadable, ensure, ensure_lasting, ensure_lasting_secrets,
            ensure_secrets, first_tokens, first_tokens_file, hash_file, secret_file, sha256};
    methods!(FolderMaterial: new);
};
const _: () = {
    use kvctl::provider::aws::plugin::{Error, Plugin, Tunnel};
    methods!(Plugin: become_it find locate open);
};
const _: () = {
    use kvctl::provider::aws::roll::{Instances, Place};
    methods!(Instances: find leave register);
};
const _: () = {
    use kvctl::provider::carried::{put, remove, write};
};
const _: () = {
    use kvctl::provider::digest::{sha256};
};
const _: () = {
    use kvctl::provider::elf::{Glibc, Processor, Program, Strange, read};
    methods!(Glibc: parse);
    methods!(Processor: named);
};
const _: () = {
    use kvctl::provider::fit::{Error, Machine, check};
};
const _: () = {
    use kvctl::provider::hosts::{ansible, credentials, facts, inventory, memory, read_token, roll, settings, ssh};
};
const _: () = {
    use kvctl::provider::hosts::ansible::{Counts, Done, Error, Event, OLDEST, Playbook, Program, State, Trouble,
            Workspace};
    methods!(Done: changed);
    methods!(Event: parse);
    methods!(Program: find version);
    methods!(Workspace: prepare run);
};
const _: () = {
    use kvctl::provider::hosts::credentials::{deliver};
};
const _: () = {
    use kvctl::provider::hosts::facts::{Disk, Facts, Service, observe};
    methods!(Disk: free_percent);
    methods!(Facts: parse restart_is_due);
    methods!(Service: runs);
};
const _: () = {
    use kvctl::provider::hosts::inventory::{Inventory, Shape, of_hosts};
    methods!(Inventory: add file host list);
    methods!(Shape: of);
};
const _: () = {
    use kvctl::provider::hosts::memory::{Memory, clusters, folder, forget_next, keep_program, kept_program, next_file,
            save_next, specification_file};
    methods!(Memory: load save);
};
const _: () = {
    use kvctl::provider::hosts::read_token::{ensure, read_token_file};
};
const _: () = {
    use kvctl::provider::hosts::roll::{Error, Machines};
    methods!(Machines: new);
};
const _: () = {
    use kvctl::provider::hosts::settings::{Settings, merge, parse, with_engine};
};
const _: () = {
    use kvctl::provider::hosts::ssh::{Error, RemoteCommand, Ssh, common_options, shell_word};
    methods!(Ssh: find run tell);
};
const _: () = {
    use kvctl::provider::local::{bootstrap, kept, launch, observe, ports, process, roll, sockets, unauthenticated};
};
const _: () = {
    use kvctl::provider::local::bootstrap::{Error, Wait, Waiting};
};
const _: () = {
    use kvctl::provider::local::kept::{Error, change, change_elsewhere, identity, program, same_file, tidy, unchanged};
};
const _: () = {
    use kvctl::provider::local::launch::{Error, Machine, PROGRAM, Started, arguments, drift, find_program, kill,
            prepare, reload, stop, value_of, worker_threads};
    methods!(Machine: observe);
    methods!(Started: check pid start);
};
const _: () = {
    use kvctl::provider::local::observe::{Clients, ClientsError, credentials, endpoint, endpoint_now, health, observe};
    methods!(Clients: all new nodes of renew with_patience);
};
const _: () = {
    use kvctl::provider::local::ports::{Desired, Holder, Trouble, of_node, others, troubles};
};
const _: () = {
    use kvctl::provider::local::process::{DETACH, Presence, Record, Stat, TICKS_PER_SECOND, catches, detach,
            find_by_data_dir, name_of, of_node, open_log, resident_bytes, spawn};
    methods!(Record: load of_running presence save signal);
    methods!(Stat: of parse);
};
const _: () = {
    use kvctl::provider::local::roll::{Machines};
    methods!(Machines: new);
};
const _: () = {
    use kvctl::provider::local::sockets::{bound};
};
const _: () = {
    use kvctl::provider::local::unauthenticated::{dial};
};
const _: () = {
    use kvctl::provider::nodes::{Nodes, figures, forecast, lease, lease_guard, probe, report};
    methods!(Nodes: answers lease names observe probe release set_draining);
};
const _: () = {
    use kvctl::provider::nodes::figures::{latencies};
};
const _: () = {
    use kvctl::provider::nodes::forecast::{Options, forecast};
};
const _: () = {
    use kvctl::provider::nodes::lease::{Vote, take};
};
const _: () = {
    use kvctl::provider::nodes::lease_guard::{LeaseGuard};
    methods!(LeaseGuard: is_held operation release take);
};
const _: () = {
    use kvctl::provider::nodes::probe::{Failure, through};
};
const _: () = {
    use kvctl::provider::nodes::report::{Answers, Asked, is_disk_full, not_ready, report, ring, state_name};
};
const _: () = {
    use kvctl::provider::terraform::{Error, Mode, OLDEST, Planned, Program, Watch, Workspace};
    methods!(Program: find version);
    methods!(Workspace: apply folder force_unlock import init output plan plan_replacing prepare program show stand_in
            state_list state_rm write_imports write_variables);
};
const _: () = {
    use kvctl::reach::{Reach, Shell, endpoint, typed};
    methods!(Reach: is_empty over resolve);
};
const _: () = {
    use kvctl::rolling::{change, driver, event, gate, impact, journal, latency, limits, machine, observation, order,
            reason, safety};
};
const _: () = {
    use kvctl::rolling::change::{Change, Side};
};
const _: () = {
    use kvctl::rolling::driver::{Action, Driver, Failed, Ground, Lease, LeaseRefused};
    methods!(Failed: because);
    methods!(Ground: warning);
};
const _: () = {
    use kvctl::rolling::event::{End, Event, News};
    methods!(End: is_final);
};
const _: () = {
    use kvctl::rolling::gate::{Gate, awaited};
    methods!(Gate: word);
};
const _: () = {
    use kvctl::rolling::impact::{Impact, impact};
};
const _: () = {
    use kvctl::rolling::journal::{Batch, Held, Journal, Options, Stage};
    methods!(Batch: names new restarted);
    methods!(Journal: is_untouched new parse tries);
};
const _: () = {
    use kvctl::rolling::latency::{Counted, Judgement, Traffic};
    methods!(Counted: add by of since);
    methods!(Traffic: against);
};
const _: () = {
    use kvctl::rolling::limits::{Limits};
};
const _: () = {
    use kvctl::rolling::machine::{Decision, Machine, Tally};
    methods!(Machine: abandoning events interrupt journal lease_time leased new next performed tally);
};
const _: () = {
    use kvctl::rolling::observation::{Balanced, ClockOffset, Latencies, Member, Observation, Report, Ring, Seen};
    methods!(Observation: answering report reported_about zone);
};
const _: () = {
    use kvctl::rolling::order::{Budget, arrange, foresee, next};
};
const _: () = {
    use kvctl::rolling::reason::{UnsafeReason};
    methods!(UnsafeReason: may_pass node way_out);
};
const _: () = {
    use kvctl::rolling::safety::{Consent, Health, forbids};
    methods!(Health: healed of);
};
const _: () = {
    use kvctl::session::{Interruption, Session, read_secrets};
    methods!(Interruption: advice asked end_orderly end_orderly_or end_quietly is_quiet leave wait);
    methods!(Session: api_only client client_of client_of_nodes cluster_name context folder machine new
            refuse_api_only);
};
const _: () = {
    use kvctl::settings::{AwsSettings, Environment, Global, Settings};
    methods!(Environment: of_process);
    methods!(Settings: resolve);
};
const _: () = {
    use kvctl::state::{Error, Folder, Lock, Saved, Start, check_private, read_bounded, secrets};
    methods!(Folder: admin_token_file all before_file called certificate_dir cluster cluster_file data_dir ensure_dir
            kept_dir keyring_file load lock log_file new node_dir prepare process_file remove remove_node root save
            tokens_file);
    methods!(Saved: forget_last_of new reshape set_program set_start start_of);
};
const _: () = {
    use kvctl::state::secrets::{ADMIN_TOKEN, Error, NodeFiles, admin_token, balancer_files, ca_file, ensure,
            ensure_balancer, ensure_for, forget, issue_balancer, new_token, node_files, renew, tokens,
            write_admin_token, write_tokens};
};
const _: () = {
    use kvctl::ui::{Color, Form, Output, Tone, Ui, json, progress, table};
    methods!(Form: is_of_reports output);
    methods!(Ui: bytes confirm fitted new paint picture progress value);
};
const _: () = {
    use kvctl::ui::json::{};
};
const _: () = {
    use kvctl::ui::progress::{Progress, Task};
    methods!(Task: done failed waiting);
};
const _: () = {
    use kvctl::ui::table::{age, bytes, table, table_by};
};
const _: () = {
    use kvctl::units::{duration, size};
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
    use kvsim_daemon::rows::{Row, decode};
};
const _: () = {
    use kvsim_cluster::{Cli};
    methods!(Cli: execute);
};
