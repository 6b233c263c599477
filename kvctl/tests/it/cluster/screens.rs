//! What a terminal shows of the commands that users run most, of their refusals, and of Ctrl-C.
//!
//! The screens of the AWS commands are in the test program `aws`.

use std::process::Command;

use testkit::wait::eventually;

use super::local::LocalTestCluster;
use crate::command::TestHome;
use crate::documents::repository_root;
use crate::terminal::{ROWS, TerminalRun, WIDTHS, mask};

const CTRL_C: &str = "\x03";
const VERIFY: &str = "verify sg-rules --all-groups --from terraform-plan plan.json";

/// Returns the screen of a command at 80 columns, without what depends on the machine or on timing.
#[track_caller]
fn screen_of(command: &Command, exit: i32) -> String {
    let screen = mask(&TerminalRun::start(command, 80).exits(exit));
    let steady = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        // The width of a pid decides which further columns fit.
        [zone @ ("zone" | "a" | "b" | "c"), node, state, _, ..] if !line.starts_with(' ') => {
            format!("{zone:<6}{node:<6}{state} …")
        }
        _ => line.to_owned(),
    };
    screen.lines().map(steady).collect::<Vec<_>>().join("\n")
}

/// Replaces the text between the first `start` and the next `end`.
#[track_caller]
fn elide(screen: &str, start: &str, end: &str) -> String {
    let (before, rest) = screen.split_once(start).unwrap_or_else(|| panic!("no {start:?} in {screen}"));
    let (_, after) = rest.split_once(end).unwrap_or_else(|| panic!("no {end:?} in {screen}"));
    format!("{before}{start}…{end}{after}")
}

#[test]
fn screens_without_a_cluster() {
    let home = TestHome::new();
    let write = |name, text| std::fs::write(home.path().join(name), text).expect("written");
    write("typos.yaml", "provider: local\nreplcas: 3\nnode_settings: {cache_size: 1GiB}\n");
    write("loud.yaml", "provider: local\nnode_settings: {log-filter: kvnode=loud}\n");
    let plan = repository_root().join("docs/examples/two-groups/plan.json");
    std::fs::copy(plan, home.path().join("plan.json")).expect("copied");

    for (name, line, exit) in [
        ("no_cluster", "kv get greeting", 2),
        ("typos_in_file", "cluster plan -f typos.yaml", 2),
        ("unusable_log_filter", "cluster up -f loud.yaml", 2),
        ("cluster_as_topic", "verify local", 2),
        ("verify_two_groups", "verify sg-rules plan.json", 10),
    ] {
        insta::assert_snapshot!(name, screen_of(&home.command(line), exit), line);
    }
}

#[test]
fn screens_of_a_first_session() {
    let local = LocalTestCluster::new();
    let show = |line: &str, exit| screen_of(&local.command(line), exit);
    let up = show(&local.first_up(), 0);
    // The nodes come up in any order. Another test pastes the line of curl, which has the paths.
    let report = &up[up.find("Cluster local").expect("a report")..];
    insta::assert_snapshot!("up", elide(&elide(report, "--cacert ", "\n  see it"), "kill -9 ", "kvctl"));

    std::fs::write(
        local.path("cluster.yaml"),
        local.succeeds("cluster spec") + "node_settings: {log-filter: verbose}\n",
    )
    .expect("written");
    for (name, line, exit) in [
        ("status_healthy", "cluster status", 0),
        ("put", "kv put greeting hello --consistency all", 0),
        ("get_missing", "kv get nothing", 1),
        ("list", "kv list greeting", 0),
        ("plan_settings", "cluster plan -f cluster.yaml", 10),
        ("roll_dry_run", "rolling-restart --dry-run", 0),
        ("node_as_cluster", "rolling-restart a1", 2),
    ] {
        insta::assert_snapshot!(name, show(line, exit), line);
    }
    insta::assert_snapshot!(
        "endpoint_variable",
        screen_of(local.command("cluster up").env("KVCTL_ENDPOINT", "https://127.0.1.1:1"), 2)
    );

    insta::assert_snapshot!("node_stop", elide(&show("node stop b1", 0), "epoch 1, ", " hints"));
    eventually("the peers know why", || local.run("cluster status").stdout.contains("it shut down cleanly"));
    insta::assert_snapshot!("status_degraded", elide(&show("cluster status", 10), "is stopped, for ", ":"));
    insta::assert_snapshot!("second_stop_refused", show("node stop c1", 13));
    insta::assert_snapshot!("roll_refused", show("rolling-restart", 13));
    insta::assert_snapshot!("node_start", elide(&show("node start b1", 0), "epoch 1, ", " hints"));

    let down = show("cluster down", 0);
    insta::assert_snapshot!("down", down[down.find("Cluster local").expect("a report")..]);
    insta::assert_snapshot!("status_stopped", show("cluster status", 10));
}

