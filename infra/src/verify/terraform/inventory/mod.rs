//! Reads all security groups of a plan or state for the exposure checks, regardless of owner.
//!
//! `groups` reads rules, which `completion` fills in from the source and `prefix_lists` expands. `implicit` reads the
//! groups that AWS creates, and `subnets` routes and network ACLs. `members` reads the resources that use groups, by
//! the table in `resource_types` or else as `unclassified`, and `addressing` their public addresses. `listeners` and
//! `accelerators` read what is forwarded to them.
//!
//! `prior` reads the state before a plan, `lineage` matches its groups to the planned ones, and `omissions` recognizes
//! a targeted plan. `lookups` fills deferred data sources, `edits` finds changed attributes, and `units` merges
//! configurations, across which `launches` joins launch templates. `exclusive` finds the rules that a list of allowed
//! ones revokes, and `namesakes` the resource that a name means. Any other value that is not known before the apply
//! stays unknown.

mod accelerators;
mod addressing;
mod completion;
mod edits;
mod exclusive;
mod groups;
mod implicit;
mod launches;
mod lineage;
mod listeners;
mod lookups;
mod members;
mod namesakes;
mod omissions;
mod prefix_lists;
mod prior;
mod resource_types;
mod subnets;
#[cfg(test)]
mod tests;
mod unclassified;
mod units;

use std::collections::{BTreeMap, BTreeSet};

use self::resource_types::has_unknown_addressing;
use super::document::{TerraformJson, TerraformResource};
use super::reader::ResourceReader;
use super::source::{Evaluator, SourceFiles, TerraformSource};
use super::{ReadError, formats};
use crate::verify::exposure::inventory::{InputGap, Inventory};
use crate::verify::snapshot::SnapshotSource;

/// All security groups of a plan or state, with the file's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllGroups {
    /// The input of the exposure checks.
    pub inventory: Inventory,
    /// Whether the groups come from a Terraform plan or a state.
    pub source: SnapshotSource,
    /// When a plan was made; empty for a state.
    pub taken: String,
    /// Whether the configuration's `.tf` files were found.
    pub has_source_files: bool,
    /// One sentence for each part of the input that was not used.
    pub notes: Vec<String>,
    /// The places at which source files could not be parsed, as `FILE:LINE`.
    pub unparsed: Vec<String>,
}

/// Reads the output of `terraform show -json`, or a state file.
///
/// # Errors
/// See [`ReadError`].
#[cfg(test)]
pub(crate) fn read_all_groups(text: &str) -> Result<AllGroups, ReadError> {
    read_all_groups_with_source(text, &[])
}

/// Like [`read_all_groups`], and also reads the one of `candidates` that fits the document best.
///
/// # Errors
/// See [`ReadError`].
pub fn read_all_groups_with_source(text: &str, candidates: &[&dyn SourceFiles]) -> Result<AllGroups, ReadError> {
    read_unit(text, "", candidates, UndecidedBlocks::TurnedOff)
}

/// How to read a block without instances whose `count` cannot be evaluated, in a plan that may be targeted.
/// Groups of other stacks are treated alike: they get a note, or count as unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UndecidedBlocks {
    /// The block gets only a note, so that a complete plan still passes.
    TurnedOff,
    /// The rules of the block count as unknown ones.
    MaybeLeftOut,
}

/// Like [`read_all_groups_with_source`], for one of several configurations. `unit` is put before each address.
///
/// # Errors
/// See [`ReadError`].
pub fn read_unit(
    text: &str,
    unit: &str,
    candidates: &[&dyn SourceFiles],
    undecided_blocks: UndecidedBlocks,
) -> Result<AllGroups, ReadError> {
    let mut json = formats::parse_json(text)?;
    let mut document = TerraformJson::from_json(&mut json)?;
    let mut prior_resources = prior::read_prior_resources(&json)?;
    let mut gap = prior::complete_document(&json, &prior_resources, &mut document);
    // OpenTofu, and Terraform before 1.8, do not say whether a plan is complete.
    let may_be_targeted = document.is_plan && json.get("complete").is_none();
    drop(json);

    let prefix = if unit.is_empty() { String::new() } else { format!("{unit}/") };
    for resources in [&mut document.items, &mut document.data, &mut document.superseded, &mut prior_resources] {
        prefix_addresses(resources, &prefix);
    }

    // A lookup may copy a resource's address as its id, so the addresses must already have their prefix.
    lookups::resolve_deferred(&mut document);
    let mut unparsed = Vec::new();
    let source = TerraformSource::choose(candidates, &document, &mut unparsed);
    let evaluator = source.as_ref().map(|source| Evaluator::new(&document, source));
    let reader = ResourceReader::new(&document, String::new()).with_evaluator(evaluator.as_ref());

    let mut notes = unchecked_port_notes(&document);

    // A configured block without planned instances was either left out by `-target` or turned off. It is undecided if
    // nothing shows which.
    let mut undecided = Vec::new();
    if may_be_targeted && gap.is_none() {
        let omissions = omissions::find(&document, evaluator.as_ref());
        if omissions.is_certain {
            gap = Some(InputGap::Partial);
        }
        undecided = omissions.undecided;
        prefix_addresses(&mut undecided, &prefix);
        notes.extend(undecided.first().map(|block| undecided_note(&block.address, source.is_some(), undecided_blocks)));
        if undecided_blocks == UndecidedBlocks::TurnedOff {
            undecided.clear();
        }
    }

    let mut inventory = Inventory { gap, ..read_inventory(&reader, source.as_ref(), &undecided, &mut notes) };
    inventory.tolerates_unseen_groups = undecided_blocks == UndecidedBlocks::TurnedOff;
    if document.is_plan {
        attach_prior(&mut inventory, prior_inventory(&reader, prior_resources));
    }
    launches::join(&mut inventory);

    if !unit.is_empty() {
        if gap.is_some() {
            notes.push(format!("the input for {unit} is not complete"));
        }
        add_unprefixed_aliases(&mut inventory, &prefix);
    }

    notes.extend(source.iter().flat_map(|source| source.notes.clone()));
    let taken = document.timestamp.clone();
    Ok(AllGroups { inventory, source: document.source(), taken, has_source_files: source.is_some(), notes, unparsed })
}

