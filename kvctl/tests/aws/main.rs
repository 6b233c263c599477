//! Tests kvctl against an AWS emulator that is as strict and unreliable as the real service.
//!
//! `emulator` is moto with extra guards (`emulator/strict`), and `conformance` tests each guard. `proxy` injects the
//! `faults`, `harness` runs kvctl, and `inventory` inventories the result independently. To keep them away from the
//! real AWS, the tests refuse to run if a route leaves the machine, unless `KVCTL_TEST_ALLOW_ROUTES=1`. `.ci/runner.sh`
//! gives them a network without such routes.

mod alerts;
mod backup_age;
mod backups;
mod calls;
mod change;
mod client;
mod commands;
mod conformance;
#[path = "../it/credential_scenarios.rs"]
mod credential_scenarios;
mod credentials;
mod drift;
mod emulator;
mod fault_cases;
mod faults;
mod foreign;
mod harness;
mod instances;
mod inventory;
#[path = "../it/cluster/load.rs"]
#[expect(dead_code, reason = "the emulator's speed says nothing about latency")]
mod load;
mod maintenance;
mod network;
mod operator;
#[path = "../it/plan_rule.rs"]
mod plan_rule;
#[path = "../it/printed_commands.rs"]
mod printed_commands;
mod proxy;
mod rolling;
mod sample;
mod schedule_examples;
mod state;
mod sweep;
#[path = "../it/target_cases.rs"]
mod target_cases;
#[path = "../it/terminal.rs"]
mod terminal;
mod terraform;
mod tour;
mod verify;
#[path = "../it/cluster/walk.rs"]
mod walk;
mod xml;
