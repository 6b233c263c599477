//! Conditional writes over HTTP: `If-Match`, `If-None-Match: *` and the idempotency key (RFC 9110 section 13).
//!
//! A failed condition returns 412 with the current ETag. A condition that cannot be evaluated atomically with the write
//! is rejected, never ignored. This file parses conditions; the node evaluates them. A plain write with an
//! `Idempotency-Key` is parsed here too, and applied by `keyed_write`.

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use kvnode_api::headers::{KV_ISSUED, KV_SEQUENCE, KV_SESSION};
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::stamp::Stamp;
use sha2::{Digest as _, Sha256};

use super::idempotency_key::IdempotencyKey;
use super::issue_time::{self, Issued};
use super::keyed_write::KeyedWrite;
use super::outcome::{self, AppliedWrite, ConditionalOutcome, format_etag};
use super::query::DataQuery;
use super::state::Api;
use crate::api::problem::{ApiError, CONDITIONAL_WRITE, INVALID_HEADER, RATE_LIMITED, UNCONFIRMED};
use crate::api::response::header_value;
use crate::api::types::Outcome;
use crate::node::operation::{CasCondition, ConditionalWrite, OperationId, OperationOptions, PutValue, UpdateId};
use crate::node::service::NodeService;

pub(crate) use kvnode_api::headers::KV_OPERATION;

/// The maximum length of an idempotency key: several times that of a UUID.
const MAX_IDEMPOTENCY_KEY_BYTES: usize = 128;
/// Separates a session of conditional writes from an idempotency key with the same text (0) and from updates (1 to 3).
const SESSION_ID_SALT: u128 = 4;

/// A parsed write condition, with its idempotency key if there is one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ParsedCondition {
    /// `None` for a plain write with an `Idempotency-Key`.
    condition: Option<CasCondition>,
    id: Option<OperationId>,
    issued: Option<Issued>,
    standard_key: Option<IdempotencyKey>,
    session: Option<UpdateId>,
    has_weak_etag: bool,
}

/// The parsed headers of an update.
pub(super) struct UpdateHeaders {
    pub(super) condition: Option<CasCondition>,
    pub(super) name: Option<UpdateId>,
    pub(super) issued: Option<Issued>,
    pub(super) standard_key: Option<IdempotencyKey>,
}

/// The conditions of a write as text, from headers or from an operation of a batch.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RawConditions<'a> {
    pub(super) if_match: Option<&'a str>,
    pub(super) if_none_match: Option<&'a str>,
    pub(super) operation: Option<&'a str>,
    /// The request's issue time. It is ignored without `operation`.
    pub(super) issued: Option<Issued>,
    /// It is ignored with `operation`.
    pub(super) standard_key: Option<IdempotencyKey>,
}

/// Parses the condition in the headers. Returns `None` for a write that needs no Paxos vote.
pub(super) fn parse_write_headers(parts: &Parts, query: &DataQuery) -> Result<Option<ParsedCondition>, ApiError> {
    let headers = &parts.headers;
    if headers.contains_key(KV_SEQUENCE) {
        return Err(invalid_condition("kv-sequence is only for increments, renewals and puts with keep_ttl")
            .with_hint("give this write a kv-operation of its own, and number it with kv-session"));
    }
    let raw = raw_conditions_of(parts, query)?;
    let session = single_header(headers, &KV_SESSION)?.map(parse_session).transpose()?;
    if session.is_some() && (raw.operation.is_none() || raw.issued.is_none()) {
        return Err(invalid_condition("kv-session needs kv-operation and kv-issued"));
    }
    Ok(parse(raw, query.consistency)?.map(|conditional| ParsedCondition { session, ..conditional }))
}

/// Parses the issue time of a batch, which applies to all of its operations with an idempotency key.
pub(super) fn issue_time_of_batch(headers: &HeaderMap) -> Result<Option<Issued>, ApiError> {
    if headers.contains_key(KV_SESSION) {
        return Err(invalid_condition("kv-session is only for a conditional write of a single key"));
    }
    issue_time_of(headers)
}

fn issue_time_of(headers: &HeaderMap) -> Result<Option<Issued>, ApiError> {
    single_header(headers, &KV_ISSUED)?.map(Issued::parse).transpose()
}

