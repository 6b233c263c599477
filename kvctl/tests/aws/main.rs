//! kvctl against an AWS that is as strict and as unreliable as the real one, without AWS.
//!
//! `emulator` is moto with guards (`emulator/strict`), `conformance` proves each guard, `proxy` stands between kvctl
//! and the emulator and makes the faults of `faults`, `harness` runs the kvctl program, `census` looks at what there
//! is by Describes of its own. Nothing here can reach the real AWS: without KVCTL_TEST_ALLOW_ROUTES=1 the tests
//! refuse to run where a route leaves the instance. `.ci/runner.sh` gives them a network without such routes.

mod backups;
mod calls;
mod census;
mod change;
mod client;
mod commands;
mod conformance;
mod drift;
mod emulator;
#[path = "../it/executable.rs"]
mod executable;
mod fault_cases;
mod faults;
mod foreign;
mod harness;
mod instances;
mod network;
mod operator;
mod proxy;
mod rolling;
mod sample;
mod sweep;
mod terraform;
mod verify;
mod xml;
