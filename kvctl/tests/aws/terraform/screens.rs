//! What a terminal shows of a Terraform plan.

use super::kit::TerraformTestBed;
use crate::terminal::{ROWS, TerminalRun};

#[test]
#[ignore = "deep: aws-commands"]
fn clock_runs_during_the_plan_and_the_result_fits_one_screen() {
    let Some(kit) = TerraformTestBed::start() else { return };
    let mut plan = TerminalRun::start(&kit.command("cluster plan --provider aws --engine terraform"), 80);
    // Terraform prints nothing while it starts its provider and validates the modules.
    plan.wait_for("terraform plan (1 s)");
    plan.wait_for("terraform plan (2 s)");

    let screen = plan.exits(10);
    let from_verdict = &screen[screen.find("CHANGES").expect("a verdict")..];
    assert!(from_verdict.lines().count() < usize::from(ROWS), "{screen}");
    assert!(screen.contains(" 6 subnet,"), "{screen}");
    assert!(screen.ends_with("next     kvctl cluster up --provider aws --engine terraform"), "{screen}");
}
