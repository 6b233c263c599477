//! Reads the rules of every security group, in all three styles.
//!
//! A state repeats each separate rule inside its group. Such a copy is dropped, so that a finding names the resource to
//! change; so is the copy of a rule that a plan deletes or changes, unless the group now declares it itself.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use serde_json::Value;

use super::completion::{RuleCompletion, is_omitted};
use super::exclusive::ExclusiveLists;
use super::prefix_lists::{self, PREFIX_LIST, PrefixListEntries};
use super::{edits, implicit};
use crate::resource::{Direction, Peer, Reference, SecurityGroupRule};
use crate::verify::exposure::inventory::{Inventory, InventoryGroup, PossibleRule, UNKNOWN_GROUP, unidentified_label};
use crate::verify::finding::SourceLocation;
use crate::verify::layers::groups::RuleTraffic;
use crate::verify::terraform::document::{TerraformJson, TerraformResource, marks_below};
use crate::verify::terraform::filters::{INLINE_BLOCKS, build_rule};
use crate::verify::terraform::reader::{GROUP, ResourceReader};
use crate::verify::terraform::source::TerraformSource;

const ANY_V4: &str = "0.0.0.0/0";
const ANY_V6: &str = "::/0";
/// Among a rule's unknown attributes, this stands for its `count`, `for_each` or `enabled`.
const EXISTENCE: &str = "count";

/// The attribute names of one way to write a rule.
struct RuleStyle {
    /// The protocol, the first port and the last port.
    ports: [&'static str; 3],
    /// IPv4 blocks, IPv6 blocks, prefix lists and groups.
    peers: [&'static str; 4],
}

const INLINE: RuleStyle = RuleStyle {
    ports: ["protocol", "from_port", "to_port"],
    peers: ["cidr_blocks", "ipv6_cidr_blocks", "prefix_list_ids", "security_groups"],
};
const LEGACY: RuleStyle =
    RuleStyle { peers: ["cidr_blocks", "ipv6_cidr_blocks", "prefix_list_ids", "source_security_group_id"], ..INLINE };
const VPC: RuleStyle = RuleStyle {
    ports: ["ip_protocol", "from_port", "to_port"],
    peers: ["cidr_ipv4", "cidr_ipv6", "prefix_list_id", "referenced_security_group_id"],
};

/// The rules of one inline block or rule resource.
struct DeclaredRules<'a> {
    item: &'a TerraformResource,
    /// The name and number of an inline block; empty for a resource.
    block: Vec<String>,
    offset: Option<usize>,
    style: &'static RuleStyle,
    group: String,
    direction: Direction,
    values: Value,
    peers: Vec<Peer>,
    /// The names of the unknown attributes.
    unknown: Vec<&'static str>,
}

impl DeclaredRules<'_> {
    fn place(&self) -> String {
        match self.block.as_slice() {
            [name, number] => format!("{}.{name}[{number}]", self.item.address),
            _ => self.item.address.clone(),
        }
    }

    fn path<'p>(&'p self, name: &'p str) -> Vec<&'p str> {
        self.block.iter().map(String::as_str).chain([name]).collect()
    }

    fn is_sensitive(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.item.is_sensitive(&self.path(name)))
    }

    /// The rule for one peer. An unknown protocol or port gives the widest rule.
    fn rule(&self, peer: Peer) -> SecurityGroupRule {
        build_rule(&self.values, self.style.ports[0], Reference::Id(self.group.clone()), self.direction, peer)
    }

    /// Whether all unknown attributes are peers.
    fn has_known_ports(&self) -> bool {
        self.unknown.iter().all(|name| self.style.peers.contains(name))
    }

    /// Returns a key under which equal rules for `peer` match, however their protocol and CIDR block are spelled.
    /// Returns `None` if the protocol or the ports are unknown or invalid.
    fn identity(&self, peer: &Peer) -> Option<(String, Peer)> {
        if !self.has_known_ports() {
            return None;
        }

        let no_remotes = Vec::new();
        let traffic = RuleTraffic::of(&self.rule(peer.clone()), no_remotes)?;
        let cidr = if let Peer::Cidr(text) = peer { text.parse::<IpNet>().ok() } else { None };
        let canonical_peer = cidr.map_or_else(|| peer.clone(), |cidr| Peer::Cidr(cidr.trunc().to_string()));
        Some((format!("{}/{}/{}", self.group, self.direction, traffic.ports_label()), canonical_peer))
    }
}

