//! The state of the fake cloud, with one method for each `Cloud` operation.
//!
//! `guards` checks preconditions and `view` builds observations. Every operation passes through
//! [`FakeCloudState::call`], which injects the faults.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::defaults;
use super::faults::{CloudFaults, FaultRng};
use super::guards;
use super::resource::FakeResource;
use super::times;
use crate::observed::ResourceStatus;
use crate::provider::{CloudFailure, FailureClass, ResourceHolder, ResourceIds};
use crate::resource::{
    CLUSTER_TAG, DesiredResource, IdentifiedBy, Kind, ROLE_TAG, Reference, SecurityGroup, Spec, Tags,
};

/// The side effect of a call, which determines the failure class of a lost response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FakeCallEffect {
    Read,
    Idempotent,
    Create,
}

/// A remnant of a deleted resource that temporarily blocks other deletions.
#[derive(Debug, Clone)]
pub(super) struct LingeringHold {
    /// Ids of the resources whose deletion is blocked.
    pub(super) holds: Vec<String>,
    /// A description of the blocking resource, for messages.
    pub(super) what: String,
    pub(super) until: Duration,
}

/// The in-memory state of the fake cloud.
#[derive(Debug, Clone)]
pub(crate) struct FakeCloudState {
    /// The injected faults, which a test may change at any time.
    pub faults: CloudFaults,
    pub(super) now: Duration,
    pub(super) resources: BTreeMap<String, FakeResource>,
    pub(super) lingering_holds: Vec<LingeringHold>,
    /// Deleted resources that stale reads may still return, each until the given time.
    pub(super) recently_deleted: Vec<(FakeResource, Duration)>,
    pub(super) rng: FaultRng,
    /// The times at which a deletion completes or a remnant expires. Scanning all resources at every step would
    /// dominate the simulation's run time.
    expiry_times: BTreeSet<Duration>,
    tokens: BTreeMap<String, (Spec, Tags, String)>,
    calls: BTreeMap<String, u64>,
    changes: u64,
    last_id: u64,
}

impl FakeCloudState {
    /// Creates a fake cloud without resources.
    #[must_use]
    pub(crate) fn new(seed: u64, faults: CloudFaults) -> Self {
        Self {
            faults,
            now: Duration::ZERO,
            resources: BTreeMap::new(),
            lingering_holds: Vec::new(),
            recently_deleted: Vec::new(),
            rng: FaultRng::new(seed),
            expiry_times: BTreeSet::new(),
            tokens: BTreeMap::new(),
            calls: BTreeMap::new(),
            changes: 0,
            last_id: 0,
        }
    }

    /// Returns the simulated time.
    #[must_use]
    pub(crate) const fn now(&self) -> Duration {
        self.now
    }

    /// Advances the simulated time to `now`, unless it is already later.
    pub(crate) fn advance_to(&mut self, now: Duration) {
        self.now = self.now.max(now);
        let now = self.now;
        if self.expiry_times.first().is_none_or(|end| *end > now) {
            return;
        }
        self.expiry_times = self.expiry_times.split_off(&(now + Duration::from_nanos(1)));
        let ended: Vec<String> = self
            .resources
            .values()
            .filter(|stored| stored.deleted_at.is_some_and(|gone| gone <= now))
            .map(|stored| stored.id.clone())
            .collect();
        ended.iter().for_each(|id| self.remove(id));
        self.lingering_holds.retain(|hold| now < hold.until);
        self.recently_deleted.retain(|(_, until)| now < *until);
    }

    /// Returns all resources, including foreign ones.
    pub(crate) fn resources(&self) -> impl Iterator<Item = &FakeResource> {
        self.resources.values()
    }

    /// Inserts a resource directly, bypassing checks and faults.
    pub(crate) fn put(&mut self, stored: FakeResource) {
        self.resources.insert(stored.id.clone(), stored);
    }

    /// Removes a resource and its children directly, bypassing checks and faults.
    pub(crate) fn take(&mut self, id: &str) -> Option<FakeResource> {
        let stored = self.resources.get(id).cloned();
        self.remove(id);
        self.recently_deleted.retain(|(deleted, _)| deleted.id != id);
        stored
    }

    /// Returns the number of mutating calls so far.
    #[must_use]
    pub(crate) const fn changes(&self) -> u64 {
        self.changes
    }

