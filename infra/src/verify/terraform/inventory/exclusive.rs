//! Reads `aws_vpc_security_group_rules_exclusive`, whose apply revokes every rule of a group that it does not list.
//!
//! It lists rules by id. A group repeats its rules inline without their ids, so those are known to be revoked only if
//! every listed id is that of a rule resource in the plan. In any doubt a rule stays, which is the worst case.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::resource::Direction;
use crate::verify::terraform::document::TerraformResource;
use crate::verify::terraform::reader::{GROUP, ResourceReader};

const EXCLUSIVE: &str = "aws_vpc_security_group_rules_exclusive";
const LISTS: [(&str, Direction); 2] = [("ingress_rule_ids", Direction::In), ("egress_rule_ids", Direction::Out)];

/// The lists that a plan enforces, by the id of their group and their direction.
pub(super) struct ExclusiveLists<'a>(BTreeMap<(String, Direction), ExclusiveList<'a>>);

/// The rules that a group keeps in one direction.
pub(super) struct ExclusiveList<'a> {
    /// The address of the resource with the list.
    pub(super) place: &'a str,
    ids: BTreeSet<&'a str>,
    /// The number of listed ids that are known only after the apply.
    unknown_count: usize,
}

impl<'a> ExclusiveLists<'a> {
    /// Reads the resources that the plan creates or updates. One that it leaves alone revokes nothing.
    pub(super) fn read(reader: &ResourceReader<'a>, notes: &mut Vec<String>) -> Self {
        let document = reader.document();
        let is_applied = |item: &&TerraformResource| item.is_created || document.previous(item).is_some();

        let mut lists = BTreeMap::new();
        for item in document.items.iter().filter(|item| item.kind == EXCLUSIVE).filter(is_applied) {
            // A new group has no rules to revoke.
            let group = reader.single_id(item, "security_group_id", GROUP);
            let Some(group) = group.filter(|id| id.starts_with("sg-")) else { continue };

            for (attribute, direction) in LISTS {
                let Some(listed) = item.values.get(attribute).and_then(Value::as_array) else {
                    let place = &item.address;
                    notes
                        .push(format!("{place}.{attribute} is not known, so the rules that it may revoke still count"));
                    continue;
                };
                let ids = listed.iter().filter_map(Value::as_str).collect();
                let unknown_count = listed.iter().filter(|id| id.is_null()).count();
                lists.insert((group.clone(), direction), ExclusiveList { place: &item.address, ids, unknown_count });
            }
        }
        Self(lists)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, Direction, &ExclusiveList<'a>)> {
        self.0.iter().map(|((group, direction), list)| (group.as_str(), *direction, list))
    }
}

impl ExclusiveList<'_> {
    /// Whether the list holds nothing but these rule resources, so that every other rule of the group is revoked.
    pub(super) fn lists_only(&self, resources: &[&TerraformResource]) -> bool {
        let known: BTreeSet<&str> = resources.iter().filter_map(|item| rule_id(item)).collect();
        let new_count = resources.iter().filter(|item| item.text("id").is_none()).count();
        self.ids.is_subset(&known) && self.unknown_count <= new_count
    }

    /// Whether a rule resource has an id that is certainly not listed.
    pub(super) fn omits(&self, item: &TerraformResource) -> bool {
        self.unknown_count == 0 && rule_id(item).is_some_and(|id| !self.ids.contains(id))
    }
}

/// An `aws_security_group_rule` with several peers stands for several rules, and has no such id.
fn rule_id(item: &TerraformResource) -> Option<&str> {
    item.text("security_group_rule_id").or_else(|| item.text("id")).filter(|id| id.starts_with("sgr-"))
}
