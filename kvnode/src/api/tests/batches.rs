//! Requests on many keys, in process: listings and batches.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::fake::{FakeNode, value_with_length};
use super::{TestResponse, api, assert_problem, send_request};
use crate::api::limits::Limits;
use crate::api::types::{BatchResponse, ListDocument};

#[tokio::test]
async fn listings_page_through_all_keys_once() {
    let api = api(&FakeNode::default(), Limits::default());
    for key in ["a", "b%00", "b%ff", "c/d"] {
        send_request(&api, &format!("PUT /v1/kv/{key}"), &[("content-type", "t/x")], "v").await;
    }
    let page =
        |http_response: TestResponse| serde_json::from_slice::<ListDocument>(&http_response.body).expect("a page");
    let (mut keys, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = page(send_request(&api, &format!("GET /v1/kv?limit=1{cursor}"), &[], "").await);
        assert!(page.items.iter().all(|item| item.value.is_none()));
        keys.extend(page.items.into_iter().map(|item| item.key));
        let Some(next) = page.next else { break };
        cursor = format!("&cursor={next}");
    }
    assert_eq!(keys, ["a", "b%00", "b%FF", "c/d"]);
    let with_values = send_request(&api, "GET /v1/kv?prefix=b&values=true", &[], "").await;
    insta::assert_snapshot!(with_values.text(), @r#"{"items":[{"key":"b%00","text":"b\u0000","etag":"\"2-a-0\"","value":"dg==","content_type":"t/x","version":"0000000000000002000000000000000a0000000000"},{"key":"b%FF","etag":"\"3-a-0\"","value":"dg==","content_type":"t/x","version":"0000000000000003000000000000000a0000000000"}]}"#);
    assert_eq!(page(send_request(&api, "GET /v1/kv?prefix=b&end=a", &[], "").await).items, []);
}

#[tokio::test]
async fn oversized_page_is_truncated_and_resumes_at_its_cursor() {
    let api = api(&FakeNode::default(), Limits::default());
    for number in 10..30 {
        send_request(&api, &format!("PUT /v1/kv/{number}"), &[], value_with_length(1024 * 1024)).await;
    }
    let first: ListDocument =
        serde_json::from_slice(&send_request(&api, "GET /v1/kv?values=true", &[], "").await.body).expect("a page");
    assert_eq!((first.items.len(), first.items[7].key.as_str()), (8, "17"));
    let next = format!("GET /v1/kv?values=true&limit=1&cursor={}", first.next.expect("more"));
    assert!(send_request(&api, &next, &[], "").await.text().starts_with(r#"{"items":[{"key":"18""#));
}

#[tokio::test]
async fn a_batch_gives_each_operation_its_own_status() {
    let api = api(&FakeNode::default(), Limits { max_value_bytes: 4, ..Limits::default() });
    send_request(&api, "PUT /v1/kv/here", &[], "v").await;
    let batch = r#"{"operations":[
        {"op":"get","key":"here"}, {"op":"get","key":"gone"}, {"op":"get","key":"%"},
        {"op":"put","key":"new","value":"aGk=","content_type":"t/x","ttl":"5m"}, {"op":"put","key":"bad","value":"?"},
        {"op":"put","key":"big","value":"MTIzNDU="}, {"op":"put","key":"late","value":"","ttl":"soon"},
        {"op":"delete","key":"here"}]}"#;
    let http_response = send_request(&api, "POST /v1/batch?timeout=1s", &[], batch).await;
    assert_eq!(http_response.status, 200);
    let response: BatchResponse = serde_json::from_slice(&http_response.body).expect("a response");
    let line = |result: &crate::api::types::BatchResult| {
        let problem = result.problem.as_ref().map(|problem| &*problem.detail);
        let summary = problem.or(result.value.as_deref()).or(result.acks.as_deref());
        format!("{} {}: {}", result.key, result.status, summary.unwrap_or_default())
    };
    insta::assert_snapshot!(response.results.iter().map(line).collect::<Vec<_>>().join("\n"), @r#"
    here 200: dg==
    gone 404: it was never written, was deleted or has expired
    % 400: '%' at position 0 is not followed by two hexadecimal digits
    new 201: replicas=2/3; zones=2
    bad 400: value: Invalid symbol 63, offset 0.
    big 413: at most 4 bytes are accepted; this value has 5
    late 400: ttl="soon" is not a time such as 60s or 1h30m (d, h, m, s, ms), 1ms to 3660d
    here 204: replicas=2/3; zones=2
    "#);
}

#[tokio::test]
async fn operations_after_a_failed_write_of_their_key_are_not_run() {
    let node = FakeNode::default();
    node.state.lock().unavailable = vec!["down".to_owned()];
    let batch = r#"{"operations":[{"op":"delete","key":"down"}, {"op":"put","key":"down","value":""},
        {"op":"put","key":"down","value":"","if_none_match":"*","operation":"job-1"}, {"op":"put","key":"up","value":""}]}"#;
    let body = send_request(&api(&node, Limits::default()), "POST /v1/batch", &[], batch).await.body;
    let results = serde_json::from_slice::<BatchResponse>(&body).expect("a response").results;
    let summaries = results.iter().map(|result| {
        (result.status, result.problem.as_ref().is_some_and(|problem| problem.detail.starts_with("not run")))
    });
    assert_eq!(summaries.collect::<Vec<_>>(), [(503, false), (503, true), (504, true), (201, false)]);
}

