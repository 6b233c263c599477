//! The shell around `infra`'s AWS provider: what it takes from this machine, and how a cluster there is rolled.
//!
//! `material` hands over secrets, certificates and the daemon's program; `clock` is time for `infra::apply`. `roll`
//! carries out what `rolling` decides. `instances` brings changed credentials, reads logs and begins sessions, of which
//! `plugin` is the end on this machine. `agents` reaches the instances, `remote_command` and `node.sh` are what they
//! are asked, `observation` what that tells. Planning, calling and waiting are `infra`'s; nothing here talks to AWS.

mod agents;
pub mod clock;
pub mod instances;
pub mod material;
mod observation;
pub mod plugin;
mod remote_command;
pub mod roll;
