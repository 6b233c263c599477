//! The SDK engine's part of `cluster down`: it shows the removal plan as it is, and reports the result.
//!
//! The engine has no state, so the deletions that both engines share do all the work.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use infra::plan::Plan;
use infra::resource::Kind;
use kvnode_runtime::clock;
use serde::Serialize;

use super::DEFAULT_TIMEOUT;
use crate::aws::account::connection::AwsConnection;
use crate::aws::account::failure::CommandStage;
use crate::aws::engine::removal::{ClusterRemoval, DownSummary, RemovalEngine, RemovalProposal, describe_end};
use crate::aws::resources::progress::pluralize_kind;
use crate::aws::resources::remains::Remains;
use crate::aws::resources::short_plan;
use crate::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::DownOptions;
use crate::session::Session;
use crate::state::{ClusterDir, ClusterLock};
use crate::ui::{Stream, pluralize};

/// Maximum number of names listed per resource kind.
const MAX_LISTED_NAMES: usize = 8;

#[derive(Serialize)]
struct AwsDownReport<'a> {
    cluster: &'a str,
    /// The cluster's name in this machine's contexts.
    #[serde(skip)]
    label: &'a str,
    deleted: usize,
    kept: BTreeMap<Kind, Vec<String>>,
    remains: Remains,
    data_deleted: bool,
    calls: usize,
    seconds: f64,
}

pub(crate) struct SdkRemoval<'a> {
    command: AwsCommand<'a>,
    options: &'a DownOptions,
    connected: AwsConnection,
    began: Instant,
    /// `None` in a dry run.
    _lock: Option<ClusterLock>,
}

impl<'a> SdkRemoval<'a> {
    pub(crate) async fn open(command: AwsCommand<'a>, options: &'a DownOptions) -> Result<Self, CommandError> {
        let began = clock::monotonic_now();
        let connected = command.target.connect_without_binary(command.session).await?;
        ClusterDir::ensure_dir(command.target.dir.root())?;
        let lock = if options.dry_run { None } else { Some(command.target.dir.lock()?) };
        Ok(Self { command, options, connected, began, _lock: lock })
    }
}

impl RemovalEngine for SdkRemoval<'_> {
    type Proposal = Plan;

    const COMMAND: &'static str = "kvctl cluster down";

    fn connection(&self) -> &AwsConnection {
        &self.connected
    }

    fn time_left(&self) -> Duration {
        let timeout = self.options.timeout.unwrap_or(DEFAULT_TIMEOUT);
        timeout.saturating_sub(clock::monotonic_now().duration_since(self.began))
    }

    async fn propose(&self, removal: &ClusterRemoval) -> Result<Plan, CommandError> {
        Ok(removal.plan.clone())
    }

    async fn recheck(&self, plan: &Plan) -> Result<(), CommandError> {
        let AwsCommand { session, target, .. } = self.command;
        if session.settings.yes {
            return Ok(());
        }

        let current =
            ClusterRemoval::plan(target, &self.connected, self.options.delete_data, CommandStage::Untouched).await?;
        plan.check(&current.observed).map_err(|stale| {
            CommandError::new(Exit::Refused, stale.to_string()).hint("nothing was changed; run the command again")
        })
    }
}

impl RemovalProposal for Plan {
    fn count(&self) -> usize {
        self.steps.len()
    }

    fn render(&self, is_short: bool) -> String {
        let steps = if is_short { short_plan::render_removal(self) } else { self.listing() };
        steps.trim_end().to_owned()
    }

    fn print_plan(&self, session: &Session, remains: &Remains) -> Result<(), CommandError> {
        let is_short = session.ui.is_short(Stream::Stdout);
        let steps = if is_short {
            short_plan::with_verdict(&self.verdict(), &short_plan::render_removal(self))
        } else {
            format!("{}\n{}", self.verdict(), self.listing())
        };

        let mut text = steps.trim_end().to_owned() + &remains.render();
        if is_short && !self.steps.is_empty() && self.blockers.is_empty() {
            text.push_str(&short_plan::applying_command());
        }
        session.print_result(self, |ui| ui.text(text))
    }

