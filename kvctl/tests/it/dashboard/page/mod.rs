//! The dashboard in a real browser shows cluster events promptly, with no errors and no external requests.
//!
//! The tests need Debian's `chromium` package, and run in `make test-deep PARTS=page`.

mod advice;
mod browser;
mod charts;
mod contact;
mod states;

use std::time::Duration;

use kvnode_runtime::clock;
use serde_json::{Value, json};
use testkit::wait::eventually;

use self::browser::Browser;
use crate::cluster::local::LocalTestCluster;
use crate::dashboard::DashboardProcess;

/// The time within which the dashboard must show a killed node.
const MAX_DETECTION_TIME: Duration = Duration::from_secs(10);

/// Starts `kvctl dashboard` with these arguments, and opens its link.
fn open_dashboard(local: &LocalTestCluster, arguments: &str) -> (DashboardProcess, Browser) {
    let dashboard = DashboardProcess::start_with(local, arguments);
    let mut browser = Browser::started(&local.path("browser"));
    browser.open(&dashboard.link);
    (dashboard, browser)
}

#[test]
#[ignore = "deep: page"]
fn browser_dashboard_follows_failures_restarts_and_resizes() {
    let local = LocalTestCluster::started();
    let dashboard = DashboardProcess::start(&local);
    local.succeeds("rolling-restart --yes --node c1");
    let mut browser = Browser::started(&local.path("browser"));
    browser.call("Page.navigate", &json!({ "url": dashboard.link }));
    let word = "document.getElementById('word')?.textContent";
    let tone = "document.querySelector('article[aria-label=b1]')?.dataset.tone";
    eventually("the dashboard is there", || browser.evaluate(word) == "Healthy" && browser.evaluate(tone) == "good");

    assert!(browser.text("#events").contains("c1 was restarted"), "it happened before the dashboard was opened");
    let card = browser.text("article[aria-label=b1]");
    assert!(card.contains("127.0.2.1:") && card.contains("Free disk") && !card.contains("Free disk–"), "{card}");
    assert_eq!(
        browser.evaluate(include_str!("page.js")),
        json!([]),
        "what the dashboard says of clusters that are made up"
    );
    let killed = clock::monotonic_now();
    local.kill([&local.pids()["b1"]]);
    eventually("the killed node is red", || browser.evaluate(tone) == "bad");
    assert!(killed.elapsed() < MAX_DETECTION_TIME, "{:?}", killed.elapsed());
    assert_eq!(browser.evaluate(word), "Degraded");
    browser.wait_for("#conditions code", "node start b1");
    local.succeeds("cluster up");
    eventually("it is back", || browser.evaluate(word) == "Healthy");
    eventually("its return is an event", || browser.text("#events").contains("b1 is back"));

    let events = "document.getElementById('events').textContent";
    let mut shown = |text: &str| browser.evaluate(events).as_str().is_some_and(|events| events.contains(text));
    local.succeeds("rolling-restart --yes");
    for node in ["a1", "c1"] {
        eventually("the roll is followed", || {
            ["was restarted", "was started"].iter().any(|it| shown(&format!("{node} {it}")))
        });
    }
    local.succeeds("cluster up --nodes-per-zone 2");
    eventually("the change of the ring is followed", || shown("added ") && shown("ring change complete"));
    let good = "document.querySelectorAll('article[data-tone=good]').length";
    eventually("six nodes are well", || browser.evaluate(word) == "Healthy" && browser.evaluate(good) == 6);
    eventually("a new node has a rate", || browser.text("article[aria-label=b2] dd").ends_with("/s"));

    let key = "<script>document.title='gone'</script>";
    local.succeeds(&format!("-q kv put {key} value"));
    let request = format!("document.getElementById('key').value = {}", json!(key));
    browser.evaluate(&request);
    browser.evaluate("document.getElementById('key-form').requestSubmit()");
    eventually("the key is found", || {
        browser.evaluate("document.querySelectorAll('#key-answer tbody tr').length") == 3
    });
    assert_eq!(browser.evaluate("document.querySelector('#key-answer code').textContent"), key);
    assert_eq!(browser.evaluate("document.scripts.length"), 1, "a key is text");

    let tree = browser.call("Accessibility.getFullAXTree", &json!({}));
    let used = ["button", "textbox", "link"];
    let nodes = tree["nodes"].as_array().expect("nodes").iter();
    let nodes: Vec<_> = nodes.filter(|node| used.iter().any(|role| node["role"]["value"] == *role)).collect();
    assert!(nodes.len() >= 2, "{nodes:?}");
    let nameless = nodes.iter().find(|node| node["name"]["value"].as_str().is_none_or(str::is_empty));
    assert!(nameless.is_none(), "{nameless:?}");

    let phone = json!({ "width": 360, "height": 740, "deviceScaleFactor": 1, "mobile": true });
    browser.call("Emulation.setDeviceMetricsOverride", &phone);
    assert_eq!(browser.evaluate("document.documentElement.scrollWidth"), 360, "nothing stands beside the screen");
    assert_eq!(browser.problems(dashboard.address()), Vec::<&Value>::new());
}
