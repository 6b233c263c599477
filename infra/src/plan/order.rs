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
    makes: Vec<Option<StepIndex>>,
    deletes: Vec<Option<StepIndex>>,
    desired_at: HashMap<&'a ResourceKey, DesiredIndex>,
}

impl<'d, 'a> StepGraph<'d, 'a> {
    pub(super) fn of(decisions: &'d PlanDecisions<'a>) -> Self {
        let mut graph = Self {
            decisions,
            nodes: Vec::new(),
            after: Vec::new(),
            soft_after: Vec::new(),
            makes: vec![None; decisions.desired.len()],
            deletes: vec![None; decisions.survey.found.len()],
            desired_at: decisions.desired.iter().enumerate().map(|(at, resource)| (&resource.key, at)).collect(),
        };
        graph.add_nodes();
        for at in 0..decisions.desired.len() {
            graph.wait_for_references(at);
        }
        for at in 0..decisions.survey.found.len() {
            graph.wait_for_users(at);
            graph.wait_for_public_addresses(at);
        }
        graph.wait_for_released_claims();
        graph.add_rules_first();
        graph.delete_alarms_first();
        graph
    }

    fn add_nodes(&mut self) {
        for (at, action) in self.decisions.actions.iter().enumerate() {
            if !matches!(action, PlannedAction::Same | PlannedAction::Blocked) {
                self.makes[at] = Some(self.nodes.len());
                self.nodes.push(StepNode::Make(at));
            }
        }
        for at in 0..self.decisions.deletions.len() {
            if self.decisions.deletions[at].is_some() && !self.decisions.is_deleted_with_parent(at) {
                self.deletes[at] = Some(self.nodes.len());
                self.nodes.push(StepNode::Delete(at));
            }
        }
        self.after = vec![BTreeSet::new(); self.nodes.len()];
        self.soft_after = vec![BTreeSet::new(); self.nodes.len()];
    }

    /// Returns the step that deletes an observed resource, directly or through its parent.
    fn deleting_step(&self, at: ObservedIndex) -> Option<StepIndex> {
        let mut at = at;
        // Walks up, for example from rule to listener to load balancer. Parents are of earlier kinds, so this ends.
        while self.decisions.deletions[at].is_some() && self.deletes[at].is_none() {
            at = self.decisions.survey.deleted_with[at]?;
        }
        self.deletes[at]
    }

    fn will_be_created(&self, at: DesiredIndex) -> bool {
        matches!(self.decisions.actions[at], PlannedAction::Create(_) | PlannedAction::Replace(_))
    }

    /// Returns whether the resource is an existing internet gateway that will be attached.
    fn will_be_attached(&self, at: DesiredIndex) -> bool {
        self.decisions.desired[at].key.kind == Kind::InternetGateway
            && matches!(self.decisions.actions[at], PlannedAction::Update(_))
    }

    /// Returns the desired resource that an observed one is matched to.
    fn successor(&self, at: ObservedIndex) -> Option<DesiredIndex> {
        match self.decisions.matching.statuses[at] {
            MatchStatus::Kept(desired) => Some(desired),
            _ => None,
        }
    }

    fn add_dependency(&mut self, step: Option<StepIndex>, first: Option<StepIndex>) {
        if let (Some(step), Some(first)) = (step, first)
            && step != first
        {
            let _new = self.after[step].insert(first);
        }
    }

    /// Orders a step after the resources that it refers to. A creation also follows its `needs` and the deletion of the
    /// resource that it replaces.
    fn wait_for_references(&mut self, at: DesiredIndex) {
        let Some(step) = self.makes[at] else { return };
        let resource = &self.decisions.desired[at];
        let is_created = self.will_be_created(at);
        let named = resource.spec.references().into_iter().filter_map(|reference| reference.key().cloned());
        let needed = resource.needs.iter().filter(|_| is_created).cloned();
        for key in named.chain(needed) {
            let first = self.desired_at.get(&key).and_then(|at| self.makes[*at]);
            self.add_dependency(Some(step), first);
        }
        if let Some(old) =
            self.decisions.matching.kept[at].filter(|_| is_created && !creates_before_delete(resource.key.kind))
        {
            self.add_dependency(Some(step), self.deleting_step(old));
        }
    }

