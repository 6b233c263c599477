//! Builds plans: [`Plan::between`] and [`Plan::removal`].
//!
//! It combines the actions from `decide` and the dependencies from `order` into steps, and adds the blockers.

use std::collections::{BTreeSet, HashMap};

use super::decide::{PlanDecisions, PlannedAction};
use super::matching::{MatchStatus, Matching, is_default_group};
use super::order::{DependencyCycle, StepGraph, StepNode};
use super::owned::{ObservedIndex, OwnedResources};
use super::{Blocker, FORMAT, Plan, PlanNote, PlanStep, Risk, StepAction, StepId, risk};
use crate::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use crate::resource::{
    CLUSTER_TAG, DesiredResource, Direction, IdentifiedBy, Kind, MANAGED_BY, PortRange, ResourceKey, Spec,
};
use crate::topology::NodeName;

/// Maximum rounds of breaking dependency cycles. Each round turns the updates in a cycle into replacements.
const MAX_CYCLE_BREAKING_ROUNDS: usize = 16;
/// kvctl's value of the `ManagedBy` tag.
const MANAGER: &str = "kvctl";

impl Plan {
    /// Returns the plan that turns `observed` into `desired`. It is pure, and the plan needs no later lookups.
    #[must_use]
    pub fn between(desired: &[DesiredResource], observed: &ObservedCluster) -> Self {
        Self::between_as(MANAGER, desired, observed)
    }

    /// Like [`Plan::between`], but only resources with a `ManagedBy` tag other than `manager` block the plan. The tags
    /// in `desired` are used unchanged.
    #[must_use]
    pub fn between_as(manager: &str, desired: &[DesiredResource], observed: &ObservedCluster) -> Self {
        Self::build(manager, desired, observed, &[])
    }

    /// Like [`Plan::between`], but replaces the instances of the `outdated` nodes even if no field differs.
    #[must_use]
    pub fn replacing(desired: &[DesiredResource], observed: &ObservedCluster, outdated: &[NodeName]) -> Self {
        Self::build(MANAGER, desired, observed, outdated)
    }

    /// Plans the steps from `observed` to `desired`, and replaces the instances of the `outdated` nodes. A resource
    /// whose `ManagedBy` tag is not `manager` blocks the plan.
    fn build(manager: &str, desired: &[DesiredResource], observed: &ObservedCluster, outdated: &[NodeName]) -> Self {
        let owned = OwnedResources::of(observed);
        let matching = Matching::of(desired, &owned);

        let unreadable_kinds: BTreeSet<Kind> =
            observed.unseen.iter().flat_map(|unreadable| unreadable.kinds.clone()).collect();
        let conflicts = name_conflicts(desired, &owned, &matching, &observed.cluster);
        let conflicting_keys: BTreeSet<&ResourceKey> = conflicts.iter().filter_map(conflicting_resource_key).collect();
        // A resource is not created if it may exist unseen, or if a foreign resource has its name.
        let is_blocked = |resource: &DesiredResource| {
            unreadable_kinds.contains(&resource.key.kind) || conflicting_keys.contains(&resource.key)
        };

        let mut decisions = PlanDecisions::between(desired, &owned, &matching, &is_blocked);
        for node in outdated {
            let instance = ResourceKey::new(Kind::Instance, node.as_str());
            decisions.replace(&instance, "its image has changed, or the node is being repaired");
        }
        let steps = order_steps(&mut decisions);

        let mut blockers = unreadable_kind_blockers(desired, observed);
        blockers.extend(other_manager_blockers(&owned, manager));
        blockers.extend(conflicts.iter().cloned());
        blockers.extend(immutable_setting_blockers(desired, &owned, &matching));
        blockers.extend(ambiguous_volume_blockers(desired, &owned, &matching));

        // The ids of the resources that stay are collected last, because `order_steps` can turn an update into a
        // replacement.
        let ids = kept_ids(&decisions);

        Self {
            format: FORMAT,
            cluster: observed.cluster.clone(),
            basis: observed.fingerprint(),
            steps,
            ids,
            blockers,
            notes: [decisions.notes, path_mtu_notes(desired)].concat(),
        }
    }

    /// Returns the plan that deletes all the cluster's resources and no others. `keep_data` keeps volumes and
    /// parameters.
    #[must_use]
    pub fn removal(observed: &ObservedCluster, keep_data: bool) -> Self {
        Self::removal_as(MANAGER, observed, keep_data)
    }

