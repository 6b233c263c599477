//! Adds each operation's error responses, and links from responses to further requests, to the OpenAPI description.
//!
//! Handlers describe only their successful responses. Many operations share the same errors, so those are listed here.

use utoipa::Modify;
use utoipa::openapi::link::Link;
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{ObjectBuilder, Type};
use utoipa::openapi::{ContentBuilder, HeaderBuilder, OpenApi, Ref, RefOr, Response, ResponseBuilder};

use crate::api::handlers::action::FIXED_ROUTES;
use crate::api::problem;

/// The name of the shared response component for errors.
const PROBLEM: &str = "ProblemAnswer";

/// The error statuses of every operation: an invalid request, an unsupported expectation, or an oversized head.
const COMMON_STATUSES: &[u16] = &[400, 417, 431];
/// The additional error statuses of operations that need a token.
const TOKEN_STATUSES: &[u16] = &[401, 403, 429, 503];
/// The additional error statuses of operations that can be relayed: the node is unknown, or does not respond.
const RELAY_STATUSES: &[u16] = &[409, 504];
/// The additional error statuses of operations with a request body.
const BODY_STATUSES: &[u16] = &[408, 413, 501];

/// Returns the error statuses that are specific to one operation.
fn specific_statuses(operation: &str) -> &'static [u16] {
    match operation {
        "getKey" => &[404, 412, 503, 504],
        "putKey" | "deleteKey" => &[409, 412, 422, 503, 504, 507],
        "updateKey" => &[404, 409, 412, 422, 503, 504, 507],
        "listKeys" => &[503, 504],
        "batch" => &[415, 503],
        "bootstrap" | "changeRing" | "forceRecovery" => &[409, 415, 503, 504],
        "lease" | "recordBackup" => &[415, 503, 507],
        "changeTokens" => &[409, 415, 503, 507],
        "drain" | "undrain" => &[415],
        "cluster" | "health" | "ring" | "ringHistory" | "nodes" | "partitions" => &[503],
        _ => &[],
    }
}

/// Adds error responses, common headers and links to every operation.
pub(super) struct AddErrorResponses;

impl Modify for AddErrorResponses {
    fn modify(&self, openapi: &mut OpenApi) {
        // The derived response would inline the schema, and generated clients would get a type for each copy.
        if let Some(components) = &mut openapi.components {
            let described = "An error (RFC 9457); `outcome` says whether the operation may have been applied";
            components.responses.insert(PROBLEM.to_owned(), problem(described, None));
        }
        for (path, item) in &mut openapi.paths.paths {
            // A relayable request can name another node that is to handle it.
            let is_relayable =
                FIXED_ROUTES.iter().any(|(fixed, action)| *fixed == path.as_str() && action.is_relayable());
            let methods = [&mut item.get, &mut item.put, &mut item.post, &mut item.delete];
            methods.into_iter().flatten().for_each(|operation| complete_operation(operation, is_relayable));
        }
    }
}

/// Adds the parameters, error responses, headers and links that an operation's handler does not describe.
fn complete_operation(operation: &mut Operation, is_relayable: bool) {
    let name = operation.operation_id.clone().unwrap_or_default();
    // In OpenAPI, an empty (default) security requirement means that no token is needed.
    let is_public = operation
        .security
        .as_ref()
        .is_some_and(|needed| needed.iter().any(|requirement| *requirement == Default::default()));

    let mut statuses = [COMMON_STATUSES, specific_statuses(&name)].concat();
    if !is_public {
        statuses.extend(TOKEN_STATUSES);
    }
    if operation.request_body.is_some() {
        statuses.extend(BODY_STATUSES);
    }
    if is_relayable {
        statuses.extend(RELAY_STATUSES);
        operation.parameters.get_or_insert_default().push(node_parameter());
    }
    if name == "readyz" {
        operation.parameters.get_or_insert_default().push(exclude_parameter());
    }

    let responses = &mut operation.responses.responses;
    for status in statuses {
        responses.entry(status.to_string()).or_insert_with(|| error_response(status));
    }

    complete_responses(operation, &name);
}

