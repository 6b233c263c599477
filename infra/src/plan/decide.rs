//! Decides the action for each desired and each observed resource, with its reason.
//!
//! A replacement cascades to the resources that cannot exist without the replaced one; other dependents are updated
//! afterwards. Undesired volumes and parameters may hold data, so they are reported and kept. `order` sorts the steps.

use super::compare::{describe_difference, differences};
use super::matching::{DesiredIndex, MatchStatus, Matching, is_default_group};
use super::owned::{ObservedIndex, OwnedResources};
use super::{FieldDifference, PlanNote};
use crate::observed::ResourceStatus;
use crate::resource::{DesiredResource, FieldValue, Kind, OnChange, Reference, ResourceKey, Spec};

/// The planned action for a desired resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PlannedAction {
    /// Create the resource, for the given reason.
    Create(String),
    /// Delete and recreate the resource, for the given reason.
    Replace(String),
    /// Update the resource's differing fields in place.
    Update(Vec<FieldDifference>),
    /// Wait until the resource leaves the given pending state.
    Await(String),
    /// No change is needed.
    Same,
    /// A blocker prevents the resource's creation or use.
    Blocked,
}

impl PlannedAction {
    /// Whether the resource exists and is not replaced.
    pub(super) const fn keeps_resource(&self) -> bool {
        matches!(self, Self::Same | Self::Update(_) | Self::Await(_))
    }
}

/// The planned actions, not yet ordered.
pub(super) struct PlanDecisions<'a> {
    pub(super) desired: &'a [DesiredResource],
    pub(super) owned: &'a OwnedResources<'a>,
    pub(super) matching: &'a Matching,
    /// The action for each desired resource, indexed like `desired`.
    pub(super) actions: Vec<PlannedAction>,
    /// The reason for deleting each observed resource; `None` if it stays.
    pub(super) deletions: Vec<Option<String>>,
    pub(super) notes: Vec<PlanNote>,
    /// Each observed resource's settings, with references to kept resources translated to keys.
    specs: Vec<Spec>,
}

impl<'a> PlanDecisions<'a> {
    /// Decides all actions. Missing resources for which `blocked` is true are not created.
    pub(super) fn between(
        desired: &'a [DesiredResource],
        owned: &'a OwnedResources<'a>,
        matching: &'a Matching,
        blocked: &dyn Fn(&DesiredResource) -> bool,
    ) -> Self {
        let mut decisions = Self {
            desired,
            owned,
            matching,
            actions: Vec::with_capacity(desired.len()),
            deletions: vec![None; owned.found.len()],
            notes: Vec::new(),
            specs: (0..owned.found.len()).map(|index| matching.spec_with_keys(owned, desired, index)).collect(),
        };

        for (index, resource) in desired.iter().enumerate() {
            let action = match matching.kept[index] {
                Some(found) if matching.is_ambiguous(found) => PlannedAction::Blocked,
                Some(found) => decisions.decide_existing(index, found),
                None if blocked(resource) => PlannedAction::Blocked,
                None => decisions.decide_missing(index),
            };
            decisions.actions.push(action);
        }

        decisions.delete_undesired();
        decisions.cascade();
        decisions
    }

    /// Deletes all the cluster's resources, except volumes and parameters if `keep_data`.
    pub(super) fn removal(owned: &'a OwnedResources<'a>, matching: &'a Matching, keep_data: bool) -> Self {
        let mut decisions = Self {
            desired: &[],
            owned,
            matching,
            actions: Vec::new(),
            deletions: vec![None; owned.found.len()],
            notes: Vec::new(),
            specs: Vec::new(),
        };
        for (index, found) in owned.found.iter().enumerate() {
            if let ResourceStatus::Deleting { state } = &found.condition {
                decisions.note_found(index, format!("it is already being deleted ({state})"));
            } else if keep_data && may_hold_data(found.kind()) {
                decisions.note_found(index, "it is kept, because it holds data".to_owned());
            } else {
                // The resource itself is not being deleted, so this status comes from its parent.
                let is_parent_being_deleted = matching.statuses[index] == MatchStatus::Deleting;
                if !is_parent_being_deleted && !decisions.attaches_retained_volume(index) {
                    decisions.deletions[index] = Some("the cluster is being removed".to_owned());
                }
            }
        }
        decisions
    }

