//! The ground truth: what every store has made durable, and the invariants that must hold across the stores.
//!
//! The disks report each write at the moment it becomes durable. So a broken guarantee is found when it breaks, even if
//! no client ever reads the key from the wrong replicas. A store that is lost or corrupted keeps its entry unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;

use kvsim_daemon::rows::{self, Row};
use kvsim_world::disk::{self, Changes, Fault, StoreId};
use kvsim_world::host::Host;
use protocol::id::{EpochNumber, NodeId, PartitionId};
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::{Content, Record, Version};
use protocol::register::acceptor::{Acceptor, Ballot};
use protocol::ring::epoch::{EpochKind, RingEpoch, RingNode};
use protocol::ring::rebuild::{RebuildProgress, check_fence};
use protocol::stamp::Stamp;

use crate::ambush::{self, AmbushTrigger};
use crate::failed_puts;
use crate::plan::{NODE_NAMES, ScenarioStep};
use crate::run::{Rule, Sim};

#[derive(Default)]
struct DurableStore {
    id: Option<NodeId>,
    ring: Option<Arc<RingEpoch>>,
    progress: Option<RebuildProgress>,
    /// The partitions that the node will empty before it serves them.
    stale: BTreeSet<PartitionId>,
    records: BTreeMap<Key, Version>,
    /// The stamps of accepted proposals that still hold their record.
    proposed: BTreeMap<Key, Stamp>,
    /// The highest stamp that each key ever had here.
    highest: BTreeMap<Key, Stamp>,
    /// The counts of records and tombstones that the node has persisted.
    totals: [u64; 2],
    /// The names of all rows, of any kind.
    rows: BTreeSet<Vec<u8>>,
}

impl DurableStore {
    /// Counts the records and tombstones that are really stored.
    fn count(&self) -> [u64; 2] {
        [self.records.len(), self.records.values().filter(|version| !version.is_value).count()].map(|it| it as u64)
    }

    fn version(&self, key: &Key) -> Version {
        self.records.get(key).copied().unwrap_or(Version::NONE)
    }
}

/// The ground truth about one key across all stores.
#[derive(Default)]
struct KeyFacts {
    /// The highest stamp that a client was given at `quorum` or `all`.
    acknowledged: Stamp,
    /// The highest stamp of a proposal that a quorum accepted.
    chosen: Stamp,
    /// The highest tombstone that tombstone GC dropped on any replica.
    dropped: Stamp,
    /// The first content that any disk stored under each stamp.
    contents: BTreeMap<Stamp, Content>,
    accepted_by: BTreeMap<Ballot, BTreeSet<NodeId>>,
}

#[derive(Default)]
pub(crate) struct DurableStores {
    stores: BTreeMap<StoreId, DurableStore>,
    epochs: BTreeMap<EpochNumber, Arc<RingEpoch>>,
    keys: BTreeMap<Key, KeyFacts>,
}

pub(crate) fn parse_key(text: &str) -> Key {
    Key::parse(text.to_owned()).expect("a valid key")
}

fn key_as_str(key: &Key) -> &str {
    str::from_utf8(key.as_bytes()).expect("keys are text")
}

fn store_node_name(store: StoreId) -> &'static str {
    NODE_NAMES[store.host.number() - 1]
}

fn quorum_size(ring: &RingEpoch) -> usize {
    Consistency::Quorum.required(ring.replica_count())
}

fn fail(sim: &Sim, rule: Rule, key: &Key, text: &str) {
    let key = key_as_str(key);
    if !sim.history.borrow().is_exempt(key) {
        sim.fail(rule, format!("{key}: {text}"));
    }
}

/// A record that is synced to a deleted file would be acknowledged, and lost when the process ends.
fn check_has_files(sim: &Sim, store: StoreId, row: &Row) {
    if let Row::Record(key, Some(_)) = row
        && sim.nodes.get(store.host.number() - 1).has_deleted_files.get()
    {
        fail(sim, Rule::Durable, key, &format!("{} stores it in a deleted file", store_node_name(store)));
    }
}

