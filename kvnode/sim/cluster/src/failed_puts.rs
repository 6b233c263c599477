//! Checks that a plain put or delete takes effect soon after its deadline, or never.
//!
//! A put has taken effect once every quorum holds its stamp or a higher one. So a record that a quorum lacks after that
//! time must not be on any disk, and must not reach one later. The check applies from a plan's `ExpectTimelyPuts` step
//! on. Such a plan harms one node and leaves the clocks right, so a stamp shows when its put began.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join, join3};
use kvnode_api::limits::DEFAULT_TIMEOUT;
use kvsim_world::host::Host;
use protocol::key::Key;
use protocol::stamp::Stamp;

use crate::clients::{self, COLD_KEYS, PendingWrite, WEAK_KEY};
use crate::history::WriteCondition;
use crate::run::{Rule, Sim, sleep_millis};
use crate::stores::DurableStores;

/// The time after its deadline within which the guarantee lets a put take effect.
const BOUND: Duration = Duration::from_secs(10);

/// Starts writes of all cold keys, which continue during the next steps: a put and a delete, each alone and in a batch.
pub(crate) fn begin_cold_writes(sim: &Rc<Sim>, node: usize) {
    let client_sim = Rc::clone(sim);
    sim.spawn_client(async move {
        let sim = &*client_sim;
        let single = |index: usize, is_delete| {
            PendingWrite::begin(sim, COLD_KEYS[index], is_delete, WriteCondition::None, None).send(node, "quorum", None)
        };
        let singles = join(single(0, false), single(1, true));
        let puts = clients::put_batch(sim, node, &COLD_KEYS[2..4], None);
        join3(singles, puts, clients::delete_batch(sim, node, &COLD_KEYS[4..])).await;
    });
}

/// Checks the records of all disks from now on.
pub(crate) fn start_checking(sim: &Rc<Sim>) {
    sim.expects_timely_puts.set(true);
    let sim = Rc::clone(sim);
    kvsim_world::spawn(async move {
        loop {
            sleep_millis(500).await;
            let stores = sim.stores.borrow();
            stores.stored_stamps().for_each(|(key, stamp)| check(&sim, &stores, key, stamp));
        }
    });
}

/// Checks a record that is on a disk, or is about to reach one.
pub(crate) fn check(sim: &Sim, stores: &DurableStores, key: &Key, stamp: Stamp) {
    let is_covered = sim.expects_timely_puts.get() && stamp.rmw == 0 && key.as_bytes() != WEAK_KEY.as_bytes();
    let age = Duration::from_micros(Host::OUTSIDE.wall_micros().saturating_sub(stamp.time));
    if is_covered && age > DEFAULT_TIMEOUT + BOUND && stores.is_missed_by_a_quorum(key, stamp) {
        let key = String::from_utf8_lossy(key.as_bytes());
        sim.fail(Rule::TimelyPuts, format!("{key}: a quorum lacks the put {stamp} after {age:.1?}, and a disk has it"));
    }
}
