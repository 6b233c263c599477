//! The history of a Terraform state: retention, failures at every step, concurrent requests and token prefixes.

use futures_util::FutureExt as _;

use super::*;
use crate::api::types::ListDocument;

/// The number and the serial of each saved version.
async fn saved_versions(api: &Api<FakeNode>) -> Vec<(u64, u64)> {
    let listed = send_request(api, "GET /v1/kv?prefix=terraform/shop/prod%23", &[], "").await;
    let mut versions = Vec::new();
    for item in serde_json::from_slice::<ListDocument>(&listed.body).expect("a page").items {
        let state = send_request(api, &format!("GET /v1/{}", item.key), &[], "").await.body;
        let number = item.key.rsplit('-').next().and_then(|digits| digits.parse().ok()).expect("a number");
        versions.push((number, kvnode_api::terraform::serial_of(&state).expect("a serial")));
    }
    versions
}

/// Runs Terraform, which writes these serials under one lock.
async fn run(api: &Api<FakeNode>, serials: std::ops::RangeInclusive<u32>) {
    assert_statuses(api, &[("LOCK", "", &lock_info_json("a"), 200)]).await;
    for serial in serials {
        assert_statuses(api, &[("POST", "?ID=a", &state(serial), 200)]).await;
    }
    assert_statuses(api, &[("UNLOCK", "", &lock_info_json("a"), 200)]).await;
}

/// Creates an API with a state that `times` runs have written, and that `a` has locked for the next.
async fn api_with_writes(node: &FakeNode, times: u32) -> Api<FakeNode> {
    let api = api(node, Limits::default());
    for serial in 1..=times {
        run(&api, serial..=serial).await;
    }
    assert_statuses(&api, &[("LOCK", "", &lock_info_json("a"), 200)]).await;
    api
}

fn unavailable_versions(numbers: impl IntoIterator<Item = u64>) -> Vec<String> {
    numbers.into_iter().map(|number| format!("terraform/shop/prod#version-{number:010}")).collect()
}

fn expected_versions(serials: std::ops::RangeInclusive<u64>) -> Vec<(u64, u64)> {
    serials.map(|serial| (serial, serial)).collect()
}

#[tokio::test]
async fn twenty_versions_are_kept_across_deletes() {
    let (api, a) = (api_with_writes(&node(), 25).await, &*lock_info_json("a"));
    assert_eq!(saved_versions(&api).await, expected_versions(5..=24));
    // Retries, refused requests and locks add no version.
    assert_statuses(&api, &[("POST", "?ID=a", &state(25), 200), ("POST", "?ID=b", &state(26), 409)]).await;
    assert_statuses(&api, &[("DELETE", "", "", 409), ("UNLOCK", "", a, 200)]).await;
    assert_eq!(saved_versions(&api).await, expected_versions(5..=24));
    assert_statuses(&api, &[("DELETE", "", "", 200), ("DELETE", "", "", 200), ("GET", "", "", 404)]).await;
    assert_eq!(saved_versions(&api).await, expected_versions(6..=25));
    assert_statuses(&api, &[("LOCK", "", a, 200), ("POST", "?ID=a", &state(1), 200), ("DELETE", "?ID=a", "", 200)])
        .await;
    assert_eq!(saved_versions(&api).await, [expected_versions(7..=25), vec![(26, 1)]].concat());
    assert_eq!(api.shared.capacity.memory().0, 0);
}

#[tokio::test]
async fn writes_without_a_lock_keep_the_state_from_before_each_run() {
    let api = api(&node(), Limits::default());
    let write = async |serials: &[u32]| {
        for serial in serials {
            assert_statuses(&api, &[("POST", "", &state(*serial), 200)]).await;
        }
        Vec::from_iter(saved_versions(&api).await.into_iter().map(|(_, serial)| serial))
    };
    assert_eq!(write(&[1, 2, 2, 3]).await, [0; 0]);
    // Another run has begun with an earlier state.
    assert_eq!(write(&[2, 3, 4]).await, [3]);
    run(&api, 5..=6).await;
    assert_eq!(write(&[6, 7, 8]).await, [3, 4, 6]);
    assert_eq!(read(&api).await, state(8));
}

#[tokio::test]
async fn the_state_from_before_each_of_twenty_long_runs_is_kept() {
    let api = api_with_writes(&node(), 1).await;
    for first in (1..=21).map(|number| number * 100) {
        // Terraform may first write the state that it has read.
        let before = read(&api).await;
        assert_statuses(&api, &[("LOCK", "", &lock_info_json("a"), 200), ("POST", "?ID=a", &before, 200)]).await;
        run(&api, first..=first + 24).await;
    }
    let expected: Vec<_> = (1..=20).map(|number| (number + 1, number * 100 + 24)).collect();
    assert_eq!(saved_versions(&api).await, expected);
}

#[tokio::test]
async fn a_change_needs_no_listing_and_skips_unavailable_numbers() {
    for (method, has_last_replica) in [("POST", true), ("POST", false), ("DELETE", false)] {
        let node = node();
        let api = api_with_writes(&node, 3).await;
        node.state.lock().unavailable = unavailable_versions(2..=4);
        node.state.lock().has_last_replica = has_last_replica;
        assert_statuses(&api, &[(method, "?ID=a", &state(4), 200)]).await;
        node.state.lock().unavailable.clear();
        assert_eq!(saved_versions(&api).await, [(1, 1), (2, 2), (5, 3)], "{method}");
    }
}

