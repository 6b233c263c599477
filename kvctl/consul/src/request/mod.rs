//! Parses an HTTP request into an operation, as Consul's API documentation describes it. Pure.
//!
//! Like Consul, it ignores unknown parameters. That covers `stale`, `consistent` and `cached`, since every read is
//! from a quorum.

mod fields;
mod path;
mod transaction;

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use kvnode_api::key_text;
use protocol::key::Key;
use serde_json::Value;

use self::fields::Fields;
use crate::engine::{Detail, Subject};
use crate::failure::{Denial, Failure};
use crate::limits::{DEFAULT_WAIT, MAX_SESSION_NAME_BYTES, MAX_TRANSACTION_BYTES, MAX_VALUE_BYTES, MAX_WAIT};
use crate::rules::{PutAction, Write};
use crate::session::{Behavior, MAX_LOCK_DELAY_MILLIS, SessionId, SessionSettings};
use crate::transaction::Step;

const TRANSACTION_PATH: &str = "/v1/txn";
/// Consul's default.
const DEFAULT_LOCK_DELAY: Duration = Duration::from_secs(15);
/// Up to Consul's maximum of a day.
const TTL_MILLIS: std::ops::RangeInclusive<u32> = 1000..=86_400_000;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Route {
    Leader,
    Agent,
    /// To this path and query.
    Redirect(String),
    Cluster {
        token: String,
        operation: Operation,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Read(Query),
    Write { key: Vec<u8>, write: Write },
    Transaction { key: Vec<u8>, steps: Vec<Step> },
    DeletePrefix(Vec<u8>),
    CreateSession(SessionSettings),
    RenewSession(SessionId),
    DestroySession(SessionId),
    SessionInfo(SessionId),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Query {
    pub(crate) subject: Subject,
    /// Whether a key's value is the whole response.
    pub(crate) is_raw: bool,
    /// The index that the client has; 0 if it does not want to wait.
    pub(crate) known: u64,
    pub(crate) wait: Duration,
}

struct Parameters<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl Parameters<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_ref())
    }

    fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    fn number(&self, name: &str) -> Result<Option<u64>, Failure> {
        let invalid = |_| Failure::Invalid(format!("{name} must be a whole number from 0 to {}", u64::MAX));
        self.get(name).map(|text| text.parse().map_err(invalid)).transpose()
    }

    /// Spring's client starts with -1.
    fn known_index(&self) -> Result<u64, Failure> {
        if matches!(self.get("index"), None | Some("" | "-1")) { Ok(0) } else { Ok(self.number("index")?.unwrap_or(0)) }
    }

    fn check_at_most_one(&self, names: &[&str]) -> Result<(), Failure> {
        if names.iter().filter(|name| self.has(name)).count() > 1 {
            return Err(Failure::Invalid(format!("conflicting parameters; use only one of {}", names.join(", "))));
        }
        Ok(())
    }
}

pub(crate) fn max_body_bytes(head: &Parts) -> usize {
    if head.uri.path() == TRANSACTION_PATH { MAX_TRANSACTION_BYTES } else { MAX_VALUE_BYTES }
}

pub(crate) fn value_too_large() -> Failure {
    Failure::TooLarge(format!("the value is too large; use at most {MAX_VALUE_BYTES} bytes"))
}

pub(crate) fn parse(head: &Parts, body: Bytes, datacenter: &str) -> Result<Route, Failure> {
    if let Some(location) = path::redirect_of(&head.uri) {
        return Ok(Route::Redirect(location));
    }
    let parameters = Parameters(form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).collect());
    check_scope(head, &parameters, datacenter)?;

    let path = head.uri.path();
    let mut segments = path.strip_prefix("/v1/").unwrap_or_default().splitn(2, '/');
    let area = segments.next().unwrap_or_default();
    let rest = segments.next().unwrap_or_default();
    let (action, id) = rest.split_once('/').unwrap_or((rest, ""));

    let operation = match (head.method.as_str(), area, action) {
        ("GET", "status", _) if rest == "leader" => return Ok(Route::Leader),
        ("GET", "agent", _) if rest == "self" => return Ok(Route::Agent),
        ("GET", "kv", _) => parse_read(rest, &parameters),
        ("PUT", "kv", _) => parse_put(rest, &parameters, body),
        ("DELETE", "kv", _) => parse_delete(rest, &parameters),
        ("PUT", ..) if path == TRANSACTION_PATH => transaction::parse(&body),
        ("PUT", "session", "create") if id.is_empty() => parse_session(&body).map(Operation::CreateSession),
        ("PUT", "session", "renew") => parse_id(id).map(Operation::RenewSession),
        ("PUT", "session", "destroy") => parse_id(id).map(Operation::DestroySession),
        // To respond at once would make the client spin.
        ("GET", "session", "info") if parameters.known_index()? != 0 => {
            Err(Failure::Unsupported("kvstore has no blocking queries of sessions; watch a key instead".to_owned()))
        }
        ("GET", "session", "info") => parse_id(id).map(Operation::SessionInfo),
        _ => {
            let route = route_name(head);
            return Err(Failure::Unsupported(format!("kvstore serves only Consul's keys and sessions, not {route}")));
        }
    };
    Ok(Route::Cluster { token: find_token(head, &parameters)?, operation: operation? })
}

