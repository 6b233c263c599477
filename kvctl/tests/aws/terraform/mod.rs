//! kvctl drives the real Terraform with the real AWS provider on the strict emulator.
//!
//! `kit` finds both and gives kvctl its settings. Each test takes a minute or more, most of which the provider waits.
//! Where one of the two is missing the tests are LEFT OUT, which is a failure in CI.

mod adoption;
mod change;
mod compare;
mod existing;
mod interruption;
mod kit;
mod lifecycle;
mod locks;
mod managers;
mod policy;
mod program;
mod tools;
