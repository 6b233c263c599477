//! The lines around a plan's steps, for both engines: what a long plan creates by kind, and what the cluster costs.
//!
//! The prices are in `infra::pricing`.

use infra::network::Network;
use infra::pricing;
use infra::resource::DesiredResource;
use serde::Serialize;

use super::short_plan::count_by_kind;
use crate::error::CommandError;
use crate::session::Session;
use crate::ui::{OutputMode, Ui};

/// A plan with fewer creations fits a screen, and gets no summary.
const MIN_SUMMARIZED: usize = 20;
const KINDS_PER_LINE: usize = 4;

/// Counts the kinds of the resources that a plan creates. `noun` names a kind for a given count.
pub(crate) fn render_creations<K: Ord>(kinds: impl Iterator<Item = K>, noun: impl Fn(K, usize) -> String) -> String {
    let kinds: Vec<K> = kinds.collect();
    if kinds.len() < MIN_SUMMARIZED {
        return String::new();
    }
    let items = count_by_kind(kinds, noun);
    let lines: Vec<String> = items.chunks(KINDS_PER_LINE).map(|line| line.join(", ")).collect();
    format!("summary  {}\n", lines.join(",\n         "))
}

/// Renders the cost of the whole cluster, then that of its options.
pub(crate) fn render_cost(network: &Network, desired: &[DesiredResource]) -> String {
    let mut text = format!("cost     {}\n", pricing::estimate(network.region(), desired.iter()).sentence());
    text.extend(pricing::describe_option_costs(desired).iter().map(|cost| format!("         {cost}\n")));
    text
}

/// Prints `document` in the selected JSON format, or calls `print_text`.
pub(crate) fn print_result(
    session: &Session,
    document: &impl Serialize,
    print_text: impl FnOnce(&Ui) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    match session.settings.output {
        OutputMode::Table => print_text(&session.ui),
        OutputMode::Json => session.ui.json(document),
        OutputMode::Jsonl => session.ui.json_line(document),
    }
}
