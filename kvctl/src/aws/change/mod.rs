//! Adds, removes or replaces the nodes of an AWS cluster while it keeps serving.
//!
//! This file finds the change and decides whether it can run in stages. `ring` queries the nodes, `preview` describes
//! the change, `planned` adds it to the plan, `stages` orders it, and a `StageEngine` applies one stage. `repair` plans requested replacements, and
//! `removal` deletes broken and retired nodes. Both engines use this path.

mod engine;
pub(super) mod planned;
mod preview;
mod removal;
mod repair;
mod ring;
mod stages;

use std::path::PathBuf;

use certificates::write_private;
use infra::network::ExistingResources;
use infra::observed::{ObservedCluster, ResourceStatus};
use infra::plan::{NodeTransition, Outage, Plan, ReplacementRequest, TransitionState};
use infra::resource::Kind;
use infra::topology::NodeName;

use self::repair::RepairPlanner;
use super::account::connection::{AwsConnection, AwsTarget};
use super::account::{failure, volumes};
use super::nodes::maintenance::{MaintenanceReport, join_names};
use super::nodes::replace;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::unfinished::Unfinished;
use crate::session::Session;
use crate::state::{self, read_bounded};

pub(super) use self::engine::{StageEngine, StageScope, StagesOutcome};
pub(super) use self::preview::NodeChangePreview;
pub(super) use self::repair::{latest_image, observe_nodes};

/// Holds the [`TransitionState`] while a change is not finished.
const FILE: &str = state::aws::TRANSITION_FILE;
/// Size limit of [`FILE`] in bytes. It has one line per instance.
const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// The state of an unfinished node change, as saved in [`FILE`].
#[derive(serde::Serialize, serde::Deserialize)]
struct SavedTransition {
    #[serde(flatten)]
    origin: TransitionState,
    #[serde(default, skip_serializing_if = "ExistingResources::is_empty")]
    existing: ExistingResources,
}

/// The node additions, removals and replacements that `up` must make.
pub(crate) struct NodeChange<'a> {
    session: &'a Session,
    target: &'a AwsTarget,
    transition: NodeTransition,
    /// The existing subnets and addresses, including those of nodes that leave.
    existing: ExistingResources,
    /// Whether instances are replaced one at a time.
    needs_roll: bool,
    /// Ids of the instances that only this command's `--refresh-image` makes outdated.
    refreshed: Vec<String>,
    /// The preview shown before the change.
    preview: NodeChangePreview,
    /// The advice of the failed query that prevents stages, such as to install the Session Manager plugin.
    obstacle_hints: Vec<String>,
    /// Whether this command can reach the nodes' API.
    asks_nodes: bool,
}

impl<'a> NodeChange<'a> {
    /// Determines the change. The nodes are queried only if the ring may have to change.
    ///
    /// # Errors
    /// The cluster's directory cannot be read, or a requested replacement is invalid or unsafe. Nothing was changed.
    pub(super) async fn detect(
        session: &'a Session,
        target: &'a AwsTarget,
        connected: &AwsConnection,
        observed: &ObservedCluster,
        request: &ReplacementRequest,
        asks_nodes: bool,
    ) -> Result<Self, CommandError> {
        // `origin` is the state before the change. `existing` holds the subnets and addresses in a given VPC.
        let SavedTransition { mut origin, existing: existing_before } = load_transition(target)?;
        let existing = target.network.existing().clone().with_leaving(&existing_before);
        let maintenance =
            &Box::pin(MaintenanceReport::read(connected.cloud.clients(), &target.network, observed)).await;

        // With `--refresh-image`, the planner adds instances to `origin.images`. The earlier entries are noted first,
        // so that a refused roll can take back only the new ones.
        let earlier_images = NodeTransition::between(&origin, &target.network, observed).origin.images;
        let planner = RepairPlanner { session, target, connected, observed, maintenance, request };
        let discarded = Box::pin(planner.plan(&mut origin)).await?;

        let mut transition = NodeTransition::between(&origin, &target.network, observed);
        mark_discarded(&mut transition, &discarded.instances);
        show_maintenance_notices(session, maintenance, &transition);
        volumes::warn_of_left_copies(session, target, observed, &transition.leaving)?;

        let mut preview = NodeChangePreview::new(&origin, &existing, &transition, target, connected);
        preview.abandon =
            transition.abandoned(&origin, |node| !observed.can_serve(node) || maintenance.is_broken(node));
        preview.discard = discarded;
        let needs_roll = !preview.replace.is_empty() || replace::nodes_in_progress(&target.dir)?.is_some();
        let refreshed =
            transition.origin.images.keys().filter(|id| !earlier_images.contains_key(*id)).cloned().collect();
        let mut change = Self {
            session,
            target,
            transition,
            existing,
            needs_roll,
            refreshed,
            preview,
            obstacle_hints: Vec::new(),
            asks_nodes,
        };

        change.preview_ring(observed).await;
        if change.is_pending() {
            let obstacle_in_first_stage = staging_obstacle(&change.transition, &change.existing, connected, observed);
            change.preview.obstacle = obstacle_in_first_stage.or(change.preview.obstacle);
        }
        Ok(change)
    }

