//! Computes the dependencies between the steps of a plan.
//!
//! Each rule is one function: a resource is created before those that refer to it; references to a resource are removed
//! before it is deleted; a name, address or port is released before it is reused; and missing rules are added before
//! extra ones are removed. `order/sort.rs` does the topological sort.

mod sort;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::Ipv4Addr;

use super::decide::{PlanDecisions, PlannedAction};
use super::matching::{DesiredIndex, MatchStatus};
use super::owned::ObservedIndex;
use crate::resource::{IdentifiedBy, Kind, Reference, ResourceKey, Spec};

/// Index of a step in the graph, before sorting.
pub(super) type StepIndex = usize;

/// A step in the dependency graph.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StepNode {
    /// Creates, updates or awaits a desired resource.
    Make(DesiredIndex),
    /// Deletes an observed resource.
    Delete(ObservedIndex),
}

/// Steps that form a dependency cycle.
pub(super) struct DependencyCycle(pub(super) Vec<StepNode>);

/// The dependency graph of a plan's steps.
pub(super) struct StepGraph<'d, 'a> {
    decisions: &'d PlanDecisions<'a>,
    pub(super) nodes: Vec<StepNode>,
    after: Vec<BTreeSet<StepIndex>>,
    /// Soft dependencies, which are dropped if they form a cycle.
    soft_after: Vec<BTreeSet<StepIndex>>,
    step_of_desired: Vec<Option<StepIndex>>,
    delete_steps: Vec<Option<StepIndex>>,
    desired_by_key: HashMap<&'a ResourceKey, DesiredIndex>,
}

impl<'d, 'a> StepGraph<'d, 'a> {
    pub(super) fn of(decisions: &'d PlanDecisions<'a>) -> Self {
        let mut graph = Self {
            decisions,
            nodes: Vec::new(),
            after: Vec::new(),
            soft_after: Vec::new(),
            step_of_desired: vec![None; decisions.desired.len()],
            delete_steps: vec![None; decisions.owned.found.len()],
            desired_by_key: decisions
                .desired
                .iter()
                .enumerate()
                .map(|(index, resource)| (&resource.key, index))
                .collect(),
        };
        graph.add_nodes();
        for index in 0..decisions.desired.len() {
            graph.wait_for_references(index);
            graph.wait_for_replaced_resource(index);
            graph.wait_for_overlapping_subnets(index);
        }
        for index in 0..decisions.owned.found.len() {
            graph.wait_for_users(index);
            graph.wait_for_public_addresses(index);
        }
        graph.wait_for_released_claims();
        graph.add_rules_first();
        graph.delete_alarms_first();
        graph
    }

    /// Adds a step, without dependencies yet, for each desired resource that needs work and for each deletion. A
    /// resource that AWS deletes with its parent needs no step.
    fn add_nodes(&mut self) {
        for (index, action) in self.decisions.actions.iter().enumerate() {
            if !matches!(action, PlannedAction::Same | PlannedAction::Blocked) {
                self.step_of_desired[index] = Some(self.nodes.len());
                self.nodes.push(StepNode::Make(index));
            }
        }

        for index in 0..self.decisions.deletions.len() {
            if self.decisions.deletions[index].is_some() && !self.decisions.is_deleted_with_parent(index) {
                self.delete_steps[index] = Some(self.nodes.len());
                self.nodes.push(StepNode::Delete(index));
            }
        }

        self.after = vec![BTreeSet::new(); self.nodes.len()];
        self.soft_after = vec![BTreeSet::new(); self.nodes.len()];
    }

    /// Returns the step that deletes an observed resource, directly or through its parent.
    fn deleting_step(&self, index: ObservedIndex) -> Option<StepIndex> {
        let mut index = index;
        // Walks up, for example from rule to listener to load balancer. Parents are of earlier kinds, so this ends.
        while self.decisions.deletions[index].is_some() && self.delete_steps[index].is_none() {
            index = self.decisions.owned.deleted_with[index]?;
        }
        self.delete_steps[index]
    }

    fn will_be_created(&self, index: DesiredIndex) -> bool {
        matches!(self.decisions.actions[index], PlannedAction::Create(_) | PlannedAction::Replace(_))
    }

    /// Returns whether the resource is an existing internet gateway that will be attached.
    fn will_be_attached(&self, index: DesiredIndex) -> bool {
        self.decisions.desired[index].key.kind == Kind::InternetGateway
            && matches!(self.decisions.actions[index], PlannedAction::Update(_))
    }

    /// Returns the desired resource that an observed one is matched to.
    fn desired_match(&self, index: ObservedIndex) -> Option<DesiredIndex> {
        match self.decisions.matching.statuses[index] {
            MatchStatus::Kept(desired) => Some(desired),
            _ => None,
        }
    }