/// Reads all groups that the document creates or adds rules to. `undecided` holds the configured resources that are
/// either turned off or left out of the plan.
pub(super) fn read<'a>(
    reader: &ResourceReader<'a>,
    source: Option<&TerraformSource>,
    undecided: &'a [TerraformResource],
    notes: &mut Vec<String>,
) -> Inventory {
    let document = reader.document();
    let mut completion = RuleCompletion { evaluator: reader.evaluator(), own_addresses: BTreeMap::new() };
    let lists = prefix_lists::read(reader, &mut completion, undecided);

    let mut separate = separate_rules(reader, &mut completion);
    notes.extend(drop_revoked(reader, &mut completion, &mut separate));

    // A group repeats its separate rules inline, even those that the plan deletes or changes. The copies are dropped.
    let removed = superseded_rule_identities(document);
    let current = identities(&separate);

    let mut locations: BTreeMap<String, SourceLocation> = BTreeMap::new();
    let mut groups = BTreeMap::new();
    let mut inline = Vec::new();
    for item in &document.items {
        let is_group = GROUP.contains(&item.kind.as_str());
        let group = if is_group { Some(managed_group(reader, item)) } else { implicit::read(reader, item) };
        let Some(group) = group else { continue };
        locations.extend(source.and_then(|source| Some((group.label.clone(), source.locate(item, None)?))));
        groups.insert(group.id.clone(), group);
        if is_group {
            inline.extend(inline_rules_without_copies(reader, &mut completion, item, &current, &removed));
        }
    }

    drop_unlisted(reader, &mut inline, &mut separate, notes);
    separate.extend(undecided.iter().flat_map(|item| undecided_rules(reader, &mut completion, item)));
    let looked_up = looked_up_groups(document);
    for rules in inline.iter().chain(&separate) {
        let group = groups
            .entry(rules.group.clone())
            .or_insert_with(|| foreign_group(rules, looked_up.get(rules.group.as_str()).copied()));
        hide_sensitive_id(group, rules);
        locations.extend(source.and_then(|source| Some((rules.place(), locate(rules, document, source)?))));
        add_rules(group, rules, &lists, &completion);
    }

    let names = looked_up.into_iter().filter_map(|(id, data)| Some((id.to_owned(), data.text("name")?.to_owned())));
    Inventory {
        groups: groups.into_values().collect(),
        prefix_lists: fully_known_lists(lists),
        own_addresses: completion.own_addresses,
        locations,
        looked_up_names: names.collect(),
        ..Inventory::default()
    }
}

/// Returns the identities of the separate rules that the plan deletes or changes, as they were before it.
fn superseded_rule_identities(document: &TerraformJson) -> BTreeSet<(String, Peer)> {
    let superseded = document.superseded_state();
    let mut without_source = RuleCompletion { evaluator: None, own_addresses: BTreeMap::new() };
    let superseded_reader = ResourceReader::new(&superseded, String::new());
    identities(&separate_rules(&superseded_reader, &mut without_source))
}

/// Reads a group's inline rules, except for the copies of separate rules. `current` identifies the separate rules that
/// the document has, and `removed` those that the plan deletes or changes.
fn inline_rules_without_copies<'a>(
    reader: &ResourceReader<'a>,
    completion: &mut RuleCompletion<'_>,
    item: &'a TerraformResource,
    current: &BTreeSet<(String, Peer)>,
    removed: &BTreeSet<(String, Peer)>,
) -> Vec<DeclaredRules<'a>> {
    let mut inline = Vec::new();
    for (name, direction) in INLINE_BLOCKS {
        // A removed rule that is still inline is a stale copy, unless the group now declares its own rules.
        let may_have_stale_copies = !removed.is_empty() && !declares_own_rules(reader, item, name);
        for mut block in inline_rules(reader, completion, item, name, direction) {
            let is_copy = |rule| current.contains(&rule) || (may_have_stale_copies && removed.contains(&rule));
            block.peers =
                block.peers.iter().filter(|peer| !block.identity(peer).is_some_and(is_copy)).cloned().collect();
            inline.push(block);
        }
    }
    inline
}

