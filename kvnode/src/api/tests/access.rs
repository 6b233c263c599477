//! Tests of tokens with a key prefix, and of the rejection of ambiguous headers.

use std::sync::Arc;

use super::fake::FakeNode;
use super::{TestResponse, api, limited_token, send_request, token};
use crate::api::auth::AccessPolicy;
use crate::api::limits::Limits;
use crate::api::tokens::{Grant, Role, StoredToken, Terms, TokenDefinition, TokenHash, TokenRegistry, Tokens};

#[tokio::test]
async fn closed_cluster_serves_only_the_restore_of_an_admin() {
    let node = FakeNode::default();
    node.state.lock().is_closed = true;
    let api = api(&node, Limits::default());
    let status = async |line: &str, role, restore| {
        let authorization = format!("Bearer {}", token(role));
        let headers = [("authorization", &*authorization), ("kv-restore", restore)];
        send_request(&api, line, &headers, r#"{"operations":[{"op":"get","key":"k"}]}"#).await.status.as_u16()
    };

    let on_keys =
        ["PUT /v1/kv/k", "GET /v1/kv/k", "DELETE /v1/kv/k", "GET /v1/kv", "HEAD /v1/kv-watch", "POST /v1/batch"];
    for line in on_keys.into_iter().chain(["DELETE /v1/terraform/a"]) {
        assert_eq!([status(line, Role::Write, "").await, status(line, Role::Admin, "").await], [503; 2], "{line}");
        assert_eq!(status(line, Role::Write, "true").await, 403, "{line}");
        assert!(status(line, Role::Admin, "true").await < 300, "{line}");
    }
    assert_eq!(status("GET /readyz", Role::Read, "").await, 200);

    assert_eq!(status("POST /v1/kv-open", Role::Write, "true").await, 403);
    for _ in 0..2 {
        assert_eq!(status("POST /v1/kv-open", Role::Admin, "").await, 200);
        assert_eq!(status("GET /v1/kv", Role::Read, "").await, 200);
    }
}

#[tokio::test]
async fn node_that_lacks_the_tokens_serves_no_key_and_calls_no_token_invalid() {
    let node = FakeNode::default();
    node.state.lock().lacks_tokens = true;
    let api = api(&node, Limits::default());
    let status = async |line: &str, secret: &str, idempotency_key: Option<&str>| {
        let authorization = format!("Bearer {secret}");
        let mut headers = vec![("authorization", &*authorization)];
        headers.extend(idempotency_key.map(|key| ("idempotency-key", key)));
        send_request(&api, line, &headers, "").await.status.as_u16()
    };

    for secret in [&*token(Role::Admin), "unknown"] {
        for line in ["PUT /v1/kv/k", "GET /v1/kv/k", "GET /v1/kv", "GET /v1/terraform/a", "GET /v1/kv-tokens"] {
            assert_eq!(status(line, secret, None).await, 503, "{line}");
        }
        assert_eq!(status("PUT /v1/kv/k", secret, Some("retry")).await, 504, "another node may have applied it");
    }
    for line in ["GET /v1/nodes", "GET /metrics"] {
        assert_eq!([status(line, &token(Role::Admin), None).await, status(line, "unknown", None).await], [200, 503]);
    }
}

#[tokio::test]
async fn node_without_a_ring_does_not_report_a_retry_as_not_applied() {
    let node = FakeNode::default();
    node.state.lock().has_no_ring = true;
    let api = api(&node, Limits::default());
    let status = async |line: &str, headers: &[(&str, &str)], fields: &str| {
        let body = format!(r#"{{"operations":[{{"op":"put","key":"k","value":""{fields}}}]}}"#);
        send_request(&api, line, headers, body).await.status.as_u16()
    };

    for line in ["PUT /v1/kv/k", "DELETE /v1/kv/k", "POST /v1/kv/k?op=increment"] {
        assert_eq!(
            [status(line, &[], "").await, status(line, &[("kv-operation", "job-1")], "").await],
            [503, 504],
            "{line}"
        );
    }
    assert_eq!(status("POST /v1/batch", &[], "").await, 503);
    assert_eq!(status("POST /v1/batch", &[], r#","if_none_match":"*","operation":"job-1""#).await, 504);
}

#[tokio::test]
async fn prefix_token_is_limited_to_its_keys() {
    let api = api(&FakeNode::default(), Limits::default());
    let shop = format!("Bearer {}", limited_token().secret_text());
    let send = async |line: &str, body: &str| -> TestResponse {
        send_request(&api, line, &[("authorization", &shop)], body.to_owned()).await
    };
    let batch =
        |key: &str| format!(r#"{{"operations":[{{"op":"get","key":"shop/a"}},{{"op":"delete","key":"{key}"}}]}}"#);
    for (line, body, expected) in [
        ("PUT /v1/kv/shop/a", "v", 201),
        ("GET /v1/kv/shop%2Fa", "", 200),
        ("GET /v1/kv/sho", "", 403),
        ("PUT /v1/kv/shopping", "v", 403),
        ("DELETE /v1/kv/other", "", 403),
        ("GET /v1/kv?prefix=shop/", "", 200),
        ("GET /v1/kv?prefix=shop/a&limit=1", "", 200),
        ("GET /v1/kv?prefix=shop", "", 403),
        ("GET /v1/kv", "", 403),
        ("POST /v1/batch", &*batch("shop/b"), 200),
        ("POST /v1/batch", &*batch("shopping"), 403),
        ("POST /v1/batch", "{", 400),
        // These routes expose no keys.
        ("GET /v1/ring", "", 200),
        ("POST /v1/admin/drain", "", 403),
        ("POST /v1/backup", r#"{"age_millis":0}"#, 403),
    ] {
        assert_eq!(send(line, body).await.status, expected, "{line} {body}");
    }
    let refused = send("GET /v1/kv", "").await;
    assert_eq!(refused.problem(), "403 forbidden NotApplied: the token is only for keys that begin with shop/");
    assert!(refused.text().contains("list them with ?prefix=shop/"), "{}", refused.text());
}

#[tokio::test]
async fn ambiguous_headers_are_refused() {
    async fn check(line: &str, headers: &[(&str, &str)], expected: &str) {
        let api = api(&FakeNode::default(), Limits::default());
        assert_eq!(send_request(&api, line, headers, "v").await.problem(), expected, "{line} {headers:?}");
    }
    let twice = |name: &str| {
        format!("400 invalid-header NotApplied: a request must have one {name} header, but this one has 2")
    };
    check("PUT /v1/kv/a", &[("content-type", "a/b"), ("content-type", "c/d")], &twice("content-type")).await;
    check("GET /v1/kv/a", &[("authorization", "Bearer a"), ("authorization", "Bearer b")], &twice("authorization"))
        .await;
    let host =
        "400 invalid-header NotApplied: the host header is not a valid host name or address with an optional port";
    check("GET /v1/kv/a", &[("host", "a/b")], host).await;
    check("GET /v1/kv/a", &[("host", "user@a")], host).await;
    let no_key = "412 precondition-failed NotApplied: if-match is not supported here: only keys have ETags";
    check("GET /v1/kv", &[("if-match", "\"1-a-0\"")], no_key).await;

    let api = api(&FakeNode::default(), Limits::default());
    for host in ["", "kv.example:8080", "[::1]:8080", "127.0.0.1"] {
        assert_eq!(
            send_request(&api, "GET /v1/ring", &[("host", host), ("if-match", "*")], "").await.status,
            200,
            "{host:?}"
        );
    }
    // Repeated Content-Encoding lines form one list.
    send_request(&api, "PUT /v1/kv/a", &[("content-encoding", "gzip"), ("content-encoding", "br")], "v").await;
    assert_eq!(send_request(&api, "GET /v1/kv/a", &[], "").await.headers["content-encoding"], "gzip, br");
}

#[tokio::test]
async fn each_request_needs_one_grant_that_covers_it() {
    let all = ["read", "read:a/", "read:b/", "write:a/", "write:a/b/", "write:b/"];
    for chosen in 1..1 << all.len() {
        let chosen: Vec<&str> = (0..all.len()).filter(|at| chosen >> at & 1 == 1).map(|at| all[at]).collect();
        let access = AccessPolicy::with_tokens(only_token(&chosen.join(" "), Terms::default()), false);
        let api = super::api_with_access(&FakeNode::default(), access, Limits::default());
        let is_allowed = async |line: &str, body: String| {
            let status = send_request(&api, line, &[("authorization", "Bearer secret")], body).await.status;
            assert!(status.as_u16() < 400 || [403, 404].contains(&status.as_u16()), "{line}: {status}");
            status != 403
        };
        let covers = |role: &str, key: &str| {
            let mut prefixes = chosen.iter().filter_map(|grant| grant.strip_prefix(role));
            prefixes.any(|prefix| key.starts_with(prefix.trim_start_matches(':')))
        };
        let may_read = |key| covers("read", key) || covers("write", key);

        for key in ["a/k", "a/b/k", "b/k", "k"] {
            for line in [
                format!("GET /v1/kv/{key}"),
                format!("GET /v1/kv?prefix={key}"),
                format!("HEAD /v1/kv-watch?prefix={key}"),
            ] {
                assert_eq!(is_allowed(&line, String::new()).await, may_read(key), "{chosen:?}: {line}");
            }
            for method in ["PUT", "DELETE"] {
                let line = format!("{method} /v1/kv/{key}");
                assert_eq!(is_allowed(&line, String::new()).await, covers("write", key), "{chosen:?}: {line}");
            }
            let batch =
                format!(r#"{{"operations":[{{"op":"get","key":"b/j"}},{{"op":"put","key":"{key}","value":""}}]}}"#);
            let expected = may_read("b/j") && covers("write", key);
            assert_eq!(is_allowed("POST /v1/batch", batch).await, expected, "{chosen:?}: {key}");
        }
        for line in ["GET /v1/kv?start=a/&end=b0", "GET /v1/kv-tokens"] {
            assert_eq!(is_allowed(line, String::new()).await, may_read(""), "{chosen:?}: {line}");
        }
        assert!(!is_allowed("GET /v1/admin/tokens", String::new()).await);
    }
}

/// Returns the tokens of a node that accepts only `secret`.
fn only_token(grants: &str, terms: Terms) -> Tokens {
    let grants = grants.split(' ').map(|text| Grant::parse(text).unwrap()).collect();
    let token = TokenDefinition::new("app", TokenHash::of(b"secret"), grants, terms);
    let tokens =
        vec![serde_json::from_value::<StoredToken>(serde_json::json!({ "version": 1, "token": token })).unwrap()];
    Tokens::new(Vec::new(), TokenRegistry { tokens, ..TokenRegistry::default() })
}

#[tokio::test]
async fn a_batch_writes_only_what_the_token_allowed_when_its_head_arrived() {
    let versions = ["read", "read:a/", "read:a/ write:b/", "read write:b/", "write:a/", "write"];
    for (before, after) in versions.iter().flat_map(|before| versions.map(|after| (*before, after))) {
        let access = AccessPolicy::with_tokens(only_token(before, Terms::default()), false);
        let api = super::api_with_access(&FakeNode::default(), access.clone(), Limits::default());
        let frame = futures_util::stream::once(async move {
            access.replace_tokens(only_token(after, Terms::default()));
            let body = bytes::Bytes::from(r#"{"operations":[{"op":"put","key":"a/k","value":""}]}"#);
            Ok::<_, std::io::Error>(hyper::body::Frame::data(body))
        });

        let request = http::Request::post("/v1/batch").header("host", "node").header("authorization", "Bearer secret");
        let request = request.body(http_body_util::StreamBody::new(Box::pin(frame))).expect("a request");
        let status = api.respond(request, &super::session(&api)).await.status();
        let is_allowed = before.starts_with("write") && after.contains("write");
        assert_eq!(status, if is_allowed { 200 } else { 403 }, "from {before} to {after}");
    }
}

#[tokio::test]
async fn a_batch_is_served_only_if_the_node_knew_the_tokens_when_its_head_arrived() {
    // Whether the node has a ring, and whether it knows the tokens. It loses neither.
    let states = [(false, false), (false, true), (true, false), (true, true)];
    let changes = states.iter().flat_map(|before| states.map(|after| (*before, after)));
    for (before, after) in changes.filter(|(before, after)| before.0 <= after.0 && before.1 <= after.1) {
        for operation in [r#"{"op":"get","key":"k"}"#, r#"{"op":"put","key":"k","value":""}"#] {
            let node = FakeNode::default();
            let enter = |(has_ring, knows_tokens): (bool, bool)| {
                let mut state = node.state.lock();
                (state.has_no_ring, state.lacks_tokens) = (!has_ring, !knows_tokens);
            };
            enter(before);
            let access = AccessPolicy::with_tokens(only_token("write", Terms::default()), false);
            let api = super::api_with_access(&node, access, Limits::default());
            let frame = futures_util::stream::once(async {
                enter(after);
                let body = bytes::Bytes::from(format!(r#"{{"operations":[{operation}]}}"#));
                Ok::<_, std::io::Error>(hyper::body::Frame::data(body))
            });

            let request =
                http::Request::post("/v1/batch").header("host", "node").header("authorization", "Bearer secret");
            let request = request.body(http_body_util::StreamBody::new(Box::pin(frame))).expect("a request");
            let status = api.respond(request, &super::session(&api)).await.status();

            let expected = match (before, after) {
                ((_, true), (true, _)) => 200,
                // The refusal precedes the body, which may hold a retry.
                ((true, false), _) => 504,
                _ => 503,
            };
            assert_eq!(status, expected, "from {before:?} to {after:?}: {operation}");
        }
    }
}

#[tokio::test]
async fn a_token_expires_by_the_time_of_the_cluster() {
    let own_seconds = crate::runtime::clock::wall_micros() / 1_000_000;
    for (expires_at, cluster_seconds, expected) in
        [(own_seconds - 600, own_seconds - 3600, 404), (own_seconds + 600, own_seconds + 3600, 401)]
    {
        let tokens = only_token("read", Terms::new(Some(expires_at), None)).into();
        let clock = Arc::new(crate::node::service::ExpiryClock::default());
        clock.set(cluster_seconds * 1_000_000);
        let access = AccessPolicy::following(Arc::new(arc_swap::ArcSwap::from_pointee(tokens)), clock);
        let api = super::api_with_access(&FakeNode::default(), access, Limits::default());
        assert_eq!(
            send_request(&api, "GET /v1/kv/k", &[("authorization", "Bearer secret")], "").await.status,
            expected
        );
    }
}