impl DurableStores {
    /// The highest epoch that any store holds.
    pub(crate) fn ring(&self) -> Option<&Arc<RingEpoch>> {
        self.epochs.values().next_back()
    }

    /// The GC horizon with which the ring was created.
    pub(crate) fn first_horizon(&self) -> u64 {
        self.epochs.values().next().map_or(0, |ring| ring.floor().announced)
    }

    /// Returns the number of stores that were wiped or quarantined, and then replaced.
    pub(crate) fn lost_count(&self) -> usize {
        self.stores.len() - self.stores.keys().map(|store| store.host).collect::<BTreeSet<_>>().len()
    }

    /// The newest store of the host with this name.
    fn of_host(&self, name: &str) -> Option<&DurableStore> {
        self.stores.iter().rfind(|(store_id, _)| store_node_name(**store_id) == name).map(|(_, store)| store)
    }

    pub(crate) fn id_of(&self, name: &str) -> Option<NodeId> {
        self.of_host(name)?.id
    }

    /// Whether a node has the latest ring and is a member of it.
    pub(crate) fn has_latest_ring(&self, name: &str) -> bool {
        let Some(DurableStore { id: Some(id), ring: Some(own), .. }) = self.of_host(name) else { return false };
        own.node(*id).is_some() && self.ring().is_some_and(|latest| latest.number() == own.number())
    }

    fn of_node(&self, node: NodeId) -> Option<&DurableStore> {
        self.stores.values().find(|store| store.id == Some(node))
    }

    /// Records and checks the writes that one sync made durable.
    pub(crate) fn on_durable(&mut self, sim: &Rc<Sim>, store_id: StoreId, changes: &Changes) {
        let mut removed = Vec::new();
        let mut has_new_quorums = false;
        for (row, value) in changes {
            // This runs inside the daemon's sync, which would mistake a panic for an engine failure.
            let Ok(decoded) = catch_unwind(AssertUnwindSafe(|| rows::decode(row, value.as_ref(), changes))) else {
                return sim.fail(Rule::NoCrash, format!("the row {row:?} cannot be decoded"));
            };
            let rows = &mut self.stores.entry(store_id).or_default().rows;
            if value.is_some() {
                rows.insert(row.to_vec());
            } else {
                rows.remove(&row[..]);
            }
            self.check_disk_floors(sim, store_id, &decoded);
            check_has_files(sim, store_id, &decoded);
            let moment = match decoded {
                Row::Record(key, Some(record)) => Some(self.on_record(sim, store_id, &key, &record)),
                Row::Record(key, None) => {
                    self.on_removed(sim, store_id, &key);
                    removed.push(key);
                    None
                }
                Row::Votes(key, votes) => self.on_votes(sim, store_id, &key, votes),
                Row::Document(name, Some(bytes)) => {
                    let moment = self.on_document(sim, store_id, &name, &bytes);
                    self.check_served_values(sim, store_id);
                    moment
                }
                Row::Hint(key, record) => {
                    self.check_one_content_per_stamp(sim, &key, &record);
                    Some(AmbushTrigger::Hint)
                }
                Row::Totals(totals) => {
                    self.stores.entry(store_id).or_default().totals = totals;
                    None
                }
                Row::Document(_, None) | Row::Other => None,
            };
            has_new_quorums |= matches!(moment, Some(AmbushTrigger::Epoch | AmbushTrigger::Progress));
            moment.into_iter().for_each(|moment| ambush::trigger_if_armed(sim, store_id.host, moment));
        }
        if has_new_quorums {
            self.keys.keys().for_each(|key| self.check_quorums(sim, key));
        }
        removed.iter().for_each(|key| self.check_quorums(sim, key));
        self.check_totals(sim, store_id);
    }

    /// A crash may follow any batch, so each must leave exact counts. Falsified ones are checked at the end of the run.
    fn check_totals(&self, sim: &Sim, store_id: StoreId) {
        let Some(store) = self.stores.get(&store_id).filter(|store| store.totals != store.count()) else { return };
        if !sim.plan.steps.contains(&ScenarioStep::Miscount(store_id.host.number() - 1)) {
            sim.fail(
                Rule::Counts,
                format!(
                    "{} has synced the counts {:?}, not {:?}",
                    store_node_name(store_id),
                    store.totals,
                    store.count()
                ),
            );
        }
    }

