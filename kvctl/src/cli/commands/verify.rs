//! The flags of `kvctl verify`, which checks a cluster against its specification.
//!
//! The work is done by `verify`.

mod file_argument;

use std::path::{Path, PathBuf};
use std::time::Duration;

use infra::verify::check::Topic;
use infra::verify::finding::Severity;

use crate::cluster::dispatch::{self, ClusterArguments, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::layout::Provider;
use crate::session::Session;
use crate::units;
use crate::verify::{FailureThreshold, Input, VerifyOptions, print_failure_event};

/// Check a cluster against its specification.
#[derive(Debug, clap::Args)]
#[command(after_help = "Output formats (-o): table, json, jsonl, sarif, junit, markdown.\n\
    Exit codes: 0 no findings, 10 findings, 11 result unknown. To explain a finding: kvctl explain ID.\n\n\
    Examples:\n  kvctl verify\n  kvctl verify --from spec -f cluster.yaml --diagram network.svg\n  \
    kvctl verify sg-rules plan.json\n  \
    kvctl verify sg-rules --changes --from terraform-plan tfplan -o markdown")]
#[command(group = clap::ArgGroup::new("any_groups").args(["all_groups", "changes"]).multiple(true))]
#[command(group = clap::ArgGroup::new("any_groups_or_file").args(["all_groups", "changes", "name"]).multiple(true))]
pub struct VerifyArgs {
    /// Group of checks to run
    #[arg(value_parser = file_argument::TopicParser, default_value = "all")]
    pub what: TopicArg,
    /// Name of the cluster, or a file: a cluster.yaml, or any that --from reads. With sg-rules, a plan, a state or AWS's
    /// JSON implies --all-groups [default: the cluster of the context, else as for other commands]
    pub name: Option<String>,
    #[arg(skip)]
    pub suggests_clusters: bool,
    /// Specification file to check against [default: the one last applied by `cluster up`, else the reference network]
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub file: Option<PathBuf>,
    /// Where the cluster runs: local or aws [default: from the file or the context; aws for checks that exist only
    /// there]
    #[arg(long, value_enum, value_name = "PROVIDER", hide_possible_values = true)]
    pub provider: Option<Provider>,
    /// Source to check: live, terraform-plan FILE, terraform-state FILE, describe-security-groups FILE, snapshot FILE,
    /// or local. FILE may be - for standard input. With spec, nothing is checked: --diagram and reachability show
    /// cluster.yaml alone [default: live or local, depending on the cluster]
    #[arg(long, num_args = 1..=2, value_names = ["SOURCE", "FILE"])]
    pub from: Vec<String>,
    /// Lowest severity that causes exit code 10. If given with --all-groups, it also applies to unknown rules
    /// [default: low]
    #[arg(long, value_enum, value_name = "SEVERITY")]
    pub fail_on: Option<SeverityArg>,
    /// Ignore the findings in this file, written by --write-baseline
    #[arg(long, value_name = "FILE")]
    pub baseline: Option<PathBuf>,
    /// Save the current findings to this file, for --baseline
    #[arg(long, value_name = "FILE")]
    pub write_baseline: Option<PathBuf>,
    /// Save the observed resources, without account numbers, for `--from snapshot FILE`
    #[arg(long, value_name = "FILE")]
    pub save_snapshot: Option<PathBuf>,
    /// Draw the network of a cluster in AWS, with its traffic and findings, as an SVG file
    #[arg(long, value_name = "FILE.SVG", conflicts_with_all = ["watch", "fix", "undo", "any_groups"])]
    pub diagram: Option<PathBuf>,
    /// Check repeatedly and report changes until interrupted
    #[arg(long)]
    pub watch: bool,
    /// Time between checks
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration_arg, default_value = "30s", requires = "watch")]
    pub interval: Duration,
    /// Fix the findings: shows the steps, adds what is missing before it removes anything, and checks again after each
    /// step
    #[arg(long, conflicts_with_all = ["watch", "write_baseline", "undo"])]
    pub fix: bool,
    /// Show the steps of --fix without applying them
    #[arg(long, requires = "fix")]
    pub dry_run: bool,
    /// Where --fix writes its undo file [default: the cluster's state directory]
    #[arg(long, value_name = "FILE", requires = "fix")]
    pub undo_file: Option<PathBuf>,
    /// Revert an earlier --fix, using its undo file
    #[arg(long, value_name = "FILE", conflicts_with = "watch")]
    pub undo: Option<PathBuf>,
    /// Connect to a local cluster's ports as an unauthenticated client
    #[arg(long)]
    pub probe: bool,
    /// With sg-rules: report what the internet can reach through every security group of an account, plan or state.
    /// Needs no cluster; -f names a file with `denied` rows and waivers
    #[arg(long, conflicts_with_all = ["fix", "undo", "probe", "save_snapshot"])]
    pub all_groups: bool,
    /// Like --all-groups, but list what a Terraform plan opens and closes, and fail only on new openings
    #[arg(long, conflicts_with_all = ["fix", "undo", "probe", "save_snapshot", "watch", "write_baseline"])]
    pub changes: bool,
    /// Directory of the Terraform configuration, for --all-groups and --changes [default: that of the plan or state,
    /// else the current one]
    #[arg(long, value_name = "DIR", requires = "any_groups_or_file")]
    pub source_dir: Option<PathBuf>,
    /// Report what a plan does not show as unknown: security groups of other stacks, and rules that -target may have left out
    #[arg(long, requires = "any_groups_or_file")]
    pub strict: bool,
    /// Accept a partial Terragrunt run, in which some units left no plan
    #[arg(long, requires = "any_groups_or_file")]
    pub allow_missing_units: bool,
    /// Region for --all-groups [default: from the file, AWS_REGION or the profile]
    #[arg(long, requires = "all_groups")]
    pub region: Option<String>,
}