    fn add_dependency(&mut self, step: Option<StepIndex>, dependency: Option<StepIndex>) {
        if let (Some(step), Some(dependency)) = (step, dependency)
            && step != dependency
        {
            self.after[step].insert(dependency);
        }
    }

    /// Orders a resource's step after the steps of the resources that it refers to. A creation also waits for the
    /// prerequisites that the resource lists in `needs`.
    fn wait_for_references(&mut self, index: DesiredIndex) {
        let Some(step) = self.step_of_desired[index] else { return };
        let resource = &self.decisions.desired[index];

        let mut prerequisite_keys: Vec<ResourceKey> =
            resource.spec.references().into_iter().filter_map(|reference| reference.key().cloned()).collect();
        if self.will_be_created(index) {
            // An update of a role or a bucket may be denied, which must not hold up the repair of a node.
            let exists = |key: &ResourceKey| self.desired_by_key.get(key).is_some_and(|at| !self.will_be_created(*at));
            let must_wait = |key: &&ResourceKey| !(matches!(key.kind, Kind::Role | Kind::Bucket) && exists(key));
            prerequisite_keys.extend(resource.needs.iter().filter(must_wait).cloned());
        }
        for key in prerequisite_keys {
            let dependency = self.desired_by_key.get(&key).and_then(|prerequisite| self.step_of_desired[*prerequisite]);
            self.add_dependency(Some(step), dependency);
        }
    }

    /// Orders a replacement after the deletion of the old resource, except for kinds whose replacement comes first.
    fn wait_for_replaced_resource(&mut self, index: DesiredIndex) {
        let Some(old) = self.decisions.matching.kept[index] else { return };
        let kind = self.decisions.desired[index].key.kind;
        if self.will_be_created(index) && !creates_before_delete(kind) {
            self.add_dependency(self.step_of_desired[index], self.deleting_step(old));
        }
    }

    /// Orders a deletion after the steps that delete or update the resources that refer to it.
    fn wait_for_users(&mut self, index: ObservedIndex) {
        let Some(deletion) = self.deleting_step(index) else { return };
        let owned = self.decisions.owned;
        let kind = owned.found[index].kind();
        let is_removal = self.decisions.desired.is_empty();
        if is_removal && kind == Kind::NatGateway {
            return self.wait_for_instances(deletion);
        }

        let is_replaced = self.desired_match(index).is_some_and(|desired| self.will_be_created(desired));
        let is_recreated_after_deletion = is_replaced && !creates_before_delete(kind);

        for user in &owned.users[index] {
            if self.decisions.deletions[*user].is_some() {
                self.add_dependency(Some(deletion), self.deleting_step(*user));
                continue;
            }
            let Some(update) = self.updating_step(*user) else { continue };
            match owned.found[*user].kind() {
                // The route's new target exists only after this deletion, so the route has to dangle briefly.
                Kind::Route if is_recreated_after_deletion => {}
                // Any other route is updated first, unless that would form a cycle.
                Kind::Route => self.add_soft_dependency(Some(deletion), Some(update)),
                _ => self.add_dependency(Some(deletion), Some(update)),
            }
        }
    }

    /// Orders a NAT gateway's deletion after the instances that send through it. It does not wait for its routes, which
    /// stay as long as a foreign resource holds their subnet, while the gateway is billed by the hour.
    fn wait_for_instances(&mut self, deletion: StepIndex) {
        for (index, found) in self.decisions.owned.found.iter().enumerate() {
            if found.kind() == Kind::Instance {
                self.add_dependency(Some(deletion), self.deleting_step(index));
            }
        }
    }

    /// Returns the step that updates an observed resource in place, if the plan has one.
    fn updating_step(&self, index: ObservedIndex) -> Option<StepIndex> {
        let desired = self.desired_match(index)?;
        match self.decisions.actions[desired] {
            PlannedAction::Update(_) => self.step_of_desired[desired],
            _ => None,
        }
    }

    fn add_soft_dependency(&mut self, step: Option<StepIndex>, dependency: Option<StepIndex>) {
        if let (Some(step), Some(dependency)) = (step, dependency) {
            self.soft_after[step].insert(dependency);
        }
    }

    /// Deletes an internet gateway after the resources that may hold public addresses in its VPC, because AWS refuses
    /// to detach it while any is in use.
    fn wait_for_public_addresses(&mut self, index: ObservedIndex) {
        let owned = self.decisions.owned;
        let Spec::InternetGateway(gateway) = &owned.found[index].spec else { return };
        let Some(vpc) = gateway.vpc.as_ref().and_then(|vpc| owned.find(Kind::Vpc, vpc)) else { return };
        let Some(gateway_deletion) = self.delete_steps[index] else { return };

        for holder in self.public_address_holders(vpc) {
            self.add_dependency(Some(gateway_deletion), self.deleting_step(holder));
        }
    }