    fn print_report(&self, session: &Session, summary: DownSummary<'_>) -> Result<(), CommandError> {
        let DownSummary { target, kept, deleted, remains, data_deleted, calls, seconds } = summary;
        let document = AwsDownReport {
            cluster: target.name.as_str(),
            label: &target.state_entry.label,
            deleted,
            kept: kept_resources(&kept.plan),
            remains,
            data_deleted,
            calls,
            seconds,
        };
        session.print_result(&document, |ui| ui.outcome(render_report(&document)))
    }
}

/// Returns the sorted names of the resources that are kept because they hold data, by kind.
fn kept_resources(plan: &Plan) -> BTreeMap<Kind, Vec<String>> {
    let mut kinds: BTreeMap<Kind, Vec<String>> = BTreeMap::new();
    for note in &plan.notes {
        if matches!(note.key.kind, Kind::Volume | Kind::Parameter | Kind::Bucket | Kind::Topic) {
            kinds.entry(note.key.kind).or_default().push(note.name.clone());
        }
    }
    kinds.values_mut().for_each(|names| names.sort_unstable());
    kinds
}

fn render_report(document: &AwsDownReport<'_>) -> String {
    let AwsDownReport { cluster, label, deleted, kept, calls, seconds, .. } = document;
    let mut text = match deleted {
        0 => format!("Cluster {cluster}: nothing to delete ({calls} calls)."),
        _ => format!(
            "Cluster {cluster} {}: {} deleted, {calls} calls, {seconds:.0} s.",
            describe_end(document.data_deleted),
            pluralize(*deleted, "resource")
        ),
    };

    // Buckets get their own advice below, because `--delete-data` does not remove one that holds backups.
    let kept_data: Vec<_> = kept.iter().filter(|(kind, _)| **kind != Kind::Bucket).collect();
    if !kept_data.is_empty() {
        for (kind, names) in kept_data {
            let (listed, omitted) = names.split_at(names.len().min(MAX_LISTED_NAMES));
            let more = if omitted.is_empty() { String::new() } else { format!(" and {} more", omitted.len()) };
            let kind = pluralize_kind(*kind, names.len());
            text.push_str(&format!("\n  kept      {} {kind}: {}{more}", names.len(), listed.join(", ")));
        }
        text.push_str(&format!("\n  remove    kvctl cluster down {label} --provider aws --delete-data"));
    }
    text.extend(
        kept.get(&Kind::Bucket).into_iter().flatten().map(|bucket| document.remains.render_kept_bucket(bucket)),
    );
    text + &document.remains.render()
}

#[cfg(test)]
mod tests {
    use infra::observed::ObservedCluster;
    use infra::plan::PlanNote;
    use infra::resource::ResourceKey;

    use super::*;

    #[test]
    fn report_lists_kept_resources_sorted_by_kind() {
        let note = |kind, name: &str| PlanNote {
            key: ResourceKey::new(kind, name),
            name: name.to_owned(),
            text: String::new(),
        };
        let mut plan = Plan::removal(&ObservedCluster::default(), true);
        plan.notes.extend((1..=10).rev().map(|at| note(Kind::Parameter, &format!("/kvstore-dev/nodes/a{at:02}"))));
        plan.notes.push(note(Kind::Volume, "kvstore-dev-vol-a1"));
        plan.notes.push(note(Kind::NatGateway, "kvstore-dev-nat-us-east-1a"));
        let document = AwsDownReport {
            cluster: "kvstore-dev",
            label: "kvstore-dev",
            deleted: 3,
            kept: kept_resources(&plan),
            remains: Remains::default(),
            data_deleted: false,
            calls: 7,
            seconds: 1.0,
        };
        let names: Vec<String> = (1..=8).map(|at| format!("/kvstore-dev/nodes/a{at:02}")).collect();
        let expected = format!(
            "Cluster kvstore-dev is down, and its data is kept: 3 resources deleted, 7 calls, 1 s.\n  \
             kept      10 parameters: {} and 2 more\n  \
             kept      1 volume: kvstore-dev-vol-a1\n  \
             remove    kvctl cluster down kvstore-dev --provider aws --delete-data",
            names.join(", ")
        );
        assert_eq!(render_report(&document), expected);
    }
}
