//! Reports on the other groups: the cluster view and probes (`view`), Prometheus samples (`metrics`), and health.
//!
//! `report` is what this node says about itself, with stall times from `timers`. `health` collects the reports of all
//! members and runs the model. `actors` keeps who changed the ring. `reclaim` reports on the return of disk space.
//! `slowness` detects slow disks and peers, and `credentials` keeps what each node has loaded. No other group
//! depends on this one. `relay` sends an API request to the peer that it is meant for.
//! `exchange` tracks which reports are outdated.

mod actors;
mod backups;
mod credentials;
mod exchange;
pub(super) mod health;
pub(super) mod metrics;
pub(super) mod reclaim;
pub(super) mod relay;
pub(super) mod report;
mod slowness;
pub(super) mod state;
mod timers;
pub(super) mod view;
