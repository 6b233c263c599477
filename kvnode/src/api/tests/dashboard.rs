//! Tests that the dashboard at `/ui/` needs no token, and has headers that restrict it to its own origin.

use super::fake::FakeNode;
use super::{OMIT_HEADER, api, send_request};
use crate::api::limits::Limits;

#[tokio::test]
async fn dashboard_needs_no_token_and_allows_only_its_own_origin() {
    let api = api(&FakeNode::default(), Limits::default());
    let page = send_request(&api, "GET /ui/", &[("authorization", OMIT_HEADER)], "").await;
    assert!(page.status == 200 && page.text().contains("data-server=\"node\""), "{}", page.text());
    let shown =
        ["content-type", "content-security-policy", "x-content-type-options", "referrer-policy", "cache-control"];
    insta::assert_snapshot!(page.headers(&shown), @r"
    content-type: text/html; charset=utf-8
    content-security-policy: default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'
    x-content-type-options: nosniff
    referrer-policy: no-referrer
    cache-control: no-store
    ");
    let script = send_request(&api, "GET /ui/app.js", &[("authorization", OMIT_HEADER)], "").await;
    assert_eq!(script.headers(&["content-type"]), "content-type: text/javascript; charset=utf-8");
    assert_eq!(
        send_request(&api, "GET /ui", &[("authorization", OMIT_HEADER)], "").await.headers(&["location"]),
        "location: ui/"
    );
}

#[tokio::test]
async fn root_path_points_to_the_dashboard() {
    let api = api(&FakeNode::default(), Limits::default());
    let root = send_request(&api, "GET /", &[("authorization", OMIT_HEADER)], "").await;
    assert!(root.status == 404 && root.text().contains("/ui/"), "{}", root.text());
}