    /// Forces the replacement of a resource that would otherwise be kept.
    pub(super) fn replace(&mut self, key: &ResourceKey, why: &str) {
        let Some(index) = self.desired.iter().position(|resource| resource.key == *key) else { return };
        if self.actions[index].keeps_resource() {
            self.actions[index] = PlannedAction::Replace(why.to_owned());
            self.cascade();
        }
    }

    /// Returns the action for a desired resource that exists, and adds a note for each problem that it leaves alone.
    fn decide_existing(&mut self, index: DesiredIndex, found_index: ObservedIndex) -> PlannedAction {
        let resource = &self.desired[index];
        let found = self.owned.found[found_index];
        let differing = differences(resource, found, &self.specs[found_index]);

        // A volume may hold data, and a default security group lives as long as its VPC.
        let is_irreplaceable = resource.key.kind == Kind::Volume || is_default_group(&found.spec);
        if let ResourceStatus::Failed { reason } = &found.condition {
            if !is_irreplaceable {
                return PlannedAction::Replace(format!("it failed: {reason}"));
            }
            self.note(index, format!("it failed: {reason}; it is replaced only on request"));
        }
        let immutable_change = differing.iter().find(|difference| difference.on_change == OnChange::Replace);
        if let Some(difference) = immutable_change
            && !is_irreplaceable
        {
            return PlannedAction::Replace(format!(
                "{}, which cannot be changed in place",
                describe_difference(difference)
            ));
        }

        let (report_only, changes): (Vec<_>, Vec<_>) =
            differing.into_iter().partition(|difference| difference.on_change == OnChange::Leave);
        for difference in &report_only {
            self.note(index, format!("{}; it is left as it is", describe_difference(difference)));
        }

        if !changes.is_empty() {
            return PlannedAction::Update(changes);
        }
        match &found.condition {
            ResourceStatus::Pending { state } => PlannedAction::Await(state.clone()),
            _ => PlannedAction::Same,
        }
    }

    /// Returns the action that creates a missing resource. Its reason names any predecessor that is being deleted.
    fn decide_missing(&self, index: DesiredIndex) -> PlannedAction {
        let Some(predecessor) = self.matching.deleting.get(&index) else {
            return PlannedAction::Create("it does not exist".to_owned());
        };
        let found = self.owned.found[*predecessor];
        let state = match &found.condition {
            ResourceStatus::Deleting { state } => state,
            _ => "together with its parent resource",
        };
        PlannedAction::Create(format!("{} is being deleted ({state})", found.id))
    }

    /// Marks duplicate and undesired resources for deletion.
    fn delete_undesired(&mut self) {
        for index in 0..self.owned.found.len() {
            let found = self.owned.found[index];
            let why = match self.matching.statuses[index] {
                MatchStatus::Kept(_) | MatchStatus::Deleting => continue,
                MatchStatus::Duplicate(_) if self.matching.is_ambiguous(index) => continue,
                MatchStatus::Duplicate(kept) => {
                    let users = self.owned.dependents(kept);
                    let kept_id = &self.owned.found[kept].id;
                    match users {
                        0 => format!("a duplicate; {kept_id} is kept"),
                        1 => format!("a duplicate; {kept_id} is in use by 1 resource"),
                        _ => format!("a duplicate; {kept_id} is in use by {users} resources"),
                    }
                }
                MatchStatus::Extra => "not part of the cluster".to_owned(),
            };
            if may_hold_data(found.kind()) {
                self.note_found(index, format!("{why}; it is kept, because it may hold data"));
            } else if !self.stays_with_parent(index) {
                self.deletions[index] = Some(why);
            }
        }
    }