#[test]
#[ignore = "deep: commands"]
fn messages_name_the_real_cause() {
    let local = LocalTestCluster::started();
    let spec = local.succeeds("cluster spec");
    let declare =
        |settings| std::fs::write(local.path("c.yaml"), format!("{spec}node_settings: {settings}\n")).expect("written");

    let seconds = |status: &serde_json::Value, index: usize| status["nodes"][index]["seconds"].as_u64();
    eventually("a1 has run for 4 s", || seconds(&local.json(0, "cluster status"), 0) >= Some(4));
    local.kill([&local.pids()["a1"]]);
    let status = local.json(10, "cluster status");
    assert!(seconds(&status, 0).map(|dead| dead + 2) < seconds(&status, 1), "{status}");

    declare("{log-filter: kvnode=loud}");
    local.succeeds("cluster down -f c.yaml");
    declare("{cache-size: 64MiB, log-filter: verbose}");
    local.succeeds("cluster up -f c.yaml");
    assert!(local.run("doctor").stdout.contains("use 192.0 MiB for their page caches"));
    assert!(local.succeeds("logs --node c1").contains("is neither a level nor a known target"));
}

#[test]
#[ignore = "deep: commands"]
fn roll_takes_one_row_for_each_node() {
    let local = LocalTestCluster::started();
    for columns in WIDTHS {
        let screen = TerminalRun::start(&local.command("rolling-restart --dwell 0s"), columns).exits(0);
        // Which step is the slowest, and whether the last roll left hints, depends on timing.
        let (steady, _slowest) = screen.split_once("slowest:").expect("a result");
        let (before_hints, rest) = steady.split_once("epoch 1, ").expect("a preflight");
        let (_hints, rest) = rest.split_once(',').expect("the clocks");
        insta::assert_snapshot!(
            format!("roll_{columns}"),
            mask(&format!("{before_hints}epoch 1, N hints,{rest}slowest: …"))
        );
    }
}

#[test]
#[ignore = "deep: commands"]
fn answer_to_ctrl_c_stays_above_the_spinner() {
    let local = LocalTestCluster::started();
    let mut roll = TerminalRun::start(&local.command("rolling-restart --dwell 5s"), 100);
    roll.wait_for("✔ preflight");
    roll.wait_for("(3 s)");
    roll.type_keys(CTRL_C);

    let screen = roll.exits(130);
    let answer = "finishing a1, then stopping; press Ctrl-C again to stop immediately";
    assert!(screen.contains(&format!("\n{answer}\n ✔ a1  back in service")), "{screen}");
    assert!(!screen.contains(|letter| ('⠀'..='⣿').contains(&letter)), "a spinner is left: {screen}");
}

#[test]
fn verify_fits_one_screen_and_verbose_has_all_that_a_pipe_gets() {
    let home = TestHome::new();
    std::fs::copy(repository_root().join("docs/examples/plan.json"), home.path().join("plan.json")).expect("copied");
    for columns in WIDTHS {
        let screen = TerminalRun::start(&home.command(VERIFY), columns).exits(10);
        assert!(screen.lines().count() < usize::from(ROWS), "{screen}");
        insta::assert_snapshot!(format!("verify_plan_{columns}"), screen);
    }

    // The terminal may break a line with a command inside a word.
    let verbose = TerminalRun::start(&home.command(&format!("{VERIFY} --verbose --quiet")), 80).exits(10);
    let shown: String = verbose.split_whitespace().collect();
    let piped = home.run(VERIFY).stdout;
    for word in piped.split_whitespace() {
        assert!(shown.contains(word), "{word}: {verbose}");
    }
    assert_eq!(shown.len(), piped.split_whitespace().map(str::len).sum::<usize>(), "{verbose}");
}
