//! Generates the OpenAPI 3.1 description from the handlers and the JSON types.
//!
//! It is compiled only for tests, one of which keeps `docs/openapi.json` equal to it. Nodes serve that file, so product
//! builds do not compile the generator.

mod by_query;
mod constraints;
mod errors;
mod head;
pub(super) mod watch;

use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{KnownFormat, ObjectBuilder, RefOr, Schema, SchemaFormat, Type};
use utoipa::{IntoParams, Modify, OpenApi, ToResponse, ToSchema};

use self::by_query::AddKeyInQueryPath;
use self::constraints::TightenSchemas;
use self::errors::AddErrorResponses;
use self::head::AddHeadOperation;
use crate::api::types::{self, Problem};

/// Any error.
#[derive(ToResponse)]
#[response(
    description = "An error (RFC 9457); `outcome` says whether the operation may have been applied",
    content_type = "application/problem+json"
)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct ProblemAnswer(#[to_schema] Problem);

/// The key in the path.
#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct KeyPath {
    /// The key, 1 to 1024 bytes, percent-encoded once in the path; `/` needs no encoding
    #[param(min_length = 1, max_length = 1024)]
    key: String,
}

/// Parameters of every operation on data.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct Data {
    /// Replicas to wait for; `quorum` if absent
    #[param(inline)]
    consistency: Option<Level>,
    /// Time limit, `100ms` to `30s`, such as `1s500ms`; 2 s if absent. Values down to `1ms` are accepted but are
    /// usually too short
    #[param(
        pattern = "^(0*([1-9][0-9]{2,3}|[12][0-9]{4}|30000)ms|0*([1-9]|[12][0-9]|30)s|0*([1-9]|[12][0-9])s0*[0-9]{1,3}ms)$"
    )]
    timeout: Option<String>,
}

/// Replicas to wait for.
#[derive(ToSchema)]
#[schema(rename_all = "lowercase")]
#[expect(dead_code, reason = "only its derived description is used")]
enum Level {
    /// Any one: may be old.
    One,
    /// More than half: linearizable.
    Quorum,
    /// Every one.
    All,
}

/// The data that a listing returns for each key besides its ETag and expiry time.
#[derive(ToSchema)]
#[schema(rename_all = "lowercase")]
#[expect(dead_code, reason = "only its derived description is used")]
enum Form {
    /// Size, type and coding of the value.
    Details,
    /// These and the value: all that is stored.
    Records,
}

/// The bytes of a value.
#[derive(ToSchema)]
#[schema(value_type = String, format = Binary)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct RawValue(Vec<u8>);

/// The bytes of a Terraform state.
pub(super) struct RawState;

impl utoipa::PartialSchema for RawState {
    fn schema() -> RefOr<Schema> {
        let binary = SchemaFormat::KnownFormat(KnownFormat::Binary);
        ObjectBuilder::new().schema_type(Type::String).format(Some(binary)).min_length(Some(1)).into()
    }
}

impl ToSchema for RawState {}

/// The query parameter that only reads accept.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct Explain {
    /// `true`: return the key's state on each replica as JSON; needs the role admin
    explain: Option<bool>,
}

/// The query parameter that only batches accept.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct Restore {
    /// `true`: a closed cluster writes the creates without a consensus round; any other create gets 409
    restore: Option<bool>,
}

/// The conditional headers of a read. Any text is accepted, and a malformed ETag simply does not match.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct Conditions {
    /// ETags that the client has cached
    #[param(rename = "If-None-Match", nullable = false)]
    if_none_match: Option<String>,
    /// The value must have one of these ETags; otherwise the status is 412
    #[param(rename = "If-Match", nullable = false)]
    if_match: Option<String>,
    /// `lease`: reads a lock ahead of the token's other requests; a value of over 16 KiB gets 413
    #[param(rename = "Kv-Priority", nullable = false)]
    kv_priority: Option<String>,
}

/// The query parameter that only writes accept.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct TimeToLive {
    /// Time to live, for example `60s` or `1h30m`, at most ten years; no expiry if absent
    #[param(
        min_length = 2,
        pattern = "^(0*[1-9][0-9]{0,2}d)?(0*[1-9][0-9]{0,3}h)?(0*[1-9][0-9]{0,5}m)?(0*[1-9][0-9]{0,7}s)?(0*[1-9][0-9]{0,9}ms)?$"
    )]
    ttl: Option<String>,
}

