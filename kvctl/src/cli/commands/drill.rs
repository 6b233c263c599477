//! `kvctl drill`: its flags and its report, which starts with the verdict.
//!
//! The drill itself is in `drill::runner`.

use std::time::Duration;

use serde::Serialize;

use crate::cluster::dispatch::{self, Target};
use crate::drill::pause::PauseReport;
use crate::drill::phases::{DrillPhases, PhaseStats};
use crate::drill::runner::{DrillOptions, DrillOutcome, DrillResult, DrillScenario};
use crate::drill::verdict::DrillVerdict;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::Tone;
use crate::ui::table::draw_table;
use crate::units;

/// Break nodes on purpose and measure what clients notice.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Kill all nodes of a zone at once, then restart them
    #[command(after_help = "Example:\n  kvctl drill zone-loss c --for 30s")]
    ZoneLoss(DrillArgs),
    /// Kill one node, then restart it
    #[command(after_help = "Example:\n  kvctl drill node-loss b1 --for 30s")]
    NodeLoss(DrillArgs),
    /// Isolate a zone or a node from the network, then reconnect it
    #[command(after_help = "Example:\n  kvctl drill partition c --dry-run")]
    Partition(DrillArgs),
    /// Pause one node, and check that no request through the others waits for it
    #[command(after_help = "Example:\n  kvctl drill pause b1 --for 30s")]
    Pause(DrillArgs),
}

/// The flags that all drills share.
#[derive(Debug, clap::Args)]
pub struct DrillArgs {
    /// Zone or node to disrupt [default: the last one]
    pub target: Option<String>,
    /// How long the outage lasts
    #[arg(long = "for", value_name = "DURATION", default_value = "10s", value_parser = units::parse_duration_arg)]
    pub lasts: Duration,
    /// How long to measure before the outage, and after the cluster is back in sync
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = units::parse_duration_arg)]
    pub margin: Duration,
    /// Number of clients, each with one request in flight
    #[arg(short, long, value_name = "N", default_value_t = 16)]
    pub connections: usize,
    /// How long to wait for the cluster to get back in sync
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = units::parse_duration_arg)]
    pub timeout: Duration,
    /// Run the drill even if it makes some keys unavailable
    #[arg(long)]
    pub accept_outage: bool,
    /// Show the plan without running the drill
    #[arg(long)]
    pub dry_run: bool,
}

/// Runs a drill.
///
/// # Errors
/// There is no such cluster, zone or node; keys would lose their quorum; or another operator holds the lease.
pub(crate) async fn run(session: &Session, target: &Target, command: &Command) -> Result<Exit, CommandError> {
    let (scenario, drill) = match command {
        Command::ZoneLoss(drill) => (DrillScenario::ZoneLoss, drill),
        Command::NodeLoss(drill) => (DrillScenario::NodeLoss, drill),
        Command::Partition(drill) => (DrillScenario::Partition, drill),
        Command::Pause(drill) => (DrillScenario::Pause, drill),
    };
    let DrillArgs { lasts, margin, connections, timeout, accept_outage, dry_run, .. } = *drill;
    let options = DrillOptions {
        scenario,
        target: drill.target.clone(),
        fault_duration: lasts,
        margin,
        connections,
        timeout,
        accept_outage,
        dry_run,
    };

    let report = match dispatch::drill(session, target, &options).await? {
        DrillOutcome::Safe { what } => {
            session.ui.line(format!("SAFE  the drill would simulate {what} for {} s", lasts.as_secs()))?;
            return Ok(Exit::Ok);
        }
        DrillOutcome::Done(report) => report,
    };

    show(session, &report, connections)?;
    Ok(match report.verdict {
        DrillVerdict::Survived => Exit::Ok,
        // The cluster did not get back in sync before the timeout.
        DrillVerdict::Behind => Exit::TimedOut,
        // Clients of the other nodes were affected, or an acknowledged write was lost.
        DrillVerdict::Noticed | DrillVerdict::Lost => Exit::Findings,
    })
}

#[derive(Serialize)]
struct DrillJson<'a> {
    verdict: DrillVerdict,
    drill: &'a str,
    nodes: Vec<String>,
    done: &'a str,
    reasons: &'a [String],
    #[serde(rename = "seconds_until_level")]
    seconds_until_in_sync: Option<f64>,
    clients: usize,
    phases: &'a DrillPhases,
    #[serde(flatten)]
    pause: Option<&'a PauseReport>,
}

/// Prints the verdict, the request statistics and the recovery time. `clients` is the number of connections used.
fn show(session: &Session, report: &DrillResult, clients: usize) -> Result<(), CommandError> {
    let DrillResult { what: fault, nodes, done: fault_method, phases, moments: timeline, verdict, reasons, pause } =
        report;
    let until_in_sync = timeline.in_sync.map(|in_sync| in_sync.saturating_sub(timeline.repaired).as_secs_f64());
    if session.is_machine_readable() {
        return session.ui.json(&DrillJson {
            verdict: *verdict,
            drill: fault,
            nodes: nodes.iter().map(ToString::to_string).collect(),
            done: fault_method,
            reasons,
            seconds_until_in_sync: until_in_sync,
            clients,
            phases,
            pause: pause.as_ref(),
        });
    }

    let tone = if *verdict == DrillVerdict::Survived { Tone::Good } else { Tone::Bad };
    let why = match reasons.is_empty() {
        true => "clients of the other nodes were not affected".to_owned(),
        false => reasons.join("; "),
    };
    session.ui.line(format!("{}  {fault}: {why}", session.ui.paint(tone, verdict.word())))?;

    let table = match pause {
        Some(pause_report) => pause_table(pause_report),
        None => phases_table(phases),
    };
    session.ui.line(table)?;

    let in_sync =
        until_in_sync.map_or("not back in sync yet".to_owned(), |seconds| format!("back in sync after {seconds:.1} s"));
    session.ui.line(format!("{fault_method}; {in_sync}"))
}

fn phases_table(phases: &DrillPhases) -> String {
    let rows = [("before", &phases.before), ("during", &phases.during), ("after", &phases.after)].map(phase_row);
    let headings = ["", "requests", "failed at affected nodes", "failed elsewhere", "p99 ms", "longest stall ms"];
    draw_table(headings, &rows)
}

/// Renders how each kind of request fared while a node was paused, and how many of the test counters stayed exact.
fn pause_table(PauseReport { bound_millis, kinds, counters }: &PauseReport) -> String {
    let rows = kinds.each_ref().map(|summary| {
        let failed = summary.failed.values().sum::<usize>();
        let wait = summary.longest_wait_millis;
        [summary.kind.to_owned(), summary.requests.to_string(), failed.to_string(), format!("{wait:.0}")]
    });
    format!(
        "{}\nguarantee 9, one slow node delays nobody, allows no failure and a wait of {bound_millis:.0} ms\n\
         {} of {} counters are exact",
        draw_table(["", "requests", "failed", "longest wait ms"], &rows),
        counters.checked - counters.wrong,
        counters.checked,
    )
}

/// Returns the table row for the phase before, during or after the fault.
fn phase_row((label, phase): (&str, &PhaseStats)) -> [String; 6] {
    let failed_at_affected_nodes: usize = phase.failed_at_hit.values().sum();
    let failed_elsewhere: usize = phase.failed_elsewhere.values().sum();
    let longest_stall_millis = phase.silence_millis;
    [
        label.to_owned(),
        phase.requests.to_string(),
        failed_at_affected_nodes.to_string(),
        failed_elsewhere.to_string(),
        format!("{:.1}", phase.p99_millis),
        format!("{longest_stall_millis:.0}"),
    ]
}
