//! The typed infrastructure model: specification, network, resources, plans and their execution.
//!
//! `spec` parses cluster.yaml into a `topology` (local processes), `hosts` (existing machines) or a `network` (a
//! cluster in AWS), or reports every error. `desired` lists a network's resources, `observed` holds what exists, `plan`
//! computes the difference, and `apply` executes it through a `provider`. `processes` plans for a local cluster.
//! `verify` checks that exactly the intended `packets` pass, and `comparison` that kvctl's own engine and Terraform
//! build the same resources.
//!
//! Everything except `provider::aws` and the loop in `apply::drive` is pure: it does not print, open sockets, start
//! processes or read the environment.

#![cfg_attr(
    not(feature = "aws"),
    expect(dead_code, unused_imports, reason = "the build with AWS finds what nothing uses")
)]

pub mod apply;
pub mod comparison;
pub mod desired;
pub mod hosts;
pub mod network;
pub mod observed;
pub mod plan;
pub mod pricing;
pub mod processes;
pub mod provider;
pub mod resource;
pub mod spec;
pub mod terraform;
pub mod topology;
pub mod user_data;
pub mod verify;
