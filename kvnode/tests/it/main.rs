//! Tests of the whole daemon: real processes, real sockets, real disks, real signals.
//!
//! `process` runs one kvnode, `cluster` several of them with certificates, tokens and addresses of their own, `network`
//! gives them namespaces, `workload` and `mixture` drive clients and remember what they saw, and `nemesis` breaks things;
//! the other files are the tests. Clusters take turns, so that what a test times is not another test's load.
//! `architecture` and `dependencies` start no node: they read the sources and the manifests.

mod architecture;
mod bad_input;
mod balancers;
mod bootstrap;
mod bulk;
mod clients;
mod clocks;
mod cluster;
mod conditional;
mod dependencies;
mod descriptors;
mod durability;
mod failover;
mod faults;
mod forgetting;
mod full_disk;
mod identity;
mod keep_alive;
mod linearizability;
mod listing;
mod logs;
mod lost_store;
mod membership;
mod mixture;
mod nemesis;
mod network;
mod process;
mod rebalance;
mod repair;
mod replacement;
mod reshaping;
mod roll;
mod rollback;
mod sources;
mod updates;
mod watch;
mod workload;
