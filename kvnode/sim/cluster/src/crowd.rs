//! Many clients that increment one key, so that a few proposals replace all results that the key stores.
//!
//! Their requests overlap too much for the search of a legal order. Instead, no two may get the same number, and the
//! clients that retry check that all their attempts get the same result.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use kvsim_world::time::{self, Instant};
use rand::RngExt as _;

use crate::http::SimRequest;
use crate::new_writes::KeyForm;
use crate::plan::pick;
use crate::retries::Caller;
use crate::run::{Rule, Sim, sleep_millis};

pub(crate) const CROWDED_KEY: &str = "crowded";
/// Nearly a full batch.
const CLIENTS: usize = 60;
const MAX_PAUSE_MILLIS: u64 = 800;

/// Starts the clients. They send most requests through `node`, so that its batches are large.
pub(crate) fn start(sim: &Rc<Sim>, node: usize, duration: Duration) {
    let numbers = Rc::default();
    for _ in 0..CLIENTS {
        sim.spawn_client(run_client(Caller::new(sim), node, time::now() + duration, Rc::clone(&numbers)));
    }
}

async fn run_client(mut caller: Caller, node: usize, until: Instant, numbers: Rc<RefCell<BTreeSet<String>>>) {
    let sim = Rc::clone(&caller.sim);
    let is_retrying = caller.random.random_ratio(1, 30);
    while time::now() < until && !sim.is_ending.get() {
        sleep_millis(caller.random.random_range(0..MAX_PAUSE_MILLIS)).await;
        let request = SimRequest::new(format!("POST /v1/kv/{CROWDED_KEY}?op=increment"));
        let result = if is_retrying {
            caller.send(CROWDED_KEY, request).await
        } else {
            pick(&mut caller.random, &KeyForm::ALL).add_to(&sim, request).send(&sim, node).await
        };

        let Some(response) = result.ok().filter(|response| response.status < 300) else { continue };
        sim.count("increments of a crowd", 1);
        if !numbers.borrow_mut().insert(response.body.clone()) {
            sim.fail(Rule::Linearizable, format!("two increments of {CROWDED_KEY} got {response}"));
        }
    }
}
