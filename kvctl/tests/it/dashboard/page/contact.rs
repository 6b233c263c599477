//! The dashboard says when it has lost contact or its token, and then shows nothing as if it were current.

use serde_json::json;

use super::{Browser, LocalTestCluster, open_dashboard};

pub(super) fn sign_in(browser: &mut Browser, token: &str) {
    browser.evaluate(&format!("document.getElementById('token').value = {}", json!(token)));
    browser.evaluate("document.getElementById('sign-in').requestSubmit()");
}

/// Checks that the form is shown with this reason, and that the dashboard holds no data, not even hidden.
#[track_caller]
fn assert_signed_out(browser: &mut Browser, reason: &str) {
    browser.wait_for("#sign-in-trouble", reason);
    assert_eq!([browser.visible("#freshness"), browser.title()], ["signed out", "Not signed in – kvstore"]);
    assert!(!browser.text("body").contains("b1") && browser.visible(".data").is_empty(), "{}", browser.text("body"));
}

pub(super) fn open_node_page(local: &LocalTestCluster) -> Browser {
    let mut browser = Browser::started(&local.path("node-browser"));
    browser.open(&format!("{}/ui/", local.credentials().0[0]));
    browser
}

#[test]
#[ignore = "deep: page"]
fn a_token_that_ends_or_is_mistyped_shows_the_reason_and_the_form() {
    let local = LocalTestCluster::started();
    let mut browser = open_node_page(&local);
    assert_signed_out(&mut browser, "");
    assert_eq!([browser.visible("#sign-in h2"), browser.visible("#sign-out")], ["Sign in", ""]);

    for (create, reason) in [("revoked", "revoked"), ("expiring --expires 15s", "expired")] {
        sign_in(&mut browser, &local.succeeds(&format!("-q token create {create} --role read")));
        browser.wait_for("#word", "Healthy");
        browser.reload();
        browser.wait_for("#zones", "b1");
        if create == "revoked" {
            local.succeeds("token revoke revoked");
        }
        assert_signed_out(&mut browser, reason);
    }
    browser.save_screenshots("signed-out");

    let token = local.succeeds("-q token create reader --role read");
    sign_in(&mut browser, &format!("“{}”", token.trim()));
    assert_signed_out(&mut browser, "curly quote");
    browser.reload();
    assert_signed_out(&mut browser, "curly quote");

    sign_in(&mut browser, &token);
    browser.wait_for("#word", "Healthy");
    assert_eq!(browser.visible("#sign-out"), "Sign out");
    browser.evaluate("document.getElementById('sign-out').click()");
    browser.wait_for("#freshness", "signed out");
    assert_signed_out(&mut browser, "");
    assert_eq!(browser.evaluate("sessionStorage.length"), 0);
}

#[test]
#[ignore = "deep: page"]
fn a_page_whose_server_is_gone_changes_its_title_and_gives_a_new_link() {
    let local = LocalTestCluster::started();
    let (dashboard, mut browser) = open_dashboard(&local, "");
    assert_eq!(browser.title(), "Healthy – local");
    drop(dashboard);
    browser.wait_for("#advice", "Get a new link:\nkvctl --state-dir");
    assert_eq!(browser.title(), "Disconnected – local");

    let mut browser = open_node_page(&local);
    sign_in(&mut browser, &local.credentials().2);
    browser.wait_for("#word", "Healthy");
    local.kill([&local.pids()["a1"]]);
    browser.wait_for("#old", "Everything below is old");
    assert_eq!(browser.title(), "Disconnected – local");
    browser.save_screenshots("disconnected");

    let link = browser.evaluate("document.querySelector('#advice a').href");
    browser.open(link.as_str().expect("a link"));
    sign_in(&mut browser, &local.credentials().2);
    browser.wait_for("#word", "Degraded");
}

#[test]
#[ignore = "deep: page"]
fn a_refused_token_of_kvctl_gets_advice_about_the_token() {
    let local = LocalTestCluster::started();
    let file = local.path("viewer.token");
    let write_token = |name: &str| {
        let token = local.succeeds(&format!("-q token create {name} --role read"));
        certificates::write_private(&file, token.as_bytes()).expect("written");
    };
    write_token("first");
    let (_dashboard, mut browser) = open_dashboard(&local, &format!("--token-file {}", file.display()));
    browser.wait_for("#word", "Healthy");

    // The node that is asked last does not respond, which must not hide the refusal of the others.
    local.kill([&local.pids()["c1"]]);
    local.succeeds("token revoke first");
    browser.wait_for("#advice", &format!("Write a valid token to {}", file.display()));
    assert_eq!([browser.title(), browser.visible(".data, #sign-in")], ["Token refused – local", ""]);

    write_token("second");
    browser.wait_for("#word", "Degraded");
}

#[test]
#[ignore = "deep: page"]
fn a_cluster_that_is_created_again_has_its_own_ring() {
    let local = LocalTestCluster::started();
    let (_dashboard, mut browser) = open_dashboard(&local, "");
    browser.wait_for("#ring-text", "Epoch 1: 256 partitions");

    local.succeeds("cluster down --delete-data --yes");
    local.succeeds(&format!("{} --partitions 64", local.first_up()));
    browser.wait_for("#ring-text", "Epoch 1: 64 partitions");
}