/// The query parameter that only puts accept.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct KeepTtl {
    /// `true`: keep the current expiry time; `ttl` then applies only if the put creates the key
    keep_ttl: Option<bool>,
}

/// Parameters of an update by POST.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct Update {
    /// `increment` adds to a decimal number, with `ttl` only for a key that it creates; `renew` needs `ttl`
    #[param(pattern = "^(increment|renew)$")]
    op: String,
    /// The amount that `increment` adds; 1 if absent
    by: Option<i64>,
}

/// The header that numbers updates.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct Sequence {
    /// For updates only: makes `Kv-Operation` a session id, and numbers the session's updates in increasing order
    #[param(rename = "Kv-Sequence", nullable = false, pattern = "^[1-9][0-9]{0,17}$")]
    kv_sequence: Option<String>,
}

/// The headers that make retries safe.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct Retries {
    /// A new UUID for each write, the same in every attempt: the write is then applied at most once, unless it has
    /// `consistency=one`. The time in a version 7 UUID takes the place of `Kv-Issued`. With any other text, all attempts
    /// must arrive within 60 s
    #[param(rename = "Idempotency-Key", nullable = false)]
    idempotency_key: Option<String>,
    /// With an idempotency key: the latest `Kv-Time` plus the whole seconds since, the same in every attempt. A time
    /// over 50 s old or over 1 s ahead gets 409 `stale-request`
    #[param(rename = "Kv-Issued", nullable = false, pattern = "^[1-3][0-9]{9}$")]
    kv_issued: Option<String>,
}

/// The header that numbers conditional writes.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct WriteSession {
    /// `ID:NUMBER`, for a conditional write with `Kv-Operation` and `Kv-Issued`. A session sends one write to a key at
    /// a time, with increasing numbers, and the key stores only its last result
    #[param(rename = "Kv-Session", nullable = false, pattern = "^[!-~]{1,128}:[1-9][0-9]{0,17}$")]
    kv_session: Option<String>,
}

/// The query parameter for clients that encode a query like a form.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct PlusSign {
    /// `space`: a `+` in the query is a space. Always send it if your library encodes a space that way, as Go, Python and
    /// `URLSearchParams` do
    #[param(pattern = "^space$")]
    plus: Option<String>,
}

/// Parameters of a listing.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct ListKeys {
    /// Only keys with this prefix, percent-encoded once in the query
    #[param(max_length = 1025)]
    prefix: Option<String>,
    /// First key, inclusive; must sort before `end`. At most 1025 bytes, one more than a key
    #[param(max_length = 1025)]
    start: Option<String>,
    /// Stop before this key (exclusive)
    #[param(max_length = 1025)]
    end: Option<String>,
    /// Maximum number of keys per page, 1 to 1000, or to 100 with values; 100 if absent
    #[param(minimum = 1, maximum = 1000)]
    limit: Option<u32>,
    /// `next` from the previous page
    #[param(
        max_length = 1367,
        pattern = "^([A-Za-z0-9_-]{4})*([A-Za-z0-9_-]{2}[AEIMQUYcgkosw048]|[A-Za-z0-9_-][AQgw])?$"
    )]
    cursor: Option<String>,
    /// `true`: include the values
    values: Option<bool>,
    /// Group keys that contain these bytes after the prefix, and return the groups as `prefixes`
    #[param(min_length = 1, max_length = 1024)]
    delimiter: Option<String>,
    /// `true`: return only a `count` of the keys. Not with `limit`, `values`, `form` or `delimiter`
    count: Option<bool>,
    /// Use `watchKeys` instead: the response is then an event stream, for whose end a generated client waits forever
    #[deprecated]
    watch: Option<bool>,
    /// With `watch` and instead of `prefix`: watch exactly this key
    #[deprecated]
    #[param(min_length = 1, max_length = 1024)]
    key: Option<String>,
    /// `false`: with `watch`, skip the current values and send only changes
    #[deprecated]
    present: Option<bool>,
    /// Additional data to return for each key; `records` returns up to 1000 values per page
    #[param(inline)]
    form: Option<Form>,
    /// Replicas to read for each partition; `quorum` if absent. With `one`, keys may be stale, missing or already
    /// deleted
    #[param(inline)]
    consistency: Option<Level>,
    /// Time limit, `100ms` to `30s`, such as `1s500ms`; 2 s if absent. Values down to `1ms` are accepted but are
    /// usually too short
    #[param(
        pattern = "^(0*([1-9][0-9]{2,3}|[12][0-9]{4}|30000)ms|0*([1-9]|[12][0-9]|30)s|0*([1-9]|[12][0-9])s0*[0-9]{1,3}ms)$"
    )]
    timeout: Option<String>,
}

