//! A test bed in which kvctl can run Terraform.
//!
//! `tools` finds Terraform and its provider.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use testkit::run::KvctlRun;

use super::tools;
use crate::harness::{AwsTestBed, CLUSTER};
use crate::inventory::AccountInventory;

pub(crate) const UP: &str = "cluster up --provider aws --engine terraform --yes";
pub(crate) const DOWN: &str = "cluster down kvstore-dev --provider aws --engine terraform --yes --delete-data";
/// The bucket for Terraform's state.
pub(crate) const STATE_BUCKET: &str = "kvstore-terraform-state-123456789012-us-east-1";
/// The timeout for an expected call to reach the proxy.
const CALL_WAIT_TIMEOUT: Duration = Duration::from_secs(300);

/// A test bed with Terraform's environment variables.
pub(crate) struct TerraformTestBed {
    pub(crate) bed: AwsTestBed,
    environment: Vec<(&'static str, PathBuf)>,
}

impl TerraformTestBed {
    /// Returns `None` if the emulator, Terraform or its provider is missing.
    pub(crate) fn start() -> Option<Self> {
        Self::from_bed(AwsTestBed::start()?)
    }

    /// Adds Terraform to an existing test bed.
    pub(crate) fn from_bed(bed: AwsTestBed) -> Option<Self> {
        let environment = tools::prepare_environment(&bed.file(""))?;
        Some(Self { bed, environment })
    }

    /// Uses the provider as users get it, with the checksum of the embedded lock file.
    pub(crate) fn with_locked_provider(mut self) -> Self {
        self.environment.retain(|(name, _)| *name != tools::VERSION_VARIABLE);
        self
    }

    pub(crate) fn terraform(&self) -> &Path {
        &self.environment.iter().find(|(name, _)| *name == "KVCTL_TERRAFORM").expect("its path").1
    }

    /// Builds a kvctl command that can find Terraform.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = self.bed.command(line);
        command.envs(self.environment.clone());
        command
    }

