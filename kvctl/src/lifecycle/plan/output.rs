//! Prints a plan as text or JSON.
//!
//! The verdict comes from the whole plan. Below it, each provider lists its resources and nodes in its own way, and then
//! each other change has a line.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::change::{Action, Subject};
use super::cluster_plan::{ClusterPlan, Listing, Verdict};
use super::markdown;
use crate::error::CommandError;
use crate::session::Session;
use crate::ui::{OutputFormat, Stream, Tone};

/// A listing of more lines than this may push the verdict off the screen once it is wrapped.
pub(crate) const MAX_LINES_BELOW_VERDICT: usize = 10;

impl ClusterPlan {
    /// Writes the plan to standard output in the session's format.
    pub(crate) fn print(&self, session: &Session) -> Result<(), CommandError> {
        if session.settings.form == OutputFormat::Markdown {
            return session.ui.line(markdown::render(self));
        }
        let next = if self.verdict() == Verdict::Changes { self.listing.next.as_str() } else { "" };
        session.print_result(&self.to_json(), |ui| ui.text(self.render(session, Stream::Stdout) + next))
    }

    fn to_json(&self) -> Map<String, Value> {
        let mut document = self.listing.fields.clone();
        // With Terraform, `changes` is the list of its resources.
        if let Some(Value::Bool(has_changes)) = document.get_mut("changes") {
            *has_changes = matches!(self.verdict(), Verdict::Changes | Verdict::Blocked);
        }

        let common = [
            ("verdict", json!(self.verdict())),
            ("planned_changes", json!(self.changes)),
            ("hazards", json!(self.hazards)),
            ("unknown", json!(self.unknown)),
            ("needs", json!(self.needs)),
            ("blocked_by", json!(self.blockers)),
            ("notes", json!(self.notes)),
            ("monthly_cost", json!(self.cost)),
        ];
        document.extend(common.map(|(name, value)| (name.to_owned(), value)));
        document
    }

    pub(crate) fn render(&self, session: &Session, stream: Stream) -> String {
        let Listing { steps, lines, indent, footer, .. } = &self.listing;
        let headline = self.render_headline(session);
        let mut text = format!("{headline}\n{steps}");
        text.extend(lines.iter().flat_map(|line| line.lines()).map(|line| format!("{indent}{line}\n")));
        if !self.needs.is_empty() {
            let flags = Vec::from_iter(self.needs.iter().map(|consent| consent.flag()));
            text.push_str(&format!("{indent}needs    {}\n", flags.join(" ")));
        }
        if session.ui.is_short(stream) && text.lines().count() > MAX_LINES_BELOW_VERDICT + 1 {
            text.push_str(&format!("{headline}\n"));
        }
        if self.verdict() != Verdict::NoChanges {
            text.push_str(footer);
        }
        text.trim_end().to_owned()
    }

    fn render_headline(&self, session: &Session) -> String {
        let Listing { summary, has_steps, idle_verdict, remark, .. } = &self.listing;
        let (tone, word) = match self.verdict() {
            Verdict::NoChanges => (Tone::Good, idle_verdict.unwrap_or("NO CHANGES")),
            Verdict::Changes => (Tone::Warning, "CHANGES"),
            Verdict::Unknown => (Tone::Warning, "UNKNOWN"),
            Verdict::Blocked => (Tone::Bad, "BLOCKED"),
        };

        // A restart only carries out another change.
        let causes = self.changes.iter().filter(|change| change.action != Action::Restart);
        let mut subjects: BTreeSet<Subject> = causes.map(|change| change.subject).collect();
        subjects.extend(self.unknown.iter().map(|unknown| unknown.subject));
        let summary = if *has_steps || subjects.is_empty() {
            // Who may use the cluster, and which program serves it, must not hide behind a count of resources.
            subjects.retain(|subject| matches!(subject, Subject::Release | Subject::Token));
            let others: String = subjects.iter().map(|subject| format!("; {}", subject.plural())).collect();
            format!("{summary}{others}")
        } else {
            Vec::from_iter(subjects.iter().map(|subject| subject.plural())).join(", ")
        };
        format!("{}  {}: {summary}{remark}", session.ui.paint(tone, word), self.cluster)
    }
}
