//! The fast checker, for a register whose puts all write distinct values. It makes one pass over time.
//!
//! It follows Gibbons and Korach, Testing shared memories, SIAM J. Comput. 1997, section 4. A put and the reads of its
//! value form a cluster, which is contiguous in any valid order. Let `first_end` be its earliest response and
//! `last_start` its latest invocation. If `first_end < last_start`, the register holds the value throughout that
//! *zone*: zones must not overlap, and no other operation may lie entirely inside one. Otherwise the cluster fits into
//! a single *point* anywhere in `last_start..=first_end`.
//!
//! Every delete writes the same value, absence, so reads of absence cannot be clustered. They are scheduled greedily in
//! time order, and an exchange argument with any other valid order shows that each choice is safe:
//!
//! - A read of absence is applied at once while the key is absent.
//! - A point is applied at once while the key is present, since the key then simply stays present.
//! - A delete waits until it or a read of absence is due. All waiting points are applied just before it, and the delete
//!   that is due first goes first.
//!
//! An item that is due and cannot be applied is a violation.

use std::collections::{BTreeSet, HashMap};

use super::{KeyVerdict, RegisterEffect, RegisterStep};
use crate::history::ValueId;

/// A put and the reads of its value.
struct ValueCluster {
    put_from: u64,
    first_end: u64,
    last_start: u64,
    /// Whether the put is known to have been applied: it was acknowledged, or a read observed it.
    is_put_certain: bool,
}

#[derive(Clone, Copy)]
enum SweepItemKind {
    Point,
    ReadAbsent,
    Delete,
}

#[derive(Clone, Copy)]
struct SweepItem {
    kind: SweepItemKind,
    from: u64,
    to: u64,
}

/// A sweep event. The variant order breaks ties: equal times are concurrent, so an operation that begins at some time
/// may precede one that ends at that time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SweepEvent {
    ZoneEnds,
    Begins(usize),
    Due(usize),
    ZoneStarts { ends_at: u64 },
}

/// Decides whether the steps are linearizable. Returns `None` if a value is written twice, which needs another checker.
pub(super) fn decide(steps: &[RegisterStep]) -> Option<KeyVerdict> {
    let mut clusters = build_value_clusters(steps)?;
    if !add_reads(&mut clusters, steps) {
        return Some(KeyVerdict::Violated);
    }

    let mut zones = Vec::new();
    let mut items = Vec::new();
    // A put of unknown outcome that no read observed may never have been applied, so it is left out.
    for cluster in clusters.into_values().filter(|cluster| cluster.is_put_certain) {
        if cluster.first_end < cluster.last_start {
            zones.push((cluster.first_end, cluster.last_start));
        } else {
            items.push(SweepItem { kind: SweepItemKind::Point, from: cluster.last_start, to: cluster.first_end });
        }
    }

    for step in steps {
        match step.effect {
            RegisterEffect::Read(None) => {
                items.push(SweepItem { kind: SweepItemKind::ReadAbsent, from: step.from, to: step.to });
            }
            RegisterEffect::Write(None) => {
                items.push(SweepItem { kind: SweepItemKind::Delete, from: step.from, to: step.to });
            }
            _ => {}
        }
    }

    zones.sort_unstable();
    let are_disjoint = zones.windows(2).all(|pair| {
        let (_, earlier_end) = pair[0];
        let (later_start, _) = pair[1];
        earlier_end <= later_start
    });
    let fits = are_disjoint && Sweep::new(items).run(&zones);
    Some(if fits { KeyVerdict::Linearizable } else { KeyVerdict::Violated })
}

/// Starts a cluster for each put. Returns `None` if two puts write the same value.
fn build_value_clusters(steps: &[RegisterStep]) -> Option<HashMap<ValueId, ValueCluster>> {
    let mut clusters = HashMap::new();
    for step in steps {
        if let RegisterEffect::Write(Some(value)) = step.effect {
            let cluster = ValueCluster {
                put_from: step.from,
                first_end: step.to,
                last_start: step.from,
                is_put_certain: step.certain,
            };
            if clusters.insert(value, cluster).is_some() {
                return None;
            }
        }
    }
    Some(clusters)
}

/// Groups each read with its put. Returns false if its value was never written, or only after the read.
fn add_reads(clusters: &mut HashMap<ValueId, ValueCluster>, steps: &[RegisterStep]) -> bool {
    for step in steps {
        let RegisterEffect::Read(Some(value)) = step.effect else { continue };
        let Some(cluster) = clusters.get_mut(&value).filter(|cluster| cluster.put_from <= step.to) else {
            return false;
        };
        cluster.is_put_certain = true;
        cluster.first_end = cluster.first_end.min(step.to);
        cluster.last_start = cluster.last_start.max(step.from);
    }
    true
}

