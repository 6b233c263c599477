//! Tests kvctl as a process, with and without a cluster.
//!
//! Each test has its own state directory and no terminal. Most modules start real daemons with the fixture in
//! `cluster::local`, so run `cargo build -p kvnode` first.

mod advice;
mod cluster;
mod command;
mod consul_proxy;
mod credential_scenarios;
mod dashboard;
mod diagram;
mod documents;
mod examples;
mod failures;
mod foreign_input;
mod grammar;
mod hosts;
mod keys;
mod library;
mod lock;
mod mirror;
mod plan_rule;
mod printed_commands;
mod readme;
mod security_groups;
mod spec_file;
mod streams;
mod target_cases;
mod terminal;
mod terraform_state;
mod test_runner;
mod tokens;
