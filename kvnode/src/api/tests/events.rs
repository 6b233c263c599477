//! Watches as clients see them: headers, events and errors.

use http::Request;
use http_body_util::{BodyExt, Full};

use super::fake::FakeNode;
use super::*;
use crate::api::transport::outgoing::OutgoingBody;

/// Watches with the admin token until the fake node ends the stream.
pub(super) async fn watch(node: &FakeNode, target: &str) -> (HeaderMap, String) {
    let api = api(node, Limits::default());
    let request =
        Request::get(target).header("host", "node").header("authorization", format!("Bearer {}", token(Role::Admin)));
    let request = request.body(Full::new(Bytes::new())).expect("a request");
    let response = api.respond(request, &session(&api)).await;
    let (parts, body) = OutgoingBody::of(response).into_parts();
    assert_eq!(parts.status, StatusCode::OK);
    let body = body.collect().await.expect("it ends").to_bytes();
    (parts.headers, String::from_utf8_lossy(&body).into_owned())
}

#[tokio::test]
async fn watch_streams_server_sent_events() {
    let node = FakeNode::default();
    let api = api(&node, Limits::default());
    send_request(&api, "PUT /v1/kv/a/1", &[("content-type", "text/plain")], "hi").await;
    send_request(&api, "PUT /v1/kv/b", &[], "").await;
    send_request(&api, "DELETE /v1/kv/a/2", &[], "").await;
    let (headers, text) = watch(&node, "/v1/kv?watch&prefix=a/").await;
    assert_eq!(headers["content-type"], "text/event-stream");
    assert_eq!(headers["cache-control"], "no-store, no-transform");
    assert_eq!(headers["x-accel-buffering"], "no");
    insta::assert_snapshot!(text, @r#"
    retry: 1000
    id: AQAA

    event: put
    data: {"key":"a/1","text":"a/1","etag":"\"1-a-0\"","value":"aGk=","content_type":"text/plain","size":2,"version":"0000000000000001000000000000000a0000000000"}

    event: delete
    data: {"key":"a/2","text":"a/2","etag":"\"3-a-0\"","version":"0000000000000003000000000000000a0000000000"}

    event: complete
    data: {}

    :
    id: AQcA
    "#);
}

#[tokio::test]
async fn a_watch_is_refused_like_any_request() {
    let node = FakeNode::default();
    let api = api(&node, Limits::default());
    let limited = format!("Bearer {}", limited_token().secret_text());
    let limited = [("authorization", limited.as_str())];
    let refused = send_request(&api, "GET /v1/kv?watch", &limited, "").await.problem();
    assert_eq!(refused, "403 forbidden NotApplied: the token is only for keys that begin with shop/");
    assert_eq!(send_request(&api, "GET /v1/kv?watch&prefix=shop/a", &limited, "").await.status, StatusCode::OK);
    assert_eq!(send_request(&api, "GET /v1/kv-watch?key=a", &limited, "").await.status, StatusCode::FORBIDDEN);
    node.state.lock().alone = true;
    let refused = send_request(&api, "GET /v1/kv?watch", &[], "").await.problem();
    assert_eq!(refused, "503 quorum-unavailable NotApplied: too few nodes are reachable to see every write");
}

#[tokio::test]
async fn watch_path_repeats_the_event_name_in_the_data() {
    let node = FakeNode::default();
    let api = api(&node, Limits::default());
    send_request(&api, "PUT /v1/kv/a/1", &[], "small").await;
    send_request(&api, "PUT /v1/kv/a/2", &[], "large".repeat(1000)).await;
    send_request(&api, "DELETE /v1/kv/a/3", &[], "").await;
    let (_, mut expected) = watch(&node, "/v1/kv?watch&prefix=a/").await;
    for (name, comma) in [("put", ","), ("delete", ","), ("complete", "")] {
        let start = format!("event: {name}\ndata: {{");
        expected = expected.replace(&start, &format!(r#"{start}"type":"{name}"{comma}"#));
    }
    assert_eq!(expected.matches(r#""type":"#).count(), 4);
    assert_eq!(watch(&node, "/v1/kv-watch?prefix=a/").await.1, expected);
}

#[tokio::test]
async fn plus_is_a_space_only_on_request_and_refused_otherwise() {
    let node = FakeNode::default();
    let api = api(&node, Limits::default());
    send_request(&api, "PUT /v1/kv/a%20b+c", &[], "hi").await;
    for target in ["/v1/kv?watch&prefix=a+b%2B", "/v1/kv-watch?key=a+b%2Bc"] {
        assert!(watch(&node, &format!("{target}&plus=space")).await.1.contains("a b+c"), "{target}");
    }
    for (target, found) in [("/v1/kv?prefix=a+b%2B", "a%20b%2Bc"), ("/v1/kv/?key=a+b%2Bc", "hi")] {
        let decoded = send_request(&api, &format!("GET {target}&plus=space"), &[], "").await;
        assert!(decoded.status == StatusCode::OK && decoded.text().contains(found), "{target}");
    }

    send_request(&api, "PUT /v1/kv/a+b", &[], "kept").await;
    let listings = ["prefix", "start", "end", "delimiter", "watch&prefix"].map(|name| format!("GET /v1/kv?{name}"));
    let single_keys =
        ["GET /v1/kv/", "PUT /v1/kv/", "DELETE /v1/kv/", "GET /v1/kv-watch"].map(|it| format!("{it}?key"));
    for request in listings.iter().chain(&single_keys) {
        let refused = send_request(&api, &format!("{request}=a+b"), &[], "").await;
        assert!(refused.status == StatusCode::BAD_REQUEST && refused.text().contains("plus=space"), "{request}");
    }
    assert_eq!(send_request(&api, "GET /v1/kv/?key=a%2Bb", &[], "").await.text(), "kept");
}
