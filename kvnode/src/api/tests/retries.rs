//! The headers of safe retries: `Idempotency-Key`, `Kv-Time`, `Kv-Issued` and `Kv-Session`.
//!
//! The fake node's clock stands at 1 700 000 000 s.

use super::fake::FakeNode;
use super::{OMIT_HEADER, api, assert_problem, send_request};
use crate::api::limits::Limits;
use crate::api::types::BatchResponse;

const CREATE: (&str, &str) = ("if-none-match", "*");
const NAMED: (&str, &str) = ("kv-operation", "n");
const ISSUED: (&str, &str) = ("kv-issued", "1700000000");

#[tokio::test]
async fn every_response_has_the_node_time() {
    let api = api(&FakeNode::default(), Limits::default());
    for line in ["GET /version", "PUT /v1/kv/k", "HEAD /v1/kv/k", "GET /v1/kv/absent", "GET /nothing"] {
        for headers in [&[][..], &[("authorization", OMIT_HEADER)]] {
            assert_eq!(send_request(&api, line, headers, "").await.headers["kv-time"], ISSUED.1, "{line}");
        }
    }
}

#[tokio::test]
async fn issue_time_out_of_range_is_stale() {
    for line in ["PUT /v1/kv/k", "DELETE /v1/kv/k", "PUT /v1/kv/k?keep_ttl=true", "POST /v1/kv/k?op=increment"] {
        for (issued, detail) in
            [("1699999949", "51 s old; the limit is 50 s"), ("1700000002", "2 s ahead of this node's clock")]
        {
            let expected = format!("409 stale-request Unknown: kv-issued is {detail}");
            assert_problem(line, &[CREATE, NAMED, ("kv-issued", issued)], "", &expected).await;
        }
    }
}

#[tokio::test]
async fn issue_time_and_session_reach_the_node() {
    let node = FakeNode::default();
    let api = api(&node, Limits::default());
    for (issued, session) in [("1699999950", "host:a:1"), ("1700000001", "host:a:2"), (ISSUED.1, "host:b:2")] {
        send_request(&api, "PUT /v1/kv/k", &[CREATE, NAMED, ("kv-issued", issued), ("kv-session", session)], "").await;
    }
    let writes = node.state.lock().conditional_writes.clone();
    let [(Some(1_699_999_950), Some(first)), (Some(1_700_000_001), Some(second)), (_, Some(other))] = writes[..] else {
        panic!("{writes:?}")
    };
    assert_eq!((first.sequence, second.sequence), (1, 2));
    assert!(first.slot == second.slot && first.slot != other.slot);
}

#[tokio::test]
async fn batch_issue_time_applies_to_named_operations() {
    let body = r#"{"operations":[{"op":"put","key":"a","value":"","if_none_match":"*","operation":"n"},
        {"op":"put","key":"b","value":"","if_none_match":"*"}]}"#;
    let cases = [
        (ISSUED.1, [201, 201], &[(Some(1_700_000_000), None), (None, None)][..]),
        ("1600000000", [409, 201], &[(None, None)]),
    ];
    for (issued, statuses, writes) in cases {
        let node = FakeNode::default();
        let response =
            send_request(&api(&node, Limits::default()), "POST /v1/batch", &[("kv-issued", issued)], body).await;
        let response: BatchResponse = serde_json::from_slice(&response.body).expect("results");
        assert_eq!(response.results.iter().map(|result| result.status).collect::<Vec<_>>(), statuses);
        assert_eq!(node.state.lock().conditional_writes, writes);
    }
}

