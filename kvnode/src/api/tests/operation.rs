//! In-process tests of operator-facing behaviour: roles, limits, failures, views, the ring, probes and metrics.

use std::task::{Context, Waker};

use super::fake::{FakeNode, value_with_length};
use super::{TestResponse, api, send_request, token};
use crate::api::limits::Limits;
use crate::api::tokens::Role;
use crate::api::types::{ClusterDocument, ThisNode};
use crate::node::operation::FailureKind;

#[tokio::test]
async fn roles_are_enforced() {
    async fn check(line: &str, authorization: &str, expected: &str, challenge: &str) {
        let api = api(&FakeNode::default(), Limits::default());
        let response = send_request(&api, line, &[("authorization", authorization)], "").await;
        assert_eq!(response.problem(), expected, "{line}");
        assert_eq!(response.headers["www-authenticate"], challenge, "{line}");
    }
    let plain = "Bearer realm=\"kvstore\"";
    let none = "401 not-authenticated NotApplied: the request has no bearer token";
    check("GET /v1/kv/a", "", none, plain).await;
    check("GET /v1/kv/a", "Basic abc", none, plain).await;
    check("GET /metrics", "", none, plain).await;
    let bad = "401 not-authenticated NotApplied: the token is unknown, or has been revoked";
    check("GET /v1/kv/a", "Bearer kv_admin_guess", bad, "Bearer realm=\"kvstore\", error=\"invalid_token\"").await;
    let scope = |role: &str| format!("Bearer realm=\"kvstore\", error=\"insufficient_scope\", scope=\"{role}\"");
    let read = format!("bearer {}", token(Role::Read));
    let needs_write = "403 forbidden NotApplied: this needs the role write, the token has the role read";
    check("PUT /v1/kv/a", &read, needs_write, &scope("write")).await;
    let write = format!("Bearer {}", token(Role::Write));
    let needs_admin = "403 forbidden NotApplied: this needs the role admin, the token has the role write";
    check("POST /v1/admin/drain", &write, needs_admin, &scope("admin")).await;
    check("GET /v1/kv/a?explain=true", &write, needs_admin, &scope("admin")).await;
    let metrics = format!("Bearer {}", token(Role::Metrics));
    let needs_read = "403 forbidden NotApplied: this needs the role read, the token has the role metrics";
    for line in ["GET /v1/kv/a", "GET /v1/kv", "GET /v1/kv?watch", "POST /v1/batch", "GET /v1/cluster"] {
        check(line, &metrics, needs_read, &scope("read")).await;
    }

    let api = api(&FakeNode::default(), Limits::default());
    for token in [&metrics, &read] {
        assert_eq!(send_request(&api, "GET /metrics", &[("authorization", token)], "").await.status, 200);
    }
    for open in ["GET /livez", "GET /readyz?verbose", "GET /version"] {
        assert_eq!(send_request(&api, open, &[("authorization", "")], "").await.status, 200, "{open}");
    }
    assert_eq!(send_request(&api, "PUT /v1/kv/a", &[("authorization", &write)], "v").await.status, 201);
    assert_eq!(send_request(&api, "GET /v1/kv/a", &[("authorization", &read)], "").await.status, 200);
    let put = r#"{"operations":[{"op":"put","key":"a","value":""}]}"#;
    assert_eq!(send_request(&api, "POST /v1/batch", &[("authorization", &read)], put).await.problem(), needs_write);
}

#[tokio::test]
async fn bodies_are_bounded() {
    let limits = Limits { max_value_bytes: 100, ..Limits::default() };
    let api = super::api_within(&FakeNode::default(), limits, 1_000_000, super::AMPLE_OPERATIONS);
    assert_eq!(send_request(&api, "PUT /v1/kv/a", &[], value_with_length(100)).await.status, 201);
    assert_eq!(
        send_request(&api, "PUT /v1/kv/a", &[], value_with_length(101)).await.problem(),
        "413 too-large NotApplied: at most 100 bytes are accepted; 101 bytes are announced"
    );
    let chunks = http_body_util::StreamBody::new(futures_util::stream::iter(
        (0..2).map(|_| Ok::<_, std::io::Error>(hyper::body::Frame::data(value_with_length(60)))),
    ));
    let request = http::Request::put("/v1/kv/a").header("host", "node");
    let request = request.header("authorization", format!("Bearer {}", token(Role::Admin)));
    let response = api.respond(request.body(chunks).expect("a request"), &super::session(&api)).await;
    assert_eq!(response.status(), 413);

    let mut share = crate::admission::AdmissionTicket::new(api.shared.capacity.open_account());
    share.hold(999_000);
    let batch = format!("{{\"operations\":[]}}{}", " ".repeat(20_000));
    let crowded = send_request(&api, "POST /v1/batch?timeout=1ms", &[], batch).await;
    assert!(crowded.problem().starts_with("503 overloaded NotApplied"), "{}", crowded.problem());
    assert_eq!(crowded.headers["retry-after"], "1");
    drop(share);
    assert_eq!(api.shared.capacity.memory().0, 0);
}

