//! The dashboard has the advice, the unfinished work and the progress that kvctl prints.

use std::collections::BTreeSet;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::json;
use testkit::wait::within;

use super::{Browser, DashboardProcess, LocalTestCluster, open_dashboard};
use crate::cluster::background::BackgroundKvctl;

const TIMEOUT: Duration = Duration::from_secs(240);

#[test]
#[ignore = "deep: page"]
fn pasted_advice_acts_on_the_cluster_of_the_page() {
    let stage = LocalTestCluster::beside_the_default_cluster();
    let pids = stage.pids();
    stage.succeeds("context use local");
    // The second terminal has neither the variable for the context nor that for the state directory.
    let dashboard = DashboardProcess::of(stage.command("dashboard -o json").env("KVCTL_CONTEXT", "stage"));
    let mut browser = Browser::started(&stage.path("browser"));
    browser.open(&dashboard.link);
    let paste = |browser: &mut Browser, selector: &str| {
        let command = browser.text(selector);
        let line = command.strip_prefix("kvctl ").expect("a command");
        let output = stage.command(line).env_remove("KVCTL_STATE_DIR").output().expect("kvctl runs");
        assert!(output.status.success(), "{command}: {output:?}");
        browser.wait_for("#word", "Healthy");
    };

    stage.kill([&pids["b1"]]);
    browser.wait_for("#conditions code", "node start");
    paste(&mut browser, "#conditions code");

    stage.succeeds("cluster down stage");
    browser.wait_for("#word", "Stopped");
    paste(&mut browser, "#advice code");
    drop(dashboard);
    browser.wait_for("#advice", "--context stage dashboard");
}

#[test]
#[ignore = "deep: page"]
fn a_roll_shows_its_progress_and_then_how_to_resume_it() {
    let local = LocalTestCluster::with_six_nodes();
    let (_dashboard, mut browser) = open_dashboard(&local, "");
    let mut roll = BackgroundKvctl::spawn(&mut local.command("rolling-restart --yes"), local.path("roll.log"), TIMEOUT);
    within(TIMEOUT, "the roll makes progress", || {
        assert!(!browser.visible("main").contains("cluster up"), "{}", browser.visible("main"));
        browser.evaluate("document.querySelector('#work progress')?.value > 0") == true
    });
    roll.stop_with(Signal::SIGKILL);

    let left = local.run("cluster status -o json").stdout;
    let left: serde_json::Value = serde_json::from_str(&left).expect("JSON");
    let done = left["unfinished_roll"]["done"].as_array().expect("an unfinished roll").len();
    browser.wait_for("#work", &format!("{done} of 6 nodes are done"));
    assert!(browser.visible("#work code").contains(" rolling-restart --resume"));
    assert!(browser.title().contains("with unfinished work") && !browser.visible("main").contains("cluster up"));
    browser.save_screenshots("rolling");

    local.succeeds("rolling-restart --resume --yes");
    within(TIMEOUT, "the work is finished", || browser.title() == "Healthy – local");
    assert_eq!(browser.visible("#work"), "");
}

#[test]
#[ignore = "deep: page"]
fn a_ring_change_has_the_one_total_of_kvctl() {
    let local = LocalTestCluster::with_six_nodes();
    let keys: Vec<_> = (0..30_000).map(|number| format!("K{number}=1\n")).collect();
    std::fs::write(local.path("keys.env"), keys.concat()).expect("written");
    local.succeeds("kv import keys.env");
    let (_dashboard, mut browser) = open_dashboard(&local, "");

    let mut command = local.command("cluster up --nodes-per-zone 3");
    let mut up = BackgroundKvctl::spawn(&mut command, local.path("up.log"), TIMEOUT);
    let mut totals = BTreeSet::new();
    within(TIMEOUT, "the cluster has grown", || {
        let bars = browser.visible("#transfers span");
        totals.extend(bars.split(" of ").skip(1).filter_map(|rest| Some(rest.split(',').next()?.to_owned())));
        assert!(!bars.contains('?'), "{bars}");
        up.child.try_wait().expect("a child").is_some()
    });

    assert!(up.wait().success(), "{}", up.output());
    assert!(totals.len() == 1 && totals.iter().all(|total| up.output().contains(total)), "{totals:?} {}", up.output());
}

#[test]
#[ignore = "deep: page"]
fn the_ring_has_whole_names_and_calls_partitions_unavailable() {
    let local = LocalTestCluster::new();
    local.succeeds(&format!("{} --zones eu-central-1a,eu-central-1b,eu-central-1c", local.first_up()));
    let (_dashboard, mut browser) = open_dashboard(&local, "");
    let is_cut = "[...document.querySelectorAll('.band span')].some(it => it.scrollWidth > it.clientWidth)";
    for width in [1200, 360] {
        let screen = json!({ "width": width, "height": 740, "deviceScaleFactor": 1, "mobile": true });
        browser.call("Emulation.setDeviceMetricsOverride", &screen);
        assert!(browser.visible(".band").contains("eu-central-1c") && browser.evaluate(is_cut) == false);
        assert_eq!(browser.evaluate("document.documentElement.scrollWidth"), width);
    }

    let pids: Vec<u32> = local.pids().into_values().collect();
    local.kill(&pids[..1]);
    browser.wait_for("#ring-text", "256 under-replicated");
    assert!(browser.visible(".band:first-child").ends_with("256 of 256"));
    local.kill(&pids[1..2]);
    browser.wait_for("#ring-text", "256 unavailable");
    assert!(!browser.visible("#ring-text").contains("under-replicated"));
}