/// Headers that make a write conditional.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct WriteConditions {
    /// Only if the current value has one of these ETags, 16 at most; `*` matches any value
    #[param(
        rename = "If-Match",
        nullable = false,
        pattern = r#"^(\*|(W/)?"[!#-+\-.-~]*"( *, *(W/)?"[!#-+\-.-~]*"){0,15})$"#
    )]
    if_match: Option<String>,
    /// `*`: only if the key does not exist
    #[param(rename = "If-None-Match", nullable = false, pattern = r"^\*$")]
    if_none_match: Option<String>,
    /// Idempotency key of a conditional write or an update, 1 to 128 characters; a retry with the same key is applied
    /// only once, and a different request gets 422. It takes precedence over `Idempotency-Key`
    #[param(rename = "Kv-Operation", nullable = false, pattern = "^[!-~]([ -~]{0,126}[!-~])?$")]
    kv_operation: Option<String>,
    /// `lease`, with `If-Match`: renews or releases a lock ahead of the token's other requests
    #[param(rename = "Kv-Priority", nullable = false)]
    kv_priority: Option<String>,
}

/// Parameters of a probe.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only its derived description is used")]
pub(super) struct Verbose {
    /// `true`: return one line per check, even if all pass
    verbose: Option<bool>,
}

struct BearerToken;

impl Modify for BearerToken {
    fn modify(&self, openapi: &mut utoipa::openapi::OpenApi) {
        let text = "kv_<role>_<secret>; roles metrics, read, write, admin";
        let scheme = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).description(Some(text)).build();
        openapi.components.get_or_insert_default().add_security_scheme("token", SecurityScheme::Http(scheme));
    }
}

#[derive(OpenApi)]
#[openapi(
    info(title = "kvnode",
        description = "A leaderless, quorum-replicated, linearizable key-value store. Every request may carry \
            `X-Request-Id` and `traceparent`, which are echoed in the response. Every response has `Kv-Time`, \
            the node's time in whole seconds since 1970. A request for one key with `Kv-Locate: true` gets \
            `Kv-Replica`, the address of a node in the same zone that holds the key, if this node does not",
        license(name = "MIT OR Apache-2.0", identifier = "MIT OR Apache-2.0")),
    paths(
        super::kv::get, super::kv::put, super::kv::delete, super::update::post, super::list::list, super::batch::batch,
        super::events::watch,
        super::cluster::cluster, super::cluster::ring, super::cluster::nodes, super::cluster::partitions,
        super::cluster::bootstrap, super::cluster::drain, super::cluster::undrain, super::cluster::lease,
        super::terraform::read, super::terraform::write, super::terraform::delete,
        super::backup::record, super::ring::change, super::ring::force_recovery,
        super::health::health, super::ring::history, super::load::load, super::repair::repair, super::repair::compact, super::restore::open,
        super::tokens::list, super::tokens::change, super::tokens::export,
        super::repair::reclaim, super::repair::reclaim_progress,
        super::probes::livez, super::probes::readyz, super::probes::metrics, super::probes::version, super::probes::openapi,
    ),
    components(responses(ProblemAnswer),
        schemas(types::ExplainDocument, types::ListDocument, types::DelimitedListDocument, types::CountDocument)),
    modifiers(&BearerToken, &TightenSchemas, &AddErrorResponses, &AddHeadOperation, &AddKeyInQueryPath),
    security(("token" = []))
)]
struct Description;

/// Returns the description as JSON with a final newline: the exact contents of `docs/openapi.json`.
pub(in crate::api) fn document() -> String {
    let text = Description::openapi().to_pretty_json().expect("invariant: the description serializes");
    // utoipa serializes this field of a link under a different name than the specification requires.
    let mut text = text.replace("\"operation_id\":", "\"operationId\":");
    text.push('\n');
    text
}