/// Returns the method and the fixed start of the path, without any key, id or query.
pub(crate) fn route_name(head: &Parts) -> String {
    const MAX_CHARS: usize = 80;

    let path = head.uri.path();
    let fixed_segments = if path.starts_with("/v1/") && !path.starts_with("/v1/kv/") { 3 } else { 2 };
    let segments: Vec<&str> = path.split('/').skip(1).take(fixed_segments).collect();
    format!("{} /{}", head.method, segments.join("/")).chars().take(MAX_CHARS).collect()
}

fn header<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name)?.to_str().ok()
}

/// Refuses a request for another datacenter, namespace or partition, which would otherwise get the keys of this one.
fn check_scope(head: &Parts, parameters: &Parameters<'_>, datacenter: &str) -> Result<(), Failure> {
    if parameters.get("dc").is_some_and(|name| !name.is_empty() && name != datacenter) {
        return Err(Failure::Unsupported(format!(
            "the proxy serves only the datacenter {datacenter}; start it with the client's --datacenter"
        )));
    }

    for (what, given) in [
        ("namespace", parameters.get("ns")),
        ("namespace", header(head, "x-consul-namespace")),
        ("partition", parameters.get("partition")),
        ("partition", header(head, "x-consul-partition")),
    ] {
        if given.is_some_and(|name| !name.is_empty() && name != "default") {
            return Err(Failure::Unsupported(format!("kvstore has only the {what} default; name that one or none")));
        }
    }
    Ok(())
}

fn find_token(head: &Parts, parameters: &Parameters<'_>) -> Result<String, Failure> {
    let authorization = header(head, "authorization").and_then(|text| text.split_once(' '));
    let bearer = authorization.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map(|(_, token)| token);
    let candidates = [parameters.get("token"), header(head, "x-consul-token"), bearer];
    let token = candidates.into_iter().flatten().map(str::trim).find(|token| !token.is_empty());
    let missing = "the request has no token; set CONSUL_HTTP_TOKEN to a kvstore token";
    token.map(str::to_owned).ok_or_else(|| Failure::Denied(Denial::Token, missing.to_owned()))
}

fn parse_prefix(text: &str) -> Result<Vec<u8>, Failure> {
    let prefix = key_text::decode(text.as_bytes()).map_err(|error| Failure::Invalid(format!("the key: {error}")))?;
    check_length(prefix.into_owned())
}

fn parse_key(text: &str) -> Result<Vec<u8>, Failure> {
    check_key(parse_prefix(text)?)
}

fn check_length(prefix: Vec<u8>) -> Result<Vec<u8>, Failure> {
    if prefix.len() > Key::MAX_BYTES {
        return Err(Failure::Invalid(format!("the key is too long; use at most {} bytes", Key::MAX_BYTES)));
    }
    Ok(prefix)
}

fn check_key(key: Vec<u8>) -> Result<Vec<u8>, Failure> {
    if matches!(key.as_slice(), b"" | b"." | b"..") {
        return Err(Failure::Invalid("the key is missing, or is . or ..; name one".to_owned()));
    }
    check_length(key)
}

fn parse_id(text: &str) -> Result<SessionId, Failure> {
    SessionId::parse(text)
        .ok_or_else(|| Failure::Invalid("invalid session id; use the UUID from /v1/session/create".to_owned()))
}

fn parse_read(name: &str, parameters: &Parameters<'_>) -> Result<Operation, Failure> {
    let subject = if parameters.has("keys") {
        // Consul keeps accepting the spelling of its first releases.
        let separator = parameters.get("separator").or(parameters.get("seperator")).unwrap_or_default().to_owned();
        Subject::Prefix { prefix: parse_prefix(name)?, detail: Detail::Names { separator } }
    } else if parameters.has("recurse") {
        Subject::Prefix { prefix: parse_prefix(name)?, detail: Detail::Entries }
    } else {
        Subject::Key(parse_key(name)?)
    };
    let is_raw = matches!(subject, Subject::Key(_)) && parameters.has("raw");

    let wait = match parameters.get("wait") {
        None | Some("") => Duration::ZERO,
        Some(text) => parse_duration(text).ok_or_else(|| invalid_duration("wait"))?,
    };
    let wait = if wait.is_zero() { DEFAULT_WAIT } else { wait.min(MAX_WAIT) };
    Ok(Operation::Read(Query { subject, is_raw, known: parameters.known_index()?, wait }))
}