#[tokio::test]
async fn invalid_retry_headers_are_rejected() {
    for issued in ["", "0", "-5", "+1700000000", "1700000000.5", "1700000000000"] {
        let expected = "400 invalid-header NotApplied: kv-issued is not a time in whole seconds since 1970";
        assert_problem("PUT /v1/kv/k", &[CREATE, NAMED, ("kv-issued", issued)], "", expected).await;
        assert_problem("POST /v1/batch", &[("kv-issued", issued)], "", expected).await;
    }
    for session in ["s", ":1", "s:", "s:0", "s:x"] {
        let expected = "400 invalid-header NotApplied: kv-session is not of the form ID:NUMBER";
        assert_problem("PUT /v1/kv/k", &[CREATE, NAMED, ISSUED, ("kv-session", session)], "", expected).await;
    }
    let session = ("kv-session", "s:1");
    for (line, headers, detail) in [
        ("PUT /v1/kv/k", &[CREATE, ISSUED][..], "kv-issued needs an idempotency key in kv-operation"),
        ("PUT /v1/kv/k", &[CREATE, NAMED, ISSUED, ISSUED], "kv-issued is given more than once"),
        ("PUT /v1/kv/k", &[CREATE, NAMED, session], "kv-session needs kv-operation and kv-issued"),
        (
            "POST /v1/kv/k?op=increment",
            &[NAMED, ISSUED, session],
            "kv-session is only for conditional puts and deletes",
        ),
        ("POST /v1/batch", &[ISSUED, session], "kv-session is only for a conditional write of a single key"),
    ] {
        assert_problem(line, headers, "", &format!("400 conditional-write NotApplied: {detail}")).await;
    }
}

#[tokio::test]
async fn uuid_from_a_wrong_clock_is_stale() {
    for line in ["PUT /v1/kv/k", "DELETE /v1/kv/k", "PUT /v1/kv/k?keep_ttl=true", "POST /v1/kv/k?op=increment"] {
        for (uuid, detail) in [
            ("018bcfe4-6800-7000-8000-000000000001", "66 s old; the limit is 50 s"),
            ("\"018bcfe6-6800-7000-8000-000000000001\"", "65 s ahead of this node's clock"),
        ] {
            let expected = format!("409 stale-request Unknown: the time in the UUID of idempotency-key is {detail}");
            assert_problem(line, &[("idempotency-key", uuid)], "", &expected).await;
        }
    }
}

#[tokio::test]
async fn uuid_may_be_five_seconds_ahead_and_an_old_one_works_as_the_id_of_a_job() {
    let api = api(&FakeNode::default(), Limits::default());
    let put = async |text: &str| send_request(&api, "PUT /v1/kv/k", &[("idempotency-key", text)], "").await;
    let uuid_at = |seconds: u64| {
        let millis = seconds * 1000;
        format!("{:08x}-{:04x}-7000-8000-000000000001", millis >> 16, millis & 0xffff)
    };
    // The sixth second is for the clocks of the nodes, which differ too.
    assert_eq!(put(&uuid_at(1_700_000_006)).await.status, 201);
    assert_eq!(put(&uuid_at(1_700_000_007)).await.status, 409);

    let old = uuid_at(1_600_000_000);
    assert!(String::from_utf8_lossy(&put(&old).await.body).contains("send it as job-ID"));
    assert_eq!(put(&format!("job-{old}")).await.status, 204);
}

#[tokio::test]
async fn advanced_headers_take_precedence_over_the_uuid() {
    // A version 7 UUID begins with its time in milliseconds. This one is three seconds behind the node's clock.
    let uuid = ("idempotency-key", "018bcfe5-6000-7000-8000-000000000001");
    let time_of_uuid = 1_699_999_997;
    let time_of_kv_issued = 1_700_000_000;
    let no_session = None;

    for (headers, issued) in [
        (&[CREATE, uuid][..], Some(time_of_uuid)),
        (&[CREATE, uuid, ISSUED], Some(time_of_kv_issued)),
        // With `Kv-Operation` the UUID is ignored, and so is its time.
        (&[CREATE, uuid, NAMED], None),
    ] {
        let node = FakeNode::default();
        send_request(&api(&node, Limits::default()), "PUT /v1/kv/k", headers, "").await;
        assert_eq!(node.state.lock().conditional_writes, [(issued, no_session)]);
    }
}

#[tokio::test]
async fn empty_idempotency_key_is_rejected_only_on_writes() {
    let empty = [("idempotency-key", "")];
    let expected = "400 invalid-header NotApplied: idempotency-key is empty or has several values";
    assert_problem("PUT /v1/kv/k", &empty, "", expected).await;
    assert_eq!(send_request(&api(&FakeNode::default(), Limits::default()), "GET /v1/kv", &empty, "").await.status, 200);
}
