//! `kvctl compare engines`: whether kvctl's own engine and Terraform make the same network. The verdict comes first.
//!
//! `source` reads files, `planned` has Terraform plan in a folder of its own, `answer` writes down what came of it. The
//! comparing is `infra::comparison`'s. Nothing is made or changed, and no secret of the cluster is used.

mod answer;
#[cfg(feature = "aws")]
mod planned;
mod source;

use std::path::PathBuf;

use infra::comparison::{self, Comparison, Graph, Outcome, Side};
use infra::network::Network;

use super::cluster::{self, Layout};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use source::Reported;

/// Compare two ways to the same cluster.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Prove that kvctl's own engine and Terraform make the same network
    Engines(Engines),
}

/// Prove that kvctl's own engine and Terraform make the same network.
#[derive(Debug, clap::Args)]
#[command(after_help = "Exit codes: 0 the same, 10 they differ, 11 could not be determined.")]
pub struct Engines {
    /// Name of the cluster [default: that of the context, else the reference network's]
    pub name: Option<String>,
    /// Specification that both engines are given [default: that of the last `cluster up`, else the reference network]
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub file: Option<PathBuf>,
    /// What Terraform makes: `terraform show -json` of a plan or a state; with --with also a snapshot [default: Terraform
    /// plans now, which asks AWS for images and the account]
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
    /// What is compared with it, as the first of the two, instead of the specification: a snapshot (of kvctl verify --save-snapshot FILE), a plan or a state
    #[arg(long, value_name = "FILE", requires = "from")]
    pub with: Option<PathBuf>,
    /// The program of Terraform [env: KVCTL_TERRAFORM] [default: in PATH]
    #[arg(long, value_name = "PATH", conflicts_with = "from")]
    pub terraform: Option<PathBuf>,
}

/// Compares.
///
/// # Errors
/// The command line or a file is wrong (exit 2), or Terraform cannot plan.
pub async fn run(session: &Session, command: &Command) -> Result<Exit, CommandError> {
    let Command::Engines(engines) = command;
    let ended = observe_and_report(session, engines).await;
    if let Err(error) = &ended {
        answer::end_of_failure(session, error.exit())?;
    }
    ended
}

async fn observe_and_report(session: &Session, engines: &Engines) -> Result<Exit, CommandError> {
    let layout = Layout { file: engines.file.clone(), ..Layout::default() };
    let target = cluster::resolve_network(session, engines.name.as_deref(), &layout)?;
    let network = &target.network;
    let comparison = match (&engines.from, &engines.with) {
        (Some(from), Some(with)) => files(network, &source::read(with, network)?, &source::read(from, network)?),
        (Some(from), None) => with_model(network, &source::read(from, network)?, &target)?,
        (None, _) => {
            let text = planned::plan(session, &target, engines.terraform.as_deref()).await?;
            with_model(network, &source::planned(&text, network)?, &target)?
        }
    };
    let exit = match comparison.outcome() {
        Outcome::Same => Exit::Ok,
        Outcome::Differ => Exit::Findings,
        Outcome::Undetermined => Exit::Undetermined,
    };
    answer::tell(session, network.cluster(), &comparison, exit)?;
    Ok(exit)
}

#[cfg(not(feature = "aws"))]
mod planned {
    //! Terraform is run where there is AWS.

    use std::path::Path;

    use super::{CommandError, Session, cluster};

    #[expect(clippy::unused_async, reason = "the same call where there is AWS")]
    pub(super) async fn plan(
        _session: &Session,
        _target: &cluster::NetworkTarget,
        _named: Option<&Path>,
    ) -> Result<String, CommandError> {
        Err(cluster::without_aws().hint("files need none: kvctl compare engines --from plan.json"))
    }
}

fn with_model(
    network: &Network,
    reported: &Reported,
    target: &cluster::NetworkTarget,
) -> Result<Comparison, CommandError> {
    if reported.side == Side::Snapshot {
        return Err(CommandError::usage("a snapshot is of a cluster, not of an engine")
            .hint("hold it against the specification: kvctl verify --from snapshot FILE")
            .hint("or against another file: kvctl compare engines --from FILE --with FILE"));
    }
    let account = target.pinned.as_ref().map(|place| place.account.as_str());
    let desired = comparison::desired(network, &reported.reading, account);
    Ok(comparison::engines(&desired, &reported.reading, reported.side))
}

/// Two files about one cluster; accounts are hidden in both, because snapshots do not tell them.
fn files(network: &Network, first: &Reported, second: &Reported) -> Comparison {
    let (first, second) = (first.without_account(), second.without_account());
    let model = Graph::desired(&comparison::desired(network, &first.reading, None));
    let graph = Graph::of_reading(&first.reading, Some(&model));
    comparison::compare(&graph, first.side, &second.reading, second.side)
}
