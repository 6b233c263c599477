//! The short form of a plan, which both engines show on a terminal.
//!
//! It counts what is only created, and names everything else. The functions are pure, except [`applying_command`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use infra::plan::{Plan, PlanStep, StepAction};
use infra::resource::Kind;

use super::progress::pluralize_kind;
use crate::advice::quote_path;
use crate::lifecycle::plan::MAX_LINES_BELOW_VERDICT;
use crate::ui::pluralize;

/// Up to this many creations are listed, because they take little more room than their counts.
pub(crate) const MAX_LISTED_CREATIONS: usize = 6;

/// Renders the steps, blockers and notes of a plan.
pub(crate) fn render_steps(plan: &Plan) -> String {
    let replaced = plan.replaced();
    let is_only_created =
        |step: &PlanStep| matches!(step.action, StepAction::Create { .. }) && !replaced.contains(&step.key);
    let created: Vec<_> = plan.steps.iter().filter(|step| is_only_created(step)).map(PlanStep::kind).collect();

    let steps = if created.len() <= MAX_LISTED_CREATIONS {
        plan.compact_steps(&|_| true)
    } else {
        render_counts("create", created, pluralize_kind) + &plan.compact_steps(&|step| !is_only_created(step))
    };
    steps + &render_remarks(plan)
}

/// Renders a plan that only deletes, all for the same reason.
pub(crate) fn render_removal(plan: &Plan) -> String {
    let deleted = plan.steps.iter().map(|step| (step.kind(), step.name.as_str()));
    let mut text = render_names("delete", deleted, pluralize_kind) + &render_remarks(plan);

    let volumes = plan.steps.iter().filter(|step| step.kind() == Kind::Volume).count();
    if volumes > 0 {
        let volumes = pluralize(volumes, "volume");
        text.push_str(&format!("DATA     all data on {volumes} is deleted, without a snapshot\n"));
    }
    text
}

/// Renders the blockers, and the notes with one line for all resources of a kind that share a note.
fn render_remarks(plan: &Plan) -> String {
    let mut notes: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for note in &plan.notes {
        let name = if note.name.is_empty() { &note.key.role } else { &note.name };
        notes.entry((note.key.kind, &note.text)).or_default().push(name);
    }

    let mut text: String = plan.blockers.iter().map(|blocker| format!("blocked  {blocker}\n")).collect();
    for ((kind, note), names) in notes {
        text.push_str(&format!("note     {} {}: {note}\n", kind.noun(), names.join(", ")));
    }
    text
}

/// Renders one line that counts resources by kind. `noun` names a kind for a given count.
pub(crate) fn render_counts<K: Ord>(label: &str, kinds: Vec<K>, noun: impl Fn(K, usize) -> String) -> String {
    format!("{label:<8} {} (to list them, add --verbose)\n", count_by_kind(kinds, noun).join(", "))
}

/// Returns one item for each kind, such as `6 subnets`.
pub(crate) fn count_by_kind<K: Ord>(kinds: Vec<K>, noun: impl Fn(K, usize) -> String) -> Vec<String> {
    let mut counts: BTreeMap<K, usize> = BTreeMap::new();
    kinds.into_iter().for_each(|kind| *counts.entry(kind).or_default() += 1);
    counts.into_iter().map(|(kind, count)| format!("{count} {}", noun(kind, count))).collect()
}

/// Renders one line for each kind, with the names of its resources.
pub(crate) fn render_names<'a, K: Ord>(
    label: &str,
    resources: impl Iterator<Item = (K, &'a str)>,
    noun: impl Fn(K, usize) -> String,
) -> String {
    let mut by_kind: BTreeMap<K, Vec<&str>> = BTreeMap::new();
    resources.for_each(|(kind, name)| by_kind.entry(kind).or_default().push(name));

    let mut text = String::new();
    for (kind, names) in by_kind {
        let count = names.len();
        let distinct_names = BTreeSet::from_iter(names);
        let names = Vec::from_iter(distinct_names).join(", ");
        text.push_str(&format!("{label:<8} {count} {}: {names}\n", noun(kind, count)));
    }
    text
}

/// Puts the verdict above a listing, and again below a long one.
pub(crate) fn with_verdict(verdict: &str, listing: &str) -> String {
    if listing.lines().count() > MAX_LINES_BELOW_VERDICT {
        format!("{verdict}\n{listing}{verdict}\n")
    } else {
        format!("{verdict}\n{listing}")
    }
}

/// Returns the line with the command that applies the plan of this invocation, preceded by a line break.
///
/// It repeats what was typed, because a bare `kvctl cluster up` would ignore the file and the flags of the plan.
pub(crate) fn applying_command() -> String {
    let typed: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    to_applying_command(&typed).map(|command| format!("\nnext     {command}")).unwrap_or_default()
}

/// Turns the typed arguments of a plan or a dry run into the command line that applies it.
///
/// Returns `None` if options stand between the subcommands, where a value could be mistaken for one.
fn to_applying_command(typed: &[String]) -> Option<String> {
    let mut words: Vec<&str> = typed.iter().map(String::as_str).collect();
    if words.contains(&"--dry-run") {
        words.retain(|word| *word != "--dry-run");
    } else {
        let at = words.windows(2).position(|pair| matches!(pair, ["cluster" | "terraform", "plan"]))?;
        words[at + 1] = if words[at] == "cluster" { "up" } else { "apply" };
    }

    let quoted: Vec<String> = words.into_iter().map(|word| quote_path(Path::new(word))).collect();
    Some(format!("kvctl {}", quoted.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_command_keeps_the_file_and_flags_of_the_plan() {
        for (typed, expected) in [
            ("cluster|plan|-f|my cluster.yaml", Some("kvctl cluster up -f 'my cluster.yaml'")),
            ("--context|plan|terraform|plan", Some("kvctl --context plan terraform apply")),
            ("cluster|up|--refresh-image|--dry-run", Some("kvctl cluster up --refresh-image")),
            ("cluster|down|--dry-run|--delete-data", Some("kvctl cluster down --delete-data")),
            ("cluster|--context|plan|plan", None),
        ] {
            let words: Vec<String> = typed.split('|').map(str::to_owned).collect();
            assert_eq!(to_applying_command(&words).as_deref(), expected, "{typed}");
        }
    }
}
