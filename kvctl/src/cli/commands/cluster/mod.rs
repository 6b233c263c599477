//! `kvctl cluster`: create, inspect and stop clusters.
//!
//! Each subcommand has its flags in a file of its name; `flags` has those that they share.

pub(crate) mod adopt;
pub(crate) mod down;
mod flags;
pub(crate) mod init;
pub mod list;
pub(crate) mod plan;
pub(crate) mod share;
pub(crate) mod spec;
pub(crate) mod status;
pub(crate) mod unprotect;
pub mod up;
pub(crate) mod validate;

use crate::cluster::dispatch::Target;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Commands on clusters.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Generate a commented cluster.yaml
    #[command(after_help = "Examples:
  kvctl cluster init
  kvctl cluster init shop-prod --provider aws --region eu-west-1
  kvctl cluster init shop-prod --region eu-west-1 --vpc vpc-0123456789abcdef0")]
    Init(init::InitArgs),
    /// Check a cluster.yaml offline, without credentials (exit 2: it has errors)
    #[command(after_help = "Example:\n  kvctl cluster validate -f cluster.yaml")]
    Validate(validate::ValidateArgs),
    /// Print the JSON Schema of cluster.yaml, for editors
    #[command(after_help = "Example:\n  kvctl cluster schema > cluster.schema.json")]
    Schema,
    /// Show what `up` would change (exit 10: changes pending)
    #[command(after_help = "Example:\n  kvctl cluster plan -f cluster.yaml")]
    Plan(plan::ClusterPlanArgs),
    /// Create, start or repair a cluster; safe to run again
    #[command(after_help = "Examples:
  kvctl cluster up
  kvctl cluster up demo --nodes-per-zone 2
  kvctl cluster up -f cluster.yaml")]
    Up(up::UpArgs),
    /// Show a cluster's health (exit 0: healthy, 10: unhealthy, 11: unknown)
    #[command(after_help = "Examples:\n  kvctl cluster status\n  kvctl cluster status demo -o json")]
    Status(status::StatusArgs),
    /// Print the cluster.yaml of an existing cluster, which `up` finds unchanged
    #[command(after_help = "Example:\n  kvctl cluster spec > cluster.yaml")]
    Spec(spec::SpecArgs),
    /// Stop a cluster; its data is kept unless --delete-data is given
    #[command(after_help = "Examples:\n  kvctl cluster down\n  kvctl cluster down demo --delete-data")]
    Down(down::DownArgs),
    /// Turn off the deletion protection of a cluster in AWS, and change nothing else
    #[command(after_help = "Example:\n  kvctl cluster unprotect shop-prod")]
    Unprotect(unprotect::UnprotectArgs),
    /// Move a cluster in AWS between the sdk and terraform engines without recreating it
    #[command(after_help = "Example:\n  kvctl cluster adopt shop-prod --engine terraform --dry-run")]
    Adopt(adopt::AdoptArgs),
    /// Share the credentials of a cluster in AWS with colleagues, or fetch shared ones
    #[command(after_help = "Examples:\n  kvctl cluster share shop-prod\n  kvctl cluster share -f cluster.yaml --fetch")]
    Share(share::ShareArgs),
    /// List the clusters known on this machine, or those of an AWS account
    #[command(after_help = "Examples:\n  kvctl cluster list\n  kvctl cluster list --provider aws --region eu-west-1")]
    List(list::ClusterListArgs),
}

/// Runs `kvctl cluster`. A subcommand that works on one cluster has a target, which `Target::declared` unwraps.
pub(crate) async fn run(session: &Session, target: Option<&Target>, command: &Command) -> Result<Exit, CommandError> {
    match command {
        Command::Init(init) => init::run(session, init).await,
        Command::Validate(validate) => validate::run(session, validate),
        Command::Schema => session.ui.line(infra::spec::schema()).map(|()| Exit::Ok),
        Command::Plan(plan) => plan::run(session, Target::declared(target), plan).await,
        Command::Up(up) => up::run(session, Target::declared(target), up).await,
        Command::Status(_) => status::run(session, Target::declared(target)).await,
        Command::Spec(_) => spec::run(session, Target::declared(target)).await,
        Command::Down(down) => down::run(session, Target::declared(target), down).await,
        Command::Unprotect(_) => unprotect::run(session, Target::declared(target)).await,
        Command::Adopt(adopt) => adopt::run(session, Target::declared(target), adopt).await,
        Command::Share(share) => share::run(session, Target::declared(target), share).await,
        Command::List(list) => list::run(session, list).await,
    }
}
