//! Finds the resources that a configuration has and its plan lacks, which shows that the plan was targeted.
//!
//! OpenTofu, and Terraform before 1.8, do not say whether a plan is complete. A block without instances may just as
//! well be turned off by `count`, `for_each` or `enabled`, so these are evaluated.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::verify::terraform::document::{MAX_DEPTH, ModuleSegment, TerraformJson, array_items};
use crate::verify::terraform::source::Evaluator;

/// The blocks of a configuration that its plan leaves out.
#[derive(Default)]
pub(super) struct Omissions {
    /// Whether a block lacks an instance that it must have.
    pub(super) is_certain: bool,
    /// The groups, rules and modules that have no instance, for a reason that is not known.
    pub(super) undecided: BTreeSet<String>,
}

struct OmissionSearch<'a> {
    document: &'a TerraformJson,
    evaluator: Option<&'a Evaluator<'a>>,
    /// The module path, type, name and key of each planned instance.
    planned: BTreeSet<(&'a [ModuleSegment], &'a str, &'a str, Option<&'a str>)>,
    found: Omissions,
}

pub(super) fn find<'a>(document: &'a TerraformJson, evaluator: Option<&'a Evaluator<'a>>) -> Omissions {
    let planned = document.items.iter().map(|one| (&one.modules[..], &*one.kind, &*one.name, one.key.as_deref()));
    let mut search = OmissionSearch { document, evaluator, planned: planned.collect(), found: Omissions::default() };
    // A plan that destroys everything has no instances either.
    let is_destroy = document.items.is_empty() && !document.superseded.is_empty();
    if !is_destroy && let Some(root) = &document.configuration {
        search.visit(root, &[]);
    }
    search.found
}

impl OmissionSearch<'_> {
    fn visit(&mut self, module: &Value, path: &[ModuleSegment]) {
        for block in array_items(module, "resources").filter(|block| block["mode"] == "managed") {
            let kind = block["type"].as_str().unwrap_or_default();
            let name = block["name"].as_str().unwrap_or_default();
            let is_filter = kind.contains("security_group") || kind.contains("prefix_list");
            let from_first = self.planned.range((path, kind, name, None)..);
            let instances: Vec<Option<&str>> =
                from_first.take_while(|one| (one.0, one.1, one.2) == (path, kind, name)).map(|one| one.3).collect();
            match self.instance_keys(path, &format!("resource.{kind}.{name}"), block) {
                // Without the source, `enabled` is invisible, so only the types that matter most are required.
                Some(_) if !is_filter && self.evaluator.is_none() => {}
                Some(keys) => self.found.is_certain |= keys.iter().any(|key| !instances.contains(&key.as_deref())),
                None if is_filter && instances.is_empty() => {
                    self.found.undecided.insert(format!("{kind}.{name}"));
                }
                None => {}
            }
        }
        for (name, call) in module["module_calls"].as_object().into_iter().flatten() {
            let keys = self
                .instance_keys(path, &format!("module.{name}"), call)
                .unwrap_or_else(|| self.planned_keys(path, name));
            for key in keys.into_iter().take_while(|_| path.len() < MAX_DEPTH) {
                self.visit(&call["module"], &[path, &[ModuleSegment { name: name.clone(), key }]].concat());
            }
        }
    }

    /// The instances of a module call that the plan has.
    fn planned_keys(&mut self, path: &[ModuleSegment], name: &str) -> Vec<Option<String>> {
        let calls = self.document.items.iter().filter_map(|item| item.modules.strip_prefix(path)?.first());
        let keys: BTreeSet<Option<String>> =
            calls.filter(|call| call.name == name).map(|call| call.key.clone()).collect();
        if keys.is_empty() {
            self.found.undecided.insert(format!("module.{name}"));
        }
        keys.into_iter().collect()
    }

    /// The keys that a block's instances must have, from the source or else from the plan's configuration.
    fn instance_keys(&self, path: &[ModuleSegment], key: &str, block: &Value) -> Option<Vec<Option<String>>> {
        if let Some(evaluator) = self.evaluator.filter(|evaluator| evaluator.defines(path, key)) {
            return evaluator.instance_keys(path, key);
        }
        if let Some(count) = block.get("count_expression") {
            let count = u16::try_from(count["constant_value"].as_u64()?).ok()?;
            return Some((0..count).map(|index| Some(index.to_string())).collect());
        }
        match block.get("for_each_expression") {
            Some(each) => Some(each["constant_value"].as_object()?.keys().cloned().map(Some).collect()),
            None => Some(vec![None]),
        }
    }
}
