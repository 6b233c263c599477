//! The Terraform backend with the requests that its clients send, their retries, and values that it did not write.

mod history;

use std::io::{Read, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rand::{RngExt, SeedableRng};

use super::fake::FakeNode;
use super::{OMIT_HEADER, api, limited_token, send_request, token, tokens};
use crate::api::handlers::auth::AccessPolicy;
use crate::api::handlers::service::Api;
use crate::api::limits::Limits;
use crate::api::tokens::{Entry, Role, Tokens};
use crate::node::operation::FailureKind;

const STATE: &str = "/v1/terraform/shop/prod";
const KEY: &str = "/v1/kv/terraform/shop/prod";

fn node() -> FakeNode {
    FakeNode::default()
}

fn lock_info_json(id: &str) -> String {
    format!(r#"{{"ID":"{id}","Who":"me@here"}}"#)
}

fn state(serial: u32) -> String {
    format!(r#"{{"version": 4, "serial": {serial}}}"#)
}

fn basic_auth_header(password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("terraform:{password}")))
}

/// Sends requests in order. Each is a method, a query, a body and the expected status.
async fn assert_statuses(api: &Api<FakeNode>, steps: &[(&str, &str, &str, u16)]) {
    for (number, (method, query, body, expected)) in steps.iter().enumerate() {
        let response = send_request(api, &format!("{method} {STATE}{query}"), &[], (*body).to_owned()).await;
        assert_eq!(response.status, *expected, "step {number}, {method} {query}: {}", response.text());
    }
}

async fn read(api: &Api<FakeNode>) -> String {
    send_request(api, &format!("GET {STATE}"), &[], "").await.text()
}

#[tokio::test]
async fn only_the_holder_writes_a_locked_state() {
    let api = api(&node(), Limits::default());
    let (a, b) = (&*lock_info_json("a"), &*lock_info_json("b"));
    assert_statuses(&api, &[("GET", "", "", 404), ("POST", "?ID=a", &state(1), 409)]).await;
    assert_statuses(&api, &[("LOCK", "", a, 200), ("GET", "", "", 404), ("POST", "?ID=a", &state(1), 200)]).await;
    let refused = send_request(&api, &format!("LOCK {STATE}"), &[], lock_info_json("b")).await;
    assert_eq!((refused.status.as_u16(), &*refused.text()), (423, a));
    assert_statuses(&api, &[("POST", "?ID=b", &state(2), 409), ("POST", "", &state(2), 409), ("UNLOCK", "", b, 423)])
        .await;
    assert_statuses(&api, &[("DELETE", "", "", 409), ("DELETE", "?ID=b", "", 409)]).await;
    // Terraform's force-unlock has no body.
    assert_statuses(&api, &[("UNLOCK", "", "", 200), ("POST", "?ID=a", &state(2), 409), ("LOCK", "", b, 200)]).await;
    assert_statuses(&api, &[("POST", "?ID=a", &state(2), 409), ("UNLOCK", "", a, 423)]).await;
    assert_eq!(read(&api).await, state(1));
    assert_statuses(&api, &[("DELETE", "?ID=b", "", 200), ("GET", "", "", 404), ("LOCK", "", a, 423)]).await;
    assert_statuses(&api, &[("UNLOCK", "", r#"{"ID":"b"}"#, 200), ("DELETE", "", "", 200)]).await;
    assert_eq!(send_request(&api, &format!("GET {KEY}"), &[], "").await.status, 404);
}

#[tokio::test]
async fn settings_of_other_servers_work_or_fail_at_the_lock() {
    let api = api(&node(), Limits::default());
    let a = &*lock_info_json("a");
    for suffix in ["/lock", "/locks", ".lock"] {
        assert_statuses(&api, &[("LOCK", suffix, a, 400), ("POST", suffix, a, 400)]).await;
    }
    assert_statuses(&api, &[("POST", "", a, 400), ("PUT", "", a, 400), ("LOCK", "", a, 200)]).await;
    assert_statuses(&api, &[("PUT", "?ID=a", &state(1), 200), ("PATCH", "?ID=a", &state(2), 200)]).await;
    assert_statuses(&api, &[("DELETE", "", a, 400), ("UNLOCK", "", a, 200), ("DELETE", "", a, 400)]).await;
    let empty_body = [("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg==")];
    assert_eq!(send_request(&api, &format!("DELETE {STATE}"), &empty_body, "").await.status, 400);
    assert_eq!(read(&api).await, state(2));

    // A state that has had such a name since an earlier release keeps working.
    let value = send_request(&api, &format!("GET {KEY}"), &[], "").await.body;
    send_request(&api, &format!("PUT {KEY}/lock"), &[], value).await;
    assert_statuses(&api, &[("LOCK", "/lock", a, 200), ("POST", "/lock?ID=a", &state(3), 200)]).await;
}

#[tokio::test]
async fn the_allow_header_lists_the_lock_methods() {
    let refused = send_request(&api(&node(), Limits::default()), &format!("OPTIONS {STATE}"), &[], "").await;
    assert_eq!(refused.status, 405);
    assert_eq!(refused.headers["allow"], "GET, HEAD, POST, PUT, PATCH, DELETE, LOCK, UNLOCK");
}

#[tokio::test]
async fn retries_succeed_and_late_ones_change_nothing() {
    let api = api(&node(), Limits::default());
    let (a, b) = (&*lock_info_json("a"), &*lock_info_json("b"));
    assert_statuses(&api, &[("LOCK", "", a, 200), ("LOCK", "", a, 200), ("POST", "?ID=a", &state(1), 200)]).await;
    assert_statuses(&api, &[("POST", "?ID=a", &state(1), 200), ("POST", "?ID=a", &state(2), 200)]).await;
    assert_statuses(&api, &[("LOCK", "", a, 200), ("POST", "?ID=a", &state(1), 409)]).await;
    assert_eq!(read(&api).await, state(2));
    assert_statuses(
        &api,
        &[("UNLOCK", "", a, 200), ("UNLOCK", "", a, 200), ("LOCK", "", b, 200), ("UNLOCK", "", a, 200)],
    )
    .await;
    // The lock is still b's, which may push an older state.
    assert_statuses(&api, &[("LOCK", "", a, 423), ("POST", "?ID=b", &state(1), 200)]).await;
}

#[tokio::test]
async fn a_late_lock_does_not_lock_the_state_of_a_finished_run() {
    let api = api(&node(), Limits::default());
    let id = |number: u32| format!("9db590f1-b6fe-c5f2-2678-{number:012x}");
    let dated = |id: &str, day: u32| format!(r#"{{"ID":"{id}","Who":"me","Created":"2030-01-0{day}T02:00:00Z"}}"#);
    // Runs share their id or their time, but not both.
    let runs: Vec<_> = (0..64).map(|run| dated(&id(run / 8), 1 + run % 8)).collect();
    for (number, info) in runs.iter().enumerate() {
        // Every other run is ended by force-unlock.
        let unlock = if number % 2 == 0 { info.as_str() } else { "" };
        assert_statuses(&api, &[("LOCK", "", info, 200), ("UNLOCK", "", unlock, 200), ("LOCK", "", info, 409)]).await;
    }
    for info in &runs {
        assert_statuses(&api, &[("LOCK", "", info, 409)]).await;
    }

    // A script may send the same lock for all its runs.
    for script in &[dated("nightly", 1), lock_info_json(&id(0))] {
        assert_statuses(&api, &[("LOCK", "", script.as_str(), 200), ("UNLOCK", "", script, 200)].repeat(2)).await;
    }
}

#[tokio::test]
async fn a_write_fails_if_its_lock_is_lost_during_the_upload() {
    let api = api(&node(), Limits::default());
    assert_statuses(&api, &[("LOCK", "", &lock_info_json("a"), 200), ("POST", "?ID=a", &state(1), 200)]).await;
    // The state spans several slices, so the node handles other requests in between.
    let large = state(2) + &" ".repeat(1 << 20);
    let (write, takeover) = ([("POST", "?ID=a", &*large, 409)], [("UNLOCK", "", "", 200)]);
    tokio::join!(assert_statuses(&api, &write), assert_statuses(&api, &takeover));
    assert_eq!(read(&api).await, state(1));
}

#[tokio::test]
async fn states_are_stored_as_gzip_within_the_limits() {
    let api = api(&node(), Limits { max_value_bytes: 32 * 1024, ..Limits::default() });
    let large = state(1) + &" ".repeat(300_000);
    assert_statuses(&api, &[("LOCK", "", &lock_info_json("a"), 200), ("POST", "?ID=a", &large, 200)]).await;
    let (value, mut unzipped) = (send_request(&api, &format!("GET {KEY}"), &[], "").await.body, String::new());
    flate2::read::GzDecoder::new(&value[..]).read_to_string(&mut unzipped).expect("gzip");
    assert!(unzipped == large && value.len() < 1000);

    let post = async |body: Vec<u8>| send_request(&api, &format!("POST {STATE}?ID=a"), &[], body).await.problem();
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    let expected = "413 too-large NotApplied: the Terraform state is too large: the limit is";
    let noise = (0..25_000).map(|_| random.random()).collect();
    assert_eq!(post(noise).await, format!("{expected} 24576 bytes after compression"));
    assert_eq!(post(vec![b' '; (16 << 20) + 1]).await, format!("{expected} 16777216 bytes before compression"));
    assert!(read(&api).await == large);
    assert_eq!(api.shared.capacity.memory().0, 0);
}

#[tokio::test]
async fn a_state_counts_against_the_memory_budget_until_it_is_sent() {
    let api = api(&node(), Limits::default());
    assert_statuses(&api, &[("LOCK", "", &lock_info_json("a"), 200), ("POST", "?ID=a", &" ".repeat(1 << 20), 200)])
        .await;
    let unsent = send_request(&api, &format!("GET {STATE}"), &[], "").await;
    assert!(api.shared.capacity.memory().0 >= unsent.body.len() && unsent.body.len() == 1 << 20);
    drop(unsent);
    assert_eq!(api.shared.capacity.memory().0, 0);
}

#[tokio::test]
async fn foreign_values_are_neither_served_nor_overwritten() {
    let api = api(&node(), Limits::default());
    let gzip = flate2::GzBuilder::new().comment(r#"{"lock":null,"released":[]}"#).operating_system(0xff);
    let mut gzip = gzip.write(Vec::new(), flate2::Compression::default());
    gzip.write_all(&[0; 100_000]).expect("written");
    let whole = gzip.finish().expect("written");
    let with_length = |length: u32| [&whole[..whole.len() - 4], &length.to_le_bytes()].concat();
    for (value, expected) in [
        (whole.clone(), 200),
        (with_length(10), 409),
        (with_length(100_001), 409),
        (with_length(u32::MAX), 409),
        (whole[..whole.len() / 2].to_vec(), 409),
        (b"text".to_vec(), 409),
    ] {
        send_request(&api, &format!("PUT {KEY}"), &[], Bytes::from(value)).await;
        assert_statuses(&api, &[("GET", "", "", expected)]).await;
    }
    assert_statuses(&api, &[("LOCK", "", &lock_info_json("a"), 409), ("DELETE", "", "", 409)]).await;
}

#[tokio::test]
async fn bad_requests_change_nothing() {
    let api = api(&node(), Limits::default());
    assert_statuses(
        &api,
        &[("LOCK", "", "", 400), ("LOCK", "", "[]", 400), ("LOCK", "", &lock_info_json(&"a".repeat(129)), 400)],
    )
    .await;
    assert_statuses(
        &api,
        &[("LOCK", "", &" ".repeat(5000), 413), ("TRACE", "", "", 405), ("LOCK", "", &lock_info_json("a"), 200)],
    )
    .await;
    assert_statuses(&api, &[("POST", "?ID=a", "", 400), ("POST", "?id=a", "{}", 400), ("UNLOCK", "?ID=b", "", 400)])
        .await;
    assert_statuses(&api, &[("UNLOCK", "", "{}", 400), ("GET", "", "", 404)]).await;
    assert_eq!(send_request(&api, "GET /v1/terraform/", &[], "").await.status, 400);
    let post =
        async |name, value| send_request(&api, &format!("POST {STATE}?ID=a"), &[(name, value)], "{}").await.status;
    assert_eq!(post("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg==").await, 400);
    assert_eq!(post("content-encoding", "gzip").await, 400);
    assert_eq!(post("content-md5", "mZFLkyvTelC5g8XnyQrpOw==").await, 200);
}

#[tokio::test]
async fn failures_never_look_like_an_empty_state() {
    let node = FakeNode::default();
    let api = api(&node, Limits::default());
    node.state.lock().failure = Some((FailureKind::QuorumUnavailable, false));
    assert_statuses(&api, &[("GET", "", "", 503), ("UNLOCK", "", "", 503)]).await;
}

#[tokio::test]
async fn basic_authentication_works_only_on_terraform_routes() {
    let api = api(&node(), Limits::default());
    let (admin, reader) = (basic_auth_header(&token(Role::Admin)), basic_auth_header(&token(Role::Read)));
    let (get, lock) = (format!("GET {STATE}"), format!("LOCK {STATE}"));
    for (line, authorization, expected) in [
        (&*lock, &*admin, 200),
        (&get, &reader, 404),
        (&lock, &reader, 403),
        (&get, &basic_auth_header("wrong"), 401),
        (&get, &basic_auth_header("line\nbreak"), 401),
        (&get, "Basic ???", 401),
        (&get, OMIT_HEADER, 401),
        (&format!("GET {KEY}"), &admin, 401),
        ("GET /v1/kv", &admin, 401),
        ("POST /v1/admin/drain", &admin, 401),
        ("GET /metrics", &admin, 401),
    ] {
        let response = send_request(&api, line, &[("authorization", authorization)], lock_info_json("a")).await;
        assert_eq!(response.status, expected, "{line}");
        // A Basic challenge would make a browser ask for the token, and then send it by itself.
        assert!(!response.headers(&["www-authenticate"]).contains("Basic"), "{line}");
    }
}

#[tokio::test]
async fn the_prefix_of_a_token_applies_to_the_key_of_the_state() {
    let entry = Entry { role: Role::Write, name: "shop@terraform/shop/".to_owned(), hash: limited_token().hash() };
    let for_states = Tokens::parse(&entry.line()).expect("valid tokens");
    let authorization = basic_auth_header(limited_token().secret_text());
    // The second set limits the same token to `shop/`.
    for (tokens, expected) in [(for_states, [200, 403]), (tokens(), [403, 403])] {
        let api = super::api_with_access(&node(), AccessPolicy::with_tokens(tokens, false), Limits::default());
        for (path, expected) in [STATE, "/v1/terraform/bank"].into_iter().zip(expected) {
            let response =
                send_request(&api, &format!("LOCK {path}"), &[("authorization", &authorization)], lock_info_json("a"))
                    .await;
            assert_eq!(response.status, expected, "{path}");
        }
    }
}