#[tokio::test]
async fn operations_in_flight_are_bounded() {
    let node = FakeNode::default();
    node.state.lock().stuck = true;
    let api = super::api_within(&node, Limits::default(), super::AMPLE_MEMORY, 1);
    let mut first = std::pin::pin!(send_request(&api, "GET /v1/kv/a", &[], ""));
    assert!(first.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    let second = send_request(&api, "GET /v1/kv/a", &[], "").await;
    assert!(second.problem().starts_with("503 overloaded NotApplied"), "{}", second.problem());
    let metrics = send_request(&api, "GET /metrics", &[], "").await.text();
    assert!(metrics.contains("kvnode_inflight_requests 1"), "{metrics}");
    assert!(metrics.contains("kvnode_shed_requests_total{reason=\"operations\"} 1"), "{metrics}");
}

#[tokio::test]
async fn failures_say_whether_they_may_be_applied() {
    let node = FakeNode::default();
    let api = api(&node, Limits::default());
    let fail = |kind, applied| node.state.lock().failure = Some((kind, applied));

    fail(FailureKind::QuorumUnavailable, false);
    let refused = send_request(&api, "PUT /v1/kv/a", &[], "v").await;
    assert_eq!(refused.headers["retry-after"], "1");
    insta::assert_snapshot!(refused.text(), @r#"{"type":"urn:kvstore:error:quorum-unavailable","title":"Not enough replicas responded","status":503,"detail":"1 of 3 replicas of partition 113 responded, 2 are needed","instance":"urn:kvstore:request:00000abc-0","outcome":"not_applied","required":2,"received":1,"epoch":7,"hint":"try again later, or see 'kvctl cluster status'"}"#);
    fail(FailureKind::Deadline, true);
    let counts = "1 of 3 replicas of partition 113 responded, 2 are needed";
    assert_eq!(
        send_request(&api, "DELETE /v1/kv/a", &[], "").await.problem(),
        format!("504 deadline Unknown: {counts}")
    );
    assert_eq!(
        send_request(&api, "GET /v1/kv/a", &[], "").await.problem(),
        format!("504 deadline NotApplied: {counts}")
    );
    assert_eq!(send_request(&api, "GET /v1/kv", &[], "").await.problem(), format!("504 deadline NotApplied: {counts}"));
    fail(FailureKind::DiskFull, false);
    assert_eq!(
        send_request(&api, "PUT /v1/kv/a", &[], "v").await.problem(),
        format!("507 disk-full NotApplied: {counts}")
    );
    fail(FailureKind::NoRing, false);
    let no_ring = send_request(&api, "PUT /v1/kv/a", &[], "v").await;
    assert_eq!(
        no_ring.problem(),
        "503 no-ring NotApplied: this node has no ring, so it cannot locate the key's replicas"
    );
    assert!(no_ring.text().contains("kvnode --bootstrap"), "{}", no_ring.text());
    let metrics = send_request(&api, "GET /metrics", &[], "").await.text();
    assert!(metrics.contains("kvnode_quorum_failures_total{op=\"put\",reason=\"disk_full\"} 1"), "{metrics}");
}

#[tokio::test]
async fn cluster_views_return_the_expected_json() {
    let api = api(&FakeNode::default(), Limits::default());
    let text = |response: TestResponse| {
        assert_eq!(response.status, 200);
        response.text()
    };
    insta::assert_snapshot!(text(send_request(&api, "GET /v1/partitions", &[], "").await), @r#"{"epoch":7,"replicas":3,"quorum":2,"counts":{"ok":0,"degraded":0,"quorum":2,"unavailable":0},"partitions":[{"partition":0,"replicas":["a1","b1","c1"],"alive":2,"status":"quorum"},{"partition":1,"replicas":["c1","a1","00000000000000000000000000000009"],"alive":2,"status":"quorum"}]}"#);
    insta::assert_snapshot!(text(send_request(&api, "GET /v1/ring", &[], "").await), @r#"{"cluster":"0000000000000000000000000000000c","epoch":7,"epoch_hash":"ab","replicas":3,"partitions":2,"nodes":[{"id":"00000000000000000000000000000001","name":"a1","zone":"a","state":"alive","partitions":2},{"id":"00000000000000000000000000000002","name":"b1","zone":"b","state":"dead","partitions":1},{"id":"00000000000000000000000000000003","name":"c1","zone":"c","state":"alive","partitions":2}]}"#);
    insta::assert_snapshot!(text(send_request(&api, "GET /v1/ring/history", &[], "").await), @r#"{"epochs":[{"epoch":7,"at":"2023-11-14T22:13:20Z","text":"added c1"}]}"#);
    let cluster = text(send_request(&api, "GET /v1/cluster", &[], "").await);
    let (facts, nodes) = cluster.split_once(",\"nodes\":").expect("nodes");
    insta::assert_snapshot!(facts, @r#"{"cluster":"0000000000000000000000000000000c","epoch":7,"epoch_hash":"ab","replicas":3,"partitions":2,"partition_status":{"ok":0,"degraded":0,"quorum":2,"unavailable":0},"this_node":{"id":"00000000000000000000000000000001","name":"a1","zone":"a","pid":42,"uptime_seconds":0,"draining":false,"store_bytes":4096,"records":0,"hints":{"b1":5},"hint_bytes":0,"dirty":{},"health_score":0,"started":"2023-11-14T22:13:20.000000Z","now_micros":1700000000000000,"requests_in_flight":0,"repair":{"number":0,"running":false,"partitions":0,"compared":0,"unread":0,"taken":0},"deletes":{"tombstones":0,"forgotten_up_to_micros":0}}"#);
    assert_eq!(
        text(send_request(&api, "POST /v1/admin/compact", &[], "").await),
        r#"{"up_to_micros":1700000000000000}"#
    );
    assert_eq!(text(send_request(&api, "POST /v1/admin/repair", &[], "").await), r#"{"number":7}"#);
    assert_eq!(format!("{{\"nodes\":{nodes}"), text(send_request(&api, "GET /v1/nodes", &[], "").await));
    insta::assert_snapshot!(nodes.split_once("},").expect("several").0, @r#"[{"id":"00000000000000000000000000000001","name":"a1","zone":"a","state":"alive","since":"2023-11-14T22:13:20Z","incarnation":2,"version":"0.1.0","api":"127.0.1.1:8080","peer":"127.0.1.1:7946","gossip":"127.0.1.1:7947","epoch":7,"in_ring":true,"hints":0,"connected":true"#);
    let explained = text(send_request(&api, "GET /v1/kv/a%2Fb?explain=true", &[], "").await);
    insta::assert_snapshot!(explained, @r#"{"key":"a/b","partition":113,"epoch":7,"replicas":[{"node":"a1","zone":"a","answered":true,"tombstone":false,"expired":false,"latency_micros":250,"hints":0},{"node":"b1","zone":"b","answered":false,"tombstone":false,"expired":false,"hints":0}]}"#);
}

#[tokio::test]
async fn bootstrap_forms_a_ring_or_explains_the_failure() {
    async fn check(body: &str, expected: &str) {
        let api = api(&FakeNode::default(), Limits::default());
        let response = send_request(&api, "POST /v1/admin/bootstrap", &[], body.to_owned()).await;
        let text = if response.status == 200 { response.text() } else { response.problem() };
        assert_eq!(text, expected, "{body}");
    }
    check(
        r#"{"nodes":["a1","b1","c1"],"replicas":3}"#,
        r#"{"cluster":"0000000000000000000000000000000c","epoch":1,"already":false}"#,
    )
    .await;
    check(
        r#"{"nodes":["a1"],"replicas":1}"#,
        "409 ring-conflict NotApplied: some of the named nodes are not up, as seen from this node: a1",
    )
    .await;
    check(
        r#"{"nodes":["a1","b1"],"replicas":1}"#,
        "409 ring-conflict NotApplied: this node is already in cluster 00000000000000000000000000000001 with nodes a1, b1",
    )
    .await;
    check(
        r#"{"nodes":["a","b","c","d"],"replicas":3}"#,
        "503 not-agreed NotApplied: the nodes did not agree: b1 did not answer",
    )
    .await;
    check(
        r#"{"nodes":["a","b","c","d","e"],"replicas":3}"#,
        "504 ring-unconfirmed Unknown: a ring may have been formed: b1 did not confirm",
    )
    .await;
    check(r#"{"nodes":[],"replicas":3}"#, "400 invalid-body NotApplied: more replicas than nodes").await;
    check(
        r#"{"nodes":["A"],"replicas":3}"#,
        "400 invalid-body NotApplied: nodes: node name may hold only a-z, 0-9 and '-', and must start and end with a letter or digit; found 'A' at position 0",
    )
    .await;
    check(
        r#"{"nodes":["a"],"replicas":3,"zones":3}"#,
        "400 invalid-body NotApplied: unknown field `zones`, expected one of `nodes`, `replicas`, `partitions` at line 1 column 35",
    )
    .await;
}

#[tokio::test]
async fn ring_change_returns_a_plan_or_explains_the_failure() {
    async fn check(body: &str, expected: &str) {
        let api = api(&FakeNode::default(), Limits::default());
        let response = send_request(&api, "POST /v1/admin/ring", &[], body.to_owned()).await;
        let text = if response.status == 200 { response.text() } else { response.problem() };
        assert_eq!(text, expected, "{body}");
    }
    check(r#"{"add":["a2"],"epoch":7}"#, r#"{"epoch":8,"moves":2,"nodes":{"a2":{"now":0,"then":2}}}"#).await;
    check(r#"{"add":["a2"],"epoch":6}"#, "409 ring-moved-on NotApplied: the ring has moved on to epoch 7").await;
    check(r#"{"add":["x1"]}"#, "409 ring-conflict NotApplied: unknown or down, as seen from this node: x1").await;
    let risky = "409 ring-risk NotApplied: after this change the ring would no longer survive the loss of zone a";
    check(r#"{"remove":["b1"]}"#, risky).await;
    check(r#"{"remove":["b1"],"accept_risk":true}"#, r#"{"epoch":8,"moves":2,"nodes":{}}"#).await;
    check(r#"{"abort":true}"#, "409 ring-conflict NotApplied: no rebalance is in progress").await;
    let contradicts = "400 invalid-body NotApplied: b1 is named twice; \
        abort cannot be combined with add, drain or remove";
    check(r#"{"remove":["b1"],"drain":["b1"],"abort":true}"#, contradicts).await;
}

#[tokio::test]
async fn one_operator_at_a_time_has_the_lease() {
    let api = api(&FakeNode::default(), Limits::default());
    let request_lease = async |id: &str, seconds: u32| {
        let body = format!(r#"{{"id":"{id}","holder":"{id} at work","seconds":{seconds}}}"#);
        let response = send_request(&api, "POST /v1/admin/lease", &[], body).await;
        if response.status == 200 { response.text() } else { response.problem() }
    };
    let first = r#"{"granted":true,"id":"a","holder":"a at work","until":"2023-11-14T22:14:20Z"}"#;
    assert_eq!(request_lease("a", 60).await, first);
    assert_eq!(request_lease("b", 60).await, first.replace("true", "false"));
    assert_eq!(request_lease("a", 120).await, first.replace("22:14", "22:15"));
    assert_eq!(request_lease("a", 0).await, first.replace("22:14", "22:13"));
    assert_eq!(request_lease("b", 60).await, first.replace("\"a", "\"b"));
    assert_eq!(
        request_lease("b", 3601).await,
        "400 invalid-body NotApplied: seconds: a lease lasts at most 3600, this asks for 3601; renew it instead"
    );
}

#[tokio::test]
async fn key_requests_are_counted_while_in_flight() {
    let node = FakeNode::default();
    node.state.lock().stuck = true;
    let api = api(&node, Limits::default());
    let in_flight = async || {
        let document: ClusterDocument =
            serde_json::from_slice(&send_request(&api, "GET /v1/cluster", &[], "").await.body).expect("a cluster");
        document.this_node.requests_in_flight
    };
    assert_eq!(in_flight().await, 0);
    let mut waiting = Box::pin(send_request(&api, "GET /v1/kv/a", &[], ""));
    assert!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    assert_eq!(in_flight().await, 1);
    drop(waiting);
    assert_eq!(in_flight().await, 0);
}

/// The status of a 0.1.0 node must still parse, because a rolling upgrade queries nodes of both releases.
#[test]
fn views_of_the_previous_release_are_read() {
    let old_status = r#"{"id":"01","pid":42,"uptime_seconds":7,"draining":false,"store_bytes":1,"records":0,"hints":{},
        "hint_bytes":0,"dirty":{},"health_score":0}"#;
    let node: ThisNode = serde_json::from_str(old_status).expect("an older answer");
    assert_eq!((&*node.started, node.now_micros, node.requests_in_flight), ("", 0, 0));
}

#[tokio::test]
async fn probes_use_the_etcd_format() {
    let api = api(&FakeNode::default(), Limits::default());
    assert_eq!(send_request(&api, "GET /readyz", &[], "").await.text(), "ok");
    insta::assert_snapshot!(send_request(&api, "GET /livez?verbose", &[], "").await.text(), @r"
    [+]loop ok
    [+]committer ok
    livez check passed
    ");
    insta::assert_snapshot!(send_request(&api, "GET /readyz?verbose", &[], "").await.text(), @r"
    [+]ring ok
    [+]draining ok
    [+]quorum ok
    readyz check passed
    ");
    assert_eq!(send_request(&api, "POST /v1/admin/drain", &[], "").await.text(), r#"{"draining":true}"#);
    let draining = send_request(&api, "GET /readyz", &[], "").await;
    assert_eq!(draining.status, 503);
    insta::assert_snapshot!(draining.text(), @r"
    [+]ring ok
    [-]draining failed: draining on request
    readyz check failed
    ");
    assert_eq!(send_request(&api, "POST /v1/admin/undrain", &[], "").await.text(), r#"{"draining":false}"#);
    assert_eq!(send_request(&api, "GET /readyz?verbose=false", &[], "").await.text(), "ok");
    let version = format!(r#"{{"name":"kvnode","version":"{}"}}"#, env!("CARGO_PKG_VERSION"));
    assert_eq!(send_request(&api, "GET /version", &[], "").await.text(), version);
}

#[tokio::test]
async fn readyz_fails_without_quorum_unless_the_check_is_excluded() {
    let node = FakeNode::default();
    node.state.lock().alone = true;
    let api = api(&node, Limits::default());
    let probe = send_request(&api, "GET /readyz", &[], "").await;
    assert_eq!(probe.status, 503);
    insta::assert_snapshot!(probe.text(), @r"
    [+]ring ok
    [+]draining ok
    [-]quorum failed: 2 of 2 partitions have too few live replicas
    readyz check failed
    ");
    let excluded = send_request(&api, "GET /readyz?exclude=quorum", &[], "").await;
    assert_eq!((excluded.status.as_u16(), &*excluded.text()), (200, "ok"));
    assert_eq!(send_request(&api, "GET /readyz?exclude=disk", &[], "").await.status, 503);
    let other = send_request(&api, "GET /readyz?exclude=ring", &[], "").await.problem();
    assert!(other.ends_with("exclude=\"ring\" is not quorum or disk, the checks that can be excluded"), "{other}");
}

#[tokio::test]
async fn readyz_fails_on_a_full_disk_unless_the_check_is_excluded() {
    let node = FakeNode::default();
    node.state.lock().operations_until_disk_full = Some(0);
    let api = api(&node, Limits::default());
    for (query, status) in [("", 503), ("?exclude=quorum", 503), ("?exclude=disk", 200)] {
        assert_eq!(send_request(&api, &format!("GET /readyz{query}"), &[], "").await.status, status, "{query}");
    }
}

#[tokio::test]
async fn metrics_show_the_view_and_the_requests() {
    let api = api(&FakeNode::default(), Limits::default());
    send_request(&api, "GET /v1/kv/a", &[], "").await;
    let text = send_request(&api, "GET /metrics", &[], "").await.text();
    let shown = ["members{", "partitions{", "hints_bytes", "hints_pending", "ring_epoch ", "requests_total{"];
    let lines: Vec<_> =
        text.lines().filter(|line| !line.starts_with('#') && shown.iter().any(|part| line.contains(part))).collect();
    insta::assert_snapshot!(lines.join("\n"), @r#"
    kvnode_http_requests_total{op="get",code="404"} 1
    kvnode_hints_bytes 0.0
    kvnode_hints_pending{peer="b1"} 0.0
    kvnode_hints_pending{peer="c1"} 0.0
    kvnode_members{state="alive",zone="a"} 1.0
    kvnode_members{state="dead",zone="b"} 1.0
    kvnode_members{state="alive",zone="c"} 1.0
    kvnode_partitions{state="ok"} 0.0
    kvnode_partitions{state="degraded"} 0.0
    kvnode_partitions{state="quorum"} 2.0
    kvnode_partitions{state="unavailable"} 0.0
    kvnode_ring_epoch 7.0
    kvnode_token_requests_total{token="adminer"} 2.0
    "#);
    assert!(text.ends_with("# EOF\n"));
}
