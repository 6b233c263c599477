//! The flags of `kvctl terraform`, which runs Terraform for an AWS cluster one step at a time.
//!
//! The steps are in `aws::engine::terraform`, which `cluster … --engine terraform` uses too.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::cluster::change;
use crate::cluster::dispatch::{self, ClusterArguments, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::{TerraformOptions, TerraformStep, ToolOptions, UpOptions};
use crate::session::Session;
use crate::units;

/// Commands on Terraform.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Generate the cluster's Terraform variables (terraform.tfvars.json)
    #[command(after_help = "Example:\n  kvctl terraform vars -f cluster.yaml --out terraform.tfvars.json")]
    Vars(TerraformVarsArgs),
    /// Create the S3 bucket for Terraform's state; safe to run again
    #[command(after_help = "Example:\n  kvctl terraform bootstrap -f cluster.yaml")]
    Bootstrap(TerraformBootstrapArgs),
    /// Show what Terraform would change (exit 10: changes pending)
    #[command(after_help = "Example:\n  kvctl terraform plan -f cluster.yaml --out cluster.plan")]
    Plan(TerraformPlanArgs),
    /// Create or update the cluster; same as `cluster up --engine terraform`
    #[command(after_help = "Example:\n  kvctl terraform apply --plan cluster.plan")]
    Apply(TerraformApplyArgs),
    /// Take the cluster down; same as `cluster down --engine terraform`
    #[command(after_help = "Example:\n  kvctl terraform destroy shop-prod --dry-run")]
    Destroy(TerraformDestroyArgs),
    /// Release a state lock left behind by a Terraform run that died
    #[command(after_help = "Example:\n  kvctl terraform unlock 9db590f1-b6fe-c5f2-2678-8804f089deba shop-prod")]
    Unlock(TerraformUnlockArgs),
}

/// The flags that all `kvctl terraform` commands share.
#[derive(Debug, Clone, Args)]
pub struct TerraformCommonArgs {
    /// Cluster specification file
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub file: Option<PathBuf>,
    /// Path to the terraform binary [env: KVCTL_TERRAFORM] [default: in PATH]
    #[arg(long, value_name = "PATH")]
    pub terraform: Option<PathBuf>,
}

impl TerraformCommonArgs {
    /// Returns the arguments that select the cluster.
    pub(super) fn select<'a>(&'a self, name: Option<&'a str>) -> ClusterArguments<'a> {
        ClusterArguments::in_aws(name, self.file.as_deref())
    }
}

/// Write the cluster's variables.
#[derive(Debug, Args)]
pub struct TerraformVarsArgs {
    /// Name of the cluster [default: that of the context]
    pub name: Option<String>,
    /// Write the variables to this file [default: standard output]
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Path to the kvnode binary [default: next to kvctl, then in PATH]
    #[arg(long, value_name = "PATH")]
    pub kvnode: Option<PathBuf>,
    #[command(flatten)]
    pub which: TerraformCommonArgs,
}

/// Create the state bucket.
#[derive(Debug, Args)]
pub struct TerraformBootstrapArgs {
    /// Name of the cluster [default: that of the context]
    pub name: Option<String>,
    /// Show what is missing without creating it (exit 10: changes pending)
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub which: TerraformCommonArgs,
}

/// Show what Terraform would do.
#[derive(Debug, Args)]
pub struct TerraformPlanArgs {
    /// Name of the cluster [default: that of the context]
    pub name: Option<String>,
    /// Save the plan to this file, for `terraform apply --plan`; it holds no secret
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Path to the kvnode binary [default: next to kvctl, then in PATH]
    #[arg(long, value_name = "PATH")]
    pub kvnode: Option<PathBuf>,
    /// Do not check quotas, zones and images first
    #[arg(long)]
    pub skip_preflight: bool,
    #[command(flatten)]
    pub which: TerraformCommonArgs,
}

