//! The typed model between the operator's intent and the world: specification, network, resources, plan, work.
//!
//! `spec` turns the text of cluster.yaml into a `topology` (daemons of one machine), `hosts` (machines that exist) or a
//! `network` (a cluster in AWS), or into every reason why it cannot be one. `desired` says what a network is made of, `observed` what was seen,
//! `plan` what would have to be done, and `apply` carries that out through a `provider`. `processes` plans for daemons
//! of one machine. `verify` judges whether what exists lets exactly the intended `packets` pass,
//! `comparison` whether kvctl's own engine and Terraform make the same.
//! Everything here but `provider::aws` and the loop in `apply::drive` is pure: nothing prints, opens a socket, starts a
//! process or reads the environment.

pub mod apply;
pub mod comparison;
pub mod desired;
pub mod hosts;
pub mod network;
pub mod observed;
pub use packets;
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
