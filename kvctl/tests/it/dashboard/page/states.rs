//! The dashboard calls each state of the cluster, of a key and of its own session by its real name.

use serde_json::json;

use super::contact::{open_node_page, sign_in};
use super::{Browser, DashboardProcess, LocalTestCluster, open_dashboard};

fn look_up(browser: &mut Browser, key: &str) {
    browser.evaluate(&format!("document.getElementById('key').value = {}", json!(key)));
    browser.evaluate("document.getElementById('key-form').requestSubmit()");
}

#[test]
#[ignore = "deep: page"]
fn a_key_whose_ttl_has_passed_is_expired() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put brief value --ttl 1s");
    local.succeeds("-q kv put lasting value --ttl 1h");
    let (_dashboard, mut browser) = open_dashboard(&local, "");
    testkit::wait::eventually("the key has expired", || local.run("kv get brief").exit != 0);

    for (key, held, green_rows) in [("brief", "an expired value", 0), ("lasting", "the newest value", 3)] {
        look_up(&mut browser, key);
        browser.wait_for("#key-answer", held);
        assert_eq!(browser.evaluate("document.querySelectorAll('#key-answer tr[data-tone=good]').length"), green_rows);
    }
}

#[test]
#[ignore = "deep: page"]
fn a_cluster_that_is_taken_down_is_stopped_and_then_deleted() {
    let local = LocalTestCluster::started();
    let (_dashboard, mut browser) = open_dashboard(&local, "");

    local.succeeds("cluster down");
    browser.wait_for("#word", "Stopped");
    assert!(browser.visible("#advice code").ends_with("cluster up"), "{}", browser.visible("#advice"));
    assert!(!browser.visible("main").contains("os error"));
    assert_eq!(browser.evaluate("document.getElementById('verdict').dataset.tone"), "warn");

    local.succeeds("cluster down --delete-data --yes");
    browser.wait_for("#word", "Deleted");
    let page = browser.visible("main");
    assert!(["kvctl", "os error", "b1"].iter().all(|text| !page.contains(text)), "{page}");
}

#[test]
#[ignore = "deep: page"]
fn a_nodes_page_names_its_cluster_and_where_to_run_commands() {
    let local = LocalTestCluster::started();
    let mut browser = open_node_page(&local);
    sign_in(&mut browser, &local.credentials().2);
    browser.wait_for("#word", "Healthy");
    assert_eq!(
        [browser.title(), browser.visible("#cluster"), browser.visible("#where")],
        ["Healthy – local", "local", ""]
    );

    local.kill([&local.pids()["b1"]]);
    browser.wait_for("#conditions code", "kvctl");
    assert!(browser.visible("#where").contains("on a machine that manages local"), "{}", browser.visible("#where"));
}

#[test]
#[ignore = "deep: page"]
fn a_restarted_kvctl_and_a_rate_limit_are_named_as_the_cause() {
    let local = LocalTestCluster::started();
    let (dashboard, mut browser) = open_dashboard(&local, "");
    let port = dashboard.address().rsplit(':').next().expect("a port").to_owned();
    drop(dashboard);
    let _restarted = DashboardProcess::start_with(&local, &format!("--port {port}"));
    browser.wait_for("#sentence", "was restarted");
    assert_eq!(browser.visible("#sentence"), "The dashboard was restarted, so this page is no longer signed in.");

    let token = local.succeeds("-q token create slow --role read --rate 1");
    let file = local.path("slow.token");
    certificates::write_private(&file, token.as_bytes()).expect("written");
    let limited = DashboardProcess::start_with(&local, &format!("--token-file {}", file.display()));
    browser.call("Page.navigate", &json!({ "url": limited.link }));
    let mut node_page = open_node_page(&local);
    sign_in(&mut node_page, &token);

    for browser in [&mut node_page, &mut browser] {
        browser.wait_for("#verdict", "is over its rate limit, so the cluster's health is unknown.");
        assert!(!browser.visible("#advice").contains("link"), "{}", browser.visible("#advice"));
    }
}