    /// Returns whether an undesired resource is left alone because its parent stays.
    fn stays_with_parent(&self, index: ObservedIndex) -> bool {
        let found = self.owned.found[index];
        let parent = self.owned.deleted_with[index];
        let parent_stays = parent.is_none_or(|parent| self.deletions[parent].is_none());
        match &found.spec {
            // Objects that kvctl does not ask for are the user's data.
            Spec::Object(_) => parent_stays,
            // AWS deletes a default security group only together with its VPC.
            Spec::SecurityGroup(group) if group.default => parent_stays,
            // A default group that stays only for that reason keeps its rules too.
            Spec::SecurityGroupRule(_) => {
                let is_undesired_default =
                    |group: ObservedIndex| is_default_group(&self.owned.found[group].spec) && !self.is_desired(group);
                parent_stays && parent.is_some_and(is_undesired_default)
            }
            // Deleting an association moves the subnet to the VPC's default ACL. An ACL that the cluster does not own
            // may be that default already.
            Spec::NetworkAclAssociation(association) => {
                let is_foreign_acl = self.owned.find(Kind::NetworkAcl, &association.acl).is_none();
                parent_stays && is_foreign_acl
            }
            Spec::VolumeAttachment(_) => self.attaches_retained_volume(index),
            _ => false,
        }
    }

    /// Returns whether a resource attaches an undesired but retained volume to an instance that stays.
    fn attaches_retained_volume(&self, index: ObservedIndex) -> bool {
        let Spec::VolumeAttachment(attachment) = &self.owned.found[index].spec else { return false };
        let is_volume_retained = self
            .owned
            .find(Kind::Volume, &attachment.volume)
            .is_some_and(|volume| !self.is_desired(volume) && self.deletions[volume].is_none());
        // An attachment is deleted with its instance.
        let instance = self.owned.deleted_with[index];
        let instance_stays = instance.is_none_or(|instance| self.deletions[instance].is_none());
        is_volume_retained && instance_stays
    }

    fn is_desired(&self, index: ObservedIndex) -> bool {
        matches!(self.matching.statuses[index], MatchStatus::Kept(_))
    }

    /// Returns whether a resource is deleted together with its parent, and so needs no step.
    pub(super) fn is_deleted_with_parent(&self, index: ObservedIndex) -> bool {
        let Some(parent) = self.owned.deleted_with[index].filter(|parent| self.deletions[*parent].is_some()) else {
            return false;
        };
        if self.owned.found[index].kind() != Kind::SecurityGroupRule {
            return true;
        }

        // AWS refuses to delete a group that another group's rule refers to, and two groups may refer to each other.
        // Such a rule therefore gets a step of its own.
        let refers_to_other_deleted_group =
            self.owned.uses[index].iter().any(|used| *used != parent && self.deletions[*used].is_some());
        !refers_to_other_deleted_group
    }

    /// Cascades replacements and deletions to the resources that refer to the affected ones.
    pub(super) fn cascade(&mut self) {
        // Replacing a resource deletes the existing one.
        for (index, action) in self.actions.iter().enumerate() {
            if let (PlannedAction::Replace(why), Some(found)) = (action, self.matching.kept[index])
                && self.deletions[found].is_none()
            {
                self.deletions[found] = Some(why.clone());
            }
        }

        // Each deletion may force the replacement of a resource that refers to it, which is a further deletion.
        let mut pending: Vec<ObservedIndex> =
            (0..self.deletions.len()).filter(|index| self.deletions[*index].is_some()).collect();
        while let Some(deleted) = pending.pop() {
            for user in self.owned.users[deleted].clone() {
                let Some(why) = self.cascade_to_dependent(deleted, user) else { continue };
                if let MatchStatus::Kept(index) = self.matching.statuses[user] {
                    self.actions[index] = PlannedAction::Replace(why.clone());
                }
                self.deletions[user] = Some(why);
                pending.push(user);
            }
        }
    }

