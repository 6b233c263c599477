//! Ambushes: faults that are injected right after a protocol step becomes durable, around the time of its reply.
//!
//! That window lasts about a millisecond, so a fault at a random time almost never hits it. The fault of an ambush ends
//! by itself.

use std::rc::Rc;

use kvsim_world::disk::Fault;
use kvsim_world::host::Host;
use kvsim_world::net;

use crate::run::{Sim, sleep_millis};
use crate::{faults, nodes};

/// The kind of row whose sync triggers an ambush.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AmbushTrigger {
    Record,
    Hint,
    Promise,
    Accept,
    RingVote,
    Epoch,
    /// The progress marker of a copied partition.
    Progress,
}

/// The fault to inject on the node that synced the row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AmbushFault {
    Kill,
    KillAll,
    Pause,
    Isolate,
    /// Gives the disk this fault.
    Disk(Fault),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ambush {
    pub(crate) at: AmbushTrigger,
    /// The number of matching syncs to ignore first.
    pub(crate) skip: u8,
    pub(crate) strike: AmbushFault,
    pub(crate) millis: u64,
}

/// Injects the fault of the armed ambush if this sync triggers it.
pub(crate) fn trigger_if_armed(sim: &Rc<Sim>, host: Host, moment: AmbushTrigger) {
    let Some(ambush) = sim.ambush.get().filter(|ambush| ambush.at == moment && !host.is_dying()) else { return };
    sim.ambush.set(ambush.skip.checked_sub(1).map(|skip| Ambush { skip, ..ambush }));
    if ambush.skip == 0 {
        kvsim_world::spawn_on(Host::OUTSIDE, inject_fault(Rc::clone(sim), host.number() - 1, ambush));
    }
}

async fn inject_fault(sim: Rc<Sim>, index: usize, ambush: Ambush) {
    if sim.is_ending.get() {
        return;
    }
    sim.trace(format_args!("{ambush:?} strikes node {index}"));
    sim.count("ambushes", 1);
    sim.client_results.note_new_fault();
    let host = sim.nodes.get(index).host;
    let victims = if ambush.strike == AmbushFault::KillAll { 0..sim.plan.hosts } else { index..index + 1 };
    match ambush.strike {
        AmbushFault::Kill | AmbushFault::KillAll => victims.clone().for_each(|victim| sim.nodes.get(victim).kill()),
        AmbushFault::Pause => host.set_paused(true),
        AmbushFault::Disk(fault) => sim.nodes.get(index).set_disk_fault(fault),
        AmbushFault::Isolate => faults::isolate(&sim, index),
    }
    sleep_millis(ambush.millis).await;
    match ambush.strike {
        _ if sim.is_ending.get() => {}
        AmbushFault::Kill | AmbushFault::KillAll => victims.for_each(|victim| nodes::start(&sim, victim)),
        AmbushFault::Pause => host.set_paused(false),
        AmbushFault::Disk(_) => sim.nodes.get(index).set_disk_fault(Fault::None),
        AmbushFault::Isolate => net::reconnect(host),
    }
}