    /// Checks that no hint is stored below the disk floor, and no new value below the hard floor.
    fn check_disk_floors(&self, sim: &Sim, store_id: StoreId, row: &Row) {
        let fault = disk::fault_at_append(store_id.host);
        let is_new_value = match row {
            Row::Record(_, Some(record)) => record.version().is_value,
            Row::Votes(key, Some(Acceptor { accepted: Some(accepted), .. })) => {
                let known = self.stores.get(&store_id).and_then(|store| store.proposed.get(key));
                accepted.proposal.record.as_ref().is_some_and(|it| it.version().is_value && known != Some(&it.stamp))
            }
            _ => false,
        };
        if fault.is_below_floor() && (matches!(row, Row::Hint(..)) || (is_new_value && fault != Fault::Low)) {
            sim.fail(
                Rule::DiskSpace,
                format!("{} stores a value or a hint while its disk is {fault:?}", store_node_name(store_id)),
            );
        }
    }

    /// The true numbers of records and tombstones of a node.
    pub(crate) fn count_of(&self, name: &str) -> Option<[u64; 2]> {
        self.of_host(name).map(DurableStore::count)
    }

    /// Whether any store has held a record of a key, or holds a proposal for it.
    pub(crate) fn has_stored(&self, key: &Key) -> bool {
        self.stores.values().any(|store| store.highest.contains_key(key) || store.proposed.contains_key(key))
    }

    /// Describes the rows on the ring's members whose names contain one of these texts.
    pub(crate) fn rows_naming(&self, texts: &BTreeSet<String>) -> Vec<String> {
        let members = self.ring().into_iter().flat_map(|ring| ring.nodes());
        let rows = members.flat_map(|node| {
            let rows = self.of_node(node.id).into_iter().flat_map(|store| &store.rows);
            rows.map(|row| format!("{} on {}", row.escape_ascii(), node.name))
        });
        rows.filter(|row| texts.iter().any(|text| row.contains(text))).collect()
    }

    fn on_document(&mut self, sim: &Sim, store_id: StoreId, name: &str, bytes: &[u8]) -> Option<AmbushTrigger> {
        let store = self.stores.entry(store_id).or_default();
        match name {
            "node-id" => store.id = String::from_utf8_lossy(bytes).parse().ok(),
            "next-ring-acceptor" => return Some(AmbushTrigger::RingVote),
            "stale-partitions" => {
                store.stale = bytes.as_chunks().0.iter().map(|it| PartitionId(u16::from_be_bytes(*it))).collect();
            }
            "rebuild-progress" => {
                store.progress = RebuildProgress::from_bytes(bytes).ok();
                return Some(AmbushTrigger::Progress);
            }
            _ => {
                let ring = Arc::new(RingEpoch::from_bytes(bytes).expect("an intact epoch"));
                store.ring = Some(Arc::clone(&ring));
                sim.trace(format_args!("  {} has epoch {}", store_node_name(store_id), ring.number()));
                self.on_epoch(sim, ring);
                return Some(AmbushTrigger::Epoch);
            }
        }
        None
    }

    /// Guarantee 4: all epochs that were ever adopted form one chain.
    fn on_epoch(&mut self, sim: &Sim, ring: Arc<RingEpoch>) {
        let number = ring.number();
        if let Some(known) = self.epochs.get(&number) {
            if known.hash() != ring.hash() {
                sim.fail(Rule::OneRing, format!("two different rings have epoch {number}"));
            }
            return;
        }
        let parent = self.epochs.get(&EpochNumber(number.0 - 1));
        if parent.is_some_and(|parent| parent.hash() != ring.parent()) {
            sim.fail(Rule::OneRing, format!("epoch {number} does not follow the epoch before it"));
        }
        let announces = parent.is_some_and(|parent| parent.floor().announced < ring.floor().announced);
        let is_automatic = !sim.plan.steps.contains(&ScenarioStep::Compact);
        sim.count("daily tombstone GC runs", u64::from(announces && is_automatic));
        sim.count("epochs", 1);
        if ring.kind() == EpochKind::Forced {
            // A forced recovery may lose writes, but their ETags must never be reused.
            self.keys
                .values_mut()
                .for_each(|it| *it = KeyFacts { contents: std::mem::take(&mut it.contents), ..KeyFacts::default() });
        }
        self.epochs.insert(number, ring);
    }