/// Whether a group's blocks of this name come from its configuration. An edit of them shows that too, even for dynamic
/// blocks, which the plan does not list.
fn declares_own_rules<'a>(reader: &ResourceReader<'a>, group: &'a TerraformResource, name: &str) -> bool {
    let is_edited = reader.document().previous(group).is_some_and(|old| old.values.get(name) != group.values.get(name));
    is_edited || reader.declares_blocks(group, name)
}

/// Returns the data sources of security groups, by group id.
fn looked_up_groups(document: &TerraformJson) -> BTreeMap<&str, &TerraformResource> {
    let looked_up = document.data.iter().filter(|data| data.kind == "aws_security_group");
    looked_up.filter_map(|data| Some((data.text("id")?, data))).collect()
}

/// Relabels a group of another configuration, whose label is its id, if `rules` marks that id as sensitive.
fn hide_sensitive_id(group: &mut InventoryGroup, rules: &DeclaredRules<'_>) {
    let label_shows_id = group.label == group.id && group.id.starts_with("sg-");
    if label_shows_id && rules.is_sensitive(&["security_group_id"]) {
        group.label = unidentified_label(&rules.place());
        group.has_sensitive_id = true;
    }
}

/// The CIDR blocks of each prefix list. A partly known list is left out, because `add_rules` expands its known entries.
fn fully_known_lists(lists: BTreeMap<String, PrefixListEntries>) -> BTreeMap<String, Vec<IpNet>> {
    let known = lists.into_iter().filter(|(_, list)| list.is_read && !list.has_unknown);
    known
        .filter_map(|(id, list)| Some((id, list.known.iter().map(|cidr| cidr.parse().ok()).collect::<Option<_>>()?)))
        .collect()
}

fn locate(rules: &DeclaredRules<'_>, document: &TerraformJson, source: &TerraformSource) -> Option<SourceLocation> {
    let changed =
        || source.attribute_offset(rules.item, edits::changed_in_resource(rules.item, document.previous(rules.item)?)?);
    source.locate(rules.item, if rules.block.is_empty() { changed() } else { rules.offset })
}

/// Removes the separate rules that an update of their group revokes, and returns a note for each.
///
/// A group with inline rules owns all rules of that direction. The plan revokes the others through the group, while
/// their own resources show no change.
fn drop_revoked<'a>(
    reader: &ResourceReader<'a>,
    completion: &mut RuleCompletion<'_>,
    separate: &mut [DeclaredRules<'a>],
) -> Vec<String> {
    let document = reader.document();
    let revoked = revoked_rules(reader, completion);

    let mut notes = Vec::new();
    let is_untouched = |item: &TerraformResource| item.text("id").is_some() && document.previous(item).is_none();
    for rules in separate.iter_mut().filter(|rules| is_untouched(rules.item)) {
        let stays = |peer: &&Peer| rules.identity(peer).is_none_or(|rule| !revoked.contains(&rule));
        let peers: Vec<Peer> = rules.peers.iter().filter(stays).cloned().collect();
        if peers.len() < rules.peers.len() {
            let place = rules.place();
            notes.push(format!(
                "the apply revokes {place}, because its group has inline rules; use only one of the two styles"
            ));
        }
        rules.peers = peers;
    }

    notes
}

