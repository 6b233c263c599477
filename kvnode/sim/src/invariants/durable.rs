//! No acknowledged write is lost: every quorum of the latest ring has it on disk, or something newer.
//!
//! It is checked at every answer and every epoch, and holds for values that were read as for those that were written. A
//! lost disk and a partition that is not rebuilt yet are part of no quorum. A conditional write that won its vote must be
//! in every quorum too, if only as a proposal.

use std::collections::BTreeMap;

use protocol::quorum::Consistency;
use protocol::record::{Record, Version};
use protocol::ring::epoch::RingNode;
use protocol::ring::rebuild::admits;
use protocol::stamp::Stamp;

use super::{Invariant, Violation};
use crate::disk::{Image, Key};
use crate::node::Answer;
use crate::trace::Brief;
use crate::world::World;

/// The highest stamps of each key that a client was told, and that won a vote.
#[derive(Default)]
pub(super) struct Acknowledged {
    reported: BTreeMap<Key, Stamp>,
    chosen: BTreeMap<Key, Stamp>,
}

impl Acknowledged {
    pub(super) fn note(&mut self, key: Key, answer: &Answer) {
        if let Answer::Wrote(stamp) | Answer::NotMet(Some(stamp)) | Answer::Got(Some(Record { stamp, .. })) = answer {
            let highest = self.reported.entry(key).or_default();
            *highest = *stamp.max(highest);
        }
    }

    pub(super) fn note_chosen(&mut self, key: Key, stamp: Stamp) {
        let highest = self.chosen.entry(key).or_default();
        *highest = stamp.max(*highest);
    }
}

pub(super) fn check(world: &World, key: Key) -> Result<(), Violation> {
    let Acknowledged { reported, chosen } = &*world.invariants.acknowledged.borrow();
    if let Some(stamp) = reported.get(&key) {
        is_in_every_quorum(world, key, *stamp, "acknowledged", |disk| disk.version(key))?;
    }
    let proposed = |disk: &Image| disk.unfinished(key).map_or(disk.version(key), Record::version);
    chosen.get(&key).map_or(Ok(()), |stamp| is_in_every_quorum(world, key, *stamp, "chosen", proposed))
}

fn is_in_every_quorum(
    world: &World,
    key: Key,
    stamp: Stamp,
    what: &str,
    newest: impl Fn(&Image) -> Version,
) -> Result<(), Violation> {
    let is_forgotten = world.invariants.deletes.borrow().dropped(key) >= stamp;
    let ring = world.ring();
    let lacks = |node: &RingNode| {
        world.host(node.id).is_some_and(|host| {
            let disk = host.disk.borrow();
            let held = newest(&disk);
            let votes = admits(Some(&ring), disk.progress.as_ref(), node.id, ring.number(), key.0).is_ok();
            votes && held.stamp < stamp && (held.is_value || !is_forgotten)
        })
    };
    if ring.copies_among(key.0, lacks) < Consistency::Quorum.required(ring.replica_count()) {
        return Ok(());
    }
    let names: Vec<_> = ring.replicas(key.0).filter(|node| lacks(node)).map(|node| node.name.as_str()).collect();
    let text = format!("{} was {what}, and the quorum {} lacks it", Brief(&stamp), names.join(" "));
    Err(Invariant::Durable.violated(Some(key), text))
}
