//! The edits that the defect files apply to a healthy network, by topic. To add one, write a function and list it in
//! `EDITS`.
//!
//! An edit simulates a manual change or a fault, and asserts that it had an effect. The defect files list the expected
//! findings.

pub(super) mod attributes;
pub(super) mod nacls;
pub(super) mod network;
pub(super) mod sg;
pub(super) mod surroundings;