/// Adds the common headers and links to the responses of the operation with this name.
fn complete_responses(operation: &mut Operation, name: &str) {
    let is_on_one_key = name.ends_with("Key");
    let is_data_operation = operation.tags.iter().flatten().any(|tag| tag == "data");
    for (status, response) in &mut operation.responses.responses {
        // A reference points to the error response that all operations share, which stays as it is.
        let RefOr::T(response) = response else { continue };
        let is_success = status.starts_with('2');
        if is_on_one_key && response.headers.contains_key("etag") {
            add_header(
                response,
                "kv-version",
                "Fencing token, with every ETag: it sorts as a string and increases with each write",
            );
            if matches!(name, "putKey" | "updateKey") && is_success {
                add_header(response, "kv-expires", "Expiry time, RFC 3339 in UTC; only if the value has one");
            }
        }
        if is_success {
            add_links(name, response);
            add_header(response, "kv-time", "The node's time in whole seconds since 1970");
            if is_data_operation {
                add_header(response, "server-timing", "Processing time on the node in milliseconds: `total;dur=0.512`");
            }
        }
    }
}

/// Describes an error status. One without a header of its own refers to the shared problem response.
fn error_response(status: u16) -> RefOr<Response> {
    match status {
        401 => problem("A valid token is required", Some(("www-authenticate", "The authentication scheme to use"))),
        403 => {
            problem("The token does not permit this operation", Some(("www-authenticate", "The role that is required")))
        }
        412 => problem("The precondition failed", Some(("etag", "ETag of the current value, if the key exists"))),
        429 => problem("The token has exceeded its rate limit", Some(("retry-after", "Seconds to wait"))),
        503 => problem(
            "The operation was not applied; retry, or use another node",
            Some(("retry-after", "Seconds to wait")),
        ),
        _ => RefOr::Ref(Ref::from_response_name(PROBLEM)),
    }
}

fn node_parameter() -> Parameter {
    ParameterBuilder::new()
        .name("node")
        .parameter_in(ParameterIn::Query)
        .description(Some("Name of the node that is to handle the request; by default, the one that receives it"))
        .schema(Some(ObjectBuilder::new().schema_type(Type::String)))
        .build()
}

/// Describes the `exclude` parameter of `/readyz`.
fn exclude_parameter() -> Parameter {
    let check_names = ObjectBuilder::new().schema_type(Type::String).enum_values(Some(["quorum", "disk"]));
    let explanation =
        "A check to skip: `quorum` to serve `consistency=one` reads without one, `disk` to serve from full disks";
    ParameterBuilder::new()
        .name("exclude")
        .parameter_in(ParameterIn::Query)
        .description(Some(explanation))
        .schema(Some(check_names))
        .build()
}

/// Builds an error response, optionally with a header given as name and description.
fn problem(description: &str, header: Option<(&str, &str)>) -> RefOr<Response> {
    let content = ContentBuilder::new().schema(Some(Ref::from_schema_name("Problem"))).build();
    let response = ResponseBuilder::new().description(description).content(problem::CONTENT_TYPE, content);
    let mut response = response.build();
    if let Some((name, explanation)) = header {
        add_header(&mut response, name, explanation);
    }
    response.into()
}

fn add_header(response: &mut Response, name: &str, explanation: &str) {
    let text = ObjectBuilder::new().schema_type(Type::String);
    let header = HeaderBuilder::new().schema(text).description(Some(explanation)).build();
    response.headers.insert(name.to_owned(), header);
}

/// Adds links to follow-up operations, which tools use to test sequences of requests.
fn add_links(operation: &str, response: &mut Response) {
    let key = match operation {
        "putKey" | "deleteKey" => "$request.path.key",
        "listKeys" => "$response.body#/items/0/text",
        _ => return,
    };
    for (name, target) in [("read", "getKey"), ("replace", "putKey"), ("delete", "deleteKey")] {
        let link = Link::builder().operation_id(target).parameter("key", key).build();
        response.links.insert(name.to_owned(), link.into());
    }
}