#[tokio::test]
async fn expiry_is_reported_and_renewed_without_resending_the_value() {
    let api = api(&FakeNode::default(), Limits::default());
    send_request(&api, "PUT /v1/kv/lock?ttl=60s", &[("content-type", "t/x")], "mine").await;
    let expiry = async || send_request(&api, "GET /v1/kv/lock", &[], "").await.headers["kv-expires"].clone();
    assert_eq!(expiry().await, "2023-11-14T22:14:20.000000Z");
    let renew = async |key: &str, more: &str| {
        let batch = format!(r#"{{"operations":[{{"op":"renew","key":"{key}","ttl":"1h30m"{more}}}]}}"#);
        let http_response = send_request(&api, "POST /v1/batch", &[], batch).await;
        let response: BatchResponse = serde_json::from_slice(&http_response.body).expect("a response");
        (response.results[0].status, response.results[0].etag.clone())
    };
    assert_eq!(renew("lock", "").await, (204, Some("\"2-a-0\"".to_owned())));
    assert_eq!(expiry().await, "2023-11-14T23:43:20.000000Z");
    let listed = send_request(&api, "GET /v1/kv?form=records", &[], "").await.text();
    insta::assert_snapshot!(listed, @r#"{"items":[{"key":"lock","text":"lock","etag":"\"2-a-0\"","value":"bWluZQ==","content_type":"t/x","size":4,"expires_at":"2023-11-14T23:43:20.000000Z","version":"0000000000000002000000000000000a0000000000"}]}"#);
    let (before, now) = (r#","if_match":"\"1-a-0\"""#, r#","if_match":"\"2-a-0\"""#);
    assert_eq!(renew("lock", before).await, (412, Some("\"2-a-0\"".to_owned())));
    assert_eq!(renew("lock", now).await.0, 204);
    assert_eq!(renew("nothing", "").await, (404, None));
    send_request(&api, "PUT /v1/kv/lock", &[], "stays").await;
    assert!(!send_request(&api, "GET /v1/kv/lock", &[], "").await.headers.contains_key("kv-expires"));
}

#[tokio::test]
async fn unreadable_batches_fail_as_a_whole() {
    let found = "a batch has 1 to 100 operations, this has";
    let put = |operations: usize| {
        let one = r#"{"op":"get","key":"a"}"#;
        format!(r#"{{"operations":[{}]}}"#, vec![one; operations].join(","))
    };
    assert_problem("POST /v1/batch", &[], put(0), &format!("400 invalid-body NotApplied: {found} 0")).await;
    assert_problem("POST /v1/batch", &[], put(101), &format!("400 invalid-body NotApplied: {found} 101")).await;
    assert_problem(
        "POST /v1/batch",
        &[],
        r#"{"operations":[{"op":"cas","key":"a"}]}"#,
        "400 invalid-body NotApplied: unknown variant `cas`, expected one of `get`, `put`, `delete`, `renew` at line 1 column 26",
    )
    .await;
    let long = value_with_length(4 * 1024 * 1024 + 1);
    assert_problem(
        "POST /v1/batch",
        &[],
        long,
        "413 too-large NotApplied: at most 4194304 bytes are accepted; 4194305 bytes are announced",
    )
    .await;
}

#[tokio::test]
async fn a_batch_leaves_out_values_past_its_bound() {
    let api = api(&FakeNode::default(), Limits::default());
    send_request(&api, "PUT /v1/kv/big", &[], value_with_length(1024 * 1024)).await;
    let batch = format!(r#"{{"operations":[{}]}}"#, [r#"{"op":"get","key":"big"}"#; 8].join(","));
    let http_response = send_request(&api, "POST /v1/batch", &[], batch).await;
    let response: BatchResponse = serde_json::from_slice(&http_response.body).expect("a response");
    let statuses: Vec<_> = response.results.iter().map(|result| result.status).collect();
    assert_eq!(statuses, [200, 200, 200, 200, 200, 413, 413, 413]);
    let value = response.results[0].value.as_deref().map(|value| STANDARD.decode(value).expect("base64").len());
    assert_eq!(value, Some(1024 * 1024));
}

#[tokio::test]
async fn shed_batch_with_idempotency_key_has_unknown_outcome() {
    let api = super::api_within(&FakeNode::default(), Limits::default(), 1_000_000, super::AMPLE_OPERATIONS);
    let mut share = crate::admission::AdmissionTicket::new(api.shared.capacity.open_account());
    share.hold(999_000);
    for (name, expected) in [("", "503 overloaded NotApplied"), (r#","operation":"n""#, "504 unconfirmed Unknown")] {
        let padding = " ".repeat(20_000);
        let batch = format!(r#"{{"operations":[{padding}{{"op":"delete","key":"k","if_match":"*"{name}}}]}}"#);
        let problem = send_request(&api, "POST /v1/batch?timeout=1ms", &[], batch).await.problem();
        assert!(problem.starts_with(expected), "{problem}");
    }
}