    /// Runs Terraform itself in the bed's directory, and returns its output. Panics if it fails.
    pub(crate) fn run_terraform(&self, line: &str) -> String {
        let kvctl = self.command("");
        let environment = kvctl.get_envs().filter_map(|(name, value)| Some((name, value?)));
        let mut command = Command::new(self.terraform());
        command.env_clear().envs(environment).current_dir(self.bed.file("")).args(line.split(' '));

        let output = command.output().expect("Terraform starts");
        assert!(output.status.success(), "terraform {line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("text")
    }

    /// Clears the call log and runs kvctl to completion.
    pub(crate) fn kvctl(&self, line: &str) -> KvctlRun {
        self.bed.proxy.reset(Vec::new(), 0);
        self.bed.run_to_completion(self.command(line))
    }

    /// Like [`TerraformTestBed::kvctl`], but also returns the first argument of each run of Terraform.
    pub(crate) fn kvctl_with_terraform_commands(&self, line: &str) -> (KvctlRun, String) {
        let terraform = self.terraform();
        let log = self.bed.file("terraform-commands");
        let wrapper = self.bed.file("recording-terraform");
        std::fs::write(&log, "").expect("written");
        let script = format!("#!/bin/sh\nprintf '%s ' \"$1\" >>{log:?}\nexec {terraform:?} \"$@\"\n");
        testkit::executable::write(&wrapper, script);

        let run = self.kvctl(&format!("{line} --terraform {}", wrapper.display()));
        (run, std::fs::read_to_string(log).expect("the log").trim_end().to_owned())
    }

    /// Starts kvctl and returns it, still running, once `action` has been called `times` times.
    pub(crate) fn start_until(&self, line: &str, action: &str, times: usize) -> Child {
        self.bed.proxy.reset(Vec::new(), 0);
        let mut command = self.command(line);
        let log = std::fs::File::create(self.bed.file("started")).expect("a file");
        let mut child = command.stdout(log.try_clone().expect("again")).stderr(log).spawn().expect("kvctl starts");
        self.wait_for_calls(action, times, || {
            assert!(child.try_wait().expect("ours").is_none(), "it ended before {action}: {}", self.started_output());
        });
        child
    }

    /// Waits until `action` has been called `times` times since `start_until`, running `check` on each poll.
    pub(crate) fn wait_for_calls(&self, action: &str, times: usize, mut check: impl FnMut()) {
        testkit::wait::until(CALL_WAIT_TIMEOUT, || {
            if self.bed.proxy.calls().iter().filter(|call| call.action == action).count() >= times {
                return Ok(());
            }
            check();
            Err(format!("no {action}: {}", self.started_output()))
        });
    }

    pub(crate) fn started_output(&self) -> String {
        std::fs::read_to_string(self.bed.file("started")).unwrap_or_default()
    }

    /// Takes an inventory without the state bucket.
    pub(crate) fn inventory(&self) -> AccountInventory {
        let mut census = self.bed.inventory();
        let of_states = [format!("bucket {STATE_BUCKET} "), format!("object {STATE_BUCKET}/")];
        census.lines.retain(|line| !of_states.iter().any(|start| line.starts_with(start)));
        census.tags.retain(|(whose, _)| *whose != format!("bucket {STATE_BUCKET}"));
        census
    }

    /// Returns the mutating actions, except object writes and deletes, which the state and its lock need.
    pub(crate) fn changes(&self) -> Vec<String> {
        let changes = self.bed.proxy.changing_actions().into_iter();
        changes.filter(|action| !matches!(action.as_str(), "PUT object" | "DELETE object")).collect()
    }

    /// Writes a state lock such as a crashed Terraform leaves.
    pub(crate) fn hold_lock(&self, id: &str) {
        let key = format!("{CLUSTER}/terraform.tfstate.tflock");
        let lock = serde_json::json!({
            "ID": id, "Operation": "OperationTypeApply", "Info": "", "Who": "somebody@elsewhere", "Version": "1.11.4",
            "Created": "2026-01-01T00:00:00Z", "Path": format!("{STATE_BUCKET}/{key}"),
        });
        let reply = self.bed.client().s3("PUT", &format!("/{STATE_BUCKET}/{key}"), &lock.to_string());
        assert_eq!(reply.status, 200, "{}", reply.body);
    }

    /// Returns the content of the state lock, if it is held.
    pub(crate) fn lock(&self) -> Option<String> {
        let reply = self.bed.client().s3("GET", &format!("/{STATE_BUCKET}/{CLUSTER}/terraform.tfstate.tflock"), "");
        (reply.status == 200).then_some(reply.body)
    }
}

/// Waits for a child and returns its exit code. Panics on timeout.
pub(crate) fn wait(child: &mut Child, timeout: Duration) -> Option<i32> {
    testkit::wait::until(timeout, || child.try_wait().expect("ours").ok_or_else(|| "it ends".to_owned())).code()
}

/// Kills kvctl, the Terraform that it runs, and its provider.
pub(crate) fn kill_with_terraform(kvctl: &mut Child) {
    let terraform = child_pids(kvctl.id());
    assert_eq!(terraform.len(), 1, "{terraform:?}");
    kvctl.kill().expect("it runs");
    for process in child_pids(terraform[0].cast_unsigned()).into_iter().chain(terraform) {
        kill(Pid::from_raw(process), Signal::SIGKILL).expect("it runs");
    }
    assert_eq!(kvctl.wait().expect("ours").code(), None);
}

/// Returns the pids of a process's children, from `/proc`.
pub(crate) fn child_pids(parent: u32) -> Vec<i32> {
    let entries = std::fs::read_dir("/proc").expect("there").filter_map(Result::ok);
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let parent_of = |id: &i32| {
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(1)?.parse::<u32>().ok()
    };
    ids.filter(|id| parent_of(id) == Some(parent)).collect()
}