/// Removes the rules that an exclusive list revokes, with a note for each that is a resource of its own.
fn drop_unlisted<'a>(
    reader: &ResourceReader<'a>,
    inline: &mut [DeclaredRules<'a>],
    separate: &mut [DeclaredRules<'a>],
    notes: &mut Vec<String>,
) {
    let document = reader.document();
    for (group, direction, list) in ExclusiveLists::read(reader, notes).iter() {
        let is_covered = |rules: &&mut DeclaredRules<'a>| rules.group == group && rules.direction == direction;

        let mut resources = Vec::new();
        for rules in separate.iter_mut().filter(is_covered) {
            resources.push(rules.item);
            if list.omits(rules.item) && document.previous(rules.item).is_none() {
                notes.push(format!("the apply revokes {}, because {} does not list it", rules.place(), list.place));
                rules.peers.clear();
            }
        }

        // Rules that the group itself declares come back with the next apply.
        let is_only_in_state =
            |rules: &&mut DeclaredRules<'a>| !declares_own_rules(reader, rules.item, &rules.block[0]);
        if list.lists_only(&resources) {
            inline.iter_mut().filter(is_covered).filter(is_only_in_state).for_each(|rules| rules.peers.clear());
        }
    }
}

/// Returns the identities of the inline rules that the plan removes from the groups that it updates in place.
fn revoked_rules(reader: &ResourceReader<'_>, completion: &mut RuleCompletion<'_>) -> BTreeSet<(String, Peer)> {
    let document = reader.document();
    let mut revoked = BTreeSet::new();
    for item in document.items.iter().filter(|item| GROUP.contains(&item.kind.as_str())) {
        let is_same_group = |old: &&TerraformResource| old.text("id") == item.text("id");
        let Some(old) = document.previous(item).filter(is_same_group) else { continue };
        let known_blocks = INLINE_BLOCKS.into_iter().filter(|(name, _)| item.values.contains_key(*name));
        for (name, direction) in known_blocks {
            let planned_rules = identities(&inline_rules(reader, completion, item, name, direction));
            let old_rules = identities(&inline_rules(reader, completion, old, name, direction));
            revoked.extend(old_rules.into_iter().filter(|rule| !planned_rules.contains(rule)));
        }
    }
    revoked
}

fn identities(all: &[DeclaredRules<'_>]) -> BTreeSet<(String, Peer)> {
    all.iter().flat_map(|rules| rules.peers.iter().filter_map(|peer| rules.identity(peer))).collect()
}

/// Reads a group resource without its known rules, which the caller adds.
fn managed_group<'a>(reader: &ResourceReader<'a>, item: &'a TerraformResource) -> InventoryGroup {
    let has_unknown_ingress = reader.has_unknown_blocks(item, "ingress");
    let has_unknown_egress = item.unknown["egress"] == true && reader.has_unknown_blocks(item, "egress");

    InventoryGroup {
        id: reader.id(item),
        name: item.text("name").unwrap_or_default().to_owned(),
        label: item.address.clone(),
        unknown: if has_unknown_ingress { vec![format!("{}.ingress", item.address)] } else { Vec::new() },
        possible_rules: if has_unknown_egress { worst_case_egress(reader, item) } else { Vec::new() },
        // `is_new` promises that nothing outside the plan uses the group. That does not hold for a VPC's default group,
        // which every interface without a group uses.
        is_new: item.text("id").is_none() && item.kind == "aws_security_group",
        has_sensitive_name: item.is_sensitive(&["name"]) || item.is_sensitive(&["name_prefix"]),
        ..InventoryGroup::default()
    }
}

/// Returns rules that allow all outbound traffic. They stand for a group's unknown `egress` blocks, because
/// `InventoryGroup::unknown` is for inbound rules only.
fn worst_case_egress<'a>(reader: &ResourceReader<'a>, item: &'a TerraformResource) -> Vec<PossibleRule> {
    let place = format!("{}.egress", item.address);
    let allow_all_to = |cidr: &str| {
        let group = Reference::Id(reader.id(item));
        // A rule that is built from no values allows every protocol and port.
        let worst_case = build_rule(&Value::Null, "protocol", group, Direction::Out, Peer::Cidr(cidr.to_owned()));
        PossibleRule { place: place.clone(), unknown: place.clone(), worst_case }
    };
    [ANY_V4, ANY_V6].map(allow_all_to).into()
}

/// A group that is not a resource of the document. A data source may give its name.
fn foreign_group(rules: &DeclaredRules<'_>, data: Option<&TerraformResource>) -> InventoryGroup {
    let is_unidentified = !rules.group.starts_with("sg-");
    let label = if is_unidentified { unidentified_label(&rules.place()) } else { rules.group.clone() };
    let name = data.and_then(|data| data.text("name")).unwrap_or_default().to_owned();
    let has_sensitive_name = data.is_some_and(|data| data.is_sensitive(&["name"]));
    InventoryGroup {
        id: label.clone(),
        label,
        name,
        has_sensitive_name,
        is_unidentified,
        is_foreign: true,
        ..InventoryGroup::default()
    }
}

