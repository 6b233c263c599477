//! `kvctl explain`: describes a finding, its rationale and its fix. Without an id, it lists all checks.
//!
//! The texts are defined next to each check in `infra`. No cluster is inspected.

use infra::verify::explanation::{Explanation, explain, explanations};
use infra::verify::render::severity_name;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::OutputMode;
use crate::ui::table::draw_ranked_table;

/// Explain a finding and how to fix it.
#[derive(Debug, clap::Args)]
pub struct ExplainArgs {
    /// ID of a check, for example KV-SG-003 [default: list all checks]
    #[arg(value_name = "ID")]
    pub id: Option<String>,
}

/// Runs `kvctl explain`.
///
/// # Errors
/// No check has that id.
pub(crate) fn run(session: &Session, explain: &ExplainArgs) -> Result<Exit, CommandError> {
    match &explain.id {
        Some(id) => explain_check(session, id)?,
        None => list_checks(session, &explanations())?,
    }
    Ok(Exit::Ok)
}

fn explain_check(session: &Session, id: &str) -> Result<(), CommandError> {
    let explanation = explain(id).map_err(|similar_ids| {
        let error = CommandError::usage(format!("unknown check {id}"));
        match similar_ids.is_empty() {
            true => error.hint("list all checks: kvctl explain"),
            false => error.hint(format!("did you mean {}? list all checks: kvctl explain", similar_ids.join(", "))),
        }
    })?;
    match session.settings.output {
        OutputMode::Table => session.ui.advise(render_explanation(&explanation)),
        OutputMode::Json => session.ui.json(&explanation),
        OutputMode::Jsonl => session.ui.json_line(&explanation),
    }
}

fn list_checks(session: &Session, checks: &[Explanation]) -> Result<(), CommandError> {
    match session.settings.output {
        OutputMode::Json => session.ui.json(&checks),
        OutputMode::Jsonl => checks.iter().try_for_each(|check| session.ui.json_line(check)),
        OutputMode::Table => {
            let row = |check: &Explanation| {
                let severity = severity_name(check.severity).to_owned();
                let topic = check.topic.to_string();
                [check.id.to_owned(), severity, topic, check.title.to_owned()]
            };
            let rows: Vec<[String; 4]> = checks.iter().map(row).collect();
            let headings = ["id", "severity", "topic", "what it checks"];
            // These are indexes into `headings`: a narrow terminal drops the topic first, and then the severity.
            let columns_by_priority = [0, 3, 1, 2];
            session.ui.line(draw_ranked_table(headings, columns_by_priority, &rows))
        }
    }
}

fn render_explanation(explanation: &Explanation) -> String {
    let Explanation { id, topic, severity, title, rationale, fix, example } = explanation;
    let severity = severity_name(*severity);
    format!(
        "{id}  {title}\n  severity  {severity}, verified by: kvctl verify {topic}\n  why       {rationale}\n  fix       \
         {fix}\n  example   {}",
        example.replace('\n', "\n            ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explanation_shows_all_fields() {
        let explanation = explain("KV-LOCAL-004").expect("a check");
        insta::assert_snapshot!(render_explanation(&explanation), @r"
        KV-LOCAL-004  no process listens on the nodes' ports on a wildcard address
          severity  high, verified by: kvctl verify reachability
          why       A socket on 0.0.0.0 or :: accepts traffic from any network, including traffic meant for the nodes.
          fix       stop that process, or bind it to a single address
          example   HIGH  KV-LOCAL-004  pid 4121 (python3) listens on all addresses at tcp port 7946
        ");
    }
}
