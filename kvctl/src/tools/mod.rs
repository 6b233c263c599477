//! The mechanisms that reach a cluster: `local` processes, `hosts` over ssh and Ansible, `aws` through Systems Manager,
//! and `terraform`. `nodes` has what they share once the nodes answer, and `node_settings` the format of the
//! nodes' settings. `external_tool` runs external tools, `embedded`
//! writes embedded files, `digest` hashes files, and `binary_check` checks with `elf` that a binary suits a machine.
//! `saved_plan` converts a binary Terraform plan to JSON.
//!
//! A provider observes and acts, and returns typed errors, which its `command_error` converts. `cluster` decides what
//! to do and what to show.

pub(crate) mod binary_check;
mod command_error;
pub mod digest;
pub(crate) mod elf;
pub(crate) mod embedded;
pub(crate) mod external_tool;
pub(crate) mod saved_plan;