/// Adds one rule for each peer and prefix list entry, and the worst case of whatever is unknown.
fn add_rules(
    group: &mut InventoryGroup,
    rules: &DeclaredRules<'_>,
    lists: &BTreeMap<String, PrefixListEntries>,
    completion: &RuleCompletion<'_>,
) {
    let place = rules.place();
    let [v4, v6, prefix_lists, _] = rules.style.peers;
    let mut unknown = rules.unknown.clone();
    let mut has_sensitive_peers = rules.is_sensitive(&rules.style.peers);

    let mut known_peers = Vec::new();
    for peer in &rules.peers {
        known_peers.extend(expand_peer(peer, lists, completion));
        if let Peer::PrefixList(id) = peer
            && let Some(list) = lists.get(id)
        {
            if list.has_unknown && !unknown.contains(&prefix_lists) {
                unknown.push(prefix_lists);
            }
            has_sensitive_peers |= list.is_sensitive;
        }
    }

    // An unknown block may be its whole address family, and an unknown prefix list may be both families.
    let families = [(v4, ANY_V4), (v6, ANY_V6)]
        .into_iter()
        .filter(|(name, _)| unknown.contains(name) || unknown.contains(&prefix_lists));
    let mut possible_peers: Vec<Peer> = families.map(|(_, any)| Peer::Cidr(any.to_owned())).collect();
    // If more than the peers is unknown, even a known peer gives only a possible rule.
    if !rules.has_known_ports() {
        possible_peers.append(&mut known_peers);
    }

    let what_is_unknown = if unknown.contains(&EXISTENCE) {
        format!("whether {} is turned off or left out of the plan", rules.item.address)
    } else {
        format!("{place}.{}", unknown.join(", "))
    };
    let worst_case =
        |peer| PossibleRule { place: place.clone(), unknown: what_is_unknown.clone(), worst_case: rules.rule(peer) };
    group.possible_rules.extend(possible_peers.into_iter().map(worst_case));
    group.rules.extend(known_peers.into_iter().map(|peer| (place.clone(), rules.rule(peer))));
    group.has_sensitive_ports |= rules.is_sensitive(&rules.style.ports);
    if has_sensitive_peers {
        group.sensitive_peers.insert(place);
    }
}

/// Replaces a prefix list with its known entries. Any other peer stays as it is.
fn expand_peer(peer: &Peer, lists: &BTreeMap<String, PrefixListEntries>, completion: &RuleCompletion<'_>) -> Vec<Peer> {
    let Peer::PrefixList(id) = peer else { return vec![peer.clone()] };
    match lists.get(id) {
        Some(list) => {
            let mut peers: Vec<Peer> = list.known.iter().cloned().map(Peer::Cidr).collect();
            // If the document has only some entries and not the list itself, the list's id stands for the others.
            if !list.is_read {
                peers.push(peer.clone());
            }
            peers
        }
        // This is the list of an endpoint that the plan creates. Its name stands in for its future addresses.
        None if completion.own_addresses.contains_key(id) => vec![Peer::Cidr(id.clone())],
        None => vec![peer.clone()],
    }
}

/// Reads a group's `ingress` or `egress` blocks, and fills in their unknown values from the source.
fn inline_rules<'a>(
    reader: &ResourceReader<'a>,
    completion: &mut RuleCompletion<'_>,
    item: &'a TerraformResource,
    name: &str,
    direction: Direction,
) -> Vec<DeclaredRules<'a>> {
    let Some(blocks) = item.values.get(name).and_then(Value::as_array) else { return Vec::new() };
    let source_blocks =
        reader.evaluator().and_then(|evaluator| evaluator.nested_blocks(item, name)).unwrap_or_default();
    let old = reader.document().previous(item).and_then(|old| old.values.get(name)?.as_array());
    // The plan lists the references of all blocks together. They can be attributed to a block only if it is the only
    // one in which the attribute is unknown.
    let is_omitted_once = |attribute: &str| blocks.iter().filter(|block| is_omitted(block, attribute)).count() == 1;

    let mut declared = Vec::new();
    for (number, planned) in blocks.iter().enumerate() {
        let changed_attribute = old.and_then(|old| edits::changed_in_block(planned, blocks, old));
        let (completed, offset) = completion.inline_rule(planned, &source_blocks, changed_attribute);
        for values in completed {
            let rules = DeclaredRules {
                item,
                block: vec![name.to_owned(), number.to_string()],
                offset,
                style: &INLINE,
                group: reader.id(item),
                direction,
                values,
                peers: Vec::new(),
                unknown: Vec::new(),
            };
            declared.push(with_peers(reader, rules, &is_omitted_once));
        }
    }

    declared
}