#[tokio::test]
async fn versions_stay_in_order_after_a_node_of_the_previous_release_wrote_the_state() {
    for has_last_replica in [true, false] {
        let node = node();
        let api = api_with_writes(&node, 25).await;
        let value = send_request(&api, &format!("GET {KEY}"), &[], "").await.body;
        let (mut header, compressed) = kvnode_api::terraform::split_value(&value).expect("a state");
        header.runs = kvnode_api::terraform::RunHistory::default();
        send_request(&api, &format!("PUT {KEY}"), &[], kvnode_api::terraform::join_value(&header, compressed)).await;
        node.state.lock().unavailable = vec!["other".to_owned()];
        node.state.lock().has_last_replica = has_last_replica;
        run(&api, 26..=26).await;
        node.state.lock().unavailable.clear();
        run(&api, 27..=27).await;
        let versions = saved_versions(&api).await;
        assert_eq!(Vec::from_iter(versions.iter().map(|(_, serial)| *serial)), Vec::from_iter(7..=26));
        assert_eq!(versions[19].0 == 26, has_last_replica, "{versions:?}");
    }
}

#[tokio::test]
async fn a_state_that_cannot_be_saved_is_not_replaced() {
    let node = node();
    let api = api_with_writes(&node, 1).await;
    node.state.lock().unavailable = unavailable_versions(1..=100);
    node.state.lock().has_last_replica = true;
    assert_statuses(&api, &[("POST", "?ID=a", &state(2), 503)]).await;
    assert_eq!(read(&api).await, state(1));
}

#[tokio::test]
async fn a_failure_at_any_step_loses_and_repeats_no_version() {
    // A change reads the state, lists, reads the newest version and the state again, saves, replaces and prunes.
    for (steps, method) in (0..=7).flat_map(|steps| [(steps, "POST"), (steps, "DELETE")]) {
        let node = node();
        let api = api_with_writes(&node, 21).await;
        node.state.lock().operations_until_disk_full = Some(steps);
        assert_statuses(&api, &[(method, "?ID=a", &state(22), if steps < 6 { 507 } else { 200 })]).await;
        node.state.lock().operations_until_disk_full = None;
        assert_eq!(read(&api).await == state(21), steps < 6);
        assert_eq!(
            saved_versions(&api).await,
            expected_versions(1 + u64::from(steps > 6)..=20 + u64::from(steps > 4)),
            "{steps}"
        );
        assert_statuses(&api, &[("POST", "?ID=a", &state(22), 200)]).await;
        // Only the next run repeats a failed prune.
        assert_eq!(
            saved_versions(&api).await,
            expected_versions(1 + u64::from(steps != 6)..=21),
            "{method} after {steps} steps"
        );
    }
}

#[tokio::test]
async fn a_stalled_delete_saves_the_state_that_it_replaces() {
    let mut outcomes = std::collections::BTreeSet::new();
    for steps in 0..10 {
        let node = node();
        let api = api_with_writes(&node, 2).await;
        node.state.lock().yields = true;
        let mut delete = Box::pin(assert_statuses(&api, &[("DELETE", "?ID=a", "", 200)]));
        let is_done = (0..steps).any(|_| delete.as_mut().now_or_never().is_some());
        run(&api, 3..=3).await;
        assert_statuses(&api, &[("LOCK", "", &lock_info_json("a"), 200), ("POST", "?ID=a", &state(4), 200)]).await;
        if !is_done {
            delete.await;
        }
        assert_eq!(
            saved_versions(&api).await,
            expected_versions(1..=if is_done { 3 } else { 4 }),
            "stalled after {steps} steps"
        );
        outcomes.insert(is_done);
    }
    assert_eq!(outcomes.len(), 2, "the steps cover the whole request");
}

#[tokio::test]
async fn versions_that_a_restore_brought_back_are_pruned() {
    let api = api_with_writes(&node(), 1).await;
    let value = send_request(&api, &format!("GET {KEY}"), &[], "").await.body;
    for number in 1..=130 {
        send_request(&api, &format!("PUT {KEY}%23version-{number:010}"), &[], value.clone()).await;
    }
    run(&api, 2..=2).await;
    run(&api, 3..=3).await;
    let versions = saved_versions(&api).await;
    assert_eq!((versions.len(), versions[19]), (20, (131, 2)));
}

#[tokio::test]
async fn versions_are_read_only_and_long_names_keep_working() {
    let api = api_with_writes(&node(), 2).await;
    let (version, a) = ("%23version-0000000001", &*lock_info_json("a"));
    assert_statuses(&api, &[("LOCK", version, a, 400), ("DELETE", version, "", 400), ("GET", version, "", 200)]).await;
    for (length, has_history) in [(995, true), (996, false)] {
        let name = "x".repeat(length - "shop/prod".len());
        let post = format!("{name}?ID=a");
        assert_statuses(
            &api,
            &[("LOCK", &name, a, 200), ("POST", &post, &state(1), 200), ("POST", &post, &state(2), 200)],
        )
        .await;
        let found = send_request(&api, &format!("GET {STATE}{name}{version}"), &[], "").await;
        assert_eq!(found.status.is_success(), has_history);
    }
}

#[tokio::test]
async fn a_token_sees_the_history_of_exactly_its_states() {
    let node = node();
    api_with_writes(&node, 2).await;
    let bearer = format!("Bearer {}", limited_token().secret_text());
    for (prefix, expected) in [("shop/", 200), ("shop/prod", 200), ("shop/prod/", 403), ("shop/prod-", 403), ("b", 403)]
    {
        let entry = Entry { role: Role::Read, name: format!("ci@terraform/{prefix}"), hash: limited_token().hash() };
        let access = AccessPolicy::with_tokens(Tokens::parse(&entry.line()).expect("valid tokens"), false);
        let api = crate::api::tests::api_with_access(&node, access, Limits::default());
        for path in [STATE, KEY] {
            let line = format!("GET {path}%23version-0000000001");
            assert_eq!(send_request(&api, &line, &[("authorization", &bearer)], "").await.status, expected, "{prefix}");
        }
    }
}