    /// Whether a node was removed from the ring and has not adopted an epoch that adds it again. Such a node may still
    /// finish a write that it admitted long ago. It is not a replica, and `check_served_values` applies if it returns.
    fn is_removed(&self, store_id: StoreId) -> bool {
        let Some(DurableStore { id: Some(id), ring: Some(own), .. }) = self.stores.get(&store_id) else { return false };
        self.epochs.range(own.number()..).any(|(_, later)| later.node(*id).is_none())
    }

    /// Guarantee 3: no replica serves a partition in which it still holds a value that is older than a dropped
    /// tombstone.
    fn check_served_values(&self, sim: &Sim, store_id: StoreId) {
        let store = &self.stores[&store_id];
        let (Some(id), Some(ring), false) = (store.id, &store.ring, self.is_removed(store_id)) else { return };
        for (key, version) in store.records.iter().filter(|(_, version)| version.is_value) {
            let dropped = self.keys[key].dropped;
            let partition = ring.partition_of(key);
            let serves = check_fence(Some(ring), store.progress.as_ref(), id, ring.number(), partition).is_ok();
            if version.stamp < dropped && serves && !store.stale.contains(&partition) {
                let text = format!(
                    "{} serves {} after the tombstone {dropped} was dropped",
                    store_node_name(store_id),
                    version.stamp
                );
                fail(sim, Rule::Deleted, key, &text);
            }
        }
    }

    /// Checks that all records and hints of a key with one stamp have the same content. Replicas compare only stamps, so
    /// no read or repair would ever remove a difference. The one exception is the tombstone of an expired value.
    fn check_one_content_per_stamp(&mut self, sim: &Sim, key: &Key, record: &Record) {
        let stamp = record.stamp;
        let facts = self.keys.entry(key.clone()).or_default();
        let first = facts.contents.entry(stamp).or_insert_with(|| record.content.clone());

        let is_erasure = match (&*first, &record.content) {
            (Content::Value(value), Content::Tombstone) => {
                value.expires_at.is_some_and(|end| end <= Host::OUTSIDE.wall_micros() || sim.plan.has_wrong_clock())
            }
            _ => false,
        };
        if *first != record.content && !is_erasure {
            sim.fail(Rule::UniqueEtags, format!("{}: two different records are stored as {stamp}", key_as_str(key)));
        }
    }

    fn on_record(&mut self, sim: &Sim, store_id: StoreId, key: &Key, record: &Record) -> AmbushTrigger {
        failed_puts::check(sim, self, key, record.stamp);
        self.check_one_content_per_stamp(sim, key, record);
        let is_removed = self.is_removed(store_id);
        let was_proposed = self.stores.values().any(|store| store.proposed.get(key) == Some(&record.stamp));
        let store = self.stores.entry(store_id).or_default();
        let facts = self.keys.entry(key.clone()).or_default();
        let version = record.version();
        let stamp = record.stamp;
        let kind = if version.is_value { "value" } else { "tombstone" };
        if !key.as_bytes().starts_with(b"t/") {
            sim.trace(format_args!("    {} syncs {}: {kind} {stamp}", store_node_name(store_id), key_as_str(key)));
        }
        let before = store.records.insert(key.clone(), version);
        sim.count("expired values reclaimed", u64::from(before.is_some_and(|before| before.stamp == stamp)));
        store.highest.entry(key.clone()).and_modify(|highest| *highest = stamp.max(*highest)).or_insert(stamp);
        let is_deleted = version.is_value && stamp < facts.dropped;
        sim.count("deleted values stored by a removed node", u64::from(is_deleted && is_removed));
        if is_deleted && !is_removed {
            let text = format!(
                "{} stores {stamp} after the tombstone {} was dropped",
                store_node_name(store_id),
                facts.dropped
            );
            fail(sim, Rule::Deleted, key, &text);
        }
        // The clients of these keys never write a value twice.
        let is_unique_put = version.is_value && stamp.rmw == 0 && key.as_bytes().starts_with(b"k/");
        let is_same_put = |(other, content): (&Stamp, &Content)| *other != stamp && *content == record.content;
        if is_unique_put && facts.contents.iter().any(is_same_put) {
            sim.fail(Rule::AtMostOnce, format!("{}: a put is stored under a second stamp, {stamp}", key_as_str(key)));
        }
        // A deciding vote stores the record instead of the proposal, so `on_votes` does not count it.
        if was_proposed && stamp > facts.chosen {
            facts.chosen = stamp;
            self.check_quorums(sim, key);
        }
        AmbushTrigger::Record
    }

