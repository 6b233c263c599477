//! In-process tests of isolation between tokens: shares, rate limits, expiry, and browser sandboxing of stored values.

use std::num::NonZeroU32;

use futures_util::FutureExt as _;

use super::fake::FakeNode;
use super::*;
use crate::api::tokens::Terms;

fn bearer(role: Role) -> String {
    format!("Bearer {}", token(role))
}

/// Creates an API whose write token has these terms.
fn api_with_terms(terms: Terms) -> (Api<FakeNode>, AccessPolicy) {
    let access = AccessPolicy::with_tokens(tokens_with(terms), false);
    (api_with_access(&FakeNode::default(), access.clone(), Limits::default()), access)
}

fn tokens_with(terms: Terms) -> Tokens {
    let limit = |entry: &Entry| if entry.role == Role::Write { entry.clone().with_terms(terms) } else { entry.clone() };
    Tokens::new(tokens().entries().iter().map(limit).collect(), Default::default())
}

#[tokio::test]
async fn a_token_that_fills_the_node_leaves_room_for_others_admins_and_probes() {
    let node = FakeNode::default();
    node.state.lock().stuck = true;
    let api = api_within(&node, Limits::default(), AMPLE_MEMORY, 100);
    let (reader, writer) = (bearer(Role::Read), bearer(Role::Write));
    let (reader, writer) = ([("authorization", &*reader)], [("authorization", &*writer)]);
    let mut flood: Vec<_> = (0..95).map(|_| Box::pin(send_request(&api, "GET /v1/kv/a", &reader, ""))).collect();
    assert!(flood.iter_mut().all(|request| request.now_or_never().is_none()));
    assert_eq!(api.shared.capacity.requests(), 94, "alone it gets nearly all");
    let refused = send_request(&api, "GET /v1/cluster", &reader, "").await.problem();
    assert_eq!(refused, "503 overloaded NotApplied: the token has its share of the node's operations in flight");

    assert_eq!(send_request(&api, "PUT /v1/kv/b", &writer, "v").await.status, 201);
    for line in ["GET /v1/cluster", "POST /v1/admin/undrain", "GET /livez", "DELETE /v1/kv/b"] {
        assert!(send_request(&api, line, &[], "").await.status.is_success(), "{line}");
    }
    let metrics = send_request(&api, "GET /metrics", &[], "").await.text();
    for line in [
        "kvnode_token_inflight_requests{token=\"reader\"} 94.0",
        "kvnode_token_requests_total{token=\"writeer\"} 1.0",
        "kvnode_token_shed_requests_total{reason=\"operations\",token=\"reader\"} 2.0",
    ] {
        assert!(metrics.contains(line), "{line} in {metrics}");
    }
    drop(flood);
    assert_eq!((api.shared.capacity.requests(), api.shared.capacity.memory().0), (0, 0));
}

