//! Parsing of requests, with the spellings of real clients.

use std::time::Duration;

use http::request::Parts;
use proptest::prelude::*;

use crate::failure::Failure;
use crate::request::{Operation, Route, parse, route_name};
use crate::session::Behavior;

fn head(line: &str, headers: &[(&str, &str)]) -> Parts {
    let (method, uri) = line.split_once(' ').unwrap();
    let request = http::Request::builder().method(method).uri(uri);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(()).unwrap().into_parts().0
}

fn operation(line: &str, body: &str) -> Result<Operation, Failure> {
    match parse(&head(line, &[("x-consul-token", "t")]), body.to_owned().into(), "dc1")? {
        Route::Cluster { operation, .. } => Ok(operation),
        route => panic!("{route:?}"),
    }
}

#[test]
fn bad_requests_are_refused_with_their_reason() {
    let long_key = format!("GET /v1/kv/{}", "k".repeat(1025));
    for (line, status, reason) in [
        ("GET /v1/kv/", 400, "key is missing"),
        ("DELETE /v1/kv/", 400, "key is missing"),
        ("GET /v1/kv/%zz", 400, "hexadecimal"),
        (&long_key, 400, "1024 bytes"),
        ("GET /v1/kv/a?index=x", 400, "index must"),
        ("GET /v1/kv/a?wait=5", 400, "wait must"),
        ("PUT /v1/kv/a?flags=18446744073709551616", 400, "flags must"),
        ("PUT /v1/kv/a?cas=", 400, "cas must"),
        ("PUT /v1/kv/a?cas=1&acquire=x", 400, "conflicting"),
        ("DELETE /v1/kv/a?cas=1&recurse", 400, "conflicting"),
        ("PUT /v1/kv/a?acquire=../other", 400, "invalid session"),
        ("PUT /v1/session/destroy/0123456789ab4def8123456789abcdef", 400, "invalid session"),
        ("GET /v1/session/info/x?index=1", 501, "no blocking queries"),
        ("GET /v1/session/list", 501, "not GET /v1/session/list"),
        ("GET /v1/txn", 501, "not GET /v1/txn"),
        ("POST /v1/kv/a", 501, "not POST /v1/kv"),
        ("GET /v1/kv/a?dc=dc2", 501, "datacenter dc1"),
        ("GET /v1/kv/a?ns=team", 501, "namespace default"),
        ("GET /v1/kv/a?partition=team", 501, "partition default"),
    ] {
        let failure = operation(line, "").unwrap_err();
        assert!(failure.status() == status && failure.to_string().contains(reason), "{line}: {failure:?}");
    }
}

#[test]
fn a_path_with_an_empty_or_dot_segment_is_redirected() {
    let location = |line| match parse(&head(line, &[("x-consul-token", "t")]), bytes::Bytes::new(), "dc1") {
        Ok(Route::Redirect(location)) => Some(location),
        _ => None,
    };
    for (line, expected) in [
        ("GET /v1/kv//app/?recurse&index=5", "/v1/kv/app/?recurse&index=5"),
        ("PUT /v1/kv/a//b%20c", "/v1/kv/a/b%20c"),
        ("GET /v1/kv/%2Fapp%2Flevel", "/v1/kv/app/level"),
        ("DELETE /v1/kv/a/./b/../c/.", "/v1/kv/a/c"),
        ("GET //other.example/v1/kv/a", "/other.example/v1/kv/a"),
        ("GET /v1/kv?keys", "/v1/kv/?keys"),
        ("GET /v1/../../", "/"),
    ] {
        assert_eq!(location(line).as_deref(), Some(expected));
    }
    for line in ["GET /", "GET /v1/kv/?keys", "GET /v1/kv/a/", "GET /v1/kv/.lock/..a/b%2Fc?separator=//"] {
        assert_eq!(location(line), None, "{line}");
    }
}