/// Parses `Kv-Session`: the id of a client's session, and the number of this write in it.
fn parse_session(text: &str) -> Result<UpdateId, ApiError> {
    let parsed = text.rsplit_once(':').and_then(|(id, number)| {
        let id_hash = hash_idempotency_key(id).ok()?.0;
        // Retries are looked up by `slot`. The salt keeps a session apart from an idempotency key with the same text.
        let slot = id_hash ^ SESSION_ID_SALT;
        Some(UpdateId { slot, sequence: parse_sequence(number)? })
    });
    parsed.ok_or_else(|| {
        ApiError::new(INVALID_HEADER, "kv-session is not of the form ID:NUMBER").with_hint(format!(
            "the id has 1 to {MAX_IDEMPOTENCY_KEY_BYTES} characters, and the number is a positive 64-bit integer"
        ))
    })
}

fn parse_sequence(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number| *number > 0)
}

/// Parses the condition and the idempotency key of an update, which may have either without the other.
pub(super) fn parse_update_headers(parts: &Parts, query: &DataQuery) -> Result<UpdateHeaders, ApiError> {
    let headers = &parts.headers;
    if headers.contains_key(KV_SESSION) {
        return Err(invalid_condition("kv-session is only for conditional puts and deletes")
            .with_hint("an update takes its session id in kv-operation, and its number in kv-sequence"));
    }
    if query.consistency == Consistency::One {
        return Err(invalid_condition("an update needs a quorum, so it cannot be used with consistency=one"));
    }
    let raw = raw_conditions_of(parts, query)?;
    let condition = parse_condition(raw, query.consistency)?;
    let sequence = match single_header(headers, &KV_SEQUENCE)? {
        // The number 0 marks an update that belongs to no session.
        None => 0,
        Some(_) if raw.operation.is_none() => {
            return Err(invalid_condition("kv-sequence needs a session id in kv-operation"));
        }
        Some(text) => {
            parse_sequence(text).ok_or_else(|| invalid_condition("kv-sequence is not a positive 64-bit integer"))?
        }
    };
    let operation_id = raw.operation.map(hash_idempotency_key).transpose()?;
    let update_id = operation_id.map(|id| UpdateId { slot: id.0, sequence });
    Ok(UpdateHeaders { condition, name: update_id, issued: raw.issued, standard_key: raw.standard_key })
}

fn single_header<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, ApiError> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => {
            value.to_str().map(Some).map_err(|_| invalid_condition(format!("{name} is not plain text")))
        }
        (Some(_), Some(_)) => Err(invalid_condition(format!("{name} is given more than once"))),
    }
}

/// Collects a write's condition and idempotency headers, leaving ETags unparsed. A condition on a date is refused.
fn raw_conditions_of<'a>(parts: &'a Parts, query: &DataQuery) -> Result<RawConditions<'a>, ApiError> {
    let headers = &parts.headers;
    if headers.contains_key(header::IF_UNMODIFIED_SINCE) {
        return Err(invalid_condition("dates cannot distinguish two writes in the same second")
            .with_hint("use if-match with an ETag"));
    }
    let if_match = single_header(headers, &header::IF_MATCH)?;
    let if_none_match = single_header(headers, &header::IF_NONE_MATCH)?;
    let operation = single_header(headers, &KV_OPERATION)?;
    let issued = issue_time_of(headers)?;
    let standard_key = IdempotencyKey::of_request(parts, query)?;
    if issued.is_some() && operation.is_none() && standard_key.is_none() {
        return Err(invalid_condition("kv-issued needs an idempotency key in kv-operation"));
    }
    Ok(RawConditions { if_match, if_none_match, operation, issued, standard_key })
}

/// Parses the condition of a write and its idempotency key, which comes from `Kv-Operation` (`raw.operation`) or from
/// `Idempotency-Key` (`raw.standard_key`). Returns `None` for a write that needs no Paxos vote.
pub(super) fn parse(raw: RawConditions<'_>, consistency: Consistency) -> Result<Option<ParsedCondition>, ApiError> {
    let condition = parse_condition(raw, consistency)?;
    if condition.is_none() && raw.operation.is_some() {
        return Err(invalid_condition(
            "only a conditional write or an update can have an idempotency key in kv-operation",
        )
        .with_hint("for a plain write, use the header idempotency-key"));
    }
    // A plain write needs a vote only so that its retries are recognized, and a vote needs a quorum.
    let recognizes_retries = raw.standard_key.is_some() && consistency != Consistency::One;
    if condition.is_none() && !recognizes_retries {
        return Ok(None);
    }

    let has_weak_etag = raw.if_match.is_some_and(outcome::has_weak_etag);
    let id = raw.operation.map(hash_idempotency_key).transpose()?;
    // `Kv-Operation` takes precedence over `Idempotency-Key`, which carries its own issue time.
    let (issued, standard_key) = if id.is_some() { (raw.issued, None) } else { (None, raw.standard_key) };
    Ok(Some(ParsedCondition { condition, id, issued, standard_key, session: None, has_weak_etag }))
}

