//! Listings with a delimiter, and counts: their JSON, their paging, and the queries that are refused.

use super::*;

#[tokio::test]
async fn keys_are_grouped_and_counted() {
    let api = api(&FakeNode::default(), Limits::default());
    for key in ["a/b/", "a/b/1", "a/c", "a/%ff/2", "b"] {
        send_request(&api, &format!("PUT /v1/kv/{key}"), &[], "v").await;
    }
    let get = async |query: &str| send_request(&api, &format!("GET /v1/kv?{query}"), &[], "").await.text();
    let item = r#"{"key":"a/c","text":"a/c","etag":"\"3-a-0\"","value":"dg==","version":"0000000000000003000000000000000a0000000000"}"#;
    let prefixes = r#"[{"prefix":"a/b/","text":"a/b/"},{"prefix":"a/%FF/"}]"#;
    assert_eq!(get("delimiter=/&prefix=a/&values").await, format!(r#"{{"items":[{item}],"prefixes":{prefixes}}}"#));
    assert_eq!(
        get("delimiter=/&limit=1").await,
        r#"{"items":[],"prefixes":[{"prefix":"a/","text":"a/"}],"next":"YTA"}"#
    );
    assert_eq!(get("delimiter=/&prefix=b&end=a").await, r#"{"items":[],"prefixes":[]}"#);
    assert_eq!(get("count&prefix=a/").await, r#"{"count":4,"items":[]}"#);
    assert_eq!(get("count&cursor=YTA").await, r#"{"count":1,"items":[]}"#);
    assert_eq!(get("count=false&prefix=z").await, r#"{"items":[]}"#);
}

#[tokio::test]
async fn conflicting_parameters_and_foreign_keys_are_refused() {
    for (query, detail) in [
        ("delimiter=", "delimiter=\"\" is not 1 to 1024 bytes long"),
        ("count&count", "the parameter \"count\" is given more than once"),
        ("count&limit=5", "limit=\"5\" is not allowed with count; remove one of them"),
        ("delimiter=/&count", "delimiter=\"/\" is not allowed with count; remove one of them"),
    ] {
        assert_problem(&format!("GET /v1/kv?{query}"), &[], "", &format!("400 invalid-query NotApplied: {detail}"))
            .await;
    }
    let limited = format!("Bearer {}", limited_token().secret_text());
    for query in ["count", "delimiter=/", "watch&key=shop"] {
        let expected = "403 forbidden NotApplied: the token is only for keys that begin with shop/";
        assert_problem(&format!("GET /v1/kv?{query}"), &[("authorization", &limited)], "", expected).await;
    }
}

#[tokio::test]
async fn listings_carry_the_cluster_id_also_for_a_limited_token() {
    let api = api(&FakeNode::default(), Limits::default());
    let view: serde_json::Value =
        serde_json::from_str(&send_request(&api, "GET /v1/cluster", &[], "").await.text()).unwrap();
    let limited = format!("Bearer {}", limited_token().secret_text());
    for query in ["prefix=shop/", "prefix=shop/&count", "prefix=b&end=a"] {
        let response = send_request(&api, &format!("GET /v1/kv?{query}"), &[("authorization", &limited)], "").await;
        assert_eq!(response.headers["kv-cluster"], view["cluster"].as_str().unwrap(), "{query}");
    }
}

#[tokio::test]
async fn the_cursor_is_also_in_a_header() {
    let api = api(&FakeNode::default(), Limits::default());
    for key in ["a/1", "a/2", "b"] {
        send_request(&api, &format!("PUT /v1/kv/{key}"), &[], "v").await;
    }
    for (query, has_next) in
        [("limit=1", true), ("limit=1&form=records", true), ("limit=1&delimiter=/", true), ("", false)]
    {
        let response = send_request(&api, &format!("GET /v1/kv?{query}"), &[], "").await;
        let header = response.headers.get("kv-next").map(|cursor| cursor.to_str().unwrap());
        let page: serde_json::Value = serde_json::from_str(&response.text()).unwrap();
        assert_eq!((header.is_some(), header), (has_next, page["next"].as_str()), "{query}");
    }
}
