//! The command line: runs a range of seeds, replays one, finds a seed that needs a safeguard, or measures scale.
//!
//! A range continues after a failing seed, because each violation takes only one line. The caller supplies the clock.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, value_parser};
use kvsim_daemon::Safeguard;

use crate::plan::Plan;
use crate::run::{self, RunOutcome, TraceDetail};
use crate::scale::cluster::ClusterSize;
use crate::{safeguards, scale};

/// Runs clusters of the real kvnode under simulated faults; a seed always gives the same run
#[derive(Parser)]
#[command(name = "kvsim-cluster")]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a range of seeds, list those that fail, and count what they reached
    #[command(after_help = "Example:\n  kvsim-cluster run --from 1000 --seeds 500")]
    Run {
        #[command(flatten)]
        seeds: Seeds,
    },
    /// Run one seed and print its trace
    #[command(after_help = "Example:\n  kvsim-cluster replay 7 --logs")]
    Replay {
        /// The seed
        seed: u64,
        /// Include the logs of the nodes
        #[arg(long)]
        logs: bool,
        /// Switch a safeguard off
        #[arg(long, value_name = "SAFEGUARD", value_parser = safeguards::parse)]
        without: Option<Safeguard>,
    },
    /// Switch safeguards off, one at a time, and find the first seed that fails only without it
    #[command(after_help = "Example:\n  kvsim-cluster refute Fence TwoSources --seeds 2000")]
    Refute {
        /// The safeguards
        #[arg(required = true, value_parser = safeguards::parse)]
        safeguards: Vec<Safeguard>,
        #[command(flatten)]
        seeds: Seeds,
    },
    /// Measure idle traffic, failure detection, tombstone GC and a ring change in clusters of several sizes
    #[command(after_help = "Example:\n  kvsim-cluster scale --nodes 30,150 --partitions 1024")]
    Scale {
        /// The numbers of nodes, in three zones; memory use grows with their square
        #[arg(long, default_value = "3,30,99", value_delimiter = ',', value_parser = value_parser!(u16).range(3..=1000))]
        nodes: Vec<u16>,
        /// The number of partitions, a power of two
        #[arg(long, default_value_t = 256)]
        partitions: u32,
        /// The seed
        #[arg(long, default_value_t = 0)]
        seed: u64,
    },
}

#[derive(Args)]
struct Seeds {
    /// The number of seeds
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Skip the seeds whose plan has no step of this kind, such as HoldBack
    #[arg(long, value_name = "STEP")]
    with_step: Option<String>,
}

impl Seeds {
    fn range(&self) -> Range<u64> {
        self.from..self.from.saturating_add(self.seeds)
    }

    fn plans(&self) -> impl Iterator<Item = Plan> {
        self.range().map(Plan::random).filter(|plan| self.with_step.as_ref().is_none_or(|name| plan.has_step(name)))
    }
}

impl Cli {
    /// Executes the command, and returns whether it succeeded. `stopwatch` gives the real time since any fixed moment.
    pub fn execute(self, out: &mut dyn Write, stopwatch: &dyn Fn() -> Duration) -> io::Result<bool> {
        match self.command {
            Command::Run { seeds } => run_seeds(&seeds, out),
            Command::Replay { seed, logs, without } => {
                let detail = if logs { TraceDetail::Logs } else { TraceDetail::Events };
                let outcome = run::execute(Plan { without, ..Plan::random(seed) }, detail);
                outcome.trace.iter().try_for_each(|line| writeln!(out, "{line}"))?;
                print_violations(seed, &outcome, out)
            }
            Command::Refute { safeguards, seeds } => {
                safeguards.into_iter().try_fold(true, |all, safeguard| Ok(refute(safeguard, &seeds, out)? && all))
            }
            Command::Scale { nodes, partitions, seed } => {
                let sizes: Vec<_> =
                    nodes.into_iter().map(|nodes| ClusterSize { nodes: nodes.into(), partitions }).collect();
                let table = scale::table::measure(&sizes, seed, stopwatch).map_err(io::Error::other)?;
                writeln!(out, "{table}").map(|()| true)
            }
        }
    }
}

/// Prints the violations of a run, and returns whether there were none.
fn print_violations(seed: u64, outcome: &RunOutcome, out: &mut dyn Write) -> io::Result<bool> {
    outcome.violations.iter().try_for_each(|violation| writeln!(out, "seed {seed} fails: {violation}"))?;
    Ok(outcome.violations.is_empty())
}

fn refute(safeguard: Safeguard, seeds: &Seeds, out: &mut dyn Write) -> io::Result<bool> {
    let found = safeguards::refute(safeguard, seeds.plans());
    match &found {
        Some((seed, violations)) => writeln!(out, "without {safeguard:?}, seed {seed} fails: {}", violations[0])?,
        None => writeln!(out, "without {safeguard:?}, no seed of {:?} fails", seeds.range())?,
    }
    Ok(found.is_some())
}

fn run_seeds(seeds: &Seeds, out: &mut dyn Write) -> io::Result<bool> {
    let mut counts = BTreeMap::new();
    let mut executed = 0;
    let mut failed = 0;
    let mut slowest = (Duration::ZERO, 0);
    for plan in seeds.plans() {
        let seed = plan.seed;
        let outcome = run::execute(plan, TraceDetail::Nothing);
        executed += 1;
        failed += u64::from(!print_violations(seed, &outcome, out)?);
        slowest = slowest.max((outcome.longest_wait, seed));
        for (name, count) in outcome.counts {
            let (runs, times) = counts.entry(name).or_insert((0, 0));
            (*runs, *times) = (*runs + 1, *times + count);
        }
    }
    writeln!(out, "{:>6} {:>12}", "seeds", "times")?;
    counts.iter().try_for_each(|(name, (runs, times))| writeln!(out, "{runs:>6} {times:>12} {name}"))?;
    writeln!(out, "the longest bounded wait was {:.0?}, in seed {}", slowest.0, slowest.1)?;
    writeln!(out, "{executed} seeds from {}, {failed} failed", seeds.from)?;
    Ok(executed > 0 && failed == 0)
}