/// Parses `If-Match` and `If-None-Match`.
pub(super) fn parse_condition(
    raw: RawConditions<'_>,
    consistency: Consistency,
) -> Result<Option<CasCondition>, ApiError> {
    let condition = match (raw.if_match, raw.if_none_match) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => return Err(invalid_condition("if-match and if-none-match cannot be used together")),
        (None, Some("*")) => CasCondition::Absent,
        (None, Some(_)) => {
            return Err(invalid_condition("if-none-match of a write takes * only, for a key without a value"));
        }
        (Some("*"), None) => CasCondition::Present,
        (Some(list), None) => CasCondition::OneOf(parse_etag_list(list)?),
    };
    if consistency == Consistency::One {
        return Err(invalid_condition("a condition needs a quorum, so it cannot be used with consistency=one"));
    }
    Ok(Some(condition))
}

/// Adapts a refusal for lack of capacity. A 503 promises `not_applied`, which cannot be promised for a write with an
/// idempotency key: it may be a retry of one that took effect.
pub(super) fn adjust_overload_outcome(has_idempotency_key: bool, refused: ApiError) -> ApiError {
    if !has_idempotency_key {
        return refused;
    }
    // A 429 makes no such promise, so it keeps its status and only its outcome changes.
    if refused.kind() == RATE_LIMITED {
        return refused.with_outcome(Outcome::Unknown);
    }
    if refused.kind().status != StatusCode::SERVICE_UNAVAILABLE {
        return refused;
    }
    ApiError::new(UNCONFIRMED, "this node is overloaded and did not look up the idempotency key")
        .with_outcome(Outcome::Unknown)
        .with_hint("send the same request again, to any node")
}

fn invalid_condition(detail: impl Into<std::borrow::Cow<'static, str>>) -> ApiError {
    ApiError::new(CONDITIONAL_WRITE, detail)
}

/// Parses a list of ETags into stamps. Weak ETags and foreign formats are dropped, so they match nothing.
fn parse_etag_list(list: &str) -> Result<Vec<Stamp>, ApiError> {
    let etags: Vec<&str> = list.split(',').map(str::trim).collect();
    if etags.len() > CasCondition::MAX_STAMPS {
        return Err(invalid_condition(format!("if-match takes at most {} ETags", CasCondition::MAX_STAMPS)));
    }
    let is_quoted = |etag: &str| unquote(etag.strip_prefix("W/").unwrap_or(etag)).is_some();
    if let Some(bare) = etags.iter().find(|etag| !is_quoted(etag)) {
        return Err(invalid_condition(format!("{bare:?} is not an ETag"))
            .with_hint("include the quotes, which are part of the ETag"));
    }
    Ok(etags.iter().filter_map(|etag| unquote(etag)?.parse().ok()).collect())
}

fn unquote(text: &str) -> Option<&str> {
    text.strip_prefix('"')?.strip_suffix('"')
}

/// Hashes an idempotency key, which may be any text, into the fixed-size id that replicas receive and store.
fn hash_idempotency_key(text: &str) -> Result<OperationId, ApiError> {
    if !(1..=MAX_IDEMPOTENCY_KEY_BYTES).contains(&text.len()) {
        return Err(invalid_condition(format!("an idempotency key has 1 to {MAX_IDEMPOTENCY_KEY_BYTES} characters")));
    }
    let digest = Sha256::digest(text.as_bytes());
    let bytes = digest.first_chunk::<16>().copied().unwrap_or_default();
    Ok(OperationId(u128::from_be_bytes(bytes)))
}