    /// Like [`Plan::removal`], for a cluster whose `ManagedBy` tag is `manager`.
    #[must_use]
    pub fn removal_as(manager: &str, observed: &ObservedCluster, keep_data: bool) -> Self {
        let owned = OwnedResources::of(observed);
        let matching = Matching::none(&owned);
        let mut decisions = PlanDecisions::removal(&owned, &matching, keep_data);
        let steps = order_steps(&mut decisions);
        let mut blockers: Vec<Blocker> = observed.unseen.iter().cloned().map(Blocker::Unseen).collect();
        blockers.extend(other_manager_blockers(&owned, manager));
        Self {
            format: FORMAT,
            cluster: observed.cluster.clone(),
            basis: observed.fingerprint(),
            steps,
            ids: Vec::new(),
            blockers,
            notes: decisions.notes,
        }
    }
}

/// Orders the steps. If updates and replacements form a cycle, the updates become replacements too, as for a load
/// balancer whose subnet is replaced.
fn order_steps(decisions: &mut PlanDecisions<'_>) -> Vec<PlanStep> {
    for _ in 0..MAX_CYCLE_BREAKING_ROUNDS {
        let mut graph = StepGraph::of(decisions);
        match graph.sort() {
            Ok(order) => return build_steps(decisions, &graph, &order),
            Err(DependencyCycle(cycle)) => {
                let replaced_any = replace_updates_in_cycle(decisions, &cycle);
                if !replaced_any {
                    break;
                }
            }
        }
    }

    // Replacements did not resolve the cycle, so some of its dependencies are dropped.
    let mut graph = StepGraph::of(decisions);
    let order = graph.sort_breaking_cycles();
    build_steps(decisions, &graph, &order)
}

/// Turns the updates in a dependency cycle into replacements, cascades those to their dependents, and returns whether
/// there were any. Volumes are exempt, because a replacement would lose their data.
fn replace_updates_in_cycle(decisions: &mut PlanDecisions<'_>, cycle: &[StepNode]) -> bool {
    let mut replaced_any = false;
    for node in cycle {
        if let StepNode::Make(index) = node
            && let PlannedAction::Update(changes) = &decisions.actions[*index]
            && decisions.desired[*index].key.kind != Kind::Volume
        {
            let fields: Vec<&str> = changes.iter().map(|change| change.field.as_str()).collect();
            let why = format!("changing {} requires replacing the resource", fields.join(", "));
            decisions.actions[*index] = PlannedAction::Replace(why);
            replaced_any = true;
        }
    }
    decisions.cascade();
    replaced_any
}

/// Builds a step for each index into `graph.nodes` that `order` lists. A step's id is its position in `order`.
fn build_steps(decisions: &PlanDecisions<'_>, graph: &StepGraph<'_, '_>, order: &[usize]) -> Vec<PlanStep> {
    let mut step_ids: Vec<StepId> = vec![0; graph.nodes.len()];
    for (id, node) in order.iter().enumerate() {
        step_ids[*node] = id;
    }
    order
        .iter()
        .map(|node| {
            // Edges dropped to break a cycle are no longer in the graph, so all dependencies are earlier steps.
            let after: BTreeSet<StepId> = graph.dependencies(*node).map(|dependency| step_ids[dependency]).collect();
            debug_assert!(after.iter().all(|id| *id < step_ids[*node]), "a step precedes one of its dependencies");
            match graph.nodes[*node] {
                StepNode::Make(index) => desired_step(decisions, index, after),
                StepNode::Delete(index) => delete_step(decisions, index, after),
            }
        })
        .collect()
}

/// Returns the key and cloud id of each desired resource that exists and is not replaced.
fn kept_ids(decisions: &PlanDecisions<'_>) -> Vec<(ResourceKey, String)> {
    let mut ids = Vec::new();
    for (index, resource) in decisions.desired.iter().enumerate() {
        if decisions.actions[index].keeps_resource()
            && let Some(found) = decisions.matching.kept[index]
        {
            ids.push((resource.key.clone(), decisions.owned.found[found].id.clone()));
        }
    }
    ids
}

