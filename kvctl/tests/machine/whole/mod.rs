//! End-to-end tests: kvctl or Terraform against the emulator, whose instances boot as machines with their user data.
//!
//! `account` is the emulated account and the operator's machine, `hypervisor` runs the machines, and the Python files
//! add the SSM agent, the metadata service and the load balancer. The scenario is the acceptance run in
//! `kvctl/tests/acceptance`, the same program that `make test-real-aws` runs. `docs/internals/aws-testing.md` lists
//! what is real.

mod account;
mod existing;
mod first_boot;
mod graviton;
mod hypervisor;
mod prometheus;
mod schedule;
mod takeover;
mod unreadable_volume;

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::sync::PoisonError;

use infra::resource::FORMAT_TAG;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use self::account::{EmulatedAccount, prerequisites_met, tests_directory};
use self::hypervisor::Hypervisor;
use crate::{ONE_AT_A_TIME, emulator, needs, terraform_tools};

const PROJECT: &str = "kvtest";
const ACCOUNT_ID: &str = "123456789012";
/// How much faster than configured the load balancer checks and drains in the short tests.
const TIME_SCALE: u32 = 5;

fn write_spec(account: &EmulatedAccount, keys: &str) {
    let text = format!("provider: aws\nproject: {PROJECT}\n{keys}");
    std::fs::write(account.lab.dir.join("cluster.yaml"), text).expect("written");
}

/// Builds the acceptance run's command, with the given reply to its confirmation prompt.
///
/// It takes further settings from the account's `cluster.yaml`, if the test has written one.
fn acceptance_command(account: &mut EmulatedAccount, engine: &str, reply: &str) -> Command {
    let directory = account.lab.dir.clone();
    if !directory.join("cluster.yaml").exists() {
        write_spec(account, "");
    }
    // kvctl never deletes backups or Terraform's state. The acceptance run does, with permissions of its own.
    let buckets =
        ["terraform-state", "dev-backups"].map(|role| format!("arn:aws:s3:::{PROJECT}-{role}-{ACCOUNT_ID}-*"));
    let actions = ["s3:DeleteBucket", "s3:DeleteObjectVersion", "s3:ListBucketVersions"];
    let cleanup = json!({ "Effect": "Allow", "Action": actions, "Resource": buckets });
    account.enforce_policy(&[cleanup]);

    std::fs::write(directory.join("answer"), reply).expect("written");
    let mut command = account.command(&emulator::python());
    command.arg("-B").arg(tests_directory().join("acceptance/run.py"));
    command.args(["--kvctl", env!("CARGO_BIN_EXE_kvctl"), "--kvnode"]).arg(needs::daemon_path());
    command.args(["--engine", engine, "--project", PROJECT, "--base", "cluster.yaml", "--report", "report.md"]);
    command.stdin(File::open(directory.join("answer")).expect("the typed reply"));
    command
}

/// Returns the environment variables for an engine, or `None` if Terraform is needed and missing.
fn engine_environment(engine: &str, account: &EmulatedAccount) -> Option<Vec<(&'static str, PathBuf)>> {
    if engine == "terraform" { terraform_tools::prepare_environment(&account.lab.dir) } else { Some(Vec::new()) }
}

fn read_report(account: &EmulatedAccount) -> String {
    let report = std::fs::read_to_string(account.lab.dir.join("report.md")).expect("a report");
    assert!(!report.contains(ACCOUNT_ID), "{report}");
    report
}

/// Runs the full scenario with further options of the acceptance run, and calls `watch` regularly.
#[expect(clippy::print_stderr, reason = "the report shows how long each step took")]
fn run_full_scenario(
    account: &mut EmulatedAccount,
    engine: &str,
    options: &[&str],
    mut watch: impl FnMut(&Hypervisor),
) {
    // The scenario switches backups on and off by itself, but the policy must allow them.
    if !account.lab.dir.join("cluster.yaml").exists() {
        write_spec(account, "backups: daily\nalerts: ops@example.com\n");
    }
    let mut command = acceptance_command(account, engine, "yes\n");
    let Some(tools) = engine_environment(engine, account) else { return };
    // The test in `prometheus` waits for the alert.
    command.envs(tools).args(options).args(["--skip-alert", "--prometheus"]).arg(prometheus::unpack(account));
    let mut formatted = std::collections::BTreeSet::new();
    account.finish(command, 0, |hypervisor, _| {
        watch(hypervisor);
        for (id, tags) in hypervisor.world().volumes {
            match tags.contains_key(FORMAT_TAG) {
                true => assert!(!formatted.contains(&id), "{id} holds data and was marked as unformatted again"),
                false => drop(formatted.insert(id)),
            }
        }
    });
    let report = read_report(account);
    eprintln!("{report}");
    assert_eq!(report.matches("| passed |").count(), 15, "{report}");
    // Each of three nodes has a first instance, a restored one, one of the other type, and one after `down`. One more
    // is the repair. Only the restore needs new volumes.
    assert_eq!((account.hypervisor.launched, formatted.len()), (13, 6));
    account.assert_clean();
}

