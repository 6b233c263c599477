//! `kvctl rolling-restart`: restart the nodes of a cluster one after the other, so that nobody notices.
//!
//! What is done, and when it is refused, is decided by `rolling`; a provider's driver does it. Here are the options, the
//! journal's place, the loop between the two (`drive`) and what is shown of it (`screen`, `answer`).

mod answer;
#[cfg(feature = "aws")]
mod aws;
mod drive;
mod hosts;
mod notes;
#[cfg(feature = "aws")]
pub(super) mod replace;
mod screen;

use std::path::PathBuf;
use std::time::Duration;

use infra::topology::{NodeName, ZoneName};

pub(super) use self::hosts::machines as machines_of_hosts;
use crate::commands::cluster::{self, Provider};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::local::roll::Machines;
use crate::provider::local::{kept, launch};
use crate::rolling::change::Change;
use crate::rolling::driver::Driver;
use crate::rolling::journal::{Journal, Options};
use crate::rolling::limits::Limits;
use crate::rolling::machine::Machine;
use crate::rolling::observation::Observation;
use crate::rolling::order::{self, Budget};
use crate::session::Session;
use crate::state::{self, Folder};
use crate::units;

/// Restart the nodes of a cluster one after the other, so that nobody notices.
#[derive(Debug, Clone, clap::Args)]
pub struct RollingRestart {
    /// Only this node; repeat it for more
    #[arg(long = "node", value_name = "NODE")]
    pub nodes: Vec<NodeName>,
    /// Only the nodes of this zone; repeat it for more
    #[arg(long = "zone", value_name = "ZONE")]
    pub zones: Vec<ZoneName>,
    /// Nodes of a zone that may be down at once, or `zone` for all of them
    #[arg(long, value_name = "N|zone", default_value = "1")]
    pub max_unavailable: Budget,
    /// Show order and what is left of each partition, and do nothing (exit 0: safe, 13: it would be refused)
    #[arg(long)]
    pub dry_run: bool,
    /// Go on with the roll that was not finished
    #[arg(long, conflicts_with_all = ["nodes", "zones", "max_unavailable", "dry_run", "upgrade", "config", "certs"])]
    pub resume: bool,
    /// Give the roll up that was not finished: nobody stays drained, and no other node is touched
    #[arg(long, conflicts_with_all = ["resume", "nodes", "zones", "max_unavailable", "dry_run", "upgrade", "config", "certs"])]
    pub abandon: bool,
    /// Longest time that a restarted node may take for any one step back into service
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = units::duration)]
    pub timeout: Duration,
    /// How long a node must serve without a fault before the next one is touched; 0s compares no latencies
    #[arg(long = "dwell", value_name = "DURATION", default_value = "3s", value_parser = units::duration)]
    pub soak: Duration,
    /// Accept that keys of one or two copies cannot be used while their node restarts; asks for the cluster's name
    #[arg(long)]
    pub accept_outage: bool,
    /// What the nodes get.
    #[command(flatten)]
    pub desired: Desired,
}

/// What the nodes get with the restart. The first node tries it; if that does not come up well, it is taken back.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Changes, tried on one node first")]
pub struct Desired {
    /// Another program of the daemon
    #[arg(long, value_name = "PATH")]
    pub upgrade: Option<PathBuf>,
    /// Another configuration file of the daemon
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// New certificates by the same authority
    #[arg(long)]
    pub certs: bool,
}

impl Desired {
    fn change(&self) -> Change {
        let absolute = |path: &PathBuf| std::path::absolute(path).unwrap_or_else(|_| path.clone());
        Change {
            program: self.upgrade.as_ref().map(absolute),
            config: self.config.as_ref().map(absolute),
            certificates: self.certs,
        }
    }
}

/// Restarts the nodes.
///
/// # Errors
/// There is no such cluster, or its files cannot be used. What becomes of the roll is no error but an answer.
pub async fn run(session: &Session, asked: &RollingRestart) -> Result<Exit, CommandError> {
    match cluster::provider(session, None, None, None)? {
        Provider::Local => on_this_machine(session, asked).await,
        Provider::Hosts => hosts::run(session, asked).await,
        #[cfg(feature = "aws")]
        Provider::Aws => aws::run(session, asked).await,
        #[cfg(not(feature = "aws"))]
        Provider::Aws => Err(cluster::without_aws()),
    }
}

async fn on_this_machine(session: &Session, asked: &RollingRestart) -> Result<Exit, CommandError> {
    let (folder, saved, topology) = cluster::existing(session, None)?;
    let unfinished = notes::load(&folder)?;
    let change = change(&folder, asked, unfinished.as_ref(), kept::change)?;
    let program = launch::find_program(saved.program.as_deref(), &session.settings.search_path)?;
    let driver = Machines::new(folder.clone(), saved, topology, change.clone(), program)?;
    Roll { session, asked, folder: &folder, driver: &driver }.run(unfinished, change).await
}