/// Builds the step that creates, updates or awaits the desired resource at `index`.
fn desired_step(decisions: &PlanDecisions<'_>, index: usize, after: BTreeSet<StepId>) -> PlanStep {
    let resource = decisions.desired[index].clone();
    let id = || decisions.matching.kept[index].map(|found| decisions.owned.found[found].id.clone()).unwrap_or_default();
    let key = resource.key.clone();
    let name = resource.name.clone();
    let (action, because, risk) = match &decisions.actions[index] {
        PlannedAction::Update(changes) => {
            let because = changes.iter().map(super::compare::describe_difference).collect::<Vec<_>>().join("; ");
            let risk = risk::update_risk(key.kind, changes);
            (StepAction::Update { id: id(), resource, changes: changes.clone() }, because, risk)
        }
        PlannedAction::Await(state) => {
            (StepAction::Await { id: id(), resource }, format!("it is not ready yet ({state})"), Risk::Safe)
        }
        PlannedAction::Create(why) | PlannedAction::Replace(why) => {
            (StepAction::Create { resource }, why.clone(), Risk::Safe)
        }
        // This arm is never reached, because the step graph has no nodes for these actions.
        PlannedAction::Same | PlannedAction::Blocked => (StepAction::Create { resource }, String::new(), Risk::Safe),
    };
    PlanStep { key, name, action, because, risk, after }
}

fn delete_step(decisions: &PlanDecisions<'_>, index: ObservedIndex, after: BTreeSet<StepId>) -> PlanStep {
    let found: &ObservedResource = decisions.owned.found[index];
    let status = decisions.matching.statuses[index];
    // A matched resource is being replaced, so its deletion has the same key as its creation. Any other is keyed by its
    // id.
    let (key, name) = match status {
        MatchStatus::Kept(desired) => (decisions.desired[desired].key.clone(), decisions.desired[desired].name.clone()),
        _ => (ResourceKey::new(found.kind(), found.id.clone()), found.name.clone()),
    };
    let is_failed_or_unused =
        matches!(found.condition, ResourceStatus::Failed { .. }) || is_unused_duplicate(decisions, index);
    PlanStep {
        key,
        name: if name.is_empty() { found.id.clone() } else { name },
        because: decisions.deletions[index].clone().unwrap_or_default(),
        risk: risk::deletion_risk(found.kind(), is_failed_or_unused),
        action: StepAction::Delete { found: found.clone() },
        after,
    }
}

/// Returns whether a resource is a duplicate or a default security group, and is used only by its own unused children
/// and by other such resources. The recursion ends because references point only to earlier variants of `Kind`.
fn is_unused_duplicate(decisions: &PlanDecisions<'_>, index: ObservedIndex) -> bool {
    let owned = decisions.owned;
    let is_duplicate = matches!(decisions.matching.statuses[index], MatchStatus::Duplicate(_));
    // Every VPC has a default security group, so an unused one does not put a duplicate VPC in use.
    let is_redundant = is_duplicate || is_default_group(&owned.found[index].spec);

    let is_unused_child = |user: ObservedIndex| {
        let is_child = owned.deleted_with[user] == Some(index);
        // An attachment is deleted with its instance, but shows that the instance holds a data volume.
        let is_attachment = owned.found[user].kind() == Kind::VolumeAttachment;
        is_child && !is_attachment && owned.users[user].is_empty()
    };
    is_redundant && owned.users[index].iter().all(|&user| is_unused_duplicate(decisions, user) || is_unused_child(user))
}

/// Returns `desired` with its `ManagedBy` tags set to `manager`, for comparison with a cluster built by that engine.
#[must_use]
pub fn with_manager_tag(manager: &str, desired: &[DesiredResource]) -> Vec<DesiredResource> {
    let mut desired = desired.to_vec();
    for tag in desired.iter_mut().filter_map(|resource| resource.tags.get_mut(MANAGED_BY)) {
        manager.clone_into(tag);
    }
    desired
}

fn other_manager_blockers(owned: &OwnedResources<'_>, own_manager: &str) -> Vec<Blocker> {
    let mut blockers = Vec::new();
    for found in &owned.found {
        if let Some(manager) = found.tags.get(MANAGED_BY)
            && manager != own_manager
        {
            blockers.push(Blocker::OtherManager { id: found.id.clone(), manager: manager.clone() });
        }
    }
    blockers
}

/// Returns a blocker for each failed read that covers a desired kind of resource.
fn unreadable_kind_blockers(desired: &[DesiredResource], observed: &ObservedCluster) -> Vec<Blocker> {
    let desired_kinds: BTreeSet<Kind> = desired.iter().map(|resource| resource.key.kind).collect();
    let failed_reads = observed.unseen.iter().filter(|read| read.kinds.iter().any(|kind| desired_kinds.contains(kind)));
    failed_reads.cloned().map(Blocker::Unseen).collect()
}

