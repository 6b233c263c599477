//! Completes a provider's plan during `up`, and keeps it within the saved plan of `--plan`.
//!
//! A provider calls [`PlanReview::admit`] before its first change, and then takes only the steps of the plan that it gets
//! back. Tokens, settings and releases may be unknown until the nodes run, so their steps ask again.

use std::cell::Cell;

use super::change::{Action, Change, Subject};
use super::cluster_plan::ClusterPlan;
use super::revision;
use super::saved::{PLAN_AGAIN, SavedPlan};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

const MAX_LISTED_DIFFERENCES: usize = 30;

#[derive(Debug, Clone, Default)]
pub(crate) struct PlanReview {
    /// `None` without `--plan`, when every change is permitted.
    pub(crate) saved: Option<SavedPlan>,
    /// The changes of tokens and of the release, which no provider plans.
    pub(crate) common: ClusterPlan,
    standing: Cell<Standing>,
    /// Whether this command has begun to change the cluster.
    has_begun: Cell<bool>,
}

/// How the saved plan relates to the cluster's revision.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Standing {
    /// Nothing has been applied since the plan was made.
    #[default]
    Current,
    /// The plan has been applied in part.
    Resuming,
    /// This plan has been applied completely, or another one has begun.
    Outdated,
}

impl PlanReview {
    pub(crate) fn new(saved: Option<SavedPlan>, common: ClusterPlan) -> Self {
        Self { saved, common, ..Self::default() }
    }

    /// Returns the whole plan, without the unreviewed changes that can wait.
    ///
    /// # Errors
    /// It has other unreviewed changes (exit 13, or 14 if this command has already changed something).
    pub(crate) fn admit(&self, session: &Session, mut plan: ClusterPlan) -> Result<ClusterPlan, CommandError> {
        plan.extend(self.common.clone());
        let Some(saved) = &self.saved else { return Ok(plan) };
        refuse_other_cluster(saved, &plan)?;
        if !self.has_begun.get() {
            self.standing.set(match &plan.basis.revision {
                revision if *revision == saved.revision => Standing::Current,
                Some(revision) if *revision == saved.id => Standing::Resuming,
                _ => Standing::Outdated,
            });
        }

        let is_postponed = |change: &mut Change| change.can_wait && !self.permits(change);
        for change in Vec::from_iter(plan.changes.extract_if(.., is_postponed)) {
            if change.subject == Subject::Certificate {
                session.ui.warn("warning: the certificates have become due, and are left for the next plan");
                plan.listing.lines.retain(|line| !line.contains(&change.detail));
            }
        }

        let mut differences = self.describe_unreviewed(&plan.changes);
        let unplanned_needs = plan.needs.difference(&saved.needs);
        differences.extend(unplanned_needs.map(|consent| format!("it would need {}", consent.flag())));
        for (name, digest) in &plan.basis.binaries {
            if let Some(reviewed) =
                saved.binaries.get(name).filter(|reviewed| *reviewed != digest && !saved.upgrades_to(digest))
            {
                differences.push(format!("it would install the {name} with SHA-256 {digest}, and not {reviewed}"));
            }
        }
        if differences.is_empty() { Ok(plan) } else { Err(self.refusal(saved, differences, self.has_begun.get())) }
    }

    /// Notes that `up` begins to apply `plan`, and returns the revision to record first, if that changes.
    pub(crate) fn begin(&self, plan: &ClusterPlan) -> Option<String> {
        if plan.changes.iter().all(|change| change.action == Action::Wait) {
            return None;
        }
        self.has_begun.set(true);
        self.standing.set(Standing::Resuming);
        match &self.saved {
            Some(saved) => Some(saved.id.clone()),
            None => plan.changes.iter().any(|change| change.subject.is_declared()).then(revision::generate),
        }
    }

    /// Whether the cluster's revision is the saved plan's id, which must be replaced once that plan is complete.
    pub(crate) fn is_applying_saved_plan(&self) -> bool {
        self.saved.is_some() && self.standing.get() == Standing::Resuming
    }

    pub(crate) fn permits(&self, change: &Change) -> bool {
        let Some(saved) = &self.saved else { return true };
        match self.standing.get() {
            Standing::Outdated => change.action == Action::Wait,
            standing => change.is_within(&saved.changes, standing == Standing::Resuming),
        }
    }

    /// Fails with exit 14 if a step that was planned once the nodes answered has unreviewed `changes`.
    pub(crate) fn require_permitted(&self, changes: &[Change]) -> Result<(), CommandError> {
        let differences = self.describe_unreviewed(changes);
        let has_begun = true;
        match &self.saved {
            Some(saved) if !differences.is_empty() => Err(self.refusal(saved, differences, has_begun)),
            _ => Ok(()),
        }
    }

    /// Returns a copy for another pass of the provider, after the common changes have been made.
    pub(crate) fn without_common(&self) -> Self {
        Self { common: ClusterPlan::default(), ..self.clone() }
    }

    fn describe_unreviewed(&self, changes: &[Change]) -> Vec<String> {
        changes.iter().filter(|change| !self.permits(change)).map(ToString::to_string).collect()
    }

    fn refusal(&self, saved: &SavedPlan, mut differences: Vec<String>, has_begun: bool) -> CommandError {
        if differences.len() > MAX_LISTED_DIFFERENCES {
            let more = differences.split_off(MAX_LISTED_DIFFERENCES).len();
            differences.push(format!("and {more} more"));
        }

        let (path, differences) = (saved.path.display(), differences.join("\n"));
        let message = if self.standing.get() == Standing::Outdated {
            format!("{path} is outdated, because a change has been applied since it was saved; it would now do this:")
        } else {
            format!("up would do more than {path} says:")
        };
        let message = format!("{message}\n{differences}");
        if has_begun {
            return CommandError::new(Exit::Partial, message)
                .hint("only reviewed changes were made; plan again with --out, and review the new plan");
        }
        CommandError::new(Exit::Refused, message).hint(PLAN_AGAIN)
    }
}

/// The same specification may describe a cluster in each of several accounts.
fn refuse_other_cluster(saved: &SavedPlan, plan: &ClusterPlan) -> Result<(), CommandError> {
    let describe = |cluster: &str, location: &Option<String>| match location {
        Some(location) => format!("{cluster} in {location}"),
        None => cluster.to_owned(),
    };
    let (planned, found) = (describe(&saved.cluster, &saved.location), describe(&plan.cluster, &plan.basis.location));
    if planned == found {
        return Ok(());
    }
    let message = format!("{} is a plan for {planned}, not for {found}", saved.path.display());
    Err(CommandError::usage(message).hint("nothing was changed"))
}
