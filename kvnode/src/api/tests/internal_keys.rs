//! Lock queues and saved Terraform versions appear only in the listings and watches that ask for them.
//!
//! The requests of released clients are copied from what those send.

use super::*;
use crate::api::types::ListDocument;

const VERSION: &str = "terraform/a#version-0000000001";
const VISIBLE: [&str; 6] = ["l/a", "l/a.~queue.x", "l/a.~queued", "l/b", "l/c#version-0000000001", "terraform/a"];

async fn node_with_internal_keys() -> FakeNode {
    let node = FakeNode::default();
    let api = api(&node, Limits::default());
    let tickets = (0..70).map(|number| format!("l/a.~queue.{number}?ttl=6s"));
    let lasting = VISIBLE.into_iter().chain([VERSION]).map(|key| key.replace('#', "%23"));
    for target in tickets.chain(["l/a.~queue?ttl=1h".to_owned()]).chain(lasting) {
        assert_eq!(send_request(&api, &format!("PUT /v1/kv/{target}"), &[], "1").await.status, 201);
    }
    node
}

async fn page(api: &Api<FakeNode>, query: &str, headers: &[(&str, &str)]) -> (Vec<String>, Option<String>) {
    let response = send_request(api, &format!("GET /v1/kv?{query}"), headers, "").await;
    let page: ListDocument = serde_json::from_slice(&response.body).expect("a page");
    (page.items.into_iter().filter_map(|item| item.text).collect(), page.next)
}

#[tokio::test]
async fn every_form_of_listing_leaves_internal_keys_out() {
    let api = api(&node_with_internal_keys().await, Limits::default());
    for query in ["", "values", "form=details", "form=records", "start=l/a", "delimiter=:", "delimiter=:&values"] {
        assert_eq!(page(&api, query, &[]).await.0, VISIBLE, "{query}");
    }
    assert_eq!(page(&api, "prefix=terraform/a", &[]).await.0, ["terraform/a"]);
    assert_eq!(send_request(&api, "GET /v1/kv?count", &[], "").await.text(), r#"{"count":6,"items":[]}"#);
    let grouped = send_request(&api, "GET /v1/kv?prefix=terraform/&delimiter=-", &[], "").await.text();
    assert!(grouped.contains(r#""prefixes":[]"#), "{grouped}");
}

#[tokio::test]
async fn hidden_keys_do_not_shorten_a_page() {
    let api = api(&node_with_internal_keys().await, Limits::default());
    for (limit, form) in [(1, ""), (2, ""), (3, "&values")] {
        let mut cursor = String::new();
        for expected in VISIBLE.chunks(limit) {
            let (keys, next) = page(&api, &format!("limit={limit}{form}{cursor}"), &[]).await;
            assert_eq!(keys, expected);
            cursor = format!("&cursor={}", next.unwrap_or_default());
        }
    }
}

#[tokio::test]
async fn request_that_names_internal_keys_gets_them() {
    let api = api(&node_with_internal_keys().await, Limits::default());
    assert_eq!(page(&api, "prefix=l/a.~queue.6&limit=2", &[]).await.0, ["l/a.~queue.6", "l/a.~queue.60"]);
    assert_eq!(page(&api, "prefix=terraform/a%23", &[]).await.0, [VERSION]);
    let after = [&["l/a.~queue.9"], &VISIBLE[1..]].concat();
    assert_eq!(page(&api, "start=l/a.~queue.9", &[]).await.0, after, "only those of the key that it names");
}

#[tokio::test]
async fn backups_and_requests_with_the_header_get_the_history() {
    let api = api(&node_with_internal_keys().await, Limits::default());
    let backup = "limit=1000&timeout=10000ms&form=records";
    let cases = [
        (backup, &[][..], true),
        (backup, &[("kv-history", "false")], false),
        ("prefix=terraform/&limit=1000", &[], false),
        ("", &[("kv-history", "true")], true),
    ];
    for (query, headers, has_history) in cases {
        let (keys, _) = page(&api, query, headers).await;
        assert_eq!(keys.iter().any(|key| key == VERSION), has_history, "{query} {headers:?}");
        assert!(keys.iter().all(|key| key == VERSION || VISIBLE.contains(&key.as_str())), "{keys:?}");
    }
    send_request(&api, "PUT /v1/kv/mine.~queue", &[], "never expires").await;
    assert_eq!(page(&api, &format!("prefix=mine&{backup}"), &[]).await.0, ["mine.~queue"]);
    assert_eq!(send_request(&api, "GET /v1/kv", &[("kv-history", "yes")], "").await.status, 400);
}

#[tokio::test]
async fn watch_reports_internal_keys_only_if_it_names_them() {
    let node = node_with_internal_keys().await;
    send_request(&api(&node, Limits::default()), "DELETE /v1/kv/l/a.~queue.69", &[], "").await;
    for (query, expected) in [("", VISIBLE.len()), ("&key=l/a.~queue.69", 1), ("&prefix=terraform/a%23", 1)] {
        let (_, text) = events::watch(&node, &format!("/v1/kv?watch{query}")).await;
        assert_eq!(text.matches(r#"data: {"key""#).count(), expected, "{text}");
    }
}
