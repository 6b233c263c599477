//! The SDK engine, which applies the plans of `infra` itself.
//!
//! `plan`, `up` and `down` are its parts of those commands.

pub(crate) mod down;
pub(crate) mod plan;
pub(crate) mod stage;
pub(crate) mod up;
