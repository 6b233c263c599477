//! What each kind of resource says of itself, and what follows from that for any [`Spec`].
//!
//! A specification holds only what this project sets or must know; other attributes keep the cloud's defaults.

use std::collections::BTreeSet;

use super::{Field, Kind, Reference, Spec, Value};

/// A kind's specification.
pub(super) trait Model {
    /// Each says whether a difference is repaired in place or needs a new resource. Take the specification apart whole
    /// here, so that an attribute which nobody compares does not compile.
    fn fields(&self) -> Vec<Field>;

    /// Hands over each reference with the kind that it names.
    fn link(&mut self, _links: &mut Links<'_>) {}

    /// See [`Spec::parent`].
    fn parent(&self) -> Option<(Kind, &Reference)> {
        None
    }

    /// See [`Spec::carrier`].
    fn carrier(&self) -> Option<(Kind, &Reference)> {
        self.parent()
    }

    /// See [`Spec::derived_role`]. Fields that are part of it never differ between two resources with the same key.
    fn derived_role(&self) -> Option<String> {
        None
    }
}

/// Replaces references. Ids of different kinds may be equal (a role and an instance profile of one name), so nothing
/// looks a reference up without its kind.
pub(super) struct Links<'f>(&'f mut dyn FnMut(Kind, &Reference) -> Reference);

impl Links<'_> {
    pub(super) fn one(&mut self, kind: Kind, reference: &mut Reference) {
        *reference = self.0(kind, reference);
    }

    pub(super) fn maybe(&mut self, kind: Kind, reference: &mut Option<Reference>) {
        *reference = reference.as_ref().map(|reference| self.0(kind, reference));
    }

    pub(super) fn each(&mut self, kind: Kind, references: &mut BTreeSet<Reference>) {
        *references = references.iter().map(|reference| self.0(kind, reference)).collect();
    }
}

impl Spec {
    /// Its fields. Both sides of a comparison have the same ones in the same order.
    #[must_use]
    pub fn fields(&self) -> Vec<Field> {
        self.model().fields()
    }

    /// Every resource it names, once each.
    #[must_use]
    pub fn references(&self) -> BTreeSet<Reference> {
        let of = |field: Field| match field.value {
            Value::Reference(reference) => BTreeSet::from([reference]),
            Value::References(references) => references,
            _ => BTreeSet::new(),
        };
        self.fields().into_iter().flat_map(of).collect()
    }

    /// The same with each reference changed; the function learns which kind it names.
    pub(crate) fn translated(&self, change: &mut dyn FnMut(Kind, &Reference) -> Reference) -> Self {
        let mut spec = self.clone();
        spec.model_mut().link(&mut Links(change));
        spec
    }

    /// Every reference with the kind it names.
    pub(crate) fn links(&self) -> Vec<(Kind, Reference)> {
        let mut all = Vec::new();
        let _same = self.translated(&mut |kind, reference| {
            all.push((kind, reference.clone()));
            reference.clone()
        });
        all
    }

    /// The resource inside which one of kind [`Identity::Content`](super::Identity::Content) exists; it is ours because
    /// that one is.
    #[must_use]
    pub fn parent(&self) -> Option<&Reference> {
        self.parent_with_kind().map(|(_, parent)| parent)
    }

    /// [`Spec::parent`] and its kind.
    pub(crate) fn parent_with_kind(&self) -> Option<(Kind, &Reference)> {
        self.model().parent()
    }

    /// What it goes away with, without a step of its own: a route with its table, a disk's attachment with the
    /// instance. That need not be its parent: a volume outlives its attachment.
    pub(crate) fn carrier(&self) -> Option<(Kind, &Reference)> {
        self.model().carrier()
    }

    /// The group, list or table of a rule, entry or route.
    pub(crate) fn filter(&self) -> Option<&Reference> {
        self.parent().filter(|_| matches!(self.kind(), Kind::SecurityGroupRule | Kind::NetworkAclEntry | Kind::Route))
    }

    /// The role of a resource that is recognised by its content, once its references are keys; none for other
    /// kinds, and none as long as a reference that belongs to the role is not one of ours.
    ///
    /// For example `private-us-east-1a/0.0.0.0/0` for a route, `nodes/in/tcp/7946/nodes` for a rule.
    #[must_use]
    pub fn derived_role(&self) -> Option<String> {
        self.model().derived_role()
    }
}