    /// Returns the load balancers, instances and NAT gateways in a VPC's subnets, and the gateways' Elastic IPs.
    fn public_address_holders(&self, vpc: ObservedIndex) -> Vec<ObservedIndex> {
        let owned = self.decisions.owned;
        let kind_of = |index: ObservedIndex| owned.found[index].kind();
        let subnets = owned.users[vpc].iter().copied().filter(|&user| kind_of(user) == Kind::Subnet);

        let mut holders = Vec::new();
        for &subnet_user in subnets.flat_map(|subnet| &owned.users[subnet]) {
            match kind_of(subnet_user) {
                Kind::LoadBalancer | Kind::Instance => holders.push(subnet_user),
                Kind::NatGateway => {
                    holders.push(subnet_user);
                    let used_by_gateway = owned.uses[subnet_user].iter().copied();
                    holders.extend(used_by_gateway.filter(|&used| kind_of(used) == Kind::ElasticIp));
                }
                _ => {}
            }
        }
        holders
    }

    /// Orders a step that claims a unique name, address or attachment after the deletion that releases it.
    fn wait_for_released_claims(&mut self) {
        let owned = self.decisions.owned;
        let mut released_by: BTreeMap<ExclusiveClaim<'_>, Vec<StepIndex>> = BTreeMap::new();
        for (index, found) in owned.found.iter().enumerate() {
            let Some(step) = self.deleting_step(index) else { continue };
            // The replacement of such a resource is created first, so it must not wait for this deletion.
            if creates_before_delete(found.kind()) {
                continue;
            }
            if let Some(claim) = self.released_claim(index) {
                released_by.entry(claim).or_default().push(step);
            }
        }

        for index in 0..self.decisions.desired.len() {
            let takes_claim = self.will_be_created(index) || self.will_be_attached(index);
            if takes_claim && let Some(claim) = self.required_claim(index) {
                for &deletion in released_by.get(&claim).into_iter().flatten() {
                    self.add_dependency(self.step_of_desired[index], Some(deletion));
                }
            }
        }
    }

    /// Orders the creation of a subnet after the deletion of each subnet whose CIDR block overlaps its own.
    fn wait_for_overlapping_subnets(&mut self, index: DesiredIndex) {
        let decisions = self.decisions;
        let Spec::Subnet(new) = &decisions.desired[index].spec else { return };
        if !self.will_be_created(index) {
            return;
        }

        for (old_index, found) in decisions.owned.found.iter().enumerate() {
            let Spec::Subnet(old) = &found.spec else { continue };
            let overlaps = old.cidr.contains(&new.cidr) || new.cidr.contains(&old.cidr);
            if overlaps {
                self.add_dependency(self.step_of_desired[index], self.deleting_step(old_index));
            }
        }
    }

