//! Adds a node change to the plan of `up`: the nodes that are launched, replaced or removed, and the hazards of that.
//!
//! The changes follow from the specification and the resources, so a role that cannot reach the nodes plans the same ones.

use infra::observed::ObservedCluster;
use infra::plan::{Plan, Risk};
use infra::resource::Kind;
use infra::topology::NodeName;

use super::NodeChange;
use crate::aws::nodes::maintenance::join_names;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, Consent, HazardKind, Subject};
use crate::lifecycle::unfinished::Unfinished;

/// Returns the change that gives `node` an empty volume. Both engines use it, because a repair plans it before they do.
pub(crate) fn volume_change(action: Action, node: &str) -> Change {
    Change::new(Subject::Data, action, format!("the volume of {node}"))
}

impl NodeChange<'_> {
    /// `steps` lead to the desired resources, and `image` is what they would launch.
    pub(crate) fn add_to(&self, plan: &mut ClusterPlan, observed: &ObservedCluster, steps: &Plan, image: Option<&str>) {
        plan.listing.lines.extend(self.preview().iter().map(ToString::to_string));
        self.add_launches(plan, observed, steps, image);
        self.transition.leaving.iter().for_each(|node| plan.add_retirement(node.as_str()));

        for node in &self.preview.discard.volumes {
            let replacement = volume_change(Action::Replace, node.as_str()).with_risk(Risk::Destructive);
            plan.changes.push(with_removed_ids(replacement, observed, Kind::Volume, node));
            let text =
                format!("the volume of {node} is deleted without a snapshot; the other replicas rebuild its data");
            plan.add_hazard(HazardKind::DataLoss, text);
        }

        if let Some(ring) = &self.preview.ring {
            // A node that is launched anyway has its change already.
            let rejoining =
                ring.add.iter().filter(|node| !self.transition.absent.iter().any(|it| it.as_str() == *node));
            plan.changes.extend(rejoining.map(|node| Change::of_join(node)));
            ring.add_obstacles_to(plan);
        }
        if Unfinished::load(&self.target.dir).has_node_change() || (self.is_pending() && !plan.has(Subject::Node)) {
            plan.add(Change::new(Subject::Node, Action::Finish, "the interrupted change of the nodes"));
        }
        if self.changes_ring() && !self.asks_nodes {
            plan.add_note("the nodes were not asked how much data moves; `up` checks first that the move is safe");
        }
        self.add_hazards(plan, steps);
    }

    fn add_launches(&self, plan: &mut ClusterPlan, observed: &ObservedCluster, steps: &Plan, image: Option<&str>) {
        for node in &steps.launched_nodes() {
            let has_instance = observed.of_node(Kind::Instance, node).next().is_some();
            let action = if has_instance { Action::Replace } else { Action::Create };
            let change = Change::new(Subject::Node, action, node.as_str()).with_value("image", None, image);
            let change = with_removed_ids(change, observed, Kind::Instance, node);
            plan.changes.push(match action {
                Action::Replace if self.preview.replace.contains(node) && self.is_staged() => {
                    change.with_risk(Risk::Disruptive).with_detail("it gets a new instance, one node at a time")
                }
                Action::Replace => change.with_risk(Risk::Disruptive).with_detail("it gets a new instance"),
                _ => change,
            });
        }
    }

    fn add_hazards(&self, plan: &mut ClusterPlan, steps: &Plan) {
        let outage = self.outage(steps).map(|outage| outage.to_string());
        plan.listing.lines.extend(outage.iter().map(|outage| format!("outage   {outage}; requires --accept-outage")));
        let unstaged = self.preview.obstacle.as_ref().filter(|_| self.needs_stages() && outage.is_none());
        let unstaged = unstaged.map(|why| format!("the change is applied all at once, because {why}"));
        for text in [outage, unstaged, self.preview.discard.outage.clone()].into_iter().flatten() {
            plan.add_hazard(HazardKind::Outage, text);
            plan.needs.insert(Consent::Outage);
        }

        if self.preview.obstacle.is_some() && !self.preview.with_replicas.is_empty() {
            let nodes = join_names(&self.preview.with_replicas);
            plan.add_hazard(
                HazardKind::DataLoss,
                format!("the replicas on {nodes} cannot be moved first, and are lost"),
            );
            plan.needs.insert(Consent::Risk);
        }
    }
}

/// Names the instances or volumes that `change` removes, so that a saved plan never removes their successors.
fn with_removed_ids(change: Change, observed: &ObservedCluster, kind: Kind, node: &NodeName) -> Change {
    let name = format!("old {}", kind.noun());
    observed.of_node(kind, node).fold(change, |change, found| change.with_value(&name, Some(&found.id), None))
}