    /// Asks the nodes how the ring would change, if it may have to, and stores the response in the preview. If the ring
    /// must change and the query fails, the failure is stored as an obstacle to stages.
    async fn preview_ring(&mut self, observed: &ObservedCluster) {
        let healthy_targets =
            observed.of(Kind::TargetRegistration).filter(|found| found.condition == ResourceStatus::Ready).count();
        // A running but unhealthy node may be outside the ring: it was decommissioned, or never joined.
        let all_should_be_healthy = !self.needs_roll && self.transition.absent.is_empty();
        let may_be_outside_ring = all_should_be_healthy && healthy_targets < self.target.network.nodes().len();
        let ring_may_change = self.changes_ring() || may_be_outside_ring;
        if !ring_may_change || !self.asks_nodes {
            return;
        }

        let forecast = Box::pin(ring::preview(self.session, self.target, &self.transition)).await;
        match forecast {
            Ok(forecast) => self.preview.ring = forecast.filter(|forecast| !forecast.is_empty()),
            Err(error) if self.changes_ring() => {
                self.preview.obstacle = Some(error.message().to_owned());
                self.obstacle_hints = error.hints().to_vec();
            }
            // The ring was only suspected to differ, so a failed query must not block `up`.
            Err(_) => {}
        }
        self.transition.origin.ring_unsettled |= self.preview.ring.is_some();
    }

    const fn changes_ring(&self) -> bool {
        self.transition.origin.ring_unsettled
    }

    /// Whether a ring change, a roll or a repair is needed. The resource plan shows none of them.
    pub(super) const fn is_pending(&self) -> bool {
        self.changes_ring() || self.needs_roll || !self.preview.discard.instances.is_empty()
    }

    /// Whether the change is applied in stages instead of as a single plan.
    pub(super) const fn is_staged(&self) -> bool {
        self.is_pending() && self.preview.obstacle.is_none()
    }

    /// Returns the preview, or `None` if no node changes.
    pub(super) fn preview(&self) -> Option<&NodeChangePreview> {
        self.is_pending().then_some(&self.preview)
    }

    /// Nodes that get new instances.
    pub(super) fn outdated(&self) -> &[NodeName] {
        &self.transition.outdated
    }

    /// Returns the outage that `plan` would cause. A staged change causes none.
    pub(super) fn outage(&self, plan: &Plan) -> Option<Outage> {
        if self.is_staged() { None } else { plan.outage(self.target.network.replicas()) }
    }

    /// Decides between a staged change and one that applies everything at once. Afterwards, `is_staged` reports which
    /// was chosen.
    pub(super) async fn choose_strategy(&mut self, options: &UpOptions) -> Result<(), CommandError> {
        if self.replaces_at_once(options.accept_outage) {
            self.needs_roll = false;
            self.preview.replace.clear();
        } else if !options.dry_run && self.is_staged() && self.only_rolls() && !self.any_node_responds().await? {
            // A roll needs responding nodes. For a ring change, `detect` has already queried them.
            self.preview.obstacle = Some("no node answers through AWS Systems Manager".to_owned());
        }
        Ok(())
    }