impl VerifyArgs {
    /// Returns the arguments that select the cluster. A wrong `--from` is reported when the command runs.
    pub(super) fn select(&self) -> ClusterArguments<'_> {
        let input = parse_source(&self.from).unwrap_or(None);
        ClusterArguments::new(self.name.as_deref(), self.file.as_deref(), self.provider)
            .verifying(input.as_ref(), self.what.topic())
    }
}

/// The group of checks to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum TopicArg {
    /// Security groups: the traffic they allow, compared with the specification
    SgRules,
    /// Addresses, zones, subnets, gateways, routes
    Network,
    /// Network ACLs: the traffic they allow, compared with the specification
    Nacls,
    /// The ports that each source reaches, end to end; for a local cluster, its sockets
    Reachability,
    /// Tags, names and the managing engine; duplicate and orphaned resources
    Tags,
    /// Flow logs, their log group and their IAM role
    FlowLogs,
    /// Load balancer, listener, target group, certificate
    LoadBalancer,
    /// S3 buckets
    Buckets,
    /// EC2 instances and their volumes
    Instances,
    /// The cluster and its nodes
    Cluster,
    /// All checks
    All,
}

impl TopicArg {
    /// Returns the selected topic, or `None` for all topics.
    const fn topic(self) -> Option<Topic> {
        Some(match self {
            Self::SgRules => Topic::SgRules,
            Self::Network => Topic::Network,
            Self::Nacls => Topic::Nacls,
            Self::Reachability => Topic::Reachability,
            Self::Tags => Topic::Tags,
            Self::FlowLogs => Topic::FlowLogs,
            Self::LoadBalancer => Topic::LoadBalancer,
            Self::Buckets => Topic::Buckets,
            Self::Instances => Topic::Instances,
            Self::Cluster => Topic::Cluster,
            Self::All => return None,
        })
    }
}

/// The values of `--fail-on`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum SeverityArg {
    /// For information only
    Info,
    /// A minor deviation
    Low,
    /// A deviation from the specification
    Medium,
    /// A security risk, or required traffic is blocked
    High,
    /// Data is exposed to the internet
    Critical,
}

