//! Reduced, ordered binary decision diagrams: a canonical representation of sets of bit strings.
//!
//! A node tests one bit of a packet. Equal nodes are shared and irrelevant bits are not tested, so two sets are equal
//! if and only if they are the same node. Similar rules share most of their nodes: a thousand rules with overlapping
//! addresses or ports stay small, whereas lists of boxes or intervals multiply. This module does not know what the bits
//! mean.

/// The index of a node in its node list.
pub(super) type DecisionNodeId = u32;

/// The empty set. It has this id in every node list.
pub(super) const NONE: DecisionNodeId = 0;
/// The universal set. It has this id in every node list.
pub(super) const ALL: DecisionNodeId = 1;

/// The variable of the two terminal nodes, which test no bit. It sorts after all other variables.
const TERMINAL_VARIABLE: u16 = u16::MAX;

/// The initial size of a hash table; a power of two. Most sets consist of a few rules.
const INITIAL_TABLE_SLOTS: usize = 256;
const TABLE_GROWTH_FACTOR: usize = 4;
/// Marks a free slot of the unique table, which never holds a terminal.
const FREE_SLOT: DecisionNodeId = NONE;
/// The variable in the cache key of an operation that depends only on its two sets.
const NO_VARIABLE: u16 = 0;

/// Tests one bit, which selects the set that the rest of the packet must be in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct DecisionNode {
    /// The index of the tested bit. Bits are tested in ascending order.
    pub(super) variable: u16,
    /// The child to follow if the bit is 0.
    pub(super) zero: DecisionNodeId,
    /// The child to follow if the bit is 1.
    pub(super) one: DecisionNodeId,
}

impl DecisionNode {
    /// The sets that remain if `variable` is 0 and if it is 1. Both are the node itself if it tests a later bit.
    pub(super) const fn cofactors(self, own_id: DecisionNodeId, variable: u16) -> (DecisionNodeId, DecisionNodeId) {
        if self.variable == variable { (self.zero, self.one) } else { (own_id, own_id) }
    }
}

/// The two terminal nodes, with which every node list starts.
pub(super) const TERMINALS: [DecisionNode; 2] = [
    DecisionNode { variable: TERMINAL_VARIABLE, zero: NONE, one: NONE },
    DecisionNode { variable: TERMINAL_VARIABLE, zero: ALL, one: ALL },
];

pub(super) fn node_of(nodes: &[DecisionNode], id: DecisionNodeId) -> DecisionNode {
    nodes[id as usize]
}

/// A binary set operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SetOperation {
    Union,
    Intersection,
    Difference,
}

impl SetOperation {
    /// Returns the result if it follows from the two ids alone, without recursion.
    pub(super) const fn trivial_result(self, left: DecisionNodeId, right: DecisionNodeId) -> Option<DecisionNodeId> {
        match (self, left, right) {
            (Self::Union, ALL, _) | (Self::Union, _, ALL) => Some(ALL),
            (Self::Union, NONE, other) | (Self::Union, other, NONE) => Some(other),
            (Self::Intersection, NONE, _) | (Self::Intersection, _, NONE) => Some(NONE),
            (Self::Intersection, ALL, other) | (Self::Intersection, other, ALL) => Some(other),
            (Self::Difference, NONE, _) | (Self::Difference, _, ALL) => Some(NONE),
            (Self::Difference, left, NONE) => Some(left),
            (Self::Difference, left, right) if left == right => Some(NONE),
            (_, left, right) if left == right => Some(left),
            _ => None,
        }
    }
}

/// An arena in which many sets share one node list, with cached results of the operations on them.
pub(super) struct Diagram {
    nodes: Vec<DecisionNode>,
    /// A hash table from node content to id.
    unique_table: Vec<DecisionNodeId>,
    caches: [OperationCache; 3],
}

impl Diagram {
    pub(super) fn new() -> Self {
        let caches = [OperationCache::new(), OperationCache::new(), OperationCache::new()];
        Self { nodes: TERMINALS.to_vec(), unique_table: vec![FREE_SLOT; INITIAL_TABLE_SLOTS], caches }
    }

    pub(super) fn nodes(&self) -> &[DecisionNode] {
        &self.nodes
    }

    /// Finds or creates the node with these children. If they are equal, returns the child instead.
    pub(super) fn node(&mut self, variable: u16, zero: DecisionNodeId, one: DecisionNodeId) -> DecisionNodeId {
        if zero == one {
            return zero;
        }
        debug_assert!(
            variable < node_of(&self.nodes, zero).variable && variable < node_of(&self.nodes, one).variable,
            "bits must be tested in ascending order, or equal sets would get different nodes"
        );

        let node = DecisionNode { variable, zero, one };
        let slot = self.slot_of(&node);
        if self.unique_table[slot] != FREE_SLOT {
            return self.unique_table[slot];
        }
        let id = DecisionNodeId::try_from(self.nodes.len()).expect("invariant: memory runs out long before 2^32 nodes");
        self.unique_table[slot] = id;
        self.nodes.push(node);
        let is_over_half_full = self.nodes.len() * 2 > self.unique_table.len();
        if is_over_half_full {
            self.grow_unique_table();
        }
        id
    }