    /// `--accept-outage` normally replaces all instances at once. During a repair it covers only the broken ones, so the
    /// healthy ones are still rolled.
    const fn replaces_at_once(&self, accept_outage: bool) -> bool {
        let is_for_repair = self.is_staged() && !self.preview.discard.instances.is_empty();
        accept_outage && !is_for_repair
    }

    /// # Errors
    /// The change cannot be staged and `--accept-outage` is missing, or it drops replicas and `--accept-risk` is
    /// missing (exit 13).
    pub(super) fn refuse_unsafe(&self, plan: &Plan, accept_outage: bool) -> Result<(), CommandError> {
        if let Some(ring) = &self.preview.ring {
            ring.check_allowed(self.session)?;
        }
        self.check_repairs(accept_outage)?;
        self.refuse_dropped_replicas()?;
        if self.replaces_at_once(accept_outage) { Ok(()) } else { self.refuse_unsafe_plan(plan) }
    }

    fn needs_stages(&self) -> bool {
        self.changes_ring() || Unfinished::load(&self.target.dir).has_node_change()
    }

    /// Whether the change replaces instances one at a time, without a ring change or a repair.
    const fn only_rolls(&self) -> bool {
        !self.changes_ring() && !self.preview.replace.is_empty() && self.preview.discard.instances.is_empty()
    }

    /// Fails if `plan` would cause an outage, or if an obstacle prevents stages that the change needs.
    fn refuse_unsafe_plan(&self, plan: &Plan) -> Result<(), CommandError> {
        let refusal = if let Some(outage) = self.outage(plan) {
            failure::from_outage(&outage)
        } else if self.needs_stages() && self.preview.obstacle.is_some() {
            CommandError::new(Exit::Refused, "the nodes cannot be changed safely")
                .hint("nothing was changed; to change the instances alone: kvctl cluster up --accept-outage")
        } else {
            return Ok(());
        };

        match &self.preview.obstacle {
            Some(why) => Err(self.with_obstacle_hints(refusal.hint(format!("it cannot be done in stages: {why}")))),
            None => Err(refusal),
        }
    }

    /// Fails if nodes would be deleted while they are in the ring, unless the operator accepts the loss.
    fn refuse_dropped_replicas(&self) -> Result<(), CommandError> {
        let in_ring = &self.preview.with_replicas;
        let Some(why) = self.preview.obstacle.as_ref().filter(|_| !in_ring.is_empty()) else { return Ok(()) };
        if self.session.accepts_risk {
            return Ok(());
        }

        let message = format!("the data cannot be moved off {}: {why}", join_names(in_ring));
        Err(self
            .with_obstacle_hints(CommandError::new(Exit::Refused, message))
            .hint("nothing was changed; to lose the replicas on those nodes, add --accept-outage --accept-risk"))
    }

    fn with_obstacle_hints(&self, error: CommandError) -> CommandError {
        self.obstacle_hints.iter().fold(error, CommandError::hint)
    }

    /// Fails if volumes are to be replaced while an obstacle prevents stages, or if discarding instances risks an
    /// outage that the operator has not accepted.
    fn check_repairs(&self, accept_outage: bool) -> Result<(), CommandError> {
        let discarded = &self.preview.discard;
        if !discarded.volumes.is_empty()
            && let Some(why) = &self.preview.obstacle
        {
            return Err(CommandError::new(Exit::Refused, format!("no volume can be replaced now: {why}"))
                .hint("nothing was changed; make the other changes separately"));
        }
        if !accept_outage && let Some(why) = &discarded.outage {
            let message = format!("{} may still be serving, and {why}", join_names(&discarded.instances));
            return Err(CommandError::new(Exit::Refused, message)
                .hint("nothing was changed; to proceed anyway, add --accept-outage"));
        }
        Ok(())
    }

    async fn any_node_responds(&self) -> Result<bool, CommandError> {
        Ok(observe_nodes(self.session, self.target).await?.answering().next().is_some())
    }