fn separate_rules<'a>(reader: &ResourceReader<'a>, completion: &mut RuleCompletion<'_>) -> Vec<DeclaredRules<'a>> {
    let declared = reader.document().items.iter().filter_map(|item| rule_resource(reader, completion, item));
    declared.map(|rules| with_peers(reader, rules, &|_| true)).collect()
}

/// Reads a rule resource, except for its peers. Returns `None` for a resource of any other type.
fn rule_resource<'a>(
    reader: &ResourceReader<'a>,
    completion: &mut RuleCompletion<'_>,
    item: &'a TerraformResource,
) -> Option<DeclaredRules<'a>> {
    let style = match item.kind.as_str() {
        "aws_vpc_security_group_ingress_rule" | "aws_vpc_security_group_egress_rule" => &VPC,
        "aws_security_group_rule" => &LEGACY,
        _ => return None,
    };

    let attributes = [&style.ports[..], &style.peers, &["security_group_id", "type", "self"]].concat();
    let values = completion.resource(item, &attributes);
    let is_egress = item.kind.ends_with("egress_rule") || values["type"] == "egress";
    let direction = if is_egress { Direction::Out } else { Direction::In };

    let known_group =
        values["security_group_id"].as_str().filter(|id| !id.is_empty()).map(|id| reader.reference_to(id).to_string());
    let referenced_group =
        || reader.referenced_ids(item, &["security_group_id"], GROUP).filter(|ids| ids.len() == 1)?.pop();
    let group = known_group.or_else(referenced_group).unwrap_or_else(|| unidentified_label(&item.address));

    let lacks_type = reader.document().is_plan && item.kind == "aws_security_group_rule" && is_omitted(&values, "type");
    let unknown = if lacks_type { vec!["type"] } else { Vec::new() };
    Some(DeclaredRules {
        item,
        block: Vec::new(),
        offset: None,
        style,
        group,
        direction,
        values,
        peers: Vec::new(),
        unknown,
    })
}

/// The inbound rules of a group or rule resource that may be turned off, or left out of the plan.
///
/// Without the source, only constant peers count. Popular modules have dozens of unused blocks whose peers are
/// variables, and no plan with such a module would pass.
fn undecided_rules<'a>(
    reader: &ResourceReader<'a>,
    completion: &mut RuleCompletion<'_>,
    item: &'a TerraformResource,
) -> Vec<DeclaredRules<'a>> {
    let has_source = reader.evaluator().is_some();
    let mut declared = Vec::new();
    if let Some(mut rules) = rule_resource(reader, completion, item) {
        clear_unused_attributes(reader, &mut rules);
        declared.push(rules);
    }

    let names = [&INLINE.ports[..], &INLINE.peers].concat();
    for (number, values) in completion.written_blocks(item, "ingress", &names).into_iter().enumerate() {
        declared.push(DeclaredRules {
            item,
            block: vec!["ingress".to_owned(), number.to_string()],
            offset: None,
            style: &INLINE,
            group: item.address.clone(),
            direction: Direction::In,
            values,
            peers: Vec::new(),
            unknown: Vec::new(),
        });
    }

    let follow_no_references = |_: &str| false;
    let inbound = declared.into_iter().filter(|rules| rules.direction == Direction::In);
    inbound
        .map(|rules| with_peers(reader, DeclaredRules { unknown: vec![EXISTENCE], ..rules }, &follow_no_references))
        .filter(|rules| has_source || !rules.peers.is_empty())
        .collect()
}

/// Sets omitted attributes to null if they are not configured, or if they are peers and there is no source.
/// `with_peers` would otherwise treat them as unknown.
fn clear_unused_attributes<'a>(reader: &ResourceReader<'a>, rules: &mut DeclaredRules<'a>) {
    let has_source = reader.evaluator().is_some();
    for name in rules.style.peers.into_iter().chain(rules.style.ports) {
        let is_ignored_peer = !has_source && rules.style.peers.contains(&name);
        if is_omitted(&rules.values, name) && (is_ignored_peer || !reader.is_configured(rules.item, name)) {
            rules.values[name] = Value::Null;
        }
    }
}

