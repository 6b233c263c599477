//! Tests kvctl as a process, with and without a cluster.
//!
//! Each test has its own state directory and no terminal. `cluster` starts real daemons, so run `cargo build -p kvnode`
//! first.

mod advice;
mod cluster;
mod command;
mod credential_scenarios;
mod diagram;
mod documents;
mod examples;
mod failures;
mod foreign_input;
mod grammar;
mod hosts;
mod plan_rule;
mod printed_commands;
mod readme;
mod security_groups;
mod spec_file;
mod streams;
mod target_cases;
mod terminal;
mod test_runner;
