//! Everything that `up` would change in AWS, as `plan` and `up` find it for either engine.
//!
//! [`PendingChange::to_plan`] lists all of it but the resources, which each engine adds. Nothing is changed here.

mod hazards;

use infra::observed::ObservedCluster;
use infra::plan::{Plan, ReplacementRequest, RoleUpgrade};
use infra::pricing;
use infra::provider::aws::{PreflightReport, describe_image};
use infra::resource::Kind;
use infra::spec::Specification;
use infra::topology::NodeName;

use super::account::connection::{AwsConnection, AwsTarget};
use super::account::failure::{self, CommandStage};
use super::account::{daemon_record, volumes};
use super::change::NodeChange;
use super::nodes::boot::{BootMonitor, FailedBoots};
use super::nodes::credentials::PendingCredentials;
use super::nodes::jobs::JobChange;
use super::nodes::roll_driver::preview_settings;
use super::resources::observe::{self, ObservedPlan};
use super::resources::{overview, preflight, review, short_plan};
use super::state::StatePlan;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::lifecycle::node_settings;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, CostChange, PlanBasis, Subject};
use crate::roll::settings::SettingsPlan;
use crate::session::Session;

/// The differences between a cluster and its specification, found before the first change.
pub(crate) struct PendingChange<'a> {
    target: &'a AwsTarget,
    connected: &'a AwsConnection,
    pub(crate) resources: ObservedPlan,
    pub(crate) nodes: NodeChange<'a>,
    pub(crate) state: StatePlan,
    /// `None` if it was skipped, or if the plan needs none.
    pub(crate) preflight: Option<PreflightReport>,
    pub(crate) boots: BootMonitor<'a>,
    pub(crate) failed_boots: FailedBoots,
    pub(crate) settings: SettingsPlan,
    pub(crate) jobs: JobChange,
    credentials: PendingCredentials,
    /// The id of the image that new instances get, if any is launched.
    image: Option<String>,
}

impl<'a> PendingChange<'a> {
    pub(crate) async fn observe(
        session: &'a Session,
        target: &'a AwsTarget,
        connected: &'a AwsConnection,
        options: &UpOptions,
    ) -> Result<Self, CommandError> {
        let mut resources = observe::plan(target, connected, CommandStage::Untouched).await?;
        let observed = &resources.observed;
        let request = &remaining_repairs(target, observed, options)?;
        review::review_cluster(session, target, connected, observed, options)?;
        volumes::refuse_copies(target, observed, &request.volumes)?;
        volumes::warn_of_exchanges(session, target, observed, &resources.plan)?;

        // A dry run without the admin token cannot ask the nodes, and assumes that `up` can.
        let asks_nodes = !options.dry_run || target.dir.admin_token_file().exists();
        let mut nodes = Box::pin(NodeChange::detect(session, target, connected, observed, request, asks_nodes)).await?;
        if !nodes.outdated().is_empty() {
            let with_replacements = Plan::replacing(&connected.managed_resources(), observed, nodes.outdated());
            // `Plan::replacing` always plans as the SDK engine, so the blockers come from the first plan.
            resources.plan = Plan { blockers: resources.plan.blockers, ..with_replacements };
        }
        nodes.choose_strategy(options).await?;

        let ObservedPlan { observed, plan, .. } = &resources;
        let boots = BootMonitor::new(session, target, connected, observed);
        Ok(Self {
            state: StatePlan::detect(session, target, connected, &resources.observed, plan)?,
            preflight: None,
            failed_boots: boots.find_failed(observed, plan).await,
            settings: Box::pin(preview_settings(session, target, observed)).await?,
            jobs: JobChange::detect(target, connected, observed, plan, request.install_jobs)?,
            credentials: Box::pin(PendingCredentials::detect(session, target, connected, options.dry_run)).await,
            image: find_image(target, connected, plan).await,
            target,
            connected,
            resources,
            nodes,
            boots,
        })
    }

    pub(crate) async fn run_preflight(&mut self, options: &UpOptions) {
        if !options.skip_preflight {
            self.preflight = preflight::check(self.target, self.connected, &self.resources).await;
        }
    }

    pub(crate) fn print_warnings(&self, session: &Session) {
        self.preflight.iter().flat_map(|report| &report.warnings).for_each(|warning| session.ui.warn(warning));
    }

    /// Whether AWS already holds copies of the cluster's secrets.
    pub(crate) fn has_parameters(&self) -> bool {
        self.resources.observed.of(Kind::Parameter).next().is_some()
    }

    /// Whether the nodes may not answer until their certificates are renewed, or an interrupted roll is finished.
    pub(crate) fn needs_preparation(&self) -> bool {
        let AwsTarget { dir, declared_settings, .. } = self.target;
        self.credentials.is_renewal_due() || node_settings::is_interrupted(dir, declared_settings.as_ref())
    }

    /// Fails if a blocker or the preflight forbids the change.
    pub(crate) fn refuse_blocked(&self, engine: AwsEngine) -> Result<(), CommandError> {
        failure::refuse_blocked(&self.resources.plan, engine, CommandStage::Untouched)?;
        self.preflight.as_ref().map_or(Ok(()), preflight::refuse_problems)
    }

