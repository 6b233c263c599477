//! @generated from release 0.3.0 by generate.py. Do not edit.

fn any<T>() -> T { unreachable!() }

const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_ACKS;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_CONSISTENCY;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_DELETE_PREFIX;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_EPOCH;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_EXPIRES;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_OPERATION;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_SEQUENCE;
};
const _: () = {
    const _: http::HeaderName = kvnode_api::headers::KV_VERSION;
};
const _: () = {
    use kvnode_api::health::Contact;
    fn _match(it: Contact) { match it {
        Contact::Reported {0: f0} => {let _: Box<kvnode_api::types::NodeReport> = f0;}
        Contact::Unreported {} => {}
        Contact::Silent {} => {}
    } }
    fn _traits() where Contact: Clone + std::fmt::Debug + Send + Sync {}
};
const _: () = {
    use kvnode_api::health::Facts;
    fn _build() -> Facts { Facts { observer: any::<String>(), now_micros: any::<u64>(), epoch: any::<u64>(), replicas:
            any::<usize>(), members: any::<Vec<kvnode_api::health::Member>>(), assignment: any::<Vec<Vec<usize>>>(),
            moves: any::<Vec<kvnode_api::health::Move>>(), aborted: any::<bool>(), changed_micros: any::<u64>() } }
    fn _traits() where Facts: Clone + std::fmt::Debug + Default + Send + Sync {}
};
const _: () = {
    const _: u64 = kvnode_api::health::HANDOFF_STALL_SECONDS;
};
const _: () = {
    use kvnode_api::health::Journal;
    fn _traits() where Journal: std::fmt::Debug + Default + Send + Sync {}
    fn call_record(a0: &mut Journal, a1: &mut kvnode_api::types::HealthDocument) { let _: () = Journal::record(a0, a1);
            }
    fn call_events(a0: &Journal) { let _: Vec<kvnode_api::types::HealthEvent> = Journal::events(a0); }
    fn call_inherit(a0: &mut Journal, a1: Vec<kvnode_api::types::HealthEvent>) { let _: () = Journal::inherit(a0, a1); }
};
const _: () = {
    use kvnode_api::health::Member;
    fn _build() -> Member { Member { id: any::<String>(), name: any::<String>(), zone: any::<String>(), ring_zone:
            any::<Option<String>>(), api: any::<String>(), version: any::<String>(), state:
            any::<kvnode_api::types::NodeState>(), since_micros: any::<u64>(), leaving: any::<bool>(), rebuilding:
            any::<bool>(), clock: any::<Option<kvnode_api::types::ClockDocument>>(), contact:
            any::<kvnode_api::health::Contact>() } }
    fn _traits() where Member: Clone + std::fmt::Debug + Send + Sync {}
};
const _: () = {
    use kvnode_api::health::Move;
    fn _build() -> Move { Move { partition: any::<usize>(), from: any::<usize>(), to: any::<usize>() } }
    fn _traits() where Move: Clone + Copy + std::fmt::Debug + Send + Sync {}
};
const _: () = {
    use kvnode_api::health::Remainder;
    fn _read(it: Remainder) { let _: usize = it.partition; let _: Vec<usize> = it.left; let _: Vec<usize> = it.missing;
            let _: bool = it.is_weakened; let _: usize = it.quorum; }
    fn _traits() where Remainder: Clone + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
};
const _: () = {
    const _: u64 = kvnode_api::health::STALL_SECONDS;
};
const _: () = {
    fn call_assess(a0: &kvnode_api::health::Facts) { let _: kvnode_api::types::HealthDocument =
            kvnode_api::health::assess(a0); }
};
const _: () = {
    fn call_reasons(a0: &kvnode_api::types::HealthDocument) { let _: Vec<String> = kvnode_api::health::reasons(a0); }
};
const _: () = {
    fn call_usable_replicas(a0: &kvnode_api::health::Facts) { let _: Vec<usize> =
            kvnode_api::health::usable_replicas(a0); }
};
const _: () = {
    fn call_without(a0: &kvnode_api::health::Facts, a1: &[usize]) { let _: Vec<kvnode_api::health::Remainder> =
            kvnode_api::health::without(a0, a1); }
};
const _: () = {
    use kvnode_api::key_text::DecodeError;
    fn _build() -> DecodeError { DecodeError { position: any::<usize>() } }
    fn _traits() where DecodeError: Clone + Copy + std::fmt::Debug + std::fmt::Display + Eq + std::error::Error +
            PartialEq + Send + Sync {}
};
const _: () = {
    fn call_decode(a0: &[u8]) { let _: Result<std::borrow::Cow<'_, [u8]>, kvnode_api::key_text::DecodeError> =
            kvnode_api::key_text::decode(a0); }
};
const _: () = {
    fn call_encode(a0: &[u8]) { let _: String = kvnode_api::key_text::encode(a0); }
};
const _: () = {
    const _: std::time::Duration = kvnode_api::limits::DEFAULT_TIMEOUT;
};
const _: () = {
    const _: usize = kvnode_api::limits::MAX_ADMIN_BYTES;
};
const _: () = {
    const _: usize = kvnode_api::limits::MAX_ANSWER_VALUE_BYTES;
};
const _: () = {
    const _: usize = kvnode_api::limits::MAX_BATCH_BYTES;
};
const _: () = {
    const _: usize = kvnode_api::limits::MAX_BATCH_OPERATIONS;
};
const _: () = {
    const _: usize = kvnode_api::limits::MAX_HEAD_BYTES;
};
const _: () = {
    const _: usize = kvnode_api::limits::MAX_LIST_KEYS;
};
const _: () = {
    const _: usize = kvnode_api::limits::MAX_LIST_VALUES;
};
const _: () = {
    const _: std::time::Duration = kvnode_api::limits::MAX_TIMEOUT;
};
const _: () = {
    fn call_moment(a0: u64) { let _: Option<String> = kvnode_api::times::moment(a0); }
};
const _: () = {
    fn call_parse_duration(a0: &str) { let _: Option<std::time::Duration> = kvnode_api::times::parse_duration(a0); }
};
const _: () = {
    fn call_parse_moment(a0: &str) { let _: Option<u64> = kvnode_api::times::parse_moment(a0); }
};
const _: () = {
    const _: u64 = kvnode_api::tokens::EXPIRY_NOTICE;
};
const _: () = {
    use kvnode_api::tokens::Entry;
    fn _build() -> Entry { Entry { role: any::<kvnode_api::tokens::Role>(), name: any::<String>(), hash:
            any::<kvnode_api::tokens::TokenHash>() } }
    fn _traits() where Entry: Clone + std::fmt::Debug + std::fmt::Display + Eq + PartialEq + Send + Sync {}
    fn call_limited(a0: kvnode_api::tokens::Role, a1: &str, a2: &[u8], a3: kvnode_api::tokens::TokenHash) { let _: Entry
            = Entry::limited(a0, a1, a2, a3); }
    fn call_with_terms(a0: Entry, a1: kvnode_api::tokens::Terms) { let _: Entry = Entry::with_terms(a0, a1); }
    fn call_owner(a0: &Entry) { let _: &str = Entry::owner(a0); }
    fn call_terms(a0: &Entry) { let _: kvnode_api::tokens::Terms = Entry::terms(a0); }
    fn call_line(a0: &Entry) { let _: String = Entry::line(a0); }
    fn call_prefix(a0: &Entry) { let _: Option<std::borrow::Cow<'_, [u8]>> = Entry::prefix(a0); }
};
const _: () = {
    use kvnode_api::tokens::LineError;
    fn _match(it: LineError) { match it {
        LineError::Words {found: f0} => {let _: usize = f0;}
        LineError::Role {} => {}
        LineError::Name {} => {}
        LineError::NotSkipped {} => {}
        LineError::Prefix {} => {}
        LineError::LimitedRole {} => {}
        LineError::DuplicateName {name: f0, line: f1} => {let _: String = f0; let _: usize = f1;}
        LineError::Hash {} => {}
        LineError::TooMany {} => {}
        LineError::Terms {} => {}
    } }
    fn _traits() where LineError: Clone + std::fmt::Debug + std::fmt::Display + Eq + std::error::Error + PartialEq +
            Send + Sync {}
};
const _: () = {
    const _: usize = kvnode_api::tokens::MAX_NAME;
};
const _: () = {
    const _: u32 = kvnode_api::tokens::MAX_RATE;
};
const _: () = {
    const _: usize = kvnode_api::tokens::MAX_TOKENS;
};
const _: () = {
    use kvnode_api::tokens::ParseError;
    fn _build() -> ParseError { ParseError { line: any::<usize>(), reason: any::<kvnode_api::tokens::LineError>() } }
    fn _traits() where ParseError: Clone + std::fmt::Debug + std::fmt::Display + Eq + std::error::Error + PartialEq +
            Send + Sync {}
};
const _: () = {
    use kvnode_api::tokens::Role;
    fn _match(it: Role) { match it {
        Role::Metrics {} => {}
        Role::Read {} => {}
        Role::Write {} => {}
        Role::Admin {} => {}
    } }
    fn _traits() where Role: Clone + Copy + std::fmt::Debug + std::fmt::Display + Eq + std::hash::Hash + Ord + PartialEq
            + Send + Sync {}
    const _: [Role; 4] = Role::ALL;
    fn call_name(a0: Role) { let _: &'static str = Role::name(a0); }
    fn call_takes_prefix(a0: Role) { let _: bool = Role::takes_prefix(a0); }
    fn call_from_name(a0: &str) { let _: Option<Role> = Role::from_name(a0); }
};
const _: () = {
    use kvnode_api::tokens::Terms;
    fn _read(it: Terms) { let _: Option<u64> = it.expires_at; let _: Option<std::num::NonZeroU32> = it.rate; let _: bool
            = it.is_unpaced; }
    fn _traits() where Terms: Clone + Copy + std::fmt::Debug + Default + std::fmt::Display + Eq + PartialEq + Send +
            Sync {}
    fn call_new(a0: Option<u64>, a1: Option<std::num::NonZeroU32>) { let _: Terms = Terms::new(a0, a1); }
    fn call_with_pacing(a0: Terms, a1: bool) { let _: Terms = Terms::with_pacing(a0, a1); }
    fn call_is_expired(a0: &Terms, a1: u64) { let _: bool = Terms::is_expired(a0, a1); }
    fn call_expires_soon(a0: &Terms, a1: u64) { let _: bool = Terms::expires_soon(a0, a1); }
    fn call_expiry_text(a0: &Terms) { let _: Option<String> = Terms::expiry_text(a0); }
};
const _: () = {
    use kvnode_api::tokens::Token;
    fn _traits() where Token: Clone + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
    fn call_from_random(a0: kvnode_api::tokens::Role, a1: [u8; 32]) { let _: Token = Token::from_random(a0, a1); }
    fn call_secret_text(a0: &Token) { let _: &str = Token::secret_text(a0); }
    fn call_hash(a0: &Token) { let _: kvnode_api::tokens::TokenHash = Token::hash(a0); }
};
const _: () = {
    use kvnode_api::tokens::TokenHash;
    fn _traits() where TokenHash: Clone + Copy + std::fmt::Debug + std::fmt::Display + Eq + PartialEq + Send + Sync {}
    fn call_of(a0: &[u8]) { let _: TokenHash = TokenHash::of(a0); }
    fn call_from_hex(a0: &str) { let _: Option<TokenHash> = TokenHash::from_hex(a0); }
};
const _: () = {
    use kvnode_api::tokens::Tokens;
    fn _traits() where Tokens: Clone + std::fmt::Debug + Default + Eq + PartialEq + Send + Sync {}
    fn call_parse(a0: &str) { let _: Result<Tokens, kvnode_api::tokens::ParseError> = Tokens::parse(a0); }
    fn call_entries(a0: &Tokens) { let _: &[kvnode_api::tokens::Entry] = Tokens::entries(a0); }
    fn call_terms(a0: &Tokens) { let _: &[kvnode_api::tokens::Terms] = Tokens::terms(a0); }
    fn call_entry_of(a0: &Tokens, a1: &[u8]) { let _: Option<&kvnode_api::tokens::Entry> = Tokens::entry_of(a0, a1); }
    fn call_position_of(a0: &Tokens, a1: &[u8]) { let _: Option<usize> = Tokens::position_of(a0, a1); }
};
const _: () = {
    fn call_is_name(a0: &str) { let _: bool = kvnode_api::tokens::is_name(a0); }
};
const _: () = {
    fn call_parse_expiry(a0: &str, a1: u64) { let _: Result<Option<u64>, String> = kvnode_api::tokens::parse_expiry(a0,
            a1); }
};
const _: () = {
    fn call_parse_pacing(a0: &str) { let _: Result<bool, String> = kvnode_api::tokens::parse_pacing(a0); }
};
const _: () = {
    fn call_parse_rate(a0: &str) { let _: Result<std::num::NonZeroU32, String> = kvnode_api::tokens::parse_rate(a0); }
};
const _: () = {
    fn call_text(a0: &[kvnode_api::tokens::Entry]) { let _: String = kvnode_api::tokens::text(a0); }
};
const _: () = {
    use kvnode_api::types::Advice;
    fn _build() -> Advice { Advice { action: any::<String>(), commands: any::<Vec<String>>() } }
    fn _traits() where Advice: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::Availability;
    fn _build() -> Availability { Availability { summary: any::<String>(), partitions: any::<usize>(), unreadable:
            any::<usize>(), unwritable: any::<usize>(), counts: any::<kvnode_api::types::PartitionCounts>(),
            usable_replicas: any::<Vec<usize>>() } }
    fn _traits() where Availability: Clone + std::fmt::Debug + Default + serde::Deserialize<'static> + Eq + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::BackupDocument;
    fn _build() -> BackupDocument { BackupDocument { started_micros: any::<u64>(), max_age_seconds: any::<u64>() } }
    fn _traits() where BackupDocument: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + Ord +
            PartialEq + Send + serde::Serialize + Sync {}
    fn call_of(a0: kvnode_api::types::BackupRequest, a1: Option<BackupDocument>, a2: u64) { let _: BackupDocument =
            BackupDocument::of(a0, a1, a2); }
    fn call_newest(a0: impl std::iter::IntoIterator<Item = BackupDocument>, a1: u64) { let _: Option<BackupDocument> =
            BackupDocument::newest(a0, a1); }
    fn call_age_seconds(a0: &BackupDocument, a1: u64) { let _: u64 = BackupDocument::age_seconds(a0, a1); }
};
const _: () = {
    use kvnode_api::types::BackupRequest;
    fn _build() -> BackupRequest { BackupRequest { age_millis: any::<u32>(), max_age_seconds: any::<Option<u32>>() } }
    fn _traits() where BackupRequest: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::BatchOperation;
    fn _match(it: BatchOperation) { match it {
        BatchOperation::Get {key: f0} => {let _: String = f0;}
        BatchOperation::Put {key: f0, value: f1, content_type: f2, content_encoding: f3, ttl: f4, if_match: f5,
            if_none_match: f6, operation: f7} => {let _: String = f0; let _: String = f1; let _: Option<String> = f2;
            let _: Option<String> = f3; let _: Option<String> = f4; let _: Option<String> = f5; let _: Option<String> =
            f6; let _: Option<String> = f7;}
        BatchOperation::Delete {key: f0, if_match: f1, operation: f2} => {let _: String = f0; let _: Option<String> =
            f1; let _: Option<String> = f2;}
        BatchOperation::Renew {key: f0, ttl: f1, if_match: f2} => {let _: String = f0; let _: String = f1; let _:
            Option<String> = f2;}
    } }
    fn _traits() where BatchOperation: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::BatchRequest;
    fn _build() -> BatchRequest { BatchRequest { operations: any::<Vec<kvnode_api::types::BatchOperation>>() } }
    fn _traits() where BatchRequest: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::BatchResponse;
    fn _build() -> BatchResponse { BatchResponse { results: any::<Vec<kvnode_api::types::BatchResult>>() } }
    fn _traits() where BatchResponse: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::BatchResult;
    fn _build() -> BatchResult { BatchResult { key: any::<String>(), status: any::<u16>(), etag:
            any::<Option<String>>(), value: any::<Option<String>>(), content_type: any::<Option<String>>(),
            content_encoding: any::<Option<String>>(), acks: any::<Option<String>>(), problem:
            any::<Option<kvnode_api::types::Problem>>() } }
    fn _traits() where BatchResult: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::BootstrapRequest;
    fn _build() -> BootstrapRequest { BootstrapRequest { nodes: any::<Vec<String>>(), replicas: any::<u8>(), partitions:
            any::<u32>() } }
    fn _traits() where BootstrapRequest: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::BootstrapResponse;
    fn _build() -> BootstrapResponse { BootstrapResponse { cluster: any::<String>(), epoch: any::<u64>(), already:
            any::<bool>() } }
    fn _traits() where BootstrapResponse: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send
            + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::ClockDocument;
    fn _build() -> ClockDocument { ClockDocument { ahead_micros: any::<i64>(), uncertainty_micros: any::<u64>(), wrong:
            any::<bool>() } }
    fn _traits() where ClockDocument: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::ClusterDocument;
    fn _build() -> ClusterDocument { ClusterDocument { cluster: any::<Option<String>>(), epoch: any::<u64>(),
            epoch_hash: any::<String>(), replicas: any::<usize>(), partitions: any::<usize>(), partition_status:
            any::<kvnode_api::types::PartitionCounts>(), this_node: any::<kvnode_api::types::ThisNode>(), nodes:
            any::<Vec<kvnode_api::types::NodeDocument>>() } }
    fn _traits() where ClusterDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::CommonPrefix;
    fn _build() -> CommonPrefix { CommonPrefix { prefix: any::<String>(), text: any::<Option<String>>() } }
    fn _traits() where CommonPrefix: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::CompactAsked;
    fn _build() -> CompactAsked { CompactAsked { up_to_micros: any::<u64>() } }
    fn _traits() where CompactAsked: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::Condition;
    fn _build() -> Condition { Condition { kind: any::<kvnode_api::types::ConditionKind>(), severity:
            any::<kvnode_api::types::Severity>(), node: any::<Option<String>>(), summary: any::<String>(), cause:
            any::<String>(), since: any::<String>(), advice: any::<kvnode_api::types::Advice>() } }
    fn _traits() where Condition: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::ConditionKind;
    fn _match(it: ConditionKind) { match it {
        ConditionKind::NoRing {} => {}
        ConditionKind::NodeDown {} => {}
        ConditionKind::NodeUnreachable {} => {}
        ConditionKind::DataLost {} => {}
        ConditionKind::StoreFailing {} => {}
        ConditionKind::DiskFull {} => {}
        ConditionKind::WrongZone {} => {}
        ConditionKind::WrongClock {} => {}
        ConditionKind::Draining {} => {}
        ConditionKind::Stalled {} => {}
        ConditionKind::Rebuilding {} => {}
        ConditionKind::SharedZone {} => {}
        ConditionKind::Moving {} => {}
        ConditionKind::MoveAborted {} => {}
        ConditionKind::NotInRing {} => {}
        ConditionKind::Other {} => {}
    } }
    fn _traits() where ConditionKind: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + Ord +
            PartialEq + Send + serde::Serialize + Sync {}
    const _: [ConditionKind; 15] = ConditionKind::ALL;
    fn call_name(a0: ConditionKind) { let _: &'static str = ConditionKind::name(a0); }
};
const _: () = {
    use kvnode_api::types::CountDocument;
    fn _build() -> CountDocument { CountDocument { count: any::<u64>(), next: any::<Option<String>>(), hint:
            any::<Option<String>>() } }
    fn _traits() where CountDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::DeletesDocument;
    fn _build() -> DeletesDocument { DeletesDocument { tombstones: any::<u64>(), forgotten_up_to_micros: any::<u64>() }
            }
    fn _traits() where DeletesDocument: Clone + Copy + std::fmt::Debug + Default + serde::Deserialize<'static> + Eq +
            PartialEq + Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::DelimitedListDocument;
    fn _build() -> DelimitedListDocument { DelimitedListDocument { items: any::<Vec<kvnode_api::types::ListItem>>(),
            prefixes: any::<Vec<kvnode_api::types::CommonPrefix>>(), next: any::<Option<String>>(), hint:
            any::<Option<String>>() } }
    fn _traits() where DelimitedListDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::DiskDocument;
    fn _build() -> DiskDocument { DiskDocument { free_bytes: any::<u64>(), floor_bytes: any::<u64>() } }
    fn _traits() where DiskDocument: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::DrainDocument;
    fn _build() -> DrainDocument { DrainDocument { draining: any::<bool>() } }
    fn _traits() where DrainDocument: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::EpochDocument;
    fn _build() -> EpochDocument { EpochDocument { epoch: any::<u64>(), at: any::<String>(), text: any::<String>() } }
    fn _traits() where EpochDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::ExplainDocument;
    fn _build() -> ExplainDocument { ExplainDocument { key: any::<String>(), partition: any::<u16>(), epoch:
            any::<u64>(), replicas: any::<Vec<kvnode_api::types::ExplainReplica>>() } }
    fn _traits() where ExplainDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::ExplainReplica;
    fn _build() -> ExplainReplica { ExplainReplica { node: any::<String>(), zone: any::<String>(), answered:
            any::<bool>(), etag: any::<Option<String>>(), tombstone: any::<bool>(), latency_micros:
            any::<Option<u64>>(), hints: any::<u64>() } }
    fn _traits() where ExplainReplica: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::HealthDocument;
    fn _build() -> HealthDocument { HealthDocument { verdict: any::<kvnode_api::types::Verdict>(), summary:
            any::<String>(), observer: any::<String>(), at: any::<String>(), epoch: any::<u64>(), replicas:
            any::<usize>(), availability: any::<kvnode_api::types::Availability>(), next_failure:
            any::<kvnode_api::types::NextFailure>(), conditions: any::<Vec<kvnode_api::types::Condition>>(), transfers:
            any::<Vec<kvnode_api::types::Transfer>>(), nodes: any::<Vec<kvnode_api::types::NodeHealth>>(), events:
            any::<Vec<kvnode_api::types::HealthEvent>>() } }
    fn _traits() where HealthDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
    fn call_last_backup(a0: &HealthDocument) { let _: Option<(kvnode_api::types::BackupDocument, u64)> =
            HealthDocument::last_backup(a0); }
};
const _: () = {
    use kvnode_api::types::HealthEvent;
    fn _build() -> HealthEvent { HealthEvent { at: any::<String>(), severity: any::<kvnode_api::types::Severity>(),
            text: any::<String>() } }
    fn _traits() where HealthEvent: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::HintBacklog;
    fn _build() -> HintBacklog { HintBacklog { writes: any::<u64>(), idle_seconds: any::<u64>() } }
    fn _traits() where HintBacklog: Clone + Copy + std::fmt::Debug + Default + serde::Deserialize<'static> + Eq +
            PartialEq + Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::LeaseDocument;
    fn _build() -> LeaseDocument { LeaseDocument { granted: any::<bool>(), id: any::<String>(), holder: any::<String>(),
            until: any::<String>() } }
    fn _traits() where LeaseDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::LeaseRequest;
    fn _build() -> LeaseRequest { LeaseRequest { id: any::<String>(), holder: any::<String>(), seconds: any::<u32>() } }
    fn _traits() where LeaseRequest: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::ListDocument;
    fn _build() -> ListDocument { ListDocument { items: any::<Vec<kvnode_api::types::ListItem>>(), next:
            any::<Option<String>>(), hint: any::<Option<String>>() } }
    fn _traits() where ListDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::ListItem;
    fn _build() -> ListItem { ListItem { key: any::<String>(), text: any::<Option<String>>(), etag: any::<String>(),
            value: any::<Option<String>>(), content_type: any::<Option<String>>(), content_encoding:
            any::<Option<String>>(), size: any::<Option<u64>>(), expires_at: any::<Option<String>>() } }
    fn _traits() where ListItem: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::LoadDocument;
    fn _build() -> LoadDocument { LoadDocument { now_micros: any::<u64>(), bounds_micros: any::<Vec<u64>>(), points:
            any::<Vec<kvnode_api::types::LoadPoint>>() } }
    fn _traits() where LoadDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::LoadPoint;
    fn _build() -> LoadPoint { LoadPoint { at_micros: any::<u64>(), reads: any::<u64>(), writes: any::<u64>(), failed:
            any::<u64>(), took: any::<Vec<u64>>() } }
    fn _traits() where LoadPoint: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::MovingDocument;
    fn _build() -> MovingDocument { MovingDocument { partition: any::<usize>(), from: any::<String>(), to:
            any::<String>() } }
    fn _traits() where MovingDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::NextFailure;
    fn _build() -> NextFailure { NextFailure { summary: any::<String>(), node_stops_reads: any::<usize>(),
            node_stops_writes: any::<usize>(), zone_stops_reads: any::<usize>() } }
    fn _traits() where NextFailure: Clone + std::fmt::Debug + Default + serde::Deserialize<'static> + Eq + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::NodeDocument;
    fn _build() -> NodeDocument { NodeDocument { id: any::<String>(), name: any::<String>(), zone: any::<String>(),
            state: any::<kvnode_api::types::NodeState>(), since: any::<String>(), incarnation: any::<u64>(), version:
            any::<String>(), api: any::<String>(), peer: any::<String>(), gossip: any::<String>(), epoch: any::<u64>(),
            in_ring: any::<bool>(), hints: any::<u64>(), connected: any::<bool>() } }
    fn _traits() where NodeDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::NodeHealth;
    fn _build() -> NodeHealth { NodeHealth { id: any::<String>(), name: any::<String>(), zone: any::<String>(), api:
            any::<String>(), version: any::<String>(), state: any::<kvnode_api::types::NodeState>(), status:
            any::<String>(), in_ring: any::<bool>(), leaving: any::<bool>(), reachable: any::<bool>(), hints:
            any::<u64>(), clock: any::<Option<kvnode_api::types::ClockDocument>>(), report:
            any::<Option<kvnode_api::types::NodeReport>>() } }
    fn _traits() where NodeHealth: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::NodeReport;
    fn _build() -> NodeReport { NodeReport { started: any::<String>(), pid: any::<u32>(), uptime_seconds: any::<u64>(),
            epoch: any::<u64>(), epoch_lag_seconds: any::<u64>(), starting: any::<bool>(), draining: any::<bool>(),
            keys: any::<u64>(), store_bytes: any::<u64>(), disk_full: any::<bool>(), disk:
            any::<Option<kvnode_api::types::DiskDocument>>(), engine: any::<Option<String>>(), quarantine:
            any::<Option<String>>(), corrupt: any::<bool>(), disk_hangs: any::<bool>(), transfer:
            any::<Option<kvnode_api::types::TransferReport>>(), hints: any::<std::collections::BTreeMap<String,
            kvnode_api::types::HintBacklog>>(), disconnected: any::<Vec<String>>(), certificate_end_seconds:
            any::<Option<i64>>(), backup: any::<Option<kvnode_api::types::BackupDocument>>() } }
    fn _traits() where NodeReport: Clone + std::fmt::Debug + Default + serde::Deserialize<'static> + Eq + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::NodeState;
    fn _match(it: NodeState) { match it {
        NodeState::Alive {} => {}
        NodeState::Suspect {} => {}
        NodeState::Dead {} => {}
        NodeState::Left {} => {}
        NodeState::Draining {} => {}
    } }
    fn _traits() where NodeState: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + std::hash::Hash +
            Ord + PartialEq + Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::NodesDocument;
    fn _build() -> NodesDocument { NodesDocument { nodes: any::<Vec<kvnode_api::types::NodeDocument>>() } }
    fn _traits() where NodesDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::Outcome;
    fn _match(it: Outcome) { match it {
        Outcome::NotApplied {} => {}
        Outcome::Unknown {} => {}
    } }
    fn _traits() where Outcome: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + std::hash::Hash +
            PartialEq + Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::PartitionCounts;
    fn _build() -> PartitionCounts { PartitionCounts { ok: any::<usize>(), degraded: any::<usize>(), quorum:
            any::<usize>(), unavailable: any::<usize>() } }
    fn _traits() where PartitionCounts: Clone + Copy + std::fmt::Debug + Default + serde::Deserialize<'static> + Eq +
            PartialEq + Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::PartitionDocument;
    fn _build() -> PartitionDocument { PartitionDocument { partition: any::<usize>(), replicas: any::<Vec<String>>(),
            alive: any::<usize>(), status: any::<kvnode_api::types::PartitionStatus>() } }
    fn _traits() where PartitionDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send
            + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::PartitionStatus;
    fn _match(it: PartitionStatus) { match it {
        PartitionStatus::Ok {} => {}
        PartitionStatus::Degraded {} => {}
        PartitionStatus::Quorum {} => {}
        PartitionStatus::Unavailable {} => {}
    } }
    fn _traits() where PartitionStatus: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq +
            std::hash::Hash + Ord + PartialEq + Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::PartitionsDocument;
    fn _build() -> PartitionsDocument { PartitionsDocument { epoch: any::<u64>(), replicas: any::<usize>(), quorum:
            any::<usize>(), counts: any::<kvnode_api::types::PartitionCounts>(), partitions:
            any::<Vec<kvnode_api::types::PartitionDocument>>() } }
    fn _traits() where PartitionsDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send
            + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::Problem;
    fn _build() -> Problem { Problem { kind: any::<String>(), title: any::<String>(), status: any::<u16>(), detail:
            any::<String>(), instance: any::<Option<String>>(), outcome: any::<kvnode_api::types::Outcome>(), required:
            any::<Option<usize>>(), received: any::<Option<usize>>(), epoch: any::<Option<u64>>(), hint:
            any::<Option<String>>() } }
    fn _traits() where Problem: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::ReclaimDocument;
    fn _build() -> ReclaimDocument { ReclaimDocument { state: any::<kvnode_api::types::ReclaimState>(), bytes_before:
            any::<u64>(), bytes_copied: any::<u64>(), bytes_after: any::<Option<u64>>(), error: any::<Option<String>>()
            } }
    fn _traits() where ReclaimDocument: Clone + std::fmt::Debug + Default + serde::Deserialize<'static> + Eq + PartialEq
            + Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::ReclaimState;
    fn _match(it: ReclaimState) { match it {
        ReclaimState::Idle {} => {}
        ReclaimState::Running {} => {}
        ReclaimState::Done {} => {}
        ReclaimState::Failed {} => {}
    } }
    fn _traits() where ReclaimState: Clone + Copy + std::fmt::Debug + Default + serde::Deserialize<'static> + Eq +
            PartialEq + Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::RecoveryRequest;
    fn _build() -> RecoveryRequest { RecoveryRequest { lost: any::<Vec<String>>() } }
    fn _traits() where RecoveryRequest: Clone + std::fmt::Debug + Default + serde::Deserialize<'static> + Eq + PartialEq
            + Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::RecoveryResponse;
    fn _build() -> RecoveryResponse { RecoveryResponse { forced: any::<bool>(), epoch: any::<u64>(), lost:
            any::<Vec<String>>(), partitions: any::<usize>(), at_risk: any::<usize>(), without_copy: any::<usize>() } }
    fn _traits() where RecoveryResponse: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::RepairAsked;
    fn _build() -> RepairAsked { RepairAsked { number: any::<u64>() } }
    fn _traits() where RepairAsked: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send
            + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::RepairDocument;
    fn _build() -> RepairDocument { RepairDocument { number: any::<u64>(), running: any::<bool>(), partitions:
            any::<usize>(), compared: any::<usize>(), unread: any::<usize>(), taken: any::<usize>(), finished:
            any::<Option<String>>() } }
    fn _traits() where RepairDocument: Clone + std::fmt::Debug + Default + serde::Deserialize<'static> + Eq + PartialEq
            + Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::RingChangeDocument;
    fn _build() -> RingChangeDocument { RingChangeDocument { author: any::<String>(), at: any::<String>(), rebuilding:
            any::<Vec<String>>(), moving: any::<Vec<kvnode_api::types::MovingDocument>>(), held: any::<bool>(), leaving:
            any::<Vec<String>>() } }
    fn _traits() where RingChangeDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send
            + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::RingChangeRequest;
    fn _build() -> RingChangeRequest { RingChangeRequest { add: any::<Vec<String>>(), drain: any::<Vec<String>>(),
            remove: any::<Vec<String>>(), abort: any::<bool>(), epoch: any::<Option<u64>>(), accept_risk: any::<bool>(),
            dry_run: any::<bool>() } }
    fn _traits() where RingChangeRequest: Clone + std::fmt::Debug + Default + serde::Deserialize<'static> + Eq +
            PartialEq + Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::RingChangeResponse;
    fn _build() -> RingChangeResponse { RingChangeResponse { epoch: any::<u64>(), moves: any::<usize>(), nodes:
            any::<std::collections::BTreeMap<String, kvnode_api::types::ShareDocument>>(), loses:
            any::<Option<String>>() } }
    fn _traits() where RingChangeResponse: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send
            + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::RingDocument;
    fn _build() -> RingDocument { RingDocument { cluster: any::<Option<String>>(), epoch: any::<u64>(), epoch_hash:
            any::<String>(), replicas: any::<usize>(), partitions: any::<usize>(), nodes:
            any::<Vec<kvnode_api::types::RingNode>>(), change: any::<Option<kvnode_api::types::RingChangeDocument>>() }
            }
    fn _traits() where RingDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::RingHistoryDocument;
    fn _build() -> RingHistoryDocument { RingHistoryDocument { epochs: any::<Vec<kvnode_api::types::EpochDocument>>() }
            }
    fn _traits() where RingHistoryDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::RingNode;
    fn _build() -> RingNode { RingNode { id: any::<String>(), name: any::<String>(), zone: any::<String>(), state:
            any::<kvnode_api::types::NodeState>(), partitions: any::<usize>() } }
    fn _traits() where RingNode: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::Severity;
    fn _match(it: Severity) { match it {
        Severity::Warning {} => {}
        Severity::Notice {} => {}
    } }
    fn _traits() where Severity: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + Ord + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::ShareDocument;
    fn _build() -> ShareDocument { ShareDocument { now: any::<usize>(), then: any::<usize>() } }
    fn _traits() where ShareDocument: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::ThisNode;
    fn _build() -> ThisNode { ThisNode { id: any::<String>(), name: any::<Option<String>>(), zone:
            any::<Option<String>>(), pid: any::<u32>(), uptime_seconds: any::<u64>(), draining: any::<bool>(),
            store_bytes: any::<u64>(), records: any::<u64>(), hints: any::<std::collections::BTreeMap<String, u64>>(),
            hint_bytes: any::<u64>(), dirty: any::<std::collections::BTreeMap<String, Vec<u16>>>(), health_score:
            any::<u32>(), started: any::<String>(), now_micros: any::<u64>(), requests_in_flight: any::<u64>(), clocks:
            any::<std::collections::BTreeMap<String, kvnode_api::types::ClockDocument>>(), put_aside:
            any::<Option<String>>(), repair: any::<Option<kvnode_api::types::RepairDocument>>(), deletes:
            any::<Option<kvnode_api::types::DeletesDocument>>(), disk: any::<Option<kvnode_api::types::DiskDocument>>(),
            engine: any::<Option<String>>(), wrong_zones: any::<std::collections::BTreeMap<String, String>>() } }
    fn _traits() where ThisNode: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::Transfer;
    fn _build() -> Transfer { Transfer { node: any::<String>(), rebuild: any::<bool>(), done: any::<Option<usize>>(),
            total: any::<usize>(), remaining_seconds: any::<Option<u64>>(), stalled: any::<bool>() } }
    fn _traits() where Transfer: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::TransferReport;
    fn _build() -> TransferReport { TransferReport { rebuild: any::<bool>(), total: any::<usize>(), pending:
            any::<Vec<u16>>(), idle_seconds: any::<u64>(), remaining_seconds: any::<Option<u64>>() } }
    fn _traits() where TransferReport: Clone + std::fmt::Debug + Default + serde::Deserialize<'static> + Eq + PartialEq
            + Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::Verdict;
    fn _match(it: Verdict) { match it {
        Verdict::Healthy {} => {}
        Verdict::Degraded {} => {}
        Verdict::Unavailable {} => {}
    } }
    fn _traits() where Verdict: Clone + Copy + std::fmt::Debug + serde::Deserialize<'static> + Eq + Ord + PartialEq +
            Send + serde::Serialize + Sync {}
};
const _: () = {
    use kvnode_api::types::VersionDocument;
    fn _build() -> VersionDocument { VersionDocument { name: any::<String>(), version: any::<String>() } }
    fn _traits() where VersionDocument: Clone + std::fmt::Debug + serde::Deserialize<'static> + Eq + PartialEq + Send +
            serde::Serialize + Sync {}
};
const _: () = {
    fn call_of_etag(a0: &str) { let _: Option<String> = kvnode_api::version::of_etag(a0); }
};
const _: () = {
    use kvclient::Attempt;
    fn _build() -> Attempt { Attempt { endpoint: any::<String>(), reason: any::<String>() } }
    fn _traits() where Attempt: Clone + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
};
const _: () = {
    use kvclient::BuildError;
    fn _match(it: BuildError) { match it {
        BuildError::NoEndpoint {} => {}
        BuildError::BadEndpoint {text: f0} => {let _: String = f0;}
        BuildError::BadToken {} => {}
        BuildError::BadAuthority {reason: f0} => {let _: String = f0;}
        BuildError::Http {source: f0} => {let _: reqwest::Error = f0;}
    } }
    fn _traits() where BuildError: std::fmt::Debug + std::fmt::Display + std::error::Error + Send + Sync {}
};
const _: () = {
    use kvclient::Changed;
    fn _match(it: Changed) { match it {
        Changed::Done {0: f0} => {let _: kvclient::Receipt = f0;}
        Changed::NotMet {etag: f0} => {let _: Option<String> = f0;}
    } }
    fn _traits() where Changed: Clone + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
};
const _: () = {
    use kvclient::Client;
    fn _traits() where Client: Clone + Send + Sync {}
    async fn call_increment(a0: &Client, a1: &[u8], a2: i64, a3: Option<std::time::Duration>, a4: kvclient::Options) {
            let _: Result<i64, kvclient::WriteError> = Client::increment(a0, a1, a2, a3, a4).await; }
    async fn call_put_keeping_ttl(a0: &Client, a1: &[u8], a2: bytes::Bytes, a3: &kvclient::PutOptions, a4:
            Option<&kvclient::When>) { let _: Result<kvclient::Changed, kvclient::WriteError> =
            Client::put_keeping_ttl(a0, a1, a2, a3, a4).await; }
    async fn call_put_if(a0: &Client, a1: &[u8], a2: bytes::Bytes, a3: &kvclient::PutOptions, a4: &kvclient::When, a5:
            Option<&str>) { let _: Result<kvclient::Changed, kvclient::Error> = Client::put_if(a0, a1, a2, a3, a4,
            a5).await; }
    async fn call_delete_if(a0: &Client, a1: &[u8], a2: kvclient::Options, a3: &kvclient::When, a4: Option<&str>) { let
            _: Result<kvclient::Changed, kvclient::Error> = Client::delete_if(a0, a1, a2, a3, a4).await; }
    fn call_from_env() { let _: Result<Client, kvclient::EnvironmentError> = Client::from_env(); }
    async fn call_try_lock(a0: &Client, a1: &[u8], a2: &[u8], a3: std::time::Duration) { let _:
            Result<Option<kvclient::Lock>, kvclient::Error> = Client::try_lock(a0, a1, a2, a3).await; }
    async fn call_lock(a0: &Client, a1: &[u8], a2: &[u8], a3: std::time::Duration) { let _: Result<kvclient::Lock,
            kvclient::Error> = Client::lock(a0, a1, a2, a3).await; }
    async fn call_campaign(a0: &Client, a1: &[u8], a2: &[u8], a3: std::time::Duration) { let _: Result<kvclient::Lock,
            kvclient::Error> = Client::campaign(a0, a1, a2, a3).await; }
    async fn call_leader(a0: &Client, a1: &[u8]) { let _: Result<Option<bytes::Bytes>, kvclient::Error> =
            Client::leader(a0, a1).await; }
    async fn call_mirror(a0: &Client, a1: &[u8]) { let _: Result<kvclient::Mirror, kvclient::Error> = Client::mirror(a0,
            a1).await; }
    async fn call_get(a0: &Client, a1: &[u8], a2: kvclient::Options) { let _: Result<Option<kvclient::Found>,
            kvclient::Error> = Client::get(a0, a1, a2).await; }
    async fn call_put(a0: &Client, a1: &[u8], a2: bytes::Bytes, a3: &kvclient::PutOptions) { let _:
            Result<kvclient::Receipt, kvclient::Error> = Client::put(a0, a1, a2, a3).await; }
    async fn call_delete(a0: &Client, a1: &[u8], a2: kvclient::Options) { let _: Result<kvclient::Receipt,
            kvclient::Error> = Client::delete(a0, a1, a2).await; }
    fn call_list<'a>(a0: &'a Client, a1: &'a kvclient::ListQuery) { let _: futures_core::future::BoxFuture<'a,
            Result<kvclient::Page, kvclient::Error>> = Client::list(a0, a1); }
    fn call_batch<'a>(a0: &'a Client, a1: &'a kvnode_api::types::BatchRequest, a2: kvclient::Options) { let _:
            futures_core::future::BoxFuture<'a, Result<kvnode_api::types::BatchResponse, kvclient::Error>> =
            Client::batch(a0, a1, a2); }
    async fn call_explain(a0: &Client, a1: &[u8], a2: kvclient::Options) { let _:
            Result<kvnode_api::types::ExplainDocument, kvclient::Error> = Client::explain(a0, a1, a2).await; }
    async fn call_cluster(a0: &Client) { let _: Result<kvnode_api::types::ClusterDocument, kvclient::Error> =
            Client::cluster(a0).await; }
    async fn call_health(a0: &Client) { let _: Result<kvnode_api::types::HealthDocument, kvclient::Error> =
            Client::health(a0).await; }
    async fn call_record_backup(a0: &Client, a1: &kvnode_api::types::BackupRequest) { let _:
            Result<kvnode_api::types::BackupDocument, kvclient::Error> = Client::record_backup(a0, a1).await; }
    async fn call_ring(a0: &Client) { let _: Result<kvnode_api::types::RingDocument, kvclient::Error> =
            Client::ring(a0).await; }
    async fn call_nodes(a0: &Client) { let _: Result<Vec<kvnode_api::types::NodeDocument>, kvclient::Error> =
            Client::nodes(a0).await; }
    async fn call_partitions(a0: &Client) { let _: Result<kvnode_api::types::PartitionsDocument, kvclient::Error> =
            Client::partitions(a0).await; }
    async fn call_bootstrap(a0: &Client, a1: &kvnode_api::types::BootstrapRequest) { let _:
            Result<kvnode_api::types::BootstrapResponse, kvclient::Error> = Client::bootstrap(a0, a1).await; }
    async fn call_load(a0: &Client) { let _: Result<kvnode_api::types::LoadDocument, kvclient::Error> =
            Client::load(a0).await; }
    async fn call_ring_history(a0: &Client) { let _: Result<Vec<kvnode_api::types::EpochDocument>, kvclient::Error> =
            Client::ring_history(a0).await; }
    async fn call_change_ring(a0: &Client, a1: &kvnode_api::types::RingChangeRequest) { let _:
            Result<kvnode_api::types::RingChangeResponse, kvclient::Error> = Client::change_ring(a0, a1).await; }
    async fn call_force_recovery(a0: &Client, a1: Vec<String>) { let _: Result<kvnode_api::types::RecoveryResponse,
            kvclient::Error> = Client::force_recovery(a0, a1).await; }
    async fn call_set_draining(a0: &Client, a1: bool) { let _: Result<kvnode_api::types::DrainDocument, kvclient::Error>
            = Client::set_draining(a0, a1).await; }
    async fn call_repair(a0: &Client) { let _: Result<kvnode_api::types::RepairAsked, kvclient::Error> =
            Client::repair(a0).await; }
    async fn call_compact(a0: &Client) { let _: Result<kvnode_api::types::CompactAsked, kvclient::Error> =
            Client::compact(a0).await; }
    async fn call_reclaim(a0: &Client) { let _: Result<kvnode_api::types::ReclaimDocument, kvclient::Error> =
            Client::reclaim(a0).await; }
    async fn call_reclaim_progress(a0: &Client) { let _: Result<kvnode_api::types::ReclaimDocument, kvclient::Error> =
            Client::reclaim_progress(a0).await; }
    async fn call_lease(a0: &Client, a1: &kvnode_api::types::LeaseRequest) { let _:
            Result<kvnode_api::types::LeaseDocument, kvclient::Error> = Client::lease(a0, a1).await; }
    async fn call_livez(a0: &Client) { let _: Result<kvclient::Probe, kvclient::Error> = Client::livez(a0).await; }
    async fn call_readyz(a0: &Client) { let _: Result<kvclient::Probe, kvclient::Error> = Client::readyz(a0).await; }
    async fn call_version(a0: &Client) { let _: Result<kvnode_api::types::VersionDocument, kvclient::Error> =
            Client::version(a0).await; }
    async fn call_metrics(a0: &Client) { let _: Result<String, kvclient::Error> = Client::metrics(a0).await; }
    async fn call_renew(a0: &Client, a1: &[u8], a2: std::time::Duration, a3: Option<&str>, a4: kvclient::Options) { let
            _: Result<kvclient::Renewed, kvclient::Error> = Client::renew(a0, a1, a2, a3, a4).await; }
    fn call_scan(a0: &Client, a1: &[u8]) { let _: kvclient::Scan = Client::scan(a0, a1); }
    async fn call_list_delimited(a0: &Client, a1: &kvclient::ListQuery, a2: &[u8]) { let _:
            Result<kvnode_api::types::DelimitedListDocument, kvclient::Error> = Client::list_delimited(a0, a1,
            a2).await; }
    async fn call_count(a0: &Client, a1: &kvclient::ListQuery) { let _: Result<u64, kvclient::Error> = Client::count(a0,
            a1).await; }
    async fn call_compare_and_set(a0: &Client, a1: &[u8], a2: &kvclient::When, a3: Option<bytes::Bytes>, a4:
            &kvclient::PutOptions) { let _: Result<kvclient::Changed, kvclient::WriteError> =
            Client::compare_and_set(a0, a1, a2, a3, a4).await; }
    async fn call_update(a0: &Client, a1: &[u8], a2: impl std::ops::FnMut(Option<&[u8]>) -> Option<Vec<u8>>) { let _:
            Result<Option<bytes::Bytes>, kvclient::WriteError> = Client::update(a0, a1, a2).await; }
    fn call_watch(a0: &Client, a1: &[u8], a2: bool) { let _: kvclient::Watching = Client::watch(a0, a1, a2); }
    fn call_watch_key(a0: &Client, a1: &[u8], a2: bool) { let _: kvclient::Watching = Client::watch_key(a0, a1, a2); }
    fn call_new(a0: &kvclient::Config) { let _: Result<Client, kvclient::BuildError> = Client::new(a0); }
    fn call_endpoints(a0: &Client) { let _: &[String] = Client::endpoints(a0); }
    fn call_each_endpoint(a0: &Client) { let _: Vec<Client> = Client::each_endpoint(a0); }
    fn call_deleting_prefix(a0: &Client, a1: &[u8]) { let _: Client = Client::deleting_prefix(a0, a1); }
    fn call_preferring(a0: &Client, a1: usize) { let _: Client = Client::preferring(a0, a1); }
};
const _: () = {
    use kvclient::Config;
    fn _build() -> Config { Config { endpoints: any::<Vec<String>>(), ca_pem: any::<Vec<u8>>(), token:
            any::<Option<String>>(), timeout: any::<std::time::Duration>(), repeat_unknown_writes: any::<bool>(), names:
            any::<Vec<(String, std::net::IpAddr)>>() } }
    fn _traits() where Config: Clone + std::fmt::Debug + Send + Sync {}
    fn call_from_variables(a0: impl std::ops::Fn(&str) -> Option<std::ffi::OsString>) { let _: Result<Config,
            kvclient::EnvironmentError> = Config::from_variables(a0); }
    fn call_new(a0: Vec<String>, a1: Vec<u8>, a2: Option<String>) { let _: Config = Config::new(a0, a1, a2); }
};
const _: () = {
    use kvclient::Consistency;
    fn _match(it: Consistency) { match it {
        Consistency::One {} => {}
        Consistency::Quorum {} => {}
        Consistency::All {} => {}
    } }
    fn _traits() where Consistency: Clone + Copy + std::fmt::Debug + Default + Eq + PartialEq + Send + Sync {}
    fn call_name(a0: Consistency) { let _: &'static str = Consistency::name(a0); }
    fn call_from_name(a0: &str) { let _: Option<Consistency> = Consistency::from_name(a0); }
    fn call_required(a0: Consistency, a1: usize) { let _: usize = Consistency::required(a0, a1); }
};
const _: () = {
    use kvclient::EnvironmentError;
    fn _match(it: EnvironmentError) { match it {
        EnvironmentError::Incomplete {0: f0} => {let _: String = f0;}
        EnvironmentError::File {path: f0, reason: f1} => {let _: std::path::PathBuf = f0; let _: String = f1;}
        EnvironmentError::Build {0: f0} => {let _: kvclient::BuildError = f0;}
    _ => {} } }
    fn _traits() where EnvironmentError: std::fmt::Debug + std::fmt::Display + std::error::Error + Send + Sync {}
};
const _: () = {
    use kvclient::Error;
    fn _match(it: Error) { match it {
        Error::Refused {endpoint: f0, problem: f1} => {let _: String = f0; let _: Box<kvnode_api::types::Problem> = f1;}
        Error::Unreachable {attempts: f0} => {let _: Vec<kvclient::Attempt> = f0;}
        Error::NoAnswer {endpoint: f0, reason: f1, outcome: f2} => {let _: String = f0; let _: String = f1; let _:
            kvnode_api::types::Outcome = f2;}
        Error::BadAnswer {endpoint: f0, reason: f1, outcome: f2} => {let _: String = f0; let _: String = f1; let _:
            kvnode_api::types::Outcome = f2;}
        Error::KeyNotSendable {} => {}
    } }
    fn _traits() where Error: std::fmt::Debug + std::fmt::Display + std::error::Error + Send + Sync {}
    fn call_outcome(a0: &Error) { let _: kvnode_api::types::Outcome = Error::outcome(a0); }
    fn call_problem(a0: &Error) { let _: Option<&kvnode_api::types::Problem> = Error::problem(a0); }
};
const _: () = {
    use kvclient::Event;
    fn _match(it: Event) { match it {
        Event::Put {0: f0} => {let _: kvnode_api::types::ListItem = f0;}
        Event::Delete {0: f0} => {let _: kvnode_api::types::ListItem = f0;}
        Event::Reset {} => {}
        Event::Complete {} => {}
    } }
    fn _traits() where Event: Clone + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
};
const _: () = {
    use kvclient::Form;
    fn _match(it: Form) { match it {
        Form::Details {} => {}
        Form::Records {} => {}
    } }
    fn _traits() where Form: Clone + Copy + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
};
const _: () = {
    use kvclient::Found;
    fn _build() -> Found { Found { value: any::<bytes::Bytes>(), etag: any::<String>(), content_type:
            any::<Option<String>>(), content_encoding: any::<Option<String>>(), expires_at: any::<Option<String>>(),
            epoch: any::<u64>() } }
    fn _traits() where Found: Clone + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
};
const _: () = {
    use kvclient::ListQuery;
    fn _build() -> ListQuery { ListQuery { prefix: any::<Vec<u8>>(), start: any::<Option<Vec<u8>>>(), end:
            any::<Option<Vec<u8>>>(), limit: any::<Option<usize>>(), cursor: any::<Option<String>>(), values:
            any::<bool>(), form: any::<Option<kvclient::Form>>(), consistency: any::<Option<kvclient::Consistency>>(),
            timeout: any::<Option<std::time::Duration>>() } }
    fn _traits() where ListQuery: Clone + std::fmt::Debug + Default + Send + Sync {}
};
const _: () = {
    use kvclient::Lock;
    fn _traits() where Lock: Send + Sync {}
    fn call_fencing_token(a0: &Lock) { let _: &str = Lock::fencing_token(a0); }
    fn call_remaining(a0: &Lock) { let _: std::time::Duration = Lock::remaining(a0); }
    async fn call_run<T>(a0: &mut Lock, a1: impl std::future::Future<Output = T>) { let _: Result<T, kvclient::Lost> =
            Lock::run(a0, a1).await; }
    async fn call_keep(a0: &mut Lock) { let _: kvclient::Lost = Lock::keep(a0).await; }
    async fn call_renew(a0: &mut Lock) { let _: Result<(), kvclient::Lost> = Lock::renew(a0).await; }
    async fn call_release(a0: Lock) { let _: Result<bool, kvclient::WriteError> = Lock::release(a0).await; }
};
const _: () = {
    use kvclient::Lost;
    fn _build() -> Lost { Lost {  } }
    fn _traits() where Lost: Clone + Copy + std::fmt::Debug + std::fmt::Display + Eq + std::error::Error + PartialEq +
            Send + Sync {}
};
const _: () = {
    use kvclient::Mirror;
    fn _traits() where Mirror: Send + Sync {}
    fn call_values(a0: &Mirror) { let _: &std::collections::BTreeMap<Vec<u8>, bytes::Bytes> = Mirror::values(a0); }
    async fn call_changed(a0: &mut Mirror) { let _: Result<(), kvclient::Error> = Mirror::changed(a0).await; }
};
const _: () = {
    use kvclient::Options;
    fn _build() -> Options { Options { consistency: any::<Option<kvclient::Consistency>>(), timeout:
            any::<Option<std::time::Duration>>() } }
    fn _traits() where Options: Clone + Copy + std::fmt::Debug + Default + Send + Sync {}
};
const _: () = {
    fn _alias(it: kvclient::Page) -> kvnode_api::types::ListDocument { it }
};
const _: () = {
    use kvclient::Probe;
    fn _build() -> Probe { Probe { ok: any::<bool>(), text: any::<String>() } }
    fn _traits() where Probe: Clone + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
};
const _: () = {
    use kvclient::PutOptions;
    fn _build() -> PutOptions { PutOptions { options: any::<kvclient::Options>(), content_type: any::<Option<String>>(),
            ttl: any::<Option<std::time::Duration>>() } }
    fn _traits() where PutOptions: Clone + std::fmt::Debug + Default + Send + Sync {}
};
const _: () = {
    use kvclient::Receipt;
    fn _build() -> Receipt { Receipt { created: any::<bool>(), etag: any::<String>(), replicas_acked: any::<usize>(),
            replicas_total: any::<usize>(), zones_acked: any::<usize>(), epoch: any::<u64>() } }
    fn _traits() where Receipt: Clone + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
};
const _: () = {
    use kvclient::Renewed;
    fn _match(it: Renewed) { match it {
        Renewed::Done {etag: f0} => {let _: String = f0;}
        Renewed::Absent {} => {}
        Renewed::NotMet {etag: f0} => {let _: Option<String> = f0;}
    } }
    fn _traits() where Renewed: Clone + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
};
const _: () = {
    use kvclient::Scan;
    fn _traits() where Scan: Send + Sync {}
    async fn call_next_entry(a0: &mut Scan) { let _: Result<Option<(Vec<u8>, bytes::Bytes)>, kvclient::Error> =
            Scan::next_entry(a0).await; }
};
const _: () = {
    use kvclient::Watching;
    fn _traits() where Watching: Send + Sync {}
    fn call_cursor(a0: &Watching) { let _: Option<&str> = Watching::cursor(a0); }
    fn call_from(a0: Watching, a1: Option<String>) { let _: Watching = Watching::from(a0, a1); }
    fn call_next_event(a0: &mut Watching) { let _: futures_core::future::BoxFuture<'_, Result<kvclient::Event,
            kvclient::Error>> = Watching::next_event(a0); }
};
const _: () = {
    use kvclient::When;
    fn _match(it: When) { match it {
        When::Absent {} => {}
        When::Present {} => {}
        When::Is {0: f0} => {let _: String = f0;}
    } }
    fn _traits() where When: Clone + std::fmt::Debug + Eq + PartialEq + Send + Sync {}
};
const _: () = {
    use kvclient::WriteError;
    fn _match(it: WriteError) { match it {
        WriteError::NotApplied {0: f0} => {let _: kvclient::Error = f0;}
        WriteError::Unknown {0: f0} => {let _: kvclient::Error = f0;}
        WriteError::Contended {} => {}
    _ => {} } }
    fn _traits() where WriteError: std::fmt::Debug + std::fmt::Display + std::error::Error + Send + Sync {}
};
const _: () = {
    use kvclient::line::Line;
    fn _build() -> Line { Line { key: any::<String>(), value: any::<String>(), content_type: any::<Option<String>>(),
            content_encoding: any::<Option<String>>(), expires_at: any::<Option<String>>() } }
    fn _traits() where Line: Clone + std::fmt::Debug + Eq + PartialEq + Send + serde::Serialize + Sync {}
    fn call_of(a0: kvnode_api::types::ListItem) { let _: Option<Line> = Line::of(a0); }
    fn call_write(a0: &Line, a1: &mut Vec<u8>) { let _: () = Line::write(a0, a1); }
    fn call_read(a0: &[u8]) { let _: Result<(Line, Vec<String>), kvclient::line::LineError> = Line::read(a0); }
};
const _: () = {
    use kvclient::line::LineError;
    fn _match(it: LineError) { match it {
        LineError::Form {reason: f0} => {let _: String = f0;}
        LineError::Key {reason: f0} => {let _: String = f0;}
        LineError::Value {reason: f0} => {let _: String = f0;}
        LineError::Expiry {} => {}
    } }
    fn _traits() where LineError: Clone + std::fmt::Debug + std::fmt::Display + Eq + std::error::Error + PartialEq +
            Send + Sync {}
};