#[test]
fn a_transaction_is_refused_unless_it_is_on_one_key() {
    let kv = |verb: &str, key: &str| format!(r#"{{"KV": {{"Verb": "{verb}", "Key": "{key}"}}, "Node": null}}"#);
    let with_value = |value: &str| format!(r#"[{{"kv": {{"verb": "set", "key": "a", "value": "{value}"}}}}]"#);
    for (body, status, reason) in [
        (format!("[{}, {}]", kv("set", "a"), kv("get", "b")), 501, "exactly one key"),
        (format!("[{}]", kv("delete-tree", "a")), 501, "exactly one key"),
        (format!(r#"[{}, {{"Node": {{"Verb": "get"}}}}]"#, kv("set", "a")), 501, "exactly one key"),
        (r#"[{"KV": {"Verb": "get", "Key": "a", "Namespace": "team"}}]"#.to_owned(), 501, "exactly one key"),
        ("[]".to_owned(), 501, "exactly one key"),
        ("{}".to_owned(), 400, "JSON array"),
        (format!("[{}]", kv("put", "a")), 400, "unknown Verb"),
        (format!("[{}]", kv("set", "")), 400, "key is missing"),
        (format!("[{}]", kv("lock", "a")), 400, "invalid session"),
        (format!("[{}]", vec![kv("get", "a"); 65].join(",")), 413, "at most 64"),
        (with_value("*"), 400, "base64"),
        (with_value(&"AAAA".repeat(350_000)), 413, "is too large"),
    ] {
        let failure = operation("PUT /v1/txn", &body).unwrap_err();
        assert!(failure.status() == status && failure.to_string().contains(reason), "{body:.80}: {failure:?}");
    }
    assert!(operation("PUT /v1/txn", &with_value("AAAA")).is_ok());
}

#[test]
fn the_token_comes_from_the_request() {
    let token = |line, headers| match parse(&head(line, headers), bytes::Bytes::new(), "dc1") {
        Ok(Route::Cluster { token, .. }) => Some(token),
        result => {
            assert!(matches!(result, Err(Failure::Denied(..))), "{result:?}");
            None
        }
    };
    assert_eq!(token("GET /v1/kv/a", &[("x-consul-token", "t")]).unwrap(), "t");
    assert_eq!(token("GET /v1/kv/a", &[("x-consul-token", ""), ("authorization", "bearer t")]).unwrap(), "t");
    assert_eq!(token("GET /v1/kv/a?token=t", &[]).unwrap(), "t");
    assert_eq!(token("GET /v1/kv/a?token=", &[("authorization", "Basic t")]), None);
    assert_eq!(token("PUT /v1/session/create", &[]), None);
}

#[test]
fn queries_wait_as_long_as_in_consul() {
    for (parameters, known, millis) in [
        ("stale&cached&dc=dc1&ns=", 0, 300_000),
        ("index=-1&wait=55s", 0, 55_000),
        ("index=5&wait=9.75s", 5, 9750),
        ("index=5&wait=1m0.5s", 5, 60_500),
        ("index=5&wait=0", 5, 300_000),
        ("index=5&wait=1h", 5, 600_000),
    ] {
        let Ok(Operation::Read(query)) = operation(&format!("GET /v1/kv/a?{parameters}"), "") else { panic!() };
        assert_eq!((query.known, query.wait), (known, Duration::from_millis(millis)), "{parameters}");
    }
}

#[test]
fn sessions_take_any_case_and_both_forms_of_a_delay() {
    for (body, behavior, delay_millis) in [
        (r#"{"TTL": "15s", "Checks": null}"#, Behavior::Release, 15_000),
        (r#"{"ttl": "15s", "lockdelay": "0.001s", "behavior": "delete", "checks": []}"#, Behavior::Delete, 1),
        (r#"{"Ttl": "15s", "LockDelay": 5, "NodeChecks": ["serfHealth"]}"#, Behavior::Release, 5000),
        (r#"{"TTL": "15s", "LockDelay": 2000001}"#, Behavior::Release, 3),
        (r#"{"TTL": "15s", "LockDelay": "2h"}"#, Behavior::Release, 60_000),
    ] {
        let Ok(Operation::CreateSession(session)) = operation("PUT /v1/session/create", body) else { panic!("{body}") };
        assert_eq!((session.ttl_millis, session.behavior, session.lock_delay_millis), (15_000, behavior, delay_millis));
    }

    for (body, reason) in [
        ("", "needs a TTL"),
        ("[]", "JSON object"),
        (r#"{"TTL": "25h"}"#, "1s to 24h"),
        (r#"{"TTL": 15}"#, "TTL must be a string"),
        (r#"{"TTL": "15s", "Behavior": "keep"}"#, "release or delete"),
        (r#"{"TTL": "15s", "LockDelay": -1}"#, "LockDelay must"),
        (r#"{"TTL": "15s", "Checks": ["service:db"]}"#, "no health checks"),
    ] {
        let failure = operation("PUT /v1/session/create", body).unwrap_err();
        assert!(failure.status() == 400 && failure.to_string().contains(reason), "{body}: {failure:?}");
    }
}

#[test]
fn the_name_of_a_route_has_no_key_or_query() {
    for (line, name) in [
        ("POST /v1/kv/secret/x", "POST /v1/kv"),
        ("GET /v1/health/service/secret?token=secret", "GET /v1/health/service"),
        ("GET /v2/keys/secret", "GET /v2/keys"),
        ("GET /", "GET /"),
    ] {
        assert_eq!(route_name(&head(line, &[])), name);
    }
}

proptest! {
    #[test]
    fn any_wait_is_refused_or_bounded(wait in "([0-9.]{0,30}(h|m|s|ms|%C2%B5s|e|-)?){0,3}") {
        match operation(&format!("GET /v1/kv/a?wait={wait}"), "") {
            Ok(Operation::Read(query)) => prop_assert!(query.wait <= Duration::from_secs(600)),
            result => prop_assert!(matches!(result, Err(Failure::Invalid(_)))),
        }
    }
}