#[tokio::test]
async fn a_lease_request_passes_a_used_up_rate_but_cannot_exceed_it() {
    let ((api, _), writer) = (api_with_terms(Terms::new(None, NonZeroU32::new(1))), bearer(Role::Write));
    let (writer, lease, held) = (("authorization", &*writer), ("kv-priority", "lease"), ("if-match", "*"));
    let batch = format!("{{\"operations\":[{}]}}", vec![r#"{"op":"get","key":"a"}"#; 100].join(","));
    assert_eq!(send_request(&api, "POST /v1/batch", &[writer], batch).await.status, 200);
    let is_limited = async |headers: &[(&str, &str)], bytes: usize| {
        send_request(&api, "PUT /v1/kv/a", headers, "v".repeat(bytes)).await.status == 429
    };
    assert!(is_limited(&[writer, held], 1).await && is_limited(&[writer, lease], 1).await);
    assert!(is_limited(&[writer, lease, held], 20_000).await);
    assert!(!is_limited(&[writer, lease, held], 1).await);
    assert!(is_limited(&[writer, lease, held], 1).await || is_limited(&[writer, lease, held], 1).await);
}

#[tokio::test]
async fn a_lease_read_passes_a_used_up_rate_but_returns_no_large_value() {
    let ((api, _), writer) = (api_with_terms(Terms::new(None, NonZeroU32::new(2))), bearer(Role::Write));
    let (writer, lease) = (("authorization", &*writer), ("kv-priority", "lease"));
    assert_eq!(send_request(&api, "PUT /v1/kv/large", &[writer], "v".repeat(20_000)).await.status, 201);
    let batch = format!("{{\"operations\":[{}]}}", vec![r#"{"op":"get","key":"a"}"#; 100].join(","));
    assert_eq!(send_request(&api, "POST /v1/batch", &[writer], batch).await.status, 200);

    assert_eq!(send_request(&api, "GET /v1/kv/a", &[writer], "").await.status, 429);
    assert_eq!(send_request(&api, "GET /v1/kv?prefix=a", &[writer, lease], "").await.status, 429);
    assert_eq!(send_request(&api, "GET /v1/kv/a", &[writer, lease], "").await.status, 404);
    assert_eq!(send_request(&api, "GET /v1/kv/large", &[writer, lease], "").await.status, 413);
}

#[tokio::test]
async fn a_lease_request_passes_the_requests_that_fill_its_tokens_share() {
    let (node, writer) = (FakeNode::default(), bearer(Role::Write));
    node.state.lock().stuck = true;
    let api = api_within(&node, Limits::default(), AMPLE_MEMORY, 100);
    let headers = [("authorization", &*writer), ("if-match", "*"), ("kv-priority", "lease")];
    let mut flood: Vec<_> = (0..95).map(|_| Box::pin(send_request(&api, "GET /v1/kv/a", &headers[..1], ""))).collect();
    assert!(flood.iter_mut().all(|request| request.now_or_never().is_none()));
    assert_eq!(send_request(&api, "PUT /v1/kv/b", &headers[..2], "v").await.status, 503);
    assert_eq!(send_request(&api, "PUT /v1/kv/b", &headers, "v").await.status, 412);
}

#[tokio::test]
async fn a_rate_counts_the_operations_of_a_batch_and_survives_a_reload() {
    let terms = Terms::new(None, NonZeroU32::new(1));
    let ((api, access), writer) = (api_with_terms(terms), bearer(Role::Write));
    let writer = ("authorization", &*writer);
    let batch = format!("{{\"operations\":[{}]}}", vec![r#"{"op":"get","key":"a"}"#; 100].join(","));
    assert_eq!(send_request(&api, "POST /v1/batch", &[writer], batch).await.status, 200);
    access.replace_tokens(tokens_with(terms));
    let refused = send_request(&api, "PUT /v1/kv/a", &[writer], "v").await;
    assert_eq!(
        refused.problem(),
        "429 rate-limited NotApplied: the token is limited to 1 requests per second on each node"
    );
    let wait: u64 = refused.headers["retry-after"].to_str().expect("text").parse().expect("seconds");
    assert!((50..=100).contains(&wait), "{wait}");
    let named = send_request(&api, "PUT /v1/kv/a", &[writer, ("if-none-match", "*"), ("kv-operation", "n")], "v").await;
    assert!(named.problem().starts_with("429 rate-limited Unknown"), "an earlier attempt may have been applied");
    assert_eq!(
        send_request(&api, "GET /v1/kv/a", &[], "").await.status,
        404,
        "other tokens continue, and nothing was written"
    );
}

#[tokio::test]
async fn an_expired_token_is_refused_with_the_date() {
    let writer = bearer(Role::Write);
    let put = async |api: &Api<FakeNode>| send_request(api, "PUT /v1/kv/a", &[("authorization", &writer)], "v").await;
    let (api, access) = api_with_terms(Terms::new(Some(7_258_118_400), None));
    assert_eq!(put(&api).await.status, 201);
    access.replace_tokens(tokens_with(Terms::new(Some(1_700_000_000), None)));
    assert_eq!(
        put(&api).await.problem(),
        "401 not-authenticated NotApplied: the token expired at 2023-11-14T22:13:20Z"
    );
    let metrics = send_request(&api, "GET /metrics", &[], "").await.text();
    assert!(metrics.contains("kvnode_token_expiry_seconds{token=\"writeer\"} 1700000000.0"), "{metrics}");
}

#[tokio::test]
async fn stored_html_runs_no_script_on_the_origin_of_the_dashboard() {
    let api = api(&FakeNode::default(), Limits::default());
    send_request(&api, "PUT /v1/kv/page", &[("content-type", "text/html")], "<script></script>").await;
    for line in ["GET /v1/kv/page", "HEAD /v1/kv/page", "GET /v1/kv/?key=page"] {
        assert_eq!(
            send_request(&api, line, &[], "").await.headers(&["x-content-type-options", "content-security-policy"]),
            "x-content-type-options: nosniff\ncontent-security-policy: sandbox; default-src 'none'"
        );
    }
}

#[tokio::test]
async fn a_weak_etag_is_named_as_the_cause() {
    let api = api(&FakeNode::default(), Limits::default());
    send_request(&api, "PUT /v1/kv/a", &[], "v").await;
    let cause = "if-match has a weak ETag (W/), which never matches";
    for line in ["PUT /v1/kv/a", "DELETE /v1/kv/a", "GET /v1/kv/a"] {
        let refused = send_request(&api, line, &[("if-match", "W/\"1-a-0\"")], "").await;
        assert_eq!(refused.problem(), format!("412 precondition-failed NotApplied: {cause}"), "{line}");
    }
    for operation in [r#""op":"renew","ttl":"1h""#, r#""op":"delete""#] {
        let batch = format!(r#"{{"operations":[{{{operation},"key":"a","if_match":"W/\"1-a-0\""}}]}}"#);
        assert!(send_request(&api, "POST /v1/batch", &[], batch).await.text().contains(cause), "{operation}");
    }
}

#[tokio::test]
async fn a_light_token_overtakes_every_kind_of_large_request_and_all_are_served() {
    let (large, writer) = ("v".repeat(100_000), bearer(Role::Write));
    let batch = format!("{{\"operations\":[{}]}}", vec![r#"{"op":"delete","key":"a"}"#; 100].join(","));
    let writer = [("authorization", &*writer)];
    for (line, body) in [
        ("PUT /v1/kv/large?timeout=30s", &*large),
        ("GET /v1/kv/large?timeout=30s", ""),
        ("HEAD /v1/kv/large?timeout=30s", ""),
        ("GET /v1/kv?values=true&limit=1&timeout=30s", ""),
        ("POST /v1/batch?timeout=30s", &*batch),
        ("GET /v1/partitions", ""),
    ] {
        let api = api(&FakeNode::default(), Limits::default());
        let busy = || Box::pin(send_request(&api, line, &writer, body.to_owned()));
        let light = || send_request(&api, "GET /v1/kv/absent", &[], "");
        // The first request of each kind shows the size of its responses.
        send_request(&api, "PUT /v1/kv/large", &[], large.clone()).await;
        assert!(busy().await.status.is_success() && light().await.status == 404, "{line}");

        let mut flood = [(); 8].map(|()| busy());
        assert!(flood.iter_mut().all(|request| request.now_or_never().is_none()), "{line}");
        assert!(api.shared.capacity.window().is_some_and(|running| running <= 4.0), "{line}");
        assert!(light().now_or_never().is_some_and(|response| response.status == 404), "{line}");
        for request in flood {
            assert!(request.await.status.is_success(), "{line}");
        }
        // The fake node stores a value together with its reservation.
        send_request(&api, "DELETE /v1/kv/large", &[], "").await;
        assert_eq!((api.shared.capacity.requests(), api.shared.capacity.memory().0), (0, 0), "{line}");
    }
}

#[tokio::test]
async fn large_puts_of_a_lone_token_take_turns_once_many_are_in_flight() {
    let node = FakeNode::default();
    let api = api(&node, Limits::default());
    let put = |headers| Box::pin(send_request(&api, "PUT /v1/kv/a?timeout=30s", headers, "v".repeat(1 << 20)));
    assert_eq!(put(&[]).await.status, 201);
    node.state.lock().yields = true;
    let mut flood = [(); 12].map(|()| put(&[("if-match", "*")]));
    for (part, window) in flood.chunks_mut(8).zip([None, Some(1.0)]) {
        assert!(part.iter_mut().all(|request| request.now_or_never().is_none()));
        assert_eq!(api.shared.capacity.window(), window);
    }
    for (line, body) in [("PUT /v1/kv/b", "v"), ("GET /v1/partitions", "")] {
        assert!(send_request(&api, line, &[], body).now_or_never().is_some_and(|it| it.status.is_success()), "{line}");
    }
    for request in flood {
        assert_eq!(request.await.status, 204);
    }
    assert!(put(&[]).now_or_never().is_some(), "finished uploads no longer count");
}