    fn on_removed(&mut self, sim: &Sim, store_id: StoreId, key: &Key) {
        let store = self.stores.entry(store_id).or_default();
        let (Some(version), Some(ring), Some(id)) = (store.records.remove(key), &store.ring, store.id) else { return };
        // Partition cleanup removes rows too, but not on a replica of a stable ring.
        if ring.is_stable() && ring.is_replica(ring.partition_of(key), id) && ring.floor().may_collect(version, true) {
            let facts = self.keys.entry(key.clone()).or_default();
            facts.dropped = facts.dropped.max(version.stamp);
            sim.count("tombstones dropped", 1);
        }
    }

    fn on_votes(&mut self, sim: &Sim, store_id: StoreId, key: &Key, votes: Option<Acceptor>) -> Option<AmbushTrigger> {
        let store = self.stores.entry(store_id).or_default();
        let facts = self.keys.entry(key.clone()).or_default();
        store.proposed.remove(key);
        let Acceptor { promised, accepted } = votes?;
        let pending = accepted.and_then(|accepted| Some((accepted.ballot, accepted.proposal.record?)));
        let Some((ballot, record)) = pending else { return Some(AmbushTrigger::Promise) };
        let stamp = record.stamp;
        sim.trace(format_args!("    {} holds a proposal for {}: {stamp}", store_node_name(store_id), key_as_str(key)));
        store.proposed.insert(key.clone(), stamp);
        // The next proposer would complete this proposal and resurrect the deleted value.
        if record.version().is_value && stamp < facts.dropped && store.version(key).stamp < stamp {
            let text =
                format!("{} holds the proposal {stamp} after {} was dropped", store_node_name(store_id), facts.dropped);
            fail(sim, Rule::Deleted, key, &text);
        }
        // A vote of an earlier epoch was copied from another replica.
        let ring = store.ring.as_ref().filter(|ring| ring.number() == ballot.epoch)?;
        let voters = facts.accepted_by.entry(ballot).or_default();
        voters.extend(store.id);
        if ring.copies_among(ring.partition_of(key), |node| voters.contains(&node.id)) >= quorum_size(ring) {
            facts.chosen = facts.chosen.max(stamp);
        }
        Some(if ballot == promised { AmbushTrigger::Accept } else { AmbushTrigger::Promise })
    }

    /// Guarantee 1: a write that a client sees acknowledged has been synced on two nodes in two zones.
    pub(crate) fn on_written(&mut self, sim: &Sim, key: &Key, stamp: Stamp) {
        let holders = self.stores.iter().filter(|(_, store)| store.highest.get(key).is_some_and(|it| *it >= stamp));
        let names: BTreeSet<&str> = holders.map(|(store_id, _)| store_node_name(*store_id)).collect();
        if names.iter().map(|name| &name[..1]).collect::<BTreeSet<_>>().len() < sim.plan.replicas.min(2) {
            fail(sim, Rule::Durable, key, &format!("{stamp} was acknowledged, and is synced only on {names:?}"));
        }
        self.on_read(sim, key, stamp);
    }

