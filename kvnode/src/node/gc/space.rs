//! Periodically lets the store check its files, maintain its reserve and recover from a full disk, even without writes.
//!
//! The work is done by `Storage::maintain_space`.

use std::sync::Arc;
use std::time::Duration;

use super::state::Gc;
use crate::runtime::clock;

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

pub(in crate::node) async fn run(gc: Arc<Gc>) {
    loop {
        clock::sleep(MAINTENANCE_INTERVAL).await;
        let storage = gc.storage.clone();
        gc.tasks.run_blocking("disk space", move || storage.maintain_space()).await;
    }
}