    /// Orders a deletion after the steps that delete or update the resources that refer to it.
    fn wait_for_users(&mut self, at: ObservedIndex) {
        let Some(step) = self.deleting_step(at) else { return };
        let survey = self.decisions.survey;
        let kind = survey.found[at].kind();
        let replaced = self.successor(at).is_some_and(|desired| self.will_be_created(desired));
        for user in &survey.users[at] {
            if self.decisions.deletions[*user].is_some() {
                self.add_dependency(Some(step), self.deleting_step(*user));
                continue;
            }
            let MatchStatus::Kept(desired) = self.decisions.matching.statuses[*user] else { continue };
            if !matches!(self.decisions.actions[desired], PlannedAction::Update(_)) {
                continue;
            }
            let update = self.makes[desired];
            match survey.found[*user].kind() {
                // A route may dangle briefly, but is updated first if its new target can already exist.
                Kind::Route if replaced && !creates_before_delete(kind) => {}
                Kind::Route => self.add_soft_dependency(Some(step), update),
                _ => self.add_dependency(Some(step), update),
            }
        }
    }

    fn add_soft_dependency(&mut self, step: Option<StepIndex>, first: Option<StepIndex>) {
        if let (Some(step), Some(first)) = (step, first) {
            let _new = self.soft_after[step].insert(first);
        }
    }

    /// An internet gateway cannot be detached while its VPC has public addresses in use.
    fn wait_for_public_addresses(&mut self, at: ObservedIndex) {
        let survey = self.decisions.survey;
        let Spec::InternetGateway(gateway) = &survey.found[at].spec else { return };
        let Some(vpc) = gateway.vpc.as_ref().and_then(|vpc| survey.find(Kind::Vpc, vpc)) else { return };
        let Some(step) = self.deletes[at] else { return };
        let subnets = survey.users[vpc].iter().filter(|user| survey.found[**user].kind() == Kind::Subnet);
        for holder in subnets.flat_map(|subnet| &survey.users[*subnet]) {
            match survey.found[*holder].kind() {
                Kind::NatGateway => {
                    self.add_dependency(Some(step), self.deleting_step(*holder));
                    let addresses = survey.uses[*holder].iter();
                    for address in addresses.filter(|used| survey.found[**used].kind() == Kind::ElasticIp) {
                        self.add_dependency(Some(step), self.deleting_step(*address));
                    }
                }
                Kind::LoadBalancer | Kind::Instance => self.add_dependency(Some(step), self.deleting_step(*holder)),
                _ => {}
            }
        }
    }

    /// Orders a step that claims a unique name, address or attachment after the deletion that releases it.
    fn wait_for_released_claims(&mut self) {
        let survey = self.decisions.survey;
        let mut leaving: BTreeMap<ExclusiveClaim<'_>, Vec<StepIndex>> = BTreeMap::new();
        // Subnets conflict whenever their blocks overlap, which a claim cannot express.
        let mut subnets = Vec::new();
        for (at, found) in survey.found.iter().enumerate() {
            let Some(step) = self.deleting_step(at).filter(|_| !creates_before_delete(found.kind())) else { continue };
            for claim in self.released_claims(at) {
                leaving.entry(claim).or_default().push(step);
            }
            if let Spec::Subnet(subnet) = &found.spec {
                subnets.push((subnet.cidr, step));
            }
        }

        let takers =
            (0..self.decisions.desired.len()).filter(|at| self.will_be_created(*at) || self.will_be_attached(*at));
        for at in takers.collect::<Vec<DesiredIndex>>() {
            let resource = &self.decisions.desired[at];
            let mut first: Vec<StepIndex> = Vec::new();
            for claim in self.required_claims(at) {
                first.extend(leaving.get(&claim).into_iter().flatten());
            }
            if let Spec::Subnet(subnet) = &resource.spec {
                let overlap = |other: &ipnet::Ipv4Net| other.contains(&subnet.cidr) || subnet.cidr.contains(other);
                first.extend(subnets.iter().filter(|(cidr, _)| overlap(cidr)).map(|(_, step)| *step));
            }
            for step in first {
                self.add_dependency(self.makes[at], Some(step));
            }
        }
    }