    /// Finds the node's slot, or the free slot for it, by linear probing. The table's size is a power of two.
    fn slot_of(&self, node: &DecisionNode) -> usize {
        let mask = self.unique_table.len() - 1;
        let mut slot = hash_key((node.variable, node.zero, node.one)) & mask;
        while self.unique_table[slot] != FREE_SLOT && self.nodes[self.unique_table[slot] as usize] != *node {
            slot = (slot + 1) & mask;
        }
        slot
    }

    fn grow_unique_table(&mut self) {
        self.unique_table = vec![FREE_SLOT; self.unique_table.len() * TABLE_GROWTH_FACTOR];
        for (id, node) in (0..).zip(&self.nodes).skip(TERMINALS.len()) {
            let slot = self.slot_of(node);
            self.unique_table[slot] = id;
        }
    }

    /// Copies a set from another node list, in which children must precede their parents.
    pub(super) fn import(&mut self, nodes: &[DecisionNode], root: DecisionNodeId) -> DecisionNodeId {
        let mut imported_ids: Vec<DecisionNodeId> = vec![NONE, ALL];
        imported_ids.reserve(nodes.len());
        for node in nodes.iter().skip(TERMINALS.len()) {
            let zero = imported_ids[node.zero as usize];
            let one = imported_ids[node.one as usize];
            imported_ids.push(self.node(node.variable, zero, one));
        }
        imported_ids[root as usize]
    }

    /// Returns the nodes of one set in canonical order: children before parents, `zero` before `one`, the root last.
    pub(super) fn export(&self, root: DecisionNodeId) -> Vec<DecisionNode> {
        let mut exported_ids = vec![NONE; self.nodes.len()];
        exported_ids[ALL as usize] = ALL;
        let mut nodes = TERMINALS.to_vec();
        self.export_subgraph(root, &mut exported_ids, &mut nodes);
        nodes
    }

    /// Appends a subgraph to `nodes`, children first, and returns its root's id there. The recursion depth is at most
    /// the number of variables.
    fn export_subgraph(
        &self,
        id: DecisionNodeId,
        exported_ids: &mut [DecisionNodeId],
        nodes: &mut Vec<DecisionNode>,
    ) -> DecisionNodeId {
        // `exported_ids` holds `NONE` for a node that has not been visited, and for the empty set itself.
        let is_exported = id == NONE || exported_ids[id as usize] != NONE;
        if is_exported {
            return exported_ids[id as usize];
        }

        let node = self.nodes[id as usize];
        let zero = self.export_subgraph(node.zero, exported_ids, nodes);
        let one = self.export_subgraph(node.one, exported_ids, nodes);
        let exported_id =
            DecisionNodeId::try_from(nodes.len()).expect("invariant: an export is no larger than its arena");
        nodes.push(DecisionNode { zero, one, ..node });
        exported_ids[id as usize] = exported_id;
        exported_id
    }

    /// Applies an operation, computing each pair of sets once. The recursion depth is at most the number of variables.
    pub(super) fn combine(
        &mut self,
        operation: SetOperation,
        left: DecisionNodeId,
        right: DecisionNodeId,
    ) -> DecisionNodeId {
        if let Some(result) = operation.trivial_result(left, right) {
            return result;
        }

        // Both orders of a commutative operation share one cache entry.
        let swap = operation != SetOperation::Difference && right < left;
        let (left, right) = if swap { (right, left) } else { (left, right) };
        let cache_key = (NO_VARIABLE, left, right);
        if let Some(result) = self.caches[operation as usize].get(cache_key) {
            return result;
        }

        // Both sets are split on the earliest bit that either tests, and the matching halves are combined.
        let left_node = self.nodes[left as usize];
        let right_node = self.nodes[right as usize];
        let variable = left_node.variable.min(right_node.variable);
        let (left_zero, left_one) = left_node.cofactors(left, variable);
        let (right_zero, right_one) = right_node.cofactors(right, variable);
        let zero = self.combine(operation, left_zero, right_zero);
        let one = self.combine(operation, left_one, right_one);
        let result = self.node(variable, zero, one);
        self.caches[operation as usize].put(cache_key, result);
        result
    }

    /// Returns the union of many sets, merged pairwise. It is fastest if adjacent sets are similar.
    pub(super) fn union_of(&mut self, mut sets: Vec<DecisionNodeId>) -> DecisionNodeId {
        while sets.len() > 1 {
            let merge = |pair: &[DecisionNodeId]| {
                let second = pair.get(1).copied().unwrap_or(NONE);
                self.combine(SetOperation::Union, pair[0], second)
            };
            sets = sets.chunks(2).map(merge).collect();
        }
        sets.pop().unwrap_or(NONE)
    }

