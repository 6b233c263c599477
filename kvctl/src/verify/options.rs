//! The options of `kvctl verify`, as plain data.
//!
//! `cluster::dispatch` chooses the input when the command names none.

use std::path::PathBuf;
use std::time::Duration;

use infra::verify::check::Topic;
use infra::verify::finding::Severity;

use crate::lifecycle::layout::Provider;

/// Options of `kvctl verify`.
#[derive(Debug)]
pub(crate) struct VerifyOptions {
    /// The topic to verify; `None` means all topics.
    pub(crate) topic: Option<Topic>,
    /// The value of `-f`. It is read here only as the policy for all groups.
    pub(crate) file: Option<PathBuf>,
    pub(crate) provider: Option<Provider>,
    pub(crate) fail_on: FailureThreshold,
    /// A file from `--write-baseline`, with known findings that do not count.
    pub(crate) baseline: Option<PathBuf>,
    /// Where to save the current findings as a baseline.
    pub(crate) write_baseline: Option<PathBuf>,
    /// Where to save the snapshot, without account ids.
    pub(crate) save_snapshot: Option<PathBuf>,
    /// Where to write the picture of the network.
    pub(crate) diagram: Option<PathBuf>,
    /// Verify repeatedly until Ctrl-C.
    pub(crate) watch: bool,
    /// Interval between observations with `--watch`.
    pub(crate) interval: Duration,
    /// Repair the findings.
    pub(crate) fix: bool,
    /// Show the steps of --fix and do nothing.
    pub(crate) dry_run: bool,
    /// Where `fix` writes its undo records.
    pub(crate) undo_file: Option<PathBuf>,
    /// The undo file of a repair to revert.
    pub(crate) undo: Option<PathBuf>,
    /// Dial the ports of a local cluster as an unauthenticated client.
    pub(crate) probe: bool,
    /// Compare a plan with its prior state.
    pub(crate) changes: bool,
    /// The root module of the plan or state.
    pub(crate) source_dir: Option<PathBuf>,
    /// Count what a plan does not show as unknown: groups of other stacks, and blocks that -target may have left out.
    pub(crate) strict: bool,
    /// Pass although some units of Terragrunt left no plan.
    pub(crate) allow_missing_units: bool,
    /// Print the command for each kvstore cluster among all groups.
    pub(crate) suggests_clusters: bool,
    /// The AWS region whose security groups are checked.
    pub(crate) region: Option<String>,
}

/// The value of `--fail-on`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FailureThreshold {
    /// The lowest severity that causes exit code 10.
    pub(crate) severity: Severity,
    /// Whether the user chose it. Only then does it apply to unknown rules, by their worst case.
    pub(crate) is_explicit: bool,
}

/// The source of the data that `verify` checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Input {
    Live,
    TerraformPlan(PathBuf),
    TerraformState(PathBuf),
    /// The output of `aws ec2 describe-security-groups`.
    DescribedGroups(PathBuf),
    Snapshot(PathBuf),
    Local,
    /// The specification alone, which can be shown but not checked.
    Specification,
}