/// Puts the value, or deletes the key if it is `None`, provided that the condition holds. A write without a
/// condition comes here only so that its retries are recognized, by the `id` and issue time of its idempotency key.
pub(super) async fn write<S: NodeService>(
    api: &Api<S>,
    key: Key,
    conditional: ParsedCondition,
    value: Option<PutValue>,
    options: OperationOptions,
) -> Result<AppliedWrite, ApiError> {
    let ParsedCondition { condition, mut id, mut issued, standard_key, session, has_weak_etag } = conditional;
    // The id from a standard `Idempotency-Key` header also covers the value, so another value is a new write.
    if let Some(standard_key) = standard_key {
        let value_bytes = value.as_ref().map_or(&[][..], |value| &value.bytes);
        id = Some(standard_key.with_part(value_bytes).id);
        issued = standard_key.issued;
    }
    let issued = issue_time::check(&api.node, &api.shared.time, issued)?;
    let Some(condition) = condition else { return KeyedWrite { id, issued, value }.apply(api, key, options).await };

    let write = ConditionalWrite { condition, id, issued, session, value };
    match outcome::write_if(api, key, write, options).await? {
        ConditionalOutcome::Applied(applied) => Ok(applied),
        ConditionalOutcome::NotMet { current: None, epoch } => Err(outcome::no_value_error().with_epoch(epoch.0)),
        ConditionalOutcome::NotMet { current: Some(stamp), epoch } => {
            let refused = outcome::if_match_error("the key has another value", has_weak_etag);
            Err(refused.with_epoch(epoch.0).with_header(header::ETAG, etag_header(stamp)))
        }
    }
}

fn etag_header(stamp: Stamp) -> HeaderValue {
    header_value(format_etag(stamp))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(if_match: Option<&str>, if_none_match: Option<&str>, expected: Result<Option<CasCondition>, &str>) {
        let parsed = parse(RawConditions { if_match, if_none_match, ..RawConditions::default() }, Consistency::Quorum);
        let parsed = parsed.map(|found| found.and_then(|conditional| conditional.condition));
        match (parsed, expected) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected),
            (Err(refused), Err(expected)) => {
                let problem = refused.into_problem(None);
                assert!(problem.status == 400 && problem.detail.contains(expected), "{problem:?}");
            }
            (found, _) => panic!("{if_match:?} {if_none_match:?}: {found:?}"),
        }
    }

    #[test]
    fn conditions_are_read_or_refused() {
        let one = Stamp { time: 1, writer: 0xa, rmw: 0 };
        check(None, None, Ok(None));
        check(None, Some("*"), Ok(Some(CasCondition::Absent)));
        check(Some("*"), None, Ok(Some(CasCondition::Present)));
        check(Some("\"1-a-0\""), None, Ok(Some(CasCondition::OneOf(vec![one]))));
        check(Some("W/\"1-a-0\", \"other\" , \"1-a-0\""), None, Ok(Some(CasCondition::OneOf(vec![one]))));
        check(Some("1-a-0"), None, Err("not an ETag"));
        check(Some(&vec!["\"1-a-0\""; 17].join(",")), None, Err("at most 16"));
        check(None, Some("\"1-a-0\""), Err("takes * only"));
        check(Some("*"), Some("*"), Err("cannot be used together"));
    }

    #[test]
    fn idempotency_key_requires_condition_and_condition_requires_quorum() {
        let named = RawConditions { operation: Some("n"), ..RawConditions::default() };
        assert!(parse(named, Consistency::Quorum).is_err());
        let create = RawConditions { if_none_match: Some("*"), ..named };
        assert!(parse(create, Consistency::One).is_err());
        let of = |operation| parse(RawConditions { operation, ..create }, Consistency::All).expect("it is valid");
        assert_eq!(of(Some("n")), of(Some("n")));
        assert_ne!(of(Some("n")), of(Some("m")));
        assert!(parse(RawConditions { operation: Some(&"n".repeat(129)), ..create }, Consistency::All).is_err());
    }

    #[test]
    fn shed_write_with_idempotency_key_has_unknown_outcome() {
        let problem = |has_idempotency_key| {
            adjust_overload_outcome(has_idempotency_key, ApiError::overloaded("operations")).into_problem(None)
        };
        assert_eq!((problem(false).status, problem(false).outcome), (503, Outcome::NotApplied));
        assert_eq!(problem(true).outcome, Outcome::Unknown);
        assert_ne!(problem(true).status, 503);
    }
}