    /// Returns the smallest superset that tests none of the variables selected by `is_free`.
    pub(super) fn free_variables(&mut self, root: DecisionNodeId, is_free: fn(u16) -> bool) -> DecisionNodeId {
        let mut freed_ids = vec![NONE, ALL];
        // Children precede their parents, so one pass is enough.
        for id in TERMINALS.len()..=root as usize {
            let node = self.nodes[id];
            let zero = freed_ids[node.zero as usize];
            let one = freed_ids[node.one as usize];
            freed_ids.push(if is_free(node.variable) {
                self.combine(SetOperation::Union, zero, one)
            } else {
                self.node(node.variable, zero, one)
            });
        }
        freed_ids[root as usize]
    }

    /// Returns the set with each variable replaced by `new_name(variable)`.
    pub(super) fn rename(&mut self, root: DecisionNodeId, new_name: fn(u16) -> u16) -> DecisionNodeId {
        let mut renamed_ids = vec![NONE; self.nodes.len()];
        renamed_ids[ALL as usize] = ALL;
        self.rename_subgraph(root, new_name, &mut renamed_ids, &mut OperationCache::new())
    }

    /// Returns a copy of a subgraph in which each variable is replaced by its `new_name`. The recursion depth is at
    /// most the number of variables.
    fn rename_subgraph(
        &mut self,
        id: DecisionNodeId,
        new_name: fn(u16) -> u16,
        renamed_ids: &mut [DecisionNodeId],
        cache: &mut OperationCache,
    ) -> DecisionNodeId {
        // `renamed_ids` holds `NONE` for a node that has not been visited, and for the empty set itself.
        let is_renamed = id == NONE || renamed_ids[id as usize] != NONE;
        if is_renamed {
            return renamed_ids[id as usize];
        }

        let node = self.nodes[id as usize];
        let zero = self.rename_subgraph(node.zero, new_name, renamed_ids, cache);
        let one = self.rename_subgraph(node.one, new_name, renamed_ids, cache);
        let result = self.ordered_node(new_name(node.variable), zero, one, cache);
        renamed_ids[id as usize] = result;
        result
    }

    /// Like [`Self::node`], but restores the variable order if the children test earlier bits than `variable`.
    fn ordered_node(
        &mut self,
        variable: u16,
        zero: DecisionNodeId,
        one: DecisionNodeId,
        cache: &mut OperationCache,
    ) -> DecisionNodeId {
        let zero_child = self.nodes[zero as usize];
        let one_child = self.nodes[one as usize];
        let top_variable = zero_child.variable.min(one_child.variable);
        if variable < top_variable || zero == one {
            return self.node(variable, zero, one);
        }
        if let Some(result) = cache.get((variable, zero, one)) {
            return result;
        }

        // Test `top_variable` first, and move the test of `variable` into both of its branches.
        let (zero_low, zero_high) = zero_child.cofactors(zero, top_variable);
        let (one_low, one_high) = one_child.cofactors(one, top_variable);
        let low = self.ordered_node(variable, zero_low, one_low, cache);
        let high = self.ordered_node(variable, zero_high, one_high, cache);
        let result = self.node(top_variable, low, high);
        cache.put((variable, zero, one), result);
        result
    }
}

/// A hash key: a variable (0 if none applies) and two sets.
type CacheKey = (u16, DecisionNodeId, DecisionNodeId);

/// A cache of set operation results. It has a custom hash table because most time is spent here.
struct OperationCache {
    slots: Vec<Option<(CacheKey, DecisionNodeId)>>,
    used_slots: usize,
}

impl OperationCache {
    fn new() -> Self {
        Self { slots: vec![None; INITIAL_TABLE_SLOTS], used_slots: 0 }
    }

    /// Finds the key's slot, or the free slot for it, by linear probing. The table's size is a power of two.
    fn slot_of(&self, key: CacheKey) -> usize {
        let mask = self.slots.len() - 1;
        let mut slot = hash_key(key) & mask;
        while self.slots[slot].is_some_and(|(stored_key, _)| stored_key != key) {
            slot = (slot + 1) & mask;
        }
        slot
    }

    fn get(&self, key: CacheKey) -> Option<DecisionNodeId> {
        self.slots[self.slot_of(key)].map(|(_, result)| result)
    }

    fn put(&mut self, key: CacheKey, result: DecisionNodeId) {
        let is_over_half_full = self.used_slots * 2 > self.slots.len();
        if is_over_half_full {
            self.grow();
        }
        let slot = self.slot_of(key);
        self.slots[slot] = Some((key, result));
        self.used_slots += 1;
    }

    /// Moves all entries to a larger table.
    fn grow(&mut self) {
        let wider = vec![None; self.slots.len() * TABLE_GROWTH_FACTOR];
        let old_slots = std::mem::replace(&mut self.slots, wider);
        for (key, result) in old_slots.into_iter().flatten() {
            let slot = self.slot_of(key);
            self.slots[slot] = Some((key, result));
        }
    }
}

/// A multiplicative hash. The golden-ratio constant spreads adjacent ids far apart.
fn hash_key((variable, left, right): CacheKey) -> usize {
    let pair = (u64::from(left) << 32) | u64::from(right);
    let mixed = (pair ^ (u64::from(variable) << 48)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let folded = (mixed ^ (mixed >> 29)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    usize::try_from(folded >> 32).unwrap_or(0)
}