/// Create or update the cluster.
#[derive(Debug, Args)]
pub struct TerraformApplyArgs {
    /// Name of the cluster [default: that of the context]
    pub name: Option<String>,
    /// Apply a plan saved by `kvctl terraform plan --out FILE`
    #[arg(long, value_name = "FILE")]
    pub plan: Option<PathBuf>,
    /// Path to the kvnode binary [default: next to kvctl, then in PATH]
    #[arg(long, value_name = "PATH")]
    pub kvnode: Option<PathBuf>,
    /// Allow downtime while instances are replaced
    #[arg(long)]
    pub accept_outage: bool,
    /// Move data even to a node that is down or too small, and remove nodes even if their data cannot be moved
    #[arg(long)]
    pub accept_risk: bool,
    /// Do not check quotas, zones and images first
    #[arg(long)]
    pub skip_preflight: bool,
    /// Time limit for the whole command
    #[arg(long, value_name = "DURATION", default_value = "60m", value_parser = units::parse_duration_arg)]
    pub timeout: Duration,
    #[command(flatten)]
    pub which: TerraformCommonArgs,
}

/// Take the cluster down.
#[derive(Debug, Args)]
pub struct TerraformDestroyArgs {
    /// Name of the cluster [default: that of the context]
    pub name: Option<String>,
    /// Also delete the cluster's data, credentials, context and Terraform states
    #[arg(long)]
    pub delete_data: bool,
    /// Show what would be destroyed without changing anything (exit 10: changes pending)
    #[arg(long)]
    pub dry_run: bool,
    /// Time limit for the whole command
    #[arg(long, value_name = "DURATION", default_value = "60m", value_parser = units::parse_duration_arg)]
    pub timeout: Duration,
    #[command(flatten)]
    pub which: TerraformCommonArgs,
}

/// Release a state lock.
#[derive(Debug, Args)]
pub struct TerraformUnlockArgs {
    /// Lock ID, as printed by the command that could not get the lock
    pub id: String,
    /// Name of the cluster [default: that of the context]
    pub name: Option<String>,
    #[command(flatten)]
    pub which: TerraformCommonArgs,
}

/// Runs `kvctl terraform`.
pub(crate) async fn run(session: &Session, target: &Target, command: &Command) -> Result<Exit, CommandError> {
    let common_flags = match command {
        Command::Vars(args) => &args.which,
        Command::Bootstrap(args) => &args.which,
        Command::Plan(args) => &args.which,
        Command::Apply(args) => &args.which,
        Command::Destroy(args) => &args.which,
        Command::Unlock(args) => &args.which,
    };

    let step = match *command {
        Command::Vars(ref vars) => TerraformStep::Variables { kvnode: vars.kvnode.clone(), out: vars.out.clone() },
        Command::Bootstrap(TerraformBootstrapArgs { dry_run, .. }) => TerraformStep::Bootstrap { dry_run },
        Command::Plan(ref args) => return plan(session, target, args).await,
        Command::Apply(ref args) => return apply(session, target, args).await,
        Command::Destroy(TerraformDestroyArgs { delete_data, dry_run, timeout, .. }) => {
            TerraformStep::Destroy { delete_data, dry_run, timeout }
        }
        Command::Unlock(ref unlock) => TerraformStep::Unlock { id: unlock.id.clone() },
    };
    let options = TerraformOptions { terraform: common_flags.terraform.clone(), step };
    dispatch::terraform(session, target, &options).await
}

async fn plan(session: &Session, target: &Target, args: &TerraformPlanArgs) -> Result<Exit, CommandError> {
    let options = UpOptions {
        dry_run: true,
        tools: ToolOptions::of_terraform(args.which.terraform.clone()),
        kvnode: args.kvnode.clone(),
        out: args.out.clone(),
        skip_preflight: args.skip_preflight,
        ..UpOptions::default()
    };
    dispatch::with_provider_end_event(session, target, change::preview(session, target, &options, None)).await
}

async fn apply(session: &Session, target: &Target, args: &TerraformApplyArgs) -> Result<Exit, CommandError> {
    let options = UpOptions {
        tools: ToolOptions::of_terraform(args.which.terraform.clone()),
        kvnode: args.kvnode.clone(),
        accept_outage: args.accept_outage,
        accept_risk: args.accept_risk,
        skip_preflight: args.skip_preflight,
        timeout: Some(args.timeout),
        ..UpOptions::default()
    };
    let up = Box::pin(change::up(session, target, &options, None));
    dispatch::with_provider_end_event(session, target, up).await
}