/// `existing` runs the scenario with the other engine, in the other kind of VPC.
#[test]
#[ignore = "deep: whole-aws"]
fn the_full_scenario_passes_with_terraform() {
    if prerequisites_met() {
        let mut account = EmulatedAccount::new(1);
        account.add_neighbours(&[]);
        run_full_scenario(&mut account, "terraform", &[], |_| {});
    }
}

/// Runs `init`, `up`, `verify sg-rules`, `rolling-restart` and `down`, as a new user does in a used account.
fn run_whole_path(engine: &str) {
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    if !prerequisites_met() {
        return;
    }
    let mut account = EmulatedAccount::new(TIME_SCALE);
    let Some(tools) = engine_environment(engine, &account) else { return };
    account.kvctl(&format!("cluster init {PROJECT}-dev --provider aws"), 0);

    account.add_neighbours(&["CostCenter"]);
    let file = account.lab.dir.join("cluster.yaml");
    let text = std::fs::read_to_string(&file).expect("written by init");
    std::fs::write(file, text + "tags: {CostCenter: storage}\n").expect("written");

    let mut command = acceptance_command(&mut account, engine, "yes\n");
    command.envs(tools).arg("--main-commands");
    account.finish(command, 0, |_, _| {});

    let report = read_report(&account);
    assert_eq!(report.matches("| passed |").count(), 6, "{report}");
    assert_eq!(account.hypervisor.launched, 3);
    account.assert_clean();
}

#[test]
fn the_whole_path_passes_with_the_sdk() {
    run_whole_path("sdk");
}

#[test]
#[ignore = "deep: whole-aws"]
fn the_whole_path_passes_with_terraform() {
    run_whole_path("terraform");
}

#[test]
#[ignore = "deep: whole-aws"]
fn the_acceptance_run_asks_first_and_cleans_up_after_a_failure_or_an_interruption() {
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    if !prerequisites_met() {
        return;
    }
    let mut account = EmulatedAccount::new(TIME_SCALE);
    let mut in_ci = acceptance_command(&mut account, "sdk", "yes\n");
    in_ci.env("CI", "true");
    assert!(account.finish(in_ci, 2, |_, _| {}).stdout.contains("never runs in CI"));
    for reply in ["", "no\n"] {
        let declined = acceptance_command(&mut account, "sdk", reply);
        let output = account.finish(declined, 2, |_, _| {}).stdout;
        assert!(output.contains("USD an hour") && output.contains("Nothing was created"), "{output}");
    }
    assert_eq!(account.hypervisor.launched, 0);
    account.assert_clean();

    let (interrupted, mut sent) = (acceptance_command(&mut account, "sdk", "yes\n"), false);
    account.finish(interrupted, 1, |hypervisor, process| {
        if hypervisor.launched > 0 && !std::mem::replace(&mut sent, true) {
            kill(Pid::from_raw(process.id().cast_signed()), Signal::SIGTERM).expect("our child");
        }
    });
    let text = read_report(&account);
    assert!(text.contains("interrupted") && text.contains("| down --delete-data | passed |"), "{text}");
    account.assert_clean();

    let leak = "echo User arn:aws:iam::123456789012:user/alice of 123456789012; exit 1";
    account.hypervisor.overrides.insert("a1", ("useradd", leak));
    let failing = acceptance_command(&mut account, "sdk", "yes\n");
    account.finish(failing, 1, |_, _| {});
    let text = read_report(&account);
    assert!(text.contains("| up | FAILED |") && text.contains("User IDENTITY of ACCOUNT"), "{text}");
    account.assert_clean();
}
