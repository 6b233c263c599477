//! A resource in the fake cloud, with the times of its lifecycle.
//!
//! The status is computed from those times, so it changes without any event.

use std::time::Duration;

use crate::observed::{ObservedResource, ResourceStatus};
use crate::resource::{Kind, OnChange, Reference, Spec, Tags};

/// A resource in the fake cloud. The references in its specification are ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FakeResource {
    pub id: String,
    pub name: String,
    pub tags: Tags,
    pub spec: Spec,
    /// The creation time.
    pub created_at: Duration,
    /// The time from which every call sees the resource.
    pub visible_at: Duration,
    /// The time at which the resource stops being pending.
    pub ready_at: Duration,
    /// The reason that the resource fails instead of becoming ready.
    pub failure_reason: Option<String>,
    /// The time at which its deletion completes, if that has started.
    pub deleted_at: Option<Duration>,
    /// The settings and tags before the last change, and the time until which stale reads may return them.
    pub stale_version: Option<(Spec, Tags, Duration)>,
}

impl FakeResource {
    /// Returns a resource that is already ready and visible.
    #[must_use]
    pub(crate) fn settled(id: &str, name: &str, tags: Tags, spec: Spec) -> Self {
        Self {
            id: id.to_owned(),
            name: name.to_owned(),
            tags,
            spec,
            created_at: Duration::ZERO,
            visible_at: Duration::ZERO,
            ready_at: Duration::ZERO,
            failure_reason: None,
            deleted_at: None,
            stale_version: None,
        }
    }

    pub(super) const fn kind(&self) -> Kind {
        self.spec.kind()
    }

    /// Returns whether the resource refers to `id`.
    pub(super) fn refers_to(&self, id: &str) -> bool {
        self.spec.references().iter().any(|reference| is_id(reference, id))
    }

    /// Returns whether the resource's parent is `id`.
    pub(super) fn is_inside(&self, id: &str) -> bool {
        self.spec.parent().is_some_and(|parent| is_id(parent, id))
    }

    /// Returns whether `spec` has the same kind and the same immutable fields.
    pub(super) fn has_same_identity(&self, spec: &Spec) -> bool {
        self.kind() == spec.kind()
            && self
                .spec
                .fields()
                .iter()
                .zip(spec.fields())
                .all(|(stored, requested)| stored.on_change != OnChange::Replace || stored.value == requested.value)
    }

    pub(super) fn condition(&self, now: Duration) -> ResourceStatus {
        match (&self.deleted_at, &self.failure_reason) {
            (Some(gone), _) if *gone <= now => ResourceStatus::Gone,
            (Some(_), _) => ResourceStatus::Deleting { state: "deleting".to_owned() },
            (None, _) if now < self.ready_at => {
                ResourceStatus::Pending { state: pending_state(self.kind()).to_owned() }
            }
            (None, Some(reason)) => ResourceStatus::Failed { reason: reason.clone() },
            (None, None) => ResourceStatus::Ready,
        }
    }

    pub(super) fn to_observed(&self, now: Duration) -> ObservedResource {
        ObservedResource {
            id: self.id.clone(),
            name: self.name.clone(),
            tags: self.tags.clone(),
            spec: self.spec.clone(),
            condition: self.condition(now),
        }
    }
}

/// Returns whether `reference` is `id`.
pub(super) fn is_id(reference: &Reference, id: &str) -> bool {
    matches!(reference, Reference::Id(named) if named == id)
}

const fn pending_state(kind: Kind) -> &'static str {
    match kind {
        Kind::LoadBalancer => "provisioning",
        Kind::Volume => "creating",
        _ => "pending",
    }
}
