//! `?node=NAME`: relays a view or an admin request to that node over the peer connection.
//!
//! An operator can then reach every node through one address. Both nodes check the token and write the audit line. The
//! message has no query, so a request is relayed at most once, and never concerns keys.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Request, Response, header};
use http_body_util::{BodyExt as _, Collected, Full};
use serde::{Deserialize, Serialize};

use super::action::ApiAction;
use super::audit;
use super::state::Api;
use crate::api::body::{self, RequestBody};
use crate::api::limits::MAX_ADMIN_BYTES;
use crate::api::problem::{ApiError, DEADLINE, INVALID_BODY, NODE_UNREACHABLE, RING_CONFLICT};
use crate::api::response::HttpResponse;
use crate::api::types::Outcome;
use crate::node::service::{NodeService, NodeView, RelayError};
use crate::runtime::clock;

const VIEW_TIMEOUT: Duration = Duration::from_secs(4);
/// Longer than the 30 s that a ring change may take.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(33);
const RELAYED_REQUEST_HEADERS: [&str; 4] = ["authorization", "content-type", "traceparent", "x-request-id"];

/// It holds a token, so it does not implement `Debug`.
#[derive(Serialize, Deserialize)]
struct RelayedRequest {
    method: String,
    path: String,
    client: IpAddr,
    headers: BTreeMap<String, String>,
    body: String,
}

#[derive(Serialize, Deserialize)]
struct RelayedResponse {
    status: u16,
    headers: BTreeMap<String, String>,
    body: String,
}

/// Removes the `node` parameter from the request. Returns the node that it names, unless that is this one.
pub(super) fn take_target<S: NodeService>(
    api: &Api<S>,
    action: ApiAction,
    parts: &mut Parts,
) -> Result<Option<NodeView>, ApiError> {
    let name = parts.uri.query().and_then(|query| query.strip_prefix("node="));
    let Some(name) = name else { return Ok(None) };
    // In these cases the query is left for the handler to reject. A relayable route has no parameter but `node`.
    if !action.is_relayable() || name.contains('&') {
        return Ok(None);
    }

    let view = api.node.view();
    // A node that lost its store is listed under its old id too, so the connected entry is preferred.
    let named = view.nodes.into_iter().filter(|node| node.name.as_str() == name);
    let target = named.max_by_key(|node| (node.connected, node.in_ring)).ok_or_else(|| {
        ApiError::new(RING_CONFLICT, format!("no member is named {name:?}"))
            .with_hint("GET /v1/nodes lists the members")
    })?;
    parts.uri = parts.uri.path().parse().map_err(|_| ApiError::no_such_resource())?;
    Ok((target.id != view.this).then_some(target))
}

/// Has `target` handle a request that arrived from the address `peer`.
pub(super) async fn send<S: NodeService>(
    api: &Api<S>,
    target: &NodeView,
    parts: &Parts,
    body: RequestBody<'_>,
    peer: IpAddr,
) -> Result<HttpResponse, ApiError> {
    audit::describe(parts, || format!("relayed to {}", target.name));
    let body = body::read(body, MAX_ADMIN_BYTES).await?;
    let is_post = parts.method == Method::POST;
    let request = RelayedRequest {
        method: if is_post { "POST" } else { "GET" }.to_owned(),
        path: parts.uri.path().to_owned(),
        client: api.shared.access.client_of(peer, &parts.headers),
        headers: header_texts(&parts.headers, |name| RELAYED_REQUEST_HEADERS.contains(&name.as_str())),
        body: String::from_utf8(body.to_vec()).map_err(|_| ApiError::new(INVALID_BODY, "the body is not UTF-8"))?,
    };

    let deadline = clock::monotonic_now() + if is_post { ADMIN_TIMEOUT } else { VIEW_TIMEOUT };
    let reply = api.node.relay(target.id, encode(&request), deadline).await;
    let response = reply.and_then(|message| decode_response(&message).ok_or(RelayError::NoResponse));

    let name = &target.name;
    response.map_err(|error| match error {
        RelayError::Unreachable => {
            ApiError::new(NODE_UNREACHABLE, format!("{name} is down, starting, or cut off from this node"))
        }
        RelayError::NoResponse => ApiError::new(DEADLINE, format!("{name} did not respond")).with_outcome(if is_post {
            Outcome::Unknown
        } else {
            Outcome::NotApplied
        }),
    })
}

/// Returns a relayed request and its client's address, or `None` if a node would not have sent it.
pub(super) fn decode_request(message: &[u8]) -> Option<(Request<Full<Bytes>>, IpAddr)> {
    let RelayedRequest { method, path, client, headers, body } = serde_json::from_slice(message).ok()?;
    let method: Method = method.parse().ok()?;
    if !ApiAction::resolve(&method, &path).ok()?.is_relayable() {
        return None;
    }

    // Header validation requires a `Host` header, but accepts an empty one.
    let request = Request::builder().method(method).uri(path).header(header::HOST, "");
    let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
    Some((request.body(Full::from(body)).ok()?, client))
}

pub(super) async fn encode_response(response: HttpResponse) -> Bytes {
    let (head, body) = response.into_parts();
    // The body is text and in memory, so this neither waits nor changes it.
    let body = String::from_utf8_lossy(&body.collect().await.map(Collected::to_bytes).unwrap_or_default()).into_owned();
    encode(&RelayedResponse { status: head.status.as_u16(), headers: header_texts(&head.headers, |_| true), body })
}

fn decode_response(message: &[u8]) -> Option<HttpResponse> {
    let RelayedResponse { status, headers, body } = serde_json::from_slice(message).ok()?;
    let response =
        headers.into_iter().fold(Response::builder(), |response, (name, value)| response.header(name, value));
    response.status(status).body(Full::from(body)).ok()
}

fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("invariant: strings and numbers serialize").into()
}

fn header_texts(headers: &HeaderMap, is_wanted: impl Fn(&HeaderName) -> bool) -> BTreeMap<String, String> {
    let wanted = headers.iter().filter(|(name, _)| is_wanted(name));
    wanted.filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relayed_requests_reach_neither_keys_nor_a_third_node() {
        let is_accepted = |path| {
            let message = format!(r#"{{"method":"GET","path":"{path}","client":"::1","headers":{{}},"body":""}}"#);
            decode_request(message.as_bytes()).is_some()
        };
        assert_eq!(
            ["/v1/ring", "/v1/ring?node=a1", "/v1/kv/a", "/v1/kv"].map(is_accepted),
            [true, false, false, false]
        );
    }
}
