//! What a terminal shows of a rolling restart, of Ctrl-C, and of `verify` on a plan.
//!
//! The screens of the AWS commands are in the test program `aws`.

use super::local::LocalTestCluster;
use crate::command::TestHome;
use crate::documents::repository_root;
use crate::terminal::{ROWS, TerminalRun, WIDTHS, mask};

const CTRL_C: &str = "\x03";
const VERIFY: &str = "verify sg-rules --all-groups --from terraform-plan plan.json";

#[test]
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