    pub(super) fn call<T>(
        &mut self,
        action: &str,
        effect: FakeCallEffect,
        run: impl FnOnce(&mut Self) -> Result<T, CloudFailure>,
    ) -> Result<T, CloudFailure> {
        *self.calls.entry(action.to_owned()).or_default() += 1;
        if effect != FakeCallEffect::Read {
            self.changes += 1;
        }

        let lost = if effect == FakeCallEffect::Create { FailureClass::Unknown } else { FailureClass::Transient };
        if self.faults.denied.contains(action) {
            return Err(cloud_failure(action, "UnauthorizedOperation", FailureClass::Denied));
        }
        if self.rng.permille(self.faults.throttled) {
            return Err(cloud_failure(action, "RequestLimitExceeded", FailureClass::Throttled));
        }
        if self.rng.permille(self.faults.transient) {
            return Err(cloud_failure(action, "Unavailable", FailureClass::Transient));
        }
        if self.rng.permille(self.faults.lost_requests) {
            return Err(cloud_failure(action, "timeout", lost));
        }

        let response = run(self)?;
        if self.rng.permille(self.faults.lost_replies) {
            return Err(cloud_failure(action, "connection", lost));
        }
        Ok(response)
    }

    /// See [`Cloud::create`](crate::provider::Cloud::create).
    ///
    /// # Errors
    ///
    /// An injected fault or a failed precondition.
    pub(crate) fn create(
        &mut self,
        resource: &DesiredResource,
        ids: &ResourceIds,
        token: &str,
    ) -> Result<String, CloudFailure> {
        let action = action_name("Create", resource.key.kind);
        self.call(&action, FakeCallEffect::Create, |world| world.make(&action, resource, ids, token))
    }

    fn make(
        &mut self,
        action: &str,
        resource: &DesiredResource,
        ids: &ResourceIds,
        token: &str,
    ) -> Result<String, CloudFailure> {
        let spec = self.resolved(action, &resource.spec, ids)?;
        let takes_token = defaults::accepts_client_token(resource.key.kind);
        if takes_token && let Some((earlier, tags, id)) = self.tokens.get(token) {
            return match (earlier, tags) == (&spec, &resource.tags) {
                true => Ok(id.clone()),
                false => Err(cloud_failure(action, "IdempotentParameterMismatch", FailureClass::Invalid)),
            };
        }
        if let Some(id) = self.reuse_existing(&spec) {
            return Ok(id);
        }

        guards::check_create(self, action, &resource.name, &spec)?;
        self.replace_association(&spec);

        let id = self.new_id(&resource.name, &spec);
        let kind = resource.key.kind;
        let slow = self.faults.slow;
        let stored = FakeResource {
            id: id.clone(),
            name: resource.name.clone(),
            tags: if kind.takes_tags() { resource.tags.clone() } else { Tags::new() },
            failure_reason: guards::failure_reason(self, &spec),
            spec: defaults::initial_spec(spec.clone()),
            created_at: self.now,
            visible_at: self.now + self.rng.up_to(self.faults.invisible),
            ready_at: self.now + if slow { times::creation_delay(kind, &mut self.rng) } else { Duration::ZERO },
            deleted_at: None,
            stale_version: None,
        };

        self.resources.insert(id.clone(), stored);
        self.add_implicit_resources(&id);
        if takes_token {
            self.tokens.insert(token.to_owned(), (spec, resource.tags.clone(), id.clone()));
        }
        Ok(id)
    }

    /// Adopts a default group, or overwrites an object or registration, and returns its id.
    fn reuse_existing(&mut self, spec: &Spec) -> Option<String> {
        match spec {
            Spec::SecurityGroup(SecurityGroup { default: true, .. }) => {
                let id = self.resources.values().find(|stored| stored.has_same_identity(spec))?.id.clone();
                let rules: Vec<String> = self.children(&id);
                rules.iter().for_each(|rule| self.remove(rule));
                Some(id)
            }
            Spec::Object(_) | Spec::TargetRegistration(_) => {
                let stored = self.resources.values_mut().find(|stored| stored.has_same_identity(spec))?;
                stored.spec = spec.clone();
                Some(stored.id.clone())
            }
            _ => None,
        }
    }

    /// A subnet has one ACL association at a time; switching it gives a new id.
    fn replace_association(&mut self, spec: &Spec) {
        if matches!(spec, Spec::NetworkAclAssociation(_)) {
            self.resources.retain(|_, stored| !stored.has_same_identity(spec));
        }
    }

