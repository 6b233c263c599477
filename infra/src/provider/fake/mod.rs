//! An in-memory cloud with seeded faults, as strict as AWS wherever the engine could notice.
//!
//! [`FakeCloudState`] is the cloud's state: synchronous, with time passed in by the caller. [`FakeCloud`] implements
//! [`Cloud`] on top of it, and [`FakeClock`] advances time whenever a caller sleeps. Each operation is one call, and
//! nothing is sent over a network.

mod defaults;
mod faults;
mod guards;
mod resource;
mod state;
mod times;
mod view;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

pub(crate) use faults::{CloudFaults, FaultRng};
pub(crate) use resource::FakeResource;
pub(crate) use state::FakeCloudState;

use super::{Cloud, CloudFailure, ResourceHolder, ResourceIds};
use crate::apply::ApplyClock;
use crate::observed::{ObservedCluster, ResourceStatus};
use crate::plan::FieldDifference;
use crate::resource::{DesiredResource, Kind};

/// Implements [`Cloud`] on a shared [`FakeCloudState`].
#[derive(Debug, Clone)]
pub(crate) struct FakeCloud {
    world: Arc<Mutex<FakeCloudState>>,
}

impl FakeCloud {
    #[must_use]
    pub(crate) fn new(world: FakeCloudState) -> Self {
        Self { world: Arc::new(Mutex::new(world)) }
    }

    /// Locks the state for inspection or out-of-band changes. Do not hold the guard across an await.
    pub(crate) fn world(&self) -> MutexGuard<'_, FakeCloudState> {
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a clock whose `sleep` advances the simulated time and returns at once.
    #[must_use]
    pub(crate) fn clock(&self) -> FakeClock {
        FakeClock { world: Arc::clone(&self.world) }
    }
}

impl Cloud for FakeCloud {
    async fn observe(&self, cluster: &str, desired: &[DesiredResource]) -> Result<ObservedCluster, CloudFailure> {
        self.world().observe(cluster, desired)
    }

    async fn create(&self, resource: &DesiredResource, ids: &ResourceIds, token: &str) -> Result<String, CloudFailure> {
        self.world().create(resource, ids, token)
    }

    async fn find(&self, resource: &DesiredResource, ids: &ResourceIds) -> Result<Vec<String>, CloudFailure> {
        self.world().find(resource, ids)
    }

    async fn configure(
        &self,
        id: &str,
        resource: &DesiredResource,
        _changes: Option<&[FieldDifference]>,
        ids: &ResourceIds,
    ) -> Result<(), CloudFailure> {
        self.world().configure(id, resource, ids)
    }

    async fn condition(&self, kind: Kind, id: &str) -> Result<ResourceStatus, CloudFailure> {
        self.world().condition(kind, id)
    }

    async fn delete(&self, kind: Kind, id: &str) -> Result<(), CloudFailure> {
        self.world().delete(kind, id)
    }

    async fn holders(&self, kind: Kind, id: &str) -> Result<Vec<ResourceHolder>, CloudFailure> {
        self.world().holders(kind, id)
    }
}

/// The simulated clock of a [`FakeCloud`].
#[derive(Debug, Clone)]
pub(crate) struct FakeClock {
    world: Arc<Mutex<FakeCloudState>>,
}

impl ApplyClock for FakeClock {
    fn now(&self) -> Duration {
        self.world.lock().unwrap_or_else(PoisonError::into_inner).now()
    }

    async fn sleep(&self, duration: Duration) {
        let mut world = self.world.lock().unwrap_or_else(PoisonError::into_inner);
        let until = world.now() + duration;
        world.advance_to(until);
    }
}

#[cfg(test)]
mod tests;
