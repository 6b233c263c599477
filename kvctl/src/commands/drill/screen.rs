//! What a drill says at its end: the verdict first, then what clients saw, then what was done.
//!
//! It judges nothing.

use serde::Serialize;

use super::Plan;
use crate::drill::measured::{Moments, Phase, Phases};
use crate::drill::verdict::Verdict;
use crate::error::CommandError;
use crate::session::Session;
use crate::ui::Tone;
use crate::ui::table::table;

/// A drill that is over.
pub(super) struct Drilled<'a> {
    pub(super) plan: &'a Plan<'a>,
    /// What was done to the nodes.
    pub(super) done: String,
    pub(super) phases: Phases,
    pub(super) moments: Moments,
    pub(super) verdict: Verdict,
    pub(super) reasons: Vec<String>,
}

#[derive(Serialize)]
struct Document<'a> {
    verdict: Verdict,
    drill: &'a str,
    nodes: Vec<String>,
    done: &'a str,
    reasons: &'a [String],
    #[serde(rename = "seconds_until_level")]
    seconds_until_in_sync: Option<f64>,
    clients: usize,
    phases: &'a Phases,
}

pub(super) fn show(session: &Session, drilled: &Drilled<'_>) -> Result<(), CommandError> {
    let Drilled { plan, done, phases, moments, verdict, reasons } = drilled;
    let until_in_sync = moments.in_sync.map(|in_sync| in_sync.saturating_sub(moments.repaired).as_secs_f64());
    if session.machine() {
        return session.ui.json(&Document {
            verdict: *verdict,
            drill: &plan.what,
            nodes: plan.nodes.iter().map(ToString::to_string).collect(),
            done,
            reasons,
            seconds_until_in_sync: until_in_sync,
            clients: plan.drill.connections,
            phases,
        });
    }
    let tone = if *verdict == Verdict::Survived { Tone::Good } else { Tone::Bad };
    let why = match reasons.is_empty() {
        true => "clients of the other nodes noticed nothing".to_owned(),
        false => reasons.join("; "),
    };
    session.ui.line(format!("{}  {}: {why}", session.ui.paint(tone, verdict.word()), plan.what))?;
    let rows = [("before", &phases.before), ("during", &phases.during), ("after", &phases.after)].map(row);
    let headings = ["", "requests", "failed at broken nodes", "failed elsewhere", "p99 ms", "longest silence ms"];
    session.ui.line(table(headings, &rows))?;
    let in_sync = until_in_sync
        .map_or("not in sync again yet".to_owned(), |seconds| format!("in sync again after {seconds:.1} s"));
    session.ui.line(format!("{done}; {in_sync}"))
}

fn row((when, phase): (&str, &Phase)) -> [String; 6] {
    [
        when.to_owned(),
        phase.requests.to_string(),
        phase.failed_at_hit.values().sum::<usize>().to_string(),
        phase.failed_elsewhere.values().sum::<usize>().to_string(),
        format!("{:.1}", phase.p99_millis),
        format!("{:.0}", phase.silence_millis),
    ]
}
