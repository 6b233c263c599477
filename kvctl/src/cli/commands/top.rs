//! `kvctl top`: its flags, and the rendering of one observation.
//!
//! `lifecycle::health::top` collects the data. On a terminal, each frame replaces the previous one and fits the
//! terminal's width. Otherwise frames are appended and fit 80 columns.

use std::time::Duration;

use serde::Serialize;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::status::{HealthDetails, NodeStatusRow};
use crate::lifecycle::health::top::{self, TopFrame, TopOptions};
use crate::lifecycle::health::traffic::RequestRates;
use crate::lifecycle::health::verdict::StatusVerdict;
use crate::session::Session;
use crate::ui::OutputMode;
use crate::ui::table::{draw_table_with_width, format_age, format_bytes};
use crate::units;

/// Show live health, request rates and latency; q quits.
#[derive(Debug, clap::Args)]
pub struct TopArgs {
    /// Refresh interval
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration_arg, default_value = "2s")]
    pub interval: Duration,
    /// Exit after N refreshes [default: no limit; 1 with -o json]
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
}

#[derive(Serialize)]
struct TopJson<'a> {
    cluster: &'a str,
    verdict: StatusVerdict,
    certain: bool,
    reasons: &'a [String],
    #[serde(flatten)]
    details: Option<HealthDetails<'a>>,
    #[serde(flatten)]
    rates: Option<RequestRates>,
    nodes: Vec<TopNodeJson<'a>>,
}

#[derive(Serialize)]
struct TopNodeJson<'a> {
    #[serde(flatten)]
    row: &'a NodeStatusRow,
    #[serde(flatten)]
    rates: Option<RequestRates>,
}

/// Runs `kvctl top`.
///
/// # Errors
/// The cluster is unknown or unreachable from here, or no node responds to the first poll.
pub(crate) async fn run(session: &Session, top: &TopArgs) -> Result<Exit, CommandError> {
    let count = match top.count {
        // JSON output is a single document, so it defaults to one frame.
        None if session.settings.output == OutputMode::Json => Some(1),
        count => count,
    };

    top::run(session, &TopOptions { interval: top.interval, count }, &|frame| {
        match frame {
            Ok(frame) => show(session, &frame)?,
            // When no node responds, a script gets an error, while the text display keeps polling.
            Err((_, error)) if session.is_machine_readable() => return Err(error.into()),
            Err((cluster, error)) => draw_outage(session, cluster, &error.to_string())?,
        }
        session.ui.stop_if_output_closed()
    })
    .await?;
    Ok(Exit::Ok)
}

/// Draws a frame that says why no node responds, and what to do about it.
fn draw_outage(session: &Session, cluster: &str, error: &str) -> Result<(), CommandError> {
    let advice = "start the nodes: kvctl cluster up\nread their logs: kvctl logs";
    // `complete` adds the user's options, such as `--state-dir`, to the suggested commands.
    let message = session.ui.caller.complete(&format!("{cluster}: no node responds: {error}\n{advice}"));
    draw_frame(session, &message)
}

fn show(session: &Session, frame: &TopFrame) -> Result<(), CommandError> {
    let TopFrame { assessment, rates, node_rates, .. } = frame;
    let nodes = assessment.rows.iter().zip(node_rates).map(|(row, rates)| TopNodeJson { row, rates: *rates });
    let nodes: Vec<TopNodeJson<'_>> = nodes.collect();
    let ui = &session.ui;
    if session.is_machine_readable() {
        let document = TopJson {
            cluster: &assessment.cluster,
            verdict: assessment.evaluation.verdict,
            certain: assessment.evaluation.certain,
            reasons: &assessment.evaluation.reasons,
            details: assessment.details(),
            rates: *rates,
            nodes,
        };
        return if session.settings.output == OutputMode::Jsonl { ui.json_line(&document) } else { ui.json(&document) };
    }
    draw_frame(session, &render_frame(session, frame, &nodes))
}

/// Renders the headline, the node table, the health conditions, and the ring with its latest epochs.
fn render_frame(session: &Session, frame: &TopFrame, nodes: &[TopNodeJson<'_>]) -> String {
    let TopFrame { assessment, rates, ring, .. } = frame;
    let ui = &session.ui;
    let load = rates.map_or_else(|| "no rates yet".to_owned(), format_rates);
    let header = format!("{}\n{load}", assessment.headline(session));
    let node_table = render_nodes(nodes, ui.terminal_width());
    // Conditions suggest kvctl commands, to which `complete` adds the user's options.
    let conditions = ui.caller.complete(&assessment.condition_lines().join("\n"));
    let mut parts = vec![header, node_table, conditions];
    if let Some((ring_summary, epochs)) = ring {
        let epochs: Vec<String> =
            epochs.iter().map(|entry| format!("{}  epoch {}: {}", entry.at, entry.epoch, entry.text)).collect();
        parts.extend([ring_summary.clone(), epochs.join("\n")]);
    }
    parts.retain(|part| !part.is_empty());
    parts.join("\n\n")
}

/// Draws `text` as the next frame, wrapped to the terminal's width.
fn draw_frame(session: &Session, text: &str) -> Result<(), CommandError> {
    session.ui.picture(&session.ui.fitted(text))
}

fn format_rates(rates: RequestRates) -> String {
    let latency = rates.p99_seconds.map_or_else(String::new, |p99| format!(", p99 {}", format_seconds(p99)));
    format!(
        "{} operations/s, {} failed/s{latency}",
        format_number(rates.operations_per_second),
        format_number(rates.failed_per_second)
    )
}

fn render_nodes(nodes: &[TopNodeJson<'_>], width: usize) -> String {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let cells = |TopNodeJson { row, rates }: &TopNodeJson<'_>| {
        let [_, free, _] = row.store.cells();
        [
            row.zone.clone(),
            row.name.clone(),
            row.state.clone(),
            or_dash(rates.map(|rates| format_number(rates.operations_per_second))),
            or_dash(rates.map(|rates| format_number(rates.failed_per_second))),
            or_dash(rates.and_then(|rates| rates.p99_seconds).map(format_seconds)),
            or_dash(row.data_bytes.map(format_bytes)),
            free,
            or_dash(row.hints.map(|hints| hints.to_string())),
            or_dash(row.seconds.map(format_age)),
            or_dash(row.version.clone()),
        ]
    };

    let headings = ["zone", "node", "state", "ops/s", "failed/s", "p99", "data", "free", "hints", "since", "version"];
    // A narrow terminal drops the columns at the end of this list first, and so keeps the rates that clients notice.
    let headings_by_priority =
        ["node", "state", "ops/s", "p99", "failed/s", "zone", "free", "hints", "data", "since", "version"];
    let columns_by_priority = headings_by_priority.map(|wanted| {
        headings.iter().position(|heading| *heading == wanted).expect("invariant: both lists have all headings")
    });
    draw_table_with_width(width, headings, columns_by_priority, &nodes.iter().map(cells).collect::<Vec<_>>())
}

/// Formats a number, with one decimal if it is below ten.
fn format_number(value: f64) -> String {
    if value >= 10.0 || value == 0.0 { format!("{value:.0}") } else { format!("{value:.1}") }
}

/// Formats a duration in milliseconds or seconds.
fn format_seconds(seconds: f64) -> String {
    if seconds < 1.0 {
        format!("{} ms", format_number(seconds * 1000.0))
    } else {
        format!("{} s", format_number(seconds))
    }
}