fn prefix_addresses(resources: &mut [TerraformResource], prefix: &str) {
    for resource in resources {
        resource.address.insert_str(0, prefix);
    }
}

fn unchecked_port_notes(document: &TerraformJson) -> Vec<String> {
    let unchecked = document.items.iter().filter(|item| implicit::is_unchecked(item));
    unchecked.map(|item| format!("{}: the ports that AWS opens for it are not checked", item.address)).collect()
}

/// Gives each group its address without the unit's `prefix` as an alias, so that one `denied` row can name the group
/// in every unit.
fn add_unprefixed_aliases(inventory: &mut Inventory, prefix: &str) {
    for group in &mut inventory.groups {
        group.aliases.extend(group.label.strip_prefix(prefix).map(str::to_owned));
    }
}

/// Matches the groups from before the plan to the planned ones, and stores `prior` in `inventory`.
fn attach_prior(inventory: &mut Inventory, mut prior: Inventory) {
    // `keep_former_names` pairs the groups by label, so the prior labels must be moved first.
    lineage::follow_names(inventory, &mut prior);
    lineage::keep_former_names(inventory, &prior);
    inventory.prior = Some(Box::new(prior));
}

fn undecided_note(block: &str, has_source: bool, undecided_blocks: UndecidedBlocks) -> String {
    let advice = if has_source { "" } else { "; to decide that, pass --source-dir DIR" };
    let checked = match undecided_blocks {
        UndecidedBlocks::TurnedOff => "; they are checked only with --strict",
        UndecidedBlocks::MaybeLeftOut => "",
    };
    format!(
        "this plan does not say whether blocks such as {block} are turned off, or left out by -target{checked}{advice}"
    )
}

/// Reads the groups, their members, the subnets and the listeners. If the source is available, each member gets a
/// location in it, preferably that of the attribute that the plan changes.
///
/// `has_all_members` stays false, because resources of other configurations may use the groups too.
fn read_inventory<'a>(
    reader: &ResourceReader<'a>,
    source: Option<&TerraformSource>,
    undecided: &'a [TerraformResource],
    notes: &mut Vec<String>,
) -> Inventory {
    let mut inventory = Inventory {
        members: members::read(reader),
        launches: members::read_launches(reader),
        database_ports: members::database_ports(reader),
        subnets: subnets::read(reader),
        ..groups::read(reader, source, undecided, notes)
    };
    inventory.forwarding = listeners::read(reader, &mut inventory.members);

    let Some(source) = source else { return inventory };
    let document = reader.document();
    let places: BTreeSet<&String> = inventory.members.iter().map(|member| &member.place).collect();
    for item in document.items.iter().filter(|item| places.contains(&item.address)) {
        let changed = document.previous(item).and_then(|old| members::changed_attribute(item, old));
        let offset = changed.and_then(|name| source.attribute_offset(item, name));
        inventory.locations.extend(source.locate(item, offset).map(|location| (item.address.clone(), location)));
    }
    inventory
}

/// Reads the inventory before the plan from `items`, the resources of the prior state.
fn prior_inventory(planned: &ResourceReader<'_>, items: Vec<TerraformResource>) -> Inventory {
    let document = planned.document();
    let state = TerraformJson { items, data: document.data.clone(), ..TerraformJson::default() };
    let reader = ResourceReader::new(&state, String::new());
    let no_source = None;
    let no_undecided_blocks = &[];
    let mut discarded_notes = Vec::new();
    let mut inventory = read_inventory(&reader, no_source, no_undecided_blocks, &mut discarded_notes);

    // What is unknown both before and after the plan counts as unchanged. If the plan changes its resource, the two may
    // differ, so it is dropped from the prior side and counts as new.
    let changed = document.items.iter().filter(|item| planned.changes_more_than_tags(item));
    let changed: BTreeMap<&String, &TerraformResource> = changed.map(|item| (&item.address, item)).collect();
    for group in inventory.groups.iter_mut().filter(|group| changed.contains_key(&group.label)) {
        group.unknown.clear();
    }
    inventory.members.retain(|member| !changed.get(&member.place).is_some_and(|item| has_unknown_addressing(item)));
    inventory
}
