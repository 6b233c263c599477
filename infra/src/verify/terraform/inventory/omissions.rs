//! Finds the resources that a configuration has and its plan lacks, which shows that the plan was targeted.
//!
//! OpenTofu, and Terraform before 1.8, do not say whether a plan is complete. A block without instances may just as
//! well be turned off by `count`, `for_each` or `enabled`, so these are evaluated. Where that fails, the block is
//! undecided, and `--strict` counts its rules as possible ones.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::verify::terraform::document::{MAX_DEPTH, ModuleSegment, TerraformJson, TerraformResource, array_items};
use crate::verify::terraform::source::Evaluator;

/// The blocks of a configuration that its plan leaves out.
#[derive(Default)]
pub(super) struct Omissions {
    /// Whether a block lacks an instance that it must have.
    pub(super) is_certain: bool,
    /// The groups, rules and prefix list entries that have no instance, for a reason that is not known.
    pub(super) undecided: Vec<TerraformResource>,
}

/// The module path, type, name and key of a planned instance.
type PlannedInstance<'a> = (&'a [ModuleSegment], &'a str, &'a str, Option<&'a str>);

struct OmissionSearch<'a> {
    document: &'a TerraformJson,
    evaluator: Option<&'a Evaluator<'a>>,
    planned: BTreeSet<PlannedInstance<'a>>,
    found: Omissions,
}

pub(super) fn find<'a>(document: &'a TerraformJson, evaluator: Option<&'a Evaluator<'a>>) -> Omissions {
    let planned = document.items.iter().map(|item| (&item.modules[..], &*item.kind, &*item.name, item.key.as_deref()));
    let mut search = OmissionSearch { document, evaluator, planned: planned.collect(), found: Omissions::default() };
    // A plan that destroys everything has no instances either.
    let is_destroy = document.items.is_empty() && !document.superseded.is_empty();
    if !is_destroy && let Some(root) = &document.configuration {
        let root_exists = true;
        search.visit(root, &[], root_exists);
    }
    search.found
}

impl OmissionSearch<'_> {
    /// Checks the resources of a module and of the modules that it calls. `exists` is false if it may be turned off.
    fn visit(&mut self, module: &Value, path: &[ModuleSegment], exists: bool) {
        for block in array_items(module, "resources").filter(|block| block["mode"] == "managed") {
            self.check_resource(block, path, exists);
        }
        if path.len() >= MAX_DEPTH {
            return;
        }
        for (name, call) in module["module_calls"].as_object().into_iter().flatten() {
            let keys =
                self.instance_keys(path, &format!("module.{name}"), call).or_else(|| self.planned_keys(path, name));
            // A module whose instances are unknown is visited once, without a key, as one that may be turned off.
            let child_exists = exists && keys.is_some();
            for key in keys.unwrap_or_else(|| vec![None]) {
                let child_path = [path, &[ModuleSegment { name: name.clone(), key }]].concat();
                self.visit(&call["module"], &child_path, child_exists);
            }
        }
    }

    /// Compares the instances that a resource block must have with those in the plan. A missing one makes it certain
    /// that the plan was targeted. `module_exists` is false if the block's module may be turned off.
    fn check_resource(&mut self, block: &Value, path: &[ModuleSegment], module_exists: bool) {
        let kind = block["type"].as_str().unwrap_or_default();
        let name = block["name"].as_str().unwrap_or_default();
        let affects_rules = kind.contains("security_group") || kind.contains("prefix_list");
        let keys_in_plan = Self::keys_of_block(&self.planned, path, kind, name);

        match self.instance_keys(path, &format!("resource.{kind}.{name}"), block) {
            // Without the source, OpenTofu's `enabled` is invisible and may explain a missing instance. Only the types
            // that affect rules are then expected in the plan.
            Some(_) if !affects_rules && self.evaluator.is_none() => {}
            Some(expected_keys) if module_exists || expected_keys.is_empty() => {
                let lacks_instance = expected_keys.iter().any(|key| !keys_in_plan.contains(&key.as_deref()));
                self.found.is_certain |= lacks_instance;
            }
            // It is not known which instances the block should have, so it may be turned off or left out.
            _ if affects_rules && keys_in_plan.is_empty() && !self.is_deleted(path, kind, name) => {
                let address = format!("{}{kind}.{name}", path.iter().map(module_prefix).collect::<String>());
                self.found.undecided.extend(TerraformResource::of_block(address, path, block));
            }
            _ => {}
        }
    }

    /// Returns the keys of the `planned` instances of one resource block.
    fn keys_of_block<'p>(
        planned: &BTreeSet<PlannedInstance<'p>>,
        path: &'p [ModuleSegment],
        kind: &'p str,
        name: &'p str,
    ) -> Vec<Option<&'p str>> {
        // `planned` is sorted, so the instances of this block are adjacent, and `None` is the smallest key.
        planned
            .range((path, kind, name, None)..)
            .take_while(|&&(other_path, other_kind, other_name, _)| {
                (other_path, other_kind, other_name) == (path, kind, name)
            })
            .map(|&(.., key)| key)
            .collect()
    }

    /// A plan that deletes a block's instances has not left that block out.
    fn is_deleted(&self, path: &[ModuleSegment], kind: &str, name: &str) -> bool {
        let is_within = |(own, wanted): (&ModuleSegment, &ModuleSegment)| {
            own.name == wanted.name && (wanted.key.is_none() || own.key == wanted.key)
        };
        let mut namesakes = self.document.superseded.iter().filter(|old| old.kind == kind && old.name == name);
        namesakes.any(|old| old.modules.len() == path.len() && old.modules.iter().zip(path).all(is_within))
    }

    /// The instances of a module call that the plan has, if it has any.
    fn planned_keys(&self, path: &[ModuleSegment], name: &str) -> Option<Vec<Option<String>>> {
        let calls = self.document.items.iter().filter_map(|item| item.modules.strip_prefix(path)?.first());
        let keys: BTreeSet<Option<String>> =
            calls.filter(|call| call.name == name).map(|call| call.key.clone()).collect();
        (!keys.is_empty()).then(|| keys.into_iter().collect())
    }

    /// The keys that a block's instances must have, from the source or else from the plan's configuration. Returns
    /// `None` if they are unknown.
    fn instance_keys(&self, path: &[ModuleSegment], block_address: &str, block: &Value) -> Option<Vec<Option<String>>> {
        if let Some(evaluator) = self.evaluator.filter(|evaluator| evaluator.defines(path, block_address)) {
            return evaluator.instance_keys(path, block_address);
        }
        if let Some(count) = block.get("count_expression") {
            let count = u16::try_from(count["constant_value"].as_u64()?).ok()?;
            return Some((0..count).map(|index| Some(index.to_string())).collect());
        }
        match block.get("for_each_expression") {
            Some(each) => Some(each["constant_value"].as_object()?.keys().cloned().map(Some).collect()),
            // A block without `count` or `for_each` has one instance, which has no key.
            None => Some(vec![None]),
        }
    }
}

fn module_prefix(ModuleSegment { name, key }: &ModuleSegment) -> String {
    match key {
        None => format!("module.{name}."),
        Some(index) if index.parse::<usize>().is_ok() => format!("module.{name}[{index}]."),
        Some(key) => format!("module.{name}[{key:?}]."),
    }
}