impl From<SeverityArg> for Severity {
    fn from(threshold: SeverityArg) -> Self {
        match threshold {
            SeverityArg::Info => Self::Info,
            SeverityArg::Low => Self::Low,
            SeverityArg::Medium => Self::Medium,
            SeverityArg::High => Self::High,
            SeverityArg::Critical => Self::Critical,
        }
    }
}

/// Runs `kvctl verify`.
///
/// # Errors
/// The command line or a file is invalid (exit 2), the credentials are rejected (exit 15), or the source cannot be
/// read.
pub(crate) async fn run(session: &Session, target: Option<&Target>, verify: &VerifyArgs) -> Result<Exit, CommandError> {
    let result = observe_and_report(session, target, verify).await;
    if let Err(error) = &result {
        // A stream of JSON lines needs its `end` event even if there is no report.
        print_failure_event(session, error.exit())?;
    }
    result
}

/// Translates the flags into options, and runs the checks on the source that `--from` names.
async fn observe_and_report(
    session: &Session,
    target: Option<&Target>,
    verify: &VerifyArgs,
) -> Result<Exit, CommandError> {
    let options = VerifyOptions {
        topic: verify.what.topic(),
        file: verify.file.clone(),
        provider: verify.provider,
        fail_on: FailureThreshold {
            severity: verify.fail_on.unwrap_or(SeverityArg::Low).into(),
            is_explicit: verify.fail_on.is_some(),
        },
        baseline: verify.baseline.clone(),
        write_baseline: verify.write_baseline.clone(),
        save_snapshot: verify.save_snapshot.clone(),
        diagram: verify.diagram.clone(),
        watch: verify.watch,
        interval: verify.interval,
        fix: verify.fix,
        dry_run: verify.dry_run,
        undo_file: verify.undo_file.clone(),
        undo: verify.undo.clone(),
        probe: verify.probe,
        changes: verify.changes,
        source_dir: verify.source_dir.clone(),
        suggests_clusters: verify.suggests_clusters,
        strict: verify.strict,
        allow_missing_units: verify.allow_missing_units,
        region: verify.region.clone(),
    };

    dispatch::verify(session, target, &options, parse_source(&verify.from)?).await
}

/// Parses the values of `--from`.
fn parse_source(args: &[String]) -> Result<Option<Input>, CommandError> {
    let file = args.get(1).map(PathBuf::from);
    let from = match (args.first().map(String::as_str), file) {
        (None, _) => return Ok(None),
        (Some("live"), None) => Input::Live,
        (Some("local"), None) => Input::Local,
        (Some("spec"), None) => Input::Specification,
        (Some("terraform-plan"), Some(file)) => Input::TerraformPlan(file),
        (Some("terraform-state"), Some(file)) => Input::TerraformState(file),
        (Some("describe-security-groups"), Some(file)) => Input::DescribedGroups(file),
        (Some("snapshot"), Some(file)) => Input::Snapshot(file),
        (Some("spec"), Some(_)) => {
            return Err(CommandError::usage("--from spec takes no file")
                .hint("put the group of checks first, and name the file with -f: --from spec -f cluster.yaml"));
        }
        (Some(word @ ("live" | "local")), Some(_)) => {
            return Err(CommandError::usage(format!("--from {word} takes no file"))
                .hint(format!("put the group of checks first: kvctl verify sg-rules --from {word}")));
        }
        (Some(word @ ("terraform-plan" | "terraform-state" | "describe-security-groups" | "snapshot")), None) => {
            return Err(CommandError::usage(format!("--from {word} needs a file")));
        }
        (Some(word), file) => {
            let error = CommandError::usage(format!("--from {word}: unknown source")).hint(
                "valid sources: live, terraform-plan FILE, terraform-state FILE, describe-security-groups FILE, \
                    snapshot FILE, local, spec",
            );
            let path = file.as_deref().unwrap_or(Path::new(word));
            return Err(if path.exists() { error.hint(file_argument::check_file_hint(path)) } else { error });
        }
    };
    Ok(Some(from))
}