/// Reads the peers and the unknown attributes. `can_follow` says whether the plan's references for an attribute belong
/// to these rules alone.
fn with_peers<'a>(
    reader: &ResourceReader<'a>,
    rules: DeclaredRules<'a>,
    can_follow: &dyn Fn(&str) -> bool,
) -> DeclaredRules<'a> {
    let [v4, v6, lists, groups] = rules.style.peers;
    let values = &rules.values;
    let is_unknown = |name: &str| reader.document().is_plan && is_omitted(values, name);
    let texts = |name: &str| non_empty_texts(&values[name]);
    let follow = |name: &str, types| {
        if can_follow(name) { reader.referenced_ids(rules.item, &rules.path(name), types) } else { None }
    };
    let is_inline = !rules.block.is_empty();

    let mut unknown = rules.unknown.clone();
    unknown.extend(rules.style.ports.into_iter().chain([v4, v6]).filter(|name| is_unknown(name)));
    let mut peers: Vec<Peer> = texts(v4).into_iter().chain(texts(v6)).map(Peer::Cidr).collect();
    peers.extend(self_peers(&rules, is_unknown("self")));

    // A rule resource with CIDR blocks or `self` cannot also name a group, so an omitted group is unset, not unknown.
    let may_name_groups = is_inline || (peers.is_empty() && !is_unknown(v4));
    peers.extend(texts(lists).into_iter().map(Peer::PrefixList));
    if is_unknown(lists) {
        let ids = follow(lists, PREFIX_LIST);
        // A reference settles a single id, but an array may hold further ids beside the referenced ones.
        let holds_single_id = lists == "prefix_list_id";
        let is_settled = holds_single_id && ids.as_ref().is_some_and(|ids| ids.len() <= 1);
        if !is_settled {
            unknown.push(lists);
        }
        peers.extend(ids.into_iter().flatten().map(Peer::PrefixList));
    }

    if may_name_groups {
        let mut ids = texts(groups);
        if is_unknown(groups) {
            ids.extend(resolved_groups_or_placeholder(&rules, follow(groups, GROUP)));
        }
        for id in ids {
            let is_terraform_address = id.contains('.');
            peers.push(Peer::Group(if is_terraform_address { Reference::Id(id) } else { reader.reference_to(&id) }));
        }
    }

    DeclaredRules { peers, unknown, ..rules }
}

/// Returns the non-empty strings of an attribute that holds one string or a list.
fn non_empty_texts(value: &Value) -> Vec<String> {
    let elements = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    elements.iter().filter_map(Value::as_str).filter(|text| !text.is_empty()).map(str::to_owned).collect()
}

/// Returns the `referenced` ids of an unknown group attribute, or a placeholder if they were not resolved.
fn resolved_groups_or_placeholder(rules: &DeclaredRules<'_>, referenced: Option<Vec<String>>) -> Vec<String> {
    let [.., group_attribute] = rules.style.peers;
    let is_inline = !rules.block.is_empty();
    // An inline block's unknown list needs at least one group, and a rule resource names at most one.
    let resolved = referenced.filter(|ids| if is_inline { !ids.is_empty() } else { ids.len() <= 1 });
    resolved.unwrap_or_else(|| vec![format!("{UNKNOWN_GROUP} {}.{group_attribute})", rules.place())])
}

/// Returns the peers that `self` adds: the rules' own group if it is true, or an unknown group if it is unknown.
fn self_peers(rules: &DeclaredRules<'_>, is_omitted_from_plan: bool) -> Vec<Peer> {
    let mut peers = Vec::new();
    // A value that was filled in from the source is a string.
    if rules.values["self"] == true || rules.values["self"] == "true" {
        peers.push(Peer::Group(Reference::Id(rules.group.clone())));
    }

    let unknown_mark = rules.path("self").iter().fold(&rules.item.unknown, |marks, step| marks_below(marks, step));
    if is_omitted_from_plan && *unknown_mark == true {
        peers.push(Peer::Group(Reference::Id(format!("{UNKNOWN_GROUP} {}.self)", rules.place()))));
    }
    peers
}
