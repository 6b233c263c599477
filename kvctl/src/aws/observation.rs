//! Everything that `up` would change, as `plan` and `up` find it for either engine.
//!
//! Nothing is changed here.

use infra::plan::Plan;
use infra::provider::aws::PreflightReport;
use infra::resource::Kind;

use super::account::connection::{AwsConnection, AwsTarget};
use super::account::failure::{self, CommandStage};
use super::account::volumes;
use super::change::NodeChange;
use super::nodes::boot::FailedBoots;
use super::nodes::roll_driver::preview_settings;
use super::resources::observe::{self, ObservedPlan};
use super::resources::{preflight, review};
use super::state::StatePlan;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::lifecycle::options::UpOptions;
use crate::roll::settings::SettingsPlan;
use crate::session::Session;

/// The differences between a cluster and its specification, found before the first change.
pub(crate) struct PendingChange<'a> {
    pub(crate) resources: ObservedPlan,
    pub(crate) nodes: NodeChange<'a>,
    pub(crate) state: StatePlan,
    /// `None` if it was skipped, or if the plan needs none.
    pub(crate) preflight: Option<PreflightReport>,
    /// `plan` leaves this empty, because reading a boot log needs more than read access.
    pub(crate) failed_boots: FailedBoots,
    /// `up` leaves this empty, because it compares the settings after its other work.
    pub(crate) settings: SettingsPlan,
}

impl<'a> PendingChange<'a> {
    pub(crate) async fn observe(
        session: &'a Session,
        target: &'a AwsTarget,
        connected: &AwsConnection,
        options: &UpOptions,
    ) -> Result<Self, CommandError> {
        let mut resources = observe::plan(target, connected, CommandStage::Untouched).await?;
        review::review_cluster(session, target, connected, &resources.observed)?;
        volumes::refuse_copies(target, &resources.observed, &options.replacements.volumes)?;
        volumes::warn_of_exchanges(session, target, &resources.observed, &resources.plan)?;

        let observed = &resources.observed;
        let nodes = Box::pin(NodeChange::detect(session, target, connected, observed, &options.replacements)).await?;
        if !nodes.outdated().is_empty() {
            let with_replacements = Plan::replacing(&connected.managed_resources(), observed, nodes.outdated());
            // `Plan::replacing` always plans as the SDK engine, so the blockers come from the first plan.
            resources.plan = Plan { blockers: resources.plan.blockers, ..with_replacements };
        }

        let state = StatePlan::detect(session, target, connected, observed)?;
        let mut settings = SettingsPlan::default();
        if options.dry_run {
            settings = Box::pin(preview_settings(session, target, observed)).await?;
        }
        Ok(Self { resources, nodes, state, preflight: None, failed_boots: FailedBoots::default(), settings })
    }

    pub(crate) async fn run_preflight(&mut self, target: &AwsTarget, connected: &AwsConnection, options: &UpOptions) {
        if !options.skip_preflight {
            self.preflight = preflight::check(target, connected, &self.resources).await;
        }
    }

    pub(crate) fn print_warnings(&self, session: &Session) {
        self.preflight.iter().flat_map(|report| &report.warnings).for_each(|warning| session.ui.warn(warning));
    }

    /// Whether nothing is to do besides the engine's plan.
    pub(crate) fn is_settled(&self) -> bool {
        !self.nodes.is_pending() && self.state.is_empty() && self.failed_boots.is_empty() && self.settings.is_empty()
    }

    /// Whether AWS already holds copies of the cluster's secrets.
    pub(crate) fn has_parameters(&self) -> bool {
        self.resources.observed.of(Kind::Parameter).next().is_some()
    }

    /// Fails if a blocker or the preflight forbids the change.
    pub(crate) fn refuse_blocked(&self, engine: AwsEngine) -> Result<(), CommandError> {
        failure::refuse_blocked(&self.resources.plan, engine, CommandStage::Untouched)?;
        self.preflight.as_ref().map_or(Ok(()), preflight::refuse_problems)
    }
}