    fn released_claims(&self, at: ObservedIndex) -> Vec<ExclusiveClaim<'a>> {
        let survey = self.decisions.survey;
        let key_of = |kind, reference: &Reference| survey.find(kind, reference).and_then(|named| self.successor(named));
        let found = survey.found[at];
        match &found.spec {
            _ if has_unique_name(found.kind()) => vec![ExclusiveClaim::Name(found.kind(), &found.name)],
            Spec::InternetGateway(gateway) => {
                let vpc = gateway.vpc.as_ref().and_then(|vpc| key_of(Kind::Vpc, vpc));
                vpc.map(ExclusiveClaim::Gateway).into_iter().collect()
            }
            Spec::NatGateway(gateway) => {
                key_of(Kind::ElasticIp, &gateway.address).map(ExclusiveClaim::PublicAddress).into_iter().collect()
            }
            Spec::Instance(instance) => vec![ExclusiveClaim::Address(instance.address)],
            Spec::GatewayEndpoint(endpoint) => vec![ExclusiveClaim::Service(&endpoint.service)],
            Spec::InterfaceEndpoint(endpoint) => vec![ExclusiveClaim::Service(&endpoint.service)],
            Spec::FlowLog(log) => key_of(Kind::Vpc, &log.vpc).map(ExclusiveClaim::FlowLog).into_iter().collect(),
            Spec::VolumeAttachment(attachment) => key_of(Kind::Instance, &attachment.instance)
                .map(|instance| ExclusiveClaim::Device(instance, &attachment.device))
                .into_iter()
                .collect(),
            _ => Vec::new(),
        }
    }

    fn required_claims(&self, at: DesiredIndex) -> Vec<ExclusiveClaim<'a>> {
        let resource = &self.decisions.desired[at];
        let desired = |reference: &Reference| reference.key().and_then(|key| self.desired_at.get(key)).copied();
        let mut claims = Vec::new();
        match &resource.spec {
            _ if has_unique_name(resource.key.kind) => {
                claims.push(ExclusiveClaim::Name(resource.key.kind, &resource.name));
            }
            Spec::InternetGateway(gateway) => {
                claims.extend(gateway.vpc.as_ref().and_then(desired).map(ExclusiveClaim::Gateway));
            }
            Spec::NatGateway(gateway) => claims.extend(desired(&gateway.address).map(ExclusiveClaim::PublicAddress)),
            Spec::Instance(instance) => claims.push(ExclusiveClaim::Address(instance.address)),
            Spec::GatewayEndpoint(endpoint) => claims.push(ExclusiveClaim::Service(&endpoint.service)),
            Spec::InterfaceEndpoint(endpoint) => claims.push(ExclusiveClaim::Service(&endpoint.service)),
            Spec::FlowLog(log) => claims.extend(desired(&log.vpc).map(ExclusiveClaim::FlowLog)),
            Spec::VolumeAttachment(attachment) => {
                claims.extend(desired(&attachment.instance).map(|at| ExclusiveClaim::Device(at, &attachment.device)));
            }
            _ => {}
        }
        claims
    }

    /// Deletes the alarms on the nodes' own metrics before any instance, whose silence would raise them.
    fn delete_alarms_first(&mut self) {
        let deletions = |is_chosen: fn(&Spec) -> bool| -> Vec<StepIndex> {
            let all = self.decisions.survey.found.iter().zip(&self.deletes);
            all.filter(|(found, _)| is_chosen(&found.spec)).filter_map(|(_, step)| *step).collect()
        };
        let alarms = deletions(|spec| matches!(spec, Spec::Alarm(alarm) if alarm.watched.is_none()));
        for instance in deletions(|spec| matches!(spec, Spec::Instance(_))) {
            self.after[instance].extend(&alarms);
        }
    }

    /// Adds the missing entries of a group, route table or ACL before removing its extra ones, so that traffic that is
    /// allowed both before and after is never interrupted.
    fn add_rules_first(&mut self) {
        let mut made: BTreeMap<DesiredIndex, Vec<StepIndex>> = BTreeMap::new();
        for (at, resource) in self.decisions.desired.iter().enumerate().filter(|(at, _)| self.will_be_created(*at)) {
            if let (Some(parent), Some(step)) = (resource.spec.rule_container(), self.makes[at])
                && let Some(parent) = parent.key().and_then(|key| self.desired_at.get(key))
            {
                made.entry(*parent).or_default().push(step);
            }
        }
        for (at, found) in self.decisions.survey.found.iter().enumerate() {
            let Some(parent) = self.decisions.survey.deleted_with[at].filter(|_| found.spec.rule_container().is_some())
            else {
                continue;
            };
            let own = self.successor(at);
            for first in self.successor(parent).and_then(|parent| made.get(&parent)).into_iter().flatten() {
                if own.is_none_or(|own| self.makes[own] != Some(*first)) {
                    self.add_soft_dependency(self.deletes[at], Some(*first));
                }
            }
        }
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