    /// Saves the cluster's [`TransitionState`]. Call this before the desired network overwrites the saved
    /// specification.
    ///
    /// # Errors
    /// The cluster's directory cannot be written.
    pub(super) fn begin(&self) -> Result<(), CommandError> {
        let origin = &self.transition.origin;
        let has_unfinished_change = Unfinished::load(&self.target.dir).has_node_change();
        let needed = self.is_staged() || !origin.images.is_empty() || has_unfinished_change;
        if needed { save_transition(self.target, origin, &self.existing) } else { Ok(()) }
    }

    /// Deletes the saved origin and replacement journal once the cluster matches its specification.
    ///
    /// # Errors
    /// The cluster's directory cannot be written.
    pub(super) fn end(&self) -> Result<(), CommandError> {
        replace::discard_journal(&self.target.dir)?;
        Ok(crate::tools::embedded::remove(&transition_file(self.target))?)
    }
}

/// Whether the unfinished change has left the ring to change or instances to replace. A run that was killed after its
/// last replacement leaves [`FILE`] without such work.
pub(super) fn has_work_left(target: &AwsTarget, observed: &ObservedCluster) -> Result<bool, CommandError> {
    let transition = NodeTransition::between(&load_transition(target)?.origin, &target.network, observed);
    Ok(transition.origin.ring_unsettled || !transition.outdated.is_empty())
}

/// Marks the `discarded` nodes as absent and as due for a new instance, because their instances are terminated before
/// the other stages run.
fn mark_discarded(transition: &mut NodeTransition, discarded: &[NodeName]) {
    for nodes in [&mut transition.absent, &mut transition.outdated] {
        nodes.retain(|node| !discarded.contains(node));
        nodes.extend_from_slice(discarded);
    }
}

/// Prints the maintenance notices, except for instances that the change removes anyway.
fn show_maintenance_notices(session: &Session, maintenance: &MaintenanceReport, transition: &NodeTransition) {
    let replaced_or_leaving = [&transition.outdated[..], &transition.leaving].concat();
    for notice in maintenance.notices.iter().filter(|notice| !notice.concerns(&replaced_or_leaving)) {
        session.ui.note(notice.to_string());
    }
}

/// Returns the reason that the first stage cannot be applied safely, if there is one.
fn staging_obstacle(
    transition: &NodeTransition,
    existing: &ExistingResources,
    connected: &AwsConnection,
    observed: &ObservedCluster,
) -> Option<String> {
    let interim = match transition.interim_with(existing.clone()) {
        Ok(interim) => interim,
        Err(problems) => {
            let reasons: Vec<String> = problems.into_iter().map(|problem| problem.reason).collect();
            return Some(format!("old and new zones do not fit side by side: {}", reasons.join("; ")));
        }
    };

    // The first stage replaces no node, so a node that it would stop is stopped by an unrelated change.
    let first_stage = Plan::stage(&connected.resources(&interim), observed, &[]);
    let stopped = first_stage.stopped_nodes().join(", ");
    (!stopped.is_empty()).then(|| format!("another change stops {stopped}; make that one separately"))
}

fn transition_file(target: &AwsTarget) -> PathBuf {
    target.dir.root().join(FILE)
}

/// Loads the state from which an unfinished change started, or else derives it from the last saved specification.
fn load_transition(target: &AwsTarget) -> Result<SavedTransition, CommandError> {
    let path = transition_file(target);
    let Some(bytes) = read_bounded(&path, MAX_FILE_BYTES)? else {
        let last = target.saved_or_desired_network();
        return Ok(SavedTransition { origin: TransitionState::at_rest(&last), existing: last.existing().clone() });
    };
    serde_json::from_slice(&bytes).map_err(|error| {
        CommandError::failed(format!("{} cannot be read", path.display()))
            .because(&error)
            .hint("continue with the kvctl release that wrote it; or move the file away, then see: kvctl ring show")
    })
}

fn save_transition(
    target: &AwsTarget,
    origin: &TransitionState,
    existing: &ExistingResources,
) -> Result<(), CommandError> {
    let saved = SavedTransition { origin: origin.clone(), existing: existing.clone() };
    let text = serde_json::to_vec_pretty(&saved).expect("invariant: plain structs serialize");
    Ok(write_private(&transition_file(target), &text).map_err(state::Error::from)?)
}