    /// Returns the plan without the engine's own steps. `is_short` selects the text for a terminal.
    pub(crate) fn to_plan(&self, is_short: bool) -> Result<ClusterPlan, CommandError> {
        let Self { target, connected, resources: ObservedPlan { observed, plan: steps, .. }, .. } = self;
        let mut plan = ClusterPlan::new(target.name.as_str(), self.basis()?);
        plan.listing.lines.push(overview::render_introduction(&target.network, &connected.caller.account, observed));

        self.nodes.add_to(&mut plan, observed, steps, self.image.as_deref());
        self.failed_boots.add_to(&mut plan);
        let recorded = target.saved_network().ok().map(|saved| Specification::Aws(Box::new(saved)));
        plan.add_specification(recorded.as_ref(), &Specification::Aws(Box::new(target.settled_network())));
        self.add_settings(&mut plan)?;
        self.credentials.add_to(&mut plan);
        self.jobs.add_to(&mut plan);
        self.add_role_upgrades(&mut plan);
        self.state.add_to(&mut plan, is_short);
        hazards::add(&mut plan, steps);

        let region = target.network.region();
        let own = observed.found.iter().filter(|found| found.cluster() == Some(target.name.as_str()));
        let before = pricing::estimate_running(region, own.map(|found| &found.spec)).map_or(0.0, |it| it.cost.monthly);
        let after = pricing::estimate(region, connected.desired.iter());
        plan.cost = Some(CostChange { before, after: after.monthly, unpriced: after.unknown });
        // The footer has this line, but the other forms have no footer.
        if plan.has(Subject::Job) || plan.basis.is_new {
            plan.notes.extend(pricing::describe_backup_cost(&target.network));
        }
        plan.listing.footer = overview::render_cost(&target.network, &connected.desired);
        if is_short {
            plan.listing.next = short_plan::applying_command();
        }
        Ok(plan)
    }

    fn basis(&self) -> Result<PlanBasis, CommandError> {
        let Self { target, connected, .. } = self;
        let programs = [("kvnode", Some(&connected.binary)), ("kvctl", connected.kvctl.as_ref())];
        let programs = programs.into_iter().chain([("prometheus", connected.prometheus.as_ref())]);
        let own = |kind| self.resources.observed.of(kind).next().is_some();
        Ok(PlanBasis {
            specification: Some(Specification::Aws(Box::new(target.network.clone()))),
            location: Some(format!("account {}, region {}", connected.caller.account, target.network.region())),
            engine: Some(connected.engine),
            revision: daemon_record::revision(target)?,
            binaries: programs.filter_map(|(name, file)| Some((name.to_owned(), file?.1.clone()))).collect(),
            is_new: !target.is_recorded() && !own(Kind::Parameter) && !own(Kind::Volume),
        })
    }

    fn add_settings(&self, plan: &mut ClusterPlan) -> Result<(), CommandError> {
        let target = self.target;
        let Some(declared) = &target.declared_settings else { return Ok(()) };
        node_settings::plan_resumption(plan, &target.dir, Some(declared));
        plan.add_settings(&self.settings, target.network.replicas());

        let recorded = daemon_record::recorded_settings(target)?;
        if !recorded.is_declared || recorded.values != *declared {
            let change = Change::new(Subject::Setting, Action::Update, "node_settings");
            let change = change.with_detail("they are recorded for new instances");
            if self.settings.is_empty() && !plan.basis.is_new { plan.add(change) } else { plan.changes.push(change) }
        }
        Ok(())
    }

    /// No engine's steps include these, because a denial must not stop an operator who may not change roles.
    fn add_role_upgrades(&self, plan: &mut ClusterPlan) {
        for upgrade in RoleUpgrade::find(&self.connected.desired, &self.resources.observed) {
            let detail = format!("it {}; `up` corrects that, if you may change the role", upgrade.describe_lack());
            let change = Change::new(Subject::Resource, Action::Finish, format!("the role {}", upgrade.role));
            plan.add(change.with_detail(detail));
        }
    }
}

/// Returns the requested repairs. When a saved plan resumes, the instances and volumes that it has made must stay.
fn remaining_repairs(
    target: &AwsTarget,
    observed: &ObservedCluster,
    options: &UpOptions,
) -> Result<ReplacementRequest, CommandError> {
    let mut request = options.replacements.clone();
    let revision = daemon_record::revision(target)?;
    if let Some(saved) = options.review.saved.as_ref().filter(|saved| saved.is_being_applied(revision.as_deref())) {
        let is_left = |kind, node: &NodeName| observed.of_node(kind, node).any(|found| saved.removes(&found.id));
        request.instances.retain(|node| is_left(Kind::Instance, node));
        request.volumes.retain(|node| is_left(Kind::Volume, node));
    }
    Ok(request)
}

/// Resolves the `image` of the specification if `plan` launches an instance. The preflight reports a failure.
async fn find_image(target: &AwsTarget, connected: &AwsConnection, plan: &Plan) -> Option<String> {
    plan.launched_nodes().first()?;
    Some(describe_image(connected.cloud.clients(), &target.network.draft().image).await.ok()??.id)
}