    /// Adds the default group and rules that AWS creates implicitly.
    fn add_implicit_resources(&mut self, id: &str) {
        let Some(stored) = self.resources.get(id).cloned() else { return };
        let mut add = |id: String, name: &str, spec: Spec| {
            let implicit =
                FakeResource { id: id.clone(), name: name.to_owned(), tags: Tags::new(), spec, ..stored.clone() };
            self.resources.insert(id, implicit);
        };
        match &stored.spec {
            Spec::Vpc(_) => {
                let group = format!("sg-default-of-{id}");
                add(group.clone(), "default", defaults::default_group(id));
                add(format!("sgr-in-of-{group}"), "", defaults::rule_from_itself(&group));
                add(format!("sgr-out-of-{group}"), "", defaults::rule_to_all(&group));
            }
            Spec::SecurityGroup(_) => add(format!("sgr-out-of-{id}"), "", defaults::rule_to_all(id)),
            _ => {}
        }
    }

    fn new_id(&mut self, name: &str, spec: &Spec) -> String {
        self.last_id += 1;
        defaults::generate_id(name, spec, self.last_id)
    }

    /// See [`Cloud::find`](crate::provider::Cloud::find).
    ///
    /// # Errors
    ///
    /// An injected fault or an unresolved reference.
    pub(crate) fn find(&mut self, resource: &DesiredResource, ids: &ResourceIds) -> Result<Vec<String>, CloudFailure> {
        let action = action_name("Describe", resource.key.kind);
        self.call(&action, FakeCallEffect::Read, |world| {
            let spec = world.resolved(&action, &resource.spec, ids)?;
            let same = |stored: &FakeResource| {
                stored.kind() == resource.key.kind
                    && match resource.key.kind.identity() {
                        _ if matches!(&spec, Spec::SecurityGroup(group) if group.default) => {
                            stored.has_same_identity(&spec)
                        }
                        IdentifiedBy::Content => stored.has_same_identity(&spec),
                        IdentifiedBy::Name => stored.name == resource.name && same_tag(stored, resource, CLUSTER_TAG),
                        IdentifiedBy::Tag => {
                            same_tag(stored, resource, CLUSTER_TAG) && same_tag(stored, resource, ROLE_TAG)
                        }
                    }
            };

            let candidates: Vec<String> = world
                .resources
                .values()
                .filter(|stored| stored.deleted_at.is_none() && same(stored))
                .map(|stored| stored.id.clone())
                .collect();
            Ok(candidates.into_iter().filter(|id| world.is_visible(id)).collect())
        })
    }

    /// See [`Cloud::configure`](crate::provider::Cloud::configure). It always applies all settings.
    ///
    /// # Errors
    ///
    /// An injected fault or a failed precondition.
    pub(crate) fn configure(
        &mut self,
        id: &str,
        resource: &DesiredResource,
        ids: &ResourceIds,
    ) -> Result<(), CloudFailure> {
        let action = action_name("Modify", resource.key.kind);
        self.call(&action, FakeCallEffect::Idempotent, |world| {
            let spec = world.resolved(&action, &resource.spec, ids)?;
            if !world.is_visible(id) {
                return Err(cloud_failure(&action, "NotFound", FailureClass::Gone));
            }
            guards::check_configure(world, &action, id, &spec)?;
            let until = world.now + world.rng.up_to(world.faults.stale);
            if let Some(stored) = world.resources.get_mut(id) {
                let spec = defaults::updated_spec(&stored.spec, spec);
                let mut tags = stored.tags.clone();
                if stored.kind().takes_tags() {
                    tags.extend(resource.tags.clone());
                }
                if (&spec, &tags) != (&stored.spec, &stored.tags) {
                    let old_spec = std::mem::replace(&mut stored.spec, spec);
                    let old_tags = std::mem::replace(&mut stored.tags, tags);
                    stored.stale_version = Some((old_spec, old_tags, until));
                }
            }
            Ok(())
        })
    }

    /// See [`Cloud::condition`](crate::provider::Cloud::condition).
    ///
    /// # Errors
    ///
    /// An injected fault.
    pub(crate) fn condition(&mut self, kind: Kind, id: &str) -> Result<ResourceStatus, CloudFailure> {
        self.call(&action_name("Describe", kind), FakeCallEffect::Read, |world| {
            if !world.is_visible(id) {
                return Ok(ResourceStatus::Gone);
            }
            let now = world.now;
            Ok(world.resources.get(id).map_or(ResourceStatus::Gone, |stored| stored.condition(now)))
        })
    }

    /// See [`Cloud::delete`](crate::provider::Cloud::delete).
    ///
    /// # Errors
    ///
    /// An injected fault or a failed precondition.
    pub(crate) fn delete(&mut self, kind: Kind, id: &str) -> Result<(), CloudFailure> {
        let action = action_name("Delete", kind);
        self.call(&action, FakeCallEffect::Idempotent, |world| {
            if !world.is_visible(id) {
                return Err(cloud_failure(&action, "NotFound", FailureClass::Gone));
            }
            guards::check_delete(world, &action, id)?;
            world.start_deletion(kind, id);
            Ok(())
        })
    }

