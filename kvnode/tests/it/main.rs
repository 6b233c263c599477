//! Tests of the whole daemon: real processes, real sockets, real disks, real signals.
//!
//! `process` runs one kvnode and `cluster` several. `network` gives them namespaces, `workload` and `mixed_workload`
//! drive clients and record histories, and `nemesis` injects faults. The other files are tests. Only one cluster runs
//! at a time, so that tests do not disturb each other's timing. `architecture` and `dependencies` only read the sources
//! and manifests.

mod addresses;
mod architecture;
mod bad_input;
mod balancers;
mod bootstrap;
mod bulk;
mod churn;
mod clients;
mod clocks;
mod cluster;
mod conditional;
mod credentials;
mod dependencies;
mod descriptors;
mod durability;
mod failover;
mod faults;
mod full_disk;
mod health;
mod hung_disk;
mod identity;
mod keep_alive;
mod linearizability;
mod listing;
mod logs;
mod lost_store;
mod membership;
mod mixed_workload;
mod nemesis;
mod network;
mod process;
mod rebalance;
mod repair;
mod replacement;
mod retries;
mod ring_changes;
mod roll;
mod rollback;
mod running_nodes;
mod shell_host;
mod sources;
mod tombstone_gc;
mod updates;
mod watch;
mod workload;
