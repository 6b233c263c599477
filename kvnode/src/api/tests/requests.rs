//! Requests on one key, in process: values, headers, conditions.

use bytes::Bytes;

use super::fake::FakeNode;
use super::{OMIT_HEADER, api, assert_problem, send_request, token};
use crate::api::limits::Limits;
use crate::api::tokens::Role;
use crate::runtime::clock;

#[tokio::test]
async fn a_value_is_written_read_and_deleted() {
    let node = FakeNode::default();
    let api = api(&node, Limits::default());
    let shown = ["etag", "kv-acks", "kv-epoch", "kv-consistency", "content-type"];

    let created = send_request(&api, "PUT /v1/kv/user/42?ttl=60s", &[("content-type", "text/x")], "hello").await;
    assert_eq!((created.status.as_u16(), created.body.len()), (201, 0));
    insta::assert_snapshot!(created.headers(&shown), @r#"
    etag: "1-a-0"
    kv-acks: replicas=2/3; zones=2
    kv-epoch: 7
    kv-consistency: absent
    content-type: absent
    "#);
    assert_eq!(node.state.lock().last_ttl.map(|ttl| ttl.as_secs()), Some(60));
    assert_eq!(send_request(&api, "PUT /v1/kv/user%2F42", &[("content-type", "text/x")], "world").await.status, 204);

    let got = send_request(&api, "GET /v1/kv/user/42?consistency=one", &[], "").await;
    assert_eq!((got.status.as_u16(), &*got.text()), (200, "world"));
    insta::assert_snapshot!(got.headers(&shown), @r#"
    etag: "2-a-0"
    kv-acks: absent
    kv-epoch: 7
    kv-consistency: one
    content-type: text/x
    "#);
    let timing = got.headers["server-timing"].to_str().expect("text");
    assert!(timing.starts_with("total;dur="), "{timing}");

    for condition in ["\"2-a-0\"", "W/\"2-a-0\"", "\"1-a-0\", \"2-a-0\"", "*"] {
        let unchanged = send_request(&api, "GET /v1/kv/user/42", &[("if-none-match", condition)], "").await;
        assert_eq!((unchanged.status.as_u16(), unchanged.body.len()), (304, 0), "{condition}");
    }
    assert_eq!(send_request(&api, "GET /v1/kv/user/42", &[("if-none-match", "\"1-a-0\"")], "").await.status, 200);
    assert_eq!(send_request(&api, "DELETE /v1/kv/user/42", &[], "").await.status, 204);
    let absent = send_request(&api, "GET /v1/kv/user/42", &[], "").await;
    assert_eq!(absent.problem(), "404 key-absent NotApplied: it was never written, was deleted or has expired");
    assert_eq!(absent.headers["kv-epoch"], "7");
}

#[tokio::test]
async fn invalid_keys_and_queries_get_descriptive_errors() {
    let long = "k".repeat(1025);
    assert_problem("GET /v1/kv/", &[], "", "400 invalid-key NotApplied: a key has 1 to 1024 bytes, this has 0").await;
    assert_problem(
        &format!("PUT /v1/kv/{long}"),
        &[],
        "v",
        "400 invalid-key NotApplied: a key has 1 to 1024 bytes, this has 1025",
    )
    .await;
    assert_problem(
        "GET /v1/kv/ab%4",
        &[],
        "",
        "400 invalid-key NotApplied: '%' at position 2 is not followed by two hexadecimal digits",
    )
    .await;
    assert_problem(
        "GET /v1/kv/a?fresh=1",
        &[],
        "",
        "400 invalid-query NotApplied: this request has no parameter \"fresh\"; accepted parameters: consistency, timeout, explain",
    )
    .await;
    assert_problem(
        "DELETE /v1/kv/a?timeout=1s&timeout=2s",
        &[],
        "",
        "400 invalid-query NotApplied: the parameter \"timeout\" is given more than once",
    )
    .await;
    assert_problem(
        "GET /v1/ring?x",
        &[],
        "",
        "400 invalid-query NotApplied: this request has no parameter \"x\"; accepted parameters: none",
    )
    .await;
    assert_problem(
        "PUT /v1/kv/a",
        &[("if-none-match", "\"1-a-0\"")],
        "v",
        "400 conditional-write NotApplied: if-none-match of a write takes * only, for a key without a value",
    )
    .await;
    assert_problem(
        "PUT /v1/kv/a",
        &[("content-type", "täxt")],
        "v",
        "400 invalid-header NotApplied: Content-Type must have 1 to 255 visible ASCII characters",
    )
    .await;
    assert_problem("GET /v2/kv/a", &[], "", "404 no-such-resource NotApplied: unknown path").await;
    assert_problem(
        "PATCH /v1/kv/a",
        &[],
        "",
        "405 method-not-allowed NotApplied: PATCH is not one of GET, HEAD, PUT, POST, DELETE",
    )
    .await;
}

#[tokio::test]
async fn headers_that_change_the_meaning_are_honoured_or_refused() {
    let put = "PUT /v1/kv/a";
    assert_problem(
        put,
        &[("content-range", "bytes 0-1/10")],
        "vv",
        "400 invalid-header NotApplied: content-range is not supported: a value cannot be written in parts",
    )
    .await;
    assert_problem(
        put,
        &[("transfer-encoding", "gzip, chunked")],
        "v",
        "501 unknown-transfer-coding NotApplied: the only supported transfer-encoding is chunked",
    )
    .await;
    assert_problem(
        put,
        &[("content-encoding", "a\"b")],
        "v",
        "400 invalid-header NotApplied: Content-Encoding must be a comma-separated list of codings such as gzip",
    )
    .await;
    assert_problem(
        put,
        &[("expect", "200-ok")],
        "v",
        "417 expectation-failed NotApplied: the only supported expectation is 100-continue",
    )
    .await;
    assert_problem(
        "POST /v1/batch",
        &[("content-encoding", "gzip")],
        "{}",
        "415 unsupported-coding NotApplied: content-encoding is not supported for this request body",
    )
    .await;
    assert_problem(
        "POST /v1/batch",
        &[("if-match", "*")],
        "{}",
        "400 conditional-write NotApplied: the header if-match is not allowed here, because the request is not for a single key",
    )
    .await;
    assert_problem(
        "GET /v1/kv/a",
        &[("host", OMIT_HEADER)],
        "",
        "400 invalid-header NotApplied: a request must have one host header, but this one has 0",
    )
    .await;
    assert_problem(
        "GET /v1/kv/a",
        &[("host", "a"), ("host", "b")],
        "",
        "400 invalid-header NotApplied: a request must have one host header, but this one has 2",
    )
    .await;
    let api = api(&FakeNode::default(), Limits::default());
    for honoured in [("transfer-encoding", "Chunked"), ("expect", "100-Continue"), ("content-encoding", "identity")] {
        assert!(send_request(&api, put, &[honoured], "v").await.status.is_success(), "{honoured:?}");
    }
}

#[tokio::test]
async fn a_read_with_a_false_condition_is_refused() {
    let api = api(&FakeNode::default(), Limits::default());
    let absent = send_request(&api, "GET /v1/kv/a", &[("if-match", "*")], "").await;
    assert_eq!(absent.status, 404);
    send_request(&api, "PUT /v1/kv/a", &[], "v").await;
    for held in ["\"1-a-0\"", "*", "\"x\", \"1-a-0\""] {
        assert_eq!(send_request(&api, "GET /v1/kv/a", &[("if-match", held)], "").await.text(), "v", "{held}");
    }
    for other in ["\"2-a-0\"", "1-a-0"] {
        let refused = send_request(&api, "GET /v1/kv/a", &[("if-match", other)], "").await;
        assert_eq!(
            refused.problem(),
            "412 precondition-failed NotApplied: the key's ETag is not among those in if-match",
            "{other}"
        );
    }
}

#[tokio::test]
async fn content_encoding_is_stored_and_served() {
    let api = api(&FakeNode::default(), Limits::default());
    send_request(&api, "PUT /v1/kv/a", &[("content-type", "text/x"), ("content-encoding", "gzip")], "zipped").await;
    let got = send_request(&api, "GET /v1/kv/a", &[], "").await;
    assert_eq!(got.headers(&["content-type", "content-encoding"]), "content-type: text/x\ncontent-encoding: gzip");
    let listed = send_request(&api, "GET /v1/kv?values=true", &[], "").await.text();
    assert!(listed.contains(r#""content_type":"text/x","content_encoding":"gzip""#), "{listed}");
    let batch = r#"{"operations":[{"op":"put","key":"b","value":"","content_encoding":"br"}]}"#;
    assert_eq!(send_request(&api, "POST /v1/batch", &[], batch).await.status, 200);
    assert_eq!(send_request(&api, "GET /v1/kv/b", &[], "").await.headers["content-encoding"], "br");
    let batch = r#"{"operations":[{"op":"get","key":"b"}]}"#;
    assert!(send_request(&api, "POST /v1/batch", &[], batch).await.text().contains(r#""content_encoding":"br""#));
}

/// A proxy that cached a value would serve it stale, and to clients without a token.
#[tokio::test]
async fn responses_forbid_caching_without_revalidation() {
    let api = api(&FakeNode::default(), Limits::default());
    send_request(&api, "PUT /v1/kv/a", &[], "v").await;
    let value = send_request(&api, "GET /v1/kv/a", &[], "").await;
    let unchanged = send_request(&api, "GET /v1/kv/a", &[("if-none-match", "*")], "").await;
    assert_eq!(
        [&value, &unchanged].map(|response| response.headers(&["cache-control"])),
        ["cache-control: private, no-cache"; 2]
    );
    for other in ["GET /v1/kv/absent", "GET /v1/kv", "GET /livez", "GET /v1/ring", "GET /openapi.json"] {
        assert_eq!(
            send_request(&api, other, &[], "").await.headers(&["cache-control"]),
            "cache-control: no-store",
            "{other}"
        );
    }
}

#[tokio::test]
async fn request_id_and_traceparent_are_echoed() {
    let api = api(&FakeNode::default(), Limits::default());
    let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    for line in ["GET /v1/kv/absent", "GET /livez", "GET /nowhere"] {
        let response = send_request(&api, line, &[("x-request-id", "r-1"), ("traceparent", trace)], "").await;
        let names = response.headers(&["x-request-id", "traceparent"]);
        assert_eq!(names, format!("x-request-id: r-1\ntraceparent: {trace}"), "{line}");
    }
    let long = "r".repeat(129);
    assert_eq!(
        send_request(&api, "GET /livez", &[("x-request-id", &long)], "").await.headers(&["x-request-id"]),
        "x-request-id: absent"
    );
}

#[tokio::test]
async fn head_returns_content_length_without_a_body() {
    let api = api(&FakeNode::default(), Limits::default());
    send_request(&api, "PUT /v1/kv/a", &[], "value").await;
    for (line, length) in [("HEAD /v1/kv/a", "5"), ("HEAD /livez", "2")] {
        let response = send_request(&api, line, &[], "").await;
        assert_eq!(
            (response.status.as_u16(), response.body.len(), &response.headers["content-length"]),
            (200, 0, &length.parse().expect("a value")),
            "{line}"
        );
    }
    let absent = send_request(&api, "HEAD /v1/kv/absent", &[], "").await;
    assert_eq!((absent.status.as_u16(), absent.body.len()), (404, 0));
}

/// A slow upload must not use up the replicas' time.
#[tokio::test]
async fn write_timeout_starts_after_the_body_is_received() {
    let node = FakeNode::default();
    let api = api(&node, Limits::default());
    for (line, text) in [("PUT", "v"), ("POST", r#"{"operations":[{"op":"put","key":"a","value":""}]}"#)] {
        let complete = std::sync::Arc::new(std::sync::OnceLock::new());
        let marked = std::sync::Arc::clone(&complete);
        let frame = futures_util::stream::once(async move {
            clock::pause_thread(std::time::Duration::from_millis(2));
            marked.set(clock::monotonic_now()).expect("sent once");
            Ok::<_, std::io::Error>(hyper::body::Frame::data(Bytes::from_static(text.as_bytes())))
        });
        let target = if line == "PUT" { "/v1/kv/a" } else { "/v1/batch" };
        let request = http::Request::builder().method(line).uri(format!("{target}?timeout=1s")).header("host", "node");
        let request = request.header("authorization", format!("Bearer {}", token(Role::Admin)));
        let body = http_body_util::StreamBody::new(Box::pin(frame));
        let response = api.respond(request.body(body).expect("a request"), &super::session(&api)).await;
        assert!(response.status().is_success());
        let deadline = node.state.lock().last_deadline.expect("it was asked");
        assert!(deadline >= *complete.get().expect("sent") + std::time::Duration::from_secs(1), "{line}");
    }
}

#[tokio::test]
async fn a_listed_key_is_reported_in_plain_text_too() {
    let api = api(&FakeNode::default(), Limits::default());
    for key in ["a%20b", "%ff"] {
        send_request(&api, &format!("PUT /v1/kv/{key}"), &[], "v").await;
    }
    let all = send_request(&api, "GET /v1/kv", &[], "").await.text();
    insta::assert_snapshot!(all, @r#"{"items":[{"key":"a%20b","text":"a b","etag":"\"1-a-0\"","version":"0000000000000001000000000000000a0000000000"},{"key":"%FF","etag":"\"2-a-0\"","version":"0000000000000002000000000000000a0000000000"}]}"#);
}

#[tokio::test]
async fn keys_may_be_any_bytes_of_any_length_up_to_the_limit() {
    let api = api(&FakeNode::default(), Limits::default());
    for target in ["%00%FF%25", "//", "a/../b", "%2e", &"%C3%A4".repeat(512), "a+b&c"] {
        assert_eq!(send_request(&api, &format!("PUT /v1/kv/{target}"), &[], "v").await.status, 201, "{target}");
        assert_eq!(send_request(&api, &format!("GET /v1/kv/{target}"), &[], "").await.text(), "v", "{target}");
    }
}

#[tokio::test]
async fn conditional_write_is_applied_only_if_its_condition_holds() {
    let api = api(&FakeNode::default(), Limits::default());
    let absent = send_request(&api, "PUT /v1/kv/a", &[("if-match", "*")], "v").await;
    assert_eq!(absent.problem(), "412 precondition-failed NotApplied: the key has no value");
    assert_eq!(send_request(&api, "PUT /v1/kv/a", &[("if-none-match", "*")], "v").await.status, 201);
    let taken = send_request(&api, "PUT /v1/kv/a", &[("if-none-match", "*")], "w").await;
    assert_eq!(taken.problem(), "412 precondition-failed NotApplied: the key has another value");
    assert!(taken.headers(&["etag"]).contains("\"1-a-0\""), "{}", taken.headers(&["etag"]));
    assert_eq!(send_request(&api, "PUT /v1/kv/a", &[("if-match", "\"1-a-0\"")], "w").await.status, 204);
    let one = send_request(&api, "DELETE /v1/kv/a?consistency=one", &[("if-match", "*")], "").await;
    assert_eq!(one.status, 400);
    assert_eq!(send_request(&api, "GET /v1/kv/a", &[], "").await.text(), "w");
    let batch = r#"{"operations":[{"op":"delete","key":"a","if_match":"\"1-a-0\""},{"op":"put","key":"b","value":"","if_none_match":"*"}]}"#;
    let response = send_request(&api, "POST /v1/batch", &[], batch.to_owned()).await;
    let text = response.text();
    assert!(
        text.contains(r#""key":"a","status":412,"etag":"\"2-a-0\"""#) && text.contains(r#""status":201"#),
        "{text}"
    );
    assert_eq!(send_request(&api, "DELETE /v1/kv/a", &[("if-match", "\"2-a-0\"")], "").await.status, 204);
}
