//! The loops that execute a rolling restart, a drill or a benchmark, and show its progress.
//!
//! Their decisions and measurements are in the crate's top-level modules of the same names. The caller chooses the
//! provider and passes it in. `releases` refuses nodes and binaries of the wrong release.

pub(crate) mod bench;
pub(crate) mod drill;
pub(crate) mod releases;
pub(crate) mod rolling;
