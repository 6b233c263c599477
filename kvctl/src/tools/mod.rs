//! Helpers for the programs and files that kvctl uses on this machine. They know no provider and no terminal.
//!
//! `external_tool` runs external tools, `embedded` writes embedded files, and `digest` hashes files. `binary_check`
//! checks with `elf` that a binary suits a machine. `saved_plan` converts a binary Terraform plan to JSON.

pub(crate) mod binary_check;
mod command_error;
pub mod digest;
pub(crate) mod elf;
pub(crate) mod embedded;
pub(crate) mod external_tool;
pub(crate) mod saved_plan;
