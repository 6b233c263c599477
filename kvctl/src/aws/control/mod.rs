//! Connects `infra`'s AWS provider to this machine, and runs commands on a cluster's instances.
//!
//! `material` supplies secrets, certificates and the kvnode binary, and `clock` supplies time to `infra::apply`. `roll`
//! executes the decisions of `crate::roll`. `instances` delivers changed credentials, reads logs and opens sessions, whose
//! local end is `plugin`. `boot` follows first boots. `agents` reaches the instances, `remote_command` and `node.sh`
//! are the commands that run there, and `observation` interprets the results. Planning, API calls and waiting are in
//! `infra`. `relay` reopens closed tunnels, and `prometheus_token` derives the token of the nodes' Prometheus.

mod agents;
mod boot;
pub(crate) mod clock;
mod command_error;
pub(crate) mod instances;
pub(crate) mod material;
mod observation;
pub(crate) mod plugin;
pub(crate) mod prometheus_token;
pub(crate) mod relay;
mod remote_command;
pub(crate) mod roll;
