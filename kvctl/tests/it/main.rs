//! kvctl as a process: what a person or a script sees, without a cluster behind it and with one.
//!
//! Each test has a state folder of its own and no terminal. `cluster` starts real daemons: `cargo build -p kvnode`
//! comes first.

mod advice;
mod cluster;
mod command;
mod documents;
mod examples;
mod executable;
mod failures;
mod hosts;
mod readme;
mod streams;
mod test_runner;
