//! kvctl drives the real Terraform with the real AWS provider on the strict emulator.
//!
//! `kit` finds both and configures kvctl. Each test takes a minute or more, mostly in the provider's waits. If either
//! is missing, the tests are skipped, which fails CI.

mod adoption;
mod binary;
mod change;
mod compare;
mod existing;
mod interruption;
pub(crate) mod kit;
mod lifecycle;
mod locks;
mod managers;
mod parity;
mod policy;
mod resource_types;
mod runs;
mod safeguards;
mod screens;
mod services;
mod state;
mod tools;
mod used_account;
mod versions;
