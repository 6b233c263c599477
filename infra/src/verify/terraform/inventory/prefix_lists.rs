//! Reads the prefix lists that rules can name: managed ones, data sources, and those of gateway endpoints.
//!
//! A list repeats the entries that are separate resources, even while the plan deletes them. Such copies are dropped.
//! The known entries of a partly known list still count.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::completion::RuleCompletion;
use crate::verify::terraform::document::{TerraformResource, array_items};
use crate::verify::terraform::reader::ResourceReader;

pub(super) const PREFIX_LIST: &[&str] = &["aws_ec2_managed_prefix_list"];
const ENTRY: &str = "aws_ec2_managed_prefix_list_entry";

/// The entries of a prefix list, as far as the document has them.
#[derive(Default)]
pub(super) struct PrefixListEntries {
    /// CIDR blocks, and names of the plan's own addresses.
    pub(super) known: BTreeSet<String>,
    /// Whether the document holds the list itself, rather than only entries for it.
    pub(super) is_read: bool,
    /// Whether an entry is known only after the apply.
    pub(super) has_unknown: bool,
    pub(super) is_sensitive: bool,
    declares_entries: bool,
    /// Whether the plan omits the entries, and there is no source to show whether a dynamic block has any.
    may_hide_entries: bool,
}

impl PrefixListEntries {
    fn add(&mut self, cidr: &Value) {
        self.has_unknown |= !cidr.is_string();
        self.known.extend(cidr.as_str().map(str::to_owned));
    }
}

/// Returns the prefix lists by id. `undecided` holds the configured resources that are either turned off or left out of
/// the plan; an entry among them makes its list partly unknown.
pub(super) fn read<'a>(
    reader: &ResourceReader<'a>,
    completion: &mut RuleCompletion<'_>,
    undecided: &'a [TerraformResource],
) -> BTreeMap<String, PrefixListEntries> {
    let document = reader.document();
    let mut lists: BTreeMap<_, _> = document.data.iter().chain(&document.items).filter_map(looked_up_list).collect();
    for item in document.items.iter().filter(|item| PREFIX_LIST.contains(&item.kind.as_str())) {
        lists.insert(reader.id(item), managed_list(reader, completion, item));
    }

    // Old entries are removed before the planned ones are added, because an updated entry is among both.
    remove_superseded_entries(&mut lists, &document.superseded);

    let mut has_entry_of_unknown_list = false;
    for item in document.items.iter().filter(|item| item.kind == ENTRY) {
        let ids = reader.ids(item, "prefix_list_id", PREFIX_LIST).unwrap_or_default();
        let [id] = ids.as_slice() else {
            has_entry_of_unknown_list = true;
            continue;
        };
        let list = lists.entry(id.clone()).or_default();
        // The provider does not allow inline blocks beside separate entries, so the list has no hidden dynamic ones.
        list.may_hide_entries = false;
        list.add(&completion.resource(item, &["cidr"])["cidr"]);
        list.is_sensitive |= item.is_sensitive(&["cidr"]);
    }

    mark_undecided_entries(reader, &mut lists, undecided);

    // An entry whose list is not known may belong to any of them.
    lists.values_mut().for_each(|list| list.has_unknown |= has_entry_of_unknown_list || list.may_hide_entries);
    lists
}

/// Removes the inline copies of the separate entries that the plan deletes or changes.
fn remove_superseded_entries(lists: &mut BTreeMap<String, PrefixListEntries>, superseded: &[TerraformResource]) {
    for item in superseded.iter().filter(|item| item.kind == ENTRY) {
        let Some(list) = item.text("prefix_list_id").and_then(|id| lists.get_mut(id)) else { continue };
        let has_only_copies = !list.declares_entries;
        if has_only_copies {
            list.known.remove(item.text("cidr").unwrap_or_default());
        }
    }
}

/// Marks a list as partly unknown if one of its entries is `undecided`: either turned off or left out of the plan.
fn mark_undecided_entries<'a>(
    reader: &ResourceReader<'a>,
    lists: &mut BTreeMap<String, PrefixListEntries>,
    undecided: &'a [TerraformResource],
) {
    for item in undecided.iter().filter(|item| item.kind == ENTRY) {
        // Without the source, only a constant CIDR counts, or every unused block of a module would raise a finding.
        let is_reportable = reader.evaluator().is_some() || item.text("cidr").is_some();
        if is_reportable && let Some(id) = reader.single_id(item, "prefix_list_id", PREFIX_LIST) {
            lists.entry(id).or_default().has_unknown = true;
        }
    }
}

/// Returns the id and the entries of the list that a data source or a gateway endpoint describes, if both are known.
fn looked_up_list(item: &TerraformResource) -> Option<(String, PrefixListEntries)> {
    let (id_attribute, entries_attribute) = match item.kind.as_str() {
        "aws_ec2_managed_prefix_list" => ("id", "entries"),
        "aws_prefix_list" => ("id", "cidr_blocks"),
        "aws_vpc_endpoint" => ("prefix_list_id", "cidr_blocks"),
        _ => return None,
    };
    let mut list = PrefixListEntries {
        is_read: true,
        is_sensitive: item.is_sensitive(&[entries_attribute]),
        ..Default::default()
    };
    for entry in item.values.get(entries_attribute)?.as_array()? {
        // A managed list has objects with a `cidr`, and the other types have plain strings.
        list.add(entry.get("cidr").unwrap_or(entry));
    }
    Some((item.text(id_attribute)?.to_owned(), list))
}

/// Reads the inline entries of a prefix list resource from the plan, and its unknown ones from the source.
fn managed_list<'a>(
    reader: &ResourceReader<'a>,
    completion: &mut RuleCompletion<'_>,
    item: &'a TerraformResource,
) -> PrefixListEntries {
    let source_blocks = completion.evaluator.and_then(|evaluator| evaluator.nested_blocks(item, "entry"));
    let is_stale = has_stale_entries(reader, item);

    let mut list = PrefixListEntries {
        known: BTreeSet::new(),
        is_read: true,
        has_unknown: is_stale || reader.has_unknown_blocks(item, "entry"),
        is_sensitive: item.is_sensitive(&["entry"]),
        declares_entries: reader.declares_blocks(item, "entry"),
        may_hide_entries: reader.document().is_plan && !item.values.contains_key("entry") && source_blocks.is_none(),
    };

    if !is_stale {
        array_items(&Value::Object(item.values.clone()), "entry").for_each(|entry| list.add(&entry["cidr"]));
    }

    // The source may know entries that the plan does not. If it has any blocks, the list counts as known, until `add`
    // meets a block whose CIDR or existence is unknown.
    if list.has_unknown
        && let Some(source_blocks) = source_blocks
    {
        list.has_unknown = source_blocks.is_empty();
        for block in source_blocks {
            let cidr = if block.exists { block.attributes.get("cidr") } else { None };
            list.add(&cidr.and_then(|cidr| completion.convert(cidr)).unwrap_or_default());
        }
    }

    list
}

/// Whether the plan shows outdated entries for a list. If a dynamic block of an existing list is unknown, the plan
/// repeats the old entries and changes only the version.
fn has_stale_entries(reader: &ResourceReader<'_>, item: &TerraformResource) -> bool {
    let has_old_entries = |old: &TerraformResource| old.values.get("entry") == item.values.get("entry");
    item.unknown["version"] == true
        && item.text("id").is_some()
        && reader.document().previous(item).is_some_and(has_old_entries)
}