    /// Applies a deletion to `user`, a kept resource that refers to `deleted`. Returns a reason if `user` must be
    /// replaced, and otherwise records any update that it needs.
    fn cascade_to_dependent(&mut self, deleted: ObservedIndex, user: ObservedIndex) -> Option<String> {
        let MatchStatus::Kept(desired_user) = self.matching.statuses[user] else { return None };
        let is_already_deleted = self.deletions[user].is_some();
        // A volume may hold data, so no cascade replaces it.
        if is_already_deleted || self.desired[desired_user].key.kind == Kind::Volume {
            return None;
        }

        let deleted_name = self.label(deleted);
        if self.owned.deleted_with[user] == Some(deleted) {
            return Some(format!("it is deleted together with {deleted_name}"));
        }

        // A deleted resource that is still desired is being replaced, so the fields that refer to it need its new id.
        let MatchStatus::Kept(replaced) = self.matching.statuses[deleted] else { return None };
        let reference = Reference::Key(self.desired[replaced].key.clone());
        let Some(changes) = self.reference_updates(user, &reference) else {
            return Some(format!("it refers to {deleted_name}, which is being replaced"));
        };
        self.add_changes(desired_user, changes);
        None
    }

    /// Returns the updates of the fields of `user` that hold `reference`, or `None` if one cannot change in place.
    fn reference_updates(&self, user: ObservedIndex, reference: &Reference) -> Option<Vec<FieldDifference>> {
        // The reference is matched by key, but the change shows the observed id as its old value.
        let fields_with_keys = self.specs[user].fields();
        let field_pairs = fields_with_keys.iter().zip(self.owned.found[user].spec.fields());
        let mut changes = Vec::new();
        for (field, observed) in field_pairs.filter(|(field, _)| refers_to(&field.value, reference)) {
            match field.on_change {
                OnChange::Replace => return None,
                OnChange::Configure => changes.push(FieldDifference {
                    field: field.name.to_owned(),
                    from: observed.value.to_string(),
                    to: field.value.to_string(),
                    on_change: OnChange::Configure,
                }),
                OnChange::Leave => {}
            }
        }
        Some(changes)
    }

    /// Plans `changes` as an update of a resource. A field that already has a planned change keeps that one.
    fn add_changes(&mut self, index: DesiredIndex, changes: Vec<FieldDifference>) {
        if changes.is_empty() {
            return;
        }
        if let PlannedAction::Update(planned) = &mut self.actions[index] {
            for change in changes {
                if planned.iter().all(|earlier| earlier.field != change.field) {
                    planned.push(change);
                }
            }
        } else {
            self.actions[index] = PlannedAction::Update(changes);
        }
    }

    /// Returns the name of an observed resource for messages.
    pub(super) fn label(&self, index: ObservedIndex) -> String {
        match self.matching.statuses[index] {
            MatchStatus::Kept(desired) => self.desired[desired].key.to_string(),
            _ => format!("{} {}", self.owned.found[index].kind().noun(), self.owned.found[index].id),
        }
    }

    fn note(&mut self, index: DesiredIndex, text: String) {
        let resource = &self.desired[index];
        self.notes.push(PlanNote { key: resource.key.clone(), name: resource.name.clone(), text });
    }

    fn note_found(&mut self, index: ObservedIndex, text: String) {
        let found = self.owned.found[index];
        self.notes.push(PlanNote {
            key: ResourceKey::new(found.kind(), found.id.clone()),
            name: found.name.clone(),
            text,
        });
    }
}

const fn may_hold_data(kind: Kind) -> bool {
    matches!(kind, Kind::Volume | Kind::Parameter)
}

fn refers_to(value: &FieldValue, reference: &Reference) -> bool {
    match value {
        FieldValue::Reference(target) => target == reference,
        FieldValue::References(targets) => targets.contains(reference),
        FieldValue::Unknown
        | FieldValue::Absent
        | FieldValue::Text(_)
        | FieldValue::Flag(_)
        | FieldValue::Number(_)
        | FieldValue::Texts(_) => false,
    }
}