fn parse_put(name: &str, parameters: &Parameters<'_>, value: Bytes) -> Result<Operation, Failure> {
    parameters.check_at_most_one(&["cas", "acquire", "release"])?;
    let action = match (parameters.get("acquire"), parameters.get("release")) {
        (Some(id), _) => PutAction::Acquire(parse_id(id)?),
        (_, Some(id)) => PutAction::Release(parse_id(id)?),
        _ => PutAction::Set { cas: parameters.number("cas")? },
    };
    let flags = parameters.number("flags")?.unwrap_or(0);
    Ok(Operation::Write { key: parse_key(name)?, write: Write::Put { value, flags, action } })
}

fn parse_delete(name: &str, parameters: &Parameters<'_>) -> Result<Operation, Failure> {
    parameters.check_at_most_one(&["cas", "recurse"])?;
    if parameters.has("recurse") {
        return parse_prefix(name).map(Operation::DeletePrefix);
    }
    Ok(Operation::Write { key: parse_key(name)?, write: Write::Delete { cas: parameters.number("cas")? } })
}

fn parse_session(body: &[u8]) -> Result<SessionSettings, Failure> {
    let invalid = |message: &str| Failure::Invalid(message.to_owned());
    let body = if body.trim_ascii().is_empty() { b"{}" } else { body };
    let object = serde_json::from_slice(body)
        .map_err(|error| Failure::Invalid(format!("the session must be a JSON object: {error}")))?;
    let fields = Fields(&object);

    // Consul adds `serfHealth` by default, so clients name it without relying on it.
    for checks in ["Checks", "NodeChecks", "ServiceChecks"].into_iter().filter_map(|name| fields.get(name)) {
        if !checks.as_array().is_some_and(|checks| checks.iter().all(|check| check == "serfHealth")) {
            return Err(invalid("kvstore has no health checks; create the session with only a TTL"));
        }
    }

    let ttl_text = fields.text("TTL")?;
    let ttl_millis = parse_duration(ttl_text).map(to_millis).filter(|millis| TTL_MILLIS.contains(millis));
    let ttl_millis = ttl_millis.ok_or_else(|| {
        invalid("a session needs a TTL, because kvstore has no health checks; give one from 1s to 24h")
    })?;

    let behavior = match fields.text("Behavior")? {
        "" => Behavior::Release,
        name => Behavior::parse(name).ok_or_else(|| invalid("Behavior must be release or delete"))?,
    };
    let lock_delay = fields.get("LockDelay").map_or(Some(DEFAULT_LOCK_DELAY), parse_lock_delay);
    let lock_delay_millis =
        to_millis(lock_delay.ok_or_else(|| invalid_duration("LockDelay"))?).min(MAX_LOCK_DELAY_MILLIS);

    let name = fields.text("Name")?;
    if name.len() + ttl_text.len() > MAX_SESSION_NAME_BYTES {
        return Err(Failure::Invalid(format!("Name and TTL may have at most {MAX_SESSION_NAME_BYTES} bytes together")));
    }
    Ok(SessionSettings {
        name: name.to_owned(),
        ttl_text: ttl_text.to_owned(),
        ttl_millis,
        behavior,
        lock_delay_millis,
    })
}

/// Consul takes a small number as seconds, and a large one as nanoseconds.
fn parse_lock_delay(value: &Value) -> Option<Duration> {
    match value.as_u64() {
        Some(seconds @ ..1000) => Some(Duration::from_secs(seconds)),
        Some(nanos) => Some(Duration::from_nanos(nanos)),
        None => parse_duration(value.as_str()?),
    }
}

/// Rounds up, so that no delay is shortened.
fn to_millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX)
}

fn invalid_duration(name: &str) -> Failure {
    Failure::Invalid(format!("{name} must be a duration such as 500ms, 15s or 1m30s"))
}

/// Parses a duration in Go's syntax, which unlike the nodes' has fractions and several terms.
fn parse_duration(mut text: &str) -> Option<Duration> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    if text == "0" {
        return Some(Duration::ZERO);
    }

    let mut total = Duration::ZERO;
    loop {
        let (number, rest) = text.split_at(text.find(|c| !is_numeric(c))?);
        let (unit, rest) = rest.split_at(rest.find(is_numeric).unwrap_or(rest.len()));
        let unit_seconds = match unit {
            "ns" => 1e-9,
            "us" | "µs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return None,
        };
        total = total.checked_add(Duration::try_from_secs_f64(number.parse::<f64>().ok()? * unit_seconds).ok()?)?;

        if rest.is_empty() {
            return Some(total);
        }
        text = rest;
    }
}