/// What the nodes get: of the unfinished roll, if that one goes on. `keep` makes copies of its files.
fn change(
    folder: &Folder,
    asked: &RollingRestart,
    unfinished: Option<&Journal>,
    keep: fn(&Folder, &Change) -> Result<Change, kept::Error>,
) -> Result<Change, CommandError> {
    let change = asked.desired.change();
    match unfinished {
        Some(journal) if asked.resume || asked.abandon => return Ok(journal.change.clone()),
        _ if asked.dry_run => return Ok(change),
        _ => {}
    }
    keep(folder, &change)
        .map_err(|error| CommandError::usage(error.to_string()).because_of_source(&error).hint("nothing was changed"))
}

/// One roll of a cluster, whoever provides it.
pub(super) struct Roll<'a, D> {
    pub(super) session: &'a Session,
    pub(super) asked: &'a RollingRestart,
    /// Where the cluster's state is: the journal lives there.
    pub(super) folder: &'a Folder,
    pub(super) driver: &'a D,
}

impl<D: Driver> Roll<'_, D> {
    /// Begins a roll, or goes on with the unfinished one, or gives it up.
    ///
    /// # Errors
    /// Options and what is unfinished do not go together, or the journal cannot be written.
    pub(super) async fn run(&self, unfinished: Option<Journal>, change: Change) -> Result<Exit, CommandError> {
        let limits = Limits { back: self.asked.timeout, soak: self.asked.soak, ..Limits::default() };
        let observation = self.driver.observe().await;
        let machine = match unfinished {
            Some(journal) if self.asked.abandon => Machine::abandoning(journal, limits),
            Some(journal) if self.asked.resume => Machine::new(journal, limits),
            None if self.asked.resume || self.asked.abandon => {
                return Err(CommandError::usage("there is no unfinished roll").hint("begin one: kvctl rolling-restart"));
            }
            Some(journal) if !self.asked.dry_run => return Err(refuse_another(self.folder, &journal)),
            _ => {
                let journal = self.journal(&observation, change)?;
                if self.asked.dry_run {
                    return answer::outlook(self.session, &observation, &journal, &limits);
                }
                self.confirm()?;
                Machine::new(journal, limits)
            }
        };
        drive::Run::new(self.session, self.folder, self.driver, machine, &observation).run().await
    }

    fn journal(&self, observation: &Observation, change: Change) -> Result<Journal, CommandError> {
        let asked = self.asked;
        let nodes = self.chosen(observation)?;
        let options = Options {
            budget: asked.max_unavailable,
            accept_outage: asked.accept_outage,
            start_stopped: change != Change::default() || !asked.nodes.is_empty(),
        };
        Ok(Journal::new(notes::new_id()?, notes::now(), change, options, nodes))
    }

    /// The nodes that are asked for, in order.
    fn chosen(&self, observation: &Observation) -> Result<Vec<NodeName>, CommandError> {
        let RollingRestart { nodes, zones, .. } = self.asked;
        let known = self.driver.nodes();
        let zone_of = |node: &NodeName| observation.zone(node);
        if let Some(node) = nodes.iter().find(|node| !known.contains(node)) {
            return Err(CommandError::usage(format!("there is no node {node}")).hint("see: kvctl node list"));
        }
        if let Some(zone) = zones.iter().find(|zone| !known.iter().any(|node| zone_of(node) == Some(*zone))) {
            return Err(CommandError::usage(format!("there is no zone {zone}")).hint("see: kvctl node list"));
        }
        let all = nodes.is_empty() && zones.is_empty();
        let asked_for =
            |node: &NodeName| all || nodes.contains(node) || zone_of(node).is_some_and(|zone| zones.contains(zone));
        Ok(order::arrange(observation, known.into_iter().filter(asked_for).collect()))
    }

    /// A roll asks nothing, because nobody shall notice it; an outage is noticed.
    fn confirm(&self) -> Result<(), CommandError> {
        if !self.asked.accept_outage {
            return Ok(());
        }
        let cluster = self.folder.cluster();
        let what = format!("Makes keys of {cluster} unusable while the only node that has them restarts");
        self.session.ui.confirm(&what, cluster.as_str())
    }
}

/// A journal is there: somebody is at work on it, or nobody is any more.
fn refuse_another(folder: &Folder, journal: &Journal) -> CommandError {
    if let Err(busy @ state::Error::Busy { .. }) = folder.lock() {
        return CommandError::new(Exit::Refused, busy.to_string()).hint("nothing was changed; wait for it to end");
    }
    unfinished(journal)
}

fn unfinished(journal: &Journal) -> CommandError {
    let (done, all) = (journal.done.len(), journal.done.len() + journal.left.len());
    let message = format!("the roll that began at {} is not finished: {done} of {all} nodes are done", journal.begun);
    CommandError::new(Exit::Refused, message)
        .hint("go on with it: kvctl rolling-restart --resume")
        .hint("give it up: kvctl rolling-restart --abandon")
}

/// Where the journal of a cluster's roll is.
fn journal_file(folder: &Folder) -> PathBuf {
    folder.root().join("roll.json")
}
