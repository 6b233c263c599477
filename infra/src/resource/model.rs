//! The trait that each kind's specification implements, and the [`Spec`] methods built on it.
//!
//! A specification holds only what this project sets or must know; other attributes keep the cloud's defaults.

use std::collections::BTreeSet;

use super::{FieldValue, Kind, Reference, Spec, SpecField};

/// The interface that the specification of every resource kind implements.
pub(super) trait SpecModel {
    /// Returns the fields to compare. Destructure `self` exhaustively here, so that omitting an attribute is a
    /// compile error.
    fn fields(&self) -> Vec<SpecField>;

    /// Visits each reference with the kind of its target.
    fn visit_references(&mut self, _visitor: &mut ReferenceVisitor<'_>) {}

    /// Returns the resource that contains this one; see [`Spec::parent`].
    fn parent(&self) -> Option<(Kind, &Reference)> {
        None
    }

    /// Returns the resource whose deletion also deletes this one; see [`Spec::deleted_with`].
    fn deleted_with(&self) -> Option<(Kind, &Reference)> {
        self.parent()
    }

    /// See [`Spec::derived_role`]. Fields that are part of it never differ between two resources with the same key.
    fn derived_role(&self) -> Option<String> {
        None
    }
}

/// A visitor that rewrites references. It passes the target's kind because ids of different kinds can be equal, such as
/// a role and an instance profile with the same name.
pub(super) struct ReferenceVisitor<'f>(&'f mut dyn FnMut(Kind, &Reference) -> Reference);

impl ReferenceVisitor<'_> {
    pub(super) fn visit(&mut self, kind: Kind, reference: &mut Reference) {
        *reference = self.0(kind, reference);
    }

    pub(super) fn visit_optional(&mut self, kind: Kind, reference: &mut Option<Reference>) {
        *reference = reference.as_ref().map(|reference| self.0(kind, reference));
    }

    pub(super) fn visit_all(&mut self, kind: Kind, references: &mut BTreeSet<Reference>) {
        *references = references.iter().map(|reference| self.0(kind, reference)).collect();
    }
}

impl Spec {
    /// Returns the comparable fields. All specifications of a kind have the same fields in the same order.
    #[must_use]
    pub(crate) fn fields(&self) -> Vec<SpecField> {
        self.model().fields()
    }

    /// Returns the specification's distinct references to other resources.
    #[must_use]
    pub(crate) fn references(&self) -> BTreeSet<Reference> {
        let references_in = |field: SpecField| match field.value {
            FieldValue::Reference(reference) => BTreeSet::from([reference]),
            FieldValue::References(references) => references,
            _ => BTreeSet::new(),
        };
        self.fields().into_iter().flat_map(references_in).collect()
    }

    /// Returns a copy with each reference mapped by `change`, which also receives the target's kind.
    pub(crate) fn map_references(&self, change: &mut dyn FnMut(Kind, &Reference) -> Reference) -> Self {
        let mut spec = self.clone();
        spec.model_mut().visit_references(&mut ReferenceVisitor(change));
        spec
    }

    /// Returns each reference with the kind of its target.
    pub(crate) fn typed_references(&self) -> Vec<(Kind, Reference)> {
        let mut references = Vec::new();
        // `map_references` serves only to visit each reference with its kind, so the copy that it returns is dropped.
        let _unchanged = self.map_references(&mut |kind, reference| {
            references.push((kind, reference.clone()));
            reference.clone()
        });
        references
    }

    /// Returns the resource that contains one with [`super::IdentifiedBy::Content`] and determines its
    /// ownership.
    #[must_use]
    pub(crate) fn parent(&self) -> Option<&Reference> {
        self.parent_with_kind().map(|(_, parent)| parent)
    }

    /// Returns the containing resource ([`Spec::parent`]) and its kind.
    pub(crate) fn parent_with_kind(&self) -> Option<(Kind, &Reference)> {
        self.model().parent()
    }

    /// Returns the resource whose deletion also deletes this one, such as a route's table. It can differ from the
    /// parent: a volume attachment is deleted with its instance.
    pub(crate) fn deleted_with(&self) -> Option<(Kind, &Reference)> {
        self.model().deleted_with()
    }

    /// Returns the security group of a rule, the ACL of an entry, or the table of a route.
    pub(crate) fn rule_container(&self) -> Option<&Reference> {
        match self.kind() {
            Kind::SecurityGroupRule | Kind::NetworkAclEntry | Kind::Route => self.parent(),
            _ => None,
        }
    }

    /// Returns the role of a resource that is identified by content. Returns `None` for other kinds, or if the parent
    /// reference is not a key.
    ///
    /// Examples: `private-us-east-1a/0.0.0.0/0` for a route, `nodes/in/tcp/7946/nodes` for a rule.
    #[must_use]
    pub(crate) fn derived_role(&self) -> Option<String> {
        self.model().derived_role()
    }
}
