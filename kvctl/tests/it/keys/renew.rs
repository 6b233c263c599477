//! TTLs are reported, and can be renewed without resending the value. A renewal is atomic with respect to writes.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join;
use kvclient::{Client, Config, Options, PutOptions, Renewed};
use kvnode_api::types::times;
use kvnode_runtime::clock;

use super::LocalTestCluster;

/// Returns the seconds until a document's `expires_at`, if it has one.
fn remaining_ttl(document: &serde_json::Value) -> Option<u64> {
    let end = times::parse_moment(document["expires_at"].as_str()?).expect("a moment");
    Some(end.saturating_sub(clock::wall_micros()) / 1_000_000)
}

#[test]
fn a_time_to_live_is_reported_and_renewed_without_the_value() {
    let local = LocalTestCluster::started();
    let put = local.json(0, "kv put lock mine --ttl 1h30m --content-type t/x");
    let reported =
        [local.json(0, "kv get lock"), local.json(0, "kv list lock")[0].clone()].map(|it| remaining_ttl(&it));
    assert!(reported.iter().all(|left| left.is_some_and(|left| (5300..=5400).contains(&left))), "{reported:?}");
    let renewed = local.json(0, "kv renew lock --ttl 2d");
    let found = local.json(0, "kv get lock");
    assert!(remaining_ttl(&found).is_some_and(|left| left > 172_000), "{found}");
    let same = [&found["value"], &found["content_type"], &found["etag"]];
    assert_eq!(same, [&"bWluZQ==".into(), &"t/x".into(), &renewed["etag"]], "{found}");

    let with =
        |etag: &serde_json::Value| format!("kv renew lock --ttl 1m --if-match {}", etag.as_str().expect("an ETag"));
    assert!(local.exits(13, &with(&put["etag"])).contains("does not meet the condition"));
    local.succeeds(&format!("-q {}", with(&renewed["etag"])));
    assert!(remaining_ttl(&local.json(0, "kv get lock")).is_some_and(|left| left <= 60));
    assert!(local.exits(1, "kv renew nothing --ttl 1m").contains("there is no key nothing"));
    assert!(local.exits(2, "kv renew lock --ttl soon").contains("60s, 1h30m or 2d"));
    local.succeeds("-q kv put stays here");
    assert_eq!(remaining_ttl(&local.json(0, "kv get stays")), None);
}

#[test]
fn a_renewal_never_brings_an_older_value_back() {
    let local = LocalTestCluster::started();
    let (endpoints, ca_pem, token) = local.credentials();
    let client = Client::new(&Config::new(endpoints, ca_pem, Some(token))).expect("a client");
    let (options, put) =
        (Options { timeout: Some(Duration::from_secs(5)), ..Options::default() }, PutOptions::default());
    let (is_over, renewals) = (Cell::new(false), Cell::new(0));
    let writing = async {
        for number in 0..150 {
            let value = number.to_string();
            client.put(b"counter", value.clone().into(), &put).await.expect("written");
            let found = client.get(b"counter", options).await.expect("read").expect("there");
            assert_eq!(found.value, value.as_bytes(), "after {} renewals", renewals.get());
        }
        is_over.set(true);
    };
    let renew = async |client: Client| {
        while !is_over.get() {
            let renewed = client.renew(b"counter", Duration::from_secs(600), None, options).await.expect("an answer");
            renewals.set(renewals.get() + usize::from(matches!(renewed, Renewed::Done { .. })));
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(join(writing, join(renew(client.preferring(1)), renew(client.preferring(2)))));
    assert!(renewals.get() > 10, "only {} renewals came between the writes", renewals.get());
}
