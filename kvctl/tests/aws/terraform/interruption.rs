//! A signal or a kill during an apply loses no completed work, and the next run converges.

use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::kit::{DOWN, TerraformTestBed, UP, kill_with_terraform, wait};
use crate::commands::reject_rule;
use crate::network::reference_lines;
use crate::state::read_record;

/// The timeout after Ctrl-C, during which Terraform finishes its running operations.
const GRACEFUL_EXIT_TIMEOUT: Duration = Duration::from_secs(180);

fn signal(process: u32, signal: Signal) {
    kill(Pid::from_raw(i32::try_from(process).expect("a pid")), signal).expect("it runs");
}

#[test]
#[ignore = "deep: terraform"]
fn signals_stop_terraform_without_a_held_lock_and_the_command_resumes() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let up = [("CreateVpc", Signal::SIGHUP), ("CreateNatGateway", Signal::SIGINT)];
    let down = [("TerminateInstances", Signal::SIGTERM)];
    for (line, stops, advice, result) in [
        (UP, &up[..], "to continue: kvctl cluster up", reference_lines()),
        (DOWN, &down[..], "to continue: kvctl cluster down", Vec::new()),
    ] {
        for &(action, sent) in stops {
            let mut kvctl = lab.start_until(line, action, 1);
            signal(kvctl.id(), sent);
            let code = wait(&mut kvctl, GRACEFUL_EXIT_TIMEOUT);
            let output = lab.started_output();
            let expected = if sent == Signal::SIGINT { (Some(130), None) } else { (None, Some(sent as i32)) };
            assert_eq!((code, kvctl.wait().expect("it has ended").signal()), expected, "{output}");
            assert!(output.contains("terraform apply was interrupted") && output.contains(advice), "{output}");
            assert_eq!(lab.lock(), None, "{output}");
            assert!(read_record(lab.bed.client())["lock"].is_null(), "{output}");
        }
        let run = lab.kvctl(line);
        run.exits(0);
        lab.inventory().assert_lines(&result, &run);
    }
}

#[test]
#[ignore = "deep: terraform"]
fn killed_apply_reports_lock_and_resumes_without_duplicates() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let mut kvctl = lab.start_until(UP, "CreateNatGateway", 2);
    kill_with_terraform(&mut kvctl);
    let run = lab.kvctl(UP);
    run.exits(13);
    assert!(run.stderr.contains("the state is locked by"), "{run}");
    let id = run.stderr.split("kvctl terraform unlock ").nth(1).expect("how to open it").trim().to_owned();
    lab.kvctl(&format!("terraform unlock {id} --yes")).exits(0);
    let run = lab.kvctl(UP);
    run.exits(0);
    lab.inventory().assert_lines(&reference_lines(), &run);
    let run = lab.kvctl(DOWN);
    run.exits(0);
    lab.inventory().assert_lines(&[], &run);
}

/// The provider sends these calls after it has created a role, a bucket and a group, so their failure taints them.
#[test]
#[ignore = "deep: terraform"]
fn half_created_resources_with_fixed_names_are_completed() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let late_calls = ["ListAttachedRolePolicies", "GET bucket?cors", "RevokeSecurityGroupEgress"];
    lab.bed.proxy.reset(late_calls.map(|action| reject_rule(action, 400, "ValidationError", "failed")).into(), 0);
    lab.bed.run_to_completion(lab.command(UP)).exits(14);

    let run = lab.kvctl(UP);
    for kind in ["aws_iam_role.nodes", "aws_s3_bucket.artifacts", "aws_security_group.main"] {
        let is_explained = |line: &str| ["replace  ", kind, "`up` completes it"].iter().all(|part| line.contains(part));
        assert!(run.stderr.lines().any(is_explained), "{kind}: {run}");
    }
    run.exits(0);
    lab.inventory().assert_lines(&reference_lines(), &run);
}

/// The failure leaves a VPC whose default group Terraform has not yet taken over.
#[test]
#[ignore = "deep: terraform"]
fn default_group_of_a_half_created_vpc_loses_its_rules() {
    let Some(lab) = TerraformTestBed::start() else { return };
    lab.bed.proxy.reset(vec![reject_rule("ModifyVpcAttribute", 400, "ValidationError", "failed")], 0);
    lab.bed.run_to_completion(lab.command(UP)).exits(14);

    let run = lab.kvctl(UP);

    lab.inventory().assert_lines(&reference_lines(), run.exits(0));
}