    /// Checks that a value returned by a quorum read is as durable as an acknowledged write.
    pub(crate) fn on_read(&mut self, sim: &Sim, key: &Key, stamp: Stamp) {
        let facts = self.keys.entry(key.clone()).or_default();
        facts.acknowledged = facts.acknowledged.max(stamp);
        self.check_quorums(sim, key);
    }

    /// Guarantees 1 and 6: every quorum that may serve the key under the latest ring holds the last acknowledged write.
    /// It also holds the last chosen write, at least as a proposal.
    fn check_quorums(&self, sim: &Sim, key: &Key) {
        let (Some(ring), Some(facts)) = (self.ring(), self.keys.get(key)) else { return };
        let partition = ring.partition_of(key);
        for (stamp, is_chosen) in [(facts.acknowledged, false), (facts.chosen, true)] {
            let lacks = |node: &RingNode| {
                self.of_node(node.id).is_some_and(|store| {
                    let held = store.version(key);
                    let proposed = store.proposed.get(key).filter(|_| is_chosen);
                    let serves =
                        check_fence(Some(ring), store.progress.as_ref(), node.id, ring.number(), partition).is_ok();
                    let is_dropped = !held.is_value && stamp <= facts.dropped;
                    serves && held.stamp < stamp && proposed.is_none_or(|it| *it < stamp) && !is_dropped
                })
            };
            if stamp > Stamp::ZERO && ring.copies_among(partition, lacks) >= quorum_size(ring) {
                let names: Vec<_> =
                    ring.replicas(partition).filter(|it| lacks(it)).map(|it| it.name.as_str()).collect();
                let how = if is_chosen { "chosen" } else { "acknowledged" };
                let text = format!("{stamp} was {how}, and the quorum {names:?} of epoch {} lacks it", ring.number());
                fail(sim, Rule::Durable, key, &text);
            }
        }
    }

    /// Returns the number of zones with a replica of `key`, ignoring the node `name`.
    pub(crate) fn zones_without(&self, key: &Key, name: &str) -> usize {
        let replicas = self.ring().into_iter().flat_map(|ring| ring.replicas(ring.partition_of(key)));
        replicas.filter(|node| node.name.as_str() != name).map(|node| &node.zone).collect::<BTreeSet<_>>().len()
    }

    fn replica_versions(&self, key: &Key) -> Vec<Version> {
        let replicas = self.ring().into_iter().flat_map(|ring| ring.replicas(ring.partition_of(key)));
        replicas.map(|node| self.of_node(node.id).map_or(Version::NONE, |store| store.version(key))).collect()
    }

    /// Returns the key and the stamp of each record on any disk.
    pub(crate) fn stored_stamps(&self) -> impl Iterator<Item = (&Key, Stamp)> {
        self.stores.values().flat_map(|store| &store.records).map(|(key, version)| (key, version.stamp))
    }

    /// Whether a quorum of a key's replicas has never held this stamp or a higher one.
    pub(crate) fn is_missed_by_a_quorum(&self, key: &Key, stamp: Stamp) -> bool {
        let lacks = |node: &RingNode| {
            self.of_node(node.id).and_then(|store| store.highest.get(key)).is_none_or(|highest| *highest < stamp)
        };
        self.ring().is_some_and(|ring| ring.copies_among(ring.partition_of(key), lacks) >= quorum_size(ring))
    }

    /// Whether one replica has erased a value that another still holds.
    pub(crate) fn is_partly_erased(&self, key: &Key) -> bool {
        let versions = self.replica_versions(key);
        versions.iter().any(|value| versions.iter().any(|other| value.is_erased_in(*other)))
    }

    /// Whether all replicas hold the same version of a key, apart from tombstones that may be dropped.
    pub(crate) fn agree_on(&self, key: &Key) -> bool {
        let Some(ring) = self.ring() else { return false };
        let versions = self.replica_versions(key);
        versions.iter().all(|version| version.stamp == versions[0].stamp)
            || versions.iter().all(|version| !version.is_value && version.stamp.time <= ring.floor().in_force)
    }
}
