//! @generated from release 0.4.0 by generate.py. Do not edit.

const _: () = {
    use kvnode_api::headers::{KV_CLUSTER, KV_ISSUED, KV_LOCATE, KV_PRIORITY, KV_REPLICA, KV_SESSION, KV_TIME};
};
const _: () = {
    use kvnode_api::limits::{MAX_ISSUE_AGE_SECONDS};
};
const _: () = {
    use kvclient::{Precondition, Trust};
    methods!(kvclient::Client: balanced cluster_id finish_cleanups following_files);
    methods!(kvclient::Error: is_untrusted);
    methods!(kvclient::Lock: release_on_drop renewal_error);
    methods!(kvclient::Trust: file parse to_pem to_setting);
};
const _: () = {
    use protocol::digest::{PartitionDigest};
    methods!(protocol::digest::PartitionDigest: change difference lasting root);
};
const _: () = {
    use protocol::lease::{LeaseClaim, LeaseClaimError, LeaseDecision, MAX_LEASE_SECONDS};
    methods!(protocol::lease::LeaseClaim: decide gives_back new);
};
const _: () = {
    use protocol::membership::{ContactAddress, MembershipEvent, MembershipInput, MembershipOutput, SavedGossipState,
            duplicate_id};
    methods!(protocol::membership::ContactAddress: MAX_BYTES as_str new);
    methods!(protocol::membership::SavedGossipState: MAX_PEERS);
};
const _: () = {
    use protocol::membership::clocks::{ClockReading, offset_if_wrong};
    methods!(protocol::membership::clocks::ClockReading: or_newer surely_apart);
};
const _: () = {
    use protocol::membership::config::{MembershipConfig, ProtocolFeatures, SettingOutOfRange};
    methods!(protocol::membership::config::MembershipConfig: checked);
};
const _: () = {
    use protocol::membership::duplicate_id::{IdClaimVerdict, OtherProcess, PastProcess, ProcessIdentity,
            ProcessLiveness, StoreLineage};
    methods!(protocol::membership::duplicate_id::StoreLineage: MAX_PAST judge);
};
const _: () = {
    use protocol::membership::machine::{MembershipCounters, MembershipInit};
};
const _: () = {
    use protocol::membership::member::{KnownMember, MemberAddresses, MemberFacts};
};
const _: () = {
    use protocol::membership::message::{MemberStatus, MemberUpdate, PacketBody, StateExchange};
    methods!(protocol::membership::message::MemberUpdate: bytes_at_most precedence replaces subject);
};
const _: () = {
    use protocol::membership::registry::{ProcessRegistry};
    methods!(protocol::membership::registry::ProcessRegistry: closed forget_pings greeted heard take_changes);
};
const _: () = {
    use protocol::register::{ReplicaRefusal, ReplicaReply, ReplicaRequest, gc_horizon, result_cache};
    methods!(protocol::register::ReplicaRefusal: may_have_acted);
    methods!(protocol::register::ReplicaRequest: partition);
};
const _: () = {
    use protocol::register::acceptor::{AcceptedProposal, MAX_PINNED_OUTCOMES, RETAINED_OUTCOMES, RecordedOutcome};
};
const _: () = {
    use protocol::register::cas::{CasCondition, CasOutcome, CasStep, CasWrite, KeptBallot, PriorAttempt};
    methods!(protocol::register::cas::CasCondition: MAX_STAMPS is_met_by);
    methods!(protocol::register::cas::KeptBallot: ballot bytes rules_out);
};
const _: () = {
    use protocol::register::gc_horizon::{GcHorizon};
    methods!(protocol::register::gc_horizon::GcHorizon: NONE base_of has_passed is_pending may_collect
            new_stamp_lower_bound);
};
const _: () = {
    use protocol::register::get::{QuorumRead, ReadProgress};
    methods!(protocol::register::get::QuorumRead: on_event record version);
};
const _: () = {
    use protocol::register::history::{EvictedResults, HistoryEntry, MAX_HISTORY_ENTRIES, RETRY_WINDOW_SECONDS};
    methods!(protocol::register::history::HistoryEntry: BYTES decode);
};
const _: () = {
    use protocol::register::put::{QuorumWrite, WriteProgress};
    methods!(protocol::register::put::QuorumWrite: acknowledged is_settled missed on_event record zones_acknowledged);
};
const _: () = {
    use protocol::register::replicas::{MAX_PARTICIPANTS, MovingReplica, Participants, QuorumEvent, QuorumFailure,
            QuorumFailureKind, QuorumTracker, ReplicaRequestKind, SendRequest};
    methods!(protocol::register::replicas::Participants: copies);
    methods!(protocol::register::replicas::QuorumTracker: answered answers ask ask_next asked awaited failed failures
            highest holding is_awaited preferred reset stamp_of stop_waiting too_few too_late usable);
};
const _: () = {
    use protocol::register::result_cache::{CachedResults, RecentResults, ResultQuery};
    methods!(protocol::register::result_cache::CachedResults: covers merge);
    methods!(protocol::register::result_cache::RecentResults: learn recall);
};
const _: () = {
    use protocol::register::update::{AtomicUpdate, MAX_BATCH_UPDATES, UpdateEffect, UpdateId, UpdateResult,
            UpdateStatus};
    methods!(protocol::register::update::UpdateResult: BYTES decode of);
    methods!(protocol::register::update::UpdateStatus: is_applied);
};
const _: () = {
    use protocol::register::vote::{MajorityReply, VoteProgress};
};
const _: () = {
    use protocol::ring::{first_epoch, next_epoch, samples, tombstone_gc};
};
const _: () = {
    use protocol::ring::assignment::{AssignmentTable, PreviousAssignment};
    methods!(protocol::ring::assignment::AssignmentTable: from_cells partitions replicas row rows);
};
const _: () = {
    use protocol::ring::epoch::{EpochChange, EpochKind, EpochProblem, FirstEpochError, NodeAddress, ReplicaMove,
            UncheckedEpoch, min_voting_replicas};
    methods!(protocol::ring::epoch::NodeAddress: MAX_BYTES as_str);
};
const _: () = {
    use protocol::ring::first_epoch::{AcceptedEpoch, Ballot, Decision, FirstEpochAcceptor, FirstEpochAcceptorState,
            FirstEpochFailure, FirstEpochProposer, FirstEpochReply, FirstEpochRequest, FirstEpochStep, MAX_ATTEMPTS,
            MAX_MESSAGE_BYTES};
    methods!(protocol::ring::first_epoch::Ballot: ZERO);
    methods!(protocol::ring::first_epoch::FirstEpochAcceptor: adopted durable new on_request stored);
    methods!(protocol::ring::first_epoch::FirstEpochAcceptorState: NEW from_bytes to_bytes);
    methods!(protocol::ring::first_epoch::FirstEpochProposer: on_reply on_timeout retry start);
    methods!(protocol::ring::first_epoch::FirstEpochReply: from_bytes to_bytes);
    methods!(protocol::ring::first_epoch::FirstEpochRequest: from_bytes to_bytes);
};
const _: () = {
    use protocol::ring::next_epoch::{AcceptedEpoch, Ballot, Decision, MAX_ATTEMPTS, NextEpochAcceptor,
            NextEpochAcceptorState, NextEpochFailure, NextEpochProposer, NextEpochReply, NextEpochRequest,
            NextEpochStep};
    methods!(protocol::ring::next_epoch::NextEpochAcceptor: new on_request promised);
    methods!(protocol::ring::next_epoch::NextEpochAcceptorState: from_bytes new to_bytes);
    methods!(protocol::ring::next_epoch::NextEpochProposer: on_reply on_timeout retry start);
    methods!(protocol::ring::next_epoch::NextEpochReply: from_bytes to_bytes);
    methods!(protocol::ring::next_epoch::NextEpochRequest: from_bytes matches_version needs_no_vote to_bytes);
};
const _: () = {
    use protocol::ring::paxos::{AcceptedEpoch, AcceptorDecision};
};
const _: () = {
    use protocol::ring::rebalance::{RebalanceNodeChanges, RebalancePlan, abort, complete_moves_to};
};
const _: () = {
    use protocol::ring::rebuild::{PartitionMerge, RebuildProgress, check_fence, partitions_to_clear};
    methods!(protocol::ring::rebuild::PartitionMerge: is_complete merged_from missing start);
    methods!(protocol::ring::rebuild::RebuildProgress: count from_bytes is_merged is_of new to_bytes with);
};
const _: () = {
    use protocol::ring::recovery::{ForcedRecovery, ForcedRecoveryError};
};
const _: () = {
    use protocol::ring::replacement::{EpochAuthor, EpochChangeError, is_valid_successor};
};
const _: () = {
    use protocol::ring::samples::{epoch, node};
};
const _: () = {
    use protocol::ring::tombstone_gc::{announce, enforce};
};
const _: () = {
    use protocol::throttle::{LatencyWindow, MAX_PAUSE_FACTOR, MIN_PAUSE_FACTOR, TransferThrottle};
    methods!(protocol::throttle::TransferThrottle: after rest rest_after_hints);
};
const _: () = {
    use protocol::watch::{FeedEntry, FeedPosition, MAX_WRITE_IN_FLIGHT, ObservedVersion, WatchCursor};
    methods!(protocol::watch::WatchCursor: NOWHERE);
};
const _: () = {
    use protocol::watch::feed::{ChangeFeed, FeedPage, FeedStart, FeedTail, MAX_PAGE_ENTRIES};
    methods!(protocol::watch::feed::ChangeFeed: add adopted after forget new page remains);
    methods!(protocol::watch::feed::FeedPage: next);
};
const _: () = {
    use protocol::watch::follower::{FeedFollower, MAX_TRACKED_EXPIRIES};
    methods!(protocol::watch::follower::FeedFollower: cursor has_ended is_reading join missed next_at next_read
            queue_expired read since track_expiry unheard);
};
const _: () = {
    use protocol::watch::keys::{KeyRead, KeyReadOutcome, KeyReadQueue};
    methods!(protocol::watch::keys::KeyReadQueue: begun ended forget_reported is_empty is_reading is_reported len next
            next_at read reading report);
};
const _: () = {
    use protocol::watch::resume::{CursorResume, MissedChanges};
    methods!(protocol::watch::resume::CursorResume: asks finish new);
};
const _: () = {
    use protocol::watch::sources::{FeedSources, UNREACHABLE_GRACE, uncovered_partition};
    methods!(protocol::watch::sources::FeedSources: distrust followed heard is_covered is_doubtful leads_to lost missed
            nodes positions rely ring settled since unheard);
};
const _: () = {
    use protocol::watch::viewer::{MAX_QUEUED_KEYS, ViewerChange, ViewerStep};
};
const _: () = {
    use text_file::{decode_utf8};
};
const _: () = {
    use certificates::{CertificateAuthority, CertificateWithKey, DEFAULT_CA_VALIDITY, NodeCertificateRequest};
    methods!(certificates::CertificateAuthority: create from_pem issue issue_server issued);
    methods!(certificates::CertificateWithKey: write);
    methods!(certificates::NodeCertificateRequest: new);
};
const _: () = {
    use config::file::{collect_settings};
};
const _: () = {
    use config::raw::{SettingLocation};
};
const _: () = {
    use audit::checker::{CheckFailure, HistoryStatistics, ViolationKind};
};
const _: () = {
    use audit::checker::order::{CallSpan, OrderVerdict};
};
const _: () = {
    use audit::history::{OperationTicket, RecordedKind};
    methods!(audit::history::RecordedKind: written);
};
const _: () = {
    use audit::picture::{render_svg, render_text};
};
const _: () = {
    use audit::session::{decode_value, encode_value};
};
const _: () = {
    use kvnode::admission::{AccountUsage, AdmissionRefusal, AdmissionTicket, ConnectionEntry, ConnectionTable,
            FairSlots, NodeCapacity, RequestCost, SlotHandle, TokenAccount, TransferKind, TransferReservation};
    methods!(kvnode::admission::AdmissionRefusal: ALL name);
    methods!(kvnode::admission::AdmissionTicket: account finish for_watch hold mark_bulk new note_response reserve
            split_off start try_hold);
    methods!(kvnode::admission::ConnectionEntry: claim evict evicted owner);
    methods!(kvnode::admission::ConnectionTable: admit count held_by new);
    methods!(kvnode::admission::NodeCapacity: memory new open_account requests reserve transfer_bytes window);
    methods!(kvnode::admission::TokenAccount: add_to_rate count_refusal count_request crowds_memory id set_pacing
            set_watchers take_rate usage);
};
const _: () = {
    use kvnode::api::auth::{AccessPolicy};
    methods!(kvnode::api::auth::AccessPolicy: behind open replace_tokens warn_of_expiry with_tokens);
};
const _: () = {
    use kvnode::api::limits::{GatePermit};
};
const _: () = {
    use kvnode::api::listener::{ReservedPort};
    methods!(kvnode::api::listener::ReservedPort: listen);
};
const _: () = {
    use kvnode::api::service::{HttpResponse};
};
const _: () = {
    use kvnode::credentials::{CredentialPaths, LoadedCredentials, warn_before_expiry};
    methods!(kvnode::credentials::CredentialPaths: own);
};
const _: () = {
    use kvnode::gossip::keyring::{ENCRYPTION_OVERHEAD_BYTES};
};
const _: () = {
    use kvnode::metrics::{HISTORY_INTERVAL, LATENCY_BUCKETS, MetricKind, MetricSample, MetricSource, RequestSnapshot,
            bucket_bound_micros};
    methods!(kvnode::metrics::MetricSample: counter gauge);
};
const _: () = {
    use kvnode::node::gossip::{GossipSetup, GossipTraffic, PersistGossipState};
};
const _: () = {
    use kvnode::node::identity::{StoredIdentity};
};
const _: () = {
    use kvnode::node::lineage::{claim_node_id};
};
const _: () = {
    use kvnode::node::node::{NodeParts};
};
const _: () = {
    use kvnode::node::operation::{CasCondition, ConditionalResult, FailedOperation, KeyExplanation, ListResult,
            OperationOptions, ReadResult, ReplicaExplanation, UpdateEffect, UpdateId, UpdateReceipt, UpdateResult,
            UpdateStatus, WriteReceipt};
};
const _: () = {
    use kvnode::node::recovery::{GiveUpStoreError};
};
const _: () = {
    use kvnode::node::service::{BootstrapOutcome, BootstrapParams, ProbeCheck, RecoveryOutcome, RingChangeOutcome,
            RingChangeView};
};
const _: () = {
    use kvnode::node::watch::{NoticeStream, WatchNotice, WatchedChange};
};
const _: () = {
    use kvnode::peer::{ForwardedOperation, MAX_SHARED_REQUESTS, TrafficClass, handshake};
};
const _: () = {
    use kvnode::peer::claim::{NodeIdClaim, NodeIdConflict};
    methods!(kvnode::peer::claim::NodeIdClaim: contested doubts is_serving new process serve take_changes);
};
const _: () = {
    use kvnode::peer::client::{PoolLimits, TIMEOUT_SWEEP_INTERVAL};
    methods!(kvnode::peer::client::PeerPool: ping_all);
};
const _: () = {
    use kvnode::peer::handshake::{HandshakeError, LocalIdentity};
    methods!(kvnode::peer::handshake::LocalIdentity: claim claiming cluster identity new set_cluster wire_version);
};
const _: () = {
    use kvnode::peer::latency::{PeerLatency};
};
const _: () = {
    use kvnode::peer::server::{MAX_UNAUTHENTICATED, ServerStatistics};
};
const _: () = {
    use kvnode::peer::tls::{PeerPemFiles, is_valid_for_name};
};
const _: () = {
    use kvnode::peer::wire::{CHANGE_FEED_VERSION, CONDITIONAL_WRITES_VERSION, ConnectionPurpose, DIGESTS_VERSION,
            FORWARD_UNTIL_VERSION, REPORTS_VERSION, SHARED_MESSAGES_VERSION, UPDATES_VERSION, negotiate_version};
};
const _: () = {
    use kvnode::peer::wire::update::{ForwardedWrite, QueuedWrite, UpdateMessage};
    methods!(kvnode::peer::wire::update::UpdateMessage: decode encode);
};
const _: () = {
    use kvnode::runtime::descriptors::{DescriptorLimits, raise_limit};
};
const _: () = {
    use kvnode::runtime::expiry::{certificate_expiry, set_certificate_expiry};
};
const _: () = {
    use kvnode::runtime::log::{AsyncLog};
    methods!(kvnode::runtime::log::AsyncLog: add flush);
};
const _: () = {
    use kvnode::storage::{DiskFloor, ExpiryScan, QuarantinedStore, ReclaimProgress, ScrubReport, StorageConfig,
            VoteCutoff, WriteOrigin};
    methods!(kvnode::storage::Storage: open_or_quarantine quarantined);
    methods!(kvnode::storage::StorageConfig: in_memory);
};
const _: () = {
    use kvnode::storage::engine::{ValueSource, memory};
};
const _: () = {
    use kvnode::storage::engine::memory::{MemoryStore};
    methods!(kvnode::storage::engine::memory::MemoryStore: cut_power fail_syncs fill hold_syncs new refuse_reopens
            row_count syncs);
};
const _: () = {
    use packets::{PacketBlock, all_addresses};
    methods!(packets::PacketBlock: between);
};
const _: () = {
    use infra::apply::{ApplyClock, ApplyEvent, ApplyEventKind, ApplyLimits, ApplyMachine, ApplyOptions, ApplyOutcome,
            CloudOperation, EventStep, InvalidPlan, OperationResult, StepCommand, StepFailureReason, StepVerb,
            apply_plan};
    methods!(infra::apply::ApplyLimits: gone ready);
    methods!(infra::apply::ApplyMachine: events finished interrupt into_outcome is_over new poll wake with_lineage);
    methods!(infra::apply::ApplyOutcome: is_complete);
    methods!(infra::apply::StepFailureReason: next);
};
const _: () = {
    use infra::apply::decision::{DeleteDecision, LookupCause, LookupDecision, OperationKind, ReadyDecision,
            RetryDecision, RetryHistory, decide_after_failure, decide_after_lookup, decide_deletion, decide_readiness};
};
const _: () = {
    use infra::comparison::{ComparisonOutcome, ComparisonSide, DifferenceKind, EngineComparison, EngineDifference,
            ResourceGraph, ResourceNode, UncomparedValue, compare_engines, desired_resources_for_reading,
            difference_lines, format_verdict, side_labels};
    methods!(infra::comparison::ComparisonSide: words);
    methods!(infra::comparison::EngineComparison: outcome);
    methods!(infra::comparison::ResourceGraph: desired of_reading);
};
const _: () = {
    use infra::desired::{DesiredInputs};
};
const _: () = {
    use infra::hosts::{HostKeyPolicy, HostOverrides, HostSpec, HostZoneSpec, HostsOptions, HostsSpec, JumpHost,
            SshSpec};
    methods!(infra::hosts::HostKeyPolicy: word);
    methods!(infra::hosts::HostsSpec: after example);
};
const _: () = {
    use infra::network::{AclProtocol, AclSide, AwsNode, AwsZone, AwsZoneSpec, ClusterGroup, DeniedSource, DeniedSpec,
            DeniedTraffic, ExistingResources, ExternalRoute, ExtraAclEntry, GroupPolicy, HIGH_PORTS, NetworkSpec,
            ProtocolPorts, RouteSpec, RulePeer, RuleSpec, TrafficRule, WaiverSpec};
    methods!(infra::network::AwsNode: subnet_role);
    methods!(infra::network::AwsZone: private_role public_role);
    methods!(infra::network::ClusterGroup: ALL role);
    methods!(infra::network::ExistingResources: is_empty keep_addresses with_leaving);
    methods!(infra::network::GroupPolicy: of parse);
    methods!(infra::network::Network: allows_path_mtu_discovery);
    methods!(infra::network::NetworkSpec: for_region keep_addresses listener_port);
    methods!(infra::network::ProtocolPorts: TOO_LARGE ports);
};
const _: () = {
    use infra::observed::{ObservedCluster, ObservedResource, ResourceStatus, UnreadableKinds};
    methods!(infra::observed::ObservedCluster: by_id fingerprint of);
    methods!(infra::observed::ObservedResource: cluster kind role);
};
const _: () = {
    use infra::plan::{DuplicateResource, ExtraResource, FieldDifference, MAX_PLAN_BYTES, MatchedResource,
            NewPublicAccess, NodeTransition, PlanLoadError, PlanNote, PlanStep, PlanSummary, ResourceComparison,
            StalePlan, StepAction, TransitionState, with_manager_tag};
    methods!(infra::plan::NodeTransition: between interim interim_with serving_and_idle);
    methods!(infra::plan::PlanStep: kind);
    methods!(infra::plan::ResourceComparison: of);
    methods!(infra::plan::TransitionState: at_rest);
};
const _: () = {
    use infra::pricing::{CostEstimate, describe_nat_savings};
    methods!(infra::pricing::CostEstimate: sentence);
};
const _: () = {
    use infra::processes::{LocalObservation, ObservedProcess, ProcessAction, ProcessBlocker, ProcessHealth, ProcessPlan,
            ProcessRisk, ProcessStep, STARTUP_RESPONSE_TIMEOUT};
    methods!(infra::processes::ProcessPlan: between changes is_empty);
};
const _: () = {
    use infra::provider::{CloudFailure, FailureClass, ResourceHolder, ResourceIds};
    methods!(infra::provider::CloudFailure: is_termination terminated);
};
const _: () = {
    use infra::provider::aws::{AwsClients, AwsOptions, BucketClient, CallerIdentity, ExistingReferences, MaterialSource,
            PreflightProblem, PreflightReport, PreflightTopic, SharedStateStore, SsmScript, SsmSession,
            StateBucketStatus, read_group_inventory, read_surroundings, run_preflight, take_snapshot};
    methods!(infra::provider::aws::AwsClients: begin_session caller connect console_output end_session log reboot region
            run_script);
    methods!(infra::provider::aws::BucketClient: abort_uploads connect delete find list read);
    methods!(infra::provider::aws::PreflightReport: add);
    methods!(infra::provider::aws::SharedStateStore: current of read revision withdraw write);
};
const _: () = {
    use infra::resource::{BootSettings, DesiredResource, FieldValue, IdentifiedBy, ResourceKey, SpecField,
            multi_zone_names};
    methods!(infra::resource::BootSettings: of_script ports);
    methods!(infra::resource::DesiredResource: dependencies);
    methods!(infra::resource::FieldValue: differs);
};
const _: () = {
    use infra::spec::{SpecProblem};
};
const _: () = {
    use infra::terraform::{AclAssociationIds, AdoptionInputs, AdoptionRefusal, ArtifactFile, ChangeAction, ChangeCounts,
            DiagnosticSeverity, ResourceImport, StateBackend, TakeoverViolation, TerraformAddress, TerraformChanges,
            TerraformEvent, TerraformInputs, TerraformPhase, TerraformResourceChange, build_variables, find_orphans,
            instances_to_replace, plan_move_to_kvctl, plan_move_to_terraform, resource_imports, terraform_addresses};
    methods!(infra::terraform::ChangeCounts: total);
    methods!(infra::terraform::StateBackend: lock_key of policy tags text);
    methods!(infra::terraform::TerraformAddress: import_id is_importable);
    methods!(infra::terraform::TerraformChanges: counts is_empty listing parse steps stopped_nodes verdict);
};
const _: () = {
    use infra::topology::{LocalSpec, LocalZoneSpec, TopologyNode, ValidationError};
    methods!(infra::topology::LocalSpec: after with);
};
const _: () = {
    use infra::user_data::boot::{BootState, ScriptActivity};
    methods!(infra::user_data::boot::BootState: of_console of_instance);
};
const _: () = {
    use infra::user_data::tokens::{split_into_parameters};
};
const _: () = {
    use infra::verify::{FlowBlockage, NetworkLayer, ReachabilityRow, explainable_checks, plan_drift_repair,
            reachability_matrix};
    methods!(infra::verify::NetworkLayer: name);
};
const _: () = {
    use infra::verify::baseline::{BaselineComparison};
};
const _: () = {
    use infra::verify::check::{CheckContext};
};
const _: () = {
    use infra::verify::exposure::inventory::{GroupMember, InventoryGroup, InventorySubnet};
};
const _: () = {
    use infra::verify::finding::{CheckOutcome, CheckResult, FindingAcceptance, FindingStatus, FindingSubject,
            VerifyReport, VerifyVerdict};
    methods!(infra::verify::finding::FindingSubject: kept missing named of);
};
const _: () = {
    use infra::verify::fix::{RepairPlan, UnrepairedFinding, plan_repair};
};
const _: () = {
    use infra::verify::local::{BoundSocket, LocalMachineSnapshot, LocalNodeState, NodeListener, PortProbe,
            PortProbeOutcome, PortProbeResult, VerifiedNode};
    methods!(infra::verify::local::NodeListener: is_udp name);
    methods!(infra::verify::local::PortProbe: ALL service);
};
const _: () = {
    use infra::verify::owner::{TrafficObstacle, find_traffic_obstacles};
};
const _: () = {
    use infra::verify::render::{CheckCounts, ReportHighlight, ReportSource, VerifyDocument, render_junit,
            render_markdown, render_sarif, render_table};
    methods!(infra::verify::render::ReportSource: name);
    methods!(infra::verify::render::VerifyDocument: counts new);
};
const _: () = {
    use infra::verify::snapshot::{AccountVisibility, ForeignNetworkResources, ForeignSecurityGroup, SnapshotAclEntry,
            SnapshotQuery, SnapshotSource};
};
const _: () = {
    use infra::verify::terraform::{ResourceLocation, TerraformDetails, TerraformReading, UnknownAttribute};
};
const _: () = {
    use infra::verify::undo::{RecordedChange, UndoLog, UndoRecord};
    methods!(infra::verify::undo::UndoLog: from_json new plan to_json);
    methods!(infra::verify::undo::UndoRecord: of);
};
const _: () = {
    use infra::verify::waive::{WaivedReport};
};
const _: () = {
    use formats::backup::{BackupHeader, BackupPosition, BackupReader, BackupVerifier, BackupWriter, ChecksumLine,
            KeySummary, decode_key};
    methods!(formats::backup::BackupHeader: micros new prefix_bytes);
    methods!(formats::backup::BackupReader: next_key next_with open plain);
    methods!(formats::backup::BackupWriter: begin end keys page resume);
    methods!(formats::backup::KeySummary: add common_prefix);
};
const _: () = {
    use formats::choice::{BackupCriteria, ChoiceError, matches_cluster, newest_per_series};
};
const _: () = {
    use formats::envelope::{UnpackError};
};
const _: () = {
    use formats::import::{ConversionReport, ConvertOptions, ImportFormat, StagedEntries, ValueEncoding};
    methods!(formats::import::StagedEntries: duplicates next_key open);
};
const _: () = {
    use formats::name::{BackupEntry, BackupSeries, ParsedBackupName, for_new_backup, has_backup_extension};
    methods!(formats::name::BackupSeries: is_same is_same_cluster new of);
};
const _: () = {
    use formats::retention::{expired_backups, supersedes_series};
};
const _: () = {
    use load::{LoadClient, LoadMeasurements, LoadPlan, OperationMix};
    methods!(load::LoadMeasurements: errors operations);
    methods!(load::LoadPlan: key);
};
const _: () = {
    use load::connection::{LoadFailure, LoadTarget, LoadTargetError, random_values};
    methods!(load::connection::LoadFailure: name);
    methods!(load::connection::LoadTarget: all connect);
};
const _: () = {
    use load::keys::{KeyChooser};
    methods!(load::keys::KeyChooser: new);
};
const _: () = {
    use kvctl::{endpoint};
};
const _: () = {
    use kvctl::advice::{ClusterSelection, CompletionKind, FoundCommand, HintCompleter, quote_path};
    methods!(kvctl::advice::FoundCommand: has takes);
    methods!(kvctl::advice::HintCompleter: complete complete_for new set_cluster set_spec_option);
};
const _: () = {
    use kvctl::bench::{failover, usage};
};
const _: () = {
    use kvctl::bench::failover::{FailoverClient};
    methods!(kvctl::bench::failover::FailoverClient: exchange new through);
};
const _: () = {
    use kvctl::bench::report::{BenchRun, LatencySummary, LongestGaps, NodeUsageReport, ServerUsageReport};
    methods!(kvctl::bench::report::BenchRun: new);
};
const _: () = {
    use kvctl::bench::usage::{ProcessUsage, UsageSnapshot, own_cpu_time};
    methods!(kvctl::bench::usage::UsageSnapshot: spent take);
};
const _: () = {
    use kvctl::cli::{GlobalArgs};
};
const _: () = {
    use kvctl::commands::{is_read_only_command};
};
const _: () = {
    use kvctl::commands::aws::{PolicyArgs};
};
const _: () = {
    use kvctl::commands::bench::{BenchArgs};
};
const _: () = {
    use kvctl::commands::certs::{CertificateExpiry, CertsRenewArgs, read_expiries};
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
    use kvctl::commands::cluster::top::{TopArgs};
};
const _: () = {
    use kvctl::commands::cluster::up::{UpArgs};
};
const _: () = {
    use kvctl::commands::compact::{CompactArgs};
};
const _: () = {
    use kvctl::commands::compare::{CompareEnginesArgs};
};
const _: () = {
    use kvctl::commands::completions::{CompleteArgs, CompletionsArgs};
};
const _: () = {
    use kvctl::commands::context::{ContextAddArgs, ContextNameArgs, ContextShowArgs};
};
const _: () = {
    use kvctl::commands::dashboard::{DashboardArgs};
};
const _: () = {
    use kvctl::commands::doctor::{DoctorArgs};
};
const _: () = {
    use kvctl::commands::drill::{DrillArgs};
};
const _: () = {
    use kvctl::commands::explain::{ExplainArgs};
};
const _: () = {
    use kvctl::commands::inventory::{InventoryArgs};
};
const _: () = {
    use kvctl::commands::kv::{ConsistencyArg, RequestArgs};
    methods!(kvctl::commands::kv::RequestArgs: client options);
};
const _: () = {
    use kvctl::commands::kv::backup::{BackupArgs};
};
const _: () = {
    use kvctl::commands::kv::backup::restore::{RestoreArgs};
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
    use kvctl::commands::kv::key::{KeyEncoding};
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
    use kvctl::commands::logs::{LogsArgs};
};
const _: () = {
    use kvctl::commands::man::{ManArgs};
};
const _: () = {
    use kvctl::commands::monitoring::{MonitoringArgs};
};
const _: () = {
    use kvctl::commands::repair::{RepairArgs};
};
const _: () = {
    use kvctl::commands::rolling_restart::{RollingRestartArgs, RolloutArgs};
};
const _: () = {
    use kvctl::commands::terraform::{TerraformApplyArgs, TerraformBootstrapArgs, TerraformCommonArgs,
            TerraformDestroyArgs, TerraformPlanArgs, TerraformUnlockArgs, TerraformVarsArgs};
};
const _: () = {
    use kvctl::commands::token::{TokenCreateArgs, TokenRevokeArgs, TokenRotateArgs};
};
const _: () = {
    use kvctl::commands::verify::{SeverityArg, TopicArg, VerifyArgs};
};
const _: () = {
    use kvctl::context::{AwsEngine, AwsLocation, ClusterContext};
    methods!(kvctl::context::AwsEngine: manager);
};
const _: () = {
    use kvctl::drill::{phases};
};
const _: () = {
    use kvctl::drill::fault::{DrillFault, FaultInjector};
};
const _: () = {
    use kvctl::drill::phases::{DrillPhases, DrillTimeline, PhaseStats, RequestSample};
    methods!(kvctl::drill::phases::DrillPhases: of);
    methods!(kvctl::drill::phases::PhaseStats: failed);
};
const _: () = {
    use kvctl::drill::verdict::{DrillVerdict, UNCONFIRMED_WRITE, evaluate};
    methods!(kvctl::drill::verdict::DrillVerdict: word);
};
const _: () = {
    use kvctl::endpoint::{ConnectionEnv, ConnectionOverrides, connection_flags, parse_endpoint};
    methods!(kvctl::endpoint::ConnectionOverrides: apply_to is_empty resolve);
};
const _: () = {
    use kvctl::provider::{binary_check, embedded};
};
const _: () = {
    use kvctl::provider::aws::instances::{InstanceError, ReloadOutcome};
};
const _: () = {
    use kvctl::provider::aws::material::{ClusterDirMaterial, HashFileError};
    methods!(kvctl::provider::aws::material::ClusterDirMaterial: new);
};
const _: () = {
    use kvctl::provider::aws::plugin::{SessionManagerPlugin, SsmTunnel};
    methods!(kvctl::provider::aws::plugin::SessionManagerPlugin: exec find locate open);
};
const _: () = {
    use kvctl::provider::aws::roll::{AwsRollDriver, AwsRollTarget};
    methods!(kvctl::provider::aws::roll::AwsRollDriver: find leave register);
};
const _: () = {
    use kvctl::provider::binary_check::{Error, MachinePlatform, check};
};
const _: () = {
    use kvctl::provider::elf::{Architecture, BinaryRequirements, ElfError};
    methods!(kvctl::provider::elf::Architecture: named);
};
const _: () = {
    use kvctl::provider::embedded::{remove, write, write_if_changed};
};
const _: () = {
    use kvctl::provider::hosts::{cluster_state};
};
const _: () = {
    use kvctl::provider::hosts::ansible::{AnsibleBinary, AnsibleEvent, AnsibleWorkspace, HostFailure, MIN_VERSION,
            PlaybookResult, TaskCounts, TaskStatus};
    methods!(kvctl::provider::hosts::ansible::AnsibleBinary: find version);
    methods!(kvctl::provider::hosts::ansible::AnsibleEvent: parse);
    methods!(kvctl::provider::hosts::ansible::AnsibleWorkspace: prepare run);
    methods!(kvctl::provider::hosts::ansible::PlaybookResult: changed);
};
const _: () = {
    use kvctl::provider::hosts::cluster_state::{HostsState, cluster_dir, list_clusters, remove_target_spec,
            save_target_spec, specification_file, store_binary, stored_binary_path, target_spec_file};
    methods!(kvctl::provider::hosts::cluster_state::HostsState: load save);
};
const _: () = {
    use kvctl::provider::hosts::facts::{HostDisk, HostFacts, SystemdService};
    methods!(kvctl::provider::hosts::facts::HostDisk: free_percent);
    methods!(kvctl::provider::hosts::facts::HostFacts: parse restart_is_due);
    methods!(kvctl::provider::hosts::facts::SystemdService: runs);
};
const _: () = {
    use kvctl::provider::hosts::inventory::{AnsibleInventory, InventoryCluster, from_hosts};
    methods!(kvctl::provider::hosts::inventory::AnsibleInventory: add file host list);
    methods!(kvctl::provider::hosts::inventory::InventoryCluster: of);
};
const _: () = {
    use kvctl::provider::hosts::roll::{HostsRollDriver};
    methods!(kvctl::provider::hosts::roll::HostsRollDriver: new);
};
const _: () = {
    use kvctl::provider::hosts::settings::{SharedSettings};
};
const _: () = {
    use kvctl::provider::hosts::ssh::{shell_quote};
    methods!(kvctl::provider::hosts::ssh::Ssh: spawn_detached);
};
const _: () = {
    use kvctl::provider::local::{artifacts};
};
const _: () = {
    use kvctl::provider::local::artifacts::{Error, file_id, original_or_copy, remove_unused, same_file, store_binary,
            store_change, store_remote_change};
};
const _: () = {
    use kvctl::provider::local::bootstrap::{BootstrapWait, WaitProgress};
};
const _: () = {
    use kvctl::provider::local::launch::{KVNODE_BINARY, MachineResources, StartedNode, describe_argument_drift,
            find_binary, flag_value, node_arguments, prepare_node_files};
    methods!(kvctl::provider::local::launch::MachineResources: observe);
    methods!(kvctl::provider::local::launch::StartedNode: check pid start);
};
const _: () = {
    use kvctl::provider::local::observe::{NodeClients, configured_endpoint, current_endpoint, observe_nodes,
            probe_health, read_credentials};
    methods!(kvctl::provider::local::observe::NodeClients: all new nodes of renew with_timeout);
};
const _: () = {
    use kvctl::provider::local::ports::{PortConflict, PortHolder, RequiredAddress, find_conflicts, node_addresses,
            suggest_ports};
};
const _: () = {
    use kvctl::provider::local::process::{ProcStat, ProcessRecord, ProcessStatus, find_for_node, has_signal_handler,
            short_name};
    methods!(kvctl::provider::local::process::ProcStat: of parse);
    methods!(kvctl::provider::local::process::ProcessRecord: load of_running presence save signal);
};
const _: () = {
    use kvctl::provider::local::roll::{LocalRollDriver};
    methods!(kvctl::provider::local::roll::LocalRollDriver: new);
};
const _: () = {
    use kvctl::provider::local::sockets::{list_bound_sockets};
};
const _: () = {
    use kvctl::provider::local::unauthenticated::{probe_all_nodes};
};
const _: () = {
    use kvctl::provider::nodes::{ClusterNodes, metrics};
    methods!(kvctl::provider::nodes::ClusterNodes: answers lease names observe probe release set_draining);
};
const _: () = {
    use kvctl::provider::nodes::forecast::{ForecastOptions, predict_ring_change};
};
const _: () = {
    use kvctl::provider::nodes::lease::{LeaseVote, acquire_or_renew};
};
const _: () = {
    use kvctl::provider::nodes::metrics::{parse_latencies};
};
const _: () = {
    use kvctl::provider::nodes::probe::{QuorumProbeError, write_and_read};
};
const _: () = {
    use kvctl::provider::nodes::report::{NodeResponses, RoundTrip, build_node_report, failed_readiness_checks,
            to_observed_ring};
};
const _: () = {
    use kvctl::provider::terraform::{MIN_VERSION, PlanMode, RunControl, TerraformBinary, TerraformPlanFile,
            TerraformWorkspace};
    methods!(kvctl::provider::terraform::TerraformBinary: find version);
    methods!(kvctl::provider::terraform::TerraformWorkspace: apply folder force_unlock import init output plan
            plan_replacing prepare program show stand_in state_list state_rm write_imports write_variables);
};
const _: () = {
    use kvctl::rolling::change::{ChangeSide, RollChange};
};
const _: () = {
    use kvctl::rolling::driver::{ActionError, LeaseBasis, OperatorLease, RollAction, RollDriver};
    methods!(kvctl::rolling::driver::ActionError: because);
    methods!(kvctl::rolling::driver::LeaseBasis: warning);
};
const _: () = {
    use kvctl::rolling::event::{RollEvent, RollEventKind, RollOutcome};
    methods!(kvctl::rolling::event::RollOutcome: is_final);
};
const _: () = {
    use kvctl::rolling::gate::{RollGate, unmet_condition};
    methods!(kvctl::rolling::gate::RollGate: word);
};
const _: () = {
    use kvctl::rolling::impact::{QuorumImpact, compute_quorum_impact};
};
const _: () = {
    use kvctl::rolling::journal::{BatchNode, BatchStage, JournalOptions, RestartBatch, RollJournal};
    methods!(kvctl::rolling::journal::RestartBatch: names new restarted);
    methods!(kvctl::rolling::journal::RollJournal: is_untouched needs_canary new parse);
};
const _: () = {
    use kvctl::rolling::latency::{RequestCounterSnapshot, TrafficComparison, TrafficSummary};
    methods!(kvctl::rolling::latency::RequestCounterSnapshot: add of of_node since);
    methods!(kvctl::rolling::latency::TrafficSummary: against);
};
const _: () = {
    use kvctl::rolling::limits::{RollLimits};
};
const _: () = {
    use kvctl::rolling::machine::{RollDecision, RollMachine, RollRunSummary};
    methods!(kvctl::rolling::machine::RollMachine: abandoning events interrupt journal lease_time leased new next
            performed tally);
};
const _: () = {
    use kvctl::rolling::observation::{ClusterObservation, LatencyHistogram, NodeObservation, ObservedPeer, ObservedRing,
            RollNodeReport, TargetState};
    methods!(kvctl::rolling::observation::ClusterObservation: answering report reported_about zone);
};
const _: () = {
    use kvctl::rolling::order::{MaxUnavailable, next_batch, preview, sort_by_zone};
};
const _: () = {
    methods!(kvctl::rolling::reason::UnsafeReason: is_transient remedy);
};
const _: () = {
    use kvctl::rolling::safety::{NodeHealthSets, SafetyExceptions, blocking_reasons};
    methods!(kvctl::rolling::safety::NodeHealthSets: healed of);
};
const _: () = {
    methods!(kvctl::session::Interruption: is_requested set_abort_hint);
    methods!(kvctl::session::Session: is_machine_readable);
};
const _: () = {
    use kvctl::settings::{GlobalArgs};
};
const _: () = {
    use kvctl::state::{ClusterDir, ClusterLock, LocalClusterState, NodeStartConfig};
    methods!(kvctl::state::ClusterDir: admin_token_file all before_file certificate_dir cluster cluster_file data_dir
            ensure_dir kept_dir keyring_file load lock log_file new node_dir prepare process_file remove remove_node
            root save tokens_file with_dir_name);
    methods!(kvctl::state::LocalClusterState: forget_last_of new reshape set_program set_start start_of);
};
const _: () = {
    use kvctl::state::secrets::{CertificatePaths, ensure_balancer_certificate, ensure_for_nodes,
            issue_balancer_certificate, read_tokens, remove_node_certificate, renew_node_certificate};
};
const _: () = {
    use kvctl::ui::{OutputFormat, OutputMode};
    methods!(kvctl::ui::OutputFormat: is_of_reports output);
};
const _: () = {
    use kvctl::ui::progress::{ProgressDisplay, ProgressTask};
    methods!(kvctl::ui::progress::ProgressTask: done failed waiting);
};
const _: () = {
    use kvctl::ui::table::{draw_ranked_table, draw_table, format_age, format_bytes};
};
const _: () = {
    use kvctl::units::{parse_duration_arg, parse_size_arg};
};
const _: () = {
    use kvsim_daemon::rows::{encode_totals};
};