/// Returns a blocker for each desired name that a foreign resource already has.
fn name_conflicts(
    desired: &[DesiredResource],
    owned: &OwnedResources<'_>,
    matching: &Matching,
    cluster: &str,
) -> Vec<Blocker> {
    let mut foreign_by_name = HashMap::new();
    for found in &owned.foreign {
        foreign_by_name.insert((found.kind(), found.name.as_str()), *found);
        // For some kinds, such as roles, the AWS name is the id.
        foreign_by_name.insert((found.kind(), found.id.as_str()), *found);
    }

    let mut blockers = Vec::new();
    for (resource, kept) in desired.iter().zip(&matching.kept) {
        let is_missing = kept.is_none();
        let needs_unique_name = resource.key.kind.identity() == IdentifiedBy::Name;
        if is_missing
            && needs_unique_name
            && let Some(found) = foreign_by_name.get(&(resource.key.kind, resource.name.as_str()))
        {
            let why = match found.cluster() {
                None => format!("it has no tag {CLUSTER_TAG}"),
                Some(other) => format!("its tag {CLUSTER_TAG} is {other}, not {cluster}"),
            };
            blockers.push(Blocker::Foreign {
                key: resource.key.clone(),
                name: resource.name.clone(),
                id: found.id.clone(),
                why,
            });
        }
    }
    blockers
}

fn ambiguous_volume_blockers(
    desired: &[DesiredResource],
    owned: &OwnedResources<'_>,
    matching: &Matching,
) -> Vec<Blocker> {
    let blockers = matching.ambiguous.iter().map(|(volume, candidates)| Blocker::AmbiguousVolume {
        node: desired[*volume].key.role.clone(),
        ids: candidates.iter().map(|candidate| owned.found[*candidate].id.clone()).collect(),
    });
    blockers.collect()
}

const fn conflicting_resource_key(blocker: &Blocker) -> Option<&ResourceKey> {
    match blocker {
        Blocker::Foreign { key, .. } => Some(key),
        Blocker::Unseen(_) | Blocker::OtherManager { .. } | Blocker::Fixed { .. } | Blocker::AmbiguousVolume { .. } => {
            None
        }
    }
}

/// Returns a note for each network ACL in which the extra rules leave no room for ICMP "fragmentation needed".
fn path_mtu_notes(desired: &[DesiredResource]) -> Vec<PlanNote> {
    let fragmentation_needed = PortRange::TOO_LARGE;
    let allows_path_mtu = |acl: &ResourceKey, direction: Direction| {
        desired.iter().any(|resource| match &resource.spec {
            Spec::NetworkAclEntry(entry) => {
                entry.acl.key() == Some(acl)
                    && entry.direction == direction
                    && entry.ports == Some(fragmentation_needed)
            }
            _ => false,
        })
    };
    let acls = desired.iter().filter(|resource| resource.key.kind == Kind::NetworkAcl);
    let full_acls =
        acls.filter(|acl| !allows_path_mtu(&acl.key, Direction::In) || !allows_path_mtu(&acl.key, Direction::Out));

    let text = "the rules in cluster.yaml use all its entries, so ICMP \"fragmentation needed\" is blocked and large \
        responses may never arrive through a tunnel. Merge some rules";
    full_acls.map(|acl| PlanNote { key: acl.key.clone(), name: acl.name.clone(), text: text.to_owned() }).collect()
}

/// Returns blockers for changes to replicas or partitions. Existing nodes keep those values, so new ones would
/// disagree.
fn immutable_setting_blockers(
    desired: &[DesiredResource],
    owned: &OwnedResources<'_>,
    matching: &Matching,
) -> Vec<Blocker> {
    let boot_settings = |spec: &Spec| match spec {
        Spec::Instance(instance) => instance.started_with,
        _ => None,
    };

    // The set reports a change once, however many instances it affects.
    let mut changed: BTreeSet<(&str, u32, u32)> = BTreeSet::new();
    for (resource, kept) in desired.iter().zip(&matching.kept) {
        let Some(wanted) = boot_settings(&resource.spec) else { continue };
        let Some(current) = kept.and_then(|found| boot_settings(&owned.found[found].spec)) else { continue };
        if current.replicas != wanted.replicas {
            changed.insert(("replicas", u32::from(current.replicas), u32::from(wanted.replicas)));
        }
        if current.partitions != wanted.partitions {
            changed.insert(("partitions", current.partitions, wanted.partitions));
        }
    }

    let blocker = |(setting, current, desired): (&str, u32, u32)| Blocker::Fixed {
        what: setting.to_owned(),
        formed: current.to_string(),
        desired: desired.to_string(),
    };
    changed.into_iter().map(blocker).collect()
}