    /// Returns the unique name, address or attachment that becomes free when an observed resource is deleted.
    fn released_claim(&self, index: ObservedIndex) -> Option<ExclusiveClaim<'a>> {
        let owned = self.decisions.owned;
        // A claim names other resources by their desired index, so that it compares equal to a `required_claim`.
        let desired_index =
            |kind, reference: &Reference| owned.find(kind, reference).and_then(|target| self.desired_match(target));
        let found = owned.found[index];
        match &found.spec {
            _ if has_unique_name(found.kind()) => Some(ExclusiveClaim::Name(found.kind(), &found.name)),
            Spec::InternetGateway(gateway) => {
                let vpc = gateway.vpc.as_ref().and_then(|vpc| desired_index(Kind::Vpc, vpc));
                vpc.map(ExclusiveClaim::Gateway)
            }
            Spec::NatGateway(gateway) => {
                desired_index(Kind::ElasticIp, &gateway.address).map(ExclusiveClaim::PublicAddress)
            }
            Spec::Instance(instance) => Some(ExclusiveClaim::Address(instance.address)),
            Spec::GatewayEndpoint(endpoint) => Some(ExclusiveClaim::Service(&endpoint.service)),
            Spec::InterfaceEndpoint(endpoint) => Some(ExclusiveClaim::Service(&endpoint.service)),
            Spec::FlowLog(log) => desired_index(Kind::Vpc, &log.vpc).map(ExclusiveClaim::FlowLog),
            Spec::VolumeAttachment(attachment) => desired_index(Kind::Instance, &attachment.instance)
                .map(|instance| ExclusiveClaim::Device(instance, &attachment.device)),
            _ => None,
        }
    }

    /// Returns the unique name, address or attachment that must be free before a desired resource can take it.
    fn required_claim(&self, index: DesiredIndex) -> Option<ExclusiveClaim<'a>> {
        let resource = &self.decisions.desired[index];
        let desired_index =
            |reference: &Reference| reference.key().and_then(|key| self.desired_by_key.get(key)).copied();
        match &resource.spec {
            _ if has_unique_name(resource.key.kind) => Some(ExclusiveClaim::Name(resource.key.kind, &resource.name)),
            Spec::InternetGateway(gateway) => gateway.vpc.as_ref().and_then(desired_index).map(ExclusiveClaim::Gateway),
            Spec::NatGateway(gateway) => desired_index(&gateway.address).map(ExclusiveClaim::PublicAddress),
            Spec::Instance(instance) => Some(ExclusiveClaim::Address(instance.address)),
            Spec::GatewayEndpoint(endpoint) => Some(ExclusiveClaim::Service(&endpoint.service)),
            Spec::InterfaceEndpoint(endpoint) => Some(ExclusiveClaim::Service(&endpoint.service)),
            Spec::FlowLog(log) => desired_index(&log.vpc).map(ExclusiveClaim::FlowLog),
            Spec::VolumeAttachment(attachment) => {
                desired_index(&attachment.instance).map(|instance| ExclusiveClaim::Device(instance, &attachment.device))
            }
            _ => None,
        }
    }

    /// Deletes the alarms on metrics that the nodes publish before any instance, so that missing data does not fire
    /// them.
    fn delete_alarms_first(&mut self) {
        let deletions = |is_chosen: fn(&Spec) -> bool| -> Vec<StepIndex> {
            let steps = self.decisions.owned.found.iter().zip(&self.delete_steps);
            steps.filter(|(found, _)| is_chosen(&found.spec)).filter_map(|(_, step)| *step).collect()
        };
        // Only the alarms on AWS's own metrics have a `watched` resource.
        let alarms = deletions(|spec| matches!(spec, Spec::Alarm(alarm) if alarm.watched.is_none()));
        for instance in deletions(|spec| matches!(spec, Spec::Instance(_))) {
            self.after[instance].extend(&alarms);
        }
    }

    /// Adds the missing rules of a container (a security group, route table or ACL) before removing its extra ones, so
    /// that traffic that is allowed both before and after is never interrupted.
    fn add_rules_first(&mut self) {
        let additions_by_container = self.rule_additions_by_container();
        for (index, found) in self.decisions.owned.found.iter().enumerate() {
            let is_rule = found.spec.rule_container().is_some();
            if !is_rule {
                continue;
            }
            let container = self.decisions.owned.deleted_with[index].and_then(|parent| self.desired_match(parent));
            let Some(additions) = container.and_then(|container| additions_by_container.get(&container)) else {
                continue;
            };

            // A rule's own replacement must follow its deletion.
            let replacement = self.desired_match(index).and_then(|desired| self.step_of_desired[desired]);
            for &addition in additions {
                if Some(addition) != replacement {
                    self.add_soft_dependency(self.delete_steps[index], Some(addition));
                }
            }
        }
    }

    /// Returns the steps that create rules, by the security group, route table or ACL that contains the rule.
    fn rule_additions_by_container(&self) -> BTreeMap<DesiredIndex, Vec<StepIndex>> {
        let mut additions_by_container: BTreeMap<DesiredIndex, Vec<StepIndex>> = BTreeMap::new();
        for (index, resource) in self.decisions.desired.iter().enumerate() {
            let Some(container_key) = resource.spec.rule_container().and_then(Reference::key) else { continue };
            if self.will_be_created(index)
                && let Some(step) = self.step_of_desired[index]
                && let Some(container) = self.desired_by_key.get(container_key)
            {
                additions_by_container.entry(*container).or_default().push(step);
            }
        }
        additions_by_container
    }
}

/// A name, address or attachment that only one resource can hold at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ExclusiveClaim<'a> {
    Name(Kind, &'a str),
    /// A VPC's internet gateway attachment.
    Gateway(DesiredIndex),
    PublicAddress(DesiredIndex),
    Address(Ipv4Addr),
    Service(&'a str),
    FlowLog(DesiredIndex),
    Device(DesiredIndex, &'a str),
}

/// Returns whether a replacement is created before the old resource is deleted, so that its users always have one.
const fn creates_before_delete(kind: Kind) -> bool {
    matches!(kind, Kind::Certificate)
}

/// Returns whether AWS requires unique names for `kind`. Other kinds have only a `Name` tag.
const fn has_unique_name(kind: Kind) -> bool {
    matches!(kind.identity(), IdentifiedBy::Name) || matches!(kind, Kind::SecurityGroup)
}