    fn start_deletion(&mut self, kind: Kind, id: &str) {
        let slow = self.faults.slow;
        let deletion_time = if slow { times::deletion_delay(kind, &mut self.rng) } else { Duration::ZERO };
        let hold_time = if slow { times::lingering_hold_duration(kind, &mut self.rng) } else { Duration::ZERO };
        let now = self.now;
        if let Some(hold) = guards::lingering_hold(self, id, now + deletion_time + hold_time) {
            self.expiry_times.insert(hold.until);
            self.lingering_holds.push(hold);
        }
        if let Some(stored) = self.resources.get_mut(id) {
            self.expiry_times.insert(*stored.deleted_at.get_or_insert(now + deletion_time));
        }
        // A load balancer's listeners disappear at once, even while its own deletion is pending.
        if kind == Kind::LoadBalancer {
            self.children(id).iter().for_each(|child| self.remove(child));
        }
        self.advance_to(now);
    }

    /// See [`Cloud::holders`](crate::provider::Cloud::holders).
    ///
    /// # Errors
    ///
    /// An injected fault.
    pub(crate) fn holders(&mut self, kind: Kind, id: &str) -> Result<Vec<ResourceHolder>, CloudFailure> {
        self.call(&action_name("Describe", kind), FakeCallEffect::Read, |world| Ok(guards::find_holders(world, id)))
    }

    /// Removes a resource with its children and attachments.
    pub(super) fn remove(&mut self, id: &str) {
        for child in self.children(id) {
            self.remove(&child);
        }
        if let Some(stored) = self.resources.remove(id)
            && !self.faults.stale.is_zero()
        {
            let until = self.now + self.rng.up_to(self.faults.stale);
            self.expiry_times.insert(until);
            self.recently_deleted.push((FakeResource { deleted_at: None, ..stored }, until));
        }
    }

    /// Returns the ids of the resources that are deleted together with `id`.
    fn children(&self, id: &str) -> Vec<String> {
        self.resources
            .values()
            .filter(|stored| defaults::is_deleted_with(stored, id))
            .map(|stored| stored.id.clone())
            .collect()
    }

    /// Returns whether the current call sees a resource. A new one is visible to only some calls.
    pub(super) fn is_visible(&mut self, id: &str) -> bool {
        let Some(stored) = self.resources.get(id) else { return false };
        stored.visible_at <= self.now || self.rng.below(3) == 0
    }

    /// Resolves references to ids. Fails if a referenced resource is missing or not yet visible.
    fn resolved(&mut self, action: &str, spec: &Spec, ids: &ResourceIds) -> Result<Spec, CloudFailure> {
        let mut unknown = None;
        let resolved = spec.map_references(&mut |_, reference| match reference {
            Reference::Id(_) => reference.clone(),
            Reference::Key(key) => ids.get(key).map_or_else(
                || {
                    unknown = Some(key.clone());
                    reference.clone()
                },
                |id| Reference::Id(id.clone()),
            ),
        });

        if let Some(key) = unknown {
            let mut failure = cloud_failure(action, "MissingParameter", FailureClass::Invalid);
            failure.message = format!("the id of {key} is unknown");
            return Err(failure);
        }

        // References by id are to external resources, which are assumed to exist.
        for key in spec.references().iter().filter_map(Reference::key) {
            let id = ids.get(key).map_or("", String::as_str);
            let known = self.resources.get(id).is_some_and(|stored| stored.deleted_at.is_none());
            if !(known && self.is_visible(id)) {
                let mut failure = cloud_failure(action, "NotFound", FailureClass::Gone);
                failure.message = format!("{id} does not exist");
                return Err(failure);
            }
        }
        Ok(resolved)
    }
}

fn same_tag(stored: &FakeResource, resource: &DesiredResource, tag: &str) -> bool {
    stored.tags.get(tag).is_some_and(|value| resource.tags.get(tag) == Some(value))
}

/// The name of a call, for example `ec2:CreateVpc`.
pub(super) fn action_name(verb: &str, kind: Kind) -> String {
    let noun: String = kind
        .noun()
        .split(' ')
        .map(|word| word.chars().take(1).flat_map(char::to_uppercase).chain(word.chars().skip(1)).collect::<String>())
        .collect();
    format!("{}:{verb}{noun}", defaults::iam_service_prefix(kind))
}

pub(super) fn cloud_failure(action: &str, code: &str, class: FailureClass) -> CloudFailure {
    CloudFailure {
        action: action.to_owned(),
        code: code.to_owned(),
        message: "injected by the fake cloud".into(),
        class,
    }
}