struct Sweep {
    items: Vec<SweepItem>,
    is_applied: Vec<bool>,
    absent: bool,
    in_zone: bool,
    waiting_points: Vec<usize>,
    waiting_reads: Vec<usize>,
    /// Waiting deletes by due time; those of unknown outcome are never due and so come last.
    waiting_deletes: BTreeSet<(u64, usize)>,
}

impl Sweep {
    fn new(items: Vec<SweepItem>) -> Self {
        let is_applied = vec![false; items.len()];
        Self {
            items,
            is_applied,
            absent: true,
            in_zone: false,
            waiting_points: Vec::new(),
            waiting_reads: Vec::new(),
            waiting_deletes: BTreeSet::new(),
        }
    }

    /// Returns whether every item can be applied in time, outside all zones.
    fn run(mut self, zones: &[(u64, u64)]) -> bool {
        let mut events = Vec::with_capacity(2 * (self.items.len() + zones.len()));
        for (index, item) in self.items.iter().enumerate() {
            events.push((item.from, SweepEvent::Begins(index)));
            let has_response = item.to != u64::MAX;
            if has_response {
                events.push((item.to, SweepEvent::Due(index)));
            }
        }
        for &(start, end) in zones {
            events.push((start, SweepEvent::ZoneStarts { ends_at: end }));
            events.push((end, SweepEvent::ZoneEnds));
        }

        events.sort_unstable();
        events.into_iter().all(|(_, event)| self.handle_event(event))
    }

    /// Handles one event. Returns false on a violation.
    fn handle_event(&mut self, event: SweepEvent) -> bool {
        match event {
            SweepEvent::Begins(index) => self.apply_or_defer(index),
            SweepEvent::Due(index) => return self.handle_due(index),
            SweepEvent::ZoneStarts { ends_at } => return self.start_zone(ends_at),
            SweepEvent::ZoneEnds => {
                self.in_zone = false;
                self.apply_waiting_points();
            }
        }
        true
    }

    /// Applies an item whose time span begins if that is harmless, or else lets it wait.
    fn apply_or_defer(&mut self, index: usize) {
        let is_outside_zone = !self.in_zone;
        match self.items[index].kind {
            SweepItemKind::Point if is_outside_zone && !self.absent => self.is_applied[index] = true,
            SweepItemKind::Point => self.waiting_points.push(index),
            SweepItemKind::ReadAbsent if is_outside_zone && self.absent => self.is_applied[index] = true,
            SweepItemKind::ReadAbsent => self.waiting_reads.push(index),
            SweepItemKind::Delete => {
                self.waiting_deletes.insert((self.items[index].to, index));
            }
        }
    }

    /// Applies an item whose time span ends. Returns false if that is impossible.
    fn handle_due(&mut self, index: usize) -> bool {
        if self.is_applied[index] {
            return true;
        }
        if self.in_zone {
            return false;
        }
        match self.items[index].kind {
            SweepItemKind::Point => self.apply_waiting_points(),
            // The read is still waiting because the key is present, so only a delete can explain it.
            SweepItemKind::ReadAbsent => return self.try_apply_earliest_delete(),
            SweepItemKind::Delete => self.apply_delete((self.items[index].to, index)),
        }
        true
    }

    /// Enters a zone, after applying the waiting items that would become due inside it. Returns false on a violation.
    fn start_zone(&mut self, ends_at: u64) -> bool {
        while let Some(&first) = self.waiting_deletes.first().filter(|(due, _)| *due < ends_at) {
            self.apply_delete(first);
        }
        // A read of absence that cannot wait for the zone's end needs a delete before the zone.
        let has_due_read = self.waiting_reads.iter().any(|&index| self.items[index].to < ends_at);
        if has_due_read && !self.try_apply_earliest_delete() {
            return false;
        }
        self.apply_waiting_points();
        self.absent = false;
        self.in_zone = true;
        true
    }

    fn try_apply_earliest_delete(&mut self) -> bool {
        let Some(&first) = self.waiting_deletes.first() else { return false };
        self.apply_delete(first);
        true
    }

    /// Applies a waiting delete, with all waiting points before it and all waiting reads of absence after it.
    fn apply_delete(&mut self, (due, delete_index): (u64, usize)) {
        self.waiting_deletes.remove(&(due, delete_index));
        self.is_applied[delete_index] = true;
        self.apply_waiting_points();
        self.absent = true;
        for index in self.waiting_reads.drain(..) {
            self.is_applied[index] = true;
        }
    }

    fn apply_waiting_points(&mut self) {
        for index in self.waiting_points.drain(..) {
            self.is_applied[index] = true;
            self.absent = false;
        }
    }
}
