//! The flags of `kvctl compare engines`, which checks that the SDK engine and Terraform build the same network.
//!
//! The work is done by `verify::compare`; `output` prints the result.

mod output;

use std::path::PathBuf;

use infra::comparison::ComparisonOutcome;

use crate::aws::definition as aws_definition;
use crate::cluster::dispatch::Target;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::verify::compare;

/// The subcommands of `kvctl compare`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Check that the sdk and terraform engines build the same network
    Engines(CompareEnginesArgs),
}

/// Prove that kvctl's own engine and Terraform make the same network.
#[derive(Debug, clap::Args)]
#[command(after_help = "Exit codes: 0 the same, 10 different, 11 result unknown.\n\n\
    Example:\n  kvctl compare engines -f cluster.yaml --from plan.json")]
pub struct CompareEnginesArgs {
    /// Name of the cluster [default: that of the context, else the reference network]
    pub name: Option<String>,
    /// Specification file for both engines [default: the one last applied by `cluster up`, else the reference network]
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub file: Option<PathBuf>,
    /// The Terraform side: `terraform show -json` output of a plan or state, or a snapshot if --with is given [default:
    /// run a Terraform plan now, which queries AWS for images and the account]
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
    /// Use this file instead of the specification as the first side: a snapshot (from kvctl verify --save-snapshot
    /// FILE), a plan or a state
    #[arg(long, value_name = "FILE", requires = "from")]
    pub with: Option<PathBuf>,
    /// Path to the terraform binary [env: KVCTL_TERRAFORM] [default: in PATH]
    #[arg(long, value_name = "PATH", conflicts_with = "from")]
    pub terraform: Option<PathBuf>,
}

/// Runs `kvctl compare`.
///
/// # Errors
/// The command line or a file is wrong (exit 2), or Terraform cannot plan.
pub(crate) async fn run(session: &Session, target: &Target, command: &Command) -> Result<Exit, CommandError> {
    let Command::Engines(engines) = command;
    let result = observe_and_report(session, target, engines).await;
    if let Err(error) = &result {
        output::print_failure_event(session, error.exit())?;
    }
    result
}

async fn observe_and_report(
    session: &Session,
    target: &Target,
    engines: &CompareEnginesArgs,
) -> Result<Exit, CommandError> {
    let target = aws_definition::resolve(session, &target.request)?;
    // Without files, the first side is the specification and the second is a new Terraform plan.
    let second_side_file = engines.from.as_deref();
    let first_side_file = engines.with.as_deref();
    let comparison =
        compare::engines(session, &target, second_side_file, first_side_file, engines.terraform.as_deref()).await?;
    let exit = match comparison.outcome() {
        ComparisonOutcome::Same => Exit::Ok,
        ComparisonOutcome::Differ => Exit::Findings,
        ComparisonOutcome::Undetermined => Exit::Undetermined,
    };
    output::print_comparison(session, target.network.cluster(), &comparison, exit)?;
    Ok(exit)
}
